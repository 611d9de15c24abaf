//! Where our files lie in a store directory.
//!
//! Operators mount, copy and remove `<store_dir>/jetstream`, so a new store lies inside of it.
//! nats-server takes each directory there for an account, but ignores a further one in that of the
//! account `$G`. A store that lies directly in the store directory stays there.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};

use super::disk::{DIRECTORY_MODE, OWN_DIRECTORY, RealDisk};

/// The directory of nats-server in a store directory.
const SHARED_DIRECTORY: &str = "jetstream";

/// The place of our directory, which may not exist yet.
#[derive(Debug)]
pub struct Place {
    root: PathBuf,
    /// The directory that contains ours.
    parent: PathBuf,
}

impl Place {
    /// Finds the place in the store directory `root`.
    ///
    /// # Errors
    /// Fails if the directory cannot be searched, or has two stores.
    pub fn find(root: &Path) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        let within = root.join(SHARED_DIRECTORY).join("$G");
        let [outside, inside] = [&root, &within].map(|parent| parent.join(OWN_DIRECTORY));
        let parent = match (exists(&outside)?, exists(&inside)?) {
            (true, true) => {
                return Err(io::Error::other(format!(
                    "there are two stores, {outside:?} and {inside:?}. Move the one that you do \
                     not want out of the store directory"
                )));
            }
            (true, false) => root.clone(),
            (false, _) => within,
        };
        Ok(Self { root, parent })
    }

    /// Returns our directory.
    pub fn own(&self) -> PathBuf {
        self.parent.join(OWN_DIRECTORY)
    }

    /// Returns where a path of the streams really lies.
    pub(super) fn resolve(&self, path: &str) -> PathBuf {
        match Path::new(path).starts_with(OWN_DIRECTORY) {
            true => self.parent.join(path),
            false => self.root.join(path),
        }
    }

    /// Returns the directory that operators know from nats-server.
    pub fn shared(&self) -> PathBuf {
        self.root.join(SHARED_DIRECTORY)
    }

    /// Returns whether our directory lies outside of the [`shared`](Self::shared) one.
    pub(super) fn is_outside(&self) -> bool {
        self.parent == self.root
    }

    /// Creates our directory if necessary.
    ///
    /// # Errors
    /// Returns the error of the system.
    pub fn create(&self) -> io::Result<()> {
        create_durably(&self.own())
    }

    /// Opens our directory without its lock. A thread of root becomes its owner for good, so that a
    /// running server can read the new files.
    pub(super) fn open_as_owner(&self) -> io::Result<RealDisk> {
        let directory = File::open(self.own())?;
        let owner = directory.metadata()?;
        if geteuid().is_root() && owner.uid() != 0 {
            let gid = Gid::from_raw(owner.gid());
            let uid = Uid::from_raw(owner.uid());
            set_thread_res_gid(gid, gid, gid)?;
            set_thread_res_uid(uid, uid, uid)?;
        }
        Ok(RealDisk::new(
            self.root.clone(),
            self.parent.clone(),
            directory,
        ))
    }

    /// Locks our directory until the result is dropped or the process ends. If another process has
    /// the lock, the error is [`ErrorKind::ResourceBusy`].
    pub(super) fn lock(&self) -> io::Result<RealDisk> {
        let directory = File::open(self.own())?;
        match directory.try_lock() {
            Ok(()) => Ok(RealDisk::new(
                self.root.clone(),
                self.parent.clone(),
                directory,
            )),
            Err(TryLockError::WouldBlock) => Err(io::Error::new(
                ErrorKind::ResourceBusy,
                "another server uses this directory",
            )),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Returns whether a name exists. A link to a missing volume counts, so that no store replaces it.
fn exists(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(false)
        }
        result => result.map(|_| true),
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
