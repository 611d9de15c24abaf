//! Options of the port for leaf nodes, and of the connections to hubs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::{Authorization, Signer};
use gnatsd_access::tls::TlsOptions;
use gnatsd_core::auth::Secret;
use gnatsd_core::leaf::{Compression, Remote, RemoteLogin, Version};
use gnatsd_core::route::Address;
use gnatsd_host::files;

use super::advertise::Advertise;

/// Maximum size of a credentials file in bytes.
const CREDENTIALS_BYTES_MAX: usize = 1024 * 1024;

/// Content of the `leafnodes` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeafOptions {
    /// Address or host name to listen on, without brackets.
    pub host: String,
    /// Port to listen on: 1 to 65535, -1 for a free one, or 0 for none.
    pub port: i32,
    /// Address to tell leaves instead of the one that the server listens on.
    pub advertise: Option<Advertise>,
    /// Whether leaves are told no addresses.
    pub no_advertise: bool,
    /// Users and timeout of the block. Its other fields are not used.
    pub authorization: Authorization,
    /// Whether the block has an `authorization` block that asks for nothing.
    pub is_open_on_purpose: bool,
    /// Account of the leaves if nobody has to log in. `None` is `$G`.
    pub account: Option<Arc<str>>,
    /// TLS settings of the port.
    pub tls: Option<TlsOptions>,
    /// Time between two attempts to reach a hub.
    pub reconnect_delay: Duration,
    /// Remotes that are not disabled.
    pub remotes: Vec<RemoteOptions>,
    /// Name in a `cluster` block without a port, or empty.
    pub cluster_name: String,
    /// Mode for the connections of accepted leaves.
    pub compression: Compression,
    /// Whether no leaf connection learns the interest of another one.
    pub isolates: bool,
    /// Oldest version of a leaf that is accepted.
    pub version_min: Option<Version>,
}

impl LeafOptions {
    /// Returns whether certificates identify the leaves.
    pub fn maps_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.verify_and_map)
    }

    /// Returns the logins of leaves, given those of `clients`. Users in the block replace them all.
    pub fn logins(&self, clients: &Authorization) -> Authorization {
        let own = self.authorization.users.as_ref();
        Authorization {
            timeout: self.authorization.timeout,
            ..own.map_or_else(|| clients.clone(), |users| clients.replaced_by(users))
        }
    }
}

/// One entry of `remotes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteOptions {
    /// The part that the engine needs. A change of it ends the connection.
    pub remote: Arc<Remote>,
    /// TLS settings, whose files are read for each connection. With them, all URLs require TLS.
    pub tls: Option<TlsOptions>,
    /// Time for each answer of the hub up to its first INFO, except in the TLS handshake.
    pub answer_timeout: Duration,
    /// HTTP proxy through which the hub is reached.
    pub proxy: Option<ProxyOptions>,
    /// `pinned_certs` of the port for leaf nodes. They apply if `tls` has none.
    pub default_pins: Vec<[u8; 32]>,
}

/// Content of the block `proxy` in a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyOptions {
    /// Host and port. `None` only while the block is read.
    pub address: Option<Address>,
    /// User for basic authentication, or empty.
    pub user: String,
    /// Password of that user.
    pub password: Secret,
    /// Time for the connection to the proxy, and for its answer.
    pub timeout: Duration,
}

impl RemoteOptions {
    /// Loads the key for the login, if there is one. This may read a file.
    ///
    /// # Errors
    /// Returns a message without secrets if the key cannot be read.
    pub fn signer(&self) -> Result<Option<Signer>, String> {
        let signer = match &self.remote.login {
            None => return Ok(None),
            Some(RemoteLogin::Seed(seed)) => Signer::from_seed(seed.reveal())?,
            Some(RemoteLogin::CredentialsFile(path)) => {
                let bytes = files::read(Path::new(path), CREDENTIALS_BYTES_MAX)
                    .map_err(|error| format!("credentials of a remote: {error}"))?;
                let text = Secret::new(String::from_utf8(bytes).unwrap_or_default());
                Signer::from_credentials(text.reveal())
                    .map_err(|why| format!("credentials of a remote: {path}: {why}"))?
            }
        };
        Ok(Some(signer))
    }
}
