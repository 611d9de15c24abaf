//! Work of a turn that no input starts: pending deliveries, jobs, timers, and the rest of a
//! connection's end.

use super::connections::{Due, Ended, Protocol, Wait};
use super::input::publish_will;
use super::output::{check_holds, check_write_deadline, flush, flush_log, resume_publishers};
use super::parts::Parts;
use super::refs::Source;
use super::report::owner_of;
use super::schedule::policy::READ_BYTES;
use super::schedule::prices::STEP_WORK;
use super::schedule::{Class, Job, Mode, Share, Step};
use super::{Edge, Engine, Level, TurnPart};
use crate::interest::ConnKey;

impl Engine {
    /// Delivers the messages that are on their way: it runs the jobs of `mode`, and then takes the
    /// batches of other shards.
    #[inline(always)]
    pub(super) fn deliver_pending(&mut self, edge: &mut impl Edge, mode: Mode) {
        if !self.parts.cx.jobs.is_empty() {
            self.run_jobs(edge, mode);
        }
        self.receive_batches(edge, mode);
        self.finish_ends(edge);
    }

    /// Serves the jobs in rotation until their share ends.
    #[inline(never)]
    fn run_jobs(&mut self, edge: &mut impl Edge, mode: Mode) {
        let share = mode.share(Share::Jobs(self.deliveries.has_held()));
        self.parts.cx.quota.begin(share);
        while let Some(job) = self.parts.cx.jobs.take(|job| job.runs_in(mode)) {
            let outer = self.parts.cx.quota.narrow(mode.share(Share::OneJob));
            self.run_job(edge, job, mode);
            self.parts.cx.quota.widen(outer);
            if self.parts.cx.quota.is_spent(edge) {
                break;
            }
        }
        self.parts.cx.jobs.end_turn();
    }

    /// Makes one step of a job, and queues its rest.
    fn run_job(&mut self, edge: &mut impl Edge, job: Job, mode: Mode) {
        let (start, source) = (self.parts.cx.quota.spent(), job.source());
        let is_search = matches!(job, Job::Search(..));
        let Engine {
            parts, deliveries, ..
        } = self;
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = parts;
        let step = match job {
            Job::Deliver(source, number) => {
                deliveries.continue_delivery(parts, edge, source, number)
            }
            Job::Search(source, search) => deliveries.continue_search(parts, source, search),
            Job::Admit => deliveries.admit_publishers(parts),
            Job::Remove(conn) => connections.remove_subscriptions(cx, interest, edge, conn),
            Job::Review(conn, left) => connections.continue_review(cx, interest, conn, left),
            Job::Update => connections.continue_reload(cx, interest, edge),
            Job::Repay(conn, 0) => {
                connections.wake(cx, conn, Wait::Debt, Class::Busy);
                Step::Done
            }
            Job::Repay(conn, turns) => Step::NextTurn(Job::Repay(conn, turns - 1)),
        };
        let is_found = is_search && matches!(step, Step::Done);
        parts.cx.jobs.put_back(step);
        parts.cx.quota.charge(STEP_WORK);
        if let Some(Source::Lane(from)) = source {
            parts.peers.add_work(from, parts.cx.quota.spent() - start);
        }
        match source.filter(|_| is_found) {
            Some(Source::Lane(from)) => {
                self.receive_from(edge, from, 1);
            }
            Some(Source::Conn(conn)) => match self.parts.connections.find_open(conn) {
                Some(_) if mode == Mode::Serving => _ = self.serve(edge, conn.key(), READ_BYTES),
                Some(it) => it.mark_ready(&mut self.parts.cx, Class::Busy),
                None => {}
            },
            None => {}
        }
        self.finish_ends(edge);
        let part = source.map_or(TurnPart::Maintenance, |_| TurnPart::LongOperations);
        self.parts.cx.quota.attribute(part, start);
    }

    /// Handles the timers that have expired, until their share ends.
    #[inline]
    pub(super) fn run_timers(&mut self, edge: &mut impl Edge) {
        self.parts.connections.drop_outdated_timers();
        if self.parts.connections.next_timer() <= self.parts.cx.now {
            self.run_each_timer(edge);
        }
        if self.imports.next_deadline() <= self.parts.cx.now {
            self.parts.cx.quota.begin(Share::Timers);
            self.imports.expire(&mut self.parts, edge);
        }
    }

    #[inline(never)]
    fn run_each_timer(&mut self, edge: &mut impl Edge) {
        let start = self.parts.cx.quota.spent();
        self.parts.cx.quota.begin(Share::Timers);
        while self.parts.connections.next_timer() <= self.parts.cx.now {
            let parts = &mut self.parts;
            parts.cx.quota.charge(STEP_WORK);
            match parts.connections.pop_timer(&mut parts.cx) {
                Some(Due::Lingering(key)) => {
                    parts.connections.check_lingering(&mut parts.cx, edge, key)
                }
                Some(Due::Deadline(key)) => self.check_deadline(edge, key),
                // A device gets no PINGs. Its keep-alive shows whether it lives.
                Some(Due::Ping(key)) if parts.connections[key].is_device() => {}
                Some(Due::Ping(key)) => {
                    // For a client, traffic in either direction delays a PING, as in gnatsd 1.2.0.
                    // A server gets none before its handshake has ended, and then nothing delays
                    // it, because it also tells the other server that this one lives.
                    let activity = match parts.connections[key].peer.protocol() {
                        Protocol::Client | Protocol::Mqtt => {
                            Some(parts.connections[key].last_activity)
                        }
                        _ if parts.connections.wires().get(key).is_some() => None,
                        Protocol::Route | Protocol::Leaf | Protocol::Gateway => Some(parts.cx.now),
                    };
                    parts
                        .connections
                        .handle_ping_timer(&mut parts.cx, key, activity);
                }
                None => {}
            }
            self.finish_ends(edge);
            if self.parts.cx.quota.is_spent(edge) {
                break;
            }
        }
        self.parts.cx.quota.attribute(TurnPart::Maintenance, start);
    }

    /// Handles the timer of an open connection.
    fn check_deadline(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let parts = &mut self.parts;
        let protocol = parts.connections[key].peer.protocol();
        match (
            protocol,
            &mut self.routes,
            &mut self.leaves,
            &mut self.gateways,
        ) {
            (Protocol::Route, Some(routes), ..) => routes.check_deadline(parts, edge, key),
            (Protocol::Leaf, _, Some(leaves), _) => leaves.check_deadline(parts, key),
            (Protocol::Gateway, .., Some(gateways)) => gateways.check_deadline(parts, key),
            (Protocol::Mqtt, ..) => parts.connections.check_device(&mut parts.cx, key),
            _ => {}
        }
        check_holds(parts, edge, key);
        check_write_deadline(parts, edge, key);
    }

    /// Finishes the ends of connections that the last step has caused. Besides the removal of the
    /// last subscription, only this releases a connection.
    #[inline(always)]
    pub(super) fn finish_ends(&mut self, edge: &mut impl Edge) {
        if self.parts.connections.has_ended() {
            self.finish_each_end(edge);
        }
    }

    /// # Cost
    /// Each end was charged when it began.
    #[inline(never)]
    fn finish_each_end(&mut self, edge: &mut impl Edge) {
        let Engine {
            parts,
            imports,
            routes,
            leaves,
            gateways,
            closed,
            ledger,
            events,
            stopping,
            ..
        } = self;
        let is_last_stage = stopping.as_ref().is_some_and(|stop| stop.is_sending());
        while let Some(Ended { key, cause }) = parts.connections.pop_ended() {
            let Some(cause @ (reason, _)) = cause else {
                flush_log(&mut parts.cx, edge);
                parts.connections.close_socket(edge, key);
                continue;
            };
            if is_last_stage {
                // Nobody will ask about the connection, and the log has had its last line.
                parts.connections.forget_new_logins();
                edge.ended(key, reason);
                flush(parts, edge, key);
                continue;
            }
            if parts.connections[key].is_internal() {
                drop(imports.resume(parts, key));
                resume_publishers(parts, key);
                let (cx, interest) = (&mut parts.cx, &mut parts.interest);
                parts.connections.start_removal(cx, interest, key);
                edge.ended(key, reason);
                flush(parts, edge, key);
                continue;
            }
            if parts.connections[key].is_device() {
                publish_will(parts, edge, key, reason);
            }
            events.record_end(parts, key, reason);
            closed.record(
                &mut parts.cx,
                &parts.connections[key],
                &parts.interest,
                cause,
            );
            let connection = &parts.connections[key];
            let owner = owner_of(connection, routes.as_deref());
            ledger.close(connection, owner, reason.is_slow_consumer(), parts.cx.now);
            resume_publishers(parts, key);
            drop(imports.resume(parts, key));
            parts
                .connections
                .start_removal(&mut parts.cx, &mut parts.interest, key);
            edge.ended(key, reason);
            let peer = parts.connections[key].peer;
            match (peer.protocol(), &mut *routes, &mut *leaves, &mut *gateways) {
                (Protocol::Route, Some(routes), ..) => routes.forget(parts, key, reason),
                (Protocol::Leaf, _, Some(leaves), _) => leaves.forget(parts, key, reason),
                (Protocol::Gateway, .., Some(gateways)) => gateways.forget(parts, key, reason),
                _ => {
                    let text = format_args!("Client connection closed");
                    parts.cx.log.add(Level::Debug, &peer, text);
                    parts.cx.log.set_forwarded_for(peer.cid, None);
                }
            }
            flush_log(&mut parts.cx, edge);
            flush(parts, edge, key);
        }
    }
}
