//! Puts the message of another server into the pipeline.

use super::{Deliveries, Feed, Outcome, Passage, Reach};
use crate::accounts::AccountId;
use crate::engine::Edge;
use crate::engine::connections::Side;
use crate::engine::context::Context;
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Detour, Envelope, GroupList, Groups, RequestId, TraceId};
use crate::engine::refs::{ConnRef, Origin, Source};
use crate::interest::{MatchRef, Receivers};
use crate::link::members::TALLY_GROUP;
use crate::meter::{CHOICE_WORK, Meter};
use crate::proto::encode::push_decimal;
use crate::proto::route::{Recipients, RoutedMessage, split_stream_reply};

/// Prefix of queue subscription ids in the gnatsd 1.x route protocol.
const QUEUE_SID_PREFIX: &[u8] = b"QRSID:";

/// Largest capacity in bytes of the buffer for a tail that is kept for the next message.
const LINE_BYTES_KEPT: usize = 256 * 1024;

/// Admitted message of another server.
#[derive(Clone, Copy)]
pub(crate) struct Relayed<'a> {
    pub(crate) conn: ConnRef,
    pub(crate) account: AccountId,
    pub(crate) routed: &'a RoutedMessage<'a>,
    /// The whole operation, or nothing if the body is no longer part of it.
    pub(crate) op: &'a [u8],
    /// Whether the message has passed a service import.
    pub(crate) is_imported: bool,
    /// Whether the sender could not name the queue groups, because the subject was mapped or
    /// unwrapped here.
    pub(crate) is_for_all_groups: bool,
    /// Whether the message comes from a leaf connection or a gateway.
    pub(crate) is_from_outside: bool,
    /// The oldest fence for which the route of the message is late.
    pub(crate) late_fence: Option<u32>,
    /// Shard that waits for the message because of an imported request. Its lane has room.
    pub(crate) requester: Option<(u16, Detour)>,
    /// Trace that the delivery is part of.
    pub(crate) trace: Option<TraceId>,
    /// The wrappings that the message had. `routed.origin` replaces the origin in this value.
    pub(crate) passage: Passage<'a>,
}

/// Feed of one relayed message. It has no [series](Feed), because each line names its own
/// receivers.
struct FromServer<'a> {
    conn: ConnRef,
    passage: Passage<'a>,
}

impl Feed<'_> for FromServer<'_> {
    const REACH: Reach = Reach::Relayed;

    fn source(&self) -> Source {
        Source::Conn(self.conn)
    }

    #[inline(always)]
    fn reaches_servers(&self, _: &Context) -> bool {
        true
    }

    #[inline(always)]
    fn passage(&self) -> &Passage<'_> {
        &self.passage
    }
}

/// Buffers for the messages of other servers.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    tail: Vec<u8>,
    groups: GroupList,
}

impl Relay {
    /// Delivers a message to the receivers in `found`, for which the caller has reserved room.
    #[inline(always)]
    pub(crate) fn deliver(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        found: Receivers,
        relayed: Relayed<'_>,
    ) -> Outcome {
        let (conn, routed, op) = (relayed.conn, relayed.routed, relayed.op);
        let Some(to_plain) = find_groups(parts, found, &relayed, &mut self.groups) else {
            return Outcome::Plain;
        };
        let buffers = parts.connections.input();
        let is_shared = op.len() >= parts.cx.config.limits.large_message_bytes
            && buffers.is_worth_sharing(op, parts.interest.shards(found), &parts.cx.config.limits);
        let shared_body =
            is_shared.then(|| buffers.share_body(&mut parts.cx, op, routed.body.len()));
        let tail = match routed.tail.filter(|_| routed.headers_len != Some(0)) {
            Some(tail) if is_shared => &tail[..tail.len() - routed.body.len() - 2],
            Some(tail) => tail,
            None => encode_tail(&mut self.tail, routed, is_shared),
        };
        let shard = parts.cx.shard;
        let mut message = Envelope {
            headers_len: routed.headers_len.unwrap_or(0),
            shared_body: shared_body.as_ref(),
            is_from_stream: routed.reply.and_then(split_stream_reply).is_some(),
            is_imported: relayed.is_imported,
            to_plain,
            groups: self.groups.groups(),
            ..Envelope::plain(
                relayed.account,
                Origin { shard, conn },
                routed.subject,
                tail,
                routed.body.len(),
            )
        };
        if let Some((shard, detour)) = relayed.requester.filter(|_| to_plain) {
            let groups = Groups::default();
            let copy = Envelope { groups, ..message };
            match shard == parts.cx.shard {
                true => parts.peers.postpone(&mut parts.cx, detour, &copy),
                false => parts.peers.push_detour(&mut parts.cx, shard, detour, &copy),
            }
        }
        add_history(deliveries, parts, &relayed, &mut message);
        let mut passage = relayed.passage;
        passage.origin = routed.origin;
        let mut feed = FromServer { conn, passage };
        let outcome = deliveries.deliver(parts, edge, found, message, &mut feed);
        if relayed.requester.is_some() && parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        if self.tail.capacity() > LINE_BYTES_KEPT {
            self.tail = Vec::new();
        }
        outcome
    }
}

/// Notes in a message what is known of its further copies, and of its way so far.
#[inline(always)]
fn add_history(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    relayed: &Relayed<'_>,
    message: &mut Envelope<'_>,
) {
    let (conn, routed) = (relayed.conn, relayed.routed);
    if let Some(via) = routed.via {
        message.request = RequestId::of_server(via.request);
        deliveries.scratch.passing.restore(message, via);
    }
    // Nobody says whether a delivery has further copies outside of this cluster.
    if message.is_from_stream && (relayed.is_from_outside || !routed.origin.is_empty()) {
        let requests = &mut deliveries.scratch.requests;
        message.request = message.request.or_else(|| requests.next_id(0));
    }
    // A message that a queue group has passed on has no other copy, and needs its publisher.
    if let Some(fence) = relayed.late_fence.filter(|_| message.forwarded.is_none()) {
        message.mark_late(fence);
        parts.connections.wires_mut().late_route = Some(conn.key());
    }
    if let Some(trace) = relayed.trace {
        deliveries.traces().add_delivery(trace, message);
    }
}

/// Encodes the tail of a message whose line has more than that. The body is left out if it is
/// shared.
fn encode_tail<'a>(out: &'a mut Vec<u8>, routed: &RoutedMessage<'_>, is_shared: bool) -> &'a [u8] {
    out.clear();
    if let Some(reply) = routed.reply {
        out.extend_from_slice(reply);
        out.push(b' ');
    }
    if let Some(len @ 1..) = routed.headers_len {
        push_decimal(out, len);
        out.push(b' ');
    }
    push_decimal(out, routed.body.len());
    out.extend_from_slice(b"\r\n");
    if !is_shared {
        out.extend_from_slice(routed.body);
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// Replaces `groups` with the queue groups that get a message, and returns whether the other
/// subscriptions get it, too. Returns `None` if it is for nobody.
#[inline(always)]
fn find_groups(
    parts: &mut Parts,
    found: Receivers,
    relayed: &Relayed<'_>,
    groups: &mut GroupList,
) -> Option<bool> {
    let routed = relayed.routed;
    groups.clear();
    // Other receivers have no queue groups, like the default result.
    let found = match found {
        Receivers::Set(found) => found,
        _ => MatchRef::default(),
    };
    let is_passed_on = routed.via.is_some_and(|via| via.forwards > 0);
    match routed.recipients {
        _ if relayed.is_for_all_groups => {
            let mut meter = Meter::default();
            for group in parts.interest.matched(found).0.groups.walk(&mut meter) {
                groups.push(group.name_hash);
            }
            parts.cx.quota.charge(meter.work());
        }
        Recipients::Interest { queues, .. } if queues.is_empty() => {}
        Recipients::Interest { queues, .. } => {
            let (set, _) = parts.interest.matched(found);
            for group in queues.iter().filter_map(|queue| set.group_named(queue)) {
                parts.cx.quota.charge(CHOICE_WORK);
                groups.push(group.name_hash);
            }
            groups.dedup();
        }
        Recipients::Sid(sid) => {
            if let Some(text) = sid.strip_prefix(QUEUE_SID_PREFIX) {
                // The text is `<cid>:<sid>` of a subscription, which may have ended.
                let colon = memchr::memchr(b':', text)?;
                let cid = std::str::from_utf8(&text[..colon]).ok()?.parse().ok()?;
                let queue = parts
                    .interest
                    .client_queue(cid, &text[colon + 1..])?
                    .to_vec();
                groups.push(
                    parts
                        .interest
                        .matched(found)
                        .0
                        .group_named(&queue)?
                        .name_hash,
                );
                return Some(false);
            }
        }
    }
    if relayed.is_from_outside && !is_passed_on {
        add_tally(parts, found, relayed.conn, groups);
    }
    Some(!is_passed_on)
}

/// Adds the [`TALLY_GROUP`] to the groups of a message that enters the cluster. Its sender learns
/// too late of that group.
#[inline(always)]
fn add_tally(parts: &mut Parts, found: MatchRef, sender: ConnRef, groups: &mut GroupList) {
    let (set, _) = parts.interest.matched(found);
    // A hub sends a copy to each member, and fences wait for it.
    if !set.groups.is_empty()
        && let Some(tally) = set.group_named(TALLY_GROUP.as_bytes())
        && (parts.connections.wires().get(sender.key())).is_some_and(|it| it.side != Side::Hub)
    {
        groups.push(tally.name_hash);
        groups.dedup();
    }
}
