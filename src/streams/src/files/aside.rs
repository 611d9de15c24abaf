//! Keeping what recovery cannot serve, but must not destroy. No start reads or removes it.

use std::collections::BTreeMap;
use std::io;

use super::blocks::read_file;
use super::directory::{Directory, ROOT, SegmentName, TEMPORARY};
use super::read::{Trust, open};
use crate::interface::Disk;

/// Ending of a file or directory that is set aside.
pub(super) const ASIDE: &str = ".aside";

/// Copies a segment durably. Returns the path of the copy, or `None` if an earlier start made it.
pub(crate) fn set_segment_aside(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
) -> io::Result<Option<String>> {
    let source = directory.segment(name);
    let (file, _) = read_file(disk, directory, &source)?;
    let first = format!("{}{ASIDE}", source.trim_end_matches(".seg"));
    let mut path = first.clone();
    let mut number = 1;
    // An existing copy is never replaced. It may have records that are erased or unreadable now.
    while disk.length(&path).is_ok() {
        let (copy, _) = read_file(disk, directory, &path)?;
        let is_in_copy =
            |(offset, byte): (usize, &u8)| *byte == 0 || copy.get(offset) == Some(byte);
        if file.iter().enumerate().all(is_in_copy) {
            return Ok(None);
        }
        number += 1;
        path = format!("{first}{number}");
    }
    let temporary = format!("{path}{TEMPORARY}");
    disk.create(&temporary)
        .and_then(|()| disk.write(&temporary, 0, &file))
        .and_then(|()| disk.sync(&temporary))
        .and_then(|()| disk.rename(&temporary, &path))
        .inspect_err(|_| drop(disk.remove(&temporary)))?;
    disk.sync_directory(directory.path())?;
    Ok(Some(path))
}

/// Renames the directory of a stream durably, and returns its new path.
pub(crate) fn set_directory_aside(disk: &dyn Disk, directory: &Directory) -> io::Result<String> {
    let mut path = format!("{}{ASIDE}", directory.path());
    let mut number = 1;
    while disk.list(&path).is_ok() {
        number += 1;
        path = format!("{}{ASIDE}{number}", directory.path());
    }
    disk.rename(directory.path(), &path)?;
    disk.sync_directory(ROOT)?;
    Ok(path)
}

/// Leaves one directory for each stream. Returns the others, each with the one that replaces it.
///
/// The stream that was created last wins, then the one with the higher mark, then the higher name.
/// If a journal cannot be read, nothing is decided, and the stream stays offline until a restart.
pub(crate) fn take_duplicates(
    disk: &dyn Disk,
    directories: &mut Vec<Directory>,
) -> Vec<(Directory, Directory)> {
    // The journal names the account, whatever the directory is called. Only the journals of
    // directories with the same stream name or the same salt are read, which keeps a start short.
    let mut names = BTreeMap::<String, usize>::new();
    let mut salts = BTreeMap::<u32, usize>::new();
    for directory in directories.iter() {
        *names.entry(directory.names().1).or_default() += 1;
        *salts.entry(directory.salt().0).or_default() += 1;
    }
    let is_suspect = |it: &mut Directory| names[&it.names().1] > 1 || salts[&it.salt().0] > 1;
    let mut streams = BTreeMap::<_, Vec<_>>::new();
    for directory in directories.extract_if(.., is_suspect) {
        let (stream, rank) = match open(disk, &directory, Trust::AsTheyAre) {
            Ok(found) => {
                let rank = (found.definition.created, found.journal.mark);
                (
                    (found.definition.account, found.definition.config.name),
                    Some(rank),
                )
            }
            Err(_) => (directory.names(), None),
        };
        streams.entry(stream).or_default().push((rank, directory));
    }
    let mut duplicates = Vec::new();
    for mut rivals in streams.into_values() {
        rivals.sort_by_cached_key(|(rank, directory)| (*rank, directory.path().to_owned()));
        if let [(None, unreadable), _, ..] = &mut rivals[..] {
            unreadable.is_contested = true;
            directories.push(unreadable.clone());
        } else if let Some((_, winner)) = rivals.pop() {
            duplicates.extend(rivals.into_iter().map(|(_, it)| (it, winner.clone())));
            directories.push(winner);
        }
    }
    duplicates
}
