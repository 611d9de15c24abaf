//! The *staged* segments of a catch-up, which count only once its snapshot is installed.

use std::cmp::Reverse;
use std::io;

use super::aside::ASIDE;
use super::blocks::read_file;
use super::directory::{Directory, SegmentName, TEMPORARY};
use super::read::covering;
use super::replica::{
    has_journal, is_journal_damaged, next_number, remove_if_present, replace_via, segments,
    write_journal,
};
use crate::format::{FileKind, Journal, Packer, Revision, Runs, Salt, SegmentIndex, Version};
use crate::interface::Disk;

/// Ending of a staged segment.
const STAGED: &str = ".staged";

/// A staged segment.
#[derive(Clone, Default)]
pub(crate) struct Staged {
    pub(crate) first: u64,
    /// The state of the leader that has supplied the records.
    pub(crate) revision: Revision,
    pub(crate) sequences: Runs,
    pub(crate) bytes: u64,
}

impl Staged {
    fn path(&self, directory: &Directory) -> String {
        let Revision { reign, count } = self.revision;
        format!(
            "{}/{:020}-{reign}-{count}{STAGED}",
            directory.path(),
            self.first
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name
            .strip_suffix(STAGED)?
            .split('-')
            .map(|it| it.parse().ok());
        Some(Self {
            first: numbers.next()??,
            revision: Revision {
                reign: numbers.next()??,
                count: numbers.next()??,
            },
            sequences: Runs::default(),
            bytes: 0,
        })
    }

    /// Returns the content of a segment with these records.
    pub(crate) fn file_with(records: &[u8]) -> Vec<u8> {
        [&FileKind::Segment.head(Version::One), records].concat()
    }

    /// Returns the packed form of a segment, or its `plain` one if that saves less than `gain_min`
    /// bytes.
    pub(crate) fn pack(plain: Vec<u8>, salt: Salt, gain_min: usize) -> Vec<u8> {
        let packed = Packer::new(&plain, salt).ok().and_then(|mut packer| {
            packer.estimate(gain_min)?;
            packer.pack(|| false)
        });
        packed.unwrap_or(plain)
    }

    /// Writes the segment durably.
    pub(crate) fn write(
        &self,
        disk: &dyn Disk,
        directory: &Directory,
        file: &[u8],
    ) -> io::Result<()> {
        replace_via(disk, directory, &self.path(directory), TEMPORARY, file)
    }
}

fn list(disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<Staged>> {
    let mut names = disk.list(directory.path())?;
    names.sort();
    Ok(names.iter().filter_map(|it| Staged::parse(it)).collect())
}

/// Returns the staged segments in their order, each with its valid records.
pub(crate) fn find(disk: &dyn Disk, directory: &Directory) -> io::Result<Vec<Staged>> {
    let mut all = list(disk, directory)?;
    for staged in &mut all {
        let (file, _) = read_file(disk, directory, &staged.path(directory))?;
        staged.bytes = file.len() as u64;
        staged.sequences = SegmentIndex::scan(&file, directory.salt())?.sequences();
    }
    Ok(all)
}

/// Removes all staged segments.
pub(crate) fn discard(disk: &dyn Disk, directory: &Directory) -> io::Result<()> {
    remove(disk, directory, &list(disk, directory)?)
}

/// Removes some staged segments.
pub(crate) fn remove(disk: &dyn Disk, directory: &Directory, staged: &[Staged]) -> io::Result<()> {
    staged
        .iter()
        .try_for_each(|it| disk.remove(&it.path(directory)))?;
    disk.sync_directory(directory.path())
}

/// Makes the staged segments ordinary ones, and then replaces the journal. Unless it `keeps_old`
/// segments, it sets those aside that have another history or may have lost messages, and removes
/// the others.
pub(crate) fn install(
    disk: &dyn Disk,
    directory: &Directory,
    journal: &Journal,
    keeps_old: bool,
) -> io::Result<()> {
    let mut old = segments(disk, directory)?;
    old.sort_by_key(|it| (it.first, Reverse(it.number)));
    let last_copies = covering(&old, &journal.notes.losses.abandoned);
    let has_own_history =
        !keeps_old && has_journal(disk, directory) && !is_journal_damaged(disk, directory)?;
    for name in old.iter().filter(|_| !keeps_old) {
        let path = directory.segment(*name);
        remove_if_present(disk, &directory.index(*name))?;
        if !has_own_history && !last_copies.contains(name) {
            // A later erasure would not find a copy.
            disk.remove(&path)?;
            continue;
        }
        disk.rename(
            &path,
            &format!(
                "{}{ASIDE}{}",
                path.trim_end_matches(".seg"),
                journal.notes.checkpoint.index
            ),
        )?;
    }
    for (staged, number) in list(disk, directory)?.iter().zip(next_number(&old)..) {
        let name = SegmentName {
            first: staged.first,
            number,
        };
        remove_if_present(disk, &directory.index(name))?;
        disk.rename(&staged.path(directory), &directory.segment(name))?;
    }
    disk.sync_directory(directory.path())?;
    write_journal(disk, directory, journal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::SimulatedDisk;

    #[test]
    fn install_without_a_history_keeps_only_the_last_copies_of_abandoned_messages() {
        let disk = SimulatedDisk::default();
        let directory = Directory::of_replica("A", "S", 1);
        for (first, number) in [(1, 1), (10, 2), (20, 3)] {
            let name = SegmentName { first, number };
            disk.put(&directory.segment(name), &[first as u8]);
            disk.put(&directory.index(name), b"index");
        }
        let mut journal = Journal::default();
        journal.notes.checkpoint.index = 7;
        journal.notes.losses.abandoned = Runs::from(12..20);
        install(&disk, &directory, &journal, false).unwrap();
        let mut files = disk.files();
        assert!(files.remove(&directory.journal()).is_some());
        let aside = format!("{}/{:020}-2.aside7", directory.path(), 10);
        assert_eq!(files, [(aside, vec![10])].into());
    }
}
