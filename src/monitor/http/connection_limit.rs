//! Connection limit of the monitoring port.
//!
//! At most [`connections_max`] connections are served. A connection counts when its client has sent
//! something. At the limit, it replaces a connection of the client address that has the most. A
//! client that floods the port therefore cannot lock out an operator, even if the operator has a
//! slow network. This module does not depend on HTTP.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Instant;

use rustix::process::{Resource, getrlimit};

/// Maximum number of served connections, and of those that have not sent anything yet.
pub(super) const CONNECTIONS_MAX: usize = 512;
/// Value of [`connections_max`] if the process may open few files.
const CONNECTIONS_MAX_LOWEST: usize = 32;
/// Each kind of connection gets `1 / OPEN_FILES_DIVISOR` of the open-file limit, which leaves the
/// rest for clients.
const OPEN_FILES_DIVISOR: u64 = 16;
/// Maximum memory of all served connections in bytes. Lists have a budget of their own.
const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Returns the number of files that each kind of connection may use.
pub(super) fn open_files_share() -> usize {
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let share = usize::try_from(open_files / OPEN_FILES_DIVISOR).unwrap_or(usize::MAX);
    share.clamp(1, CONNECTIONS_MAX)
}

/// Returns the number of connections that are served at most.
pub(super) fn connections_max() -> usize {
    open_files_share().max(CONNECTIONS_MAX_LOWEST)
}

/// Properties of a served connection that decide whether a new one may replace it.
#[derive(Clone, Copy)]
pub(super) struct Place {
    /// Client's IPv4 address or IPv6 /64 network.
    pub(super) network: IpAddr,
    pub(super) accepted: Instant,
    /// When the connection becomes idle and eligible for eviction. `None` while a response is being
    /// prepared.
    pub(super) idle_from: Option<Instant>,
    /// Memory of its buffers, its request and its response, in bytes.
    pub(super) held_bytes: usize,
}

/// Returns the index of the connection to evict for a new one from `network`, or `None` to reject
/// the new connection.
///
/// Picks the longest-idle connection from the network with the most connections. If none is idle,
/// picks that network's oldest connection, provided that `network` has fewer connections.
pub(super) fn replaceable(open: &[Place], network: IpAddr, now: Instant) -> Option<usize> {
    let mut counts = count_networks(open);
    *counts.entry(network).or_default() += 1;
    let count = |of: IpAddr| counts[&of];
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

/// Returns the index of a connection to close because all together hold too much memory, if they
/// do.
///
/// Among those that hold more than their share, this picks the oldest one from the network with
/// the most connections.
pub(super) fn oversized(open: &[Place]) -> Option<usize> {
    if open.iter().map(|place| place.held_bytes).sum::<usize>() <= HELD_BYTES_MAX {
        return None;
    }
    let (counts, share) = (count_networks(open), HELD_BYTES_MAX / open.len());
    let large = (0..open.len()).filter(|&at| open[at].held_bytes > share);
    large.min_by_key(|&at| (Reverse(counts[&open[at].network]), open[at].accepted))
}

/// Returns the number of connections from each network.
fn count_networks(open: &[Place]) -> HashMap<IpAddr, usize> {
    let mut counts = HashMap::new();
    for place in open {
        *counts.entry(place.network).or_default() += 1;
    }
    counts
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
            held_bytes: 0,
        };
        let open: Vec<Place> = open.iter().map(connection).collect();
        replaceable(&open, network(new), now)
    }

    #[test]
    fn large_connection_of_the_client_with_the_most_frees_memory() {
        let place = |(client, mebibytes): (u8, usize)| Place {
            network: IpAddr::from([10, 0, 0, client]),
            accepted: Instant::now(),
            idle_from: None,
            held_bytes: mebibytes << 20,
        };
        assert_eq!(
            oversized(&[(1, 6), (2, 0), (2, 5), (2, 5)].map(place)),
            None
        );
        assert_eq!(
            oversized(&[(1, 7), (2, 0), (2, 5), (2, 5)].map(place)),
            Some(2)
        );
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
