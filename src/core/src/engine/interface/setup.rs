//! What the caller tells an engine about its shard and about a new connection.

use std::net::IpAddr;
use std::sync::Arc;

use super::config::EngineConfig;
use super::snapshot::Encryption;
use crate::auth::Nonce;
use crate::port::PortKind;
use crate::route::DialId;

/// Maximum number of shards in a server. A set of shards must fit into 64 bits.
pub const SHARDS_MAX: u16 = 64;

/// Configuration of a new engine.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Index of this shard, starting at 0.
    pub shard: u16,
    /// Total number of shards in the server, at most [`SHARDS_MAX`].
    pub shards: u16,
    /// Shard that owns the routes to other servers. `None` if the server is not in a cluster.
    ///
    /// If it equals `shards`, it is a spare one, which [may
    /// join](crate::engine::Engine::join_spare) later.
    pub cluster_shard: Option<u16>,
    /// Server options, shared by all shards.
    pub config: Arc<EngineConfig>,
    /// Seed of the random number generator. Use a different random value for each shard, or a fixed
    /// one for a reproducible simulation.
    pub seed: u64,
    /// Seed for hashing subjects, which must be the same on all shards. Use a random value, or a
    /// fixed one for a reproducible simulation.
    pub hash_seed: u64,
    /// Maximum number of closed connections to keep for monitoring.
    pub closed_max: usize,
}

/// Connection that the server has accepted.
#[derive(Clone, Copy, Debug)]
pub struct NewConnection {
    /// Connection id, unique in the server.
    pub cid: u64,
    /// IP address of the client.
    pub ip: IpAddr,
    /// Port of the client.
    pub port: u16,
    /// Kind of the port that the connection was made to.
    pub kind: PortKind,
    /// Whether a leaf connection uses WebSocket.
    pub is_websocket_leaf: bool,
    /// Whether a device, which speaks MQTT, uses WebSocket.
    pub is_websocket_device: bool,
    /// Address for which a proxy claims to connect. Anybody can claim this, so it is only logged.
    pub forwarded_for: Option<IpAddr>,
    /// Result of the TLS handshake. `None` without TLS.
    pub encryption: Option<Encryption>,
    /// Whether the connection limit is exceeded. The client then gets an error and is disconnected.
    pub is_refused: bool,
    /// Nonce that the client signs to log in with an nkey. `None` if no user has an nkey.
    pub nonce: Option<Nonce>,
    /// Whether INFO has already been sent, as part of a TLS or WebSocket handshake.
    pub is_greeted: bool,
    /// Whether INFO has changed since it was sent, or was sent before TLS.
    pub misses_info: bool,
    /// First bytes of the client, which the search for a PROXY header has taken from the socket.
    pub early_input: &'static [u8],
    /// Whether the new connection has already been logged.
    pub is_logged: bool,
    /// Outbound connection attempt that produced this connection. `None` for inbound connections.
    pub dial: Option<DialId>,
}

impl NewConnection {
    /// Creates a connection of the client port, with no nonce and all flags cleared.
    pub fn new(cid: u64, ip: IpAddr, port: u16) -> Self {
        NewConnection {
            cid,
            ip,
            port,
            kind: PortKind::Client,
            is_websocket_leaf: false,
            is_websocket_device: false,
            forwarded_for: None,
            encryption: None,
            is_refused: false,
            nonce: None,
            is_greeted: false,
            misses_info: false,
            early_input: &[],
            is_logged: false,
            dial: None,
        }
    }
}
