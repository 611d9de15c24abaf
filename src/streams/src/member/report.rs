//! The state of a member for monitoring.

use gnatsd_core::permissions::Permissions;
use serde_json::json;

use super::Agent;
use crate::api::short_hash;
use crate::catalogue::{Entry, Founding, Progress, Roster, Stage};
use crate::consensus::group_name;
use crate::interface::{
    ClusterReport, GroupReport, IllMember, Member, ReplicaReport, StreamReport,
};
use crate::tasks::Groups;

/// Most streams in the overview.
const OVERVIEW_MAX: usize = 1000;

/// Returns why a member has no current copy of a stream. `None` stands for the catalogue.
fn fault<'a>(roster: &'a Roster, member: &str, entry: Option<&Entry>) -> Option<&'a str> {
    let Some(pulse) = roster.pulse(member) else {
        return Some("it is absent");
    };
    let Some(entry) = entry else {
        return (!pulse.is_current).then_some("it is not current");
    };
    let Some(holding) = roster.holding(member, entry.id) else {
        return Some("it has no copy yet");
    };
    let is_running = matches!(
        holding.progress,
        Progress::Serving(_) | Progress::Following(_)
    );
    let reason = holding.failure.as_deref().or(holding.lag.as_deref());
    reason.or((!is_running).then_some("it is not ready"))
}

fn stream_overview(roster: &Roster, entry: &Entry) -> GroupReport {
    let server = roster.server(entry);
    let replica = |member: &Member| {
        let fault = fault(roster, member, Some(entry));
        let pair = roster.holding(member, entry.id).zip(server.map(|it| it.1));
        ReplicaReport {
            member: member.to_string(),
            fault: fault.map(str::to_owned),
            // Members report at different times, so the sequences of current copies differ, too.
            lag: pair
                .map(|(own, leader)| fault.map_or(0, |_| leader.last.saturating_sub(own.last))),
            progress: fault.and(pair).and_then(|(own, leader)| {
                let bytes = own.bytes.saturating_add(own.staged?).min(leader.bytes);
                Some(bytes as f64 / leader.bytes.max(1) as f64)
            }),
        }
    };
    GroupReport {
        account: entry.account.clone(),
        stream: entry.config.name.clone(),
        leader: server.map(|it| it.0.to_string()),
        replicas: entry.holders.iter().map(replica).collect(),
    }
}

impl Agent {
    pub(crate) fn report(&self, groups: &Groups, with_overview: bool) -> ClusterReport {
        let mut report = self.report_of_seat(groups);
        if report.is_superseded || (report.is_removed && report.groups <= 1) {
            // This member has left the cluster. Reporting a lost majority would invite a rescue.
            report.catalogue = None;
            return report;
        }
        let catalogue = self.cluster.catalogue();
        let mut live = Vec::from_iter(catalogue.entries().filter(|it| it.stage == Stage::Live));
        for entry in live.extract_if(.., |it| it.doubt.is_some()) {
            report.doubts.add(
                &entry.account,
                &entry.config.name,
                entry.doubt.as_deref().unwrap_or_default(),
            );
        }
        for entry in &live {
            self.add_faults(entry, groups, &mut report);
        }
        let is_own = |entry: &Entry| entry.holders.contains(self.cluster.own());
        report.needed_for = self.need(None, groups).or_else(|| {
            live.iter()
                .filter(|it| is_own(it))
                .find_map(|it| self.need(Some(it), groups))
        });
        if with_overview && self.seat.id() != 0 {
            let roster = self.cluster.roster();
            live.sort_by_cached_key(|entry| {
                let is_well = |it: &Member| fault(&roster, it, Some(entry)).is_none();
                (entry.holders.iter().all(is_well), !is_own(entry))
            });
            let members = catalogue.remaining().map(|it| ReplicaReport {
                member: it.name.to_string(),
                fault: fault(&roster, &it.name, None).map(str::to_owned),
                ..ReplicaReport::default()
            });
            report.overview.push(GroupReport {
                leader: report.meta["leader"].as_str().map(str::to_owned),
                replicas: members.collect(),
                ..GroupReport::default()
            });
            report.overview.extend(
                live.iter()
                    .take(OVERVIEW_MAX)
                    .map(|it| stream_overview(&roster, it)),
            );
        }
        report
    }

    /// Returns why a stream needs this member. `None` stands for the catalogue.
    fn need(&self, entry: Option<&Entry>, groups: &Groups) -> Option<String> {
        let own = self.cluster.own();
        let roster = self.cluster.roster();
        let voters = groups
            .get(entry.map_or(self.seat.id(), |it| it.id))
            .map(|it| it.voters())
            .filter(|it| !it.is_empty())
            .or_else(|| Some(entry?.holders.clone()))?;
        let current = voters
            .iter()
            .filter(|it| *it != own && fault(&roster, it, entry).is_none())
            .count();
        if !voters.contains(own) || 2 * current > voters.len() {
            return None;
        }
        let name = entry.map_or("the catalogue".to_owned(), |it| {
            format!("the stream {}", it.config.name)
        });
        Some(match voters.len() {
            1 => format!("{name} has no other replica"),
            all => format!("{name} would keep {current} of {all} voters"),
        })
    }

    fn report_of_seat(&self, groups: &Groups) -> ClusterReport {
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
                _ if group.leader.is_empty() && !groups.lack_room() => {
                    Some(self.without_leader(it.other_members().iter()))
                }
                None if !self.seat.is_fresh() => Some("it is catching up".to_owned()),
                lag => it.failure().or(lag).map(str::to_owned),
            });
        ClusterReport {
            meta,
            is_leader: cluster.is_leader(),
            has_company: self.seat.id() != 0 || !view.members.is_empty(),
            is_guest: self.seat.is_guest(),
            groups: groups.iter().count() as u64,
            handovers: groups.iter().filter(|it| it.is_stepping_down()).count() as u64,
            takeover: self.seat.takeover().status(),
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
            obstacle: self.obstacle(),
            ill_members: self.ill_members(),
            is_superseded: self.seat.is_superseded(),
            strays: self
                .holdings
                .strays()
                .values()
                .filter(|_| self.seat.is_fresh())
                .map(|it| it.path().to_owned())
                .collect(),
            ..ClusterReport::default()
        }
    }

    fn ill_members(&self) -> Vec<IllMember> {
        let roster = self.cluster.roster();
        let ill = roster.fellows().filter_map(|it| {
            Some(IllMember {
                name: it.profile.name.to_string(),
                is_own: it.profile.name == *self.cluster.own(),
                reason: it.health.ailment()?.describe(),
            })
        });
        ill.collect()
    }

    fn obstacle(&self) -> Option<String> {
        if let Some(member) = self.cluster.roster().with_other_accounts() {
            return Some(format!("{member} has JetStream for other accounts"));
        }
        let routes = Permissions::new(
            self.cluster
                .services()
                .options()
                .cluster
                .as_ref()?
                .permissions
                .clone()?,
        );
        let passes = |it: &[u8]| routes.may_publish(it) && routes.may_receive(it);
        let catalogue = self.cluster.catalogue();
        let subjects = catalogue
            .entries()
            .flat_map(|it| &it.config.subjects)
            .map(String::as_str);
        let blocked = ["$JS.API.INFO"]
            .into_iter()
            .chain(subjects)
            .find(|it| !passes(it.as_bytes()))?;
        Some(format!("the permissions of the routes block {blocked}"))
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

    /// Says why a group with these members has no leader.
    fn without_leader<'a>(&self, members: impl Iterator<Item = &'a Member>) -> String {
        match Vec::from_iter(
            members
                .filter(|it| !self.cluster.roster().is_present(it))
                .cloned(),
        )
        .join(", ")
        {
            absent if absent.is_empty() => "its election has no result yet".to_owned(),
            absent => format!("its election misses {absent}"),
        }
    }

    /// Returns why the copy of a stream on this member is not ready, and whether it lacks a leader.
    fn lag(&self, entry: &Entry, groups: &Groups) -> Option<(String, bool)> {
        let holding = self.holdings.observe(entry.id, groups)?;
        let is_served = matches!(holding.progress, Progress::Serving(_));
        let reason = match groups.get(entry.id) {
            _ if entry.is_importing
                && self.cluster.roster().absent(entry).is_empty()
                && !is_served =>
            {
                "its import is being replicated"
            }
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
            _ if absent.len() == entry.holders.len() => {
                format!("it is offline without {}", absent.join(", "))
            }
            _ if !absent.is_empty() => format!("it misses {}", absent.join(", ")),
            Some(peer) => format!(
                "on {}, {}",
                peer.name,
                fault(&self.cluster.roster(), &peer.name, Some(entry))
                    .unwrap_or("it is not current")
            ),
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
