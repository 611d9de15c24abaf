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
use crate::client::ClientTexts;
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

/// Iterates over the subjects that the peer of a connection has subscribed to.
fn subjects<'a>(
    connection: &'a Connection,
    interest: &'a Interest,
) -> impl Iterator<Item = &'a [u8]> {
    let all = interest
        .of_conn(&connection.subs)
        .map(|id| interest.sub(id).subject());
    all.filter(|subject| !connection.is_for_session(subject))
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
    let subjects = subjects(connection, interest).map_while(|subject| {
        room = room.checked_sub(subject.len() + size_of::<Box<[u8]>>())?;
        Some(subject.into())
    });
    let Connection { peer, traffic, .. } = connection;
    let empty = ClientTexts::default();
    let texts = connection.client.texts.as_deref().unwrap_or(&empty);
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
        subscriptions: connection.subscription_count() as u64,
        stalls: connection.stalls,
        name: texts.name.clone(),
        lang: texts.lang.clone(),
        version: texts.version.clone(),
        user: connection.user_name().into(),
        origin: connection.user().and_then(|it| it.origin().cloned()),
        account: connection.login_account(),
        subjects: subjects.collect(),
        ..ConnSnapshot::new(peer.cid, peer.ip, peer.port, connection.start)
    }
}
