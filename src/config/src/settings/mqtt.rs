//! Options of the port for MQTT.

use std::time::Duration;

use gnatsd_access::auth::Authorization;
use gnatsd_access::tls::TlsOptions;
use gnatsd_core::mqtt::MqttConfig;

/// Content of the `mqtt` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MqttOptions {
    /// Address or host name to listen on, without brackets.
    pub host: String,
    /// Port to listen on: 1 to 65535, or -1 for a free one.
    pub port: i32,
    /// TLS settings of the port.
    pub tls: Option<TlsOptions>,
    /// User, password, token and `no_auth_user` of the block. Its other fields are not used.
    pub authorization: Authorization,
    /// Whether the block has an `authorization` block that asks for nothing.
    pub is_open_on_purpose: bool,
    /// Time for the login. `None` selects that of the server.
    pub auth_timeout: Option<Duration>,
    /// Configured number of replicas of new streams. `None` derives it from the routes.
    pub stream_replicas: Option<u8>,
    /// Options for sessions. The fields that depend on other blocks have their defaults.
    pub sessions: MqttConfig,
}

impl MqttOptions {
    /// Returns whether certificates identify the users of this port.
    pub fn maps_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.verify_and_map)
    }

    /// Returns the logins of this port, given those of the server.
    pub fn logins(&self, server: &Authorization) -> Authorization {
        super::port_logins::combine(&self.authorization, self.auth_timeout, server)
    }
}
