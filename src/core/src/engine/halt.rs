//! Moves connections between shards, in a short *halt* of all of them.
//!
//! The shards go through the stages together, by the rounds of `peers/rounds.rs`:
//!
//! 1. **Roll call.** They work as usual until each has shown that it runs and agrees. A shard that
//!    hangs therefore halts nobody.
//! 2. **Drain.** They handle no input, and deliver the messages that are on their way.
//! 3. **Leave.** The connections leave their shards.
//! 4. **Arrive.** Their new shards take them in, and announce their subscriptions.
//!
//! # Ordering rules
//!
//! These continue the rules in `peers/mod.rs`.
//!
//! - **K6: No input from the drain to the end.** Otherwise a message would be matched while a
//!   subscription is on no shard, or on two.
//! - **K7: Nothing leaves before a round in which no shard has sent anything.** Otherwise a message
//!   or a status 503 would arrive after its receiver has left, or be overtaken by a later one.
//! - **K8: Nothing arrives before all shards have reported that their connections have left.**
//!   Otherwise a shard could go on without a connection that is still on its way to it.
//! - **K9: A report follows the shard's interest changes.** Otherwise a publisher would go on
//!   before it knows the new place of a subscription.

use std::mem;

use super::connections::MovedConnection;
use super::output::flush_dirty;
use super::parts::{Parts, send_batches};
use super::refs::ConnRef;
use super::report::owner_of;
use super::schedule::Job;
use super::{Edge, Engine, Level, Move, Mutant, Next};
use crate::time::Time;

/// Most memory of subscriptions that leave a shard in one halt, in bytes. This is about 4000, which
/// take a few milliseconds.
const SUBSCRIPTION_BYTES_MAX: usize = 1024 * 1024;
/// Most unsent interest changes with which a shard agrees to a halt, which would wait for them.
const PENDING_CHANGES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    RollCall,
    Drain,
    Leave,
    Arrive,
}

/// State of a shard that takes part in a halt.
#[derive(Debug)]
pub(super) struct Halt {
    stage: Stage,
    /// Moves of this shard's connections.
    moves: Vec<Move>,
    /// Start of the drain.
    since: Time,
}

impl Engine {
    /// Begins a halt in which connections move. Every shard of the server must get the same
    /// `moves`. A connection that cannot move at that moment stays.
    ///
    /// While [`is_moving`](Self::is_moving), the caller may only run turns, ask for the state and
    /// call [`stop`](Self::stop). In particular, new options must wait.
    ///
    /// # Cost
    /// Linear in the number of moves.
    pub fn begin_moves(&mut self, moves: &[Move], now: Time) {
        debug_assert!(!self.is_moving(), "two halts at once");
        let Parts { cx, peers, .. } = &self.parts;
        // The reports of a stopping shard object.
        if self.is_stopping() {
            return;
        }
        let is_possible = |it: &&Move| {
            it.member.shard == cx.shard
                && peers.others().contains(it.to)
                && peers.route_shard(cx) != Some(it.to)
        };
        self.halt = Some(Box::new(Halt {
            stage: Stage::RollCall,
            moves: moves.iter().filter(is_possible).copied().collect(),
            since: now,
        }));
    }

    /// Returns whether the moves of the last [`begin_moves`](Self::begin_moves) are under way.
    #[inline]
    pub fn is_moving(&self) -> bool {
        self.halt.is_some()
    }

    /// Runs one turn of a halt, and puts `halt` back into the engine unless it is over.
    #[cold]
    #[inline(never)]
    pub(super) fn turn_while_moving(
        &mut self,
        edge: &mut impl Edge,
        mut halt: Box<Halt>,
        work_max: usize,
    ) -> Next {
        let deadline = self.stopping.as_ref().map(|stop| stop.deadline());
        let is_served = deadline.is_none()
            && (halt.stage == Stage::RollCall || self.parts.cx.is_mutant(Mutant::BusyHalt));
        let mut next = Next::Park(deadline);
        if is_served {
            // This is an ordinary turn, because `halt` is not in the engine at the moment.
            next = self.turn_within(edge, &[], self.parts.cx.now, work_max);
        } else {
            // The jobs must see the halt, so that they read no input.
            self.halt = Some(halt);
            self.run_jobs_of_halt(edge);
            halt = self.halt.take().expect("no job ends a halt");
            self.receive_batches(edge);
            self.finish_ends(edge);
        }
        let is_late = deadline.is_some_and(|deadline| self.parts.cx.now >= deadline);
        let is_over = self.advance(edge, &mut halt) || is_late;
        let is_halted = halt.stage != Stage::RollCall;
        send_batches(&mut self.parts, edge);
        self.parts.connections.output_mut().resume_postponed();
        flush_dirty(&mut self.parts, edge);
        self.finish_ends(edge);
        send_batches(&mut self.parts, edge);
        if is_over {
            let Parts { cx, peers, .. } = &mut self.parts;
            peers.leave_rounds();
            if is_halted {
                cx.stats.halts += 1;
                cx.stats.halted += cx.now.since(halt.since);
            }
            return Next::Again;
        }
        let has_work = self.has_work_in_halt(edge, halt.stage, is_served);
        self.halt = Some(halt);
        if has_work { Next::Again } else { next }
    }

    /// Ends the present round if it is complete, and makes the next report. Returns whether the
    /// halt is over.
    fn advance(&mut self, edge: &mut impl Edge, halt: &mut Halt) -> bool {
        let cx = &self.parts.cx;
        let (now, is_hasty) = (cx.now, cx.is_mutant(Mutant::HastyMove));
        let is_single = cx.is_mutant(Mutant::SingleRound);
        let is_early = cx.is_mutant(Mutant::EarlyArrival);
        if let Some(all) = self.parts.peers.end_round() {
            match halt.stage {
                Stage::RollCall if all.objects => return true,
                Stage::RollCall if !is_hasty => (halt.stage, halt.since) = (Stage::Drain, now),
                Stage::Drain if all.is_active && !is_single => {}
                Stage::RollCall | Stage::Drain => {
                    self.send_away(edge, &mem::take(&mut halt.moves));
                    halt.stage = Stage::Leave;
                    if is_early {
                        self.take_in(edge);
                    }
                }
                Stage::Leave => {
                    if !is_early {
                        self.take_in(edge);
                    }
                    halt.stage = Stage::Arrive;
                }
                Stage::Arrive => return true,
            }
        }
        send_batches(&mut self.parts, edge);
        if self.may_report(halt.stage) {
            let objects = halt.stage == Stage::RollCall && self.objects_to_halt();
            self.parts.peers.report_round(&self.parts.cx, objects);
        }
        false
    }

    /// Returns whether the report of the present round is due (rules K7 and K9).
    fn may_report(&mut self, stage: Stage) -> bool {
        let Parts {
            cx,
            interest,
            peers,
            ..
        } = &mut self.parts;
        let is_announced = interest.pending_changes() + interest.outgoing_len() == 0
            && interest.client_changes().is_none_or(|it| it.is_empty());
        let is_done = !self.deliveries.has_held()
            && !peers.has_delayed()
            && (is_announced || cx.is_mutant(Mutant::UnannouncedMove));
        !peers.has_reported() && (stage == Stage::RollCall || is_done)
    }

    fn objects_to_halt(&self) -> bool {
        let config = &self.parts.cx.config;
        // Lame duck mode closes the clients by their shards.
        let is_wanted = config.moves_connections && !config.info.ldm || self.is_cluster_shard();
        !is_wanted
            || self.is_stopping()
            || self.is_reconfiguring()
            || self.parts.interest.pending_changes() > PENDING_CHANGES_MAX
    }

    /// Decides whether the shard may sleep (rule K5). If it `is_served`, its ordinary turn has
    /// answered for everything but the halt.
    fn has_work_in_halt(&mut self, edge: &mut impl Edge, stage: Stage, is_served: bool) -> bool {
        let may_report = self.may_report(stage);
        let Parts {
            cx,
            connections,
            interest,
            peers,
        } = &mut self.parts;
        may_report
            || peers.is_round_complete()
            || cx.jobs.has(Job::runs_in_halt)
            || !connections.output().is_empty()
            || !peers.is_idle()
            || peers.request_room(cx, interest, edge, is_served)
    }

    /// Hands the connections that can move to the edge.
    ///
    /// # Cost
    /// Limited by the number of moves, and by [`SUBSCRIPTION_BYTES_MAX`].
    fn send_away(&mut self, edge: &mut impl Edge, moves: &[Move]) {
        let mut bytes_left = SUBSCRIPTION_BYTES_MAX;
        for &Move { member, to } in moves {
            let conn = ConnRef::of_member(member);
            let Some(bytes) = self.cost_of_move(conn).filter(|&it| it <= bytes_left) else {
                continue;
            };
            let Parts {
                cx,
                connections,
                interest,
                ..
            } = &mut self.parts;
            edge.send_connection(conn.key(), to, || {
                let connection = &connections[conn.key()];
                let text = format_args!("Client connection moves to shard {to}");
                cx.log.add(Level::Debug, &connection.peer, text);
                let owner = owner_of(connection, None);
                self.ledger.close(connection, owner, false, cx.now);
                bytes_left -= bytes;
                connections.detach(cx, interest, conn.key())
            });
        }
        if bytes_left < SUBSCRIPTION_BYTES_MAX {
            self.parts.connections.forget_detached(&mut self.parts.cx);
        }
    }

    /// Returns the memory of the subscriptions of a connection, or `None` if it must stay.
    fn cost_of_move(&self, conn: ConnRef) -> Option<usize> {
        let Parts {
            cx,
            connections,
            interest,
            peers,
        } = &self.parts;
        let connection = connections.find(conn)?;
        let has_routes = peers.route_shard(cx).is_some();
        // The reply to an open imported request would pass this shard, and later replies would
        // overtake it.
        let is_free = connections.may_move(interest, connection, has_routes)
            && !self.imports.may_owe_reply(connection);
        is_free.then(|| connection.subs.memory_bytes().max(1))
    }

    /// Takes in the connections that other shards have sent.
    ///
    /// # Cost
    /// The same as that of sending them away.
    fn take_in(&mut self, edge: &mut impl Edge) {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        while let Some((key, moved)) = edge.take_connection() {
            match key {
                Some(key) => {
                    connections.attach(cx, interest, key, moved);
                    self.ledger.take_over(&connections[key]);
                }
                None => MovedConnection::abandon(moved, interest),
            }
        }
    }
}
