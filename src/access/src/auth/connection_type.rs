//! The kinds of connections that `allowed_connection_types` distinguishes.

use gnatsd_core::port::PortKind;

/// Way in which a user is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionType {
    /// A client over TCP.
    Standard,
    /// A client over WebSocket.
    WebSocket,
    /// A leaf node over TCP.
    Leaf,
    /// A leaf node over WebSocket.
    WebSocketLeaf,
    /// A client with MQTT over TCP.
    Mqtt,
    /// A client with MQTT over WebSocket.
    WebSocketMqtt,
}

impl ConnectionType {
    /// All types that this server has.
    pub const ALL: [Self; 6] = [
        Self::Standard,
        Self::WebSocket,
        Self::Leaf,
        Self::WebSocketLeaf,
        Self::Mqtt,
        Self::WebSocketMqtt,
    ];

    /// Returns the name in configuration files and JWTs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Standard => "STANDARD",
            Self::WebSocket => "WEBSOCKET",
            Self::Leaf => "LEAFNODE",
            Self::WebSocketLeaf => "LEAFNODE_WS",
            Self::Mqtt => "MQTT",
            Self::WebSocketMqtt => "MQTT_WS",
        }
    }

    /// Returns the kind that such a connection has in the engine.
    pub fn port(self) -> PortKind {
        match self {
            Self::Standard => PortKind::Client,
            Self::WebSocket => PortKind::WebSocket,
            Self::Mqtt | Self::WebSocketMqtt => PortKind::Mqtt,
            Self::Leaf | Self::WebSocketLeaf => PortKind::Leaf,
        }
    }
}
