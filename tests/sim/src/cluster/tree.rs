//! Trees of servers and clusters that leaf connections join, and the paths through them.
//!
//! A *site* is a single server or a cluster. Each of its servers dials one server of the site
//! above. A cluster without leaves is a tree of one site.

use std::ops::Range;

use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::leaf::Remote;

use super::names::{LEAF_PORT, url_of};
use super::plan::{HostId, Plan, RouteEntry, Topology, pick_millis};
use super::rests::Rest;
use crate::rng::Rng;

/// The only subject in deny lists.
pub(super) const DENIED: &str = "b.x";

/// Single server or cluster in a tree.
#[derive(Clone, Debug, Default)]
pub(super) struct Site {
    pub(super) hosts: Range<HostId>,
    /// Whether it has gateways, and thus no hub.
    pub(super) is_region: bool,
    /// Option `reconnect` of its servers.
    pub(super) reconnect_millis: u64,
    /// Whether [`DENIED`] is in the `deny_imports` of its remotes.
    pub(super) denies_import: bool,
    /// Whether it is in their `deny_exports`.
    pub(super) denies_export: bool,
}

impl Site {
    /// Returns the name of its cluster, if that is configured.
    pub(super) fn name(&self) -> String {
        format!("site{}", self.hosts.start)
    }
}

impl Plan {
    /// Prepares the plan for a division into several sites.
    pub(super) fn remove_sites(&mut self, rng: &mut Rng) {
        // With an address that is out of date, a server could join the wrong site.
        self.has_host_names = false;
        self.topology = Topology::FullLists;
        self.ping_interval = pick_millis(rng, &[5_000, 30_000, 30_000]);
        self.sites.clear();
    }

    /// Divides the hosts from `first` into sites, so that there are at least two. A hub has lower
    /// numbers than its leaves.
    pub(super) fn add_sites(&mut self, rng: &mut Rng, mut first: HostId) {
        let count = self.hosts.len();
        while first < count {
            let len = (count - first.max(1)).min(*rng.pick(&[1, 1, 1, 2, 2, 3]));
            self.add_site(rng, first..first + len);
            first += len;
        }
    }

    fn add_site(&mut self, rng: &mut Rng, hosts: Range<HostId>) {
        let above = self.sites.get(rng.below(self.sites.len()));
        let hubs = Vec::from_iter(above.into_iter().flat_map(|site| site.hosts.clone()));
        // Only by their name does a hub know the members of a cluster that have lost their route.
        let has_name = rng.once_in(2) || hosts.len() > 1 && above.is_some();
        for options in &mut self.hosts[hosts.clone()] {
            options.routes = hosts.clone().map(RouteEntry::Host).collect();
            options.has_cluster_name = has_name;
            options.advertises_name = false;
            options.hubs = match !hubs.is_empty() && rng.once_in(2) {
                true => vec![*rng.pick(&hubs)],
                false => hubs.clone(),
            };
        }
        self.sites.push(Site {
            hosts,
            is_region: false,
            reconnect_millis: *rng.pick(&[300, 1_000, 2_000]),
            denies_import: rng.once_in(5),
            denies_export: rng.once_in(5),
        });
    }

    /// Returns the remote of a host, or `None` at the top of the tree.
    pub(super) fn remote(&self, host: HostId) -> Option<Remote> {
        let list = |denies: bool| Vec::from_iter(denies.then(|| DENIED.to_owned()));
        let hubs = &self.hosts[host].hubs;
        (!hubs.is_empty()).then(|| Remote {
            account: DEFAULT_ACCOUNT.into(),
            urls: hubs.iter().map(|&hub| url_of(hub, LEAF_PORT)).collect(),
            ignores_discovered: true,
            deny_imports: list(self.site(host).denies_import),
            deny_exports: list(self.site(host).denies_export),
            ..Remote::default()
        })
    }

    pub(super) fn has_leaves(&self) -> bool {
        self.hosts.iter().any(|host| !host.hubs.is_empty())
    }

    pub(super) fn has_several_sites(&self) -> bool {
        self.sites.len() > 1
    }

    pub(super) fn site(&self, host: HostId) -> &Site {
        &self.sites[self.sites.partition_point(|site| site.hosts.end <= host)]
    }

    pub(super) fn is_same_site(&self, a: HostId, b: HostId) -> bool {
        self.site(a).hosts.contains(&b)
    }

    /// Returns whether a deny list stops a message on its way between two hosts.
    pub(super) fn denies(&self, subject: &str, from: HostId, to: HostId) -> bool {
        if subject != DENIED || self.is_same_site(from, to) || self.site(from.max(to)).is_region {
            false
        } else if from > to {
            self.site(from).denies_export || self.denies(subject, self.hosts[from].hubs[0], to)
        } else {
            self.site(to).denies_import || self.denies(subject, from, self.hosts[to].hubs[0])
        }
    }

    /// Returns the links that a message passes between two hosts, or `None` unless all are settled.
    /// It goes up to the first common site, over at most one route, and down again. Between two
    /// regions, a gateway precedes that route.
    pub(super) fn path(&self, rest: &Rest, from: HostId, to: HostId) -> Option<Vec<usize>> {
        if from == to {
            return Some(Vec::new());
        }
        let leaf = from.max(to);
        let links = rest.servers[leaf]?.links;
        if self.is_same_site(from, to) {
            return Some(vec![links[from.min(to)]?]);
        }
        if self.site(leaf).is_region {
            let (gateways, mut peers) = (rest.servers[from]?.gateways, self.site(to).hosts.clone());
            let (peer, link) = peers.find_map(|peer| Some((peer, gateways[peer]?)))?;
            return Some([vec![link], self.path(rest, peer, to)?].concat());
        }
        let mut hubs = self.hosts[leaf].hubs.iter();
        let (hub, link) = hubs.find_map(|&hub| Some((hub, links[hub]?)))?;
        Some(match leaf == from {
            true => [vec![link], self.path(rest, hub, to)?].concat(),
            false => [self.path(rest, from, hub)?, vec![link]].concat(),
        })
    }
}
