//! Tells a consumer that its delivery has reached nobody, because the client has just gone.
//!
//! The job would otherwise wait for `ack_wait`, and its client for the end of a pull that the
//! consumer counts as filled. The notice is an acknowledgement, which other servers ignore.

use super::{Feed, Reach};
use crate::engine::connections::Side;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::Origin;
use crate::interest::{ConnKey, Receivers};
use crate::link::LOST;
use crate::meter::Meter;
use crate::proto::route::split_stream_reply;

/// Starts of the subjects that belong to no client. Mirrors, sources and devices ask again by
/// themselves, and the answer for an import or a gateway goes on without a subscriber.
const OF_SERVERS: [&[u8]; 3] = [b"$", b"_R_.", b"_GR_."];

/// Drops and reports a delivery that no worker gets: its inbox has no subscriber in the whole
/// cluster, or its only copy ends here. Otherwise the job could run twice.
#[inline(never)]
pub(super) fn drop_if_lost<'a, F: Feed<'a>>(
    parts: &mut Parts,
    receivers: Receivers,
    delivery: &Envelope<'a>,
    feed: &mut F,
) -> bool {
    let is_only_copy = delivery.request.is_none() && delivery.groups.is_empty();
    let is_lost = match receivers {
        Receivers::Set(found) if parts.interest.matched(found).0.is_empty() => true,
        Receivers::Shards(shards) if shards.is_empty() => true,
        // The client may already have subscribed again, on another shard or member.
        _ => is_only_copy && !delivery.is_imported && ends_here(parts, receivers, F::REACH),
    };
    if is_lost {
        report_lost(parts, delivery);
        feed.consume(delivery);
    }
    is_lost
}

/// Returns whether a message with this `reach` can get to none of the `receivers`.
///
/// # Cost
/// Linear in the routes among the receivers, like their choice.
fn ends_here(parts: &mut Parts, receivers: Receivers, reach: Reach) -> bool {
    let is_passed_over = |key: ConnKey| {
        let wire = parts.connections.wires().get(key);
        reach == Reach::Relayed && wire.is_some_and(|it| it.side == Side::Route)
    };
    if reach != Reach::ThisShard && !parts.interest.shards(receivers).is_empty() {
        return false;
    }
    match receivers {
        Receivers::Set(found) => {
            let set = parts.interest.matched(found).0;
            let plain = set.plain.walk(&mut Meter::default());
            set.groups.is_empty() && plain.iter().all(|it| is_passed_over(it.conn))
        }
        Receivers::One(sub) => is_passed_over(parts.interest.sub(sub).conn()),
        Receivers::Shards(_) | Receivers::Pattern(..) => true,
    }
}

/// # Cost
/// Linear in the subjects of the delivery, like its match.
#[cold]
fn report_lost(parts: &mut Parts, delivery: &Envelope<'_>) {
    let is_for_client = !OF_SERVERS.iter().any(|it| delivery.subject.starts_with(it));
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
