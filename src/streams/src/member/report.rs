//! The state of a member for monitoring.

use gnatsd_core::permissions::Permissions;
use serde_json::json;

use super::Agent;
use crate::api::short_hash;
use crate::catalogue::{Cluster, Entry, Founding, Progress, Roster, Stage, needs_rescue};
use crate::consensus::group_name;
use crate::interface::{
    AbsentMember, ClusterReport, GroupReport, IllMember, IllPart, LostFiles, Member, ReplicaReport,
    StreamFault, StreamReport, join_names,
};
use crate::services::Ailment;
use crate::tasks::Groups;

/// Most streams in the overview.
const OVERVIEW_MAX: usize = 1000;

/// Returns why a member has no current copy of a stream. `None` stands for the catalogue.
fn fault<'a>(roster: &'a Roster, member: &str, entry: Option<&Entry>) -> Option<&'a str> {
    let Some(pulse) = roster.pulse(member) else {
        return Some("it is down");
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
            is_absent: !roster.is_present(member),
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
        bytes: server.map(|it| it.1.bytes),
        consumers: server.map(|it| it.1.consumers),
        replicas: entry.holders.iter().map(replica).collect(),
    }
}

/// The absent voters of a group.
struct Shortfall<'a> {
    absent: Vec<&'a Member>,
    /// How many of them a majority needs.
    needed: usize,
}

fn shortfall<'a>(roster: &Roster, voters: &'a [Member]) -> Shortfall<'a> {
    let mut absent = Vec::from_iter(voters.iter().filter(|it| !roster.is_present(it)));
    absent.sort();
    let needed = (voters.len() / 2 + 1).saturating_sub(voters.len() - absent.len());
    let needed = needed.min(absent.len());
    Shortfall { absent, needed }
}

/// Says why a group has no leader.
fn without_leader(Shortfall { absent, needed }: Shortfall) -> String {
    let names = match needed {
        0 => return "its election has no result yet".to_owned(),
        1 => join_names(&absent, "or"),
        _ if needed == absent.len() => join_names(&absent, "and"),
        _ => format!("{needed} of {}", join_names(&absent, "and")),
    };
    format!("it needs {names} to elect a leader")
}

/// Says that these members are down.
fn are_down(members: &[&Member]) -> String {
    let verb = if members.len() == 1 { "is" } else { "are" };
    format!("{} {verb} down", join_names(members, "and"))
}

fn stream_fault(entry: &Entry, reason: String, is_symptom: bool) -> StreamFault {
    StreamFault {
        account: entry.account.clone(),
        stream: entry.config.name.clone(),
        reason,
        is_symptom,
        is_served_elsewhere: false,
    }
}

/// Returns whether a member is absent without a removal, or has an ill disk.
fn is_impaired(report: &ClusterReport, member: &str) -> bool {
    let mut absent = report.absent_members.iter().filter(|it| !it.is_removed);
    let ill = report.ill_members.iter();
    let mut ill = ill.filter(|it| it.part != IllPart::Clock);
    absent.any(|it| it.name == member) || ill.any(|it| it.name == member)
}

/// Returns whether a stream has no fault, and can spare a member. Its group would not sleep
/// otherwise.
fn is_resting(entry: &Entry, groups: &Groups, report: &ClusterReport) -> bool {
    report.absent_members.is_empty()
        && report.ill_members.is_empty()
        && entry.holders.len() == entry.config.replicas()
        && entry.holders.len() > 2
        && groups.is_asleep(entry.id)
}

/// Adds what absent and ill holders mean for a stream. `is_own` says whether this member has it.
fn add_impact(cluster: &Cluster, entry: &Entry, is_own: bool, report: &mut ClusterReport) {
    let roster = &*cluster.roster();
    let holders = &entry.holders;
    let Shortfall { absent, needed } = shortfall(roster, holders);
    let is_symptom = holders.iter().any(|it| is_impaired(report, it));
    // Before its first pulse, this member is absent from its own roster.

    if needed > 0 && !roster.is_led(entry) {
        report.needs_rescue |= needs_rescue(cluster, entry, &roster.absent(entry));
        if !is_own {
            let fault = stream_fault(entry, are_down(&absent), true);
            report.offline.push(fault);
        }
        for name in absent
            .iter()
            .filter(|it| **it != cluster.own())
            .map(ToString::to_string)
        {
            if report.absent_members.iter().all(|it| it.name != name) {
                let is_removed = true;
                report
                    .absent_members
                    .push(AbsentMember { name, is_removed });
            }
        }
    } else if is_symptom && holders.len() == 1 {
        let fault = stream_fault(entry, String::new(), true);
        report.on_ill_disks.push(fault);
    } else if is_symptom && roster.is_led(entry) {
        let is_current = |it: &&Member| fault(roster, it, Some(entry)).is_none();
        let current = holders.iter().filter(is_current).count();
        if current < holders.len() {
            *report.reduced.entry((current, holders.len())).or_default() += 1;
        }
    }
}

impl Agent {
    pub(crate) fn report(&self, groups: &Groups, with_overview: bool) -> ClusterReport {
        let mut report = self.report_of_seat(groups);
        let catalogue = self.cluster.catalogue();
        let is_own = |entry: &Entry| entry.holders.contains(self.cluster.own());
        let mut live = Vec::from_iter(catalogue.entries().filter(|it| it.stage == Stage::Live));
        let unmoved = live.iter().find(|it| report.is_removed && is_own(it));
        let unmoved = unmoved.map(|it| format!("the stream {} has not moved yet", it.config.name));
        if report.is_superseded || (report.is_removed && unmoved.is_none()) {
            // This member has left the cluster. Reporting a lost majority would invite a rescue.
            report.catalogue = None;
            report.needs_rescue = false;
            return report;
        }
        for entry in live.extract_if(.., |it| it.doubt.is_some()) {
            report.doubts.add(
                &entry.account,
                &entry.config.name,
                entry.doubt.as_deref().unwrap_or_default(),
            );
        }
        report.stream_count = live.len() + report.doubts.count;
        let absent = catalogue
            .remaining()
            .filter(|it| it.name != *self.cluster.own())
            .filter(|it| !self.cluster.roster().is_present(&it.name));
        report.absent_members.extend(absent.map(|it| AbsentMember {
            name: it.name.to_string(),
            is_removed: false,
        }));
        let awake = Vec::from_iter(live.iter().filter(|it| !is_resting(it, groups, &report)));
        for entry in &awake {
            add_impact(&self.cluster, entry, is_own(entry), &mut report);
            self.add_faults(entry, groups, &mut report);
        }
        report.absent_members.sort_by(|a, b| a.name.cmp(&b.name));
        report.needed_for = unmoved.or_else(|| self.need(None, groups)).or_else(|| {
            awake
                .iter()
                .filter(|it| is_own(it))
                .find_map(|it| self.need(Some(it), groups))
        });
        if with_overview && self.catalogue_replica.id() != 0 {
            let roster = self.cluster.roster();
            live.sort_by_cached_key(|entry| {
                let is_well = |it: &Member| fault(&roster, it, Some(entry)).is_none();
                (entry.holders.iter().all(is_well), !is_own(entry))
            });
            let members = catalogue.remaining().map(|it| ReplicaReport {
                member: it.name.to_string(),
                is_absent: !roster.is_present(&it.name),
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
            .get(entry.map_or(self.catalogue_replica.id(), |it| it.id))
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
        let name = entry.map_or("the list of streams".to_owned(), |it| {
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
        let group = self.catalogue_replica.describe(groups);
        let size = groups
            .get(self.catalogue_replica.id())
            .map_or(1 + view.members.len(), |it| {
                group.replicas.len() + usize::from(it.heard_leader().is_some())
            });
        let mut meta = json!({ "name": group.name, "cluster_size": size, "pending": 0, "replicas": group.replicas });
        if !group.leader.is_empty() {
            meta["peer"] = json!(short_hash(&group.leader));
            meta["leader"] = json!(group.leader);
        }
        let founding = self.founding(groups).filter(|_| {
            self.catalogue_replica.fault().is_none() && !self.catalogue_replica.is_guest()
        });
        let replica = groups
            .get(self.catalogue_replica.id())
            .filter(|_| founding.is_none());
        let voters = replica.as_ref().map(|it| it.voters()).unwrap_or_default();
        let is_leaderless = replica.is_some() && group.leader.is_empty() && !groups.lack_room();
        let lag = replica.and_then(|it| match it.lag() {
            _ if is_leaderless => Some(without_leader(shortfall(&cluster.roster(), &voters))),
            None if !self.catalogue_replica.is_fresh() => Some("it is catching up".to_owned()),
            lag => it.failure().or(lag).map(str::to_owned),
        });
        let lacks_majority = shortfall(&cluster.roster(), &voters).needed > 0;
        // Each side of a conflict sees it, and the one with the majority is right.
        let (conflicts, outsiders) = match lacks_majority || voters.is_empty() {
            true => (view.conflicts, Vec::new()),
            false => (Vec::new(), view.conflicts),
        };
        ClusterReport {
            meta,
            is_leader: cluster.is_leader(),
            has_company: self.catalogue_replica.id() != 0 || !view.members.is_empty(),
            is_guest: self.catalogue_replica.is_guest(),
            groups: groups.count() as u64,
            handovers: (groups.awake())
                .filter(|it| it.is_stepping_down() || it.is_relaying())
                .count() as u64,
            takeover: self.catalogue_replica.takeover().status(),
            founding,
            conflicts: conflicts
                .into_iter()
                .chain(self.catalogue_replica.fault().cloned())
                .collect(),
            outsiders,
            lost_files: self.lost_files().filter(|_| is_leaderless),
            catalogue: lag,
            is_catalogue_leaderless: is_leaderless,
            needs_rescue: lacks_majority,
            rescue: self
                .catalogue_replica
                .rescue()
                .wait(self.catalogue_replica.id(), groups),
            is_removed: self.catalogue_replica.is_removed(),
            obstacle: self.obstacle(),
            ill_members: self.ill_members(),
            is_superseded: self.catalogue_replica.is_superseded(),
            strays: self.strays(),
            ..ClusterReport::default()
        }
    }

    fn strays(&self) -> Vec<String> {
        let all = self
            .holdings
            .strays()
            .values()
            .filter(|_| self.catalogue_replica.is_fresh());
        all.map(|it| it.path().to_owned()).collect()
    }

    /// Returns the members with empty stores, if they are half or more.
    fn lost_files(&self) -> Option<LostFiles> {
        let roster = self.cluster.roster();
        let (kept, empty): (Vec<_>, Vec<_>) = roster.fellows().partition(|it| it.has_files);
        let keeper = kept.first().filter(|_| empty.len() >= kept.len())?;
        Some(LostFiles {
            members: empty.iter().map(|it| it.profile.name.to_string()).collect(),
            keeper: keeper.profile.name.to_string(),
        })
    }

    fn ill_members(&self) -> Vec<IllMember> {
        let roster = self.cluster.roster();
        let ill = roster.fellows().filter_map(|it| {
            let ailment = it.health.ailment()?;
            Some(IllMember {
                name: it.profile.name.to_string(),
                is_own: it.profile.name == *self.cluster.own(),
                reason: ailment.describe(),
                part: match ailment {
                    Ailment::Failing | Ailment::Hanging | Ailment::Slow => IllPart::Disk,
                    Ailment::Full => IllPart::Space,
                    Ailment::Clock => IllPart::Clock,
                },
            })
        });
        ill.collect()
    }

    fn obstacle(&self) -> Option<String> {
        if let Some(member) = self.cluster.roster().with_other_accounts() {
            return Some(format!("{member} has JetStream for other accounts"));
        }
        if let Some((member, domain)) = self.cluster.roster().with_other_domain() {
            return Some(format!("{member} has the JetStream domain \"{domain}\""));
        }
        if let Some(name) = self.cluster.unlisted_cluster() {
            return Some(format!(
                "the cluster {name} does not list its streams. It has no leader, or the JetStream \
                 of nats-server"
            ));
        }
        if let Some(twin) = self.cluster.catalogue().twin() {
            return Some(format!(
                "the cluster {} also has a stream {} in the account {}",
                twin.cluster, twin.config.name, twin.account
            ));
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
        let Some(group) = groups.get(self.catalogue_replica.id()) else {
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
                let voters = Some(group.voters()).filter(|it| !it.is_empty());
                let voters = voters.as_ref().unwrap_or(&entry.holders);
                let shortfall = shortfall(&self.cluster.roster(), voters);
                return Some((without_leader(shortfall), true));
            }
            Some(group) => group.lag()?,
            None if !self.catalogue_replica.is_fresh() => "it waits for the catalogue",
            None if self.holdings.is_loaded(entry.id) => return None,
            None => "it is loading",
        };
        Some((reason.to_owned(), false))
    }

    fn add_faults(&self, entry: &Entry, groups: &Groups, report: &mut ClusterReport) {
        let is_symptom = entry.holders.iter().any(|it| is_impaired(report, it));
        let roster = self.cluster.roster();
        let Shortfall { absent, needed } = shortfall(&roster, &entry.holders);
        // Without a leader, a removed member explains a fault, too.
        let lacks_holders = needed > 0 && !roster.is_led(entry);
        match self.lag(entry, groups) {
            Some((reason, true)) => {
                let is_symptom = is_symptom || lacks_holders;
                report
                    .leaderless
                    .push(stream_fault(entry, reason, is_symptom));
            }
            Some((reason, false)) => {
                // Without a majority, the catalogue lets no stream start.
                let waits = report.needs_rescue && !self.catalogue_replica.is_fresh();
                let is_symptom = waits || is_impaired(report, self.cluster.own());
                report.behind.push(stream_fault(entry, reason, is_symptom));
            }
            None => {}
        }
        let peers = groups
            .get(entry.id)
            .filter(|it| it.is_leader())
            .map(|it| it.describe().replicas)
            .unwrap_or_default();
        let (reason, is_symptom) = match peers.iter().find(|it| !it.current) {
            _ if !absent.is_empty() => (are_down(&absent), is_symptom || lacks_holders),
            Some(peer) => {
                let fault = fault(&roster, &peer.name, Some(entry)).unwrap_or("it is not current");
                let reason = format!("on {}, {fault}", peer.name);
                (reason, is_impaired(report, &peer.name))
            }
            None if entry.wanted().len() < entry.config.replicas() => {
                ("no further member can take a replica".to_owned(), false)
            }
            None => return,
        };
        report
            .degraded
            .push(stream_fault(entry, reason, is_symptom));
    }

    /// Returns whether another member serves the stream that has this fault here.
    pub(crate) fn is_served_elsewhere(&self, fault: &StreamFault) -> bool {
        let roster = self.cluster.roster();
        let entry = self.cluster.catalogue().find(&fault.account, &fault.stream);
        let server = entry.as_ref().and_then(|it| roster.server(it));
        server.is_some_and(|(member, it)| member != self.cluster.own() && it.failure.is_none())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_names_whom_a_majority_needs() {
        let members = ["n3", "n2", "n4"].map(Member::from);
        let absent = Vec::from_iter(&members);
        for (count, needed, text) in [
            (1, 0, "its election has no result yet"),
            (1, 1, "it needs n3 to elect a leader"),
            (2, 1, "it needs n3 or n2 to elect a leader"),
            (2, 2, "it needs n3 and n2 to elect a leader"),
            (3, 2, "it needs 2 of n3, n2 and n4 to elect a leader"),
        ] {
            let absent = absent[..count].to_vec();
            assert_eq!(without_leader(Shortfall { absent, needed }), text);
        }
    }
}
