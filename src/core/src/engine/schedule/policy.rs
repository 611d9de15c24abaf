//! The scheduling policy: the share of a turn for each class of work, and how much is read and
//! written at once. No other file divides the budget.

use std::time::Duration;

use crate::engine::Limits;

/// Part of a turn's work budget. A class may use what the earlier ones have left, and always makes
/// at least one step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Share {
    /// Established connections that were idle. Holds the result of [`idle_eighths`].
    Quiet(usize),
    /// Connections whose first input is read. Holds the result of [`idle_eighths`].
    New(usize),
    /// Connections that have waited for room in a lane.
    Tickets,
    /// Connections with input left from earlier turns.
    Busy,
    /// The job queue. Holds whether it has deliveries, which may use all that is left. The other
    /// jobs cause many cache misses, so that their work takes longer than it counts.
    Jobs(bool),
    /// Messages from one of this many shards.
    Lane(usize),
    /// Timers that are due.
    Timers,
    /// Connections that are closed because all clients together use too much memory.
    Memory,
    /// One idle connection while others wait. If it needs more, it becomes a busy one.
    OneConnection,
    /// One job, before the next one gets its turn.
    OneJob,
    /// Messages from other shards that are delivered before a PING gets an early PONG.
    BeforeEarlyPong,
    /// No limit. Only an operator can cause work with this share.
    All,
}

impl Share {
    /// Returns the work at which the share ends, in a turn that has done `spent` of `total`.
    #[inline(always)]
    pub(super) fn end(self, total: usize, spent: usize) -> usize {
        let own = |eighths: usize| spent + (total * eighths).div_ceil(8);
        match self {
            Share::Quiet(eighths) => (total * eighths).div_ceil(8),
            Share::New(eighths) => (total * eighths / 8).max(own(1)),
            Share::Tickets => spent + total.saturating_sub(spent) / 2 + 1,
            Share::Busy => total.max(own(1)),
            // Removals must keep up with new subscriptions, also in a late turn.
            Share::Jobs(false) => own(2).max(spent + spent / 4),
            Share::Jobs(true) => total.max(own(2)).max(spent + spent / 4),
            Share::Lane(senders) => spent + (total / 2 / senders).max(1),
            Share::Timers | Share::OneJob => own(2),
            Share::Memory => own(8),
            Share::OneConnection => own(1),
            Share::BeforeEarlyPong => total / 8,
            Share::All => usize::MAX,
        }
    }

    /// Returns the input of the whole turn, in bytes, at which the share ends.
    #[inline]
    pub(crate) fn input_end(self, received: usize) -> usize {
        match self {
            Share::Quiet(eighths) | Share::New(eighths) => TURN_IN_BYTES / 8 * eighths,
            Share::Tickets => received + TURN_IN_BYTES / 2,
            _ => TURN_IN_BYTES,
        }
    }
}

/// Returns how many eighths of a turn are for `idle` connections that have new input, if `busy`
/// others have input, too.
///
/// The share follows the number of connections, so that a few fast publishers cannot limit the rate
/// at which thousands of clients connect and leave.
#[inline]
pub(crate) fn idle_eighths(idle: usize, busy: usize) -> usize {
    match busy {
        0 => 8,
        _ => (8 * idle / (idle + busy)).clamp(4, 6),
    }
}

/// Returns by how much a delivery may exceed its share before it is suspended. Small deliveries are
/// not worth a pause of the publisher.
#[inline]
pub(super) fn delivery_slack(total: usize) -> usize {
    total.div_ceil(8)
}

/// Returns the work after which a search for receivers is suspended. Searches cause many cache
/// misses, so a budget that has grown during cheaper work would be too large for them.
#[inline]
pub(super) fn search_work(total: usize) -> usize {
    (total / 4).clamp(1, 128 * 1024)
}

/// Returns for how many turns a connection sits out whose input has taken `work`. Only an undivided
/// step can exceed the budget `planned`, and the connection then pays for each further budget.
#[inline]
pub(super) fn debt(planned: usize, work: usize) -> usize {
    // A small budget is also exceeded by an ordinary operation.
    let unit = planned.max(256 * 1024);
    if work < 2 * unit { 0 } else { work / unit - 1 }
}

/// Returns the work up to which the interest changes of other shards are charged. Without a limit,
/// busy shards could keep this one from serving its clients.
pub(super) fn remote_change_work(total: usize) -> usize {
    total / 4
}

/// Returns the work between two questions whether the turn is late. The classes of a late turn
/// divide half of this work.
#[inline]
pub(super) fn time_check_work(total: usize) -> usize {
    (total / 8 + 1).min(64 * 1024)
}

/// Returns the work from which a turn counts as busy: it has used up one of its shares.
#[inline]
pub(super) fn busy_work(total: usize) -> usize {
    total / 4
}

/// Size of the write budget as a multiple of the work budget. With less, pending data would
/// accumulate.
pub(super) const WRITES_PER_WORK: usize = 2;

/// Approximate limit on the bytes that a turn reads from sockets.
const TURN_IN_BYTES: usize = 1024 * 1024;
/// Size of a read in bytes. Reads of only 4 KiB would triple the cost of a message.
pub(crate) const READ_BYTES: usize = 64 * 1024;
/// Size of a read if only one connection is ready.
///
/// The kernel sends TCP segments of almost 64 KiB, and a short one costs nearly as much as a full
/// one. The output from one read fits into four segments, although MSG is longer than PUB.
pub(crate) const READ_BYTES_ALONE: usize = 232 * 1024;
/// Size of a read while quiet clients wait for responses. Its output needs only one write.
pub(crate) const READ_BYTES_BESIDE_QUIET: usize = 40 * 1024;

/// Most bytes of input or output in a turn that count as *quiet*, such as a PING or a request.
pub(crate) const QUIET_BYTES_MAX: usize = 2 * 1024;
/// How long reads stay small after quiet input.
pub(super) const SMALL_READS_TIME: Duration = Duration::from_millis(2);
/// How long quiet clients count as active after their last input.
pub(super) const QUIET_CLIENTS_TIME: Duration = Duration::from_millis(20);

/// Most batches that a turn takes from one other shard.
pub(crate) const BATCHES_PER_TURN: usize = 4;

/// Largest size in bytes at which a batch of messages is sent.
pub(crate) const BATCH_BYTES_MAX: usize = 64 * 1024;

/// Returns the largest size in bytes that a shard requests for its batches.
///
/// Larger batches cause fewer wake-ups. But the lanes grow with the square of the `shards`, and a
/// subscriber that begins to lag must have room for what is in them.
#[inline]
pub(crate) fn batch_bytes_max(shards: usize, limits: &Limits) -> usize {
    match shards <= 16 && limits.pending_bytes_max >= 256 * BATCH_BYTES_MAX {
        true => BATCH_BYTES_MAX,
        false => BATCH_BYTES_MAX / 2,
    }
}

/// Returns the work that the delivery of one batch should take, if turns have the budget `planned`.
///
/// A lane holds 8 batches, and a PING may have to wait for all of them. With less than 768 KiB of
/// work in a lane, the receiver runs out of messages too often, and its writes become small.
pub(crate) fn batch_work(planned: usize, limits: &Limits) -> usize {
    planned.max(limits.turn_work.min(768 * 1024)) / 8
}

/// Most bytes that are written to one connection before the others, unless the turn has delivered
/// more.
pub(crate) const FLUSH_BYTES_MAX: usize = 512 * 1024;
/// Longest time for which a write is postponed.
pub(crate) const POSTPONED_TIME_MAX: Duration = Duration::from_millis(4);

/// Returns from how many pending bytes a busy turn postpones a write, if it has data for
/// `receivers` connections and `waiting` idle ones have new input. Returns `None` if it postpones
/// none.
///
/// A few bytes may be a reply that a client waits for. But beside a crowd, small writes to many
/// subscribers would take half of each turn.
#[inline]
pub(crate) fn postponed_bytes_min(receivers: usize, waiting: usize) -> Option<usize> {
    (receivers >= 8).then_some(if waiting < 32 { QUIET_BYTES_MAX } else { 1 })
}

/// Returns the number of pending bytes that are written at once, while they are still in the CPU
/// cache. A connection must not be closed as a slow consumer before a write was tried.
#[inline]
pub(crate) fn early_flush_bytes(limits: &Limits) -> usize {
    (limits.pending_bytes_max / 2).min(64 * 1024)
}
