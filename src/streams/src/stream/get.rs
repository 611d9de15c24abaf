//! Reading single messages and batches without a consumer.
//!
//! A damaged message ends a get with [`Fault::Damaged`]. The turn then removes that message, and
//! calls again.

use std::io::Write;

use gnatsd_core::link::denials::Denials;

use super::subscriptions::answers_for_origin;
use crate::api::{self, ApiError, GetRequest, StoredMessage, StreamConfig, Time, status};
use crate::commit::Gate;
use crate::contents::Contents;
use crate::format::{Entry, HEAD_BYTES, Record, SEQUENCE_MAX};
use crate::links::protocol::{self, Headers, Message};
use crate::services::{Account, Caller};
use crate::store::{Fault, Store};
use crate::subjects::Filter;

/// Most bytes in the answer to a batched get. Its last status tells how many messages remain.
const BATCH_BYTES_MAX: usize = 32 << 20;

/// Most subjects in the answer to `multi_last`.
const SUBJECTS_MAX: usize = 1024;

/// Starts the headers of a stored message that is sent under another subject.
pub(super) fn describe<'a>(buffer: &'a mut Vec<u8>, record: &Record, stream: &str) -> Headers<'a> {
    Headers::copy(
        buffer,
        record.headers,
        &[
            "Nats-Stream:",
            "Nats-Subject:",
            "Nats-Sequence:",
            "Nats-Time-Stamp:",
        ],
    )
    .text("Stream", stream)
    .text("Subject", record.subject)
    .number("Sequence", record.sequence)
    .with("Time-Stamp", |out| {
        drop(write!(out, "{}", Time(record.time)))
    })
}

/// Returns the lowest sequence that a request may get.
async fn start_of(store: &mut Store, request: &GetRequest) -> Result<u64, Fault> {
    match request.start_time {
        Some(Time(time)) => store.sequence_at(time).await,
        None => Ok(request.seq.min(SEQUENCE_MAX)),
    }
}

/// Finds the one message that a request selects.
async fn select(
    store: &mut Store,
    request: &GetRequest,
    last_by_subject: &[u8],
) -> Result<Option<Entry>, Fault> {
    let entry = if last_by_subject.is_empty() {
        let from = start_of(store, request).await?;
        match request.next_by_subj.as_str() {
            "" => store.entry(from).await?,
            pattern => store.next(from, &Filter::new([pattern])).await?,
        }
    } else {
        store.last_by_subject(last_by_subject).await?
    };
    Ok(entry.inspect(|entry| store.note_get(entry)))
}

/// Returns the message for `STREAM.MSG.GET`.
pub(super) async fn get(
    store: &mut Store,
    request: &GetRequest,
    caller: &Caller,
) -> Result<Result<StoredMessage, ApiError>, Fault> {
    let Some(entry) = select(store, request, request.last_by_subj.as_bytes()).await? else {
        return Ok(Err(ApiError::NO_MESSAGE_FOUND));
    };
    let record = store.read(&entry).await?;
    if (caller.denials.as_ref()).is_some_and(|it| it.withholds(record.subject, record.headers)) {
        return Ok(Err(ApiError::denied()));
    }
    Ok(Ok(StoredMessage::new(
        record.sequence,
        record.time,
        record.subject,
        if request.no_hdr { &[] } else { record.headers },
        record.payload,
    )))
}

/// Returns whether a mirror has got a direct get that its origin answers by itself.
pub(super) fn is_for_origin(account: &Account, config: &StreamConfig, message: Message) -> bool {
    config.mirror.as_ref().is_some_and(|mirror| {
        mirror.name != config.name
            && message.subject.split(|byte| *byte == b'.').nth(4) == Some(mirror.name.as_bytes())
            && !answers_for_origin(config, account)
    })
}

/// A request to `$JS.API.DIRECT.GET`, and how much of it has been answered.
pub(super) struct DirectGet<'a> {
    message: Message<'a>,
    denials: Option<Box<Denials>>,
    batch: Option<Box<Batch>>,
}

/// The messages of a batch that have not been sent.
struct Batch {
    filter: Filter,
    /// The sequences for `multi_last`. Without them, all matching messages from `from` on count.
    chosen: std::vec::IntoIter<u64>,
    from: u64,
    /// Highest sequence that `multi_last` has considered.
    until: u64,
    /// Number of matching messages from `from` on.
    pending: u64,
    /// Number of messages that the request still allows.
    messages_left: u64,
    /// Sequence of the message that was sent last.
    previous: u64,
    sent_bytes: u64,
}

/// Converts a limit of a request, in which 0 means "no limit".
fn or_endless(limit: i64) -> u64 {
    if limit > 0 { limit as u64 } else { u64::MAX }
}

impl<'a> DirectGet<'a> {
    #[inline]
    pub(super) fn new(message: Message<'a>) -> Self {
        Self {
            message,
            denials: Denials::parse(message.headers).map(Box::new),
            batch: None,
        }
    }

    /// Sends the answers. After a fault, a further call sends those that are missing.
    pub(super) async fn answer(
        &mut self,
        contents: &mut Contents,
        gate: &mut Gate,
        buffer: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        let message = self.message;
        let names = message
            .subject
            .get("$JS.API.DIRECT.GET.".len()..)
            .unwrap_or_default();
        let subject = names
            .iter()
            .position(|byte| *byte == b'.')
            .map(|end| &names[end + 1..]);
        let level = protocol::nats_field(message.headers, "Required-Api-Level");
        let status = match GetRequest::parse_direct(message.payload, subject.is_some()) {
            _ if !level.is_none_or(api::is_level_supported) => status::REQUIRED_API_LEVEL,
            Err(status) => status,
            Ok(request) if request.batch > 0 || !request.multi_last.is_empty() => {
                return Box::pin(self.answer_batch(contents, gate, &request, buffer)).await;
            }
            Ok(request) => {
                let subject = subject.unwrap_or(request.last_by_subj.as_bytes());
                if let Some(entry) = select(contents.search(), &request, subject).await? {
                    let out = gate.revealing(entry.sequence);
                    let to = (message.reply, self.denials.as_deref());
                    let sent = send(contents, out, to, &entry, &request, None, buffer);
                    return sent.await.map(drop);
                }
                status::MESSAGE_NOT_FOUND
            }
        };
        protocol::status(gate.events(), message.reply, status, &[]);
        Ok(())
    }

    async fn answer_batch(
        &mut self,
        contents: &mut Contents,
        gate: &mut Gate,
        request: &GetRequest,
        buffer: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        let reply = self.message.reply;
        let batch = match &mut self.batch {
            Some(batch) => batch,
            None => match Batch::new(contents.search(), request).await? {
                Ok(batch) => self.batch.insert(Box::new(batch)),
                Err(status) => {
                    protocol::status(gate.events(), reply, status, &[]);
                    return Ok(());
                }
            },
        };
        while let Some(entry) = batch.next(contents.search()).await? {
            let place = Some((batch.pending, batch.previous));
            let to = (reply, self.denials.as_deref());
            if !send(contents, gate.events(), to, &entry, request, place, buffer).await? {
                return Ok(());
            }
            batch.previous = entry.sequence;
            batch.sent_bytes += u64::from(entry.length) - HEAD_BYTES as u64;
            if batch.sent_bytes >= or_endless(request.max_bytes)
                || gate.held_bytes() >= BATCH_BYTES_MAX
            {
                break;
            }
        }
        let fields = [
            ("Num-Pending", batch.pending),
            ("Last-Sequence", batch.previous),
            ("UpTo-Sequence", batch.until),
        ];
        let count = if request.multi_last.is_empty() { 2 } else { 3 };
        protocol::status(gate.events(), reply, status::END_OF_BATCH, &fields[..count]);
        Ok(())
    }
}

impl Batch {
    /// Selects the messages of a request, or returns the status that takes their place.
    async fn new(
        store: &mut Store,
        request: &GetRequest,
    ) -> Result<Result<Self, &'static str>, Fault> {
        let from = start_of(store, request).await?;
        let filter = Filter::new([&request.next_by_subj]);
        let until = match request.up_to_time {
            Some(Time(time)) => store.sequence_at(time).await? - 1,
            None if request.up_to_seq > 0 => request.up_to_seq,
            None => store.last(),
        };
        let mut chosen = Vec::new();
        let pending = if request.multi_last.is_empty() {
            match store.count(from, &filter).await? {
                0 => return Ok(Err(status::MESSAGE_NOT_FOUND)),
                count => count,
            }
        } else {
            let subjects = Filter::new(&request.multi_last);
            chosen = store.last_per_subject(&subjects, until).await?;
            match chosen.len() {
                0 => return Ok(Err(status::NO_RESULTS)),
                1..=SUBJECTS_MAX => chosen.retain(|sequence| *sequence >= from),
                _ => return Ok(Err(status::TOO_MANY_RESULTS)),
            }
            chosen.len() as u64
        };
        Ok(Ok(Self {
            filter,
            chosen: chosen.into_iter(),
            from,
            until,
            pending,
            messages_left: pending.min(or_endless(request.batch)),
            previous: 0,
            sent_bytes: 0,
        }))
    }

    /// Takes the next message.
    async fn next(&mut self, store: &mut Store) -> Result<Option<Entry>, Fault> {
        if self.messages_left == 0 {
            return Ok(None);
        }
        let from = self.chosen.next().unwrap_or(self.from);
        let entry = store.next(from, &self.filter).await?;
        Ok(entry.inspect(|entry| {
            self.from = entry.sequence + 1;
            self.pending -= 1;
            self.messages_left -= 1;
        }))
    }
}

/// Appends a stored message to `out`, and returns `true`, or else the status that it is denied. In
/// a batch, `place` has the number of following messages and the sequence of the previous one.
async fn send(
    contents: &mut Contents,
    out: &mut Vec<u8>,
    (reply, denials): (&[u8], Option<&Denials>),
    entry: &Entry,
    request: &GetRequest,
    place: Option<(u64, u64)>,
    buffer: &mut Vec<u8>,
) -> Result<bool, Fault> {
    contents
        .runtime()
        .pace(100 + entry.length as usize / 32 + denials.map_or(0, Denials::work))
        .await;
    let config = contents.config().clone();
    let record = contents.search().read(entry).await?;
    if denials.is_some_and(|it| it.withholds(record.subject, record.headers)) {
        protocol::status(out, reply, status::DENIED, &[]);
        return Ok(false);
    }
    let (pending, previous) = place.unzip();
    let headers = describe(buffer, &record, &config.name)
        .number("Num-Pending", pending)
        .number("Last-Sequence", previous)
        .end();
    Message {
        subject: reply,
        reply: b"",
        headers: if request.no_hdr { &[] } else { headers },
        payload: record.payload,
    }
    .publish(out);
    Ok(true)
}
