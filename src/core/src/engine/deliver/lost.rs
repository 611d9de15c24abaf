//! Tells a consumer that its delivery has reached nobody, because the client has just gone.
//!
//! The job would otherwise wait for `ack_wait`, and its client for the end of a pull that the
//! consumer counts as filled. The notice is an acknowledgement, which other servers ignore.

use super::Feed;
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::Origin;
use crate::interest::Receivers;
use crate::link::LOST;
use crate::proto::route::split_stream_reply;

/// Starts of the subjects that belong to no client. Mirrors, sources and devices ask again by
/// themselves, and the answer for an import or a gateway goes on without a subscriber.
const OF_SERVERS: [&[u8]; 3] = [b"$", b"_R_.", b"_GR_."];

/// Drops and reports a delivery whose inbox has no subscriber in the whole cluster. With one,
/// another copy may have reached the worker, and the job would run twice.
#[inline(never)]
pub(super) fn drop_if_lost<'a>(
    parts: &mut Parts,
    receivers: Receivers,
    delivery: &Envelope<'a>,
    feed: &mut impl Feed<'a>,
) -> bool {
    let is_lost = match receivers {
        Receivers::Set(found) => parts.interest.matched(found).0.is_empty(),
        Receivers::Shards(shards) => shards.is_empty(),
        Receivers::One(_) | Receivers::Pattern(..) => false,
    };
    if is_lost {
        report_lost(parts, delivery);
        feed.consume(delivery);
    }
    is_lost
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
