//! Values of the options for gateways.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::Authorization;
use gnatsd_access::tls::TlsOptions;
use gnatsd_core::gateway::RemoteCluster;

use super::advertise::Advertise;

/// Settings for the connections to other clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayOptions {
    /// Name of the own cluster.
    pub name: String,
    /// Address or host name to listen on. If it is empty, the server listens on all addresses.
    pub host: String,
    /// Port for gateways: 1 to 65535, or `PORT_RANDOM`.
    pub port: i32,
    /// Address that other clusters dial instead of the one that the server listens on.
    pub advertise: Option<Advertise>,
    /// The listed clusters, without the own one.
    pub clusters: Vec<ClusterEntry>,
    /// Whether only these are accepted or dialled.
    pub rejects_unknown: bool,
    /// Number of further attempts for a discovered cluster, or 0 for the default.
    pub connect_retries: u32,
    /// Whether the pause between the attempts for a listed cluster grows.
    pub connect_backoff: bool,
    /// Time between two PINGs. Defaults to the client setting. At most 15 s apply.
    pub ping_interval: Option<Duration>,
    /// Number of unanswered PINGs before a connection is closed. Defaults to the client setting.
    pub ping_max: Option<u32>,
    /// Write timeout. Defaults to the client setting.
    pub write_deadline: Option<Duration>,
    /// User, password and timeout for the logins of other clusters.
    pub login: Authorization,
    /// TLS settings for both directions. `None` disables TLS.
    pub tls: Option<TlsOptions>,
}

/// Entry of the list `gateways`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterEntry {
    /// The part that the engine needs. A change of it ends the outbound connection.
    pub remote: Arc<RemoteCluster>,
    /// TLS settings that replace those of the block for dialling.
    pub tls: Option<TlsOptions>,
}

impl GatewayOptions {
    /// Returns the TLS settings for dialling the cluster `name`. Their files are read each time.
    pub fn tls_for(&self, name: &str) -> Option<&TlsOptions> {
        let entry = self.clusters.iter().find(|it| it.remote.name == name);
        entry.and_then(|it| it.tls.as_ref()).or(self.tls.as_ref())
    }
}
