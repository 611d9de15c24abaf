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
        }
    }
}
