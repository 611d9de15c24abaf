//! The files of one stream of nats-server, in its store or in a tar archive.

use std::io::{self, ErrorKind, Read};

use super::input::{Input, ensure, invalid, open};
use crate::interface::Disk;

/// Receiver of the relative path, the content and the length of a file.
pub(super) type Visitor<'a> = &'a mut dyn FnMut(&str, &mut dyn Read, u64) -> io::Result<()>;

/// Returns the sorted names in a directory. There are none if it is missing or is a file.
pub(super) fn list(disk: &dyn Disk, directory: &str) -> io::Result<Vec<String>> {
    let mut names = match disk.list(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Vec::new()
        }
        names => names?,
    };
    // This sorts blocks by their numbers.
    names.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    Ok(names)
}

/// Visits the files in the directory of a stream.
pub(super) fn walk_directory(disk: &dyn Disk, root: &str, visit: Visitor) -> io::Result<()> {
    let names = |folder: &str| list(disk, &format!("{root}/{folder}"));
    let mut file = |actual: &str, shown: &str| {
        let path = format!("{root}/{actual}");
        visit(shown, &mut open(disk, &path), disk.length(&path)?)
    };
    let top = list(disk, root)?;
    ensure(
        !top.iter().any(|name| name == "meta.key"),
        "it is encrypted, and jetstream lacks its key",
    )?;
    for name in top
        .iter()
        .filter(|name| name.starts_with("meta.") || *name == "sources.db")
    {
        file(name, name)?;
    }
    // A purge that was interrupted counts as done once its new block exists.
    let is_purged = names("__new_msgs__")?
        .iter()
        .any(|name| name.ends_with(".blk"));
    let folder = if is_purged { "__new_msgs__" } else { "msgs" };
    for name in names(folder)? {
        file(&format!("{folder}/{name}"), &format!("msgs/{name}"))?;
    }
    for consumer in names("obs")? {
        for name in names(&format!("obs/{consumer}"))? {
            let path = format!("obs/{consumer}/{name}");
            file(&path, &path)?;
        }
    }
    Ok(())
}

/// Returns a field of a tar header without its padding.
fn text(field: &[u8]) -> &str {
    let used = field.split(|&byte| byte == 0).next().unwrap_or_default();
    str::from_utf8(used).unwrap_or_default()
}

fn octal(field: &[u8]) -> io::Result<u64> {
    u64::from_str_radix(text(field).trim(), 8).map_err(|_| invalid("unknown format of the archive"))
}

/// Visits the files in a tar archive. Their paths are only compared, and never reach a disk.
pub(super) fn walk_tar(input: &mut dyn Read, visit: Visitor) -> io::Result<()> {
    let mut attributes = Vec::new();
    loop {
        let mut head: [u8; 512] = input.array()?;
        if head == [0; 512] {
            return Ok(());
        }
        let length = octal(&head[124..136])?;
        let checksum = octal(&head[148..156])?;
        head[148..156].fill(b' ');
        ensure(
            checksum == head.into_iter().map(u64::from).sum::<u64>(),
            "an entry has a wrong checksum",
        )?;
        if head[156] == b'x' {
            // These lines have the next path if it is long or not ASCII.
            input.load(length, 8192, &mut attributes)?;
        } else {
            let long = text(&attributes)
                .lines()
                .find_map(|line| line.split_once(' ')?.1.strip_prefix("path="));
            let path = match (long, text(&head[345..500]), text(&head[..100])) {
                (Some(path), ..) | (None, "", path) => path.to_owned(),
                (None, folder, name) => format!("{folder}/{name}"),
            };
            attributes.clear();
            ensure(matches!(head[156], b'0' | 0), "an entry is not a file")?;
            ensure(
                path.split('/').all(|part| !matches!(part, "" | "." | "..")),
                "an entry has an invalid path",
            )?;
            let mut file = input.take(length);
            visit(&path, &mut file, length)?;
            file.pass(file.limit())?;
        }
        input.pass(length.next_multiple_of(512) - length)?;
    }
}

/// Returns the number of a block or its index, if the path has this ending.
pub(super) fn number_of(path: &str, ending: &str) -> Option<u64> {
    path.strip_prefix("msgs/")?
        .strip_suffix(ending)?
        .parse()
        .ok()
}
