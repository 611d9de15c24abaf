//! Deleting a stream.

use std::io;

use super::directory::{Directory, ROOT};
use super::reserve::{Claim, with_reserve};
use crate::interface::Disk;

impl Directory {
    /// Deletes the stream in one durable step, and then frees its space.
    pub(crate) fn delete(&self, disk: &dyn Disk) -> io::Result<()> {
        let temporary = self.temporary();
        // Even a new name can need space.
        match with_reserve(disk, Claim::Whole, || {
            disk.rename(self.path(), temporary.path())
        }) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => disk.sync_directory(ROOT)?,
        }
        // The next start removes what remains.
        let _ = disk.remove_directory(temporary.path());
        Ok(())
    }
}
