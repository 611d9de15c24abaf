//! Options that the shards use.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::AuthRules;
use gnatsd_core::client::Transport;
use gnatsd_core::engine::{ClusterConfig, EngineConfig, WebSocketConfig};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::route::ClientUrls;

use crate::auth::Authenticator;
use crate::config::{self, Advertise, Options, Prepared};
use crate::tls::{HandshakeFirst, RouteTls, TlsServer};
use crate::websocket::UpgradeRules;

/// Shortest write deadline of a route, unless the `cluster` block sets one. As in nats-server.
const ROUTE_WRITE_DEADLINE: Duration = Duration::from_secs(10);

/// Runtime configuration for the shards, derived from the server options.
///
/// All shards share one immutable instance, which is replaced as a whole. Clients therefore never
/// see a mix of old and new options.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Configuration for each shard's engine.
    pub engine: Arc<EngineConfig>,
    /// Logins and TLS of the port for TCP clients, or of that for routes.
    tcp: PortConfig,
    /// Port for WebSocket clients. `None` if there is none.
    pub(super) websocket: Option<WebSocketPort>,
    /// Configuration for the shard that owns the cluster routes. `None` if clustering is disabled.
    routes: Option<Arc<ShardConfig>>,
}

/// Logins and TLS of one port.
#[derive(Clone, Debug)]
pub(super) struct PortConfig {
    /// Verifies client credentials.
    pub(super) authenticator: Arc<Authenticator>,
    /// Whether the names in a peer's certificate decide about its login.
    pub(super) maps_certificates: bool,
    /// TLS settings for the port's connections. `None` disables TLS.
    pub(super) tls: Option<ConnectionTls>,
}

/// Settings of the port for WebSocket clients.
#[derive(Clone, Debug)]
pub(super) struct WebSocketPort {
    pub(super) port: PortConfig,
    pub(super) rules: UpgradeRules,
    /// Time for TLS and the HTTP request together.
    timeout: Duration,
}

/// TLS settings for client connections, or for routes to other servers.
#[derive(Clone, Debug)]
pub(super) struct ConnectionTls {
    /// Creates the TLS sessions, using the configured certificates.
    pub(super) server: TlsServer,
    /// TLS handshake timeout.
    pub(super) timeout: Duration,
    /// Whether the TLS handshake comes before INFO.
    pub(super) handshake_first: HandshakeFirst,
    /// Whether clients may also connect without TLS.
    pub(super) is_optional: bool,
    /// Whether a reload disconnects clients whose certificates are no longer trusted.
    pub(super) rechecks: bool,
    /// Creates the TLS sessions for connections to other servers. `None` for clients.
    pub(super) routes: Option<RouteTls>,
}

impl ShardConfig {
    /// Builds the shard configuration from the server options.
    ///
    /// `server_id` and the listening `port` are advertised in INFO.
    pub fn new(prepared: &Prepared, server_id: &str, port: u16) -> Self {
        let options = &prepared.options;
        let server = prepared.client_tls.clone();
        let tls = server
            .zip(options.tls.as_ref())
            .map(|(server, tls)| ConnectionTls {
                server,
                timeout: tls.timeout,
                handshake_first: tls.handshake_first,
                // A client that gets no INFO before the handshake cannot choose, so TLS is required
                // then. Source: nats-server 2.x.
                is_optional: options.allow_non_tls && tls.handshake_first != HandshakeFirst::Yes,
                rechecks: tls.recheck,
                routes: None,
            });
        let auth = prepared.authenticator.rules();
        let info = ServerInfo {
            auth_required: asks_for_credentials(&auth),
            tls_required: tls.as_ref().is_some_and(|tls| !tls.is_optional),
            tls_available: tls.as_ref().is_some_and(|tls| tls.is_optional),
            ..server_info(options, server_id, port)
        };
        ShardConfig {
            engine: Arc::new(EngineConfig {
                limits: options.limits.clone(),
                info,
                auth,
                websocket: None,
                cluster: None,
                debug: options.debug,
                trace: options.trace,
                traced_bytes_max: options.traced_bytes_max,
                samples_subjects: options.monitoring.samples_subjects,
                moves_connections: options.moves_connections,
                accounts: Arc::clone(&prepared.accounts),
            }),
            tcp: PortConfig {
                authenticator: Arc::clone(&prepared.authenticator),
                maps_certificates: options.tls.as_ref().is_some_and(|tls| tls.verify_and_map),
                tls,
            },
            websocket: None,
            routes: None,
        }
    }

    /// Switches moves and their samples off unless there are several shards for clients.
    pub fn with_client_shards(mut self, count: usize) -> Self {
        Arc::make_mut(&mut self.engine).moves_connections &= count > 1;
        self
    }

    /// Adds the configuration for WebSocket clients, who connect to `port`. Does nothing if there
    /// is no such port.
    pub fn with_websocket(self, prepared: &Prepared, port: Option<u16>) -> Self {
        let (Some(options), Some(prepared), Some(port)) =
            (&prepared.options.websocket, &prepared.websocket, port)
        else {
            return self;
        };
        let (tls, timeout) = (
            prepared.tls.clone().zip(options.tls.as_ref()),
            options.handshake_time(),
        );
        let auth = prepared.authenticator.rules();
        let (host, port) = advertised(options.advertise.as_ref(), &options.host, port);
        let info = ServerInfo {
            host,
            port,
            auth_required: asks_for_credentials(&auth),
            tls_required: tls.is_some(),
            tls_available: tls.is_some(),
            tls_verify: tls.as_ref().is_some_and(|(_, tls)| tls.verify),
            ..self.engine.info.clone()
        };
        let port = PortConfig {
            authenticator: Arc::clone(&prepared.authenticator),
            maps_certificates: options.maps_certificates(),
            tls: tls.map(|(server, tls)| ConnectionTls {
                server,
                timeout,
                handshake_first: HandshakeFirst::Yes,
                is_optional: false,
                rechecks: tls.recheck,
                routes: None,
            }),
        };
        let websocket = Some(WebSocketConfig {
            info,
            auth,
            ping_interval: options.ping_interval,
        });
        ShardConfig {
            engine: Arc::new(EngineConfig {
                websocket,
                ..(*self.engine).clone()
            }),
            websocket: Some(WebSocketPort {
                port,
                rules: options.upgrade.clone(),
                timeout,
            }),
            ..self
        }
    }

    /// Adds the configuration for cluster routes. `cluster` describes the local server to its
    /// peers. Does nothing if clustering is disabled in `prepared`.
    pub fn with_routes(self, cluster: ClusterConfig, prepared: &Prepared) -> Self {
        let Some(authenticator) = &prepared.route_authenticator else {
            return self;
        };
        let options = prepared.options.cluster.as_ref();
        let tls = options.and_then(|cluster| cluster.tls.as_ref());
        let tls = prepared.route_tls.clone().zip(tls);
        let mut limits = self.engine.limits.clone();
        if let Some(options) = options {
            limits.ping_interval = options.ping_interval.unwrap_or(limits.ping_interval);
            limits.ping_max = options.ping_max.unwrap_or(limits.ping_max);
            limits.write_deadline =
                (options.write_deadline).unwrap_or(limits.write_deadline.max(ROUTE_WRITE_DEADLINE));
        }
        let engine = EngineConfig {
            limits,
            auth: authenticator.rules(),
            websocket: None,
            cluster: Some(cluster),
            // Routes never move, so nobody asks this shard for a sample.
            moves_connections: false,
            ..(*self.engine).clone()
        };
        let routes = ShardConfig {
            engine: Arc::new(engine),
            tcp: PortConfig {
                authenticator: Arc::clone(authenticator),
                maps_certificates: tls.as_ref().is_some_and(|(_, tls)| tls.uses_peer_names()),
                tls: tls.map(|(routes, options)| ConnectionTls {
                    server: routes.server.clone(),
                    timeout: options.timeout,
                    handshake_first: HandshakeFirst::Yes,
                    is_optional: false,
                    rechecks: options.recheck,
                    routes: Some(routes),
                }),
            },
            websocket: None,
            routes: None,
        };
        ShardConfig {
            routes: Some(Arc::new(routes)),
            ..self
        }
    }

    /// Returns a copy that advertises `urls` in INFO, to each client those of its transport.
    pub fn with_connect_urls(&self, urls: &ClientUrls) -> Self {
        self.with_info(|info, transport| info.connect_urls = urls.of(transport).to_vec())
    }

    /// Returns a copy that tells clients the given cluster name in INFO.
    pub fn with_cluster_name(&self, name: &str) -> Self {
        self.with_info(|info, _| name.clone_into(&mut info.cluster))
    }

    /// Returns a copy in which `change` has changed the INFO of each transport.
    fn with_info(&self, change: impl Fn(&mut ServerInfo, Transport)) -> Self {
        let mut engine = (*self.engine).clone();
        change(&mut engine.info, Transport::Tcp);
        if let Some(websocket) = &mut engine.websocket {
            change(&mut websocket.info, Transport::WebSocket);
        }
        ShardConfig {
            engine: Arc::new(engine),
            ..self.clone()
        }
    }

    /// Returns a copy that announces lame duck mode to clients and peers.
    ///
    /// `own_urls` are the local server's addresses. They are the first entries of `connect_urls`,
    /// and are removed.
    pub fn for_lame_duck(&self, own_urls: &ClientUrls) -> Self {
        let config = self.with_info(|info, transport| {
            info.ldm = true;
            let urls = &mut info.connect_urls;
            urls.drain(..own_urls.of(transport).len().min(urls.len()));
        });
        let routes = self.routes.as_ref().map(|routes| {
            let mut engine = (*routes.engine).clone();
            if let Some(cluster) = &mut engine.cluster {
                cluster.info.ldm = true;
            }
            Arc::new(ShardConfig {
                engine: Arc::new(engine),
                ..(**routes).clone()
            })
        });
        ShardConfig { routes, ..config }
    }

    /// Returns the route configuration if `owns_routes` is set, and the client configuration
    /// otherwise.
    pub fn for_shard(self: &Arc<Self>, owns_routes: bool) -> Arc<Self> {
        let routes = self.routes.as_ref().filter(|_| owns_routes);
        Arc::clone(routes.unwrap_or(self))
    }

    /// Returns whether clients must complete a TLS handshake before they receive INFO.
    pub fn is_handshake_first(&self) -> bool {
        let tls = self.tcp.tls.as_ref();
        tls.is_some_and(|tls| tls.handshake_first == HandshakeFirst::Yes)
    }

    /// Returns the logins and TLS for a transport, or `None` if it has no port.
    pub(super) fn port(&self, transport: Transport) -> Option<&PortConfig> {
        match transport {
            Transport::Tcp => Some(&self.tcp),
            Transport::WebSocket => Some(&self.websocket.as_ref()?.port),
        }
    }

    /// Returns the TLS settings for a transport, or `None` if its port has no TLS.
    pub(super) fn tls(&self, transport: Transport) -> Option<&ConnectionTls> {
        self.port(transport)?.tls.as_ref()
    }

    /// Returns the time for the whole handshake of a transport. It is zero if there is none.
    pub(super) fn handshake_timeout(&self, transport: Transport) -> Duration {
        let timeout = match transport {
            Transport::Tcp => self.tcp.tls.as_ref().map(|tls| tls.timeout),
            Transport::WebSocket => self.websocket.as_ref().map(|port| port.timeout),
        };
        timeout.unwrap_or_default()
    }
}

/// Returns the host and the port for the INFO of a listener.
fn advertised(advertise: Option<&Advertise>, host: &str, port: u16) -> (String, u16) {
    match advertise {
        Some(advertise) => (advertise.host.clone(), advertise.port.unwrap_or(port)),
        None => (host.to_owned(), port),
    }
}

/// Builds the INFO fields that do not depend on authentication or TLS.
fn server_info(options: &Options, server_id: &str, port: u16) -> ServerInfo {
    let (host, port) = advertised(options.client_advertise.as_ref(), &options.host, port);
    let server_name = options.server_name.as_deref().unwrap_or(server_id);
    let cluster = options.cluster.as_ref();
    ServerInfo {
        server_id: server_id.to_owned(),
        server_name: server_name.to_owned(),
        version: config::VERSION.to_owned(),
        proto: 1,
        go: concat!("rust", env!("CARGO_PKG_RUST_VERSION")).to_owned(),
        host,
        port,
        headers: !options.no_header_support,
        tls_verify: options
            .tls
            .as_ref()
            .is_some_and(|tls| tls.verify || tls.verify_and_map),
        max_payload: options.limits.payload_bytes_max,
        cluster: cluster.and_then(|c| c.name.clone()).unwrap_or_default(),
        domain: options
            .accounts
            .jetstream_domain
            .clone()
            .unwrap_or_default(),
        ..ServerInfo::default()
    }
}

/// Returns `auth_required` for INFO. As in nats-server, only `no_auth_user` turns it off, and the
/// unnamed user beside a system account does not. Some clients send credentials only if it is set.
fn asks_for_credentials(auth: &AuthRules) -> bool {
    auth.is_required && (auth.anonymous.as_ref()).is_none_or(|user| user.name.is_empty())
}
