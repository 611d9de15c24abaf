//! Server of a simulated cluster, from its start to its end.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::auth::AuthRules;
use gnatsd_core::engine::{ClusterConfig, EngineConfig, PortRules, Setup, Timeouts};
use gnatsd_core::gateway::GatewayConfig;
use gnatsd_core::leaf::LeafConfig;
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::gateway::GatewayInfo;
use gnatsd_core::proto::route::{ChannelOffer, RouteInfo};
use gnatsd_core::route::{Address, MeshConfig, RouteUrl};
use gnatsd_core::time::Time;

use super::names::{self, ALL_HOSTS, GATEWAY_PORT, ROUTE_PORT};
use super::plan::{HostId, Plan, RouteEntry, SHARDS_MAX};
use crate::history::{Fault, Finding, History};
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::shard::{Shard, new_stack};
use crate::shared::{Control, Pause, Rollout, Shared};
use crate::world::{self, Options, Tally};

/// Upper bound for the length of an operation or an INFO in a cluster, in bytes.
const OPERATION_BYTES_MAX: usize = 4 * 1024;
/// Time for which a route may accept no data.
const ROUTE_WRITE_DEADLINE: Duration = Duration::from_secs(10);
/// Time in which a leaf or the server of another region must log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Index of a server in the order of the starts. A restart creates another one.
pub(super) type ProcessId = usize;

/// Server with its shards. Its sockets remain after its end.
pub(super) struct Process {
    pub(super) host: HostId,
    pub(super) address: Ipv4Addr,
    pub(super) server_id: String,
    pub(super) shared: Rc<RefCell<Shared>>,
    /// Shards with clients, followed by the shard for the routes. Empty after the end.
    pub(super) shards: Vec<Shard>,
    /// For each shard, the time until which it does not run.
    pub(super) paused_until: [Time; SHARDS_MAX],
    /// Number of times that the options were reloaded.
    reloads: usize,
    /// Options without those of the routes.
    pub(super) base_config: EngineConfig,
}

/// Adds a port for other servers that needs no credentials.
fn add_port(config: &mut EngineConfig, kind: PortKind) {
    *config.other_ports.slot(kind) = Some(PortRules {
        info: config.info.clone(),
        auth: AuthRules {
            timeout: LOGIN_TIMEOUT,
            ..AuthRules::default()
        },
        timeouts: Timeouts::of(&config.limits),
    });
}

impl Process {
    /// Creates a server with a random id. Its shards are created by [`start`](Self::start).
    pub(super) fn new(
        plan: &Plan,
        host: HostId,
        address: Ipv4Addr,
        options: &Options,
        rng: &mut Rng,
    ) -> Self {
        let shards = plan.hosts[host].client_shards + 1;
        let capacity = [0; 2].map(|_| *rng.pick(&[1, 1, 2, 4]));
        let mut shared = Shared::new(shards, capacity, rng.split(), options.mutant, options.trace);
        if options.moves {
            shared.moves.start(rng.split());
        }
        shared.trace_prefix = format!("host {host}: ");
        shared.memory.record_operation(OPERATION_BYTES_MAX, false);
        let scenario = Scenario {
            splits_all: options.split,
            ..Scenario::default()
        };
        let mut base_config = world::config(rng.next(), &scenario, &History::default());
        // PINGs to the clients would only cost time.
        base_config.limits.ping_interval = Duration::from_secs(3_600);
        base_config.debug = options.trace;
        Process {
            host,
            address,
            server_id: format!("N{:012X}", rng.next() >> 16),
            shared: Rc::new(RefCell::new(shared)),
            shards: Vec::new(),
            paused_until: [Time::ZERO; SHARDS_MAX],
            reloads: 0,
            base_config,
        }
    }

    /// Creates the shards, which take their call stacks from `stacks`.
    pub(super) fn start(&mut self, plan: &Plan, rng: &mut Rng, stacks: &mut Vec<DefaultStack>) {
        let (mut for_clients, for_routes) = (self.base_config.clone(), self.route_config(plan));
        // A session asks whether its streams can be on other servers.
        if plan.hosts.len() > 1 && for_clients.other_ports.slot(PortKind::Mqtt).is_some() {
            for_clients.cluster.clone_from(&for_routes.cluster);
        }
        let configs = [for_clients, for_routes].map(Arc::new);
        let cluster_shard = u16::try_from(plan.hosts[self.host].client_shards).expect("few shards");
        let (hash_seed, mutant) = (rng.next(), self.shared.borrow().mutant);
        let has_routes = plan.hosts.len() > 1;
        for shard in 0..=cluster_shard {
            let setup = Setup {
                shard,
                shards: cluster_shard + 1,
                cluster_shard: has_routes.then_some(cluster_shard),
                config: Arc::clone(&configs[usize::from(has_routes && shard == cluster_shard)]),
                seed: rng.next(),
                hash_seed,
                closed_max: 4,
            };
            let stack = stacks.pop().unwrap_or_else(new_stack);
            let shard = Shard::new(setup, mutant, &self.shared, stack);
            self.shards.push(shard);
        }
    }

    /// Returns the options of the shard for the routes. Each reload changes the client address.
    fn route_config(&self, plan: &Plan) -> EngineConfig {
        let options = &plan.hosts[self.host];
        let url = |&entry| RouteUrl {
            address: Address {
                host: match entry {
                    RouteEntry::All => ALL_HOSTS.to_owned(),
                    RouteEntry::Host(host) if plan.has_host_names => names::of_host(host),
                    RouteEntry::Host(host) => names::first_address(host).to_string(),
                },
                port: ROUTE_PORT,
            },
            credentials: None,
        };
        let mut info = RouteInfo {
            server_id: self.server_id.clone(),
            server_name: format!("n{}", self.host),
            // A server before 2.14.0 cannot be a member.
            version: "3.0.0".to_owned(),
            proto: 2,
            host: "0.0.0.0".to_owned(),
            port: ROUTE_PORT,
            headers: true,
            max_payload: self.base_config.info.max_payload,
            route_pool_size: 3,
            cluster_dynamic: !options.has_cluster_name,
            bilingual: true,
            channels: self
                .base_config
                .info
                .jetstream
                .then(|| ChannelOffer::new(&self.base_config.info.domain)),
            via: true,
            imports: true,
            ..RouteInfo::default()
        };
        let client_port = 4222 + self.reloads;
        info.connect_urls = vec![format!("{}:{client_port}", self.address)];
        if options.has_cluster_name {
            info.cluster = "bus".to_owned();
        }
        if options.advertises_name {
            info.host = names::of_host(self.host);
            info.ip = format!("nats-route://{}:{ROUTE_PORT}/", info.host);
        }
        let own_address = Some((self.address, ROUTE_PORT).into());
        let mut config = self.base_config.clone();
        config.auth = AuthRules::default();
        config.limits.ping_interval = plan.ping_interval;
        config.limits.write_deadline = ROUTE_WRITE_DEADLINE;
        config.cluster = Some(ClusterConfig {
            info,
            mesh: MeshConfig {
                routes: options.routes.iter().map(url).collect(),
                own_addresses: Vec::from_iter(own_address.filter(|_| options.knows_address)),
                ..MeshConfig::default()
            },
            ..ClusterConfig::default()
        });
        if plan.has_several_sites() {
            self.add_site_options(plan, &mut config);
        }
        config
    }

    /// Adds the names of a server in one of several sites, and the connections to the others.
    fn add_site_options(&self, plan: &Plan, config: &mut EngineConfig) {
        let site = plan.site(self.host);
        config.info.server_id.clone_from(&self.server_id);
        config.info.server_name = match plan.hosts[self.host].has_cluster_name {
            true => format!("n{}", self.host),
            false => self.server_id.clone(),
        };
        // Streams beside gateways need a cluster, also of one server.
        (config.cluster).take_if(|_| site.hosts.len() == 1 && !config.info.jetstream);
        if let Some(ClusterConfig { info, .. }) = &mut config.cluster {
            if !info.cluster_dynamic {
                info.cluster = site.name();
            }
            info.lnoc = true;
            info.lnocu = true;
            info.ln = true;
            config.info.cluster.clone_from(&info.cluster);
        }
        if site.is_region {
            self.add_gateway_options(plan, config);
        }
        if plan.has_leaves() {
            add_port(config, PortKind::Leaf);
            config.leaves = Some(LeafConfig {
                remotes: Vec::from_iter(plan.remote(self.host).map(Arc::new)),
                reconnect_delay: Duration::from_millis(site.reconnect_millis),
                ..LeafConfig::default()
            });
        }
    }

    fn add_gateway_options(&self, plan: &Plan, config: &mut EngineConfig) {
        let gateway_url = format!("{}:{GATEWAY_PORT}", self.address);
        if let Some(cluster) = &mut config.cluster {
            cluster.info.gateway_url.clone_from(&gateway_url);
        }
        config.info.cluster = plan.site(self.host).name();
        add_port(config, PortKind::Gateway);
        config.gateway = Some(GatewayConfig {
            info: GatewayInfo {
                server_id: self.server_id.clone(),
                server_name: config.info.server_name.clone(),
                headers: true,
                gateway: config.info.cluster.clone(),
                gateway_url,
                gateway_nrp: true,
                gateway_iom: true,
                streams: config.info.jetstream,
                via: true,
                ..GatewayInfo::default()
            },
            remotes: plan.listed_regions(self.host),
            ..GatewayConfig::default()
        });
    }

    /// Sends the options in `plan` to all shards.
    pub(super) fn reload(&mut self, plan: &Plan) {
        self.reloads += 1;
        let rollout = Rollout {
            config: Arc::new(self.base_config.clone()),
            route_config: Some(Arc::new(self.route_config(plan))),
            missing: self.shards.len(),
            has_temporary_users: true,
        };
        self.shared.borrow_mut().roll_out(rollout);
    }

    /// Returns the index of the shard for the routes.
    pub(super) fn route_shard(&self) -> usize {
        self.shards.len() - 1
    }

    /// Returns whether any shard is paused at the time `now`.
    pub(super) fn is_paused(&self, now: Time) -> bool {
        self.paused_until.iter().any(|&until| until > now)
    }

    /// Returns whether a shard can run at the time `now`. Unlike a real shard, it has no heartbeat.
    pub(super) fn can_run(&self, shared: &Shared, shard: usize, now: Time) -> bool {
        self.paused_until[shard] <= now
            && match self.shards[shard].pause {
                None => false,
                Some(Pause::Step(_)) => true,
                Some(Pause::Sleep { asked, .. }) => {
                    shared.sleep[shard].is_woken
                        || asked.is_some_and(|at| at <= now)
                        || shared.sockets.are_some_ready(shard)
                }
            }
    }

    /// Returns the next time after `now` at which a timer of a shard expires or its pause ends.
    pub(super) fn next_time(&self, now: Time) -> Option<Time> {
        let shards = self.shards.iter().zip(self.paused_until);
        let times = shards.filter_map(|(shard, paused_until)| match shard.pause {
            _ if paused_until > now => Some(paused_until),
            Some(Pause::Sleep { asked, .. }) => asked,
            _ => None,
        });
        times.min()
    }

    /// Runs one step of a shard.
    pub(super) fn step(&mut self, shard: usize) -> Result<(), Finding> {
        let result = self.shards[shard].try_step();
        let excess = self.shared.borrow_mut().memory.excess.take();
        let result = result.and(excess.map_or(Ok(()), |text| Err((Fault::ExcessMemory, text))));
        result.map_err(|(fault, text)| self.finding(fault, &format!("shard {shard}: {text}")))
    }

    /// Describes a fault of this server.
    pub(super) fn finding(&self, fault: Fault, text: &str) -> Finding {
        let text = format!("host {} ({}): {text}", self.host, self.server_id);
        Finding { fault, text }
    }

    /// Ends the server at once. The shards finish their turns, but with broken sockets.
    pub(super) fn end(
        &mut self,
        tally: &mut Tally,
        stacks: &mut Vec<DefaultStack>,
    ) -> Result<(), Finding> {
        for socket in &mut self.shared.borrow_mut().sockets.all {
            socket.kill();
        }
        for shard in 0..self.shards.len() {
            self.shared.borrow_mut().control[shard].push_front(Control::Exit);
            while self.shards[shard].pause.is_some() {
                self.step(shard)?;
            }
        }
        for shard in std::mem::take(&mut self.shards) {
            if let Some(engine) = &shard.engine {
                tally.count_shard(&engine.stats());
                catch_unwind(AssertUnwindSafe(|| engine.check_invariants()))
                    .map_err(|_| self.finding(Fault::Panic, "an invariant does not hold"))?;
            }
            stacks.extend(shard.into_stack());
        }
        Ok(())
    }
}
