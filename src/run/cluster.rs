//! Starts the cluster: the port for other servers, and the routes to them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crossbeam_channel::{Receiver, never, unbounded};
use gnatsd_core::engine::ClusterConfig;
use gnatsd_core::permissions::{AccessLists, Permissions, Rules};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::route::RouteInfo;
use gnatsd_core::route::{Address, MeshConfig, RouteUrl};
use gnatsd_shards::Handle;
use log::{error, info};

use super::Server;
use super::interfaces::interface_addresses;
use crate::config::{ClusterOptions, Options};
use crate::listen::{Acceptor, BoundSocket, ConnectionIds, OpenCounts};
use crate::monitor::ActiveConfig;
use crate::shard::control::Control;
use crate::shard::roll_out;
use crate::shard::routes::RouteServices;
use crate::text::{error_text, host_port};

/// Route protocol version that this server announces to other servers. See [`RouteInfo::proto`].
const ROUTE_PROTO: i64 = 2;

/// Port for other servers. It does not accept connections before the server is ready.
#[derive(Debug)]
pub(super) struct RoutePort {
    /// Address as configured, for the log.
    host: String,
    configured_port: i32,
    /// Socket, or the reason why there is none.
    bound: Result<BoundSocket, String>,
}

impl RoutePort {
    /// Binds the port if a cluster is configured.
    ///
    /// An error is reported later by [`RoutePort::start`], as in gnatsd 1.2.0.
    pub(super) fn bind(cluster: &ClusterOptions) -> Self {
        let host = listen_host(cluster);
        RoutePort {
            host: host.to_owned(),
            configured_port: cluster.port,
            bound: BoundSocket::bind(host, cluster.port.into()),
        }
    }

    /// Returns the port that the server listens on for other servers. The result is 0 if binding
    /// the port failed.
    pub(super) fn port(&self) -> u16 {
        self.bound.as_ref().map_or(0, BoundSocket::port)
    }

    /// Returns the address that the server listens on for other servers. Returns `None` if binding
    /// the port failed.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.bound.as_ref().ok().map(BoundSocket::address)
    }

    /// Returns the options for the routes, see [`cluster_config`].
    pub(super) fn config(
        &self,
        cluster: &ClusterOptions,
        client: &ServerInfo,
        client_urls: &[String],
    ) -> ClusterConfig {
        cluster_config(cluster, self.port(), client, client_urls)
    }

    /// Accepts connections of other servers, and connects to the configured ones. `shard` owns the
    /// routes.
    ///
    /// # Errors
    /// Returns the text of the fatal error to log.
    pub(super) fn start(
        self,
        shard: &Handle<Control>,
        ids: &Arc<ConnectionIds>,
    ) -> Result<OtherServers, String> {
        let (port, own_address) = (self.port(), self.address());
        let refuse = |text: &str| {
            let port = self.configured_port;
            format!("Error listening on router port: {port} - {text}")
        };
        let bound = self.bound.map_err(|text| refuse(&text))?;
        let listener = bound.listen().map_err(|e| refuse(&error_text(&e)))?;
        let address = host_port(&self.host, port);
        info!("Listening for route connections on {address}");
        let to = shard.clone();
        let acceptor = Acceptor {
            counts: Arc::new(OpenCounts::new(1)),
            send_to_shard: Box::new(move |_, accepted| {
                // Sending fails only if the shard has ended, and then the process ends, too.
                let _ = to.send(Control::Open(accepted));
            }),
            ids: Arc::clone(ids),
        };
        acceptor
            .spawn(Arc::new(listener))
            .map_err(|e| format!("cannot start the acceptor: {e}"))?;
        let (client_urls, changes) = unbounded();
        let services = RouteServices {
            shard: shard.clone(),
            ids: Arc::clone(ids),
            client_urls,
        };
        let _ = shard.send(Control::StartRoutes(services));
        Ok(OtherServers {
            own_address,
            changes,
            client_urls: None,
        })
    }
}

/// Other servers of the cluster, as far as clients are told about them.
#[derive(Debug)]
pub(super) struct OtherServers {
    /// Address on which this server listens for routes.
    pub(super) own_address: Option<SocketAddr>,
    /// Receives the client URLs of all other servers whenever these URLs change.
    pub(super) changes: Receiver<Vec<String>>,
    /// Addresses that were received last. `None` if there has been no other server.
    client_urls: Option<Vec<String>>,
}

impl OtherServers {
    /// Creates the state of a server that runs alone.
    pub(super) fn none() -> Self {
        OtherServers {
            own_address: None,
            changes: never(),
            client_urls: None,
        }
    }
}

impl Server {
    /// Tells the clients about the changed addresses of other servers.
    pub(super) fn announce_client_urls(&mut self, others: Vec<String>) {
        self.other_servers.client_urls = Some(others);
        if let Some(urls) = self.all_client_urls() {
            self.config = Arc::new(self.config.with_connect_urls(urls));
            self.monitor.config.replace(ActiveConfig {
                info: self.config.engine.info.clone(),
                ..(*self.monitor.config.read()).clone()
            });
            drop(roll_out(self.runtime.handles(), &self.config));
        }
    }

    /// Returns the addresses that clients are told: first those of this server, and then those of
    /// the others. Returns `None` if there has been no other server, or with `no_advertise`.
    pub(super) fn all_client_urls(&self) -> Option<Vec<String>> {
        let cluster = self.options.cluster.as_ref();
        let is_hidden = cluster.is_none_or(|cluster| cluster.no_advertise);
        let others = self.other_servers.client_urls.as_ref();
        let others = others.filter(|_| !is_hidden)?;
        Some([&self.own_client_urls[..], others].concat())
    }
}

/// Returns the address that the server listens on for routes.
fn listen_host(cluster: &ClusterOptions) -> &str {
    match cluster.host.as_str() {
        "" => "0.0.0.0",
        host => host,
    }
}

/// Returns the options for the routes.
///
/// `port` is the listening port for routes. `client` is the INFO for clients. `client_urls` are the
/// addresses of this server that other servers advertise to their clients.
pub(super) fn cluster_config(
    cluster: &ClusterOptions,
    port: u16,
    client: &ServerInfo,
    client_urls: &[String],
) -> ClusterConfig {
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
    // Servers without a configured name agree on one. Until then, each uses its own ID.
    let name = cluster.name.as_ref().unwrap_or(&client.server_id);
    ClusterConfig {
        info: RouteInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: ROUTE_PROTO,
            go: client.go.clone(),
            host,
            port,
            headers: true,
            auth_required: has_login,
            tls_required: cluster.tls.is_some(),
            tls_verify: cluster.tls.is_some(),
            max_payload: client.max_payload,
            ip,
            cluster: name.clone(),
            cluster_dynamic: cluster.name.is_none(),
            connect_urls: client_urls.to_vec(),
            bilingual: true,
            import: cluster.import(),
            export: cluster.export(),
            ..RouteInfo::default()
        },
        credentials: has_login.then(|| (cluster.user.clone(), cluster.password.clone())),
        mesh: MeshConfig {
            routes: cluster.routes.iter().map(route_url).collect(),
            has_backoff: cluster.connect_backoff,
            retries: cluster.connect_retries,
        },
        import: permissions.map(|rules| subscriptions(&rules.publish)),
        export: permissions.map(|rules| subscriptions(&rules.subscribe)),
    }
}

/// Returns permissions to subscribe to these subjects.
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

/// Returns this server's addresses for other servers to advertise to their clients, in the form
/// `host:port`.
pub(super) fn own_client_urls(
    options: &Options,
    cluster: &ClusterOptions,
    port: u16,
) -> Vec<String> {
    if cluster.no_advertise {
        return Vec::new();
    }
    if let Some(advertise) = &options.client_advertise {
        return vec![host_port(&advertise.host, advertise.port.unwrap_or(port))];
    }
    let host = options.host.as_str();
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
