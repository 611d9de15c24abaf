//! Sends and receives the notices about slow subjects, which `connections/slow_subjects.rs`
//! explains.
//!
//! A notice is a receipt with arguments: `+OK <account> <subject> <receiver> <1 or 0>`.

use std::time::Duration;

use crate::accounts::AccountId;
use crate::engine::connections::{FREE_BYTES, Notice, SLOW_SUBJECTS_MAX};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::interest::ConnKey;
use crate::permissions::Permissions;
use crate::subject::tokens;

/// Time between two repetitions of the notices, and between two looks for those that have expired.
const INTERVAL: Duration = Duration::from_millis(500);

/// Most patterns that are tried before a notice names a literal subject.
const NARROWINGS_MAX: usize = 8;

/// Counts a message for the leaf connection `key`, which lags. If a route brings much for it, this
/// names the subscription.
pub(crate) fn name_slow_subject(parts: &mut Parts, key: ConnKey, message: &Envelope<'_>) {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    let late_route = connections.wires().late_route.filter(|_| message.is_late());
    let route = late_route.unwrap_or(message.origin.conn.key());
    let is_from_gnatsd = message.origin.shard == cx.shard
        && connections
            .wires()
            .get(route)
            .is_some_and(|it| !it.side.is_leaf() && it.has_imports);
    if !is_from_gnatsd || !connections[key].is_reading(cx.now) {
        return;
    }
    let Some(wire) = connections
        .wires_mut()
        .get_mut(key)
        .filter(|it| it.side.is_leaf())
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
    let pattern = narrow(
        pattern.unwrap_or(message.subject),
        message.subject,
        wire.outbound.as_deref(),
    );
    let start = [
        b"+OK",
        connections.wires().account_name(message.account),
        &pattern,
        key.0.to_string().as_bytes(),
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

/// Puts tokens of a `subject` into its `pattern`, until the leaf connection gets all that matches.
///
/// # Cost
/// Up to [`NARROWINGS_MAX`] checks of the permissions, once for [`FREE_BYTES`].
fn narrow(pattern: &[u8], subject: &[u8], allowed: Option<&Permissions>) -> Vec<u8> {
    let wanted = Vec::from_iter(tokens(pattern));
    let mut patterns = (0..tokens(subject).count().min(NARROWINGS_MAX)).map(|count| {
        let rest = wanted[count.min(wanted.len() - 1)..].iter().copied();
        Vec::from_iter(tokens(subject).take(count).chain(rest)).join(&b'.')
    });
    let is_open = |it: &Vec<u8>| {
        allowed.is_none_or(|allowed| {
            allowed.may_subscribe(it, None) && allowed.filter_for_server(it, None).is_none()
        })
    };
    patterns.find(is_open).unwrap_or_else(|| subject.to_vec())
}

/// Sends the notices that their subjects are slow, or no longer are.
///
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
    if !wire.side.is_leaf() {
        wire.slow_subjects.expire(now);
        wire.choose_path();
        if wire.slow_subjects.count() > 0 {
            parts.connections.schedule_timer(key, now + INTERVAL);
        }
    } else if wire.notices_due <= now {
        wire.notices_due = now + INTERVAL;
        let notices = wire.notices.clone();
        send(parts, &notices, true);
    }
}

/// Passes a notice on to the other clusters, whose publishers reach the slow receiver through this
/// server.
///
/// # Cost
/// Linear in the number of inbound gateways.
pub(super) fn notify_gateways(parts: &mut Parts, line: &[u8]) {
    for key in parts.connections.wires().holding_gateways().to_vec() {
        parts.connections.send(&mut parts.cx, key, line);
    }
}

/// Handles a notice from the route or the outbound gateway `key`.
pub(crate) fn note_slow_subject(
    parts: &mut Parts,
    key: ConnKey,
    account: AccountId,
    [pattern, receiver]: [&[u8]; 2],
    is_slow: bool,
) {
    if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
        parts
            .cx
            .quota
            .charge(wire.slow_subjects.count() * pattern.len());
        wire.slow_subjects
            .note(account, [pattern, receiver], is_slow, parts.cx.now);
        check_notices(parts, key);
    }
    if parts.connections[key].peer.is_route() {
        let name = parts.connections.wires().account_name(account);
        let end: &[u8] = if is_slow { b"1\r\n" } else { b"0\r\n" };
        let line = [b"+OK", name, pattern, receiver, end].join(&b' ');
        notify_gateways(parts, &line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leaf::{Border, entry, outbound};
    use crate::permissions::AccessLists;

    #[test]
    fn notice_covers_no_denied_subject() {
        let allowed = outbound(
            AccessLists {
                allow: None,
                deny: Vec::from_iter(entry("a.local")),
            },
            Border::Ordinary,
        );
        for [pattern, subject, named] in [
            [">", "b.1", "b.>"],
            [">", "a.b.1", "a.b.>"],
            ["a.*", "a.b", "a.b"],
            ["b.*", "b.1", "b.*"],
        ] {
            assert_eq!(
                narrow(pattern.as_bytes(), subject.as_bytes(), Some(&allowed)),
                named.as_bytes()
            );
        }
    }
}
