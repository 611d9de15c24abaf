//! The files of one Raft group of nats-server: a snapshot, and a log of *operations*.

use std::io::{self, Read};

use highway::HighwayHash;
use serde::{Deserialize, Serialize};

use super::block::Block;
use super::input::{Input, ensure, hasher, invalid, open};
use super::tree::{list, number_of, walk_directory};
use crate::api::is_valid_name;
use crate::format::{LogPosition, NUMBER_MAX};
use crate::interface::Disk;

/// Most bytes of a snapshot or an operation, also after its decompression.
pub(super) const DATA_BYTES_MAX: u64 = 256 << 20;

/// How far the log of a group has come on one server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Extent {
    group: String,
    /// The last entry, which need not be committed.
    pub(super) last: LogPosition,
    /// An index that is committed.
    pub(super) committed: u64,
}

impl Extent {
    /// Returns whether this log lacks entries that the `other` one has committed.
    pub(super) fn is_behind(&self, other: &Self) -> bool {
        self.group == other.group && (1..other.committed).contains(&self.last.index)
    }

    /// Returns whether this log ends before the `other` one, or in an earlier term.
    pub(super) fn is_older(&self, other: &Self) -> bool {
        self.group == other.group && self.last.index > 0 && self.last < other.last
    }

    /// Returns whether this log has all operations of a snapshot at a `place`.
    pub(super) fn reaches(&self, LogPosition { term, index }: LogPosition) -> bool {
        // The first entry of a term only lists the peers.
        let lacks_only_election = self.committed == self.last.index
            && term > self.last.term
            && index.saturating_sub(self.last.index) == 1;
        // The leader of a later term has had all that was committed.
        let is_later = self.last.term >= term && self.last.index >= index;
        index <= self.committed || is_later || lacks_only_election
    }

    /// Returns whether this log surely has an entry. A later term may have replaced it.
    pub(super) fn has(&self, LogPosition { term, index }: LogPosition) -> bool {
        self.last.term == term && self.last.index >= index
    }
}

/// The directory of a group.
pub(super) struct GoGroup<'a> {
    disk: &'a dyn Disk,
    name: &'a str,
    path: String,
}

/// Takes bytes that follow their little-endian length of `N` bytes.
pub(super) fn take_sized<'a, const N: usize>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let length = input
        .array::<N>()?
        .iter()
        .rfold(0, |sum, byte| sum << 8 | usize::from(*byte));
    input
        .split_off(..length)
        .ok_or_else(|| invalid("an entry is cut off"))
}

/// Decompresses one block of S2.
pub(super) fn expand(data: &[u8]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    gnatsd_core::s2::expand(data, DATA_BYTES_MAX as usize, &mut plain)
        .ok_or_else(|| invalid("an entry is damaged"))?;
    Ok(plain)
}

impl<'a> GoGroup<'a> {
    /// Returns a group of the server with this system account.
    pub(super) fn new(disk: &'a dyn Disk, system: &str, name: &'a str) -> io::Result<Self> {
        ensure(is_valid_name(name), "a group has an invalid name")?;
        Ok(Self {
            disk,
            name,
            path: format!("jetstream/{system}/_js_/{name}"),
        })
    }

    /// Returns the number of servers in the group, or 0 if that is unknown.
    pub(super) fn size(&self) -> usize {
        let size = open(self.disk, &format!("{}/peers.idx", self.path)).array();
        size.map_or(0, u32::from_le_bytes) as usize
    }

    /// Returns the place and the data of the newest snapshot. Without one, both are empty.
    pub(super) fn snapshot(&self) -> io::Result<(LogPosition, Vec<u8>)> {
        let place_of = |name: &String| -> Option<LogPosition> {
            let (term, index) = name.strip_prefix("snap.")?.split_once('.')?;
            Some(LogPosition {
                term: term.parse().ok()?,
                index: index.parse().ok()?,
            })
        };
        let folder = format!("{}/snapshots", self.path);
        let Some(place @ LogPosition { term, index }) =
            list(self.disk, &folder)?.iter().filter_map(place_of).max()
        else {
            return Ok(Default::default());
        };
        let mut file = Vec::new();
        open(self.disk, &format!("{folder}/snap.{term}.{index}"))
            .take(DATA_BYTES_MAX)
            .read_to_end(&mut file)?;
        let (mut rest, _) = file
            .split_last_chunk()
            .filter(|(rest, hash)| hasher(self.name).hash64(rest).to_le_bytes() == **hash)
            .ok_or_else(|| invalid("a snapshot is damaged"))?;
        // The place and the peers come before the data.
        rest.pass(16)?;
        take_sized::<4>(&mut rest)?;
        Ok((place, rest.to_vec()))
    }

    /// Visits the place, the kind and the data of each operation after a `place`.
    pub(super) fn replay(
        &self,
        mut place: LogPosition,
        mut visit: impl FnMut(LogPosition, u8, &[u8]) -> io::Result<()>,
    ) -> io::Result<Extent> {
        let mut committed = place.index;
        walk_directory(self.disk, &self.path, &mut |path, file, length| {
            let Some(number) = number_of(path, ".blk") else {
                return Ok(());
            };
            Block::read(self.name, number, file, length)?
                .scan(true, |record, _| {
                    if record.sequence <= place.index || record.sequence > NUMBER_MAX {
                        return Ok(());
                    }
                    // A snapshot of nats-server 2.9 at the index 0 drops the entry with the peers.
                    let is_second = place.term > 0 && place.index == 0 && record.sequence == 2;
                    ensure(
                        record.sequence == place.index + 1 || is_second,
                        "a log lacks entries",
                    )?;
                    // The head has the leader, the term, the committed index, and the previous
                    // place.
                    let mut rest = record.payload;
                    rest.pass(8)?;
                    place = LogPosition {
                        term: u64::from_le_bytes(rest.array()?),
                        index: record.sequence,
                    };
                    committed = committed.max(u64::from_le_bytes(rest.array()?).min(place.index));
                    rest.pass(16)?;
                    for _ in 0..u16::from_le_bytes(rest.array()?) {
                        // The other types concern only Raft.
                        if let [0, kind, data @ ..] = take_sized::<4>(&mut rest)? {
                            visit(place, *kind, data)?;
                        }
                    }
                    Ok(())
                })
                .map(drop)
        })?;
        Ok(Extent {
            group: self.name.to_owned(),
            last: place,
            committed,
        })
    }
}
