//! Takes messages into other accounts: subject mappings, service imports and their replies. (Stream
//! imports are subscriptions, see `interest/shadows.rs`.)
//!
//! ```text
//!   PUB ask inbox ──> mapping ──> import ──> svc _R_.….<shard>.…   in the exporter's account
//!                                   └─ remembers `inbox` on the requester's shard (replies.rs)
//!   PUB _R_.….<shard>.… ──> that shard ──> inbox                   in the importer's account
//! ```
//!
//! Each new message passes through the delivery pipeline like any other. A PUB that causes several
//! is a *journey* (`journey.rs`), which may have to wait between two of them.

mod journey;
mod latency;
mod replies;
mod request_info;

use std::collections::BTreeMap;

use super::Edge;
use super::connections::Connection;
use super::context::Context;
use super::deliver::{Blocked, Deliveries, Feed, Reach};
use super::parts::Parts;
use super::peers::{Detour, Envelope, Permit, Unanswered};
use super::refs::{ConnRef, Origin, Source};
use super::schedule::prices::IMPORT_WORK;
use crate::accounts::{AccountId, ResponseType};
use crate::interest::{ConnKey, Receivers};
use crate::rng::Rng;
use crate::time::Time;
pub(crate) use journey::Journey;
use latency::Status;
use replies::{Replies, ReplyId};

/// Owner of the imported requests of a shard.
#[derive(Debug)]
pub(crate) struct Imports {
    replies: Replies,
    /// Journeys of the connections that wait.
    unfinished: BTreeMap<ConnKey, Journey>,
    /// Buffers for the next journey.
    spare: Journey,
    /// Buffers for the headers and the tail of a request.
    headers: Vec<u8>,
    tail: Vec<u8>,
    rng: Rng,
}

/// One message that this module has made.
struct Single(Source);

impl Feed<'_> for Single {
    const REACH: Reach = Reach::AllShards;

    fn source(&self) -> Source {
        self.0
    }
}

/// Returns whether a message can need [`Imports`] although its account has neither mappings nor
/// imports: built-in imports begin with `$`, and any account can export a service.
#[inline(always)]
pub(crate) fn is_special(subject: &[u8]) -> bool {
    matches!(subject, [b'$', ..] | [b'_', b'R', b'_', ..])
}

/// Returns the shard that waits for a reply on `subject`, if that is a reply subject of this
/// server.
#[inline]
pub(crate) fn reply_shard(parts: &Parts, subject: &[u8]) -> Option<u16> {
    let rest = subject.strip_prefix(parts.cx.config.accounts.reply_prefix())?;
    let (shard, _) = ReplyId::parse(rest)?;
    (shard == parts.cx.shard || parts.peers.others().contains(shard)).then_some(shard)
}

/// Returns the origin of a message that no connection of this shard has published.
fn no_publisher(cx: &Context) -> Origin {
    let (shard, conn) = (cx.shard, ConnRef::from_bits(u64::MAX));
    Origin { shard, conn }
}

impl Imports {
    /// Returns `false` if no reply from another account can come for `connection`.
    pub(crate) fn may_owe_reply(&self, connection: &Connection) -> bool {
        self.replies
            .may_have(connection.account(), connection.id().key())
    }

    pub(crate) fn new(seed: u64) -> Self {
        Imports {
            replies: Replies::new(seed),
            unfinished: BTreeMap::new(),
            spare: Journey::default(),
            headers: Vec::new(),
            tail: Vec::new(),
            rng: Rng::new(!seed),
        }
    }

    /// Handles a message that the lane `from` has brought.
    ///
    /// # Errors
    /// The lane must wait for a search, and bring the message again.
    pub(crate) fn handle_detour(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        from: u16,
        (detour, message): (Detour, &Envelope<'_>),
    ) -> Result<(), Blocked> {
        let source = Source::Lane(from);
        if detour != Detour::Reply {
            return publish(deliveries, parts, edge, source, *message, detour).map(drop);
        }
        if !self.answer(deliveries, parts, edge, source, message)?
            && let Some(reply) = message.line().reply.filter(|_| message.wants_no_responders)
        {
            let report = Unanswered {
                origin: message.origin,
                request: None,
                subject: message.subject,
                reply,
            };
            deliveries.handle_unanswered(parts, edge, &report);
        }
        Ok(())
    }

    /// Passes the reply to a request of this shard to the requester. Returns `false` if no such
    /// request is open.
    fn answer(
        &mut self,
        deliveries: &mut Deliveries,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        message: &Envelope<'_>,
    ) -> Result<bool, Blocked> {
        parts.cx.quota.charge(IMPORT_WORK);
        let rest = message
            .subject
            .strip_prefix(parts.cx.config.accounts.reply_prefix());
        let Some((_, id)) = rest.and_then(ReplyId::parse) else {
            return Ok(false);
        };
        let Some(request) = self.replies.find(id, message.account, parts.cx.now) else {
            return Ok(false);
        };
        let origin = match source {
            Source::Conn(_) => message.origin,
            Source::Lane(_) => no_publisher(&parts.cx),
        };
        let reply = Envelope {
            headers_len: message.headers_len,
            shared_body: message.shared_body,
            is_from_stream: message.is_from_stream,
            // The responder must not open subjects of another account.
            permit: Permit::Denied,
            ..Envelope::plain(
                id.importer,
                origin,
                &request.reply,
                message.tail,
                message.body_len,
            )
        };
        let is_received = publish(deliveries, parts, edge, source, reply, Detour::Reply)?;
        let is_last = request.import.response == ResponseType::Singleton || message.body_len == 0;
        if let Some(tracking) = self.replies.count_reply(id, is_last) {
            let status = if is_received {
                Status::Answered
            } else {
                Status::RequesterGone
            };
            tracking.report(parts, edge, &mut self.rng, status);
        }
        Ok(true)
    }

    /// Returns when [`expire`](Self::expire) has work.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Time {
        self.replies.next_sweep()
    }

    /// Ends the requests that have not got their reply in time, until the share ends.
    #[cold]
    pub(crate) fn expire(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        while self.replies.next_sweep() <= parts.cx.now {
            parts.cx.quota.charge(IMPORT_WORK);
            if let Some(tracking) = self.replies.sweep_one(parts.cx.now) {
                tracking.report(parts, edge, &mut self.rng, Status::Late);
            }
            if parts.cx.quota.is_spent(edge) {
                break;
            }
        }
    }

    /// Returns the memory of the requests that wait for a reply, in bytes.
    #[cfg(test)]
    pub(crate) fn reply_bytes(&self) -> usize {
        self.replies.bytes()
    }
}

/// Delivers a reply or a report on all shards. Returns whether it has receivers.
///
/// A connection waits for room in its lanes. A lane must never do that, so its message is
/// postponed. `taken` tells which kind of record it has come from.
fn publish(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    source: Source,
    message: Envelope<'_>,
    taken: Detour,
) -> Result<bool, Blocked> {
    let found = deliveries.find_receivers(parts, source, message.account, message.subject)?;
    let (shards, is_received) = (parts.interest.shards(found), has_receivers(parts, found));
    parts.cx.charge_interest(&mut parts.interest);
    // In a chain of imports, the reply subject is that of the request before.
    let goes_on = reply_shard(parts, message.subject) == Some(parts.cx.shard);
    if let Source::Conn(_) = source {
        deliveries.reserve(parts, edge, source, found)?;
    } else if parts
        .peers
        .postpone_if_blocked(&mut parts.cx, edge, shards, (taken, &message))
    {
        return Ok(true);
    }
    if is_received {
        deliveries.deliver(parts, edge, found, message, &mut Single(source));
    }
    if goes_on {
        parts.peers.postpone(&mut parts.cx, Detour::Reply, &message);
    }
    Ok(is_received || goes_on)
}

/// Returns whether a subscription is known on any shard.
pub(crate) fn has_receivers(parts: &mut Parts, found: Receivers) -> bool {
    match found {
        Receivers::Set(found) => !parts.interest.matched(found).0.is_empty(),
        Receivers::One(_) => true,
        Receivers::Shards(shards) => !shards.is_empty(),
    }
}

/// Publishes a message of the server in `account` later in the turn.
fn publish_report(parts: &mut Parts, account: AccountId, subject: &[u8], body: &[u8]) {
    let (mut tail, size, origin) = (Vec::new(), body.len().to_string(), no_publisher(&parts.cx));
    let tail = Envelope::write_tail(&mut tail, [None, None], size.as_bytes(), Some(body));
    let message = Envelope::plain(account, origin, subject, tail, body.len());
    parts
        .peers
        .postpone(&mut parts.cx, Detour::Report, &message);
}
