//! Reading the files of a stream of nats-server in two passes.
//!
//! The first pass learns what was removed, because later files tell this. The second one copies
//! the remaining messages. Each holds one block in memory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::ops::Range;

use data_encoding::HEXLOWER;
use highway::HighwayHash;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::block::{Block, ERASED, TOMBSTONE};
use super::content::{
    CONSUMERS_BYTES_MAX, ConsumerGroups, Content, LastRecord, Sink, State, check_message,
};
use super::feeds;
use super::index::{Bitmap, Index, LastBlock, StoredSource, read_sources};
use super::input::{Input, ensure, hasher, invalid};
use super::last_copies::LastCopies;
use super::loss::{Suspects, unexplained};
use super::replaced::Replaced;
use super::schedules::{Schedules, StoredRuns};
use super::starts::{HistoryEnds, Starts};
use super::tree::{Visitor, number_of};
use super::unindexed::{Changes, Unindexed};
use crate::api::{Retention, StreamConfig, Time};
use crate::files::ConsumerDefinition;
use crate::format::{NUMBER_MAX, Record, TimedSequence};
use crate::interface::Nanos;
use crate::links::protocol::nats_field;

/// Part of the warning about a consumer that an import leaves out.
pub(super) const LOST_CONSUMER: &str = "is lost, and must be created again";

/// Warning about a stream that nats-server has not stopped cleanly.
pub(super) const OUTDATED_INDEX: &str =
    "its index is missing or outdated, so removed messages may have returned";

/// Function that visits all files, with the blocks in their order.
pub(super) type Walk<'a> = &'a dyn Fn(Visitor) -> io::Result<()>;

/// Place of the files of a stream of nats-server.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// In an archive from a client. Any damage is an error.
    #[default]
    Archive,
    /// In the store. A damaged record costs one message.
    Store,
}

/// The small files of a stream or consumer.
#[derive(Default)]
struct Meta {
    json: Vec<u8>,
    checksum: Vec<u8>,
    state: Vec<u8>,
    /// Whether one of the files was too large to be read.
    is_incomplete: bool,
}

#[derive(Deserialize)]
struct Created {
    #[serde(default, rename = "Created")]
    time: Time,
}

impl Meta {
    fn verify(&self, key: &str) -> io::Result<()> {
        let hash = hasher(key).hash64(&self.json).to_le_bytes();
        ensure(
            HEXLOWER.encode(&hash).as_bytes() == self.checksum,
            "meta.inf is missing, damaged or has another name",
        )
    }

    /// Returns the configuration and the time of the creation.
    fn parse<T: DeserializeOwned>(&self) -> io::Result<(T, Nanos)> {
        ensure(!self.is_incomplete, "one of its files is too large")?;
        let created: Created = serde_json::from_slice(&self.json).map_err(invalid)?;
        Ok((
            serde_json::from_slice(&self.json).map_err(invalid)?,
            created.time.0,
        ))
    }
}

/// Result of the first pass over the files of a stream, which finds its definitions and removals.
#[derive(Default)]
pub(super) struct Survey {
    name: String,
    origin: Origin,
    meta: Meta,
    consumers: BTreeMap<String, Meta>,
    meta_bytes: u64,
    index: Option<Index>,
    /// The indexes of single blocks, which count only without `index`.
    old_index: Index,
    tombstones: Bitmap,
    /// The highest sequence before the last tombstone.
    deleted_at: u64,
    /// Number of the last block that is missing, and the highest sequence before it.
    missing_block: (u64, u64),
    sources: BTreeMap<String, StoredSource>,
    runs: StoredRuns,
    /// The time since which the configuration is unchanged, if that is known.
    configured_at: Option<Nanos>,
    /// Highest sequence of any record, and its time.
    last: TimedSequence,
    end: LastBlock,
    suspects: Suspects,
}

impl Survey {
    pub(super) fn new(name: &str, origin: Origin, walk: Walk) -> io::Result<Self> {
        let mut survey = Self {
            name: name.into(),
            origin,
            ..Self::default()
        };
        walk(&mut |path, file, length| {
            let result = survey.add_file(path, file, length);
            result.map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))
        })?;
        Ok(survey)
    }

    /// Returns the unchecked configuration and the time of the creation.
    pub(super) fn config(&self) -> io::Result<(StreamConfig, Nanos)> {
        self.meta.verify(&self.name)?;
        let (config, created): (StreamConfig, _) = self.meta.parse()?;
        ensure(config.name == self.name, "stream names do not match")?;
        Ok((config, created))
    }

    pub(super) fn configured_at(&self) -> Option<Nanos> {
        self.configured_at
    }

    pub(super) fn set_configured_at(&mut self, time: Option<Nanos>) {
        self.configured_at = time;
    }

    /// Turns damage into `None` where the import can go on without a file.
    fn tolerate<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error)
                if self.origin == Origin::Store && error.kind() == ErrorKind::InvalidData =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn add_file(&mut self, path: &str, file: &mut dyn Read, length: u64) -> io::Result<()> {
        ensure(
            path != "errors.txt",
            "the server could not complete this backup",
        )?;
        if let Some(number) = number_of(path, ".blk") {
            return self.add_block(number, file, length);
        } else if let Some(number) = number_of(path, ".idx").filter(|_| length > 0) {
            let result = self.old_index.read_part(number, file);
            return self.tolerate(result).map(drop);
        } else if path == "sources.db" {
            self.sources = self.tolerate(read_sources(file))?.unwrap_or_default();
            return Ok(());
        } else if path == "msgs/sched.db" && self.origin == Origin::Store {
            self.runs = self.tolerate(StoredRuns::read(file))?.unwrap_or_default();
            return Ok(());
        } else if path == "msgs/index.db" {
            self.index = self.tolerate(Index::read(&self.name, file, length))?;
            return Ok(());
        }
        let (meta, name) = match path
            .strip_prefix("obs/")
            .and_then(|rest| rest.split_once('/'))
        {
            Some((consumer, name @ ("meta.inf" | "meta.sum" | "o.dat"))) => {
                (self.consumers.entry(consumer.into()).or_default(), name)
            }
            _ => (&mut self.meta, path),
        };
        // A state grows about tenfold when it is decoded.
        let (buffer, limit, weight) = match name {
            "meta.inf" => (&mut meta.json, 2 << 20, 2),
            "meta.sum" => (&mut meta.checksum, 64, 1),
            "o.dat" => (&mut meta.state, CONSUMERS_BYTES_MAX, 10),
            _ => return Ok(()),
        };
        self.meta_bytes += weight * length.min(limit) + path.len() as u64 + 256;
        ensure(
            self.origin == Origin::Store || self.meta_bytes <= CONSUMERS_BYTES_MAX,
            "the consumers are too large",
        )?;
        if length > limit && self.origin == Origin::Store {
            meta.is_incomplete = true;
            return Ok(());
        }
        file.load(length, limit, buffer)
    }

    fn block(&self, number: u64, file: &mut dyn Read, length: u64) -> io::Result<Block> {
        let mut block = Block::read(&self.name, number, file, length)?;
        if self.origin == Origin::Store {
            block.expand();
        }
        Ok(block)
    }

    fn add_block(&mut self, number: u64, file: &mut dyn Read, length: u64) -> io::Result<()> {
        if self.end.number == 0 {
            self.config()?;
        }
        ensure(number > self.end.number, "the blocks are out of order")?;
        let block = self.block(number, file, length)?;
        let is_tolerant = self.origin == Origin::Store;
        if number > self.end.number + 1 {
            self.missing_block = (number - 1, self.last.sequence);
        }
        self.end = LastBlock {
            number,
            hash: block.last_hash(),
        };
        let rest = block.scan(is_tolerant, |record, damage| {
            let sequence = record.sequence & NUMBER_MAX;
            self.last = self.last.max(TimedSequence {
                sequence,
                time: record.time,
            });
            self.suspects.add_damage(damage);
            if record.sequence & TOMBSTONE != 0 {
                self.deleted_at = self.last.sequence;
                return self.tombstones.insert(sequence);
            }
            self.suspects
                .add_record(sequence, record.sequence & ERASED != 0);
            Ok(())
        })?;
        self.suspects.add_damage(rest);
        ensure(
            is_tolerant || !self.suspects.has_damage(),
            "a record is damaged",
        )
    }

    fn index(&self) -> &Index {
        self.index.as_ref().unwrap_or(&self.old_index)
    }

    /// Returns whether nats-server has added no record since it has written its index.
    pub(super) fn has_current_index(&self) -> bool {
        self.index().end == self.end || self.last.sequence == 0 && !self.suspects.has_damage()
    }

    /// Returns whether the index counts messages that have not reached the blocks.
    fn has_early_index(&self) -> bool {
        self.index.as_ref().is_some_and(|it| {
            it.end != self.end && it.last_sequence > self.last.sequence && it.messages > 0
        }) && !self.suspects.has_damage()
    }

    /// Visits each record that has a message, and tells whether the files mark that as removed.
    fn scan(
        &self,
        walk: Walk,
        mut visit: impl FnMut(Record, bool) -> io::Result<()>,
    ) -> io::Result<()> {
        let index = self.index();
        // A backup gets its index last. That can lack a value whose successor the blocks lack.
        let is_usable = self.has_current_index()
            || self.index.is_none()
            || self.origin == Origin::Store
            || index.last_sequence <= self.last.sequence;
        walk(&mut |path, file, length| {
            let Some(number) = number_of(path, ".blk") else {
                return Ok(());
            };
            let result = self.block(number, file, length)?.scan(true, |record, _| {
                let sequence = record.sequence;
                if !(1..=NUMBER_MAX).contains(&sequence) {
                    return Ok(());
                }
                let is_removed = self.tombstones.contains(sequence)
                    || is_usable && index.is_removed(number, sequence);
                visit(record, is_removed)
            });
            result.map(drop)
        })
    }

    fn find_replaced<'a>(
        &self,
        config: &'a StreamConfig,
        walk: Walk,
    ) -> io::Result<Option<Replaced<'a>>> {
        let is_needed = self.origin == Origin::Store && !self.has_current_index();
        let mut replaced = Replaced::new(config, self.configured_at).filter(|_| is_needed);
        if let Some(replaced) = &mut replaced {
            self.scan(walk, |record, is_removed| {
                if record.sequence > self.index().last_sequence {
                    replaced.pass(&record, is_removed);
                }
                Ok(())
            })?;
        }
        Ok(replaced)
    }

    /// Completes what the records have told about the time after the index.
    fn unindexed(&self, config: &StreamConfig, changes: Changes) -> Unindexed {
        let index = self.index();
        let found = Unindexed {
            indexed_until: index.last_time,
            ..changes.finish(self.last.sequence)
        };
        if self.has_current_index() {
            return found;
        }
        // nats-server 2.9 has an index for each block, and only its Raft log has all deletions.
        let is_2_9 = self.index.is_none() && index.last_sequence > 0;
        let unsure_until = match self.missing_block {
            _ if is_2_9 && config.replicas() == 1 => self.last.sequence,
            (block, before) if block >= index.end.number => before,
            _ => 0,
        };
        Unindexed {
            has_deletions: self.deleted_at > index.last_sequence,
            unsure_until,
            ..found
        }
    }

    /// Returns a content that knows only where the stream ends.
    fn empty_content(&self) -> Content {
        let index = self.index();
        let TimedSequence {
            sequence: last_sequence,
            time,
        } = self.last.max(TimedSequence {
            sequence: index.last_sequence,
            time: index.last_time,
        });
        Content {
            last_sequence: match self.has_current_index() {
                true => last_sequence,
                false => last_sequence.max(self.suspects.last()).min(NUMBER_MAX),
            },
            last_time: time.clamp(0, NUMBER_MAX.cast_signed()),
            written_end: self.has_early_index().then_some(self.last),
            ..Content::default()
        }
    }

    /// Reads all files again, and passes on the messages that remain. The caller must apply the
    /// limits of the stream afterwards.
    pub(super) fn copy(
        &self,
        config: &StreamConfig,
        walk: Walk,
        sink: Sink,
    ) -> io::Result<Content> {
        let index = self.index();
        let mut content = self.empty_content();
        self.add_consumers(config, &ConsumerGroups::new(), &mut content)?;
        let mut ends = HistoryEnds::new(&content.consumers);
        let consumers = content.consumers.iter_mut();
        let without_state = consumers.filter(|(name, _)| self.consumers[*name].state.is_empty());
        let mut starts = Starts::new(without_state.map(|(_, consumer)| consumer));
        let mut previous = 0;
        let mut refused = Vec::new();
        let mut copies = LastCopies::new(config);
        let mut schedules = Schedules::default();
        let mut changes = Changes::new(index.last_sequence);
        let replaced = self.find_replaced(config, walk)?;
        self.scan(walk, |record, is_removed| {
            let sequence = record.sequence;
            let is_removed = is_removed || replaced.as_ref().is_some_and(|it| it.contains(&record));
            changes.pass(&record, is_removed);
            content.last_record = LastRecord {
                sequence,
                time: record.time,
                ends_batch: nats_field(record.headers, "Batch-Commit").is_some(),
            };
            starts.pass(&record);
            copies.pass(&record, is_removed);
            if config.allow_msg_schedules {
                schedules.pass(&record, is_removed);
            }
            if is_removed {
                return Ok(());
            }
            let checked = check_message(&record)
                .and(ensure(sequence > previous, "the messages are out of order"));
            if self.tolerate(checked)?.is_none() {
                refused.push(sequence..sequence + 1);
                return Ok(());
            }
            previous = sequence;
            ends.pass(&record);
            content.copied.push(sequence..sequence + 1);
            sink(record)
        })?;
        content.next_runs = schedules.next_runs_in(&self.runs);
        starts.finish();
        ends.finish(&mut content.consumers);
        content.unindexed = self.unindexed(config, changes);
        self.add_losses(&mut content, refused);
        copies.add_positions(&self.sources, &mut content);
        if self.origin == Origin::Store {
            feeds::inherit_consumers(config, &mut content);
        }
        Ok(content)
    }

    /// Notes what the copy lacks. `wanted` has the messages that were invalid.
    fn add_losses(&self, content: &mut Content, mut wanted: Vec<Range<u64>>) {
        let index = self.index();
        if !self.has_current_index() {
            content.warnings.push(OUTDATED_INDEX.into());
        } else if index.messages > content.copied.count() {
            wanted.extend(index.ranges());
        }
        if self.suspects.has_damage() {
            content
                .warnings
                .push("damaged records were left out".into());
            wanted.extend(self.suspects.ranges(content.last_sequence));
        }
        if wanted.is_empty() {
            return;
        }
        let mut explained = index.removed();
        explained.extend(self.tombstones.runs().iter().chain(content.copied.iter()));
        explained.extend(self.suspects.erased().iter());
        let lost = unexplained(wanted, explained, content.last_sequence);
        match (lost.count(), self.origin) {
            (0, _) => {}
            (_, Origin::Store) => content.lost = lost,
            // The stream was in use, so its limits may have removed them.
            (count, Origin::Archive) => content
                .warnings
                .push(format!("{count} message(s) of its index are missing")),
        }
    }

    /// Adds the consumers. In a store, one that is damaged or refused is left out.
    pub(super) fn add_consumers(
        &self,
        stream: &StreamConfig,
        groups: &ConsumerGroups,
        content: &mut Content,
    ) -> io::Result<()> {
        for (name, meta) in &self.consumers {
            let is_absent = meta.json.is_empty() && self.origin == Origin::Archive;
            let holds_messages = self.origin == Origin::Store
                && stream.retention != Retention::Limits
                && feeds::durable_request(&meta.json).is_some();
            if is_absent || (feeds::feeds_a_copy(&meta.json) && !holds_messages) {
                continue;
            }
            if let Err(error) = self.add_consumer(name, meta, stream, groups, content) {
                ensure(
                    self.origin == Origin::Store,
                    &format!("consumer {name:?}: {error}"),
                )?;
                content
                    .warnings
                    .push(format!("consumer {name:?} {LOST_CONSUMER}: {error}"));
            }
        }
        Ok(())
    }

    fn add_consumer(
        &self,
        name: &str,
        meta: &Meta,
        stream: &StreamConfig,
        groups: &ConsumerGroups,
        content: &mut Content,
    ) -> io::Result<()> {
        // nats-server writes the checksum last, and loads a consumer without it.
        if !meta.checksum.is_empty() {
            meta.verify(&format!("{}/{name}", self.name))?;
        }
        let (config, created) = match feeds::durable_request(&meta.json) {
            Some(config) => (config, meta.parse::<serde::de::IgnoredAny>()?.1),
            None => meta.parse()?,
        };
        let state = self.tolerate(State::decode(&meta.state))?;
        if meta.checksum.is_empty() {
            content.warnings.push(format!(
                "consumer {name:?} has no checksum, and is taken as it is"
            ));
        }
        if state.is_none() {
            content.warnings.push(format!(
                "consumer {name:?} has a damaged state and starts again"
            ));
        }
        let mut state = state.unwrap_or_default();
        if let Some(group) = groups.get(name) {
            match state.with_log(group, &config) {
                Ok(logged) => state = logged,
                Err(error) => log::warn!(
                    "Import cannot use the Raft log of the consumer {name:?} of {:?}: {error}",
                    self.name
                ),
            }
        }
        content.add_consumer(
            name,
            ConsumerDefinition::new(created, config),
            &state,
            stream,
        )
    }
}
