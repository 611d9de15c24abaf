//! Options that the shards use.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::{ClusterConfig, EngineConfig};
use gnatsd_core::proto::info::ServerInfo;

use crate::auth::Authenticator;
use crate::config::{self, Options, Prepared};
use crate::tls::{HandshakeFirst, RouteTls, TlsServer};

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
    /// Verifies client credentials.
    pub(super) authenticator: Arc<Authenticator>,
    /// Whether the names in a peer's certificate decide about its login.
    pub(super) maps_certificates: bool,
    /// TLS settings for the shard's connections. `None` disables TLS.
    pub(super) tls: Option<ConnectionTls>,
    /// Configuration for the shard that owns the cluster routes. `None` if clustering is disabled.
    routes: Option<Arc<ShardConfig>>,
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
            auth_required: auth.is_required && auth.anonymous.is_none(),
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
            }),
            authenticator: Arc::clone(&prepared.authenticator),
            maps_certificates: options.tls.as_ref().is_some_and(|tls| tls.verify_and_map),
            tls,
            routes: None,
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
            cluster: Some(cluster),
            ..(*self.engine).clone()
        };
        let routes = ShardConfig {
            engine: Arc::new(engine),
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
            routes: None,
        };
        ShardConfig {
            routes: Some(Arc::new(routes)),
            ..self
        }
    }

    /// Returns a copy that advertises the given `connect_urls` to clients in INFO.
    pub fn with_connect_urls(&self, connect_urls: Vec<String>) -> Self {
        let mut engine = (*self.engine).clone();
        engine.info.connect_urls = connect_urls;
        ShardConfig {
            engine: Arc::new(engine),
            ..self.clone()
        }
    }

    /// Returns a copy that tells clients the given cluster name in INFO.
    pub fn with_cluster_name(&self, name: &str) -> Self {
        let mut engine = (*self.engine).clone();
        name.clone_into(&mut engine.info.cluster);
        ShardConfig {
            engine: Arc::new(engine),
            ..self.clone()
        }
    }

    /// Returns a copy that announces lame duck mode to clients and peers.
    ///
    /// The first `own_urls` entries of `connect_urls` are the local server's addresses, and are
    /// removed.
    pub fn for_lame_duck(&self, own_urls: usize) -> Self {
        let mut engine = (*self.engine).clone();
        engine.info.ldm = true;
        let urls = &mut engine.info.connect_urls;
        urls.drain(..own_urls.min(urls.len()));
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
        ShardConfig {
            engine: Arc::new(engine),
            routes,
            ..self.clone()
        }
    }

    /// Returns the route configuration if `owns_routes` is set, and the client configuration
    /// otherwise.
    pub fn for_shard(self: &Arc<Self>, owns_routes: bool) -> Arc<Self> {
        let routes = self.routes.as_ref().filter(|_| owns_routes);
        Arc::clone(routes.unwrap_or(self))
    }

    /// Returns whether clients must complete a TLS handshake before they receive INFO.
    pub fn is_handshake_first(&self) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.handshake_first == HandshakeFirst::Yes)
    }
}

/// Builds the INFO fields that do not depend on authentication or TLS.
fn server_info(options: &Options, server_id: &str, port: u16) -> ServerInfo {
    let (host, port) = match &options.client_advertise {
        Some(advertise) => (advertise.host.clone(), advertise.port.unwrap_or(port)),
        None => (options.host.clone(), port),
    };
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
        ..ServerInfo::default()
    }
}
