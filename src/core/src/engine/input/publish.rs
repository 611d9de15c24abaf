//! Admits the PUB of a client, and hands it to the delivery pipeline.

use super::Handled;
use crate::bytes::bytes_equal;
use crate::engine::connections::{Connection, INTERNAL_LIMITS};
use crate::engine::context::Context;
use crate::engine::deliver::{Deliveries, Feed, Outcome, Reach};
use crate::engine::parts::Parts;
use crate::engine::peers::{Envelope, Permit, TraceId};
use crate::engine::refs::{ConnRef, Origin, Source};
use crate::engine::schedule::prices::{QUOTED_BYTE_WORK, TRACE_WORK};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Receivers};
use crate::proto::route::split_stream_reply;
use crate::proto::{
    self, Headers, Op, ParseLimits, Parsed, ProtocolError, Publish, Run, RunLens, RunShape,
    count_repeats, parse_repeat,
};
use crate::quote::Printable;
use crate::subject;

/// Most bytes of a message that are formatted for the trace log. This is more than fits into a
/// line.
const TRACED_BYTES_MAX: usize = 64 * 1024;
/// Fewest equal messages that form a run of their own. Fewer are often equal by chance, and begin a
/// mixed run.
const EQUAL_MESSAGES_MIN: usize = 8;

/// Parsed publish of a client.
#[derive(Clone, Copy)]
pub(super) struct Operation<'a> {
    pub(super) publish: Publish<'a>,
    /// Length of the operation in bytes.
    pub(super) len: usize,
    /// Input from the start of the operation on.
    pub(super) input: &'a [u8],
    pub(super) limits: &'a ParseLimits,
}

/// Handles a publish and its [series](Feed).
#[inline(always)]
pub(super) fn handle_publish(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: Operation<'_>,
) -> Handled {
    let Operation {
        publish,
        len,
        input,
        ..
    } = op;
    let (cx, publisher) = (&parts.cx, &mut parts.connections[key]);
    // The check of a watched publisher may use up a reply permit, so it comes last.
    if publish.reply.is_some_and(subject::is_reserved_reply) && !publisher.runs_command()
        || !publisher.is_watched() && !publisher.may_publish(publish.subject, cx.now)
    {
        refuse(parts, key, &{ publish });
        return Handled::Done(len);
    }
    let is_special = publisher.client.verbose
        | publisher.client.pedantic
        | publisher.is_watched()
        | publisher.is_throttled(cx.now)
        | (publish.headers.is_some() != publish.has_headers())
        | (len >= cx.config.limits.large_message_bytes);
    let (source, account) = (Source::Conn(publisher.id()), publisher.account());
    let found = match deliveries.find_receivers(parts, source, account, publish.subject) {
        Ok(found) => found,
        Err(blocked) => return Handled::Blocked(blocked),
    };
    if let Err(blocked) = deliveries.reserve(parts, edge, source, found) {
        parts.cx.charge_interest(&mut parts.interest);
        return Handled::Blocked(blocked);
    }
    let Some(tail) = publish.tail.filter(|_| !is_special) else {
        handle_special(deliveries, parts, edge, key, found, op);
        return Handled::Done(len);
    };
    let (mut feed, message) = Publishes::new(&parts.cx, &parts.connections[key], op, tail);
    let outcome = deliveries.deliver(parts, edge, found, message, &mut feed);
    parts.connections[key].count_received(
        &mut parts.cx,
        publish.subject,
        feed.messages.into(),
        feed.body_bytes,
    );
    parts.cx.charge_interest(&mut parts.interest);
    match outcome {
        Outcome::Plain => Handled::Plain(input.len() - feed.input.len()),
        Outcome::Settled => Handled::Done(input.len() - feed.input.len()),
    }
}

/// Parses a publish of the server itself that the fast parser may not accept, such as a large one.
pub(super) fn parse_any(input: &[u8]) -> Option<(Publish<'_>, usize)> {
    match proto::parse(input, &INTERNAL_LIMITS) {
        Ok(Parsed::Op(Op::Publish(it), len)) if !it.has_line_break() => Some((it, len)),
        _ => None,
    }
}

/// Prepares the CPU cache for matching the messages at the start of `input`. Returns their length
/// in bytes.
#[inline(never)]
pub(super) fn preload(parts: &Parts, key: ConnKey, input: &[u8], limits: &ParseLimits) -> usize {
    let (account, mut rest) = (parts.connections[key].account(), input);
    parts.interest.preload(std::iter::from_fn(|| {
        let (publish, len) = proto::parse_publish(rest, limits)?;
        rest = &rest[len..];
        Some((account, publish.subject))
    }));
    input.len() - rest.len()
}

/// Input of a client that stands at a publish.
struct Publishes<'a> {
    publisher: ConnRef,
    /// The current operation.
    op: &'a [u8],
    /// Input from the first operation that is not consumed.
    input: &'a [u8],
    limits: &'a ParseLimits,
    /// Whether the client wants the status 503.
    no_responders: bool,
    /// Whether the current message has a reply subject.
    has_reply: bool,
    /// Permit of a message that has a reply subject.
    permit: Permit,
    /// Number of consumed messages, and the bytes of their headers and payloads. With equal types,
    /// one instruction would read both, which must wait until all earlier writes are done.
    messages: u32,
    body_bytes: u64,
}

impl<'a> Publishes<'a> {
    /// Returns the feed that stands at `op`, and its first message, which has the given tail.
    #[inline(always)]
    fn new(
        cx: &Context,
        publisher: &Connection,
        op: Operation<'a>,
        tail: &'a [u8],
    ) -> (Self, Envelope<'a>) {
        let Operation {
            publish,
            len,
            input,
            limits,
        } = op;
        let mut feed = Publishes {
            publisher: publisher.id(),
            op: &input[..len],
            input,
            limits,
            no_responders: publisher.client.no_responders,
            permit: if publisher.has_permissions() {
                Permit::Unchecked
            } else {
                Permit::Granted
            },
            has_reply: publish.reply.is_some(),
            messages: 0,
            body_bytes: 0,
        };
        let origin = Origin {
            shard: cx.shard,
            conn: publisher.id(),
        };
        let mut message = Envelope {
            headers_len: publish.headers.map_or(0, |headers| headers.len),
            is_no_echo: !publisher.client.echo,
            ..Envelope::plain(
                publisher.account(),
                origin,
                publish.subject,
                tail,
                publish.body.len(),
            )
        };
        feed.set_reply(&mut message, publish.reply.is_some());
        (feed, message)
    }

    #[inline(always)]
    fn set_reply(&mut self, message: &mut Envelope<'a>, has_reply: bool) {
        self.has_reply = has_reply;
        message.wants_no_responders = self.no_responders & has_reply;
        message.permit = if has_reply {
            self.permit
        } else {
            Permit::Granted
        };
        message.request = None;
    }

    /// Moves to the next message if it has the subject of `message`. Either all messages of a
    /// [series](Feed) have headers, or none.
    #[inline(always)]
    fn next_repeat(&mut self, message: &mut Envelope<'a>, has_headers: bool) -> bool {
        let next = parse_repeat(self.input, message.subject, has_headers, self.limits);
        let Some((
            next @ Publish {
                tail: Some(tail), ..
            },
            len,
        )) = next
        else {
            return false;
        };
        if has_headers {
            match next.headers {
                Some(Headers { len: len @ 1.., .. }) => message.headers_len = len,
                _ => return false,
            }
        }
        self.op = &self.input[..len];
        (message.tail, message.body_len) = (tail, next.body.len());
        self.set_reply(message, next.reply.is_some());
        true
    }

    #[inline(never)]
    fn next_with_headers(&mut self, message: &mut Envelope<'a>) -> bool {
        self.next_repeat(message, true)
    }

    /// Moves to the next message if its line is that of `message`.
    #[inline]
    fn next_equal(&mut self, message: &mut Envelope<'a>) -> bool {
        let is_equal = self.count_equal(message, self.input, 1) == 1;
        if is_equal {
            self.op = &self.input[..self.op.len()];
            message.tail = &self.op[self.op.len() - message.tail.len()..];
            self.set_reply(message, self.has_reply);
        }
        is_equal
    }

    /// Counts the operations at the start of `input` whose line is that of the current one, up to a
    /// message whose headers need checks.
    #[inline]
    fn count_equal(&self, message: &Envelope<'a>, input: &[u8], count_max: usize) -> usize {
        let (op_len, headers_len) = (self.op.len(), message.headers_len);
        let line_len = op_len - message.body_len - 2;
        let count = count_repeats(self.op, line_len, input, count_max);
        match proto::may_need_checks(headers_len, self.limits) {
            true => count_delivered(
                &input[..count * op_len],
                [op_len, line_len, headers_len],
                self.limits,
            ),
            false => count,
        }
    }
}

/// Counts the operations in `ops` before the first one whose headers need checks. All have the
/// given lengths.
///
/// # Cost
/// Linear in the size of the headers, which are charged as received bytes.
#[inline(never)]
fn count_delivered(
    ops: &[u8],
    [op_len, line_len, headers_len]: [usize; 3],
    limits: &ParseLimits,
) -> usize {
    let is_delivered = |op: &&[u8]| !proto::needs_checks(&op[line_len..], headers_len, limits);
    ops.chunks_exact(op_len).take_while(is_delivered).count()
}

impl<'a> Feed<'a> for Publishes<'a> {
    const REACH: Reach = Reach::AllShards;

    fn source(&self) -> Source {
        Source::Conn(self.publisher)
    }

    #[inline(always)]
    fn has_series(&self, message: &Envelope<'a>) -> bool {
        // The verb, the subject and a blank. For other forms of the line, the compared bytes are
        // only equal if both lines begin alike.
        let len = b"PUB  ".len() + usize::from(message.headers_len > 0) + message.subject.len();
        match (self.op.get(..len), self.input[self.op.len()..].get(..len)) {
            (Some(this), Some(next)) => bytes_equal(this, next),
            _ => false,
        }
    }

    #[inline(always)]
    fn may_have_run(&self) -> bool {
        // An operation of the same length would end here.
        self.input.get(2 * self.op.len() - 1) == Some(&b'\n')
    }

    #[inline]
    fn has_run(&self, message: &Envelope<'a>) -> bool {
        match self.has_reply {
            true => self.count_equal(message, &self.input[self.op.len()..], 1) == 1,
            false => self.has_series(message),
        }
    }

    #[inline]
    fn run(&self, message: &Envelope<'a>, head_len: usize, bytes_max: usize) -> Option<Run<'a>> {
        let (tail, body) = (message.tail.len(), message.body_len);
        let (gap, count_max) = (self.op.len() - tail, bytes_max / (head_len + tail));
        let rest = &self.input[self.op.len()..];
        let count = 1 + self.count_equal(message, rest, count_max.checked_sub(1)?);
        let lens = RunLens::Equal { tail, body };
        let equal = Run::new(&self.input[gap..], RunShape { count, gap, lens });
        if count >= EQUAL_MESSAGES_MIN.min(count_max) || self.has_reply {
            return equal;
        }
        let kind = (message.subject, message.headers_len > 0);
        let mixed = Run::parse_mixed(self.input, kind, self.limits, (head_len, bytes_max));
        mixed.filter(|run| run.count() > count).or(equal)
    }

    #[inline(always)]
    fn consume(&mut self, message: &Envelope<'a>) {
        self.input = &self.input[self.op.len()..];
        self.messages += 1;
        self.body_bytes += message.body_len as u64;
    }

    #[inline]
    fn consume_run(&mut self, run: &Run<'a>) {
        self.input = &self.input[run.input_len()..];
        self.messages += run.count() as u32;
        self.body_bytes += run.bodies_len() as u64;
    }

    fn published(&self) -> u64 {
        self.messages.into()
    }

    #[inline(always)]
    fn next(&mut self, message: &mut Envelope<'a>) -> bool {
        match message.headers_len {
            0 => self.next_repeat(message, false),
            _ => self.next_with_headers(message),
        }
    }

    #[inline(always)]
    fn next_after_run(&mut self, message: &mut Envelope<'a>) -> bool {
        self.next_equal(message) || self.next(message)
    }
}

/// Handles a publish that needs more than its delivery, or whose bytes receivers cannot get as they
/// are.
#[inline(never)]
fn handle_special(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    found: Receivers,
    op: Operation<'_>,
) {
    let publisher = &mut parts.connections[key];
    if publisher.is_watched() && !publisher.may_publish(op.publish.subject, parts.cx.now) {
        return refuse(parts, key, &op.publish);
    }
    inspect(parts, key, &op.publish);
    deliver_special(deliveries, parts, edge, key, found, (op, true, None));
}

/// Delivers one admitted publish. Its client is only told that nobody has received it if that
/// `may_be_reported`. The delivery may be part of a `trace`.
pub(super) fn deliver_special(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    found: Receivers,
    (op, may_be_reported, trace): (Operation<'_>, bool, Option<TraceId>),
) {
    // No series follows.
    let (publish, input, now) = (&op.publish, &op.input[..op.len], parts.cx.now);
    let wants_ok = parts.connections[key].client.verbose && !confirm_early(parts, key, found);
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    let (shards, buffers) = (interest.shards(found), connections.input());
    let is_shared = buffers.is_worth_sharing(input, shards, &cx.config.limits);
    let shared_body = is_shared.then(|| buffers.share_body(cx, input, publish.body.len()));
    let mut encoded = Vec::new();
    let tail = match publish
        .tail
        .filter(|_| publish.headers.is_some() == publish.has_headers())
    {
        Some(tail) if is_shared => &tail[..tail.len() - publish.body.len() - 2],
        Some(tail) => tail,
        None => {
            let header_size = publish.headers.filter(|h| h.len > 0).map(|h| h.size_text);
            let body = (!is_shared).then_some(publish.body);
            Envelope::write_tail(
                &mut encoded,
                [publish.reply, header_size],
                publish.size_text,
                body,
            )
        }
    };
    let publisher = &connections[key];
    let (mut feed, message) = Publishes::new(cx, publisher, Operation { input, ..op }, tail);
    // Only a link gets here with such a reply subject.
    let is_from_stream = publish.reply.and_then(split_stream_reply).is_some();
    let mut message = Envelope {
        shared_body: shared_body.as_ref(),
        is_from_stream,
        wants_ok,
        wants_no_responders: message.wants_no_responders && may_be_reported && !is_from_stream,
        is_special: wants_ok || publisher.is_throttled(now),
        ..message
    };
    if let Some(trace) = trace {
        deliveries.traces().add_delivery(trace, &mut message);
    }
    let unreceived = cx.stats.msgs_without_subscribers;
    deliveries.deliver(parts, edge, found, message, &mut feed);
    if parts.connections[key].is_internal() {
        parts.cx.stats.msgs_without_subscribers = unreceived;
    }
    let bytes = publish.body.len() as u64;
    parts.connections[key].count_received(&mut parts.cx, publish.subject, 1, bytes);
    parts.cx.charge_interest(&mut parts.interest);
    if let Some(body) = shared_body {
        parts
            .connections
            .output_mut()
            .pool()
            .release_published(body, !shards.is_empty());
    }
}

/// Sends `+OK` now if the publisher receives its own message, which must follow it. Returns `false`
/// for other publishers, whose `+OK` confirms the end of the delivery.
fn confirm_early(parts: &mut Parts, key: ConnKey, found: Receivers) -> bool {
    let publisher = &parts.connections[key];
    let is_receiver = publisher.client.echo
        && !publisher.subs.is_empty()
        && parts.interest.is_receiver(found, key);
    if is_receiver {
        parts.connections.confirm(&mut parts.cx, key);
    }
    is_receiver
}

/// Refuses a publish with a forbidden subject or a reserved reply subject. As in nats-server, the
/// subject is reported first.
#[cold]
pub(super) fn refuse(parts: &mut Parts, key: ConnKey, publish: &Publish<'_>) {
    let reserved = publish
        .reply
        .filter(|reply| subject::is_reserved_reply(reply));
    let reply =
        reserved.filter(|_| parts.connections[key].may_publish(publish.subject, parts.cx.now));
    inspect(parts, key, publish);
    parts
        .connections
        .refuse_publish(&mut parts.cx, key, publish.subject, reply);
    parts.connections[key].count_received(
        &mut parts.cx,
        publish.subject,
        1,
        publish.body.len() as u64,
    );
}

/// Refuses a publish whose subject or reply subject contains a CR.
#[cold]
pub(super) fn refuse_invalid(parts: &mut Parts, key: ConnKey, publish: &Publish<'_>) {
    inspect(parts, key, publish);
    let text = ProtocolError::InvalidPublishSubject.wire_text();
    parts.connections.send_error(&mut parts.cx, key, text);
    parts.connections[key].count_received(
        &mut parts.cx,
        publish.subject,
        1,
        publish.body.len() as u64,
    );
}

/// Logs a publish if its client is traced, and checks its subject if the client is pedantic.
pub(super) fn inspect(parts: &mut Parts, key: ConnKey, publish: &Publish<'_>) {
    if parts.connections[key].is_traced() {
        trace(&mut parts.cx, &parts.connections[key], publish);
    }
    check_partial(parts, key, publish.subject);
    parts.connections[key].is_subject_checked = false;
}

/// Checks the subject of a pedantic client's publish, whose payload may still be arriving. An error
/// is sent at once, and only once.
pub(super) fn check_partial(parts: &mut Parts, key: ConnKey, subject: &[u8]) {
    let connection = &mut parts.connections[key];
    if connection.client.pedantic
        && !std::mem::replace(&mut connection.is_subject_checked, true)
        && !subject::is_valid_literal(subject)
    {
        let text = ProtocolError::InvalidPublishSubject.wire_text();
        parts.connections.send_error(&mut parts.cx, key, text);
    }
}

/// Checks the subject of a publish whose payload has a wrong end. The client then gets the same
/// errors however its data is divided into packets.
#[cold]
pub(super) fn check_unterminated(
    parts: &mut Parts,
    key: ConnKey,
    input: &[u8],
    limits: &ParseLimits,
) {
    if let Some(line_end) = memchr::memchr(b'\n', input)
        && let Ok(Parsed::Body { subject, .. }) = proto::parse(&input[..=line_end], limits)
    {
        check_partial(parts, key, subject);
    }
}

#[cold]
fn trace(cx: &mut Context, publisher: &Connection, publish: &Publish<'_>) {
    let word = |word: Option<&[u8]>| {
        word.map(|word| format!(" {}", Printable(word)))
            .unwrap_or_default()
    };
    let (reply, header_size) = (
        word(publish.reply),
        word(publish.headers.map(|h| h.size_text)),
    );
    let verb = if publish.headers.is_some() {
        "HPUB"
    } else {
        "PUB"
    };
    let (subject, size) = (Printable(publish.subject), Printable(publish.size_text));
    let text = format_args!("->> [{verb} {subject}{reply}{header_size} {size}]");
    cx.log.add(Level::Trace, &publisher.peer, text);
    let headers_len = publish.headers.map(|it| it.len);
    let part = (cx.config).traced_part(publish.subject, publish.body, headers_len);
    let body = part.unwrap_or_default();
    let body = match cx.config.traced_bytes_max {
        max @ 1.. if body.len() > max => format!("{}...", Printable(&body[..max])),
        // The log cuts its lines, so the rest of a large message would be formatted in vain.
        _ => Printable(&body[..body.len().min(TRACED_BYTES_MAX)]).to_string(),
    };
    let quoted = publish.subject.len() + reply.len() + body.len();
    cx.quota.charge(2 * TRACE_WORK + quoted * QUOTED_BYTE_WORK);
    if part.is_some() {
        let text = format_args!("->> MSG_PAYLOAD: [{body}]");
        cx.log.add(Level::Trace, &publisher.peer, text);
    }
}
