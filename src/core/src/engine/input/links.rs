//! Hands the PUB of a link to the delivery pipeline. A link needs no permissions, and may use
//! reserved reply subjects.

use super::Handled;
use super::publish::{Operation, deliver_special, parse_any};
use super::translated::handle_translated;
use crate::bytes::bytes_equal;
use crate::engine::Edge;
use crate::engine::connections::INTERNAL_LIMITS;
use crate::engine::deliver::{Blocked, Deliveries, Feed, Outcome, Reach};
use crate::engine::imports::{self, Imports};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::engine::refs::{ConnRef, Origin, Source};
use crate::interest::ConnKey;
use crate::link::protocol::Message;
use crate::meter::PATTERN_BYTE_WORK;
use crate::proto::server_headers::without_trace;
use crate::proto::{self, Publish};

/// Handles the publish at the start of `input` and its [series](Feed). Returns `None` if no
/// complete and valid one is there.
#[inline(never)]
pub(super) fn publish(
    imports: &mut Imports,
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    input: &[u8],
) -> Option<Handled> {
    let limits = &INTERNAL_LIMITS;
    let (publish, len) = match proto::parse_publish(input, limits) {
        Some(parsed) => parsed,
        None => match parse_any(input)? {
            parsed if parsed.0.is_traced() => {
                let owners = (imports, deliveries);
                return Some(publish_untraced(owners, parts, edge, key, parsed));
            }
            parsed => parsed,
        },
    };
    let op = Operation {
        publish,
        len,
        input,
        limits,
    };
    let link = &mut parts.connections[key];
    // Clients choose the subjects of answers, and must not get at those of the server.
    if !link.may_publish(publish.subject, parts.cx.now) {
        return Some(Handled::Done(len));
    }
    if (link.is_translated() || imports::is_special(publish.subject))
        && let Some(handled) = handle_translated((imports, deliveries), parts, edge, key, op)
    {
        return Some(handled);
    }
    let handled = deliver(deliveries, parts, edge, key, op);
    parts.cx.charge_interest(&mut parts.interest);
    Some(handled.unwrap_or_else(Handled::Blocked))
}

/// Handles a publish of `len` bytes without the trace that it asks for. Its headers are stored
/// ones, such as those in a backup, and nobody has checked their destination.
#[cold]
fn publish_untraced(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    (traced, len): (Publish<'_>, usize),
) -> Handled {
    let (headers, mut op) = (traced.header_bytes(), Vec::new());
    let work = len + headers.len() * PATTERN_BYTE_WORK;
    parts.cx.quota.charge(work);
    let message = Message {
        subject: traced.subject,
        reply: traced.reply.unwrap_or_default(),
        headers: &without_trace(headers).unwrap_or_default(),
        payload: &traced.body[headers.len()..],
    };
    message.publish(&mut op);
    match publish(imports, deliveries, parts, edge, key, &op) {
        Some(waiting @ (Handled::Done(0) | Handled::Blocked(_))) => waiting,
        _ => Handled::Done(len),
    }
}

#[inline(always)]
fn deliver(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: Operation<'_>,
) -> Result<Handled, Blocked> {
    let (publish, link) = (op.publish, &parts.connections[key]);
    let (conn, account, is_throttled) =
        (link.id(), link.account(), link.is_throttled(parts.cx.now));
    let found = deliveries.find_receivers(parts, Source::Conn(conn), account, publish.subject)?;
    deliveries.reserve(parts, edge, Source::Conn(conn), found)?;
    let large_bytes = parts.cx.config.limits.large_message_bytes;
    let Some(tail) = small_tail(&publish, large_bytes).filter(|_| !is_throttled) else {
        deliver_special(deliveries, parts, edge, key, found, (op, true, None));
        return Ok(Handled::Done(op.len));
    };
    let origin = Origin {
        shard: parts.cx.shard,
        conn,
    };
    let message = Envelope {
        headers_len: publish.headers.map_or(0, |headers| headers.len),
        is_from_stream: is_stored(&publish),
        wants_no_responders: publish.reply.is_some() && !is_stored(&publish),
        ..Envelope::plain(account, origin, publish.subject, tail, publish.body.len())
    };
    let mut feed = StoredMessages {
        link: conn,
        input: op.input,
        len: op.len,
        large_bytes,
    };
    let unreceived = parts.cx.stats.msgs_without_subscribers;
    let outcome = deliveries.deliver(parts, edge, found, message, &mut feed);
    parts.cx.stats.msgs_without_subscribers = unreceived;
    let len = op.input.len() - feed.input.len();
    Ok(match outcome {
        Outcome::Plain => Handled::Plain(len),
        Outcome::Settled => Handled::Done(len),
    })
}

/// Returns whether a consumer delivers the message.
#[inline(always)]
fn is_stored(publish: &Publish<'_>) -> bool {
    publish
        .reply
        .is_some_and(|reply| reply.starts_with(b"$JS.ACK."))
}

/// Returns the tail of a message that is neither encoded again nor shared by its receivers.
#[inline(always)]
fn small_tail<'a>(publish: &Publish<'a>, large_bytes: usize) -> Option<&'a [u8]> {
    let is_regular = publish.headers.is_some() == publish.has_headers();
    publish
        .tail
        .filter(|tail| is_regular && tail.len() < large_bytes)
}

/// Input of a link that stands at a publish. Only stored messages for one inbox form a series.
struct StoredMessages<'a> {
    link: ConnRef,
    /// Input from the first operation that is not consumed.
    input: &'a [u8],
    /// Length of the current operation in bytes.
    len: usize,
    large_bytes: usize,
}

impl<'a> Feed<'a> for StoredMessages<'a> {
    const REACH: Reach = Reach::AllShards;

    fn source(&self) -> Source {
        Source::Conn(self.link)
    }

    #[inline(always)]
    fn consume(&mut self, _: &Envelope<'a>) {
        self.input = &self.input[self.len..];
    }

    fn next(&mut self, message: &mut Envelope<'a>) -> bool {
        if message.is_from_stream
            && let Some((next, len)) = proto::parse_publish(self.input, &INTERNAL_LIMITS)
            && bytes_equal(next.subject, message.subject)
            && is_stored(&next)
            && let Some(tail) = small_tail(&next, self.large_bytes)
        {
            (message.tail, message.body_len, self.len) = (tail, next.body.len(), len);
            message.headers_len = next.headers.map_or(0, |headers| headers.len);
            message.request = None;
            return true;
        }
        false
    }
}
