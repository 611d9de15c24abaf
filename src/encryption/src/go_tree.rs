//! Searches in the directory of nats-server. They read no file.

use std::io::{self, ErrorKind};

use gnatsd_streams::interface::{Disk, STORE_DIRECTORY};

/// The directory of nats-server in the store directory.
pub(crate) const GO_ROOT: &str = "jetstream";

/// Most parts of the path of a directory with messages or configurations. This also ends a loop of
/// links.
const DEPTH_MAX: usize = 7;

/// Condition for a path. It also gets the sorted names in the same directory.
type Condition<'a> = &'a dyn Fn(&str, &[String]) -> io::Result<bool>;

/// Returns the paths at the depth of streams and Raft groups. The import reports what cannot be
/// listed.
pub(crate) fn owner_paths(disk: &dyn Disk) -> impl Iterator<Item = String> {
    let below = move |path: String| {
        let names = disk.list(&path).unwrap_or_default().into_iter();
        names.map(move |name| format!("{path}/{name}"))
    };
    below(GO_ROOT.to_owned()).flat_map(below).flat_map(below)
}

/// Returns whether nats-server gives a file a key file of the same stem when it encrypts. These
/// files are the configurations and the blocks of messages.
pub(crate) fn has_key_file(path: &str) -> bool {
    path.ends_with("/meta.inf") || path.ends_with(".blk")
}

/// Returns the first path below a directory that `is_wanted`. An error counts only without one.
pub(crate) fn find_file(
    disk: &dyn Disk,
    directory: &str,
    is_wanted: Condition,
) -> io::Result<Option<String>> {
    let mut names = match disk.list(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        names => names?,
    };
    names.sort();
    let depth = directory.split('/').count();
    let mut result = Ok(None);
    for name in &names {
        // Our own directory, and copies of it, lie in that of an account.
        if name == "lost+found" || (depth == 2 && name.starts_with(STORE_DIRECTORY)) {
            continue;
        }
        let path = format!("{directory}/{name}");
        let found = match is_wanted(&path, &names) {
            Ok(true) => return Ok(Some(path)),
            Ok(false) if depth < DEPTH_MAX && disk.length(&path).is_err() => {
                find_file(disk, &path, is_wanted)
            }
            other => other.map(|_| None),
        };
        match found {
            Ok(None) => {}
            Ok(Some(_)) => return found,
            Err(_) => result = found,
        }
    }
    result
}

/// Returns the path of a configuration or a block that nats-server has not encrypted.
pub(crate) fn find_plain_file(disk: &dyn Disk) -> io::Result<Option<String>> {
    find_file(disk, GO_ROOT, &|path, names| {
        let name = path.rsplit('/').next().unwrap_or_default();
        let key_file = || format!("{}.key", name.rsplit_once('.').unwrap_or_default().0);
        Ok(has_key_file(path)
            && names.binary_search(&key_file()).is_err()
            && disk.length(path).is_ok_and(|it| it > 0))
    })
}
