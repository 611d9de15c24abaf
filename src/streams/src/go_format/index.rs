//! The index files of nats-server. Only they tell which records were removed by limits.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};
use std::ops::Range;

use highway::{HighwayHash, HighwayHasher};

use super::input::{Input, ensure, hasher, signed};
use crate::api::source_keys::identity_number;
use crate::format::{NUMBER_MAX, Runs};
use crate::interface::Nanos;

/// Limit for the number of blocks of a stream.
const BLOCKS_MAX: usize = 1 << 20;
/// Limit for the words of a [`Bitmap`]. They cover 268 million sequences in about 130 MiB.
const WORDS_MAX: usize = 4 << 20;

/// Set of sequences.
#[derive(Default)]
pub(super) struct Bitmap(BTreeMap<u64, u64>);

impl Bitmap {
    pub(super) fn insert(&mut self, sequence: u64) -> io::Result<()> {
        self.insert_word(sequence / 64, 1 << (sequence % 64))
    }

    fn insert_word(&mut self, at: u64, bits: u64) -> io::Result<()> {
        if bits != 0 {
            *self.0.entry(at).or_default() |= bits;
        }
        ensure(self.0.len() <= WORDS_MAX, "too many deleted messages")
    }

    pub(super) fn contains(&self, sequence: u64) -> bool {
        self.0
            .get(&(sequence / 64))
            .is_some_and(|bits| bits >> (sequence % 64) & 1 == 1)
    }

    pub(super) fn runs(&self) -> Runs {
        let words = self.0.iter().filter(|(at, _)| **at <= NUMBER_MAX / 64);
        let sequences = words.flat_map(|(at, bits)| {
            (0..64)
                .filter(move |bit| bits >> bit & 1 == 1)
                .map(move |bit| at * 64 + bit)
        });
        sequences.map(|sequence| sequence..sequence + 1).collect()
    }

    /// Adds a stored tree, whose nodes each have a first sequence, bits and a height.
    pub(super) fn read_tree(&mut self, file: &mut dyn Read) -> io::Result<()> {
        let [magic, version, a, b, c, d, ..] = file.array::<10>()?;
        ensure(magic == 22 && matches!(version, 1 | 2), "unknown version")?;
        for _ in 0..u32::from_le_bytes([a, b, c, d]) {
            let first = u64::from_le_bytes(file.array()?);
            for word in 0..if version == 1 { 64 } else { 32 } {
                self.insert_word(first / 64 + word, u64::from_le_bytes(file.array()?))?;
            }
            file.array::<2>()?;
        }
        Ok(())
    }
}

/// The number of a stream's last block, and the hash of the last record in it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LastBlock {
    pub(super) number: u64,
    pub(super) hash: [u8; 8],
}

/// State of a stream at the time when its index was written.
#[derive(Default)]
pub(super) struct Index {
    pub(super) messages: u64,
    pub(super) last_sequence: u64,
    pub(super) last_time: Nanos,
    /// Number and last hash of the last block.
    pub(super) end: LastBlock,
    /// First and last sequence of each block, by its number.
    blocks: BTreeMap<u64, (u64, u64)>,
    /// Whether a block that is not listed had no messages left.
    is_complete: bool,
    deleted: Bitmap,
}

/// Reader that hashes what passes through it.
struct Hashed<R>(R, HighwayHasher);

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read(buffer)
            .inspect(|&count| self.1.append(&buffer[..count]))
    }
}

impl Index {
    /// Reads `index.db`, which nats-server writes since 2.10.
    pub(super) fn read(stream: &str, file: &mut dyn Read, length: u64) -> io::Result<Self> {
        let mut body = BufReader::new(Hashed(file.take(length.saturating_sub(8)), hasher(stream)));
        let [magic, version] = body.array()?;
        ensure(magic == 11 && matches!(version, 1..=4), "unknown version")?;
        let [
            messages,
            _bytes,
            _first,
            _first_time,
            last_sequence,
            last_time,
            subjects,
        ] = body.numbers()?;
        let mut index = Self {
            messages,
            last_sequence,
            last_time: signed(last_time),
            is_complete: true,
            ..Self::default()
        };
        for _ in 0..subjects {
            let length = body.unsigned()?;
            body.pass(length)?;
            let [count, _first_block] = body.numbers()?;
            if count > 1 || version >= 4 {
                body.unsigned()?;
            }
        }
        for _ in 0..body.unsigned()? {
            let [
                number,
                _bytes,
                first,
                _first_time,
                last,
                _last_time,
                deleted,
            ] = body.numbers()?;
            // The versions 2 and 3 each add a counter.
            for _ in 1..version.min(3) {
                body.unsigned()?;
            }
            if deleted > 0 {
                index.deleted.read_tree(&mut body)?;
            }
            index.add_block(number, first, last)?;
        }
        index.end = LastBlock {
            number: body.unsigned()?,
            hash: body.array()?,
        };
        let hash = body.into_inner().1.finalize64();
        ensure(
            hash.to_le_bytes() == file.array()? && last_sequence <= NUMBER_MAX,
            "wrong checksum",
        )?;
        Ok(index)
    }

    /// Adds a file `<number>.idx`, which nats-server wrote for each block up to 2.9.
    pub(super) fn read_part(&mut self, number: u64, file: &mut dyn Read) -> io::Result<()> {
        ensure(file.array()? == [22, 1], "unknown version")?;
        let [
            messages,
            _bytes,
            first,
            _first_time,
            last,
            last_time,
            deleted,
        ] = file.numbers()?;
        let first = first & NUMBER_MAX;
        let last = last & NUMBER_MAX;
        let hash = file.array()?;
        for _ in 0..deleted {
            // The count can include sequences before the first one, which are not written.
            match file.unsigned() {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => break,
                offset => self.deleted.insert(first.wrapping_add(offset?))?,
            }
        }
        self.messages = self.messages.saturating_add(messages);
        self.end = self.end.max(LastBlock { number, hash });
        if last > self.last_sequence {
            self.last_sequence = last;
            self.last_time = signed(last_time);
        }
        self.add_block(number, first, last)
    }

    fn add_block(&mut self, number: u64, first: u64, last: u64) -> io::Result<()> {
        self.blocks.insert(number, (first, last));
        ensure(self.blocks.len() <= BLOCKS_MAX, "too many blocks")
    }

    /// Returns the sequences that each block had, including removed ones.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let blocks = self.blocks.values();
        blocks.map(|&(first, last)| first..last.min(self.last_sequence) + 1)
    }

    /// Returns the sequences that had been removed, in any order.
    pub(super) fn removed(&self) -> Vec<Range<u64>> {
        let covered = match self.is_complete {
            true => self.last_sequence + 1,
            false => self.ranges().next().map_or(0, |range| range.start),
        };
        let outside = Runs::from_unordered(self.ranges().collect()).gaps(1..covered);
        outside.iter().chain(self.deleted.runs().iter()).collect()
    }

    /// Returns whether a record of a block had been removed.
    pub(super) fn is_removed(&self, block: u64, sequence: u64) -> bool {
        let is_covered =
            self.is_complete && block <= self.end.number && sequence <= self.last_sequence;
        self.blocks
            .get(&block)
            .map_or(is_covered, |&(first, last)| {
                sequence < first || sequence > last && is_covered || self.deleted.contains(sequence)
            })
    }
}

/// What nats-server 2.15 stores of a source from its first copy on.
#[derive(Clone, Copy)]
pub(super) struct StoredSource {
    /// The sequence of the stream from which the file lacks the copies.
    pub(super) end: u64,
    /// The last copied sequence.
    pub(super) position: u64,
    /// The [identity](identity_number) of the origin, if that has told one.
    pub(super) identity: Option<u64>,
}

/// Reads `sources.db`, and returns the sources with a position by their keys.
pub(super) fn read_sources(file: &mut dyn Read) -> io::Result<BTreeMap<String, StoredSource>> {
    let mut file = file.take(1 << 20);
    let mut key = Vec::new();
    let mut identity = Vec::new();
    let mut sources = BTreeMap::new();
    ensure(file.array()? == [1], "unknown version")?;
    let count = u64::from_le_bytes(file.array()?);
    let end = u64::from_le_bytes(file.array()?);
    for _ in 0..count {
        let length = file.unsigned()?;
        file.load(length, u64::MAX, &mut key)?;
        let [sequence, identity_length] = file.numbers()?;
        file.load(identity_length, u64::MAX, &mut identity)?;
        if let position @ 1.. = sequence & NUMBER_MAX {
            let identity = identity_number(&identity);
            sources.insert(
                String::from_utf8_lossy(&key).into(),
                StoredSource {
                    position,
                    identity,
                    end,
                },
            );
        }
    }
    Ok(sources)
}
