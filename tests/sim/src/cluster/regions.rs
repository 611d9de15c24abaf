//! Clusters that gateways join, and the checks of these connections.
//!
//! A *region* is a [site](super::tree) with gateways. Regions have the lowest hosts, and each is
//! the top of a tree of leaves.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::gateway::RemoteCluster;

use super::Cluster;
use super::names::{GATEWAY_PORT, url_of};
use super::network::Link;
use super::plan::{HOSTS_MAX, HostId, Plan, RouteEntry};
use super::process::ProcessId;
use super::tree::Site;
use crate::history::{Fault, Msg};
use crate::rng::Rng;

/// Time for which servers wrap reply subjects, and remember those of others.
pub(super) const WRAPPING_TIME: Duration = Duration::from_secs(2);

impl Plan {
    /// Like [`new`](Self::new), for regions with leaves.
    pub(super) fn with_gateways(rng: &mut Rng) -> Self {
        let count = *rng.pick(&[2, 3, 4, 4, HOSTS_MAX, HOSTS_MAX]);
        let leaves = rng.below(3).min(count - 2);
        let mut plan = Plan::with_hosts(rng, count);
        plan.make_regions(rng, count - leaves);
        plan
    }

    /// Divides the first `count` hosts into two or three regions. The others become leaves.
    pub(super) fn make_regions(&mut self, rng: &mut Rng, count: usize) {
        self.remove_sites(rng);
        self.lists_all_regions = !rng.once_in(3);
        let mut lens = vec![1; rng.between(2, count.min(3))];
        for _ in lens.len()..count {
            let at = rng.below(lens.len());
            lens[at] += 1;
        }
        let mut first = 0;
        for len in lens {
            self.add_region(first..first + len);
            first += len;
        }
        self.add_sites(rng, first);
    }

    pub(super) fn add_region(&mut self, hosts: Range<HostId>) {
        for options in &mut self.hosts[hosts.clone()] {
            options.routes = hosts.clone().map(RouteEntry::Host).collect();
            options.has_cluster_name = true;
            options.advertises_name = false;
        }
        self.sites.push(Site {
            hosts,
            is_region: true,
            ..Site::default()
        });
    }

    pub(super) fn has_gateways(&self) -> bool {
        self.sites[0].is_region
    }

    /// Returns the first host of the site at the top of the tree of `host`.
    pub(super) fn region(&self, host: HostId) -> HostId {
        match self.hosts[host].hubs.first() {
            Some(&hub) => self.region(hub),
            None => self.site(host).hosts.start,
        }
    }

    fn other_regions(&self, host: HostId) -> impl Iterator<Item = &Site> {
        let sites = self.sites.iter();
        sites.filter(move |site| site.is_region && !site.hosts.contains(&host))
    }

    /// Returns the option `gateways` of a host.
    pub(super) fn listed_regions(&self, host: HostId) -> Vec<Arc<RemoteCluster>> {
        let is_first = self.site(host).hosts.start == host;
        let remote = |site: &Site| {
            let hosts = site.hosts.clone();
            let listed = hosts.filter(|&it| self.lists_all_regions || is_first && it == 0);
            Arc::new(RemoteCluster {
                name: site.name(),
                urls: listed.map(|it| url_of(it, GATEWAY_PORT)).collect(),
            })
        };
        let remotes = self.other_regions(host).map(remote);
        remotes.filter(|it| it.is_listed()).collect()
    }
}

impl Cluster<'_> {
    fn gateway_links(&self) -> impl Iterator<Item = &Link> {
        self.network.links.iter().filter(|link| link.is_gateway)
    }

    /// Returns the number of a server's gateway connections that are open, but not established.
    /// Interest and messages may already cross them.
    pub(super) fn starting_gateways(&self, process: ProcessId) -> usize {
        let ends = self.gateway_links().flat_map(|link| &link.ends);
        ends.filter(|end| end.process == process && end.is_open() && !end.is_route())
            .count()
    }

    /// Holds back the interest that a region announces, while its messages pass.
    pub(super) fn delay_interest(&mut self, host: HostId, time: Duration) {
        let region = self.plan.region(host);
        for link in self.network.links.iter_mut().filter(|it| it.is_gateway) {
            let acceptor = &mut link.ends[1];
            if self.plan.region(acceptor.host) == region {
                acceptor.held_until = acceptor.held_until.max(self.now + time);
            }
        }
    }

    /// Records that a server has reached another region. The messages of its last connection may
    /// still be on their way.
    pub(super) fn record_gateway(&mut self, own: ProcessId, other: ProcessId) {
        let [own, other] = [own, other].map(|process| self.processes[process].host);
        if !self.reached_regions.insert((own, self.plan.region(other))) {
            self.overtaken.push(self.unsettled_period());
        }
    }

    /// Returns whether later messages may overtake `msg`.
    pub(super) fn may_be_late(&self, msg: &Msg) -> bool {
        self.has_two_ways(msg) || self.overtaken.iter().any(|it| it.contains(&msg.sent))
    }

    /// Checks that a server has one working connection to each other region that it can know.
    /// Returns the number of its working gateway connections in both directions.
    pub(super) fn check_gateways(&mut self, process: ProcessId) -> usize {
        let server = &self.processes[process];
        if !self.plan.site(server.host).is_region {
            return 0;
        }
        let working = self.gateway_links().filter(|link| {
            link.ends.iter().any(|end| end.process == process)
                && link.is_intact()
                && self.is_only_route(link)
        });
        let working = Vec::from_iter(working);
        let runs = |host: HostId| self.running[host].is_some();
        // The server that has stopped for good may have had the only entry.
        let is_known = self.plan.lists_all_regions || (0..self.plan.hosts.len()).all(runs);
        let mut texts = Vec::new();
        for site in self.plan.other_regions(server.host) {
            let leads_there = |link: &&&Link| site.hosts.contains(&link.ends[1].host);
            let count = working.iter().filter(leads_there).count();
            if count > 1 || count == 0 && is_known && site.hosts.clone().any(runs) {
                texts.push(format!("{count} connections to {} work", site.name()));
            }
        }
        if self.starting_gateways(process) > 0 {
            texts.push("a gateway connection is neither established nor closed".to_owned());
        }
        let count = working.len();
        let findings = texts
            .iter()
            .map(|it| server.finding(Fault::WrongRoutes, it));
        self.findings.extend(findings);
        count
    }
}
