//! Tests of how servers join: the names of the cluster and its members, and failed attempts.

use std::num::NonZeroU32;
use std::time::Duration;

use super::{Cluster, join_with, server, server_with};
use crate::engine::Level;
use crate::engine::tests::test_shard::{config, millis};

fn set_name(cluster: &mut Cluster, server: usize, name: &str) {
    cluster.reconfigure(server, |config| name.clone_into(&mut config.info.cluster));
}

/// Sends a CONNECT with the given cluster fields, and returns the answer.
fn answer_to(cluster: &mut Cluster, fields: &str) -> String {
    let shard = cluster.cluster_shard(0);
    let key = shard.open();
    shard.send(key, format!("CONNECT {{{fields}}}\r\n"));
    shard.received(key)
}

#[test]
fn server_without_a_name_adopts_the_best_one_in_connect() {
    let mut cluster = Cluster::alone();
    assert!(!answer_to(&mut cluster, "").contains(r#""cluster":"#));
    for (name, is_dynamic, expected) in [
        ("M", true, r#""cluster":"M","cluster_dynamic":true"#),
        ("L", true, r#""cluster":"M""#),
        ("N", true, r#""cluster":"N""#),
        ("A", false, r#""cluster":"A","connect_urls""#),
        ("Z", true, r#""cluster":"A""#),
        (
            "B",
            false,
            r#"-ERR 'Rejecting connection, cluster name "B" does not match "A"'"#,
        ),
    ] {
        let answer = answer_to(
            &mut cluster,
            &format!(r#""cluster":"{name}","cluster_dynamic":{is_dynamic}"#),
        );
        assert!(answer.contains(expected), "{name}: {answer}");
        join_with(&mut cluster, name, r#""proto":2"#);
    }
}

#[test]
fn reload_sets_the_name_for_all_members_without_one() {
    let mut cluster = Cluster::new(3);
    let routes = cluster.route_ids(1);
    for name in ["shop", "store"] {
        set_name(&mut cluster, 1, name);
        for at in 0..3 {
            assert_eq!(cluster.cluster_shard(at).sockets.cluster_name, name);
        }
    }
    set_name(&mut cluster, 0, "other");
    assert_eq!(cluster.cluster_shard(1).sockets.cluster_name, "store");
    assert_eq!(cluster.route_ids(1), routes);
}

#[test]
fn adopted_name_gives_way_after_the_last_member_has_left() {
    let mut cluster = Cluster::alone();
    let first = join_with(&mut cluster, "ONE", r#""cluster":"a""#);
    assert!(answer_to(&mut cluster, r#""cluster":"b""#).starts_with("-ERR"));
    cluster.cluster_shard(0).socket(first).is_finished = true;
    cluster.run();
    assert!(answer_to(&mut cluster, r#""cluster":"b""#).contains(r#""cluster":"b""#));
}

#[test]
fn member_with_the_same_name_is_reported() {
    let mut cluster = Cluster::alone();
    cluster.reconfigure(0, |config| config.info.server_name = "n\n1".into());
    join_with(&mut cluster, "ONE", r#""server_name":"n2""#);
    join_with(&mut cluster, "TWO", r#""server_name":"n\n1""#);
    let shard = cluster.cluster_shard(0);
    assert_eq!(shard.count_log_lines("duplicate name"), 1);
    assert_eq!(
        shard.count_log_lines(r#"Remote server has a duplicate name: "n\n1""#),
        1
    );
}

#[test]
fn server_on_loopback_is_reported_where_it_listens() {
    let mut cluster = Cluster::alone();
    let listener = join_with(&mut cluster, "ONE", r#""proto":2"#);
    for (host, reported) in [("127.0.0.2", "127.0.0.2"), ("0.0.0.0", "127.0.0.1")] {
        join_with(
            &mut cluster,
            host,
            &format!(r#""proto":2,"host":"{host}","port":7"#),
        );
        let got = cluster.cluster_shard(0).received(listener);
        assert!(
            got.contains(&format!("nats-route://{reported}:7/")),
            "{got}"
        );
    }
}

/// Returns the attempts that the first server has logged as errors.
fn logged_attempts(cluster: &mut Cluster) -> Vec<u32> {
    let lines = cluster.cluster_shard(0).log.drain(..);
    let errors = lines.filter(|line| line.level == Level::Error);
    let attempt = |text: &str| {
        let rest = text.strip_prefix("Error trying to connect to route: refused (attempt ")?;
        rest.trim_end_matches(')').parse().ok()
    };
    errors
        .map(|line| attempt(&line.text).expect(&line.text))
        .collect()
}

/// Returns the configured routes of the first server that are down.
fn down_routes(cluster: &mut Cluster) -> Vec<crate::route::DownRoute> {
    let engine = &cluster.cluster_shard(0).engine;
    engine.membership(crate::time::Time::ZERO).down_routes
}

#[test]
fn failed_attempts_are_logged_as_configured() {
    let mut cluster = Cluster {
        servers: vec![server(0, &[1])],
        links: Vec::new(),
    };
    let fail = |cluster: &mut Cluster, attempts| {
        while down_routes(cluster)[0].attempts < attempts {
            cluster.advance_in_steps(millis(500), millis(500));
        }
        logged_attempts(cluster)
    };
    assert_eq!(fail(&mut cluster, 9), [1]);
    cluster.cluster_shard(0).reconfigure(|config| {
        config.error_reports.connect = NonZeroU32::new(5).expect("not 0");
        config.error_reports.reconnect = NonZeroU32::new(3).expect("not 0");
    });
    assert_eq!(fail(&mut cluster, 16), [10, 15]);

    cluster.servers.push(server(1, &[]));
    cluster.advance_in_steps(Duration::from_secs(3), millis(500));
    assert_eq!(down_routes(&mut cluster), []);
    cluster.servers.pop();
    let [(_, key), _] = cluster.links.remove(0);
    cluster.cluster_shard(0).socket(key).is_finished = true;
    cluster.run();
    let down = down_routes(&mut cluster);
    assert_eq!(
        down[0].last_error.as_deref(),
        Some("127.0.0.1:1000: Client Closed")
    );
    assert_eq!(fail(&mut cluster, 7), [1, 3, 6]);
}

#[test]
fn other_server_has_the_login_timeout_to_answer() {
    for (timeout, is_in_time) in [(1, false), (10, true)] {
        let mut slow = config();
        slow.auth.timeout = Duration::from_secs(timeout);
        let servers = vec![server_with(0, &[1], slow), server(1, &[])];
        let mut cluster = Cluster {
            servers,
            links: Vec::new(),
        };
        cluster.servers[0].run_until_idle();
        cluster.dial();
        let link = cluster.links.remove(0);
        let shard = cluster.cluster_shard(0);
        shard.now = shard.now + Duration::from_secs(8);
        cluster.servers[0].run_until_idle();
        let shard = cluster.cluster_shard(0);
        assert_eq!(shard.ended(link[0].1).is_none(), is_in_time);
        assert_eq!(
            shard.count_log_lines("timeout waiting for INFO"),
            usize::from(!is_in_time)
        );
    }
}
