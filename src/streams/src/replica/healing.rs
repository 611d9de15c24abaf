//! Filling the holes of a replica with the records of any other one.

use std::collections::BTreeSet;

use super::fetcher::Fetcher;
use super::home::Home;
use super::mail::{Purpose, Supply};
use crate::contents::Contents;
use crate::files;
use crate::format::{Runs, decode_messages};
use crate::interface::{Member, Mutant, Nanos, Rule};
use crate::replicator::{Replicator, Setback};

/// The search for the records that a replica lacks.
pub(super) struct Healing {
    fetcher: Fetcher,
    /// The members that have said since the last request that they have none of the records.
    lacking: BTreeSet<Member>,
}

impl Healing {
    pub(super) fn new(home: &Home) -> Self {
        Self {
            fetcher: Fetcher::new(Purpose::Healing, home),
            lacking: BTreeSet::new(),
        }
    }

    /// Asks for the records if that is due, and returns the time of the next call.
    pub(super) fn advance(&mut self, holes: &Runs, home: &Home) -> Nanos {
        if self.fetcher.due() <= home.now() {
            self.lacking.clear();
            let members = home.group.borrow().other_members();
            self.fetcher.ask(members, holes.clone(), false, home);
        }
        self.fetcher.due()
    }

    /// Returns whether every other member lacks the records, too.
    pub(super) fn is_hopeless(&self, home: &Home) -> bool {
        home.group
            .borrow()
            .other_members()
            .iter()
            .all(|it| self.lacking.contains(it))
            || home.runtime().has_mutant(Mutant::LocalLossReplicated)
    }

    /// Writes the supplied records into their segments. The contents must then be loaded again.
    pub(super) async fn receive(
        &mut self,
        member: Member,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        let own = replicator.ledger().lineage();
        // In another history, the same sequences can have other messages. A replica that is older
        // than the whole lineage may have one.
        if !own.includes(supply.lineage.revision())
            && !supply.lineage.includes(own.revision())
            && supply.place.index > 0
        {
            self.lacking.insert(member);
            return Ok(());
        } else if !self.fetcher.accept(&member, supply) {
            return Ok(());
        }
        let holes = replicator.holes().clone();
        if supply.records.is_empty() {
            if supply.mark >= holes.end().saturating_sub(1) || !supply.has_unapplied {
                self.lacking.insert(member);
            }
            return Ok(());
        }
        replicator.save(contents).await?;
        let layout = contents.store().layout();
        let bytes = supply.records.to_vec();
        home.on_disk(move |disk, directory| {
            let mut records = decode_messages(&bytes, directory.salt(), 0).unwrap_or_default();
            // An entry may have erased some of them since the request.
            let mut is_hole = holes.tester();
            records.retain(|it| is_hole(it.sequence));
            files::replica::heal(disk, directory, &layout, &records)
        })
        .await?;
        home.runtime().reach(Rule::Healed);
        log::info!("{} has got missing messages from {member}", contents.name());
        Err(Setback::Outdated)
    }
}
