//! Options for the connections to hubs, and the request to open one.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Compression;
use crate::auth::{Credentials, Secret};
use crate::dial::{Destination, ServerDial, ServerUrl};
use crate::proto::leaf::HubInfo;

/// Options of the block `leafnodes` that do not belong to its port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeafConfig {
    /// Remotes that are not disabled. No two are equal.
    pub remotes: Vec<Arc<Remote>>,
    /// Time between two attempts to reach a hub.
    pub reconnect_delay: Duration,
    /// Name of a cluster without a port, or empty. A hub keeps the leaves of one name apart.
    pub cluster_name: String,
    /// Mode for the connections of accepted leaves.
    pub compression: Compression,
    /// Whether no leaf connection learns the interest of another one.
    pub isolates: bool,
    /// Oldest version of a leaf that is accepted.
    pub version_min: Option<Version>,
}

/// The three numbers of the version of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub [u32; 3]);

impl Version {
    /// Parses a version such as `2.10.0` or `v2.11.0-beta`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('v').unwrap_or(text);
        let mut numbers = text.split(['-', '+']).next()?.split('.');
        let mut next = || numbers.next()?.parse().ok();
        Some(Version([next()?, next()?, next()?]))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// Options for one connection to a hub. A reload keeps the connection if they stay equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remote {
    /// Name of the local account.
    pub account: Arc<str>,
    /// Addresses of the hub, at least one. Either all use WebSocket, or none.
    pub urls: Vec<ServerUrl>,
    /// Whether the URLs are tried in their configured order.
    pub keeps_order: bool,
    /// Whether the addresses that the hub reports are left out.
    pub ignores_discovered: bool,
    /// Key that signs the nonce of the hub.
    pub login: Option<RemoteLogin>,
    /// Valid patterns of the subjects that must not come in.
    pub deny_imports: Vec<String>,
    /// Valid patterns of the subjects that must not go out.
    pub deny_exports: Vec<String>,
    /// Mode that the leaf offers.
    pub compression: Compression,
    /// Whether the hub does not learn the interest of other leaf connections.
    pub is_isolated: bool,
    /// Whether the leaf asks not to learn the interest of the hub's other leaves.
    pub requests_isolation: bool,
}

/// Source of the key with which a leaf logs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteLogin {
    /// Seed of an nkey.
    Seed(Secret),
    /// Path of a file with a JWT and a seed. It is read for each connection.
    CredentialsFile(String),
}

/// Request to connect to a hub, up to the point at which CONNECT can be sent.
pub type HubDial = ServerDial<Remote>;

impl Destination for Remote {
    fn urls(&self) -> &[ServerUrl] {
        &self.urls
    }

    fn keeps_order(&self) -> bool {
        self.keeps_order
    }
}

/// Result of a successful [`HubDial`].
#[derive(Clone, Debug)]
pub struct HubGreeting {
    /// First INFO of the hub.
    pub info: HubInfo,
    /// The fields `nkey`, `jwt` and `signature` for [`Remote::login`]. The engine adds the login of
    /// the URL.
    pub signed: Credentials,
    /// Unix time at which that JWT expires.
    pub expires: Option<i64>,
    /// Mode on which the two servers have agreed.
    pub compression: Compression,
    /// Time that the first INFO has taken.
    pub round_trip: Duration,
}
