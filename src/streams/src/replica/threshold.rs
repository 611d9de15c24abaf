//! The waits for the routes at both ends of a reign.
//!
//! A message can reach several members. A new leader must not handle a late copy of one that its
//! predecessor has handled, so it lets all input pass that the routes have sent before its
//! election.
//!
//! A server drops a message of a route that has no subscriber, and sends no status. An old leader
//! therefore unsubscribes only when no route brings further messages. Each one is then either
//! stored, or gets the status 503 from the server of its publisher.

use super::home::Home;
use crate::api::SECOND;
use crate::interface::{Mutant, Nanos};
use crate::links::{Barrier, Ping};
use crate::runtime::NEVER;
use crate::stream::Stream;

/// Longest wait for the last messages of other servers. One may hang, and the leader needs the rest
/// of its time for the messages that it has taken.
const WITHDRAWAL_TIME: Nanos = SECOND * 2 / 5;

/// How far a leader has come with these waits in one term.
#[derive(Default)]
pub(super) struct Threshold {
    term: u64,
    /// `None` on a server without routes.
    entry: Option<Barrier>,
    /// The PING behind the last message that other servers send in a reign, and its deadline.
    withdrawal: Option<(Ping, Nanos)>,
    /// The PING behind the last message of a reign.
    exit: Option<Ping>,
    /// Whether the PONG of `exit` had arrived before the last turn.
    was_exit_confirmed: bool,
    /// The last reign that this replica knew when its own ended, and the latest time for its
    /// farewells.
    farewell: Option<(u64, Nanos)>,
}

impl Threshold {
    /// Returns whether an elected replica gets no more input from before its term.
    pub(super) fn may_enter(&mut self, home: &Home) -> bool {
        let services = home.account.services();
        let links = services.links();
        let term = home.group.borrow().term();
        if self.term != term {
            *self = Self {
                term,
                entry: Barrier::entry(links),
                ..Self::default()
            };
        }
        self.withdrawal = None;
        self.exit = None;
        self.was_exit_confirmed = false;
        let has_passed = self
            .entry
            .as_mut()
            .is_none_or(|it| it.has_passed(links, services.api_link()));
        if !has_passed {
            links.wake_on_room();
        }
        has_passed || home.runtime().has_mutant(Mutant::LateRequestRepeated)
    }

    /// Returns whether clients of other members can reach a leader.
    pub(super) fn has_routes(&self) -> bool {
        self.entry.is_some()
    }

    /// See [`Barrier::late_fence`].
    pub(super) fn late_fence(&self, home: &Home) -> Option<u64> {
        self.entry
            .as_ref()?
            .late_fence(home.account.services().links())
    }

    /// Ends the pulls of a past reign as soon as the next one has begun, because clients pull again
    /// at once. Returns the time of the next call.
    pub(super) fn say_farewell(&mut self, stream: &mut Stream, home: &Home) -> Nanos {
        let reign = stream.replicator().ledger().lineage().revision().reign;
        let has_successor = self.entry.is_some() && !home.group.borrow().is_closed();
        if stream.gate().has_farewells() && has_successor {
            let (own, deadline) = self.farewell.get_or_insert((0, home.now() + SECOND));
            // The contents are loaded again first.
            if *own == 0 {
                *own = reign;
            }
            if *own == reign && home.now() < *deadline {
                return *deadline;
            }
        }
        self.farewell = None;
        if stream.gate().has_farewells() {
            stream.gate().send_farewells();
        }
        NEVER
    }

    /// Returns when [`may_exit`](Self::may_exit) must be called at the latest.
    pub(super) fn deadline(&self) -> Nanos {
        let open = self.withdrawal.filter(|_| self.exit.is_none());
        open.map_or(NEVER, |it| it.1)
    }

    /// Unsubscribes a leader that steps down. Returns whether it has handled its last message.
    /// A turn of the stream must precede each call.
    pub(super) fn may_exit(&mut self, stream: &mut Stream, home: &Home) -> bool {
        let links = home.account.services().links();
        links.wake_on_room();
        if self.entry.is_some() && self.exit.is_none() {
            if self.withdrawal.is_none() {
                stream.withdraw();
                self.withdrawal = home.account.ping().zip(Some(home.now() + WITHDRAWAL_TIME));
            }
            if (self.withdrawal).is_some_and(|it| !links.is_confirmed(it.0) && home.now() < it.1) {
                return false;
            }
            stream.unsubscribe();
            self.exit = home.account.ping();
        }
        let Some(exit) = self.exit else {
            return true;
        };
        let is_confirmed = links.is_confirmed(exit);
        // Gets and pulls still arrive, so the mailbox of a busy stream is never empty.
        std::mem::replace(&mut self.was_exit_confirmed, is_confirmed)
            || (is_confirmed && stream.mailbox().is_empty())
    }
}
