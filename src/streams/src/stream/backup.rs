//! Sending a backup while the stream is in use.
//!
//! Consumers are copied at the start, and messages as the client takes them. If a value is replaced
//! before its turn, another *round* adds the newer messages, so that no key is missing.

use serde_json::{Value, json};

use super::{Failure, Stream, refuse_if};
use crate::api::{ApiError, MILLISECOND, SECOND, SnapshotRequest, StreamEvent};
use crate::commit::Gate;
use crate::go_format::{ArchiveWriter, SavedConsumer};
use crate::interface::{LinkId, Nanos, Receivers};
use crate::links::protocol::{self, Message};
use crate::links::{Address, PendingAnswer, Purpose};
use crate::store::Fault;
use crate::subjects::Filter;

/// Most backups of one stream at a time.
const SNAPSHOTS_MAX: usize = 4;

/// Most rounds of a backup.
const ROUNDS_MAX: u32 = 16;

/// Time in which the client of a backup or restore must make its next move.
pub(super) const PATIENCE: Nanos = 10 * SECOND;

/// Time after which a subscription with wildcards starts a backup, too. That for the responses of
/// the `nats` command also matches the chunks, but drops them.
const WILDCARD_DELAY: Nanos = 2 * SECOND;

/// Time between two looks at something that wakes no task.
pub(super) const POLL_PERIOD: Nanos = 10 * MILLISECOND;

/// Bytes of messages after which the other input of the stream gets its turn.
const TURN_BYTES: usize = 1 << 20;

/// A backup in progress.
pub(super) struct Backup {
    client: Vec<u8>,
    started: Nanos,
    /// Sends the chunks, and receives their acknowledgements.
    link: LinkId,
    subject: String,
    reply: String,
    /// The last question about the subscription of the client, until it exists.
    question: Option<PendingAnswer>,
    writer: ArchiveWriter,
    chunk_bytes: usize,
    chunks: usize,
    /// Number of chunks that the window allows so far.
    chunks_max: usize,
    next: u64,
    /// The last sequence of the round, and the number of its messages that are not copied.
    last: u64,
    missing: u64,
    rounds: u32,
    is_written: bool,
    deadline: Nanos,
    timer: Nanos,
}

impl Backup {
    pub(super) fn timer(&self) -> Nanos {
        self.timer
    }

    /// Returns whether the client has subscribed, which it may do after the response.
    fn has_receiver(&mut self, gate: &Gate) -> bool {
        let receivers = if gate.now() - self.started < WILDCARD_DELAY {
            Receivers::Literal
        } else {
            Receivers::Any
        };
        match self.question.as_ref().and_then(|question| question.get()) {
            Some((true, _)) => self.question = None,
            Some(_) if self.timer <= gate.now() => {
                self.question = Some(gate.links().ask(
                    self.link,
                    self.subject.as_bytes(),
                    receivers,
                ))
            }
            _ => {}
        }
        if self.timer <= gate.now() {
            self.timer = gate.now() + POLL_PERIOD;
        }
        self.question.is_none()
    }

    fn send_chunk(&mut self, gate: &mut Gate) {
        let (payload, mut out) = (self.writer.take(self.chunk_bytes), Vec::new());
        self.chunks += 1;
        let reply = format!("{}.{}.{}", self.reply, payload.len(), self.chunks);
        Message {
            subject: self.subject.as_bytes(),
            reply: reply.as_bytes(),
            headers: b"",
            payload,
        }
        .publish(&mut out);
        gate.deliver(self.link, Some(out), self.last);
    }
}

impl Stream {
    /// Starts a backup, and returns the body of the response.
    pub(super) async fn start_snapshot(
        &mut self,
        request: SnapshotRequest,
        client: &[u8],
    ) -> Result<Value, Failure> {
        let subject = request.deliver_subject;
        refuse_if(!self.is_serving(), ApiError::TEMPORARILY_UNAVAILABLE)?;
        refuse_if(
            self.snapshots.len() >= SNAPSHOTS_MAX,
            ApiError::snapshot_failed("too many snapshots in progress"),
        )?;
        let (mut state, now) = (self.state().await?, self.runtime.now());
        if request.no_consumers {
            state.consumer_count = 0;
        }
        let mut writer = ArchiveWriter::new(&state, now);
        if !request.no_consumers {
            self.archive_consumers(&mut writer).await;
        }
        let size = |wanted: i64, default, max| {
            if wanted == 0 {
                default
            } else {
                wanted.clamp(1024, max) as usize
            }
        };
        let chunk_bytes = size(request.chunk_size, 128 << 10, 1 << 20);
        let reply = format!(
            "$JS.SNAPSHOT.ACK.{}.{}",
            self.config.name,
            self.runtime.random_name(22)
        );
        let links = self.gate.links();
        let link = links.open(self.account.name(), true);
        links.subscribe(
            link,
            &format!("{reply}.>"),
            "",
            Address {
                purpose: Purpose::Backup,
                task: self.task,
                id: link.0,
            },
        );
        self.snapshots.push(Backup {
            client: client.into(),
            started: now,
            question: Some(links.ask(link, subject.as_bytes(), Receivers::Literal)),
            link,
            subject,
            reply,
            writer,
            chunk_bytes,
            chunks: 0,
            chunks_max: (size(request.window_size, 8 << 20, 32 << 20) / chunk_bytes).max(1),
            next: state.first_seq,
            last: state.last_seq,
            missing: state.messages,
            rounds: 1,
            is_written: false,
            deadline: now + PATIENCE,
            timer: now,
        });
        self.gate.advise(StreamEvent::SnapshotCreate {
            client,
            state: &state,
        });
        Ok(json!({ "config": *self.config, "state": state }))
    }

    async fn archive_consumers(&self, writer: &mut ArchiveWriter) {
        for consumer in self.consumers.visible() {
            let (position, unacknowledged) = consumer.progress();
            self.runtime.pace(300 + 30 * unacknowledged.len()).await;
            writer.add_consumer(
                &consumer.config().name,
                &SavedConsumer {
                    definition: consumer.definition().clone(),
                    position,
                    unacknowledged,
                },
            );
        }
    }

    /// Handles the answer to a chunk.
    pub(super) fn confirm_chunk(&mut self, id: u64, message: Message) {
        let Some(place) = self
            .snapshots
            .iter()
            .position(|snapshot| snapshot.link.0 == id)
        else {
            return;
        };
        self.snapshots[place].chunks_max += 1;
        if message.headers.starts_with(b"NATS/1.0 503") {
            let snapshot = self.snapshots.remove(place);
            self.end_snapshot(snapshot, Err("408 No Interest"));
        }
    }

    pub(super) async fn serve_snapshots(&mut self) {
        for place in (0..self.snapshots.len()).rev() {
            let mut snapshot = self.snapshots.remove(place);
            match self.advance_snapshot(&mut snapshot).await {
                Ok(true) => self.end_snapshot(snapshot, Ok(())),
                Ok(false) if self.runtime.now() < snapshot.deadline => {
                    self.snapshots.push(snapshot)
                }
                Ok(false) if snapshot.question.is_some() => {
                    self.end_snapshot(snapshot, Err("408 No Interest"))
                }
                Ok(false) => self.end_snapshot(snapshot, Err("408 No Flow Response")),
                Err(fault) => {
                    self.end_snapshot(snapshot, Err("500 a message is damaged or cannot be read"));
                    return self.handle_fault(fault).await;
                }
            }
        }
    }

    /// Sends what the client has room for. Returns whether that was everything.
    async fn advance_snapshot(&mut self, snapshot: &mut Backup) -> Result<bool, Fault> {
        if !snapshot.has_receiver(&self.gate) {
            return Ok(false);
        }
        let mut bytes = 0;
        while bytes < TURN_BYTES {
            if !snapshot.is_written && snapshot.writer.ready_bytes() < snapshot.chunk_bytes {
                bytes += self.copy_next(snapshot).await?;
            } else if snapshot.writer.ready_bytes() == 0 {
                return Ok(true);
            } else if snapshot.chunks < snapshot.chunks_max
                && self.gate.links().room(Some(snapshot.link)) > 0
            {
                snapshot.send_chunk(&mut self.gate);
            } else {
                self.gate.links().await_room();
                snapshot.timer = snapshot.deadline;
                return Ok(false);
            }
            snapshot.deadline = self.runtime.now() + PATIENCE;
        }
        snapshot.timer = 0;
        Ok(false)
    }

    /// Adds a message to the archive and returns its length, or ends the round.
    async fn copy_next(&mut self, snapshot: &mut Backup) -> Result<usize, Fault> {
        let all = Filter::default();
        if let Some(entry) = self
            .store
            .next(snapshot.next, &all)
            .await?
            .filter(|entry| entry.sequence <= snapshot.last)
        {
            snapshot.writer.add_message(self.store.read(&entry).await?);
            (snapshot.next, snapshot.missing) =
                (entry.sequence + 1, snapshot.missing.saturating_sub(1));
            self.runtime.pace(20 + entry.length as usize / 4).await;
            return Ok(entry.length as usize);
        }
        if snapshot.missing > 0
            && (self.config.max_msgs_per_subject > 0 || self.config.allow_rollup_hdrs)
        {
            if snapshot.rounds < ROUNDS_MAX {
                (snapshot.last, snapshot.rounds) = (self.store.last(), snapshot.rounds + 1);
                snapshot.missing = self.store.count(snapshot.next, &all).await?;
                return Ok(0);
            }
            log::warn!(
                "{self} changes faster than its backup is taken, which may lack some subjects"
            );
        }
        snapshot.writer.finish();
        snapshot.is_written = true;
        Ok(0)
    }

    /// Ends a backup. An error is a status.
    fn end_snapshot(&mut self, snapshot: Backup, result: Result<(), &str>) {
        let (error, mut out) = (result.err(), Vec::new());
        match error {
            Some(error) => log::warn!("{self} has not completed a backup: {error}"),
            None => log::info!("{self} has sent a backup"),
        }
        protocol::status(
            &mut out,
            snapshot.subject.as_bytes(),
            error.unwrap_or("204"),
            &[],
        );
        let revealed = if result.is_ok() { snapshot.last } else { 0 };
        self.gate.deliver(snapshot.link, Some(out), revealed);
        self.gate.deliver(snapshot.link, None, revealed);
        self.gate.advise(StreamEvent::SnapshotComplete {
            client: &snapshot.client,
            start: snapshot.started,
            error: error.unwrap_or_default(),
        });
    }

    pub(super) fn abort_snapshots(&mut self) {
        while let Some(snapshot) = self.snapshots.pop() {
            self.end_snapshot(snapshot, Err("500 the stream is no longer available"));
        }
    }
}
