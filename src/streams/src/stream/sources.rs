//! Mirrors and sources.
//!
//! A [`SourceReader`] copies one other stream, its *origin*. It is a client of that stream: it
//! creates a push consumer through the API, also in another account. At any gap it creates a new
//! one that starts behind the last copy, so each message is copied exactly once.
//!
//! The consumer has `sourcing` and keeps its name, so the origin replaces the previous one. The
//! reader confirms its committed copies on the subject for flow control, which needs no further
//! import.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::json;

use super::failure::Failure;
use super::publish::{Buffers, Intake};
use crate::api::{
    self, ApiError, ConsumerConfig, ConsumerInfo, DeliverPolicy, MILLISECOND, SECOND, Source,
    SourceInfo, StreamConfig, SubjectTransform, subjects,
};
use crate::commit::{Committer, Gate};
use crate::contents::{Contents, Origin, SourcePosition, source_key};
use crate::format::{Record, SEQUENCE_MAX};
use crate::interface::{Mutant, Nanos};
use crate::links::protocol::{self, Headers, Message};
use crate::links::{Address, Purpose};
use crate::runtime::NEVER;
use crate::services::Account;
use crate::store::Fault;

/// Time without a message or heartbeat after which the consumer counts as gone.
const SILENCE_MAX: Nanos = 3 * SECOND;

/// Delay before the first new attempt. It doubles up to [`SILENCE_MAX`].
const RETRY_DELAY_MIN: Nanos = 100 * MILLISECOND;

/// Most consumers that one run of the timers creates.
const STARTS_MAX: usize = 256;

/// The client that fetches the messages of one origin.
#[derive(Default)]
struct SourceReader {
    source: Source,
    is_mirror: bool,
    /// See [`source_key`].
    key: String,
    transforms: Vec<SubjectTransform>,
    /// The position that the current consumer has been told.
    confirmed: u64,
    /// Name of the consumer, or an empty string before the first attempt.
    consumer: String,
    /// Id of the subscriptions for the current consumer.
    attempt: Option<u64>,
    /// Number of messages that the current consumer has delivered.
    consumer_sequence: u64,
    /// When a new consumer is created.
    due: Nanos,
    retry_delay: Nanos,
    /// Time of the last message, heartbeat or answer of the origin.
    heard_at: Option<Nanos>,
    /// Number of messages that the origin still has to deliver.
    lag: u64,
    error: Option<ApiError>,
}

/// Returns the addresses of the deliveries of an attempt, and of the answer to its request.
fn addresses(id: u64, account: &Account) -> [Address; 2] {
    [Purpose::Source, Purpose::SourceAnswer].map(|purpose| Address {
        purpose,
        task: account.runtime().task(),
        id,
    })
}

impl SourceReader {
    /// Leaves the consumer, which the origin then deletes as inactive.
    fn stop(&mut self, account: &Account) {
        if let Some(id) = self.attempt.take() {
            for address in addresses(id, account) {
                account
                    .services()
                    .links()
                    .unsubscribe(account.control(), address);
            }
        }
        self.due = 0;
    }

    fn retry(&mut self, error: Option<ApiError>, account: &Account) {
        self.stop(account);
        self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, SILENCE_MAX);
        self.due = account.runtime().now() + self.retry_delay;
        self.error = error;
    }

    /// Tells the origin a sequence as soon as the copies up to it are committed.
    fn confirm(&mut self, sequence: u64, gate: &mut Gate) {
        self.confirmed = sequence;
        let subject = subjects::flow_control(&self.source.name, &self.consumer, "copied");
        Message {
            subject: subject.as_bytes(),
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .number("Last-Stream", sequence)
                .end(),
            ..Message::default()
        }
        .publish(gate.events());
    }

    /// Asks the origin for a new consumer.
    fn start(&mut self, position: &SourcePosition, account: &Account, gate: &mut Gate) {
        self.stop(account);
        let runtime = account.runtime();
        let is_confirming =
            self.source.external.is_none() || runtime.mutant() != Some(Mutant::UnconfirmedCopies);
        if self.consumer.is_empty() || !is_confirming {
            self.consumer = runtime.random_name(12);
        }
        self.confirmed = position.sequence;
        let id = runtime.next_id();
        let token = runtime.random_name(12);
        let source = &self.source;
        let external = source.external.clone().unwrap_or_default();
        let mut config = ConsumerConfig {
            deliver_subject: subjects::copies(&external.deliver, self.is_mirror, &token),
            name: self.consumer.clone(),
            max_deliver: 1,
            flow_control: true,
            idle_heartbeat: SECOND,
            direct: true,
            sourcing: is_confirming,
            ..ConsumerConfig::default()
        };
        self.set_start(position.sequence, &mut config);
        if let Origin::SeenAt(time) | Origin::CreatedAt(time) = position.origin {
            config.set_origin_seen(time, self.is_mirror);
        }
        if let Origin::CreatedAt(time) = position.origin {
            config.set_origin_created(time);
        }
        let mut subject = subjects::consumer_create(&external.api, &source.name);
        match source.filters()[..] {
            // An export can restrict the filter, because it is a part of the subject.
            [filter] => {
                subject = format!("{subject}.{}.{filter}", self.consumer);
                config.filter_subject = filter.into();
            }
            ref filters => {
                config.filter_subjects = filters.iter().map(|filter| (*filter).into()).collect()
            }
        }
        let reply = subjects::server_reply(&token);
        let links = account.services().links();
        for (subject, address) in [&config.deliver_subject, &reply]
            .into_iter()
            .zip(addresses(id, account))
        {
            links.subscribe(account.control(), subject, "", address);
        }
        let body = json!({ "stream_name": source.name, "config": config }).to_string();
        // The request confirms the position, so it waits until that is committed.
        Message {
            subject: subject.as_bytes(),
            reply: reply.as_bytes(),
            headers: b"",
            payload: body.as_bytes(),
        }
        .publish(gate.events());
        self.attempt = Some(id);
        self.consumer_sequence = 0;
        self.due = runtime.now() + SILENCE_MAX;
    }

    /// Lets a new consumer begin after the sequence `copied`, or at the configured start.
    fn set_start(&self, copied: u64, config: &mut ConsumerConfig) {
        let source = &self.source;
        if copied > 0 || source.opt_start_seq > 0 {
            config.deliver_policy = DeliverPolicy::ByStartSequence;
            config.opt_start_seq = source.opt_start_seq.max(copied + 1);
        } else if source.opt_start_time.is_some() {
            config.deliver_policy = DeliverPolicy::ByStartTime;
            config.opt_start_time = source.opt_start_time;
        }
    }

    /// Handles a message of the consumer. Returns the sequence and time of one that must be copied.
    ///
    /// `copied` is the sequence of the last copy.
    fn receive(
        &mut self,
        message: Message,
        copied: u64,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<(u64, Nanos)> {
        let now = account.runtime().now();
        self.heard_at = Some(now);
        self.due = now + SILENCE_MAX;
        self.error
            .take_if(|error| *error == ApiError::ORIGIN_SILENT);
        if let Some([_, sequence, consumer_sequence, time, pending]) =
            subjects::delivery_numbers(message.reply)
        {
            self.lag = pending;
            if consumer_sequence == self.consumer_sequence + 1
                && (copied + 1..SEQUENCE_MAX).contains(&sequence)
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
            if subjects::is_flow_control(subject) && api::is_valid_literal(subject) {
                protocol::publish(gate.events(), subject, b"");
            }
            // A busy origin may have refused the last confirmation.
            if self.consumer_sequence > 0 {
                self.confirmed = 0;
            }
            return None;
        }
        self.retry(None, account);
        None
    }

    /// Returns the headers of a copy.
    fn headers<'a>(&self, message: Message, sequence: u64, buffer: &'a mut Vec<u8>) -> &'a [u8] {
        if self.is_mirror {
            return Headers::copy(buffer, message.headers, &["Nats-Expected-", "Nats-Batch-"])
                .end();
        }
        let (origin, rules) = self.key.split_once(' ').unwrap_or_default();
        let mut digits = itoa::Buffer::new();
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
            &["Nats-Expected-", "Nats-Batch-", "Nats-Stream-Source:"],
        );
        headers
            .with("Stream-Source", |out| {
                words.iter().for_each(|word| out.extend_from_slice(word))
            })
            .end()
    }
}

/// The readers of a stream, in the order of its configuration and of its positions.
pub(super) struct Sources {
    account: Rc<Account>,
    readers: Vec<SourceReader>,
}

impl Sources {
    pub(super) fn new(account: Rc<Account>) -> Self {
        Self {
            account,
            readers: Vec::new(),
        }
    }

    /// Starts and stops readers so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig) {
        let old = self.readers.drain(..).map(|it| (it.key.clone(), it));
        let mut old = BTreeMap::from_iter(old);
        for source in config.origins() {
            let key = source_key(source);
            let reader = old.remove(&key).unwrap_or_default();
            let rules = source.subject_transforms.iter();
            self.readers.push(SourceReader {
                source: source.clone(),
                is_mirror: config.mirror.is_some(),
                key,
                transforms: rules.filter_map(|rule| rule.compile().ok()).collect(),
                ..reader
            });
        }
        for reader in old.values_mut() {
            reader.stop(&self.account);
        }
    }

    /// Leaves all consumers. The next run of the timers creates new ones.
    pub(super) fn stop(&mut self) {
        for reader in &mut self.readers {
            reader.stop(&self.account);
        }
    }

    pub(super) fn next_timer(&self) -> Nanos {
        let times = self.readers.iter().map(|reader| reader.due);
        times.min().unwrap_or(NEVER)
    }

    /// Confirms the copies, and creates the consumers that are due.
    pub(super) fn run_timers(&mut self, contents: &mut Contents, gate: &mut Gate) {
        let mut starts = 0;
        for (index, reader) in self.readers.iter_mut().enumerate() {
            let last = contents.store().last();
            let last_time = contents.store().last_time();
            let position = contents.positions().get(index);
            if reader.confirmed < position.sequence && !reader.consumer.is_empty() {
                reader.confirm(position.sequence, gate);
            }
            if reader.due > self.account.runtime().now() || starts == STARTS_MAX {
                continue;
            } else if reader.attempt.is_some() {
                reader.error = Some(ApiError::ORIGIN_SILENT);
            }
            if reader.is_mirror {
                position.sequence = last;
            }
            if position.sequence == 0 {
                position.origin = Origin::Unknown;
            } else if reader.is_mirror || position.origin == Origin::Unknown {
                position.origin.note_seen(last_time);
            }
            reader.start(position, &self.account, gate);
            starts += 1;
        }
    }

    pub(super) fn infos(&self) -> Vec<SourceInfo> {
        let now = self.account.runtime().now();
        Vec::from_iter(self.readers.iter().map(|reader| SourceInfo {
            name: reader.source.name.clone(),
            lag: reader.lag,
            active: reader.heard_at.map_or(-1, |time| (now - time).max(1)),
            external: reader.source.external.clone(),
            error: reader.error.clone(),
            filter_subject: reader.source.filter_subject.clone(),
            subject_transforms: reader.source.subject_transforms.clone(),
        }))
    }

    /// Returns the index of the reader whose current attempt has this id.
    fn find(&self, id: u64) -> Option<usize> {
        self.account.runtime().charge(self.readers.len());
        self.readers.iter().position(|it| it.attempt == Some(id))
    }

    /// Handles the answer to the creation of a consumer.
    pub(super) fn handle_answer(
        &mut self,
        id: u64,
        message: Message,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let Some(index) = self.find(id) else { return };
        self.account.runtime().charge(1000);
        let reader = &mut self.readers[index];
        let is_changeable = !contents.config().sealed && committer.health().is_writing();
        let position = contents.positions().get(index);
        let mut answer =
            serde_json::from_slice::<serde_json::Map<_, _>>(message.payload).unwrap_or_default();
        if answer.contains_key("config") {
            reader.heard_at = Some(self.account.runtime().now());
            reader
                .error
                .take_if(|error| *error != ApiError::ORIGIN_SILENT);
            let info: ConsumerInfo = serde_json::from_value(answer.into()).unwrap_or_default();
            let passed = info.delivered.stream_seq.min(SEQUENCE_MAX / 2);
            let told = info.config.origin_created();
            let origin = told.map_or(position.origin, Origin::CreatedAt);
            let is_news = std::mem::replace(&mut position.origin, origin) != origin;
            if position.sequence > 0 {
                if is_news {
                    committer.demand_journal();
                }
            } else if reader.is_mirror && passed > 0 && is_changeable {
                // A new mirror has the last sequence of its origin even if that has no messages.
                position.sequence = passed;
                contents.skip_to(passed, 0);
                committer.demand_journal();
            }
            return;
        }
        let error = answer
            .remove("error")
            .and_then(|error| serde_json::from_value(error).ok())
            .unwrap_or(ApiError::source_setup_failed(
                "the API of the origin does not answer",
            ));
        if error == ApiError::ORIGIN_CREATED_ANEW && !reader.is_mirror {
            reader.stop(&self.account);
            reader.consumer.clear();
            position.sequence = 0;
            // The next request waits until the journal has the new position.
            committer.demand_sync();
        } else if error == ApiError::ORIGIN_REPLACED
            && matches!(position.origin, Origin::CreatedAt(_))
        {
            reader.stop(&self.account);
            position.origin = Origin::Unknown;
            committer.demand_sync();
        } else if message.payload.is_empty() && reader.retry_delay < RETRY_DELAY_MIN {
            // At a start, the request can precede the subscription of the API. Until the consumer
            // exists, the origin keeps no message for it.
            reader.stop(&self.account);
            reader.retry_delay = 2 * reader.retry_delay + MILLISECOND;
            reader.due = self.account.runtime().now() + reader.retry_delay;
        } else {
            reader.retry(Some(error), &self.account);
        }
    }

    /// Handles a message from the consumer of a reader.
    pub(super) async fn copy(
        &mut self,
        id: u64,
        message: Message<'_>,
        intake: &Intake,
        contents: &mut Contents,
        committer: &mut Committer,
        buffers: &mut Buffers,
    ) -> Result<(), Fault> {
        let Some(index) = self.find(id) else {
            return Ok(());
        };
        let runtime = self.account.runtime();
        let reader = &mut self.readers[index];
        let copied = contents.positions().get(index).sequence;
        let received = reader.receive(message, copied, &self.account, committer.gate());
        let Some((sequence, time)) = received else {
            return Ok(());
        };
        runtime.charge(reader.transforms.len() * (2 + message.subject.len() / 8));
        let mut renamed = Vec::new();
        let mut rules = reader.transforms.iter();
        let is_renamed = rules.any(|it| it.apply(message.subject, runtime.random(), &mut renamed));
        let subject = if is_renamed {
            &renamed
        } else {
            message.subject
        };
        let mut record = contents.next_record(
            intake.transformed(subject, &mut buffers.subject),
            reader.headers(message, sequence, &mut buffers.headers),
            message.payload,
        );
        if reader.is_mirror {
            record = Record {
                sequence,
                time,
                ..record
            };
        }
        let accepted = intake.accept_copy(contents, committer, record).await;
        if let Err((error, result)) = accepted.map_err(Failure::split) {
            reader.lag += 1;
            reader.retry(Some(error), &self.account);
            return result;
        }
        reader.retry_delay = 0;
        let position = contents.positions().get(index);
        if position.sequence == 0 {
            // From now on, the journal must know the origin.
            committer.demand_journal();
        }
        position.sequence = sequence;
        position.origin.note_seen(time);
        Ok(())
    }
}
