//! Events and requests about leaf connections, and the limit of an account for them.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, reserve_port, wait_until};
use serde_json::json;
use tempfile::TempDir;

use super::cluster::{answering, wait_active};
use super::{ACCOUNTS, User, assert_has, column, with_accounts};
use crate::jetstream::{fill, login, request};
use crate::monitoring::leaves::{hub_conf, leaf_conf, wait_leaves};
use crate::reload::reload;

const REFUSAL: &str = "maximum account active connections exceeded";

fn start(driver: Driver, name: &str, conf: &str) -> Server {
    with_accounts(driver, &format!("server_name: {name}\n{conf}"))
        .monitor()
        .start()
}

#[test]
fn both_ends_publish_events_and_a_leaf_can_be_kicked() {
    both_drivers(|driver| {
        let port = reserve_port();
        let hub = start(driver, "hub", &hub_conf(port));
        let mut at_hub = User::listen(&hub, "sys", "$SYS.ACCOUNT.A.>");
        let edge = start(driver, "edge", &leaf_conf("a:pw@", port, "B"));
        assert_has(
            &at_hub.event(".SERVER.CONNS"),
            &json!({"conns": 0, "leafnodes": 1, "total_conns": 1}),
        );
        let leaf = at_hub.event(".CONNECT")["client"].take();
        assert_has(
            &leaf,
            &json!({"kind": "Leafnode", "name": "edge", "acc": "A"}),
        );
        wait_leaves(&edge, 1);
        for (account, ids) in [("A", json!([leaf["id"]])), ("B", json!([]))] {
            let answer = at_hub.ask(&format!("ACCOUNT.{account}.LEAFZ"), "");
            assert_eq!(column(&answer["data"]["leafs"], "id"), ids);
        }

        let mut at_edge = User::listen(&edge, "sys", "$SYS.ACCOUNT.B.*");
        let kick = format!("SERVER.{}.KICK", at_hub.server_id());
        at_hub.post(&kick, &json!({"cid": leaf["id"]}).to_string());
        assert_has(
            &at_hub.event(".DISCONNECT"),
            &json!({"reason": "Kicked", "client": {"kind": "Leafnode"}}),
        );
        for event in [".DISCONNECT", ".CONNECT"] {
            assert_has(
                &at_edge.event(event)["client"],
                &json!({"kind": "Leafnode", "name": "hub", "acc": "B"}),
            );
        }
    });
}

#[test]
fn server_behind_a_leaf_connection_answers_but_is_no_member() {
    both_drivers(|driver| {
        let port = reserve_port();
        let hub = start(
            driver,
            "hub",
            &(hub_conf(port) + &cluster_conf(&[], "name: c")),
        );
        let mut admin = User::listen(&hub, "sys", "$SYS.ACCOUNT.B.SERVER.CONNS");
        let edge = start(driver, "edge", &leaf_conf("sys:pw@", port, "SYS"));
        wait_active(&hub, 2);
        wait_active(&edge, 2);
        assert_eq!(answering(&mut admin, "SERVER.PING", 2), ["edge", "hub"]);
        let _at_edge = [(); 2].map(|()| User::log_in(&edge, "b"));
        while admin.event(".CONNS")["conns"] != 2 {}
        // The hub reads this request after the event.
        wait_active(&hub, 2);
        let _at_hub = [(); 2].map(|()| User::log_in(&hub, "b"));
        drop(edge);
        wait_leaves(&hub, 0);
        assert_has(
            &hub.http("/statez").json(),
            &json!({"state": "ok", "members": []}),
        );
    });
}

/// Returns the accounts, with this limit for the leaves of `B`.
fn limited(max: usize) -> String {
    ACCOUNTS.replace("limits {", &format!("limits {{ max_leafnodes: {max},"))
}

#[test]
fn limit_counts_the_accepted_leaves_of_the_whole_cluster() {
    both_drivers(|driver| {
        let start = |max, conf: &str| {
            Server::with(driver)
                .conf(&(limited(max) + conf))
                .monitor()
                .start()
        };
        let ports = [reserve_port(), reserve_port()];
        let first = start(1, &(hub_conf(ports[0]) + &cluster_conf(&[], "")));
        let url = format!("nats://{}", first.route_address());
        let second_conf = hub_conf(ports[1]) + &cluster_conf(&[url], "");
        let second = start(1, &second_conf);
        let mut admin = User::listen(&second, "sys", "$SYS.SERVER.ACCOUNT.B.CONNS");
        wait_active(&first, 2);
        wait_active(&second, 2);
        // The limit of the edge itself does not concern the connection that it opens.
        let early = start(0, &leaf_conf("b:pw@", ports[0], "B"));
        assert_eq!(admin.event(".CONNS")["leafnodes"], 1);
        wait_leaves(&early, 1);
        wait_active(&second, 2);
        let _clients = [(); 2].map(|()| User::log_in(&first, "b"));

        let _late = start(0, &leaf_conf("b:pw@", ports[1], "B"));
        second.wait_log(REFUSAL, TIMEOUT);
        drop(early);
        wait_leaves(&second, 1);
        reload(&second, &(limited(0) + &second_conf));
        wait_leaves(&second, 0);
    });
}

#[test]
fn mirror_finds_its_origin_when_a_leaf_joins_also_without_a_system_account() {
    for more in ["", "no_sys_acc: true"] {
        let store = TempDir::new().unwrap();
        let start = |domain: &str, block: String| {
            let folder = store.path().join(domain);
            let conf =
                format!("{block}jetstream {{ domain: {domain}, store_dir: {folder:?} }}\n{more}");
            Server::with(Driver::Epoll).conf(&conf).start()
        };
        let port = reserve_port();
        let edge = start("edge", "leafnodes { remotes: [] }\n".into());
        fill(&mut login(&edge, ""), &["one"]);
        drop(edge);
        let hub = start("hub", hub_conf(port));
        // It takes the first request, so the mirror would wait 30 s for an answer.
        let mut silent = hub.raw_client();
        silent.subscribe("$JS.edge.API.>", 1);
        let mut client = login(&hub, "");
        let mirror = r#"{"name":"M","mirror":{"name":"S","external":{"api":"$JS.edge.API"}}}"#;
        request(&mut client, "$JS.API.STREAM.CREATE.M", mirror);
        silent.message();
        let _edge = start("edge", leaf_conf("", port, "$G"));
        wait_until(TIMEOUT / 2, "the copy", || {
            request(&mut client, "$JS.API.STREAM.INFO.M", "")["state"]["messages"] == 1
        });
    }
}
