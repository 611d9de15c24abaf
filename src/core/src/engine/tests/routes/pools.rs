//! Tests of the lines on the connections of a route pool.

use super::{Cluster, join_with};
use crate::interest::ConnKey;

/// Opens the connections of a nats-server: the indices 0 to 2, and one for `$SYS`.
fn join_pool(cluster: &mut Cluster) -> [ConnKey; 4] {
    let places = [
        r#"pool_idx":0"#,
        r#"pool_idx":1"#,
        r#"pool_idx":2"#,
        r#"account":"$SYS""#,
    ];
    places.map(|place| {
        let fields = format!(r#""proto":3,"route_pool_size":3,"route_{place}"#);
        let key = join_with(cluster, "GO", &fields);
        let info = cluster.cluster_shard(0).received(key);
        assert!(info.contains(r#""route_pool_size":3"#), "{info}");
        assert!(
            !info.contains("route_pool_idx") && !info.contains("route_account"),
            "{info}"
        );
        key
    })
}

#[test]
fn interest_and_messages_use_one_connection_of_a_pool() {
    let mut cluster = Cluster::alone();
    let pool = join_pool(&mut cluster);
    let client = cluster.connect(0, 0);
    cluster.cluster_shard(0).send(pool[2], "RS+ $G b\r\n");
    cluster.send(client, "SUB a 1\r\nPUB b a 0\r\n\r\n");
    let shard = cluster.cluster_shard(0);
    let got = pool.map(|key| shard.received(key));
    assert_eq!(got, ["", "", "RS+ $G a\r\nRMSG $G b a 0\r\n\r\n", ""]);
    let routes = shard.engine.routes();
    assert_eq!(
        (
            routes.len(),
            routes[0].connection_count,
            shard.engine.stats().routes
        ),
        (4, 4, 1)
    );
    for key in pool {
        shard.socket(key).is_finished = true;
    }
    cluster.run();
    for line in [
        "Server joined the cluster - Remote: GO",
        "closed: Client Closed - Remote: GO",
    ] {
        assert_eq!(cluster.cluster_shard(0).count_log_lines(line), 1, "{line}");
    }
}

#[test]
fn lines_of_an_unknown_pinned_account_reach_nobody() {
    let mut cluster = Cluster::alone();
    let pinned = join_pool(&mut cluster)[3];
    let client = cluster.connect(0, 0);
    cluster.send(client, "SUB > 1\r\n");
    let lines = "RS+ a\r\nRS+ $G q 1\r\nRS- a\r\nLS+ leaf a\r\nRMSG a 6\r\nPING\r\n\r\nRMSG $G a 0\r\n\r\n\
                 HMSG a + re q 12 13\r\nNATS/1.0\r\n\r\n!\r\nPING\r\n";
    for size in [1, 7, lines.len()] {
        for piece in lines.as_bytes().chunks(size) {
            cluster.cluster_shard(0).add_input(pinned, piece);
            cluster.run();
        }
        assert_eq!(cluster.received(client), "");
        let shard = cluster.cluster_shard(0);
        assert_eq!(shard.received(pinned), "PONG\r\n");
        assert_eq!(shard.engine.stats().interest.subscriptions, 0);
    }
    let shard = cluster.cluster_shard(0);
    shard.send(pinned, "RMSG a x\r\n");
    assert!(shard.ended(pinned).is_some());
}

#[test]
fn request_to_pin_an_account_is_returned_without_the_account() {
    let mut cluster = Cluster::alone();
    let route = join_pool(&mut cluster)[0];
    let shard = cluster.cluster_shard(0);
    let request = r#"{"server_id":"","route_account":"A","route_acc_add_reqid":"r1"}"#;
    shard.send(route, format!("INFO {request}\r\n"));
    let answer = shard.received(route);
    assert!(answer.contains(r#""route_acc_add_reqid":"r1""#), "{answer}");
    assert!(!answer.contains("route_account"), "{answer}");
}
