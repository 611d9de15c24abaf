//! Writes and removes the file with the process id.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use gnatsd_host::files;
use gnatsd_host::text::error_text;

/// Mode of a new PID file (world-readable), before the umask is applied.
const FILE_MODE: u32 = 0o644;
/// Maximum number of bytes to read from an existing PID file.
const FILE_BYTES_MAX: usize = 64;

/// Writes the process ID to `path` without a trailing newline, as gnatsd 1.2.0 does.
///
/// # Errors
///
/// Returns an error message to log. A file that holds anything but a PID is never overwritten,
/// because it could be the configuration file.
pub(super) fn write_pid_file(path: &Path) -> Result<(), String> {
    let write = || {
        if has_other_content(path) {
            return Err(io::Error::other("the file does not contain a process id"));
        }
        files::create(path, FILE_MODE)?.write_all(own_id().as_bytes())
    };
    write().map_err(|e| {
        format!(
            "Could not write pidfile: open {}: {}",
            path.display(),
            error_text(&e)
        )
    })
}

/// Writes the file before the client port listens, because scripts read it as soon as they can
/// connect. If another server has taken the port meanwhile, the file gets its content back.
///
/// # Errors
///
/// Returns an error message to log.
pub(super) fn listen_with_pid_file(
    path: Option<&Path>,
    listen: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let Some(path) = path else {
        return listen();
    };
    let previous = path.is_file().then(|| files::read(path, FILE_BYTES_MAX));
    write_pid_file(path)?;
    listen().inspect_err(|_| match previous {
        Some(Ok(id)) => drop(files::create(path, FILE_MODE).and_then(|mut it| it.write_all(&id))),
        _ => remove_pid_file(path),
    })
}

/// Returns whether the file contains anything other than a process ID. NUL bytes are ignored,
/// because a system crash can leave them behind.
fn has_other_content(path: &Path) -> bool {
    let is_number = |byte: &u8| matches!(byte, b'0'..=b'9' | 0) || byte.is_ascii_whitespace();
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => match files::read(path, FILE_BYTES_MAX) {
            Ok(content) => !content.iter().all(is_number),
            Err(_) => metadata.len() > FILE_BYTES_MAX as u64,
        },
        _ => false,
    }
}

/// Removes the PID file, unless another process has overwritten it.
pub(super) fn remove_pid_file(path: &Path) {
    // A link stays, and the file that it leads to is removed.
    let Ok(path) = fs::canonicalize(path) else {
        return;
    };
    let is_own = || files::read(&path, FILE_BYTES_MAX).is_ok_and(|id| id == own_id().as_bytes());
    if path.is_file() && is_own() {
        // The process may be allowed to write the file, but not to remove it.
        let _ = fs::remove_file(&path);
    }
}

fn own_id() -> String {
    std::process::id().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_id_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.pid");
        for old in ["", "1", "4711\n", "\0\0\0\0"] {
            fs::write(&path, old).unwrap();
            write_pid_file(&path).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), own_id());
        }
        for other in ["port: 4222\n", &"1".repeat(100)] {
            fs::write(&path, other).unwrap();
            let error = write_pid_file(&path).unwrap_err();
            let reason = ": the file does not contain a process id";
            assert!(error.ends_with(reason), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), other);
        }
    }

    #[test]
    fn only_the_own_file_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.pid");
        write_pid_file(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), own_id());
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        remove_pid_file(&link);
        assert!(!path.exists() && link.is_symlink());
        for other in ["1", &"9".repeat(100)] {
            fs::write(&path, other).unwrap();
            remove_pid_file(&path);
            assert_eq!(fs::read_to_string(&path).unwrap(), other);
        }
        remove_pid_file(folder.path());
        remove_pid_file(Path::new("/dev/null"));
        assert!(folder.path().exists() && Path::new("/dev/null").exists());
    }

    #[test]
    fn file_precedes_the_port_and_a_failure_restores_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pid");
        let content = || fs::read_to_string(&path).ok();
        let fail = || {
            assert_eq!(content(), Some(own_id()));
            Err("taken".to_owned())
        };
        listen_with_pid_file(Some(&path), fail).unwrap_err();
        assert_eq!(content(), None);
        fs::write(&path, "4711").unwrap();
        listen_with_pid_file(Some(&path), fail).unwrap_err();
        assert_eq!(content().unwrap(), "4711");
    }
}
