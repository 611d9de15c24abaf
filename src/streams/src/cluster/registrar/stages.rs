//! The changes of the catalogue that follow from the reports of members. They depend on no request,
//! so each leader completes what an earlier one has begun.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::desk::PATIENCE;
use crate::api::SECOND;
use crate::cluster::entry::{Entry, Item, Key, Stage};
use crate::cluster::messages::Progress;
use crate::cluster::shared::Cluster;
use crate::interface::{Member, Mutant, Nanos};
use crate::services::Account;

/// Time for which a new group with a majority waits for the votes of its other present holders.
const GROWTH_TIME: Nanos = 2 * SECOND;

/// Lists new members behind the streams that they bring, and updates the profiles of the others.
pub(super) fn enrol(cluster: &Cluster, account: impl Fn(&str) -> Rc<Account>) {
    let catalogue = cluster.catalogue();
    let mut proposals = cluster.proposals();
    for pulse in cluster.roster().fellows() {
        let known = catalogue.members().get(&pulse.profile.name);
        if !proposals.is_quiet() || known == Some(&pulse.profile) {
            continue;
        } else if known.is_some() || pulse.offers.is_empty() {
            proposals.put(Item::Member(pulse.profile.clone()));
            continue;
        }
        for offer in pulse
            .offers
            .iter()
            .filter(|it| catalogue.can_adopt(it, &account(&it.account)))
        {
            proposals.put(Item::Stream(offer.clone()));
        }
    }
}

/// The time at which this leader has first seen each unsettled stream.
#[derive(Default)]
pub(super) struct Stages(BTreeMap<u64, Nanos>);

impl Stages {
    pub(super) fn advance(&mut self, cluster: &Cluster) {
        let before = std::mem::take(&mut self.0);
        for old in cluster.catalogue().unsettled() {
            let since = before.get(&old.id).map_or(cluster.now(), |it| *it);
            self.0.insert(old.id, since);
            let key = Key::Stream(old.id);
            let mut proposals = cluster.proposals();
            match proposals
                .is_quiet_for(&key)
                .then(|| next(cluster, &old, cluster.now() - since))
            {
                Some(new) if new.holders.is_empty() => proposals.remove(key),
                Some(new) if new != *old => proposals.put(Item::Stream(new)),
                _ => {}
            }
        }
    }
}

/// Returns what an entry should be, after it has been unsettled for some time.
fn next(cluster: &Cluster, old: &Entry, time: Nanos) -> Entry {
    let roster = cluster.roster();
    let any =
        |test: &dyn Fn(&Progress) -> bool| roster.holdings(old).any(|it| test(&it.1.progress));
    let is_grown = |voters: &[Member]| {
        let is_awaited = |it: &Member| {
            !voters.contains(it) && roster.pulse(it).is_some_and(|it| !it.refuses_streams)
        };
        2 * voters.len() > old.holders.len()
            && (time > GROWTH_TIME || !old.holders.iter().any(is_awaited))
    };
    let mut new = old.clone();
    match old.stage {
        Stage::Planned if any(&|it| matches!(it, Progress::Prepared(_))) => {
            new.stage = if old.has_group {
                Stage::Growing
            } else {
                Stage::Live
            }
        }
        Stage::Growing
            if any(&|it| matches!(it, Progress::Prepared(voters) if is_grown(voters))) =>
        {
            new.stage = Stage::Live
        }
        // The stream has never served, so its name is free at once.
        Stage::Planned if roster.holdings(old).any(|it| it.1.failure.is_some()) => {
            new.stage = Stage::Deleted
        }
        Stage::Planned | Stage::Growing if time > PATIENCE => new.stage = Stage::Deleted,
        Stage::Live
            if any(
                &|it| matches!(it, Progress::Serving(revision) if *revision >= old.revision),
            ) =>
        {
            new.old_subjects.clear()
        }
        Stage::Deleting | Stage::Deleted => {
            new.holders.retain(|it| {
                roster
                    .holding(it, old.id)
                    .is_none_or(|it| it.progress != Progress::Gone)
            });
            if !old.could_serve_with(new.holders.len())
                || cluster.runtime().has_mutant(Mutant::NameFreedEarly)
            {
                new.stage = Stage::Deleted;
            }
        }
        _ => {}
    }
    new
}
