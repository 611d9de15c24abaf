//! Names and removal of old log files.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Zoned;

/// Width of each timestamp field in a rotated log file's name: year, month, day, hour, minute,
/// second and nanosecond.
const STAMP_DIGITS: [usize; 7] = [4, 2, 2, 2, 2, 2, 9];

/// Returns the path for a log file rotated at `now`, such as
/// `gnatsd.log.2026.01.31.15.04.05.000000042`. The format matches nats-server 2.x.
pub(super) fn backup_path(path: &Path, now: &Zoned) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(now.strftime(".%Y.%m.%d.%H.%M.%S.%9f").to_string());
    name.into()
}

/// Returns the names of all backups of a log file, oldest first.
///
/// # Errors
///
/// Returns an error if the directory cannot be read.
pub(super) fn backups(path: &Path) -> io::Result<Vec<OsString>> {
    let Some(base) = path.file_name() else {
        return Ok(Vec::new());
    };
    let mut names = Vec::new();
    for entry in fs::read_dir(directory(path))? {
        let name = entry?.file_name();
        let stamp = name
            .as_encoded_bytes()
            .strip_prefix(base.as_encoded_bytes());
        if stamp.is_some_and(is_stamp) {
            names.push(name);
        }
    }
    // The times in the names have fixed lengths, so their order is that of the letters.
    names.sort();
    Ok(names)
}

/// Returns the directory that contains `path`.
pub(super) fn directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != "" => parent,
        _ => Path::new("."),
    }
}

/// Returns whether `text` is the timestamp suffix of a rotated log file, such as
/// `.2026.01.31.15.04.05.000000042`.
fn is_stamp(text: &[u8]) -> bool {
    let mut parts = text.split(|&byte| byte == b'.');
    parts.next() == Some(b"")
        && parts.clone().count() == STAMP_DIGITS.len()
        && parts
            .zip(STAMP_DIGITS)
            .all(|(part, digits)| part.len() == digits && part.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_are_named_by_time_and_found_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.log");
        let now: Zoned = "2026-01-31T15:04:05.000000042[UTC]".parse().unwrap();
        let backup = backup_path(&path, &now);
        assert!(backup.ends_with("my.log.2026.01.31.15.04.05.000000042"));
        fs::write(&backup, "").unwrap();
        for other in [
            "my.log",
            "my.log.1",
            "my.log.2025.01.31.15.04.05.000000042",
            "my.log.2026.01.31.15.04.05.000000042.gz",
            "my.log.2026.01.31.15.04.05",
            "other.2026.01.31.15.04.05.000000042",
        ] {
            fs::write(directory.path().join(other), "").unwrap();
        }
        assert_eq!(
            backups(&path).unwrap(),
            [
                "my.log.2025.01.31.15.04.05.000000042",
                "my.log.2026.01.31.15.04.05.000000042"
            ]
        );
    }

    #[test]
    fn relative_files_are_in_the_working_directory() {
        assert_eq!(directory(Path::new("my.log")), Path::new("."));
        assert_eq!(directory(Path::new("a/my.log")), Path::new("a"));
    }
}
