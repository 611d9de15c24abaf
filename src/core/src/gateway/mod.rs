//! The other clusters of a super-cluster, and the replies that return to them.
//!
//! Each server dials one server of every other cluster. On this *outbound* connection it sends
//! messages, and learns the interest of that whole cluster. On an *inbound* connection it does the
//! opposite. This module does not depend on sockets or a clock.

mod clusters;
mod new_interest;
mod wrapped;
mod wrapping;

use std::sync::Arc;

use crate::auth::Secret;
use crate::dial::{Destination, ServerDial, ServerUrl};
use crate::proto::gateway::GatewayInfo;
pub(crate) use crate::proto::gateway::{NameHash, name_hash};
pub(crate) use clusters::Clusters;
pub(crate) use new_interest::NewInterest;
pub(crate) use wrapped::{WRAPPING_TIME, WrappedReplies};
pub use wrapping::unwrapped;
pub(crate) use wrapping::{Wrapped, wrapping_of};

/// Options of the block `gateway` that do not belong to its port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayConfig {
    /// INFO of this server, without the addresses of the other members.
    pub info: GatewayInfo,
    /// The *listed* clusters, without the own one. Each has at least one URL.
    pub remotes: Vec<Arc<RemoteCluster>>,
    /// User and password for URLs without a login.
    pub credentials: Option<(String, Secret)>,
    /// Whether only listed clusters are accepted or dialled.
    pub rejects_unknown: bool,
    /// Number of further attempts for a discovered cluster, or 0 for a limit in time.
    pub retries: u32,
    /// Whether the pause between the attempts for a listed cluster grows.
    pub has_backoff: bool,
}

/// Another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteCluster {
    /// Name of the cluster.
    pub name: String,
    /// Addresses of the cluster in the configuration. A discovered cluster has none.
    pub urls: Vec<ServerUrl>,
}

impl RemoteCluster {
    /// Returns whether the configuration names the cluster.
    pub fn is_listed(&self) -> bool {
        !self.urls.is_empty()
    }
}

impl Destination for RemoteCluster {
    fn urls(&self) -> &[ServerUrl] {
        &self.urls
    }
}

/// Request to connect to another cluster, up to the end of the TLS handshake.
pub type GatewayDial = ServerDial<RemoteCluster>;

/// Longest name of a cluster with gateways, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// Returns whether a cluster with gateways can have this name.
pub fn is_cluster_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(|it: char| it.is_whitespace() || it.is_control())
}
