//! Reads whole files, with limits for their type, size and time.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, makedev};
use rustix::termios::isatty;

use crate::text::error_text;

/// How long to wait for a writer to open a pipe. This can be short, because the shell starts a
/// `<(...)` command before the server.
const WRITER_TIMEOUT: Duration = Duration::from_millis(500);
/// Idle timeout for reading from a pipe. It is generous because the writer may be fetching data
/// over the network.
const DATA_TIMEOUT: Duration = Duration::from_secs(30);

/// Extra buffer capacity beyond a file's reported size, since the size of a pipe is unknown.
const SPARE_BYTES: usize = 64 * 1024;

/// Reads a file of at most `bytes_max` bytes.
///
/// Pipes (such as a shell's `<(...)`), terminals and `/dev/null` are accepted. Other devices are
/// rejected.
///
/// # Errors
///
/// Returns a Go-style message, such as `open P: no such file or directory`.
pub fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, String> {
    let shown = path.display();
    // Opening a pipe would otherwise wait until a program opens it for writing.
    let flags = OFlags::NONBLOCK | OFlags::NOCTTY;
    let file = File::options()
        .read(true)
        .custom_flags(i32::try_from(flags.bits()).unwrap_or_default())
        .open(path)
        .map_err(|error| format!("open {shown}: {}", error_text(&error)))?;
    read_all(&file, bytes_max).map_err(|error| format!("read {shown}: {}", error_text(&error)))
}

fn read_all(file: &File, bytes_max: usize) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let kind = metadata.file_type();
    let is_null = || metadata.rdev() == makedev(1, 3);
    if kind.is_block_device() || kind.is_char_device() && !is_null() && !isatty(file) {
        return Err(io::Error::other("is a device"));
    }
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX);
    let too_large = || io::Error::other(format!("is larger than {} MiB", bytes_max >> 20));
    if metadata.len() > limit {
        return Err(too_large());
    }
    let (begin, mut last_data) = (Instant::now(), Instant::now());
    // Without this room, copies of the first parts would stay in memory, and so would their
    // passwords.
    let room = usize::try_from(metadata.len()).unwrap_or(bytes_max);
    let mut content = Vec::with_capacity(room + SPARE_BYTES);
    loop {
        let length = content.len();
        let room = limit.saturating_add(1).saturating_sub(length as u64);
        let result = file.take(room).read_to_end(&mut content);
        if content.len() > bytes_max {
            return Err(too_large());
        }
        if content.len() > length {
            last_data = Instant::now();
        }
        let until = match result {
            // A pipe without data has no end before a program has written to it.
            Ok(_) if kind.is_fifo() && content.is_empty() && !has_ended(file) => {
                begin + WRITER_TIMEOUT
            }
            Ok(_) => return Ok(content),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => last_data + DATA_TIMEOUT,
            Err(error) => return Err(error),
        };
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let text = "no program writes to this pipe";
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        wait(file, left);
    }
}

/// Returns whether the writer has closed the pipe.
fn has_ended(pipe: &File) -> bool {
    wait(pipe, Duration::ZERO).contains(PollFlags::HUP)
}

/// Waits up to `limit` for a pipe to become readable or be closed, and returns the poll events.
fn wait(pipe: &File, limit: Duration) -> PollFlags {
    let mut watched = [PollFd::new(pipe, PollFlags::IN)];
    let limit = Timespec::try_from(limit).ok();
    // After an error, the next read returns the reason.
    let _ = poll(&mut watched, limit.as_ref());
    watched[0].revents()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::net::UnixListener;
    use std::thread;

    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use tempfile::TempDir;

    use super::*;

    /// File size limit used in these tests, in bytes.
    const LIMIT: usize = 2 << 20;

    fn fifo(folder: &TempDir) -> std::path::PathBuf {
        let path = folder.path().join("fifo");
        mknodat(CWD, &path, FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
        path
    }

    #[test]
    fn files_of_any_type() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("file"), "text").unwrap();
        std::os::unix::fs::symlink(path("file"), path("link")).unwrap();
        File::create(path("large"))
            .unwrap()
            .set_len(1 << 30)
            .unwrap();
        File::create(path("full"))
            .unwrap()
            .set_len(LIMIT as u64)
            .unwrap();
        let _listener = UnixListener::bind(path("socket")).unwrap();
        let read = |path: &Path| {
            read(path, LIMIT).map_err(|text| text.replace(path.to_str().unwrap(), "P"))
        };
        assert_eq!(read(&path("file")), Ok(b"text".to_vec()));
        assert_eq!(read(&path("link")), Ok(b"text".to_vec()));
        assert_eq!(read(Path::new("/dev/null")), Ok(Vec::new()));
        assert_eq!(read(&path("full")).unwrap().len(), LIMIT);
        let procfs = read(Path::new("/proc/self/stat")).unwrap();
        assert!(!procfs.is_empty(), "the size of this file is 0");
        for (path, error) in [
            (path("none"), "open P: no such file or directory"),
            (path("file/none"), "open P: not a directory"),
            (path("socket"), "open P: no such device or address"),
            (folder.path().to_owned(), "read P: is a directory"),
            (path("large"), "read P: is larger than 2 MiB"),
            ("/dev/zero".into(), "read P: is a device"),
            ("/dev/full".into(), "read P: is a device"),
        ] {
            assert_eq!(read(&path), Err(error.to_owned()));
        }
    }

    #[test]
    fn pipes_are_read_to_their_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = fifo(&folder);
        for parts in [&[][..], &["a"], &["first ", "second"]] {
            thread::scope(|scope| {
                let writer = scope.spawn(|| {
                    // Opening waits for the reader.
                    let mut pipe = File::options().write(true).open(&path).unwrap();
                    for part in parts {
                        pipe.write_all(part.as_bytes()).unwrap();
                        thread::yield_now();
                    }
                });
                let content = read(&path, LIMIT);
                assert_eq!(content, Ok(parts.concat().into_bytes()));
                writer.join().unwrap();
            });
        }
    }

    #[test]
    fn endless_pipe_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = fifo(&folder);
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut pipe = File::options().write(true).open(&path).unwrap();
                // The reader closes the pipe.
                while pipe.write_all(&[b'x'; 4096]).is_ok() {}
            });
            let error = read(&path, LIMIT).unwrap_err();
            assert!(error.ends_with(": is larger than 2 MiB"), "{error}");
        });
    }

    #[test]
    fn pipe_without_a_writer_is_refused_soon() {
        let folder = tempfile::tempdir().unwrap();
        let path = fifo(&folder);
        let begin = Instant::now();
        let error = read(&path, LIMIT).unwrap_err();
        let expected = format!("read {}: no program writes to this pipe", path.display());
        assert_eq!(error, expected);
        assert!(begin.elapsed() >= WRITER_TIMEOUT);
    }
}
