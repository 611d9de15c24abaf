//! Removes subscriptions that have ended without an UNSUB: expired ones, and those of closed
//! connections. There can be a million at once, so the removal takes several turns.

use std::collections::VecDeque;

use super::log::Level;
use super::{Edge, Engine, Mutant};
use crate::interest::{ConnKey, SubId};
use crate::quote::Printable;

/// Fraction (`1 / n`) of the work budget spent on removing the subscriptions of closed connections.
const REMOVAL_BUDGET_DIVISOR: usize = 4;
/// Maximum work for removals in a turn with little input. They cause many cache misses, so a budget
/// that has grown during cheaper work would be too large for them.
const REMOVAL_WORK_MAX: usize = 64 * 1024;
/// Maximum number of subscriptions to remove from one closed connection before moving on to the
/// next connection.
const REMOVALS_AT_ONCE: usize = 64;

/// Subscriptions that have ended but have not yet been removed from the subscription table.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Subscriptions that have reached their auto-unsubscribe limit, each paired with its
    /// connection.
    expired: VecDeque<(ConnKey, SubId)>,
    /// Key and id of each closed connection that had subscriptions. A connection can be released
    /// while it waits here, if its last subscription is removed for another reason.
    closed: VecDeque<(ConnKey, u64)>,
}

impl Removals {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.expired.is_empty() && self.closed.is_empty()
    }

    /// Returns the expired subscriptions with their connections. Some may have been removed since.
    #[inline]
    pub(super) fn expired(&self) -> &VecDeque<(ConnKey, SubId)> {
        &self.expired
    }

    /// Queues all subscriptions of a closed connection for removal.
    pub(super) fn push_closed(&mut self, key: ConnKey, cid: u64) {
        self.closed.push_back((key, cid));
    }
}

impl Engine {
    /// Removes the subscriptions that have just reached their auto-unsubscribe limit. If the work
    /// budget runs out, the rest are removed in later turns.
    pub(super) fn remove_expired(&mut self, publisher: Option<ConnKey>) {
        let mut expired = std::mem::take(&mut self.deferred.expired);
        for id in expired.drain(..) {
            let sub = self.interest.sub(id);
            let key = sub.conn();
            if let Some(publisher) = publisher.and_then(|key| self.connections.find(key)) {
                let sid = Printable(sub.sid());
                let text = format_args!(
                    "Auto-unsubscribe limit of {} reached for sid '{sid}'",
                    sub.max
                );
                self.log.add(Level::Debug, &publisher.peer, text);
            }
            if self.budget.is_used_up() {
                self.removals.expired.push_back((key, id));
            } else {
                self.remove_if_expired(key, id);
            }
        }
        self.deferred.expired = expired;
    }

    /// Removes a subscription if it has reached its auto-unsubscribe limit. Safe to call if it has
    /// already been removed, even if its id has been reused.
    pub(super) fn remove_if_expired(&mut self, key: ConnKey, id: SubId) {
        let Some(sub) = self.interest.find_sub(id) else {
            return;
        };
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if sub.conn() != key || sub.max == 0 || sub.delivered < sub.max {
            return;
        }
        if connection.is_traced {
            let text = format_args!("<-> [DELSUB {}]", Printable(sub.sid()));
            self.log.add(Level::Trace, &connection.peer, text);
        }
        self.interest.remove(&mut connection.subs, id);
        self.charge_interest();
    }

    /// Removes expired subscriptions and subscriptions of closed connections, using a limited share
    /// of the work budget.
    ///
    /// Connections are processed round-robin, so that one with a million subscriptions does not
    /// hold up the others.
    pub(super) fn remove_some_subscriptions(&mut self, edge: &mut impl Edge) {
        // Removals must keep up with new subscriptions, even in late turns. Otherwise the ended
        // ones would accumulate.
        let share = self.budget.planned() / REMOVAL_BUDGET_DIVISOR;
        let work = REMOVAL_WORK_MAX.max(self.part_ends.input / REMOVAL_BUDGET_DIVISOR);
        let work_max = self.budget.spent() + work.min(share);
        while let Some((key, id)) = self.removals.expired.pop_front() {
            self.remove_if_expired(key, id);
            if self.budget.spent() >= work_max {
                return;
            }
        }
        while let Some((key, cid)) = self.removals.closed.pop_front() {
            let is_released = self.connections.find(key).is_none_or(|c| c.peer.cid != cid);
            if is_released && !self.is_mutant(Mutant::StaleRemoval) {
                continue;
            }
            let mut is_done = false;
            for _ in 0..REMOVALS_AT_ONCE {
                let Some(connection) = self.connections.find_mut(key) else {
                    break;
                };
                is_done = self.interest.remove_some(&mut connection.subs, 1);
                self.charge_interest();
                if is_done || self.budget.spent() >= work_max {
                    break;
                }
            }
            if is_done {
                self.release_if_done(edge, key);
            } else {
                self.removals.push_closed(key, cid);
            }
            if self.budget.spent() >= work_max {
                return;
            }
        }
    }
}
