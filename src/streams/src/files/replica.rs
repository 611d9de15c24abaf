//! Bringing the segments of a replica into agreement with its checkpoint.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::blocks::{read_file, write_unread};
use super::directory::{Directory, ROOT, SegmentName, TEMPORARY};
use super::read::{self, Found, Trust, covering, list_segment};
use crate::format::{Ending, FileKind, Journal, Record, Records, Runs, Unpacked, Version};
use crate::interface::Disk;

/// Returns the directories of all replicas.
pub(crate) fn find(disk: &dyn Disk) -> io::Result<Vec<Directory>> {
    let mut names = disk.list(ROOT).map_err(read::about(ROOT))?;
    names.sort();
    Ok(names
        .iter()
        .filter_map(|it| Directory::parse_replica(it))
        .collect())
}

/// Checks that the store is not that of a member, whose streams only its cluster may change.
pub(crate) fn check_single(disk: &dyn Disk) -> io::Result<()> {
    match find(disk)?.iter().find(|it| it.is_catalogue()) {
        Some(it) => Err(io::Error::other(format!(
            "the store belongs to the member {} of a cluster. Use it with its cluster block, or \
             choose another store_dir",
            it.names().1
        ))),
        None => Ok(()),
    }
}

/// Gives a directory another name durably. The salt must stay. It is no error to repeat this.
pub(crate) fn rename(disk: &dyn Disk, old: &Directory, new: &Directory) -> io::Result<()> {
    match disk.rename(old.path(), new.path()) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => disk.sync_directory(ROOT),
    }
}

pub(crate) fn create_directory(disk: &dyn Disk, directory: &Directory) -> io::Result<()> {
    disk.create_directory(directory.path())?;
    disk.sync_directory(ROOT)
}

/// Creates or replaces a file durably and in one step, through a name with a further `ending`.
pub(super) fn replace_via(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    ending: &str,
    content: &[u8],
) -> io::Result<()> {
    replace_unsynced(disk, path, ending, content)?;
    disk.sync_directory(directory.path())
}

/// Works like [`replace_via`], but leaves the sync of the directory to the caller.
pub(super) fn replace_unsynced(
    disk: &dyn Disk,
    path: &str,
    ending: &str,
    content: &[u8],
) -> io::Result<()> {
    let new = format!("{path}{ending}");
    disk.create(&new)
        .and_then(|()| write_unread(disk, &new, 0, content))
        .and_then(|()| disk.sync(&new))
        .and_then(|()| disk.rename(&new, path))
        .inspect_err(|_| drop(disk.remove(&new)))
}

pub(super) fn remove_if_present(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns the segments in any order.
pub(super) fn segments(disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<SegmentName>> {
    Ok(disk
        .list(directory.path())?
        .iter()
        .filter_map(|it| SegmentName::parse(it.strip_suffix(".seg")?))
        .collect())
}

/// Removes the segments up to the `last` one, with their indexes. Returns whether there were any.
pub(crate) fn remove_segments(
    disk: &dyn Disk,
    directory: &Directory,
    last: SegmentName,
) -> io::Result<bool> {
    let mut present = segments(disk, directory)?;
    present.retain(|it| it.first <= last.first);
    for name in &present {
        remove_if_present(disk, &directory.index(*name))?;
        disk.remove(&directory.segment(*name))?;
    }
    disk.sync_directory(directory.path())?;
    Ok(!present.is_empty())
}

/// Returns the number for a further segment.
pub(super) fn next_number(segments: &[SegmentName]) -> u64 {
    segments.iter().map(|it| it.number).max().unwrap_or(0) + 1
}

/// Returns whether a replica has a journal, even a damaged one.
pub(crate) fn has_journal(disk: &dyn Disk, directory: &Directory) -> bool {
    !matches!(disk.length(&directory.journal()), Err(it) if it.kind() == ErrorKind::NotFound)
}

pub(crate) fn write_journal(
    disk: &dyn Disk,
    directory: &Directory,
    journal: &Journal,
) -> io::Result<()> {
    let file = journal.snapshot(usize::MAX).encode(1, directory.salt());
    replace_via(disk, directory, &directory.journal(), TEMPORARY, &file)
}

/// Works like [`read::open`], but returns `None` if the journal is missing or damaged.
pub(super) fn read_checkpoint(
    disk: &dyn Disk,
    directory: &Directory,
    trust: Trust,
) -> io::Result<Option<Found>> {
    if !has_journal(disk, directory) {
        return Ok(None);
    }
    match read::open(disk, directory, trust) {
        Ok(found) if found.journal.missing_batches == 0 => Ok(Some(found)),
        Err(error) if !is_journal_damaged(disk, directory)? => Err(error),
        _ => Ok(None),
    }
}

/// Reads the checkpoint of a replica, cuts off the later records, and completes its erasures.
/// Returns `None` if the journal is missing or damaged.
///
/// The segments with `damaged` records lose their indexes, so that a scan finds what is missing.
pub(crate) fn open(
    disk: &dyn Disk,
    directory: &Directory,
    damaged: &Runs,
) -> io::Result<Option<Found>> {
    let Some(mut found) = read_checkpoint(disk, directory, Trust::AfterSync)? else {
        return Ok(None);
    };
    for name in covering(&found.segments, damaged) {
        remove_if_present(disk, &directory.index(name))?;
    }
    let mark = found.journal.mark;
    let last = found.segments.last().copied();
    for name in found.segments.extract_if(.., |it| it.first > mark) {
        remove_if_present(disk, &directory.index(name))?;
        disk.remove(&directory.segment(name))?;
    }
    disk.sync_directory(directory.path())?;
    let erasing = std::mem::take(&mut found.journal.notes.checkpoint.erasing);
    let unwanted = erasing.union(&Runs::from(mark + 1..u64::MAX));
    for name in covering(&found.segments, &unwanted) {
        let segment = list_segment(disk, directory, name, Trust::AfterSync)?;
        let mut is_unwanted = unwanted.tester();
        // Invalid bytes can be the rest of a message that is erased, now or later.
        let is_torn =
            last == Some(name) && matches!(segment.listing.ending, Ending::Torn | Ending::Damaged);
        let may_have_rests = is_torn || covering(&found.segments, &erasing).contains(&name);
        if (may_have_rests && !segment.has_flaws)
            || segment
                .listing
                .entries
                .iter()
                .any(|it| is_unwanted(it.sequence))
        {
            edit_segment(disk, directory, name, &unwanted, &[])?;
        }
    }
    Ok(Some(found))
}

/// Tells damage to a journal from an error that may pass, and from a newer format.
pub(super) fn is_journal_damaged(disk: &dyn Disk, directory: &Directory) -> io::Result<bool> {
    let (file, unreadable) = read_file(disk, directory, &directory.journal())?;
    let journal = Journal::decode(&file, directory.salt())?;
    Ok(journal.definition.is_empty() || journal.missing_batches > 0 || !unreadable.is_empty())
}

/// Replaces a segment by a plain one that has its valid records without the `unwanted` ones, and
/// the `added` ones. The segment need not exist.
fn edit_segment(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    unwanted: &Runs,
    added: &[Record],
) -> io::Result<()> {
    let path = directory.segment(name);
    let old = match read_file(disk, directory, &path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        result => result?.0,
    };
    let old = Unpacked::new(&old, directory.salt())?.map_or(old, |it| it.plain);
    let mut records = BTreeMap::from_iter(added.iter().map(|it| (it.sequence, *it)));
    for found in Records::new(&old, directory.salt()) {
        let record = found?.1;
        records.entry(record.sequence).or_insert(record);
    }
    let mut new = FileKind::Segment.head(Version::One);
    let mut is_unwanted = unwanted.tester();
    for record in records.values().filter(|it| !is_unwanted(it.sequence)) {
        record.encode(directory.salt(), &mut new);
    }
    // The old index must never describe the new file.
    remove_if_present(disk, &directory.index(name))?;
    disk.sync_directory(directory.path())?;
    replace_via(disk, directory, &path, TEMPORARY, &new)
}

/// Adds missing records to their segments. `layout` has the segments with messages, each with its
/// last sequence. Records between those get new segments.
pub(crate) fn heal(
    disk: &dyn Disk,
    directory: &Directory,
    layout: &[(SegmentName, u64)],
    records: &[Record],
) -> io::Result<()> {
    let place = |record: &Record| {
        let next = layout.partition_point(|(_, last)| *last < record.sequence);
        (
            next,
            layout
                .get(next)
                .map(|it| it.0)
                .filter(|it| it.first <= record.sequence),
        )
    };
    let numbers = next_number(&segments(disk, directory)?)..;
    for (records, number) in records.chunk_by(|a, b| place(a) == place(b)).zip(numbers) {
        let name = place(&records[0]).1.unwrap_or(SegmentName {
            first: records[0].sequence,
            number,
        });
        edit_segment(disk, directory, name, &Runs::default(), records)?;
    }
    Ok(())
}
