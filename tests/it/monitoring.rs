//! Monitoring pages of the real server.

mod access;
mod accounts;
mod causes;
mod certificates;
mod counters;
mod fields;
mod health;
pub(crate) mod leaves;
mod state;

use std::collections::BTreeMap;

use gnatsd_support::{Server, TIMEOUT, both_drivers, wait_until};
use serde_json::{Value, json};

/// Returns the value of each series in `/metrics`, without the prefix and the label of the server.
pub(crate) fn metrics(server: &Server) -> BTreeMap<String, f64> {
    let text = server.http("/metrics").text();
    let series = text.lines().filter(|line| !line.starts_with('#'));
    let series = series.map(|line| {
        let (name, rest) = line.split_once("{server_id=\"").expect(line);
        let (labels, value) = rest.split_once('"').unwrap().1.rsplit_once("} ").unwrap();
        let name = name.split_once('_').unwrap().1;
        let key = match labels.strip_prefix(',') {
            Some(labels) => format!("{name}{{{labels}}}"),
            None => name.to_owned(),
        };
        (key, value.parse().expect(line))
    });
    series.collect()
}

/// Waits until `/statez` satisfies `is_wanted`, and returns it.
#[track_caller]
pub(crate) fn wait_state(server: &Server, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let mut page = Value::Null;
    wait_until(TIMEOUT, what, || {
        page = server.http("/statez").json();
        is_wanted(&page)
    });
    page
}

/// Returns the JSON of a CONNECT with the password `p`.
fn login_as(user: &str, name: &str) -> String {
    json!({"verbose": false, "user": user, "pass": "p", "name": name}).to_string()
}

/// Every endpoint that the netdata collector reads must work, because it gives up if any of
/// them fails.
#[test]
fn collector_of_netdata_finds_all_pages() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let mut client = server.raw_client();
        client.send("SUB a 1\r\nPUB a 3\r\nabc\r\n");
        client.expect("MSG a 1 3\r\nabc\r\n");
        client.ping();
        for (path, field) in [
            ("/healthz", "status"),
            ("/varz", "server_id"),
            ("/accstatz?unused=1", "account_statz"),
            ("/routez", "num_routes"),
            ("/gatewayz", "server_id"),
        ] {
            let page = server.http(path).json();
            assert!(!page[field].is_null(), "{path}: {page}");
        }
        let account = &server.http("/accstatz").json()["account_statz"][0];
        assert_eq!(account["acc"], "$G");
        for (field, value) in [
            ("conns", 1),
            ("num_subscriptions", 1),
            ("slow_consumers", 0),
        ] {
            assert_eq!(account[field], value, "{field} in {account}");
        }
        for direction in ["sent", "received"] {
            assert_eq!(account[direction]["msgs"], 1, "{account}");
            assert_eq!(account[direction]["bytes"], 3, "{account}");
        }
    });
}

/// Endpoints that the Prometheus exporter reads for unimplemented nats-server 2.x features must
/// still return JSON.
#[test]
fn pages_of_missing_services_are_json() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let server_id = &server.varz()["server_id"];
        for (path, field, value) in [
            ("/gatewayz", "outbound_gateways", "{}"),
            ("/leafz", "leafnodes", "0"),
            ("/accountz", "accounts", "[\"$G\",\"$SYS\"]"),
            ("/accstatz", "account_statz", "[]"),
            ("/jsz?consumers=true&config=true", "disabled", "true"),
        ] {
            let response = server.http(path);
            assert_eq!(response.status, 200, "{path}");
            assert_eq!(
                response.header("Content-Type"),
                Some("application/json"),
                "{path}"
            );
            let page = response.json();
            assert_eq!(page[field].to_string(), value, "{path}");
            assert_eq!(&page["server_id"], server_id, "{path}");
        }
    });
}

/// `/connz` must list all of a client's subjects, even when there are too many for a shard to
/// copy in one pass.
#[test]
fn connz_lists_all_subjects_of_a_large_client() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let counts = [20_000, 3];
        let _clients = counts.map(|count| {
            let mut client = server.raw_client();
            client.send(
                (0..count)
                    .map(|n| format!("SUB s.{n:05} {n}\r\n"))
                    .collect::<String>(),
            );
            client.ping();
            client
        });
        let page = server.http("/connz?subs=1").json();
        for (at, count) in counts.into_iter().enumerate() {
            let list = page["connections"][at]["subscriptions_list"].clone();
            let mut subjects: Vec<String> = serde_json::from_value(list).unwrap();
            subjects.sort();
            assert!(
                subjects
                    .into_iter()
                    .eq((0..count).map(|n| format!("s.{n:05}")))
            );
        }
    });
}

#[test]
fn varz_shows_the_configured_options() {
    both_drivers(|driver| {
        let conf = "max_connections: 5\nmax_payload: 2000\nmax_subscriptions: 7\nping_max: 3\n\
            client_advertise: \"example.org:4333\"\nauthorization { timeout: 4 }\n";
        let server = Server::with(driver).conf(conf).monitor().start();
        let varz = server.varz();
        for (field, value) in [
            ("max_connections", json!(5)),
            ("max_payload", json!(2000)),
            ("max_subscriptions", json!(7)),
            ("ping_max", json!(3)),
            ("host", json!("example.org")),
            ("port", json!(4333)),
            ("auth_timeout", json!(4)),
        ] {
            assert_eq!(varz[field], value, "{field}");
        }
        assert_eq!(varz["config_load_time"], varz["start"]);
    });
}
