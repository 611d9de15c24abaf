//! Resolves links in the path of a file that is written.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use rustix::process::geteuid;

/// Maximum number of symlinks to follow when resolving a path. Source: Linux.
const LINKS_MAX: usize = 40;
/// Mount point of procfs. Its symlinks, such as the target of `/dev/stdout`, are not resolved: only
/// the kernel can create them, and they may have no real path.
const PROCESSES: &str = "/proc";

/// Path with all symlinks resolved, except for kernel-provided links under `/proc`.
pub(super) struct Resolved {
    pub(super) path: PathBuf,
    pub(super) is_of_process: bool,
}

/// Resolves all symlinks in a path. The file does not have to exist.
///
/// Symlinks in shared directories such as `/tmp` are not followed, because another user could point
/// them at a file that only this process can write.
///
/// # Errors
///
/// Returns an error if a symlink may have been created by another user, or if there are too many
/// symlinks.
pub(super) fn resolve(path: &Path) -> io::Result<Resolved> {
    let mut rest = parts(path).collect::<VecDeque<OsString>>();
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(part) = rest.pop_front() {
        let next = resolved.join(&part);
        if next.starts_with(PROCESSES) {
            let path = rest.iter().fold(next, |path, part| path.join(part));
            return Ok(Resolved {
                path,
                is_of_process: true,
            });
        }
        let Some(link) = fs::symlink_metadata(&next).ok().filter(|m| m.is_symlink()) else {
            resolved = next;
            continue;
        };
        let folder = if resolved == Path::new("") {
            Path::new(".")
        } else {
            &resolved
        };
        if may_be_foreign(&link, &fs::metadata(folder)?) {
            let text = format!("other users can change the link {}", next.display());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        links += 1;
        if links > LINKS_MAX {
            return Err(io::Error::other("too many levels of symbolic links"));
        }
        // An absolute target replaces the path, because `join` does.
        for part in parts(&fs::read_link(&next)?)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            rest.push_front(part);
        }
    }
    Ok(Resolved {
        path: resolved,
        is_of_process: false,
    })
}

/// Splits a path into components, keeping the root and `..` but dropping `.`.
fn parts(path: &Path) -> impl Iterator<Item = OsString> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    parts.map(|part| part.as_os_str().to_owned())
}

/// Returns whether an untrusted user could have created a symlink.
///
/// The current user, root and the directory's owner are trusted. Always returns `true` in a
/// world-writable directory.
fn may_be_foreign(link: &fs::Metadata, folder: &fs::Metadata) -> bool {
    let trusted = [0, geteuid().as_raw(), folder.uid()];
    let (is_open_to_all, is_open_to_group) =
        (folder.mode() & 0o002 != 0, folder.mode() & 0o020 != 0);
    is_open_to_all || is_open_to_group && !trusted.contains(&link.uid())
}
