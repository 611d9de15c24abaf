//! The rounds of a leader. They take the place of the commits of a single server.

use super::{Replicator, Setback};
use crate::api::{ApiError, StreamState};
use crate::commit::Committer;
use crate::consensus::OwnerView;
use crate::contents::Contents;
use crate::files::Commit;
use crate::format::Effects;
use crate::interface::{Mutant, Nanos, Rule};
use crate::runtime::NEVER;
use crate::store::Fault;

/// The time in which this replica serves without a break.
pub(super) struct Reign {
    id: u64,
    flight: Option<Flight>,
}

/// A running round.
struct Flight {
    /// The checkpoint that was planned with the round, and may run only after it.
    checkpoint: Option<Commit>,
    /// Whether the output also waits until no file has the erased messages.
    erases: bool,
}

impl Replicator {
    pub(crate) fn leads(&self) -> bool {
        self.reign.is_some()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.reign.as_ref().is_some_and(|it| it.flight.is_some())
    }

    /// Returns whether a leader cannot start a round, because one runs or memory awaits a
    /// checkpoint. One that steps down takes no further input, so its memory needs no such wait.
    pub(crate) fn is_busy(&self) -> bool {
        let lacks_memory = |view: OwnerView| view.is_crowded && view.may_serve;
        self.is_in_flight()
            || (self.leads()
                && self.checkpoints.is_running()
                && lacks_memory(self.group.borrow().view()))
    }

    /// Starts a reign if the group allows it, and returns whether it does. All holes count as lost.
    pub(crate) async fn begin_reign(&mut self, contents: &mut Contents) -> Result<bool, Fault> {
        let Some(id) = self
            .applied()
            .and_then(|it| self.group.borrow_mut().begin_reign(it))
        else {
            return Ok(false);
        };
        self.reign = Some(Reign { id, flight: None });
        contents.runtime().reach(Rule::BecomeLeader);
        let lost = std::mem::take(&mut self.holes);
        if !lost.is_empty() {
            contents.runtime().reach(Rule::Loss);
        }
        contents.lead(self.ledger.settle().clone(), &lost).await?;
        Ok(true)
    }

    /// Ends the reign, if there is one. `fault` is its cause, unless the stream steps down in
    /// order.
    pub(crate) fn end_reign(&mut self, fault: Option<Fault>) {
        if self.reign.take().is_some() {
            self.group.borrow_mut().end_reign();
            self.setback = Some(match fault {
                None | Some(Fault::Commit(_)) => Setback::Outdated,
                Some(fault) => Setback::Fault(fault),
            });
        }
    }

    /// Returns once what has ended the last reign.
    pub(crate) fn take_setback(&mut self) -> Option<Setback> {
        self.setback.take()
    }

    /// Returns when the next round starts.
    #[inline(never)]
    pub(crate) fn next_round(&self, contents: &Contents, committer: &Committer) -> Nanos {
        if !self.leads() || self.is_busy() || !committer.is_writing() {
            return NEVER;
        }
        committer
            .next_round(&contents.unwritten())
            .min(self.checkpoints.due(contents))
    }

    /// Starts a round if one is due. `state` is the present state of the stream.
    #[inline(never)]
    pub(crate) fn start_round(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
        state: StreamState,
    ) {
        let now = contents.runtime().now();
        let unwritten = contents.unwritten();
        committer.schedule_round(&unwritten);
        let is_due = self.next_round(contents, committer) <= now;
        let Some(reign) = self.reign.as_mut().filter(|_| is_due) else {
            return;
        };
        let erases = contents.has_erasures();
        let mut effects = committer.has_changes(&unwritten).then(|| {
            self.checkpoints.note_change(erases);
            contents.take_effects(self.ledger.lineage().revision(), reign.id)
        });
        if contents.runtime().has_mutant(Mutant::ForwardedProposal) {
            effects = self.forwarded.take().or(effects);
            self.forwarded.clone_from(&effects);
        }
        let checkpoint = (self.checkpoints.due(contents) <= now)
            .then(|| self.checkpoints.plan(contents))
            .flatten();
        reign.flight = Some(Flight { checkpoint, erases });
        committer.begin_round(&unwritten, state);
        self.group.borrow_mut().begin_round(reign.id, effects);
    }

    /// Ends the round if a majority has confirmed it, and uses the results of disk jobs. Returns
    /// whether nothing runs any more. An error must end the reign.
    #[inline(never)]
    pub(crate) fn poll(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<bool, Fault> {
        let Some(reign) = &self.reign else {
            return Ok(true);
        };
        let view = self.group.borrow().view();
        if reign.id != view.reign {
            contents.runtime().reach(Rule::Deposed);
            return Err(Fault::commit(ApiError::TEMPORARILY_UNAVAILABLE));
        }
        if !view.has_room {
            contents.runtime().reach(Rule::NoRoom);
        }
        committer.set_room(view.has_room);
        while let Some(entry) = self.next_entry() {
            if let Some(effects) = Effects::decode(&entry.effects) {
                assert_eq!(
                    effects.base,
                    self.ledger.lineage().revision(),
                    "a reign has only its own entries"
                );
                self.ledger.apply(&effects).expect("an own entry");
            }
            self.pass(entry);
        }
        let is_idle = self.checkpoints.poll(contents)?;
        self.end_round(&view, contents, committer);
        Ok(is_idle && !self.checkpoints.is_running() && !self.is_in_flight())
    }

    fn end_round(&mut self, view: &OwnerView, contents: &Contents, committer: &mut Committer) {
        let Some(reign) = &mut self.reign else { return };
        let Some(flight) = &mut reign.flight else {
            return;
        };
        // A checkpoint must not overtake the own log, and an erasure needs a checkpoint.
        let may_save = !view.is_log_behind && !self.checkpoints.is_given_up();
        let is_over = view.is_round_over && (may_save || !flight.erases);
        if let Some(commit) = flight
            .checkpoint
            .take_if(|_| is_over || contents.runtime().has_mutant(Mutant::UncommittedCheckpoint))
        {
            if flight.erases {
                self.group
                    .borrow_mut()
                    .note_erasure(self.ledger.place().index);
            }
            match may_save {
                true => self.checkpoints.start(commit, &mut self.ledger),
                // The reign is about to end, and the replica then reads its files again.
                false => self.checkpoints.give_up(commit),
            }
        }
        if is_over && (!flight.erases || !self.group.borrow().view().is_erasing) {
            reign.flight = None;
            self.forwarded = None;
            committer.end_round();
        }
    }
}
