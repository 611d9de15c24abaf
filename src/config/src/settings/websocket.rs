//! Options of the port for WebSocket clients.

use std::time::Duration;

use gnatsd_access::auth::{Authorization, ConnectionType};
use gnatsd_access::tls::TlsOptions;
use gnatsd_access::websocket::UpgradeRules;

use super::advertise::Advertise;
use super::mqtt::MqttOptions;

/// Time for the handshake of a WebSocket client if none is configured.
const HANDSHAKE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Content of the `websocket` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebSocketOptions {
    /// Address or host name to listen on, without brackets.
    pub host: String,
    /// Port to listen on: 1 to 65535, or -1 for a free one.
    pub port: i32,
    /// Address to tell clients instead of the one that the server listens on.
    pub advertise: Option<Advertise>,
    /// TLS settings of the port. They take precedence over `no_tls`.
    pub tls: Option<TlsOptions>,
    /// Whether the port may be without TLS.
    pub no_tls: bool,
    /// Configured time for TLS and the HTTP request together.
    pub handshake_timeout: Option<Duration>,
    /// Whether clients may begin with a PROXY header.
    pub proxy_protocol: bool,
    /// Origins, compression, cookies and header fields.
    pub upgrade: UpgradeRules,
    /// User, password, token and `no_auth_user` of the block. Its other fields are not used.
    pub authorization: Authorization,
    /// Whether the block has an `authorization` block that asks for nothing.
    pub is_open_on_purpose: bool,
    /// Time for the login. `None` selects that of the server.
    pub auth_timeout: Option<Duration>,
    /// Time between two PINGs. `None` selects that of the server.
    pub ping_interval: Option<Duration>,
}

impl WebSocketOptions {
    /// Returns the time in which a client must finish its handshake.
    pub fn handshake_time(&self) -> Duration {
        self.handshake_timeout.unwrap_or(HANDSHAKE_TIMEOUT_DEFAULT)
    }

    /// Returns whether certificates identify the users of this port.
    pub fn maps_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.verify_and_map)
    }

    /// Returns the logins of this port, given those of the server.
    pub fn logins(&self, server: &Authorization) -> Authorization {
        super::port_logins::combine(&self.authorization, self.auth_timeout, server)
    }

    /// Returns the logins of devices on this port, given their `block` and the logins of the
    /// server. A login of this port replaces that of the block. A device without credentials must
    /// be welcome on both ports, and gets no further than a client of this one.
    pub fn logins_of_devices(&self, block: &MqttOptions, server: &Authorization) -> Authorization {
        let (of_port, of_block) = (self.logins(server), block.logins(server));
        let has_own = !self.authorization.is_open()
            || self.maps_certificates() && of_port.can_map_certificates();
        let welcome = of_block.for_port(ConnectionType::WebSocketMqtt, false);
        let is_welcome = welcome.no_auth_user.is_some() || welcome.admits_anonymous;
        Authorization {
            no_auth_user: of_port.no_auth_user.clone().filter(|_| is_welcome),
            admits_anonymous: of_port.admits_anonymous && is_welcome,
            timeout: of_block.timeout,
            ..if has_own { of_port } else { of_block }
        }
    }

    /// Returns the logins of leaf nodes on this port, given those of the server. Without
    /// credentials, a leaf gets no further than a client of this port.
    pub fn logins_of_leaves(&self, server: &Authorization) -> Authorization {
        let mut logins = match server.is_open() || self.authorization.no_auth_user.is_some() {
            true => self.logins(server),
            false => server.clone(),
        };
        if self.maps_certificates() {
            logins.no_auth_user = None;
            logins.admits_anonymous = false;
        }
        logins
    }
}
