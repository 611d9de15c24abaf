//! Hands the messages of other servers to the delivery pipeline, which takes them to the shards of
//! their receivers.

use super::Routes;
use crate::accounts::AccountId;
use crate::engine::context::Context;
use crate::engine::deliver::{Blocked, Deliveries, Feed, Outcome, Reach};
use crate::engine::imports::{is_special, measured_shard, reply_shard};
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Detour, Envelope, FullLane, GroupList, Groups, Needs, RequestId};
use crate::engine::refs::{Origin, Source};
use crate::engine::schedule::prices::QUOTED_BYTE_WORK;
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, MatchRef, Receivers};
use crate::meter::CHOICE_WORK;
use crate::proto::encode::push_decimal;
use crate::proto::is_trace_only;
use crate::proto::route::{Recipients, RoutedMessage, split_stream_reply};
use crate::quote::Quoted;
use crate::shard_set::ShardSet;
use crate::subject::is_service_reply;

/// Prefix of queue subscription ids in the gnatsd 1.x route protocol.
const QUEUE_SID_PREFIX: &[u8] = b"QRSID:";

/// Largest capacity in bytes of the buffer for a tail that is kept for the next message.
const LINE_BYTES_KEPT: usize = 256 * 1024;

/// Message of a route. It is never part of a [series](Feed), because each line names its own
/// receivers.
struct Routed(Source);

impl<'a> Feed<'a> for Routed {
    const REACH: Reach = Reach::OtherShards;

    fn source(&self) -> Source {
        self.0
    }
}

impl Routes {
    /// Delivers a message from another server to the clients of this one. `op` is the whole
    /// operation.
    #[inline(always)]
    pub(super) fn handle_message(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (key, account): (ConnKey, AccountId),
        routed: &RoutedMessage<'_>,
        op: &[u8],
    ) -> Result<Outcome, Blocked> {
        let (shard, conn) = (parts.cx.shard, parts.connections[key].id());
        let (is_imported, source) = (is_imported(routed), Source::Conn(conn));
        let found = match is_imported {
            true => deliveries.find_own_receivers(parts, source, account, routed.subject)?,
            false => deliveries.find_receivers(parts, source, account, routed.subject)?,
        };
        let requester = match is_special(routed.subject) {
            true => reserve_for_requester(parts, edge, account, routed)?,
            false => None,
        };
        deliveries.reserve(parts, edge, source, found)?;
        if !self.names.is_system(account) {
            let (route, bytes) = (&mut parts.connections[key], routed.body.len() as u64);
            route.count_received_in(&mut parts.cx, |_| account, routed.subject, 1, bytes);
        }
        parts.cx.charge_interest(&mut parts.interest);
        if !may_import(&parts.cx, routed) && !self.replies.matches(account, routed.subject)
            || is_trace_only(routed.body, routed.headers_len.unwrap_or(0))
        {
            return Ok(Outcome::Plain);
        }
        let Some(to_plain) = find_groups(parts, found, routed, &mut self.groups) else {
            return Ok(Outcome::Plain);
        };
        let (shards, buffers) = (parts.interest.shards(found), parts.connections.input());
        let is_shared = op.len() >= parts.cx.config.limits.large_message_bytes
            && buffers.is_worth_sharing(op, shards, &parts.cx.config.limits);
        let shared_body =
            is_shared.then(|| buffers.share_body(&mut parts.cx, op, routed.body.len()));
        let tail = match routed.tail.filter(|_| routed.headers_len != Some(0)) {
            Some(tail) if is_shared => &tail[..tail.len() - routed.body.len() - 2],
            Some(tail) => tail,
            None => encode_tail(&mut self.line, routed, is_shared),
        };
        let origin = Origin { shard, conn };
        let mut message = Envelope {
            headers_len: routed.headers_len.unwrap_or(0),
            shared_body: shared_body.as_ref(),
            is_from_stream: routed.reply.and_then(split_stream_reply).is_some(),
            is_imported,
            to_plain,
            groups: self.groups.groups(),
            ..Envelope::plain(account, origin, routed.subject, tail, routed.body.len())
        };
        if let Some((shard, detour)) = requester.filter(|_| to_plain) {
            let groups = Groups::default();
            let copy = Envelope { groups, ..message };
            parts.peers.push_detour(&mut parts.cx, shard, detour, &copy);
        }
        if let Some(via) = routed.via {
            message.request = RequestId::decode(via.request);
            self.passing.restore(&mut message, via);
        }
        let outcome = deliveries.deliver(parts, edge, found, message, &mut Routed(source));
        if requester.is_some() && parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        self.trim_line();
        Ok(outcome)
    }

    #[inline]
    fn trim_line(&mut self) {
        if self.line.capacity() > LINE_BYTES_KEPT {
            self.line = Vec::new();
        }
    }
}

/// Returns whether a message has passed a service import. A Go server marks nothing, but only an
/// import makes such a reply subject.
#[inline]
fn is_imported(routed: &RoutedMessage<'_>) -> bool {
    routed.via.is_some_and(|via| via.is_imported) || routed.reply.is_some_and(is_service_reply)
}

/// Returns the shard that waits for a message as the reply to an imported request or as its
/// measurement, and reserves room in its lane.
#[inline(never)]
fn reserve_for_requester(
    parts: &mut Parts,
    edge: &mut impl Edge,
    account: AccountId,
    routed: &RoutedMessage<'_>,
) -> Result<Option<(u16, Detour)>, FullLane> {
    let payload = &routed.body[routed.headers_len.unwrap_or(0)..];
    let requester = match reply_shard(parts, routed.subject) {
        Some(shard) => Some((shard, Detour::Reply)),
        None => {
            measured_shard(parts, (account, routed.subject), payload).zip(Some(Detour::Measurement))
        }
    };
    let requester = requester.filter(|&(shard, _)| shard != parts.cx.shard);
    let needs = Needs {
        message: requester.map_or(ShardSet::NONE, |(shard, _)| ShardSet::one(shard)),
        ..Needs::default()
    };
    parts
        .peers
        .reserve(&parts.cx, &mut parts.interest, edge, needs)?;
    Ok(requester)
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
    routed: &RoutedMessage<'_>,
    groups: &mut GroupList,
) -> Option<bool> {
    groups.clear();
    // Other receivers have no queue groups, like the default result.
    let found = match found {
        Receivers::Set(found) => found,
        _ => MatchRef::default(),
    };
    let is_passed_on = routed.via.is_some_and(|via| via.forwards > 0);
    match routed.recipients {
        Recipients::Interest { queues, .. } if queues.is_empty() => {}
        Recipients::Interest { queues, .. } => {
            let (set, _) = parts.interest.matched(found);
            for group in queues.iter().filter_map(|queue| set.group_named(queue)) {
                parts.cx.quota.charge(CHOICE_WORK);
                groups.push(group.name_hash);
            }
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
    Some(!is_passed_on)
}

/// Returns whether a message must be dropped, because clients could read other subjects in its
/// protocol line. A nats-server lets its clients publish such messages.
pub(super) fn has_line_break(routed: &RoutedMessage<'_>) -> bool {
    invalid_subject(routed).is_some()
}

/// Returns the subject or the reply subject of a message if it contains a CR.
///
/// # Cost
/// Linear in the length of the protocol line.
fn invalid_subject<'a>(routed: &RoutedMessage<'a>) -> Option<&'a [u8]> {
    let subjects = [routed.subject, routed.reply.unwrap_or_default()];
    subjects
        .into_iter()
        .find(|subject| subject.contains(&b'\r'))
}

/// Counts and logs a message that [has a line break](has_line_break).
#[cold]
pub(super) fn ignore_message(parts: &mut Parts, key: ConnKey, routed: &RoutedMessage<'_>) {
    let (cx, connection) = (&mut parts.cx, &mut parts.connections[key]);
    let subject = invalid_subject(routed).unwrap_or_default();
    let text = format_args!(
        "Ignoring a message with invalid subject {}",
        Quoted(subject)
    );
    cx.log.add(Level::Warn, &connection.peer, text);
    cx.quota.charge(subject.len() * QUOTED_BYTE_WORK);
    connection.count_received(cx, routed.subject, 1, routed.body.len() as u64);
}

/// Returns whether the permissions of routes allow a message from another server.
///
/// gnatsd 1.x applies the allow list only to subscriptions, so only the deny list counts for it.
fn may_import(cx: &Context, routed: &RoutedMessage<'_>) -> bool {
    let import = cx
        .config
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.import.as_deref());
    import.is_none_or(|import| match routed.recipients {
        Recipients::Interest { .. } => import.may_receive(routed.subject),
        Recipients::Sid(_) => !import.denies_receiving(routed.subject),
    })
}
