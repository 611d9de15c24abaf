//! `/statez`: the state of the server with its causes, its history and its lists.

use gnatsd_support::cluster::member_with_routes;
use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers, reserve_port, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{login_as, metrics, wait_state};
use crate::reload::{reload, reload_fails};

/// Waits until the state has the causes of these kinds, and returns the page.
#[track_caller]
fn wait_causes(server: &Server, state: &str, kinds: &[&str]) -> Value {
    wait_state(server, &format!("{state} because of {kinds:?}"), |page| {
        let causes = page["causes"].as_array().unwrap().iter();
        page["state"] == state && causes.map(|cause| &cause["kind"]).eq(kinds)
    })
}

#[test]
fn failed_reload_full_server_and_lame_duck_mode_are_causes() {
    both_drivers(|driver| {
        let conf = "lame_duck_grace_period: \"60s\"\nmax_connections: 2";
        let server = Server::with(driver).conf(conf).monitor().start();
        wait_causes(&server, "ok", &[]);
        reload_fails(&server, "max_payload: T0pS3cr3t", "max_payload");
        let page = wait_causes(&server, "degraded", &["reload_failed"]);
        assert!(!page.to_string().contains("T0pS3cr3t"));
        assert_eq!(metrics(&server)["last_reload_failed"], 1.0);
        reload(&server, conf);
        let _clients = [server.raw_client(), server.raw_client()];
        wait_causes(&server, "degraded", &["connection_limit"]);
        server.signal(Signal::USR2);
        wait_causes(&server, "draining", &["lame_duck", "connection_limit"]);
        let series = metrics(&server);
        let names = [
            "last_reload_failed",
            "failed_reloads_total",
            "lame_duck_mode",
            "healthz_status",
        ];
        assert_eq!(names.map(|name| series[name]), [0.0, 1.0, 1.0, 1.0]);
        assert_eq!(server.varz()["lame_duck_mode"], true);
    });
}

#[test]
fn route_that_is_down_is_a_cause() {
    both_drivers(|driver| {
        let address = format!("127.0.0.1:{}", reserve_port());
        let server =
            member_with_routes(driver, &[format!("nats://u:secret@{address}")], "").start();
        let page = wait_state(&server, "an error", |page| {
            page["down_routes"][0]["last_error"].is_string()
        });
        let text = page["causes"][0]["text"].as_str().unwrap();
        assert!(
            text.contains(&address) && text.ends_with("connection refused."),
            "{text}"
        );
        assert!(page["state"] == "degraded" && !page.to_string().contains("secret"));
        assert_eq!(metrics(&server)["routes_down"], 1.0);
    });
}

#[test]
fn expired_certificate_is_a_cause() {
    both_drivers(|driver| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
        let server = Server::with(driver)
            .conf("tls { cert_file: \"@DIR@/cert.pem\", key_file: \"@DIR@/key.pem\" }")
            .file("cert.pem", params.self_signed(&key).unwrap().pem())
            .file("key.pem", key.serialize_pem())
            .monitor()
            .start();
        wait_causes(&server, "degraded", &["certificate_expired"]);
        let expiry = metrics(&server)["certificate_expiry_timestamp_seconds{listener=\"client\"}"];
        assert_eq!(expiry, 1_009_843_200.0);
    });
}

#[test]
fn slow_consumer_is_marked_and_stays_listed_after_its_end() {
    both_drivers(|driver| {
        let conf = "max_pending: 12mb\nwrite_deadline: \"60s\"\nno_fast_producer_stall: true";
        let server = Server::with(driver).conf(conf).monitor().start();
        let mut stuck = RawClient::connect_rcvbuf(server.address(), 4096);
        stuck.connect_with(&login_as("", "stuck"));
        stuck.subscribe("a", 1);
        let mut publisher = server.raw_client();
        let mut publish = |megabytes| {
            publisher
                .send(format!("PUB a 1000000\r\n{}\r\n", "x".repeat(1_000_000)).repeat(megabytes));
            publisher.ping();
        };
        let slow = |rows: &Value| -> Vec<Value> {
            let rows = rows
                .as_array()
                .unwrap()
                .iter()
                .filter(|row| row["is_slow"] == true);
            rows.map(|row| row["name"].clone()).collect()
        };
        publish(10);
        wait_state(&server, "the mark", |page| {
            slow(&page["connections"]) == ["stuck"]
        });
        publish(20);
        server.wait_log("Slow Consumer Detected", TIMEOUT);
        (0..150).for_each(|_| drop(server.raw_client()));
        wait_until(TIMEOUT, "the clients have left", || {
            server.varz()["connections"] == 1
        });
        let page = wait_state(&server, "all closed", |page| {
            page["totals"]["total_connections"] == 152 && page["totals"]["connections"] == 1
        });
        assert_eq!(
            (
                slow(&page["closed"]),
                page["closed"].as_array().unwrap().len()
            ),
            (vec![json!("stuck")], 51)
        );
        assert!(
            page["causes"][0]["text"]
                .as_str()
                .unwrap()
                .contains("\"stuck\""),
            "{}",
            page["causes"]
        );
        assert_eq!(
            metrics(&server)["user_slow_consumers_total{user=\"(none)\"}"],
            1.0
        );
    });
}

#[test]
fn search_finds_clients_that_are_not_listed_and_long_names_are_cut() {
    both_drivers(|driver| {
        let server = Server::with(driver).cores(2).monitor().start();
        let long = format!("<script>Needle{}", "€".repeat(500));
        let oldest = server.login(&login_as("", &long));
        let _others: Vec<_> = (0..120).map(|_| server.raw_client()).collect();
        let page = wait_state(&server, "all clients", |page| {
            page["totals"]["connections"] == 121
        });
        let rows = page["connections"].as_array().unwrap();
        assert!(rows.len() == 100 && rows.iter().all(|row| row["name"] == ""));
        let found = server.http("/statez?search=nEEDLE").json()["connections"].clone();
        assert_eq!(
            (&found[0]["cid"], &found[1]),
            (&json!(oldest.cid()), &Value::Null)
        );
        assert_eq!(
            found[0]["name"],
            format!("<script>Needle{}…", "€".repeat(80))
        );
        drop(oldest);
        wait_until(TIMEOUT, "it is among the closed ones", || {
            server.http("/statez?search=needle").json()["closed"][0]["reason"] == "Client"
        });
    });
}

#[test]
fn history_has_traffic_from_before_the_first_request() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let mut client = server.raw_client();
        // The monitor reads the CPU time and the counters together.
        wait_until(TIMEOUT, "two readings", || {
            client.send("PUB a 0\r\n\r\n".repeat(1000));
            client.ping();
            server.varz()["cpu"] != 0
        });
        let history = server.http("/statez").json()["history"].clone();
        assert!(
            history["in_msgs"]
                .as_array()
                .unwrap()
                .iter()
                .any(|rate| rate.as_f64() > Some(0.0)),
            "{history}"
        );
        let last = history["time"]
            .as_array()
            .unwrap()
            .last()
            .unwrap()
            .as_i64()
            .unwrap();
        let newer = server.http(&format!("/statez?since={last}")).json()["history"].clone();
        assert!(
            newer["time"]
                .as_array()
                .unwrap()
                .iter()
                .all(|time| time.as_i64() > Some(last)),
            "{newer}"
        );
    });
}
