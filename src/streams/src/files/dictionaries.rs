//! Keeping two intact copies of the dictionary in a packed segment.
//!
//! All messages of the segment need the dictionary. If a damaged copy stayed, one more changed byte
//! could cost them all.

use std::io;

use super::blocks::{read_around, read_file};
use super::directory::Directory;
use crate::format::{FileKind, PAGE_BYTES, SegmentIndex, Version};
use crate::interface::Disk;

/// Returns whether a segment ends with the dictionary of its listing, or needs none.
pub(super) fn has_last_copy(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    listing: &SegmentIndex,
) -> io::Result<bool> {
    let Some(dictionary) = listing.dictionaries.first() else {
        return Ok(true);
    };
    let mut copy = Vec::new();
    dictionary.encode(directory.salt(), &mut copy);
    let offset = u64::from(listing.file_length).saturating_sub(copy.len() as u64);
    let mut end = vec![0; copy.len()];
    read_around(disk, directory, path, offset, &mut end)?;
    Ok(end == copy)
}

/// Writes a second copy if a scan has found only one. Returns whether the file may have changed.
///
/// No byte of a message is overwritten, so lost messages can still return.
pub(super) fn restore_copy(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    listing: &SegmentIndex,
) -> io::Result<bool> {
    let [dictionary] = &listing.dictionaries[..] else {
        return Ok(false);
    };
    let Some(first) = listing.entries.first() else {
        return Ok(false);
    };
    let (file, unreadable) = read_file(disk, directory, path)?;
    if !unreadable.is_empty() {
        // A write to a bad page could fail the sync, which would take the stream offline.
        return Ok(false);
    }
    let head = FileKind::Segment.head(Version::Two);
    let mut start = head.clone();
    dictionary.encode(directory.salt(), &mut start);
    let copy = &start[head.len()..];
    let lacks_first = file.get(head.len()..start.len()) != Some(copy);
    let (offset, bytes) = if lacks_first && start.len() <= first.offset as usize {
        (0, &start[..])
    } else {
        // The file may be cut, so its last bytes can belong to messages.
        (
            file.len().max(start.len().next_multiple_of(PAGE_BYTES)),
            copy,
        )
    };
    // A full disk must not keep the stream from starting. The next start tries again.
    let _ = disk.write(path, offset as u64, bytes);
    disk.sync(path)?;
    Ok(true)
}
