//! Events of one server.

use gnatsd_support::{both_drivers, on_shards};
use rustix::process::Signal;
use serde_json::json;

use super::{ACCOUNTS, User, assert_has, json_of, messages_in, with_accounts};

#[test]
fn client_is_announced_from_its_login_to_its_end() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "server_name: s1")
            .cores(cores)
            .start();
        let mut admin = User::listen(&server, "sys", "$SYS.ACCOUNT.A.>");
        let mut a = User::listen(&server, "a", "x");
        let client = json!({"acc": "A", "user": "a", "name": "app-a", "id": a.client.cid()});
        assert_has(
            &admin.event(".SERVER.CONNS"),
            &json!({
                "type": "io.nats.server.advisory.v1.account_connections", "acc": "A", "conns": 1,
            }),
        );
        let connect = admin.event(".CONNECT");
        assert_has(
            &connect,
            &json!({
                "type": "io.nats.server.advisory.v1.client_connect",
                "server": {"name": "s1"},
                "client": client,
            }),
        );
        a.client.send("PUB x 3\r\nabc\r\nPUB y 1\r\nd\r\n");
        a.client.messages_until_pong();
        drop(a);
        assert_eq!(admin.event(".SERVER.CONNS")["conns"], 0);
        let disconnect = admin.event(".DISCONNECT");
        assert_has(
            &disconnect,
            &json!({
                "client": client,
                "sent": {"msgs": 2, "bytes": 4},
                "received": {"msgs": 1, "bytes": 3},
                "reason": "Client Closed",
            }),
        );
        assert!(connect["id"] != disconnect["id"] && connect["id"].as_str().unwrap().len() == 22);
    });
}

#[test]
fn client_that_ends_at_once_has_both_events_in_order() {
    on_shards(&[1, 2], |driver, cores| {
        let server = with_accounts(driver, "").cores(cores).start();
        let mut admin = User::listen(&server, "sys", "$SYS.ACCOUNT.A.*");
        for _ in 0..20 {
            let mut client = server.bare_client();
            client.send("CONNECT {\"user\":\"a\",\"pass\":\"pw\"}\r\nNONSENSE\r\n");
            for end in [".CONNECT", ".DISCONNECT"] {
                let event = admin.client.message();
                assert!(event.subject.ends_with(end), "{event:?}");
                assert_eq!(json_of(&event)["client"]["id"], client.cid());
            }
        }
    });
}

#[test]
fn refused_login_is_announced_without_its_password() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").start();
        let mut admin = User::listen(&server, "sys", "$SYS.>");
        let mut stranger = server.bare_client();
        stranger.send("CONNECT {\"user\":\"a\",\"pass\":\"guessed\"}\r\n");
        let subject = format!("$SYS.SERVER.{}.CLIENT.AUTH.ERR", admin.server_id());
        for event in [admin.event(&subject), admin.event("$G.DISCONNECT")] {
            let client = json!({"user": "a", "acc": "$G"});
            assert_has(
                &event,
                &json!({"client": client, "reason": "Authentication Failure"}),
            );
            assert!(!event.to_string().contains("guessed"));
        }
    });
}

#[test]
fn removed_account_keeps_its_name_in_the_last_events() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").start();
        let mut admin = User::listen(&server, "sys", "$SYS.ACCOUNT.*.DISCONNECT");
        let _b = User::log_in(&server, "b");
        server.rewrite_conf(&ACCOUNTS.replace("B { users: [{ user: b", "C { users: [{ user: c"));
        server.signal(Signal::HUP);
        assert_eq!(admin.event("B.DISCONNECT")["client"]["acc"], "B");
    });
}

#[test]
fn account_can_import_the_events_about_itself() {
    both_drivers(|driver| {
        let conf = ACCOUNTS
            .replace("SYS {", "SYS { exports: [{ stream: \"$SYS.ACCOUNT.A.CONNECT\" }],")
            .replace("A {", "A { imports: [{ stream: { account: SYS, subject: \"$SYS.ACCOUNT.A.CONNECT\" }, to: hello }],");
        let server = gnatsd_support::Server::with(driver).conf(&conf).start();
        let mut watcher = User::listen(&server, "a", "hello");
        let cid = User::log_in(&server, "a").client.cid();
        watcher.find(|event| json_of(event)["client"]["id"] == cid);
    });
}

#[test]
fn heartbeat_lame_duck_and_shutdown_are_announced() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").start();
        let mut admin = User::listen(&server, "sys", "$SYS.SERVER.*.*");
        let id = admin.server_id();
        let heartbeat = admin.event(&format!("{id}.STATSZ"));
        assert_has(
            &heartbeat,
            &json!({"server": {"id": id}, "statsz": {"connections": 1}}),
        );
        server.signal(Signal::USR2);
        assert_eq!(admin.event(&format!("{id}.LAMEDUCK"))["id"], id);
        server.signal(Signal::INT);
        let last = messages_in(&admin.client.read_to_end())
            .pop()
            .expect("an event");
        assert_eq!(last.subject, format!("$SYS.SERVER.{id}.SHUTDOWN"));
    });
}
