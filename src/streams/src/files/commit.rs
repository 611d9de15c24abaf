//! The writes and syncs of one commit, in the order that makes a crash harmless.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::blocks::{read_file, write_unread};
use super::directory::{Directory, SegmentName, TEMPORARY};
use super::reserve::{self, Claim, is_full, with_reserve};
use super::shared_log::Append;
use crate::format::{Batch, HEAD_BYTES, Journal, Salt, stored_length};
use crate::interface::{Disk, Mutant};

/// Most bytes of records that go through the shared log. More are written only once.
const LOGGED_BYTES_MAX: usize = 16 << 10;

/// New records of a segment.
pub(crate) struct SegmentWrite {
    pub(crate) name: SegmentName,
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
    /// Number of the batch.
    pub(crate) number: u64,
    /// Place among the zeros of the file for the first copy, if `data` has only one.
    pub(crate) first_copy: Option<u64>,
}

impl JournalWrite {
    /// Returns the write that replaces the journal by `batch`.
    pub(crate) fn snapshot(batch: &Batch, salt: Salt) -> Self {
        Self {
            offset: 0,
            data: batch.encode(1, salt),
            number: 1,
            first_copy: None,
        }
    }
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
    /// The segment whose last records are synced only in the shared log. It is synced first.
    pub(crate) logged: Option<Arc<str>>,
    /// Whether readers are likely to want the new records soon.
    pub(crate) has_readers: bool,
    /// Records to overwrite after the journal has their removal, by segment and offset. After
    /// a run, they are still here only if they must be tried again.
    pub(crate) erasures: Vec<(SegmentName, u32)>,
    /// Segments to remove after the journal has the removal of their messages.
    pub(crate) garbage: Vec<SegmentName>,
    /// Whether the batch has a purge or a deletion, which may use the whole reserve.
    pub(crate) is_way_out: bool,
    /// Size of the reserve in bytes.
    pub(crate) reserve_bytes: usize,
    /// Set by a run that has replaced the journal for lack of space: the length of the new one,
    /// which has only the batch with the number 1.
    pub(crate) compacted_length: Option<u64>,
    pub(crate) mutant: Option<Mutant>,
}

/// A commit that has run.
pub(crate) struct Outcome {
    pub(crate) commit: Commit,
    pub(crate) result: Result<(), CommitError>,
    /// Whether the disk is full, if the commit has found that out.
    pub(crate) is_disk_full: Option<bool>,
    /// Whether the shared log has taken the place of the sync.
    pub(crate) is_logged: bool,
    pub(crate) is_output_sent: bool,
}

impl Outcome {
    pub(crate) fn new(commit: Commit, result: Result<(), CommitError>) -> Self {
        Self {
            commit,
            result,
            is_disk_full: None,
            is_logged: false,
            is_output_sent: false,
        }
    }

    /// Syncs the records of a commit after all, because the shared log has failed. That may still
    /// have them, so they can no longer be undone.
    pub(crate) fn sync_instead(&mut self, disk: &dyn Disk) {
        self.is_logged = false;
        self.result = self.commit.sync(disk, &self.commit.writes[0].path);
    }
}

/// Reason for which a commit has failed.
#[derive(Debug)]
pub(crate) enum CommitError {
    /// A write has failed. A later commit may succeed.
    Write(io::Error),
    /// A sync has failed, so the content of the disk is unknown. Nothing may be written any more.
    Sync(io::Error),
}

impl From<CommitError> for io::Error {
    fn from(error: CommitError) -> Self {
        let (CommitError::Write(error) | CommitError::Sync(error)) = error;
        error
    }
}

fn lacks_room<T>(result: &Result<T, CommitError>) -> bool {
    matches!(result, Err(CommitError::Write(error)) if is_full(error))
}

/// Overwrites records with zeros, and removes the index files, which have their subjects.
pub(crate) fn erase(
    disk: &dyn Disk,
    directory: &Directory,
    records: &[(SegmentName, u32)],
) -> Result<(), CommitError> {
    for records in records.chunk_by(|a, b| a.0 == b.0) {
        let path = directory.segment(records[0].0);
        let overwrite = |offset: u64| {
            let mut head = [0; HEAD_BYTES];
            disk.read(&path, offset, &mut head)?;
            let Some(length) = stored_length(&head, directory.salt()) else {
                return Ok(());
            };
            // The head goes last, so that a failed erasure can be repeated. On a file system that
            // copies on write, even an overwrite needs space.
            disk.write(
                &path,
                offset + HEAD_BYTES as u64,
                &vec![0; length - HEAD_BYTES],
            )?;
            disk.write(&path, offset, &[0; HEAD_BYTES])
        };
        let mut offsets = records.iter().map(|(_, offset)| u64::from(*offset));
        match offsets.try_for_each(|it| with_reserve(disk, Claim::Half, || overwrite(it))) {
            // A repeated erasure can come after the removal of its segment.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            result => result.map_err(CommitError::Write)?,
        }
        disk.sync(&path).map_err(CommitError::Sync)?;
        let _ = disk.remove(&directory.index(records[0].0));
        // This also keeps a segment from coming back that a rewrite has replaced by this one.
        disk.sync_directory(directory.path())
            .map_err(CommitError::Sync)?;
    }
    Ok(())
}

impl Commit {
    /// Creates a synced commit without any content.
    pub(crate) fn new(directory: Directory, reserve_bytes: usize) -> Self {
        Self {
            directory,
            writes: Vec::new(),
            journal: None,
            is_synced: true,
            unsynced: None,
            logged: None,
            has_readers: true,
            erasures: Vec::new(),
            garbage: Vec::new(),
            is_way_out: false,
            reserve_bytes,
            compacted_length: None,
            mutant: None,
        }
    }

    /// Returns whether the commit only appends a few records to a segment so far.
    #[inline]
    pub(crate) fn is_small_append(&self) -> bool {
        matches!(&self.writes[..], [it] if it.offset > 0 && it.data.len() <= LOGGED_BYTES_MAX)
            && self.is_synced
            && self.journal.is_none()
            && self.unsynced.is_none()
    }

    /// Returns what the shared log keeps of a [small append](Self::is_small_append).
    pub(crate) fn part(&self) -> Vec<u8> {
        let write = &self.writes[0];
        let append = Append {
            segment: write.name,
            offset: write.offset as u32,
            data: &write.data,
        };
        append.encode()
    }

    /// Writes a small append, and leaves its sync to the shared log. If that write fails, the
    /// commit runs like any other.
    pub(crate) fn run_for_log(self, disk: &dyn Disk) -> Outcome {
        match self.write_records(disk, &self.writes[0]) {
            Ok(()) => Outcome {
                is_logged: true,
                ..Outcome::new(self, Ok(()))
            },
            Err(_) => self.run(disk),
        }
    }

    /// Writes the commit.
    pub(crate) fn run(mut self, disk: &dyn Disk) -> Outcome {
        // The journal must never be ahead of the segments, or recovery would report their messages
        // as lost. New messages never get space from the reserve.
        let mut was_full = false;
        let written = self
            .write_segments(disk)
            .and_then(|()| self.write_journal(disk, &mut was_full));
        let result = match written {
            Ok(()) => {
                self.journal = None;
                self.clean_up(disk)
            }
            Err(CommitError::Write(error)) => match self.undo(disk) {
                Err(CommitError::Sync(error)) => Err(CommitError::Sync(error)),
                // If the writes stay, recovery keeps their valid records like those before a kill.
                _ => Err(CommitError::Write(error)),
            },
            Err(error) => Err(error),
        };
        was_full |= lacks_room(&result);
        if was_full {
            reserve::refill(disk, self.reserve_bytes);
        }
        Outcome {
            is_disk_full: was_full.then_some(true),
            ..Outcome::new(self, result)
        }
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
        let synced_first = self.writes.first().filter(|_| self.is_synced);
        if let Some(path) = &self.logged
            && synced_first.is_none_or(|it| it.path != *path)
            && self.mutant != Some(Mutant::LeaseEndsUnsynced)
        {
            self.sync(disk, path)?;
        }
        for write in &self.writes {
            self.write_records(disk, write)
                .map_err(CommitError::Write)?;
            if self.is_synced {
                self.sync(disk, &write.path)?;
                if write.offset == 0 && self.mutant != Some(Mutant::NoDirectorySync) {
                    self.sync_directory(disk)?;
                }
            }
        }
        Ok(())
    }

    fn write_records(&self, disk: &dyn Disk, write: &SegmentWrite) -> io::Result<()> {
        let SegmentWrite {
            path, offset, data, ..
        } = write;
        if *offset == 0 {
            disk.create(path)?;
        }
        match self.has_readers {
            true => disk.write(path, *offset, data)?,
            false => write_unread(disk, path, *offset, data)?,
        }
        if write.zeros > 0 {
            let _ = disk.write(path, offset + data.len() as u64, &vec![0; write.zeros]);
        }
        Ok(())
    }

    /// Writes the batch. Sets `was_full` if any attempt has lacked space.
    fn write_journal(&mut self, disk: &dyn Disk, was_full: &mut bool) -> Result<(), CommitError> {
        let Some(write) = &self.journal else {
            return Ok(());
        };
        let is_way_out = self.is_way_out || !self.garbage.is_empty();
        let for_snapshot = if is_way_out {
            Claim::Whole
        } else {
            Claim::Most
        };
        let claim = if write.offset == 0 {
            for_snapshot
        } else {
            Claim::Half
        };
        let mut result = self.write_batch(disk, write, claim, was_full);
        // An unsynced commit must not replace the journal, which would get ahead of the segments.
        if !lacks_room(&result) || !self.is_synced || self.mutant == Some(Mutant::JournalOnlyGrows)
        {
            return result;
        }
        // A snapshot frees the old journal, so it can be repeated however long the disk stays full.
        let snapshot = self.compact(disk, write).map_err(CommitError::Write)?;
        result = self.write_batch(disk, &snapshot, for_snapshot, was_full);
        if !matches!(result, Err(CommitError::Write(_))) {
            self.compacted_length = Some(snapshot.data.len() as u64);
            self.journal = Some(snapshot);
        } else if lacks_room(&result) && is_way_out {
            // The state is larger than the reserve, but this batch makes it smaller.
            result = self.write_batch(disk, write, Claim::Whole, was_full);
        }
        result
    }

    /// Returns a snapshot of the state that the journal would have after `write`.
    fn compact(&self, disk: &dyn Disk, write: &JournalWrite) -> io::Result<JournalWrite> {
        let (mut file, _) = read_file(disk, &self.directory, &self.directory.journal())?;
        file.truncate(write.offset as usize);
        file.extend_from_slice(&write.data);
        let salt = self.directory.salt();
        // Both copies must fit into the last pieces of the reserve. A way out matters more than old
        // ids.
        let batch = Journal::decode(&file, salt)?.snapshot(self.reserve_bytes / 16);
        Ok(JournalWrite::snapshot(&batch, salt))
    }

    fn write_batch(
        &self,
        disk: &dyn Disk,
        write: &JournalWrite,
        claim: Claim,
        was_full: &mut bool,
    ) -> Result<(), CommitError> {
        let mut attempt = |action: &dyn Fn() -> io::Result<()>| {
            let noted = || action().inspect_err(|error| *was_full |= is_full(error));
            with_reserve(disk, claim, noted).map_err(CommitError::Write)
        };
        let path = self.directory.journal();
        if write.offset > 0 {
            // The copy that needs space comes first, so that a failure rarely leaves the other.
            for offset in [write.offset].into_iter().chain(write.first_copy) {
                attempt(&|| disk.write(&path, offset, &write.data))?;
            }
            return if self.is_synced {
                self.sync(disk, &path)
            } else {
                Ok(())
            };
        }
        // The old journal stays in effect until the new one is complete and synced.
        let new = format!("{path}{TEMPORARY}");
        attempt(&|| {
            disk.create(&new)
                .and_then(|()| disk.write(&new, 0, &write.data))
        })
        .and_then(|()| self.sync(disk, &new))
        .and_then(|()| attempt(&|| disk.rename(&new, &path)))
        .inspect_err(|_| drop(disk.remove(&new)))?;
        self.sync_directory(disk)
    }

    /// Removes what the journal no longer needs. Segments go first, because an erasure can need
    /// their space.
    fn clean_up(&mut self, disk: &dyn Disk) -> Result<(), CommitError> {
        // A removal is not synced, so the records in such a segment are erased before it.
        let is_erased = |name: &SegmentName| self.erasures.iter().any(|(it, _)| it == name);
        let (later, first): (Vec<_>, Vec<_>) = self.garbage.iter().copied().partition(is_erased);
        let remove = |name: SegmentName| {
            // The next start removes what remains.
            let _ = disk.remove(&self.directory.index(name));
            let _ = disk.remove(&self.directory.segment(name));
        };
        first.into_iter().for_each(remove);
        let result = erase(disk, &self.directory, &self.erasures);
        later.into_iter().for_each(remove);
        self.garbage.clear();
        // Only a lack of space passes. Any other error would fail each later commit, too.
        if !lacks_room(&result) {
            self.erasures.clear();
        }
        result
    }

    /// Overwrites the first copy of a batch, if a failed write has left all of it.
    fn erase_first_copy(&self, disk: &dyn Disk, write: &JournalWrite) -> io::Result<()> {
        let Some(offset) = write.first_copy else {
            return Ok(());
        };
        let path = self.directory.journal();
        let mut found = vec![0; write.data.len()];
        if disk.read(&path, offset, &mut found).is_ok() && found != write.data {
            return Ok(());
        }
        found.fill(0);
        disk.write(&path, offset, &found)
    }

    /// Takes back the writes, so that refused messages are not stored. The journal goes first,
    /// because it must never be ahead of the segments.
    fn undo(&self, disk: &dyn Disk) -> Result<(), CommitError> {
        let shorten = |path: &str, length| {
            let result = match length {
                0 => disk.remove(path),
                _ => disk.truncate(path, length),
            };
            match result {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                Err(error) => Err(CommitError::Write(error)),
                Ok(()) if length == 0 => self.sync_directory(disk),
                Ok(()) => self.sync(disk, path),
            }
        };
        if let Some(write) = self.journal.as_ref().filter(|write| write.offset > 0) {
            self.erase_first_copy(disk, write)
                .map_err(CommitError::Write)?;
            shorten(&self.directory.journal(), write.offset)?;
        }
        self.writes
            .iter()
            .rev()
            .try_for_each(|write| shorten(&write.path, write.offset))
    }
}
