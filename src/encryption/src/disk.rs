//! The disk that the streams of an encrypted store see.

use std::io;
use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

use gnatsd_core::auth::StoreKeys;
use gnatsd_streams::interface::{Disk, KEY_FILES, Nanos, STORE_DIRECTORY};
use gnatsd_streams::simulated::Random;

use crate::files::{self, Files};
use crate::key_file::ROUNDS;
use crate::sector::{DATA_BYTES, SECTOR_BYTES, lock};
use crate::unlock::{Terms, Unlocked, is_encrypted};
use crate::{changes, go_tree};

/// Encrypts the files of the streams on another disk, and decrypts those of nats-server.
///
/// Files can be used only after [`unlock`](Disk::unlock) has succeeded.
pub struct EncryptedDisk<D> {
    disk: D,
    terms: Terms,
    unlocked: OnceLock<Unlocked>,
}

impl<D: Deref<Target: Disk + Sized>> EncryptedDisk<D> {
    /// Creates a disk that gives the store these keys when it is unlocked.
    pub fn new(disk: D, keys: StoreKeys) -> Self {
        let fill =
            |bytes: &mut [u8]| aws_lc_rs::rand::fill(bytes).expect("the system has random bytes");
        let terms = Terms {
            keys,
            random: Arc::new(fill),
            rounds: ROUNDS,
            may_change: true,
        };
        Self {
            disk,
            terms,
            unlocked: OnceLock::new(),
        }
    }

    /// Creates a disk that neither encrypts a plain store nor changes its key.
    pub fn as_it_is(disk: D, keys: StoreKeys) -> Self {
        let mut new = Self::new(disk, keys);
        new.terms.may_change = false;
        new
    }

    /// Works like [`new`](Self::new), but quickly and repeatably. **It protects nothing.**
    pub fn simulated(disk: D, keys: StoreKeys, seed: u64) -> Self {
        let random = Mutex::new(Random::new(seed));
        let mut new = Self::new(disk, keys);
        new.terms.rounds = NonZeroU32::MIN;
        new.terms.random = Arc::new(move |bytes| bytes.fill_with(|| lock(&random).number() as u8));
        new
    }

    fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn unlocked(&self) -> io::Result<&Unlocked> {
        self.unlocked
            .get()
            .ok_or_else(|| io::Error::other("the store is locked"))
    }

    /// Returns the files that a path belongs to, or `None` if it is used as it is.
    fn own(&self, path: &str) -> io::Result<Option<&Files>> {
        match is_encrypted(path) {
            true => Ok(self.unlocked()?.own.as_ref()),
            false => Ok(None),
        }
    }
}

fn is_foreign(path: &str) -> bool {
    path.split('/').next() != Some(STORE_DIRECTORY)
}

impl<D: Deref<Target: Disk + Sized> + Send + Sync> Disk for EncryptedDisk<D> {
    fn unlock(&self) -> io::Result<()> {
        if self.unlocked.get().is_none() {
            let unlocked = self.terms.unlock(self.disk())?;
            self.unlocked.get_or_init(|| unlocked);
        }
        Ok(())
    }

    fn find_exposed_file(&self) -> io::Result<Option<String>> {
        go_tree::find_plain_file(self.disk())
    }

    fn sector_bytes(&self) -> usize {
        DATA_BYTES
    }

    fn page_end(&self, offset: u64) -> u64 {
        files::page_end(self.disk(), offset)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let unlocked = self.unlocked()?;
        if is_foreign(directory) {
            return unlocked.go.list(self.disk(), directory);
        }
        let mut names = self.disk.list(directory)?;
        names.retain(|it| !KEY_FILES.contains(&it.as_str()) && changes::parse(it).is_none());
        Ok(names)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.free_bytes()? / SECTOR_BYTES as u64 * DATA_BYTES as u64)
    }

    fn create_directory(&self, directory: &str) -> io::Result<()> {
        self.disk.create_directory(directory)
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        self.disk.remove_directory(directory)
    }

    fn sync_directory(&self, directory: &str) -> io::Result<()> {
        self.disk.sync_directory(directory)
    }

    fn create(&self, path: &str) -> io::Result<()> {
        match self.own(path)? {
            Some(_) => files::create(self.disk(), path),
            None => self.disk.create(path),
        }
    }

    fn length(&self, path: &str) -> io::Result<u64> {
        match self.own(path)? {
            Some(files) => files.length(self.disk(), path),
            None if is_foreign(path) => self.unlocked()?.go.length(self.disk(), path),
            None => self.disk.length(path),
        }
    }

    fn written_at(&self, path: &str) -> Option<Nanos> {
        self.disk.written_at(path)
    }

    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        match self.own(path)? {
            Some(files) => files.read(self.disk(), path, offset, buffer),
            None if is_foreign(path) => self.unlocked()?.go.read(self.disk(), path, offset, buffer),
            None => self.disk.read(path, offset, buffer),
        }
    }

    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>> {
        match self.own(path)? {
            Some(files) => files.read_uncached(self.disk(), path, length),
            None => self.disk.read_uncached(path, length),
        }
    }

    fn pause_after_read_error(&self) {
        self.disk.pause_after_read_error();
    }

    fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        let files = self.own(path).ok().flatten();
        files.map_or(0, |it| it.read_if_cached(self.disk(), path, offset, buffer))
    }

    fn write(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        match self.own(path)? {
            Some(files) => files.write(self.disk(), path, offset, data, true),
            None => self.disk.write(path, offset, data),
        }
    }

    fn write_uncached(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        match self.own(path)? {
            Some(files) => files.write(self.disk(), path, offset, data, false),
            None => self.disk.write_uncached(path, offset, data),
        }
    }

    fn truncate(&self, path: &str, length: u64) -> io::Result<()> {
        match self.own(path)? {
            Some(files) => files.truncate(self.disk(), path, length),
            None => self.disk.truncate(path, length),
        }
    }

    fn sync(&self, path: &str) -> io::Result<()> {
        self.disk.sync(path)
    }

    fn drop_cache(&self, path: &str) -> io::Result<()> {
        self.disk.drop_cache(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.disk.remove(path)
    }
}
