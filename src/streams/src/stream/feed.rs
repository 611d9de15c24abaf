//! Mirrors and sources.
//!
//! A *feed* copies one other stream, its *origin*. It is a client of that stream: it creates a push
//! consumer through the API, also in another account. At any gap it creates a new one that starts
//! behind the last copy, so each message is copied exactly once.

use std::collections::BTreeMap;

use serde_json::json;
use sha2::{Digest, Sha256};

use super::{Failure, Stream};
use crate::api::{
    AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, MILLISECOND, Retention, SECOND, Source,
    SourceInfo, StreamConfig, SubjectTransform,
};
use crate::directives::Directives;
use crate::format::{Batch, Flags, Record, SEQUENCE_MAX};
use crate::gate::Gate;
use crate::interface::Nanos;
use crate::links::{Purpose, Route};
use crate::runtime::NEVER;
use crate::store::Fault;
use crate::wire::{self, Headers, Message};

/// Time without a message or heartbeat after which the consumer counts as gone.
const SILENCE_MAX: Nanos = 3 * SECOND;

/// Delay before the first new attempt. It doubles up to [`SILENCE_MAX`].
const RETRY_DELAY_MIN: Nanos = 100 * MILLISECOND;

#[derive(Default)]
struct Feed {
    source: Source,
    is_mirror: bool,
    /// The origin with the filters and destinations, as the header `Nats-Stream-Source` has them.
    key: String,
    transforms: Vec<SubjectTransform>,
    /// Sequence in the origin of the last message that has been copied.
    position: u64,
    /// Creation time of the origin that `position` belongs to, or 0 if that is unknown.
    origin_created: u64,
    /// Id of the subscriptions for the current consumer.
    attempt: Option<u64>,
    consumer_sequence: u64,
    /// Whether the origin keeps each message until its copy is committed.
    is_acknowledging: bool,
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

impl Feed {
    fn routes(id: u64, gate: &Gate) -> [Route; 2] {
        [Purpose::Feed, Purpose::FeedAnswer].map(|purpose| Route {
            purpose,
            task: gate.runtime().task(),
            id,
        })
    }

    /// Leaves the consumer, which the origin then deletes as inactive.
    fn stop(&mut self, gate: &Gate) {
        for route in self
            .attempt
            .take()
            .into_iter()
            .flat_map(|id| Self::routes(id, gate))
        {
            gate.links().unsubscribe(gate.control(), route);
        }
        self.due = 0;
    }

    fn retry(&mut self, error: Option<ApiError>, gate: &Gate) {
        self.stop(gate);
        self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, SILENCE_MAX);
        (self.due, self.error) = (gate.now() + self.retry_delay, error);
    }

    /// Returns the key under which the journal has `origin_created`.
    fn created_key(&self) -> String {
        format!("{} created", self.key)
    }

    /// Starts a source from the beginning if its origin in the same account has been created anew.
    /// Returns whether the journal must learn of the origin.
    fn follow_origin(&mut self, gate: &Gate) -> bool {
        let streams = gate.account().streams();
        let origin = streams
            .get(&self.source.name)
            .filter(|_| self.source.external.is_none());
        let Some(summary) = origin
            .map(|listed| listed.summary.borrow())
            .filter(|summary| summary.created > 0 && !summary.is_offline)
        else {
            return false;
        };
        let before = std::mem::replace(&mut self.origin_created, summary.created as u64);
        // An origin that is restored from a backup has older messages, and keeps their sequences.
        let is_restored = (1..summary.created).contains(&summary.state.first_ts.0);
        if before != 0 && before != self.origin_created && !is_restored {
            self.position = 0;
        }
        before != self.origin_created
    }

    fn start(&mut self, gate: &mut Gate) {
        self.stop(gate);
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
        let origin = gate
            .account()
            .streams()
            .get(&source.name)
            .map(|listed| listed.config.clone())
            .filter(|_| source.external.is_none());
        self.is_acknowledging = origin
            .as_ref()
            .is_some_and(|origin| origin.retention != Retention::Limits);
        let mut config = ConsumerConfig {
            deliver_subject: format!("{prefix}.{}.{name}", if self.is_mirror { "M" } else { "S" }),
            ack_policy: if self.is_acknowledging {
                AckPolicy::Explicit
            } else {
                AckPolicy::None
            },
            max_deliver: 1,
            flow_control: true,
            idle_heartbeat: SECOND,
            direct: true,
            ..ConsumerConfig::default()
        };
        self.set_start(&mut config);
        // An export can restrict the filter, because it is a part of the subject.
        let mut subject = format!("{api}.CONSUMER.CREATE.{}", source.name);
        match source.filters()[..] {
            [filter] => {
                (subject, config.filter_subject) =
                    (format!("{subject}.{name}.{filter}"), filter.into())
            }
            ref filters => {
                config.filter_subjects = filters.iter().map(|filter| (*filter).into()).collect()
            }
        }
        let reply = format!("$JSC.R.{name}");
        for (subject, route) in [&config.deliver_subject, &reply]
            .into_iter()
            .zip(Self::routes(id, gate))
        {
            gate.links().subscribe(gate.control(), subject, "", route);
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
        if let Some([_, sequence, consumer_sequence, time, pending]) =
            wire::delivery_numbers(message.reply)
        {
            self.lag = pending;
            if consumer_sequence == self.consumer_sequence + 1
                && (self.position + 1..SEQUENCE_MAX).contains(&sequence)
            {
                self.consumer_sequence = consumer_sequence;
                return Some((sequence, time.cast_signed()));
            }
        } else if wire::nats_field(message.headers, "Last-Consumer")
            .is_none_or(|last| wire::number(last) == Some(self.consumer_sequence))
        {
            // The answer waits for the commit, so flow control follows the pace of the disk.
            let subject =
                wire::nats_field(message.headers, "Consumer-Stalled").unwrap_or(message.reply);
            if subject.starts_with(b"$JS.FC.") && crate::api::is_valid_literal(subject) {
                wire::publish(gate.events(), subject, b"");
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
pub(super) struct Feeds {
    feeds: Vec<Feed>,
    /// Positions of sources that are no longer configured. One that returns goes on from there.
    former: BTreeMap<String, u64>,
}

impl Feeds {
    /// Starts and stops feeds so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig, gate: &mut Gate) {
        let mut old =
            BTreeMap::from_iter(self.feeds.drain(..).map(|feed| (feed.key.clone(), feed)));
        for source in config.origins() {
            let key = key(source);
            let feed = old.remove(&key).unwrap_or_else(|| Feed {
                position: self.former.remove(&key).unwrap_or(0),
                key,
                ..Feed::default()
            });
            let transforms = source
                .subject_transforms
                .iter()
                .filter_map(|rule| rule.compile().ok())
                .collect();
            self.feeds.push(Feed {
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
            if self.former.len() >= FORMER_MAX {
                self.former.pop_first();
            }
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
            feed.origin_created = self.former.remove(&feed.created_key()).unwrap_or(0);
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
        for feed in self.feeds.iter().filter(|feed| !feed.is_mirror) {
            batch.source(&feed.created_key(), feed.origin_created);
        }
    }

    pub(super) fn next_timer(&self) -> Nanos {
        self.feeds
            .iter()
            .map(|feed| feed.due)
            .min()
            .unwrap_or(NEVER)
    }

    /// Creates the consumers that are due. `last` is the last sequence of the own stream.
    /// Returns whether the requests must wait for the journal.
    pub(super) fn run_timers(&mut self, last: u64, gate: &mut Gate) -> bool {
        let (now, mut has_new_origin) = (gate.now(), false);
        for feed in self.feeds.iter_mut().filter(|feed| feed.due <= now) {
            if feed.is_mirror {
                feed.position = last;
            } else {
                has_new_origin |= feed.follow_origin(gate);
            }
            feed.start(gate);
        }
        has_new_origin
    }

    /// Handles the answer to the creation of a consumer.
    pub(super) fn handle_answer(&mut self, id: u64, message: Message, gate: &mut Gate) {
        let Some(feed) = self.feeds.iter_mut().find(|feed| feed.attempt == Some(id)) else {
            return;
        };
        let mut answer =
            serde_json::from_slice::<serde_json::Map<_, _>>(message.payload).unwrap_or_default();
        if answer.contains_key("config") {
            (feed.heard_at, feed.error) = (Some(gate.now()), None);
        } else {
            let error = answer
                .remove("error")
                .and_then(|error| serde_json::from_value(error).ok());
            feed.retry(
                error.or(Some(ApiError::source_setup_failed(
                    "the API of the origin does not answer",
                ))),
                gate,
            );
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
    /// Handles a message from the consumer of a feed.
    pub(super) async fn copy(&mut self, id: u64, message: Message<'_>) -> Result<(), Fault> {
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
        if feed.is_acknowledging {
            wire::publish(self.gate.events(), message.reply, b"");
        }
        Ok(())
    }

    async fn store_copy(&mut self, mut record: Record<'_>) -> Result<(), Failure> {
        self.check_accepting()?;
        self.check_size(&record)?;
        let directives = Directives::parse(record.headers);
        if self.config.mirror.is_none()
            && !directives.id.is_empty()
            && self.ids.find(directives.id).is_some()
        {
            // Only the journal can tell that the feed has passed this message.
            self.demand_journal();
            return Ok(());
        }
        record.flags = directives.flags(&self.config) | Flags::COPIED;
        self.check_limits(&record).await?;
        Ok(self.append(record).await?)
    }
}
