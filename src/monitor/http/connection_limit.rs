//! Connection limit of the monitoring port.
//!
//! At most [`CONNECTIONS_MAX`] connections are served. A connection counts when its client has sent
//! something. At the limit, it replaces a connection of the client address that has the most. A
//! client that floods the port therefore cannot lock out an operator, even if the operator has a
//! slow network. This module does not depend on HTTP.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::time::Instant;

/// Maximum number of concurrently served monitoring connections.
pub(super) const CONNECTIONS_MAX: usize = 32;

/// Properties of a served connection that decide whether a new one may replace it.
#[derive(Clone, Copy)]
pub(super) struct Place {
    /// Client's IPv4 address or IPv6 /64 network.
    pub(super) network: IpAddr,
    pub(super) accepted: Instant,
    /// When the connection becomes idle and eligible for eviction. `None` while a response is being
    /// prepared.
    pub(super) idle_from: Option<Instant>,
}

/// Returns the index of the connection to evict for a new one from `network`, or `None` to reject
/// the new connection.
///
/// Picks the longest-idle connection from the network with the most connections. If none is idle,
/// picks that network's oldest connection, provided that `network` has fewer connections.
pub(super) fn replaceable(open: &[Place], network: IpAddr, now: Instant) -> Option<usize> {
    let count = |of: IpAddr| {
        let others = open.iter().filter(|open| open.network == of).count();
        others + usize::from(of == network)
    };
    let is_idle = |open: &Place| open.idle_from.is_some_and(|from| from <= now);
    let order = |open: &Place| {
        let since = open.idle_from.unwrap_or(open.accepted);
        (Reverse(count(open.network)), !is_idle(open), since)
    };
    let (at, first) = open
        .iter()
        .enumerate()
        .min_by_key(|(_, open)| order(open))?;
    let (has, wanted) = (count(first.network), count(network));
    (has > wanted || has == wanted && is_idle(first)).then_some(at)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the index of the connection evicted when client `new` connects. `open` lists the
    /// existing connections as `(client, idle seconds)`.
    fn replaced(open: &[(u8, Option<u64>)], new: u8) -> Option<usize> {
        let network = |client: u8| IpAddr::from([10, 0, 0, client]);
        let begin = Instant::now();
        let now = begin + Duration::from_secs(100);
        let connection = |(client, idle): &(u8, Option<u64>)| Place {
            network: network(*client),
            accepted: begin,
            idle_from: idle.map(|seconds| now - Duration::from_secs(seconds)),
        };
        let open: Vec<Place> = open.iter().map(connection).collect();
        replaceable(&open, network(new), now)
    }

    #[test]
    fn client_with_the_most_connections_makes_room() {
        let (idle, busy) = (Some, None);
        for (open, new, expected) in [
            (&[(1, idle(1)), (1, idle(3)), (1, idle(2))][..], 1, Some(1)),
            (&[(1, busy), (1, idle(1))], 1, Some(1)),
            (&[(1, busy), (1, busy)], 1, None),
            // Client 2 has a slow network, and client 1 floods the port.
            (&[(2, idle(9)), (1, idle(1)), (1, idle(2))], 1, Some(2)),
            (&[(2, idle(9)), (1, busy), (1, busy)], 1, None),
            (&[(1, busy), (2, idle(9)), (1, busy)], 3, Some(0)),
            (&[(1, idle(1)), (2, idle(2))], 3, Some(1)),
            (&[(1, busy), (2, busy)], 3, None),
            // The new connection counts, too.
            (&[(1, idle(1)), (2, idle(2))], 1, Some(0)),
        ] {
            assert_eq!(replaced(open, new), expected, "{open:?}, {new}");
        }
    }
}
