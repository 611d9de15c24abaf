//! Servers for a simulation that brings its own streams, clients and faults.

use std::cell::RefMut;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::accounts::{Accounts, AccountsSpec};
use gnatsd_core::engine::{Limits, NewConnection, PortRules, Timeouts};
use gnatsd_core::link::LinkCommand;
use gnatsd_core::link::members::RouteCommand;
use gnatsd_core::mqtt::MqttConfig;
use gnatsd_core::port::PortKind;
use gnatsd_core::time::Time;

use super::device_socket::DeviceSocket;
use super::plan::{Damage, Plan, Severity, Topology};
use super::{Cluster, LONE_STEPS};
use crate::rng::Rng;
use crate::schedule::Actor;
use crate::shared::{Control, HEARTBEAT, MemberControl, MemberEvent, START, Shared};
use crate::sockets::Socket;
use crate::users::{IN_ACCOUNT, name_in};
use crate::world::Options;

const PING_INTERVAL: Duration = Duration::from_secs(5);

/// The shards of the members `n0`, `n1` and so on, and the network between them. Each lists all
/// in its `routes`. A fault of a shard is a panic.
pub struct Hosts<'a> {
    cluster: Cluster<'a>,
    accounts: AccountsSpec,
    /// Options for devices, if the servers have a port for them.
    mqtt: Option<MqttConfig>,
    /// Time before which nothing can run.
    idle_until: Time,
    /// Time of the next [heartbeat](Self::beat).
    beat_at: Time,
    actors: Vec<Actor>,
    due: Vec<(usize, usize)>,
}

impl<'a> Hosts<'a> {
    /// Creates one to five hosts without servers. `stacks` keeps the call stacks of ended shards.
    pub fn new(
        seed: u64,
        count: usize,
        accounts: AccountsSpec,
        stacks: &'a mut Vec<DefaultStack>,
    ) -> Self {
        let mut rng = Rng::new(seed);
        let mut plan = Plan::with_hosts(&mut rng, count);
        plan.severity = Severity::Severe;
        plan.ping_interval = PING_INTERVAL;
        for host in &mut plan.hosts {
            host.client_shards = host.client_shards.min(2);
            host.routes = Topology::FullLists.routes(count);
            host.has_cluster_name = true;
        }
        let mut cluster = Cluster::with_plan(rng, plan, &Options::default(), stacks);
        cluster.socket_sizes = &[2_000, 70_000];
        cluster.names.published = cluster.names.addresses.iter().copied().map(Some).collect();
        Hosts {
            cluster,
            accounts,
            mqtt: None,
            idle_until: START,
            beat_at: Time(u64::MAX),
            actors: Vec::new(),
            due: Vec::new(),
        }
    }

    /// Works like [`new`](Self::new) for clusters of these `sizes`, which list each other as
    /// gateways.
    pub fn with_regions(
        seed: u64,
        sizes: &[usize],
        accounts: AccountsSpec,
        stacks: &'a mut Vec<DefaultStack>,
    ) -> Self {
        let mut hosts = Self::new(seed, sizes.iter().sum(), accounts, stacks);
        let Cluster { plan, rng, .. } = &mut hosts.cluster;
        plan.remove_sites(rng);
        plan.ping_interval = PING_INTERVAL;
        let mut first = 0;
        for size in sizes {
            plan.add_region(first..first + size);
            first += size;
        }
        hosts
    }

    /// Returns the hosts of each cluster.
    pub fn regions(&self) -> Vec<Range<usize>> {
        let sites = self.cluster.plan.sites.iter();
        sites.map(|it| it.hosts.clone()).collect()
    }

    /// Returns the name of the cluster of a host.
    pub fn cluster_name(&self, host: usize) -> String {
        match self.cluster.plan.site(host) {
            site if site.is_region => site.name(),
            _ => "bus".to_owned(),
        }
    }

    /// Gives the servers that start later a port for devices.
    pub fn serve_devices(&mut self, config: MqttConfig) {
        self.mqtt = Some(config);
        self.beat_at = self.cluster.now;
    }

    /// Returns the time since the start.
    pub fn now(&self) -> Duration {
        self.cluster.now.since(START)
    }

    /// Returns the cluster for a change that may give it work.
    fn wake(&mut self) -> &mut Cluster<'a> {
        self.idle_until = START;
        &mut self.cluster
    }

    fn shared(&self, host: usize) -> RefMut<'_, Shared> {
        let process = self.cluster.running[host].expect("a running server");
        self.cluster.processes[process].shared.borrow_mut()
    }

    /// Starts a server with a JetStream domain, which may be empty.
    pub fn start(&mut self, host: usize, domain: &str) {
        let accounts = Accounts::compile(self.accounts.clone(), &Accounts::default());
        let mqtt = self.mqtt.clone();
        let site = self.cluster.plan.site(host);
        let region = site.is_region.then(|| site.name());
        self.wake().start(host, false, |config, server_id| {
            config.accounts = Arc::new(accounts.expect("valid accounts"));
            config.auth.is_required = true;
            config.auth.timeout = config.limits.ping_interval;
            config.info.jetstream = true;
            if let Some(name) = region {
                config.info.cluster = name;
            }
            config.info.domain = domain.to_owned();
            config.info.server_name = format!("n{host}");
            config.limits = Limits {
                ping_interval: config.limits.ping_interval,
                ..Limits::default()
            };
            config.info.max_payload = config.limits.payload_bytes_max;
            if let Some(mqtt) = mqtt {
                config.mqtt = mqtt;
                config.info.server_id = server_id.to_owned();
                *config.other_ports.slot(PortKind::Mqtt) = Some(PortRules {
                    info: config.info.clone(),
                    auth: config.auth.clone(),
                    timeouts: Timeouts::of(&config.limits),
                });
            }
        });
    }

    /// Ends a server and checks its engines. With `is_silent`, the other hosts are not told.
    pub fn kill(&mut self, host: usize, is_silent: bool) {
        self.wake().crash(host, is_silent);
        self.check();
    }

    fn check(&self) {
        assert!(
            self.cluster.findings.is_empty(),
            "{:?}",
            self.cluster.findings
        );
    }

    /// Lets no shard of a server run for some time. This replaces an earlier pause.
    pub fn pause(&mut self, host: usize, time: Duration) {
        let cluster = self.wake();
        if let Some(process) = cluster.running[host] {
            cluster.processes[process]
                .paused_until
                .fill(cluster.now + time);
        }
    }

    /// Holds back all data from one host to another for some time.
    pub fn block(&mut self, from: usize, to: usize, time: Duration) {
        let cluster = self.wake();
        cluster.network.block(from, to, cluster.now + time);
    }

    /// Works like [`block`](Self::block) for the present route, but not for its channels.
    pub fn delay_route(&mut self, from: usize, to: usize, time: Duration) {
        let cluster = self.wake();
        for link in &mut cluster.network.links {
            if link.ends.iter().any(|it| it.host == to) {
                for end in link
                    .ends
                    .iter_mut()
                    .filter(|it| it.host == from && from != to && it.is_route())
                {
                    // The bytes of an earlier delay are still on their way.
                    end.held_until = end.held_until.max(cluster.now + time);
                }
            }
        }
    }

    /// Damages a random route or channel of a host.
    pub fn break_connection(&mut self, host: usize, damage: Damage) {
        self.wake().break_link(host, damage);
    }

    /// Ends all blocks.
    pub fn unblock(&mut self) {
        self.wake().network.unblock();
    }

    /// Returns whether each two hosts have a route and two channels that pass data, and no others.
    pub fn is_whole(&self) -> bool {
        let Cluster {
            network, plan, now, ..
        } = &self.cluster;
        let working = network
            .links
            .iter()
            .filter(|it| it.is_intact() && it.ends.iter().all(|end| end.held_until <= *now));
        2 * working.count() == 3 * plan.hosts.len() * (plan.hosts.len() - 1)
            && !network.links.iter().any(|it| it.is_half_open())
    }

    /// Returns whether two servers, which may be the same, run and can exchange data now.
    pub fn are_linked(&self, one: usize, other: usize) -> bool {
        let Cluster {
            network,
            running,
            processes,
            now,
            ..
        } = &self.cluster;
        let runs = |host: usize| running[host].is_some_and(|it| !processes[it].is_paused(*now));
        let mut links = (network.links.iter()).filter(|link| {
            [one, other]
                .iter()
                .all(|host| link.ends.iter().any(|it| it.host == *host))
        });
        let working = (links.clone())
            .filter(|it| it.is_intact() && it.ends.iter().all(|end| end.held_until <= *now));
        runs(one)
            && runs(other)
            && (one == other
                || network.passes(one, other, *now)
                    && network.passes(other, one, *now)
                    && working.count() == 3
                    && !links.any(|it| it.is_half_open()))
    }

    /// Opens a connection to a random shard, and returns its socket.
    fn open(&mut self, host: usize, kind: PortKind) -> usize {
        let shard = self
            .cluster
            .rng
            .below(self.cluster.plan.client_shards(host));
        let opening = NewConnection {
            kind,
            ..NewConnection::new(0, Ipv4Addr::LOCALHOST.into(), 1000)
        };
        self.wake();
        self.shared(host)
            .open(shard, Socket::new(usize::MAX, usize::MAX), opening)
    }

    /// Connects a device to a random shard. Returns `None` if the server does not run.
    pub fn connect_device(&mut self, host: usize) -> Option<DeviceSocket> {
        let shared = Rc::clone(&self.cluster.processes[self.cluster.running[host]?].shared);
        Some(DeviceSocket::new(shared, self.open(host, PortKind::Mqtt)))
    }

    /// Lets the shards notice what has been done to a [`DeviceSocket`].
    pub fn notice_devices(&mut self) {
        self.wake();
    }

    /// Lets a running server move connections between its shards, in `halts` halts at random steps.
    pub fn move_connections(&mut self, host: usize, halts: usize) {
        if self.cluster.running[host].is_some() {
            let rng = self.cluster.rng.split();
            self.shared(host).moves.start_few(rng, halts);
        }
    }

    /// Returns the name of a user that may do everything in an account.
    pub fn user_in(account: &str) -> String {
        name_in(account)
    }

    /// Connects a client of an account to a random shard, and returns its socket.
    pub fn connect(&mut self, host: usize, account: &str) -> usize {
        let socket = self.open(host, PortKind::Client);
        let options = r#""verbose":false,"pedantic":false,"headers":true,"no_responders":true"#;
        let line = format!("CONNECT {{{options},\"user\":\"{IN_ACCOUNT}{account}\"}}\r\n");
        self.write(host, socket, line.as_bytes());
        socket
    }

    /// Sends bytes of a client.
    pub fn write(&mut self, host: usize, socket: usize, bytes: &[u8]) {
        self.wake();
        self.shared(host).sockets.all[socket].arrived.extend(bytes);
    }

    /// Appends what a client has received to `into`.
    pub fn read(&mut self, host: usize, socket: usize, into: &mut Vec<u8>) {
        let socket = &mut self.shared(host).sockets.all[socket];
        if !socket.to_client.is_empty() {
            socket.read(usize::MAX, into);
        }
    }

    /// Passes the output of the streams to their shards.
    pub fn command(&mut self, host: usize, links: Vec<LinkCommand>, routes: Vec<RouteCommand>) {
        if !links.is_empty() {
            self.wake();
            self.shared(host)
                .send(0, Control::Member(MemberControl::Links(links)));
        }
        if !routes.is_empty() {
            let shard = self.wake().plan.client_shards(host);
            self.shared(host)
                .send(shard, Control::Member(MemberControl::Routes(routes)));
        }
    }

    /// Removes and returns what the shards of a server have for its streams.
    pub fn take_events(&mut self, host: usize) -> Vec<MemberEvent> {
        std::mem::take(&mut self.shared(host).member_events)
    }

    /// Wakes each first shard, as the heartbeat of a real one does. On an idle server, the timers
    /// of sessions only learn by this that a device of another shard has gone.
    fn beat(&mut self) {
        self.beat_at = self.wake().now + HEARTBEAT;
        for host in 0..self.cluster.plan.hosts.len() {
            if self.cluster.running[host].is_some() {
                self.shared(host).wake(0);
            }
        }
    }

    /// Lets some shards and connections take some steps. Returns `false` if all are idle.
    pub fn work(&mut self) -> bool {
        if self.beat_at <= self.cluster.now {
            self.beat();
        }
        let Hosts {
            cluster,
            actors,
            due,
            ..
        } = self;
        cluster.count_step();
        if cluster.now < self.idle_until {
            return false;
        }
        cluster.continue_attempts();
        due.clear();
        cluster.network.find_due(cluster.now, due);
        for &(link, from) in &*due {
            cluster
                .network
                .transfer(link, from, cluster.now, &mut cluster.rng);
        }
        cluster.find_runnable(actors);
        if actors.is_empty() && due.is_empty() {
            self.idle_until = cluster.next_timer().unwrap_or(Time(u64::MAX));
            return false;
        }
        for &actor in &*actors {
            let steps = if cluster.rng.once_in(4) {
                cluster.rng.below(cluster.shard_steps_max)
            } else {
                LONE_STEPS
            };
            cluster.step(actor, steps, &[]);
        }
        self.check();
        true
    }

    /// Moves the clock to the time `end` since the start, or to earlier work.
    pub fn sleep(&mut self, end: Duration) {
        self.cluster.now = self
            .idle_until
            .min(self.beat_at)
            .min(START + end)
            .max(self.cluster.now);
    }
}
