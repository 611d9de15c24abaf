//! HTTP monitoring of the server.
//!
//! Pages, fields and texts are those of gnatsd 1.2.0, with the additions of nats-server 2.x. The
//! monitor has its own sockets and three threads, and no shard waits for them. Its data comes from
//! queries to the shards and from [`ActiveConfig`].
//!
//! - `http` is the HTTP server, and `website.rs` gives it the pages.
//! - `pages` creates the pages, also for the system account. `assets` has the files of the start
//!   page.
//! - `history.rs` keeps the rates of ten minutes, and `survey.rs` adds up users and routes.
//! - `shards.rs` queries the shards. Long lists come in parts.
//! - `health` finds the causes that keep the server from doing its job.

mod format;
mod health;
mod history;
mod http;
mod json;
mod pages;
mod process;
mod query;
mod shards;
mod survey;
#[cfg(test)]
mod tests;
mod website;

use std::io;
use std::sync::Arc;

use gnatsd_access::auth::Authenticator;
use gnatsd_access::tls::TlsServer;
use gnatsd_config::Options;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;

pub use health::Health;
pub use http::Port;
pub use pages::{AccountStats, Messages, Pages, client_id, type_name};
pub use query::Query;
pub use survey::Usage;

/// Configuration that the server currently uses.
///
/// The monitor reads it for each connection and each request, so a new version takes effect at
/// once.
#[derive(Clone, Debug)]
pub struct ActiveConfig {
    /// Current server options.
    pub options: Arc<Options>,
    /// Information that clients receive in INFO.
    pub info: ServerInfo,
    /// Accounts of the server.
    pub accounts: Arc<Accounts>,
    /// Ports that the server listens on.
    pub ports: Ports<ActivePort>,
    /// Time at which the configuration was loaded.
    pub loaded: Time,
    /// Digest of the configuration file. Empty without a file.
    pub digest: String,
    /// Login for the monitoring port. `None` admits everybody.
    pub login: Option<Arc<Authenticator>>,
    /// Number of reloads that have failed since the start.
    pub failed_reloads: u64,
    /// Whether the last reload has failed.
    pub has_failed_reload: bool,
}

/// Port that the server listens on.
#[derive(Clone, Debug)]
pub struct ActivePort {
    /// Number of the port.
    pub number: u16,
    /// Addresses of the ports of this kind in the cluster, if clients connect to them.
    pub connect_urls: Vec<String>,
    /// TLS configuration of the port. `None` means no TLS.
    pub tls: Option<TlsServer>,
}

impl ActiveConfig {
    /// Returns the port that other servers connect to, or `None` outside of a cluster.
    pub fn route_port(&self) -> Option<u16> {
        Some(self.ports.get(PortKind::Route)?.number)
    }

    /// Returns whether the server may have leaf connections.
    pub fn has_leaves(&self) -> bool {
        self.options.leaves.is_some()
    }

    /// Returns whether the server may have connections to other clusters.
    pub fn has_gateways(&self) -> bool {
        self.options.gateway.is_some()
    }

    /// Returns the TLS configuration of a port, or `None` if there is no such port with TLS.
    fn tls(&self, kind: PortKind) -> Option<&TlsServer> {
        self.ports.get(kind)?.tls.as_ref()
    }

    /// Returns the name and the TLS configuration of each port with a certificate of its own.
    fn certificates(&self) -> impl Iterator<Item = (&'static str, &TlsServer)> {
        self.ports.iter().filter_map(|(kind, port)| {
            let name = match kind {
                PortKind::Monitor => return None,
                PortKind::Client => "client",
                PortKind::WebSocket => "websocket",
                PortKind::Mqtt => "mqtt",
                PortKind::Route => "cluster",
                PortKind::Leaf => "leafnodes",
                PortKind::Gateway => "gateway",
            };
            Some((name, port.tls.as_ref()?))
        })
    }
}

/// Serves the monitoring endpoints on background threads that run until the process exits.
///
/// # Errors
///
/// Returns an error if the process runs out of threads or file descriptors.
pub fn serve(pages: Arc<Pages>) -> io::Result<Port> {
    http::serve(pages)
}
