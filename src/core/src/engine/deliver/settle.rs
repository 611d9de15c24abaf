//! Settles the consequences of a delivery: permits, traces, maxima, slow consumers, forwarding, the
//! statuses 429 and 503, and throttling.

use std::mem;

use super::Reach;
use super::copy::{Ending, Progress, Scratch};
use super::forward::forward;
use crate::engine::connections::Connections;
use crate::engine::output::{count_for_link, name_slow_subject, slow_down};
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope, Permit, Requests, Unanswered};
use crate::engine::refs::Origin;
use crate::engine::schedule::prices::{PERMIT_WORK, QUOTED_BYTE_WORK, TRACE_WORK};
use crate::engine::{Edge, Level};
use crate::permissions::{ReplyCopy, ReplySubject};
use crate::proto::encode;
use crate::proto::route::split_stream_reply;
use crate::quote::Printable;
use crate::subject::{is_jetstream_api, is_jetstream_command};

/// Most work for the search of a requester's own subscriptions, which is not divided. This is
/// enough for about 300 000 ordinary ones.
const OWN_SEARCH_WORK_MAX: usize = 32 * 1024 * 1024;

/// Settles a step of the delivery of `message`. In a [series](crate::engine::deliver::Feed),
/// `message` is the last one that was delivered, because only that one can need settling. All
/// steps of one message pass the same `reply_copy`.
#[inline(never)]
pub(super) fn settle(
    scratch: &mut Scratch,
    parts: &mut Parts,
    edge: &mut impl Edge,
    message: &mut Envelope<'_>,
    reply_copy: &mut ReplyCopy,
    progress: &Progress,
    ending: Ending,
) {
    let (origin, is_finished) = (message.origin, ending != Ending::Unfinished);
    if is_finished && message.wants_ok && parts.connections.find(origin.conn).is_some() {
        parts
            .connections
            .send(&mut parts.cx, origin.conn.key(), encode::OK);
    }
    let trace = message.trace();
    if let Some(id) = trace {
        // The subscriptions in the events may be removed below.
        let is_last = is_finished && scratch.unserved.is_empty();
        scratch.traces.settle(parts, edge, (id, message), is_last);
    }
    if !scratch.watched.is_empty() {
        check_permit(&parts.connections, message);
        handle_watched(scratch, parts, message, reply_copy);
    }
    if mem::take(&mut scratch.is_refused) {
        report_refusal(parts, message);
    }
    remove_expired(scratch, parts, message);
    parts.connections.close_overfull(&mut parts.cx);
    if !is_finished {
        return;
    }
    message.wants_no_responders &= !progress.is_received;
    let is_forwarded = !scratch.unserved.is_empty() && {
        check_permit(&parts.connections, message);
        let unserved = mem::take(&mut scratch.unserved);
        let rest = Envelope {
            to_plain: false,
            groups: unserved.groups(),
            ..*message
        };
        let is_forwarded = forward(parts, edge, &mut scratch.rng, rest, progress.reach, ending);
        if let Some(id) = trace.filter(|_| !is_forwarded) {
            scratch.traces.settle(parts, edge, (id, message), true);
        }
        is_forwarded
    };
    if message.wants_no_responders
        && !is_forwarded
        && let Some(reply) = message.line().reply
    {
        let (request, subject) = (message.request, message.subject);
        handle_unanswered(
            &mut scratch.requests,
            parts,
            edge,
            &Unanswered {
                origin,
                request,
                subject,
                reply,
            },
        );
    }
    throttle(parts, message, progress);
}

/// Answers a message that a full link has refused with the status 429, as a busy stream does.
///
/// An answer to an acknowledgement would confirm it, and one to a delivery would acknowledge it.
/// These get none.
#[cold]
fn report_refusal(parts: &mut Parts, message: &Envelope<'_>) {
    const STATUS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";
    const ERROR: &[u8] =
        br#"{"error":{"code":429,"err_code":10167,"description":"too many requests"},"seq":0}"#;
    let Some(reply) = message.line().reply.filter(|it| !it.starts_with(b"$JS.")) else {
        return;
    };
    let body = match message.subject {
        subject if is_jetstream_api(subject) => STATUS.to_vec(),
        subject if is_jetstream_command(subject) => return,
        _ => [STATUS, ERROR].concat(),
    };
    let sizes = format!("{} {}", STATUS.len(), body.len());
    let mut buffer = Vec::new();
    let tail = Envelope::write_tail(&mut buffer, [None, None], sizes.as_bytes(), Some(&body));
    let origin = Origin::without_publisher(parts.cx.shard);
    let status = Envelope {
        headers_len: STATUS.len(),
        ..Envelope::plain(message.account, origin, reply, tail, body.len())
    };
    parts.peers.postpone(&mut parts.cx, Detour::Report, &status);
}

/// Slows the publisher of a finished delivery down if one of its subscribers lags.
fn throttle(parts: &mut Parts, message: &Envelope<'_>, progress: &Progress) {
    let origin = message.origin;
    let len = message.subject.len() + message.body_len;
    let reader = progress
        .lagging
        .and_then(|reader| parts.connections.find_open(reader));
    match (progress.reach, reader.map(|reader| reader.id().key())) {
        (_, Some(reader)) if parts.cx.is_cluster_shard && message.forwarded.is_none() => {
            name_slow_subject(parts, reader, message);
            slow_down(parts, origin, reader, len)
        }
        (Reach::AllShards, reader) if origin.shard == parts.cx.shard => {
            parts
                .connections
                .throttle(&mut parts.cx, origin.conn, len, reader);
        }
        // A reply through an import passes the requester's shard, and may return to that of its
        // publisher.
        (Reach::AllShards | Reach::ThisShard, Some(reader)) if message.forwarded.is_none() => {
            slow_down(parts, origin, reader, len)
        }
        _ => {}
    }
}

/// Checks whether a message permits a reply, if that is not known yet, and returns the answer.
pub(super) fn check_permit(connections: &Connections, message: &mut Envelope<'_>) -> bool {
    if message.permit == Permit::Unchecked {
        let publisher = &connections[message.origin.conn.key()];
        message.permit = match message
            .line()
            .reply
            .is_none_or(|reply| publisher.may_permit_reply(reply))
        {
            true => Permit::Granted,
            false => Permit::Denied,
        };
    }
    message.permit == Permit::Granted
}

/// Logs the copies for traced receivers, as in `<<- [MSG foo 1 5]`, grants reply permits, and holds
/// the publisher for the slow subjects of links.
///
/// The publisher gains no permit from its own message, because it could then publish to any
/// subject.
fn handle_watched(
    scratch: &mut Scratch,
    parts: &mut Parts,
    message: &Envelope<'_>,
    reply_copy: &mut ReplyCopy,
) {
    // A message is one request, even if it matches several subscriptions of a connection.
    scratch.duplicate_check += 1;
    let (line, check) = (message.line(), scratch.duplicate_check);
    let shown = |reply| split_stream_reply(reply).map_or(reply, |(reply, _)| reply);
    // A response to the JetStream API would be a request in the name of the responder.
    let is_permitted =
        |reply: &&[u8]| message.permit == Permit::Granted && !is_jetstream_api(reply);
    let permitted = line.reply.filter(is_permitted);
    let mut permitted = permitted.map(|reply| ReplySubject::new(shown(reply), reply_copy));
    let reply_len = line.reply.map_or(0, <[u8]>::len);
    for id in scratch.watched.drain(..) {
        let sub = parts.interest.sub(id);
        let (cx, key) = (&mut parts.cx, sub.conn());
        let receiver = &mut parts.connections[key];
        if receiver.is_link() {
            count_for_link(parts, key, message);
            continue;
        }
        let is_publisher = message.origin.shard == cx.shard && message.origin.conn == receiver.id();
        if let Some(reply) = &mut permitted
            && receiver.has_permissions()
            && !is_publisher
            && mem::replace(&mut receiver.duplicate_check, check) != check
        {
            if message
                .request
                .is_none_or(|id| scratch.requests.is_first_copy(id, receiver.peer.cid))
            {
                receiver.allow_reply(reply, cx.now);
            }
            cx.quota.charge(PERMIT_WORK + reply_len);
        }
        if receiver.is_traced() && !receiver.is_server() {
            let quoted = message.subject.len() + sub.sid().len() + reply_len;
            cx.quota.charge(TRACE_WORK + quoted * QUOTED_BYTE_WORK);
            let verb = if message.headers_len > 0 && receiver.client.headers {
                "HMSG"
            } else {
                "MSG"
            };
            let reply = line.reply.map(|reply| format!("{} ", Printable(reply)));
            let (subject, sid, size) = (
                Printable(message.subject),
                Printable(sub.sid()),
                Printable(line.size_text),
            );
            let reply = reply.unwrap_or_default();
            cx.log.add(
                Level::Trace,
                &receiver.peer,
                format_args!("<<- [{verb} {subject} {sid} {reply}{size}]"),
            );
        }
    }
}

/// Removes the subscriptions that have just reached their maximum.
fn remove_expired(scratch: &mut Scratch, parts: &mut Parts, message: &Envelope<'_>) {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    for id in scratch.expired.drain(..) {
        let sub = interest.sub(id);
        let sid = Printable(sub.sid());
        if let Some(publisher) = connections
            .find(message.origin.conn)
            .filter(|_| message.origin.shard == cx.shard)
        {
            let text = format_args!(
                "Auto-unsubscribe limit of {} reached for sid '{sid}'",
                sub.max
            );
            cx.log.add(Level::Debug, &publisher.peer, text);
        }
        let connection = &mut connections[sub.conn()];
        if connection.is_traced() {
            cx.log.add(
                Level::Trace,
                &connection.peer,
                format_args!("<-> [DELSUB {sid}]"),
            );
        }
        interest.remove(&mut connection.subs, id);
        cx.charge_interest(interest);
    }
}

/// Tells the shard of the publisher that nobody has received one copy of a request.
/// That shard does not know which subjects are denied to the subscribers of the others, and it can
/// learn late that the last one has left.
///
/// When all copies are reported, the publisher gets the status 503 on a subscription that matches
/// the reply subject. It does not count towards that subscription's maximum, as in nats-server 2.9
/// to 2.15.
#[cold]
pub(super) fn handle_unanswered(
    requests: &mut Requests,
    parts: &mut Parts,
    edge: &mut impl Edge,
    report: &Unanswered<'_>,
) {
    let Parts {
        cx,
        connections,
        interest,
        peers,
    } = parts;
    if report.origin.shard != cx.shard {
        return peers.report(cx, edge, report);
    }
    let is_last = report
        .request
        .is_none_or(|id| requests.is_unanswered_everywhere(id));
    let Some(publisher) = connections
        .find_open(report.origin.conn)
        .filter(|_| is_last)
    else {
        return;
    };
    if publisher.is_device() {
        let key = report.origin.conn.key();
        connections.change_session(cx, key, |it, around| it.take_silence(around, report.reply));
        return connections.follow_session(cx, key);
    }
    let (account, key, search_work) = (
        publisher.account(),
        report.origin.conn.key(),
        cx.quota.search_work(),
    );
    let own = interest.find_own(
        account,
        key,
        &publisher.subs,
        report.reply,
        search_work,
        OWN_SEARCH_WORK_MAX,
    );
    cx.charge_interest(interest);
    if let Some(own) = own {
        let mut line = [b"HMSG ", report.reply, b" ", interest.sub(own).sid(), b" "].concat();
        encode::push_no_responders(&mut line, report.subject);
        connections.send(cx, key, &line);
    }
}
