//! Archives of backups: tar up to nats-server 2.14, and `NATSARC1` since then.
//!
//! An entry of `NATSARC1` has the fields of a message. The entries are `state.json`, each
//! `consumers/<name>`, the messages, and an empty one. We add the positions of sources to
//! `state.json`, where nats-server ignores them, because their last copies may have been removed.
//! The next runs of schedules stand there for the same reason.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use snap::write::FrameEncoder;

use crate::api::{self, ConsumerConfig, Retention, StreamConfig, StreamState, Time};
use crate::files::{ConsumerDefinition, Rollbacks};
use crate::format::{NUMBER_MAX, Record, put};
use crate::go_format::content::{
    CONSUMERS_BYTES_MAX, Content, SavedConsumer, Sink, State, check_message,
};
use crate::go_format::feeds;
use crate::go_format::input::{Input, ensure, invalid, open, signed};
use crate::go_format::s2::Decoder;
use crate::go_format::starts::HistoryEnds;
use crate::go_format::survey::{Origin, Survey};
use crate::go_format::tree::{Visitor, walk_tar};
use crate::interface::{Disk, Nanos};
use crate::services::Receipts;

const MAGIC: [u8; 8] = *b"NATSARC1";
/// The largest `max_payload`, and room for a subject.
const ENTRY_BYTES_MAX: u64 = 65 << 20;
/// Limit for the positions of all sources.
const POSITIONS_BYTES_MAX: usize = 8 << 20;

/// The needed part of `state.json`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Bounds {
    first_seq: u64,
    last_seq: u64,
    last_ts: Time,
    consumer_count: u64,
    next_runs: BTreeMap<u64, Nanos>,
    source_positions: BTreeMap<String, u64>,
    rollbacks: Rollbacks,
}

impl Bounds {
    fn into_content(self, config: &StreamConfig) -> io::Result<Content> {
        let previous = self.first_seq.saturating_sub(1);
        let last_sequence = self.last_seq;
        ensure(
            (previous..=NUMBER_MAX).contains(&last_sequence),
            "invalid sequences in state.json",
        )?;
        let positions = &self.source_positions;
        ensure(
            positions.values().all(|sequence| *sequence <= NUMBER_MAX)
                && positions.keys().map(|key| key.len() + 16).sum::<usize>() <= POSITIONS_BYTES_MAX,
            "invalid positions of sources in state.json",
        )?;
        ensure(
            self.next_runs.values().all(|time| *time >= 0),
            "invalid times of schedules in state.json",
        )?;
        let has_sources = config.origins().next().is_some();
        Ok(Content {
            has_current_sources: true,
            rollbacks: self.rollbacks,
            sources: Vec::from_iter(
                self.source_positions
                    .into_iter()
                    .filter(|(key, _)| has_sources || Receipts::is_key(key)),
            ),
            last_sequence,
            next_runs: self.next_runs,
            last_time: self.last_ts.0.min(NUMBER_MAX.cast_signed()),
            ..Content::default()
        })
    }
}

/// All of `state.json`.
#[derive(Serialize)]
struct StateEntry<'a> {
    #[serde(flatten)]
    state: &'a StreamState,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    source_positions: &'a BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    next_runs: &'a BTreeMap<u64, Nanos>,
    #[serde(skip_serializing_if = "Rollbacks::is_empty")]
    rollbacks: &'a Rollbacks,
}

#[derive(Serialize, Deserialize)]
struct ConsumerEntry<C> {
    config: C,
    state: State,
    #[serde(default, skip_serializing_if = "Range::is_empty")]
    skipped: Range<u64>,
}

/// Reads a compressed archive of either kind. More than `room` plain bytes give
/// [`io::ErrorKind::QuotaExceeded`].
pub(in crate::go_format) fn read(
    disk: &dyn Disk,
    path: &str,
    config: &StreamConfig,
    room: u64,
    sink: Sink,
) -> io::Result<Content> {
    let plain = || Decoder::new(open(disk, path), room);
    let mut input = plain();
    if input.array()? == MAGIC {
        return read_entries(&mut input, config, sink);
    }
    let walk = |visit: Visitor| walk_tar(&mut plain(), visit);
    let survey = Survey::new(&config.name, Origin::Archive, &walk)?;
    survey.config()?;
    survey.copy(config, &walk, sink)
}

fn read_entry<'a>(input: &mut impl Read, buffer: &'a mut Vec<u8>) -> io::Result<Record<'a>> {
    let [name, time, sequence, headers, payload] = input.numbers()?;
    input.load(
        name.saturating_add(headers).saturating_add(payload),
        ENTRY_BYTES_MAX,
        buffer,
    )?;
    let (subject, rest) = buffer.split_at(name as usize);
    let (headers, payload) = rest.split_at(headers as usize);
    Ok(Record {
        sequence,
        time: signed(time),
        subject,
        headers,
        payload,
        ..Record::default()
    })
}

/// Parses the configuration of a consumer. Returns `None` if a restore leaves it out.
fn restored_config(json: &[u8], stream: &StreamConfig) -> io::Result<Option<ConsumerConfig>> {
    if !feeds::feeds_a_copy(json) {
        return api::parse(json, false).map(Some).map_err(invalid);
    }
    // A work queue keeps its messages anyway. With the old consumer, a copy that is ahead of the
    // backup would confirm new messages as repetitions.
    let mut request =
        feeds::durable_request(json).filter(|_| stream.retention == Retention::Interest);
    request.iter_mut().for_each(ConsumerConfig::interrupt_copy);
    Ok(request.filter(|it| feeds::go_copy(it).is_none()))
}

fn read_entries(input: &mut impl Read, config: &StreamConfig, sink: Sink) -> io::Result<Content> {
    let mut buffer = Vec::new();
    let entry = read_entry(input, &mut buffer)?;
    ensure(entry.subject == b"state.json", "expected state.json first")?;
    let bounds: Bounds = serde_json::from_slice(entry.payload).map_err(invalid)?;
    let mut previous = bounds.first_seq.saturating_sub(1);
    let made_at = entry.time;
    let last_sequence = bounds.last_seq;
    let consumer_count = bounds.consumer_count;
    let mut content = bounds.into_content(config)?;
    let mut size = 0;
    for _ in 0..consumer_count {
        let entry = read_entry(input, &mut buffer)?;
        let name = str::from_utf8(entry.subject)
            .ok()
            .and_then(|path| path.strip_prefix("consumers/"));
        let name = name.ok_or_else(|| invalid("expected a consumer"))?;
        size += entry.length() as u64 + 1024;
        ensure(size <= CONSUMERS_BYTES_MAX, "the consumers are too large")?;
        let mut add = || {
            let saved: ConsumerEntry<&serde_json::value::RawValue> =
                serde_json::from_slice(entry.payload)?;
            let json = saved.config.get().as_bytes();
            let Some(consumer) = restored_config(json, config)? else {
                return Ok(());
            };
            let definition = ConsumerDefinition {
                is_renumbered: false,
                created: entry.time.max(0),
                config: consumer,
                skipped: saved.skipped,
            };
            content.add_consumer(name, definition, &saved.state, config)
        };
        add().map_err(|error| invalid(format!("consumer {name:?}: {error}")))?;
    }
    // nats-server gives the time of the backup in place of that of the creation.
    let undated = content
        .consumers
        .values_mut()
        .filter(|it| it.definition.created == made_at);
    undated.for_each(|it| it.position.only_last_until = 0);
    let mut ends = HistoryEnds::new(&content.consumers);
    loop {
        let record = read_entry(input, &mut buffer)?;
        if record == Record::default() {
            content.last_sequence = last_sequence.max(previous);
            ends.finish(&mut content.consumers);
            return Ok(content);
        }
        check_message(&record)?;
        ensure(record.sequence > previous, "the messages are out of order")?;
        previous = record.sequence;
        ends.pass(&record);
        sink(record)?;
    }
}

/// Writer of `NATSARC1`. It compresses with Snappy, which each reader of S2 accepts.
pub(crate) struct ArchiveWriter {
    encoder: FrameEncoder<Vec<u8>>,
    head: Vec<u8>,
    taken: usize,
}

impl ArchiveWriter {
    /// Starts an archive. As many consumers as the state counts must follow.
    pub(crate) fn new(
        state: &StreamState,
        source_positions: &BTreeMap<String, u64>,
        next_runs: &BTreeMap<u64, Nanos>,
        rollbacks: &Rollbacks,
        now: Nanos,
    ) -> Self {
        let mut writer = Self {
            encoder: FrameEncoder::new(Vec::new()),
            head: MAGIC.into(),
            taken: 0,
        };
        writer.add_json(
            "state.json",
            now,
            &StateEntry {
                state,
                source_positions,
                next_runs,
                rollbacks,
            },
        );
        writer
    }

    fn add_json(&mut self, name: &str, time: Nanos, value: &impl Serialize) {
        let payload = &serde_json::to_vec(value).expect("all keys are strings or numbers");
        self.add_message(Record {
            time,
            subject: name.as_bytes(),
            payload,
            ..Record::default()
        });
    }

    pub(crate) fn add_consumer(&mut self, name: &str, consumer: &SavedConsumer) {
        let entry = ConsumerEntry {
            config: feeds::archived(&consumer.definition.config),
            state: State::of(consumer),
            skipped: consumer.definition.skipped.clone(),
        };
        self.add_json(
            &format!("consumers/{name}"),
            consumer.definition.created,
            &entry,
        );
    }

    pub(crate) fn add_message(&mut self, record: Record) {
        let parts = [record.subject, record.headers, record.payload];
        let [name, headers, payload] = parts.map(|part| part.len() as u64);
        for number in [
            name,
            (record.time.max(0) as u64) << 1,
            record.sequence,
            headers,
            payload,
        ] {
            put(&mut self.head, number);
        }
        for part in [self.head.as_slice()].into_iter().chain(parts) {
            self.encoder
                .write_all(part)
                .expect("a vector takes everything");
        }
        self.head.clear();
    }

    /// Ends the archive.
    pub(crate) fn finish(&mut self) {
        self.add_message(Record::default());
        self.encoder.flush().expect("a vector takes everything");
    }

    /// Returns the number of compressed bytes that can be taken.
    pub(crate) fn ready_bytes(&self) -> usize {
        self.encoder.get_ref().len() - self.taken
    }

    /// Takes up to `most` compressed bytes.
    pub(crate) fn take(&mut self, most: usize) -> &[u8] {
        if self.taken >= self.ready_bytes() {
            self.encoder
                .get_mut()
                .drain(..std::mem::take(&mut self.taken));
        }
        let start = self.taken;
        self.taken += most.min(self.ready_bytes());
        &self.encoder.get_ref()[start..self.taken]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// nats-server lacks these fields, and a backup with other names would lose them in silence.
    #[test]
    fn own_fields_of_released_backups_are_read() {
        let state = r#"{"next_runs":{"1":2},"source_positions":{"O":3},"rollbacks":[[4,5]]}"#;
        let bounds: Bounds = serde_json::from_str(state).unwrap();
        assert_eq!(bounds.next_runs, [(1, 2)].into());
        assert_eq!(bounds.source_positions, [("O".to_owned(), 3)].into());
        assert_eq!(bounds.rollbacks.last_time(), Some(4));
        let consumer = r#"{"config":null,"skipped":{"start":6,"end":7},
            "state":{"deaths":{"8":{"series":9,"number":10,"termination":"why"}}}}"#;
        let consumer: ConsumerEntry<()> = serde_json::from_str(consumer).unwrap();
        assert_eq!(consumer.skipped, 6..7);
        let state = serde_json::json!(consumer.state);
        assert_eq!(state["deaths"]["8"]["termination"], "why");
    }
}
