//! What the clients of all accounts have sent and received, and what they could know when.

use super::model::{Account, Version, View};
use crate::history::{ConnId, MsgId, NEVER, SubId, Tick};

/// Start of the reply subject that a service import gives a request. Such a subject is a *ticket*.
pub(super) const TICKET: &str = "_R_.";

#[derive(Debug)]
pub(super) struct Conn {
    pub(super) account: Account,
    pub(super) server: usize,
    pub(super) has_echo: bool,
    /// Subscriptions by their sids.
    pub(super) subs: Vec<SubId>,
    /// Requests by the last tokens of their reply subjects.
    pub(super) requests: Vec<MsgId>,
    /// Times of the PINGs, and of the PONGs that have answered them.
    pub(super) pings: Vec<Tick>,
    pub(super) pongs: Vec<Tick>,
    /// Time at which the client has closed it, or a reload has begun to remove its account.
    pub(super) left: Tick,
}

#[derive(Debug)]
pub(super) struct Sub {
    pub(super) conn: ConnId,
    pub(super) pattern: String,
    pub(super) queue: Option<&'static str>,
    pub(super) sent: Tick,
    /// Time of its UNSUB without a maximum.
    pub(super) ended: Tick,
    /// Maximum that was sent together with the SUB.
    pub(super) max: Option<usize>,
    /// Number of deliveries.
    pub(super) count: usize,
    /// Time at which it has received its maximum.
    pub(super) expired: Tick,
}

#[derive(Debug)]
pub(super) struct Msg {
    pub(super) conn: ConnId,
    pub(super) subject: String,
    pub(super) reply: Option<String>,
    pub(super) has_headers: bool,
    /// Length of the payload. An empty message ends a stream of replies.
    pub(super) len: usize,
    /// The request that it answers, with the index of the copy that its publisher got.
    pub(super) answers: Option<(MsgId, usize)>,
    pub(super) sent: Tick,
    pub(super) copies: Vec<Copy>,
    /// Subjects that its statuses 503 have named.
    pub(super) statuses: Vec<String>,
}

/// Delivery of a message to a subscription.
#[derive(Debug)]
pub(super) struct Copy {
    pub(super) sub: SubId,
    pub(super) subject: String,
    /// Whether its reply subject is a ticket, and not that of the publisher.
    pub(super) has_ticket: bool,
    /// Accounts in its header `Nats-Request-Info`, separated by a blank.
    pub(super) info: String,
    pub(super) at: Tick,
}

/// Configuration of one server, from one reload to the next.
#[derive(Debug)]
pub(super) struct Epoch {
    pub(super) version: Version,
    pub(super) began: Tick,
    /// Time at which a client has first seen its INFO.
    pub(super) seen: Tick,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    clock: Tick,
    pub(super) conns: Vec<Conn>,
    pub(super) subs: Vec<Sub>,
    pub(super) msgs: Vec<Msg>,
    /// Epochs of each server.
    pub(super) epochs: Vec<Vec<Epoch>>,
    /// Region of each server.
    pub(super) regions: Vec<usize>,
    /// Times at which nothing could run.
    pub(super) rests: Vec<Tick>,
}

impl Record {
    /// Returns the time of a new event.
    pub(super) fn tick(&mut self) -> Tick {
        self.clock += 1;
        self.clock
    }

    pub(super) fn has_regions(&self) -> bool {
        self.regions.iter().any(|&it| it != 0)
    }

    pub(super) fn region(&self, conn: ConnId) -> usize {
        self.regions[self.conns[conn].server]
    }

    /// Returns the first rest after `time`.
    pub(super) fn rest_after(&self, time: Tick) -> Tick {
        let at = self.rests.partition_point(|&rest| rest <= time);
        self.rests.get(at).copied().unwrap_or(NEVER)
    }

    /// Returns when a PONG has confirmed what `conn` has sent at `time`.
    pub(super) fn pong_after(&self, conn: ConnId, time: Tick) -> Tick {
        let Conn { pings, pongs, .. } = &self.conns[conn];
        let at = pings.partition_point(|&ping| ping <= time);
        pongs.get(at).copied().unwrap_or(NEVER)
    }

    /// Returns when an operation that `conn` has sent at `time` is in effect for `other`. A PONG
    /// only speaks for one server.
    pub(super) fn in_effect(&self, conn: ConnId, time: Tick, other: ConnId) -> Tick {
        match self.conns[conn].server == self.conns[other].server {
            true => self.pong_after(conn, time).min(self.rest_after(time)),
            false => self.rest_after(time),
        }
    }

    /// Returns the configurations that a message can meet if it is sent at `time`.
    pub(super) fn view(&self, time: Tick) -> View {
        let (mut view, end) = (View::default(), self.rest_after(time));
        for epochs in &self.epochs {
            for (at, epoch) in epochs.iter().enumerate() {
                let next = epochs.get(at + 1);
                if epoch.began < end && next.is_none_or(|it| self.rest_after(it.began) > time) {
                    view.recent.push(epoch.version);
                    if next.is_none_or(|it| it.seen > time) {
                        view.current.push(epoch.version);
                    }
                }
            }
        }
        view
    }
}
