//! Configures the routes and the gateways, and tells clients about the cluster.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded, never};
use gnatsd_config::{ClusterOptions, Options, PortAddress};
use gnatsd_core::engine::{ClusterConfig, EngineConfig};
use gnatsd_core::gateway::GatewayConfig;
use gnatsd_core::permissions::{AccessLists, Permissions, Rules};
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::proto::gateway::GatewayInfo;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::{ChannelOffer, RouteInfo};
use gnatsd_core::proto::trace::PROTO_WITH_TRACES;
use gnatsd_core::route::{Address, ClientUrls, MeshConfig, RouteUrl};
use gnatsd_edge::listen::ConnectionIds;
use gnatsd_edge::shard::control::{ClusterChange, Control, RouteServices};
use gnatsd_edge::shard::{ShardConfig, roll_out};
use gnatsd_host::text::host_port;
use gnatsd_shards::Handle;
use log::error;

use super::Server;
use super::interfaces::interface_addresses;

/// Longest wait for the shards to send the INFO about lame duck mode.
const LAME_DUCK_INFO_TIMEOUT: Duration = Duration::from_secs(1);

/// What the server tells its clients about the cluster.
#[derive(Debug)]
pub(super) struct OtherServers {
    /// Receives the changes that clients must learn.
    changes: Receiver<ClusterChange>,
    /// Disconnects when the shards have sent the last INFO. `None` after that.
    rollout: Option<Receiver<Infallible>>,
    /// Name of the cluster, which may be adopted from a peer. Empty if there is none.
    cluster_name: String,
    /// Latest client URLs of the cluster peers, or `None` if no peer has joined yet.
    client_urls: Option<ClientUrls>,
    is_started: bool,
}

impl OtherServers {
    /// Lets `shard` connect to the configured servers. It is `None` without routes and leaves.
    pub(super) fn start(
        shard: Option<&Handle<Control>>,
        ids: &Arc<ConnectionIds>,
        cluster_name: &str,
    ) -> Self {
        let changes = shard.map_or_else(never, |shard| {
            let (sender, changes) = bounded(1);
            let services = RouteServices {
                shard: shard.clone(),
                ids: Arc::clone(ids),
                changes: (sender, changes.clone()),
            };
            let _ = shard.send(Control::StartRoutes(services));
            changes
        });
        OtherServers {
            changes,
            cluster_name: cluster_name.to_owned(),
            client_urls: None,
            rollout: None,
            is_started: shard.is_some(),
        }
    }

    pub(super) fn is_started(&self) -> bool {
        self.is_started
    }

    /// Returns the channel for the next change, and that for the end of the last one. Only one of
    /// them is in use, so that new options do not pile up on a busy shard.
    pub(super) fn channels(&self) -> (Receiver<ClusterChange>, Receiver<Infallible>) {
        match &self.rollout {
            Some(rollout) => (never(), rollout.clone()),
            None => (self.changes.clone(), never()),
        }
    }

    /// Records that the shards have sent the last INFO.
    pub(super) fn finish_rollout(&mut self) {
        self.rollout = None;
    }
}

impl Server {
    /// Stores a change of the cluster, and tells the connected clients about it.
    pub(super) fn announce(&mut self, change: ClusterChange) {
        let others = &mut self.other_servers;
        others.client_urls = change.client_urls.or(others.client_urls.take());
        if let Some(name) = change.name {
            others.cluster_name = name;
        }
        self.update_info((*self.config).clone());
    }

    /// Tells the clients and the other servers that this server is in lame duck mode.
    pub(super) fn announce_lame_duck(&mut self) {
        let mut config = (*self.config).clone();
        config.change_info(|info, _| info.ldm = true);
        if let Some(cluster) = &mut Arc::make_mut(&mut config.engine).cluster {
            cluster.info.ldm = true;
        }
        self.update_info(config);
        // A server without clients stops at once. The members would then take it for lost.
        if let (Some(_), Some(rollout)) = (&self.options.cluster, &self.other_servers.rollout) {
            let _ = rollout.recv_timeout(LAME_DUCK_INFO_TIMEOUT);
        }
    }

    /// Adds the state of the cluster to `config`, and switches to it if an INFO has changed.
    fn update_info(&mut self, config: ShardConfig) {
        let config = self.with_other_servers(config);
        let differs = |kind| config.engine.info_for(kind) != self.config.engine.info_for(kind);
        if PortKind::ALL.into_iter().any(differs) {
            self.config = Arc::new(config);
            self.monitor.follow(&self.config.engine);
            self.other_servers.rollout = Some(roll_out(self.runtime.handles(), &self.config));
        }
    }

    /// Adds what the server has learned from other servers to the INFO for clients.
    ///
    /// `connect_urls` stays empty until a server has joined. It then begins with the addresses of
    /// this server, except in lame duck mode.
    pub(super) fn with_other_servers(&self, mut config: ShardConfig) -> ShardConfig {
        let Some(cluster) = &self.options.cluster else {
            return config;
        };
        let (own, others) = (own_client_urls(&config.engine), &self.other_servers);
        config.change_info(|info, kind| {
            if cluster.name.is_none() {
                info.cluster.clone_from(&others.cluster_name);
            }
            if kind == PortKind::Leaf {
                if self.options.leaves.iter().any(|it| !it.no_advertise) {
                    let others = others.client_urls.clone().unwrap_or_default();
                    let all = |kind| [own.of(kind), others.of(kind)].concat();
                    info.leafnode_urls = Some(all(PortKind::Leaf));
                    if !cluster.no_advertise {
                        info.ws_connect_urls = all(PortKind::WebSocket);
                    }
                }
            } else if let Some(others) = others
                .client_urls
                .as_ref()
                .filter(|_| !cluster.no_advertise)
            {
                info.connect_urls = [own.of(kind), others.of(kind)].concat();
            }
        });
        config
    }
}

/// Returns the addresses at which this server wants new clients.
fn own_client_urls(engine: &EngineConfig) -> ClientUrls {
    let cluster = engine.cluster.as_ref().filter(|cluster| !cluster.info.ldm);
    cluster.map_or_else(ClientUrls::default, |cluster| ClientUrls {
        tcp: cluster.info.connect_urls.clone(),
        websocket: cluster.info.ws_connect_urls.clone(),
        leaf: cluster.info.leafnode_urls.clone(),
    })
}

/// Adds the address of the port for leaf nodes to the INFO for leaves, and to that for routes.
pub(super) fn advertise_leaf_port(
    engine: &mut EngineConfig,
    options: &Options,
    bound: &Ports<SocketAddr>,
) {
    let kind = PortKind::Leaf;
    if options.leaves.iter().any(|it| !it.no_advertise)
        && let Some((address, bound)) = options.address(kind).zip(bound.get(kind))
        && let Some(port) = engine.other_ports.slot(kind)
    {
        let urls = port.info.leafnode_urls.get_or_insert_default();
        urls.extend(port_urls(address, bound.port()).into_iter().take(1));
        if let Some(cluster) = &mut engine.cluster {
            cluster.info.leafnode_urls.clone_from(urls);
        }
    }
}

/// Adds the configuration for the gateways, and their address to the INFO for routes.
pub(super) fn add_gateways(
    engine: &mut EngineConfig,
    options: &Options,
    bound: &Ports<SocketAddr>,
) {
    let kind = PortKind::Gateway;
    let (Some(block), Some(address), Some(bound)) =
        (&options.gateway, options.address(kind), bound.get(kind))
    else {
        return;
    };
    // A machine without a network can still have several clusters.
    let local = || host_port(&Ipv4Addr::LOCALHOST.to_string(), bound.port());
    let url = port_urls(address, bound.port())
        .into_iter()
        .next()
        .unwrap_or_else(local);
    if let Some(cluster) = &mut engine.cluster {
        cluster.info.gateway_url.clone_from(&url);
    }
    let (client, login) = (&engine.info, &block.login);
    let has_login = !login.user.is_empty();
    engine.gateway = Some(GatewayConfig {
        info: GatewayInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: PROTO_WITH_TRACES,
            headers: client.headers,
            auth_required: has_login,
            tls_required: block.tls.is_some(),
            max_payload: client.max_payload,
            gateway: block.name.clone(),
            gateway_url: url,
            gateway_nrp: true,
            gateway_iom: true,
            via: true,
            streams: options.jetstream.is_some(),
            ..GatewayInfo::default()
        },
        remotes: block
            .clusters
            .iter()
            .map(|it| Arc::clone(&it.remote))
            .collect(),
        credentials: has_login.then(|| (login.user.clone(), login.password.clone())),
        rejects_unknown: block.rejects_unknown,
        retries: block.connect_retries,
        has_backoff: block.connect_backoff,
    });
}

/// Builds the configuration for the routes, or returns `None` outside of a cluster.
///
/// `bound` has the addresses that the server listens on, and `client` is the INFO for clients.
pub(super) fn cluster_config(
    options: &Options,
    bound: &Ports<SocketAddr>,
    client: &ServerInfo,
) -> Option<ClusterConfig> {
    let (cluster, address) = (options.cluster.as_ref()?, options.address(PortKind::Route)?);
    let route_port = bound.get(PortKind::Route)?.port();
    let (host, port) = address.advertised(route_port);
    let ip = address
        .advertise
        .map(|_| format!("nats-route://{}/", host_port(host, port)));
    let client_urls = |kind| match (options.address(kind), bound.get(kind)) {
        (Some(address), Some(bound)) if !cluster.no_advertise => port_urls(address, bound.port()),
        _ => Vec::new(),
    };
    let permissions = cluster.permissions.as_ref();
    let domain = options
        .accounts
        .jetstream_domain
        .as_deref()
        .unwrap_or_default();
    let has_login = !cluster.user.is_empty();
    Some(ClusterConfig {
        info: RouteInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: PROTO_WITH_TRACES,
            go: client.go.clone(),
            host: host.to_owned(),
            port,
            headers: client.headers,
            auth_required: has_login,
            tls_required: cluster.tls.is_some(),
            tls_verify: cluster.tls.is_some(),
            max_payload: client.max_payload,
            ip: ip.unwrap_or_default(),
            cluster: cluster.name.clone().unwrap_or_default(),
            cluster_dynamic: cluster.name.is_none(),
            connect_urls: client_urls(PortKind::Client),
            ws_connect_urls: client_urls(PortKind::WebSocket),
            route_pool_size: cluster.pool_size.into(),
            bilingual: true,
            channels: options
                .jetstream
                .as_ref()
                .map(|_| ChannelOffer::new(domain)),
            via: true,
            imports: true,
            lnoc: true,
            lnocu: true,
            ln: true,
            import: cluster.import(),
            export: cluster.export(),
            ..RouteInfo::default()
        },
        credentials: has_login.then(|| (cluster.user.clone(), cluster.password.clone())),
        mesh: mesh_config(cluster, (address.host, route_port), bound),
        import: permissions.map(|rules| subscriptions(&rules.publish)),
        export: permissions.map(|rules| subscriptions(&rules.subscribe)),
    })
}

/// Builds the options for dialling. `host` and `port` are those of the port for routes.
fn mesh_config(
    cluster: &ClusterOptions,
    (host, port): (&str, u16),
    bound: &Ports<SocketAddr>,
) -> MeshConfig {
    let interfaces = interface_addresses();
    let addresses = |at| listen_addresses(at, &interfaces);
    let own = host.parse().ok().map(|ip| SocketAddr::new(ip, port));
    let services = bound.iter().filter(|&(kind, _)| kind != PortKind::Route);
    MeshConfig {
        routes: cluster.routes.iter().map(route_url).collect(),
        has_backoff: cluster.connect_backoff,
        retries: cluster.connect_retries,
        own_addresses: own.into_iter().flat_map(addresses).collect(),
        service_addresses: services.flat_map(|(_, &at)| addresses(at)).collect(),
        pinned_accounts: cluster.pinned_accounts.clone(),
    }
}

/// Returns the addresses that lead to a socket that is bound to `at`.
fn listen_addresses(at: SocketAddr, interfaces: &[IpAddr]) -> Vec<SocketAddr> {
    let is_served = |ip: &IpAddr| at.ip().is_unspecified() && (ip.is_ipv4() || at.is_ipv6());
    let ips = interfaces
        .iter()
        .copied()
        .chain([Ipv4Addr::UNSPECIFIED.into()]);
    let others = ips
        .filter(is_served)
        .map(|ip| SocketAddr::new(ip, at.port()));
    others.chain([at]).collect()
}

/// Builds subscribe permissions from the given allow and deny lists.
fn subscriptions(lists: &AccessLists) -> Arc<Permissions> {
    Arc::new(Permissions::new(Rules {
        subscribe: lists.clone(),
        ..Rules::default()
    }))
}

fn route_url(url: &gnatsd_config::Url) -> RouteUrl {
    let credentials = url.user.clone();
    RouteUrl {
        address: Address {
            host: url.host.clone(),
            port: url.port,
        },
        credentials: credentials.map(|(name, password)| (name, password.unwrap_or_default())),
    }
}

/// Returns the addresses at which clients can reach the port with the number `bound`.
fn port_urls(address: PortAddress<'_>, bound: u16) -> Vec<String> {
    let (host, port) = address.advertised(bound);
    let is_any = host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if address.advertise.is_some() || !is_any {
        return vec![host_port(host, port)];
    }
    let reachable = interface_addresses().into_iter().filter(is_reachable);
    let urls: Vec<String> = reachable
        .map(|ip| host_port(&ip.to_string(), port))
        .collect();
    if urls.is_empty() {
        error!("Address {host:?} can not be resolved properly");
    }
    urls
}

/// Returns whether other machines can reach the address.
fn is_reachable(ip: &IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !ip.is_loopback() && !is_link_local && !ip.is_unspecified() && !ip.is_multicast()
}
