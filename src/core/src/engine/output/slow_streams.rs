//! Carries out the [holds](Hold) of streams. They become slow subjects
//! (`connections/slow_subjects.rs`) of a link here, and of the routes on other servers.

use std::sync::Arc;

use super::holds::notify;
use super::resume_publishers;
use crate::accounts::{AccountId, Accounts};
use crate::engine::connections::{Lag, STREAM_PREFIX};
use crate::engine::parts::Parts;
use crate::engine::peers::Envelope;
use crate::interest::ConnKey;
use crate::link::Hold;
use crate::route::Carried;

/// Returns the accounts and patterns under which the messages of a hold are published.
///
/// # Cost
/// Linear in the number of the account's stream imports, as the subscription was.
fn patterns(accounts: &Accounts, hold: &Hold) -> Vec<(AccountId, Vec<u8>)> {
    let Some(account) = accounts.named(hold.account.as_bytes()) else {
        return Vec::new();
    };
    let subject = hold.subject.as_bytes();
    let imports = account.streams().iter();
    let imported = imports.filter_map(|it| Some((it.exporter, it.shadow(subject)?)));
    Vec::from_iter(
        [(account.id(), subject.to_vec())]
            .into_iter()
            .chain(imported),
    )
}

fn receiver(hold: &Hold) -> String {
    format!("{STREAM_PREFIX}{}", hold.id)
}

/// Begins, renews or ends a hold of the publishers that send to the open link `key`.
///
/// # Cost
/// Linear in the number of slow subjects, for each pattern.
pub(crate) fn hold_for_link(parts: &mut Parts, key: ConnKey, hold: &Hold) {
    let (patterns, receiver) = (patterns(&parts.cx.config.accounts, hold), receiver(hold));
    let now = parts.cx.now;
    parts
        .connections
        .change_slow_subjects_of_link(key, now, |subjects| {
            for (account, pattern) in &patterns {
                subjects.note(*account, [pattern, receiver.as_bytes()], hold.is_held, now);
            }
        });
    if !hold.is_held {
        resume_publishers(parts, key);
    }
}

/// Counts a message that the link `key` has got, and holds its publisher if that is due. Another
/// server holds its publishers itself.
#[cold]
pub(crate) fn count_for_link(parts: &mut Parts, key: ConnKey, message: &Envelope<'_>) {
    let (origin, subject) = (message.origin, message.subject);
    let is_from_server = parts.peers.route_shard(&parts.cx) == Some(origin.shard);
    let pending = parts.connections[key].outbox.pending_bytes();
    let subjects = parts.connections.slow_subjects_of_link(key);
    let Some(subjects) = subjects.filter(|_| !is_from_server) else {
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

/// Sends the notices of a hold to those `routes` that lead to a gnatsd and carry their accounts.
///
/// # Cost
/// Linear in the number of routes, for each pattern.
pub(crate) fn announce_hold<'a>(
    parts: &mut Parts,
    routes: impl Iterator<Item = (ConnKey, &'a Carried)>,
    hold: &Hold,
) {
    let Parts {
        cx, connections, ..
    } = parts;
    let accounts = Arc::clone(&cx.config.accounts);
    let patterns = patterns(&accounts, hold);
    let end = format!("{} {}\r\n", receiver(hold), u8::from(hold.is_held));
    for (key, carried) in routes {
        let is_gnatsd = connections
            .wires()
            .get(key)
            .is_some_and(|it| it.has_imports);
        for (id, pattern) in patterns.iter().filter(|_| is_gnatsd) {
            if let Some(account) = accounts.get(*id)
                && carried.word(account.name()).is_some()
                && connections[key].is_open()
            {
                let line = [b"+OK", account.name().as_bytes(), pattern, end.as_bytes()];
                connections.send(cx, key, &line.join(&b' '));
            }
        }
    }
}
