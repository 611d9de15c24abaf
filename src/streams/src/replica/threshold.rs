//! The waits at both ends of a reign.
//!
//! A message can reach several members. A new leader must not handle a late copy of one that its
//! predecessor has handled, so it lets all input pass that the routes have sent before its
//! election.

use super::home::Home;
use crate::api::SECOND;
use crate::interface::{Mutant, Nanos};
use crate::links::Barrier;
use crate::runtime::NEVER;
use crate::stream::Stream;

/// How far a leader has come with these waits in one term.
#[derive(Default)]
pub(super) struct Threshold {
    term: u64,
    /// `None` on a server without routes.
    entry: Option<Barrier>,
    entry_at: Nanos,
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
                entry_at: home.now(),
                ..Self::default()
            };
        }
        let has_passed = self
            .entry
            .as_mut()
            .is_none_or(|it| it.has_passed(links, services.api_link()));
        if !has_passed {
            links.wake_on_room();
        }
        has_passed || home.runtime().has_mutant(Mutant::LateRequestRepeated)
    }

    /// Returns when the wait of [`may_enter`](Self::may_enter) has begun.
    pub(super) fn entry_at(&self) -> Nanos {
        self.entry_at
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
}
