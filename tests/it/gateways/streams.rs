//! Streams in several clusters.

use gnatsd_support::{Builder, Members};
use serde_json::Value;

use super::*;
use crate::jetstream::{login, request};

const ACCOUNTS: &str = "
    accounts {
        A { jetstream: enabled, users: [{user: a, password: p}] }
        SYS { users: [{user: sys, password: p}] }
    }
    system_account: SYS, no_auth_user: a";
const UNAVAILABLE: u64 = 10008;
const OFFLINE: u64 = 10118;

/// `EAST` and `WEST`, each with one member that stores streams.
pub(crate) struct Storing {
    regions: [Region; 2],
    places: [Members; 2],
}

impl Storing {
    pub(crate) fn new() -> Self {
        Self {
            regions: ["EAST", "WEST"].map(Region::new),
            places: [(); 2].map(|()| Members::new(Driver::Epoll, 1, 1)),
        }
    }

    /// Returns a builder for the server of a cluster that lists `others`.
    fn server(&self, at: usize, others: &[Region], rest: &str) -> Builder {
        let region = self.regions[at];
        let member = (self.places[at].conf(0, "", ""))
            .replace("name: C,", &format!("name: {},", region.name))
            .replace("n0", &region.name.to_lowercase());
        let rest = format!("{member}\n{ACCOUNTS}\n{rest}");
        region.server(Driver::Epoll, others, "", &rest).cores(1)
    }

    /// Starts both clusters with the `rest` of a file, and waits until each can create streams.
    pub(crate) fn start(&self, rest: &str) -> [Server; 2] {
        let servers = [0, 1].map(|at| self.server(at, &self.regions, rest).start());
        servers.iter().for_each(wait_creation);
        servers
    }
}

/// Repeats a call of the API until its answer has this error `code`, or none for 0.
#[track_caller]
fn wait_error(server: &Server, call: &str, body: Value, code: u64) {
    let body = body.as_object().map_or(String::new(), |_| body.to_string());
    wait_until(TIMEOUT, &format!("{code} for {call}"), || {
        let answer = server.try_request(&format!("$JS.API.{call}"), &body);
        let json = answer.and_then(|it| serde_json::from_slice::<Value>(&it.payload).ok());
        json.is_some_and(|it| it["error"]["err_code"].as_u64().unwrap_or(0) == code)
    });
}

/// Waits until the cluster of a server can create a stream.
fn wait_creation(server: &Server) {
    wait_error(server, "STREAM.CREATE.PROBE", json!({"name": "PROBE"}), 0);
    wait_error(server, "STREAM.DELETE.PROBE", Value::Null, 0);
}

/// Creates a stream, and returns the name of its cluster, or the code of the error.
#[track_caller]
fn create(client: &mut RawClient, config: Value) -> Value {
    let subject = format!("$JS.API.STREAM.CREATE.{}", config["name"].as_str().unwrap());
    let mut answer = request(client, &subject, &config.to_string());
    match answer["error"]["err_code"].take() {
        Value::Null => answer["cluster"]["name"].take(),
        code => code,
    }
}

#[test]
fn cluster_without_jetstream_uses_the_streams_of_the_others() {
    let storing = Storing::new();
    let [east, west] = storing.start("");
    let north = start(Region::new("NORTH"), &storing.regions, "", ACCOUNTS);
    expect_both_ways(&north, &east);
    expect_both_ways(&north, &west);
    expect_path(&mut login(&north, "sys"), &mut login(&east, "sys"));
    let mut client = login(&north, "a");
    assert_eq!(create(&mut client, json!({"name": "A"})), "EAST");
    let placed = json!({"name": "B", "placement": {"tags": ["west"]}});
    assert_eq!(create(&mut client, placed), "WEST");
    let overlapping = json!({"name": "C", "subjects": ["B"]});
    assert_eq!(create(&mut client, overlapping), 10065);
    for name in ["A", "B"] {
        assert_eq!(request(&mut client, name, "x")["stream"], name);
    }
    let names = request(&mut client, "$JS.API.STREAM.NAMES", "");
    assert_eq!(names["streams"], json!(["A", "B"]));
    assert_eq!(request(&mut client, "$JS.API.INFO", "")["streams"], 2);
    assert!(client.messages_until_pong().is_empty());
}

#[test]
fn work_queue_keeps_its_jobs_for_a_source_whose_cluster_is_away() {
    let storing = Storing::new();
    let [east, mut west] = storing.start("");
    let mut client = login(&east, "a");
    let queue = json!({"name": "JOBS", "retention": "workqueue"});
    assert_eq!(create(&mut client, queue), "EAST");
    let place = json!({"cluster": "WEST"});
    let copy = json!({"name": "ALL", "sources": [{"name": "JOBS"}], "placement": place});
    assert_eq!(create(&mut client, copy), "WEST");
    let wait_count = |stream: &str, count: u64| {
        east.wait_stream(stream, |it| it["state"]["messages"] == count);
    };
    request(&mut client, "JOBS", "first");
    wait_count("ALL", 1);
    west.kill();
    wait_error(&east, "STREAM.CREATE.ALL", json!({"name": "ALL"}), OFFLINE);
    let info = request(&mut client, "$JS.API.STREAM.INFO.ALL", "");
    assert_eq!(info["error"]["err_code"], OFFLINE);
    assert_eq!(request(&mut client, "JOBS", "second")["seq"], 2);
    let _west = storing.server(1, &storing.regions, "").start();
    wait_count("ALL", 2);
    wait_count("JOBS", 0);
}

#[test]
fn lost_cluster_keeps_its_names_until_it_is_removed() {
    let storing = Storing::new();
    let [mut east, mut west] = storing.start("");
    assert_eq!(
        create(&mut login(&west, "a"), json!({"name": "FAR"})),
        "WEST"
    );
    west.kill();
    east.kill();
    let east = storing.server(0, &storing.regions, "").start();
    east.wait_healthy();
    let mut client = login(&east, "a");
    assert_eq!(create(&mut client, json!({"name": "FAR"})), OFFLINE);
    assert_eq!(create(&mut client, json!({"name": "NEW"})), UNAVAILABLE);
    let purge = request(&mut client, "$JS.API.STREAM.PURGE.FAR", "");
    assert_eq!(purge["error"]["err_code"], UNAVAILABLE);
    let list = request(&mut client, "$JS.API.STREAM.LIST", "");
    assert_eq!(list["missing"], json!(["FAR"]));
    let removal = r#"{"peer":"WEST"}"#;
    let answer = request(&mut login(&east, "sys"), "$JS.API.SERVER.REMOVE", removal);
    assert_eq!(answer["success"], true, "{answer}");
    assert_eq!(create(&mut client, json!({"name": "FAR"})), "EAST");
}

#[test]
fn separate_clusters_keep_their_streams_with_one_name_and_report_them() {
    let storing = Storing::new();
    let [east, west] = [0, 1].map(|at| storing.server(at, &[], "").start());
    for server in [&east, &west] {
        wait_error(server, "STREAM.CREATE.TWIN", json!({"name": "TWIN"}), 0);
    }
    drop(west);
    let west = storing.server(1, &storing.regions, "").start();
    for (server, other) in [(&east, "WEST"), (&west, "EAST")] {
        let text = format!("the cluster {other} also has a stream TWIN");
        wait_state(server, "the cause", |it| {
            it["causes"].to_string().contains(&text)
        });
    }
    let mut client = login(&east, "a");
    request(&mut client, "TWIN", "x");
    client.message();
    let purge = request(&mut client, "$JS.API.STREAM.PURGE.TWIN", "");
    assert_eq!(purge["purged"], 1);
    let info = west.wait_stream("TWIN", |_| true);
    assert_eq!(info["state"]["messages"], 1, "{info}");
}

#[test]
fn unfinished_region_and_a_listener_to_the_api_stop_no_other_cluster() {
    let storing = Storing::new();
    let east = storing.server(0, &[], "").start();
    wait_creation(&east);
    let places = Members::new(Driver::Epoll, 1, 3);
    let member = places.conf(0, "", "").replace("name: C,", "name: WEST,") + ACCOUNTS;
    let _first = start(storing.regions[1], &storing.regions, "", &member);
    let north = start(Region::new("NORTH"), &storing.regions[..1], "", ACCOUNTS);
    let _listener = listen(&mut login(&east, "sys"), login(&north, "sys"), "$JS.API.>");
    east.wait_gateways(&["NORTH", "WEST"]);
    let mut client = login(&east, "a");
    assert_eq!(create(&mut client, json!({"name": "A"})), "EAST");
    let names = request(&mut client, "$JS.API.STREAM.NAMES", "");
    assert_eq!(names["streams"], json!(["A"]));
}

#[test]
fn stream_is_not_missing_while_a_listed_cluster_has_never_answered() {
    let storing = Storing::new();
    let east = storing.server(0, &storing.regions, "").start();
    east.wait_healthy();
    let answer = request(&mut login(&east, "a"), "$JS.API.STREAM.INFO.FAR", "");
    let text = answer["error"]["description"].as_str().unwrap();
    assert!(text.contains("the cluster WEST is away"), "{answer}");
}

#[test]
fn cluster_without_a_majority_leaves_the_requests_to_the_next_one() {
    let storing = Storing::new();
    let places = Members::new(Driver::Epoll, 1, 2);
    let [_first, mut second] =
        [(0, storing.regions[0]), (1, Region::new("EAST"))].map(|(at, it)| {
            let member = places.conf(at, "", "").replace("name: C,", "name: EAST,");
            start(it, &storing.regions, "", &(member + ACCOUNTS))
        });
    let west = storing.server(1, &storing.regions, "").start();
    let north = start(Region::new("NORTH"), &storing.regions, "", ACCOUNTS);
    wait_error(&west, "STREAM.CREATE.A", json!({"name": "A"}), 0);
    wait_creation(&north);
    second.kill();
    wait_error(
        &north,
        "STREAM.UPDATE.A",
        json!({"name": "A", "max_msgs": 5}),
        0,
    );
    wait_error(&north, "STREAM.NAMES", Value::Null, 0);
}
