//! Options of the server that its engines use.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::limits::Limits;
use crate::accounts::Accounts;
use crate::auth::{AuthRules, Secret};
use crate::client::Transport;
use crate::permissions::Permissions;
use crate::proto::info::ServerInfo;
use crate::proto::route::RouteInfo;
use crate::route::MeshConfig;

/// Server options used by each shard's engine.
///
/// All shards share one immutable instance, which is replaced when the options change.
#[derive(Clone, Debug, Default)]
pub struct EngineConfig {
    /// Limits that apply to every connection.
    pub limits: Limits,
    /// Information about the server that clients receive in INFO.
    pub info: ServerInfo,
    /// Authentication rules for clients.
    pub auth: AuthRules,
    /// Accounts of the server.
    pub accounts: Arc<Accounts>,
    /// Options that differ for WebSocket clients. `None` if the server has no port for them.
    pub websocket: Option<WebSocketConfig>,
    /// Options for the routes to other servers. `None` if the server is not in a cluster.
    pub cluster: Option<ClusterConfig>,
    /// Whether [`Level::Debug`](super::log::Level::Debug) logging is enabled.
    pub debug: bool,
    /// Whether protocol lines are logged at [`Level::Trace`](super::log::Level::Trace).
    pub trace: bool,
    /// Maximum number of message bytes shown in a trace log line. 0 means no limit.
    pub traced_bytes_max: usize,
    /// Whether the shards estimate their busiest subjects.
    pub samples_subjects: bool,
    /// Whether the shards take samples of who sends to whom, and let connections move.
    pub moves_connections: bool,
}

impl EngineConfig {
    /// Returns the INFO for the clients of a transport.
    pub fn info_for(&self, transport: Transport) -> &ServerInfo {
        self.port(transport).map_or(&self.info, |port| &port.info)
    }

    /// Returns the rules for the logins of the clients of a transport.
    pub(crate) fn auth_for(&self, transport: Transport) -> &AuthRules {
        self.port(transport).map_or(&self.auth, |port| &port.auth)
    }

    /// Returns the time between two PINGs for the clients of a transport.
    pub(crate) fn ping_interval_for(&self, transport: Transport) -> Duration {
        let own = self.port(transport).and_then(|port| port.ping_interval);
        own.unwrap_or(self.limits.ping_interval)
    }

    /// Returns whether the server has a port for a transport.
    pub(crate) fn serves(&self, transport: Transport) -> bool {
        transport == Transport::Tcp || self.websocket.is_some()
    }

    fn port(&self, transport: Transport) -> Option<&WebSocketConfig> {
        let port = self.websocket.as_ref();
        port.filter(|_| transport == Transport::WebSocket)
    }
}

/// Options of the WebSocket port that replace those of the server for its clients.
#[derive(Clone, Debug, Default)]
pub struct WebSocketConfig {
    /// INFO with the address of this port. Its `connect_urls` are WebSocket ports, too.
    pub info: ServerInfo,
    /// Rules for the logins on this port.
    pub auth: AuthRules,
    /// Time between two PINGs. `None` selects [`Limits::ping_interval`].
    pub ping_interval: Option<Duration>,
}

/// Configuration for cluster routes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterConfig {
    /// INFO that the local server sends to its peers. Its cluster name is empty if none is
    /// configured.
    pub info: RouteInfo,
    /// Default username and password for route URLs that contain no credentials.
    pub credentials: Option<(String, Secret)>,
    /// Servers to connect to.
    pub mesh: MeshConfig,
    /// Which failed attempts to reach a server are logged as errors.
    pub error_reports: ErrorReports,
    /// Subscribe permissions that select which client subscriptions are announced to other servers.
    /// `None` allows all.
    pub import: Option<Arc<Permissions>>,
    /// Subscribe permissions that select which subscriptions are accepted from other servers.
    /// `None` allows all.
    ///
    /// Messages on denied subjects are also withheld from wildcard subscriptions.
    pub export: Option<Arc<Permissions>>,
}

/// How many failed attempts to reach a server there are for each one that is logged as an error.
/// The first one always is, and the others are debug lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorReports {
    /// Number of attempts for a URL that has never led to a route.
    pub connect: NonZeroU32,
    /// Number of attempts after a route was lost.
    pub reconnect: NonZeroU32,
}

impl Default for ErrorReports {
    /// Returns the defaults of nats-server: 3600 and 1.
    fn default() -> Self {
        ErrorReports {
            connect: NonZeroU32::MIN.saturating_add(3599),
            reconnect: NonZeroU32::MIN,
        }
    }
}
