//! What this member concludes from the reports about all streams.

use std::collections::{BTreeMap, BTreeSet};

use super::advisories;
use crate::api::ApiError;
use crate::catalogue::{Cluster, Entry, Stage, check_majority};
use crate::services::RemoteBytes;
use crate::tasks::Local;

/// Ticks without a leader after which requests get an error. An election takes fewer.
const LEADERLESS_TICKS: u32 = 50;
/// Ticks between two looks at all streams.
const LOOK_TICKS: u32 = 5;

#[derive(Clone, Copy, Default)]
struct Seen {
    /// Ticks since some member has heard its leader.
    ticks: u32,
    bytes: u64,
}

/// The catalogue and the live streams, as they were last heard of.
#[derive(Default)]
pub(super) struct Watch {
    catalogue_ticks: u32,
    /// Ticks since the last look at the streams.
    ticks: u32,
    streams: BTreeMap<u64, Seen>,
    /// The ids of the streams that answer no gets, each with the ticks for which that has lasted.
    silent: BTreeMap<u64, u32>,
}

impl Watch {
    pub(super) fn tick(&mut self, cluster: &Cluster, local: &mut Local) {
        let roster = cluster.roster();
        self.catalogue_ticks = if roster.is_catalogue_led() {
            0
        } else {
            self.catalogue_ticks.saturating_add(1)
        };
        cluster.set_leaderless(self.catalogue_ticks >= LEADERLESS_TICKS);
        self.ticks = (self.ticks + 1) % LOOK_TICKS;
        if self.ticks > 0 {
            return;
        }
        self.count_silence(cluster, local);
        let catalogue = cluster.catalogue();
        // A group that sleeps has a leader, and a replica here.
        let is_watched = |id: u64| !local.groups.is_asleep(id);
        self.streams
            .retain(|id, _| is_watched(*id) && catalogue.get(*id).is_some());
        let mut remote = BTreeMap::<&str, RemoteBytes>::new();
        // A copy in doubt counts as an outage, so that its origin keeps the messages for it.
        for entry in catalogue.entries_with(is_watched).filter(|it| {
            it.stage <= Stage::Live && (it.doubt.is_none() || it.config.origins().next().is_some())
        }) {
            let seen = self.streams.entry(entry.id).or_default();
            seen.ticks = if roster.is_led(entry) {
                0
            } else {
                seen.ticks.saturating_add(LOOK_TICKS)
            };
            if seen.ticks >= LEADERLESS_TICKS {
                local.services.post().note_outage(cluster.now());
            }
            if seen.ticks == LEADERLESS_TICKS
                && entry.has_group
                && entry.holders.iter().find(|it| roster.is_present(it)) == Some(cluster.own())
            {
                advisories::advise_of_stream(
                    &local.account(&entry.account),
                    &entry.config.name,
                    local.tasks,
                );
            }
            if !entry.holders.contains(cluster.own()) {
                seen.bytes = roster.server(entry).map_or(seen.bytes, |it| it.1.bytes);
                let sum = &mut remote.entry(&entry.account).or_default()
                    [entry.config.replicas() - 1][entry.config.storage as usize];
                *sum = sum.saturating_add(seen.bytes);
            }
        }
        for account in local.accounts.all() {
            account
                .tiers()
                .set_remote(remote.remove(account.name()).unwrap_or_default());
        }
    }

    /// Adds the time since the last look to the streams that answer no gets.
    fn count_silence(&mut self, cluster: &Cluster, local: &mut Local) {
        let old = std::mem::take(&mut self.silent);
        for entry in cluster
            .catalogue()
            .entries_with(|id| !local.groups.is_asleep(id))
        {
            if entry.stage != Stage::Deleted && !cluster.roster().answers_gets(entry) {
                let ticks = old
                    .get(&entry.id)
                    .map_or(0, |it| it.saturating_add(LOOK_TICKS));
                self.silent.insert(entry.id, ticks);
            }
        }
        self.tell_mirrors(cluster, local);
    }

    /// Ends the silence of the streams that have returned. A mirror that went on answering until
    /// the next look would hide the first writes.
    pub(super) fn note_returns(&mut self, cluster: &Cluster, local: &mut Local) {
        let count = self.silent.len();
        self.silent.retain(|id, _| {
            let entry = cluster.catalogue().get(*id);
            entry.is_some_and(|it| !cluster.roster().answers_gets(&it))
        });
        if self.silent.len() < count {
            self.tell_mirrors(cluster, local);
        }
    }

    /// Sets the streams whose gets the mirrors answer, and gives those a turn after a change.
    fn tell_mirrors(&self, cluster: &Cluster, local: &mut Local) {
        let lasting = self.silent.iter().filter(|it| *it.1 >= LEADERLESS_TICKS);
        let entries = lasting.filter_map(|it| cluster.catalogue().get(*it.0));
        let numbers = BTreeSet::from_iter(entries.map(|it| it.number));
        if *local.services.silent_streams() == numbers {
            return;
        }
        *local.services.silent_streams() = numbers;
        for account in local.accounts.all() {
            for listed in account.streams().values() {
                if listed.config.mirror_direct {
                    local.tasks.wake(listed.task);
                }
            }
        }
    }

    /// Returns the error with which this member answers in place of the missing leader of a stream,
    /// or else of the catalogue. Only one member does that: the first listening one that is healthy
    /// and has a current catalogue. An old catalogue may miss a stream that no longer exists.
    pub(super) fn refusal(&self, cluster: &Cluster, stream: Option<&Entry>) -> Option<ApiError> {
        let roster = cluster.roster();
        let (ticks, is_led) = match stream {
            Some(entry) => (self.streams.get(&entry.id)?.ticks, roster.is_led(entry)),
            None => (self.catalogue_ticks, roster.is_catalogue_led()),
        };
        let is_chosen = roster
            .pulses()
            .filter(|it| it.is_listening)
            .min_by_key(|it| (!it.is_current, it.health.is_ill()))
            .is_some_and(|it| it.profile.name == *cluster.own());
        let is_due = ticks >= LEADERLESS_TICKS && !is_led && is_chosen;
        (is_due && roster.view()?.connecting.is_empty()).then(|| {
            let error = stream.and_then(|it| check_majority(cluster, it).err());
            error.unwrap_or(ApiError::TEMPORARILY_UNAVAILABLE)
        })
    }
}
