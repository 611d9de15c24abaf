//! The writes and syncs of one commit, in the order that makes a crash harmless.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::directory::{Directory, ROOT, SegmentName, TEMPORARY};
use crate::format::{HEAD_BYTES, stored_length};
use crate::interface::{Disk, Mutant};

/// Space that is kept for journals, so that a purge works on a full disk.
pub(crate) const RESERVE_BYTES: usize = 1 << 20;

/// New records of a segment.
pub(crate) struct SegmentWrite {
    pub(crate) path: Arc<str>,
    /// Place of the data. With 0, the file is created.
    pub(crate) offset: u64,
    pub(crate) data: Arc<Vec<u8>>,
    /// Number of zeros behind the data. A later sync within them need not change the file's length.
    pub(crate) zeros: usize,
}

/// New batch of a journal.
pub(crate) struct JournalWrite {
    /// Place of the data. With 0, it replaces the journal.
    pub(crate) offset: u64,
    pub(crate) data: Vec<u8>,
}

/// Everything that a stream writes at once.
pub(crate) struct Commit {
    pub(crate) directory: Directory,
    pub(crate) writes: Vec<SegmentWrite>,
    /// The batch for the journal. After a run, it is still here only if it was not committed.
    pub(crate) journal: Option<JournalWrite>,
    pub(crate) is_synced: bool,
    /// Segments of earlier commits that are synced first, with the journal and the directory.
    pub(crate) unsynced: Option<Vec<Arc<str>>>,
    /// Records to overwrite after the journal has their removal, by segment and offset.
    pub(crate) erasures: Vec<(SegmentName, u32)>,
    /// Segments to remove after the journal has the removal of their messages.
    pub(crate) garbage: Vec<SegmentName>,
    pub(crate) mutant: Option<Mutant>,
}

/// Reason for which a commit has failed.
#[derive(Debug)]
pub(crate) enum CommitError {
    /// A write has failed and is undone. A later commit may succeed.
    Write(io::Error),
    /// A sync has failed, so the content of the disk is unknown. Nothing may be written any more.
    Sync(io::Error),
}

/// Returns the path of the *reserve*: a file whose space lets journals grow on a full disk.
fn reserve() -> String {
    format!("{ROOT}/reserve")
}

/// Writes the reserve if it is missing. Returns `false` if the disk lacks room for it and a little
/// more.
pub(crate) fn restore_reserve(disk: &dyn Disk, bytes: usize) -> bool {
    let path = reserve();
    if disk
        .length(&path)
        .is_ok_and(|length| length == bytes as u64)
    {
        return true;
    }
    let written = disk
        .create(&path)
        .and_then(|()| disk.write(&path, 0, &vec![0; bytes + bytes / 4]));
    let result = written.and_then(|()| disk.truncate(&path, bytes as u64));
    if result.is_err() {
        let _ = disk.remove(&path);
    }
    !result.is_err_and(|error| error.kind() == ErrorKind::StorageFull)
}

/// Overwrites records with zeros, and removes the index files, which have their subjects.
pub(crate) fn erase(
    disk: &dyn Disk,
    directory: &Directory,
    records: &[(SegmentName, u32)],
) -> io::Result<()> {
    for records in records.chunk_by(|a, b| a.0 == b.0) {
        let path = directory.segment(records[0].0);
        for (_, offset) in records {
            let mut head = [0; HEAD_BYTES];
            disk.read(&path, (*offset).into(), &mut head)?;
            let length = stored_length(&head, directory.salt()).unwrap_or(0);
            disk.write(&path, (*offset).into(), &vec![0; length])?;
        }
        disk.sync(&path)?;
        if disk.remove(&directory.index(records[0].0)).is_ok() {
            disk.sync_directory(directory.path())?;
        }
    }
    Ok(())
}

impl Commit {
    /// Creates a commit that only writes and syncs new records.
    pub(crate) fn new(
        directory: Directory,
        writes: Vec<SegmentWrite>,
        mutant: Option<Mutant>,
    ) -> Self {
        Self {
            directory,
            writes,
            journal: None,
            is_synced: true,
            unsynced: None,
            erasures: Vec::new(),
            garbage: Vec::new(),
            mutant,
        }
    }

    /// Writes the commit. Also returns whether the disk was full, so that the reserve is gone.
    pub(crate) fn run(&mut self, disk: &dyn Disk) -> (Result<(), CommitError>, bool) {
        let mut is_full = false;
        let mut make_room = |result: &Result<(), CommitError>| {
            let lacks_room = matches!(result, Err(CommitError::Write(error)) if error.kind() == ErrorKind::StorageFull);
            is_full |= lacks_room;
            lacks_room && disk.remove(&reserve()).is_ok()
        };
        let mut result = self.write_segments(disk);
        make_room(&result);
        if result.is_ok() {
            result = self.write_journal(disk);
            if make_room(&result) {
                result = self.write_journal(disk);
            }
        }
        let result = match result {
            Ok(()) => {
                self.journal = None;
                self.clean_up(disk)
            }
            Err(CommitError::Write(error)) => Err(self
                .undo(disk)
                .map_or_else(CommitError::Sync, |()| CommitError::Write(error))),
            Err(error) => Err(error),
        };
        (result, is_full)
    }

    fn sync(&self, disk: &dyn Disk, path: &str) -> Result<(), CommitError> {
        match disk.sync(path) {
            Err(_) if self.mutant == Some(Mutant::RepeatedSync) => disk.sync(path),
            // The next recovery reports the messages of a file that somebody has removed.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(CommitError::Write(error));
            }
            result => result,
        }
        .map_err(CommitError::Sync)
    }

    fn sync_directory(&self, disk: &dyn Disk) -> Result<(), CommitError> {
        disk.sync_directory(self.directory.path())
            .map_err(CommitError::Sync)
    }

    /// Completes each segment before the next one, so that only the last one can be torn.
    fn write_segments(&self, disk: &dyn Disk) -> Result<(), CommitError> {
        if let Some(paths) = &self.unsynced {
            paths.iter().try_for_each(|path| self.sync(disk, path))?;
            self.sync_directory(disk)?;
            self.sync(disk, &self.directory.journal())?;
        }
        for SegmentWrite {
            path,
            offset,
            data,
            zeros,
        } in &self.writes
        {
            if *offset == 0 {
                disk.create(path).map_err(CommitError::Write)?;
            }
            disk.write(path, *offset, data)
                .map_err(CommitError::Write)?;
            if *zeros > 0 {
                let _ = disk.write(path, offset + data.len() as u64, &vec![0; *zeros]);
            }
            if self.is_synced {
                self.sync(disk, path)?;
                if *offset == 0 && self.mutant != Some(Mutant::NoDirectorySync) {
                    self.sync_directory(disk)?;
                }
            }
        }
        Ok(())
    }

    fn write_journal(&self, disk: &dyn Disk) -> Result<(), CommitError> {
        let Some(JournalWrite { offset, data }) = &self.journal else {
            return Ok(());
        };
        let path = self.directory.journal();
        if *offset == 0 {
            let new = format!("{path}{TEMPORARY}");
            disk.create(&new)
                .and_then(|()| disk.write(&new, 0, data))
                .map_err(CommitError::Write)?;
            self.sync(disk, &new)?;
            disk.rename(&new, &path).map_err(CommitError::Write)?;
            return self.sync_directory(disk);
        }
        disk.write(&path, *offset, data)
            .map_err(CommitError::Write)?;
        if self.is_synced {
            self.sync(disk, &path)
        } else {
            Ok(())
        }
    }

    fn clean_up(&self, disk: &dyn Disk) -> Result<(), CommitError> {
        erase(disk, &self.directory, &self.erasures).map_err(CommitError::Sync)?;
        // The next start removes what remains.
        for name in &self.garbage {
            let _ = disk.remove(&self.directory.index(*name));
            let _ = disk.remove(&self.directory.segment(*name));
        }
        Ok(())
    }

    /// Takes back the writes, so that refused messages are not stored. The journal goes first,
    /// because it must never be ahead of the segments.
    fn undo(&self, disk: &dyn Disk) -> io::Result<()> {
        let shorten = |path: &str, length| {
            let result = match length {
                0 => disk
                    .remove(path)
                    .and_then(|()| disk.sync_directory(self.directory.path())),
                _ => disk.truncate(path, length).and_then(|()| disk.sync(path)),
            };
            result.or_else(|error| {
                if error.kind() == ErrorKind::NotFound {
                    Ok(())
                } else {
                    Err(error)
                }
            })
        };
        if let Some(JournalWrite { offset, .. }) = self.journal {
            shorten(
                &(self.directory.journal() + if offset == 0 { TEMPORARY } else { "" }),
                offset,
            )?;
        }
        self.writes
            .iter()
            .rev()
            .try_for_each(|write| shorten(&write.path, write.offset))
    }
}
