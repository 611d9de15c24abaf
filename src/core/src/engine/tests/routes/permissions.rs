//! Tests of the permissions for routes, which limit the subscriptions that servers exchange.

use std::sync::Arc;

use super::{Cluster, join, server, server_with};
use crate::engine::tests::test_shard::{config, millis};
use crate::engine::{ClusterConfig, EngineConfig};
use crate::permissions::{AccessLists, Entry, Permissions, Rules};

/// Returns permissions to subscribe to the subjects in `allow` that are not in `deny`.
pub(super) fn subscriptions(allow: &[&str], deny: &[&str]) -> Option<Arc<Permissions>> {
    let entries = |subjects: &[&str]| {
        let entry = |subject: &&str| Entry {
            subject: (*subject).into(),
            queue: None,
        };
        subjects.iter().map(entry).collect()
    };
    Some(Arc::new(Permissions::new(Rules {
        subscribe: AccessLists {
            allow: Some(entries(allow)),
            deny: entries(deny),
        },
        ..Rules::default()
    })))
}

/// Returns a server configuration with the given route import and export permissions.
fn with_permissions(
    import: Option<Arc<Permissions>>,
    export: Option<Arc<Permissions>>,
) -> EngineConfig {
    EngineConfig {
        cluster: Some(ClusterConfig {
            import,
            export,
            ..ClusterConfig::default()
        }),
        ..config()
    }
}

#[test]
fn only_allowed_subscriptions_are_announced() {
    let import = subscriptions(&["foo.*", "bar"], &["foo.secret"]);
    let config = with_permissions(import, None);
    for proto in [0, 2] {
        let mut cluster = Cluster {
            servers: vec![server_with(0, &[], config.clone())],
            links: Vec::new(),
        };
        let client = cluster.connect(0, 0);
        let early =
            "SUB foo.a 1\r\nSUB foo.secret 2\r\nSUB foo.> 3\r\nSUB bar q 4\r\nSUB x q 5\r\n";
        cluster.send(client, early);
        let route = join(&mut cluster, "OTHER", proto);
        let announced = cluster.cluster_shard(0).received(route);
        let wanted = match proto {
            0 => "SUB foo.a  RSID:1:1\r\nSUB bar q QRSID:1:4\r\n",
            _ => "RS+ $G foo.a\r\nRS+ $G bar q 1\r\n",
        };
        assert!(announced.ends_with(wanted), "{announced}");
        assert_eq!(announced.matches("\r\n").count(), 3, "{announced}");
        // The end of a subscription that was not announced is not announced either.
        cluster.send(
            client,
            "SUB y 6\r\nSUB x q 7\r\nUNSUB 6\r\nUNSUB 5\r\nUNSUB 2\r\nUNSUB 1\r\n",
        );
        let wanted = match proto {
            0 => "UNSUB RSID:1:1\r\n",
            _ => "RS- $G foo.a\r\n",
        };
        assert_eq!(cluster.cluster_shard(0).received(route), wanted);
        // An allowed message also reaches a subscription that was not announced.
        let message = match proto {
            0 => "MSG x RSID:1:1 0\r\n\r\nMSG foo.b RSID:1:1 0\r\n\r\n",
            _ => "RMSG $G x 0\r\n\r\nRMSG $G foo.b 0\r\n\r\n",
        };
        cluster.cluster_shard(0).send(route, message);
        cluster.run();
        assert_eq!(cluster.received(client), "MSG foo.b 3 0\r\n\r\n");
    }
}

#[test]
fn only_allowed_subscriptions_of_other_servers_are_accepted() {
    let export = subscriptions(&["foo.*"], &["foo.secret"]);
    let config = with_permissions(None, export);
    for (proto, subscribe, unsubscribe) in [
        (
            0,
            "SUB foo.a  RSID:9:1\r\nSUB foo.secret  RSID:9:2\r\nSUB > q QRSID:9:3\r\nSUB a..b  RSID:9:4\r\n",
            "UNSUB QRSID:9:3\r\nUNSUB RSID:9:1\r\n",
        ),
        (
            2,
            "RS+ $G foo.a\r\nRS+ $G foo.secret\r\nRS+ $G > q 3\r\nRS+ $G a..b\r\n",
            "RS- $G > q\r\nRS- $G foo.a\r\n",
        ),
    ] {
        let mut cluster = Cluster {
            servers: vec![server_with(0, &[], config.clone())],
            links: Vec::new(),
        };
        let client = cluster.connect(0, 0);
        let route = join(&mut cluster, "OTHER", proto);
        cluster.cluster_shard(0).received(route);
        cluster.cluster_shard(0).send(route, subscribe);
        cluster.run();
        cluster.send(
            client,
            "PUB foo.a 1\r\na\r\nPUB foo.secret 1\r\nb\r\nPUB x 1\r\nc\r\n",
        );
        let got = cluster.cluster_shard(0).received(route);
        assert!(!got.contains("-ERR"), "{got}");
        assert_eq!(got.matches("MSG").count(), 1, "{got}");
        assert!(got.ends_with("1\r\na\r\n"), "{got}");
        cluster.cluster_shard(0).send(route, unsubscribe);
        cluster.run();
        cluster.send(client, "PUB foo.a 0\r\n\r\n");
        assert_eq!(cluster.cluster_shard(0).received(route), "");
    }
}

#[test]
fn permissions_apply_to_dialled_and_to_accepted_routes() {
    for limited in [0, 1] {
        let config = with_permissions(subscriptions(&["in"], &[]), subscriptions(&["out"], &[]));
        // The second server connects to the first one.
        let servers = (0..2).map(|at| match at == limited {
            true => server_with(at, &[0], config.clone()),
            false => server(at, &[0]),
        });
        let mut cluster = Cluster {
            servers: servers.collect(),
            links: Vec::new(),
        };
        cluster.advance(millis(300));
        let clients = [0, 1].map(|at| cluster.connect(at, 0));
        for client in clients {
            cluster.send(client, "SUB in 1\r\nSUB out 2\r\n");
        }
        let (inside, outside) = (clients[limited], clients[1 - limited]);
        cluster.send(inside, "PUB in 1\r\na\r\nPUB out 1\r\nb\r\n");
        cluster.received(inside);
        assert_eq!(cluster.received(outside), "MSG out 2 1\r\nb\r\n");
        cluster.send(outside, "PUB in 1\r\na\r\nPUB out 1\r\nb\r\n");
        assert_eq!(cluster.received(inside), "MSG in 1 1\r\na\r\n");
    }
}

#[test]
fn wildcards_let_no_denied_message_in_or_out() {
    for (proto, subscribe, message) in [
        (
            0,
            "SUB out.*  RSID:9:1\r\nSUB out.* q QRSID:9:2\r\n",
            "MSG @ RSID:1:1 0\r\n\r\n",
        ),
        (
            2,
            "RS+ $G out.*\r\nRS+ $G out.* q 5\r\n",
            "RMSG $G @ 0\r\n\r\n",
        ),
    ] {
        let lists = subscriptions(&[">"], &["*.secret"]);
        let config = with_permissions(lists.clone(), lists);
        let mut cluster = Cluster {
            servers: vec![server_with(0, &[], config)],
            links: Vec::new(),
        };
        let client = cluster.connect(0, 0);
        cluster.send(client, "SUB in.* 1\r\nSUB out.secret q 2\r\n");
        let route = join(&mut cluster, "OTHER", proto);
        let input = [
            subscribe,
            &message.replace('@', "in.secret"),
            &message.replace('@', "in.a"),
        ]
        .concat();
        cluster.cluster_shard(0).send(route, input);
        cluster.run();
        assert_eq!(cluster.received(client), "MSG in.a 1 0\r\n\r\n");
        cluster.send(
            client,
            &("PUB out.secret 0\r\n\r\n".repeat(20) + "PUB out.a 0\r\n\r\n"),
        );
        let got = cluster.cluster_shard(0).received(route);
        assert!(got.contains("out.a") && !got.contains("secret"), "{got}");
        assert_eq!(
            cluster.received(client).matches("MSG").count(),
            20,
            "the local member gets all"
        );
    }
}
