//! HTTP monitoring of the server.
//!
//! Pages, fields and texts are those of gnatsd 1.2.0. Fields that nats-server 2.x added are
//! included where they cost nothing. The monitor has its own sockets and threads, and no shard
//! waits for them. Its data comes from queries to the shards (see `shards.rs`) and from
//! [`ActiveConfig`].
//!
//! - `http` is the HTTP server.
//! - `pages` creates the pages.
//! - `shards.rs` queries the shards. A response of a shard has at most 512 entries.

mod format;
mod http;
mod pages;
mod process;
mod shards;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;
use gnatsd_shards::Handle;

use crate::config::Options;
use crate::published::Published;
use crate::shard::clock::Clock;
use crate::shard::control::Control;
use crate::tls::TlsServer;
use pages::Pages;
use process::CpuMeter;
use shards::ShardQueries;

/// Response body for a request that fails because a shard does not respond.
const SHARD_UNAVAILABLE_BODY: &str = "a part of the server did not answer in time\n";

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
}

/// Serves the monitoring endpoints on background threads that run until the process exits.
///
/// When the current listener is shut down, the next one is taken from `listeners`. `clock` converts
/// shard timestamps to wall-clock time.
///
/// # Errors
///
/// Returns an error if a thread cannot be spawned.
pub fn serve(
    listeners: Receiver<TcpListener>,
    config: Arc<Published<ActiveConfig>>,
    clock: Clock,
    shards: Vec<Handle<Control>>,
) -> io::Result<()> {
    serve_from(listeners, config, clock, Box::new(shards))
}

fn serve_from(
    listeners: Receiver<TcpListener>,
    config: Arc<Published<ActiveConfig>>,
    clock: Clock,
    shards: Box<dyn ShardQueries>,
) -> io::Result<()> {
    let pages = Pages::new(config, clock, shards, CpuMeter::start()?);
    http::serve(listeners, Arc::new(pages))
}
