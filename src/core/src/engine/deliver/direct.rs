//! Delivers a message directly if nothing must be chosen, counted down or settled. Most messages
//! have one receiver, or only receivers on other shards.

use super::lost::drop_if_lost;
use super::{Feed, Reach};
use crate::engine::Edge;
use crate::engine::connections::{Connection, Output, Side, Wires};
use crate::engine::context::Context;
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Envelope, Permit};
use crate::engine::schedule::policy::early_flush_bytes;
use crate::interest::{MatchRef, Receivers, Sub};
use crate::meter::DELIVERY_WORK;
use crate::proto::route::split_stream_reply;
use crate::proto::route::write::LineStart;
use crate::shard_set::ShardSet;
use crate::time::Time;

/// Returns whether a message needs nothing but a copy if it has one ordinary receiver.
///
/// This and the next two conditions name every field of [`Envelope`], so that a new field does not
/// compile until each has decided about it.
#[inline(always)]
fn is_only_copied(message: &Envelope<'_>) -> bool {
    let Envelope {
        to_plain,
        groups,
        shared_body,
        is_from_stream,
        is_special,
        // These are copied, or have selected the receiver.
        account: _,
        subject: _,
        tail: _,
        body_len: _,
        headers_len: _,
        is_imported: _,
        // These only matter if the receiver is the publisher or is watched, or if there is none.
        origin: _,
        is_no_echo: _,
        permit: _,
        request: _,
        forwarded: _,
        wants_no_responders: _,
        // This sets `is_special`, too.
        wants_ok: _,
    } = *message;
    to_plain && groups.is_empty() && shared_body.is_none() && !is_from_stream && !is_special
}

/// Returns whether another server needs to know nothing but the content of a message.
#[inline(always)]
fn is_only_content(message: &Envelope<'_>) -> bool {
    let Envelope {
        request,
        forwarded,
        is_imported,
        // These are the content.
        account: _,
        subject: _,
        tail: _,
        body_len: _,
        headers_len: _,
        // `is_only_copied` has excluded these.
        to_plain: _,
        groups: _,
        shared_body: _,
        is_from_stream: _,
        is_special: _,
        wants_ok: _,
        // Routes do not carry these.
        origin: _,
        is_no_echo: _,
        permit: _,
        wants_no_responders: _,
    } = *message;
    request.is_none() && forwarded.is_none() && !is_imported
}

/// Returns whether this shard is done with a message once it has sent it to `shards`.
#[inline(always)]
fn is_only_sent(message: &Envelope<'_>, shards: ShardSet) -> bool {
    let Envelope {
        to_plain,
        is_special,
        permit,
        wants_no_responders,
        is_from_stream,
        // The records in the lanes carry these.
        account: _,
        origin: _,
        subject: _,
        tail: _,
        body_len: _,
        headers_len: _,
        shared_body: _,
        is_imported: _,
        groups: _,
        is_no_echo: _,
        request: _,
        forwarded: _,
        // This sets `is_special`, too.
        wants_ok: _,
    } = *message;
    to_plain
        && !is_special
        && permit != Permit::Unchecked
        && (!(wants_no_responders | is_from_stream) || shards.iter().count() == 1)
}

/// Fast path for a message and its [series](Feed) that have exactly one receiver. It ends at the
/// first message whose copy needs further handling. Returns `false` if `message` has not been
/// delivered.
#[inline(always)]
pub(super) fn copy_to_only_receiver<'a, F: Feed<'a>>(
    parts: &mut Parts,
    receivers: Receivers,
    message: &mut Envelope<'a>,
    feed: &mut F,
    has_series: bool,
) -> bool {
    let (cx, connections, interest) = (&mut parts.cx, &mut parts.connections, &mut parts.interest);
    let is_simple =
        F::REACH != Reach::Relayed && is_only_copied(message) && !connections.is_reloading();
    let Some(sub) = interest.only_receiver(receivers).filter(|_| is_simple) else {
        return false;
    };
    let (connection, output, wires) = connections.with_wires(sub.conn());
    if !connection.is_open()
        || connection.is_watched()
        || sub.max != 0
        || connection.id() == message.origin.conn && message.origin.shard == cx.shard
    {
        return false;
    }
    let mut buffer = None;
    let line = match feed.reaches_servers(cx) {
        false => client_line(message, connection, sub),
        // Where the message of another server may go depends on that server.
        true if message.origin.shard == cx.shard || connection.is_traced() => None,
        true => server_line(message, wires, sub, cx.now, &mut buffer),
    };
    let Some(line) = line else { return false };
    let each = line.start.len() + message.subject.len() + line.sid.len() + DELIVERY_WORK;
    let pending = connection.outbox.pending_bytes();
    let mut work_max = early_flush_bytes(&cx.config.limits)
        .saturating_sub(pending)
        .min(line.bytes_max);
    let (mut copies, mut payload_bytes, mut work) = (0, 0, 0);
    let is_done = loop {
        let next = work + each + message.tail.len();
        if next >= work_max {
            break false;
        }
        let (subject, tail) = (message.subject, message.tail);
        connection
            .outbox
            .push_message(output.pool(), line.start, subject, line.sid, tail);
        (copies, payload_bytes, work) = (copies + 1, payload_bytes + message.body_len as u64, next);
        feed.consume(message);
        if !has_series || !feed.next(message) {
            break true;
        }
        if feed.may_have_run() {
            break false;
        }
        work_max = work_max.min(cx.quota.left());
    };
    count_copies(cx, (connection, output), sub, (copies, payload_bytes, work));
    is_done
}

/// Counts the direct copies for a subscription, with their bytes and their work.
#[inline(always)]
fn count_copies(
    cx: &mut Context,
    (connection, output): (&mut Connection, &mut Output),
    sub: &mut Sub,
    (copies, payload_bytes, mut work): (u64, u64, usize),
) {
    if copies > 0 {
        sub.delivered += copies;
        connection.traffic.out_msgs += copies;
        connection.traffic.out_bytes += payload_bytes;
        connection.last_activity = cx.now;
        if output.mark_dirty(connection) {
            work += output.pool().take_work();
        }
        cx.stats.out_msgs += copies;
        cx.stats.out_bytes += payload_bytes;
        cx.quota.charge(work);
    }
}

/// What stands before and after the subject in the line for a receiver. The tail follows.
struct Line<'a> {
    start: &'a [u8],
    sid: &'a [u8],
    /// Size in bytes up to which a message needs no check against the receiver's limits.
    bytes_max: usize,
}

/// Returns the line for a client, or `None` if the tail must be changed. That may be necessary for
/// an importer if there are headers.
#[inline(always)]
fn client_line<'a>(
    message: &Envelope<'_>,
    connection: &Connection,
    sub: &'a Sub,
) -> Option<Line<'a>> {
    let start: &[u8] = match message.headers_len {
        0 => b"MSG ",
        _ if connection.client.headers && sub.parent().is_none() => b"HMSG ",
        _ => return None,
    };
    Some(Line {
        start,
        sid: sub.sid(),
        bytes_max: usize::MAX,
    })
}

/// Like [`client_line`], for another server. The start may be in `buffer`.
#[inline(always)]
fn server_line<'a>(
    message: &Envelope<'_>,
    wires: &Wires,
    sub: &Sub,
    now: Time,
    buffer: &'a mut Option<LineStart>,
) -> Option<Line<'a>> {
    let wire = wires.get(sub.conn()).filter(|_| is_only_content(message))?;
    if wire.side == Side::Outbound && wires.may_wrap(message.account, now)
        || message.headers_len > 0 && sub.parent().is_some()
    {
        return None;
    }
    Some(Line {
        start: wires.verbatim_start(wire, message.account, message.headers_len > 0, buffer)?,
        sid: &[],
        bytes_max: wire.body_bytes_max,
    })
}

/// Delivers the message of a server if its only receivers are the members of a queue group on one
/// other shard. Returns `false` for any other message.
#[inline(always)]
fn send_to_only_group<'a, F: Feed<'a>>(
    parts: &mut Parts,
    edge: &mut impl Edge,
    found: MatchRef,
    message: &Envelope<'a>,
    feed: &mut F,
) -> bool {
    let (set, _) = parts.interest.matched(found);
    if F::REACH == Reach::Relayed
        && !message.groups.is_empty()
        && !set.may_deliver_twice()
        && let Some(shard) = set.groups[0].only_remote_shard()
        && (!parts.connections.wires().has_remotes() || set.groups[0].members.is_empty())
        && is_only_sent(message, ShardSet::one(shard))
    {
        let bytes = parts
            .peers
            .push_copy(shard, &{ *message }, false, message.groups);
        parts.cx.quota.charge(bytes);
        parts.cx.stats.crossed_out += 1;
        feed.consume(message);
        if parts.peers.has_full_batch() {
            send_batches(parts, edge);
        }
        return true;
    }
    false
}

/// Delivers a message that has no receiver on this shard and needs no choice among shards. Returns
/// `false` for any other message.
///
/// # Cost
/// Each copy is charged.
#[inline(always)]
pub(super) fn send_to_shards_only<'a, F: Feed<'a>>(
    parts: &mut Parts,
    edge: &mut impl Edge,
    receivers: Receivers,
    message: &Envelope<'a>,
    feed: &mut F,
) -> bool {
    let is_published = F::REACH == Reach::AllShards;
    let has_here = || is_published || parts.connections.wires().has_remotes();
    let shards = parts.interest.shards(receivers);
    let is_elsewhere = match receivers {
        Receivers::Set(found) => {
            let (set, _) = parts.interest.matched(found);
            match set.groups.is_empty() {
                true => set.plain.is_empty() || !has_here(),
                false => return send_to_only_group(parts, edge, found, message, feed),
            }
        }
        Receivers::One(_) => !has_here(),
        Receivers::Shards(_) | Receivers::Pattern(..) => true,
    };
    let is_simple = F::REACH != Reach::ThisShard && is_elsewhere && is_only_sent(message, shards);
    if !is_simple {
        return false;
    }
    if let Receivers::Pattern(shard, label) = receivers {
        parts.peers.push_label(shard, label);
    }
    for shard in shards.iter() {
        let bytes = match message.is_plain() {
            true => parts.peers.push_plain(shard, message, false),
            // The copy lets the message stay in registers on the other paths.
            false => parts.peers.push_message(shard, &{ *message }),
        };
        parts.cx.quota.charge(bytes);
        parts.cx.stats.crossed_out += 1;
    }
    parts.cx.stats.msgs_without_subscribers += u64::from(is_published && shards.is_empty());
    feed.consume(message);
    if parts.peers.has_full_batch() {
        send_batches(parts, edge);
    }
    true
}

/// Tries both fast paths for a series with one receiver. Returns `false` if `message` has not been
/// delivered.
#[inline(always)]
pub(super) fn copy_series_directly<'a, F: Feed<'a>>(
    parts: &mut Parts,
    receivers: Receivers,
    message: &mut Envelope<'a>,
    feed: &mut F,
) -> bool {
    !feed.may_have_run() && copy_to_only_receiver(parts, receivers, message, feed, true)
        || message.is_from_stream
            && (copy_stored(parts, receivers, message, feed)
                || drop_if_lost(parts, receivers, message, feed))
}

/// Works like [`copy_to_only_receiver`] for the deliveries of a consumer to one client, whose lines
/// show their stored subjects.
///
/// # Cost
/// Each copy is charged.
#[inline(never)]
fn copy_stored<'a, F: Feed<'a>>(
    parts: &mut Parts,
    receivers: Receivers,
    message: &mut Envelope<'a>,
    feed: &mut F,
) -> bool {
    let (cx, connections, interest) = (&mut parts.cx, &mut parts.connections, &mut parts.interest);
    let is_simple = !cx.is_cluster_shard
        && !connections.is_reloading()
        && is_only_copied(&Envelope {
            is_from_stream: false,
            ..*message
        });
    let Some(sub) = interest
        .only_receiver(receivers)
        .filter(|it| is_simple && it.max == 0)
    else {
        return false;
    };
    let (connection, output) = connections.with_output(sub.conn());
    if !connection.is_open()
        || !connection.is_client()
        || connection.is_watched()
        || connection.client.has_denials
    {
        return false;
    }
    let work_max = early_flush_bytes(&cx.config.limits)
        .saturating_sub(connection.outbox.pending_bytes())
        .min(cx.quota.left());
    let (mut copies, mut payload_bytes, mut work) = (0, 0, 0);
    let is_done = loop {
        let next = work + sub.sid().len() + message.tail.len() + DELIVERY_WORK;
        let both = message.line().reply.unwrap_or_default();
        let (Some((reply, subject)), Some(line), true) = (
            split_stream_reply(both),
            client_line(message, connection, sub),
            next < work_max,
        ) else {
            break false;
        };
        connection
            .outbox
            .push_message(output.pool(), line.start, subject, line.sid, reply);
        connection
            .outbox
            .push(output.pool(), &[], &message.tail[both.len()..]);
        (copies, payload_bytes, work) = (copies + 1, payload_bytes + message.body_len as u64, next);
        feed.consume(message);
        if !feed.next(message) {
            break true;
        }
    };
    count_copies(cx, (connection, output), sub, (copies, payload_bytes, work));
    is_done
}
