//! The store directory: creates and locks it, and derives the default limits from it.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use gnatsd_streams::Check;
use gnatsd_streams::interface::Options;
use log::{info, warn};

use super::disk::{DIRECTORY_MODE, OWN_DIRECTORY, RealDisk};
use crate::config::{JetStreamOptions, Prepared};
use crate::system_memory;
use crate::text::error_text;

/// Memory in bytes that is assumed if the system does not tell its size.
const UNKNOWN_MEMORY_BYTES: usize = 256 * 1024 * 1024;

/// Store directory that no other server uses.
#[derive(Debug)]
pub struct Store {
    disk: Arc<RealDisk>,
    /// Free space at the start in bytes, including that of our own files.
    available_bytes: u64,
}

impl Store {
    /// Creates the directory if necessary, and locks it. An existing one needs no free space.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub fn open(options: &JetStreamOptions) -> Result<Self, String> {
        let root = options.directory();
        let own = root.join(OWN_DIRECTORY);
        let open = || {
            create_durably(&std::path::absolute(&own)?)?;
            let (disk, space) = (lock(&root)?, rustix::fs::statvfs(&own)?);
            let free = space.f_bavail.saturating_mul(space.f_frsize);
            Ok(Store {
                disk: Arc::new(disk),
                available_bytes: free.saturating_add(bytes_below(&own)),
            })
        };
        let store =
            open().map_err(|e| format!("Can't start JetStream in {own:?}: {}", error_text(&e)))?;
        info!("JetStream stores its files in {own:?}");
        if options.lasting_directory().is_none() {
            warn!("JetStream uses a temporary directory, which a reboot may empty. Set store_dir");
        }
        Ok(store)
    }

    pub(super) fn disk(&self) -> &Arc<RealDisk> {
        &self.disk
    }

    /// Returns the options of the streams, with all defaults filled in.
    pub(super) fn options(&self, prepared: &Prepared) -> Options {
        let (own, accounts) = (
            prepared.options.jetstream.clone().unwrap_or_default(),
            &prepared.accounts,
        );
        let with_streams = accounts.iter().filter(|account| account.has_jetstream());
        let limits = with_streams.map(|account| {
            let limits = own.accounts.get(account.name()).copied();
            (account.name().to_string(), limits.unwrap_or_default())
        });
        let memory = system_memory::available_bytes().unwrap_or(UNKNOWN_MEMORY_BYTES) as u64;
        Options {
            system_account: accounts
                .system()
                .map(|it| it.name().to_string())
                .unwrap_or_default(),
            accounts: limits.collect(),
            max_memory: own.max_memory.unwrap_or(memory / 4 * 3),
            max_storage: own.max_storage.unwrap_or(self.available_bytes / 4 * 3),
            durability: own.durability,
            is_strict: own.is_strict,
            domain: prepared
                .options
                .accounts
                .jetstream_domain
                .clone()
                .unwrap_or_default(),
            limits: own.limits,
        }
    }
}

/// Verifies all records below `root` without a change, and writes the findings and a summary to
/// `out`. Returns whether there are no findings.
///
/// # Errors
/// Returns a message if there is no store, or if a server uses it.
pub fn check(root: &Path, out: &mut impl io::Write) -> Result<bool, String> {
    let own = root.join(OWN_DIRECTORY);
    let disk = lock(root).map_err(|e| format!("Can't check {own:?}: {}", error_text(&e)))?;
    let Check {
        streams,
        messages,
        findings,
    } = gnatsd_streams::check(&disk);
    let count = findings.len();
    let summary =
        format!("Checked {own:?}. Streams: {streams}, messages: {messages}, findings: {count}");
    for line in findings.iter().chain([&summary]) {
        // An error means that the reader has closed the pipe.
        let _ = writeln!(out, "{}", line.replace(char::is_control, "?"));
    }
    Ok(count == 0)
}

/// Locks our directory in `root` until the result is dropped or the process ends.
fn lock(root: &Path) -> io::Result<RealDisk> {
    let directory = File::open(root.join(OWN_DIRECTORY))?;
    match directory.try_lock() {
        Ok(()) => Ok(RealDisk::new(std::path::absolute(root)?, directory)),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("another server uses this directory"))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Creates a directory and its parents, so that they survive a power failure.
fn create_durably(path: &Path) -> io::Result<()> {
    // An empty directory may be that of a start which was killed before its syncs.
    if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(());
    }
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(path)?;
    // This user has not added a name to a directory that it may not change.
    let rights = rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK;
    let mut changed = path
        .ancestors()
        .take_while(|it| rustix::fs::access(*it, rights).is_ok());
    changed.try_for_each(|directory| File::open(directory)?.sync_all())
}

/// Returns the size of the files below a directory in bytes, as far as they can be listed.
fn bytes_below(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        other => other.map_or(0, |metadata| metadata.len()),
    });
    sizes.sum()
}
