//! The NATS server logic of one shard, without sockets, clocks or threads.
//!
//! All input and output goes through the [`Edge`] trait, and callers pass in the current time. The
//! engines of different shards share no memory. The README in this folder explains the design.
//!
//! Each module only uses those above it:
//!
//! | module | content |
//! | --- | --- |
//! | `interface` | types that the caller sees |
//! | `refs` | references to connections |
//! | `schedule` | budget, shares, and the queues of ready connections and of jobs |
//! | `subject_sample` | estimate of the busiest subjects |
//! | `flow_sample` | sample of who sends to whom |
//! | `context` | time, options, log, counters and schedule |
//! | `connections` | table, waits, buffers, timers, logins, permissions |
//! | `peers` | batches, room and notices between shards |
//! | `parts` | bundle of the owners above |
//! | `output` | writes to sockets |
//! | `deliver` | the delivery pipeline |
//! | `imports` | mappings, and requests and replies between accounts |
//! | `servers` | what all connections to other servers have in common |
//! | `routes` | other members of the cluster |
//! | `leaves` | leaf nodes and hubs |
//! | `gateways` | other clusters |
//! | `report` | state for monitoring and for the simulator |
//! | `reload` | switch to new options |
//! | `input` | reads from sockets and lanes |
//! | `upkeep` | pending deliveries, jobs, timers and ends of connections |
//! | `stop` | stages of a shard that stops |
//! | `halt` | stages in which connections move between shards |
//! | `control` | calls of the caller between two turns |
//! | `turn` | the order of a turn |

mod connections;
mod context;
mod control;
mod deliver;
mod flow_sample;
mod gateways;
mod halt;
mod imports;
mod input;
mod interface;
mod leaves;
mod output;
mod parts;
mod peers;
mod refs;
mod reload;
mod report;
mod routes;
mod schedule;
mod servers;
mod stop;
mod subject_sample;
#[cfg(test)]
mod tests;
mod turn;
mod upkeep;

pub use connections::MovedConnection;
pub use interface::audience::{Address, Audience};
pub use interface::config::{ClusterConfig, EngineConfig, ErrorReports, PortRules, Timeouts};
pub use interface::edge::{Edge, Next, Ready, Received, Sent, Transmit};
pub use interface::events::{ClientEvent, EventSubject, SystemEvent};
pub use interface::lanes::{Batch, Lane, Lanes};
pub use interface::limits::Limits;
pub use interface::log::{Level, LogLine};
pub use interface::moves::{Flow, Member, Move};
pub use interface::mutant::Mutant;
pub use interface::setup::{NewConnection, SHARDS_MAX, Setup};
pub use interface::snapshot;
pub use report::held;
pub use schedule::{TurnPart, UsedBudget};
pub use stop::STOP_MAX;

use crate::interest::Interest;
use crate::time::Time;
use connections::{Connections, Memory};
use context::Context;
use deliver::Deliveries;
use gateways::Gateways;
use halt::Halt;
use imports::Imports;
use leaves::Leaves;
use parts::Parts;
use peers::Peers;
use report::{ClosedConnections, Events, Ledger};
use routes::Routes;
use stop::Stopping;

/// The NATS server logic of one shard.
#[derive(Debug)]
pub struct Engine {
    parts: Parts,
    deliveries: Deliveries,
    imports: Imports,
    /// Routes to other servers. `None` on shards that serve clients.
    routes: Option<Box<Routes>>,
    /// Leaf connections. `None` unless the shard has `routes` and the server has had a block
    /// `leafnodes`.
    leaves: Option<Box<Leaves>>,
    /// Connections to other clusters. `None` unless the shard has `routes` and the server has a
    /// block `gateway`.
    gateways: Option<Box<Gateways>>,
    /// Seed for `leaves`, which a reload can add.
    seed: u64,
    /// Buffer in which the message of a device becomes a PUB.
    device_op: Vec<u8>,
    memory: Memory,
    closed: ClosedConnections,
    ledger: Ledger,
    events: Events,
    /// `None` until the shard is told to stop.
    stopping: Option<Stopping>,
    /// `None` unless connections move.
    halt: Option<Box<Halt>>,
}

impl Engine {
    /// Creates an engine without connections.
    ///
    /// # Panics
    /// If there are more than [`SHARDS_MAX`] shards, or `setup.shard` is not one of them.
    pub fn new(setup: Setup, now: Time) -> Self {
        let Setup {
            shard,
            shards,
            seed,
            ..
        } = setup;
        assert!(
            shard < shards && shards <= SHARDS_MAX,
            "shard {shard} of {shards}"
        );
        let cx = Context::new(&setup, now);
        let mut interest = Interest::with_limits(setup.hash_seed, cx.config.limits.match_cache);
        if shards > 1 {
            interest.record_changes();
        }
        let has_servers = cx.is_cluster_shard;
        let has_spare = setup.cluster_shard == Some(shards);
        if !has_servers && !has_spare && setup.cluster_shard.is_some() {
            interest.record_clients();
        }
        let mut parts = Parts {
            cx,
            connections: Connections::new(shards, setup.hash_seed),
            interest,
            peers: Peers::new(shard, shards, setup.cluster_shard),
        };
        Engine {
            routes: has_servers.then(|| Box::new(Routes::new(&mut parts, seed))),
            leaves: (has_servers && setup.config.leaves.is_some())
                .then(|| Leaves::new(&mut parts, seed)),
            gateways: (setup.config.gateway.as_ref().filter(|_| has_servers))
                .map(|config| Gateways::new(&mut parts, config, seed)),
            seed,
            parts,
            deliveries: Deliveries::new(shard, shards + u16::from(has_spare), seed),
            imports: Imports::new(seed ^ setup.hash_seed),
            device_op: Vec::new(),
            memory: Memory::new(shards),
            closed: ClosedConnections::new(setup.closed_max),
            ledger: Ledger::default(),
            events: Events::default(),
            stopping: None,
            halt: None,
        }
    }

    /// Injects a deliberate fault, for testing.
    ///
    /// # Panics
    /// Panics in a build without debug assertions, which has no mutants.
    pub fn set_mutant(&mut self, rule: Mutant) {
        cfg_select! {
            debug_assertions => self.parts.cx.mutant = Some(rule),
            _ => panic!("{rule:?} needs a debug build"),
        }
    }

    /// Returns the index of this shard.
    pub fn shard(&self) -> u16 {
        self.parts.cx.shard
    }

    /// Returns whether this shard owns the routes to other servers.
    #[inline]
    pub fn is_cluster_shard(&self) -> bool {
        self.parts.cx.is_cluster_shard
    }

    /// Returns whether [`Engine::stop`] was called.
    #[inline]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// Removes and returns the log lines created since the last call.
    pub fn poll_log(&mut self) -> std::vec::Drain<'_, LogLine> {
        self.parts.cx.log.is_busy = self.parts.connections.is_reloading();
        self.parts.cx.log.lines.drain(..)
    }

    /// Returns whether the sample of who sends to whom is large enough to look at.
    #[inline]
    pub fn has_flows(&self) -> bool {
        self.parts.cx.flows.has_enough()
    }

    /// Returns the sample of who has sent to whom since the last call. It is empty unless
    /// [`EngineConfig::moves_connections`] is set.
    pub fn take_flows(&mut self) -> Vec<Flow> {
        let flows = self.parts.cx.flows.take();
        self.parts.cx.plan_next_pick();
        flows
    }

    /// Returns all open connections, for tests that force moves.
    ///
    /// # Cost
    /// Visits all connections.
    pub fn members(&self) -> Vec<Member> {
        let (shard, all) = (self.shard(), self.parts.connections.iter_from(0));
        let open = all.filter(|c| c.is_open()).map(|c| c.id());
        open.map(|conn| refs::Origin { shard, conn }.member())
            .collect()
    }

    /// Returns the work of the last turn if its budget has limited it. Callers can time such turns
    /// to choose the next budget.
    #[inline]
    pub fn used_budget(&self) -> Option<UsedBudget> {
        self.parts.cx.quota.used()
    }

    /// Returns the phase of the last turn that did the most work.
    pub fn largest_turn_part(&self) -> TurnPart {
        self.parts.cx.quota.largest_part()
    }

    /// Returns whether clients that send little have done so recently.
    #[inline]
    pub fn has_quiet_clients(&self, now: Time) -> bool {
        self.parts.cx.ready.has_quiet_clients(now)
    }

    /// Returns whether much memory has been freed in small blocks since this last returned `true`.
    /// The caller should then ask the allocator to return it to the system. Call this in every
    /// turn.
    #[inline]
    pub fn has_freed_much(&mut self) -> bool {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        self.memory
            .has_freed_much(connections, interest, cx.stats.connections)
    }

    /// Checks that the state of the engine is consistent.
    ///
    /// # Panics
    /// If an inconsistency is found.
    ///
    /// # Cost
    /// Visits all connections and subscriptions, so use it only in tests and debug builds.
    pub fn check_invariants(&self) {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &self.parts;
        interest.check_invariants();
        connections.check_invariants(cx, interest, self.deliveries.input_bytes());
    }
}
