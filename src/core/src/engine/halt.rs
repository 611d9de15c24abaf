//! Moves connections between shards, in a short *halt* of all of them.
//!
//! The shards go through the stages together, by the rounds of `peers/rounds.rs`:
//!
//! 1. **Roll call.** They work as usual until each has shown that it runs and agrees. A shard that
//!    hangs therefore halts nobody.
//! 2. **Drain.** They handle no input, and deliver the messages that are on their way.
//! 3. **Vote.** Each confirms that it has not given up.
//! 4. **Leave.** The connections leave their shards.
//! 5. **Arrive.** Their new shards take them in, and announce their subscriptions.
//!
//! # Giving up
//!
//! A move is only an optimization, so a shard gives up after [`DRAIN_MAX`]. It handles input again
//! at once and objects in its next report, which ends the halt on all shards. Only its vote binds a
//! shard. The lanes are empty by then, so no vote waits behind a long delivery. A message that
//! arrives after the vote proves that another shard has given up, and frees this one, too.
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
use std::time::Duration;

use super::connections::MovedConnection;
use super::parts::{Parts, send_batches};
use super::refs::ConnRef;
use super::report::owner_of;
use super::schedule::Mode;
use super::{Edge, Engine, Level, Move, Mutant, Next};
use crate::time::Time;

/// Time after which a shard that still waits for the end of the drain gives up.
const DRAIN_MAX: Duration = Duration::from_millis(2);
/// Most memory of subscriptions that leave a shard in one halt, in bytes. This is about 4000, which
/// take a few milliseconds.
const SUBSCRIPTION_BYTES_MAX: usize = 1024 * 1024;
/// Most unsent interest changes with which a shard agrees to a halt, which would wait for them.
const PENDING_CHANGES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    RollCall,
    Drain,
    /// Holds the number of messages that other shards had sent to this one when the lanes were
    /// empty.
    Vote(u64),
    Leave,
    Arrive,
}

/// State of a shard that takes part in a halt.
#[derive(Debug)]
pub(super) struct Halt {
    stage: Stage,
    /// Moves of this shard's connections.
    moves: Vec<Move>,
    /// Time since which the shard handles no input. `None` in the roll call, and after it has given
    /// up.
    since: Option<Time>,
    /// Whether `since` is the start of a turn that has still handled input. The next turn corrects
    /// it.
    is_since_early: bool,
}

impl Engine {
    /// Begins a halt in which connections move. Every shard of the server must get the same
    /// `moves`. A connection that cannot move at that moment stays.
    ///
    /// While [`is_moving`](Self::is_moving), new options and further moves must wait. While
    /// [`is_halted`](Self::is_halted), the caller may only run turns, ask for the state and call
    /// [`stop`](Self::stop).
    ///
    /// # Cost
    /// Linear in the number of moves.
    pub fn begin_moves(&mut self, moves: &[Move]) {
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
            since: None,
            is_since_early: false,
        }));
    }

    /// Returns whether the moves of the last [`begin_moves`](Self::begin_moves) are under way.
    #[inline]
    pub fn is_moving(&self) -> bool {
        self.halt.is_some()
    }

    /// Returns whether the shard handles no input at the moment, because of a halt.
    #[inline]
    pub fn is_halted(&self) -> bool {
        self.halt.as_ref().is_some_and(|halt| halt.since.is_some())
    }

    /// Ends the present round if it is complete, and makes the next report. Returns whether the
    /// shard has gone back to handling input, or the halt is over.
    #[cold]
    pub(super) fn advance_halt(&mut self, edge: &mut impl Edge) -> bool {
        let Some(mut halt) = self.halt.take() else {
            return false;
        };
        let now = self.parts.cx.now;
        let is_late = (self.stopping.as_ref()).is_some_and(|stop| now >= stop.deadline());
        if mem::take(&mut halt.is_since_early) {
            halt.since = halt.since.and(Some(now));
        }
        // The last shard to answer the roll call stops at once. The others would wait for its next
        // turn.
        if halt.stage == Stage::RollCall {
            self.report_if_due(&halt);
            send_batches(&mut self.parts, edge);
        }
        let is_over = self.end_round(edge, &mut halt) || is_late;
        send_batches(&mut self.parts, edge);
        let resumes = is_over || self.gives_up(&halt);
        if let Some(since) = halt.since.take_if(|_| resumes) {
            self.parts.cx.stats.halts += 1;
            self.parts.cx.stats.halted += now.since(since);
        }
        if is_over {
            self.parts.peers.leave_rounds();
            return true;
        }
        self.report_if_due(&halt);
        self.halt = Some(halt);
        resumes
    }

    fn report_if_due(&mut self, halt: &Halt) {
        if self.may_report(halt) {
            let objects = match halt.stage {
                Stage::RollCall => self.objects_to_halt(),
                _ => halt.since.is_none(),
            };
            self.parts.peers.report_round(&self.parts.cx, objects);
        }
    }

    /// Begins the next stage if the present round allows it. Returns whether the halt is over.
    fn end_round(&mut self, edge: &mut impl Edge, halt: &mut Halt) -> bool {
        let Some(all) = self.parts.peers.end_round() else {
            return false;
        };
        let cx = &self.parts.cx;
        let is_early = cx.is_mutant(Mutant::EarlyArrival);
        halt.stage = match halt.stage {
            Stage::RollCall | Stage::Drain | Stage::Vote(_) if all.objects => return true,
            Stage::RollCall if !cx.is_mutant(Mutant::HastyMove) => {
                (halt.since, halt.is_since_early) = (Some(cx.now), true);
                Stage::Drain
            }
            Stage::Drain if all.is_active => Stage::Drain,
            Stage::Drain => Stage::Vote(cx.stats.crossed_in),
            Stage::RollCall | Stage::Vote(_) => {
                halt.since.get_or_insert(cx.now);
                self.send_away(edge, &mem::take(&mut halt.moves));
                if is_early {
                    self.take_in(edge);
                }
                Stage::Leave
            }
            Stage::Leave => {
                if !is_early {
                    self.take_in(edge);
                }
                Stage::Arrive
            }
            Stage::Arrive => return true,
        };
        false
    }

    /// Returns whether a halted shard handles input again before the halt is over.
    fn gives_up(&mut self, halt: &Halt) -> bool {
        let Parts { cx, peers, .. } = &self.parts;
        if halt.since.is_none() || cx.is_mutant(Mutant::EndlessHalt) {
            return false;
        }
        let is_lost = match halt.stage {
            Stage::RollCall | Stage::Leave | Stage::Arrive => false,
            Stage::Drain => peers.has_objection(),
            Stage::Vote(received) => {
                peers.has_objection()
                    || cx.stats.crossed_in != received
                    || cx.jobs.has(|job| job.runs_in(Mode::CatchingUp))
            }
        };
        let now = cx.now;
        is_lost || self.drain_deadline(halt).is_some_and(|at| at <= now)
    }

    /// Returns when a halted shard gives up. Returns `None` if it has voted, or can do so now.
    fn drain_deadline(&mut self, halt: &Halt) -> Option<Time> {
        let is_free = match halt.stage {
            Stage::Drain => !self.parts.cx.is_mutant(Mutant::EndlessHalt),
            Stage::Vote(_) => !self.parts.peers.has_reported() && !self.may_report(halt),
            Stage::RollCall | Stage::Leave | Stage::Arrive => false,
        };
        (halt.since.filter(|_| is_free)).map(|since| since + DRAIN_MAX)
    }

    /// Returns whether the report of the present round is due (rules K7 and K9).
    fn may_report(&mut self, halt: &Halt) -> bool {
        let is_announced = self.has_announced();
        let Parts { cx, peers, .. } = &self.parts;
        let is_done = !self.deliveries.has_held()
            && !peers.has_delayed()
            && (is_announced || cx.is_mutant(Mutant::UnannouncedMove));
        !peers.has_reported() && (halt.since.is_none() || is_done)
    }

    /// Returns what the halt needs after a turn.
    #[cold]
    pub(super) fn next_of_halt(&mut self) -> Next {
        let Some(halt) = self.halt.take() else {
            return Next::Again;
        };
        let has_work =
            halt.is_since_early || self.may_report(&halt) || self.parts.peers.is_round_complete();
        let stop = self.stopping.as_ref().map(|stop| stop.deadline());
        let deadline = self.drain_deadline(&halt).into_iter().chain(stop).min();
        self.halt = Some(halt);
        match has_work {
            true => Next::Again,
            false => Next::Park(deadline),
        }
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
