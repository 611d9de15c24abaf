//! Options of the server that its engines use.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::limits::Limits;
use crate::accounts::Accounts;
use crate::auth::{AuthRules, Secret, traced_body};
use crate::gateway::GatewayConfig;
use crate::leaf::LeafConfig;
use crate::mqtt::MqttConfig;
use crate::permissions::Permissions;
use crate::port::{PortKind, Ports};
use crate::proto::info::ServerInfo;
use crate::proto::route::RouteInfo;
use crate::route::MeshConfig;

/// Server options used by each shard's engine.
///
/// All shards share one immutable instance, which is replaced when the options change.
#[derive(Clone, Debug, Default)]
pub struct EngineConfig {
    /// Limits of the connections. A port can have its own [`Timeouts`].
    pub limits: Limits,
    /// Information about the server that the clients of the client port receive in INFO.
    pub info: ServerInfo,
    /// Rules for the logins on the client port.
    pub auth: AuthRules,
    /// Accounts of the server.
    pub accounts: Arc<Accounts>,
    /// Rules of the other ports, which replace those of the client port for their connections.
    pub other_ports: Ports<PortRules>,
    /// Options for the routes to other servers. `None` if the server is not in a cluster.
    pub cluster: Option<ClusterConfig>,
    /// Options for leaf connections. `None` without a block `leafnodes`.
    pub leaves: Option<LeafConfig>,
    /// Options for the connections to other clusters. `None` without a block `gateway`.
    pub gateway: Option<GatewayConfig>,
    /// Options for the sessions of devices.
    pub mqtt: MqttConfig,
    /// Which failed attempts to reach a server are logged as errors.
    pub error_reports: ErrorReports,
    /// Whether [`Level::Debug`](super::log::Level::Debug) logging is enabled.
    pub debug: bool,
    /// Whether protocol lines are logged at [`Level::Trace`](super::log::Level::Trace).
    pub trace: bool,
    /// Whether the trace log shows the headers of messages without their payloads.
    pub traces_only_headers: bool,
    /// Maximum number of message bytes shown in a trace log line. 0 means no limit.
    pub traced_bytes_max: usize,
    /// Whether the shards estimate their busiest subjects.
    pub samples_subjects: bool,
    /// Whether the shards sample the traffic between connections, and let connections move.
    pub moves_connections: bool,
}

impl EngineConfig {
    /// Returns the INFO for the clients of a port.
    pub fn info_for(&self, kind: PortKind) -> &ServerInfo {
        self.other_ports
            .get(kind)
            .map_or(&self.info, |port| &port.info)
    }

    /// Returns whether the server can have routes, gateways or leaf connections.
    pub(crate) fn has_other_servers(&self) -> bool {
        self.cluster.is_some() || self.gateway.is_some() || self.leaves.is_some()
    }

    /// Returns what the trace log shows of a message's `body`, or `None` if it gets no line. The
    /// body begins with `headers_len` bytes of headers.
    pub(crate) fn traced_part<'a>(
        &self,
        subject: &[u8],
        body: &'a [u8],
        headers_len: Option<usize>,
    ) -> Option<&'a [u8]> {
        let part = match self.traces_only_headers {
            true => body.get(..headers_len?)?.trim_ascii_end(),
            false => body,
        };
        Some(traced_body(subject, part))
    }

    /// Returns the rules for the logins on a port.
    pub(crate) fn auth_for(&self, kind: PortKind) -> &AuthRules {
        self.other_ports
            .get(kind)
            .map_or(&self.auth, |port| &port.auth)
    }

    /// Returns the timeouts for the connections of a port.
    pub(crate) fn timeouts_for(&self, kind: PortKind) -> Timeouts {
        self.other_ports
            .get(kind)
            .map_or(Timeouts::of(&self.limits), |port| port.timeouts)
    }

    /// Returns whether the server has a port of this kind for its shards.
    pub(crate) fn serves(&self, kind: PortKind) -> bool {
        match kind {
            PortKind::Monitor => false,
            PortKind::Client => true,
            PortKind::WebSocket | PortKind::Mqtt | PortKind::Leaf => {
                self.other_ports.get(kind).is_some()
            }
            PortKind::Route => self.cluster.is_some(),
            PortKind::Gateway => self.gateway.is_some(),
        }
    }
}

/// Options of the engine that each port has for its own connections.
#[derive(Clone, Debug)]
pub struct PortRules {
    /// INFO for the clients of this port, with its address and with `connect_urls` of its kind.
    pub info: ServerInfo,
    /// Rules for the logins on this port.
    pub auth: AuthRules,
    /// Timeouts for the connections of this port.
    pub timeouts: Timeouts,
}

/// The [`Limits`] that can differ between ports.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Replaces [`Limits::ping_interval`].
    pub ping_interval: Duration,
    /// Replaces [`Limits::ping_max`].
    pub ping_max: u32,
    /// Replaces [`Limits::write_deadline`].
    pub write_deadline: Duration,
}

impl Timeouts {
    /// Returns the timeouts of the client port.
    pub fn of(limits: &Limits) -> Self {
        Timeouts {
            ping_interval: limits.ping_interval,
            ping_max: limits.ping_max,
            write_deadline: limits.write_deadline,
        }
    }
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
