//! Encoding of the messages and notices that one shard sends to another.
//!
//! A *batch* is a sequence of records without gaps. (Batches of interest changes have an encoding
//! of their own.)
//!
//! ```text
//! publisher    1 | conn u64 | account u32                      publisher of the next messages
//! message      2 | flags | subject u32 | tail u32 | body u32
//!                | [headers u32] [forwarded] [groups] | subject | tail
//!                  forwarded: tried u64 | forwards u16 | origin | account u32
//!                  groups: request u64 | count u32 | (hash of the name u64)*
//! repeat       3 | tail u32 | body u32 | tail                  one more message like the last one
//! run          4 | shape | tails                               several messages like the last one
//!                  shape: kind | count u32 | gap u32 | tail u32 | body u32, see `RunShape`
//! shared       5 | index u32 | message                         the body is beside the records
//! imported     6 | shard u16 | message or shared               it has passed a service import
//! unanswered   7 | origin | request u64 | lengths | subject | reply       nobody received it
//! notice       8 | kind | value u64                            see `Notice`
//! started      9 | cid u64 | lengths | sid | subject | queue | account u32     a new subscription
//! ended       10 | cid u64 | lengths | sid                     a subscription has ended
//! detour      11 | kind | message, shared or imported          see `Detour`; always as forwarded
//! label       12 | label u64                                   `Label` of the next message
//! ```
//!
//! All numbers are little-endian. In a message, `subject`, `tail` and `body` are lengths in bytes.
//! `headers` is twice their length, plus 1 for a message of a stream. `origin` is a shard u16 and a
//! [`ConnRef`] u64, and `request` is a [`RequestId`] or 0. The parts of an operation are shorter
//! than 2 GiB, so their lengths fit.
//!
//! The messages in a repeat or a run have the publisher and the subject of the message before them,
//! and are [plain](Envelope::is_plain).

use std::ops::Range;

use super::envelope::{Envelope, Forwarded, Groups, HASH_BYTES, Permit};
use super::requests::RequestId;
use crate::bytes::take;
use crate::engine::Batch;
use crate::engine::connections::Lag;
use crate::engine::refs::{ConnRef, Origin};
use crate::interest::{AccountId, ClientChange, Label, client_changes};
use crate::proto::{Run, RunLens, RunShape};
use crate::shard_set::ShardSet;

const PUBLISHER: u8 = 1;
const MESSAGE: u8 = 2;
const REPEAT: u8 = 3;
const RUN: u8 = 4;
const SHARED: u8 = 5;
const IMPORTED: u8 = 6;
const UNANSWERED: u8 = 7;
const NOTICE: u8 = 8;
const DETOUR: u8 = 11;
const LABEL: u8 = 12;

/// Length of the part of a message record that is always there, in bytes.
const MESSAGE_HEAD_BYTES: usize = 14;

const TO_PLAIN: u8 = 1;
/// Flag of a message whose subject is left out, because it is that of the previous one.
const SAME_SUBJECT: u8 = 2;
const HEADERS: u8 = 4;
const FORWARDED: u8 = 8;
const NO_ECHO: u8 = 16;
const WANTS_NO_RESPONDERS: u8 = 32;
/// Flag of a message for queue groups, or with a [`RequestId`].
const GROUPS: u8 = 64;
const NO_REPLY_PERMIT: u8 = 128;

/// Record in a batch that is not for the subscribers of the receiving shard.
#[derive(Debug)]
pub(crate) enum Record<'a> {
    Notice(Notice),
    Unanswered(Unanswered<'a>),
    /// A client's subscription has begun or ended. Only the shard that owns the routes gets this.
    Client(ClientChange<'a>),
    Detour(Detour, Envelope<'a>),
}

/// What a shard must do with a message whose receivers are not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detour {
    /// The message answers an imported request of this shard, and belongs into another account.
    Reply,
    /// The shard must publish the reply for all shards. It is the oldest one that has had to wait.
    Publish,
    /// The shard must publish a report of the server for all shards.
    Report,
    /// The message describes the responder of a request whose latency this shard measures.
    Measurement,
    /// The message has events for a trace of this shard. With `to_plain`, they are the last ones of
    /// their copy.
    TraceEvents,
}

/// What one shard tells another about its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// Whether a subscriber of this publisher lags, or has caught up.
    Lag(ConnRef, Lag),
    /// Size of the batches that the shard wants to receive, in bytes.
    BatchSize(usize),
    /// Number of times that the shard's congestion has begun or ended. While it is odd, clients
    /// must not publish to the shard.
    Congestion(u64),
    /// The shard's report in a round of a stop or a halt.
    Round(super::Report),
    /// Number of the latest [roll call](super::roll_calls) of the shard.
    RollCall(u64),
    /// Number of the latest roll call that the shard has heard.
    Present(u64),
}

/// Report that nobody has received a copy of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unanswered<'a> {
    pub(crate) origin: Origin,
    pub(crate) request: Option<RequestId>,
    pub(crate) subject: &'a [u8],
    pub(crate) reply: &'a [u8],
}

impl Notice {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        let (kind, value) = match self {
            Notice::Lag(conn, lag) => (5 + lag as u8, conn.bits()),
            Notice::RollCall(number) => (0, number),
            Notice::Present(number) => (1, number),
            Notice::BatchSize(bytes) => (2, bytes as u64),
            Notice::Congestion(changes) => (3, changes),
            Notice::Round(it) => (4, u64::from(it.is_active) | u64::from(it.objects) << 1),
        };
        out.extend_from_slice(&[NOTICE, kind]);
        out.extend_from_slice(&value.to_le_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let ([kind], value) = (take_array(bytes)?, take_u64(bytes)?);
        Some(match kind {
            5.. => {
                let lags = [
                    Lag::Ended,
                    Lag::Client,
                    Lag::Server,
                    Lag::Stuck,
                    Lag::Stream,
                ];
                Notice::Lag(ConnRef::from_bits(value), *lags.get(usize::from(kind - 5))?)
            }
            0 => Notice::RollCall(value),
            1 => Notice::Present(value),
            2 => Notice::BatchSize(value as usize),
            3 => Notice::Congestion(value),
            _ => Notice::Round(super::Report {
                is_active: value & 1 != 0,
                objects: value & 2 != 0,
            }),
        })
    }
}

impl<'a> Unanswered<'a> {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.push(UNANSWERED);
        push_origin(out, self.origin);
        out.extend_from_slice(&RequestId::encode(self.request).to_le_bytes());
        push_len(out, self.subject.len());
        push_len(out, self.reply.len());
        out.extend_from_slice(self.subject);
        out.extend_from_slice(self.reply);
    }

    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let (origin, request) = (take_origin(bytes)?, RequestId::decode(take_u64(bytes)?));
        let (subject_len, reply_len) = (take_len(bytes)?, take_len(bytes)?);
        Some(Unanswered {
            origin,
            request,
            subject: take(bytes, subject_len)?,
            reply: take(bytes, reply_len)?,
        })
    }
}

#[inline]
pub(super) fn push_publisher(out: &mut Vec<u8>, conn: ConnRef, account: AccountId) {
    let mut record = [PUBLISHER; 13];
    record[1..9].copy_from_slice(&conn.bits().to_le_bytes());
    record[9..].copy_from_slice(&account.0.to_le_bytes());
    out.extend_from_slice(&record);
}

#[inline]
pub(super) fn push_label(out: &mut Vec<u8>, label: Label) {
    let mut record = [LABEL; 9];
    record[1..].copy_from_slice(&label.to_bytes());
    out.extend_from_slice(&record);
}

/// Appends a message with the publisher and the subject of the previous one.
#[inline]
pub(super) fn push_repeat(out: &mut Vec<u8>, tail: &[u8], body_len: usize) {
    let lens = u64::from(tail.len() as u32) | (body_len as u64) << 32;
    let mut head = [REPEAT; 9];
    head[1..].copy_from_slice(&lens.to_le_bytes());
    out.reserve(head.len() + tail.len());
    out.extend_from_slice(&head);
    out.extend_from_slice(tail);
}

/// Appends several messages with the publisher and the subject of the previous one. They must have
/// no headers.
pub(super) fn push_run(out: &mut Vec<u8>, run: &Run<'_>) {
    let (span, RunShape { count, gap, lens }) = run.span();
    // One long copy is faster than one for each tail, unless the gaps add many bytes.
    let has_gaps = gap * count <= run.len_with(0) / 4;
    let (tail, body) = match lens {
        RunLens::Equal { tail, body } => (tail, body),
        RunLens::Mixed { tails, bodies, .. } => (tails, bodies),
    };
    out.extend_from_slice(&[RUN, run.is_mixed().into()]);
    for len in [count, if has_gaps { gap } else { 0 }, tail, body] {
        push_len(out, len);
    }
    match has_gaps {
        true => out.extend_from_slice(span),
        false => run.append_to(out, &[]),
    }
}

/// Appends a message. Its subject is left out if `is_same_subject` is set.
///
/// # Cost
/// Linear in the appended bytes, which the caller charges.
#[inline(always)]
pub(super) fn push_message(batch: &mut Batch, message: &Envelope<'_>, is_same_subject: bool) {
    debug_assert_ne!(
        message.permit,
        Permit::Unchecked,
        "only this shard can check it"
    );
    let out = &mut batch.bytes;
    if message.is_imported {
        let [low, high] = message.origin.shard.to_le_bytes();
        out.extend_from_slice(&[IMPORTED, low, high]);
    }
    if let Some(body) = message.shared_body {
        out.push(SHARED);
        push_len(out, batch.bodies.len());
        batch.bodies.push(body.clone());
    }
    let subject = if is_same_subject {
        &[]
    } else {
        message.subject
    };
    let headers = message.headers_len * 2 + usize::from(message.is_from_stream);
    let has_groups = !message.groups.is_empty() || message.request.is_some();
    let flag = |flag: u8, is_set: bool| flag * u8::from(is_set);
    let mut head = [MESSAGE; MESSAGE_HEAD_BYTES];
    head[1] = flag(TO_PLAIN, message.to_plain)
        | flag(SAME_SUBJECT, is_same_subject)
        | flag(HEADERS, headers > 0)
        | flag(FORWARDED, message.forwarded.is_some())
        | flag(NO_ECHO, message.is_no_echo)
        | flag(WANTS_NO_RESPONDERS, message.wants_no_responders)
        | flag(GROUPS, has_groups)
        | flag(NO_REPLY_PERMIT, message.permit != Permit::Granted);
    head[2..6].copy_from_slice(&(subject.len() as u32).to_le_bytes());
    head[6..10].copy_from_slice(&(message.tail.len() as u32).to_le_bytes());
    head[10..].copy_from_slice(&(message.body_len as u32).to_le_bytes());
    out.reserve(64 + message.groups.bytes.len() + subject.len() + message.tail.len());
    out.extend_from_slice(&head);
    if headers > 0 {
        push_len(out, headers);
    }
    if let Some(forwarded) = message.forwarded {
        out.extend_from_slice(&forwarded.tried.bits().to_le_bytes());
        out.extend_from_slice(&forwarded.forwards.to_le_bytes());
        push_origin(out, message.origin);
        out.extend_from_slice(&message.account.0.to_le_bytes());
    }
    if has_groups {
        out.extend_from_slice(&RequestId::encode(message.request).to_le_bytes());
        push_len(out, message.groups.iter().len());
        for hash in message.groups.iter() {
            out.extend_from_slice(&hash.to_le_bytes());
        }
    }
    out.extend_from_slice(subject);
    out.extend_from_slice(message.tail);
}

/// Appends a message that takes a detour. It neither uses nor changes the publisher and the subject
/// that other records refer to.
#[inline(never)]
pub(super) fn push_detour(batch: &mut Batch, detour: Detour, message: &Envelope<'_>) {
    batch.bytes.extend_from_slice(&[DETOUR, detour as u8]);
    let forwarded = Some(Forwarded::default());
    push_message(
        batch,
        &Envelope {
            forwarded,
            ..*message
        },
        false,
    );
}

/// Place in a batch at which reading continues in a later turn.
#[derive(Clone, Debug)]
pub(super) struct Position {
    /// Offset of the next record.
    at: usize,
    /// Subject of the previous message.
    subject: Range<usize>,
    origin: Origin,
    account: AccountId,
    /// Messages that are left of the run before `at`.
    run: Option<RunShape>,
}

impl Position {
    /// Returns the start of a batch from shard `from`.
    #[inline]
    pub(super) fn start(from: u16) -> Self {
        let conn = ConnRef::from_bits(u64::MAX);
        Position {
            at: 0,
            subject: 0..0,
            origin: Origin { shard: from, conn },
            account: AccountId::DEFAULT,
            run: None,
        }
    }

    #[inline]
    pub(super) fn is_end_of(&self, batch: &Batch) -> bool {
        self.at == batch.bytes.len() && self.run.is_none()
    }
}

/// Reads the records of a batch.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    batch: &'a Batch,
    rest: &'a [u8],
    /// Value of `rest` before the last record was read.
    before: &'a [u8],
    subject: &'a [u8],
    origin: Origin,
    account: AccountId,
    /// Messages of the last record that are not consumed yet, if it was a run.
    run: Option<Run<'a>>,
    /// Flags of the last message.
    flags: u8,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(batch: &'a Batch, position: &Position) -> Self {
        let bytes = &batch.bytes[..];
        let run = |shape: RunShape| Run::new(&bytes[position.at - shape.span_len()..], shape);
        Reader {
            batch,
            rest: &bytes[position.at..],
            before: &[],
            subject: &bytes[position.subject.clone()],
            origin: position.origin,
            account: position.account,
            run: position.run.and_then(run),
            flags: 0,
        }
    }

    #[inline]
    pub(super) fn position(&self) -> Position {
        let bytes = &self.batch.bytes;
        let subject_at = self.subject.as_ptr().addr() - bytes.as_ptr().addr();
        Position {
            at: bytes.len() - self.rest.len(),
            subject: subject_at..subject_at + self.subject.len(),
            origin: self.origin,
            account: self.account,
            run: self.run.map(|run| run.span().1),
        }
    }

    /// Returns the label of the next message, if it has one. Call it before [`Self::read`].
    #[inline(always)]
    pub(crate) fn read_label(&mut self) -> Option<Label> {
        match self.rest.split_first_chunk::<9>()? {
            ([LABEL, label @ ..], rest) if self.run.is_none() => {
                self.rest = rest;
                Some(Label::from_bytes(*label))
            }
            _ => None,
        }
    }

    /// Replaces `message` with the next one. For a run, this is its first message that was not
    /// [consumed](Self::consume). Returns `false` at another kind of record, and at the end.
    ///
    /// # Panics
    /// If the batch is malformed, which only a fault of the sending shard can cause.
    #[inline(always)]
    pub(crate) fn read(&mut self, message: &mut Envelope<'a>) -> bool {
        if self.rest.first() == Some(&PUBLISHER) && self.run.is_none() {
            self.read_publisher().expect("a valid publisher");
        }
        self.before = self.rest;
        match self.rest.first().filter(|_| self.run.is_none()) {
            Some(&MESSAGE) => self.read_message(message).expect("a valid message"),
            Some(&(SHARED | IMPORTED)) => self.read_any(message).expect("a valid message"),
            _ => {
                let Some((tail, body_len)) = self.read_repeat() else {
                    return false;
                };
                *message = Envelope::plain(self.account, self.origin, self.subject, tail, body_len);
                self.flags = TO_PLAIN;
            }
        }
        true
    }

    /// Returns whether the next record is a message that takes a detour.
    #[inline]
    pub(crate) fn is_at_detour(&self) -> bool {
        self.rest.first() == Some(&DETOUR)
    }

    /// Returns the next record, which must not be a message, or `None` at the end of the batch.
    #[inline]
    pub(crate) fn read_other(&mut self) -> Option<Record<'a>> {
        let record = self.decode_other(*self.rest.first()?);
        Some(record.expect("a valid record"))
    }

    /// Returns the accounts and subjects of the messages that follow, up to another kind of record.
    /// A run counts as one message.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = (AccountId, &'a [u8])> + use<'a> {
        let (mut reader, mut message) = (self.clone(), self.placeholder());
        std::iter::from_fn(move || {
            reader.run = None;
            reader.read_label();
            let has_next = reader.read(&mut message);
            has_next.then_some((message.account, message.subject))
        })
    }

    /// Returns a message for [`read`](Self::read) to replace.
    #[inline]
    pub(crate) fn placeholder(&self) -> Envelope<'a> {
        Envelope::plain(self.account, self.origin, &[], &[], 0)
    }

    /// Goes back to the start of the message or the other record that was read last.
    pub(crate) fn unread(&mut self) {
        if self.run.is_none() {
            self.rest = self.before;
        }
    }

    /// Returns the current run, from its first message that was not consumed.
    #[inline]
    pub(crate) fn run(&self) -> Option<&Run<'a>> {
        self.run.as_ref()
    }

    /// Records that the message that was read last is delivered.
    #[inline]
    pub(crate) fn consume(&mut self) {
        if self.run.is_some() {
            self.consume_first_of_run();
        }
    }

    #[inline(never)]
    fn consume_first_of_run(&mut self) {
        self.run = self.run.and_then(|run| run.after_first());
    }

    /// Records that `start`, with which the current run begins, is delivered.
    #[inline]
    pub(crate) fn consume_run(&mut self, start: &Run<'_>) {
        self.run = self.run.and_then(|run| run.after(start));
    }

    /// Returns whether more messages with the publisher and the subject of the last one follow.
    #[inline]
    pub(crate) fn has_series(&self) -> bool {
        self.run.is_some()
            || match self.rest {
                [MESSAGE, flags, ..] => flags & SAME_SUBJECT != 0,
                rest => matches!(rest.first(), Some(&(REPEAT | RUN))),
            }
    }

    /// Replaces `message`, which was read last, with the next one if both have the same publisher
    /// and subject, and their receivers get them in the same form.
    #[inline(always)]
    pub(crate) fn read_next(&mut self, message: &mut Envelope<'a>) -> bool {
        if self.flags & !(SAME_SUBJECT | NO_ECHO) != TO_PLAIN {
            return self.read_similar(message);
        }
        let next = self.read_repeat();
        next.map(|next| (message.tail, message.body_len) = next)
            .is_some()
    }

    /// Like [`read_next`](Self::read_next), after a message that is not plain.
    #[inline(never)]
    fn read_similar(&mut self, message: &mut Envelope<'a>) -> bool {
        let flags = self.flags | SAME_SUBJECT;
        let is_similar = flags & FORWARDED == 0
            && matches!(*self.rest, [MESSAGE, next, ..] if next == flags)
            && self.has_form_of(message) == Some(true);
        is_similar && self.read_message(message).is_some()
    }

    /// Compares what the flags do not tell about the next message with `last`.
    #[inline(always)]
    fn has_form_of(&self, last: &Envelope<'_>) -> Option<bool> {
        let bytes = &mut self.rest.get(MESSAGE_HEAD_BYTES..)?;
        if self.flags & HEADERS != 0 && (take_len(bytes)? % 2 == 1 || last.is_from_stream) {
            return Some(false);
        }
        if self.flags & GROUPS != 0 {
            let is_traced =
                RequestId::decode(take_u64(bytes)?).is_some_and(|it| it.trace().is_some());
            return Some(!is_traced && (take_len(bytes)? == 0) == last.groups.is_empty());
        }
        Some(true)
    }

    /// Reads the tail and the body length of the next message, if it is a repeat or part of a run.
    #[inline(always)]
    fn read_repeat(&mut self) -> Option<(&'a [u8], usize)> {
        if self.run.is_none() {
            match self.rest.split_first_chunk::<9>()? {
                ([REPEAT, lens @ ..], rest) => {
                    let lens = u64::from_le_bytes(*lens);
                    let tail;
                    (tail, self.rest) = rest.split_at_checked(lens as u32 as usize)?;
                    return Some((tail, (lens >> 32) as usize));
                }
                ([RUN, ..], _) => self.run = self.read_run(),
                _ => return None,
            }
        }
        self.first_of_run()
    }

    #[inline(never)]
    fn first_of_run(&self) -> Option<(&'a [u8], usize)> {
        self.run?.messages().next()
    }

    #[inline(never)]
    fn read_run(&mut self) -> Option<Run<'a>> {
        let bytes = &mut self.rest;
        let [_, is_mixed] = take_array(bytes)?;
        let (count, gap) = (take_len(bytes)?, take_len(bytes)?);
        let lens = match (take_len(bytes)?, take_len(bytes)?) {
            (tail, body) if is_mixed == 0 => RunLens::Equal { tail, body },
            (tails, bodies) => RunLens::Mixed {
                tails,
                bodies,
                has_headers: false,
            },
        };
        let shape = RunShape { count, gap, lens };
        Run::new(take(bytes, shape.span_len())?, shape)
    }

    #[inline]
    fn read_publisher(&mut self) -> Option<()> {
        let bytes = &mut &take(&mut self.rest, 13)?[1..];
        self.origin.conn = ConnRef::from_bits(take_u64(bytes)?);
        self.account = AccountId(u32::from_le_bytes(take_array(bytes)?));
        Some(())
    }

    #[inline(always)]
    fn read_message(&mut self, message: &mut Envelope<'a>) -> Option<()> {
        // A copy of the slice can stay in registers.
        let bytes = &mut { self.rest };
        let head: [u8; MESSAGE_HEAD_BYTES] = take_array(bytes)?;
        let len_at = |at: usize| {
            u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize
        };
        let has = |flag: u8| head[1] & flag != 0;
        self.flags = head[1];
        *message = Envelope {
            to_plain: has(TO_PLAIN),
            is_no_echo: has(NO_ECHO),
            wants_no_responders: has(WANTS_NO_RESPONDERS),
            permit: if has(NO_REPLY_PERMIT) {
                Permit::Denied
            } else {
                Permit::Granted
            },
            ..Envelope::plain(self.account, self.origin, &[], &[], len_at(10))
        };
        if has(HEADERS) {
            let headers = take_len(bytes)?;
            (message.headers_len, message.is_from_stream) = (headers / 2, headers % 2 == 1);
        }
        if has(FORWARDED) {
            let tried = ShardSet::from_bits(take_u64(bytes)?);
            let forwards = u16::from_le_bytes(take_array(bytes)?);
            message.forwarded = Some(Forwarded { tried, forwards });
            message.origin = take_origin(bytes)?;
            message.account = AccountId(u32::from_le_bytes(take_array(bytes)?));
        }
        if has(GROUPS) {
            message.request = RequestId::decode(take_u64(bytes)?);
            message.is_special = message.request.is_some_and(|it| it.trace().is_some());
            let count = take_len(bytes)?;
            message.groups = Groups {
                bytes: take(bytes, count * HASH_BYTES)?,
            };
        }
        let subject = match has(SAME_SUBJECT) {
            true => self.subject,
            false => take(bytes, len_at(2))?,
        };
        (message.subject, message.tail) = (subject, take(bytes, len_at(6))?);
        (self.subject, self.rest) = (subject, *bytes);
        Some(())
    }

    /// Reads a message that may be imported or have a shared body.
    #[inline(never)]
    fn read_any(&mut self, message: &mut Envelope<'a>) -> Option<()> {
        let (mut shard, mut body) = (None, None);
        if let [IMPORTED, low, high, rest @ ..] = self.rest {
            (shard, self.rest) = (Some(u16::from_le_bytes([*low, *high])), rest);
        }
        if let [SHARED, rest @ ..] = self.rest {
            self.rest = rest;
            body = Some(self.batch.bodies.get(take_len(&mut self.rest)?)?);
        }
        self.read_message(message)?;
        message.origin.shard = shard.unwrap_or(message.origin.shard);
        // Like a forwarded message, it has no series.
        (message.is_imported, message.shared_body, self.flags) = (shard.is_some(), body, FORWARDED);
        Some(())
    }

    #[inline(never)]
    fn decode_other(&mut self, kind: u8) -> Option<Record<'a>> {
        if let client_changes::STARTED | client_changes::ENDED = kind {
            return ClientChange::read(&mut self.rest).map(Record::Client);
        }
        self.rest = &self.rest[1..];
        match kind {
            DETOUR => {
                let [kind] = take_array(&mut self.rest)?;
                let (subject, mut message) = (self.subject, self.placeholder());
                self.read_any(&mut message)?;
                (self.subject, message.forwarded) = (subject, None);
                let detours = [
                    Detour::Reply,
                    Detour::Publish,
                    Detour::Report,
                    Detour::Measurement,
                    Detour::TraceEvents,
                ];
                let detour = detours.get(usize::from(kind))?;
                Some(Record::Detour(*detour, message))
            }
            UNANSWERED => Unanswered::read(&mut self.rest).map(Record::Unanswered),
            NOTICE => Notice::read(&mut self.rest).map(Record::Notice),
            _ => None,
        }
    }
}

#[inline]
fn push_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&(len as u32).to_le_bytes());
}

fn push_origin(out: &mut Vec<u8>, origin: Origin) {
    out.extend_from_slice(&origin.shard.to_le_bytes());
    out.extend_from_slice(&origin.conn.bits().to_le_bytes());
}

#[inline]
fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    take(bytes, N)?.try_into().ok()
}

#[inline]
fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    take_array(bytes).map(u64::from_le_bytes)
}

#[inline]
fn take_len(bytes: &mut &[u8]) -> Option<usize> {
    take_array(bytes).map(|len| u32::from_le_bytes(len) as usize)
}

#[inline]
fn take_origin(bytes: &mut &[u8]) -> Option<Origin> {
    let shard = u16::from_le_bytes(take_array(bytes)?);
    let conn = ConnRef::from_bits(take_u64(bytes)?);
    Some(Origin { shard, conn })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::GroupList;
    use super::*;
    use crate::interest::ConnKey;

    fn origin(shard: u16, key: u32) -> Origin {
        let conn = ConnRef::new(ConnKey(key), 77);
        Origin { shard, conn }
    }

    fn read_message<'a>(reader: &mut Reader<'a>) -> Envelope<'a> {
        let mut message = reader.placeholder();
        assert!(reader.read(&mut message));
        message
    }

    #[test]
    fn messages_round_trip() {
        let mut list = GroupList::default();
        (0..200_000).for_each(|hash| list.push(hash));
        let body = Bytes::from_static(b"xyz\r\n");
        let first = Envelope::plain(AccountId(5), origin(1, 4), b"a.b", b"reply 3\r\nxyz\r\n", 3);
        let second = Envelope {
            account: AccountId(6),
            origin: origin(7, 9),
            tail: b"2 3\r\n",
            headers_len: 2,
            shared_body: Some(&body),
            is_from_stream: true,
            is_imported: true,
            to_plain: false,
            groups: list.groups(),
            is_no_echo: true,
            wants_no_responders: true,
            permit: Permit::Denied,
            request: RequestId::decode(u64::MAX - 1),
            // That id stands for a trace.
            is_special: true,
            forwarded: Some(Forwarded {
                tried: ShardSet::one(63) | ShardSet::one(2),
                forwards: u16::MAX,
            }),
            ..first
        };
        let third = Envelope {
            tail: b"1\r\nx\r\n",
            body_len: 1,
            ..first
        };
        let mut batch = Batch::default();
        push_publisher(&mut batch.bytes, first.origin.conn, first.account);
        push_message(&mut batch, &first, false);
        push_message(&mut batch, &second, true);
        push_repeat(&mut batch.bytes, third.tail, third.body_len);

        let mut reader = Reader::new(&batch, &Position::start(1));
        for sent in [first, second, third] {
            read_message(&mut reader);
            reader.unread();
            reader = Reader::new(&batch, &reader.position());
            assert_eq!(
                format!("{:?}", read_message(&mut reader)),
                format!("{sent:?}")
            );
        }
        assert!(reader.read_other().is_none() && reader.position().is_end_of(&batch));
        assert_eq!(first.line().reply, Some(&b"reply"[..]));
        let line = second.line();
        assert_eq!(
            (line.reply, line.sizes, line.size_text),
            (None, &b"2 3\r\n"[..], &b"3"[..])
        );
    }

    #[test]
    fn series_ends_where_the_form_of_its_messages_changes() {
        let mut list = GroupList::default();
        list.push(7);
        let plain = Envelope::plain(AccountId(5), origin(1, 4), b"a", b"1\r\nx\r\n", 1);
        let request = Envelope {
            request: RequestId::decode(9),
            ..plain
        };
        let queued = Envelope {
            groups: list.groups(),
            ..request
        };
        let with_headers = Envelope {
            headers_len: 1,
            ..plain
        };
        let from_stream = Envelope {
            is_from_stream: true,
            ..with_headers
        };
        let forwarded = Envelope {
            forwarded: Some(Forwarded::default()),
            ..queued
        };
        let forms = [request, queued, with_headers, from_stream, forwarded];
        for (a, first) in forms.iter().enumerate() {
            for (b, second) in forms.iter().enumerate() {
                let mut batch = Batch::default();
                push_publisher(&mut batch.bytes, plain.origin.conn, plain.account);
                push_message(&mut batch, first, false);
                push_message(&mut batch, second, true);
                let mut reader = Reader::new(&batch, &Position::start(1));
                let mut message = read_message(&mut reader);
                let is_series = reader.read_next(&mut message);
                let has_series = first.forwarded.is_none() && !first.is_from_stream;
                assert_eq!(is_series, a == b && has_series, "{a} {b}");
                assert!(is_series || reader.read(&mut message));
                assert_eq!(format!("{message:?}"), format!("{second:?}"));
            }
        }
    }

    #[test]
    fn run_continues_after_its_consumed_messages() {
        let tails = ["1\r\na\r\n", "1\r\nb\r\n", "1\r\nc\r\n"];
        let equal = RunLens::Equal { tail: 6, body: 1 };
        let mixed = RunLens::Mixed {
            tails: 18,
            bodies: 3,
            has_headers: false,
        };
        // The short gap is copied, and the long one is left out.
        for (lens, gap) in [(equal, 1), (equal, 20), (mixed, 1), (mixed, 20)] {
            let (input, mut batch) = (tails.join(&"-".repeat(gap)), Batch::default());
            let run = Run::new(
                input.as_bytes(),
                RunShape {
                    count: 3,
                    gap,
                    lens,
                },
            );
            push_run(&mut batch.bytes, &run.expect("a run"));
            assert_eq!(batch.bytes.contains(&b'-'), gap == 1);
            let mut position = Position::start(1);
            for tail in tails {
                assert!(!position.is_end_of(&batch));
                let mut reader = Reader::new(&batch, &position);
                let message = read_message(&mut reader);
                assert_eq!((message.tail, message.body_len), (tail.as_bytes(), 1));
                reader.consume();
                position = reader.position();
            }
            assert!(position.is_end_of(&batch));
        }
    }

    #[test]
    fn notices_and_reports_round_trip() {
        let report = Unanswered {
            origin: origin(2, 3),
            request: RequestId::decode(u64::MAX - 1),
            subject: b"help",
            reply: b"re",
        };
        let notices = [
            Notice::Lag(report.origin.conn, Lag::Stream),
            Notice::Lag(report.origin.conn, Lag::Ended),
            Notice::BatchSize(4096),
            Notice::Congestion(3),
            Notice::Round(crate::engine::peers::Report {
                is_active: false,
                objects: true,
            }),
        ];
        let mut batch = Batch::default();
        report.write(&mut batch.bytes);
        notices
            .iter()
            .for_each(|notice| notice.write(&mut batch.bytes));
        let mut reader = Reader::new(&batch, &Position::start(1));
        assert!(matches!(reader.read_other(), Some(Record::Unanswered(read)) if read == report));
        for notice in notices {
            assert!(matches!(reader.read_other(), Some(Record::Notice(read)) if read == notice));
        }
        assert!(reader.read_other().is_none());
    }
}
