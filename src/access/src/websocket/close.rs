//! Close frames: why the server ends a connection, and which code the client gets.

use std::fmt;

use gnatsd_core::client::CloseReason;

/// Close code for a normal end.
const NORMAL: u16 = 1000;
/// Close code for a server that stops, or a client that has gone.
const GOING_AWAY: u16 = 1001;
/// Close code for a violation of the protocol.
const PROTOCOL_ERROR: u16 = 1002;
/// Close code for a payload that cannot be decoded.
const INVALID_DATA: u16 = 1007;
/// Close code for a client that the server's rules do not allow.
const POLICY_VIOLATION: u16 = 1008;
/// Close code for a message that is too large.
const TOO_LARGE: u16 = 1009;
/// Close code for all other errors.
const INTERNAL_ERROR: u16 = 1011;

/// Fault in the frames of a client, which ends its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A frame is not masked.
    MaskMissing,
    /// A frame has a reserved bit that no negotiated extension allows there.
    ReservedBit,
    /// A frame has an unknown opcode.
    Opcode,
    /// A device sends a text message.
    Text,
    /// A control frame is fragmented or has more than 125 bytes.
    ControlFrame,
    /// A frame continues a message that has not begun.
    Continuation,
    /// A message begins inside another one.
    UnfinishedMessage,
    /// The highest bit of a length is set.
    Length,
    /// A close frame has half a code, or a code that must not be sent.
    CloseCode,
    /// The text of a close frame is not UTF-8.
    CloseText,
    /// A compressed message cannot be inflated.
    Deflate,
    /// A compressed message exceeds its limit, before or after inflating.
    TooLarge,
}

impl Violation {
    /// Returns the code of the close frame that reports the fault.
    pub fn code(self) -> u16 {
        match self {
            Violation::CloseText | Violation::Deflate => INVALID_DATA,
            Violation::TooLarge => TOO_LARGE,
            _ => PROTOCOL_ERROR,
        }
    }

    /// Returns the description for the log and the close frame.
    pub(super) fn text(self) -> &'static str {
        match self {
            Violation::MaskMissing => "mask bit missing",
            Violation::ReservedBit => "reserved bit is set",
            Violation::Opcode => "unknown opcode",
            Violation::Text => "MQTT needs binary frames",
            Violation::ControlFrame => "control frame is fragmented or longer than 125 bytes",
            Violation::Continuation => "continuation frame without a message",
            Violation::UnfinishedMessage => "new message before the end of the previous one",
            Violation::Length => "invalid frame length",
            Violation::CloseCode => "invalid close code",
            Violation::CloseText => "close reason is not UTF-8",
            Violation::Deflate => "invalid compressed data",
            Violation::TooLarge => "compressed message is too large",
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// Returns the close code for the reason of the engine. Source: nats-server 2.15.
pub(super) fn code_of(reason: CloseReason) -> u16 {
    match reason {
        CloseReason::ClientClosed => NORMAL,
        CloseReason::ServerShutdown | CloseReason::StaleConnection => GOING_AWAY,
        CloseReason::ParseError
        | CloseReason::ProtocolViolation
        | CloseReason::BadClientProtocol => PROTOCOL_ERROR,
        CloseReason::AuthenticationTimeout
        | CloseReason::AuthenticationExpired
        | CloseReason::Revoked
        | CloseReason::AuthenticationFailure
        | CloseReason::MaxConnectionsExceeded
        | CloseReason::MaxControlLineExceeded => POLICY_VIOLATION,
        CloseReason::MaxPayloadExceeded => TOO_LARGE,
        _ => INTERNAL_ERROR,
    }
}

/// Returns the payload of a close frame.
pub(super) fn payload(code: u16, text: &str) -> Vec<u8> {
    [&code.to_be_bytes(), text.as_bytes()].concat()
}

/// Checks the payload of a client's close frame (RFC 6455, section 7.4).
pub(super) fn check(payload: &[u8]) -> Result<(), Violation> {
    match payload.split_first_chunk() {
        None if payload.is_empty() => Ok(()),
        Some((&code, text)) if matches!(u16::from_be_bytes(code), 1000..=1003 | 1007..=1014 | 3000..=4999) => {
            str::from_utf8(text)
                .map(drop)
                .map_err(|_| Violation::CloseText)
        }
        _ => Err(Violation::CloseCode),
    }
}
