//! Tests of changed options for routes that are already open.

use std::sync::Arc;
use std::time::Duration;

use super::permissions::subscriptions;
use super::{CLUSTER_SHARD, Cluster, address, join, join_with, server};
use crate::client::CloseReason;
use crate::engine::ClusterConfig;
use crate::engine::tests::test_shard::millis;
use crate::permissions::Permissions;
use crate::proto::route::SubjectLists;
use crate::route::RouteUrl;

impl Cluster {
    /// Starts a single server without peers.
    pub(super) fn alone() -> Self {
        Cluster {
            servers: vec![server(0, &[])],
            links: Vec::new(),
        }
    }

    /// Applies `change` to the cluster configuration on every shard of a server.
    pub(super) fn reconfigure(&mut self, server: usize, change: impl Fn(&mut ClusterConfig)) {
        for shard in 0..=CLUSTER_SHARD {
            let shard = self.servers[server].test_shard(shard);
            shard.reconfigure(|config| change(config.cluster.as_mut().expect("a cluster")));
        }
        self.run();
    }

    /// Returns the connection ids of a server's routes.
    pub(super) fn route_ids(&mut self, server: usize) -> Vec<u64> {
        let routes = self.cluster_shard(server).engine.routes();
        routes.iter().map(|route| route.connection.cid).collect()
    }
}

/// Sets the export permissions in both the configuration and the route INFO, as the real server
/// does.
fn set_export(config: &mut ClusterConfig, subject: Option<&str>) {
    config.export = subject.and_then(|subject| subscriptions(&[subject], &[]));
    config.info.export = subject.map(|subject| SubjectLists {
        allow: vec![subject.to_owned()],
        deny: Vec::new(),
    });
}

#[test]
fn servers_learn_which_subscriptions_are_announced_now() {
    for proto in [0, 1, 2] {
        let mut cluster = Cluster::alone();
        let client = cluster.connect(0, 0);
        cluster.send(client, "SUB a 1\r\nSUB b q 2\r\nSUB b q 3\r\n");
        let route = join(&mut cluster, "OTHER", proto);
        cluster.cluster_shard(0).received(route);
        let mut change = |import: Option<Arc<Permissions>>| {
            cluster.reconfigure(0, |config| config.import.clone_from(&import));
            cluster.cluster_shard(0).received(route)
        };
        let (removed, added) = match proto {
            2 => ("RS- $G b q\r\n", "RS+ $G b q 2\r\n"),
            _ => (
                "UNSUB QRSID:1:2\r\nUNSUB QRSID:1:3\r\n",
                "SUB b q QRSID:1:2\r\nSUB b q QRSID:1:3\r\n",
            ),
        };
        assert_eq!(change(subscriptions(&["a"], &[])), removed);
        assert_eq!(change(subscriptions(&["a"], &[])), "");
        assert_eq!(change(None), added);
    }
}

#[test]
fn messages_follow_the_subscriptions_that_are_accepted_now() {
    let mut cluster = Cluster::new(2);
    let routes = cluster.route_ids(0);
    let (publisher, subscriber) = (cluster.connect(0, 0), cluster.connect(1, 1));
    cluster.send(subscriber, "SUB a 1\r\nSUB b 2\r\nSUB b.* q 3\r\n");
    for (export, expected) in [
        (Some("a"), "a"),
        (Some("b"), "b"),
        (None, "a b b.x"),
        (Some("b.*"), "b.x"),
    ] {
        cluster.reconfigure(0, |config| set_export(config, export));
        cluster.send(publisher, "PUB a 0\r\n\r\nPUB b 0\r\n\r\nPUB b.x 0\r\n\r\n");
        let got = cluster.received(subscriber);
        let subjects: Vec<&str> = got
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .collect();
        assert_eq!(subjects.join(" "), expected, "export {export:?}: {got}");
    }
    assert_eq!(cluster.route_ids(0), routes, "the route was opened again");
}

#[test]
fn only_servers_that_accept_another_info_get_one() {
    let mut cluster = Cluster::alone();
    let [old, newer] = [0, 1].map(|proto| join(&mut cluster, &format!("PROTO{proto}"), proto));
    let shard = cluster.cluster_shard(0);
    for route in [old, newer] {
        shard.received(route);
    }
    cluster.reconfigure(0, |config| config.info.max_payload = 4222);
    let shard = cluster.cluster_shard(0);
    assert_eq!(shard.received(old), "");
    let info = shard.received(newer);
    assert!(
        info.starts_with("INFO {") && info.contains(":4222,"),
        "{info}"
    );

    // The old server cannot be told that subscriptions are accepted now that were ignored before.
    cluster.reconfigure(0, |config| set_export(config, Some("a")));
    let shard = cluster.cluster_shard(0);
    assert_eq!(shard.ended(old), Some(CloseReason::RouteRemoved));
    assert_eq!(shard.ended(newer), None);
}

#[test]
fn only_removed_routes_are_closed() {
    let mut cluster = Cluster {
        servers: vec![server(0, &[]), server(1, &[]), server(2, &[0])],
        links: Vec::new(),
    };
    cluster.advance(millis(300));
    let first = cluster.route_ids(2);
    assert_eq!(first.len(), 1);
    let set_routes = |cluster: &mut Cluster, servers: &[usize]| {
        cluster.reconfigure(2, |config| {
            let urls = servers.iter().map(|&server| RouteUrl {
                address: address(server),
                credentials: None,
            });
            config.mesh.routes = urls.collect();
        });
        cluster.advance(Duration::from_secs(3));
        cluster.route_ids(2)
    };
    let both = set_routes(&mut cluster, &[1, 0]);
    assert!(both.len() == 2 && both.contains(&first[0]), "{both:?}");
    // The other servers have heard of each other, and open their own route.
    assert_eq!(cluster.route_ids(0).len(), 2);

    let mut cluster = Cluster::new(2);
    cluster.reconfigure(1, |config| config.mesh.routes.clear());
    cluster.advance(Duration::from_secs(3));
    assert_eq!([0, 1].map(|at| cluster.route_ids(at).len()), [0, 0]);
    let shard = cluster.cluster_shard(1);
    let text = "Removed route nats-route://10.0.0.0:6222";
    assert_eq!(shard.count_log_lines(text), 1);
    assert_eq!(shard.count_log_lines("Attempting reconnect"), 0);
}

#[test]
fn lost_routes_are_opened_again() {
    let mut cluster = Cluster::new(2);
    let before = cluster.route_ids(1);
    let [(_, key), _] = cluster.links[0];
    cluster.cluster_shard(1).socket(key).is_broken = true;
    cluster.advance(millis(300));
    let after = cluster.route_ids(1);
    assert!(after.len() == 1 && after != before, "{after:?}");
    let text = "Attempting reconnect for solicited route \"nats-route://10.0.0.0:6222\"";
    assert_eq!(cluster.cluster_shard(1).count_log_lines(text), 1);
}

#[test]
fn info_for_clients_does_not_change_a_route() {
    let mut cluster = Cluster::alone();
    let route = join(&mut cluster, "OTHER", 2);
    let shard = cluster.cluster_shard(0);
    let line = "INFO {\"server_id\":\"OTHER\",\"proto\":2,\"import\":{\"deny\":[\"x\"]}} \r\n";
    shard.send(route, line);
    let routes = shard.engine.routes();
    let import = routes[0].import.as_ref().expect("permissions");
    assert_eq!(import.deny, ["x"]);
    // gnatsd 1.4 sends an INFO for clients on its routes.
    shard.send(
        route,
        "INFO {\"server_id\":\"OTHER\",\"client_id\":3,\"connect_urls\":[\"a:1\",\"b:1\"]} \r\n",
    );
    assert!(shard.engine.routes()[0].import.is_some());
    assert!(shard.sockets.client_urls.is_empty());
}

#[test]
fn go_servers_get_a_new_route_for_a_new_client_address() {
    let mut cluster = Cluster::new(2);
    let own_kind = cluster.route_ids(0);
    let fields = r#""proto":3,"route_pool_size":3,"ip":"nats-route://10.0.0.7:6222/""#;
    let pool = [0, 2].map(|at| {
        join_with(
            &mut cluster,
            "GO",
            &format!("{fields},\"route_pool_idx\":{at}"),
        )
    });
    for shard in 0..=CLUSTER_SHARD {
        cluster.servers[0].test_shard(shard).reconfigure(|config| {
            config
                .cluster
                .as_mut()
                .expect("a cluster")
                .info
                .connect_urls = vec!["new:4222".into()];
        });
    }
    cluster.servers[0].run_until_idle();
    let shard = cluster.cluster_shard(0);
    assert_eq!(
        pool.map(|key| shard.ended(key)),
        [Some(CloseReason::RouteRemoved); 2]
    );
    shard.now = shard.now + millis(100);
    cluster.servers[0].run_until_idle();
    let dials = std::mem::take(&mut cluster.cluster_shard(0).sockets.dials);
    assert_eq!(dials[0].address.to_string(), "10.0.0.7:6222");
    cluster.run();
    assert_eq!(cluster.route_ids(0), own_kind);
    assert!(
        cluster
            .cluster_shard(1)
            .sockets
            .client_urls
            .contains(&"new:4222".into())
    );
}
