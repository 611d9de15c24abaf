//! The changes of the catalogue that follow from the reports of members. They depend on no request,
//! so each leader completes what an earlier one has begun.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::desk::PATIENCE;
use crate::api::SECOND;
use crate::catalogue::entry::{Entry, Item, Key, Profile, Stage};
use crate::catalogue::messages::{Holding, Progress};
use crate::catalogue::placement::Placer;
use crate::catalogue::shared::Cluster;
use crate::interface::{Member, Mutant, Nanos};
use crate::links::Barrier;
use crate::services::Account;

/// Time for which a creation or deletion waits for present holders that it does not need.
const GRACE_TIME: Nanos = 2 * SECOND;

/// Time for which a creation waits for the requests on a slow route.
const BARRIER_TIME: Nanos = SECOND / 10;

/// Time between two looks at the deleted streams, for which no client waits.
const SWEEP_PERIOD: Nanos = SECOND / 2;

/// Lists new members behind the streams that they bring, and updates the profiles of the others.
pub(super) fn enrol(cluster: &Cluster, account: impl Fn(&str) -> Rc<Account>) {
    let catalogue = cluster.catalogue();
    let mut proposals = cluster.proposals();
    for pulse in cluster.roster().fellows() {
        let known = catalogue.members().get(&pulse.profile.name);
        let profile = match known.filter(|it| it.is_removed && it.run == pulse.profile.run) {
            // Only its next process joins again.
            Some(removed) => &Profile {
                stop: pulse.profile.stop.clone(),
                ..removed.clone()
            },
            None => &pulse.profile,
        };
        if !proposals.is_quiet() || known == Some(profile) {
            continue;
        } else if known.is_some() || pulse.offers.is_empty() {
            proposals.put(Item::Member(profile.clone()));
            continue;
        }
        for offer in pulse
            .offers
            .iter()
            .filter(|it| catalogue.can_adopt(it, &account(&it.account)))
        {
            let mut entry = offer.clone();
            for (name, definition) in std::mem::take(&mut entry.offered_consumers) {
                proposals.put(Item::Consumer(entry.id, name, definition));
            }
            proposals.put(Item::Stream(entry));
        }
    }
}

/// What this leader knows of the unsettled streams.
#[derive(Default)]
pub(super) struct Stages {
    /// The time at which this leader has first seen each unsettled stream, by its id.
    seen_at: BTreeMap<u64, Nanos>,
    barriers: BTreeMap<u64, Barrier>,
    /// Time of the next look at the deleted streams.
    sweep_at: Nanos,
}

impl Stages {
    pub(super) fn has_barriers(&self) -> bool {
        !self.barriers.is_empty()
    }

    /// Returns whether this leader has each request that a prepared holder has left to it, because
    /// it did not know the stream yet. Later stages leave all requests to the holders.
    fn has_early_requests(&mut self, cluster: &Cluster, id: u64, barrier: Option<Barrier>) -> bool {
        let services = cluster.services();
        let mut barrier = barrier.or_else(|| Barrier::exit(services.links()));
        barrier.take_if(|it| it.has_passed(services.links(), services.api_link()));
        barrier.map(|it| self.barriers.insert(id, it)).is_none()
    }

    /// Returns the entries that may have to change. Deleted streams pile up while a member is away,
    /// so they are left out until a holder has deleted its files.
    fn due_entries(&mut self, cluster: &Cluster) -> Vec<Rc<Entry>> {
        let catalogue = cluster.catalogue();
        let mut due = catalogue.unsettled();
        if self.sweep_at <= cluster.now() && cluster.proposals().is_quiet() {
            self.sweep_at = cluster.now() + SWEEP_PERIOD;
            let has_news = |entry: &&Rc<Entry>| {
                entry
                    .holders
                    .iter()
                    .chain(&entry.dropped)
                    .any(|it| has_no_files(cluster, entry, it))
            };
            due.extend(catalogue.deleted().filter(has_news).cloned());
        }
        due
    }

    pub(super) fn advance(&mut self, cluster: &Cluster) {
        let before = std::mem::take(&mut self.seen_at);
        let mut barriers = std::mem::take(&mut self.barriers);
        let mut placer = None;
        for old in self.due_entries(cluster) {
            let since = before.get(&old.id).map_or(cluster.now(), |it| *it).max(
                if is_restoring(cluster, &old) {
                    cluster.now() - PATIENCE / 2
                } else {
                    0
                },
            );
            self.seen_at.insert(old.id, since);
            let key = Key::Stream(old.id);
            let mut proposals = cluster.proposals();
            match proposals
                .is_quiet_for(&key)
                .then(|| next(cluster, &old, cluster.now() - since, &mut placer))
            {
                Some(new) if new.holders.is_empty() && new.dropped.is_empty() => {
                    proposals.remove(key)
                }
                Some(new)
                    if old.stage == Stage::Planned
                        && new.stage != old.stage
                        && cluster.now() - since < BARRIER_TIME
                        && !self.has_early_requests(cluster, old.id, barriers.remove(&old.id)) => {}
                Some(new) if new != *old => proposals.put(Item::Stream(new)),
                _ => {}
            }
        }
    }
}

/// Returns whether a member has deleted the files of a stream, or will never be asked to.
fn has_no_files(cluster: &Cluster, entry: &Entry, member: &Member) -> bool {
    let roster = cluster.roster();
    match roster.holding(member, entry.id) {
        Some(holding) => holding.progress == Progress::Gone(entry.revision),
        None => cluster.catalogue().is_removed(member) && !roster.is_present(member),
    }
}

/// Returns whether a restore can still succeed. It may take as long as its data needs, while it has
/// its first holder, a majority of the holders, and a leader for its growing group.
fn is_restoring(cluster: &Cluster, entry: &Entry) -> bool {
    let roster = cluster.roster();
    let is_led = || {
        roster
            .holdings(entry)
            .any(|it| matches!(it.1.progress, Progress::Prepared(_)))
    };
    entry.restore.as_ref().is_some_and(|call| {
        roster
            .pulse(&entry.holders[0])
            .is_some_and(|it| it.profile.run == call.run)
    }) && 2 * roster.absent(entry).len() < entry.holders.len()
        && (entry.stage != Stage::Growing || is_led())
}

/// Returns what an entry should be, after it has been unsettled for some time.
fn next<'a>(
    cluster: &'a Cluster,
    old: &Entry,
    time: Nanos,
    placer: &mut Option<Placer<'a>>,
) -> Entry {
    let roster = cluster.roster();
    let any =
        |test: &dyn Fn(&Progress) -> bool| roster.holdings(old).any(|it| test(&it.1.progress));
    let is_grown = |voters: &[Member]| {
        let is_awaited = |it: &Member| {
            !voters.contains(it)
                && roster.is_prompt(it)
                && roster.pulse(it).is_some_and(|it| !it.refuses_streams)
        };
        2 * voters.len() > old.holders.len()
            && (time > GRACE_TIME || !old.holders.iter().any(is_awaited))
    };
    let mut new = old.clone();
    new.dropped.retain(|it| !has_no_files(cluster, old, it));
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
        Stage::Live => {
            follow_stream(cluster, old, &mut new);
            if old.is_importing && !new.is_importing {
                placer
                    .get_or_insert_with(|| Placer::new(cluster))
                    .follow_placement(&mut new);
            }
            replace_holders(cluster, &mut new, placer);
        }
        Stage::Deleting | Stage::Deleted => {
            new.holders.retain(|it| !has_no_files(cluster, old, it));
            if frees_name(cluster, &new, time) {
                new.stage = Stage::Deleted;
            }
        }
        _ => {}
    }
    new.restore.take_if(|_| new.stage >= Stage::Live);
    // A return to `Planned` would allow a second first voter, and streams ignore lower revisions.
    debug_assert!(
        new.stage >= old.stage && new.revision >= old.revision,
        "an entry never goes back"
    );
    new
}

/// Returns whether the remaining holders of a deleted stream can no longer serve it.
fn frees_name(cluster: &Cluster, entry: &Entry, time: Nanos) -> bool {
    let roster = cluster.roster();
    let is_awaited = time <= GRACE_TIME && entry.holders.iter().any(|it| roster.is_prompt(it));
    let may_serve =
        |it: &&Member| roster.is_present(it) || !cluster.catalogue().has_stopped(it, entry);
    !(is_awaited || entry.could_serve_with(entry.holders.iter().filter(may_serve).count()))
        || cluster.runtime().has_mutant(Mutant::NameFreedEarly)
}

/// Notes what a live stream has confirmed.
fn follow_stream(cluster: &Cluster, old: &Entry, new: &mut Entry) {
    let roster = cluster.roster();
    new.is_converting &= roster
        .holding(&old.holders[0], old.id)
        .is_none_or(|it| it.moved.is_none());
    let Some((
        _,
        server @ Holding {
            progress: Progress::Serving(revision),
            ..
        },
    )) = roster.server(old)
    else {
        return;
    };
    new.barred = None;
    if *revision == old.revision {
        new.old_subjects.clear();
        let wanted = old.wanted();
        let has_moved = |it: &Holding| it.moved == Some(old.revision);
        if has_moved(server)
            && 2 * roster.holdings(old).filter(|it| has_moved(it.1)).count() > wanted.len()
        {
            new.holders = wanted;
            new.dropped.append(&mut new.leaving);
            new.is_moving = false;
            new.is_importing = false;
            new.rescuer = None;
        }
    }
}

/// Moves a group away from removed members, and towards its number of replicas.
fn replace_holders<'a>(cluster: &'a Cluster, entry: &mut Entry, placer: &mut Option<Placer<'a>>) {
    let mut kept = entry.wanted();
    kept.retain(|it| !cluster.catalogue().is_removed(it));
    if !entry.has_group {
        return;
    } else if kept.is_empty() {
        // All targets of a move are removed, so the stream stays.
        kept.extend(
            entry
                .leaving
                .iter()
                .filter(|it| !cluster.catalogue().is_removed(it))
                .cloned(),
        );
    }
    if cluster.roster().is_led(entry) {
        kept.truncate(entry.config.replicas());
    }
    let count = kept.len() + 1;
    let has_spare = cluster
        .roster()
        .fellows()
        .any(|it| !entry.concerns(&it.profile.name) && !it.refuses_streams);
    let is_extended = count <= entry.config.replicas()
        && has_spare
        && cluster.roster().is_led(entry)
        && placer
            .get_or_insert_with(|| Placer::new(cluster))
            .extend(entry, kept.clone(), count)
            .is_ok();
    if !is_extended && !kept.is_empty() {
        entry.move_to(&kept);
    }
}
