//! A *volume*: what one server of a cluster of nats-servers has left. The members exchange these
//! descriptions, which grow only with the gaps between the messages.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::assignments::{Assignment, Assignments};
use super::tail::{Size, StoredEnd, Tail};
use crate::api::Retention;
use crate::files::{SizeEstimate, StreamDefinition};
use crate::format::{LogPosition, Record, Runs, TimedSequence};
use crate::go_format::content::{ConsumerGroups, ConsumerLog, SavedConsumer};
use crate::go_format::import::go_stream::GoStream;
use crate::go_format::import::progress::ImportProgress;
use crate::go_format::import::record::ImportRecord;
use crate::go_format::raft::{Extent, GoGroup};
use crate::go_format::unindexed::Unindexed;
use crate::interface::{Disk, Nanos};

/// The description of a volume.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Volume {
    /// Name of the system account, whose directory has the Raft groups.
    pub(super) system: String,
    /// `None` if they are missing or damaged.
    pub(super) assignments: Option<Assignments>,
    /// The streams by their [keys](GoStream::key). An error says why one cannot be imported.
    pub(super) copies: BTreeMap<String, Result<GoCopy, String>>,
}

/// Checksum of messages. Their times tell them apart, because the leader sets those.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Checksum(pub(super) u32);

impl Checksum {
    pub(super) fn add(&mut self, record: &Record) {
        self.0 = crc32c::crc32c_append(self.0, &record.time.to_le_bytes());
    }
}

/// A stream on one volume.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct GoCopy {
    pub(super) definition: StreamDefinition,
    pub(super) end: StoredEnd,
    /// The messages in the blocks.
    pub(super) held: Runs,
    pub(super) checksum: Checksum,
    /// Sequence and time of the first and of the last message that is not removed.
    pub(super) ends: Option<[TimedSequence; 2]>,
    /// The first message that is damaged or missing.
    pub(super) first_lost: Option<u64>,
    /// Whether the index has all records, as after an orderly stop.
    pub(super) is_clean: bool,
    pub(super) unindexed: Unindexed,
    /// The time since which the configuration is surely unchanged.
    pub(super) configured_at: Nanos,
    /// Bytes of the records without compression, as a catch-up stores them.
    pub(super) plain_bytes: u64,
    /// Bytes that an import writes.
    pub(super) stored_bytes: u64,
    /// `None` if the Raft log is unknown or damaged.
    pub(super) tail: Option<Tail>,
    /// The Raft logs of the consumers.
    pub(super) consumer_logs: BTreeMap<String, ConsumerLog>,
    /// The messages that these logs acknowledge, if that removes them. The blocks can lack this.
    pub(super) finished: Vec<Range<u64>>,
    /// The consumers. They can be ahead of this copy, if it has lost its last messages.
    pub(super) consumers: BTreeMap<String, SavedConsumer>,
    /// The positions of its sources and what belongs to them, by their keys.
    pub(super) sources: BTreeMap<String, u64>,
    #[serde(rename = "receipt")]
    pub(super) import_record: ImportRecord,
}

impl GoCopy {
    /// Returns those of the `sequences` that the blocks have passed, but do not have.
    pub(super) fn gaps_among(&self, sequences: &Runs) -> Runs {
        let later = Runs::from(self.end.sequence.saturating_add(1)..u64::MAX);
        sequences.without(&self.held).without(&later)
    }

    /// Returns the highest sequence that the blocks or the Raft group have seen.
    pub(super) fn sequence_max(&self) -> u64 {
        let logged = self.tail.as_ref().map_or(0, |it| it.sequence_max);
        logged.max(self.end.sequence)
    }

    /// Returns the extent of the Raft log, if the copy has one.
    pub(super) fn log(&self) -> Option<&Extent> {
        let extent = &self.tail.as_ref()?.extent;
        (extent.last.index > 0 && self.definition.config.replicas() > 1).then_some(extent)
    }
}

/// Returns the messages of a stream that one of the `volumes` has, and for which another one has a
/// gap.
pub(super) fn different_gaps<'a>(key: &str, volumes: impl Iterator<Item = &'a Volume>) -> Runs {
    let copies = Vec::from_iter(volumes.filter_map(|it| it.copy(key)));
    let held = copies
        .iter()
        .fold(Runs::default(), |all, it| all.union(&it.held));
    let gaps = copies.iter().map(|it| it.gaps_among(&held));
    gaps.fold(Runs::default(), |all, it| all.union(&it))
}

/// Logs damage, which no further attempt mends, and makes it the inner error.
pub(super) fn tolerate<T>(what: &str, result: io::Result<T>) -> io::Result<Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            log::warn!("Import cannot use {what}: {error}");
            Ok(Err(error.to_string()))
        }
        Err(error) => Err(io::Error::other(format!("it cannot read {what}: {error}"))),
    }
}

/// Returns the readable logs, and the [finished](GoCopy::finished) messages in them.
fn read_consumer_logs(
    groups: &ConsumerGroups,
    retention: Retention,
) -> (BTreeMap<String, ConsumerLog>, Runs) {
    let mut finished = Vec::new();
    let logs = BTreeMap::from_iter(groups.iter().filter_map(|(name, it)| {
        let log = ConsumerLog::read(it, |sequence| {
            if retention != Retention::Limits {
                finished.push(sequence..sequence.saturating_add(1));
            }
        });
        Some(((*name).to_owned(), log.ok()?))
    }));
    (logs, Runs::from_unordered(finished))
}

impl Volume {
    /// Reads all messages of the `streams`.
    pub(crate) fn read(
        disk: &dyn Disk,
        system: String,
        streams: &[GoStream],
        progress: &ImportProgress,
    ) -> io::Result<Self> {
        let assignments = tolerate(
            "the list of streams of nats-server",
            Assignments::read(disk, &system),
        )?;
        let mut volume = Self {
            system,
            assignments: assignments.ok().flatten(),
            ..Self::default()
        };
        for (at, stream) in streams.iter().enumerate() {
            progress.begin(format!(
                "reads {:?} ({} of {})",
                stream.path(),
                at + 1,
                streams.len()
            ));
            let copy = tolerate(
                &format!("{:?}", stream.path()),
                volume.read_copy(disk, stream, progress),
            )?;
            volume.copies.insert(stream.key(), copy);
        }
        Ok(volume)
    }

    /// See [`Assignments::digest`].
    pub(super) fn digest(&self) -> u32 {
        self.assignments.as_ref().map_or(0, Assignments::digest)
    }

    /// Returns the last entry that this server had of the list of streams.
    pub(super) fn place(&self) -> Option<LogPosition> {
        self.assignments.as_ref().map(|it| it.place)
    }

    /// Returns whether this server has missed operations of that list up to a place.
    pub(super) fn has_missed(&self, LogPosition { term, index }: LogPosition) -> bool {
        // The first entry of a term only lists the peers.
        self.place()
            .is_some_and(|own| index.saturating_sub(own.index) > u64::from(term > own.term))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Returns the copy of a stream, if it is readable.
    pub(super) fn copy(&self, key: &str) -> Option<&GoCopy> {
        self.copies.get(key)?.as_ref().ok()
    }

    /// Returns the readable copies with their keys.
    pub(super) fn readable_copies(&self) -> impl Iterator<Item = (&String, &GoCopy)> {
        let copies = self.copies.iter();
        copies.filter_map(|(key, it)| Some((key, it.as_ref().ok()?)))
    }

    /// Returns whether this server knew a stream with the same group as the `other` one.
    pub(super) fn shares_group(&self, other: &Self, key: &str) -> bool {
        let both = self.assignment(key).zip(other.assignment(key));
        both.is_some_and(|(own, other)| own.group == other.group)
    }

    /// Returns what the server of this volume knew about a stream.
    pub(super) fn assignment(&self, key: &str) -> Option<&Assignment> {
        self.assignments.as_ref()?.streams.get(key)
    }

    /// Returns the Raft group of a stream.
    pub(super) fn group<'a>(&'a self, disk: &'a dyn Disk, key: &str) -> Option<GoGroup<'a>> {
        GoGroup::new(disk, &self.system, &self.assignment(key)?.group.name).ok()
    }

    fn consumer_groups<'a>(&'a self, disk: &'a dyn Disk, key: &str) -> ConsumerGroups<'a> {
        let consumers = self
            .assignment(key)
            .into_iter()
            .flat_map(|it| &it.consumers);
        let groups = consumers.filter_map(|(name, it)| {
            let group = it.group.as_ref().filter(|it| it.peers().count() > 1)?;
            Some((&**name, GoGroup::new(disk, &self.system, &group.name).ok()?))
        });
        groups.collect()
    }

    fn read_copy(
        &self,
        disk: &dyn Disk,
        stream: &GoStream,
        progress: &ImportProgress,
    ) -> io::Result<GoCopy> {
        let reader = stream.open(disk)?;
        let config = &reader.definition().config;
        let mut estimate = SizeEstimate::new(config.compression);
        let mut plain_bytes = 0;
        let mut ends = None;
        let mut size = Size::default();
        let mut checksum = Checksum::default();
        let (content, import_record) = reader.read(&mut |record| {
            plain_bytes += record.length() as u64;
            let end = TimedSequence {
                sequence: record.sequence,
                time: record.time,
            };
            ends.get_or_insert([end; 2])[1] = end;
            checksum.add(&record);
            size.add(&record);
            progress.add(&record);
            estimate.add_message(record)
        })?;
        let end = StoredEnd::new(config, &content, size);
        let group = self.group(disk, &stream.key());
        let tail = group
            .as_ref()
            .map(|it| Tail::read(it, config, end, &mut |_| Ok(())))
            .transpose();
        let tail = tolerate(&format!("the Raft log of {:?}", stream.path()), tail)?
            .ok()
            .flatten();
        let groups = self.consumer_groups(disk, &stream.key());
        let (consumer_logs, finished) = read_consumer_logs(&groups, config.retention);
        let log = group.filter(|_| tail.is_some() && config.replicas() > 1 && !reader.is_clean());
        Ok(GoCopy {
            definition: reader.definition().clone(),
            end,
            held: content.copied,
            checksum,
            ends,
            first_lost: content
                .lost
                .iter()
                .next()
                .map(|it| it.start)
                .filter(|it| *it <= end.sequence),
            is_clean: reader.is_clean(),
            unindexed: content.unindexed.with_group(log),
            configured_at: reader.configured_at().unwrap_or(Nanos::MAX),
            plain_bytes,
            stored_bytes: estimate.total()?,
            consumers: reader.consumers(&groups)?,
            tail,
            consumer_logs,
            finished: finished.iter().collect(),
            sources: content.sources.into_iter().collect(),
            import_record,
        })
    }
}
