//! Mirrors and sources.
//!
//! A [`SourceReader`] copies one other stream, its *origin*. It is a client of that stream: it
//! creates a push consumer through the API, also in another account. At any gap it creates a new
//! one that starts behind the last copy, so each message is copied exactly once.

pub(super) mod continuity;
mod reader;

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::Deserialize;
use serde_json::Value;

use self::reader::SourceReader;
use super::failure::Failure;
use super::publish::{Buffers, Intake};
use crate::api::source_keys::source_key;
use crate::api::{ApiError, ConsumerConfig, SourceInfo, StreamConfig, Time};
use crate::commit::{Committer, Gate};
use crate::contents::{Contents, Origin, SourcePosition};
use crate::format::{Record, SEQUENCE_MAX};
use crate::interface::Nanos;
use crate::links::protocol::{Message, nats_field};
use crate::runtime::NEVER;
use crate::services::Account;
use crate::store::Fault;

/// Most consumers that one run of the timers creates.
const STARTS_MAX: usize = 256;

/// Returns a text that tells a stream from the other copies of its origins, on any server.
fn identity(account: &Account, contents: &Contents) -> String {
    // A stream in memory is created anew after each start, and then takes over its old consumers.
    let created = contents.directory().map_or(0, |_| contents.created());
    let domain = &account.services().options().domain;
    format!(
        "{domain} {} {} {created}",
        account.name(),
        contents.config().name
    )
}

/// Works like [`identity`], with the server in place of the creation time.
///
/// A copy in files deletes the consumer of an earlier one with its place. Cloned sites have equal
/// names, so it names this start of the server. A copy in memory must be known after a restart.
fn place(account: &Account, contents: &Contents) -> Option<String> {
    let options = account.services().options();
    let server = match contents.directory() {
        Some(_) => &options.site.run_id,
        None => &options.site.server_name,
    };
    let server = Some(server).filter(|it| !it.is_empty())?;
    Some(format!(
        "{server} {} {} {}",
        options.domain,
        account.name(),
        contents.config().name
    ))
}

/// Returns whether the `info` of an origin shows a new stream that uses copied sequences again.
fn is_created_anew(info: &Value, position: &SourcePosition) -> bool {
    let Origin::SeenAt(seen_at) = position.origin else {
        return false;
    };
    let time = |value| Time::deserialize(value).unwrap_or_default().0;
    let state = &info["state"];
    let number = |name: &str| state[name].as_u64().unwrap_or(0);
    let created = time(&info["created"]);
    // A restored stream can have a new creation time, but its messages keep theirs.
    created > seen_at
        && match number("messages") {
            0 => number("last_seq") < position.sequence,
            _ => number("first_seq") <= position.sequence && time(&state["first_ts"]) >= created,
        }
}

/// The readers of a stream, in the order of its configuration and of its positions.
pub(super) struct Sources {
    account: Rc<Account>,
    readers: Vec<SourceReader>,
    /// Number of connections to other servers that the readers have been told of.
    connections: u64,
}

impl Sources {
    pub(super) fn new(account: Rc<Account>) -> Self {
        Self {
            connections: account.services().connections(),
            account,
            readers: Vec::new(),
        }
    }

    /// Starts and stops readers so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig, gate: &mut Gate) {
        let old = self.readers.drain(..).map(|it| (it.key().to_owned(), it));
        let mut old = BTreeMap::from_iter(old);
        for source in config.origins() {
            let mut reader = old.remove(&source_key(source)).unwrap_or_default();
            reader.configure(
                source,
                config.mirror.is_some(),
                self.account.services().is_clustered(),
            );
            self.readers.push(reader);
        }
        for reader in old.values_mut() {
            reader.leave(&self.account, gate);
        }
    }

    /// Gives up all consumers, because the stream is deleted.
    pub(super) fn leave(&mut self, gate: &mut Gate) {
        for reader in &mut self.readers {
            reader.leave(&self.account, gate);
        }
    }

    /// Ends all attempts. The next run of the timers starts new ones.
    pub(super) fn stop(&mut self) {
        for reader in &mut self.readers {
            reader.stop(&self.account);
        }
    }

    pub(super) fn next_timer(&self) -> Nanos {
        let times = self.readers.iter().map(SourceReader::due);
        times.min().unwrap_or(NEVER)
    }

    /// Confirms the copies, and creates the consumers that are due.
    pub(super) fn run_timers(&mut self, contents: &mut Contents, gate: &mut Gate) {
        let connections = self.account.services().connections();
        if std::mem::replace(&mut self.connections, connections) != connections {
            self.readers.iter_mut().for_each(SourceReader::hurry);
        }
        let mut starts = 0;
        for (index, reader) in self.readers.iter_mut().enumerate() {
            if reader.due() > self.account.runtime().now() || starts == STARTS_MAX {
                reader.confirm(contents.positions().get(index).sequence, gate);
                continue;
            }
            let owner = reader::Owner {
                name: contents.config().name.clone(),
                identity: identity(&self.account, contents),
                place: place(&self.account, contents),
                is_in_memory: contents.directory().is_none(),
            };
            let last = contents.store().last();
            let last_time = contents.store().last_time();
            let position = contents.positions().get(index);
            if reader.is_mirror() {
                position.sequence = last;
                position.time = last_time;
            }
            if position.sequence == 0 {
                position.origin = Origin::Unknown;
            } else if reader.is_mirror() || position.origin == Origin::Unknown {
                position.origin.note_seen(last_time);
            }
            reader.start(position, &owner, &self.account, gate);
            starts += 1;
        }
    }

    pub(super) fn infos(&self) -> Vec<SourceInfo> {
        let now = self.account.runtime().now();
        Vec::from_iter(self.readers.iter().map(|reader| reader.info(now)))
    }

    /// Returns the index of the reader whose current attempt has this id.
    fn find(&self, id: u64) -> Option<usize> {
        self.account.runtime().charge(self.readers.len());
        self.readers.iter().position(|it| it.has_attempt(id))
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
        let answer: Value = serde_json::from_slice(message.payload).unwrap_or_default();
        reader.note_answered(self.account.runtime().now());
        if reader.has_inquired() {
            if !is_created_anew(&answer, position) {
                return reader.stop(&self.account);
            }
        } else if let Some(config) = answer.get("config") {
            reader.note_created(&answer, &self.account);
            if config["ack_policy"] != "none" || config["sourcing"] != true {
                position.assume_nothing();
            }
            let passed = answer["delivered"]["stream_seq"].as_u64().unwrap_or(0);
            let passed = passed.min(SEQUENCE_MAX / 2);
            let config = ConsumerConfig::deserialize(config).unwrap_or_default();
            let named = nats_field(message.headers, "Stream-Identity").and_then(Origin::named);
            let told = config.origin_created().map(Origin::CreatedAt).or(named);
            if told.is_none() && !config.is_durable() && passed < position.sequence {
                reader.note_behind();
            }
            let origin = told.unwrap_or(position.origin);
            let is_news = std::mem::replace(&mut position.origin, origin) != origin;
            if position.sequence > 0 {
                if is_news {
                    committer.demand_journal();
                }
            } else if reader.is_mirror() && passed > 0 && is_changeable {
                // A new mirror has the last sequence of its origin even if that has no messages.
                position.sequence = passed;
                contents.skip_to(passed, 0);
                committer.demand_journal();
            }
            return;
        }
        let mut error = ApiError::deserialize(&answer["error"]).ok();
        let mismatch = ApiError::identity_mismatch("").err_code;
        if reader.has_inquired() || error.as_ref().is_some_and(|it| it.err_code == mismatch) {
            error = Some(ApiError::ORIGIN_CREATED_ANEW);
        }
        self.handle_refusal(index, error, contents, committer);
    }

    /// Lets a reader follow a changed origin if it can. Otherwise it reports the error.
    fn handle_refusal(
        &mut self,
        index: usize,
        error: Option<ApiError>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let kept = match &error {
            Some(it) if *it == ApiError::ORIGIN_REPLACED => Some(position.sequence),
            _ if reader.is_mirror() => None,
            Some(it) if *it == ApiError::ORIGIN_CREATED_ANEW => Some(0),
            other => other.as_ref().and_then(ApiError::kept_sequence),
        };
        let before = position.sequence;
        if kept.is_some_and(|it| position.go_on_after(it)) {
            if let Some(kept) = kept.filter(|it| *it < before) {
                log::warn!(
                    "{} goes back from {before} to {kept} in its source {:?}, which uses these \
                     sequences again",
                    contents.name(),
                    reader.origin()
                );
            }
            reader.forget_consumer(&self.account);
            // The next request waits until the journal has the new position.
            committer.demand_sync();
        } else {
            reader.note_refused(error, &self.account);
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
        let position = contents.positions().get(index);
        match position.passes(sequence, time, || reader.is_before_start(sequence, time)) {
            Ok(false) => {}
            Ok(true) => {
                reader.note_copied(message, committer.gate());
                return Ok(());
            }
            Err(error) => {
                reader.note_not_copied(error, &self.account);
                return Ok(());
            }
        }
        let mut renamed = Vec::new();
        let subject = reader.subject(message.subject, runtime, &mut renamed);
        let mut record = contents.next_record(
            intake.transformed(subject, &mut buffers.subject),
            reader.headers(message, sequence, &mut buffers.headers),
            message.payload,
        );
        if reader.is_mirror() {
            record = Record {
                sequence,
                time,
                ..record
            };
        }
        let accepted = intake.accept_copy(contents, committer, record).await;
        if let Err((error, result)) = accepted.map_err(Failure::split) {
            reader.note_not_copied(error, &self.account);
            return result;
        }
        reader.note_copied(message, committer.gate());
        let position = contents.positions().get(index);
        if position.sequence == 0 {
            // From now on, the journal must know the origin.
            committer.demand_journal();
        }
        position.sequence = sequence;
        position.time = time;
        position.origin.note_seen(time);
        Ok(())
    }
}
