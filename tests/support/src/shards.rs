//! Statistics of the shards, and clients on selected shards.
//!
//! The server assigns a new connection to the shard with the fewest connections, and `/varz` shows
//! the number for each shard. A test that opens one connection at a time can therefore determine
//! its shard without `/connz`, which sends PINGs. Under lasting traffic, a client only stays there
//! with `move_connections: false`.

use serde_json::Value;

use super::client::RawClient;
use super::matrix::has_forced_moves;
use super::server::Server;
use super::wait::{TIMEOUT, wait_until};

/// Maximum number of extra connections to open while trying to place clients on specific shards.
const TRIES_MAX: usize = 2000;

/// Returns all ordered pairs of different shards.
pub fn ordered_pairs(cores: usize) -> Vec<(usize, usize)> {
    let pairs = (0..cores).flat_map(|from| (0..cores).map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to).collect()
}

impl Server {
    /// Returns the statistics of each shard, from the `shards` list in `/varz`.
    ///
    /// # Panics
    /// Panics if `/varz` has no such list.
    #[track_caller]
    pub fn shards(&self) -> Vec<Value> {
        let varz = self.varz();
        let shards = varz["shards"].as_array().cloned();
        shards.unwrap_or_else(|| panic!("no shards in /varz: {varz}"))
    }

    /// Returns the number of open connections on each shard.
    #[track_caller]
    pub fn shard_connections(&self) -> Vec<u64> {
        self.shard_values("connections")
    }

    /// Returns the number of times a shard had work but was not woken. A nonzero value indicates a
    /// bug.
    #[track_caller]
    pub fn rescues(&self) -> u64 {
        self.sum_over_shards("rescues")
    }

    /// Returns the sum of the `/varz` field `figure` across all shards.
    #[track_caller]
    pub fn sum_over_shards(&self, figure: &str) -> u64 {
        self.shard_values(figure).iter().sum()
    }

    /// Returns the maximum of the `/varz` field `figure` across all shards.
    #[track_caller]
    pub fn max_over_shards(&self, figure: &str) -> u64 {
        self.shard_values(figure).into_iter().max().unwrap_or(0)
    }

    /// Returns the `/varz` field `figure` for each shard.
    #[track_caller]
    fn shard_values(&self, figure: &str) -> Vec<u64> {
        let number = |shard: &Value| {
            let number = shard[figure].as_u64();
            number.unwrap_or_else(|| panic!("no {figure} in {shard}"))
        };
        self.shards().iter().map(number).collect()
    }

    /// Connects one client to each of the given shards, in order.
    ///
    /// No other connection may be opened during this call.
    #[track_caller]
    pub fn clients_on(&self, wanted: &[usize]) -> Vec<RawClient> {
        self.clients_on_with(wanted, || self.raw_client())
    }

    /// Connects a client to the given shard. See [`Server::clients_on`].
    #[track_caller]
    pub fn client_on(&self, shard: usize) -> RawClient {
        self.clients_on(&[shard]).remove(0)
    }

    /// Like [`Server::clients_on`], but calls `make` to open each connection.
    #[track_caller]
    pub fn clients_on_with(
        &self,
        wanted: &[usize],
        mut make: impl FnMut() -> RawClient,
    ) -> Vec<RawClient> {
        if has_forced_moves() {
            // No client stays on its shard.
            return wanted.iter().map(|_| make()).collect();
        }
        let mut found: Vec<Option<RawClient>> = wanted.iter().map(|_| None).collect();
        let mut others = Vec::new();
        let mut counts = self.shard_connections();
        while found.iter().any(Option::is_none) {
            let client = make();
            let now = self.shard_connections();
            let shard = find_grown_shard(&counts, &now);
            counts = now;
            let places = wanted.iter().zip(&mut found);
            let mut places =
                places.filter(|(wanted, place)| Some(**wanted) == shard && place.is_none());
            match places.next() {
                Some((_, place)) => *place = Some(client),
                None => others.push(client),
            }
            assert!(others.len() < TRIES_MAX, "none of {wanted:?} gets one");
        }
        let rest = counts.iter().sum::<u64>() - others.len() as u64;
        drop(others);
        // It can be less if connections from before this call were still counted.
        wait_until(TIMEOUT, "the connections too many gone", || {
            self.shard_connections().iter().sum::<u64>() <= rest
        });
        found.into_iter().flatten().collect()
    }
}

/// Returns the index of the shard that gained a connection between two snapshots.
///
/// Returns `None` if the server removed a closed connection from the same shard in the meantime,
/// which hides the gain.
///
/// # Panics
/// Panics if more than one connection was opened.
#[track_caller]
fn find_grown_shard(before: &[u64], now: &[u64]) -> Option<usize> {
    let counts = before.iter().zip(now).enumerate();
    let grown: Vec<usize> = counts
        .filter(|(_, (before, now))| now > before)
        .map(|(at, _)| at)
        .collect();
    match grown[..] {
        [] => None,
        [at] if before[at] + 1 == now[at] => Some(at),
        _ => panic!("one connection was made, and {before:?} became {now:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_ordered_and_of_different_shards() {
        assert_eq!(ordered_pairs(1), []);
        assert_eq!(ordered_pairs(2), [(0, 1), (1, 0)]);
        assert_eq!(ordered_pairs(4).len(), 12);
    }

    #[test]
    fn the_shard_that_grew_is_found() {
        assert_eq!(find_grown_shard(&[1, 1, 0], &[1, 1, 1]), Some(2));
        assert_eq!(find_grown_shard(&[1, 1, 0], &[0, 2, 0]), Some(1));
        assert_eq!(find_grown_shard(&[1, 1, 0], &[1, 1, 0]), None);
    }

    #[test]
    #[should_panic(expected = "became")]
    fn another_change_is_no_growth() {
        find_grown_shard(&[1, 1], &[0, 3]);
    }
}
