//! Kinds of the ports that a server listens on, and a table with a value for each.

/// Kind of a port. A connection has the kind of the port that it was made to, also if this server
/// has dialled it.
///
/// Code that treats the kinds differently lists all of them in a `match`. A new kind therefore does
/// not compile until each of these decisions is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// Port for monitoring over HTTP. Its connections never reach a shard.
    Monitor,
    /// Port for clients that use the protocol directly on TCP or TLS.
    Client,
    /// Port for clients that use the protocol in WebSocket frames.
    WebSocket,
    /// Port for clients that use MQTT. One on the WebSocket port gets this kind after its HTTP
    /// request.
    Mqtt,
    /// Port for the other servers of the cluster.
    Route,
    /// Port for leaf nodes. A leaf on the WebSocket port gets this kind after its HTTP request.
    Leaf,
    /// Port for the servers of other clusters.
    Gateway,
}

impl PortKind {
    /// All kinds in the order of their definition, in which the server also opens their ports.
    pub const ALL: [PortKind; 7] = [
        Self::Monitor,
        Self::Client,
        Self::WebSocket,
        Self::Mqtt,
        Self::Route,
        Self::Leaf,
        Self::Gateway,
    ];

    /// Returns whether applications connect to the port. Lame duck mode closes such a port, and
    /// `max_connections` limits its connections.
    #[inline]
    pub fn has_clients(self) -> bool {
        match self {
            PortKind::Client | PortKind::WebSocket | PortKind::Mqtt => true,
            PortKind::Monitor | PortKind::Route | PortKind::Leaf | PortKind::Gateway => false,
        }
    }

    /// Returns the scheme of the port's URLs.
    pub fn scheme(self, requires_tls: bool) -> &'static str {
        let (clear, encrypted) = match self {
            PortKind::Monitor => ("http", "https"),
            PortKind::Client | PortKind::Route | PortKind::Leaf | PortKind::Gateway => {
                ("nats", "tls")
            }
            PortKind::WebSocket => ("ws", "wss"),
            PortKind::Mqtt => ("mqtt", "tls"),
        };
        if requires_tls { encrypted } else { clear }
    }

    /// Returns the name of a connection's id in the log, as in `cid:7`.
    pub fn id_name(self) -> &'static str {
        match self {
            PortKind::Monitor | PortKind::Client => "cid",
            PortKind::WebSocket => "wid",
            PortKind::Mqtt => "mid",
            PortKind::Route => "rid",
            PortKind::Leaf => "lid",
            PortKind::Gateway => "gid",
        }
    }

    /// Returns the word for a connection's peer in the log, as in `Client connection closed`.
    pub fn peer_name(self) -> &'static str {
        match self {
            PortKind::Monitor | PortKind::Client | PortKind::WebSocket | PortKind::Mqtt => "Client",
            PortKind::Route => "Router",
            PortKind::Leaf => "Leafnode",
            PortKind::Gateway => "Gateway",
        }
    }

    /// Returns the type of a client in monitoring and events. Source: nats-server 2.x.
    pub fn client_type(self) -> &'static str {
        match self {
            PortKind::Client => "nats",
            PortKind::WebSocket => "websocket",
            PortKind::Mqtt => "mqtt",
            PortKind::Monitor | PortKind::Route | PortKind::Leaf | PortKind::Gateway => "",
        }
    }
}

/// Table with at most one value for each [`PortKind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports<T>([Option<T>; PortKind::ALL.len()]);

impl<T> Ports<T> {
    /// Creates a table by calling `value` for each kind, in the order of [`PortKind::ALL`].
    pub fn from_fn(value: impl FnMut(PortKind) -> Option<T>) -> Self {
        Ports(PortKind::ALL.map(value))
    }

    /// Returns the value for `kind`, if there is one.
    #[inline]
    pub fn get(&self, kind: PortKind) -> Option<&T> {
        self.0[kind as usize].as_ref()
    }

    /// Returns the place for the value of `kind`, to change, add or remove it.
    pub fn slot(&mut self, kind: PortKind) -> &mut Option<T> {
        &mut self.0[kind as usize]
    }

    /// Iterates over the values with their kinds, in the order of [`PortKind::ALL`].
    pub fn iter(&self) -> impl Iterator<Item = (PortKind, &T)> {
        let kinds = PortKind::ALL.into_iter();
        kinds.filter_map(|kind| Some((kind, self.get(kind)?)))
    }
}

impl<T> Default for Ports<T> {
    fn default() -> Self {
        Ports::from_fn(|_| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_place() {
        let mut ports = Ports::from_fn(Some);
        assert!(ports.iter().all(|(kind, value)| kind == *value));
        *ports.slot(PortKind::Client) = None;
        assert_eq!(ports.get(PortKind::Client), None);
        assert_eq!(ports.iter().count(), PortKind::ALL.len() - 1);
    }
}
