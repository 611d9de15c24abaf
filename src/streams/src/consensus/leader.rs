//! What a replica does only while it leads: rounds, changes of the membership, and its stepdown.

use std::cmp::Reverse;

use super::node::Node;
use super::peers::Peers;
pub(super) use super::seating::Facts;
use super::seating::{Seating, all_vote};
use crate::api::SECOND;
use crate::interface::{Mutant, Nanos, Rule, Seat};
use crate::runtime::Runtime;
use crate::services::Ailment;

/// Longest times for the two steps of a stepdown: the last rounds, and the election.
#[derive(Clone, Copy)]
struct StepTimes {
    leaving: Nanos,
    transfer: Nanos,
}

impl StepTimes {
    /// The input that waits for a step is lost at its end, so a leader hurries only if its clients
    /// would give up anyway. A round that waits for a slow disk takes several syncs.
    fn of(own_log: OwnLog, facts: &Facts) -> Self {
        let seconds = match facts.health.own().ailment() {
            Some(Ailment::Failing | Ailment::Hanging) => [1, 1],
            Some(Ailment::Slow) if own_log == OwnLog::Awaited => [15, 2],
            _ => [5, 2],
        };
        Self {
            leaving: seconds[0] * SECOND,
            transfer: seconds[1] * SECOND,
        }
    }
}

/// Time after a failed stepdown in which an unfit leader serves before it tries again.
const STEPDOWN_PAUSE: Nanos = 5 * SECOND;

/// Longest time for which a new leader waits for the clocks of others, or for a fitter voter. It
/// spans a heartbeat.
const DOUBT_TIME: Nanos = SECOND * 3 / 4;

/// Duration of a round from which the leader checks whether it can succeed at all.
const STALLED_AFTER: Nanos = SECOND;

/// Time after a confirmed round in which no other leader can serve. An election takes longer,
/// unless connections have ended.
const UNRIVALLED_FOR: Nanos = 3 * SECOND / 2;

/// The question to a majority that the output of a stream waits for.
#[derive(Default)]
enum Round {
    #[default]
    Over,
    /// Effects that wait for a change of the membership.
    Queued(Vec<u8>),
    /// The entry with this index must be committed.
    Entry(u64),
    /// The read with this number must be confirmed.
    Read(u64),
}

/// Whether the last rounds of a stepdown wait for the log of the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnLog {
    /// A round ends only when the leader has synced its entry, too.
    Awaited,
    /// A round ends when a majority has synced its entry, even without the leader. A leader chooses
    /// this if its disk is ill and its followers alone are a majority.
    Skipped,
}

/// How far a leader is in its term.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The leader waits for its first commit, and at most until this time for a fitter voter.
    New(Nanos),
    Serving,
    /// The stream commits its remaining changes.
    Leaving {
        successor: u64,
        since: Nanos,
        own_log: OwnLog,
    },
    /// The successor should campaign before this time.
    Transferring(Nanos),
}

/// The state of a leader in one term.
pub(super) struct Leader {
    term: u64,
    since: Nanos,
    phase: Phase,
    /// Id of the present [reign](crate::format::Revision::reign), or 0.
    reign: u64,
    round: Round,
    round_started_at: Nanos,
    /// Start of the round before that, which a majority has confirmed.
    previous_round_at: Nanos,
    /// Earliest time at which an unfit leader steps down.
    stays_until: Nanos,
    seating: Seating,
}

/// Returns whether the group has a working majority only after the catch-up of a voter.
fn needs_catch_up(node: &Node, peers: &Peers) -> bool {
    let is_behind = |seat: &Seat| node.matched(seat.replica) < node.entries().start().index;
    node.members()
        .voters()
        .any(|it| peers.has_room(it) && is_behind(it))
        && !node
            .members()
            .has_majority(|it| peers.is_working(it) && !is_behind(it))
}

impl Leader {
    pub(super) fn new(term: u64, now: Nanos) -> Self {
        Self {
            term,
            since: now,
            phase: Phase::New(now + DOUBT_TIME),
            reign: 0,
            round: Round::Over,
            round_started_at: 0,
            previous_round_at: 0,
            stays_until: 0,
            seating: Seating::default(),
        }
    }

    /// Returns the time of the election.
    pub(super) fn since(&self) -> Nanos {
        self.since
    }

    /// Returns the time of the election, or of the last round.
    pub(super) fn active_at(&self) -> Nanos {
        self.since.max(self.round_started_at)
    }

    pub(super) fn is_stepping_down(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. } | Phase::Transferring(_))
    }

    /// Returns the last index that the stream may apply.
    pub(super) fn committed(&self, node: &Node) -> u64 {
        match self.phase {
            Phase::Leaving {
                own_log: OwnLog::Skipped,
                ..
            } => node.raft().raft_log.committed,
            _ => node.settled(),
        }
    }

    /// See [`Seating::is_current`].
    pub(super) fn is_current(&self, seat: &Seat, node: &Node) -> bool {
        self.seating.is_current(seat, node)
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    pub(super) fn reign(&self) -> u64 {
        self.reign
    }

    pub(super) fn seating(&mut self) -> &mut Seating {
        &mut self.seating
    }

    /// Returns whether a reign may start or go on.
    pub(super) fn may_serve(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Starts a reign with this id. The id 0 ends it.
    pub(super) fn set_reign(&mut self, reign: u64) {
        self.reign = reign;
        self.round = Round::Over;
    }

    pub(super) fn is_round_over(&self) -> bool {
        matches!(self.round, Round::Over)
    }

    fn is_stalled(&self, now: Nanos) -> bool {
        !self.is_round_over() && now - self.round_started_at > STALLED_AFTER
    }

    /// Returns whether the last confirmed round is so old that the followers may have voted again.
    pub(super) fn may_have_successor(&self, now: Nanos) -> bool {
        let confirmed_at = if self.is_round_over() {
            self.round_started_at
        } else {
            self.previous_round_at
        };
        now - confirmed_at > UNRIVALLED_FOR
    }

    /// Notes that followers may have lost their connections to this leader, and vote again early.
    pub(super) fn note_lost_member(&mut self) {
        self.previous_round_at = 0;
        if self.is_round_over() {
            self.round_started_at = 0;
        }
    }

    /// Starts a round, which is a read if it has no effects.
    pub(super) fn begin_round(
        &mut self,
        effects: Option<Vec<u8>>,
        node: &mut Node,
        runtime: &Runtime,
    ) {
        // The output of this round could otherwise leave with the confirmation of the last one.
        assert!(self.is_round_over(), "one round is in flight");
        self.previous_round_at = std::mem::replace(&mut self.round_started_at, runtime.now());
        self.round = effects.map_or_else(|| Round::Read(node.read()), Round::Queued);
    }

    /// Starts a stepdown if the `successor`, or else any voter, can take over. Returns whether it
    /// does.
    pub(super) fn step_down(
        &mut self,
        successor: Option<&str>,
        node: &Node,
        facts: &Facts,
    ) -> bool {
        let Facts {
            peers,
            wanted,
            health,
            ..
        } = facts;
        let members = node.members();
        let is_able = |it: &&Seat| {
            it.replica != node.id()
                && wanted.contains(&it.member)
                && peers.is_fit(it, members)
                && self.seating.is_current(it, node)
                && successor.map_or(health.is_relieved_by(&it.member), |name| {
                    name == &*it.member
                })
        };
        let best = members.voters().filter(is_able).max_by_key(|it| {
            let handicap = health.of(&it.member).handicap();
            (Reverse(handicap), node.matched(it.replica))
        });
        let Some(best) = best.filter(|_| matches!(self.phase, Phase::New(_) | Phase::Serving))
        else {
            return false;
        };
        self.phase = Phase::Leaving {
            successor: best.replica,
            since: facts.runtime.now(),
            own_log: OwnLog::Awaited,
        };
        true
    }

    /// Does what follows from the state of the node.
    pub(super) fn advance(&mut self, node: &mut Node, facts: &Facts) {
        let Facts { peers, runtime, .. } = facts;
        self.advance_phase(node, facts);
        self.end_round(node, runtime);
        if self.is_stalled(runtime.now()) && needs_catch_up(node, peers) {
            // The stream cannot supply a committed state while its contents have the changes of the
            // round.
            runtime.reach(Rule::RoundNeedsCatchUp);
            self.set_reign(0);
        }
        if self.may_serve()
            && self.is_quiet(node)
            && let Some((rule, members)) = self.seating.next(node, facts)
        {
            runtime.reach(rule);
            node.propose_members(&members);
        }
        if (self.is_quiet(node) || runtime.has_mutant(Mutant::EntryBesideChange))
            && let Round::Queued(effects) = &mut self.round
        {
            match node.propose(std::mem::take(effects)) {
                Some(index) => self.round = Round::Entry(index),
                None => self.set_reign(0),
            }
        }
    }

    /// Returns whether a new entry would be committed by the voters that it is proposed to.
    fn is_quiet(&self, node: &Node) -> bool {
        self.committed(node) == node.last()
    }

    fn end_round(&mut self, node: &Node, runtime: &Runtime) {
        let rule = match self.round {
            Round::Entry(index) if index <= self.committed(node) => Rule::EntryRound,
            Round::Read(number) if number == node.confirmed_read() => Rule::ReadRound,
            Round::Entry(index)
                if runtime.has_mutant(Mutant::ReleaseAfterLocalSync)
                    && index <= node.matched(node.id()) =>
            {
                Rule::EntryRound
            }
            Round::Read(_) if runtime.has_mutant(Mutant::ReadWithoutRound) => Rule::ReadRound,
            _ => return,
        };
        runtime.reach(rule);
        self.round = Round::Over;
    }

    /// Stops waiting for the own log in a stepdown, if its disk is ill and the followers suffice.
    fn skip_ill_log(&mut self, node: &Node, facts: &Facts) {
        let is_follower = |it: &Seat| {
            it.replica != node.id()
                && facts.peers.is_working(it)
                && self.seating.is_current(it, node)
        };
        if let Phase::Leaving { since, own_log, .. } = &mut self.phase
            && *own_log == OwnLog::Awaited
            && let Some(Ailment::Slow | Ailment::Hanging | Ailment::Failing) =
                facts.health.own().ailment()
            && node.members().has_majority(is_follower)
            // The library takes a change of the members only from the own log.
            && node.open_changes().next().is_none()
        {
            *own_log = OwnLog::Skipped;
            *since = facts.runtime.now();
        }
    }

    fn advance_phase(&mut self, node: &mut Node, facts: &Facts) {
        let Facts {
            peers,
            wanted,
            runtime,
            ..
        } = facts;
        let now = runtime.now();
        let members = node.members();
        let own = members.seat(node.id()).expect("a leader votes");
        if matches!(self.phase, Phase::New(until) if now < until)
            && !peers.can_judge_clock(own, members)
        {
            return;
        }
        let is_replaced = !wanted.contains(&own.member) && all_vote(wanted, members);
        if (is_replaced || !peers.is_fit(own, members))
            && self.stays_until <= now
            && self.step_down(None, node, facts)
        {
            runtime.reach(if peers.has_wrong_clock(own, members) {
                Rule::WrongClock
            } else {
                Rule::Unfit
            });
        }
        self.skip_ill_log(node, facts);
        match self.phase {
            Phase::New(until) => {
                let is_in_doubt = now < until && !peers.is_fit(own, members);
                if (node.is_established() && !is_in_doubt)
                    || runtime.has_mutant(Mutant::LeaderServesEarly)
                {
                    self.phase = Phase::Serving;
                }
            }
            Phase::Leaving {
                successor,
                since,
                own_log,
            } if self.reign == 0 || since + StepTimes::of(own_log, facts).leaving <= now => {
                runtime.reach(Rule::HandOver);
                self.set_reign(0);
                node.transfer_leadership(successor);
                self.phase = Phase::Transferring(now + StepTimes::of(own_log, facts).transfer);
            }
            Phase::Transferring(until) if until <= now => {
                runtime.reach(Rule::FailedHandOver);
                node.abort_transfer();
                self.stays_until = now + STEPDOWN_PAUSE;
                self.phase = Phase::New(now);
            }
            _ => {}
        }
    }
}
