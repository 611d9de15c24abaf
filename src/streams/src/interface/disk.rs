//! Access to files, and the jobs that use it on other threads.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use gnatsd_core::link::LinkCommand;

/// Directory of all streams, below the store directory.
pub const STORE_DIRECTORY: &str = "streams-gnatsd";

/// Names of the files in [`STORE_DIRECTORY`] that an encrypted store has.
pub const KEY_FILES: [&str; 2] = ["key", "key-copy"];

/// Kind of the errors that say why no key opens a store. No call on files returns it.
pub const LACKS_KEY: io::ErrorKind = io::ErrorKind::NotConnected;

/// Smallest unit that a device writes completely or not at all.
pub const SECTOR_BYTES: usize = 512;

/// Files below the store directory.
///
/// A path is relative to that directory, with `/` between its parts. The empty path is the
/// directory itself. All calls may block, except [`read_if_cached`](Self::read_if_cached). A full
/// disk or quota gives [`io::ErrorKind::StorageFull`].
///
/// The content and length of a file survive a power failure only after [`sync`](Self::sync).
/// A new, renamed or removed name survives only after [`sync_directory`](Self::sync_directory).
pub trait Disk: Send + Sync {
    /// Makes encrypted files readable, which can take long. It is the first call, and does nothing
    /// after a success. A disk that can read an encrypted store does not list its [`KEY_FILES`].
    fn unlock(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns the path of a plain file of nats-server, if this disk encrypts and has one.
    fn find_exposed_file(&self) -> io::Result<Option<String>> {
        Ok(None)
    }

    /// Returns how many bytes of a file each sector of the device has.
    fn sector_bytes(&self) -> usize {
        SECTOR_BYTES
    }

    /// Returns the offset in a file at which the device's next page starts, after the byte at
    /// `offset`. A page is the largest unit in which data gets lost, and has 4 KiB at most.
    fn page_end(&self, offset: u64) -> u64 {
        (offset + 1).next_multiple_of(4096)
    }

    /// Returns the names in a directory, in any order.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    /// Returns the number of bytes by which our files can still grow.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Creates a directory. It is no error if the directory exists.
    fn create_directory(&self, directory: &str) -> io::Result<()>;

    /// Removes a directory with all that it contains.
    fn remove_directory(&self, directory: &str) -> io::Result<()>;

    /// Makes the names in a directory durable.
    fn sync_directory(&self, directory: &str) -> io::Result<()>;

    /// Creates an empty file, or empties an existing one.
    fn create(&self, path: &str) -> io::Result<()>;

    /// Returns the length of a file in bytes.
    fn length(&self, path: &str) -> io::Result<u64>;

    /// Returns the time of day at which a file was last written, if that is known.
    fn written_at(&self, _path: &str) -> Option<super::Nanos> {
        None
    }

    /// Fills `buffer` from `offset` on. The returned count is smaller only at the end of the file.
    /// Reading needs no right to write. If the device or the file system refuses a block, the error
    /// is [`io::ErrorKind::InvalidData`].
    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Returns up to `length` first bytes of a file, as the device has them. The page cache
    /// stays as it is, if the file system allows that.
    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>>;

    /// Waits for a moment, so that a passing error can end before a read is repeated.
    fn pause_after_read_error(&self) {}

    /// Reads as many bytes from `offset` on as it can without a wait, and returns their count.
    fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize;

    /// Writes all of `data` to an existing file. After an error, a part may have been written.
    fn write(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Works like [`write`](Self::write), but leaves the page cache out where it can. That costs
    /// less for many pages that nobody will read soon. It does not replace a sync.
    fn write_uncached(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write(path, offset, data)
    }

    /// Shortens a file to `length` bytes.
    fn truncate(&self, path: &str, length: u64) -> io::Result<()>;

    /// Makes the content and length of a file durable. After an error, the unsynced data may be
    /// lost although reads still return it, and a later success says nothing about it.
    fn sync(&self, path: &str) -> io::Result<()>;

    /// Drops the cached pages of a synced file, so that reads return what the disk really has.
    fn drop_cache(&self, path: &str) -> io::Result<()>;

    /// Renames a file or a directory within its directory. It replaces a file atomically.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &str) -> io::Result<()>;
}

/// Blocking calls of a job, with a result of any type.
type Work = Box<dyn FnOnce(&dyn Disk) -> Box<dyn Any + Send> + Send>;

/// The value that a job has returned, or its panic.
pub(crate) type JobValue = Result<Box<dyn Any + Send>, Box<dyn Any + Send>>;

/// Copy of the output that waits for nothing but the success of one job.
pub(crate) struct JobOutput {
    pub(crate) commands: Vec<LinkCommand>,
    /// Returns whether the value of the job is a success, and notes in it that the copy is sent.
    pub(crate) claim: fn(&mut dyn Any) -> bool,
}

/// Most jobs that run at once. The others wait in the order of their ids.
pub const DISK_THREADS_MAX: usize = 16;

/// Sequence of blocking file operations.
pub struct DiskJob {
    pub(crate) id: u64,
    pub(crate) work: Work,
    pub(crate) output: Option<JobOutput>,
}

impl DiskJob {
    /// Returns whether [`DiskResult::take_output`] has commands after a success.
    pub fn has_output(&self) -> bool {
        self.output.is_some()
    }

    /// Runs the job. The result must go back to the streams as [`Input::Disk`](super::Input::Disk).
    ///
    /// A panic of the job is a part of the result.
    pub fn run(self, disk: &dyn Disk) -> DiskResult {
        DiskResult {
            id: self.id,
            value: catch_unwind(AssertUnwindSafe(|| (self.work)(disk))),
            output: self.output,
        }
    }
}

/// Result of a [`DiskJob`].
pub struct DiskResult {
    pub(crate) id: u64,
    pub(crate) value: JobValue,
    output: Option<JobOutput>,
}

impl DiskResult {
    /// Returns the result of work that another job has done.
    pub(crate) fn delegated(id: u64, value: JobValue) -> Self {
        Self {
            id,
            value,
            output: None,
        }
    }

    /// Returns the commands that this result would cause, so that clients need not wait for a step.
    ///
    /// Calling this is optional, and only allowed if the last step has started the job. The caller
    /// must then send the commands between those of that step and the next one. The next step must
    /// get this result, and no input from clients. It may be some milliseconds late.
    pub fn take_output(&mut self) -> Option<Vec<LinkCommand>> {
        let output = self.output.take()?;
        (output.claim)(self.value.as_deref_mut().ok()?).then_some(output.commands)
    }
}
