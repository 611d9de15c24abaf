//! Delivers a reply to its requester, through the service imports that the request has passed.
//!
//! In a chain of imports, the reply subject of one request names the request before it. All of them
//! are in the table of the requester's shard, so one loop finds the requester.

use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use super::latency::Status;
use super::replies::{ReplyId, Request};
use super::{Imports, has_receivers, parse_reply, publish, reply_shard};
use crate::accounts::{AccountId, SERVICE_CHAIN_MAX, ServiceImport};
use crate::engine::context::Context;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, Envelope};
use crate::engine::refs::{Origin, Source};
use crate::engine::schedule::prices::IMPORT_WORK;
use crate::engine::{Address, Audience, Edge, Mutant};
use crate::meter::PATTERN_BYTE_WORK;
use crate::proto::server_headers::for_other_account;
use crate::proto::trace::{is_only_traced, is_traced};

/// Start of the reply subject of a message from a JetStream consumer.
const ACK_PREFIX: &[u8] = b"$JS.ACK.";

/// Import that a reply passes.
#[derive(Debug)]
pub(super) struct Hop {
    /// Request that the reply answers. It names the account into which the reply goes.
    id: ReplyId,
    import: Arc<ServiceImport>,
    /// Subject of the reply in that account.
    subject: Rc<[u8]>,
    /// Whether `subject` is a reply subject of the server, and a client may subscribe to it.
    is_watched: bool,
}

impl Imports {
    /// Passes the reply to a request of this shard to the requester, if that request is open.
    ///
    /// # Errors
    /// Returns what the source must wait for. The reply has then had no effect.
    pub(super) fn answer(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        message: &Envelope<'_>,
    ) -> Result<(), Blocked> {
        if message.headers_len > 0 {
            let headers = message.split_body().0;
            parts.cx.quota.charge(headers.len() * PATTERN_BYTE_WORK);
            // The trace of a reply ends here.
            if is_traced(headers, headers.len()) && is_only_traced(headers) {
                return Ok(());
            } else if let Some(headers) = for_other_account(headers) {
                parts.cx.quota.charge(message.body_len);
                let mut buffer = Vec::new();
                let message = message.with_headers(&headers, &mut buffer);
                return self.answer(deliveries, parts, edge, source, &message);
            }
        }
        let mut hops = mem::take(&mut self.hops);
        self.find_hops(parts, message, &mut hops);
        let result = self.pass(deliveries, parts, edge, (source, message), &hops);
        hops.clear();
        self.hops = hops;
        self.trim_buffers();
        result
    }

    /// Returns the account and the subject that a message reaches after the open requests of this
    /// shard that it answers. Returns `None` if one of them has ended.
    ///
    /// # Cost
    /// Follows at most [`SERVICE_CHAIN_MAX`] imports.
    pub(crate) fn follow_replies<'a>(
        &'a self,
        cx: &Context,
        mut account: AccountId,
        mut subject: &'a [u8],
    ) -> Option<(AccountId, &'a [u8])> {
        for _ in 0..SERVICE_CHAIN_MAX {
            let Some((_, id)) = parse_reply(cx, subject).filter(|it| it.0 == cx.shard) else {
                break;
            };
            subject = &self.replies.find(id, account, cx)?.reply;
            account = id.importer;
        }
        Some((account, subject))
    }

    /// Returns whether a message may reach a subscriber, also as the reply to an imported request.
    pub(crate) fn audience(
        &self,
        parts: &mut Parts,
        account: AccountId,
        subject: &[u8],
    ) -> Audience {
        let Some((account, subject)) = self.follow_replies(&parts.cx, account, subject) else {
            return Audience::Known(false);
        };
        match reply_shard(parts, subject).filter(|&shard| shard != parts.cx.shard) {
            Some(shard) => {
                let subject = subject.into();
                Audience::BehindRequest(shard, Address { account, subject })
            }
            None => Audience::Known(parts.interest.has_receivers(account, subject)),
        }
    }

    /// Appends the imports that `reply` passes to `hops`, beginning at the responder.
    fn find_hops(&self, parts: &mut Parts, reply: &Envelope<'_>, hops: &mut Vec<Hop>) {
        let (mut account, mut subject) = (reply.account, reply.subject);
        parts.cx.quota.charge(IMPORT_WORK);
        while hops.len() < SERVICE_CHAIN_MAX
            && let Some((_, id)) = parse_reply(&parts.cx, subject)
        {
            if let Some(middle) = hops.last_mut() {
                parts.cx.quota.charge(IMPORT_WORK);
                middle.is_watched = parts.interest.has_receivers(account, subject);
            }
            let Some(request) = self.replies.find(id, account, &parts.cx) else {
                break;
            };
            hops.push(Hop {
                id,
                import: Arc::clone(&request.import),
                subject: Rc::clone(&request.reply),
                is_watched: false,
            });
            (account, subject) = (id.importer, &request.reply);
        }
    }

    /// Delivers a reply in the account of each of its `hops`.
    ///
    /// A source can wait for only one delivery, so the copies in the middle of a chain take the own
    /// lane. They are rare, because few clients subscribe to the reply subjects of the server.
    ///
    /// # Cost
    /// [`find_hops`](Self::find_hops) has charged each hop.
    fn pass(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        (source, message): (Source, &Envelope<'_>),
        hops: &[Hop],
    ) -> Result<(), Blocked> {
        let Some(last) = hops.last() else {
            return Ok(());
        };
        let found =
            deliveries.find_own_receivers(parts, source, last.id.importer, &last.subject)?;
        if let Source::Conn(_) = source {
            deliveries.reserve(parts, edge, source, found)?;
        }
        let is_received = has_receivers(parts, found) || hops.iter().any(|hop| hop.is_watched);
        let reply = message.line().reply;
        // The subject of an acknowledgement is imported as a service, and stays as it is.
        let mut inbox = reply
            .filter(|it| is_received && !it.starts_with(ACK_PREFIX))
            .map(Rc::from);
        let (mut account, mut middles) = (message.account, Vec::new());
        for hop in hops {
            self.count_reply(parts, edge, (hop.id, message), is_received);
            inbox = inbox.map(|inbox| self.open_way_back(parts, hop, (account, inbox)));
            middles.extend(hop.is_watched.then(|| (hop, inbox.clone())));
            account = hop.id.importer;
        }
        if !is_received {
            return Ok(());
        }
        if !last.is_watched {
            let copy = imported(parts, (last, inbox), message, &mut self.tail);
            publish(
                deliveries,
                parts,
                edge,
                (source, Detour::Reply),
                found,
                copy,
            );
        }
        for middle in middles {
            let copy = imported(parts, middle, message, &mut self.tail);
            parts.peers.postpone(&mut parts.cx, Detour::Publish, &copy);
        }
        Ok(())
    }

    /// Records that `reply` has answered the request `id`, and reports its latency if that is due.
    fn count_reply(
        &mut self,
        parts: &mut Parts,
        edge: &impl Edge,
        (id, reply): (ReplyId, &Envelope<'_>),
        is_received: bool,
    ) {
        let now = parts.cx.now;
        if let Some(mut tracking) = self.replies.take_tracking(id) {
            tracking.record_reply(now);
            let is_from_route = parts.peers.route_shard(&parts.cx) == Some(reply.origin.shard);
            let is_named = parse_reply(&parts.cx, reply.subject).is_some_and(|it| it.1 == id);
            match is_received {
                true if is_from_route && is_named && tracking.lacks_responder() => {
                    self.await_measurement(parts, edge, id, tracking);
                }
                true => tracking.report(parts, edge, &mut self.rng, Status::Answered),
                false => tracking.report(parts, edge, &mut self.rng, Status::RequesterGone),
            }
        }
        // An empty stored message does not end the responses to a pull.
        let is_empty = reply.body_len == 0 && !reply.is_from_stream;
        self.replies.count_reply(id, is_empty, is_received, now);
    }

    /// Lets the receivers of a reply answer it. `inbox` is its reply subject in `account`, and the
    /// result is that after `hop`.
    fn open_way_back(
        &mut self,
        parts: &mut Parts,
        hop: &Hop,
        (account, inbox): (AccountId, Rc<[u8]>),
    ) -> Rc<[u8]> {
        let request = Request {
            import: Arc::clone(&hop.import),
            checked: self.replies.generation().into(),
            responder: hop.id.importer,
            requester: None,
            reply: inbox,
            expires: parts.cx.now + hop.import.threshold,
            tracking: None,
        };
        let mut subject = Vec::new();
        self.add_request(parts, account, request, &mut subject);
        subject.into()
    }

    /// Stores a request from `account`, and appends its new reply subject to `out`.
    pub(super) fn add_request(
        &mut self,
        parts: &mut Parts,
        account: AccountId,
        request: Request,
        out: &mut Vec<u8>,
    ) {
        let (id, dropped) = self.replies.add(account, request, parts.cx.now);
        if dropped > 0 {
            parts.cx.stats.dropped_requests += dropped;
            parts.cx.quota.charge(dropped as usize * IMPORT_WORK);
        }
        out.extend_from_slice(parts.cx.config.accounts.reply_prefix());
        id.write(parts.cx.shard, out);
        self.update_deadline();
    }
}

/// Returns the copy of a reply for the account after `hop`. If it has the new reply subject
/// `inbox`, its tail is encoded in `buffer`.
///
/// The copy permits an answer. Its reply subject is never one that the responder has chosen, so it
/// opens no other subject of that account.
fn imported<'a>(
    parts: &mut Parts,
    (hop, inbox): (&'a Hop, Option<Rc<[u8]>>),
    reply: &Envelope<'a>,
    buffer: &'a mut Vec<u8>,
) -> Envelope<'a> {
    let mut tail = reply.tail;
    if let Some((old, new)) = reply.line().reply.zip(inbox) {
        buffer.clear();
        buffer.extend_from_slice(&new);
        buffer.extend_from_slice(&tail[old.len()..]);
        parts.cx.quota.charge(buffer.len());
        tail = buffer;
    }
    // The responder is paused if the requester lags.
    let origin = match parts.cx.is_mutant(Mutant::UnthrottledReply) {
        true => Origin::without_publisher(parts.cx.shard),
        false => reply.origin,
    };
    Envelope {
        headers_len: reply.headers_len,
        shared_body: reply.shared_body,
        is_from_stream: reply.is_from_stream,
        is_imported: true,
        ..Envelope::plain(hop.id.importer, origin, &hop.subject, tail, reply.body_len)
    }
}
