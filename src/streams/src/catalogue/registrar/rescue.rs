//! New first voters for the streams whose groups have lost their majority for good.
//!
//! That can lose messages, so it needs the rescue of an operator. The exception is the
//! [last voter](last_voter), which has all that was committed.

use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::absence::{log_ends, positions};
use super::last_voter::{self, Step};
use super::removals::propose_removal;
use crate::catalogue::entry::{Entry, Item, Stage};
use crate::catalogue::messages::{Plan, Progress};
use crate::catalogue::roster::Roster;
use crate::catalogue::shared::Cluster;
use crate::consensus::Position;
use crate::interface::Member;
use crate::services::{Account, StreamName};

/// Returns the first term of the era after the one with this term. No group has that many
/// elections.
fn next_era(term: u64) -> u64 {
    (term | u64::from(u32::MAX)).saturating_add(1)
}

/// Proposes a replica as the first voter, unless it is about to become that.
fn appoint(
    cluster: &Cluster,
    entry: &Entry,
    (position, member): &(Position, Member),
    consequence: &str,
) {
    if entry.rescuer.as_ref() != Some(member) || entry.era <= position.term {
        log::warn!(
            "{} goes on from its replica on {}, {consequence}",
            StreamName::new(&entry.account, &entry.config.name),
            Printable(member.as_bytes())
        );
        cluster.proposals().put(Item::Stream(Entry {
            era: next_era(entry.era.max(position.term)),
            rescuer: Some(member.clone()),
            barred: None,
            is_moving: true,
            revision: entry.revision + 1,
            ..entry.clone()
        }));
    }
}

fn open_plan<'a>(roster: &'a Roster, cluster: &Cluster) -> Option<&'a Plan> {
    roster.fellows().find_map(|it| {
        Some(&it.rescue.as_ref()?.plan).filter(|plan| {
            plan.cluster == it.cluster && plan.cluster != cluster.catalogue().rescued()
        })
    })
}

/// Takes the first step of a rescue, and returns `true` while no other change may be made.
///
/// A stream whose creation is open here may have served in the lost catalogue, so it is kept.
pub(super) fn begin(cluster: &Cluster) -> bool {
    let catalogue = cluster.catalogue();
    let Some(mark) = open_plan(&cluster.roster(), cluster)
        .map(|it| it.cluster - 1)
        .filter(|it| catalogue.rescued() < *it)
    else {
        return false;
    };
    let mut proposals = cluster.proposals();
    if proposals.is_quiet() {
        for entry in catalogue.entries().filter(|it| it.stage < Stage::Live) {
            proposals.put(Item::Stream(Entry {
                stage: Stage::Live,
                restore: None,
                is_moving: entry.has_group,
                ..Entry::clone(entry)
            }));
        }
    }
    if proposals.is_quiet() {
        proposals.put(Item::Rescued(mark));
    }
    true
}

/// Proposes the update that a rescue has lost in the catalogue but not in the stream, if any.
fn regain_update(cluster: &Cluster, entry: &Entry) {
    if let Some((_, server)) = cluster.roster().server(entry)
        && let (Progress::Serving(revision), Some(config)) = (&server.progress, &server.config)
        && *revision > entry.revision
    {
        cluster.proposals().put(Item::Stream(Entry {
            revision: *revision,
            config: config.clone(),
            ..entry.clone()
        }));
    }
}

/// Takes the next step. The catalogue must be quiet.
pub(super) fn advance(cluster: &Cluster, account: impl Fn(&str) -> Rc<Account>) {
    let roster = cluster.roster();
    let catalogue = cluster.catalogue();
    if let Some(plan) = open_plan(&roster, cluster) {
        return carry_out(cluster, plan, account);
    }
    for entry in roster
        .astray()
        .into_iter()
        .filter_map(|id| catalogue.get(id))
        .filter(|it| it.stage == Stage::Live)
    {
        regain_update(cluster, &entry);
        let all = positions(cluster, &entry);
        let is_gone = |member: &Member| {
            !roster.is_present(member)
                && (catalogue.is_removed(member) || entry.leaving.contains(member))
        };
        let ends = log_ends(cluster, &entry);
        let next = |own: &Position| {
            let is_last =
                last_voter::lacks_majority(own, is_gone) && last_voter::is_complete(own, &ends);
            (is_last.then_some(Step::Appoint)).or(last_voter::next(
                own,
                &all,
                entry.barred.as_ref(),
                is_gone,
            ))
        };
        let step = all
            .iter()
            .rev()
            .filter(|it| it.0.term >= entry.era && !roster.is_led(&entry))
            .find_map(|it| Some((it, next(&it.0)?)));
        match step {
            Some((last, Step::Appoint)) => {
                appoint(cluster, &entry, last, "which has all that was committed")
            }
            Some((_, Step::Bar(learner))) => cluster.proposals().put(Item::Stream(Entry {
                barred: Some(learner),
                is_moving: true,
                ..Entry::clone(&entry)
            })),
            None => {}
        }
    }
}

fn carry_out(cluster: &Cluster, plan: &Plan, account: impl Fn(&str) -> Rc<Account>) {
    let roster = cluster.roster();
    let catalogue = cluster.catalogue();
    if let Some(member) = plan
        .lost
        .iter()
        .find(|it| !catalogue.is_removed(it) && !roster.is_present(it))
    {
        return propose_removal(cluster, member);
    }
    let is_ready = |member: &Member| {
        catalogue.is_removed(member)
            || roster
                .fellows()
                .any(|it| it.profile.name == *member && it.is_fresh)
    };
    if !plan.survivors.iter().all(is_ready) {
        return;
    }
    catalogue
        .entries()
        .filter(|it| it.stage == Stage::Live)
        .for_each(|it| regain_update(cluster, it));
    if !cluster.proposals().is_quiet() {
        return;
    }
    let offers = || roster.fellows().flat_map(|it| &it.offers);
    if let Some(offer) = offers().find(|it| catalogue.can_adopt(it, &account(&it.account))) {
        log::warn!(
            "{} returns to the catalogue, although it may have been deleted",
            StreamName::new(&offer.account, &offer.config.name)
        );
        let copies = offers()
            .filter(|it| it.id == offer.id && it.has_group == offer.has_group)
            .take(if offer.has_group { usize::MAX } else { 1 });
        return cluster.proposals().put(Item::Stream(Entry {
            holders: copies.flat_map(|it| it.holders.clone()).collect(),
            ..offer.clone()
        }));
    }
    if rescue_groups(cluster) && offers().next().is_none() {
        cluster.proposals().put(Item::Rescued(plan.cluster));
    }
}

/// Appoints a first voter in each group without a majority. Returns `false` while a holder has yet
/// to report.
fn rescue_groups(cluster: &Cluster) -> bool {
    let roster = cluster.roster();
    let catalogue = cluster.catalogue();
    let mut is_complete = true;
    for entry in catalogue
        .entries()
        .filter(|it| it.stage == Stage::Live && it.has_group && !it.is_converting)
    {
        let all = positions(cluster, entry);
        let has_majority = |it: &Position| {
            2 * it
                .voters
                .iter()
                .filter(|voter| all.iter().any(|it| it.0.replica == voter.1))
                .count()
                > it.voters.len()
        };
        let is_known = |member: &Member| {
            !roster.is_present(member)
                || roster.holding(member, entry.id).is_some_and(|it| {
                    it.failure.is_some() || matches!(it.progress, Progress::Stranded(_))
                })
        };
        // A leader that has just lost its majority still says that it serves.
        let working = roster
            .holdings(entry)
            .filter(|it| matches!(it.1.progress, Progress::Serving(_) | Progress::Following(_)))
            .count();
        let has_committed = |it: &Progress| {
            matches!(it, Progress::Serving(revision) if *revision == entry.revision)
                && !entry.wanted().iter().any(|it| catalogue.is_removed(it))
        };
        if roster
            .server(entry)
            .is_some_and(|it| 2 * working > entry.holders.len() || has_committed(&it.1.progress))
        {
            continue;
        } else if !entry.holders.iter().all(is_known) {
            is_complete = false;
        } else if let Some(best) = all
            .last()
            .filter(|it| it.0.index > 0 && !has_majority(&it.0))
        {
            let loss = "and may have lost messages. If it was deleted shortly before, it is back";
            appoint(cluster, entry, best, loss);
        }
    }
    is_complete
}
