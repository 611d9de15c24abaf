//! Finds the receivers of a message over several turns if very many subscriptions match its
//! subject.
//!
//! If a search exceeds a part of the work budget, the publisher is paused in front of the message.
//! The search continues in the following turns, see [`Interest::continue_search`]. When it is
//! finished, the publisher is served at once, so that the result is still current.

use std::collections::VecDeque;

#[cfg(doc)]
use crate::interest::Interest;

use super::amounts::READ_BYTES;
use super::connection::{Connection, Job};
use super::flow::{Flow, Wait};
use super::{Edge, Engine};
use crate::interest::{ConnKey, MatchHint, MatchRef, SearchId};

/// Fraction (`1 / n`) of the work budget that a subscriber lookup may use before it is suspended.
const SEARCH_BUDGET_DIVISOR: usize = 4;
/// Maximum work in one step of a subscriber search. Searches cause many cache misses and page
/// faults, so a budget that has grown during cheaper work would be too large for them.
const SEARCH_WORK_MAX: usize = 128 * 1024;
/// Maximum number of suspended subscriber lookups; additional publishers must wait. The limit
/// exists because every subscription change is checked against all suspended lookups.
const SEARCHES_MAX: usize = 4;

/// Publisher that is paused until the subscriber lookup for its next message completes.
#[derive(Debug)]
struct PendingMatch {
    publisher: ConnKey,
    /// Connection id of the publisher. The key is not enough, because it can be reused after the
    /// connection closes.
    cid: u64,
    /// Suspended subscriber lookup, or `None` if it has not started yet.
    search: Option<SearchId>,
}

/// Publishers waiting for a subscriber lookup to complete.
#[derive(Debug, Default)]
pub(super) struct PendingMatches {
    /// Publishers with a suspended subscriber lookup, oldest first. Holds at most [`SEARCHES_MAX`]
    /// entries.
    searching: VecDeque<PendingMatch>,
    /// Publishers whose subscriber lookup has not started yet, oldest first.
    waiting: VecDeque<PendingMatch>,
}

impl PendingMatches {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.searching.is_empty() && self.waiting.is_empty()
    }

    /// Returns whether there is room for another suspended subscriber lookup.
    fn may_suspend(&self) -> bool {
        self.searching.len() < SEARCHES_MAX
    }

    fn push(&mut self, pending: PendingMatch) {
        if pending.search.is_some() {
            debug_assert!(self.may_suspend(), "too many searches are suspended");
            self.searching.push_back(pending);
        } else {
            self.waiting.push_back(pending);
        }
    }

    /// Removes and returns the next publisher to serve. If no new search may start, returns the
    /// first publisher with a suspended search.
    fn pop(&mut self) -> Option<PendingMatch> {
        let waiting = self.may_suspend().then(|| self.waiting.pop_front());
        waiting.flatten().or_else(|| self.searching.pop_front())
    }
}

impl Engine {
    /// Returns how much work a subscriber lookup may do before it is suspended.
    #[inline]
    pub(super) fn search_work_max(&self) -> usize {
        SEARCH_WORK_MAX.min(self.budget.total() / SEARCH_BUDGET_DIVISOR)
    }

    /// Looks up a message's subscribers. If the lookup needs multiple turns, pauses the publisher
    /// and returns `Err` with what to do next.
    #[inline]
    pub(super) fn find_receivers(
        &mut self,
        key: ConnKey,
        subject: &[u8],
    ) -> Result<MatchRef, Flow> {
        let work_max = self.search_work_max();
        let Some(publisher) = self.connections.find_mut(key) else {
            return Err(Flow::Closed);
        };

        match self.interest.match_within(
            crate::interest::AccountId::DEFAULT,
            subject,
            &mut publisher.hint,
            work_max,
        ) {
            Ok(found) => Ok(found),
            Err(search) => Err(self.wait_for_match(key, search)),
        }
    }

    /// Pauses a publisher until its suspended subscriber lookup completes.
    #[cold]
    fn wait_for_match(&mut self, key: ConnKey, search: SearchId) -> Flow {
        self.charge_interest();
        let Some(publisher) = self.connections.find_mut(key) else {
            self.interest.cancel_search(search);
            return Flow::Closed;
        };
        publisher.jobs.insert(Job::Delivery);
        let cid = publisher.peer.cid;
        let search = if self.pending_matches.may_suspend() {
            Some(search)
        } else {
            self.interest.cancel_search(search);
            None
        };
        self.pending_matches.push(PendingMatch {
            publisher: key,
            cid,
            search,
        });
        Flow::Wait(Wait::Match)
    }

    /// Resumes suspended subscriber lookups, oldest first, until their share of the work budget is
    /// spent. Each publisher is served as soon as its lookup completes.
    pub(super) fn continue_pending_matches(&mut self, edge: &mut impl Edge) {
        if self.pending_matches.is_empty() {
            return;
        }
        let work_max = self.budget.spent() + self.search_work_max().max(1);
        while self.budget.spent() < work_max
            && let Some(mut pending) = self.pending_matches.pop()
        {
            let key = pending.publisher;
            let is_publisher = |c: &&Connection| c.peer.cid == pending.cid && c.is_open();
            let is_there = self.connections.find(key).filter(is_publisher).is_some();
            let mut hint = MatchHint::default();
            if let Some(search) = pending.search.take() {
                if !is_there {
                    self.interest.cancel_search(search);
                    continue;
                }
                let result = self
                    .interest
                    .continue_search(search, work_max - self.budget.spent());
                self.charge_interest();
                match result {
                    Ok(found) => hint = found,
                    Err(search) => {
                        pending.search = Some(search);
                        self.pending_matches.searching.push_front(pending);
                        return;
                    }
                }
            }
            if is_there && let Some(publisher) = self.connections.find_mut(key) {
                publisher.hint = hint;
                publisher.jobs.remove(Job::Delivery);
                let (_, stays_ready) = self.serve(edge, key, READ_BYTES);
                if stays_ready {
                    self.mark_ready(key);
                }
            }
        }
    }
}
