//! A leaf and its hub.

use super::*;

#[test]
fn wrong_port_gets_no_password() {
    let mut server = Server::with(config(), [remote()]);
    let hub = server.answer_dial(HubInfo {
        client_id: 1,
        ..HubInfo::default()
    });
    assert_eq!(server.0.received(hub), "");
    let shard = server.shard();
    let state = shard.engine.remotes(shard.now).remove(0);
    assert_eq!(
        state.last_error.as_deref(),
        Some("attempted to connect to wrong port")
    );
    assert!(state.down_for.is_some());
}

#[test]
fn hub_that_never_confirms_the_login_is_dialled_again() {
    let mut server = Server::with(config(), [remote()]);
    server.client(0, "SUB a 1\r\n");
    let hub = server.answer_dial(HubInfo {
        client_id: 1,
        info_on_connect: true,
        ..HubInfo::default()
    });
    server.shard().advance(millis(12_000));
    let received = server.0.received(hub);
    assert!(
        received.contains(r#""pass":"pw""#) && !received.contains("LS+"),
        "{received}"
    );
    assert_eq!(server.shard().sockets.hub_dials.len(), 1);
}

#[test]
fn loop_delays_the_next_attempt() {
    let mut server = Server::with(config(), [remote()]);
    server.hub("", "-ERR 'Loop detected for leafnode'\r\n");
    server.shard().advance(millis(29_000));
    assert_eq!(server.shard().sockets.hub_dials.len(), 0);
    server.shard().advance(millis(2000));
    assert_eq!(server.shard().sockets.hub_dials.len(), 1);
}

#[test]
fn message_above_the_limit_of_the_hub_stays_here_on_every_path() {
    let mut server = Server::with(config(), [remote()]);
    let hub = server.hub(r#""max_payload":4,"#, "LS+ a\r\n");
    let client = server.client(0, "PUB a 5\r\n12345\r\n");
    server.send(client, &"PUB a 5\r\n12345\r\n".repeat(20));
    server.send(
        client,
        &"PUB a 4\r\n1234\r\nPUB a 5\r\n12345\r\n".repeat(10),
    );
    assert_eq!(server.messages(hub), ["LMSG a 4"; 10]);
    assert_eq!(server.shard().engine.stats().dropped_at_leafnodes, 31);
}

#[test]
fn lists_of_the_hub_and_of_the_remote_filter_silently() {
    let remote = Remote {
        deny_imports: vec!["in.own".into()],
        deny_exports: vec!["out.own".into()],
        ..remote()
    };
    let mut server = Server::with(config(), [remote]);
    let hub = server.hub(
        r#""import":{"allow":["in.*"]},"export":{"allow":["out.*"]},"#,
        "LS+ >\r\n",
    );
    let client = server.client(0, "SUB x 1\r\nSUB in.> 2\r\nSUB in.own 3\r\n");
    server.send(
        client,
        "PUB y 0\r\n\r\nPUB out.own 0\r\n\r\nPUB out.1 0\r\n\r\n",
    );
    server.send(
        hub,
        "LMSG in.own 0\r\n\r\nLMSG in.1 _GR_.abcdef.ghijkl.inbox.1 0\r\n\r\n",
    );
    assert_eq!(server.lines(hub), ["LS+ in.>", "LMSG out.1 0"]);
    assert_eq!(server.lines(client), ["MSG in.1 2 inbox.1 0"]);
}

#[test]
fn go_hub_gets_nothing_that_it_takes_for_a_violation() {
    let mut server = Server::with(config(), [remote()]);
    let lists = r#""import":{"allow":["w q"]},"export":{"allow":["ok.*"]},"#;
    let hub = server.hub(lists, "LS+ ok.*\r\n");
    server.client(0, "SUB w q 1\r\nPUB ok. 0\r\n\r\nPUB ok.1 0\r\n\r\n");
    assert_eq!(server.lines(hub), ["LMSG ok.1 0"]);
}
