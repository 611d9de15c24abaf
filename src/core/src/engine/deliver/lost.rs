//! Tells a consumer that its delivery has reached nobody, because the client has just gone.
//!
//! The job would otherwise wait for `ack_wait`, and its client for the end of a pull that the
//! consumer counts as filled. The notice is an acknowledgement, which other servers ignore.

use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::Origin;
use crate::link::LOST;
use crate::proto::route::split_stream_reply;

/// Starts of the subjects that belong to no client. Mirrors, sources and devices ask again by
/// themselves, and the answer for an import or a gateway goes on without a subscriber.
const OF_SERVERS: [&[u8]; 3] = [b"$", b"_R_.", b"_GR_."];

/// Reports a delivery whose inbox has no subscriber in the whole cluster. With one, another copy
/// may have reached the worker, and the job would run twice.
#[cold]
pub(super) fn report_lost(parts: &mut Parts, delivery: &Envelope<'_>) {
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
