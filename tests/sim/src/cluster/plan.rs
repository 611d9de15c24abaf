//! Plan of a simulated cluster: its hosts, their options, and the events with their times.

use std::time::Duration;

use super::tree::Site;
use crate::rng::Rng;
use crate::scenario::{self, Action, ClientId};

/// Maximum number of hosts in a cluster.
pub(super) const HOSTS_MAX: usize = 5;
/// Maximum number of shards of a server, with the shard for the routes.
pub(super) const SHARDS_MAX: usize = 4;

/// Index of a host. One server runs on it at a time.
pub(super) type HostId = usize;

/// Entry in the option `routes` of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteEntry {
    /// One host, by its name or its address. See [`Plan::has_host_names`].
    Host(HostId),
    /// The name that stands for all hosts, including the own one.
    All,
}

/// Way in which the servers find each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// All servers list host 0.
    Seed,
    /// All servers list all hosts, including their own.
    FullLists,
    /// All servers list the name that stands for all hosts.
    OneName,
}

impl Topology {
    pub(super) fn random(rng: &mut Rng) -> Self {
        *rng.pick(&[Topology::Seed, Topology::FullLists, Topology::OneName])
    }

    /// Returns the option `routes` for a cluster of `hosts` hosts.
    pub(super) fn routes(self, hosts: usize) -> Vec<RouteEntry> {
        match self {
            Topology::Seed => vec![RouteEntry::Host(0)],
            Topology::FullLists => (0..hosts).map(RouteEntry::Host).collect(),
            Topology::OneName => vec![RouteEntry::All],
        }
    }
}

/// Worst kind of fault in a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// There are no faults.
    Healthy,
    /// Faults are short and come one at a time. Every route must survive them.
    Mild,
    /// Faults of all kinds and lengths overlap.
    Severe,
}

/// Fault of one connection between two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Both servers see a reset.
    Reset,
    /// One server sees a reset. The other one gets a reset when it writes.
    ResetOneEnd,
    /// One server sees a reset, and the other one is never told.
    HalfOpen,
    /// Nothing arrives in one direction any more.
    DeadOneWay,
    /// Nothing arrives in either direction any more.
    Dead,
}

/// Something that happens to a cluster at a planned time.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// A server with a new id starts. With `moves`, the host gets another address first.
    Start { host: HostId, moves: bool },
    /// A server is killed. With `is_silent`, its host loses power, so that nobody is told.
    Crash { host: HostId, is_silent: bool },
    /// The names get the current address of a host, or lose it if its server is not running.
    UpdateNames(HostId),
    /// No data passes from one host to another for some time. It arrives afterwards.
    Partition {
        from: HostId,
        to: HostId,
        time: Duration,
    },
    /// One shard of a server, or all of them, do not run for some time.
    Pause {
        host: HostId,
        shard: Option<usize>,
        time: Duration,
    },
    /// The interest that the region of a host announces to the others is delayed for some time.
    DelayInterest(HostId, Duration),
    /// A random connection between a host and another one is damaged.
    Break(HostId, Damage),
    /// A server reloads its options, with these `routes` and another address for clients.
    Reload(HostId, Vec<RouteEntry>),
    /// Actions are appended to the script of a client.
    Act(ClientId, Vec<Action>),
    /// The quiet time has passed, and the mesh must be complete.
    CheckMesh,
}

/// Options of the servers on one host.
#[derive(Clone, Debug)]
pub(super) struct HostOptions {
    /// Number of shards with clients. The shard for the routes follows them.
    pub(super) client_shards: usize,
    pub(super) routes: Vec<RouteEntry>,
    /// Hosts in the URLs of the remote. They are in one site.
    pub(super) hubs: Vec<HostId>,
    /// Whether the name of the cluster is configured, or that of a single server in a tree.
    pub(super) has_cluster_name: bool,
    /// Whether the other servers are told the name of the host instead of its address.
    pub(super) advertises_name: bool,
    /// Whether the server knows its own address. Behind NAT, it only finds out by dialling it.
    pub(super) knows_address: bool,
}

/// Everything about a simulated cluster that is decided before it runs.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) topology: Topology,
    pub(super) severity: Severity,
    /// Whether `routes` lists single hosts by name. Only then can their addresses change.
    pub(super) has_host_names: bool,
    /// Whether each server of a region lists all servers of the others. Otherwise only the first
    /// server of each region has an entry, which names host 0.
    pub(super) lists_all_regions: bool,
    /// Option `ping_interval` of the routes.
    pub(super) ping_interval: Duration,
    pub(super) hosts: Vec<HostOptions>,
    /// Sites in the order of their hosts.
    pub(super) sites: Vec<Site>,
    /// Host and settings of each client.
    pub(super) clients: Vec<(HostId, scenario::Plan)>,
    /// Events with their times since the start of the simulation.
    pub(super) events: Vec<(Duration, Event)>,
}

impl Plan {
    /// Chooses the hosts and their options. The plan has no clients and no events yet.
    pub(super) fn new(rng: &mut Rng) -> Self {
        let count = *rng.pick(&[2, 2, 3, 3, 3, 3, 3, 4, 4, HOSTS_MAX]);
        Plan::with_hosts(rng, count)
    }

    /// Like [`new`](Self::new), for a tree of leaves.
    pub(super) fn with_leaves(rng: &mut Rng) -> Self {
        let count = *rng.pick(&[2, 3, 3, 4, 4, HOSTS_MAX]);
        let mut plan = Plan::with_hosts(rng, count);
        plan.remove_sites(rng);
        plan.add_sites(rng, 0);
        plan
    }

    /// Chooses the options of `count` hosts. A single one has no routes.
    pub(super) fn with_hosts(rng: &mut Rng, count: usize) -> Self {
        let topology = Topology::random(rng);
        let has_host_names = rng.once_in(2);
        let named_hosts = *rng.pick(&[0, 1, count, count]);
        let host = |at| HostOptions {
            client_shards: *rng.pick(&[1, 1, 2, 2, SHARDS_MAX - 1]),
            routes: topology.routes(count),
            hubs: Vec::new(),
            has_cluster_name: count - at <= named_hosts,
            advertises_name: has_host_names && rng.once_in(4),
            knows_address: !rng.once_in(4),
        };
        let hosts = (0..count).map(host).collect();
        Plan {
            topology,
            severity: match rng.below(5) {
                0 => Severity::Healthy,
                1 => Severity::Mild,
                _ => Severity::Severe,
            },
            has_host_names,
            lists_all_regions: true,
            ping_interval: Duration::from_secs(*rng.pick(&[5, 30, 30, 30, 120, 120])),
            hosts,
            sites: vec![Site {
                hosts: 0..count,
                ..Site::default()
            }],
            clients: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Returns the number of shards with clients. Without routes, that is every shard.
    pub(super) fn client_shards(&self, host: HostId) -> usize {
        self.hosts[host].client_shards + usize::from(self.hosts.len() == 1)
    }

    pub(super) fn add(&mut self, at: Duration, event: Event) {
        self.events.push((at, event));
    }
}

/// Returns one of the given numbers of milliseconds.
pub(super) fn pick_millis(rng: &mut Rng, millis: &[u64]) -> Duration {
    Duration::from_millis(*rng.pick(millis))
}
