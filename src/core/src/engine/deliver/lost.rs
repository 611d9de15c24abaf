//! Tells a consumer that its delivery has reached nobody, because the client has just gone.
//!
//! The job would otherwise wait for `ack_wait`, and its client for the end of a pull that the
//! consumer counts as filled. The notice is an acknowledgement, which other servers ignore.

use super::Reach;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::Origin;
use crate::interest::MatchRef;
use crate::link::LOST;
use crate::proto::route::split_stream_reply;

/// Returns whether a message with these receivers goes nowhere.
#[inline]
pub(super) fn reaches_nobody(parts: &mut Parts, found: MatchRef, reach: Reach) -> bool {
    // The message of a route goes to no further route, also if its client is there by now.
    let has_only_routes = reach == Reach::Relayed && !parts.connections.wires().has_remotes();
    let (set, _) = parts.interest.matched(found);
    set.is_empty() || set.shards().is_empty() && set.groups.is_empty() && has_only_routes
}

#[cold]
pub(super) fn report_lost(parts: &mut Parts, delivery: &Envelope<'_>) {
    // Mirrors, sources and the sessions of devices ask again by themselves.
    let is_for_client = !delivery.subject.starts_with(b"$");
    let reply = delivery.line().reply.and_then(split_stream_reply);
    let Some((subject, _)) = reply.filter(|_| is_for_client) else {
        return;
    };
    let body = [LOST, delivery.subject].concat();
    let (size, mut buffer) = (body.len().to_string(), Vec::new());
    let tail = Envelope::write_tail(&mut buffer, [None, None], size.as_bytes(), Some(&body));
    let origin = Origin::without_publisher(parts.cx.shard);
    let notice = Envelope::plain(delivery.account, origin, subject, tail, body.len());
    parts.peers.postpone(&mut parts.cx, Detour::Report, &notice);
}
