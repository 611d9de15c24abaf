//! Carries out the [holds](Hold) of streams. They become slow subjects
//! (`connections/slow_subjects.rs`) of a link here, and of the routes on other servers.
//!
//! A hold reaches neither the publishers of an imported stream nor the responders of an imported
//! service. The importer could otherwise stop them at will.

use super::holds::notify;
use super::resume_publishers;
use super::slow_leaves::notify_gateways;

use crate::engine::connections::{Lag, STREAM_PREFIX};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::interest::ConnKey;
use crate::link::Hold;
use crate::route::Carried;

fn receiver(hold: &Hold) -> String {
    format!("{STREAM_PREFIX}{}", hold.id)
}

/// Begins, renews or ends a hold of the publishers that send to the open link `key`.
///
/// # Cost
/// Linear in the number of slow subjects.
pub(crate) fn hold_for_link(parts: &mut Parts, key: ConnKey, hold: &Hold) {
    let Some(account) = parts.cx.config.accounts.named(hold.account.as_bytes()) else {
        return;
    };
    let (account, receiver, now) = (account.id(), receiver(hold), parts.cx.now);
    let names = [hold.subject.as_bytes(), receiver.as_bytes()];
    parts
        .connections
        .change_slow_subjects_of_link(key, now, |it| it.note(account, names, hold.is_held, now));
    if !hold.is_held {
        resume_publishers(parts, key);
    }
}

/// Counts a message that the link `key` has got, and holds its publisher if that is due.
#[cold]
pub(crate) fn count_for_link(parts: &mut Parts, key: ConnKey, message: &Envelope<'_>) {
    let (origin, subject) = (message.origin, message.subject);

    let pending = parts.connections[key].outbox.pending_bytes();
    let subjects = parts.connections.slow_subjects_of_link(key);
    let Some(subjects) = subjects.filter(|_| !message.may_be_imported_reply()) else {
        return;
    };
    parts.cx.quota.charge(subjects.count() * subject.len());
    if subjects.add(
        (origin, message.account),
        (subject, message.body_len),
        pending,
        parts.cx.now,
    ) {
        parts.connections[key].add_waiting_publisher(origin);
        notify(parts, origin, Lag::Stream);
    }
}

/// Sends the notices of a hold to those `routes` that lead to a gnatsd and carry their accounts,
/// and to the other clusters.
///
/// # Cost
/// Linear in the number of routes.
pub(crate) fn announce_hold<'a>(
    parts: &mut Parts,
    routes: impl Iterator<Item = (ConnKey, &'a Carried)>,
    hold: &Hold,
) {
    let Parts {
        cx, connections, ..
    } = parts;
    let is_held = u8::from(hold.is_held);
    let line = format!(
        "+OK {} {} {} {is_held}\r\n",
        hold.account,
        hold.subject,
        receiver(hold)
    );
    for (key, carried) in routes {
        let is_gnatsd = connections
            .wires()
            .get(key)
            .is_some_and(|it| it.has_imports);
        if is_gnatsd && carried.word(&hold.account).is_some() && connections[key].is_open() {
            connections.send(cx, key, line.as_bytes());
        }
    }
    notify_gateways(parts, line.as_bytes());
}
