//! Opens files for writing, without following links that other users may have placed.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

use super::links::resolve;

/// Creates or truncates a file for writing. A new file gets the permissions `mode`, subject to the
/// umask.
///
/// # Errors
///
/// Returns an error if the file cannot be opened, is a pipe with no reader, or is reached through a
/// symlink that other users can modify.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    open(
        path,
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode),
    )
}

/// Opens a file for appending, creating it with `mode` (subject to the umask) if needed.
///
/// A named pipe is opened read-write, so that readers can attach and detach at any time. Writes
/// fail while the pipe is full.
///
/// # Errors
///
/// Returns an error if the file cannot be opened, or is reached through a symlink that other users
/// can modify.
pub fn append(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.append(true).mode(mode);
    let is_pipe = fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo());
    match open(path, options.clone().read(is_pipe).create(!is_pipe)) {
        Err(error) if is_pipe && error.kind() == io::ErrorKind::PermissionDenied => {
            open(path, &options)
        }
        opened => opened,
    }
}

fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let resolved = resolve(path)?;
    // `NONBLOCK` only affects pipes and devices: opening and writing them never waits.
    let mut flags = OFlags::NONBLOCK | OFlags::NOCTTY;
    if !resolved.is_of_process {
        // The last part of the path is no link, unless somebody has just replaced it.
        flags |= OFlags::NOFOLLOW;
    }
    let flags = i32::try_from(flags.bits()).unwrap_or_default();
    options.clone().custom_flags(flags).open(resolved.path)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// Appends `text` to a file.
    fn log(path: &Path, text: &str) -> io::Result<()> {
        append(path, 0o640)?.write_all(text.as_bytes())
    }

    #[test]
    fn files_are_replaced_or_continued() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for text in ["a longer text", "text"] {
            create(&path, 0o644)
                .unwrap()
                .write_all(text.as_bytes())
                .unwrap();
        }
        log(&path, " and more").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "text and more");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o133, 0, "{mode:o}");
    }

    #[test]
    fn links_are_followed_unless_others_can_change_them() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("target"), "kept").unwrap();
        fs::create_dir_all(path("shared/real")).unwrap();
        symlink("../target", path("shared/file")).unwrap();
        symlink("real", path("shared/folder")).unwrap();
        symlink("shared/file", path("chain")).unwrap();
        let paths = ["shared/file", "shared/folder/new", "chain"];
        for mode in [0o1777, 0o777, 0o757] {
            fs::set_permissions(path("shared"), fs::Permissions::from_mode(mode)).unwrap();
            for name in paths {
                for error in [
                    create(&path(name), 0o644).unwrap_err(),
                    log(&path(name), "").unwrap_err(),
                ] {
                    let text = error.to_string();
                    assert!(
                        text.starts_with("other users can change the link /"),
                        "{text}"
                    );
                }
            }
        }
        assert_eq!(fs::read_to_string(path("target")).unwrap(), "kept");
        log(&path("shared/real/new"), "a").unwrap();
        for mode in [0o755, 0o775] {
            fs::set_permissions(path("shared"), fs::Permissions::from_mode(mode)).unwrap();
            paths.iter().for_each(|name| log(&path(name), "b").unwrap());
        }
        assert_eq!(fs::read_to_string(path("target")).unwrap(), "keptbbbb");
        assert_eq!(fs::read_to_string(path("shared/real/new")).unwrap(), "abb");
    }

    #[test]
    fn devices_and_errors() {
        for path in [
            "/dev/null",
            "/dev/../dev/null",
            "/proc/self/fd/../../../dev/null",
        ] {
            create(Path::new(path), 0o644)
                .unwrap()
                .write_all(b"a")
                .unwrap();
            log(Path::new(path), "a").unwrap();
        }
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        symlink("loop", path("loop")).unwrap();
        for (path, text) in [
            (path("none/file"), "No such file or directory"),
            (path("loop"), "too many levels of symbolic links"),
            (folder.path().to_owned(), "Is a directory"),
        ] {
            let error = create(&path, 0o644).unwrap_err().to_string();
            assert!(error.starts_with(text), "{error}");
            let error = append(&path, 0o644).unwrap_err().to_string();
            assert!(error.starts_with(text), "{error}");
        }
    }

    #[test]
    fn relative_paths() {
        // Tests run in the folder of the package.
        let path = Path::new("src/../Cargo.toml/x");
        let error = create(path, 0o644).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotADirectory, "{error}");
    }
}
