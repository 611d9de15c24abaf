//! The NATS server logic of one shard, without sockets, clocks or threads.
//!
//! In each turn, [`Engine::turn`] reads from the connections that are ready, handles their
//! operations, delivers messages into outboxes and writes the outboxes to the sockets. Then it runs
//! the timers that are due.
//!
//! ```text
//!   ready connections ──> read and parse ──> handle ──> deliver ──> flush
//!                         (turn.rs)    (operations.rs) (deliver.rs) (flush.rs)
//!   timers ──> send PINGs, close stale or stuck connections, resume publishers (timers.rs)
//! ```
//!
//! All input and output goes through the [`Edge`] trait, and callers pass in the current time. The
//! engines of different shards share no memory.

mod amounts;
mod budget;
mod catch_up;
mod close;
mod closed;
mod config;
mod connection;
mod crossing;
mod deadlines;
mod delayed;
mod deliver;
mod delivery_progress;
mod delivery_steps;
mod early_pong;
mod edge;
mod fanout;
mod flow;
mod flush;
mod group_choice;
#[cfg(feature = "mutants")]
pub mod held;
mod inbound;
mod inbound_batch;
mod inbound_fanout;
mod input;
mod input_buffers;
mod lanes;
pub mod limits;
mod log;
mod login;
mod long_fanout;
mod long_fanout_queue;
mod long_subject;
mod memory;
mod mutant;
mod no_responders;
mod operations;
mod overload;
mod pending_matches;
mod queues;
mod receive;
mod rechoice;
mod reconfigure;
mod records;
mod removals;
mod report;
mod requests;
mod rights;
mod routes;
mod runs;
mod shared_message;
pub mod snapshot;
mod stop;
mod subscription_limit;
#[cfg(feature = "mutants")]
pub mod suspended;
mod tail;
#[cfg(test)]
mod tests;
mod tickets;
mod timers;
mod turn;
mod turn_cause;

use std::net::IpAddr;
use std::sync::Arc;

pub use budget::UsedBudget;
pub use config::EngineConfig;
pub use edge::{Edge, Ready, Received, Sent, Transmit};
pub use lanes::{Batch, Lane, Lanes};
pub use limits::Limits;
pub use log::{Level, LogLine};
pub use mutant::Mutant;
pub use routes::{ClusterConfig, ErrorReports};
pub use stop::STOP_MAX;
pub use turn::Next;
pub use turn_cause::TurnPart;

use crate::auth::Nonce;
use crate::client::{ChunkPool, PingTimer};
use crate::interest::{ConnKey, Interest, MatchHint, SubId};
use crate::proto::encode;
use crate::quote::Printable;
use crate::rng::Rng;
use crate::route::DialId;
use crate::time::Time;
use budget::Budget;
use closed::ClosedConnections;
use connection::{Connection, Connections, Peer, PeerKind};
use crossing::ShardTraffic;
use deadlines::Deadlines;
use input_buffers::InputBuffers;
use log::Log;
use long_fanout_queue::LongFanouts;
use memory::MemoryCheck;
use no_responders::PendingStatuses;
use pending_matches::PendingMatches;
use queues::{ReadyQueue, WriteQueue};
use reconfigure::Updates;
use removals::Removals;
use requests::Requests;
use rights::Reviews;
use routes::Routes;
use snapshot::ShardStats;
use stop::Stopping;
use turn_cause::PartEnds;

/// Maximum number of shards in a server. A set of shards must fit into 64 bits.
pub const SHARDS_MAX: u16 = 64;

/// Configuration of a new [`Engine`].
#[derive(Clone, Debug)]
pub struct Setup {
    /// Index of this shard, starting at 0.
    pub shard: u16,
    /// Total number of shards in the server, at most [`SHARDS_MAX`].
    pub shards: u16,
    /// Shard that owns the routes to other servers. `None` if the server is not in a cluster.
    pub cluster_shard: Option<u16>,
    /// Server options, shared by all shards.
    pub config: Arc<EngineConfig>,
    /// Seed of the random number generator. Use a different random value for each shard, or a fixed
    /// one for a reproducible simulation.
    pub seed: u64,
    /// Seed for hashing subjects, which must be the same on all shards. Use a random value, or a
    /// fixed one for a reproducible simulation.
    pub hash_seed: u64,
    /// Maximum number of closed connections to keep for monitoring.
    pub closed_max: usize,
}

/// Connection that the server has accepted.
#[derive(Clone, Copy, Debug)]
pub struct NewConnection {
    /// Connection id, unique in the server.
    pub cid: u64,
    /// IP address of the client.
    pub ip: IpAddr,
    /// Port of the client.
    pub port: u16,
    /// Whether the connection limit is exceeded. The client then gets an error and is disconnected.
    pub is_refused: bool,
    /// Nonce that the client signs to log in with an nkey. `None` if no user has an nkey.
    pub nonce: Option<Nonce>,
    /// Whether INFO has already been sent, in clear text before the TLS handshake.
    pub is_greeted: bool,
    /// Whether INFO has changed since it was sent.
    pub misses_info: bool,
    /// Whether the new connection has already been logged.
    pub is_logged: bool,
    /// Outbound connection attempt that produced this connection. `None` for inbound connections.
    pub dial: Option<DialId>,
}

impl NewConnection {
    /// Creates a `NewConnection` with no nonce and all flags cleared.
    pub fn new(cid: u64, ip: IpAddr, port: u16) -> Self {
        NewConnection {
            cid,
            ip,
            port,
            is_refused: false,
            nonce: None,
            is_greeted: false,
            misses_info: false,
            is_logged: false,
            dial: None,
        }
    }
}

/// Work that is deferred until the current message has been copied to its receivers.
#[derive(Debug, Default)]
struct Deferred {
    /// Subscriptions to remove because the current message was their last one.
    expired: Vec<SubId>,
    /// Subscriptions that received the current message and still need a trace log line or a reply
    /// permission.
    watched: Vec<SubId>,
    /// Sequence number of the last check for duplicate receivers.
    duplicate_check: u64,
    /// Whether delivery of the current message to local queue group members is deferred. See
    /// [`long_fanout`].
    defers_groups: bool,
    /// Name hashes of the queue groups whose local delivery is deferred.
    groups: Vec<u64>,
}

/// The NATS server logic of one shard.
#[derive(Debug)]
pub struct Engine {
    shard: u16,
    config: Arc<EngineConfig>,
    /// Seed for hashing client-controlled data, such as subjects.
    hash_seed: u64,
    updates: Updates,
    now: Time,
    connections: Connections,
    interest: Interest,
    rng: Rng,
    pool: ChunkPool,
    stats: ShardStats,
    /// Peak number of open connections. Reset after a large drop in connections.
    connections_peak: u64,
    closed: ClosedConnections,
    log: Log,

    ready: ReadyQueue,
    /// Time until which busy clients are limited to small reads. See [`Engine::record_input`].
    small_reads_until: Time,
    /// Time until which low-traffic clients count as active.
    quiet_clients_until: Time,
    writes: WriteQueue,
    deferred: Deferred,
    requests: Requests,
    long_fanouts: LongFanouts,
    pending_matches: PendingMatches,
    pending_statuses: PendingStatuses,
    crossing: ShardTraffic,
    /// Routes to other servers. `None` on shards that serve clients.
    routes: Option<Box<Routes>>,
    /// Match cache hint for the last subject received from each other shard.
    peer_hints: Vec<MatchHint>,
    removals: Removals,
    reviews: Reviews,
    /// PING timers, one for each open connection.
    ping_timers: Deadlines,
    /// All connection timers other than PING timers.
    timers: Deadlines,
    /// Time at which to check for unused spare memory. `None` if there is no spare memory.
    trim_at: Option<Time>,
    memory: MemoryCheck,
    /// Shutdown progress. `None` until any shard begins shutting down.
    stopping: Option<Box<Stopping>>,
    budget: Budget,
    part_ends: PartEnds,

    /// Reusable buffer for batches received from other shards.
    inbound: Batch,
    input: InputBuffers,
    /// Scratch buffer for re-encoding messages.
    scratch: Vec<u8>,
    #[cfg(feature = "mutants")]
    mutant: Option<Mutant>,
}

/// Number of subscriptions that must be removed before [`Engine::has_freed_much`] returns `true`.
///
/// Each one uses about 200 bytes, so at most 13 MiB stay unreported. After a million removals, the
/// allocator is called 15 times for at most 6 ms each.
const REMOVED_SUBSCRIPTIONS_MIN: usize = 65_536;
/// Number of outbox bytes that must be freed before [`Engine::has_freed_much`] returns `true`.
const FREED_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Replaces [`FREED_BYTES_MIN`] once the shard has freed all of its spare buffers.
const IDLE_FREED_BYTES_MIN: usize = 128 * 1024;
/// Minimum drop in open connections for [`Engine::has_freed_much`] to return `true`. Each
/// connection uses 1 to 2 KiB, including its socket.
const CLOSED_CONNECTIONS_MIN: u64 = 128;

impl Engine {
    /// Returns whether a significant amount of memory has been freed in small blocks since this
    /// last returned `true`. If so, the caller should ask the allocator to release memory to the
    /// OS.
    ///
    /// Call this in every turn.
    #[inline]
    pub fn has_freed_much(&mut self) -> bool {
        let freed_bytes_min = match self.trim_at {
            Some(_) => FREED_BYTES_MIN,
            None => IDLE_FREED_BYTES_MIN,
        };
        self.interest.has_shrunk(REMOVED_SUBSCRIPTIONS_MIN)
            | self.pool.has_freed(freed_bytes_min)
            | self.has_lost_connections()
    }

    /// Returns whether the number of connections has fallen by a quarter since its peak. The peak
    /// is reset when this returns `true`.
    fn has_lost_connections(&mut self) -> bool {
        let open = self.stats.connections;
        let lost = self.connections_peak.saturating_sub(open);
        let has = lost >= CLOSED_CONNECTIONS_MIN.max(self.connections_peak / 4);
        if has || open > self.connections_peak {
            self.connections_peak = open;
        }
        has
    }

    /// Creates an engine without connections.
    ///
    /// # Panics
    /// If there are more than [`SHARDS_MAX`] shards, or `setup.shard` is not one of them.
    pub fn new(setup: Setup, now: Time) -> Self {
        assert!(
            setup.shard < setup.shards && setup.shards <= SHARDS_MAX,
            "shard {} of {}",
            setup.shard,
            setup.shards
        );
        let mut interest = Interest::new(setup.hash_seed);
        if setup.shards > 1 {
            interest.record_changes();
        }
        let mut routes = None;
        match setup.cluster_shard {
            Some(shard) if shard == setup.shard => {
                let config = setup.config.cluster.as_ref();
                interest.collect_clients(config.and_then(|config| config.import.clone()));
                routes = Some(Box::new(Routes::new(config, setup.seed)));
            }
            Some(_) => interest.record_clients(),
            None => {}
        }
        Engine {
            shard: setup.shard,
            hash_seed: setup.hash_seed,
            updates: Updates::default(),
            now,
            connections: Connections::default(),
            interest,
            rng: Rng::new(setup.seed),
            pool: ChunkPool::default(),
            stats: ShardStats::default(),
            connections_peak: 0,
            closed: ClosedConnections::new(setup.closed_max),
            log: Log {
                lines: Vec::new(),
                is_busy: false,
                config: Arc::clone(&setup.config),
            },
            budget: Budget::new(setup.config.limits.turn_work),
            config: setup.config,
            ready: ReadyQueue::default(),
            small_reads_until: Time::ZERO,
            quiet_clients_until: Time::ZERO,
            writes: WriteQueue::default(),
            deferred: Deferred::default(),
            requests: Requests::new(setup.shard, setup.seed),
            long_fanouts: LongFanouts::default(),
            pending_matches: PendingMatches::default(),
            pending_statuses: PendingStatuses::default(),
            crossing: ShardTraffic::new(setup.shards, setup.shard, setup.cluster_shard),
            routes,
            peer_hints: vec![MatchHint::default(); usize::from(setup.shards)],
            removals: Removals::default(),
            reviews: Reviews::default(),
            ping_timers: Deadlines::default(),
            timers: Deadlines::default(),
            trim_at: None,
            memory: MemoryCheck::default(),
            stopping: None,
            part_ends: PartEnds::default(),
            inbound: Batch::default(),
            input: InputBuffers::new(setup.shards),
            scratch: Vec::new(),
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// Injects a deliberate fault, for testing.
    #[cfg(feature = "mutants")]
    pub fn set_mutant(&mut self, rule: Mutant) {
        self.mutant = Some(rule);
    }

    /// Returns whether the given test fault has been injected.
    #[inline]
    fn is_mutant(&self, rule: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        return self.mutant == Some(rule);
        #[cfg(not(feature = "mutants"))]
        {
            let _ = rule;
            false
        }
    }

    /// Returns the index of this shard.
    pub fn shard(&self) -> u16 {
        self.shard
    }

    /// Starts serving an accepted connection. INFO is sent before any input is read.
    pub fn open(&mut self, edge: &mut impl Edge, key: ConnKey, accepted: NewConnection, now: Time) {
        self.now = now;
        let peer = Peer {
            ip: accepted.ip,
            port: accepted.port,
            cid: accepted.cid,
            kind: if self.is_cluster_shard() {
                PeerKind::Route
            } else {
                PeerKind::Client
            },
        };
        let ping = PingTimer::new(now, self.ping_interval());
        self.ping_timers.push(ping.due(), key);
        let mut connection = Connection::new(peer, now, ping, self.config.trace);
        connection.revision = self.updates.revision;
        connection.misses_info = accepted.misses_info;
        connection.nonce = accepted.nonce.map(Box::new);
        self.connections.insert(key, connection);
        self.stats.connections += 1;
        self.stats.connections_total += 1;
        if peer.is_route() {
            return self.open_route(edge, key, &accepted, peer);
        }
        if !accepted.is_logged {
            let text = format_args!("Client connection created");
            self.log.add(Level::Debug, &peer, text);
        }
        if !accepted.is_greeted {
            self.send_info(key);
        }
        if accepted.is_refused {
            self.refuse_surplus(edge, key);
        } else {
            self.start_login_deadline(key);
            edge.arm_read(key);
        }
    }

    /// Removes and returns the log lines created since the last call.
    pub fn poll_log(&mut self) -> std::vec::Drain<'_, LogLine> {
        self.log.is_busy = self.updates.is_active;
        self.log.lines.drain(..)
    }

    /// Checks that the state of the engine is consistent.
    ///
    /// # Panics
    /// If an inconsistency is found.
    ///
    /// # Cost
    /// Visits all connections and subscriptions, so use it only in tests and debug builds.
    pub fn check_invariants(&self) {
        self.interest.check_invariants();
        let held: usize = self
            .connections
            .keys_from(0)
            .filter_map(|key| self.connections.find(key))
            .map(|c| c.subs.len())
            .sum();
        assert_eq!(
            held as u64,
            self.interest.stats().subscriptions,
            "each subscription has its connection"
        );
        self.check_memory_counts();
        let keys = self.connections.keys_from(0);
        let marks = keys.filter_map(|key| Some((key, &self.connections.find(key)?.queued)));
        queues::check_marks(&self.ready, &self.writes, marks);
        let held_input = self
            .connections
            .keys_from(0)
            .filter_map(|key| self.connections.find(key))
            .map(|c| c.input.capacity());
        assert_eq!(
            held_input.sum::<usize>() + self.long_fanouts.held_bytes(),
            self.input.held_bytes(),
            "all held input is counted"
        );
        let open = self
            .connections
            .keys_from(0)
            .filter_map(|key| self.connections.find(key))
            .filter(|c| c.is_open());
        assert_eq!(
            open.count() as u64,
            self.stats.connections,
            "open connections are counted"
        );
    }

    fn send_info(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find(key) {
            let nonce = connection.nonce.as_deref();
            let (cid, ip) = (connection.peer.cid, connection.peer.ip);
            let line = self.config.info.line(cid, ip, nonce);
            self.enqueue(key, &line);
        }
    }

    /// Appends a protocol line to the outbox of a connection.
    fn enqueue(&mut self, key: ConnKey, line: &[u8]) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if !connection.is_open() {
            return;
        }
        if connection.is_traced {
            let trace = match connection.peer.kind {
                PeerKind::Route => routes::trace_sent,
                PeerKind::Client => trace_reply,
            };
            trace(&mut self.log, &connection.peer, line);
        }
        connection.outbox.push(&mut self.pool, line, &[]);
        self.budget.charge(line.len());
        let pending = connection.outbox.pending_bytes();
        if pending > self.config.limits.pending_bytes_max {
            self.writes.overfull.push(key);
        } else if pending >= amounts::early_flush_bytes(&self.config.limits)
            && !connection.is_blocked
        {
            self.writes.large.push(key);
        }
        self.writes.push(key, &mut connection.queued);
    }

    /// Sends `-ERR '<text>'` to a client without closing its connection.
    fn enqueue_error(&mut self, key: ConnKey, text: &str) {
        self.enqueue(key, &encode::error_line(text));
    }
}

/// Logs the first line of a response to a client, for example `<<- [PONG]`. INFO is not logged.
#[cold]
fn trace_reply(log: &mut Log, peer: &Peer, line: &[u8]) {
    let line = line.split(|&b| b == b'\r').next().unwrap_or_default();
    if line.starts_with(b"INFO") {
        return;
    }
    let text = Printable(line.strip_prefix(b"+").unwrap_or(line)).to_string();
    let text = text.replace('\'', "");
    log.add(Level::Trace, peer, format_args!("<<- [{text}]"));
}
