//! The delivery pipeline. Every message passes through it, whether it comes from a client, a lane
//! or another server (`relay.rs`).
//!
//! ```text
//!   match ──> reserve ──> choose groups, send to shards ──> copy to receivers ──> settle
//!   can stop  rule K1     never stops                       can stop              after each step
//!   pipeline.rs           pipeline.rs, groups.rs            copy.rs, runs.rs      settle.rs
//! ```
//!
//! `direct.rs` has the short way for a message that needs only one copy, or only other shards.
//! On the shard for servers, `servers/` takes the place of `copy.rs`. `traces/` follows a message
//! whose publisher asks for that, and `lost.rs` reports a job that reaches nobody.
//!
//! The pipeline does not predict whether a delivery is long. It starts on the stack with borrowed
//! bytes, and moves to the heap only if its share of the turn ends (`held.rs`).

mod copy;
mod devices;
mod direct;
mod feed;
mod forward;
mod groups;
mod held;
mod importers;
mod lost;
mod picks;
mod pipeline;
mod relay;
mod reports;
mod runs;
mod servers;
mod settle;
mod traces;

use super::Edge;
use super::parts::Parts;
use super::peers::{TraceId, Unanswered};
use super::refs::Source;
use super::schedule::Step;
use crate::accounts::CLIENT_LISTS;
use crate::interest::{AccountId, ConnKey, SearchId};
use crate::proto::{Publish, trace};
use copy::Fanout;
use copy::Scratch;
pub(crate) use feed::{Feed, Passage, Reach};
use held::HeldDeliveries;
pub(crate) use pipeline::{Blocked, Outcome};
pub(crate) use relay::{Relay, Relayed};
pub(crate) use reports::{publish_report, server_message};
pub(crate) use traces::{Step as TraceStep, Traces, may_get_reports};

/// Owner of the deliveries of a shard.
#[derive(Debug)]
pub(crate) struct Deliveries {
    scratch: Scratch,
    held: HeldDeliveries,
}

impl Deliveries {
    pub(crate) fn new(shard: u16, shards: u16, seed: u64) -> Self {
        Deliveries {
            scratch: Scratch::new(shard, shards, seed),
            held: HeldDeliveries::default(),
        }
    }

    /// Makes a step of a held delivery.
    pub(crate) fn continue_delivery(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        number: u64,
    ) -> Step {
        self.held
            .deliver(&mut self.scratch, parts, edge, source, number)
    }

    /// Makes a step of a search. When it is done, the caller must serve the source at once.
    pub(crate) fn continue_search(
        &mut self,
        parts: &mut Parts,
        source: Source,
        search: SearchId,
    ) -> Step {
        self.held.search(parts, source, search)
    }

    /// Resumes publishers for which there is a place now.
    pub(crate) fn admit_publishers(&mut self, parts: &mut Parts) -> Step {
        self.held.admit(parts)
    }

    /// Handles the report of another shard that nobody has received a copy of a request.
    pub(crate) fn handle_unanswered(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        report: &Unanswered<'_>,
    ) {
        settle::handle_unanswered(&mut self.scratch.requests, parts, edge, report);
    }

    pub(crate) fn traces(&mut self) -> &mut Traces {
        &mut self.scratch.traces
    }

    /// Begins the trace of a message that the connection `key` has sent in `account`. The caller
    /// must [end](Traces::end) it.
    #[cold]
    pub(crate) fn begin_trace(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        from: (ConnKey, AccountId),
        publish: &Publish<'_>,
    ) -> TraceId {
        let is_only = trace::is_only_traced(publish.header_bytes());
        let may_list = |it: &str| parts.connections[from.0].may_always_publish(it.as_bytes());
        let is_restricted = !CLIENT_LISTS.map(may_list).contains(&true);
        let id = self.scratch.requests.next_trace(is_only, is_restricted);
        self.scratch.traces.begin(parts, edge, id, from, publish);
        id
    }

    /// Returns whether a message has not reached all of its receivers on this shard yet.
    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns the input that held deliveries keep, in bytes, for consistency checks.
    pub(crate) fn input_bytes(&self) -> usize {
        self.held.input_bytes()
    }

    /// Returns the memory of the receivers of held deliveries in bytes.
    pub(crate) fn receiver_bytes(&self) -> usize {
        self.held.bytes()
    }
}
