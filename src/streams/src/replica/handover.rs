//! The time between a reign that ends in order and the next one.
//!
//! The old leader keeps the reads and the ends of its pulls until its successor serves.
//! The old leader starts no disk job meanwhile, because the gets would wait for that job.

use super::home::Home;
use crate::api::{MILLISECOND, SECOND};
use crate::interface::Nanos;
use crate::links::Ping;
use crate::links::protocol::Message;
use crate::services::Caller;
use crate::stream::{Relay, Stream};

/// Longest time from the start of a handover until the gets are passed on. It covers both steps of
/// a stepdown, and the successor's wait for the routes.
const TIME_MAX: Nanos = 5 * SECOND;

/// Time between two looks at the log and the link.
pub(super) const POLL_PERIOD: Nanos = 2 * MILLISECOND;

/// How far a handover is.
#[derive(Clone, Copy)]
enum Phase {
    /// No successor serves yet.
    Vacant,
    /// After this PING, this member knows the subscriptions of the successor.
    Meeting(Ping),
    /// After this PING, no further get arrives.
    Parting(Ping),
}

/// A handover of this replica.
pub(super) struct Handover {
    /// The term of the reign that ends.
    term: u64,
    deadline: Nanos,
    phase: Phase,
    relay: Relay,
}

impl Handover {
    /// Starts a handover. The stream must still have its own subscriptions.
    pub(super) fn start(stream: &mut Stream, home: &Home) -> Self {
        let config = stream.contents().config().clone();
        stream.gate().set_relaying(true);
        Self {
            term: home.group.borrow().term(),
            deadline: home.now() + TIME_MAX,
            phase: Phase::Vacant,
            relay: Relay::open(&config, &home.account, stream.gate()),
        }
    }

    pub(super) fn hold(&mut self, get: Message, home: &Home) {
        self.relay.hold(get, &home.account);
    }

    pub(super) fn hold_request(&mut self, caller: &Caller) {
        self.relay.hold_request(caller);
    }

    /// Returns whether no successor serves yet.
    pub(super) fn is_vacant(&self) -> bool {
        matches!(self.phase, Phase::Vacant)
    }

    /// Does the steps that are due after the reign. Returns whether the handover must end.
    pub(super) fn advance(&mut self, stream: &mut Stream, home: &Home) -> bool {
        let links = home.account.services().links();
        let link = home.account.control();
        links.wake_on_room();
        match self.phase {
            // A leader subscribes before it proposes its first entry.
            Phase::Vacant if home.group.borrow().has_reign_after(self.term) => {
                self.phase = Phase::Meeting(links.ping(link));
            }
            Phase::Meeting(ping) if links.is_confirmed(ping) => {
                self.relay.pass_on(&home.account, stream.gate());
                stream.gate().send_farewells();
                self.phase = Phase::Parting(links.ping(link));
            }
            Phase::Parting(ping) if links.is_confirmed(ping) => return true,
            Phase::Parting(_) => self.relay.pass_on(&home.account, stream.gate()),
            Phase::Vacant | Phase::Meeting(_) => {}
        }
        // A replica that leads again must read its files first.
        let view = home.view();
        view.may_serve || view.is_closed || self.deadline <= home.now()
    }

    /// Passes the remaining gets on, whether or not a successor takes them.
    pub(super) fn end(mut self, stream: &mut Stream, home: &Home) {
        self.relay.pass_on(&home.account, stream.gate());
        stream.gate().set_relaying(false);
    }
}
