//! What monitoring says about members that crash, leave or stop answering.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::proxy::{Cut, Proxy};
use crate::monitoring::{metrics, wait_state};
use crate::reload::reload;

/// Returns the configuration of a member with a route to each of the `seeds`.
fn conf(name: &str, seeds: &[&Server], more: &str) -> String {
    let urls = seeds
        .iter()
        .map(|s| format!("nats://{}", s.route_address()));
    let cluster = cluster_conf(&urls.collect::<Vec<_>>(), "name: c");
    format!("server_name: {name}\n{cluster}\n{more}")
}

fn start(driver: Driver, conf: &str) -> Server {
    Server::with(driver).monitor().conf(conf).start()
}

/// Waits until `/routez` lists exactly these states, by the names of the members.
#[track_caller]
fn wait_members(server: &Server, want: &Value) {
    wait_until(TIMEOUT, &format!("the members {want}"), || {
        let page = server.http("/routez").json();
        let members = page["members"].as_array().map_or(&[][..], |all| all);
        let states = members.iter();
        let states = states.map(|m| (m["name"].as_str().unwrap(), m["state"].clone()));
        states.collect::<Value>() == *want && members.len() == want.as_object().unwrap().len()
    });
}

#[test]
fn crashed_member_is_shown_until_it_returns_or_a_reload_forgets_it() {
    both_drivers(|driver| {
        let a = start(driver, &conf("a", &[], ""));
        let [b, mut c] = ["b", "c"].map(|name| start(driver, &conf(name, &[&a], "")));
        wait_members(&a, &json!({"b": "up", "c": "up"}));
        wait_members(&b, &json!({"a": "up", "c": "up"}));
        let lost = format!("The member c at {} is lost.", c.route_address());
        c.kill();
        for server in [&a, &b] {
            let page = wait_state(server, "the loss", |page| page["state"] == "degraded");
            assert_eq!(
                page["causes"],
                json!([{"kind": "member_missing", "text": lost}])
            );
            let series = metrics(server);
            assert_eq!(
                [series["members_missing"], series["member_up{member=\"c\"}"]],
                [1.0, 0.0]
            );
            assert_eq!(server.http("/healthz").status, 200);
        }
        // It returns with another id and another address.
        let mut c = start(driver, &conf("c", &[&a], ""));
        wait_members(&a, &json!({"b": "up", "c": "up"}));
        wait_members(&b, &json!({"a": "up", "c": "up"}));
        assert_eq!(metrics(&b)["member_up{member=\"c\"}"], 1.0);

        c.kill();
        wait_members(&b, &json!({"a": "up", "c": "lost"}));
        reload(&b, &conf("b", &[&a], ""));
        b.wait_log("Lost server is no longer expected - Remote: c", TIMEOUT);
        wait_state(&b, "the end of the warning", |page| page["state"] == "ok");
        wait_members(&a, &json!({"b": "up", "c": "lost"}));
    });
}

#[test]
fn server_without_a_file_forgets_a_member_on_the_signal_for_a_reload() {
    both_drivers(|driver| {
        let flags = ["--cluster", "nats://127.0.0.1:-1"];
        let a = Server::with(driver).args(&flags).monitor().start();
        let mut b = start(driver, &conf("b", &[&a], ""));
        wait_members(&a, &json!({"b": "up"}));
        b.kill();
        wait_state(&a, "the loss", |page| page["state"] == "degraded");
        a.signal(Signal::HUP);
        wait_state(&a, "the end of the warning", |page| page["state"] == "ok");
    });
}

#[test]
fn seed_that_leaves_in_lame_duck_mode_is_no_fault() {
    both_drivers(|driver| {
        for (has_client, more) in [
            (true, "lame_duck_grace_period: \"1ms\""),
            (false, ""),
            (false, "no_sys_acc: true"),
        ] {
            let mut a = start(driver, &conf("a", &[], more));
            let b = start(driver, &conf("b", &[&a], ""));
            wait_members(&a, &json!({"b": "up"}));
            wait_members(&b, &json!({"a": "up"}));
            let _client = has_client.then(|| a.raw_client());
            a.signal(Signal::USR2);
            assert_eq!(a.wait_exit(TIMEOUT), Some(0));
            let page = wait_state(&b, more, |page| {
                page["members"][0]["last_error"].is_string()
            });
            assert_eq!(
                (&page["members"][0]["state"], &page["state"]),
                (&json!("left"), &json!("ok"))
            );
            let series = metrics(&b);
            assert_eq!(
                [series["members_missing"], series["routes_down"]],
                [0.0, 0.0]
            );
            assert!(!series.keys().any(|name| name.starts_with("member_up")));
        }
    });
}

#[test]
fn lame_duck_event_alone_announces_a_departure() {
    both_drivers(|driver| {
        let system = "system_account: S, accounts { S { users: [{user: s, password: p}] } }";
        let a = start(driver, &conf("a", &[], system));
        let mut b = start(driver, &conf("b", &[&a], system));
        wait_members(&a, &json!({"b": "up"}));
        let id = b.varz()["server_id"].as_str().unwrap().to_owned();
        let event = json!({"name": "b", "id": id}).to_string();
        let mut client = a.login(r#"{"verbose":false,"user":"s","pass":"p"}"#);
        client.send(format!(
            "PUB $SYS.SERVER.{id}.LAMEDUCK {}\r\n{event}\r\n",
            event.len()
        ));
        wait_members(&a, &json!({"b": "leaving"}));
        b.kill();
        wait_members(&a, &json!({"b": "left"}));
    });
}

#[test]
fn silent_member_is_shown_before_its_route_times_out() {
    both_drivers(|driver| {
        let a = start(driver, &conf("a", &[], ""));
        let proxy = Proxy::start(a.route_address());
        let cluster = cluster_conf(&[format!("nats://{}", proxy.address())], "name: c");
        let b = start(
            driver,
            &format!("{cluster}ping_interval: 1, ping_max: 1000"),
        );
        wait_members(&b, &json!({"a": "up"}));
        proxy.set_cut(Cut {
            there: true,
            back: true,
        });
        wait_members(&b, &json!({"a": "silent"}));
        assert_eq!(metrics(&b)["members_missing"], 1.0);
        proxy.set_cut(Cut::default());
        wait_members(&b, &json!({"a": "up"}));
    });
}
