//! The way of changes between the contents of a replica, its group and its files.
//!
//! ```text
//!   leader:    contents --effects--> group --committed--> ledger --> checkpoint
//!   follower:  contents <-------------------committed---> ledger --> checkpoint
//! ```
//!
//! `rounds.rs` has the side of a leader, and this file that of a follower.

mod checkpoints;
mod rounds;

use std::rc::Rc;

use self::checkpoints::Checkpoints;
use self::rounds::Reign;
use crate::consensus::{Committed, SharedGroup};
use crate::contents::{Applied, Contents};
use crate::format::{Effects, Journal, Ledger, Runs, Salt, decode_messages};
use crate::interface::{Nanos, Rule};
use crate::runtime::{NEVER, until};
use crate::services::Services;
use crate::store::Fault;

/// Reason for which the contents of a replica cannot be used any longer.
pub(crate) enum Setback {
    /// They must be loaded again, because the files have changed, or a reign has left uncommitted
    /// changes.
    Outdated,
    /// They must be loaded again after an error.
    Fault(Fault),
    /// An entry does not fit them, so the replica needs all records and a snapshot.
    Mismatch,
    /// An entry cannot be understood.
    UnknownEntry,
}

impl From<Fault> for Setback {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<std::io::Error> for Setback {
    fn from(error: std::io::Error) -> Self {
        Self::Fault(Fault::Disk(error))
    }
}

/// Owner of the committed state of one replica.
pub(crate) struct Replicator {
    group: SharedGroup,
    salt: Salt,
    ledger: Ledger,
    /// The definition of the stream that a follower's contents have.
    definition: Vec<u8>,
    /// The *holes*: messages that the ledger expects, but whose records this replica lacks.
    holes: Runs,
    checkpoints: Checkpoints,
    reign: Option<Reign>,
    /// What has ended the last reign.
    setback: Option<Setback>,
    /// Effects that a simulation proposes in the wrong term.
    forwarded: Option<Vec<u8>>,
}

impl Replicator {
    pub(crate) fn new(services: Rc<Services>, group: SharedGroup, salt: Salt) -> Self {
        Self {
            checkpoints: Checkpoints::new(services, group.clone()),
            group,
            salt,
            ledger: Ledger::default(),
            definition: Vec::new(),
            holes: Runs::default(),
            reign: None,
            setback: None,
            forwarded: None,
        }
    }

    /// Goes on behind the checkpoint that the `contents` were loaded from. An empty journal stands
    /// for none.
    pub(crate) fn resume(&mut self, journal: Journal, contents: &Contents) {
        self.holes = journal.expected.without(&contents.store().sequences());
        self.definition.clone_from(&journal.definition);
        self.checkpoints.restart();
        if journal.has_flaws {
            self.checkpoints.note_change(true);
        }
        self.ledger = Ledger::new(journal);
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the whole committed state.
    pub(crate) fn settled(&mut self) -> &Journal {
        self.ledger.settle()
    }

    pub(crate) fn holes(&self) -> &Runs {
        &self.holes
    }

    /// Returns the index of the last applied entry, or `None` if the state does not belong to the
    /// log.
    pub(crate) fn applied(&self) -> Option<u64> {
        let place = self.ledger.place();
        (place.index > 0 && place.replica == self.group.borrow().replica()).then_some(place.index)
    }

    fn next_entry(&self) -> Option<Committed> {
        self.group.borrow().entry(self.applied()? + 1)
    }

    /// Moves behind the entry whose effects the ledger has just got.
    fn pass(&mut self, entry: Committed) {
        self.checkpoints.note_change(entry.members.is_some());
        self.ledger
            .pass(self.ledger.place().index + 1, entry.term, entry.members);
    }

    /// Applies the entries that are committed by now to a follower, and starts a checkpoint if one
    /// is due.
    pub(crate) async fn follow(&mut self, contents: &mut Contents) -> Result<(), Setback> {
        self.checkpoints.poll(contents)?;
        let end = self.group.borrow().view().committed;
        let mut is_whole = true;
        while let Some(entry) = self
            .next_entry()
            .filter(|_| self.ledger.place().index < end)
        {
            if !entry.effects.is_empty() {
                is_whole &= self.apply(&entry.effects, contents).await? == Applied::Whole;
            }
            self.pass(entry);
        }
        if !is_whole {
            self.save(contents).await?;
            return Err(Setback::Outdated);
        }
        if self.next_checkpoint(contents) <= contents.runtime().now() {
            self.start_checkpoint(contents);
        }
        Ok(())
    }

    /// Applies encoded effects to the ledger and the contents.
    pub(crate) async fn apply(
        &mut self,
        effects: &[u8],
        contents: &mut Contents,
    ) -> Result<Applied, Setback> {
        let effects = Effects::decode(effects).ok_or(Setback::UnknownEntry)?;
        if effects.base != self.ledger.lineage().revision() {
            if !self.group.borrow().is_leader() {
                return Err(Setback::Mismatch);
            }
            // A restored volume has split the history, and the state of the leader wins.
            contents.runtime().reach(Rule::Mismatch);
            log::error!("{} skips an entry from another history", contents.name());
            self.checkpoints.note_change(true);
            return Ok(Applied::Whole);
        }
        let records = decode_messages(effects.records, self.salt, contents.store().last())
            .ok_or(Setback::UnknownEntry)?;
        if !effects.erased.is_empty() {
            // A rewrite would keep a copy of the message.
            self.await_disk(contents).await?;
            contents.runtime().reach(Rule::Erasure);
            self.group
                .borrow_mut()
                .note_erasure(self.ledger.place().index + 1);
        }
        let removed = self.ledger.apply(&effects).ok_or(Setback::UnknownEntry)?;
        let journal = self.ledger.journal();
        if journal.definition != self.definition {
            self.definition.clone_from(&journal.definition);
            contents.apply_definition(&self.definition).await?;
        }
        let applied = contents
            .apply(&effects, &records, &removed, &self.ledger)
            .await?;
        if !self.holes.is_empty() {
            self.holes = self.holes.without(&removed);
        }
        let store = contents.store();
        let is_equal = store.last() == journal.mark
            && store.messages() + self.holes.count() == effects.messages
            && (store.bytes() == effects.bytes || !self.holes.is_empty());
        if is_equal {
            Ok(applied)
        } else {
            Err(Setback::Mismatch)
        }
    }

    /// Returns when a follower must call [`follow`](Self::follow) for its next checkpoint.
    pub(crate) fn next_checkpoint(&self, contents: &Contents) -> Nanos {
        self.applied()
            .map_or(NEVER, |_| self.checkpoints.due(contents))
    }

    fn start_checkpoint(&mut self, contents: &mut Contents) {
        if let Some(commit) = self.checkpoints.plan(contents) {
            self.checkpoints.start(commit, &mut self.ledger);
        }
    }

    /// Waits until neither a checkpoint nor background work runs.
    pub(crate) async fn await_disk(&mut self, contents: &mut Contents) -> Result<(), Fault> {
        until(|| {
            let polled = self.checkpoints.poll(contents);
            contents.store().interrupt_work();
            polled.map(|it| it.then_some(())).transpose()
        })
        .await
    }

    /// Waits until the files of a follower have all applied entries, and are at rest.
    pub(crate) async fn save(&mut self, contents: &mut Contents) -> Result<(), Fault> {
        self.await_disk(contents).await?;
        if self.checkpoints.has_changes() && self.applied().is_some() {
            self.start_checkpoint(contents);
        }
        self.await_disk(contents).await
    }

    /// Panics unless the contents agree with the ledger. They must have no uncommitted changes.
    pub(crate) fn check_invariants(&self, contents: &Contents) {
        let mut ledger = self.ledger.clone();
        match self.reign {
            Some(_) => contents.check_ledger(ledger.settle()),
            None => assert_eq!(
                contents.store().sequences().union(&self.holes),
                ledger.settle().expected,
                "messages of a follower"
            ),
        }
    }
}
