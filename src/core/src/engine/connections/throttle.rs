//! Pauses publishers while one of their subscribers *lags*: it reads too slowly, but it still
//! reads.
//!
//! The pauses for a client are brief. Another server *holds* its publishers until it has room,
//! because its line may have any speed, and its messages are those of many clients.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use super::{Connection, Connections, Role, Wait};
use crate::engine::context::Context;
use crate::engine::refs::{ConnRef, Origin};
use crate::engine::schedule::Class;
use crate::interest::ConnKey;
use crate::link::Pacing;
use crate::time::Time;

/// Longest pause of a publisher. Source: nats-server 2.15.
const THROTTLE_TIME: Duration = Duration::from_millis(10);
/// How long a publisher stays throttled after a notice from another shard. The notice is repeated
/// while the subscriber lags, and a subscriber that gets stuck sends none.
const REMOTE_THROTTLE_TIME: Duration = Duration::from_millis(20);
/// How long a subscriber may accept no data before publishers stop waiting for it.
const STUCK_AFTER: Duration = Duration::from_millis(50);
/// Replaces [`STUCK_AFTER`] for another server, whose network may be slow.
const SERVER_STUCK_AFTER: Duration = Duration::from_secs(2);
/// Number of bytes that all publishers of a subscriber may send between two pauses. One of them
/// gets at most a quarter, with which a subscriber that reads 2 MB/s keeps up.
const CREDIT_BYTES: u32 = 64 * 1024;

/// Number of connections with unhandled input from which a shard can be *overloaded*.
const OVERLOAD_INPUTS_MIN: usize = 512;
/// Memory of all outboxes from which a shard can be overloaded, in bytes.
const OVERLOAD_PENDING_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Number of pending bytes above which a subscriber of an overloaded shard lags.
const OVERLOAD_LAG_BYTES: usize = 128 * 1024;

/// A link lags like a client whose `max_pending` is this many times lower than the limit of a link.
/// The rest of its outbox takes what the slowed publishers send while the disk hangs.
const LINK_LAG_DIVISOR: usize = 32;

/// What a publisher must know about one of its subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    /// The subscriber has caught up, or has ended.
    Ended,
    /// A client lags. The publisher pauses briefly.
    Client,
    /// Another server lags. The publisher waits for the next notice.
    Server,
    /// Another server is stuck. Only a link with [`Pacing::Always`] waits for it.
    Stuck,
    /// A stream is behind. The publisher waits for the next notice, even with
    /// `no_fast_producer_stall`.
    Stream,
}

impl Connection {
    /// Returns whether this is a route, a leaf connection or a gateway.
    #[inline]
    pub(crate) fn is_server(&self) -> bool {
        !self.peer.kind.has_clients()
    }

    /// Returns the notice for the publishers of this subscriber, which lags.
    pub(crate) fn lag(&self, now: Time) -> Lag {
        match self.is_server() {
            false => Lag::Client,
            true if self.is_reading(now) => Lag::Server,
            true => Lag::Stuck,
        }
    }

    /// Changes the pacing of a link.
    pub(crate) fn pace(&mut self, pacing: Pacing) {
        if let Role::Link(own) = &mut self.peer.role {
            *own = pacing;
        }
    }

    /// Returns whether this publisher waits until another server or a stream has room.
    pub(crate) fn is_held(&self) -> bool {
        self.lagging_until == Time::NEVER
    }

    /// Stops reading this publisher until it is [resumed](Connections::resume).
    pub(crate) fn hold(&mut self, cx: &mut Context) {
        self.lagging_until = Time::NEVER;
        if !self.waits_for(Wait::Subscriber) {
            self.stall(cx, Wait::Subscriber);
            cx.stats.stalled_clients += 1;
        }
    }

    /// Returns whether this publisher pauses for lagging subscribers. Another server does not,
    /// because its messages come from many publishers. `output/senders.rs` holds it later.
    fn may_be_throttled(&self) -> bool {
        self.is_client()
            || matches!(
                self.peer.role,
                Role::Link(Pacing::WhileRead | Pacing::Always)
            )
    }

    /// Returns the number of pending bytes of which a certain part makes this subscriber lag.
    pub(crate) fn lag_base_bytes(&self, cx: &Context) -> usize {
        match self.is_link() {
            true => cx.config.limits.link_bytes_max / LINK_LAG_DIVISOR,
            false => cx.config.limits.pending_bytes_max,
        }
    }

    /// Returns whether this publisher is throttled for a subscriber on another shard.
    #[inline]
    pub(crate) fn is_throttled(&self, now: Time) -> bool {
        self.lagging_until > now
    }

    /// Returns whether this subscriber has recently accepted data. Nobody waits for one that is
    /// stuck, but a link never is.
    pub(crate) fn is_reading(&self, now: Time) -> bool {
        let limit = if self.is_server() {
            SERVER_STUCK_AFTER
        } else {
            STUCK_AFTER
        };
        now.since(self.last_progress) <= limit || self.is_link()
    }

    #[inline]
    pub(crate) fn has_waiting_publishers(&self) -> bool {
        !self.waiting_publishers.is_empty()
    }

    /// Lets `publisher` continue when this subscriber has caught up.
    pub(crate) fn add_waiting_publisher(&mut self, publisher: Origin) {
        self.waiting_publishers.insert(publisher);
    }
}

impl Connections {
    /// Returns the number of pending bytes above which a subscriber lags.
    ///
    /// This is `usual`, so that a burst does not delay its publisher. But if hundreds of publishers
    /// already wait for the shard, such backlogs only use memory.
    #[inline]
    pub(crate) fn lag_bytes(&self, usual: usize) -> usize {
        let is_overloaded = self.input.held_count() >= OVERLOAD_INPUTS_MIN
            && self.output.lent_bytes() >= OVERLOAD_PENDING_BYTES_MIN;
        match is_overloaded {
            true => usual.min(OVERLOAD_LAG_BYTES),
            false => usual,
        }
    }

    /// Charges a message to the credit of a publisher whose subscriber lags, and pauses it when the
    /// credit is used up. The subject and the body have `len` bytes. `reader` is the subscriber if
    /// it is on this shard.
    pub(crate) fn throttle(
        &mut self,
        cx: &mut Context,
        conn: ConnRef,
        len: usize,
        reader: Option<ConnKey>,
    ) {
        let Some(publisher) = self.find_open(conn).filter(|c| c.may_be_throttled()) else {
            return;
        };
        if reader.is_none() && !publisher.is_throttled(cx.now) || publisher.is_held() {
            return;
        }
        // The protocol line counts, too. Otherwise empty messages would never use up the credit.
        let len = u32::try_from(len + b"PUB  9\r\n\r\n".len()).unwrap_or(u32::MAX);
        publisher.throttle_credit_bytes = publisher.throttle_credit_bytes.saturating_sub(len);
        if publisher.throttle_credit_bytes == 0 {
            let waiting = reader.map_or(0, |reader| self[reader].waiting_publishers.len());
            self.pause_briefly(cx, conn.key(), waiting);
            if let Some(reader) = reader {
                let shard = cx.shard;
                self[reader].add_waiting_publisher(Origin { shard, conn });
            }
        }
    }

    /// Pauses a publisher for [`THROTTLE_TIME`]. `waiting` others wait for the same subscriber.
    fn pause_briefly(&mut self, cx: &mut Context, key: ConnKey, waiting: usize) {
        let publisher = &mut self[key];
        publisher.stall(cx, Wait::Subscriber);
        // A shard has fewer than 2^32 connections.
        publisher.throttle_credit_bytes = CREDIT_BYTES / waiting.max(4) as u32;
        cx.stats.stalled_clients += 1;
        self.schedule_timer(key, cx.now + THROTTLE_TIME);
    }

    /// Handles a notice about a subscriber of `conn`.
    pub(crate) fn handle_lag_notice(&mut self, cx: &mut Context, conn: ConnRef, lag: Lag) {
        let Some(publisher) = self.find_open(conn).filter(|c| c.may_be_throttled()) else {
            return;
        };
        let must_wait = publisher.peer.role == Role::Link(Pacing::Always)
            || lag == Lag::Stream
            || lag == Lag::Server && (publisher.is_link() || cx.config.limits.slow_fast_publishers);
        match lag {
            Lag::Server | Lag::Stuck | Lag::Stream if must_wait => publisher.hold(cx),
            Lag::Client if publisher.is_held() => {}
            Lag::Client => {
                publisher.lagging_until = cx.now + REMOTE_THROTTLE_TIME;
                if !publisher.waits_for(Wait::Subscriber) && !publisher.waits_for(Wait::Room) {
                    self.pause_briefly(cx, conn.key(), 0);
                }
            }
            // The publisher may wait for another subscriber, which then repeats its notice.
            Lag::Ended | Lag::Server | Lag::Stuck | Lag::Stream => {
                publisher.lagging_until = Time::ZERO;
                self.resume(cx, conn);
            }
        }
    }

    /// Ends the pause of a publisher early, because its subscriber has caught up. It gets no
    /// credit.
    pub(crate) fn resume(&mut self, cx: &mut Context, conn: ConnRef) {
        if let Some(publisher) = self
            .find_open(conn)
            .filter(|c| c.waits_for(Wait::Subscriber))
        {
            if publisher.is_held() {
                publisher.lagging_until = Time::ZERO;
            }
            publisher.throttle_credit_bytes = 0;
            publisher.wake(cx, Wait::Subscriber, Class::Busy);
        }
    }

    /// Takes the publishers that wait for a subscriber, if it has caught up or has ended.
    pub(crate) fn take_resumed(&mut self, cx: &Context, key: ConnKey) -> BTreeSet<Origin> {
        let lag_bytes = self.lag_bytes(self[key].lag_base_bytes(cx) / 2);
        let reader = &mut self[key];
        match reader.is_open() && reader.outbox.pending_bytes() > lag_bytes {
            true => BTreeSet::new(),
            false => mem::take(&mut reader.waiting_publishers),
        }
    }

    /// Ends the pause of a publisher if its time is over.
    pub(super) fn check_throttle(&mut self, cx: &mut Context, key: ConnKey) {
        let publisher = &mut self[key];
        let until = publisher.stalled_at + THROTTLE_TIME;
        match publisher.waits_for(Wait::Subscriber) && !publisher.is_held() {
            true if until <= cx.now => publisher.wake(cx, Wait::Subscriber, Class::Busy),
            true => self.schedule_timer(key, until),
            false => {}
        }
    }
}
