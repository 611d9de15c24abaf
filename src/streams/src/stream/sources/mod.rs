//! Mirrors and sources.
//!
//! A [`SourceReader`] copies one other stream, its *origin*. It is a client of that stream: it
//! creates a push consumer through the API, also in another account. At any gap it creates a new
//! one that starts behind the last copy, so each message is copied exactly once.

mod answers;
pub(super) mod continuity;
mod doubt;
mod lost_end;
mod prints;
mod reader;
mod refetched;
mod resets;
mod rollback;
mod search;
mod trial;

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::Deserialize;
use serde_json::Value;

use self::prints::{Print, Prints};
use self::reader::SourceReader;
use self::refetched::Recent;
use super::checks::check_size;
use super::failure::Failure;
use super::publish::{Buffers, Intake};
use crate::api::source_keys::source_key;
use crate::api::{ApiError, SourceInfo, Time};
use crate::commit::{Committer, Gate};
use crate::contents::{Contents, Marks, SourcePosition, digest};
use crate::format::{Record, SEQUENCE_MAX};
use crate::interface::Nanos;
use crate::links::protocol::Message;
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

/// Returns the sequence after which a new consumer with this `info` starts.
fn start_of(info: &Value) -> u64 {
    let reset = info["reset_seq"].as_u64().map(|it| it.saturating_sub(1));
    let passed = reset.or(info["delivered"]["stream_seq"].as_u64());
    passed.unwrap_or(0).min(SEQUENCE_MAX / 2)
}

/// Returns the time of the origin in an `answer`. Version 2.9 tells only that of a new consumer.
fn time_of(answer: &Value) -> Option<Nanos> {
    let time = Time::deserialize(answer.get("ts").unwrap_or(&answer["created"]));
    time.ok().map(|it| it.0)
}

/// Returns the position from which the reader with this index goes on.
#[inline]
fn position<'a>(
    trial: &'a mut Option<SourcePosition>,
    contents: &'a mut Contents,
    index: usize,
) -> &'a mut SourcePosition {
    trial.as_mut().unwrap_or(contents.positions().get(index))
}

/// Returns the marks for the copy of a delivery to the reader with this index.
#[inline]
fn marks(
    reader: &SourceReader,
    index: usize,
    message: Message,
    (sequence, time): (u64, Nanos),
    contents: &mut Contents,
) -> Marks {
    if reader.is_mirror() {
        return Marks::default();
    }
    let rolled_back = contents.rolled_back_at();
    // A replica commits its copies together with their positions.
    let is_replayed = contents.store().directory().is_some() && !contents.store().is_replica();
    let position = contents.positions().get(index);
    let headers = is_replayed.then_some(message.headers);
    position.marks(sequence, time, headers, rolled_back)
}

/// Returns whether a copy may keep its marks. A nats-server closes a connection at a message beyond
/// its `max_payload`, which is probably the same as here.
fn has_room_for_marks(record: &Record, account: &Account, contents: &Contents) -> bool {
    record.headers.len() + record.payload.len() <= account.services().options().max_payload
        && check_size(contents, record).is_ok()
}

/// The readers of a stream, in the order of its configuration and of its positions.
pub(super) struct Sources {
    account: Rc<Account>,
    readers: Vec<SourceReader>,
    /// Number of connections to other servers that the readers have been told of.
    connections: u64,
    /// The position of a mirror during its [trial].
    trial: Option<SourcePosition>,
    /// The hashes of the last messages while an origin fetches lost ones.
    recent: Option<Box<Recent>>,
    prints: Prints,
}

impl Sources {
    pub(super) fn new(account: Rc<Account>) -> Self {
        Self {
            connections: account.services().connections(),
            account,
            readers: Vec::new(),
            trial: None,
            recent: None,
            prints: Prints::default(),
        }
    }

    /// Starts and stops readers so that they match a configuration.
    pub(super) fn configure(&mut self, contents: &mut Contents, gate: &mut Gate) {
        let config = contents.config().clone();
        if self.trial.is_some() {
            self.stop();
        }
        let old = self.readers.drain(..).map(|it| (it.key().to_owned(), it));
        let mut old = BTreeMap::from_iter(old);
        for source in config.origins() {
            let mut reader = old.remove(&source_key(source)).unwrap_or_default();
            reader.configure(
                source,
                config.mirror.is_some(),
                self.account.services().is_clustered(),
            );
            if contents.positions().get(self.readers.len()).take_reset() {
                reader.stop(&self.account);
            }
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
        self.trial = None;
        self.recent = None;
        for reader in &mut self.readers {
            reader.demand_search();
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
        self.recent
            .take_if(|it| it.has_expired(self.account.runtime().now()));
        self.prints.end_refills_if(|| {
            (0..self.readers.len())
                .all(|it| position(&mut self.trial, contents, it).lost().is_empty())
        });
        let mut starts = 0;
        for (index, reader) in self.readers.iter_mut().enumerate() {
            if reader.due() > self.account.runtime().now() || starts == STARTS_MAX {
                reader.confirm(position(&mut self.trial, contents, index), gate);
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
                position.follow_mirror(last, last_time);
            }
            if reader.has_old_origin() {
                position.forget_go_consumer();
            }
            position.prepare(reader.is_mirror(), last_time);
            let position = self.trial.as_ref().unwrap_or(position);
            reader.start(position, &owner, &self.account, gate);
            starts += 1;
        }
    }

    pub(super) fn infos(&self) -> Vec<SourceInfo> {
        let now = self.account.runtime().now();
        let mut infos = Vec::from_iter(self.readers.iter().map(|reader| reader.info(now)));
        if let Some(trial) = &self.trial {
            infos[0].error.get_or_insert(match trial.may_get_repeats() {
                true => ApiError::ORIGIN_CATCHES_UP,
                false => ApiError::ORIGIN_DIFFERS,
            });
        }
        infos
    }

    /// Returns the index of the reader whose current attempt has this id.
    fn find(&self, id: u64) -> Option<usize> {
        self.account.runtime().charge(self.readers.len());
        self.readers.iter().position(|it| it.has_attempt(id))
    }

    /// Handles an answer or a delivery if it belongs to the sweep of a reader.
    #[cold]
    fn handle_sweep(
        &mut self,
        id: u64,
        message: Message,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        if let Some(index) = self.readers.iter().position(|it| it.has_sweep(id)) {
            let position = contents.positions().get(index);
            self.readers[index].go_on_with_sweep(message, position, &self.account, committer);
        }
    }

    /// Returns the sequence and time of a delivery that must be copied, and handles all else.
    #[inline]
    fn receive(
        &mut self,
        index: usize,
        message: Message,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Option<(u64, Nanos)> {
        let reader = &mut self.readers[index];
        if reader.search().is_some() {
            self.handle_sample(index, message, contents, committer);
            return None;
        }
        let copied = position(&mut self.trial, contents, index).sequence;
        let successor = reader.successor();
        let passed = successor.map_or(copied, |_| 0);
        let (sequence, time) = reader.receive(message, passed, &self.account, committer.gate())?;
        if let Some(successor) = successor.filter(|it| it.must_compare(sequence, copied)) {
            self.compare_successor(index, successor, (sequence, time), contents, committer);
            return None;
        } else if self.trial.is_some() {
            return Some((sequence, time));
        }
        let position = contents.positions().get(index);
        if reader.awaits_witness()
            && reader.takes_witness(message, (sequence, time), position, committer)
        {
            return None;
        } else if reader.passes(position, message, sequence, time) {
            reader.note_copied(message, position, committer);
            return None;
        }
        Some((sequence, time))
    }

    /// Moves the position to a copied delivery.
    #[inline]
    fn note_copied(
        &mut self,
        index: usize,
        message: Message,
        (sequence, time): (u64, Nanos),
        contents: &mut Contents,
    ) {
        let position = contents.positions().get(index);
        let digest = || digest(message.payload);
        if let Some(place) = position.note_copied(sequence, time, message.headers, digest) {
            let print = Print::new(self.readers[index].key(), place, message);
            self.prints.add(print, || {
                let allowance = self.account.allowance(contents.config().storage);
                allowance.map_or(u64::MAX, |it| it.slack(self.account.streams().len()))
            });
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
            self.handle_sweep(id, message, contents, committer);
            return Ok(());
        };
        let Some((sequence, time)) = self.receive(index, message, contents, committer) else {
            return Ok(());
        };
        let reader = &mut self.readers[index];
        let marks = marks(reader, index, message, (sequence, time), contents);
        let mut renamed = Vec::new();
        let subject = reader.subject(message.subject, self.account.runtime(), &mut renamed);
        let mut record = contents.next_record(
            intake.transformed(subject, &mut buffers.subject),
            reader.headers(message, sequence, marks, &mut buffers.headers),
            message.payload,
        );
        let mut unmarked = Vec::new();
        let is_unmarked =
            marks != Marks::default() && !has_room_for_marks(&record, &self.account, contents);
        if is_unmarked {
            record.headers = reader.headers(message, sequence, Marks::default(), &mut unmarked);
        }
        if reader.is_mirror() {
            record.sequence = sequence;
            record.time = time;
        }
        let is_doubted =
            self.trial.is_some() || contents.positions().get(index).lost().contains(&sequence);
        if is_doubted {
            let check = self.passes_doubted(
                index,
                message,
                (sequence, time),
                &record,
                contents,
                committer,
            );
            if Box::pin(check).await? {
                return Ok(());
            }
        }
        let reader = &mut self.readers[index];
        let lead = time.saturating_sub(record.time);
        let accepted = intake.accept_copy(contents, committer, record).await;
        if let Err((error, result)) = accepted.map_err(Failure::split) {
            reader.note_not_copied(error, &self.account);
            return result;
        }
        let position = contents.positions().get(index);
        reader.note_copied(message, position, committer);
        // Only the journal has the input of an unmarked copy.
        if position.raise_lead(lead) || position.needs_journal_for(time) || is_unmarked {
            committer.demand_journal();
        }
        self.note_copied(index, message, (sequence, time), contents);
        Ok(())
    }
}
