//! Checks of a simulation that need more than its history, and its statistics.

use gnatsd_core::subject;

use super::World;
use crate::history::{Fault, Finding, Sub};
use crate::shared::Pause;

/// Number of steps by which an event loop iteration may exceed its work budget, at one step per
/// budget unit. The slack is needed because an operation, once started, runs to completion.
const TURN_STEPS_BASE: u64 = 2_000;

impl World {
    /// Counts how the messages for queue groups were shared between the shards.
    pub(super) fn count_shares(&mut self) {
        for share in &self.scenario.distributions {
            let (Some((_, publisher)), queue) = (
                self.clients[share.publisher].connection,
                self.history.number(&share.queue),
            ) else {
                continue;
            };
            let mut counts = vec![0u32; self.shards.len()];
            for client in &self.clients {
                let Some((_, conn)) = client.connection else {
                    continue;
                };
                for &(sub, msg, _) in &self.history.conns[conn].got {
                    let is_member = self.history.subs[sub].queue == Some(queue);
                    if is_member && self.history.msgs[msg].conn == publisher {
                        counts[client.plan.shard] += 1;
                    }
                }
            }
            let own = self.clients[share.publisher].plan.shard;
            self.tally.shares.record(own, &share.weights, &counts);
        }
    }

    /// Checks that no message was forwarded to a shard more often than necessary.
    ///
    /// A shard may receive a message once for all plain subscriptions and once per queue group. It
    /// may receive it again for each member that joined a group on that shard. A message sent while
    /// the simulation was idle must only go to shards with subscribers.
    pub(super) fn check_visits(&mut self, findings: &mut Vec<Finding>) {
        let shared = self.shared.borrow();
        let history = &self.history;
        // Each connection has one socket, and both are numbered in the same order.
        let last_shard = |sub: &Sub| shared.sockets.all[sub.conn].shard;
        for (&(conn, seq), visits) in &shared.visits {
            let Some(&id) = history.conns[conn as usize].messages.get(seq as usize) else {
                continue;
            };
            let msg = &history.msgs[id];
            let most = visits.iter().copied().max().unwrap_or(0);
            if most < 2 && !msg.is_sent_while_idle {
                continue;
            }
            let subject = history.name(msg.subject).as_bytes();
            let is_match = |s: &&Sub| subject::matches(history.name(s.pattern).as_bytes(), subject);
            let matching: Vec<&Sub> = history.subs.iter().filter(is_match).collect();
            let mut kinds: Vec<Option<usize>> = matching.iter().map(|s| s.queue).collect();
            kinds.sort_unstable();
            kinds.dedup();
            let what = format!("message {seq} of connection {conn} visits shards {visits:?} times");
            let was_there = |s: &Sub| {
                let mut pings = history.conns[s.conn].pings.iter();
                pings.any(|ping| ping.pos > s.pos && ping.pong < msg.sent)
            };
            let joined = |shard: usize| {
                let there = matching
                    .iter()
                    .filter(|s| self.tally.moved > 0 || last_shard(s) == shard);
                there.filter(|s| s.queue.is_some() && !was_there(s)).count()
            };
            let mut visits_max = (0..).map(|shard| kinds.len().max(1) + joined(shard));
            if visits
                .iter()
                .any(|&count| Some(usize::from(count)) > visits_max.next())
            {
                let fault = Fault::RepeatedVisit;
                let text = what.clone();
                findings.push(Finding { fault, text });
            }
            let listens = |shard: usize| {
                let mut there = matching.iter().filter(|s| last_shard(s) == shard);
                there.any(|s| !history.is_over(s, msg.sent))
            };
            let mut visited = (0..self.shards.len()).filter(|&shard| visits[shard] > 0);
            if msg.is_sent_while_idle
                && let Some(shard) = visited.find(|&shard| !listens(shard))
            {
                let fault = Fault::StaleInterest;
                let text = format!("{what}; nobody listens on {shard}");
                findings.push(Finding { fault, text });
            }
        }
    }

    /// Checks that no shard took too many steps in a single event loop iteration.
    pub(super) fn check_turns(&mut self, findings: &mut Vec<Finding>) {
        if self.scenario.has_permissions && !self.scenario.splits_all {
            // New options also change the budgets.
            return;
        }
        let shared = self.shared.borrow();
        for (shard, &steps) in shared.turn_steps_max.iter().enumerate() {
            let work = self.turn_works[shard];
            let steps_max = TURN_STEPS_BASE + work as u64;
            if steps > steps_max {
                let fault = Fault::LongTurn;
                let text = format!("shard {shard}: a turn of {work} units had {steps} steps");
                findings.push(Finding { fault, text });
            }
        }
    }

    /// Records what the other shards are doing when `shard` applies a reload or begins shutting
    /// down.
    pub(super) fn record_coverage(&mut self, shard: usize) {
        let shared = self.shared.borrow();
        for (at, other) in self.shards.iter().enumerate() {
            if at != shard
                && let Some(Pause::Step(step)) = other.pause
            {
                self.tally.coverage.record_step(at, step);
            }
            self.tally.coverage.record_suspended(shared.suspended[at]);
        }
    }

    pub(super) fn count(&mut self) {
        self.tally.steps = self.shared.borrow().steps;
        self.tally.splits = self.shared.borrow().splits;
        self.tally.count_history(&self.history);
    }
}
