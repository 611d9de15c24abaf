//! The internal client is not counted, and the limits for clients do not apply to it.

use gnatsd_support::{Server, both_drivers, on_shards};
use serde_json::json;

use super::{User, assert_has, column, with_accounts};

#[test]
fn monitoring_counts_only_what_clients_do() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "sample_subjects: true")
            .cores(cores)
            .monitor()
            .start();
        let unused = json!({
            "connections": 0, "total_connections": 0, "subscriptions": 0, "client_memory": 0,
            "in_msgs": 0, "out_msgs": 0, "msgs_without_subscribers": 0,
        });
        assert_has(&server.varz(), &unused);
        assert_has(
            &server.subsz("subs=1"),
            &json!({
                "num_subscriptions": 0, "num_inserts": 0, "num_matches": 0, "subscriptions_list": null,
            }),
        );
        let mut admin = User::log_in(&server, "sys");
        assert_eq!(admin.client.cid(), 1);
        admin.ask("SERVER.PING", "");
        // Nobody receives this answer.
        admin
            .client
            .send("PUB $SYS.REQ.SERVER.PING nowhere 0\r\n\r\n");
        admin.ask("SERVER.PING.VARZ", "");
        assert_has(
            &server.varz(),
            &json!({
                "connections": 1, "subscriptions": 2, "in_msgs": 3, "out_msgs": 2,
                "msgs_without_subscribers": 0, "http_req_stats": {"/varz": 2},
            }),
        );
        assert_eq!(
            column(&server.connz("state=all")["connections"], "cid"),
            json!([1])
        );
        assert_eq!(server.subsz("acc=SYS")["num_subscriptions"], 2);
        assert!(!server.http("/subjectz").text().contains("nowhere"));
    });
}

#[test]
fn limits_for_clients_do_not_apply() {
    both_drivers(|driver| {
        let limits = "max_connections: 1, max_subscriptions: 3, max_sub_tokens: 4, max_payload: 10
            max_control_line: 140, max_pending: 40000, ping_interval: 1, ping_max: 1";
        let server = with_accounts(driver, limits).args(&["-DV"]).start();
        let mut admin = User::log_in(&server, "sys");
        assert_eq!(admin.ask("SERVER.PING.VARZ", "")["data"]["max_payload"], 10);
        // The internal client is older, so it would be stale first.
        server.wait_log("Stale Client Connection", gnatsd_support::TIMEOUT);
        admin.client.read_to_end();
        let mut admin = User::log_in(&server, "sys");
        assert_eq!(
            admin.ask("SERVER.PING.VARZ", "")["data"]["stale_connections"],
            1
        );
        let log = server.log();
        assert!(
            !log.contains("SUB $SYS") && !log.contains("127.0.0.1:0"),
            "{log}"
        );
    });
}

#[test]
fn lone_server_sleeps_while_nobody_listens() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let switches = || -> Vec<String> {
            let tasks = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
            let states = tasks.map(|task| task.unwrap().path().join("status"));
            let states = states.filter_map(|path| std::fs::read_to_string(path).ok());
            let own = states.filter(|state| state.starts_with("Name:\tsystem\n"));
            let own = own.filter(|state| state.contains("State:\tS"));
            own.filter_map(|state| Some(state.split_once("\nvoluntary_ctxt")?.1.to_owned()))
                .collect()
        };
        gnatsd_support::wait_until(gnatsd_support::TIMEOUT, "a sleeping thread", || {
            switches().len() == 1
        });
        let before = switches();
        for _ in 0..20 {
            server.raw_client().ping();
        }
        assert_eq!(switches(), before);
    });
}
