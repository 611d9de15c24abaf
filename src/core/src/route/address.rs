//! Addresses of other servers, and the requests to resolve and dial them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::auth::Secret;
use crate::port::PortKind;

/// Addresses at which clients can reach one or more servers, each as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientUrls {
    /// Addresses of the ports for TCP clients.
    pub tcp: Vec<String>,
    /// Addresses of the ports for WebSocket clients.
    pub websocket: Vec<String>,
    /// Addresses of the ports for leaf nodes.
    pub leaf: Vec<String>,
}

impl ClientUrls {
    /// Returns the addresses of the ports of one kind.
    pub fn of(&self, kind: PortKind) -> &[String] {
        match kind {
            PortKind::Client => &self.tcp,
            PortKind::WebSocket => &self.websocket,
            PortKind::Leaf => &self.leaf,
            PortKind::Monitor | PortKind::Mqtt | PortKind::Route | PortKind::Gateway => &[],
        }
    }
}

/// Maximum length of a host name, in bytes.
const HOST_BYTES_MAX: usize = 253;

/// Host and port of a cluster peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    /// Host name or IP address, without brackets.
    pub host: String,
    /// Port on which the peer accepts route connections.
    pub port: u16,
}

impl Address {
    /// Returns the socket address, or `None` if the host is a name.
    pub fn socket(&self) -> Option<SocketAddr> {
        let ip: IpAddr = self.host.parse().ok()?;
        Some(SocketAddr::new(ip.to_canonical(), self.port))
    }

    /// Parses the host and port from a URL such as `nats-route://10.0.0.1:6222/`. The scheme and
    /// path are optional.
    pub fn parse(url: &str) -> Option<Self> {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let rest = rest.split_once('/').map_or(rest, |(rest, _)| rest);
        let (host, port) = rest.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port.parse().ok().filter(|&port| port != 0)?;
        (1..=HOST_BYTES_MAX).contains(&host.len()).then(|| Address {
            host: host.to_owned(),
            port,
        })
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Address {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl fmt::Display for Address {
    /// Writes the address as a URL, for example `nats-route://10.0.0.1:6222`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') {
            write!(f, "nats-route://[{host}]:{port}")
        } else {
            write!(f, "nats-route://{host}:{port}")
        }
    }
}

/// A configured route URL: a peer's address and optional credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteUrl {
    /// The peer's host and port.
    pub address: Address,
    /// Username and password from the URL, if present.
    pub credentials: Option<(String, Secret)>,
}

/// Identifies an attempt to resolve a name, or to connect to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DialId(pub(crate) u64);

/// Request to connect to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    /// Identifies this connection attempt when its outcome is reported.
    pub id: DialId,
    /// Address to connect to.
    pub address: SocketAddr,
    /// Host name that has led to the address, if there is one.
    pub name: Option<String>,
    /// Host to verify the peer's TLS certificate against.
    ///
    /// Peers are discovered by IP address, but many certificates list only hostnames. Attempts to
    /// reach such a peer therefore alternate between a configured route's hostname and the IP
    /// address.
    pub certificate_host: String,
}

/// Request for the addresses of a host name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// Identifies this request when its result is reported.
    pub id: DialId,
    /// Name to resolve, and the port of its addresses.
    pub name: Address,
}

/// Work that a [`Mesh`](super::Mesh) leaves to its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Resolve a name.
    Resolve(Lookup),
    /// Connect to an address.
    Dial(Dial),
}
