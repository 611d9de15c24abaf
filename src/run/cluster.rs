//! Starts the cluster: the port for other servers, and the routes to them.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;

use crossbeam_channel::{Receiver, never, unbounded};
use gnatsd_core::client::Transport;
use gnatsd_core::engine::ClusterConfig;
use gnatsd_core::permissions::{AccessLists, Permissions, Rules};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::RouteInfo;
use gnatsd_core::route::{Address, ClientUrls, MeshConfig, RouteUrl};
use gnatsd_shards::Handle;
use log::{error, info};

use super::Server;
use super::interfaces::interface_addresses;
use super::websocket::WebSocketPort;
use crate::config::{Advertise, ClusterOptions, Options};
use crate::listen::{Acceptor, BoundSocket, ConnectionIds, OpenCounts};
use crate::shard::control::{ClusterChange, Control, RouteServices};
use crate::shard::{ShardConfig, roll_out};
use crate::text::{error_text, host_port};

/// Route protocol version that this server announces to other servers. See [`RouteInfo::proto`].
const ROUTE_PROTO: i64 = 2;

/// Listening socket for incoming route connections from cluster peers. They wait in its backlog
/// until the server is ready.
#[derive(Debug)]
pub(super) struct RoutePort {
    /// Configured listen host, used in log messages.
    host: String,
    address: SocketAddr,
    listener: TcpListener,
}

impl RoutePort {
    /// Listens on the configured cluster port.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn open(cluster: &ClusterOptions) -> Result<Self, String> {
        let (host, port) = (listen_host(cluster), cluster.port);
        let refuse = |text: String| format!("Error listening on router port: {port} - {text}");
        let bound = BoundSocket::bind(host, port.into()).map_err(refuse)?;
        Ok(RoutePort {
            host: host.to_owned(),
            address: bound.address(),
            listener: bound.listen().map_err(|e| refuse(error_text(&e)))?,
        })
    }

    /// Returns the port number for incoming route connections.
    pub(super) fn port(&self) -> u16 {
        self.address.port()
    }

    /// Returns the local address for incoming route connections.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts accepting route connections and connecting to the configured peers. All routes are
    /// handled by `shard`.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn start(
        self,
        shard: &Handle<Control>,
        ids: &Arc<ConnectionIds>,
        cluster_name: &str,
    ) -> Result<OtherServers, String> {
        let address = host_port(&self.host, self.port());
        info!("Listening for route connections on {address}");
        let to = shard.clone();
        let acceptor = Acceptor {
            transport: Transport::Tcp,
            counts: Arc::new(OpenCounts::new(1)),
            send_to_shard: Box::new(move |_, accepted| {
                // Sending fails only if the shard has ended, and then the process ends, too.
                let _ = to.send(Control::Open(accepted));
            }),
            ids: Arc::clone(ids),
        };
        acceptor
            .spawn(Arc::new(self.listener))
            .map_err(|e| format!("cannot start the acceptor: {e}"))?;
        let (sender, changes) = unbounded();
        let services = RouteServices {
            shard: shard.clone(),
            ids: Arc::clone(ids),
            changes: sender,
        };
        let _ = shard.send(Control::StartRoutes(services));
        Ok(OtherServers {
            own_address: Some(self.address),
            changes,
            cluster_name: cluster_name.to_owned(),
            client_urls: None,
        })
    }
}

/// What the server tells its clients about the cluster.
#[derive(Debug)]
pub(super) struct OtherServers {
    /// Address on which this server listens for routes.
    pub(super) own_address: Option<SocketAddr>,
    /// Receives the changes that clients must learn.
    pub(super) changes: Receiver<ClusterChange>,
    /// Name of the cluster, which may be adopted from a peer. Empty if there is none.
    cluster_name: String,
    /// Latest client URLs of the cluster peers, or `None` if no peer has joined yet.
    client_urls: Option<ClientUrls>,
}

impl OtherServers {
    /// Creates the state for a standalone server with no cluster peers.
    pub(super) fn none() -> Self {
        OtherServers {
            own_address: None,
            changes: never(),
            cluster_name: String::new(),
            client_urls: None,
        }
    }
}

impl Server {
    /// Stores a change of the cluster, and tells the connected clients about it.
    pub(super) fn announce(&mut self, change: ClusterChange) {
        match change {
            ClusterChange::ClientUrls(urls) => self.other_servers.client_urls = Some(urls),
            ClusterChange::Name(name) => self.other_servers.cluster_name = name,
        }
        let config = self.with_other_servers((*self.config).clone());
        let differs =
            |transport| config.engine.info_for(transport) != self.config.engine.info_for(transport);
        if differs(Transport::Tcp) || differs(Transport::WebSocket) {
            self.config = Arc::new(config);
            self.monitor.set_info(&self.config.engine);
            drop(roll_out(self.runtime.handles(), &self.config));
        }
    }

    /// Adds what the server has learned from other servers to the INFO for clients.
    pub(super) fn with_other_servers(&self, mut config: ShardConfig) -> ShardConfig {
        if self
            .options
            .cluster
            .as_ref()
            .is_some_and(|c| c.name.is_none())
        {
            config = config.with_cluster_name(&self.other_servers.cluster_name);
        }
        match self.all_client_urls() {
            Some(urls) => config.with_connect_urls(&urls),
            None => config,
        }
    }

    /// Returns the URLs to advertise to clients: the local server's first, then its peers'. Returns
    /// `None` if no peer has joined yet or `no_advertise` is set.
    fn all_client_urls(&self) -> Option<ClientUrls> {
        let cluster = self.options.cluster.as_ref();
        let is_hidden = cluster.is_none_or(|cluster| cluster.no_advertise);
        let others = self.other_servers.client_urls.as_ref();
        let others = others.filter(|_| !is_hidden)?;
        let all = |transport| [self.own_client_urls.of(transport), others.of(transport)].concat();
        Some(ClientUrls {
            tcp: all(Transport::Tcp),
            websocket: all(Transport::WebSocket),
        })
    }
}

/// Returns the host to listen on for route connections, defaulting to `0.0.0.0`.
fn listen_host(cluster: &ClusterOptions) -> &str {
    match cluster.host.as_str() {
        "" => "0.0.0.0",
        host => host,
    }
}

/// Builds the runtime configuration for cluster routes.
///
/// `port` and `client_port` are the bound ports, and `client` is the INFO sent to clients.
/// `client_urls` are the local server's addresses, which peers advertise to their clients.
pub(super) fn cluster_config(
    options: &Options,
    cluster: &ClusterOptions,
    (port, client_port): (u16, u16),
    client: &ServerInfo,
    client_urls: &ClientUrls,
) -> ClusterConfig {
    let mesh = mesh_config(options, cluster, port, client_port);
    let (host, port, ip) = match &cluster.advertise {
        None => (listen_host(cluster).to_owned(), port, String::new()),
        Some(advertise) => {
            let port = advertise.port.unwrap_or(port);
            let ip = format!("nats-route://{}/", host_port(&advertise.host, port));
            (advertise.host.clone(), port, ip)
        }
    };
    let permissions = cluster.permissions.as_ref();
    let has_login = !cluster.user.is_empty();
    ClusterConfig {
        info: RouteInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: ROUTE_PROTO,
            go: client.go.clone(),
            host,
            port,
            headers: client.headers,
            auth_required: has_login,
            tls_required: cluster.tls.is_some(),
            tls_verify: cluster.tls.is_some(),
            max_payload: client.max_payload,
            ip,
            cluster: cluster.name.clone().unwrap_or_default(),
            cluster_dynamic: cluster.name.is_none(),
            connect_urls: client_urls.tcp.clone(),
            ws_connect_urls: client_urls.websocket.clone(),
            route_pool_size: cluster.pool_size.into(),
            bilingual: true,
            via: true,
            lnoc: true,
            lnocu: true,
            ln: true,
            import: cluster.import(),
            export: cluster.export(),
            ..RouteInfo::default()
        },
        credentials: has_login.then(|| (cluster.user.clone(), cluster.password.clone())),
        mesh,
        error_reports: options.error_reports,
        import: permissions.map(|rules| subscriptions(&rules.publish)),
        export: permissions.map(|rules| subscriptions(&rules.subscribe)),
    }
}

fn mesh_config(
    options: &Options,
    cluster: &ClusterOptions,
    port: u16,
    client_port: u16,
) -> MeshConfig {
    let interfaces = interface_addresses();
    let addresses = |host: &str, port| listen_addresses(host, port, &interfaces);
    let mut service_addresses = addresses(&options.host, client_port);
    if let Ok(port @ 1..) = u16::try_from(options.http_port.max(options.https_port)) {
        service_addresses.extend(addresses(&options.http_host, port));
    }
    MeshConfig {
        routes: cluster.routes.iter().map(route_url).collect(),
        has_backoff: cluster.connect_backoff,
        retries: cluster.connect_retries,
        own_addresses: addresses(listen_host(cluster), port),
        service_addresses,
        pinned_accounts: cluster.pinned_accounts.clone(),
    }
}

/// Returns the addresses of a socket that listens on `host`. It is empty if `host` is a name.
fn listen_addresses(host: &str, port: u16, interfaces: &[IpAddr]) -> Vec<SocketAddr> {
    let Ok(host) = host.parse::<IpAddr>() else {
        return Vec::new();
    };
    let is_served = |ip: &&IpAddr| host.is_unspecified() && (ip.is_ipv4() || host.is_ipv6());
    let ips = interfaces.iter().filter(is_served).chain([&host]);
    ips.map(|&ip| SocketAddr::new(ip, port)).collect()
}

/// Builds subscribe permissions from the given allow and deny lists.
fn subscriptions(lists: &AccessLists) -> Arc<Permissions> {
    Arc::new(Permissions::new(Rules {
        subscribe: lists.clone(),
        ..Rules::default()
    }))
}

fn route_url(url: &crate::config::Url) -> RouteUrl {
    let credentials = url.user.clone();
    RouteUrl {
        address: Address {
            host: url.host.clone(),
            port: url.port,
        },
        credentials: credentials.map(|(name, password)| (name, password.unwrap_or_default())),
    }
}

/// Returns the local server's `host:port` addresses, which cluster peers advertise to their
/// clients. `port` is the port for TCP clients. There are none without a cluster.
pub(super) fn own_client_urls(
    options: &Options,
    port: u16,
    websocket: Option<&WebSocketPort>,
) -> ClientUrls {
    if options
        .cluster
        .as_ref()
        .is_none_or(|cluster| cluster.no_advertise)
    {
        return ClientUrls::default();
    }
    let websocket = options.websocket.as_ref().zip(websocket);
    ClientUrls {
        tcp: listener_urls(options.client_advertise.as_ref(), &options.host, port),
        websocket: websocket.map_or_else(Vec::new, |(options, port)| {
            listener_urls(options.advertise.as_ref(), &options.host, port.port())
        }),
    }
}

/// Returns the addresses at which clients can reach a listener.
fn listener_urls(advertise: Option<&Advertise>, host: &str, port: u16) -> Vec<String> {
    if let Some(advertise) = advertise {
        return vec![host_port(&advertise.host, advertise.port.unwrap_or(port))];
    }
    let is_any = host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if !is_any && !host.is_empty() {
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
