//! Errors in the `websocket` block.

use std::fmt;

/// Error in the WebSocket settings. A message starts like that of nats-server 2.15, if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebSocketError {
    /// The block has neither `tls` nor `no_tls`.
    TlsMissing,
    /// An allowed origin is invalid.
    Origin {
        /// The URL as it was written.
        text: String,
        /// Reason why the URL is not a valid origin.
        why: &'static str,
    },
    /// A header field cannot be sent.
    Header {
        /// Name of the field.
        name: String,
        /// Reason why the header field cannot be sent.
        why: &'static str,
    },
    /// The `authorization` block has this key, which would have no effect there.
    LoginKey(String),
    /// The block has this unknown key, whose name is about logins or origins.
    UnknownLoginKey(String),
    /// The block has this kind of login, but the server has a list of users.
    BesideUsers(&'static str),
}

impl fmt::Display for WebSocketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WebSocketError::TlsMissing => {
                f.write_str("websocket requires TLS configuration; without TLS, write no_tls: true")
            }
            WebSocketError::Origin { text, why } => {
                write!(f, "unable to parse allowed origin {text:?}: {why}")
            }
            WebSocketError::Header { name, why } => {
                write!(f, "websocket: invalid header {name:?} {why}")
            }
            WebSocketError::LoginKey(key) => write!(
                f,
                "websocket authorization has only user, password, token and timeout, not {key:?}"
            ),
            WebSocketError::UnknownLoginKey(key) => write!(
                f,
                "unknown field {key:?} in websocket; without its effect, the port could be open"
            ),
            WebSocketError::BesideUsers(kind) => write!(
                f,
                "websocket authentication {kind} not compatible with presence of users/nkeys"
            ),
        }
    }
}
