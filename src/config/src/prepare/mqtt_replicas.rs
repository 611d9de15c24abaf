//! Chooses the number of replicas of the streams for MQTT.

use std::net::{IpAddr, ToSocketAddrs};

use crate::settings::Options;

/// Largest number of replicas that streams get without `stream_replicas`. As in nats-server.
const DEFAULT_REPLICAS_MAX: u8 = 3;

/// Returns the number of replicas. It may block while it looks up the host names of two routes.
pub(super) fn choose(options: &Options) -> u8 {
    let Some(block) = &options.mqtt else {
        return 1;
    };
    let cluster = options
        .cluster
        .iter()
        .filter(|_| options.jetstream.is_some());
    let hosts = Vec::from_iter(cluster.flat_map(|it| &it.routes).map(|url| &*url.host));
    block
        .stream_replicas
        .unwrap_or_else(|| default_replicas(&hosts, look_up))
}

/// Returns the number of replicas for a member with routes to `hosts`.
///
/// A name can stand for several members, which need not all run yet. It then counts as the maximum.
/// So does the only route if it has no address yet, because a stream keeps too low a number.
fn default_replicas(hosts: &[&str], look_up: impl Fn(&str) -> Vec<IpAddr>) -> u8 {
    let is_group = |host: &&str| {
        let addresses = look_up(host);
        // One machine can have an address of each family.
        let v4_count = addresses.iter().filter(|it| it.is_ipv4()).count();
        v4_count.max(addresses.len() - v4_count) > 1 || addresses.is_empty() && hosts.len() == 1
    };
    match u8::try_from(hosts.len()) {
        Ok(count @ ..DEFAULT_REPLICAS_MAX) if !hosts.iter().any(is_group) => count.max(1),
        _ => DEFAULT_REPLICAS_MAX,
    }
}

/// Returns the distinct addresses of a host, or none if the search fails.
fn look_up(host: &str) -> Vec<IpAddr> {
    let found = (host, 0).to_socket_addrs().into_iter().flatten();
    let mut addresses = Vec::from_iter(found.map(|it| it.ip()));
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_follow_the_routes() {
        let look_up = |host: &str| {
            let addresses: &[&str] = match host {
                "group" => &["192.0.2.1", "192.0.2.2"],
                "unknown" => &[],
                _ => &["192.0.2.1", "2001:db8::1"],
            };
            Vec::from_iter(addresses.iter().map(|it| it.parse().unwrap()))
        };
        for (hosts, replicas) in [
            (&[][..], 1),
            (&["a"], 1),
            (&["a", "unknown"], 2),
            (&["a", "b", "c", "d"], 3),
            (&["a", "group"], 3),
            (&["unknown"], 3),
        ] {
            assert_eq!(default_replicas(hosts, look_up), replicas, "{hosts:?}");
        }
    }
}
