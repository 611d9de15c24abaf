//! A hub and the leaves that it accepts.

use super::*;
use crate::permissions::AccessLists;
use crate::permissions::tests::list;

#[test]
fn nothing_crosses_without_an_acceptable_connect() {
    let mut server = Server::new();
    let client = server.client(0, "SUB > 1\r\n");
    let fields = [
        r#""lang":"go""#,
        r#""is_hub":true"#,
        r#""cluster":"_""#,
        r#""cluster":"$IMPORT""#,
        r#""cluster":"a\r\nRS+""#,
    ];
    let connects = fields.map(|it| format!("CONNECT {{{it}}}"));
    for first in connects
        .iter()
        .map(|it| &**it)
        .chain(["LS+ x", "PING", "INFO {}"])
    {
        let leaf = server.open();
        server.send(leaf, &format!("{first}\r\nLMSG x 0\r\n\r\n"));
        let lines = server.lines(leaf);
        assert!(
            lines.len() == 1 && lines[0].starts_with("-ERR"),
            "{first}: {lines:?}"
        );
        assert!(server.ended(leaf).is_some(), "{first}");
    }
    assert_eq!(server.lines(client), NOTHING);
}

#[test]
fn subscription_for_the_reply_precedes_a_request_between_leaves() {
    let mut server = Server::new();
    let east = server.leaf("E", "", "LS+ ask\r\n");
    let west = server.leaf(
        "W",
        "",
        "LS+ inbox\r\nLMSG ask inbox 0\r\n\r\nLS- inbox\r\n",
    );
    assert_eq!(
        server.lines(east),
        ["LS+ inbox", "LMSG ask inbox 0", "LS- inbox"]
    );
    assert_eq!(server.lines(west), ["LS+ ask"]);
}

#[test]
fn cluster_gets_neither_its_interest_nor_its_messages_back() {
    let mut server = Server::new();
    let other = server.leaf("O", "", "");
    let first = server.leaf("1", "C", "LS+ a\r\nLS+ a q 2\r\n");
    let second = server.leaf("2", "C", "LS+ a q 3\r\nLMSG a | q 0\r\n\r\n");
    assert_eq!(server.lines(first), NOTHING);
    assert_eq!(server.lines(second), NOTHING);
    assert_eq!(server.lines(other), ["LS+ a", "LS+ a q 2", "LS+ a q 5"]);
}

#[test]
fn new_pattern_is_announced_before_the_end_of_the_old_one() {
    let mut server = Server::new();
    let client = server.client(0, "SUB a.* 1\r\n");
    let leaf = server.leaf("L", "", "");
    server.send(client, "SUB a.b 2\r\nUNSUB 1\r\n");
    assert_eq!(server.lines(leaf), ["LS+ a.*", "LS+ a.b", "LS- a.*"]);
}

#[test]
fn leaf_serves_a_queue_group_only_without_a_local_member() {
    let mut server = Server::new();
    let leaf = server.leaf("L", "", "LS+ a q 50\r\nLS+ *\r\nLS+ a\r\n");
    let member = server.client(0, "SUB a q 1\r\n");
    let publisher = server.client(1, &"PUB a 0\r\n\r\n".repeat(20));
    assert_eq!(server.messages(member).len(), 20);
    assert_eq!(server.messages(leaf), ["LMSG a 0"; 20]);
    server.send(leaf, "LMSG a 0\r\n\r\nLMSG a | q q 0\r\n\r\n");
    assert_eq!(server.messages(member).len(), 1);
    server.send(member, "UNSUB 1\r\n");
    server.send(publisher, "PUB a r 0\r\n\r\n");
    assert_eq!(server.messages(leaf), ["LMSG a + r q 0"]);
}

#[test]
fn message_for_many_leaves_takes_several_turns_and_keeps_its_order() {
    let mut config = config();
    config.limits.turn_work = 64 * 1024;
    let mut server = Server::with(config, []);
    let leaves: Vec<_> = (0..200)
        .map(|it| server.leaf(&it.to_string(), "", "LS+ a\r\n"))
        .collect();
    let sender = server.leaf("S", "", "");
    let shard = server.shard();
    shard.add_input(
        sender.1,
        format!("LMSG a 3000\r\n{}\r\nLMSG a 0\r\n\r\n", "x".repeat(3000)),
    );
    shard.turn();
    assert!(shard.engine.deliveries.has_held());
    server.0.break_connection(leaves[199]);
    for &leaf in &leaves[..199] {
        assert_eq!(server.messages(leaf), ["LMSG a 3000", "LMSG a 0"]);
    }
}

#[test]
fn older_interest_waits_in_the_table_while_a_leaf_does_not_read() {
    let mut config = config();
    config.limits.pending_bytes_max = 200_000;
    let mut server = Server::with(config, []);
    let subs: String = (0..10_000)
        .map(|it| format!("SUB some.subject.{it} {it}\r\n"))
        .collect();
    server.client(0, &subs);
    let leaf = server.open();
    server.0.set_room(leaf, 0);
    server.send(leaf, "CONNECT {}\r\n");
    assert!(server.shard().pending(leaf.1) < 100_000);
    server.shard().accept_bytes(leaf.1, usize::MAX);
    assert_eq!(server.lines(leaf).len(), 10_000);
}

#[test]
fn newer_connection_replaces_the_older_and_gets_none_of_its_interest() {
    let mut server = Server::new();
    let older = server.leaf("L", "", "LS+ $LDS.own\r\nLS+ a\r\n");
    let newer = server.leaf("L", "", "");
    assert_eq!(
        server.lines(older),
        ["-ERR 'Duplicate Remote LeafNode Connection'"]
    );
    let received = server.0.received(newer);
    assert!(
        !received.contains("$LDS.own") && !received.contains("LS+ a"),
        "{received}"
    );
    assert_eq!(server.shard().engine.stats().leaves, 1);
}

#[test]
fn own_loop_subject_closes_the_connection_but_no_client_can_send_it() {
    let mut server = Server::new();
    let leaf = server.leaf("L", "", "LS+ $LDS.leaf\r\n");
    let received = server.0.received(leaf);
    server.client(0, "SUB $LDS.leaf 1\r\nPUB $LDS.leaf 0\r\n\r\n");
    assert_eq!(server.0.received(leaf), "");
    let own = received
        .lines()
        .find(|it| it.starts_with("LS+ $LDS."))
        .unwrap();
    server.send(leaf, &format!("{own}\r\n"));
    assert!(server.lines(leaf)[0].starts_with("-ERR 'Loop detected"));
}

#[test]
fn permissions_narrow_wide_interest_and_close_a_leaf_that_ignores_them() {
    let mut server = Server::new();
    let client = server.client(0, "SUB *.* 1\r\nSUB b 2\r\n");
    let lists = AccessLists {
        allow: Some(list(&["a.*"])),
        deny: list(&["a.secret"]),
    };
    server.grant(
        "$G",
        Some(Rules {
            publish: lists.clone(),
            subscribe: lists,
            responses: None,
        }),
    );
    for violation in ["LMSG a.secret 0\r\n\r\n", "LS+ b\r\n"] {
        let leaf = server.leaf("L", "", "LS+ >\r\n");
        server.send(
            client,
            "PUB b.1 0\r\n\r\nPUB a.secret 0\r\n\r\nPUB a.1 0\r\n\r\n",
        );
        assert_eq!(server.lines(leaf), ["LS+ *.*", "LMSG a.1 0"]);
        server.send(leaf, violation);
        assert!(server.lines(leaf)[0].starts_with("-ERR 'Permissions Violation"));
        assert_eq!(server.ended(leaf), Some(CloseReason::ProtocolViolation));
        assert_eq!(server.messages(client).len(), 3);
    }
}

#[test]
fn reload_keeps_a_leaf_unless_its_permissions_change() {
    let mut server = Server::new();
    let leaf = server.leaf("L", "", "");
    server.shard().reconfigure(|_| {});
    server.0.run_until_idle();
    assert_eq!(server.ended(leaf), None);
    server.grant("$G", Some(Rules::default()));
    server.shard().reconfigure(|_| {});
    server.0.run_until_idle();
    assert!(server.ended(leaf).is_some());
}

#[test]
fn oversized_message_and_the_api_of_streams_are_dropped() {
    let mut config = config();
    config.limits.payload_bytes_max = 4;
    let mut server = Server::with(config, []);
    let client = server.client(0, "SUB > 1\r\nSUB $KV.a.> 2\r\n");
    let leaf = server.leaf(
        "L",
        "",
        "LS+ >\r\nLMSG a 5\r\n12345\r\nLMSG $KV.a.b 0\r\n\r\nLMSG a 0\r\n\r\n",
    );
    assert_eq!(server.messages(client), ["MSG a 1 0"]);
    server.send(
        client,
        "PUB $JS.API.INFO 0\r\n\r\nPUB $JS.edge.API.INFO 0\r\n\r\n",
    );
    assert_eq!(server.lines(leaf), ["LS+ >", "LMSG $JS.edge.API.INFO 0"]);
}

#[test]
fn passed_on_message_is_only_for_its_queue_group() {
    let mut server = Server::new();
    let plain = server.client(0, "SUB a 1\r\n");
    let worker = server.open();
    server.send(worker, "CONNECT {\"via\":true}\r\nLS+ a\r\nLS+ a q 1\r\n");
    server.lines(worker);
    server.leaf("L", "", "VIA 77 1 LMSG a | q 0\r\n\r\n");
    let line = server.lines(worker).remove(0);
    assert!(
        line.starts_with("VIA 0 ") && line.ends_with(" LMSG a | q 0"),
        "{line}"
    );
    assert!(server.messages(plain).is_empty());
}

#[test]
fn older_interest_precedes_the_first_message() {
    let mut server = Server::new();
    let subs = (0..10_000).map(|it| format!("SUB some.subject.{it} {it}\r\n"));
    server.client(0, &subs.collect::<String>());
    let sender = server.leaf("S", "", "");
    let leaf = server.open();
    server.0.set_room(leaf, 0);
    server.send(leaf, "CONNECT {}\r\nLS+ a\r\n");
    server.send(sender, "LMSG a 0\r\n\r\n");
    server.shard().accept_bytes(leaf.1, usize::MAX);
    assert_eq!(server.lines(leaf)[10_000..], ["LMSG a 0"]);
}

#[test]
fn full_leaf_loses_counted_messages_and_stays() {
    let mut config = config();
    config.limits.pending_bytes_max = 6_000;
    // A quarter of this is the room of a line that is not stuck yet.
    config.limits.link_bytes_max = 16_000;
    let mut server = Server::with(config, []);
    let leaf = server.leaf("L", "", "LS+ a\r\n");
    server.0.set_room(leaf, 0);
    server.leaf("S", "", &("LMSG a 0\r\n\r\n".repeat(2000) + "LS+ b\r\n"));
    assert!(server.shard().pending(leaf.1) < 10_100);
    server.shard().accept_bytes(leaf.1, usize::MAX);
    let mut lines = server.lines(leaf);
    assert_eq!(lines.pop().unwrap(), "LS+ b");
    let dropped = server.shard().engine.stats().dropped_at_leafnodes;
    assert_eq!(lines.len() as u64 + dropped, 2000);
    assert_eq!(server.ended(leaf), None);
}

#[test]
fn weights_of_a_leaf_have_a_common_limit() {
    let mut server = Server::new();
    server.leaf(
        "L",
        "",
        "LS+ a q 4000\r\nLS+ b q 4000\r\nLS+ c q 4000\r\nLS+ d q 4000\r\n",
    );
    let other = server.leaf("M", "", "");
    assert_eq!(server.lines(other)[2..], ["LS+ c q 4000", "LS+ d q 1"]);
}

#[test]
fn long_names_of_groups_do_not_cost_the_whole_message() {
    let mut server = Server::new();
    let groups = (0..20).map(|it| format!("LS+ a {it:04000} 1\r\n"));
    let leaf = server.leaf("L", "", &groups.collect::<String>());
    server.client(0, "PUB a 0\r\n\r\n");
    assert_eq!(server.messages(leaf).len(), 1);
    assert_eq!(server.shard().engine.stats().dropped_at_leafnodes, 4);
}
