//! Delivers a run of messages to each receiver at once.
//!
//! A *run* is a series of publishes whose protocol lines are equal byte for byte. Finding the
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
    /// Returns whether the series that begins with `message` can contain runs. Each message for a
    /// queue group needs its own choice, and a run in a batch has no headers.
    #[inline(always)]
    pub(super) fn may_run(&self, message: &Envelope<'_>, is_local: bool) -> bool {
        (self.set.groups.is_empty() || self.progress.reach == Reach::ThisShard)
            && !self.set.has_short_prefixes()
            && (is_local || message.headers_len == 0)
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
            || self.accepts_runs.is_none() && feed.run(message, 2).is_none_or(|run| run.count() < 2)
        {
            return Plan::Single;
        }
        if !shards.is_empty() && !check_permit(self.connections, message) {
            return Plan::Single;
        }
        let each = set.prefix_len() + message.tail.len();
        let work =
            allowance.work.saturating_sub(self.work()) / (receivers + shards.iter().count()).max(1);
        let mut plan = None;
        if F::REACH == Reach::AllShards && shards.is_empty() && receivers > 1 {
            plan = self.plan_direct(feed, message, each, work, allowance.may_write);
        }
        let plan = plan.or_else(|| {
            let bytes = work.min(RUN_BYTES_MAX).min(self.pending_bytes_max / 8);
            let count = bytes.min(peers.batch_bytes_min(shards)) / each;
            let run = feed.run(message, if set.is_empty() { usize::MAX } else { count });
            run.filter(|run| run.count() > 1).map(Plan::Copied)
        });
        if plan.is_some() && self.accepts_runs.is_none() {
            self.accepts_runs = Some(self.check_receivers(message.headers_len > 0));
        }
        plan.filter(|_| self.accepts_runs == Some(true))
            .unwrap_or(Plan::Single)
    }

    /// Plans direct writes of messages with `each` bytes. This turn has `work` for each receiver.
    fn plan_direct<'a>(
        &mut self,
        feed: &impl Feed<'a>,
        message: &Envelope<'a>,
        each: usize,
        work: usize,
        may_write: bool,
    ) -> Option<Plan<'a>> {
        let (receivers, bytes_max) = (
            self.set.plain.len(),
            DIRECT_BYTES_MAX.min(self.pending_bytes_max / 4),
        );
        let is_large_enough = |run: &Run<'_>| run.count() * each >= DIRECT_BYTES_MIN;
        let run = |bytes: usize| {
            feed.run(message, bytes.min(bytes_max) / each)
                .filter(is_large_enough)
        };
        let is_wide = receivers * direct_work(bytes_max) > self.cx.config.limits.turn_work;
        let bytes = work
            .saturating_sub(direct_work(0))
            .saturating_mul(DIRECT_BYTES_PER_WORK);
        // A long run cannot stop for a subscriber that lags. A refused run is examined again at
        // each of its messages, so only its start is counted before that check.
        if (is_wide || receivers >= LONG_RUN_RECEIVERS_MIN)
            && run(DIRECT_BYTES_MIN + each).is_some()
            && !self.has_lagging_receiver()
        {
            let all = run(bytes_max)?;
            let len = all.count() * each;
            if is_wide
                || receivers * direct_work(len) + len / RECEIVED_BYTES_PER_WORK
                    > self.cx.quota.planned()
            {
                return Some(Plan::Long(all));
            }
            let some =
                Some(all.first(bytes / each)).filter(|run| may_write && is_large_enough(run));
            self.meter.charge(if some.is_some() {
                0
            } else {
                all.count() * VISIT_WORK
            });
            return some.map(Plan::Direct);
        }
        may_write.then(|| run(bytes)).flatten().map(Plan::Direct)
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
                    fanout.append(target, run.count() as u64, |connection, pool, _, count| {
                        connection.outbox.push_run(pool, prefix, &run.first(count));
                        run.body_len()
                    });
                    return;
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
                    let mut bytes = &scratch.block[..(prefix.len() + run.tail_len()) * count];
                    if is_direct && may_write(connection) {
                        work = direct_work(bytes.len());
                        bytes = &bytes
                            [write_to_socket(edge, target.conn, connection, pool, bytes, now)..];
                    }
                    connection.outbox.push(pool, &[], bytes);
                    run.body_len()
                },
            );
            fanout.meter.charge(work);
        })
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
