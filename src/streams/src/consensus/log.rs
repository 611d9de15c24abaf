//! The layout of the log file, and what recovery makes of it. FORMAT.md describes both.
//!
//! A damaged last write looks like a torn one, but others may rely on it. The file therefore starts
//! with two *seals*, which are overwritten in turn with the new end of the log.

use std::io;

use raft::eraftpb::{Entry, HardState};

use super::frames::{encoded_bytes, put_entries, read_entries};
use crate::files::log::Step;
use crate::format::{
    COPY_BYTES_MAX, Checkpoint, FILE_HEAD_BYTES, FileKind, LOG_ZEROS_MAX, LogPosition, PAGE_BYTES,
    Part, Reader, Record, SEAL_HEAD_BYTES, Salt, Version, put_all, seal_bytes, unknown,
};
use crate::interface::{Mutant, Rule};
use crate::runtime::Runtime;

/// The content of a log, or a part that is written to it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Log {
    pub(super) replica: u64,
    /// The entry before the first one of the file.
    pub(super) start: LogPosition,
    pub(super) state: HardState,
    pub(super) entries: Vec<Entry>,
    pub(super) lease: Option<Lease>,
}

/// The sign in the last write of a log that later ones may be in the shared log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Lease {
    /// Id of the shared log.
    pub(super) file: u64,
    /// Random id, which those writes repeat.
    pub(super) id: u64,
}

/// The end of a log file.
#[derive(Clone, Copy)]
pub(crate) struct LogFile {
    salt: Salt,
    copy_bytes_max: usize,
    /// Number of the last write, or 0 if the next one replaces the file.
    number: u64,
    end: usize,
    /// Length of the file with its zeros.
    length: usize,
}

/// A valid seal.
struct Seal<'a> {
    /// Number of the sealed write.
    number: u64,
    replica: u64,
    start: LogPosition,
    /// The sealed write, unless it is large.
    copy: &'a [u8],
}

impl LogFile {
    /// Returns a file that the next write creates or replaces.
    pub(crate) fn new(salt: Salt, runtime: &Runtime) -> Self {
        Self {
            salt,
            copy_bytes_max: runtime.scaled(COPY_BYTES_MAX).max(PAGE_BYTES / 4),
            number: 0,
            end: 0,
            length: 0,
        }
    }

    /// Lets the next write replace the file.
    pub(super) fn restart(&mut self) {
        self.number = 0;
    }

    /// Returns whether the next write replaces the file.
    pub(super) fn is_new(&self) -> bool {
        self.number == 0
    }

    /// Returns whether a write of so many bytes needs two syncs.
    pub(super) fn is_large(&self, bytes: usize) -> bool {
        bytes > self.copy_bytes_max
    }

    /// Returns the room of one seal.
    pub(crate) fn seal_bytes(&self) -> usize {
        seal_bytes(self.copy_bytes_max)
    }

    fn record<'a>(&self, subject: &'a [u8], payload: &'a [u8]) -> Record<'a> {
        Record {
            sequence: self.number,
            subject,
            payload,
            ..Record::default()
        }
    }

    /// Returns the operations that add a part to the file, and moves behind it.
    pub(crate) fn write(&mut self, part: &Log) -> Vec<Step> {
        self.number += 1;
        let mut lease = Vec::new();
        if let Some(it) = part.lease {
            put_all(&mut lease, &[it.file, it.id]);
        }
        // The first write is the whole file, so both seals come before it.
        let start = if self.number == 1 {
            2 * self.seal_bytes()
        } else {
            0
        };
        let mut write = Vec::with_capacity(start + SEAL_HEAD_BYTES + part.bytes());
        write.resize(start, 0);
        self.record(&lease, &[])
            .encode_with(self.salt, &mut write, |out| part.encode(out));
        let is_small = write.len() - start <= self.copy_bytes_max;
        let mut fields = Vec::new();
        put_all(
            &mut fields,
            &[part.replica, part.start.index, part.start.term],
        );
        let mut seal = FileKind::Log.head(Version::One);
        self.record(&fields, if is_small { &write[start..] } else { &[] })
            .encode(self.salt, &mut seal);
        if self.number == 1 {
            for place in write[..start].chunks_mut(self.seal_bytes()) {
                place[..seal.len()].copy_from_slice(&seal);
            }
            self.end = write.len();
            self.length = self.end;
            return vec![Step::Replace(write)];
        }
        let offset = self.end;
        self.end += write.len();
        if is_small && self.end > self.length {
            let zeros = LOG_ZEROS_MAX.min(self.end - 2 * self.seal_bytes());
            write.resize(write.len() + zeros, 0);
            self.length = self.end + zeros;
        }
        let mut steps = vec![Step::Write(offset as u64, write)];
        // A seal without a copy must not reach the disk before its write.
        steps.extend((!is_small).then_some(Step::Sync));
        steps.extend([
            Step::Write(self.number % 2 * self.seal_bytes() as u64, seal),
            Step::Sync,
        ]);
        steps
    }

    fn read_seal<'a>(&self, bytes: &'a [u8]) -> Option<Seal<'a>> {
        let record = Record::decode(&bytes[FILE_HEAD_BYTES..], self.salt)?;
        let fields = &mut Reader(record.subject);
        Some(Seal {
            number: record.sequence,
            replica: fields.number().filter(|it| *it > 0)?,
            start: LogPosition {
                index: fields.count()?,
                term: fields.count()?,
            },
            copy: record.payload,
        })
    }

    /// Reads a file. Returns `None` if a write that was synced may be missing, and an error for a
    /// later format.
    pub(super) fn recover(&self, file: &[u8], runtime: &Runtime) -> io::Result<Option<Log>> {
        let Some((seals, mut rest)) = file.split_at_checked(2 * self.seal_bytes()) else {
            return Ok(None);
        };
        let seals = seals.chunks(self.seal_bytes());
        for seal in seals.clone() {
            if FileKind::Log.check(seal)? > Some(Version::One) {
                return Err(unknown("version"));
            }
        }
        let Some(seal) = seals
            .filter_map(|it| self.read_seal(it))
            .max_by_key(|it| it.number)
        else {
            return Ok(None);
        };
        let mut log = Log {
            replica: seal.replica,
            start: seal.start,
            ..Log::default()
        };
        for number in 1.. {
            let decode =
                |bytes| Record::decode(bytes, self.salt).filter(|it| it.sequence == number);
            let copy = || decode(seal.copy).inspect(|_| runtime.reach(Rule::SealCopy));
            let Some(write) = decode(rest).or_else(copy) else {
                if number <= seal.number && !runtime.has_mutant(Mutant::DamageTakenAsTorn) {
                    return Ok(None);
                }
                break;
            };
            if number > seal.number {
                runtime.reach(Rule::UnsealedWrite);
            }
            let lease = &mut Reader(write.subject);
            log.lease = lease
                .number()
                .zip(lease.number())
                .map(|(file, id)| Lease { file, id });
            Log::decode(&mut Reader(write.payload))
                .and_then(|it| log.apply(it))
                .ok_or_else(|| unknown("write of the log"))?;
            rest = rest.get(write.length()..).unwrap_or_default();
        }
        if rest.iter().any(|byte| *byte != 0) {
            runtime.reach(Rule::TornWrite);
        }
        Ok(Some(log))
    }
}

impl Part for Log {
    fn bytes(&self) -> usize {
        64 + encoded_bytes(&self.entries)
    }

    /// Appends the state and the entries.
    fn encode(&self, out: &mut Vec<u8>) {
        let before = self.entries.first().map_or(0, |first| first.index - 1);
        put_all(
            out,
            &[self.state.term, self.state.vote, self.state.commit, before],
        );
        put_entries(out, &self.entries);
    }
}

impl Log {
    /// Returns an empty log with a new id.
    pub(crate) fn new(runtime: &Runtime) -> Self {
        let replica = match runtime.has_mutant(Mutant::ReusedId) {
            true => crc32fast::hash(runtime.server_name().as_bytes()).into(),
            false => runtime.random().max(1),
        };
        Self {
            replica,
            ..Self::default()
        }
    }

    pub(crate) fn replica(&self) -> u64 {
        self.replica
    }

    pub(crate) fn lease(&self) -> Option<Lease> {
        self.lease
    }

    pub(super) fn decode(reader: &mut Reader) -> Option<Self> {
        let mut part = Self::default();
        part.state.term = reader.count()?;
        part.state.vote = reader.number()?;
        part.state.commit = reader.count()?;
        let before = reader.count()?;
        part.entries = read_entries(reader, before)?;
        Some(part)
    }

    /// Makes one part of this and a later one, whose entries replace those from their first index
    /// on.
    pub(super) fn join(&mut self, later: Self) {
        let mut entries = std::mem::take(&mut self.entries);
        if let Some(first) = later.entries.first() {
            entries.truncate(entries.partition_point(|it| it.index < first.index));
        }
        entries.extend(later.entries);
        *self = Self { entries, ..later };
    }

    /// Adds a part to a whole log, unless it does not fit.
    pub(super) fn apply(&mut self, part: Self) -> Option<()> {
        let last = |it: &Self| it.start.index + it.entries.len() as u64;
        let fits = part
            .entries
            .first()
            .is_none_or(|it| (self.start.index + 1..=last(self) + 1).contains(&it.index));
        self.join(Self {
            state: part.state,
            entries: part.entries,
            ..*self
        });
        (fits && self.state.commit <= last(self)).then_some(())
    }

    /// Discards the commits after a checkpoint, because the leader's log contradicts them.
    pub(super) fn go_back_to(&mut self, checkpoint: &Checkpoint) {
        self.state.commit = 0;
        if checkpoint.replica == self.replica && checkpoint.index < self.start.index {
            self.start = LogPosition::default();
            self.entries.clear();
        }
    }

    /// Returns the part of the log behind a checkpoint, or `None` if entries between them are
    /// missing.
    pub(super) fn behind(mut self, checkpoint: &Checkpoint, runtime: &Runtime) -> Option<Self> {
        if checkpoint.replica != self.replica {
            // A new replica gets no entry before its first snapshot.
            return (self.start == LogPosition::default() && self.entries.is_empty())
                .then_some(self);
        } else if checkpoint.index < self.start.index
            && !runtime.has_mutant(Mutant::OlderCheckpointBelieved)
        {
            return None;
        }
        let place = LogPosition {
            index: checkpoint.index,
            term: checkpoint.term,
        };
        if self.start == place
            || self
                .entries
                .iter()
                .any(|it| (it.index, it.term) == (place.index, place.term))
        {
            self.entries.retain(|it| it.index > place.index);
            self.state.commit = self.state.commit.max(place.index);
        } else {
            runtime.reach(Rule::InstalledCheckpoint);
            self.entries.clear();
            self.state.commit = place.index;
        }
        self.start = place;
        if self.state.term < place.term {
            self.state.term = place.term;
            self.state.vote = 0;
        }
        Some(self)
    }
}
