//! The order of a turn, which is one pass of the shard's loop.
//!
//! A turn has a budget that is counted in work, not in time. `schedule/policy.rs` divides it.

use super::connections::Wait;
use super::output::{flush_dirty, flush_urgent};
use super::parts::{Parts, apply_interest, send_batches};
use super::schedule::policy::{READ_BYTES, idle_eighths};
use super::schedule::{Class, Share};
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
        if self.is_moving()
            && let Some(halt) = self.halt.take()
        {
            return self.turn_while_moving(edge, halt, work_max);
        }
        if self.is_stopping() {
            return self.turn_while_stopping(edge);
        }
        apply_interest(&mut self.parts, edge);
        self.serve_connections(edge);
        self.run_jobs(edge);
        self.receive_batches(edge);
        self.finish_ends(edge);
        if let Some(routes) = &mut self.routes {
            routes.serve(&mut self.parts, edge);
        }
        self.parts.connections.output_mut().resume_postponed();
        self.write(edge);
        // What the timers and the memory limit cause is written in the same turn.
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
        send_batches(&mut self.parts, edge);
        self.next(edge)
    }

    /// Serves the connections that have input: first the idle ones, whose PONGs are written at
    /// once, then those that have waited for a lane, and then the busy ones.
    #[inline(always)]
    fn serve_connections(&mut self, edge: &mut impl Edge) {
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
        for lane in self.parts.peers.contended_lanes(&self.parts.cx) {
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

    /// Decides whether the shard may sleep (rule K5).
    #[inline(always)]
    fn next(&mut self, edge: &mut impl Edge) -> Next {
        let Parts {
            cx,
            connections,
            interest,
            peers,
        } = &mut self.parts;
        let has_work = self.memory.trim(cx.now, connections)
            || !cx.ready.is_empty()
            || !cx.jobs.is_empty()
            || !connections.output().is_empty()
            || !peers.is_idle()
            || connections.next_timer().min(self.imports.next_deadline()) <= cx.now
            || self.routes.as_ref().is_some_and(|routes| routes.has_work())
            || peers.request_room(cx, interest, edge, true);
        if has_work {
            return Next::Again;
        }
        let dial = self
            .routes
            .as_ref()
            .and_then(|routes| routes.next_deadline());
        let deadline = connections
            .next_timer()
            .min(self.memory.next_check())
            .min(self.imports.next_deadline())
            .min(dial.unwrap_or(Time::NEVER));
        Next::Park((deadline != Time::NEVER).then_some(deadline))
    }
}
