//! The file with the log of a replica. The module `consensus` knows its layout.

use std::io::{self, ErrorKind};

use super::blocks::{read_file, write_unread};
use super::directory::Directory;
use super::replica::{create_directory, replace_via};
use crate::interface::Disk;

/// Ending of a log that is being replaced. A recovery of the stream may run meanwhile, which
/// removes the usual temporary files.
pub(super) const NEW: &str = ".new";

/// One operation on a log.
pub(crate) enum Step {
    /// Replaces the file durably.
    Replace(Vec<u8>),
    /// Writes bytes at an offset.
    Write(u64, Vec<u8>),
    Sync,
}

/// Returns what the disk itself has of a log. Unreadable pages are zeros, and a missing file is
/// empty.
pub(crate) fn read(disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<u8>> {
    let path = directory.log();
    let synced = disk.sync(&path).and_then(|()| disk.drop_cache(&path));
    match synced.and_then(|()| read_file(disk, directory, &path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        result => Ok(result?.0),
    }
}

/// Changes a log. After an error, only [`Step::Replace`] may follow.
pub(crate) fn write(disk: &dyn Disk, directory: &Directory, steps: &[Step]) -> io::Result<()> {
    let path = directory.log();
    steps
        .iter()
        .enumerate()
        .try_for_each(|(place, step)| match step {
            Step::Replace(file) => {
                create_directory(disk, directory)?;
                replace_via(disk, directory, &path, NEW, file)
            }
            Step::Write(offset, bytes) if matches!(steps.get(place + 1), Some(Step::Sync)) => {
                write_unread(disk, &path, *offset, bytes)
            }
            // The zeros behind a small write stay cached, or the next ones would have to read them.
            Step::Write(offset, bytes) => disk.write(&path, *offset, bytes),
            Step::Sync => disk.sync(&path),
        })
}
