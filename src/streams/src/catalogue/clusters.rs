//! The other clusters as this member knows them, and the choice of the one that answers a request.

use std::collections::BTreeSet;
use std::rc::Rc;

use gnatsd_core::link::members::Presence;

use super::placement::unmet_tag;
use super::shared::Cluster;
use crate::api::Placement;
use crate::services::{Account, Caller, ForeignEntry};

impl Cluster {
    /// Returns the names of the other clusters with a `presence`.
    pub(super) fn others_with(&self, presence: Presence) -> Vec<String> {
        let roster = self.roster();
        let all = roster.view().into_iter().flat_map(|it| &it.clusters);
        Vec::from_iter(
            all.filter(|it| it.presence == presence)
                .map(|it| it.name.clone()),
        )
    }

    /// Returns whether another cluster is connected, and takes requests.
    pub(crate) fn is_present(&self, name: &str) -> bool {
        let roster = self.roster();
        let mut all = roster.view().into_iter().flat_map(|it| &it.clusters);
        all.any(|it| it.name == name && it.presence == Presence::WithStreams)
    }

    /// Returns whether this cluster is founded and has a leader.
    pub(crate) fn can_answer_clusters(&self) -> bool {
        self.catalogue().remaining().next().is_some() && !self.is_leaderless()
    }

    /// Returns the listed clusters that are away, and have never said whether they store streams.
    pub(super) fn unknown_clusters(&self) -> Vec<String> {
        let roster = self.roster();
        let catalogue = self.catalogue();
        let all = roster.view().into_iter().flat_map(|it| &it.clusters);
        let away = all.filter(|it| it.is_listed && it.presence == Presence::Away);
        let names = away.map(|it| it.name.clone());
        Vec::from_iter(names.filter(|it| !catalogue.clusters().contains_key(it)))
    }

    /// Returns the other clusters that store streams, or [may do so](Self::unknown_clusters).
    pub(super) fn storing_clusters(&self) -> BTreeSet<String> {
        let catalogue = self.catalogue();
        let known = catalogue.clusters().keys();
        (known.filter(|it| catalogue.is_storing(it)).cloned())
            .chain(self.unknown_clusters())
            .chain(self.others_with(Presence::WithStreams))
            .collect()
    }

    /// Returns whether another cluster has yet to show whether it stores streams.
    pub(crate) fn is_undecided(&self, name: &str) -> bool {
        let roster = self.roster();
        let mut all = roster.view().into_iter().flat_map(|it| &it.clusters);
        all.any(|it| it.name == name && it.presence == Presence::Away)
            && !self.catalogue().clusters().contains_key(name)
    }

    /// Returns one of the [storing clusters](Self::storing_clusters) that is away.
    pub(super) fn absent_cluster(&self) -> Option<String> {
        let mut all = self.storing_clusters().into_iter();
        all.find(|it| !self.is_present(it))
    }

    /// Returns a cluster that takes requests, but has not listed its streams yet.
    pub(crate) fn unlisted_cluster(&self) -> Option<String> {
        let catalogue = self.catalogue();
        let mut present = self.others_with(Presence::WithStreams).into_iter();
        present.find(|it| !catalogue.is_storing(it))
    }

    /// Returns the stream with a name in another cluster. A reservation counts only while its
    /// cluster is away, because that may have created the stream.
    pub(crate) fn find_foreign(&self, account: &Account, name: &str) -> Option<Rc<ForeignEntry>> {
        let foreign = account.foreign();
        let all = foreign.named(name).iter();
        let all = all.map(|it| (self.is_present(&it.cluster), it));
        let streams = all.filter(|(is_present, it)| !(*is_present && it.is_reservation()));
        Some(streams.max_by_key(|it| it.0)?.1.clone())
    }

    /// Returns whether this cluster must handle a request that no holder takes. That is the cluster
    /// of the client if it stores streams, or else the first present one by name.
    pub(crate) fn is_in_charge(&self, caller: &Caller) -> bool {
        let roster = self.roster();
        let Some(view) = roster.view().filter(|it| !it.clusters.is_empty()) else {
            return true;
        };
        let own = self.name();
        if !caller.passed_to.is_empty() {
            return *caller.passed_to == own;
        }
        let stores = |name: &str, presence| match presence {
            Presence::Away => self.catalogue().is_storing(name) || self.is_undecided(name),
            Presence::WithoutStreams => false,
            Presence::WithStreams => true,
        };
        *caller.cluster == own
            || view
                .clusters
                .iter()
                .all(|it| match it.name == *caller.cluster {
                    true => !stores(&it.name, it.presence),
                    false if it.presence != Presence::WithStreams => true,
                    false => own < it.name && self.can_answer_clusters(),
                })
    }

    /// Returns the other cluster that a placement selects, if it does not select this one.
    pub(super) fn placed_cluster(&self, placement: &Placement, replicas: usize) -> Option<String> {
        let catalogue = self.catalogue();
        if !placement.cluster.is_empty() {
            let mut all = self.storing_clusters().into_iter();
            return all.find(|it| it.eq_ignore_ascii_case(&placement.cluster));
        }
        let is_enough = |members: &mut dyn Iterator<Item = &Vec<String>>| {
            let matching = members.filter(|tags| unmet_tag(tags, placement).is_none());
            matching.count() >= replicas
        };
        if placement.tags.is_empty() || is_enough(&mut catalogue.remaining().map(|it| &it.tags)) {
            return None;
        }
        let others = catalogue.clusters().values();
        let fitting = others.filter(|it| is_enough(&mut it.members.values()));
        let chosen = fitting.min_by_key(|it| !self.is_present(&it.name))?;
        Some(chosen.name.clone())
    }
}
