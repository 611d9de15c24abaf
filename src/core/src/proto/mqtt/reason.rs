//! The codes by which the server says how a request has ended.

/// Reason code of MQTT 5. Older versions have fewer, and only in CONNACK and SUBACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// All is well.
    Success = 0,
    /// The filter of an UNSUBSCRIBE was not subscribed.
    NoSubscription = 0x11,
    /// No other code fits.
    Unspecified = 0x80,
    /// A packet cannot be parsed.
    Malformed = 0x81,
    /// A packet is not allowed.
    ProtocolError = 0x82,
    /// The server does not have the version of the protocol.
    UnknownVersion = 0x84,
    /// The client id is not allowed.
    RefusedId = 0x85,
    /// The login or a permission is refused.
    NotAuthorized = 0x87,
    /// The streams do not work.
    Unavailable = 0x88,
    /// The server stops.
    ShuttingDown = 0x8b,
    /// The server has no method of authentication for AUTH.
    UnknownMethod = 0x8c,
    /// The client has been silent for too long.
    KeepAliveTimeout = 0x8d,
    /// Another connection has the same client id.
    TakenOver = 0x8e,
    /// A filter is not accepted.
    InvalidFilter = 0x8f,
    /// A topic is not accepted.
    InvalidTopic = 0x90,
    /// A topic alias is out of range.
    InvalidAlias = 0x94,
    /// A packet exceeds the limit of the server.
    TooLarge = 0x95,
    /// A limit of the server or the account is reached.
    QuotaExceeded = 0x97,
    /// An operator has ended the connection.
    AdministrativeAction = 0x98,
    /// The server retains no messages.
    RetainNotSupported = 0x9a,
    /// The server does not have this QoS.
    QosNotSupported = 0x9b,
    /// The login has expired.
    MaximumConnectTime = 0xa0,
}

impl Reason {
    /// Returns the nearest code for a CONNACK of MQTT 3.1.1.
    pub(super) fn old_code(self) -> u8 {
        match self {
            Reason::Success => 0,
            Reason::UnknownVersion => 1,
            Reason::RefusedId => 2,
            Reason::NotAuthorized => 5,
            _ => 3,
        }
    }
}

/// Why the input of a client is refused. Its connection must then be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Code for the client.
    pub reason: Reason,
    /// Text for the log.
    pub text: &'static str,
}

impl Fault {
    pub(crate) const fn new(reason: Reason, text: &'static str) -> Self {
        Fault { reason, text }
    }

    pub(super) const fn malformed(text: &'static str) -> Self {
        Fault::new(Reason::Malformed, text)
    }

    pub(crate) const fn violation(text: &'static str) -> Self {
        Fault::new(Reason::ProtocolError, text)
    }
}
