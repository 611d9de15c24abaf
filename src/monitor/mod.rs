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

mod format;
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

use gnatsd_core::accounts::Accounts;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;

use crate::auth::Authenticator;
use crate::config::Options;
use crate::tls::TlsServer;
pub use http::Port;
pub use pages::{AccountStats, Messages, Pages, type_name};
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
    /// Port that other servers connect to. `None` if the server is not in a cluster.
    pub route_port: Option<u16>,
    /// TLS configuration for the monitoring port. `None` means HTTP without TLS.
    pub tls: Option<TlsServer>,
    /// TLS configuration for clients.
    pub client_tls: Option<TlsServer>,
    /// TLS configuration for routes from other servers.
    pub route_tls: Option<TlsServer>,
    /// Time at which the configuration was loaded.
    pub loaded: Time,
    /// Digest of the configuration file. Empty without a file.
    pub digest: String,
    /// Port for WebSocket clients. `None` if the server has none.
    pub websocket: Option<ActiveWebSocket>,
    /// Login for the monitoring port. `None` admits everybody.
    pub login: Option<Arc<Authenticator>>,
    /// Number of reloads that have failed since the start.
    pub failed_reloads: u64,
    /// Whether the last reload has failed.
    pub has_failed_reload: bool,
}

/// Port for WebSocket clients that the server currently has.
#[derive(Clone, Debug)]
pub struct ActiveWebSocket {
    /// Number of the port.
    pub port: u16,
    /// Addresses of the WebSocket ports in the cluster.
    pub connect_urls: Vec<String>,
    /// TLS configuration of the port. `None` means no TLS.
    pub tls: Option<TlsServer>,
}

impl ActiveConfig {
    /// Returns the name and the TLS configuration of each port with a certificate of its own.
    fn certificates(&self) -> impl Iterator<Item = (&'static str, &TlsServer)> {
        let websocket = self.websocket.as_ref().and_then(|port| port.tls.as_ref());
        let ports = [
            ("client", self.client_tls.as_ref()),
            ("cluster", self.route_tls.as_ref()),
            ("websocket", websocket),
        ];
        ports
            .into_iter()
            .filter_map(|(name, tls)| Some((name, tls?)))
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
