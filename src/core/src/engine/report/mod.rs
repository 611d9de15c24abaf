//! Reports the state of a shard, for monitoring and for the simulator.

mod closed;
mod events;
pub mod held;
mod ledger;
mod pages;
mod uncounted;

pub(crate) use closed::ClosedConnections;
pub(crate) use events::Events;
pub(crate) use ledger::Ledger;

use super::connections::Connection;
use super::routes::Routes;
use super::snapshot::ConnSnapshot;
use crate::interest::Interest;

/// Returns the name under which the [`Ledger`] counts a connection. `routes` is `None` on a shard
/// with clients.
pub(crate) fn owner_of<'a>(
    connection: &'a Connection,
    routes: Option<&'a Routes>,
) -> Option<&'a str> {
    match routes {
        Some(routes) => routes.peer_name(connection.id().key()),
        None => Some(connection.login_name()),
    }
}

/// Returns the state of a connection, with as many of its subjects as fit into `subject_bytes_max`.
///
/// # Cost
/// Linear in the number of included subjects.
fn snapshot(
    connection: &Connection,
    interest: &Interest,
    subject_bytes_max: usize,
) -> ConnSnapshot {
    let mut room = subject_bytes_max;
    let subjects = interest.of_conn(&connection.subs).map_while(|id| {
        let subject = interest.sub(id).subject();
        room = room.checked_sub(subject.len() + size_of::<Box<[u8]>>())?;
        Some(subject.into())
    });
    let Connection { peer, traffic, .. } = connection;
    let texts = connection
        .client
        .texts
        .as_deref()
        .cloned()
        .unwrap_or_default();
    ConnSnapshot {
        kind: peer.kind,
        encryption: peer.encryption,
        last_activity: connection.last_activity,
        rtt: connection.ping.rtt(),
        pending_bytes: connection.outbox.pending_bytes() as u64,
        in_msgs: traffic.in_msgs,
        in_bytes: traffic.in_bytes,
        out_msgs: traffic.out_msgs,
        out_bytes: traffic.out_bytes,
        subscriptions: connection.subs.len() as u64,
        stalls: connection.stalls,
        name: texts.name,
        lang: texts.lang,
        version: texts.version,
        user: connection.user_name().into(),
        origin: connection.user().and_then(|it| it.origin().cloned()),
        account: connection.login_account(),
        subjects: subjects.collect(),
        ..ConnSnapshot::new(peer.cid, peer.ip, peer.port, connection.start)
    }
}
