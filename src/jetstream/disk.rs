//! The real files below the store directory.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, IoSliceMut};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use gnatsd_streams::interface::Disk;
use rustix::fs::{Advice, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::process::{Resource, getrlimit};

use super::open_files::{Access, OpenFiles};

/// Name of the directory that has our files. Nothing outside of it is ever changed.
pub(super) const OWN_DIRECTORY: &str = gnatsd_streams::interface::STORE_DIRECTORY;
/// Permissions of new directories.
pub(super) const DIRECTORY_MODE: u32 = 0o700;
/// Most open files, unless that is more than a quarter of what the process may have.
const OPEN_FILES_MAX: u64 = 4096;
/// Time between two attempts to read a block.
const READ_ERROR_PAUSE: Duration = Duration::from_millis(750);
/// Size and alignment of a read that bypasses the page cache. A write may have to wait for one.
const DIRECT_READ_BYTES: usize = 256 << 10;
/// Alignment of a write that bypasses the page cache. No common device has larger blocks.
const DIRECT_ALIGNMENT: usize = 4096;
/// Most bytes that are copied at once to an aligned buffer for such a write.
const DIRECT_WRITE_BYTES: usize = 1 << 20;
/// Type that `statfs` reports for a file system in memory.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Upper bounds of the histogram in [`SyncStats`].
pub const SYNC_LIMITS: [Duration; 5] = [
    Duration::from_micros(100),
    Duration::from_millis(1),
    Duration::from_millis(10),
    Duration::from_millis(100),
    Duration::from_secs(1),
];

/// Syncs of files and directories since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncStats {
    /// Number of finished syncs.
    pub count: u64,
    /// Number of those that took at most the time in [`SYNC_LIMITS`].
    pub within: [u64; SYNC_LIMITS.len()],
    /// Time of all together.
    pub time: Duration,
}

/// Implementation of [`Disk`] with system calls.
#[derive(Debug)]
pub(super) struct RealDisk {
    root: PathBuf,
    /// The directory in which [`OWN_DIRECTORY`] really lies. For the streams, that is `root`.
    own_parent: PathBuf,
    /// The locked [`OWN_DIRECTORY`]. The lock lasts as long as any thread can write.
    lock: File,
    files: OpenFiles,
    /// Whether the files are in memory, where reads never wait but `RWF_NOWAIT` is refused.
    is_in_memory: bool,
    /// Number of syncs up to each of the [`SYNC_LIMITS`], and above the last.
    syncs: [AtomicU64; SYNC_LIMITS.len() + 1],
    sync_nanos: AtomicU64,
}

/// Reports an exhausted quota like a full disk.
fn with_quota(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::QuotaExceeded => io::Error::new(ErrorKind::StorageFull, error),
        _ => error,
    }
}

/// Marks the errors with which devices and file systems refuse a damaged block.
fn with_bad_block(error: io::Error) -> io::Error {
    match Errno::from_io_error(&error) {
        Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN | Errno::ILSEQ | Errno::NODATA) => {
            io::Error::new(ErrorKind::InvalidData, error)
        }
        _ => error,
    }
}

/// Works like [`Disk::list`] for a full path.
pub(super) fn list(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

/// Works like [`Disk::free_bytes`] for the file system of an open directory.
pub(super) fn free_bytes(directory: &File) -> io::Result<u64> {
    let space = rustix::fs::fstatvfs(directory)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

/// Works like [`Disk::written_at`] for a full path.
pub(super) fn written_at(path: &Path) -> Option<i64> {
    let modified = fs::metadata(path).ok()?.modified().ok()?;
    let time = modified.duration_since(std::time::UNIX_EPOCH).ok()?;
    time.as_nanos().try_into().ok()
}

/// Works like [`Disk::read`] for an open file.
pub(super) fn read_fully(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(len) => filled += len,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(with_bad_block(error)),
        }
    }
    Ok(filled)
}

/// Reads up to `length` bytes from the start of a file, in aligned pieces for `O_DIRECT`.
fn read_aligned(file: &File, length: usize) -> io::Result<Vec<u8>> {
    let mut space = vec![0_u8; 2 * DIRECT_READ_BYTES];
    let start = space.as_ptr().addr().wrapping_neg() % DIRECT_READ_BYTES;
    let piece = &mut space[start..start + DIRECT_READ_BYTES];
    let mut bytes: Vec<u8> = Vec::with_capacity(length);
    while bytes.len() < length {
        let count = file.read_at(piece, bytes.len() as u64)?;
        let wanted = count.min(length - bytes.len());
        bytes.extend_from_slice(&piece[..wanted]);
        if count < DIRECT_READ_BYTES {
            break;
        }
    }
    Ok(bytes)
}

/// Writes whole blocks with `O_DIRECT`, through an aligned buffer unless `data` is one.
fn write_aligned(file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    if data.as_ptr().addr().is_multiple_of(DIRECT_ALIGNMENT) {
        return file.write_all_at(data, offset);
    }
    let mut space = Vec::<u8>::with_capacity(DIRECT_ALIGNMENT + data.len().min(DIRECT_WRITE_BYTES));
    let start = space.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    let offsets = (offset..).step_by(DIRECT_WRITE_BYTES);
    for (piece, offset) in data.chunks(DIRECT_WRITE_BYTES).zip(offsets) {
        space.resize(start, 0);
        space.extend_from_slice(piece);
        file.write_all_at(&space[start..], offset)?;
    }
    Ok(())
}

impl RealDisk {
    pub(super) fn new(root: PathBuf, own_parent: PathBuf, lock: File) -> Self {
        let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        RealDisk {
            root,
            own_parent,
            is_in_memory: rustix::fs::fstatfs(&lock).is_ok_and(|it| it.f_type == TMPFS_MAGIC),
            lock,
            files: OpenFiles::new((allowed / 4).clamp(1, OPEN_FILES_MAX) as usize),
            syncs: Default::default(),
            sync_nanos: AtomicU64::new(0),
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn sync_stats(&self) -> SyncStats {
        let counts = self.syncs.each_ref().map(|count| count.load(Relaxed));
        SyncStats {
            count: counts.iter().sum(),
            within: std::array::from_fn(|at| counts[..=at].iter().sum()),
            time: Duration::from_nanos(self.sync_nanos.load(Relaxed)),
        }
    }

    /// Returns the full path. Refuses one that leaves the directory in which `access` is allowed.
    fn resolve(&self, path: &str, access: Access) -> io::Result<PathBuf> {
        let is_inside = !path.starts_with('/') && path.split('/').all(|part| part != "..");
        let is_own = path.split('/').next() == Some(OWN_DIRECTORY);
        match is_inside && (is_own || access != Access::Write) {
            true if is_own => Ok(self.own_parent.join(path)),
            true => Ok(self.root.join(path)),
            false => Err(io::Error::new(
                ErrorKind::InvalidInput,
                format!("{path:?} is outside of the store"),
            )),
        }
    }

    fn open(&self, path: &str, access: Access, flags: OFlags) -> io::Result<File> {
        let path = self.resolve(path, access)?;
        let flags = flags
            | OFlags::CLOEXEC
            | if access == Access::Write {
                OFlags::RDWR
            } else {
                OFlags::RDONLY
            };
        let open = |flags| rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR);
        // Updating the access time can wait for the disk. Only the owner of a file may omit that.
        let opened = match open(flags | OFlags::NOATIME) {
            Err(Errno::PERM) => open(flags),
            // Clients have taken all descriptors. That must not look like a failed sync.
            Err(Errno::MFILE | Errno::NFILE) => {
                self.files.close_some();
                open(flags)
            }
            other => other,
        };
        opened.map(File::from).map_err(|e| with_quota(e.into()))
    }

    fn file(&self, path: &str, access: Access) -> io::Result<Arc<File>> {
        self.files
            .get(path, access, || self.open(path, access, OFlags::empty()))
    }

    fn time_sync(&self, file: &File, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
        let start = Instant::now();
        let (result, took) = (sync(file), start.elapsed());
        self.syncs[SYNC_LIMITS.partition_point(|&limit| limit < took)].fetch_add(1, Relaxed);
        self.sync_nanos.fetch_add(took.as_nanos() as u64, Relaxed);
        result.map_err(with_quota)
    }
}

impl Disk for RealDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        list(&self.resolve(directory, Access::Read)?)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes(&self.lock)
    }

    fn create_directory(&self, directory: &str) -> io::Result<()> {
        let path = self.resolve(directory, Access::Write)?;
        match DirBuilder::new().mode(DIRECTORY_MODE).create(&path) {
            Err(_) if path.is_dir() => Ok(()),
            other => other.map_err(with_quota),
        }
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        let result = fs::remove_dir_all(self.resolve(directory, Access::Write)?);
        self.files.forget(directory);
        result
    }

    fn sync_directory(&self, directory: &str) -> io::Result<()> {
        self.time_sync(
            &self.open(directory, Access::Sync, OFlags::DIRECTORY)?,
            File::sync_all,
        )
    }

    fn create(&self, path: &str) -> io::Result<()> {
        let file = self.open(path, Access::Write, OFlags::CREATE | OFlags::TRUNC)?;
        self.files.forget(path);
        self.files.get(path, Access::Write, || Ok(file)).map(drop)
    }

    fn length(&self, path: &str) -> io::Result<u64> {
        let metadata = fs::metadata(self.resolve(path, Access::Read)?)?;
        match metadata.is_dir() {
            true => Err(Errno::ISDIR.into()),
            false => Ok(metadata.len()),
        }
    }

    fn written_at(&self, path: &str) -> Option<i64> {
        written_at(&self.resolve(path, Access::Read).ok()?)
    }

    fn read(&self, path: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        read_fully(&*self.file(path, Access::Read)?, offset, buffer)
    }

    fn read_uncached(&self, path: &str, length: usize) -> io::Result<Vec<u8>> {
        let direct = self.open(path, Access::Read, OFlags::DIRECT);
        match direct.and_then(|file| read_aligned(&file, length)) {
            // The file system has no direct reads.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                let file = self.open(path, Access::Read, OFlags::empty())?;
                rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
                let result = read_aligned(&file, length);
                rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
                result
            }
            result => result,
        }
    }

    fn pause_after_read_error(&self) {
        std::thread::sleep(READ_ERROR_PAUSE);
    }

    fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        let read = |file: &File| match self.is_in_memory {
            true => rustix::io::pread(file, buffer, offset),
            false => rustix::io::preadv2(
                file,
                &mut [IoSliceMut::new(buffer)],
                offset,
                ReadWriteFlags::NOWAIT,
            ),
        };
        self.files
            .peek(path, read)
            .and_then(Result::ok)
            .unwrap_or(0)
    }

    fn write(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file(path, Access::Write)?
            .write_all_at(data, offset)
            .map_err(with_quota)
    }

    fn write_uncached(&self, path: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        let head_bytes = (offset as usize).wrapping_neg() % DIRECT_ALIGNMENT;
        let (head, rest) = data.split_at(head_bytes.min(data.len()));
        let (blocks, tail) = rest.split_at(rest.len() - rest.len() % DIRECT_ALIGNMENT);
        if self.is_in_memory || blocks.is_empty() {
            return self.write(path, offset, data);
        }
        // The sync that follows uses this descriptor, so it is opened before the write.
        let cached = self.file(path, Access::Write)?;
        let start = offset + head.len() as u64;
        let direct = self.open(path, Access::Write, OFlags::DIRECT);
        // Linux keeps both kinds of writes coherent as long as they follow each other.
        let result = cached.write_all_at(head, offset).and_then(|()| {
            match direct.map(|file| write_aligned(&file, start, blocks)) {
                Ok(Err(error)) if error.kind() != ErrorKind::InvalidInput => Err(error),
                Ok(Ok(())) => cached.write_all_at(tail, start + blocks.len() as u64),
                // The file system has no direct writes, or none with this alignment.
                _ => cached.write_all_at(rest, start),
            }
        });
        result.map_err(with_quota)
    }

    fn truncate(&self, path: &str, length: u64) -> io::Result<()> {
        self.file(path, Access::Write)?
            .set_len(length)
            .map_err(with_quota)
    }

    fn sync(&self, path: &str) -> io::Result<()> {
        self.time_sync(&*self.file(path, Access::Sync)?, File::sync_data)
    }

    fn drop_cache(&self, path: &str) -> io::Result<()> {
        Ok(rustix::fs::fadvise(
            self.file(path, Access::Read)?,
            0,
            None,
            Advice::DontNeed,
        )?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let result = fs::rename(
            self.resolve(from, Access::Write)?,
            self.resolve(to, Access::Write)?,
        );
        self.files.forget(from);
        self.files.forget(to);
        result.map_err(with_quota)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let result = fs::remove_file(self.resolve(path, Access::Write)?);
        self.files.forget(path);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn disk() -> (RealDisk, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let disk = RealDisk::new(root.into(), root.into(), File::open(root).unwrap());
        disk.create_directory(OWN_DIRECTORY).unwrap();
        (disk, folder)
    }

    #[test]
    fn paths_name_the_right_files_after_renames_and_removals() {
        let ((disk, _folder), own) = (disk(), |name| format!("{OWN_DIRECTORY}/{name}"));
        let read = |name| {
            let mut buffer = [0; 9];
            let len = disk.read(&own(name), 0, &mut buffer).ok()?;
            String::from_utf8(buffer[..len].into()).ok()
        };
        disk.create_directory(&own("d")).unwrap();
        for name in ["d/a", "d/b", "d0"] {
            disk.create(&own(name)).unwrap();
            disk.write(&own(name), 0, name.as_bytes()).unwrap();
            disk.sync(&own(name)).unwrap();
        }
        disk.rename(&own("d/a"), &own("d/b")).unwrap();
        assert_eq!((read("d/a"), read("d/b")), (None, Some("d/a".into())));
        disk.write(&own("d/b"), 3, b"!").unwrap();
        disk.rename(&own("d"), &own("e")).unwrap();
        assert_eq!((read("d/b"), read("e/b")), (None, Some("d/a!".into())));
        disk.remove_directory(&own("e")).unwrap();
        assert_eq!((read("e/b"), read("d0")), (None, Some("d0".into())));
        disk.remove(&own("d0")).unwrap();
        assert_eq!(disk.read_if_cached(&own("d0"), 0, &mut [0]), 0);
        assert_eq!(disk.sync_stats().count, 3);
    }

    #[test]
    fn uncached_read_takes_any_length() {
        let (disk, folder) = disk();
        let content = Vec::from_iter((0..DIRECT_READ_BYTES + 77).map(|it| (it % 251) as u8));
        fs::write(folder.path().join("a"), &content).unwrap();
        for length in [5, DIRECT_READ_BYTES, content.len(), 2 * content.len()] {
            let read = disk.read_uncached("a", length).unwrap();
            assert_eq!(read, &content[..length.min(content.len())]);
        }
    }

    #[test]
    fn uncached_write_takes_any_place_and_replaces_cached_pages() {
        let (disk, _folder) = disk();
        let path = format!("{OWN_DIRECTORY}/a");
        let data = Vec::from_iter((0..DIRECT_WRITE_BYTES + 9999).map(|it| (it % 251) as u8));
        disk.create(&path).unwrap();
        let mut expected = Vec::new();
        for (offset, length) in [
            (0, 77),
            (77, data.len()),
            (4096, 8192),
            (4000, 200),
            (1, 9000),
        ] {
            disk.write_uncached(&path, offset as u64, &data[..length])
                .unwrap();
            expected.resize(expected.len().max(offset + length), 0);
            expected[offset..][..length].copy_from_slice(&data[..length]);
            let mut found = vec![0; expected.len() + 1];
            let count = disk.read(&path, 0, &mut found).unwrap();
            assert!(found[..count] == expected, "{offset}+{length}");
        }
    }

    #[test]
    fn only_own_files_are_changed_and_they_are_private() {
        let (disk, folder) = disk();
        fs::write(folder.path().join("jetstream"), "go").unwrap();
        assert_eq!(disk.read("jetstream", 0, &mut [0; 9]).unwrap(), 2);
        for path in ["jetstream", "streams-gnatsd/../jetstream"] {
            for result in [
                disk.write(path, 0, b"x"),
                disk.create(path),
                disk.remove(path),
            ] {
                assert_eq!(result.unwrap_err().kind(), ErrorKind::InvalidInput);
            }
        }
        disk.create("streams-gnatsd/a").unwrap();
        for path in ["streams-gnatsd", "streams-gnatsd/a"] {
            let metadata = fs::metadata(folder.path().join(path)).unwrap();
            assert_eq!(metadata.permissions().mode() & 0o077, 0);
        }
    }
}
