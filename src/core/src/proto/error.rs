//! Protocol errors with their `-ERR` texts and log messages.

use std::fmt;

use crate::close_reason::CloseReason;
use crate::quote::{Printable, Quoted};

/// Error in the input of a client. Every parse error closes the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The client sent an unknown operation, or a payload that does not end in CR LF.
    UnknownOperation {
        /// Parser state of the Go server at this position, which the log message contains.
        state: u8,
        /// Offset of the invalid byte in the receive buffer.
        at: usize,
        /// Input from the client that starts at the invalid byte, at most 32 bytes.
        snippet: Box<[u8]>,
    },
    /// The argument of a protocol line is longer than the limit.
    ControlLine,
    /// The announced payload is larger than `max_payload`.
    Payload {
        /// Announced payload size in bytes. Larger numbers become `u64::MAX`.
        size: u64,
        /// Maximum payload size in bytes.
        max: i64,
    },
    /// The arguments of a protocol operation are invalid. The connection is closed without `-ERR`.
    Arguments {
        /// Description of the mistake in the style of the Go server, such as `processPub Parse
        /// Error`.
        what: &'static str,
        /// Arguments as the client has sent them.
        args: Box<[u8]>,
    },
    /// A connection without header support has sent `HPUB`. The connection is closed without
    /// `-ERR`.
    HeadersNotSupported,
}

impl ParseError {
    /// Returns the text that the client receives in `-ERR`, or `None` if the connection is closed
    /// without it.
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

/// Text of `-ERR` for a protocol line that is too long. It is in lower case as in nats-server 2.x,
/// because the tests of the Go client expect it.
const CONTROL_LINE: &str = "maximum control line exceeded";

/// Returns the part of a protocol line before the first `{`, `"` or `:`. The rest may contain a
/// password if CONNECT was misspelled.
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

/// Error that is reported to the client with `-ERR`. See [`ParseError`] for errors of the parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// The subject of a SUB has an empty token, or `>` is not its last token.
    InvalidSubject,
    /// A pedantic connection has published to a subject with an empty token or a wildcard.
    InvalidPublishSubject,
    /// The connection has reached its maximum number of subscriptions.
    MaxSubscriptions,
    /// The subscriptions of the connection have reached their maximum memory.
    MaxSubscriptionBytes,
    /// CONNECT contains an unknown protocol version.
    InvalidClientProtocol,
    /// The server has reached its maximum number of connections.
    MaxConnections,
    /// The client has not responded to PING.
    StaleConnection,
    /// CONNECT enables `no_responders` without `headers`.
    NoRespondersRequiresHeaders,
    /// The credentials are wrong, or the client has sent another operation before CONNECT.
    AuthorizationViolation,
    /// The client has not logged in within the time limit.
    AuthenticationTimeout,
}

impl ProtocolError {
    /// Returns the text that the client receives in `-ERR`, capitalized as in gnatsd 1.2.0.
    ///
    /// `Authentication Timeout` is the wording of nats-server 2.x, whose clients treat the old text
    /// as an unknown error.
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
            ProtocolError::StaleConnection => "Stale Connection",
            ProtocolError::NoRespondersRequiresHeaders => "no responders requires headers support",
            ProtocolError::AuthorizationViolation => "Authorization Violation",
            ProtocolError::AuthenticationTimeout => "Authentication Timeout",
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
