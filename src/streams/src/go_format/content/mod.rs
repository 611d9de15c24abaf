//! What all formats tell about a stream and its consumers.

mod logged;

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

pub(super) use self::logged::ConsumerLog;
use super::input::{Input, ensure, invalid, signed};
use super::raft::GoGroup;
use super::unindexed::Unindexed;
use crate::api::source_keys::CutKeys;
use crate::api::{
    AckPolicy, ConsumerConfig, DeliverPolicy, FEEDING_CONSUMERS, PublishHeaders, SECOND,
    StreamConfig, Ttl, is_valid_name,
};
use crate::files::{ConsumerDefinition, Rollbacks};
use crate::format::{
    Death, NUMBER_MAX, Position, Record, RemovedId, Runs, TimedSequence, Unacknowledged,
};
use crate::interface::Nanos;

/// Limit for the definitions and states of all consumers in an archive.
pub(super) const CONSUMERS_BYTES_MAX: u64 = 128 << 20;

/// Receiver of messages, in the order of their sequences.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Record) -> io::Result<()>;

/// The Raft groups of the replicated consumers of a stream, by the names of the consumers.
pub(super) type ConsumerGroups<'a> = BTreeMap<&'a str, GoGroup<'a>>;

/// A stream without its configuration and messages.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) last_sequence: u64,
    pub(crate) last_time: Nanos,
    pub(super) last_record: LastRecord,
    /// The last sequence and time in the blocks, if their index was written ahead of them.
    pub(super) written_end: Option<TimedSequence>,
    pub(super) unindexed: Unindexed,
    /// Whether single messages were left out whose removal the blocks lack.
    pub(super) has_logged_removals: bool,
    /// The ids of removed messages, by their sequences.
    pub(super) removed_ids: BTreeMap<u64, RemovedId>,
    pub(crate) consumers: BTreeMap<String, SavedConsumer>,
    /// The last copied sequence of each source, if a file has it.
    pub(super) sources: Vec<(String, u64)>,
    /// Whether `sources` is as new as the messages.
    pub(super) has_current_sources: bool,
    pub(crate) rollbacks: Rollbacks,
    /// The next times of the schedules that have run or are cancelled, by their sequences.
    pub(crate) next_runs: BTreeMap<u64, Nanos>,
    /// The messages that were read from blocks.
    pub(super) copied: Runs,
    /// The messages that should exist, but are damaged or missing.
    pub(super) lost: Runs,
    /// Warnings about differences between the imported stream and the original.
    pub(crate) warnings: Vec<String>,
}

/// A consumer with its progress.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedConsumer {
    pub(crate) definition: ConsumerDefinition,
    pub(crate) position: Position,
    pub(crate) unacknowledged: BTreeMap<u64, Unacknowledged>,
    pub(crate) deaths: BTreeMap<u64, Death>,
}

/// The last message in the blocks of nats-server, even if it is removed.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct LastRecord {
    pub(super) sequence: u64,
    pub(super) time: Nanos,
    /// Whether it completes an atomic batch.
    pub(super) ends_batch: bool,
}

impl SavedConsumer {
    /// Returns whether the consumer is done with the message of a sequence, if that matches.
    pub(super) fn has_passed(&self, sequence: u64) -> bool {
        sequence <= self.position.stream_sequence && !self.unacknowledged.contains_key(&sequence)
    }

    /// Forgets the deliveries after the `last` message of the stream.
    pub(super) fn end_at(&mut self, last: u64) {
        // A consumer without deliveries can wait for its start.
        let end = match self.position.consumer_sequence {
            0 => last.max(self.definition.config.opt_start_seq.saturating_sub(1)),
            _ => last,
        };
        self.position.stream_sequence = self.position.stream_sequence.min(end);
        self.position.floor = self.position.floor.min(end);
        self.unacknowledged.retain(|sequence, _| *sequence <= last);
        self.position.only_last_until = self.position.only_last_until.min(last);
    }
}

/// Completes and checks the configuration of a consumer, without the limits for new ones. Returns a
/// warning if its clients must change.
fn check_stored(
    name: &str,
    config: &mut ConsumerConfig,
    stream: &StreamConfig,
) -> io::Result<Option<String>> {
    config.name = name.into();
    // nats-server 2.9 accepts negative times.
    config.ack_wait = config.ack_wait.max(0);
    config.backoff.retain(|it| *it >= 0);
    // No client can join such a group, but the consumer still holds its messages.
    let is_invisible = |it: char| it == ' ' || it.is_ascii_control();
    let group = config.deliver_group.replace(is_invisible, "_");
    let warning = (group != config.deliver_group)
        .then(|| format!("consumer {name:?} gets the deliver_group {group:?}"));
    config.deliver_group = group;
    // Go also reads "-0" as a number.
    if config.sample_percent().is_none() {
        config.sample_freq.clear();
    }
    config.num_replicas = config.num_replicas.min(stream.num_replicas.max(1));
    let stream = StreamConfig {
        subjects: stream.subjects.clone(),
        retention: stream.retention,
        num_replicas: stream.num_replicas,
        ..StreamConfig::default()
    };
    config
        .check(false, &Default::default(), &Default::default(), &stream)
        .map_err(invalid)?;
    Ok(warning)
}

/// Checks that a message can be stored, and that its subject is safe in a protocol line.
pub(super) fn check_message(record: &Record) -> io::Result<()> {
    // An empty token is allowed, because a wildcard of a stream matches it.
    let has_blank = record.subject.iter().any(|byte| b" \t\r\n".contains(byte));
    let largest = record.sequence.max(record.time.cast_unsigned());
    ensure(
        !record.subject.is_empty() && !has_blank,
        "a message has an invalid subject",
    )?;
    ensure(
        largest <= NUMBER_MAX && record.fits(),
        "a message has an invalid sequence, time or size",
    )
}

/// Returns whether the lifetime of a message has ended before a `time`.
pub(super) fn has_expired(record: &Record, config: &StreamConfig, time: Nanos) -> bool {
    let headers = if config.allow_msg_ttl {
        record.headers
    } else {
        b""
    };
    let lifetime = match Ttl::parse(PublishHeaders::parse(headers).ttl) {
        Ok(Ttl::After(lifetime)) if config.max_age > 0 => lifetime.min(config.max_age),
        Ok(Ttl::After(lifetime)) => lifetime,
        Ok(Ttl::Unset) => config.max_age,
        _ => 0,
    };
    (1..time.saturating_sub(record.time)).contains(&lifetime)
}

/// Progress of a consumer in the form of nats-server.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    delivered: Sequences,
    ack_floor: Sequences,
    pending: BTreeMap<u64, Pending>,
    /// Number of deliveries after the first one. It stays when `max_deliver` is reached.
    redelivered: BTreeMap<u64, u64>,
    /// The pending messages that are dead. nats-server does not have this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    deaths: BTreeMap<u64, Death>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Sequences {
    consumer_seq: u64,
    stream_seq: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pending {
    sequence: u64,
    timestamp: Nanos,
}

impl State {
    /// Returns the state of a new consumer that starts behind a sequence.
    pub(super) fn behind(sequence: u64) -> Self {
        let mut state = Self::default();
        state.delivered.stream_seq = sequence;
        state.ack_floor.stream_seq = sequence;
        state
    }

    /// Decodes a file `o.dat`. It is empty until the consumer has a position.
    pub(super) fn decode(mut file: &[u8]) -> io::Result<Self> {
        let mut state = Self::default();
        if file.is_empty() {
            return Ok(state);
        }
        ensure(file.array()? == [22, 2], "unknown version")?;
        for place in [&mut state.ack_floor, &mut state.delivered] {
            [place.consumer_seq, place.stream_seq] = file.numbers()?;
        }
        let floor = &state.ack_floor;
        let count = file.unsigned()?;
        let base = if count > 0 {
            signed(file.unsigned()?)
        } else {
            0
        };
        for _ in 0..count {
            let [stream, consumer, age] = file.numbers()?;
            let pending = Pending {
                sequence: consumer.wrapping_add(floor.consumer_seq),
                timestamp: base.saturating_sub(signed(age)).saturating_mul(SECOND),
            };
            state
                .pending
                .insert(stream.wrapping_add(floor.stream_seq), pending);
        }
        for _ in 0..file.unsigned()? {
            let [stream, count] = file.numbers()?;
            state
                .redelivered
                .insert(stream.wrapping_add(floor.stream_seq), count);
        }
        Ok(state)
    }

    /// Converts the progress of one of our consumers.
    pub(super) fn of(consumer: &SavedConsumer) -> Self {
        let end = || Sequences {
            consumer_seq: consumer.position.consumer_sequence,
            stream_seq: consumer.position.stream_sequence,
        };
        let mut state = Self {
            delivered: end(),
            ack_floor: end(),
            deaths: consumer.deaths.clone(),
            ..Self::default()
        };
        for (&stream, open) in consumer.unacknowledged.iter().rev() {
            let sequence = open.consumer_sequence;
            if sequence > 0 {
                let timestamp = open
                    .due
                    .saturating_sub(consumer.definition.config.wait(open.deliveries))
                    .max(0);
                state.pending.insert(
                    stream,
                    Pending {
                        sequence,
                        timestamp,
                    },
                );
                state.ack_floor = Sequences {
                    consumer_seq: sequence - 1,
                    stream_seq: stream - 1,
                };
            }
            let repeats = open.deliveries.saturating_sub((sequence > 0).into());
            state
                .redelivered
                .extend((repeats > 0).then_some((stream, repeats)));
        }
        state
    }

    /// Returns the open deliveries up to the stream sequence `end`.
    fn unacknowledged(&self, config: &ConsumerConfig, end: u64) -> BTreeMap<u64, Unacknowledged> {
        let repeats = |stream| {
            self.redelivered
                .get(stream)
                .map_or(0, |&count| count.min(1 << 30))
        };
        let exhausted = self.redelivered.keys().filter(|_| config.max_deliver > 0);
        let exhausted = exhausted.map(|stream| {
            (
                *stream,
                Unacknowledged {
                    deliveries: repeats(stream).max(1),
                    ..Unacknowledged::default()
                },
            )
        });
        let mut all: BTreeMap<_, _> = exhausted.collect();
        for (stream, pending) in &self.pending {
            let deliveries = repeats(stream) + 1;
            let consumer_sequence = pending.sequence.min(self.delivered.consumer_seq).max(1);
            let due = pending
                .timestamp
                .max(0)
                .saturating_add(config.wait(deliveries));
            all.insert(
                *stream,
                Unacknowledged {
                    deliveries,
                    consumer_sequence,
                    due,
                },
            );
        }
        all.retain(|stream, _| (1..=end).contains(stream) && config.ack_policy != AckPolicy::None);
        all
    }
}

impl Content {
    /// Corrects the positions that the messages tell. The last copies of a source may have been
    /// removed, or it may have gone back.
    pub(crate) fn correct_positions(&self, keys: &CutKeys, positions: &mut BTreeMap<String, u64>) {
        keys.complete(positions);
        for (key, sequence) in &self.sources {
            let known = positions.entry(key.clone()).or_default();
            if self.has_current_sources || sequence > known {
                *known = *sequence;
            }
        }
    }

    /// Returns the consumers that count against a limit.
    pub(super) fn limited_consumers(&self) -> impl Iterator<Item = &ConsumerConfig> {
        let all = || self.consumers.values().map(|it| &it.definition.config);
        let feeding = all().filter(|it| it.sourcing).skip(FEEDING_CONSUMERS);
        all().filter(|it| !it.sourcing).chain(feeding)
    }

    /// Checks and adds a consumer. The last sequence must be known, because no consumer may be
    /// ahead of it. Limits for new consumers do not apply.
    pub(super) fn add_consumer(
        &mut self,
        name: &str,
        mut definition: ConsumerDefinition,
        state: &State,
        stream: &StreamConfig,
    ) -> io::Result<()> {
        ensure(
            is_valid_name(name) && !self.consumers.contains_key(name),
            "the name is invalid or used twice",
        )?;
        ensure(
            state.delivered.consumer_seq <= NUMBER_MAX,
            "the position is invalid",
        )?;
        let is_valid = |number: u64| (1..=NUMBER_MAX).contains(&number);
        ensure(
            state
                .deaths
                .iter()
                .all(|(sequence, it)| is_valid(*sequence) && is_valid(it.number)),
            "a dead message has an invalid number",
        )?;
        let config = &mut definition.config;
        self.warnings.extend(check_stored(name, config, stream)?);
        let delivered = state.delivered.stream_seq.min(self.last_sequence);
        let unacknowledged = state.unacknowledged(config, delivered);
        let before_start = config.opt_start_seq.saturating_sub(1).min(NUMBER_MAX);
        // nats-server 2.9 moves a start back to the end of the stream.
        let stream_sequence = match state.delivered.stream_seq {
            0 => before_start,
            passed => delivered.max(passed.min(before_start)),
        };
        let oldest = unacknowledged
            .iter()
            .find(|(_, open)| open.consumer_sequence > 0);
        let wants_last = config.deliver_policy == DeliverPolicy::LastPerSubject
            && state.delivered.consumer_seq == 0;
        let position = Position {
            consumer_sequence: state.delivered.consumer_seq,
            stream_sequence,
            floor: state
                .ack_floor
                .stream_seq
                .min(oldest.map_or(stream_sequence, |(oldest, _)| oldest - 1)),
            only_last_until: if wants_last { self.last_sequence } else { 0 },
        };
        self.consumers.insert(
            name.into(),
            SavedConsumer {
                definition,
                position,
                unacknowledged,
                deaths: state.deaths.clone(),
            },
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_of_2_9_keeps_a_position_before_its_start() {
        let json =
            r#"{"deliver_policy": "by_start_sequence", "opt_start_seq": 100, "ack_wait": -1}"#;
        for (passed, expected) in [(0, 99), (99, 99), (2, 2), (500, 99)] {
            let mut content = Content {
                last_sequence: 5,
                ..Content::default()
            };
            let definition = ConsumerDefinition::new(0, serde_json::from_str(json).unwrap());
            let mut state = State::default();
            state.delivered.stream_seq = passed;
            content
                .add_consumer("C", definition, &state, &StreamConfig::default())
                .unwrap();
            assert_eq!(content.consumers["C"].position.stream_sequence, expected);
        }
    }
}
