//! Requests of system users and of ordinary users to one server.

use gnatsd_support::{Server, TIMEOUT, both_drivers, on_shards};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{ACCOUNTS, User, assert_has, column, with_accounts};

#[test]
fn pages_are_answered_without_a_monitoring_port() {
    on_shards(&[1, 4], |driver, cores| {
        let more = "server_name: s1, server_tags: [Ssd]";
        let server = with_accounts(driver, more).cores(cores).start();
        let mut admin = User::log_in(&server, "sys");
        let id = admin.server_id();
        for target in ["PING", &id] {
            for page in [
                "VARZ", "CONNZ", "ROUTEZ", "SUBSZ", "ACCOUNTZ", "GATEWAYZ", "LEAFZ", "JSZ",
            ] {
                let answer = admin.ask(&format!("SERVER.{target}.{page}"), "");
                assert_has(
                    &answer,
                    &json!({"server": {"id": id}, "data": {"server_id": id}}),
                );
            }
            let health = admin.ask(&format!("SERVER.{target}.HEALTHZ"), "");
            assert_eq!(health["data"], json!({"status": "ok", "status_code": 200}));
            let names = admin.ask(&format!("SERVER.{target}.IDZ"), "{broken");
            assert_eq!(names, json!({"name": "s1", "host": "127.0.0.1", "id": id}));
        }
        let (first, second) = (
            admin.ask("SERVER.PING", ""),
            admin.ask("SERVER.PING.STATSZ", "{}"),
        );
        assert_has(
            &first,
            &json!({
                "server": {"name": "s1", "tags": ["ssd"], "jetstream": false},
                "statsz": {"connections": 1, "total_connections": 1, "active_servers": 1},
            }),
        );
        assert!(second["server"]["seq"].as_u64() > first["server"]["seq"].as_u64());
        for name in ["SERVER.OTHER.VARZ", "SERVER.PING.NOPE", "SERVER.PING.KICK"] {
            assert!(admin.has_no_responder(name), "{name}");
        }
    });
}

#[test]
fn requests_about_the_internals_of_nats_server_are_answered() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").start();
        let mut admin = User::log_in(&server, "sys");
        for target in ["PING", &admin.server_id()] {
            let mut ask = |name| admin.ask(&format!("SERVER.{target}.{name}"), r#"{"name":"cpu"}"#);
            for name in ["RAFTZ", "IPQUEUESZ"] {
                assert_eq!(ask(name)["data"], json!({}), "{name}");
            }
            let (profile, variables) = (ask("PROFILEZ"), ask("EXPVARZ"));
            for error in [
                &profile["data"]["error"],
                &variables["error"]["description"],
            ] {
                assert!(
                    error.as_str().unwrap().starts_with("not supported"),
                    "{error}"
                );
            }
        }
        assert_eq!(
            admin.try_ask("SERVER.PING.RAFTZ", r#"{"server_name":"other"}"#),
            None
        );
    });
}

#[test]
fn ordinary_user_sees_only_its_own_account() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "").cores(cores).start();
        let (mut a, other) = (User::log_in(&server, "a"), User::log_in(&server, "b"));
        drop(User::log_in(&server, "b"));
        assert_has(
            &a.ask("USER.INFO", "")["data"],
            &json!({
                "user": "a", "account": "A", "permissions": {"publish": {"deny": ["secret"]}},
            }),
        );
        for name in ["ACCOUNT.PING.CONNZ", "SERVER.PING.CONNZ"] {
            let page = a.ask(name, r#"{"acc":"B","state":2}"#)["data"].take();
            assert_eq!(column(&page["connections"], "cid"), json!([a.client.cid()]));
            let page = a.ask(name, &json!({"cid": other.client.cid()}).to_string())["data"].take();
            assert_has(&page, &json!({"total": 0, "connections": []}));
        }
        let page = a.ask(
            "ACCOUNT.PING.STATZ",
            r#"{"accounts":["B"],"include_unused":true}"#,
        );
        assert_eq!(column(&page["data"]["account_statz"], "acc"), json!(["A"]));
        let kick = format!("SERVER.{}.KICK", a.server_id());
        for name in [
            "SERVER.PING",
            "SERVER.PING.VARZ",
            "ACCOUNT.B.CONNZ",
            "USER.B.INFO",
            &kick,
        ] {
            assert!(a.has_no_responder(name), "{name}");
        }
        let forged = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"SYS\",\"user\":\"sys\"}\r\n\r\n";
        let size = forged.len();
        a.client.send(format!(
            "SUB f f\r\nHPUB $SYS.REQ.USER.INFO f {size} {size}\r\n{forged}\r\n"
        ));
        assert_has(&a.event("f")["data"], &json!({"user": "a", "account": "A"}));
    });
}

#[test]
fn kick_and_ldm_reach_one_client_on_any_shard() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "").cores(cores).start();
        let (mut admin, mut other) = (User::log_in(&server, "sys"), User::log_in(&server, "a"));
        let mut target = server.bare_client();
        target.send(
            "CONNECT {\"user\":\"a\",\"pass\":\"pw\",\"protocol\":1,\"verbose\":false}\r\nPING\r\n",
        );
        target.expect("PONG\r\n");
        assert!(!target.line().contains("ldm"));
        let mut ask = |name: &str, cid: u64| {
            let name = format!("SERVER.{}.{name}", admin.server_id());
            admin.ask(&name, &json!({"cid": cid}).to_string())["error"]["code"].take()
        };
        assert_eq!(ask("LDM", target.cid()), Value::Null);
        assert!(target.line().contains("\"ldm\":true"));
        assert_eq!(ask("LDM", other.client.cid()), 500, "it accepts no INFO");
        assert_eq!(ask("KICK", target.cid()), Value::Null);
        target.expect_closed();
        // The last id is that of the internal client.
        for cid in [target.cid(), 0, u64::MAX] {
            assert_eq!(ask("KICK", cid), 500);
        }
        other.client.ping();
        let closed = admin.ask("SERVER.PING.CONNZ", r#"{"state":1}"#);
        assert_eq!(
            column(&closed["data"]["connections"], "reason"),
            json!(["Kicked"])
        );
    });
}

#[test]
fn filters_select_servers_and_mistakes_get_errors() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "server_name: s1").start();
        let mut admin = User::log_in(&server, "sys");
        for (payload, is_answered) in [
            (r#"{"server_name":"s"}"#, true),
            (r#"{"server_name":"s","exact_match":true}"#, false),
            (r#"{"tags":["x"]}"#, false),
        ] {
            let answer = admin.try_ask("SERVER.PING.VARZ", payload);
            assert_eq!(answer.is_some(), is_answered, "{payload}");
        }
        for (name, payload) in [
            ("SERVER.PING.JSZ", r#"{"leader_only":true}"#),
            ("ACCOUNT.Z.STATZ", ""),
            ("ACCOUNT.Z.CONNS", ""),
        ] {
            assert_eq!(admin.try_ask(name, payload), None, "{name}");
        }
        let large = " ".repeat(100_000);
        for (name, payload, code, text) in [
            (
                "SERVER.PING.CONNZ",
                r#"{"limit":"many"}"#,
                400,
                "limit must be an integer",
            ),
            (
                "SERVER.PING.CONNZ",
                &large,
                400,
                "the payload exceeds 65536 bytes",
            ),
            (
                "SERVER.PING.CONNZ",
                r#"{"sort":"nope"}"#,
                500,
                "invalid sorting option: nope",
            ),
            ("ACCOUNT.Z.INFO", "", 500, "Account Z does not exist"),
            ("ACCOUNT.A.JSZ", "", 500, "jetstream not enabled"),
        ] {
            let error = admin.ask(name, payload)["error"].take();
            assert_eq!(error, json!({"code": code, "description": text}));
        }
    });
}

#[test]
fn server_without_accounts_answers_its_clients() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = User::log_in(&server, "anybody");
        assert_eq!(client.ask("USER.INFO", "")["data"]["account"], "$G");
        assert_eq!(client.ask("SERVER.PING.CONNZ", "")["data"]["total"], 1);
        assert!(client.has_no_responder("SERVER.PING"));
        let server = Server::with(driver)
            .monitor()
            .conf("no_sys_acc: true")
            .start();
        assert!(User::log_in(&server, "anybody").has_no_responder("USER.INFO"));
        assert_eq!(server.http("/accountz").json()["accounts"], json!(["$G"]));
    });
}

#[test]
fn reload_by_request_reports_its_result() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").start();
        let mut admin = User::log_in(&server, "sys");
        let name = format!("SERVER.{}.RELOAD", admin.server_id());
        server.rewrite_conf(&format!("{ACCOUNTS}\nmax_payload: many"));
        let error = admin.ask(&name, "")["error"].take();
        assert_eq!(error["code"], 500);
        assert!(
            error["description"].to_string().contains("max_payload"),
            "{error}"
        );
        server.rewrite_conf(&ACCOUNTS.replace("user: b,", "user: c,"));
        let sids = [
            admin.post(&name, ""),
            admin.post(&name, ""),
            admin.post(&name, ""),
        ];
        for sid in sids {
            let answer = super::json_of(&admin.find(|message| message.sid == sid));
            assert_eq!(
                answer.as_object().unwrap().keys().collect::<Vec<_>>(),
                ["server"]
            );
        }
        assert_eq!(
            User::log_in(&server, "c").ask("USER.INFO", "")["data"]["account"],
            "B"
        );
        server.signal(Signal::USR2);
        server.wait_log("Entering lame duck mode", TIMEOUT);
        assert_eq!(
            admin.ask(&name, "")["error"]["description"],
            "the server is about to end"
        );
        assert_eq!(
            admin.ask("SERVER.PING.HEALTHZ", "")["data"]["status_code"],
            503
        );
    });
}
