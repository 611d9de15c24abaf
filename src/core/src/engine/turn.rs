//! The order of a turn, which is one pass of the shard's loop.
//!
//! A turn has a budget that is counted in work, not in time. `schedule/policy.rs` divides it.
//! The shard's [`Mode`] leaves some steps out while connections move, and while it stops.

use super::connections::Wait;
use super::output::{flush_dirty, flush_urgent};
use super::parts::{Parts, apply_interest, send_batches};
use super::schedule::policy::{READ_BYTES, idle_eighths};
use super::schedule::{Class, Mode, Share};
use super::{Edge, Engine, Mutant, Next, Ready};
use crate::time::Time;

impl Engine {
    /// Runs one turn with the largest work budget.
    #[inline]
    pub fn turn(&mut self, edge: &mut impl Edge, ready: &[Ready], now: Time) -> Next {
        self.turn_within(edge, ready, now, usize::MAX)
    }

    /// Runs one turn whose work budget is at most `work_max`.
    ///
    /// # Cost
    /// Also linear in the number of events, which the caller limits.
    pub fn turn_within(
        &mut self,
        edge: &mut impl Edge,
        ready: &[Ready],
        now: Time,
        work_max: usize,
    ) -> Next {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        cx.quota
            .begin_turn(work_max.min(cx.config.limits.turn_work));
        for &ready in ready {
            connections.handle_readiness(cx, ready);
        }
        self.poll_config(edge, now);
        let is_interrupted = self.halt.is_some() || self.is_stopping();
        let mut mode = match is_interrupted {
            true => self.mode(),
            false => Mode::Serving,
        };
        match mode {
            Mode::Serving => self.serve_connections(edge),
            Mode::Stopping => self.discard_input(edge),
            Mode::Halted | Mode::CatchingUp => {}
        }
        self.deliver_pending(edge, mode);
        if let Some(routes) = self.routes.as_mut().filter(|_| mode == Mode::Serving) {
            routes.serve(&mut self.parts, edge);
            if let Some(leaves) = &mut self.leaves {
                leaves.serve(&mut self.parts, edge, routes);
            }
            if let Some(gateways) = &mut self.gateways {
                gateways.serve(&mut self.parts, edge, routes);
            }
        }
        let mut has_changed = false;
        if is_interrupted {
            has_changed = match self.halt {
                Some(_) => self.advance_halt(edge),
                None => self.advance_stop(edge),
            };
            self.finish_ends(edge);
            mode = self.mode();
        }
        self.parts.connections.output_mut().resume_postponed();
        self.write(edge);
        if mode == Mode::Serving {
            self.enforce_limits(edge);
        }
        send_batches(&mut self.parts, edge);
        match has_changed {
            true => Next::Again,
            false => self.next(edge, mode, is_interrupted),
        }
    }

    /// Returns the mode of a shard that takes part in a halt or a stop.
    #[cold]
    fn mode(&self) -> Mode {
        match (self.is_moving(), self.is_stopping()) {
            (false, true) => Mode::Stopping,
            (true, true) => Mode::Halted,
            _ if self.is_halted() && !self.parts.cx.is_mutant(Mutant::BusyHalt) => Mode::Halted,
            _ => Mode::Serving,
        }
    }

    /// Runs the timers and applies the memory limit, and writes what they have caused.
    #[inline(always)]
    fn enforce_limits(&mut self, edge: &mut impl Edge) {
        self.run_timers(edge);
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        self.memory.limit(cx, connections, interest, edge);
        flush_dirty(&mut self.parts, edge);
        self.finish_ends(edge);
    }

    /// Serves the connections that have input: first the idle ones, whose PONGs are written at
    /// once, then those that have waited for a lane, and then the busy ones.
    #[inline(always)]
    fn serve_connections(&mut self, edge: &mut impl Edge) {
        apply_interest(&mut self.parts, edge);
        let Parts {
            cx,
            connections,
            peers,
            ..
        } = &self.parts;
        let (backlogged, tickets) = (cx.ready.len(Class::Busy), peers.tickets());
        let has_busy = backlogged + tickets > 0;
        let would_wait =
            (has_busy || !peers.unread().is_empty()) && !connections.output().has_dirty();
        let eighths = idle_eighths(cx.ready.idle_len(), backlogged + tickets);
        let mut received =
            self.serve_class(edge, Class::Quiet, Share::Quiet(eighths), 0, usize::MAX);
        if self.parts.cx.ready.len(Class::New) > 0 {
            received =
                self.serve_class(edge, Class::New, Share::New(eighths), received, usize::MAX);
        }
        let cx = &mut self.parts.cx;
        if cx.ready.record_input(received, cx.now) && would_wait {
            // The few messages of quiet clients do not wait for the busy ones either.
            cx.ready.shorten_reads(cx.now);
            self.write(edge);
        } else {
            flush_urgent(&mut self.parts, edge);
        }
        if self.parts.peers.tickets() > 0 {
            received = self.serve_tickets(edge, received);
        }
        if backlogged > 0 {
            self.serve_class(edge, Class::Busy, Share::Busy, received, backlogged);
        }
    }

    /// Serves at most `count` connections of a class in rotation. `received` is the input of the
    /// turn so far in bytes, and the result is its new value.
    #[inline(always)]
    fn serve_class(
        &mut self,
        edge: &mut impl Edge,
        class: Class,
        share: Share,
        mut received: usize,
        count: usize,
    ) -> usize {
        self.parts.cx.quota.begin(share);
        for _ in 0..count.min(self.parts.cx.ready.len(class)) {
            let Parts {
                cx,
                connections,
                peers,
                ..
            } = &mut self.parts;
            let Some(key) = connections
                .pop_ready(cx, class)
                .map(|connection| connection.id().key())
            else {
                continue;
            };
            let is_limited = class != Class::Busy && (!cx.ready.is_empty() || peers.tickets() > 0);
            let outer = cx.quota.narrow(if is_limited {
                Share::OneConnection
            } else {
                Share::All
            });
            let bytes_max = cx.ready.read_bytes(cx.now);
            received += self.serve(edge, key, bytes_max);
            self.parts.cx.quota.widen(outer);
            self.finish_ends(edge);
            if received >= share.input_end(0) || self.parts.cx.quota.is_spent(edge) {
                break;
            }
        }
        received
    }

    /// Like [`serve_class`](Self::serve_class), for the connections whose lanes have room again.
    #[inline(never)]
    fn serve_tickets(&mut self, edge: &mut impl Edge, mut received: usize) -> usize {
        self.parts.cx.quota.begin(Share::Tickets);
        let input_end = Share::Tickets.input_end(received);
        for lane in self.parts.peers.contended_lanes() {
            while let Some(conn) = self
                .parts
                .peers
                .call_ticket(&self.parts.interest, edge, lane)
            {
                if let Some(connection) = self.parts.connections.find_open(conn) {
                    connection.end_wait(&mut self.parts.cx, Wait::Room);
                    received += self.serve(edge, conn.key(), READ_BYTES);
                }
                self.parts.peers.end_ticket();
                self.finish_ends(edge);
                if received >= input_end || self.parts.cx.quota.is_spent(edge) {
                    return received;
                }
            }
        }
        received
    }

    /// Sends the batches for other shards, and then writes the sockets (rule K2).
    #[inline(always)]
    fn write(&mut self, edge: &mut impl Edge) {
        if !self.parts.cx.is_mutant(Mutant::WriteFirst) {
            send_batches(&mut self.parts, edge);
        }
        flush_dirty(&mut self.parts, edge);
        self.finish_ends(edge);
    }

    /// Returns when the connections to other servers need a turn, or `None` if they do now.
    ///
    /// # Cost
    /// Linear in the number of remotes, and of connections that lack older interest.
    #[inline(never)]
    fn next_for_servers(&mut self) -> Option<Time> {
        let routes = self.routes.as_ref();
        let (leaves, gateways) = (self.leaves.as_ref(), self.gateways.as_ref());
        let has_work = routes.is_some_and(|it| it.has_work())
            || leaves.is_some_and(|it| it.has_work(&mut self.parts))
            || gateways.is_some_and(|it| it.has_work(&mut self.parts));
        let times = [
            routes.and_then(|it| it.next_deadline()),
            leaves.and_then(|it| it.next_deadline()),
            gateways.and_then(|it| it.next_deadline()),
        ];
        (!has_work).then(|| times.into_iter().flatten().fold(Time::NEVER, Time::min))
    }

    /// Decides whether the shard may sleep (rule K5). It `is_interrupted` by a halt or a stop.
    #[inline(always)]
    fn next(&mut self, edge: &mut impl Edge, mode: Mode, is_interrupted: bool) -> Next {
        let mut deadline = Time::NEVER;
        if is_interrupted {
            let next = match self.halt {
                Some(_) => self.next_of_halt(),
                None => self.next_of_stop(edge),
            };
            let Next::Park(until) = next else {
                return next;
            };
            deadline = until.unwrap_or(deadline);
        }
        let is_serving = mode == Mode::Serving;
        if is_serving && self.routes.is_some() {
            match self.next_for_servers() {
                Some(due) => deadline = deadline.min(due),
                None => return Next::Again,
            }
        }
        let Parts {
            cx,
            connections,
            interest,
            peers,
        } = &mut self.parts;
        if is_serving && self.memory.trim(cx.now, connections)
            || mode != Mode::Halted && !cx.ready.is_empty()
            || !cx.jobs.is_empty() && cx.jobs.has(|job| job.runs_in(mode))
            || !connections.output().is_empty()
            || !peers.is_idle()
        {
            return Next::Again;
        }
        if is_serving {
            let timer = connections.next_timer().min(self.imports.next_deadline());
            if timer <= cx.now {
                return Next::Again;
            }
            deadline = deadline.min(timer).min(self.memory.next_check());
        }
        match peers.request_room(cx, interest, edge, is_serving) {
            true => Next::Again,
            false => Next::Park((deadline != Time::NEVER).then_some(deadline)),
        }
    }
}
