//! Tests of queue group messages from other servers whose chosen member has gone.

use super::{Cluster, join, server_with};
use crate::engine::tests::lanes::Conn;
use crate::engine::tests::rights::{all_but, config_with_users, log_in, only};
use crate::engine::tests::test_shard::millis;
use crate::permissions::{Responses, Rules};

type Client = (usize, Conn);

/// Publishes `count` messages on the server of `publisher`, while the other servers wait.
fn publish_unseen(cluster: &mut Cluster, publisher: Client, count: usize) {
    let request = |n| format!("PUB foo in.{n} 0\r\n\r\n");
    cluster.servers[publisher.0].send(publisher.1, (0..count).map(request).collect::<String>());
}

fn count_received(cluster: &mut Cluster, client: Client) -> usize {
    cluster.received(client).matches("MSG foo").count()
}

#[test]
fn message_goes_on_to_a_server_with_a_member_and_only_to_that_member() {
    // The member leaves before the messages reach its server, or before they reach its shard.
    for (stayer_server, is_in_lane) in [(0, false), (2, false), (0, true), (2, true)] {
        let mut cluster = Cluster::new(3);
        let [publisher, gone, stayer] = [0, 1, stayer_server].map(|at| cluster.connect(at, 0));
        let watchers = [0, 1, 2].map(|at| cluster.connect(at, 1));
        for watcher in watchers {
            cluster.send(watcher, "SUB foo 1\r\n");
        }
        cluster.send(gone, "SUB foo q 1\r\n");
        cluster.send(stayer, "SUB foo q 1\r\n");
        publish_unseen(&mut cluster, publisher, 50);
        if is_in_lane {
            cluster.transfer();
            cluster.cluster_shard(1).run_until_idle();
        }
        cluster.servers[1].break_connection(gone.1);
        cluster.run();
        for client in [stayer, watchers[0], watchers[1], watchers[2]] {
            assert_eq!(count_received(&mut cluster, client), 50);
        }
    }
}

#[test]
fn go_server_gets_a_passed_message_unless_it_would_deliver_it_twice() {
    let cases = [
        (2, "RS+ $G foo q 1\r\n", "RMSG $G foo | q 0\r\n\r\n"),
        (2, "RS+ $G foo q 1\r\nRS+ $G *\r\n", ""),
        (
            1,
            "SUB foo q QRSID:1:1\r\nSUB foo  RSID:1:2\r\n",
            "MSG foo QRSID:1:1 0\r\n\r\n",
        ),
    ];
    for (proto, interest, expected) in cases {
        let mut cluster = Cluster::new(1);
        let (sender, other) = (join(&mut cluster, "A", 2), join(&mut cluster, "B", proto));
        cluster.cluster_shard(0).send(other, interest);
        cluster.cluster_shard(0).received(other);
        cluster
            .cluster_shard(0)
            .send(sender, "RMSG $G foo | q 0\r\n\r\n");
        cluster.run();
        assert_eq!(cluster.cluster_shard(0).received(other), expected);
    }
}

/// Starts servers whose clients must log in.
fn cluster_with_users(count: usize) -> Cluster {
    let server = |at| server_with(at, &[0], config_with_users());
    let mut cluster = Cluster {
        servers: (0..count).map(server).collect(),
        links: Vec::new(),
    };
    for at in 0..count {
        let shard = cluster.cluster_shard(at);
        shard.reconfigure(|config| config.auth.is_required = false);
    }
    cluster.advance(millis(300));
    cluster
}

fn user(cluster: &mut Cluster, server: usize, rules: Option<Rules>, text: &str) -> Client {
    let client = (
        server,
        (0, log_in(cluster.servers[server].test_shard(0), rules)),
    );
    cluster.send(client, text);
    client
}

#[test]
fn message_ends_if_all_members_are_denied_its_subject() {
    let mut cluster = cluster_with_users(3);
    let members = [0, 1, 2].map(|at| {
        user(
            &mut cluster,
            at,
            Some(all_but(&[], &["foo"])),
            "SUB * q 1\r\n",
        )
    });
    user(&mut cluster, 0, None, "PUB foo 0\r\n\r\n");
    for (at, member) in members.into_iter().enumerate() {
        assert_eq!(cluster.received(member), "");
        assert!(cluster.cluster_shard(at).engine.stats().out_msgs <= 10);
    }
}

#[test]
fn returned_message_follows_the_options_of_its_publisher() {
    let worker = || {
        Some(Rules {
            responses: Some(Responses::default()),
            ..only(&["foo"], &["foo", "in.*"])
        })
    };
    for has_echo in [false, true] {
        let mut cluster = cluster_with_users(2);
        let text = format!("CONNECT {{\"echo\":{has_echo}}}\r\nSUB foo q 1\r\n");
        let publisher = user(&mut cluster, 0, worker(), &text);
        let other = user(&mut cluster, 0, worker(), "SUB foo q 1\r\nSUB foo 2\r\n");
        user(
            &mut cluster,
            1,
            Some(all_but(&[], &["foo"])),
            "SUB * q 1\r\n",
        );
        publish_unseen(&mut cluster, publisher, 30);
        cluster.run();
        assert!(cluster.cluster_shard(1).engine.stats().out_msgs > 0);
        let own = count_received(&mut cluster, publisher);
        assert_eq!(
            (own > 0, own + count_received(&mut cluster, other)),
            (has_echo, 60)
        );
        let replies: String = (0..30).map(|n| format!("PUB in.{n} 0\r\n\r\n")).collect();
        for (client, refusals) in [(publisher, 60), (other, 30)] {
            cluster.send(client, &replies.repeat(2));
            assert_eq!(cluster.received(client).matches("-ERR").count(), refusals);
        }
    }
}
