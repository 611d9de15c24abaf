//! Handling of an idle simulation, in which no shard or client can run.
//!
//! The simulator checks that no work is left, and then starts the next phase.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::{Phase, World};
use crate::history::Fault;
use crate::scenario::Action;
use crate::shared::{Control, HEARTBEAT, Pause};
use crate::sockets::Socket;

/// Longest pause that the server imposes on a throttled publisher.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
/// Number of heartbeats within which the server completes all deferred work.
const HEARTBEATS: usize = 4;
/// Maximum number of subjects to probe at the end of a simulation.
const PROBES_MAX: usize = 40;

impl World {
    /// Checks that no work is left and starts the next phase. Returns `false` once the simulation
    /// is over.
    pub(super) fn start_next_phase(&mut self) -> bool {
        if self.phase == Phase::Stopping {
            return self.continue_stop();
        }
        if let Some(text) = self.find_missed_wake_up() {
            self.find(Fault::MissedWakeUp, text);
            return false;
        }
        if let Some(text) = self.find_unfinished_work() {
            let now = self.shared.borrow().now;
            let asked = self.shards.iter().filter_map(|s| match s.pause {
                Some(Pause::Sleep { asked, .. }) => asked,
                _ => None,
            });
            if let Some(at) = asked.min().filter(|at| *at <= now + SHORT_PAUSE) {
                self.shared.borrow_mut().now = at;
                return true;
            }
            self.find(
                Fault::MissedWakeUp,
                format!("everybody sleeps while {text}"),
            );
            return false;
        }
        let mut is_released = false;
        for client in &mut self.clients {
            if client.plan.script.front() == Some(&Action::AwaitIdle) {
                client.plan.script.pop_front();
                is_released = true;
            }
        }
        if is_released {
            self.schedule.change();
            return true;
        }
        match self.phase {
            Phase::Active => {
                self.ping_all();
                self.phase = Phase::Quiet;
            }
            Phase::Quiet => {
                // The probes check where the subscriptions are at the end.
                self.shared.borrow_mut().moves.end();
                self.phase = Phase::Idle(0);
            }
            Phase::Idle(HEARTBEATS) => {
                self.probe();
                self.phase = Phase::Probed;
            }
            Phase::Probed => self.phase = Phase::Over(0),
            Phase::Over(HEARTBEATS) => return self.end(),
            Phase::Stopping => {}
            Phase::Idle(n) => {
                self.advance_clock(HEARTBEAT);
                self.phase = Phase::Idle(n + 1);
            }
            Phase::Over(n) => {
                self.advance_clock(HEARTBEAT);
                self.phase = Phase::Over(n + 1);
            }
        }
        true
    }

    /// Describes a shard that is asleep despite having work, or returns `None` if there is none.
    fn find_missed_wake_up(&self) -> Option<String> {
        let shared = self.shared.borrow();
        let is_asleep = |s: &&usize| matches!(self.shards[**s].pause, Some(Pause::Sleep { .. }));
        let all: Vec<usize> = (0..self.shards.len()).collect();
        let sleeper = all.iter().filter(is_asleep).find(|&&s| shared.has_work(s));
        sleeper.map(|s| format!("shard {s} sleeps, and nobody woke it for the work it has"))
    }

    /// Describes work that a client or shard is still waiting for, or returns `None` if there is
    /// none.
    fn find_unfinished_work(&self) -> Option<String> {
        let shared = self.shared.borrow();
        if shared.lanes.has_data() {
            return shared.lanes.leftover();
        }
        if let Some(shard) = shared.suspended.iter().position(|s| s.changes || s.records) {
            return Some(format!(
                "shard {shard} has unsent removals or delayed records"
            ));
        }
        for (at, client) in self.clients.iter().enumerate() {
            let Some((id, conn)) = client.connection else {
                continue;
            };
            if shared.sockets.all[id].has_unread() {
                return Some(format!("connection {conn} of client {at} is not read"));
            }
            if client.awaits_pong(&self.history) {
                return Some(format!("connection {conn} of client {at} waits for a PONG"));
            }
        }
        None
    }

    fn ping_all(&mut self) {
        for at in 0..self.clients.len() {
            if self.clients[at].connection.is_some() {
                self.act(at, &Action::Ping(u32::MAX));
            }
        }
    }

    /// Sends probe requests from every shard to check that it knows which subjects have
    /// subscribers.
    fn probe(&mut self) {
        let mut subjects: Vec<usize> = self.history.msgs.iter().map(|m| m.subject).collect();
        subjects.extend(self.history.subs.iter().map(|s| s.pattern));
        subjects.sort_unstable();
        subjects.dedup();
        let history = &self.history;
        let is_literal = |n: &usize| {
            !history.name(*n).contains(['*', '>']) && !history.name(*n).starts_with('_')
        };
        subjects.retain(is_literal);
        let at = self.rng.below(subjects.len());
        subjects.rotate_left(at);
        subjects.truncate(PROBES_MAX);
        let probes = self.clients.len() - self.shards.len()..self.clients.len();
        for client in probes {
            self.act(client, &Action::Connect);
            for &subject in &subjects {
                let subject = self.history.name(subject).to_owned();
                self.act(
                    client,
                    &Action::Request {
                        subject,
                        is_inbox_new: false,
                    },
                );
                if let Some(msg) = self.history.msgs.last_mut() {
                    msg.is_sent_while_idle = true;
                }
            }
            self.act(client, &Action::Ping(u32::MAX));
        }
        // Any client may respond to these requests. All clients send another PING when the
        // simulation is idle again.
        for client in &mut self.clients {
            if client.connection.is_some() {
                client
                    .plan
                    .script
                    .extend([Action::AwaitIdle, Action::Ping(u32::MAX)]);
            }
        }
    }

    /// Tells the server to stop.
    pub(super) fn stop(&mut self) {
        self.phase = Phase::Stopping;
        self.history.is_stopped = true;
        let mut shared = self.shared.borrow_mut();
        shared.trace(format_args!("the server stops"));
        for shard in 0..self.shards.len() {
            shared.control[shard].push_back(Control::Stop);
            shared.wake(shard);
        }
    }

    /// Advances the clock to the next shard timer during shutdown. Returns `false` once the server
    /// has stopped.
    fn continue_stop(&mut self) -> bool {
        let asked = self.shards.iter().filter_map(|s| match s.pause {
            // Without `black_box`, rustc 1.95 reads the time before it has checked the variant, at
            // an offset that it computes from `asked`. For other variants, that read can crash.
            // `bin/wrong-read.rs` shows this fault of the compiler.
            Some(Pause::Sleep { asked, heartbeat }) => {
                Some(std::hint::black_box(asked).unwrap_or(heartbeat))
            }
            _ => None,
        });
        let Some(at) = asked.min() else {
            self.count_stats();
            return false;
        };
        self.shared.borrow_mut().now = at;
        true
    }

    /// Stops every shard's event loop and checks that no work is left.
    fn end(&mut self) -> bool {
        let leftover = self.shared.borrow().lanes.leftover();
        if let Some(text) = leftover {
            self.find(Fault::Leftover, text);
        }
        for shard in 0..self.shards.len() {
            if self.shared.borrow().lanes.has_unpublished(shard) {
                self.find(
                    Fault::Leftover,
                    format!("shard {shard} parks with something unpublished"),
                );
            }
            self.shared.borrow_mut().control[shard].push_back(Control::Exit);
            self.shared.borrow_mut().wake(shard);
            while self.shards[shard].pause.is_some() {
                self.step_shard(shard);
            }
        }
        self.check_freed_memory();
        self.count_stats();
        false
    }

    /// Checks that the shards of an idle server hold no input, output or delayed records.
    fn check_freed_memory(&mut self) {
        // A simulated client stops reading when the server ends its connection.
        let is_flushing = |s: &Socket| s.ended.is_some() && !s.is_done();
        if self.shared.borrow().sockets.all.iter().any(is_flushing) {
            return;
        }
        for shard in 0..self.shards.len() {
            if let Some(held) = self.shards[shard]
                .engine
                .as_ref()
                .map(|engine| engine.held())
                && held.input + held.output + held.delayed > 0
            {
                self.find(Fault::ExcessMemory, format!("idle shard {shard}: {held:?}"));
            }
        }
    }

    /// Adds up the statistics of the shards (threads), whose loops have exited, and checks their
    /// state.
    fn count_stats(&mut self) {
        for shard in 0..self.shards.len() {
            let Some(engine) = &self.shards[shard].engine else {
                continue;
            };
            let checked = catch_unwind(AssertUnwindSafe(|| engine.check_invariants()));
            self.tally.count_shard(&engine.stats());
            if checked.is_err() {
                self.find(
                    Fault::Panic,
                    format!("shard {shard}: an invariant does not hold"),
                );
            }
        }
    }
}
