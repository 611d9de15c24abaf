//! Reading around the blocks that a disk cannot read, and writing past the page cache.

use std::io::{self, ErrorKind};

use super::directory::Directory;

use crate::interface::Disk;

/// Number of failed reads after which a page counts as damaged.
const ATTEMPTS: usize = 3;

/// Fewest bytes for which a write gains by leaving the page cache out.
const UNCACHED_BYTES_MIN: usize = 128 << 10;

/// Result of a read that goes on behind unreadable pages.
pub(crate) struct Filled {
    /// Number of bytes in the buffer. It is smaller than the buffer only at the end of the file.
    pub(crate) count: usize,
    /// The offsets in the file from which on the rest of a page is unreadable. The buffer has zeros
    /// there, so the checksums of the records tell what is lost.
    pub(crate) unreadable: Vec<u64>,
}

fn is_bad_block<T>(result: &io::Result<T>) -> bool {
    matches!(result, Err(error) if error.kind() == ErrorKind::InvalidData)
}

/// Works like [`Disk::read`] on a file of a stream, but goes on behind unreadable pages.
///
/// Fails if the whole disk does not answer, because such an error passes and must cost no message.
pub(crate) fn read_around(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    offset: u64,
    buffer: &mut [u8],
) -> io::Result<Filled> {
    let result = disk.read(path, offset, buffer);
    if !is_bad_block(&result) {
        let unreadable = Vec::new();
        return result.map(|count| Filled { count, unreadable });
    }
    let end = disk
        .length(path)?
        .clamp(offset, offset + buffer.len() as u64);
    let page_end = |start: u64| end.min(disk.page_end(start));
    let place = |start: u64| (start - offset) as usize..(page_end(start) - offset) as usize;
    let starts = std::iter::successors(Some(offset), |start| Some(page_end(*start)));
    let mut unreadable = Vec::from_iter(starts.take_while(|start| *start < end));
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            disk.pause_after_read_error();
        }
        // This comes first, so that a disk that is away does not get a read for each page.
        check_answering(disk, directory)?;
        // The system reads ahead, and can then fail the neighbours of a bad page with it.
        disk.drop_cache(path)?;
        for start in std::mem::take(&mut unreadable) {
            let page = &mut buffer[place(start)];
            let result = disk.read(path, start, page);
            if is_bad_block(&result) {
                page.fill(0);
                unreadable.push(start);
            } else {
                result?;
            }
        }
        if unreadable.is_empty() {
            break;
        }
    }
    if !unreadable.is_empty() {
        // The disk may have gone away during the last attempt.
        check_answering(disk, directory)?;
    }
    let count = (end - offset) as usize;
    Ok(Filled { count, unreadable })
}

/// Fails unless the disk itself returns one end of the directory's main file.
fn check_answering(disk: &dyn Disk, directory: &Directory) -> io::Result<()> {
    let path = directory.main_file();
    disk.drop_cache(&path)?;
    // The ends are more than a page apart, so one bad page cannot fail both.
    disk.read(&path, 0, &mut [0])
        .or_else(|_| disk.read(&path, disk.length(&path)?.saturating_sub(1), &mut [0]))
        .map(drop)
}

/// Returns a whole file of a stream, and the offsets of its unreadable pages.
pub(super) fn read_file(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
) -> io::Result<(Vec<u8>, Vec<u64>)> {
    let length = u32::try_from(disk.length(path)?).map_err(|_| ErrorKind::FileTooLarge)?;
    let mut file = vec![0; length as usize];
    let filled = read_around(disk, directory, path, 0, &mut file)?;
    file.truncate(filled.count);
    Ok((file, filled.unreadable))
}

/// Writes bytes that nobody will read soon.
pub(super) fn write_unread(
    disk: &dyn Disk,
    path: &str,
    offset: u64,
    data: &[u8],
) -> io::Result<()> {
    match data.len() < UNCACHED_BYTES_MIN {
        true => disk.write(path, offset, data),
        false => disk.write_uncached(path, offset, data),
    }
}
