//! Watching the disk jobs of a member from the stream thread.
//!
//! A job counts its calls, and each tick compares the counts. A job that is long but makes progress
//! therefore never looks like a hanging disk, and neither does a process that was paused.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use crate::interface::{DISK_THREADS_MAX, Disk, DiskJob, Nanos};

/// What the disk has done between two ticks.
#[derive(Clone, Copy, Default)]
pub(crate) struct DiskSample {
    /// Most ticks for which a running job has completed no call.
    pub(crate) stalled_ticks: u32,
    /// Whether a sync has succeeded.
    pub(crate) has_synced: bool,
    /// Whether the device or the file system has failed.
    pub(crate) has_failed: bool,
    pub(crate) written_bytes: u64,
}

/// What a job tells the stream thread while it runs.
#[derive(Default)]
struct Progress {
    /// Number of calls that have ended.
    calls: AtomicU32,
    /// Whether the running call takes long on any disk.
    is_long_call: AtomicBool,
    has_synced: AtomicBool,
    has_failed: AtomicBool,
    written_bytes: AtomicU64,
}

impl Progress {
    /// Moves the events since the last call to a sample.
    fn add_to(&self, sample: &mut DiskSample) {
        sample.has_synced |= self.has_synced.swap(false, Relaxed);
        sample.has_failed |= self.has_failed.swap(false, Relaxed);
        sample.written_bytes += self.written_bytes.swap(0, Relaxed);
    }
}

struct WatchedJob {
    progress: Arc<Progress>,
    /// The number of calls at the last tick, if there was one.
    calls: Option<u32>,
    stalled_ticks: u32,
}

/// The running jobs by their ids, and the events of those that have ended since the last tick.
#[derive(Default)]
pub(super) struct DiskWatch {
    jobs: BTreeMap<u64, WatchedJob>,
    sample: DiskSample,
}

impl DiskWatch {
    /// Lets a job that has not started yet report its progress.
    pub(super) fn add(&mut self, job: DiskJob) -> DiskJob {
        let progress = Arc::<Progress>::default();
        self.jobs.insert(
            job.id,
            WatchedJob {
                progress: progress.clone(),
                calls: None,
                stalled_ticks: 0,
            },
        );
        let work = job.work;
        DiskJob {
            work: Box::new(move |disk| work(&WatchedDisk { disk, progress })),
            ..job
        }
    }

    pub(super) fn remove(&mut self, id: u64) {
        if let Some(job) = self.jobs.remove(&id) {
            job.progress.add_to(&mut self.sample);
        }
    }

    pub(super) fn tick(&mut self) -> DiskSample {
        let mut sample = std::mem::take(&mut self.sample);
        // A job that waits for a thread shows a busy member, and not a slow disk.
        for job in self.jobs.values_mut().take(DISK_THREADS_MAX) {
            job.progress.add_to(&mut sample);
            let calls = job.progress.calls.load(Relaxed);
            let is_stalled =
                job.calls.replace(calls) == Some(calls) && !job.progress.is_long_call.load(Relaxed);
            job.stalled_ticks = if is_stalled { job.stalled_ticks + 1 } else { 0 };
            sample.stalled_ticks = sample.stalled_ticks.max(job.stalled_ticks);
        }
        sample
    }
}

/// Returns whether an error concerns the disk, and not only one name or the free space.
pub(crate) fn is_disk_failure(error: &io::Error) -> bool {
    !matches!(
        error.kind(),
        ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::PermissionDenied
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::DirectoryNotEmpty
            | ErrorKind::InvalidFilename
            | ErrorKind::InvalidInput
            | ErrorKind::StorageFull
    )
}

/// The disk as one job sees it.
struct WatchedDisk<'a> {
    disk: &'a dyn Disk,
    progress: Arc<Progress>,
}

impl WatchedDisk<'_> {
    fn count<T>(&self, result: io::Result<T>) -> io::Result<T> {
        self.progress.calls.fetch_add(1, Relaxed);
        if result.as_ref().is_err_and(is_disk_failure) {
            self.progress.has_failed.store(true, Relaxed);
        }
        result
    }

    fn note_write(&self, data: &[u8]) {
        (self.progress.written_bytes).fetch_add(data.len() as u64, Relaxed);
    }

    fn count_sync(&self, result: io::Result<()>) -> io::Result<()> {
        self.count(result)
            .inspect(|()| self.progress.has_synced.store(true, Relaxed))
    }
}

impl Disk for WatchedDisk<'_> {
    fn unlock(&self) -> io::Result<()> {
        self.disk.unlock()
    }

    fn find_exposed_file(&self) -> io::Result<Option<String>> {
        self.disk.find_exposed_file()
    }

    fn sector_bytes(&self) -> usize {
        self.disk.sector_bytes()
    }

    fn page_end(&self, offset: u64) -> u64 {
        self.disk.page_end(offset)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.count(self.disk.list(directory))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        // Not each file system can answer this.
        self.count(Ok(self.disk.free_bytes()))?
    }

    fn create_directory(&self, directory: &str) -> io::Result<()> {
        self.count(self.disk.create_directory(directory))
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        // A large stream has thousands of files.
        self.progress.is_long_call.store(true, Relaxed);
        let result = self.count(self.disk.remove_directory(directory));
        self.progress.is_long_call.store(false, Relaxed);
        result
    }

    fn sync_directory(&self, directory: &str) -> io::Result<()> {
        self.count_sync(self.disk.sync_directory(directory))
    }

    fn create(&self, path: &str) -> io::Result<()> {
        self.count(self.disk.create(path))
    }

    fn length(&self, path: &str) -> io::Result<u64> {
        self.count(self.disk.length(path))
    }

    fn written_at(&self, path: &str) -> Option<Nanos> {
        self.disk.written_at(path)
    }

    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.count(self.disk.read(path, offset, buffer))
    }

    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>> {
        self.count(self.disk.read_uncached(path, length))
    }

    fn pause_after_read_error(&self) {
        self.disk.pause_after_read_error();
    }

    fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        self.disk.read_if_cached(path, offset, buffer)
    }

    fn write(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.note_write(data);
        self.count(self.disk.write(path, offset, data))
    }

    fn write_uncached(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.note_write(data);
        self.count(self.disk.write_uncached(path, offset, data))
    }

    fn truncate(&self, path: &str, length: u64) -> io::Result<()> {
        self.count(self.disk.truncate(path, length))
    }

    fn sync(&self, path: &str) -> io::Result<()> {
        self.count_sync(self.disk.sync(path))
    }

    fn drop_cache(&self, path: &str) -> io::Result<()> {
        self.count(self.disk.drop_cache(path))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.count(self.disk.rename(from, to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.count(self.disk.remove(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::{Fault, SimulatedDisk};

    fn job(watch: &mut DiskWatch, id: u64, work: fn(&dyn Disk) -> io::Result<()>) -> DiskJob {
        watch.add(DiskJob {
            id,
            work: Box::new(move |disk| Box::new(work(disk))),
            output: None,
        })
    }

    #[test]
    fn job_is_stalled_only_between_two_ticks_without_a_call() {
        let mut watch = DiskWatch::default();
        let job = job(&mut watch, 1, |disk| disk.create("a").and(disk.sync("a")));
        assert_eq!([(); 3].map(|()| watch.tick().stalled_ticks), [0, 1, 2]);
        job.run(&SimulatedDisk::default());
        let sample = watch.tick();
        assert!(sample.stalled_ticks == 0 && sample.has_synced && !sample.has_failed);
        watch.remove(1);
        assert!(!watch.tick().has_synced);
    }

    #[test]
    fn job_that_waits_for_a_thread_is_not_stalled() {
        let mut watch = DiskWatch::default();
        let threads = DISK_THREADS_MAX as u64;
        (0..5 * threads).for_each(|id| drop(job(&mut watch, id, |_| Ok(()))));
        for round in 0..5 {
            assert_eq!(watch.tick().stalled_ticks, 0);
            (0..threads).for_each(|it| watch.remove(round * threads + it));
        }
    }

    #[test]
    fn missing_file_is_no_failure_of_the_disk() {
        let mut watch = DiskWatch::default();
        let disk = SimulatedDisk::default();
        job(&mut watch, 1, |disk| disk.remove("a")).run(&disk);
        watch.remove(1);
        assert!(!watch.tick().has_failed);
        disk.plan(Fault::Sync, 0);
        job(&mut watch, 2, |disk| disk.create("a").and(disk.sync("a"))).run(&disk);
        watch.remove(2);
        assert!(watch.tick().has_failed);
    }
}
