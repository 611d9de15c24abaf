//! Streams with three replicas in real processes, under faults and load.

use std::process::Command;
use std::thread;
use std::time::Duration;

use gnatsd_support::process::take_rss_peak_bytes;
use gnatsd_support::{Authority, Frozen, Members, TIMEOUT, heavy, on_shards, wait_until};
use gnatsd_tiers::by_tier;
use rustix::process::Signal;

use super::*;

fn trio() -> Members {
    Members::new(Driver::Epoll, 1, 3)
}

/// Creates a stream with three replicas on the subject `name`, and stores the message `one`.
#[track_caller]
fn create(client: &mut RawClient, name: &str) {
    let config = json!({"name": name, "num_replicas": 3, "allow_direct": true, "max_age": 600_000_000_000_u64});
    let answer = request(
        client,
        &format!("$JS.API.STREAM.CREATE.{name}"),
        &config.to_string(),
    );
    assert_eq!(answer["config"]["name"], name, "{answer}");
    assert_eq!(request(client, name, "one")["seq"], 1);
}

/// Creates the stream `S` with the leader `n0`, and returns a client of `n1`.
#[track_caller]
fn prepare(all: &[Server]) -> RawClient {
    let mut client = login(&all[1], "");
    create(&mut client, "S");
    all[1].move_leader("S", 0);
    client
}

/// Waits until another member than `n0` leads a stream, and returns its number of messages.
#[track_caller]
fn wait_successor(server: &Server, stream: &str) -> Value {
    server.wait_stream(stream, |it| it["cluster"]["leader"] != "n0")["state"]["messages"].take()
}

/// Repeats a direct get until there is an answer, which must be this last message of `S`.
#[track_caller]
fn expect_last(server: &Server, payload: &str) {
    wait_until(TIMEOUT, "an answer to a direct get", || {
        let answer = server.try_request("$JS.API.DIRECT.GET.S.S", "");
        let answer = answer.filter(|it| !it.headers.starts_with(b"NATS/1.0 503"));
        answer
            .inspect(|it| assert_eq!(it.payload, payload.as_bytes(), "{it:?}"))
            .is_some()
    });
}

#[test]
fn messages_and_direct_gets_outlast_a_killed_leader() {
    on_shards(&[1, 4], |driver, cores| {
        let members = Members::new(driver, cores, 3);
        let mut all = members.start();
        let mut client = prepare(&all);
        assert_eq!(request(&mut client, "S", "two")["seq"], 2);
        all[0].kill();
        expect_last(&all[1], "two");
        assert_eq!(request(&mut client, "S", "three")["seq"], 3);
        all[0] = members.member(0).start();
        expect_last(&all[0], "three");
        all[1].move_leader("S", 0);
        assert_eq!(stored(&mut client), 3);
    });
}

#[test]
fn external_source_soon_repeats_the_requests_that_a_starting_origin_drops() {
    let members = trio();
    let all = members.start();
    let mut origin = login(&all[0], "");
    origin.subscribe("far.CONSUMER.CREATE.O", 2);
    let config = json!({"name": "S", "placement": {"tags": ["n0"]},
        "sources": [{"name": "O", "external": {"api": "far"}}]});
    request(
        &mut login(&all[0], ""),
        "$JS.API.STREAM.CREATE.S",
        &config.to_string(),
    );
    // The usual wait for an external origin is twice as long.
    wait_until(
        Duration::from_secs(15),
        "the timeout of the request",
        || all[0].wait_stream("S", |_| true)["sources"][0]["error"].is_object(),
    );
    assert_ne!(origin.message().reply, origin.message().reply);
}

#[test]
fn paused_leader_neither_swallows_direct_gets_nor_gives_an_old_value() {
    let members = trio();
    let all = members.start();
    let mut client = prepare(&all);
    let mut waiting = all[0].login(r#"{"verbose":false,"headers":true}"#);
    waiting.subscribe("late", 1);
    all[0].signal(Signal::STOP);
    assert_eq!(wait_successor(&all[1], "S"), 1);
    assert_eq!(request(&mut client, "S", "two")["seq"], 2);
    wait_until(TIMEOUT, "answers to all direct gets", || {
        let get = |at: usize| all[1 + at % 2].try_request("$JS.API.DIRECT.GET.S.S", "");
        (0..40).all(|at| get(at).is_some_and(|it| it.payload == b"two"))
    });
    waiting.send("PUB $JS.API.DIRECT.GET.S.S late 0\r\n\r\n");
    all[0].signal(Signal::CONT);
    expect_last(&all[0], "two");
    assert!(
        waiting
            .messages_until_pong()
            .iter()
            .all(|it| it.payload != b"one")
    );
}

#[test]
fn stopped_leader_has_handed_over_before_it_ends() {
    let members = trio();
    let mut all = members.start();
    let mut client = prepare(&all);
    all[0].signal(Signal::TERM);
    assert_eq!(all[0].wait_exit(TIMEOUT), Some(0));
    assert_eq!(request(&mut client, "S", "two")["seq"], 2);
    create(&mut client, "T");
}

#[test]
fn replicas_work_over_routes_with_tls_and_a_login() {
    let (members, authority) = (trio(), Authority::new());
    let more = "authorization { user: u, password: p }
        tls { cert_file: '@DIR@/m-cert.pem', key_file: '@DIR@/m-key.pem', ca_file: '@DIR@/ca.pem' }";
    let all = members.start_with(|at, member| {
        let conf = members.conf(at, "", more).replace("nats://", "nats://u:p@");
        let member = member.conf(&conf).file("ca.pem", authority.pem());
        authority.member(&["127.0.0.1"]).files(member, "m")
    });
    let large = "x".repeat(900_000);
    assert_eq!(request(&mut prepare(&all), "S", &large)["seq"], 2);
    all[1].move_leader("S", 2);
    expect_last(&all[0], &large);
}

#[test]
fn flood_through_a_follower_is_answered_in_bounded_memory_by_one_leader() {
    const BYTES: usize = 32 << 10;
    let count = by_tier(2_000, 16_000);
    let members = trio();
    let all = members.start();
    let mut client = prepare(&all);
    let reign = || all[1].wait_stream("S", |_| true)["cluster"]["leader_since"].take();
    let before = reign();
    assert!(before.is_string());
    let _heavy = heavy();
    let mut publisher = login(&all[1], "");
    let (end, ended) = std::sync::mpsc::channel();
    let flood = thread::spawn(move || {
        let message = format!("PUB S r {BYTES}\r\n{}\r\n", "x".repeat(BYTES));
        (0..count).for_each(|_| publisher.send(&message));
        // A leader with slow rounds refuses in silence, so the answers cannot be counted.
        wait_until(TIMEOUT, "the error that ends the answers", || {
            publisher.send("HPUB S r 37 37\r\nNATS/1.0\r\nNats-Expected-Stream: X\r\n\r\n\r\n");
            ended.try_recv().is_ok()
        });
    });
    let mut last = 1;
    loop {
        let answer: Value = serde_json::from_slice(&client.message().payload).unwrap();
        if answer["error"]["err_code"] == 10060 {
            break;
        } else if answer["error"]["code"] != 429 {
            last += 1;
            assert_eq!(answer["seq"], last, "{answer}");
        }
    }
    end.send(()).unwrap();
    flood.join().unwrap();
    let peaks = Vec::from_iter(all.iter().map(|it| take_rss_peak_bytes(it.pid()) >> 20));
    println!("{} of {count} stored, peaks in MiB: {peaks:?}", last - 1);
    // The full queues and caches of a leader take about 260 MiB. The long flood has 500 MiB.
    assert!(last > 1 && peaks.iter().all(|&it| it < 384));
    assert_eq!(reign(), before);
    for at in 0..3 {
        all[1].move_leader("S", at);
        assert_eq!(all[1].wait_stream("S", |_| true)["state"]["messages"], last);
    }
}

#[test]
fn hanging_disk_of_a_follower_or_the_leader_stops_no_stream() {
    let members = trio();
    let all = members.start();
    let mut client = prepare(&all);
    let Some(frozen) = Frozen::new(&all[2], "disk-") else {
        return;
    };
    assert_eq!(request(&mut client, "S", "two")["seq"], 2);
    drop(frozen);
    assert_eq!(all[1].leader_of("S"), 0);

    let frozen = Frozen::new(&all[0], "disk-");
    client.send("PUB S 5\r\nmaybe\r\n");
    let count = wait_successor(&all[1], "S").as_u64().unwrap();
    assert!(count >= 2);
    assert_eq!(request(&mut client, "S", "last")["seq"], count + 1);
    drop(frozen);
    all[1].move_leader("S", 0);
    expect_last(&all[1], "last");
}

#[test]
fn member_with_a_wrong_clock_replicates_but_expires_nothing() {
    // The program would run the server as its child, which a kill does not reach.
    let asked = Command::new("faketime")
        .args(["-m", "now", "printenv", "LD_PRELOAD"])
        .output();
    let Ok(library) = asked.map(|it| String::from_utf8(it.stdout).unwrap()) else {
        return println!("skipped: faketime is not installed");
    };
    let members = trio();
    let mut all = members.start();
    let mut client = prepare(&all);
    for offset in ["+1h", "-1h"] {
        all[0].signal(Signal::TERM);
        assert_eq!(all[0].wait_exit(TIMEOUT), Some(0));
        let member = members.member(0).env("LD_PRELOAD", library.trim());
        all[0] = member
            .env("FAKETIME", offset)
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .start();
        all[0].wait_healthy();
        assert_ne!(all[1].leader_of("S"), 0);
        request(
            &mut client,
            "$JS.API.STREAM.LEADER.STEPDOWN.S",
            r#"{"placement":{"preferred":"n0"}}"#,
        );
        wait_until(TIMEOUT, "a message behind the stepdown", || {
            all[1]
                .try_request("S", offset)
                .is_some_and(|it| it.headers.is_empty())
        });
        expect_last(&all[0], offset);
        let count = wait_successor(&all[1], "S");
        assert_eq!(all[1].wait_stream("S", |_| true)["state"]["first_seq"], 1);
        wait_until(TIMEOUT, "a whole replica", || {
            all[0].http("/jsz").json()["messages"] == count
        });
    }
}

/// Sends a request for each name, 50 at a time. The name follows `prefix`, and replaces `NAME`.
fn request_each(client: &mut RawClient, names: &[String], prefix: &str, body: &str) {
    for some in names.chunks(50) {
        for name in some {
            let body = body.replace("NAME", name);
            client.send(format!("PUB {prefix}{name} r {}\r\n{body}\r\n", body.len()));
        }
        for _ in some {
            let answer: Value = serde_json::from_slice(&client.message().payload).unwrap();
            assert!(answer["error"].is_null(), "{answer}");
        }
    }
}

#[test]
fn dozen_streams_outlast_a_killed_member() {
    streams_outlast_a_killed_member(12);
}

#[test]
#[ignore = "needs a release build in GNATSD_UNDER_TEST"]
fn thousand_streams_outlast_a_killed_member() {
    streams_outlast_a_killed_member(1000);
}

fn streams_outlast_a_killed_member(count: usize) {
    let names = Vec::from_iter((0..count).map(|it| format!("S{it}")));
    let members = trio();
    let mut all = members.start();
    let mut client = login(&all[1], "");
    request_each(
        &mut client,
        &names,
        "$JS.API.STREAM.CREATE.",
        r#"{"name":"NAME","num_replicas":3}"#,
    );
    request_each(&mut client, &names, "", "one");
    all[0].kill();
    for name in &names {
        assert_eq!(wait_successor(&all[1], name), 1);
    }
    request_each(&mut client, &names, "", "two");
    all[0] = members.member(0).start();
    all[0].wait_healthy();
    wait_until(TIMEOUT, "whole replicas", || {
        all[0].http("/jsz").json()["messages"] == 2 * names.len()
    });
}

#[test]
fn interest_stream_keeps_messages_while_its_copy_is_down_and_not_after_its_deletion() {
    await_copy(false);
}

#[test]
fn paused_interest_stream_keeps_messages_while_its_copy_is_down() {
    await_copy(true);
}

fn await_copy(is_origin_paused: bool) {
    let members = trio();
    let mut all = members.start();
    let mut client = login(&all[0], "");
    let mut call = |subject: &str, body: &str| {
        let answer = request(&mut client, subject, body);
        assert!(answer.is_object() && answer["error"].is_null(), "{answer}");
    };
    let wait_catalogue = |server: &Server| {
        wait_until(TIMEOUT, "a leader", || {
            server
                .try_request("$JS.API.STREAM.NAMES", "")
                .is_some_and(|it| it.payload.windows(3).any(|it| it == br#""M""#))
        })
    };
    call(
        "$JS.API.STREAM.CREATE.M",
        r#"{"name":"M","sources":[{"name":"P"}],"placement":{"tags":["n2"]}}"#,
    );
    all[2].kill();
    wait_catalogue(&all[0]);
    call(
        "$JS.API.STREAM.CREATE.P",
        r#"{"name":"P","retention":"interest","placement":{"tags":["n1"]}}"#,
    );
    call("P", "kept");
    // This message expires after the time for which a copy is awaited without an outage.
    call(
        "$JS.API.STREAM.CREATE.T",
        r#"{"name":"T","max_age":11000000000,"placement":{"tags":["n0"]}}"#,
    );
    call("T", "");
    if is_origin_paused {
        all[1].signal(Signal::STOP);
    }
    all[0].wait_stream("T", |it| it["state"]["messages"] == 0);
    all[1].signal(Signal::CONT);
    all[2] = members.member(2).start();
    all[0].wait_stream("M", |it| it["state"]["messages"] == 1);

    all[1].kill();
    wait_catalogue(&all[0]);
    call("$JS.API.STREAM.DELETE.M", "");
    all[1] = members.member(1).start();
    all[0].wait_stream("P", |_| true);
    call("P", "unneeded");
    all[0].wait_stream("P", |it| it["state"]["messages"] == 0);
}
