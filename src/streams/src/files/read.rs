//! Finding and reading the files of streams.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use super::definition::{ConsumerDefinition, StreamDefinition};
use super::directory::{Directory, ROOT, SegmentName, TEMPORARY};
use crate::format::{FILE_HEAD_BYTES, FileKind, Journal, Listing};
use crate::interface::Disk;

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
    /// Definitions of the consumers in the journal, in the same order.
    pub(crate) consumers: Vec<ConsumerDefinition>,
    /// Segments in the order of their sequences. A rewritten one precedes those that it replaces.
    pub(crate) segments: Vec<SegmentName>,
}

/// The messages of one segment.
pub(crate) struct FoundSegment {
    pub(crate) listing: Listing,
    /// Whether the listing comes from a valid index file.
    pub(crate) is_indexed: bool,
    /// Whether any index file exists. Nothing may be appended to the segment then.
    pub(crate) is_sealed: bool,
}

/// Adds the name of a file to an error.
pub(super) fn about(path: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{path}: {error}"))
}

pub(super) fn read_file(disk: &dyn Disk, path: &str) -> io::Result<Vec<u8>> {
    let length = u32::try_from(disk.length(path)?).map_err(|_| ErrorKind::FileTooLarge)?;
    let mut file = vec![0; length as usize];
    let count = disk.read(path, 0, &mut file)?;
    file.truncate(count);
    Ok(file)
}

/// Returns the directories of all streams.
pub(crate) fn find_streams(disk: &dyn Disk, trust: Trust) -> io::Result<Vec<Directory>> {
    let mut names = disk.list(ROOT).map_err(about(ROOT))?;
    names.sort();
    if trust == Trust::AfterSync {
        disk.sync_directory(ROOT).map_err(about(ROOT))?;
        for name in names.iter().filter(|name| name.ends_with(TEMPORARY)) {
            let _ = disk.remove_directory(&format!("{ROOT}/{name}"));
        }
    }
    Ok(names
        .iter()
        .filter_map(|name| Directory::parse(name))
        .collect())
}

/// Reads the journal of a stream, and finds its segments.
pub(crate) fn open(disk: &dyn Disk, directory: &Directory, trust: Trust) -> io::Result<Found> {
    open_until(disk, directory, trust, None)
}

/// Works like [`open`], but ignores what the journal has from the offset `end` on.
pub(crate) fn open_until(
    disk: &dyn Disk,
    directory: &Directory,
    trust: Trust,
    end: Option<u64>,
) -> io::Result<Found> {
    let path = directory.journal();
    let read = || -> io::Result<Found> {
        if trust == Trust::AfterSync {
            disk.sync_directory(directory.path())?;
            disk.sync(&path)?;
            disk.drop_cache(&path)?;
        }
        let mut file = read_file(disk, &path)?;
        file.truncate(end.map_or(file.len(), |end| end as usize));
        let journal = Journal::decode(&file, directory.salt())?;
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
    Ok(found)
}

/// Lists a segment from its index file, or by a scan if that is missing, damaged or outdated.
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
        let index = read_file(disk, &directory.index(name));
        let is_sealed = !matches!(&index, Err(error) if error.kind() == ErrorKind::NotFound);
        if let Some(listing) = index
            .ok()
            .and_then(|file| Listing::decode(&file, directory.salt()))
            && u64::from(listing.file_length) == disk.length(&path)?
        {
            let mut head = [0; FILE_HEAD_BYTES];
            disk.read(&path, 0, &mut head)?;
            FileKind::Segment.check(&head)?;
            return Ok(FoundSegment {
                listing,
                is_indexed: true,
                is_sealed,
            });
        }
        if trust == Trust::AfterSync {
            disk.drop_cache(&path)?;
        }
        let listing = Listing::scan(&read_file(disk, &path)?, directory.salt())?;
        Ok(FoundSegment {
            listing,
            is_indexed: false,
            is_sealed,
        })
    };
    list().map_err(about(&path))
}
