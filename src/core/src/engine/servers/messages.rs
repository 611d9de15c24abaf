//! Hands the messages of other servers to the delivery pipeline, which takes them to the shards of
//! their receivers.

use crate::accounts::AccountId;
use crate::engine::context::Context;
use crate::engine::deliver::{Blocked, Deliveries, Outcome, Passage, Relay, Relayed, Traces};
use crate::engine::imports::{is_special, measured_shard, reply_shard};
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, FullLane, Needs};
use crate::engine::refs::Source;
use crate::engine::schedule::prices::QUOTED_BYTE_WORK;
use crate::engine::{Edge, Level};
use crate::gateway::Wrapped;
use crate::interest::{ConnKey, Receivers};
use crate::meter::PATTERN_BYTE_WORK;
use crate::proto::route::RoutedMessage;
use crate::proto::server_headers::without_trace;
use crate::proto::trace::{is_only_traced, is_traced};
use crate::quote::Quoted;
use crate::shard_set::ShardSet;
use crate::subject::is_service_reply;

/// The connection that has brought a message, and what it says about that.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) key: ConnKey,
    pub(crate) account: AccountId,
    /// Whether the counters include the message.
    pub(crate) is_counted: bool,
    /// Whether the connection is a gateway.
    pub(crate) is_from_outside: bool,
    /// The oldest fence for which the route of the message is late.
    pub(crate) late_fence: Option<u32>,
    pub(crate) passage: Passage<'a>,
}

/// Delivers a message of another server that names its account, if that `is_allowed`. `op` is the
/// whole operation.
///
/// # Errors
/// Returns what the message must wait for.
#[inline(always)]
pub(crate) fn deliver_message(
    (relay, deliveries): (&mut Relay, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    sender: Sender<'_>,
    (routed, op): (&RoutedMessage<'_>, &[u8]),
    is_allowed: impl FnOnce(&Context) -> bool,
) -> Result<Outcome, Blocked> {
    let Sender { key, account, .. } = sender;
    let conn = parts.connections[key].id();
    let (is_imported, source) = (is_imported(routed), Source::Conn(conn));
    let found = match is_imported {
        true => deliveries.find_own_receivers(parts, source, account, routed.subject)?,
        false => deliveries.find_receivers(parts, source, account, routed.subject)?,
    };
    let requester = match is_special(routed.subject) {
        true => reserve_for_requester(parts, edge, account, routed)?,
        false => None,
    };
    deliveries.reserve(parts, edge, source, found)?;
    if sender.is_counted {
        let (route, bytes) = (&mut parts.connections[key], routed.body.len() as u64);
        route.count_received_in(&mut parts.cx, |_| account, routed.subject, 1, bytes);
    }
    parts.cx.charge_interest(&mut parts.interest);
    if !is_allowed(&parts.cx) {
        return Ok(Outcome::Plain);
    }
    let relayed = || Relayed {
        conn,
        account,
        routed,
        op,
        is_imported,
        is_for_all_groups: sender.passage.is_unwrapped,
        passage: sender.passage,
        is_from_outside: sender.is_from_outside,
        late_fence: sender.late_fence,
        requester,
        trace: None,
    };
    if is_traced(routed.body, routed.headers_len.unwrap_or(0)) {
        deliver_traced((relay, deliveries), parts, edge, found, relayed());
        return Ok(Outcome::Settled);
    }
    Ok(relay.deliver(deliveries, parts, edge, found, relayed()))
}

/// Delivers a message that asks for a trace. If its server has not checked that, the message goes
/// on without it.
#[cold]
#[inline(never)]
fn deliver_traced(
    (relay, deliveries): (&mut Relay, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    found: Receivers,
    relayed: Relayed<'_>,
) {
    let (key, publish) = (relayed.conn.key(), relayed.routed.as_publish());
    let headers = publish.header_bytes();
    parts.cx.quota.charge(headers.len() * PATTERN_BYTE_WORK);
    let mut body = Vec::new();
    let untraced;
    let mut relayed = relayed;
    if Traces::is_asked_by_route(parts, key, headers) {
        let from = (key, relayed.account);
        relayed.trace = Some(deliveries.begin_trace(parts, edge, from, &publish));
    } else if is_only_traced(headers) {
        return;
    } else if let Some(headers) = without_trace(headers) {
        parts.cx.quota.charge(publish.body.len());
        untraced = relayed.routed.with_headers(&headers, &mut body);
        (relayed.routed, relayed.op) = (&untraced, &[]);
    }
    relay.deliver(deliveries, parts, edge, found, relayed);
    if let Some(trace) = relayed.trace {
        deliveries.traces().end(parts, edge, trace);
    }
}

/// Returns whether the subject or the reply subject of a message is wrapped.
#[inline(always)]
pub(crate) fn has_wrapping(routed: &RoutedMessage<'_>) -> bool {
    Wrapped::parse(routed.subject).is_some() || routed.reply.and_then(Wrapped::parse).is_some()
}

/// Returns whether a message has passed a service import. A Go server marks nothing, but only an
/// import makes such a reply subject. An import behind a leaf connection does not count.
#[inline]
fn is_imported(routed: &RoutedMessage<'_>) -> bool {
    routed.via.is_some_and(|via| via.is_imported)
        || routed.reply.is_some_and(is_service_reply) && routed.origin.is_empty()
}

/// Returns the shard that waits for a message as the reply to an imported request or as its
/// measurement, and reserves room in its lane.
#[inline(never)]
fn reserve_for_requester(
    parts: &mut Parts,
    edge: &mut impl Edge,
    account: AccountId,
    routed: &RoutedMessage<'_>,
) -> Result<Option<(u16, Detour)>, FullLane> {
    let payload = &routed.body[routed.headers_len.unwrap_or(0)..];
    let requester = match reply_shard(parts, routed.subject) {
        Some(shard) => Some((shard, Detour::Reply)),
        None => {
            measured_shard(parts, (account, routed.subject), payload).zip(Some(Detour::Measurement))
        }
    };
    if requester.is_some_and(|(shard, _)| shard == parts.cx.shard) {
        // The request has come from a leaf connection.
        return parts.peers.reserve_own(&parts.cx).map(|()| requester);
    }
    let needs = Needs {
        message: requester.map_or(ShardSet::NONE, |(shard, _)| ShardSet::one(shard)),
        ..Needs::default()
    };
    parts
        .peers
        .reserve(&parts.cx, &mut parts.interest, edge, needs)?;
    Ok(requester)
}

/// Returns whether a message must be dropped, because clients could read other subjects in its
/// protocol line. A nats-server lets its clients publish such messages.
pub(crate) fn has_line_break(routed: &RoutedMessage<'_>) -> bool {
    invalid_subject(routed).is_some()
}

/// Returns the subject or the reply subject of a message if it contains a CR.
///
/// # Cost
/// Linear in the length of the protocol line.
fn invalid_subject<'a>(routed: &RoutedMessage<'a>) -> Option<&'a [u8]> {
    let subjects = [routed.subject, routed.reply.unwrap_or_default()];
    subjects
        .into_iter()
        .find(|subject| subject.contains(&b'\r'))
}

/// Counts and logs a message that [has a line break](has_line_break).
#[cold]
pub(crate) fn ignore_message(parts: &mut Parts, key: ConnKey, routed: &RoutedMessage<'_>) {
    let (cx, connection) = (&mut parts.cx, &mut parts.connections[key]);
    let subject = invalid_subject(routed).unwrap_or_default();
    let text = format_args!(
        "Ignoring a message with invalid subject {}",
        Quoted(subject)
    );
    cx.log.add(Level::Warn, &connection.peer, text);
    cx.quota.charge(subject.len() * QUOTED_BYTE_WORK);
    connection.count_received(cx, routed.subject, 1, routed.body.len() as u64);
}
