//! Values of the options for clusters.

use std::time::Duration;

use gnatsd_access::auth::Authorization;
use gnatsd_access::tls::TlsOptions;
use gnatsd_core::auth::Secret;
use gnatsd_core::permissions::{AccessLists, Entry, Rules};
use gnatsd_core::proto::route::SubjectLists;

use super::advertise::Advertise;
use crate::url::Url;

/// Size of the route pool. Source: nats-server 2.10, which refuses members with another size.
const POOL_SIZE_DEFAULT: u32 = 3;

/// Settings for running the server as part of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterOptions {
    /// Cluster name. If `None`, the server adopts that of another one.
    pub name: Option<String>,
    /// Address or host name that the server listens on for routes.
    pub host: String,
    /// Port for routes: 1 to 65535, or `PORT_RANDOM`.
    pub port: i32,
    /// Address to advertise to cluster peers instead of the listen address.
    pub advertise: Option<Advertise>,
    /// Whether to hide the addresses of cluster peers from clients.
    pub no_advertise: bool,
    /// Number of times to retry connecting to a peer that was discovered rather than configured.
    pub connect_retries: u32,
    /// Whether route reconnect attempts back off to a maximum delay of 30 s instead of 1 s.
    pub connect_backoff: bool,
    /// Size of the route pool that the server announces to nats-server. 0 means no pool.
    pub pool_size: u32,
    /// Sorted names of the accounts that have their own connections to a nats-server with a pool.
    pub pinned_accounts: Vec<String>,
    /// Time between two PINGs on a route. Defaults to the client setting. At most 30 s apply.
    pub ping_interval: Option<Duration>,
    /// Number of unanswered PINGs before a route is closed. Defaults to the client setting.
    pub ping_max: Option<u32>,
    /// Write timeout for routes. Defaults to the client setting.
    pub write_deadline: Option<Duration>,
    /// User name that cluster peers must authenticate with, or empty if none is required.
    pub user: String,
    /// Password that cluster peers must authenticate with.
    pub password: Secret,
    /// Authentication timeout for cluster peers.
    pub timeout: Duration,
    /// Restricts which subjects are exchanged with cluster peers. `None` allows all subjects.
    pub permissions: Option<Rules>,
    /// URLs of the cluster peers to connect to.
    pub routes: Vec<Url>,
    /// TLS settings for routes. `None` disables TLS.
    pub tls: Option<TlsOptions>,
    /// Where clustering was enabled: a position in the configuration file, or a flag name.
    pub origin: String,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        ClusterOptions {
            name: None,
            host: String::new(),
            port: 0,
            advertise: None,
            no_advertise: false,
            connect_retries: 0,
            connect_backoff: false,
            pool_size: POOL_SIZE_DEFAULT,
            pinned_accounts: Vec::new(),
            ping_interval: None,
            ping_max: None,
            write_deadline: None,
            user: String::new(),
            password: Secret::default(),
            timeout: Authorization::default().timeout,
            permissions: None,
            routes: Vec::new(),
            tls: None,
            origin: String::new(),
        }
    }
}

impl ClusterOptions {
    /// Returns the import permissions as reported in INFO and monitoring, or `None` if
    /// unrestricted. They limit which local subscriptions are announced to peers.
    pub fn import(&self) -> Option<SubjectLists> {
        subject_lists(&self.permissions.as_ref()?.publish)
    }

    /// Returns the export permissions as reported in INFO and monitoring, or `None` if
    /// unrestricted. They limit which subscriptions are accepted from peers.
    pub fn export(&self) -> Option<SubjectLists> {
        subject_lists(&self.permissions.as_ref()?.subscribe)
    }
}

/// Converts permissions to the format used in INFO and monitoring. Returns `None` if all subjects
/// are allowed.
fn subject_lists(lists: &AccessLists) -> Option<SubjectLists> {
    let text = |entry: &Entry| match &entry.queue {
        None => entry.subject.to_string(),
        Some(queue) => format!("{} {queue}", entry.subject),
    };
    let texts = |entries: &[Entry]| entries.iter().map(text).collect();
    match (lists.allow.as_deref(), &*lists.deny) {
        (None, []) => None,
        // In the other form, an empty list allows everything.
        (Some([]), _) => Some(SubjectLists {
            allow: Vec::new(),
            deny: vec![">".to_owned()],
        }),
        (allow, deny) => Some(SubjectLists {
            allow: texts(allow.unwrap_or_default()),
            deny: texts(deny),
        }),
    }
}
