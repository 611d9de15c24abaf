//! Leaves whose sockets stay full.

use super::*;
use crate::engine::Edge;
use crate::link::Pacing;

const GNATSD: &str = r#""via":true,"#;

fn burst(subject: &str) -> String {
    format!("LMSG {subject} 20000\r\n{}\r\n", "x".repeat(20_000)).repeat(100)
}

impl Server {
    /// Returns a server, its hub with `fields`, and a leaf with a full socket for which the hub has
    /// sent 100 messages. Ten of them fill `max_pending`.
    fn relaying(fields: &str) -> (Self, Conn, Conn) {
        let mut config = config();
        config.limits.pending_bytes_max = 200_000;
        config.limits.ping_interval = millis(5000);
        let mut server = Server::with(config, [remote()]);
        let hub = server.hub(fields, "LS+ b\r\n");
        let leaf = server.leaf("a", "", "LS+ a\r\n");
        server.send(leaf, "PONG\r\n");
        server.0.received(leaf);
        server.0.set_room(leaf, 0);
        server.send(hub, &burst("a"));
        (server, hub, leaf)
    }

    fn read_from(&mut self, sender: Conn) -> u64 {
        self.shard().connection(sender.1).traffic.in_msgs
    }

    fn pass_seconds(&mut self, seconds: usize, leaf: Conn, receipt: &str) {
        for _ in 0..seconds {
            self.send(leaf, receipt);
            self.pass_second();
        }
    }
}

#[test]
fn only_another_gnatsd_gets_receipts() {
    for (fields, receipts) in [(GNATSD, 2), ("", 0)] {
        let mut server = Server::with(config(), [remote()]);
        let hub = server.hub(fields, "");
        for length in [2000, 2000, 0] {
            server.pass_second();
            server.send(
                hub,
                &format!("LMSG a {length}\r\n{}\r\n", "x".repeat(length)),
            );
        }
        assert_eq!(server.0.received(hub).matches("+OK").count(), receipts);
    }
}

#[test]
fn shared_consumer_waits_only_for_a_leaf_that_reads() {
    for (pacing, receipt, waits) in [
        (Pacing::WhileRead, "+OK\r\n", true),
        (Pacing::WhileRead, "", false),
        (Pacing::Always, "", true),
    ] {
        let mut config = config();
        config.limits.pending_bytes_max = 100_000;
        config.limits.write_deadline = millis(60_000);
        let mut server = Server::with(config, []);
        let leaf = server.leaf("a", "", "LS+ a\r\n");
        server.0.set_room(leaf, 0);
        let shard = server.0.test_shard(0);
        let link = (0, shard.sockets.open());
        assert!(
            shard
                .engine
                .open_link(link.1, "$G", Pacing::Always, shard.now)
        );
        shard.engine.pace_link(link.1, pacing);
        shard.sockets.arm_read(link.1);
        for _ in 0..20 {
            server.send(link, &format!("PUB a 10000\r\n{}\r\n", "x".repeat(10_000)));
        }
        server.send(link, "PING\r\n");
        for _ in 0..4 {
            server.send(leaf, receipt);
            server.pass_second();
        }
        assert_eq!(
            server.0.received(link).is_empty(),
            waits,
            "{pacing:?} {receipt}"
        );
    }
}

#[test]
fn sender_is_read_at_the_pace_of_its_receiver_until_that_is_stuck() {
    let (mut server, hub, leaf) = Server::relaying(GNATSD);
    for read in 10..14 {
        server.pass_seconds(25, leaf, "+OK\r\n");
        assert_eq!(server.read_from(hub), read);
        assert!(server.0.received(hub).matches("+OK").count() >= 45);
        server.shard().accept_bytes(leaf.1, 20_000);
    }
    server.pass_seconds(3, leaf, "");
    assert_eq!(server.read_from(hub), 100);
    assert_eq!(server.shard().ended(hub.1), None);
}

#[test]
fn sender_waits_for_the_hold_of_a_stream() {
    let mut server = Server::with(config(), [remote()]);
    let hub = server.hub(GNATSD, "");
    let shard = server.0.test_shard(0);
    let link = shard.sockets.open();
    assert!(
        shard
            .engine
            .open_link(link, "$G", crate::link::Pacing::Never, shard.now)
    );
    crate::engine::Edge::arm_read(&mut shard.sockets, link);
    server.send((0, link), "SUB a 1\r\n");
    for (is_held, read) in [(true, 4..20), (false, 200..201)] {
        let hold = crate::link::Hold {
            account: "$G".into(),
            subject: "a".into(),
            id: 1,
            is_held,
        };
        let shard = server.0.test_shard(0);
        shard.engine.hold_publishers(link, &hold, shard.now);
        for _ in 0..10 {
            server.send(hub, &burst("a")[..burst("a").len() / 10]);
        }
        server.pass_second();
        let count = server.read_from(hub);
        assert!(read.contains(&count), "{count}");
    }
}

#[test]
fn wait_of_a_sender_has_a_limit() {
    for (fields, seconds, receipt) in [(GNATSD, 60, "+OK"), ("", 2, "PONG")] {
        let (mut server, hub, leaf) = Server::relaying(fields);
        server.pass_seconds(seconds - 1, leaf, "+OK\r\n");
        assert_eq!(server.read_from(hub), 10);
        assert!(server.0.received(hub).contains(receipt));
        server.pass_seconds(1, leaf, "+OK\r\n");
        assert_eq!(server.read_from(hub), 37);
    }
}

#[test]
fn sender_that_holds_this_server_is_read_before_it_counts_as_stuck() {
    let (mut server, hub, leaf) = Server::relaying(GNATSD);
    server.0.set_room(hub, 0);
    server.send(leaf, &burst("b"));
    assert_eq!([hub, leaf].map(|it| server.read_from(it)), [10; 2]);
    server.shard().advance(millis(1500));
    assert_eq!([hub, leaf].map(|it| server.read_from(it)), [100; 2]);
}

#[test]
fn pongs_for_the_backlog_show_that_a_nats_server_reads() {
    let (mut server, hub, leaf) = Server::relaying(GNATSD);
    let rtt = server.shard().connection(leaf.1).ping.rtt();
    server.pass_seconds(7, leaf, "PONG\r\n");
    assert_eq!(server.read_from(hub), 10);
    assert_eq!(server.shard().connection(leaf.1).ping.rtt(), rtt);
    server.shard().accept_bytes(leaf.1, 190_000);
    assert_eq!(
        server.0.received(leaf).matches("x\r\nPING\r\nLMSG").count(),
        6
    );
}

#[test]
fn acknowledged_packets_show_that_a_line_moves() {
    let (mut server, hub, leaf) = Server::relaying(GNATSD);
    for left in (1..6).rev() {
        server.shard().socket(leaf.1).unacknowledged_bytes = left * 1000;
        server.pass_second();
    }
    assert_eq!(server.read_from(hub), 10);
}

#[test]
fn only_a_nats_server_gets_pings_between_small_writes() {
    for (fields, pings) in [(GNATSD, 0), ("", 3)] {
        let mut server = Server::with(config(), [remote()]);
        let hub = server.hub(fields, "LS+ a\r\n");
        let client = server.client(0, "");
        server.0.received(hub);
        for _ in 0..7 {
            server.send(client, &format!("PUB a 5000\r\n{}\r\n", "x".repeat(5000)));
        }
        assert_eq!(server.0.received(hub).matches("PING").count(), pings);
    }
}

/// Returns a member with a small `max_pending`, and its route to another gnatsd that has sent
/// `text`.
fn member(text: &str) -> (Server, Conn) {
    let mut config = clusters::in_cluster(config());
    config.limits.pending_bytes_max = 200_000;
    let mut server = Server::with(config, []);
    let route = clusters::route(&mut server, r#""via":true,"imports":true"#, text);
    (server, route)
}

#[test]
fn route_learns_the_subject_of_a_slow_leaf_until_that_has_room_or_is_stuck() {
    for (subscription, is_stuck) in [("LS+ a.*\r\n", false), ("LS+ a.* q 1\r\n", true)] {
        let (mut server, route) = member("");
        let leaf = server.leaf("a", "", subscription);
        server.0.set_room(leaf, 0);
        server.send(route, &burst("$G a.1 | q").replace("LMSG", "RMSG"));
        for _ in 0..3 {
            assert!(
                server
                    .0
                    .received(route)
                    .contains(&format!("+OK $G a.* {} 1\r\n", leaf.1.0))
            );
            server.pass_seconds(1, leaf, "+OK\r\n");
        }
        if is_stuck {
            server.pass_seconds(3, leaf, "");
        } else {
            server.0.set_room(leaf, usize::MAX);
            server.pass_seconds(1, leaf, "+OK\r\n");
        }
        assert!(
            server
                .0
                .received(route)
                .contains(&format!("+OK $G a.* {} 0\r\n", leaf.1.0))
        );
    }
}

#[test]
fn slow_subject_holds_only_its_publishers_until_it_ends() {
    let notice = "+OK $G a.* 7 1\r\n+OK $G a.* 8 0\r\n";
    for (end, seconds) in [("+OK $G a.* 7 0\r\n", 0), ("", 3), ("malformed\r\n", 0)] {
        let (mut server, route) = member(&format!("RS+ $G >\r\n{notice}"));
        let [held, other] = ["a.1", "b"].map(|subject| {
            let client = server.client(0, "");
            for _ in 0..8 {
                server.send(
                    client,
                    &format!("PUB {subject} 20000\r\n{}\r\n", "x".repeat(20_000)),
                );
            }
            server.send(client, "PING\r\n");
            client
        });
        let leaf = server.leaf("a", "", "");
        server.send(leaf, &burst("a.2"));
        assert!(server.read_from(leaf) < 10);
        server.pass_seconds(4, route, notice);
        assert_eq!(
            [held, other].map(|it| server.0.received(it).contains("PONG")),
            [false, true]
        );
        server.send(route, end);
        (0..seconds).for_each(|_| server.pass_second());
        assert!(server.0.received(held).contains("PONG"), "{end}");
    }
}
