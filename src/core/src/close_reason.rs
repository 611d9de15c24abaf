//! Reasons for closing a connection, with their texts for logs and `/connz`.

use std::fmt;

/// Why a connection was closed. Reported in the `reason` field of `/connz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The client closed the connection.
    ClientClosed,
    /// Reading from the socket failed, for example because the connection was reset.
    ReadError,
    /// Writing to the socket failed.
    WriteError,
    /// The client did not log in before the deadline.
    AuthenticationTimeout,
    /// The client sent invalid credentials, or sent another operation before CONNECT.
    AuthenticationFailure,
    /// The TLS handshake failed or took too long.
    TlsHandshakeFailure,
    /// More data was pending for the client than `max_pending` allows.
    SlowConsumerPending,
    /// The client did not accept its pending data within `write_deadline`.
    SlowConsumerDeadline,
    /// Total client memory exceeded `max_client_memory`, and this client was using the most.
    MemoryExceeded,
    /// The client reported a parse error by sending `-ERR`.
    ParseError,
    /// The client sent an unknown operation or invalid arguments.
    ProtocolViolation,
    /// The client did not answer PINGs.
    StaleConnection,
    /// The client requested an unsupported protocol version in CONNECT.
    BadClientProtocol,
    /// The server has reached its maximum number of connections.
    MaxConnectionsExceeded,
    /// The account of the client has as many connections as it may.
    MaxAccountConnectionsExceeded,
    /// A reload has lowered the account's limit below the client's number of subscriptions.
    MaxSubscriptionsExceeded,
    /// The client announced a payload larger than `max_payload`.
    MaxPayloadExceeded,
    /// The client sent a protocol line longer than `max_control_line`.
    MaxControlLineExceeded,
    /// The client sent HPUB without enabling `headers` in CONNECT.
    HeadersNotSupported,
    /// The client enabled `no_responders` without `headers` in CONNECT.
    NoRespondersRequiresHeaders,
    /// The server is shutting down.
    ServerShutdown,
    /// A route to the same peer already exists.
    DuplicateRoute,
    /// Another connection with MQTT has the same client id.
    DuplicateClientId,
    /// The streams could not store or read what the session of a device needs.
    StoreFailure,
    /// A configuration change removed the cluster route or requires it to reconnect.
    RouteRemoved,
    /// A user of the system account has asked for the end of the connection.
    Kicked,
    /// The JWT of the user or its account has expired, or the allowed time of day has ended.
    AuthenticationExpired,
    /// The account of the user has revoked its JWT.
    Revoked,
}

impl CloseReason {
    /// Every `CloseReason` variant, in the order of their definition.
    pub const ALL: [CloseReason; 28] = [
        CloseReason::ClientClosed,
        CloseReason::ReadError,
        CloseReason::WriteError,
        CloseReason::AuthenticationTimeout,
        CloseReason::AuthenticationFailure,
        CloseReason::TlsHandshakeFailure,
        CloseReason::SlowConsumerPending,
        CloseReason::SlowConsumerDeadline,
        CloseReason::MemoryExceeded,
        CloseReason::ParseError,
        CloseReason::ProtocolViolation,
        CloseReason::StaleConnection,
        CloseReason::BadClientProtocol,
        CloseReason::MaxConnectionsExceeded,
        CloseReason::MaxAccountConnectionsExceeded,
        CloseReason::MaxSubscriptionsExceeded,
        CloseReason::MaxPayloadExceeded,
        CloseReason::MaxControlLineExceeded,
        CloseReason::HeadersNotSupported,
        CloseReason::NoRespondersRequiresHeaders,
        CloseReason::ServerShutdown,
        CloseReason::DuplicateRoute,
        CloseReason::DuplicateClientId,
        CloseReason::StoreFailure,
        CloseReason::RouteRemoved,
        CloseReason::Kicked,
        CloseReason::AuthenticationExpired,
        CloseReason::Revoked,
    ];

    /// Returns whether the peer has not accepted its data fast enough.
    pub fn is_slow_consumer(self) -> bool {
        matches!(
            self,
            CloseReason::SlowConsumerPending | CloseReason::SlowConsumerDeadline
        )
    }

    /// Returns the description used in logs and `/connz`. The wording follows gnatsd 1.2.0, or
    /// nats-server 2.x for reasons added later.
    pub fn text(self) -> &'static str {
        match self {
            CloseReason::ClientClosed => "Client",
            CloseReason::ReadError => "Read Error",
            CloseReason::WriteError => "Write Error",
            CloseReason::AuthenticationTimeout => "Authentication Timeout",
            CloseReason::AuthenticationFailure => "Authentication Failure",
            CloseReason::TlsHandshakeFailure => "TLS Handshake Failure",
            CloseReason::SlowConsumerPending => "Slow Consumer (Pending Bytes)",
            CloseReason::SlowConsumerDeadline => "Slow Consumer (Write Deadline)",
            CloseReason::MemoryExceeded => "Maximum Client Memory Exceeded",
            CloseReason::ParseError => "Parse Error",
            CloseReason::ProtocolViolation => "Protocol Violation",
            CloseReason::StaleConnection => "Stale Connection",
            CloseReason::BadClientProtocol => "Bad Client Protocol Version",
            CloseReason::MaxConnectionsExceeded => "Maximum Connections Exceeded",
            CloseReason::MaxAccountConnectionsExceeded => "Maximum Account Connections Exceeded",
            CloseReason::MaxSubscriptionsExceeded => "Maximum Subscriptions Exceeded",
            CloseReason::MaxPayloadExceeded => "Maximum Message Payload Exceeded",
            CloseReason::MaxControlLineExceeded => "Maximum Control Line Exceeded",
            CloseReason::HeadersNotSupported => "Message Header Violation",
            CloseReason::NoRespondersRequiresHeaders => "No Responders Requires Headers",
            CloseReason::ServerShutdown => "Server Shutdown",
            CloseReason::DuplicateRoute => "Duplicate Route",
            CloseReason::DuplicateClientId => "Duplicate Client ID",
            CloseReason::StoreFailure => "JetStream Failure",
            CloseReason::RouteRemoved => "Route Removed",
            CloseReason::Kicked => "Kicked",
            CloseReason::AuthenticationExpired => "Authentication Expired",
            CloseReason::Revoked => "Credentials Revoked",
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

// Counters are indexed by `reason as usize`.
const _: () = {
    let mut at = 0;
    while at < CloseReason::ALL.len() {
        assert!(CloseReason::ALL[at] as usize == at);
        at += 1;
    }
};
