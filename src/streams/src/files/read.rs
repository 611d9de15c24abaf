//! Finding and reading the files of streams.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use super::blocks::{read_around, read_file};
use super::definition::{ConsumerDefinition, StreamDefinition};
use super::delete::DELETED;
use super::dictionaries::{has_last_copy, restore_copy};
use super::directory::{Directory, ROOT, SegmentName, TEMPORARY};
use crate::format::{
    Dictionary, Ending, FILE_HEAD_BYTES, FileKind, Journal, PAGE_BYTES, Packing, Runs, Salt,
    SegmentIndex,
};
use crate::interface::{Disk, KEY_FILES, LACKS_KEY};

/// Whether the content of files is known to be on the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The files are read as they are, and nothing is changed.
    AsTheyAre,
    /// A killed server may have left unsynced data, which nobody may see before it is synced.
    AfterSync,
}

/// The journal of a stream and the names of its segments.
pub(crate) struct Found {
    pub(crate) definition: StreamDefinition,
    pub(crate) journal: Journal,
    /// Definitions of the consumers, in the order in which the journal has their names.
    pub(crate) consumers: Vec<ConsumerDefinition>,
    /// Segments in the order of their sequences. A rewritten one precedes those that it replaces.
    pub(crate) segments: Vec<SegmentName>,
}

/// The messages of one segment.
pub(crate) struct FoundSegment {
    pub(crate) listing: SegmentIndex,
    /// Whether the list of messages comes from a valid index file, and not from a scan.
    pub(crate) is_indexed: bool,
    /// Whether any index file exists. Nothing may be appended to the segment then.
    pub(crate) is_sealed: bool,
    /// Whether a scan has met an unreadable page, or a damaged head or dictionary.
    pub(crate) has_flaws: bool,
}

/// Adds the name of a file to an error.
pub(super) fn about(path: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Returns the directories of all streams.
pub(crate) fn find_streams(disk: &dyn Disk, trust: Trust) -> io::Result<Vec<Directory>> {
    let mut names = disk.list(ROOT).map_err(about(ROOT))?;
    names.sort();
    if names.iter().any(|it| KEY_FILES.contains(&it.as_str())) {
        return Err(io::Error::new(
            LACKS_KEY,
            "the store is encrypted, and jetstream has no key",
        ));
    }
    let deleted = BTreeSet::from_iter(names.iter().filter_map(|it| it.strip_suffix(DELETED)));
    if trust == Trust::AfterSync {
        disk.sync_directory(ROOT).map_err(about(ROOT))?;
        for directory in deleted.iter().filter_map(|name| Directory::parse(name)) {
            let _ = directory.finish_deletion(disk);
        }
        for name in names.iter().filter(|name| name.ends_with(TEMPORARY)) {
            let _ = disk.remove_directory(&format!("{ROOT}/{name}"));
        }
    }
    Ok(names
        .iter()
        .filter(|name| !deleted.contains(name.as_str()))
        .filter_map(|name| Directory::parse(name))
        .collect())
}

/// Reads the journal of a stream, and finds its segments.
pub(crate) fn open(disk: &dyn Disk, directory: &Directory, trust: Trust) -> io::Result<Found> {
    open_until(disk, directory, trust, None)
}

/// Works like [`open`], but ignores the batches of the journal from the number `end` on.
pub(crate) fn open_until(
    disk: &dyn Disk,
    directory: &Directory,
    trust: Trust,
    end: Option<u64>,
) -> io::Result<Found> {
    let path = directory.journal();
    let read = || -> io::Result<Found> {
        if directory.is_contested {
            return Err(io::Error::other(
                "it was unreadable at the start, and another directory has the same stream",
            ));
        }
        if trust == Trust::AfterSync {
            disk.sync_directory(directory.path())?;
            disk.sync(&path)?;
            disk.drop_cache(&path)?;
        }
        let (file, unreadable) = read_file(disk, directory, &path)?;

        let mut journal = Journal::decode_below(&file, directory.salt(), end.unwrap_or(u64::MAX))?;
        // Two pages can hide both copies of the last batches, and no later one would tell of them.
        // A snapshot would then destroy them, although the error may pass.
        let pages = pages_behind(&unreadable, journal.end);
        let may_hide_first_copy = journal.is_interleaved && unreadable.len() > pages;
        if pages + usize::from(may_hide_first_copy) >= 2 {
            return Err(io::Error::other("its end cannot be read"));
        }
        journal.has_flaws |= !unreadable.is_empty();
        if journal.definition.is_empty() {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "the definition of the stream is damaged",
            ));
        }
        let consumers = journal
            .consumers
            .values()
            .map(|stored| serde_json::from_slice(&stored.definition));
        Ok(Found {
            definition: serde_json::from_slice(&journal.definition)?,
            consumers: consumers.collect::<Result<_, _>>()?,
            journal,
            segments: Vec::new(),
        })
    };
    let mut found = read().map_err(about(&path))?;
    let names = BTreeSet::from_iter(disk.list(directory.path())?);
    for name in &names {
        found
            .segments
            .extend(name.strip_suffix(".seg").and_then(SegmentName::parse));
        let is_orphan = name
            .strip_suffix(".idx")
            .is_some_and(|stem| !names.contains(&format!("{stem}.seg")));
        if trust == Trust::AfterSync && (is_orphan || name.ends_with(TEMPORARY)) {
            let _ = disk.remove(&format!("{}/{name}", directory.path()));
        }
    }
    found
        .segments
        .sort_by_key(|name| (name.first, Reverse(name.number)));
    drop_later_rewrites(disk, directory, &mut found, trust)?;
    if trust == Trust::AfterSync {
        remove_doubtful_indexes(disk, directory, &found)?;
    }
    Ok(found)
}

/// Drops each rewritten segment that lacks expected messages, if its sources have all of its own.
///
/// That is so after an older copy of the stream has been unpacked over its directory.
fn drop_later_rewrites(
    disk: &dyn Disk,
    directory: &Directory,
    found: &mut Found,
    trust: Trust,
) -> io::Result<()> {
    let intact = |name| {
        let (listing, is_sound) = scan_segment(disk, directory, name).ok()?;
        is_sound.then(|| listing.sequences())
    };
    for place in (1..found.segments.len()).rev() {
        let rewritten = found.segments[place - 1];
        // A rewritten segment starts where its first source does.
        if rewritten.first != found.segments[place].first {
            continue;
        }
        let Some(own) = intact(rewritten) else {
            continue;
        };
        let covered = found.segments[place..]
            .iter()
            .take_while(|it| it.first < own.end());
        let sources = Vec::from_iter(covered.copied());
        let all = sources
            .iter()
            .filter_map(|it| intact(*it))
            .fold(Runs::default(), |all, it| all.union(&it));
        if own.without(&all).is_empty()
            && !all
                .without(&own)
                .intersection(&found.journal.expected)
                .is_empty()
        {
            found.segments.remove(place - 1);
            if trust == Trust::AfterSync {
                sources
                    .iter()
                    .try_for_each(|it| disk.sync(&directory.segment(*it)))?;
                let _ = disk.remove(&directory.index(rewritten));
                disk.remove(&directory.segment(rewritten))?;
                disk.sync_directory(directory.path())?;
            }
        }
    }
    Ok(())
}

/// Returns how many of the `unreadable` pages have bytes from an offset on.
fn pages_behind(unreadable: &[u64], offset: u64) -> usize {
    let is_behind = |start: &&u64| **start + PAGE_BYTES as u64 > offset;
    unreadable.iter().filter(is_behind).count()
}

/// Returns those of the sorted `segments` that can have records of these messages.
pub(crate) fn covering(segments: &[SegmentName], sequences: &Runs) -> Vec<SegmentName> {
    let covers = |(place, name): &(usize, &SegmentName)| {
        // A following segment with a lower number can be one that this segment has replaced.
        let next = segments[place + 1..]
            .iter()
            .find(|next| next.number > name.number);
        sequences.overlaps(name.first..next.map_or(u64::MAX, |next| next.first))
    };
    segments
        .iter()
        .enumerate()
        .filter(covers)
        .map(|it| *it.1)
        .collect()
}

/// Removes the index files of the segments that can have lost messages, so that they are scanned.
///
/// Only a scan tells whether such a message is back. An index can list a record that is damaged,
/// and can lack one that the operator has restored.
fn remove_doubtful_indexes(
    disk: &dyn Disk,
    directory: &Directory,
    found: &Found,
) -> io::Result<()> {
    let lost = &found.journal.notes.losses.sequences;
    if lost.is_empty() {
        return Ok(());
    }
    for name in covering(&found.segments, lost) {
        let _ = disk.remove(&directory.index(name));
    }
    // Records may now be appended to the last segment. A power failure must not bring its index
    // back, which would hide them.
    disk.sync_directory(directory.path())
}

/// Lists the valid records of a segment. Also returns whether its head, its dictionaries and all
/// pages are intact.
pub(super) fn scan_segment(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
) -> io::Result<(SegmentIndex, bool)> {
    let (file, unreadable) = read_file(disk, directory, &directory.segment(name))?;
    scan_content(disk, &file, &unreadable, directory.salt())
}

/// Works like [`scan_segment`] on a file that has been read, with its `unreadable` pages.
pub(super) fn scan_content(
    disk: &dyn Disk,
    file: &[u8],
    unreadable: &[u64],
    salt: Salt,
) -> io::Result<(SegmentIndex, bool)> {
    let mut listing = SegmentIndex::scan_in_sectors(file, salt, disk.sector_bytes())?;
    // The zeros for an unreadable page must not pass for the free space behind the records.
    let end = u64::from(listing.end);
    let mut pages = unreadable
        .iter()
        .map(|start| *start..start + PAGE_BYTES as u64);
    let hidden_bytes = pages_behind(unreadable, end) * PAGE_BYTES;
    // Readable zeros behind the last record show that no record follows on a later page.
    let may_go_on = listing.ending != Ending::Clean || pages.any(|page| page.contains(&end));
    if listing.end < listing.file_length && hidden_bytes > 0 && may_go_on {
        listing.note_unreadable_end(hidden_bytes);
    } else if !unreadable.is_empty() && listing.ending == Ending::Clean {
        listing.ending = Ending::Closed;
    }
    let lacks_copy = listing.packing == Packing::Packed && listing.dictionaries.len() < 2;
    let is_sound = unreadable.is_empty() && !lacks_copy && FileKind::Segment.check(file)?.is_some();
    Ok((listing, is_sound))
}

/// Checks the version of a segment that has an index, and adds its dictionary to the listing.
/// Returns `false` if a scan must find the other copy.
fn read_start(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    listing: &mut SegmentIndex,
) -> io::Result<bool> {
    let is_packed = listing.packing == Packing::Packed;
    let mut start = vec![
        0;
        if is_packed {
            Dictionary::SPAN_BYTES
        } else {
            FILE_HEAD_BYTES
        }
    ];
    read_around(disk, directory, path, 0, &mut start)?;
    FileKind::Segment.check(&start)?;
    let dictionary = Dictionary::decode(&start[FILE_HEAD_BYTES..], directory.salt());
    listing.dictionaries.extend(dictionary);
    Ok(!is_packed || !listing.dictionaries.is_empty())
}

/// Returns whether the content of an index file can stand for a scan of the segment at `path`. Adds
/// the dictionary to the listing.
pub(super) fn fits_segment(
    disk: &dyn Disk,
    directory: &Directory,
    path: &str,
    listing: &mut SegmentIndex,
    trust: Trust,
) -> io::Result<bool> {
    Ok(u64::from(listing.file_length) == disk.length(path)?
        && read_start(disk, directory, path, listing)?
        && (trust == Trust::AsTheyAre || has_last_copy(disk, directory, path, listing)?))
}

/// Lists a segment from its index file, or by a scan if that is missing, damaged or outdated.
///
/// With [`Trust::AfterSync`], this also replaces a damaged copy of the dictionary.
pub(crate) fn list_segment(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    trust: Trust,
) -> io::Result<FoundSegment> {
    let path = directory.segment(name);
    let list = || {
        if trust == Trust::AfterSync {
            disk.sync(&path)?;
        }
        let index = read_file(disk, directory, &directory.index(name));
        let is_sealed = !matches!(&index, Err(error) if error.kind() == ErrorKind::NotFound);
        if let Some(mut listing) = index
            .ok()
            .and_then(|(file, _)| SegmentIndex::decode(&file, directory.salt()))
            && fits_segment(disk, directory, &path, &mut listing, trust)?
        {
            return Ok(FoundSegment {
                listing,
                is_indexed: true,
                has_flaws: false,
                is_sealed,
            });
        }
        if trust == Trust::AfterSync {
            disk.drop_cache(&path)?;
        }
        let (mut listing, is_sound) = scan_segment(disk, directory, name)?;
        if trust == Trust::AfterSync && restore_copy(disk, directory, &path, &listing)? {
            (listing, _) = scan_segment(disk, directory, name)?;
        }
        Ok(FoundSegment {
            listing,
            is_indexed: false,
            has_flaws: !is_sound,
            is_sealed,
        })
    };
    list().map_err(about(&path))
}
