//! Background work on full segments: index files, and copies that are smaller.

use std::io;

use super::blocks::read_file;
use super::commit::CommitError;
use super::directory::{Directory, SegmentName, TEMPORARY};
use super::read::{Trust, list_segment, scan_segment};
use crate::format::{FileKind, Packer, Packing, Records, Runs, SegmentIndex, Unpacked, Version};
use crate::interface::Disk;
use crate::runtime::Interruption;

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

/// Purpose of a [`Rewrite`].
pub(crate) enum Goal {
    /// A plain segment without the removed messages. It is packed later, because that is too slow
    /// to keep up with the removals of a busy stream.
    Compact,
    /// A plain segment in place of a packed one, even if lost messages belong to it.
    Unpack,
    /// A packed segment in place of a plain one, if that saves `gain_min` bytes.
    Pack {
        gain_min: usize,
        interruption: Interruption,
    },
}

/// Result of a [`Rewrite`].
pub(crate) enum Rewritten {
    Segment(SegmentName, Box<SegmentIndex>),
    /// Packing would gain too little, or the segment is damaged.
    Useless,
    /// All segments are as they were.
    Nothing,
}

/// Copy of the remaining messages of neighbouring segments into a new one.
pub(crate) struct Rewrite {
    /// The old segments, with the sequences to keep.
    pub(crate) sources: Vec<(SegmentName, Runs)>,
    pub(crate) target: SegmentName,
    pub(crate) goal: Goal,
}

impl Rewrite {
    /// Writes the new segment durably. The old ones stay.
    pub(crate) fn run(
        &self,
        disk: &dyn Disk,
        directory: &Directory,
    ) -> Result<Rewritten, CommitError> {
        let copy = || self.copy(disk, directory).map_err(CommitError::Write);
        let Goal::Pack {
            gain_min,
            interruption,
        } = &self.goal
        else {
            return self.write(disk, directory, &copy()?);
        };
        if interruption.is_requested() {
            return Ok(Rewritten::Nothing);
        }
        let plain = copy()?;
        let mut packer = Packer::new(&plain, directory.salt()).map_err(CommitError::Write)?;
        let (name, kept) = &self.sources[0];
        // A damaged file stays, so that the operator can restore it.
        if packer.count() < kept.count() || packer.estimate(*gain_min).is_none() {
            // The index spares later starts this attempt.
            if let Ok(mut found) = list_segment(disk, directory, *name, Trust::AsTheyAre) {
                found.listing.packing = Packing::Useless;
                save_index(disk, directory, *name, &found.listing);
            }
            return Ok(Rewritten::Useless);
        }
        match packer.pack(|| interruption.is_requested()) {
            Some(packed) => self.write(disk, directory, &packed),
            None => Ok(Rewritten::Nothing),
        }
    }

    fn write(
        &self,
        disk: &dyn Disk,
        directory: &Directory,
        file: &[u8],
    ) -> Result<Rewritten, CommitError> {
        let path = directory.segment(self.target);
        let temporary = format!("{path}{TEMPORARY}");
        let write = || {
            let listing = SegmentIndex::scan(file, directory.salt())?;
            disk.create(&temporary)?;
            disk.write(&temporary, 0, file)?;
            disk.sync(&temporary)?;
            disk.rename(&temporary, &path).map(|()| listing)
        };
        let listing = write()
            .inspect_err(|_| drop(disk.remove(&temporary)))
            .map_err(CommitError::Write)?;
        disk.sync_directory(directory.path())
            .map_err(CommitError::Sync)?;
        save_index(disk, directory, self.target, &listing);
        Ok(Rewritten::Segment(self.target, listing.into()))
    }

    fn copy(&self, disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<u8>> {
        let mut new = FileKind::Segment.head(Version::One);
        let mut last = 0;
        for (name, kept) in &self.sources {
            let path = directory.segment(*name);
            let (old, unreadable) = read_file(disk, directory, &path)?;
            if matches!(self.goal, Goal::Unpack) && !unreadable.is_empty() {
                // Its lost messages may still return.
                return Err(io::Error::other(format!("{path} has unreadable pages")));
            }
            let old = Unpacked::new(&old, directory.salt())?.map_or(old, |it| it.plain);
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
