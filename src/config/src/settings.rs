//! Values of the options, with all defaults filled in. The server reads them from [`Options`].
//!
//! This module does not depend on the definitions of the options.

mod address;
mod advertise;
mod cluster;
mod default_store;
mod gateway;
mod jetstream;
mod leaves;
pub(super) mod monitoring;
mod mqtt;
mod port_logins;
mod resolver;
mod websocket;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::ConnectionType;
pub use gnatsd_access::auth::{Authorization, UserEntry};
pub use gnatsd_access::tls::{HandshakeFirst, TlsOptions};
use gnatsd_core::accounts::{AccountsSpec, DEFAULT_SYSTEM_ACCOUNT};
use gnatsd_core::engine::{ErrorReports, Limits};
use gnatsd_core::port::PortKind;
use gnatsd_shards::DriverChoice;

pub use address::PortAddress;
pub use advertise::Advertise;
pub use cluster::ClusterOptions;
pub use default_store::DefaultStore;
pub use gateway::{ClusterEntry, GatewayOptions};
pub use jetstream::{JETSTREAM_API_LEVEL, JetStreamOptions, UnservedStreams};
pub use leaves::{LeafOptions, ProxyOptions, RemoteOptions};
pub use monitoring::MonitoringOptions;
pub(crate) use mqtt::MqttOptions;
pub use resolver::{JwtSource, ResolverOptions};
pub use websocket::WebSocketOptions;

/// Version of the server, as sent in INFO.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Default address for client connections: all IPv4 and IPv6 addresses of the machine. Source:
/// gnatsd 1.2.0.
pub const HOST_DEFAULT: &str = "0.0.0.0";

/// Default port for client connections. Source: gnatsd 1.2.0.
pub const PORT_DEFAULT: i32 = 4222;

/// Port number that lets the system choose a free port.
pub const PORT_RANDOM: i32 = -1;

/// Default maximum number of client connections. Source: gnatsd 1.2.0.
const CONNECTIONS_MAX_DEFAULT: usize = 64 * 1024;

/// Default time in which a client must accept pending data. Source: nats-server 2.x.
pub(super) const WRITE_DEADLINE_DEFAULT: Duration = Duration::from_secs(10);

/// Defines a struct whose fields can have a default value. Other fields use the default of their
/// type.
macro_rules! with_defaults {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* pub $field:ident: $type:ty $(= $default:expr)?,)*
        }
    ) => {
        $(#[$attribute])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                $name {
                    $($field: with_defaults!(@value $($default)?),)*
                }
            }
        }
    };
    (@value) => { Default::default() };
    (@value $default:expr) => { $default };
}

with_defaults! {
    /// Options of a server, with all defaults filled in.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Options {
        /// Address or host name for client connections, without brackets.
        pub host: String = HOST_DEFAULT.to_owned(),
        /// Port for client connections: 1 to 65535, or [`PORT_RANDOM`].
        pub port: i32 = PORT_DEFAULT,
        /// Address to advertise to clients in INFO instead of the listen address.
        pub client_advertise: Option<Advertise>,
        /// IP address or host name of the monitoring listener.
        pub http_host: String = HOST_DEFAULT.to_owned(),
        /// Port for monitoring over HTTP: 1 to 65535, [`PORT_RANDOM`], or 0 for none.
        pub http_port: i32,
        /// Port for monitoring over HTTPS: 1 to 65535, [`PORT_RANDOM`], or 0 for none. It cannot be
        /// combined with `http_port`.
        pub https_port: i32,
        /// Settings for the monitoring pages.
        pub monitoring: MonitoringOptions,
        /// File to write the process id to.
        pub pid_file: Option<PathBuf>,
        /// File to append the log to. `None` means standard error.
        pub log_file: Option<PathBuf>,
        /// Whether to log to the local syslog daemon.
        pub syslog: bool,
        /// Address of a remote syslog server, such as `udp://host:514`, to use instead of the local
        /// daemon.
        pub remote_syslog: Option<String>,
        /// Size in bytes at which the log file is rotated. 0 means no limit.
        pub log_size_limit: u64,
        /// Maximum number of log files that rotation keeps. 0 means no limit.
        pub log_files_max: usize,
        /// Whether the trace log shows the headers of messages without their payloads.
        pub traces_only_headers: bool,
        /// Maximum length in bytes of a payload or protocol line in the trace log. 0 means no
        /// limit.
        pub traced_bytes_max: usize,
        /// Which failed attempts to reach another server are logged as errors.
        pub error_reports: ErrorReports,
        /// Directory in which to write a file listing the server's ports.
        pub ports_file_dir: Option<PathBuf>,
        /// Whether debug logging is enabled.
        pub debug: bool,
        /// Log every protocol line.
        pub trace: bool,
        /// Whether to prefix log lines with a timestamp.
        pub logtime: bool = true,
        /// Log the time in UTC instead of local time.
        pub logtime_utc: bool,
        /// Server name reported in INFO and monitoring. Defaults to the server ID.
        pub server_name: Option<String>,
        /// Number of shards, 1 to 64. `None` means one for each CPU that the process may use.
        pub cores: Option<usize>,
        /// I/O driver to use for network connections.
        pub driver: DriverChoice,
        /// Whether each shard is pinned to a CPU.
        pub pin: Pin,
        /// Whether connections move to the shard where their traffic is.
        pub moves_connections: bool = true,
        /// Path of the configuration file, if any.
        pub config_file: Option<PathBuf>,
        /// Names of the configuration file and the included files that set nothing.
        pub empty_files: Vec<String>,
        /// Maximum number of client connections. With 0, no client can connect.
        pub max_connections: usize = CONNECTIONS_MAX_DEFAULT,
        /// Total memory limit for all clients, in bytes. 0 derives the limit from the available
        /// memory, and a negative value disables it.
        pub max_client_memory: i64,
        /// Time from entering lame duck mode until all clients have been disconnected.
        pub lame_duck_duration: Duration = Duration::from_secs(120),
        /// Delay between entering lame duck mode and disconnecting the first client.
        pub lame_duck_grace_period: Duration = Duration::from_secs(10),
        /// Limits for each connection.
        pub limits: Limits = Limits {
            write_deadline: WRITE_DEADLINE_DEFAULT,
            ..Limits::default()
        },
        /// Whether the server tells clients and other servers that it does not support headers.
        pub no_header_support: bool,
        /// Whether the subjects for acknowledgements and flow control name the domain and the
        /// account.
        pub has_long_acks: bool,
        /// Users, their credentials and permissions.
        pub authorization: Authorization,
        /// Accounts with their imports, exports and mappings. Their users are in `authorization`,
        /// and the name of the cluster is only in `cluster`.
        pub accounts: Arc<AccountsSpec> = Arc::new(AccountsSpec {
            system: Some(DEFAULT_SYSTEM_ACCOUNT.into()),
            ..AccountsSpec::default()
        }),
        /// Source of the accounts, or `None` if the server has no operator.
        pub resolver: Option<Arc<ResolverOptions>>,
        /// TLS settings for client connections. `None` disables TLS.
        pub tls: Option<TlsOptions>,
        /// Whether to accept plaintext clients even when TLS is enabled.
        pub allow_non_tls: bool,
        /// Whether clients may begin with the header of the PROXY protocol.
        pub proxy_protocol: bool,
        /// Port for WebSocket clients, or `None` if there is none.
        pub websocket: Option<WebSocketOptions>,
        /// Port for MQTT, or `None` if there is none.
        pub mqtt: Option<MqttOptions>,
        /// Cluster settings, or `None` for a standalone server.
        pub cluster: Option<ClusterOptions>,
        /// Options for the connections to other clusters, or `None` if there are none.
        pub gateway: Option<GatewayOptions>,
        /// Options for leaf nodes, or `None` if there is neither a port nor a list of remotes.
        pub leaves: Option<LeafOptions>,
        /// Options of the streams, or `None` if this server stores none.
        pub jetstream: Option<JetStreamOptions>,
        /// Why this server stores no streams although its configuration enables JetStream.
        pub unserved_streams: Option<UnservedStreams>,
    }
}

impl Options {
    /// Returns whether the server stores streams in a cluster.
    pub fn is_stream_member(&self) -> bool {
        self.jetstream.is_some() && self.cluster.is_some()
    }

    pub(crate) fn enable_streams(&mut self, jetstream: JetStreamOptions) {
        // The requests of all accounts reach the streams through the system account.
        let accounts = Arc::make_mut(&mut self.accounts);
        if accounts.system.is_none() {
            accounts.system = Some(DEFAULT_SYSTEM_ACCOUNT.into());
            accounts.is_system_hidden = true;
        }
        self.jetstream = Some(jetstream);
    }

    pub(crate) fn disable_streams(&mut self, reason: UnservedStreams) {
        let accounts = Arc::make_mut(&mut self.accounts);
        if std::mem::take(&mut accounts.is_system_hidden) {
            accounts.system = None;
        }
        self.jetstream = None;
        self.unserved_streams = Some(reason);
    }

    /// Leaves the changes to the next start that a server in a cluster cannot make to its streams
    /// while it runs with `current`. Returns a warning if there is such a change.
    pub(crate) fn defer_stream_changes(&mut self, current: &Options) -> Option<String> {
        current.cluster.as_ref()?;
        let change = match (&current.jetstream, &mut self.jetstream) {
            (None, Some(_)) => {
                self.disable_streams(match current.unserved_streams {
                    Some(UnservedStreams::NoStore) => UnservedStreams::NoStore,
                    _ => UnservedStreams::NeedsRestart,
                });
                "stays off"
            }
            (Some(old), None) if self.unserved_streams.is_none() => {
                self.enable_streams(JetStreamOptions {
                    ends_at_restart: true,
                    ..old.clone()
                });
                "stays on"
            }
            (Some(old), Some(new)) if old.directory() != new.directory() => {
                new.store_dir.clone_from(&old.store_dir);
                "keeps its store_dir"
            }
            _ => return None,
        };
        Some(format!("JetStream {change} until the server is restarted"))
    }

    /// Returns the address of a port, or `None` if the server has no port of this kind.
    pub fn address(&self, kind: PortKind) -> Option<PortAddress<'_>> {
        let (host, port, advertise) = match kind {
            PortKind::Monitor => {
                let port = [self.http_port, self.https_port]
                    .into_iter()
                    .find(|&port| port != 0)?;
                (&*self.http_host, port, None)
            }
            PortKind::Client => (&*self.host, self.port, self.client_advertise.as_ref()),
            PortKind::WebSocket => {
                let block = self.websocket.as_ref()?;
                (&*block.host, block.port, block.advertise.as_ref())
            }
            PortKind::Mqtt => self.mqtt.as_ref().map(|it| (&*it.host, it.port, None))?,
            PortKind::Leaf => {
                let block = self.leaves.as_ref().filter(|it| it.port != 0)?;
                (&*block.host, block.port, block.advertise.as_ref())
            }
            PortKind::Gateway => {
                let block = self.gateway.as_ref()?;
                let host = Some(&*block.host).filter(|host| !host.is_empty());
                (
                    host.unwrap_or(HOST_DEFAULT),
                    block.port,
                    block.advertise.as_ref(),
                )
            }
            PortKind::Route => {
                let block = self.cluster.as_ref()?;
                let host = Some(&*block.host).filter(|host| !host.is_empty());
                (
                    host.unwrap_or(HOST_DEFAULT),
                    block.port,
                    block.advertise.as_ref(),
                )
            }
        };
        Some(PortAddress {
            host,
            port,
            advertise,
        })
    }

    /// Returns whether the server can have routes, leaf connections or gateways.
    pub fn connects_servers(&self) -> bool {
        self.cluster.is_some() || self.leaves.is_some() || self.gateway.is_some()
    }

    /// Returns the configured name of the cluster, which may be empty, or `None` outside of one.
    pub fn cluster_name(&self) -> Option<&str> {
        let of_routes = self
            .cluster
            .as_ref()
            .map(|it| it.name.as_deref().unwrap_or_default());
        self.gateway.as_ref().map(|it| &*it.name).or(of_routes)
    }

    /// Returns the remotes that are not disabled.
    pub fn remotes(&self) -> &[RemoteOptions] {
        self.leaves.as_ref().map_or(&[], |it| &it.remotes)
    }

    /// Returns whether a remote joins the system account to a hub.
    pub fn has_system_remote(&self) -> bool {
        let system = self.accounts.system.as_ref();
        self.remotes()
            .iter()
            .any(|it| Some(&it.remote.account) == system)
    }

    /// Returns whether a port identifies its single `user` by a certificate, given the logins of
    /// `clients`.
    pub(crate) fn maps_single_user(&self, clients: &Authorization, user: &str) -> bool {
        let is_user = |logins: &Authorization| logins.user == user && logins.users.is_none();
        let (mut websocket, mut leaves) = (self.websocket.iter(), self.leaves.iter());
        self.tls.iter().any(|it| it.verify_and_map) && is_user(clients)
            || websocket.any(|it| it.maps_certificates() && is_user(&it.logins(clients)))
            || self
                .mqtt
                .iter()
                .any(|it| it.maps_certificates() && is_user(&it.logins(clients)))
            || leaves.any(|it| it.maps_certificates() && is_user(&it.logins(clients)))
    }

    /// Returns whether the server has the ports for connections of this `kind`.
    pub(super) fn accepts(&self, kind: ConnectionType) -> bool {
        let needs_websocket = matches!(
            kind,
            ConnectionType::WebSocketLeaf | ConnectionType::WebSocketMqtt
        );
        self.address(kind.port()).is_some() && (!needs_websocket || self.websocket.is_some())
    }

    /// Replaces the passwords and tokens of clients, of leaves and of monitoring with fingerprints.
    pub(super) fn forget_secrets(&mut self) {
        let websocket = self.websocket.as_mut().map(|port| &mut port.authorization);
        let all = [
            Some(&mut self.authorization),
            websocket,
            self.mqtt.as_mut().map(|port| &mut port.authorization),
            self.monitoring.login.as_mut(),
            self.leaves.as_mut().map(|it| &mut it.authorization),
        ];
        all.into_iter()
            .flatten()
            .for_each(Authorization::forget_secrets);
    }
}

/// Whether each shard is pinned to a CPU of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pin {
    /// Pin shards only if they use every available CPU and no CPU quota applies. This avoids
    /// pinning several servers to one CPU while other CPUs are idle.
    #[default]
    Auto,
    /// Shards are always pinned.
    On,
    /// Shards are never pinned.
    Off,
}
