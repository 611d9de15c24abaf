//! Accounts for the memory of the shards by owner, and checks its bounds.
//!
//! The bounds are written down here and not imported from the engine, so that a changed constant of
//! the engine is noticed.

use gnatsd_core::engine::held::ConnHeld;
use gnatsd_core::engine::{Engine, Limits};

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Purpose for which the server holds memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Interest tables, with the copies on other shards.
    Subscriptions,
    /// Chunks of the outboxes.
    Output,
    /// Unhandled input.
    Input,
    /// Reply permits.
    Permits,
    /// Records that wait for room in a lane.
    Delayed,
    /// Batches in the shards and in the lanes.
    Batches,
    /// Lists of closed connections.
    Closed,
    /// State of the open connections.
    Connections,
    /// Cached match results.
    Cache,
    /// Receivers of the deliveries that take several turns.
    Deliveries,
}

/// All owners of memory, in the order of their declaration.
pub(crate) const OWNERS: [Owner; 10] = [
    Owner::Subscriptions,
    Owner::Output,
    Owner::Input,
    Owner::Permits,
    Owner::Delayed,
    Owner::Batches,
    Owner::Closed,
    Owner::Connections,
    Owner::Cache,
    Owner::Deliveries,
];

/// Memory in bytes for each of the [`OWNERS`].
pub(crate) type Usage = [usize; OWNERS.len()];

/// Memory of all shards of a simulation.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    /// Length in bytes of the longest operation that a client has sent.
    operation_bytes: usize,
    /// Bytes above `max_pending` that a server may have while it holds its publishers.
    pub(crate) room_for_holds: usize,
    /// Whether the operations of clients are long enough for some shard to share their bodies.
    has_shared_messages: bool,
    /// Number of queue subscriptions that clients have sent. A batch names the groups of a message.
    members: usize,
    /// Capacity of a lane in batches.
    entries: usize,
    /// Whether `usage` is updated. This visits all subscriptions after each turn.
    pub(crate) measures_usage: bool,
    /// Memory of each shard in its last turn.
    pub(crate) usage: Vec<Usage>,
    /// Description of the first bound that was exceeded.
    pub(crate) excess: Option<String>,
}

impl Accounts {
    /// Creates the accounts for a server whose lanes hold `entries` batches.
    pub(crate) fn new(shards: usize, entries: usize) -> Self {
        Accounts {
            entries,
            usage: vec![Usage::default(); shards],
            ..Accounts::default()
        }
    }

    /// Records that a client has sent an operation of `bytes` bytes. `joins_group` is set for a SUB
    /// with a queue group.
    pub(crate) fn record_operation(&mut self, bytes: usize, joins_group: bool) {
        self.operation_bytes = self.operation_bytes.max(bytes);
        self.members += usize::from(joins_group);
    }

    #[inline]
    fn check(&mut self, shard: usize, owner: &str, bytes: usize, max: usize) {
        if bytes > max && self.excess.is_none() {
            self.excess = Some(format!(
                "shard {shard}: {owner}: {bytes} bytes, the bound is {max}"
            ));
        }
    }

    /// Returns the maximum length of a batch in bytes. It is sent at 64 KiB, and its last record is
    /// a run or a message with its queue groups.
    fn batch_bytes_max(&self) -> usize {
        96 * KIB + self.operation_bytes + 8 * self.members
    }

    /// Returns the maximum length of all batches in a lane in bytes. A large batch takes an entry
    /// for each 256 KiB, and the last one needs only one.
    fn lane_bytes_max(&self) -> usize {
        let batch = self.batch_bytes_max();
        (self.entries - 1) * batch.min(256 * KIB) + batch
    }

    /// Returns the maximum pending data of a connection in bytes. The last message or run before
    /// the close of a slow consumer exceeds `max_pending`.
    fn pending_bytes_max(&self, limits: &Limits) -> usize {
        let run = (limits.pending_bytes_max / 4).min(256 * KIB);
        limits.pending_bytes_max + run.max(self.operation_bytes + 64)
    }

    /// Checks the length of a new batch and of all batches in its lane, both in bytes.
    pub(crate) fn check_lane(&mut self, shard: usize, batch: usize, lane: usize) {
        self.check(shard, "a batch", batch, self.batch_bytes_max());
        self.check(shard, "a lane", lane, self.lane_bytes_max());
    }

    /// Checks the memory of a shard after a turn.
    pub(crate) fn check_turn(&mut self, shard: usize, engine: &mut Engine) {
        let (peak, held) = (engine.take_output_peak(), engine.held());
        let limits = engine.current_limits();
        self.has_shared_messages |= 2 * self.operation_bytes >= limits.large_message_bytes;
        let (mut connections, mut output) = (0, 0);
        engine.visit_held(|connection| {
            connections += 1;
            output += connection.output;
            self.check_connection(shard, &connection, limits);
        });
        let shards = self.usage.len();
        self.check(
            shard,
            "a slow consumer",
            peak.pending,
            self.pending_bytes_max(limits),
        );
        self.check(shard, "chunks of all outboxes", held.output, output);
        self.check(shard, "all reply permits", held.permits, connections * MIB);
        self.check(shard, "closed connections", held.closed, 4 * MIB);
        // There is a batch for each direction and shard, and buffers grow by doubling.
        self.check(
            shard,
            "batch buffers",
            held.batches,
            4 * shards * self.batch_bytes_max(),
        );
        // Messages still arrive until the notice of the congestion has taken effect.
        self.check(
            shard,
            "delayed records",
            held.delayed,
            MIB + 4 * (shards - 1) * self.lane_bytes_max(),
        );
        if self.measures_usage {
            let table = engine.interest_memory();
            self.usage[shard] = OWNERS.map(|owner| match owner {
                Owner::Subscriptions => {
                    table.subscriptions + table.sids + table.literals + table.trie + table.shared
                }
                Owner::Output => held.output.max(peak.output),
                Owner::Input => held.input,
                Owner::Permits => held.permits,
                Owner::Delayed => held.delayed,
                Owner::Batches => held.batches,
                Owner::Closed => held.closed,
                Owner::Connections => held.connections,
                Owner::Cache => table.cache,
                Owner::Deliveries => engine.delivery_bytes(),
            });
        }
    }

    fn check_connection(&mut self, shard: usize, held: &ConnHeld, limits: &Limits) {
        self.check(
            shard,
            "pending data",
            held.pending,
            self.pending_bytes_max(limits) + self.room_for_holds,
        );
        // The first and the last chunk may be almost empty. An idle connection has no chunks.
        let mut unused = if held.pending == 0 { 0 } else { 512 * KIB };
        if self.has_shared_messages {
            // The chunk before each shared body may be half empty.
            unused += held.pending;
        }
        self.check(shard, "an outbox", held.output, held.pending + unused);
        // One read may follow an incomplete operation.
        self.check(
            shard,
            "unhandled input",
            held.unhandled,
            self.operation_bytes + 256 * KIB,
        );
        self.check(
            shard,
            "an input buffer",
            held.input,
            KIB + 16 * held.unhandled,
        );
        self.check(shard, "reply permits", held.permits, 256 * KIB);
        // The last subscription that is accepted exceeds the limit.
        let max = limits.subscription_bytes_max + 16 * KIB;
        self.check(shard, "subscriptions", held.subscriptions, max);
    }
}
