//! Protocol errors with their `-ERR` texts and log messages.

use std::fmt;

use crate::close_reason::CloseReason;
use crate::quote::{Printable, Quoted};

/// Error returned when client input cannot be parsed. Every parse error closes the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The client sent an unknown operation, or a payload that does not end in CR LF.
    UnknownOperation {
        /// Equivalent state number in the Go server's parser, included in the log message.
        state: u8,
        /// Offset of the invalid byte in the receive buffer.
        at: usize,
        /// Up to 32 bytes of input, starting at the invalid byte.
        snippet: Box<[u8]>,
    },
    /// A protocol line's arguments exceed the maximum control line length.
    ControlLine,
    /// The announced payload is larger than `max_payload`.
    Payload {
        /// Declared payload size in bytes, saturating at `u64::MAX`.
        size: u64,
        /// Maximum payload size in bytes.
        max: i64,
    },
    /// The arguments of a protocol operation are invalid. The connection is closed without `-ERR`.
    Arguments {
        /// Error description in the Go server's wording, such as `processPub Parse Error`.
        what: &'static str,
        /// The raw arguments sent by the client.
        args: Box<[u8]>,
    },
    /// The client sent `HPUB` without enabling headers. The connection is closed without `-ERR`.
    HeadersNotSupported,
}

impl ParseError {
    /// Returns the `-ERR` message to send to the client, or `None` if the connection is closed
    /// silently.
    pub fn wire_text(&self) -> Option<&'static str> {
        match self {
            ParseError::UnknownOperation { .. } => Some("Unknown Protocol Operation"),
            ParseError::ControlLine => Some(CONTROL_LINE),
            ParseError::Payload { .. } => Some("Maximum Payload Violation"),
            ParseError::Arguments { .. } | ParseError::HeadersNotSupported => None,
        }
    }

    /// Returns the close reason that is recorded for the connection.
    pub fn close_reason(&self) -> CloseReason {
        match self {
            ParseError::UnknownOperation { .. } | ParseError::Arguments { .. } => {
                CloseReason::ProtocolViolation
            }
            ParseError::ControlLine => CloseReason::MaxControlLineExceeded,
            ParseError::Payload { .. } => CloseReason::MaxPayloadExceeded,
            ParseError::HeadersNotSupported => CloseReason::HeadersNotSupported,
        }
    }
}

/// `-ERR` message for an overlong protocol line. It is lowercase, as in nats-server 2.x, because
/// the Go client's tests expect that.
const CONTROL_LINE: &str = "maximum control line exceeded";

/// Truncates a protocol line at the first `{`, `"` or `:`, so that a misspelled CONNECT cannot leak
/// a password.
fn before_first_value(line: &[u8]) -> &[u8] {
    let end = line.iter().position(|b| matches!(b, b'{' | b'"' | b':'));
    &line[..end.unwrap_or(line.len())]
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ParseError::UnknownOperation { state, at, snippet } => write!(
                f,
                "Client parser ERROR, state={state}, i={at}: proto='{}...'",
                Quoted(before_first_value(snippet))
            ),
            ParseError::ControlLine => f.write_str("Maximum Control Line Exceeded"),
            ParseError::Payload { size, max } => {
                write!(f, "Maximum Payload Exceeded: {size} vs {max}")
            }
            // The Go server quotes the arguments of HPUB in Go syntax and logs others unchanged.
            // Here, control characters are always escaped, so that a client cannot forge log lines.
            ParseError::Arguments { what, args } if what.starts_with("processHeaderPub") => {
                write!(f, "{what}: {}", Quoted(args))
            }
            ParseError::Arguments { what, args } => {
                write!(f, "{what}: '{}'", Printable(args))
            }
            ParseError::HeadersNotSupported => f.write_str("message headers not supported"),
        }
    }
}

/// Error reported to the client with `-ERR`. For syntax errors, see [`ParseError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// A SUB subject contains an empty token or a `>` that is not the last token.
    InvalidSubject,
    /// A client in pedantic mode published to a subject containing an empty token or a wildcard.
    InvalidPublishSubject,
    /// The connection has reached its maximum number of subscriptions.
    MaxSubscriptions,
    /// The connection has reached its memory limit for subscriptions.
    MaxSubscriptionBytes,
    /// CONNECT contains an unknown protocol version.
    InvalidClientProtocol,
    /// The server has reached its maximum number of connections.
    MaxConnections,
    /// The account of the client has as many connections as it may.
    MaxAccountConnections,
    /// The client has not responded to PING.
    StaleConnection,
    /// CONNECT enables `no_responders` without `headers`.
    NoRespondersRequiresHeaders,
    /// The credentials are wrong, or the client has sent another operation before CONNECT.
    AuthorizationViolation,
    /// The client has not logged in within the time limit.
    AuthenticationTimeout,
    /// The JWT of the user has expired.
    AuthenticationExpired,
    /// The account of the user has revoked its JWT.
    AuthenticationRevoked,
    /// The JWT of the user's account has expired, or was deleted.
    AccountExpired,
}

impl ProtocolError {
    /// Returns the `-ERR` message to send to the client, capitalized as in gnatsd 1.2.0.
    ///
    /// `Authentication Timeout` follows nats-server 2.x instead, because 2.x clients do not
    /// recognize the older wording.
    pub fn wire_text(self) -> &'static str {
        match self {
            ProtocolError::InvalidSubject => "Invalid Subject",
            ProtocolError::InvalidPublishSubject => "Invalid Publish Subject",
            ProtocolError::MaxSubscriptions => "Maximum Subscriptions Exceeded",
            // The first words tell client libraries that the connection stays open.
            ProtocolError::MaxSubscriptionBytes => {
                "Maximum Subscriptions Exceeded: max_subscription_bytes"
            }
            ProtocolError::InvalidClientProtocol => "Invalid Client Protocol",
            ProtocolError::MaxConnections => "Maximum Connections Exceeded",
            ProtocolError::MaxAccountConnections => "maximum account active connections exceeded",
            ProtocolError::StaleConnection => "Stale Connection",
            ProtocolError::NoRespondersRequiresHeaders => "no responders requires headers support",
            ProtocolError::AuthorizationViolation => "Authorization Violation",
            ProtocolError::AuthenticationTimeout => "Authentication Timeout",
            ProtocolError::AuthenticationExpired => "User Authentication Expired",
            ProtocolError::AuthenticationRevoked => "User Authentication Revoked",
            ProtocolError::AccountExpired => "Account Authentication Expired",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let unknown = ParseError::UnknownOperation {
            state: 0,
            at: 3,
            snippet: (*b"ZZ\r").into(),
        };
        assert_eq!(
            unknown.to_string(),
            r#"Client parser ERROR, state=0, i=3: proto='"ZZ\r"...'"#
        );
        assert_eq!(unknown.wire_text(), Some("Unknown Protocol Operation"));
        let misspelt = ParseError::UnknownOperation {
            state: 15,
            at: 5,
            snippet: (*b"N {\"pass\":\"geheim\"}").into(),
        };
        assert_eq!(
            misspelt.to_string(),
            r#"Client parser ERROR, state=15, i=5: proto='"N "...'"#
        );
        let args = ParseError::Arguments {
            what: "processPub Parse Error",
            args: (*b"a").into(),
        };
        assert_eq!(args.to_string(), "processPub Parse Error: 'a'");
        assert_eq!(args.wire_text(), None);
        let payload = ParseError::Payload { size: 20, max: 10 };
        assert_eq!(payload.to_string(), "Maximum Payload Exceeded: 20 vs 10");
        assert_eq!(payload.wire_text(), Some("Maximum Payload Violation"));
        assert_eq!(
            ParseError::ControlLine.wire_text(),
            Some("maximum control line exceeded")
        );
        assert_eq!(
            ParseError::ControlLine.to_string(),
            "Maximum Control Line Exceeded"
        );
    }
}
