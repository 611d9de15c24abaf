//! Takes messages into other accounts: subject mappings, service imports and their replies. (Stream
//! imports are subscriptions, see `interest/shadows.rs`.)
//!
//! ```text
//!   PUB ask inbox ──> mapping ──> import ──> svc _R_.….<shard>.…   in the exporter's account
//!                                   └─ remembers `inbox` on the requester's shard (replies.rs)
//!   PUB _R_.….<shard>.… ──> that shard ──> inbox                   in the importer's account
//! ```
//!
//! Each new message passes through the delivery pipeline like any other, but reaches no importer of
//! a stream. An [`ImportPlan`] lets the publisher wait between two of these messages.

mod answer;
mod latency;
mod measurements;
mod plan;
mod replies;
mod request_info;
mod traces;

use std::collections::BTreeMap;

use super::Edge;
use super::connections::Connection;
use super::context::Context;
use super::deliver::{Blocked, Deliveries, Feed, Reach, publish_report, server_message};
use super::parts::Parts;
use super::peers::{Detour, Envelope};
use super::refs::Source;
use super::schedule::prices::IMPORT_WORK;

use crate::interest::{ConnKey, Receivers};
use crate::rng::Rng;
use crate::time::Time;
use answer::Hop;
use latency::Status;
use measurements::Measurements;
pub(crate) use measurements::{measured_shard, measurement_subject};
pub(crate) use plan::ImportPlan;
use replies::{Replies, ReplyId};

/// Largest capacity in bytes of a buffer that is kept for the next message.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;

/// Owner of the imported requests of a shard.
#[derive(Debug)]
pub(crate) struct Imports {
    replies: Replies,
    measurements: Measurements,
    /// Earliest deadline of `replies` and `measurements`, which each turn reads.
    deadline: Time,
    /// Plans of the connections that wait.
    unfinished: BTreeMap<ConnKey, ImportPlan>,
    /// Buffers for the next plan.
    spare: ImportPlan,
    /// Buffer for the imports that a reply passes.
    hops: Vec<Hop>,
    /// Buffers for the headers and the tail of a new message.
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

    #[inline(always)]
    fn reaches_servers(&self, cx: &Context) -> bool {
        cx.is_cluster_shard
    }
}

/// Returns whether a message can need [`Imports`] although its account has neither mappings nor
/// imports: it may use a built-in import, answer a request, or have a reserved subject.
#[inline(always)]
pub(crate) fn is_special(subject: &[u8]) -> bool {
    matches!(
        subject,
        [b'$', ..] | [b'_', b'R', b'_', ..] | [b'_', b'G', b'R', ..]
    )
}

/// Returns the shard that waits for a reply on `subject`, if that is a reply subject of this
/// server.
#[inline]
pub(crate) fn reply_shard(parts: &Parts, subject: &[u8]) -> Option<u16> {
    let (shard, _) = parse_reply(&parts.cx, subject)?;
    (shard == parts.cx.shard || parts.peers.others().contains(shard)).then_some(shard)
}

/// Returns the shard and the request that a reply subject of this server names.
fn parse_reply(cx: &Context, subject: &[u8]) -> Option<(u16, ReplyId)> {
    let rest = subject.strip_prefix(cx.config.accounts.reply_prefix())?;
    ReplyId::parse(measurements::without_mark(rest))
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
            measurements: Measurements::new(seed),
            hops: Vec::new(),
            deadline: Time::NEVER,
            unfinished: BTreeMap::new(),
            spare: ImportPlan::default(),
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
        match detour {
            Detour::Reply => self.answer(deliveries, parts, edge, source, message)?,
            Detour::Measurement => self.add_measurement(parts, edge, message),
            Detour::TraceEvents => deliveries.traces().take_events(parts, edge, message),
            // The refusal of a link can answer an imported request.
            Detour::Report if let Some(shard) = reply_shard(parts, message.subject) => {
                match shard == parts.cx.shard {
                    true => self.answer(deliveries, parts, edge, source, message)?,
                    false => parts
                        .peers
                        .pass_detour(&mut parts.cx, edge, (shard, detour), message),
                }
            }
            Detour::Publish | Detour::Report => {
                let (account, subject) = (message.account, message.subject);
                let found = match message.is_imported {
                    true => deliveries.find_own_receivers(parts, source, account, subject)?,
                    false => deliveries.find_receivers(parts, source, account, subject)?,
                };
                publish(deliveries, parts, edge, (source, detour), found, *message);
            }
        }
        Ok(())
    }

    /// Returns when [`expire`](Self::expire) has work.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// Must follow each addition of a request or an unfinished report.
    fn update_deadline(&mut self) {
        self.deadline = self
            .replies
            .next_sweep()
            .min(self.measurements.next_deadline());
    }

    /// Ends the requests that have not got their reply in time, until the share ends.
    #[cold]
    pub(crate) fn expire(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        self.report_overdue(parts, edge);
        while self.replies.next_sweep() <= parts.cx.now {
            parts.cx.quota.charge(IMPORT_WORK);
            if !parts.peers.has_own_room() {
                self.replies.pause_sweep(parts.cx.now);
            } else if let Some(tracking) = self.replies.sweep_one(parts.cx.now) {
                tracking.report(parts, edge, &mut self.rng, Status::Late);
            }
            if parts.cx.quota.is_spent(edge) {
                break;
            }
        }
        self.update_deadline();
    }

    /// Frees the buffers if a large message has made them grow.
    fn trim_buffers(&mut self) {
        for buffer in [&mut self.headers, &mut self.tail] {
            if buffer.capacity() > BUFFER_BYTES_KEPT {
                *buffer = Vec::new();
            }
        }
    }

    /// Returns the memory of the requests that wait for a reply, in bytes.
    #[cfg(test)]
    pub(crate) fn reply_bytes(&self) -> usize {
        self.replies.bytes()
    }
}

/// Delivers a reply or a report to the receivers in `found`, on all shards.
///
/// A connection must have reserved room. A lane must never wait for that, so its message is
/// postponed if there is none. `taken` tells which kind of record it has come from.
fn publish(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    (source, taken): (Source, Detour),
    found: Receivers,
    message: Envelope<'_>,
) {
    let shards = parts.interest.shards(found);
    parts.cx.charge_interest(&mut parts.interest);
    let is_postponed = matches!(source, Source::Lane(_))
        && (parts.peers).postpone_if_blocked(&mut parts.cx, edge, shards, (taken, &message));
    if !is_postponed && has_receivers(parts, found) {
        deliveries.deliver(parts, edge, found, message, &mut Single(source));
    }
}

/// Returns whether a subscription is known on any shard.
pub(crate) fn has_receivers(parts: &mut Parts, found: Receivers) -> bool {
    match found {
        Receivers::Set(found) => !parts.interest.matched(found).0.is_empty(),
        Receivers::One(_) | Receivers::Pattern(..) => true,
        Receivers::Shards(shards) => !shards.is_empty(),
    }
}
