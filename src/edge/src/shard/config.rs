//! Options that the shards use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_config::{
    GatewayOptions, LeafOptions, Options, PortSettings, PortTls, Prepared, RemoteOptions,
};
use gnatsd_core::auth::AuthRules;
use gnatsd_core::engine::{EngineConfig, PortRules, Timeouts};
use gnatsd_core::leaf::LeafConfig;
use gnatsd_core::mqtt::MqttConfig;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::proto::trace::PROTO_WITH_TRACES;

use super::sockets::Socket;

/// Shortest write deadline for another server, unless `cluster` sets one. As in nats-server.
const ROUTE_WRITE_DEADLINE: Duration = Duration::from_secs(10);

/// Runtime configuration for the shards, derived from the server options.
///
/// All shards share one immutable instance, which is replaced as a whole. Clients therefore never
/// see a mix of old and new options.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Configuration for each shard's engine.
    pub engine: Arc<EngineConfig>,
    /// Logins and TLS of each port.
    pub ports: Ports<PortSettings>,
    /// Options for the connections to hubs.
    pub remotes: Arc<[RemoteOptions]>,
    /// Options for the connections to other clusters.
    pub gateway: Option<GatewayOptions>,
}

impl ShardConfig {
    /// Builds the shard configuration, except for [`EngineConfig::cluster`],
    /// [`EngineConfig::gateway`] and the commit in INFO. `bound` has the addresses of its ports.
    ///
    /// # Panics
    /// Panics if `bound` has no address for the client port.
    pub fn new(prepared: &Prepared, server_id: &str, bound: &Ports<SocketAddr>) -> Self {
        let options = &*prepared.options;
        let server = server_info(options, server_id);
        let mut ports =
            Ports::from_fn(|kind| port_rules(kind, prepared, bound.get(kind)?.port(), &server));
        let client = ports.slot(PortKind::Client).take().expect("a client port");
        if let Some(block) = &options.leaves {
            // The connections to hubs need the timeouts even without a port.
            adapt_to_leaves(
                ports
                    .slot(PortKind::Leaf)
                    .get_or_insert_with(|| client.clone()),
                block,
            );
        }
        ShardConfig {
            engine: Arc::new(EngineConfig {
                limits: options.limits.clone(),
                info: client.info,
                auth: client.auth,
                other_ports: ports,
                mqtt: mqtt_config(prepared),
                cluster: None,
                gateway: None,
                error_reports: options.error_reports,
                leaves: options.leaves.as_ref().map(|block| LeafConfig {
                    remotes: block
                        .remotes
                        .iter()
                        .map(|it| Arc::clone(&it.remote))
                        .collect(),
                    reconnect_delay: block.reconnect_delay,
                    cluster_name: block.cluster_name.clone(),
                    compression: block.compression,
                    isolates: block.isolates,
                    version_min: block.version_min,
                }),
                debug: options.debug,
                trace: options.trace,
                traces_only_headers: options.traces_only_headers,
                traced_bytes_max: options.traced_bytes_max,
                samples_subjects: options.monitoring.samples_subjects,
                moves_connections: options.moves_connections,
                accounts: Arc::clone(&prepared.accounts),
            }),
            ports: prepared.ports.clone(),
            remotes: options.remotes().into(),
            gateway: options.gateway.clone(),
        }
    }

    /// Calls `change` for the INFO of each port.
    pub fn change_info(&mut self, change: impl Fn(&mut ServerInfo, PortKind)) {
        let engine = Arc::make_mut(&mut self.engine);
        change(&mut engine.info, PortKind::Client);
        for kind in PortKind::ALL {
            if let Some(port) = engine.other_ports.slot(kind) {
                change(&mut port.info, kind);
            }
        }
    }

    /// Returns the settings of a port, or `None` if the server has no port of this kind.
    pub fn port(&self, kind: PortKind) -> Option<&PortSettings> {
        self.ports.get(kind)
    }

    /// Returns the settings for an accepted connection, or `None` if its port is gone.
    pub(super) fn port_of(&self, socket: &Socket) -> Option<&PortSettings> {
        match socket.kind {
            PortKind::Leaf if socket.layers.has_websocket() => self.websocket_leaves(),
            PortKind::Mqtt if socket.layers.has_websocket() => self.websocket_devices(),
            kind => self.port(kind),
        }
    }

    /// Returns the TLS settings for an accepted connection, or `None` if its port has none.
    pub(super) fn tls_of(&self, socket: &Socket) -> Option<&PortTls> {
        self.port_of(socket)?.tls.as_ref()
    }

    /// Returns the settings for leaf nodes on the WebSocket port, if that admits them.
    pub(super) fn websocket_leaves(&self) -> Option<&PortSettings> {
        self.port(PortKind::WebSocket)?.leaves.as_deref()
    }

    /// Returns the settings for devices on the WebSocket port, if that admits them.
    pub(super) fn websocket_devices(&self) -> Option<&PortSettings> {
        self.port(PortKind::WebSocket)?.devices.as_deref()
    }

    /// Returns the TLS settings of a port, or `None` if there is no such port with TLS.
    pub fn tls(&self, kind: PortKind) -> Option<&PortTls> {
        self.port(kind)?.tls.as_ref()
    }
}

/// Returns the engine's rules for the port with the number `bound`, or `None` if its connections do
/// not reach an engine.
fn port_rules(
    kind: PortKind,
    prepared: &Prepared,
    bound: u16,
    server: &ServerInfo,
) -> Option<PortRules> {
    let (options, settings) = (&prepared.options, prepared.ports.get(kind)?);
    let (host, port) = options.address(kind)?.advertised(bound);
    let mut auth = settings.authenticator.rules();
    let tls = settings.tls.as_ref();
    let mut info = ServerInfo {
        host: host.to_owned(),
        port,
        auth_required: asks_for_credentials(&auth),
        tls_required: settings.requires_tls(),
        tls_available: tls.is_some_and(|tls| tls.is_optional),
        tls_verify: tls.is_some_and(|tls| tls.options.verify || tls.options.verify_and_map),
        ..server.clone()
    };
    let mut timeouts = Timeouts::of(&options.limits);
    match kind {
        PortKind::Monitor => return None,
        // Devices on the WebSocket port have their own authenticator, so the engine must ask.
        PortKind::Mqtt if options.websocket.is_some() => {
            let devices = prepared.ports.get(PortKind::WebSocket)?.devices.as_ref();
            auth.is_required |= devices.is_some_and(|it| it.authenticator.rules().is_required);
            auth.anonymous = None;
        }
        PortKind::Client | PortKind::Mqtt => {}
        // Leaves on the WebSocket port have their own authenticator, so the engine must ask. That
        // also closes them when a reload removes their port.
        PortKind::Leaf => {
            auth.is_required = true;
            auth.anonymous = None;
        }
        PortKind::WebSocket => {
            let block = options.websocket.as_ref()?;
            timeouts.ping_interval = block.ping_interval.unwrap_or(timeouts.ping_interval);
            // As in nats-server, a `no_auth_user` does not hide the login on this port.
            (info.auth_required, info.tls_available) = (auth.is_required, tls.is_some());
        }
        PortKind::Route => {
            let block = options.cluster.as_ref()?;
            timeouts = of_servers(
                timeouts,
                [block.ping_interval, block.write_deadline],
                block.ping_max,
            );
        }
        PortKind::Gateway => {
            let block = options.gateway.as_ref()?;
            timeouts = of_servers(
                timeouts,
                [block.ping_interval, block.write_deadline],
                block.ping_max,
            );
        }
    }
    Some(PortRules {
        info,
        auth,
        timeouts,
    })
}

/// Returns the timeouts for other servers, given those for `clients` and the options of a block.
fn of_servers(
    clients: Timeouts,
    [ping_interval, write_deadline]: [Option<Duration>; 2],
    ping_max: Option<u32>,
) -> Timeouts {
    Timeouts {
        ping_interval: ping_interval.unwrap_or(clients.ping_interval),
        ping_max: ping_max.unwrap_or(clients.ping_max),
        write_deadline: write_deadline.unwrap_or(clients.write_deadline.max(ROUTE_WRITE_DEADLINE)),
    }
}

/// Returns the options for the sessions of devices.
fn mqtt_config(prepared: &Prepared) -> MqttConfig {
    let (options, accounts) = (&prepared.options, &prepared.options.accounts);
    let Some(block) = &options.mqtt else {
        return MqttConfig::default();
    };
    let domains = accounts.default_domains.iter();
    MqttConfig {
        stream_replicas: prepared.mqtt_replicas,
        has_streams: options.jetstream.is_some(),
        has_gateways: options.gateway.is_some(),
        own_domain: accounts.jetstream_domain.clone().unwrap_or_default(),
        default_domains: domains
            .map(|(account, domain)| (account.to_string(), domain.clone()))
            .collect(),
        ..block.sessions.clone()
    }
}

/// Changes the rules of a port for clients into those for leaf connections.
fn adapt_to_leaves(rules: &mut PortRules, block: &LeafOptions) {
    rules.info.proto = PROTO_WITH_TRACES as u8;
    rules.info.compression = block.compression.name();
    rules.info.auth_required = true;
    rules.info.info_on_connect = true;
    rules.info.leafnode_urls = Some(Vec::new());
    rules.timeouts.write_deadline = rules.timeouts.write_deadline.max(ROUTE_WRITE_DEADLINE);
}

/// Builds the fields of INFO that are the same on all ports.
fn server_info(options: &Options, server_id: &str) -> ServerInfo {
    let server_name = options.server_name.as_deref().unwrap_or(server_id);
    ServerInfo {
        server_id: server_id.to_owned(),
        server_name: server_name.to_owned(),
        version: gnatsd_config::VERSION.to_owned(),
        proto: 1,
        go: concat!("rust", env!("CARGO_PKG_RUST_VERSION")).to_owned(),
        headers: !options.no_header_support,
        max_payload: options.limits.payload_bytes_max,
        cluster: options.cluster_name().unwrap_or_default().to_owned(),
        jetstream: options.jetstream.is_some(),
        api_lvl: options
            .jetstream
            .as_ref()
            .map(|_| gnatsd_config::JETSTREAM_API_LEVEL),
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
