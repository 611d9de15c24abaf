//! Sending a backup while the stream is in use.
//!
//! Consumers are copied at the start, and messages as the client takes them. If a value is replaced
//! before its turn, another *round* adds the newer messages, so that no key is missing.

use std::rc::Rc;

use gnatsd_core::link::denials::Denials;
use serde_json::{Value, json};

use super::denied::check_backup;
use super::failure::{Failure, refuse_if};
use crate::api::{ApiError, MILLISECOND, SECOND, SnapshotRequest, StreamEvent, status, subjects};
use crate::commit::Gate;
use crate::contents::Contents;
use crate::format::Progress;
use crate::go_format::{ArchiveWriter, SavedConsumer};
use crate::interface::{LinkId, Nanos, Pacing, Receivers};
use crate::links::protocol::{self, Message};
use crate::links::{Address, PendingAnswer, Purpose};
use crate::runtime::NEVER;
use crate::services::{Account, Caller, Services};
use crate::store::Fault;
use crate::subjects::Filter;

/// Most backups of one stream at a time.
const BACKUPS_MAX: usize = 4;

/// Most rounds of a backup.
const ROUNDS_MAX: u32 = 16;

/// Time in which the client of a backup or restore must make its next move.
pub(crate) const PATIENCE: Nanos = 10 * SECOND;

/// Time after which a subscription with wildcards starts a backup, too. The wildcard subscription
/// for the responses of the `nats` command also matches the chunks, but drops them.
const WILDCARD_DELAY: Nanos = 2 * SECOND;

/// Time between two checks of a condition whose change wakes no task.
pub(crate) const POLL_PERIOD: Nanos = 10 * MILLISECOND;

/// Bytes of messages after which the other input of the stream gets its turn.
const TURN_BYTES: usize = 1 << 20;

/// A backup in progress.
struct Backup {
    /// The header `Nats-Request-Info` of the request, for the advisories.
    client: Vec<u8>,
    /// The subjects that the client must not get.
    denials: Option<Rc<Denials>>,
    /// Whether the backup has come to a message of such a subject, which ends it.
    is_denied: bool,
    started: Nanos,
    /// The link that sends the chunks, and receives their acknowledgements.
    link: LinkId,
    subject: String,
    /// Start of the reply subjects of the chunks.
    reply: String,
    /// The last question about the subscription of the client, until that subscription exists.
    question: Option<PendingAnswer>,
    writer: ArchiveWriter,
    chunk_bytes: usize,
    chunks: usize,
    /// Number of chunks that the window allows so far.
    chunks_max: usize,
    /// Sequence from which messages are still to be copied.
    next: u64,
    /// The last sequence of the round.
    last: u64,
    /// Number of messages of the round that have not been copied.
    missing: u64,
    rounds: u32,
    /// Whether the archive is complete. Some of its chunks may still have to be sent.
    is_written: bool,
    /// Time at which a silent client is given up.
    deadline: Nanos,
    timer: Nanos,
}

impl Backup {
    /// Returns whether the client has subscribed, which it may do after the response.
    fn has_receiver(&mut self, services: &Services) -> bool {
        let now = services.runtime().now();
        let receivers = if now - self.started < WILDCARD_DELAY {
            Receivers::Literal
        } else {
            Receivers::Any
        };
        match self.question.as_ref().and_then(|question| question.get()) {
            Some((true, _)) => self.question = None,
            Some(_) if self.timer <= now => {
                let subject = self.subject.as_bytes();
                self.question = Some(services.links().ask(self.link, subject, receivers));
            }
            _ => {}
        }
        if self.timer <= now {
            self.timer = now + POLL_PERIOD;
        }
        self.question.is_none()
    }

    fn send_chunk(&mut self, gate: &mut Gate) {
        let payload = self.writer.take(self.chunk_bytes);
        self.chunks += 1;
        let reply = format!("{}.{}.{}", self.reply, payload.len(), self.chunks);
        let mut out = Vec::new();
        Message {
            subject: self.subject.as_bytes(),
            reply: reply.as_bytes(),
            headers: b"",
            payload,
        }
        .publish(&mut out);
        gate.deliver(self.link, Some(out), self.last);
    }

    /// Sends what the client has room for. Returns whether that was everything.
    async fn advance(
        &mut self,
        services: &Services,
        contents: &mut Contents,
        gate: &mut Gate,
    ) -> Result<bool, Fault> {
        if !self.has_receiver(services) {
            return Ok(false);
        }
        let mut bytes = 0;
        while bytes < TURN_BYTES && !self.is_denied {
            if !self.is_written && self.writer.ready_bytes() < self.chunk_bytes {
                bytes += self.copy_next(contents).await?;
            } else if self.writer.ready_bytes() == 0 {
                return Ok(true);
            } else if self.chunks < self.chunks_max && services.links().room(Some(self.link)) > 0 {
                self.send_chunk(gate);
            } else {
                services.links().wake_on_room();
                self.timer = self.deadline;
                return Ok(false);
            }
            self.deadline = services.runtime().now() + PATIENCE;
        }
        self.timer = 0;
        Ok(false)
    }

    /// Adds a message to the archive and returns its length, or ends the round.
    async fn copy_next(&mut self, contents: &mut Contents) -> Result<usize, Fault> {
        let all = Filter::default();
        let next = contents.search().next(self.next, &all).await?;
        if let Some(entry) = next.filter(|entry| entry.sequence <= self.last) {
            let record = contents.search().read(&entry).await?;
            let denials = self.denials.as_deref();
            self.is_denied = denials.is_some_and(|it| it.withholds(record.subject, record.headers));
            if !self.is_denied {
                self.writer.add_message(record);
            }
            self.next = entry.sequence + 1;
            self.missing = self.missing.saturating_sub(1);
            contents
                .runtime()
                .pace(20 + entry.length as usize / 4 + denials.map_or(0, Denials::work))
                .await;
            return Ok(entry.length as usize);
        }
        let config = contents.config();
        if self.missing > 0 && (config.max_msgs_per_subject > 0 || config.allow_rollup_hdrs) {
            if self.rounds < ROUNDS_MAX {
                self.rounds += 1;
                self.last = contents.store().last();
                self.missing = contents.search().count(self.next, &all).await?;
                return Ok(0);
            }
            log::warn!(
                "{} changes faster than its backup is taken, which may lack some subjects",
                contents.name()
            );
        }
        self.writer.finish();
        self.is_written = true;
        Ok(0)
    }

    /// Ends the backup. An error is a status.
    fn end(self, result: Result<(), &str>, contents: &Contents, gate: &mut Gate) {
        let error = result.err();
        match error {
            Some(error) => log::warn!("{} has not completed a backup: {error}", contents.name()),
            None => log::info!("{} has sent a backup", contents.name()),
        }
        let mut out = Vec::new();
        let status = error.unwrap_or(status::BACKUP_COMPLETE);
        protocol::status(&mut out, self.subject.as_bytes(), status, &[]);
        let revealed = if result.is_ok() { self.last } else { 0 };
        gate.deliver(self.link, Some(out), revealed);
        gate.deliver(self.link, None, revealed);
        gate.advise(StreamEvent::SnapshotComplete {
            client: &self.client,
            start: self.started,
            error: error.unwrap_or_default(),
        });
    }
}

async fn archive_consumers(contents: &Contents, writer: &mut ArchiveWriter) {
    for consumer in contents.consumers().visible() {
        let Progress {
            position,
            mut unacknowledged,
            deaths,
            ..
        } = consumer.progress();
        // A backup has the deadlines as times of day.
        let lead = contents.runtime().clock_lead();
        for open in unacknowledged.values_mut() {
            open.due = open.due.saturating_sub(lead).max(0);
        }
        contents
            .runtime()
            .pace(300 + 30 * unacknowledged.len())
            .await;
        let saved = SavedConsumer {
            definition: consumer.definition().clone(),
            position,
            unacknowledged,
            deaths,
        };
        writer.add_consumer(&consumer.config().name, &saved);
    }
}

/// Returns a size in bytes that a request has chosen, or the default for 0.
fn chosen_size(wanted: i64, default: usize, max: i64) -> usize {
    if wanted == 0 {
        default
    } else {
        wanted.clamp(1024, max) as usize
    }
}

/// Returns the size of a chunk in bytes, and the number of chunks in the window.
fn chunks_of(request: &SnapshotRequest) -> (usize, usize) {
    let chunk_bytes = chosen_size(request.chunk_size, 128 << 10, 1 << 20);
    let window_bytes = chosen_size(request.window_size, 8 << 20, 32 << 20);
    (chunk_bytes, (window_bytes / chunk_bytes).max(1))
}

/// The backups of one stream that are in progress.
pub(super) struct Backups {
    account: Rc<Account>,
    running: Vec<Backup>,
}

impl Backups {
    pub(super) fn new(account: Rc<Account>) -> Self {
        Self {
            account,
            running: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn next_timer(&self) -> Nanos {
        self.running
            .iter()
            .map(|it| it.timer)
            .min()
            .unwrap_or(NEVER)
    }

    /// Starts a backup, and returns the body of the response.
    pub(super) async fn start(
        &mut self,
        request: SnapshotRequest,
        caller: &Caller,
        contents: &mut Contents,
        gate: &mut Gate,
    ) -> Result<Value, Failure> {
        refuse_if(
            self.running.len() >= BACKUPS_MAX,
            ApiError::snapshot_failed("too many snapshots in progress"),
        )?;
        if let Some(denials) = &caller.denials {
            check_backup(denials, &request.deliver_subject, contents).await?;
        }
        let runtime = self.account.runtime();
        let mut state = contents.state().await?;
        let now = runtime.now();
        if request.no_consumers {
            state.consumer_count = 0;
        }
        let mut positions = contents.positions().reached();
        positions.extend(contents.receipts().numbers());
        let mut writer = ArchiveWriter::new(
            &state,
            &positions,
            contents.next_runs(),
            &contents.rollbacks(),
            now,
        );
        if !request.no_consumers {
            archive_consumers(contents, &mut writer).await;
        }
        let (chunk_bytes, chunks_max) = chunks_of(&request);
        let subject = request.deliver_subject;
        let reply = subjects::backup_replies(&contents.config().name, &runtime.random_name(22));
        let links = self.account.services().links();
        let link = links.open(self.account.name(), Pacing::Always);
        let address = Address {
            purpose: Purpose::Backup,
            task: runtime.task(),
            id: link.0,
        };
        links.subscribe(link, &format!("{reply}.>"), "", address);
        self.running.push(Backup {
            client: caller.client.clone(),
            denials: caller.denials.clone(),
            is_denied: false,
            started: now,
            question: Some(links.ask(link, subject.as_bytes(), Receivers::Literal)),
            link,
            subject,
            reply,
            writer,
            chunk_bytes,
            chunks: 0,
            chunks_max,
            next: state.first_seq,
            last: state.last_seq,
            missing: state.messages,
            rounds: 1,
            is_written: false,
            deadline: now + PATIENCE,
            timer: now,
        });
        gate.advise(StreamEvent::SnapshotCreate {
            client: &caller.client,
            state: &state,
        });
        Ok(json!({ "config": contents.config().without_denials(), "state": state }))
    }

    /// Handles the answer to a chunk.
    pub(super) fn confirm_chunk(
        &mut self,
        id: u64,
        message: Message,
        contents: &Contents,
        gate: &mut Gate,
    ) {
        let Some(place) = self.running.iter().position(|it| it.link.0 == id) else {
            return;
        };
        self.running[place].chunks_max += 1;
        if status::is_no_responders(message.headers) {
            let backup = self.running.remove(place);
            backup.end(Err(status::NO_INTEREST), contents, gate);
        }
    }

    /// Lets each backup send what it can, and ends those that are complete or have failed.
    pub(super) async fn serve(
        &mut self,
        contents: &mut Contents,
        gate: &mut Gate,
    ) -> Result<(), Fault> {
        let services = self.account.services();
        for place in (0..self.running.len()).rev() {
            let backup = &mut self.running[place];
            let advanced = backup.advance(services, contents, gate).await;
            let result = match advanced {
                Ok(true) => Ok(()),
                Ok(false) if backup.is_denied => Err(status::DENIED),
                Ok(false) if services.runtime().now() < backup.deadline => continue,
                Ok(false) if backup.question.is_some() => Err(status::NO_INTEREST),
                Ok(false) => Err(status::NO_FLOW_RESPONSE),
                Err(_) => Err(status::BACKUP_UNREADABLE),
            };
            self.running.remove(place).end(result, contents, gate);
            advanced?;
        }
        Ok(())
    }

    /// Ends all backups with an error.
    pub(super) fn abort(&mut self, contents: &Contents, gate: &mut Gate) {
        while let Some(backup) = self.running.pop() {
            backup.end(Err(status::BACKUP_ABORTED), contents, gate);
        }
    }
}
