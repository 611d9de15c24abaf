//! Deleting a stream.

use std::io;

use super::directory::{Directory, ROOT};
use super::reserve::{Claim, with_reserve};
use crate::interface::Disk;

/// Ending of an empty directory which says that the stream with the rest of its name is deleted.
pub(super) const DELETED: &str = ".deleted";

impl Directory {
    /// Deletes the stream in one durable step, and then frees its space.
    pub(crate) fn delete(&self, disk: &dyn Disk) -> io::Result<()> {
        let temporary = self.temporary();
        // Even a new name can need space.
        match with_reserve(disk, Claim::Whole, || {
            disk.rename(self.path(), temporary.path())
        }) {
            // An overlay file system cannot rename a directory of its lower layer.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                disk.create_directory(&format!("{}{DELETED}", self.path()))?;
                disk.sync_directory(ROOT)?;
                let _ = self.finish_deletion(disk);
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => disk.sync_directory(ROOT)?,
        }
        // The next start removes what remains.
        let _ = disk.remove_directory(temporary.path());
        Ok(())
    }

    /// Removes a stream that is marked as [`DELETED`], and then the mark.
    pub(super) fn finish_deletion(&self, disk: &dyn Disk) -> io::Result<()> {
        match disk.remove_directory(self.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => disk.sync_directory(ROOT)?,
        }
        disk.remove_directory(&format!("{}{DELETED}", self.path()))
    }
}
