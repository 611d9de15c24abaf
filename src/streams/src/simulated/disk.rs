//! Operations of the simulated disk, and the faults that a test plans for them.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::file::{File, SECTOR_BYTES};
use super::random::Random;
use super::tree::{Tree, split};
use crate::interface::Disk;

/// The file whose first page a server writes and syncs to test the disk.
const EXERCISED: &str = "streams-gnatsd/reserve";

/// Size of that page. The write that creates the file is longer.
const EXERCISED_BYTES: usize = 4096;

/// Fault that a test plans for a later operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The process ends at a change or a sync. A write may be partial. All later changes fail
    /// without an effect, until [`SimulatedDisk::revive`].
    Kill,
    /// A change of a file or a name fails. A write may be partial.
    Write,
    /// The sync of a file or a directory fails.
    Sync,
    /// A read fails once.
    Read,
}

/// Numbers of operations since the disk was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Changes of files and names, without those of the `exercises`.
    pub writes: u64,
    /// Syncs of files and directories, without those of the `exercises`.
    pub syncs: u64,
    /// Pages of the reserve that were written and synced to test the disk.
    pub exercises: u64,
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Operations that failed by a planned fault or for lack of space, without those after a kill.
    pub errors: u64,
}

#[derive(Clone, Default)]
struct State {
    tree: Tree,
    random: Random,
    /// Planned faults, with the number of operations that succeed before each.
    planned: BTreeMap<Fault, u64>,
    is_killed: bool,
    /// See [`SimulatedDisk::written_checksum`].
    written: crc32fast::Hasher,
    capacity: Option<u64>,
    copies_on_write: bool,
    /// Whether all reads fail.
    is_away: bool,
    /// Whether all writes and syncs fail.
    is_failing: bool,
    cache_miss_percent: u64,
    /// A part of the paths whose reads and writes panic.
    panicking: Option<String>,
    counts: Counts,
    failed_syncs: Vec<String>,
    is_traced: bool,
}

impl State {
    fn is_due(&mut self, fault: Fault) -> bool {
        match self.planned.get_mut(&fault) {
            Some(0) => return self.planned.remove(&fault).is_some(),
            Some(left) => *left -= 1,
            None => {}
        }
        false
    }

    /// Counts an operation that `fault` can hit, and returns its planned error.
    fn begin(&mut self, fault: Fault, operation: fmt::Arguments) -> io::Result<()> {
        self.is_killed |= fault != Fault::Read && self.is_due(Fault::Kill);
        self.counts.writes += u64::from(fault == Fault::Write);
        self.counts.syncs += u64::from(fault == Fault::Sync);
        let error = if self.is_killed {
            Some("killed")
        } else if self.is_due(fault) || (self.is_failing && fault != Fault::Read) {
            self.counts.errors += 1;
            Some("input/output error")
        } else {
            None
        };
        if self.is_traced {
            println!("    disk: {operation}: {}", error.unwrap_or("ok"));
        }
        error.map_or(Ok(()), |text| Err(io::Error::other(text)))
    }

    fn begin_sync(&mut self, path: &str) -> io::Result<()> {
        let result = self.begin(Fault::Sync, format_args!("sync {path}"));
        self.counts.syncs -= u64::from(path == EXERCISED);
        if result.is_err() && !self.is_killed {
            self.failed_syncs.push(path.to_owned());
            if let Ok(file) = self.tree.file(path) {
                file.fail_sync(&mut self.random);
            }
        }
        result
    }

    fn used_bytes(&self) -> u64 {
        let files = self.tree.files().into_iter();
        let sizes = files.map(|(_, file)| file.content().len().next_multiple_of(SECTOR_BYTES));
        sizes.sum::<usize>() as u64
    }

    /// Returns the length to which a file of `len` bytes can grow.
    fn len_max(&self, len: usize) -> usize {
        self.capacity.map_or(usize::MAX, |capacity| {
            let free = capacity.saturating_sub(self.used_bytes()) as usize;
            len.next_multiple_of(SECTOR_BYTES) + free - free % SECTOR_BYTES
        })
    }
}

/// Disk in memory. The default one is empty and has no faults. A clone is an independent copy.
#[derive(Default)]
pub struct SimulatedDisk(Mutex<State>);

impl Clone for SimulatedDisk {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.state().clone()))
    }
}

impl SimulatedDisk {
    /// Creates an empty disk. The seed decides what its faults destroy.
    pub fn new(seed: u64) -> Self {
        let disk = Self::default();
        disk.state().random = Random::new(seed);
        disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts an operation that changes a file or a name.
    fn change(&self, operation: fmt::Arguments) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        state.begin(Fault::Write, operation).map(|()| state)
    }

    /// Prints each later operation.
    pub fn trace(&self) {
        self.state().is_traced = true;
    }

    /// Lets `fault` happen once, after `operations` that it could have hit.
    pub fn plan(&self, fault: Fault, operations: u64) {
        self.state().planned.insert(fault, operations);
    }

    /// Returns whether [`Fault::Kill`] has happened.
    pub fn is_killed(&self) -> bool {
        self.state().is_killed
    }

    /// Accepts operations again after a kill, and drops all planned faults. The cache stays.
    pub fn revive(&self) {
        let mut state = self.state();
        state.is_killed = false;
        state.planned.clear();
    }

    /// Simulates a power failure that keeps a random part of what is not synced.
    pub fn lose_power(&self) {
        let state = &mut *self.state();
        let percents = [0, 0, 50, 80, 100];
        state.tree.lose_power(&percents, &mut state.random);
    }

    /// Simulates a power failure that keeps only what is synced.
    pub fn lose_unsynced(&self) {
        let state = &mut *self.state();
        state.tree.lose_power(&[0], &mut state.random);
    }

    /// Limits [`used_bytes`](Self::used_bytes). `None` means no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity = bytes;
    }

    /// Sets whether an overwrite needs free space, as on btrfs.
    pub fn set_copies_on_write(&self, copies_on_write: bool) {
        self.state().copies_on_write = copies_on_write;
    }

    /// Lets all reads of some bytes of a file fail. An empty range ends that. Returns whether the
    /// file exists.
    pub fn set_unreadable(&self, path: &str, offsets: Range<u64>) -> bool {
        let mut state = self.state();
        let file = state.tree.file(path);
        file.map(|file| file.unreadable = offsets).is_ok()
    }

    /// Sets whether all reads fail, as during the failover of a network volume.
    pub fn set_away(&self, is_away: bool) {
        self.state().is_away = is_away;
    }

    /// Lets all writes and syncs fail, or ends that.
    pub fn set_failing(&self, is_failing: bool) {
        self.state().is_failing = is_failing;
    }

    /// Sets how many of 100 calls of [`Disk::read_if_cached`] return nothing or only a part.
    pub fn set_cache_miss_percent(&self, percent: u64) {
        self.state().cache_miss_percent = percent;
    }

    /// Lets each read and write panic whose path contains `part`, like a fault in the program.
    pub fn set_panicking(&self, part: Option<&str>) {
        self.state().panicking = part.map(str::to_owned);
    }

    fn panic_if_planted(&self, path: &str) {
        let is_planted = self
            .state()
            .panicking
            .as_ref()
            .is_some_and(|it| path.contains(it));
        assert!(!is_planted, "planted panic");
    }

    /// Returns the size of all files, each in whole sectors.
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }

    /// Returns a checksum of the paths and bytes of all writes so far.
    pub fn written_checksum(&self) -> u32 {
        self.state().written.clone().finalize()
    }

    /// Returns the numbers of operations so far.
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Returns the paths that [`Fault::Sync`] has hit since the last call.
    pub fn take_failed_syncs(&self) -> Vec<String> {
        std::mem::take(&mut self.state().failed_syncs)
    }

    /// Returns the content of all files by their paths.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.state();
        let files = state.tree.files().into_iter();
        files
            .map(|(path, file)| (path, file.content().to_vec()))
            .collect()
    }

    /// Creates a directory and its parents durably. Panics if a file is in the way.
    pub fn put_directory(&self, path: &str) {
        if self.list(path).is_ok() {
            return;
        }
        let parent = split(path).0;
        self.put_directory(parent);
        let tree = &mut self.state().tree;
        tree.create_directory(path).expect("a free name");
        tree.sync_directory(parent).expect("a directory");
    }

    /// Inverts a synced byte on the device, while the page cache keeps the right one.
    pub fn damage_behind_cache(&self, path: &str, offset: usize) {
        let tree = &mut self.state().tree;
        tree.file(path).expect("a file").damage_behind_cache(offset);
    }

    /// Creates or overwrites a file durably, with its directories. Tests prepare and damage files
    /// with it. Panics if the path names a directory.
    pub fn put(&self, path: &str, content: &[u8]) {
        let directory = split(path).0;
        self.put_directory(directory);
        let tree = &mut self.state().tree;
        tree.create(path).expect("the name of a file");
        *tree.file(path).expect("a file") = File::durable(content.to_vec());
        tree.sync_directory(directory).expect("a directory");
    }
}

impl Disk for SimulatedDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut state = self.state();
        let mut names = state.tree.list(directory)?;
        for end in 1..names.len() {
            names.swap(end, state.random.index(end + 1));
        }
        Ok(names)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.state().len_max(0) as u64)
    }

    fn create_directory(&self, directory: &str) -> io::Result<()> {
        let mut state = self.change(format_args!("create directory {directory}"))?;
        state.tree.create_directory(directory)
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        for name in self.list(directory)? {
            let path = format!("{directory}/{name}");
            match self.length(&path) {
                Ok(_) => self.remove(&path)?,
                Err(_) => self.remove_directory(&path)?,
            }
        }
        let mut state = self.change(format_args!("remove directory {directory}"))?;
        state.tree.unlink(directory)
    }

    fn sync_directory(&self, directory: &str) -> io::Result<()> {
        let mut state = self.state();
        state.begin_sync(directory)?;
        state.tree.sync_directory(directory)
    }

    fn create(&self, path: &str) -> io::Result<()> {
        let mut state = self.change(format_args!("create {path}"))?;
        state.tree.create(path)
    }

    fn length(&self, path: &str) -> io::Result<u64> {
        Ok(self.state().tree.file(path)?.content().len() as u64)
    }

    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.panic_if_planted(path);
        let mut state = self.state();
        let len = buffer.len();
        if let Err(error) = state.begin(Fault::Read, format_args!("read {path} {offset}+{len}")) {
            let kind = state
                .random
                .pick(&[ErrorKind::InvalidData, ErrorKind::Other]);
            return Err(io::Error::new(kind, error));
        }
        if state.is_away || state.tree.file(path)?.readable_bytes(offset) < len {
            state.counts.errors += 1;
            return Err(io::Error::new(ErrorKind::InvalidData, "input/output error"));
        }
        let len = state.tree.file(path)?.read(offset, buffer);
        state.counts.read_bytes += len as u64;
        Ok(len)
    }

    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        // The faults and counts are those of any read.
        self.read(path, 0, &mut bytes)?;
        let mut file = self.state().tree.file(path)?.clone();
        file.drop_cache();
        let count = file.read(0, &mut bytes);
        bytes.truncate(count);
        Ok(bytes)
    }

    fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        self.panic_if_planted(path);
        let state = &mut *self.state();
        let mut len = buffer.len();
        if state.random.chance(state.cache_miss_percent) {
            len = state.random.index(len) * state.random.index(2);
        }
        let file = state.tree.file(path).ok().filter(|_| !state.is_away);
        let len = file.map_or(0, |file| {
            file.read(offset, &mut buffer[..len.min(file.readable_bytes(offset))])
        });
        state.counts.read_bytes += len as u64;
        len
    }

    fn write(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.panic_if_planted(path);
        let mut state = self.state();
        let offset = offset as usize;
        let len = data.len();
        state.written.update(path.as_bytes());
        state.written.update(data);
        let was_killed = state.is_killed;
        let mut result = state.begin(Fault::Write, format_args!("write {path} {offset}+{len}"));
        if path == EXERCISED && (offset, len) == (0, EXERCISED_BYTES) {
            state.counts.writes -= 1;
            state.counts.exercises += 1;
        }
        let mut end = offset + len;
        if was_killed {
            return result;
        } else if result.is_err() {
            end -= state.random.index(len + 1);
            if (offset | len).is_multiple_of(SECTOR_BYTES) {
                // The system copies whole pages.
                end -= end % SECTOR_BYTES;
            }
        }
        let old_len = state.tree.file(path)?.content().len();
        let len_max = if state.copies_on_write {
            offset.saturating_add(state.len_max(0))
        } else {
            state.len_max(old_len)
        };
        if end > len_max {
            end = len_max.max(offset);
            state.counts.errors += 1;
            result = Err(ErrorKind::StorageFull.into());
            if state.is_traced {
                println!("    disk: full at {end}");
            }
        }
        state.tree.file(path)?.write(offset, &data[..end - offset]);
        result
    }

    fn truncate(&self, path: &str, length: u64) -> io::Result<()> {
        let mut state = self.change(format_args!("truncate {path} {length}"))?;
        state.tree.file(path)?.truncate(length as usize);
        Ok(())
    }

    fn sync(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        state.begin_sync(path)?;
        state.tree.file(path).map(File::sync)
    }

    fn drop_cache(&self, path: &str) -> io::Result<()> {
        self.state().tree.file(path).map(File::drop_cache)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.change(format_args!("rename {from} {to}"))?;
        state.tree.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.change(format_args!("remove {path}"))?;
        state.tree.file(path)?;
        state.tree.unlink(path)
    }
}
