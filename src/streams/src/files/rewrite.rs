//! Background work on full segments: index files, and copies without the removed messages.

use std::io;

use super::blocks::read_file;
use super::commit::CommitError;
use super::directory::{Directory, SegmentName, TEMPORARY};
use super::read::scan_segment;
use crate::format::{FileKind, Records, Runs, SegmentIndex, Version};
use crate::interface::Disk;

/// Writes an index file. It needs no sync and may fail, because a scan can replace it.
pub(super) fn save_index(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    listing: &SegmentIndex,
) {
    let path = directory.index(name);
    if disk
        .create(&path)
        .and_then(|()| disk.write(&path, 0, &listing.encode(directory.salt())))
        .is_err()
    {
        let _ = disk.remove(&path);
    }
}

/// Writes the index file of a segment, which is scanned unless its listing is `known`.
pub(crate) fn write_index(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    known: Option<SegmentIndex>,
) {
    let scan = || scan_segment(disk, directory, name).map(|(listing, _)| listing);
    if let Ok(listing) = known.map_or_else(scan, Ok) {
        save_index(disk, directory, name, &listing);
    }
}

/// Copy of the remaining messages of neighbouring segments into a new one.
pub(crate) struct Rewrite {
    /// The old segments, with the sequences to keep.
    pub(crate) sources: Vec<(SegmentName, Runs)>,
    pub(crate) target: SegmentName,
}

impl Rewrite {
    /// Writes the new segment durably and returns its listing. The old ones stay.
    pub(crate) fn run(
        &self,
        disk: &dyn Disk,
        directory: &Directory,
    ) -> Result<SegmentIndex, CommitError> {
        let path = directory.segment(self.target);
        let temporary = format!("{path}{TEMPORARY}");
        let write = || {
            let file = self.copy(disk, directory)?;
            let listing = SegmentIndex::scan(&file, directory.salt())?;
            disk.create(&temporary)?;
            disk.write(&temporary, 0, &file)?;
            disk.sync(&temporary)?;
            disk.rename(&temporary, &path).map(|()| listing)
        };
        let listing = write()
            .inspect_err(|_| drop(disk.remove(&temporary)))
            .map_err(CommitError::Write)?;
        disk.sync_directory(directory.path())
            .map_err(CommitError::Sync)?;
        save_index(disk, directory, self.target, &listing);
        Ok(listing)
    }

    fn copy(&self, disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<u8>> {
        let mut new = FileKind::Segment.head(Version::One);
        let mut last = 0;
        for (name, kept) in &self.sources {
            let path = directory.segment(*name);
            let (old, unreadable) = read_file(disk, directory, &path)?;
            let mut is_kept = kept.tester();
            let mut count = 0;
            for found in Records::new(&old, directory.salt()) {
                let (place, record) = found?;
                if record.sequence > last && is_kept(record.sequence) {
                    last = record.sequence;
                    count += 1;
                    new.extend_from_slice(&old[place]);
                }
            }
            if !unreadable.is_empty() && count < kept.count() {
                // The page may be readable later, so the old segment must stay. This error loads
                // the stream again, which reports the loss because it has to scan the segment.
                let _ = disk.remove(&directory.index(*name));
                let text = format!("{path} has messages that cannot be read");
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
        }
        Ok(new)
    }
}
