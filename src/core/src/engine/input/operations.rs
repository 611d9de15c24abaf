//! Handles the operations of clients other than PUB.

use std::fmt;

use crate::client::CloseReason;
use crate::engine::connections::{Connection, subscription_filter};
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::engine::peers::{FullLane, Needs};
use crate::engine::schedule::prices::SUBSCRIPTION_WORK;
use crate::engine::{Edge, Level, Limits};
use crate::interest::{ConnKey, Inserted};
use crate::proto::{Op, ProtocolError, connect};
use crate::quote::Printable;
use crate::subject::tokens;

/// Handles an operation. The caller must first deliver the messages of other shards that have to
/// precede it (rule K3).
///
/// # Errors
/// Returns a lane that the operation must wait for.
#[inline]
pub(super) fn handle(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: &Op<'_>,
) -> Result<(), FullLane> {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    match *op {
        Op::Publish(_) | Op::Okay => {}
        Op::Subscribe {
            subject,
            queue,
            sid,
        } => subscribe(parts, edge, key, subject, queue, sid)?,
        Op::Unsubscribe { sid, max } => unsubscribe(parts, edge, key, sid, max)?,
        Op::Ping => {
            trace(cx, &connections[key], format_args!("->> [PING]"));
            connections.send_pong(cx, key);
        }
        Op::Pong => {
            trace(cx, &connections[key], format_args!("->> [PONG]"));
            connections[key].ping.handle_pong(cx.now);
        }
        Op::Connect(json) => {
            connections.handle_connect(cx, interest, edge, key, json);
        }
        Op::Info(json) => {
            if let Err(error) = connect::check_info(json) {
                connections.refuse_json(cx, key, &error);
            }
        }
        Op::Error(text) => {
            let text = format_args!("Client Error {}", Printable(text));
            connections.fail(cx, key, text, CloseReason::ParseError);
        }
    }
    parts.cx.charge_interest(&mut parts.interest);
    parts.connections.close_overfull(&mut parts.cx);
    Ok(())
}

#[inline]
fn trace(cx: &mut Context, connection: &Connection, text: fmt::Arguments<'_>) {
    if connection.is_traced() {
        cx.log.add(Level::Trace, &connection.peer, text);
    }
}

/// Returns the error for a client that may not add a subscription.
#[inline]
fn limit_error(limits: &Limits, connection: &Connection) -> Option<ProtocolError> {
    let (subs, count) = (&connection.subs, connection.subscription_count());
    let is_reached = |held, max| max > 0 && held >= max;
    if is_reached(count, limits.subscriptions_max) || !connection.may_have_subscriptions(count + 1)
    {
        Some(ProtocolError::MaxSubscriptions)
    } else {
        is_reached(subs.memory_bytes(), limits.subscription_bytes_max)
            .then_some(ProtocolError::MaxSubscriptionBytes)
    }
}

#[cold]
fn trace_subscription(
    cx: &mut Context,
    connection: &Connection,
    subject: &[u8],
    queue: Option<&[u8]>,
    sid: &[u8],
) {
    let queue = queue
        .map(|queue| format!(" {}", Printable(queue)))
        .unwrap_or_default();
    trace(
        cx,
        connection,
        format_args!("->> [SUB {}{queue} {}]", Printable(subject), Printable(sid)),
    );
}

pub(super) fn subscribe(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    subject: &[u8],
    queue: Option<&[u8]>,
    sid: &[u8],
) -> Result<(), FullLane> {
    let Parts {
        cx,
        connections,
        interest,
        peers,
    } = parts;
    cx.quota.charge(SUBSCRIPTION_WORK);
    let connection = &mut connections[key];
    let (account, has_imports) = (connection.account(), !connection.streams().is_empty());
    let needs = Needs {
        announcement: has_imports || interest.needs_announcement(account, subject, queue),
        subscription: true,
        ..Needs::default()
    };
    peers.reserve(cx, interest, edge, needs)?;
    connection.last_activity = cx.now;
    if connection.is_traced() {
        trace_subscription(cx, connection, subject, queue, sid);
    }
    let Some(filter) = subscription_filter(cx, connection, subject, queue) else {
        connections.refuse_subscription(cx, key, subject, queue, sid);
        return Ok(());
    };
    let tokens_max = cx.config.limits.subscription_tokens_max;
    let has_limits = !connection.is_internal() && !connection.is_for_session(subject);
    if tokens_max > 0 && tokens(subject).nth(tokens_max).is_some() && has_limits {
        connections.refuse_too_many_tokens(cx, key, subject, sid);
        return Ok(());
    }
    if has_limits && let Some(error) = limit_error(&cx.config.limits, connection) {
        cx.log.add(
            Level::Error,
            &connection.peer,
            format_args!("{}", error.wire_text()),
        );
        cx.stats.refused_subscriptions += 1;
        connections.send_error(cx, key, error.wire_text());
        return Ok(());
    }
    match interest.subscribe_filtered(
        account,
        key,
        &mut connection.subs,
        subject,
        queue,
        sid,
        filter,
    ) {
        Ok(Inserted::New(id)) if has_imports => {
            connection.update_shadows(interest, id, true);
            connections.confirm(cx, key);
        }
        Ok(_) if connection.is_internal() => interest.waive_charge(&mut connection.subs),
        Ok(_) => connections.confirm(cx, key),
        Err(_) => connections.send_error(cx, key, ProtocolError::InvalidSubject.wire_text()),
    }
    peers.add_new_subscription(cx, interest, edge);
    Ok(())
}

pub(super) fn unsubscribe(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    sid: &[u8],
    max: u64,
) -> Result<(), FullLane> {
    let Parts {
        cx,
        connections,
        interest,
        peers,
    } = parts;
    cx.quota.charge(SUBSCRIPTION_WORK);
    let id = interest.find(key, sid);
    let ended = id.filter(|&id| max <= interest.sub(id).delivered);
    // The other shards must know the end of this shard's interest before it is confirmed.
    let announcement = ended.is_some_and(|id| interest.needs_end_announcement(id));
    peers.reserve(
        cx,
        interest,
        edge,
        Needs {
            announcement,
            ..Needs::default()
        },
    )?;
    let (connection, sid) = (&mut connections[key], Printable(sid));
    connection.last_activity = cx.now;
    match max {
        0 => trace(cx, connection, format_args!("->> [UNSUB {sid}]")),
        _ => trace(cx, connection, format_args!("->> [UNSUB {sid} {max}]")),
    }
    if let Some(id) = ended {
        trace(cx, connection, format_args!("<-> [DELSUB {sid}]"));
        interest.unsubscribe(&mut connection.subs, id);
    } else if let Some(id) = id {
        let sub = interest.sub_mut(id);
        sub.max = max;
        let (subject, count) = (Printable(sub.subject()), sub.delivered);
        let text = format_args!("Deferring actual UNSUB({subject}): {max} max, {count} received");
        cx.log.add(Level::Debug, &connection.peer, text);
    }
    connections.confirm(cx, key);
    Ok(())
}
