//! Delivers runs of similar messages to each receiver at once.
//!
//! A *run* is a series of consecutive publishes of one connection whose protocol lines are equal
//! byte for byte. Only their payloads differ. [`Run`] describes where its messages lie in a buffer.
//!
//! Finding the connection, updating the statistics and choosing the memory chunk are done once for
//! each run and receiver, not for each message. The lines of several receivers often start with the
//! same text, because similar clients use the same subscription ids. The bytes are then written to
//! memory once for all of them, and a large run is sent to their sockets from there.

use std::io::IoSlice;

use super::Edge;
use super::amounts::{RECEIVED_BYTES_PER_WORK, RUN_BYTES_MAX};
use super::connection::Connection;
use super::edge::Sent;
use super::fanout::{Fanout, Outgoing};
use crate::client::ChunkPool;
use crate::client::outbox::SLICES_MAX;
use crate::interest::{ConnKey, Target};
use crate::meter::VISIT_WORK;
use crate::proto::{Publish, Repeat, Run, count_repeats};
use crate::time::Time;

/// Maximum size in bytes of a direct socket write, which bypasses the outbox.
///
/// The kernel sends data in chunks of up to 64 KiB, and a short final chunk costs almost as much as
/// a full one. With writes of about 64 KiB, a fan-out took almost twice as long.
const DIRECT_BYTES_MAX: usize = 256 * 1024;
/// Minimum number of bytes per receiver that justify a direct write to its socket.
const DIRECT_BYTES_MIN: usize = 8 * 1024;
/// Minimum number of receivers for delivering a run over several turns, which copies it once more.
pub(super) const LONG_RUN_RECEIVERS_MIN: usize = 8;
/// Fixed work charged per direct socket write, on top of the per-byte cost. One unit is about 1 ns.
const DIRECT_WORK: usize = 2 * 1024;
/// Number of bytes per unit of work budget when writing directly to a socket.
///
/// Other deliveries are charged one unit per byte, because they also copy the bytes into an outbox.
const DIRECT_BYTES_PER_WORK: usize = 4;

/// Returns the work to charge for writing `len` bytes directly to a socket.
pub(super) fn direct_work(len: usize) -> usize {
    DIRECT_WORK + len / DIRECT_BYTES_PER_WORK
}

/// The most recent publish, used to detect subsequent ones that differ only in payload.
pub(super) struct LastPublish<'a> {
    pub(super) op: &'a [u8],
    pub(super) tail_len: usize,
    pub(super) body_len: usize,
    pub(super) has_headers: bool,
}

impl<'a> LastPublish<'a> {
    /// Creates a `LastPublish` from a publish in canonical form. `op` is the complete operation.
    #[inline]
    pub(super) fn of(op: &'a [u8], publish: &Publish<'_>) -> Self {
        LastPublish {
            op,
            tail_len: publish.tail.map_or(0, <[u8]>::len),
            body_len: publish.body.len(),
            has_headers: publish.has_headers(),
        }
    }

    /// Creates a `LastPublish` from a publish without headers. `op` is the complete operation.
    #[inline]
    pub(super) fn plain(op: &'a [u8], publish: &Repeat<'_>) -> Self {
        LastPublish {
            op,
            tail_len: publish.tail.len(),
            body_len: publish.body_len,
            has_headers: false,
        }
    }

    fn line_len(&self) -> usize {
        self.op.len() - self.body_len - 2
    }
}

/// Function that writes to the socket of a connection, like [`Edge::send`].
pub(super) type Send<'a> = &'a mut dyn FnMut(ConnKey, &[IoSlice<'_>]) -> Sent;

impl Fanout<'_> {
    /// Delivers in bulk the leading messages in `behind` that differ from `last` only in payload.
    /// Returns their count, or `None` if they must be delivered one by one.
    ///
    /// Pass `None` for `edge` if log lines or batches for other shards must go out before any
    /// socket write (ordering rule K2).
    #[inline(never)]
    pub(super) fn send_repeats<E: Edge>(
        &mut self,
        last: &LastPublish<'_>,
        behind: &[u8],
        work_max: usize,
        edge: Option<&mut E>,
    ) -> Option<usize> {
        if !self.accepts_runs(last.has_headers) {
            return None;
        }
        let edge = edge.filter(|_| self.is_local && self.set.plain.len() > 1);
        let count = |max| count_repeats(last.op, last.line_len(), behind, max);
        let stride = last.op.len();
        let tails = behind.get(stride - last.tail_len..)?;
        let run = |count| Run::new(tails, stride, last.tail_len, last.body_len, count);
        if let Some(edge) = edge {
            let each = self.set.prefix_len() + last.tail_len;
            let count = count(self.direct_bytes_max(work_max) / each);
            if count * each >= DIRECT_BYTES_MIN {
                let run = run(count)?;
                let mut send = |key, slices: &[IoSlice<'_>]| edge.send(key, slices);
                self.send_run_to_plain(&run, last.has_headers, Some(&mut send));
                return Some(count);
            }
        }
        let count = count(if self.set.is_empty() {
            usize::MAX
        } else {
            self.run_count_max(last.tail_len, work_max)
        });
        let run = run(count)?;
        self.is_repeat = true;
        self.send_run(&run, last.has_headers);
        Some(count)
    }

    /// Counts the leading messages in `behind` that differ from `last` only in payload. Returns 0
    /// unless they are worth delivering over multiple turns.
    ///
    /// That pays off when there are so many subscribers that each would get little data in a single
    /// turn, since many small writes cost more than a few large ones. With fewer subscribers, it
    /// pays off if `behind` has more data for them than a turn with the budget `turn_work` writes.
    pub(super) fn count_long_run(
        &mut self,
        last: &LastPublish<'_>,
        behind: &[u8],
        turn_work: usize,
    ) -> usize {
        let receivers = self.set.plain.len();
        let each = self.set.prefix_len() + last.tail_len;
        let bytes_max = DIRECT_BYTES_MAX.min(self.limits.pending_bytes_max / 4);
        let is_wide = receivers * direct_work(bytes_max) > self.limits.turn_work;
        let len = bytes_max.min(behind.len());
        let is_large = receivers >= LONG_RUN_RECEIVERS_MIN
            && receivers * direct_work(len) + len / RECEIVED_BYTES_PER_WORK > turn_work;
        if !self.is_local || !(is_wide || is_large) {
            return 0;
        }
        // A refused run is examined again at each of its messages, so only its start is counted
        // before the other checks.
        let count = |max: usize| count_repeats(last.op, last.line_len(), behind, max);
        let (count_min, count_max) = (DIRECT_BYTES_MIN.div_ceil(each), bytes_max / each);
        let first = count(count_min.min(count_max));
        self.tally.meter.charge(first * VISIT_WORK);
        // The delivery of single messages throttles the publisher for a lagging subscriber.
        let is_worthwhile = first == count_min
            && !self.set.has_short_prefixes()
            && self.accepts_runs(last.has_headers)
            && !self.has_lagging_receiver();
        if is_worthwhile { count(count_max) } else { 0 }
    }

    /// Returns whether messages can be delivered in bulk, one subscriber at a time.
    ///
    /// This is not possible with queue groups, because a member is chosen for each message. It is
    /// also not possible if a connection has two matching subscriptions, because both get each
    /// message in turn.
    #[inline]
    fn accepts_runs(&mut self, with_headers: bool) -> bool {
        let is_simple = self.set.groups.is_empty() && (self.is_local || !with_headers);
        is_simple && self.accepts_plain_runs(with_headers)
    }

    /// Returns whether messages can be delivered in bulk to the local non-queue subscribers.
    ///
    /// The result is cached for subsequent messages.
    fn accepts_plain_runs(&mut self, with_headers: bool) -> bool {
        if let Some(is_so) = self.are_runs_accepted {
            return is_so;
        }
        let set = self.set;
        self.deferred.duplicate_check += 1;
        let is_so = set
            .plain
            .walk(&mut self.tally.meter)
            .iter()
            .all(|target| self.accepts_run(target, with_headers));
        self.are_runs_accepted = Some(is_so);
        is_so
    }

    #[inline]
    fn accepts_run(&mut self, target: &Target, with_headers: bool) -> bool {
        let duplicate_check = self.deferred.duplicate_check;
        let Some(connection) = self.connections.find_mut(target.conn) else {
            return true;
        };
        let is_first = connection.duplicate_check != duplicate_check;
        connection.duplicate_check = duplicate_check;
        is_first && !connection.is_watched && (!with_headers || connection.client.headers)
    }

    /// Returns how many messages of `tail_len` bytes can be delivered in bulk while keeping the
    /// total work within `work_max`.
    #[inline]
    fn run_count_max(&self, tail_len: usize, work_max: usize) -> usize {
        let receivers = self.set.plain.len() + self.set.plain_shards().iter().count();
        let each = self.set.prefix_len() + tail_len;
        let all = work_max.saturating_sub(self.work()) / receivers.max(1);
        let shards = self.set.plain_shards().iter();
        let send_threshold_bytes = shards
            .map(|shard| self.crossing.send_threshold_bytes(shard))
            .min();
        all.min(self.run_bytes_max)
            .min(send_threshold_bytes.unwrap_or(usize::MAX))
            / each
    }

    /// Returns how many bytes can be written directly to each subscriber's socket while keeping the
    /// total work within `work_max`.
    fn direct_bytes_max(&self, work_max: usize) -> usize {
        let each = work_max.saturating_sub(self.work()) / self.set.plain.len().max(1);
        let bytes = each.saturating_sub(DIRECT_WORK) * DIRECT_BYTES_PER_WORK;
        bytes
            .min(DIRECT_BYTES_MAX)
            .min(self.limits.pending_bytes_max / 4)
    }

    /// Delivers consecutive messages in bulk to the non-queue subscribers on all shards.
    fn send_run(&mut self, run: &Run<'_>, with_headers: bool) {
        self.send_run_to_plain(run, with_headers, None);
        for shard in self.set.plain_shards().iter() {
            let work = self.crossing.push_run(shard, run);
            self.tally.meter.charge(work);
            self.tally.crossed += run.count() as u64;
        }
        self.is_batch_full |= !self.crossing.full.is_empty();
    }

    /// Delivers the leading messages of `run` to the local non-queue subscribers. Returns the
    /// number delivered, which is at least 1.
    pub(super) fn send_run_part(&mut self, run: &Run<'_>, work_max: usize) -> usize {
        let count = self.run_count_max(run.tail_len(), work_max);
        if count > 1 && self.accepts_plain_runs(false) {
            let some = run.first(count);
            self.send_run_to_plain(&some, false, None);
            return some.count();
        }
        let some = run.first(1);
        let payload_len = run.body_len();
        for tail in some.tails() {
            self.send_to_plain(&mut Outgoing::Verbatim { tail, payload_len });
        }
        some.count()
    }

    /// Delivers the messages in `run` to the local non-queue subscribers. Uses `send`, if provided,
    /// to write directly to their sockets.
    fn send_run_to_plain(&mut self, run: &Run<'_>, with_headers: bool, send: Option<Send<'_>>) {
        let targets = self.set.plain.walk(&mut self.tally.meter);
        if let [target] = targets {
            self.enqueue_run(target, run, usize::from(!with_headers));
            return;
        }
        let mut block = std::mem::take(self.scratch);
        block.clear();
        self.send_run_to_targets(targets, run, with_headers, &mut block, send);
        *self.scratch = block;
    }

    /// Delivers the messages in `run` to the given non-queue subscribers. Uses `send`, if provided,
    /// to write directly to their sockets.
    ///
    /// `block` caches the encoded messages for reuse across subscribers. It must be empty or come
    /// from an earlier call with the same `run`.
    pub(super) fn send_run_to_targets(
        &mut self,
        targets: &[Target],
        run: &Run<'_>,
        with_headers: bool,
        block: &mut Vec<u8>,
        mut send: Option<Send<'_>>,
    ) {
        let set = self.set;
        let from = usize::from(!with_headers);
        for (at, target) in targets.iter().enumerate() {
            let prefix = &set.prefix(target)[from..];
            if !block.starts_with(prefix) {
                let next = targets.get(at + 1);
                let is_shared = next.is_some_and(|next| set.prefix(next)[from..] == *prefix);
                if send.is_none() && !is_shared {
                    self.enqueue_run(target, run, from);
                    continue;
                }
                block.clear();
                run.append_to(block, prefix);
                self.tally.meter.charge(block.len() / DIRECT_BYTES_PER_WORK);
            }
            let each = prefix.len() + run.tail_len();
            let now = self.now;
            let mut work = 0;
            self.enqueue_up_to(target, run.count() as u64, |connection, pool, _, count| {
                let mut bytes = &block[..each * count as usize];
                if let Some(send) = &mut send
                    && may_write(connection)
                {
                    work = direct_work(bytes.len());
                    let key = target.conn;
                    bytes = &bytes[write_to_socket(*send, key, connection, pool, bytes, now)..];
                }
                connection.outbox.push(pool, &[], bytes);
                run.body_len()
            });
            self.tally.meter.charge(work);
        }
    }

    #[inline]
    fn enqueue_run(&mut self, target: &Target, run: &Run<'_>, from: usize) {
        self.enqueue_up_to(
            target,
            run.count() as u64,
            |connection, pool, prefix, count| {
                let run = run.first(count as usize);
                connection.outbox.push_run(pool, &prefix[from..], &run);
                run.body_len()
            },
        );
    }
}

/// Returns whether messages may be written directly to the socket of a connection.
///
/// This requires that the connection has little pending data and that no publisher is waiting for
/// it.
fn may_write(connection: &Connection) -> bool {
    !connection.is_blocked
        && connection.waiting_publishers.is_empty()
        && connection.outbox.pending_bytes() <= RUN_BYTES_MAX
}

/// Writes a connection's pending data to its socket, followed by `bytes`. Returns how much of
/// `bytes` was written.
///
/// Errors are ignored here, since they resurface when the remaining data is flushed.
fn write_to_socket(
    send: Send<'_>,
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
    let Sent::Bytes(accepted) = send(key, &slices[..=count]) else {
        return 0;
    };
    connection.last_progress = now;
    connection
        .outbox
        .handle_transmitted(pool, accepted.min(pending));
    accepted.saturating_sub(pending)
}
