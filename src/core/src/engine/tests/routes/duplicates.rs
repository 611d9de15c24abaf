//! Tests of dead routes: their PINGs, and second connections from the same server.

use std::time::Duration;

use super::{Cluster, join, join_with, server};
use crate::client::CloseReason::{DuplicateRoute, StaleConnection};
use crate::engine::tests::test_shard::millis;

const SECOND: Duration = Duration::from_secs(1);

/// Lets `seconds` pass, and returns after how many of them the peer on `route` got a PING.
fn ping_times(
    cluster: &mut Cluster,
    route: crate::interest::ConnKey,
    seconds: u32,
    input: &str,
) -> Vec<u32> {
    let mut times = Vec::new();
    for second in 1..=seconds {
        cluster.advance_in_steps(SECOND, millis(500));
        let shard = cluster.cluster_shard(0);
        if shard.received(route).contains("PING") {
            times.push(second);
        }
        if shard.ended(route).is_none() {
            shard.send(route, input);
        }
    }
    times
}

#[test]
fn routes_get_a_ping_soon_and_then_every_30_seconds() {
    let mut cluster = Cluster::alone();
    let route = join(&mut cluster, "TWO", 2);
    assert_eq!(ping_times(&mut cluster, route, 70, "PONG\r\n"), [1, 31, 61]);
    assert!(
        cluster.cluster_shard(0).engine.routes()[0]
            .connection
            .rtt
            .is_some()
    );
}

/// If only one direction works, the server that receives nothing closes the route.
#[test]
fn route_is_stale_only_when_nothing_arrives() {
    let mut cluster = Cluster::alone();
    let route = join(&mut cluster, "TWO", 2);
    assert_eq!(
        ping_times(&mut cluster, route, 100, "RMSG $G a 0\r\n\r\n"),
        [1, 31, 61, 91]
    );
    assert_eq!(ping_times(&mut cluster, route, 83, ""), [21, 51]);
    let shard = cluster.cluster_shard(0);
    assert_eq!(shard.ended(route), Some(StaleConnection));
    assert_eq!(
        shard.count_log_lines("Router connection closed: Stale Connection - Remote: TWO"),
        1
    );
}

#[test]
fn duplicate_of_an_active_route_is_closed_without_a_ping() {
    let mut cluster = Cluster::alone();
    let [first, second] = [(); 2].map(|()| join(&mut cluster, "TWO", 2));
    cluster.advance(millis(300));
    let shard = cluster.cluster_shard(0);
    assert_eq!(
        [first, second].map(|key| shard.ended(key)),
        [None, Some(DuplicateRoute)]
    );
    assert!(!shard.received(first).contains("PING"));
    assert!(shard.received(second).starts_with("INFO"));
}

#[test]
fn duplicate_of_a_silent_route_is_held_until_the_probe_ends() {
    for is_alive in [true, false] {
        let mut cluster = Cluster::alone();
        let client = cluster.connect(0, 0);
        cluster.send(client, "SUB a 1\r\n");
        let first = join(&mut cluster, "TWO", 2);
        ping_times(&mut cluster, first, 1, "PONG\r\n");
        cluster.advance_in_steps(2 * SECOND, SECOND);
        let second = join(&mut cluster, "TWO", 2);
        cluster.cluster_shard(0).send(second, "RMSG $G a 0\r\n\r\n");
        cluster.advance_in_steps(SECOND, millis(100));
        assert_eq!(cluster.received(client), "");
        let shard = cluster.cluster_shard(0);
        assert_eq!(shard.received(first), "PING\r\n");
        assert!(shard.ended(second).is_none() && !shard.received(second).contains("RS+"));
        if is_alive {
            shard.send(first, "PONG\r\n");
        }
        cluster.advance_in_steps(millis(1500), millis(100));
        let shard = cluster.cluster_shard(0);
        let ends = [first, second].map(|key| shard.ended(key));
        if is_alive {
            assert_eq!(ends, [None, Some(DuplicateRoute)]);
        } else {
            assert_eq!(ends, [Some(StaleConnection), None]);
            assert_eq!(shard.received(second), "RS+ $G a\r\n");
            assert_eq!(cluster.received(client), "MSG a 1 0\r\n\r\n");
        }
    }
}

#[test]
fn closed_duplicate_does_not_replace_a_silent_route() {
    let mut cluster = Cluster::alone();
    let first = join(&mut cluster, "TWO", 2);
    ping_times(&mut cluster, first, 1, "PONG\r\n");
    cluster.advance_in_steps(2 * SECOND, SECOND);
    let second = join(&mut cluster, "TWO", 2);
    cluster.advance_in_steps(SECOND, millis(100));
    cluster.cluster_shard(0).socket(second).is_finished = true;
    cluster.advance_in_steps(4 * SECOND, millis(100));
    let ends = [first, second].map(|key| cluster.cluster_shard(0).ended(key));
    assert_eq!(ends, [None, Some(DuplicateRoute)]);
}

#[test]
fn duplicate_replaces_a_route_that_its_peer_closes() {
    let mut cluster = Cluster::alone();
    let [first, second] = [(); 2].map(|()| join(&mut cluster, "TWO", 2));
    cluster.cluster_shard(0).socket(first).is_finished = true;
    cluster.advance(millis(500));
    assert_eq!(cluster.cluster_shard(0).ended(second), None);
    assert_eq!(cluster.route_ids(0).len(), 1);
}

#[test]
fn servers_that_dial_each_other_at_once_keep_one_connection() {
    let servers = vec![server(0, &[1]), server(1, &[0])];
    let mut cluster = Cluster {
        servers,
        links: Vec::new(),
    };
    cluster.advance_in_steps(4 * SECOND, millis(100));
    assert_eq!(cluster.links.len(), 2);
    for at in 0..2 {
        let routes = cluster.cluster_shard(at).engine.routes();
        assert!(routes.len() == 1 && routes[0].is_configured, "{routes:?}");
        assert_eq!(cluster.cluster_shard(at).count_log_lines("Error"), 0);
    }
}

#[test]
fn dead_route_ends_soon_after_its_server_returns_with_a_new_id() {
    let mut cluster = Cluster::alone();
    let fields = r#""proto":2,"server_name":"n1""#;
    let old = join_with(&mut cluster, "OLD", fields);
    cluster.advance_in_steps(2 * SECOND, SECOND);
    let new = join_with(&mut cluster, "NEW", fields);
    cluster.advance_in_steps(3 * SECOND, millis(500));
    let shard = cluster.cluster_shard(0);
    assert_eq!(
        [old, new].map(|key| shard.ended(key)),
        [Some(StaleConnection), None]
    );
}
