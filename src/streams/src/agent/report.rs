//! The state of a member for monitoring.

use serde_json::json;

use super::Agent;
use crate::api::short_hash;
use crate::cluster::{Entry, Founding, Progress, Stage};
use crate::group::group_name;
use crate::interface::{ClusterReport, StreamReport};
use crate::tasks::Groups;

impl Agent {
    pub(crate) fn report(&self, groups: &Groups) -> ClusterReport {
        let cluster = &self.cluster;
        let view = cluster.roster().view().cloned().unwrap_or_default();
        let group = self.seat.describe(groups);
        let size = groups
            .get(self.seat.id())
            .map_or(1 + view.members.len(), |it| {
                group.replicas.len() + usize::from(it.heard_leader().is_some())
            });
        let mut meta = json!({ "name": group.name, "cluster_size": size, "pending": 0, "replicas": group.replicas });
        if !group.leader.is_empty() {
            meta["peer"] = json!(short_hash(&group.leader));
            meta["leader"] = json!(group.leader);
        }
        let founding = self
            .founding(groups)
            .filter(|_| self.seat.fault().is_none() && !self.seat.is_guest());
        let lag = groups
            .get(self.seat.id())
            .filter(|_| founding.is_none())
            .and_then(|it| match it.lag() {
                _ if group.leader.is_empty() => {
                    Some(self.without_leader(it.other_members().iter()))
                }
                None if !self.seat.is_fresh() => Some("it is catching up".to_owned()),
                lag => it.failure().or(lag).map(str::to_owned),
            });
        let mut report = ClusterReport {
            meta,
            is_leader: cluster.is_leader(),
            has_company: self.seat.id() != 0 || !view.members.is_empty(),
            is_guest: self.seat.is_guest(),
            groups: groups.iter().count() as u64,
            handovers: groups.iter().filter(|it| it.is_stepping_down()).count() as u64,
            founding,
            conflicts: view
                .conflicts
                .iter()
                .chain(self.seat.fault())
                .cloned()
                .collect(),
            catalogue: lag,
            rescue: self.seat.rescue().wait(self.seat.id(), groups),
            is_removed: self.seat.is_removed(),
            is_superseded: self.seat.is_superseded(),
            strays: self
                .holdings
                .strays()
                .filter(|_| self.seat.is_fresh())
                .map(|it| it.path().to_owned())
                .collect(),
            ..ClusterReport::default()
        };
        for entry in cluster
            .catalogue()
            .entries()
            .filter(|it| it.stage == Stage::Live)
        {
            self.add_faults(entry, groups, &mut report);
        }
        report
    }

    /// Returns what the founding waits for, unless it is over.
    fn founding(&self, groups: &Groups) -> Option<String> {
        let Some(group) = groups.get(self.seat.id()) else {
            return Some(
                Founding::agreement(&self.cluster)
                    .err()
                    .unwrap_or_else(|| "two seconds without a change of the members".to_owned()),
            );
        };
        let catalogue = self.cluster.catalogue();
        let voters = group.voters();
        let missing = catalogue
            .founders()
            .iter()
            .find(|it| !voters.contains(it) || !self.cluster.roster().is_present(it));
        missing
            .filter(|_| !catalogue.is_complete())
            .map(|it| format!("the founder {it}"))
    }

    /// Says that a group with these members has no leader.
    fn without_leader<'a>(
        &self,
        members: impl Iterator<Item = &'a crate::interface::Member>,
    ) -> String {
        match Vec::from_iter(
            members
                .filter(|it| !self.cluster.roster().is_present(it))
                .cloned(),
        )
        .join(", ")
        {
            absent if absent.is_empty() => "it has no leader".to_owned(),
            absent => format!("it has no leader, and misses {absent}"),
        }
    }

    /// Returns why the copy of a stream on this member is not ready, and whether it lacks a leader.
    fn lag(&self, entry: &Entry, groups: &Groups) -> Option<(String, bool)> {
        let holding = self.holdings.observe(entry.id, groups)?;
        let is_served = matches!(holding.progress, Progress::Serving(_));
        let reason = match groups.get(entry.id) {
            Some(group)
                if !is_served
                    && (group.heard_leader().is_none() || !self.cluster.roster().is_led(entry)) =>
            {
                return Some((self.without_leader(entry.holders.iter()), true));
            }
            Some(group) => group.lag()?,
            None if !self.seat.is_fresh() => "it waits for the catalogue",
            None if self.holdings.is_loaded(entry.id) => return None,
            None => "it is loading",
        };
        Some((reason.to_owned(), false))
    }

    fn add_faults(&self, entry: &Entry, groups: &Groups, report: &mut ClusterReport) {
        if let Some((reason, is_leaderless)) = self.lag(entry, groups) {
            let faults = if is_leaderless {
                &mut report.leaderless
            } else {
                &mut report.behind
            };
            faults.add(&entry.account, &entry.config.name, &reason);
        }
        let absent = self.cluster.roster().absent(entry);
        let peers = groups
            .get(entry.id)
            .filter(|it| it.is_leader())
            .map(|it| it.describe().replicas)
            .unwrap_or_default();
        let reason = match peers.iter().find(|it| !it.current) {
            _ if !absent.is_empty() => format!("it misses {}", absent.join(", ")),
            Some(peer) => format!("its replica on {} is not current", peer.name),
            None if entry.wanted().len() < entry.config.replicas() => {
                "no further member can take a replica".to_owned()
            }
            None => return,
        };
        report
            .degraded
            .add(&entry.account, &entry.config.name, &reason);
    }

    /// Adds the group of a stream to its report.
    pub(crate) fn describe(&self, account: &str, groups: &Groups, stream: &mut StreamReport) {
        if let Some(entry) = self.cluster.catalogue().find(account, &stream.name) {
            stream.group = group_name(entry.id);
            stream.is_follower = self.holdings.serving_task(entry.id, groups).is_none();
            stream.lag = self.lag(&entry, groups).map(|it| it.0);
        }
    }
}
