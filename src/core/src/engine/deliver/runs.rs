//! Delivers a run of messages to each receiver at once.
//!
//! A [*run*](Run) is a sequence of publishes that lie one after the other in a buffer. Finding the
//! connection, counting and choosing the memory are done once for each run and receiver. The lines
//! of several receivers often start with the same text, because similar clients use the same sids.
//! The bytes are then written to memory once for all of them, and a large run is sent to their
//! sockets from there.

use std::io::IoSlice;

use super::settle::check_permit;
use super::{Fanout, Feed, Reach};
use crate::client::ChunkPool;
use crate::client::outbox::SLICES_MAX;
use crate::engine::connections::Connection;
use crate::engine::peers::{Envelope, Peers};
use crate::engine::schedule::prices::{
    DIRECT_BYTES_PER_WORK, RECEIVED_BYTES_PER_WORK, direct_work,
};
use crate::engine::{Edge, Sent};
use crate::interest::{ConnKey, StillReceives, Target};
use crate::meter::VISIT_WORK;
use crate::proto::Run;
use crate::time::Time;

/// Most bytes of a run that are copied to one outbox before the next. The messages then stay in the
/// CPU cache, and an outbox does not grow far beyond the size at which it is written.
const RUN_BYTES_MAX: usize = 16 * 1024;
/// Fewest bytes for each receiver that justify a *direct* write, which bypasses the outbox.
const DIRECT_BYTES_MIN: usize = 8 * 1024;
/// Most bytes of a direct write. The kernel sends chunks of up to 64 KiB, and a short last one
/// costs almost as much as a full one. With writes of about 64 KiB, a fan-out took almost twice as
/// long.
const DIRECT_BYTES_MAX: usize = 256 * 1024;
/// Fewest receivers for which a run is worth holding, which copies it once more.
const LONG_RUN_RECEIVERS_MIN: usize = 8;
/// Fewest messages of different sizes for which a run is cheaper than single copies.
const MIXED_MESSAGES_MIN: usize = 4;

/// What the first step of a delivery may do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// Work after which no further message is begun.
    pub(super) work: usize,
    /// Whether sockets can be written: no batch (rule K2) and no log line must precede that.
    pub(super) may_write: bool,
    /// Whether there is a place for a long run.
    pub(super) may_hold_run: bool,
}

/// Most bytes for each receiver in each kind of [`Plan`]. With 0, that kind is not possible.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    copied: usize,
    direct: usize,
    long: usize,
    /// Whether the largest direct writes to all receivers would never fit into one turn.
    is_wide: bool,
}

/// How the current message and those after it are delivered.
#[derive(Clone, Copy, Debug)]
pub(super) enum Plan<'a> {
    Single,
    /// As a run that is copied to the outboxes.
    Copied(Run<'a>),
    /// As a run that is written directly.
    Direct(Run<'a>),
    /// As a run that is written directly in several turns. Within one turn, each of its receivers
    /// would get little data, and many small writes cost more than a few large ones.
    Long(Run<'a>),
}

impl<'a> Plan<'a> {
    #[inline(always)]
    pub(super) fn run(&self) -> Option<&Run<'a>> {
        match self {
            Plan::Single => None,
            Plan::Copied(run) | Plan::Direct(run) | Plan::Long(run) => Some(run),
        }
    }
}

impl Fanout<'_> {
    /// Returns whether the [series](crate::engine::deliver::Feed) that begins with `message` can
    /// contain runs. Each message for a queue group needs its own choice, and a run in a batch has
    /// no headers. An importer can get other headers for each message.
    #[inline(always)]
    pub(super) fn may_run(&self, message: &Envelope<'_>, is_local: bool) -> bool {
        (self.set.groups.is_empty() || self.progress.reach == Reach::ThisShard)
            && !self.set.has_short_prefixes()
            && (message.headers_len == 0 || is_local && !self.set.has_importers())
            && self.stop_at > 0
    }

    /// Decides whether `message` begins a run, and how long that is.
    #[inline(never)]
    pub(super) fn plan_run<'a, F: Feed<'a>>(
        &mut self,
        peers: &Peers,
        feed: &F,
        message: &mut Envelope<'a>,
        allowance: Allowance,
    ) -> Plan<'a> {
        let (set, receivers) = (self.set, self.set.plain.len());
        let shards = if F::REACH == Reach::AllShards {
            set.plain_shards()
        } else {
            Default::default()
        };
        if message.wants_no_responders
            || !feed.has_run(message)
            || !shards.is_empty() && !check_permit(self.connections, message)
        {
            return Plan::Single;
        }
        if self.accepts_runs.is_none() {
            self.accepts_runs = Some(self.check_receivers(message.headers_len > 0));
        }
        if self.accepts_runs == Some(false) {
            return Plan::Single;
        }
        let work =
            allowance.work.saturating_sub(self.work()) / (receivers + shards.iter().count()).max(1);
        let mut sizes = match F::REACH == Reach::AllShards && shards.is_empty() && receivers > 1 {
            true => self.direct_sizes(work, allowance.may_write),
            false => Sizes::default(),
        };
        let copied = work.min(RUN_BYTES_MAX).min(self.pending_bytes_max / 8);
        sizes.copied = match set.is_empty() {
            true => usize::MAX,
            false => copied.min(peers.batch_bytes_min(shards)),
        };
        let bytes_max = sizes.copied.max(sizes.direct).max(sizes.long);
        let all = feed.run(message, set.prefix_len(), bytes_max);
        let Some(all) = all.filter(|run| run.count() > 1) else {
            return Plan::Single;
        };
        let plan = self.choose_plan(all, sizes);
        // The rest is examined again.
        if let Some(rest) = plan.run().map_or(Some(all), |run| all.after(run)) {
            self.meter.charge(match rest.is_mixed() {
                true => rest.input_len() / RECEIVED_BYTES_PER_WORK,
                false => rest.count() * VISIT_WORK,
            });
        }
        plan
    }

    /// Returns the limits for direct writes, if this turn has `work` for each receiver.
    fn direct_sizes(&mut self, work: usize, may_write: bool) -> Sizes {
        let bytes_max = DIRECT_BYTES_MAX.min(self.pending_bytes_max / 4);
        let receivers = self.set.plain.len();
        let is_wide = receivers * direct_work(bytes_max) > self.cx.config.limits.turn_work;
        let bytes = work
            .saturating_sub(direct_work(0))
            .saturating_mul(DIRECT_BYTES_PER_WORK);
        // A long run cannot stop for a subscriber that lags.
        let may_be_long =
            (is_wide || receivers >= LONG_RUN_RECEIVERS_MIN) && !self.has_lagging_receiver();
        Sizes {
            copied: 0,
            direct: if may_write { bytes.min(bytes_max) } else { 0 },
            long: if may_be_long { bytes_max } else { 0 },
            is_wide,
        }
    }

    /// Decides how much of the run `all` is delivered now, and how.
    fn choose_plan<'a>(&self, all: Run<'a>, sizes: Sizes) -> Plan<'a> {
        let head_len = self.set.prefix_len();
        let len = all.len_with(head_len);
        let work = self.set.plain.len() * direct_work(len) + len / RECEIVED_BYTES_PER_WORK;
        if (DIRECT_BYTES_MIN..=sizes.long).contains(&len)
            && (sizes.is_wide || work > self.cx.quota.planned())
        {
            return Plan::Long(all);
        }
        if len.min(sizes.direct) >= DIRECT_BYTES_MIN
            && let Some(run) = all.fitting(head_len, sizes.direct)
            && run.len_with(head_len) >= DIRECT_BYTES_MIN
        {
            return Plan::Direct(run);
        }
        let count_min = if all.is_mixed() {
            MIXED_MESSAGES_MIN
        } else {
            2
        };
        match all.fitting(head_len, sizes.copied) {
            Some(run) if run.count() >= count_min => Plan::Copied(run),
            _ => Plan::Single,
        }
    }

    /// Returns whether a receiver has so much pending data that a long run would make it lag.
    fn has_lagging_receiver(&mut self) -> bool {
        let limit = self.connections.lag_bytes(self.pending_bytes_max / 2);
        let lags = |target: &Target| self.connections[target.conn].outbox.pending_bytes() > limit;
        self.set.plain.position(&mut self.meter, lags).is_some()
    }

    /// Returns whether each receiver can get all messages of a run before the next receiver gets
    /// any. A connection with two matching subscriptions cannot, because both get each message in
    /// turn. Nor can one that lags, because its publisher is throttled message by message.
    fn check_receivers(&mut self, has_headers: bool) -> bool {
        self.scratch.duplicate_check += 1;
        let check = self.scratch.duplicate_check;
        let lag_bytes = match self.progress.reach {
            Reach::AllShards => self.connections.lag_bytes(self.pending_bytes_max / 4 * 3),
            _ => usize::MAX,
        };
        let refuses = |target: &Target| {
            let connection = &mut self.connections[target.conn];
            std::mem::replace(&mut connection.duplicate_check, check) == check
                || connection.is_watched()
                || connection.outbox.pending_bytes() > lag_bytes
                    && connection.is_reading(self.cx.now)
                || has_headers && !connection.client.headers
        };
        self.cx.is_cluster_shard || self.set.plain.position(&mut self.meter, refuses).is_none()
    }

    /// Copies the run of `plan` in this step. Returns `false` if it is not finished.
    #[inline(always)]
    pub(super) fn copy_planned(
        &mut self,
        edge: &mut impl Edge,
        message: &Envelope<'_>,
        plan: &Plan<'_>,
    ) -> bool {
        match plan {
            Plan::Copied(run) => self.copy_run(edge, message, run, false, None),
            Plan::Direct(run) => self.copy_run(edge, message, run, true, None),
            Plan::Single | Plan::Long(_) => false,
        }
    }

    /// Like [`copy`](Self::copy), for the `run` that begins with `message`. If `is_direct` is set,
    /// it is written to the sockets that are ready for it.
    #[inline(never)]
    pub(super) fn copy_run(
        &mut self,
        edge: &mut impl Edge,
        message: &Envelope<'_>,
        run: &Run<'_>,
        is_direct: bool,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        let (set, now, from) = (self.set, self.cx.now, usize::from(message.headers_len == 0));
        if guard.is_none() {
            self.scratch.block.clear();
            self.scratch.block_owner = None;
        }
        self.visit_plain(guard, |fanout, target, next| {
            let (prefix, block) = (&set.prefix(target)[from..], &mut fanout.scratch.block);
            if !block.starts_with(prefix) {
                let is_shared = next.is_some_and(|next| set.prefix(next)[from..] == *prefix);
                if !is_direct && !is_shared {
                    return fanout.append_run(target, prefix, run);
                }
                block.clear();
                run.append_to(block, prefix);
                fanout.meter.charge(block.len() / DIRECT_BYTES_PER_WORK);
            }
            let mut work = 0;
            fanout.append(
                target,
                run.count() as u64,
                |connection, pool, scratch, count| {
                    let run = run.first(count);
                    let mut bytes = &scratch.block[..run.len_with(prefix.len())];
                    if is_direct && may_write(connection) {
                        work = direct_work(bytes.len());
                        bytes = &bytes
                            [write_to_socket(edge, target.conn, connection, pool, bytes, now)..];
                    }
                    connection.outbox.push(pool, &[], bytes);
                    run.bodies_len()
                },
            );
            fanout.meter.charge(work);
        })
    }

    /// Copies a run to the outbox of one receiver, with `head` before each tail.
    #[inline(always)]
    pub(super) fn append_run(&mut self, target: &Target, head: &[u8], run: &Run<'_>) {
        self.append(target, run.count() as u64, |connection, pool, _, count| {
            let run = run.first(count);
            connection.outbox.push_run(pool, head, &run);
            run.bodies_len()
        });
    }
}

/// Returns whether a connection is ready for a direct write.
fn may_write(connection: &Connection) -> bool {
    !connection.is_blocked
        && !connection.has_waiting_publishers()
        && connection.outbox.pending_bytes() <= RUN_BYTES_MAX
}

/// Writes a connection's pending data to its socket, followed by `bytes`. Returns how much of
/// `bytes` was written. An error is found again when the rest is written.
fn write_to_socket(
    edge: &mut impl Edge,
    key: ConnKey,
    connection: &mut Connection,
    pool: &mut ChunkPool,
    bytes: &[u8],
    now: Time,
) -> usize {
    let pending = connection.outbox.pending_bytes();
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = connection.outbox.poll_transmit(&mut slices);
    let Some(place) = slices.get_mut(count) else {
        return 0;
    };
    *place = IoSlice::new(bytes);
    let Sent::Bytes(accepted) = edge.send(key, &slices[..=count]) else {
        return 0;
    };
    connection.last_progress = now;
    connection
        .outbox
        .handle_transmitted(pool, accepted.min(pending));
    accepted.saturating_sub(pending)
}
