//! Mirrors and sources.
//!
//! A *feed* copies one other stream, its *origin*. It is a client of that stream: it creates a push
//! consumer through the API, also in another account. At any gap it creates a new one that starts
//! behind the last copy, so each message is copied exactly once.
//!
//! The consumer has `sourcing` and keeps its name, so the origin replaces the previous one. The feed
//! confirms its committed copies on the subject for flow control, which needs no further import.

use std::collections::BTreeMap;

use serde_json::json;
use sha2::{Digest, Sha256};

use super::{Failure, Stream};
use crate::api::PublishHeaders;
use crate::api::{
    ApiError, ConsumerConfig, ConsumerInfo, DeliverPolicy, MILLISECOND, SECOND, Source, SourceInfo,
    StreamConfig, SubjectTransform,
};
use crate::commit::Gate;
use crate::format::{Batch, Flags, Record, SEQUENCE_MAX};
use crate::interface::Nanos;
use crate::links::protocol::{self, Headers, Message};
use crate::links::{Address, Purpose};
use crate::runtime::NEVER;
use crate::store::Fault;

/// Time without a message or heartbeat after which the consumer counts as gone.
const SILENCE_MAX: Nanos = 3 * SECOND;

/// Delay before the first new attempt. It doubles up to [`SILENCE_MAX`].
const RETRY_DELAY_MIN: Nanos = 100 * MILLISECOND;

/// Most consumers that one run of the timers creates.
const STARTS_MAX: usize = 256;

#[derive(Default)]
struct SourceReader {
    source: Source,
    is_mirror: bool,
    /// The origin with the filters and destinations, as the header `Nats-Stream-Source` has them.
    key: String,
    transforms: Vec<SubjectTransform>,
    /// Sequence in the origin of the last message that has been copied.
    position: u64,
    /// The position that the current consumer has been told.
    confirmed: u64,
    /// A time at which the origin that `position` belongs to existed, or 0 if that is unknown.
    origin_seen: Nanos,
    /// Name of the consumer, or an empty string before the first attempt.
    consumer: String,
    /// Id of the subscriptions for the current consumer.
    attempt: Option<u64>,
    consumer_sequence: u64,
    /// When a new consumer is created.
    due: Nanos,
    retry_delay: Nanos,
    heard_at: Option<Nanos>,
    lag: u64,
    error: Option<ApiError>,
}

/// Returns the key of a source. It equals that of nats-server, so an imported stream goes on.
fn key(source: &Source) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut key = source.name.clone();
    if let Some(external) = &source.external {
        key.push(':');
        key.extend(
            Sha256::digest(&external.api)[..8]
                .iter()
                .map(|byte| char::from(DIGITS[usize::from(byte % 62)])),
        );
    }
    format!(
        "{key} {}",
        source.identity().splitn(3, ' ').last().unwrap_or_default()
    )
}

/// Returns the key under which the journal has the start of a removed source.
fn start_key(key: &str) -> String {
    format!("{key} start")
}

/// Returns a number that tells the starts of a source apart. It is 0 if there is none.
fn start_number(source: &Source) -> u64 {
    let time = source
        .opt_start_time
        .map_or(0, |time| time.0.unsigned_abs());
    source.opt_start_seq.max(time) % SEQUENCE_MAX
}

impl SourceReader {
    fn addresses(id: u64, gate: &Gate) -> [Address; 2] {
        [Purpose::Source, Purpose::SourceAnswer].map(|purpose| Address {
            purpose,
            task: gate.runtime().task(),
            id,
        })
    }

    /// Leaves the consumer, which the origin then deletes as inactive.
    fn stop(&mut self, gate: &Gate) {
        for address in self
            .attempt
            .take()
            .into_iter()
            .flat_map(|id| Self::addresses(id, gate))
        {
            gate.links().unsubscribe(gate.control(), address);
        }
        self.due = 0;
    }

    fn retry(&mut self, error: Option<ApiError>, gate: &Gate) {
        self.stop(gate);
        self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, SILENCE_MAX);
        (self.due, self.error) = (gate.now() + self.retry_delay, error);
    }

    /// Returns the key under which the journal has `origin_seen`.
    fn created_key(&self) -> String {
        format!("{} created", self.key)
    }

    /// Tells the origin the position as soon as the copies up to it are committed.
    fn confirm(&mut self, gate: &mut Gate) {
        self.confirmed = self.position;
        let subject = format!("$JS.FC.{}.{}.copied", self.source.name, self.consumer);
        Message {
            subject: subject.as_bytes(),
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .number("Last-Stream", self.position)
                .end(),
            ..Message::default()
        }
        .publish(gate.events());
    }

    fn start(&mut self, gate: &mut Gate) {
        self.stop(gate);
        if self.consumer.is_empty() {
            self.consumer = gate.runtime().random_name(12);
        }
        self.confirmed = self.position;
        let (source, id, name) = (
            &self.source,
            gate.runtime().next_id(),
            gate.runtime().random_name(12),
        );
        let external = source.external.clone().unwrap_or_default();
        let api = if external.api.is_empty() {
            "$JS.API"
        } else {
            &external.api
        };
        let prefix = if external.deliver.is_empty() {
            "$JS"
        } else {
            &external.deliver
        };
        let mut config = ConsumerConfig {
            deliver_subject: format!("{prefix}.{}.{name}", if self.is_mirror { "M" } else { "S" }),
            name: self.consumer.clone(),
            max_deliver: 1,
            flow_control: true,
            idle_heartbeat: SECOND,
            direct: true,
            sourcing: true,
            ..ConsumerConfig::default()
        };
        self.set_start(&mut config);
        if self.position > 0 && self.origin_seen > 0 {
            config.set_origin_seen(self.origin_seen, self.is_mirror);
        }
        // An export can restrict the filter, because it is a part of the subject.
        let mut subject = format!("{api}.CONSUMER.CREATE.{}", source.name);
        match source.filters()[..] {
            [filter] => {
                (subject, config.filter_subject) = (
                    format!("{subject}.{}.{filter}", self.consumer),
                    filter.into(),
                )
            }
            ref filters => {
                config.filter_subjects = filters.iter().map(|filter| (*filter).into()).collect()
            }
        }
        let reply = format!("$JSC.R.{name}");
        for (subject, address) in [&config.deliver_subject, &reply]
            .into_iter()
            .zip(Self::addresses(id, gate))
        {
            gate.links().subscribe(gate.control(), subject, "", address);
        }
        let body = json!({ "stream_name": source.name, "config": config }).to_string();
        Message {
            subject: subject.as_bytes(),
            reply: reply.as_bytes(),
            headers: b"",
            payload: body.as_bytes(),
        }
        .publish(gate.events());
        (self.attempt, self.consumer_sequence, self.due) = (Some(id), 0, gate.now() + SILENCE_MAX);
    }

    /// Lets a new consumer begin after the last copied message, or at the configured start.
    fn set_start(&self, config: &mut ConsumerConfig) {
        let source = &self.source;
        match (self.position, source.opt_start_seq) {
            (0, 0) if source.opt_start_time.is_none() => {}
            (0, 0) => {
                (config.deliver_policy, config.opt_start_time) =
                    (DeliverPolicy::ByStartTime, source.opt_start_time)
            }
            (last, first) => {
                (config.deliver_policy, config.opt_start_seq) =
                    (DeliverPolicy::ByStartSequence, first.max(last + 1))
            }
        }
    }

    /// Handles a message of the consumer. Returns the sequence and time of one that must be copied.
    fn receive(&mut self, message: Message, gate: &mut Gate) -> Option<(u64, Nanos)> {
        (self.heard_at, self.due) = (Some(gate.now()), gate.now() + SILENCE_MAX);
        self.error
            .take_if(|error| *error == ApiError::ORIGIN_SILENT);
        if let Some([_, sequence, consumer_sequence, time, pending]) =
            protocol::delivery_numbers(message.reply)
        {
            self.lag = pending;
            if consumer_sequence == self.consumer_sequence + 1
                && (self.position + 1..SEQUENCE_MAX).contains(&sequence)
            {
                self.consumer_sequence = consumer_sequence;
                return Some((sequence, time.cast_signed()));
            }
        } else if protocol::nats_field(message.headers, "Last-Consumer")
            .is_none_or(|last| protocol::number(last) == Some(self.consumer_sequence))
        {
            // The answer waits for the commit, so flow control follows the pace of the disk.
            let subject =
                protocol::nats_field(message.headers, "Consumer-Stalled").unwrap_or(message.reply);
            if subject.starts_with(b"$JS.FC.") && crate::api::is_valid_literal(subject) {
                protocol::publish(gate.events(), subject, b"");
            }
            // A busy origin may have refused the last confirmation.
            if self.consumer_sequence > 0 {
                self.confirmed = 0;
            }
            return None;
        }
        self.retry(None, gate);
        None
    }

    /// Returns the headers of a copy.
    fn headers<'a>(&self, message: Message, sequence: u64, buffer: &'a mut Vec<u8>) -> &'a [u8] {
        if self.is_mirror {
            return Headers::copy(buffer, message.headers, &["Nats-Expected-"]).end();
        }
        let ((origin, rules), mut digits) = (
            self.key.split_once(' ').unwrap_or_default(),
            itoa::Buffer::new(),
        );
        let words = [
            origin.as_bytes(),
            b" ",
            digits.format(sequence).as_bytes(),
            b" ",
            rules.as_bytes(),
            b" ",
            message.subject,
        ];
        let headers = Headers::copy(
            buffer,
            message.headers,
            &["Nats-Expected-", "Nats-Stream-Source:"],
        );
        headers
            .with("Stream-Source", |out| {
                words.iter().for_each(|word| out.extend_from_slice(word))
            })
            .end()
    }
}

/// The feeds of a stream.
#[derive(Default)]
pub(super) struct Sources {
    feeds: Vec<SourceReader>,
    /// Positions of sources that are no longer configured. One that returns goes on from there,
    /// unless it has a new start.
    former: BTreeMap<String, u64>,
}

impl Sources {
    /// Starts and stops feeds so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig, gate: &mut Gate) {
        let mut old =
            BTreeMap::from_iter(self.feeds.drain(..).map(|feed| (feed.key.clone(), feed)));
        for source in config.origins() {
            let key = key(source);
            let feed = old.remove(&key).unwrap_or_else(|| {
                let former_start = self.former.remove(&start_key(&key)).unwrap_or(0);
                let goes_on = [0, former_start].contains(&start_number(source));
                SourceReader {
                    position: self.former.remove(&key).filter(|_| goes_on).unwrap_or(0),
                    key,
                    ..SourceReader::default()
                }
            });
            let transforms = source
                .subject_transforms
                .iter()
                .filter_map(|rule| rule.compile().ok())
                .collect();
            self.feeds.push(SourceReader {
                source: source.clone(),
                is_mirror: config.mirror.is_some(),
                transforms,
                ..feed
            });
        }
        for (key, mut feed) in old {
            /// Most sources whose positions are kept after their removal.
            const FORMER_MAX: usize = 64;
            feed.stop(gate);
            while self.former.len() >= 2 * FORMER_MAX {
                self.former.pop_first();
            }
            self.former
                .insert(start_key(&key), start_number(&feed.source));
            self.former.insert(key, feed.position);
        }
    }

    /// Leaves all consumers. The next run of the timers creates new ones.
    pub(super) fn stop(&mut self, gate: &mut Gate) {
        self.feeds.iter_mut().for_each(|feed| feed.stop(gate));
    }

    /// Goes back to the positions in the journal.
    pub(super) fn resume(&mut self, positions: &BTreeMap<String, u64>, gate: &mut Gate) {
        self.stop(gate);
        self.former.clone_from(positions);
        for feed in &mut self.feeds {
            feed.origin_seen = self
                .former
                .remove(&feed.created_key())
                .map_or(0, u64::cast_signed);
        }
        for feed in &mut self.feeds {
            // The copies of nats-server 2.9 name only their origin.
            let origin = feed.key.split(' ').next().unwrap_or_default();
            let position = self.former.remove(&feed.key);
            feed.position = position.or_else(|| self.former.remove(origin)).unwrap_or(0);
        }
    }

    /// Notes a copy that recovery has found after the mark.
    pub(super) fn advance(&mut self, key: &str, sequence: u64) {
        match self.feeds.iter_mut().find(|feed| feed.key == key) {
            Some(feed) => feed.position = sequence,
            None => drop(self.former.insert(key.to_owned(), sequence)),
        }
    }

    pub(super) fn write(&self, batch: &mut Batch) {
        let positions = self.feeds.iter().map(|feed| (&feed.key, &feed.position));
        positions
            .chain(&self.former)
            .for_each(|(key, position)| batch.source(key, *position));
        for feed in &self.feeds {
            batch.source(&feed.created_key(), feed.origin_seen as u64);
        }
    }

    pub(super) fn next_timer(&self) -> Nanos {
        self.feeds
            .iter()
            .map(|feed| feed.due)
            .min()
            .unwrap_or(NEVER)
    }

    /// Confirms the copies, and creates the consumers that are due. `last` and `last_time` belong
    /// to the own stream.
    pub(super) fn run_timers(&mut self, last: u64, last_time: Nanos, gate: &mut Gate) {
        let mut starts = 0;
        for feed in &mut self.feeds {
            if feed.confirmed < feed.position && !feed.consumer.is_empty() {
                feed.confirm(gate);
            }
            if feed.due > gate.now() || starts == STARTS_MAX {
                continue;
            } else if feed.attempt.is_some() {
                feed.error = Some(ApiError::ORIGIN_SILENT);
            }
            if feed.is_mirror {
                feed.position = last;
            }
            if feed.position > 0 && (feed.is_mirror || feed.origin_seen == 0) {
                feed.origin_seen = feed.origin_seen.max(last_time);
            }
            feed.start(gate);
            starts += 1;
        }
    }

    pub(super) fn infos(&self, now: Nanos) -> Vec<SourceInfo> {
        Vec::from_iter(self.feeds.iter().map(|feed| {
            let Source {
                name,
                external,
                filter_subject,
                subject_transforms,
                ..
            } = feed.source.clone();
            let active = feed.heard_at.map_or(-1, |time| (now - time).max(1));
            SourceInfo {
                name,
                lag: feed.lag,
                active,
                external,
                error: feed.error.clone(),
                filter_subject,
                subject_transforms,
            }
        }))
    }
}

impl Stream {
    /// Handles the answer to the creation of the consumer of a feed.
    pub(super) async fn handle_feed_answer(&mut self, id: u64, message: Message<'_>) {
        self.runtime.pace(1000 + self.feeds.feeds.len()).await;
        let mut feeds = self.feeds.feeds.iter_mut();
        let Some(feed) = feeds.find(|feed| feed.attempt == Some(id)) else {
            return;
        };
        let mut answer =
            serde_json::from_slice::<serde_json::Map<_, _>>(message.payload).unwrap_or_default();
        if answer.contains_key("config") {
            feed.heard_at = Some(self.runtime.now());
            feed.error
                .take_if(|error| *error != ApiError::ORIGIN_SILENT);
            let info: ConsumerInfo = serde_json::from_value(answer.into()).unwrap_or_default();
            let passed = info.delivered.stream_seq.min(SEQUENCE_MAX / 2);
            if feed.position > 0 {
                feed.origin_seen = feed.origin_seen.max(info.created.0);
            } else if feed.is_mirror && passed > 0 && !self.config.sealed {
                // A new mirror has the last sequence of its origin even if that has no messages.
                feed.origin_seen = info.created.0;
                if self.check_changeable().is_ok() {
                    self.store.skip_to(passed, 0);
                    self.demand_journal();
                }
            }
            return;
        }
        let error = answer
            .remove("error")
            .and_then(|error| serde_json::from_value(error).ok())
            .unwrap_or(ApiError::source_setup_failed(
                "the API of the origin does not answer",
            ));
        if error == ApiError::ORIGIN_CREATED_ANEW && !feed.is_mirror {
            feed.stop(&self.gate);
            feed.position = 0;
            feed.origin_seen = 0;
            feed.consumer.clear();
            // The next request waits until the journal has the new position.
            self.demand_journal();
        } else {
            feed.retry(Some(error), &self.gate);
        }
    }

    /// Handles a message from the consumer of a feed.
    pub(super) async fn copy(&mut self, id: u64, message: Message<'_>) -> Result<(), Fault> {
        self.runtime.pace(self.feeds.feeds.len()).await;
        let Some(place) = self
            .feeds
            .feeds
            .iter()
            .position(|feed| feed.attempt == Some(id))
        else {
            return Ok(());
        };
        let Some((sequence, time)) = self.feeds.feeds[place].receive(message, &mut self.gate)
        else {
            return Ok(());
        };
        let (mut renamed, mut subject, mut headers) = (
            Vec::new(),
            Vec::new(),
            std::mem::take(&mut self.header_buffer),
        );
        let feed = &self.feeds.feeds[place];
        self.runtime
            .pace(feed.transforms.len() * (2 + message.subject.len() / 8))
            .await;
        let is_renamed = feed
            .transforms
            .iter()
            .any(|transform| transform.apply(message.subject, self.runtime.random(), &mut renamed));
        let subject = self.transformed(
            if is_renamed {
                &renamed
            } else {
                message.subject
            },
            &mut subject,
        );
        let record = self.next_record(
            subject,
            feed.headers(message, sequence, &mut headers),
            message.payload,
        );
        let result = self
            .store_copy(if feed.is_mirror {
                Record {
                    sequence,
                    time,
                    ..record
                }
            } else {
                record
            })
            .await;
        self.header_buffer = headers;
        let feed = &mut self.feeds.feeds[place];
        if let Err((error, result)) = result.map_err(Failure::split) {
            feed.lag += 1;
            feed.retry(Some(error), &self.gate);
            return result;
        }
        (feed.position, feed.retry_delay) = (sequence, 0);
        let is_first = feed.origin_seen == 0 && !feed.is_mirror;
        feed.origin_seen = feed.origin_seen.max(time);
        if is_first {
            self.demand_journal();
        }
        Ok(())
    }

    async fn store_copy(&mut self, mut record: Record<'_>) -> Result<(), Failure> {
        self.check_accepting()?;
        if record.sequence <= self.store.last() {
            // A purge has moved the mirror beyond this message.
            return Ok(());
        }
        self.check_size(&record)?;
        let fields = PublishHeaders::parse(record.headers);
        if self.config.mirror.is_none()
            && !fields.id.is_empty()
            && self.ids.find(fields.id).is_some()
        {
            // Only the journal can tell that the feed has passed this message.
            self.demand_journal();
            return Ok(());
        }
        record.flags = fields.flags(&self.config) | Flags::COPIED;
        self.check_limits(&record).await?;
        Ok(self.append(record).await?)
    }
}
