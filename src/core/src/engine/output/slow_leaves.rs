//! Sends and receives the notices about slow subjects, which `connections/slow_subjects.rs`
//! explains.
//!
//! A notice is a receipt with arguments, which an older gnatsd ignores: `+OK <account> <subject> <1
//! or 0>`.

use std::time::Duration;

use crate::accounts::AccountId;
use crate::engine::connections::{FREE_BYTES, Notice, SLOW_SUBJECTS_MAX, Side};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::interest::ConnKey;
use crate::proto::route::Dialect;

/// Time between two repetitions of the notices, and between two looks for those that have expired.
const INTERVAL: Duration = Duration::from_millis(500);

/// Counts a message for the leaf connection `key`, which lags. If a route brings much for it, this
/// names the subscription.
pub(crate) fn name_slow_subject(parts: &mut Parts, key: ConnKey, message: &Envelope<'_>) {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    // The message of a late route has no valid id in its origin.
    let route = message.origin.conn.key();
    let is_from_gnatsd = message.origin.shard == cx.shard
        && connections
            .wires()
            .get(route)
            .is_some_and(|it| it.side == Side::Route && it.has_imports);
    if !is_from_gnatsd || !connections[key].is_reading(cx.now) {
        return;
    }
    let Some(wire) = connections
        .wires_mut()
        .get_mut(key)
        .filter(|it| it.side != Side::Route)
    else {
        return;
    };
    wire.routed_bytes += message.subject.len() + message.body_len;
    if wire.routed_bytes < FREE_BYTES {
        return;
    }
    wire.routed_bytes = 0;
    let pattern = interest.subject_of_receiver(
        message.account,
        key,
        message.subject,
        cx.quota.search_work(),
    );
    let start = [
        b"+OK",
        connections.wires().account_name(message.account),
        pattern.unwrap_or(message.subject),
    ]
    .join(&b' ');
    cx.charge_interest(interest);
    let notice = Notice {
        route: connections[route].id(),
        start,
    };
    if let Some(wire) = connections.wires_mut().get_mut(key)
        && wire.notices.len() < SLOW_SUBJECTS_MAX
        && !wire.notices.contains(&notice)
    {
        wire.notices.push(notice.clone());
        send(parts, &[notice], true);
    }
}

/// # Cost
/// Each line is charged.
fn send(parts: &mut Parts, notices: &[Notice], is_slow: bool) {
    for Notice { route, start } in notices {
        parts.cx.quota.charge(start.len());
        if parts.connections.find_open(*route).is_some() {
            let end = if is_slow { b" 1\r\n" } else { b" 0\r\n" };
            parts
                .connections
                .send(&mut parts.cx, route.key(), &[start, &end[..]].concat());
        }
    }
}

/// Takes back the notices of a leaf connection that has caught up, is stuck, or has ended.
pub(super) fn end_notices(parts: &mut Parts, key: ConnKey) {
    if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        let notices = std::mem::take(&mut wire.notices);
        send(parts, &notices, false);
    }
}

/// Handles the timer of a leaf connection that may have notices, or of a route that may have got
/// some.
pub(super) fn check_notices(parts: &mut Parts, key: ConnKey) {
    let now = parts.cx.now;
    if !parts.connections[key].is_reading(now) {
        end_notices(parts, key);
    }
    let Some(wire) = parts.connections.wires_mut().get_mut(key) else {
        return;
    };
    if wire.side == Side::Route {
        wire.slow_subjects.expire(now);
        let has_none = wire.slow_subjects.count() == 0;
        wire.is_plain = has_none && wire.dialect == Dialect::Two;
        if !has_none {
            parts.connections.schedule_timer(key, now + INTERVAL);
        }
    } else if wire.notices_due <= now {
        wire.notices_due = now + INTERVAL;
        let notices = wire.notices.clone();
        send(parts, &notices, true);
    }
}

/// Handles a notice from the route `key`.
pub(crate) fn note_slow_subject(
    parts: &mut Parts,
    key: ConnKey,
    account: AccountId,
    pattern: &[u8],
    is_slow: bool,
) {
    if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        parts
            .cx
            .quota
            .charge(wire.slow_subjects.count() * pattern.len());
        wire.slow_subjects
            .note(account, pattern, is_slow, parts.cx.now);
        check_notices(parts, key);
    }
}
