//! Comparing a segment on the device with the messages that it should have.

use std::io::{self, ErrorKind};

use super::directory::{Directory, SegmentName};
use super::read::scan_segment;
use crate::format::{Runs, SegmentIndex};
use crate::interface::Disk;

/// What the file of a segment should have. The file may change or vanish at any time.
pub(crate) struct Probe {
    pub(crate) directory: Directory,
    pub(crate) name: SegmentName,
    /// Length of the part that has been written.
    pub(crate) bytes: usize,
    /// The messages in that part that are not removed.
    pub(crate) expected: Runs,
}

impl Probe {
    pub(crate) fn path(&self) -> String {
        self.directory.segment(self.name)
    }

    /// Returns the expected messages without a valid record. If there are any, the page cache no
    /// longer hides that from readers.
    pub(crate) fn find_suspects(&self, disk: &dyn Disk) -> io::Result<Runs> {
        if self.is_intact(disk) {
            return Ok(Runs::default());
        }
        // This read repeats after errors, and tells bad blocks from a disk that is away.
        let scanned = disk
            .drop_cache(&self.path())
            .and_then(|()| scan_segment(disk, &self.directory, self.name));
        match scanned {
            Ok((listing, _)) => Ok(self.expected.without(&listing.sequences())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(self.expected.clone()),
            Err(error) => Err(error),
        }
    }

    fn is_intact(&self, disk: &dyn Disk) -> bool {
        disk.read_uncached(&self.path(), self.bytes)
            .and_then(|file| SegmentIndex::scan(&file, self.directory.salt()))
            .is_ok_and(|listing| self.expected.without(&listing.sequences()).is_empty())
    }
}
