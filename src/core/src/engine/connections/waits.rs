//! Reasons for which a connection waits, and its way into the queue of ready connections.
//!
//! An operation is handled completely or not at all. A connection that waits keeps its input, is
//! not read, and does not become stale.

use super::{Connection, Connections};
use crate::engine::Ready;
use crate::engine::context::Context;
use crate::engine::refs::ConnRef;
use crate::engine::schedule::Class;

/// Reason to wait. Each is added and removed by one owner, so none can overwrite another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// A lane that the next operation needs is full (rule K1).
    Room = 1,
    /// Earlier messages of other shards must be delivered first (rule K3).
    Inbound = 2,
    /// A subscriber lags behind this publisher.
    Subscriber = 4,
    /// A message is matched or delivered in steps, or waits until that can begin.
    Delivery = 8,
    /// The credentials are being checked.
    Login = 16,
    /// The subscriptions are being checked against new permissions.
    Review = 32,
    /// The connection has used more than its share of a turn.
    Debt = 64,
    /// A route is held while an older one to the same server is probed, or a device while its
    /// session waits for the streams.
    Hold = 128,
}

/// Set of [`Wait`]s.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waits(u8);

impl Connection {
    /// Returns whether the connection waits for any reason.
    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        self.waits.0 != 0
    }

    #[inline]
    pub(crate) fn waits_for(&self, reason: Wait) -> bool {
        self.waits.0 & reason as u8 != 0
    }

    /// Returns whether the connection's next operation can be handled.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_open() && !self.is_waiting()
    }

    /// Returns whether the connection is queued to be read.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.is_set()
    }

    pub(crate) fn wait(&mut self, reason: Wait) {
        self.waits.0 |= reason as u8;
    }

    /// Like [`wait`](Self::wait), for a wait that monitoring counts as a stall.
    pub(crate) fn stall(&mut self, cx: &Context, reason: Wait) {
        self.wait(reason);
        self.stalls += 1;
        self.stalled_at = cx.now;
    }

    /// Removes a reason to wait. The caller must then serve or queue the connection.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, reason: Wait) {
        if reason == Wait::Room {
            cx.stats.lane_stalled += cx.now.since(self.stalled_at);
        }
        self.waits.0 &= !(reason as u8);
    }

    /// Removes a reason to wait, and queues the connection if it was the last one.
    pub(crate) fn wake(&mut self, cx: &mut Context, reason: Wait, class: Class) {
        self.end_wait(cx, reason);
        if !self.is_waiting() {
            self.mark_ready(cx, class);
        }
    }

    /// Queues the connection to be read.
    #[inline]
    pub(crate) fn mark_ready(&mut self, cx: &mut Context, class: Class) {
        cx.ready.push(class, self.id, &mut self.ready);
    }
}

impl Connections {
    /// Calls [`Connection::wake`] if the connection is still open.
    pub(crate) fn wake(&mut self, cx: &mut Context, conn: ConnRef, reason: Wait, class: Class) {
        if let Some(connection) = self.find_open(conn) {
            connection.wake(cx, reason, class);
        }
    }

    /// Queues a connection whose socket has become ready.
    #[inline]
    pub(crate) fn handle_readiness(&mut self, cx: &mut Context, ready: Ready) {
        let Some(connection) = self.table.get_mut(ready.key) else {
            return;
        };
        if ready.writable && connection.is_blocked {
            connection.is_blocked = false;
            self.output.mark_dirty(connection);
        }
        if ready.readable {
            // The CPU then waits for all cache lines of the input at once, not one after the other.
            let c = &*connection;
            std::hint::black_box(c.traffic.in_msgs ^ c.input_needed as u64 ^ c.lagging_until.0);
            match connection.was_read {
                true => connection.mark_ready(cx, Class::Quiet),
                false => connection.mark_ready(cx, Class::New),
            }
        }
    }

    /// Takes the next entry of a class. Returns `None` if there is none, or if its connection has
    /// been released.
    #[inline]
    pub(crate) fn pop_ready(&mut self, cx: &mut Context, class: Class) -> Option<&mut Connection> {
        let connection = self.table.find_mut(cx.ready.pop(class)?)?;
        connection.ready.clear();
        Some(connection)
    }
}
