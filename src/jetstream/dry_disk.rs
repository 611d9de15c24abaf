//! The disk of a dry run: it reads the real files, and discards all changes.
//!
//! A running nats-server removes and replaces its files at any time. A file therefore stays open
//! from the question for its length on, and one that has vanished before is empty.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gnatsd_streams::interface::Disk;

use super::disk::{OWN_DIRECTORY, free_bytes, list, read_fully, written_at};
use super::place::Place;

/// Time in which nats-server completes a change of several files.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// Implementation of [`Disk`] that opens files only for reading.
pub(super) struct DryDisk<'a> {
    place: &'a Place,
    /// The file that was used last, with its path.
    current: Mutex<Option<(String, Arc<File>)>>,
}

impl<'a> DryDisk<'a> {
    pub(super) fn new(place: &'a Place) -> Self {
        Self {
            place,
            current: Mutex::default(),
        }
    }

    /// Returns an open file. If `may_be_old`, it can be one that has been replaced or removed.
    fn file(&self, path: &str, may_be_old: bool) -> io::Result<Arc<File>> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match current.take().filter(|it| may_be_old && it.0 == path) {
            Some((_, file)) => file,
            None => Arc::new(File::open(self.place.resolve(path))?),
        };
        *current = Some((path.to_owned(), Arc::clone(&file)));
        Ok(file)
    }
}

/// Returns the default in place of the error for a missing file of nats-server.
fn or_empty<T: Default>(path: &str, result: io::Result<T>) -> io::Result<T> {
    let is_own = Path::new(path).starts_with(OWN_DIRECTORY);
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound && !is_own => Ok(T::default()),
        result => result,
    }
}

impl Disk for DryDisk<'_> {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        match list(&self.place.resolve(directory)) {
            // A start creates this directory first.
            Err(error) if error.kind() == ErrorKind::NotFound && directory == OWN_DIRECTORY => {
                Ok(Vec::new())
            }
            names => names,
        }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let own = self.place.own();
        let existing = own.ancestors().find(|it| it.exists()).unwrap_or(&own);
        free_bytes(&File::open(existing)?)
    }

    fn length(&self, path: &str) -> io::Result<u64> {
        let metadata = self.file(path, false).and_then(|file| file.metadata());
        let length = metadata.and_then(|it| match it.is_dir() {
            true => Err(ErrorKind::IsADirectory.into()),
            false => Ok(it.len()),
        });
        or_empty(path, length)
    }

    fn written_at(&self, path: &str) -> Option<i64> {
        written_at(&self.place.resolve(path))
    }

    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let file = self.file(path, true);
        or_empty(path, file.and_then(|it| read_fully(&it, offset, buffer)))
    }

    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = fs::read(self.place.resolve(path))?;
        bytes.truncate(length);
        Ok(bytes)
    }

    fn pause_after_read_error(&self) {
        std::thread::sleep(CHANGE_PAUSE);
    }

    fn read_if_cached(&self, _: &str, _: u64, _: &mut [u8]) -> usize {
        0
    }

    fn create_directory(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove_directory(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn create(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, _: &str, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn drop_cache(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_nats_server_is_whole_or_empty() {
        let root = tempfile::tempdir().unwrap();
        let place = Place::find(root.path()).unwrap();
        let disk = DryDisk::new(&place);
        let read = || disk.read("block", 0, &mut [0; 9]).unwrap();
        fs::write(root.path().join("block"), "old").unwrap();
        assert_eq!(disk.length("block").unwrap(), 3);
        fs::remove_file(root.path().join("block")).unwrap();
        assert_eq!(read(), 3);
        assert_eq!((disk.length("block").unwrap(), read()), (0, 0));
        assert!(disk.length("streams-gnatsd/receipt").is_err());
    }
}
