//! Tests of `/connz`.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::snapshot::ShardStats;
use serde_json::Value;

use super::*;
use crate::monitor::tests::{FakeShards, cids, conn, get, keys, page, reported, serve};

fn error_text(raw: &str) -> String {
    let query = Query::parse(raw.as_bytes());
    let error = Parameters::parse(&query)
        .and_then(|parameters| SortKey::parse(&query, parameters.state))
        .unwrap_err();
    String::from_utf8(error.0).unwrap()
}

#[test]
fn first_invalid_parameter_is_reported() {
    let all_bad = [
        "auth=x", "subs=x", "offset=x", "limit=x", "cid=x", "state=x", "sort=x",
    ];
    let named = [
        "'auth'",
        "'subs'",
        "'offset'",
        "'limit'",
        "'cid'",
        "state for x",
        "option: x",
    ];
    for (at, want) in named.iter().enumerate() {
        // The order in the request does not matter.
        let mut bad = all_bad[at..].to_vec();
        bad.reverse();
        let text = error_text(&bad.join("&"));
        assert!(text.contains(want), "{text}");
    }
}

#[test]
fn error_texts() {
    assert_eq!(error_text("state=ajar"), "Error decoding state for ajar");
    assert_eq!(
        error_text("sort=nonsense"),
        "Invalid sorting option: nonsense"
    );
    assert_eq!(error_text("sort=CID"), "Invalid sorting option: CID");
    assert_eq!(
        error_text("sort=stop"),
        "Sort by stop only valid on closed connections"
    );
    assert_eq!(
        error_text("sort=reason&state=all"),
        "Sort by reason only valid on closed connections"
    );
}

#[test]
fn states_in_any_case() {
    for (raw, want) in [
        ("", State::Open),
        ("state=OPEN", State::Open),
        ("state=Closed", State::Closed),
        ("state=ANY", State::All),
        ("state=all", State::All),
    ] {
        assert_eq!(
            State::parse(&Query::parse(raw.as_bytes())),
            Ok(want),
            "{raw}"
        );
    }
}

#[test]
fn cid_limits_the_list_to_one_connection() {
    let parameters = Parameters::parse(&Query::parse(b"cid=7&limit=50&offset=2")).unwrap();
    assert_eq!(
        (parameters.cid, parameters.window),
        (
            Some(7),
            Window {
                offset: 2,
                limit: 1
            }
        )
    );
    assert_eq!(
        Parameters::parse(&Query::parse(b"cid=0")).unwrap().cid,
        None
    );
}

#[test]
fn sort_orders() {
    let s = |seconds: u64| Time(seconds * 1_000_000_000);
    let mut a = conn(1);
    (a.subscriptions, a.pending_bytes, a.out_msgs, a.in_msgs) = (1, 20, 3, 1);
    (a.out_bytes, a.in_bytes, a.start, a.last_activity) = (5, 6, s(1), s(2));
    a.stop = Some((s(9), CloseReason::WriteError));
    let mut b = conn(2);
    (b.subscriptions, b.pending_bytes, b.out_msgs, b.in_msgs) = (3, 10, 2, 3);
    (b.out_bytes, b.in_bytes, b.start, b.last_activity) = (7, 5, s(2), s(7));
    b.stop = Some((s(8), CloseReason::ClientClosed));
    b.rtt = Some(Duration::from_millis(1));
    let mut c = conn(3);
    (c.subscriptions, c.pending_bytes, c.out_msgs, c.in_msgs) = (2, 30, 1, 2);
    (c.out_bytes, c.in_bytes, c.start, c.last_activity) = (6, 7, s(3), s(6));
    c.stop = Some((s(20), CloseReason::StaleConnection));
    c.rtt = Some(Duration::from_millis(2));
    let cases = [
        ("", [1, 2, 3]),
        ("cid", [1, 2, 3]),
        ("start", [1, 2, 3]),
        ("subs", [2, 3, 1]),
        ("pending", [3, 1, 2]),
        ("msgs_to", [1, 2, 3]),
        ("msgs_from", [2, 3, 1]),
        ("bytes_to", [2, 3, 1]),
        ("bytes_from", [3, 1, 2]),
        ("last", [2, 3, 1]),
        ("idle", [2, 3, 1]),
        ("uptime", [2, 1, 3]),
        ("stop", [3, 1, 2]),
        ("reason", [2, 3, 1]),
        ("rtt", [3, 2, 1]),
    ];
    for (name, want) in cases {
        let query = Query::parse(format!("state=closed&sort={name}").as_bytes());
        let key = SortKey::parse(&query, State::Closed).unwrap();
        let mut conns = [c.clone(), a.clone(), b.clone()];
        conns.sort_unstable_by(|x, y| key.compare(x, y, s(30)));
        assert_eq!(conns.map(|conn| conn.cid), want, "{name}");
    }
    // The uptime of an open connection lasts until now.
    (a.stop, b.stop) = (None, None);
    assert_eq!(SortKey::Uptime.compare(&a, &b, s(30)), Ordering::Greater);
    assert_eq!(SortKey::Uptime.compare(&a, &c, s(30)), Ordering::Greater);
}

/// Pagination test cases: a query string and the expected IDs, `offset`, `limit` and `total`.
///
/// Connections 1 to 6 are open, and 7 and 8 are closed.
const WINDOWS: &[(&str, &[u64], u64, u64, u64)] = &[
    ("", &[1, 2, 3, 4, 5, 6], 0, 1024, 6),
    ("?limit=2", &[1, 2], 0, 2, 6),
    ("?offset=4", &[5, 6], 4, 1024, 6),
    ("?offset=1&limit=3", &[2, 3, 4], 1, 3, 6),
    ("?offset=10", &[], 10, 1024, 6),
    ("?limit=0", &[1, 2, 3, 4, 5, 6], 0, 1024, 6),
    ("?limit=-3&offset=-2", &[1, 2, 3, 4, 5, 6], 0, 1024, 6),
    (
        "?offset=9223372036854775807&limit=9223372036854775807",
        &[],
        i64::MAX as u64,
        i64::MAX as u64,
        6,
    ),
    (
        "?limit=9223372036854775807",
        &[1, 2, 3, 4, 5, 6],
        0,
        i64::MAX as u64,
        6,
    ),
    ("?state=closed", &[7, 8], 0, 1024, 2),
    ("?state=ANY", &[1, 2, 3, 4, 5, 6, 7, 8], 0, 1024, 8),
    ("?state=all&limit=1&offset=6", &[7], 6, 1, 8),
    ("?cid=3", &[3], 0, 1, 6),
    ("?cid=3&offset=1", &[], 1, 1, 6),
    ("?cid=7", &[], 0, 1, 6),
    ("?cid=7&state=closed", &[7], 0, 1, 2),
    ("?cid=7&state=all", &[7], 0, 1, 8),
    ("?cid=3&state=any", &[3], 0, 1, 8),
    ("?cid=99", &[], 0, 1, 6),
    ("?sort=reason&state=closed", &[7, 8], 0, 1024, 2),
    ("?sort=rtt", &[1, 2, 3, 4, 5, 6], 0, 1024, 6),
    ("?acc=$G&unknown", &[1, 2, 3, 4, 5, 6], 0, 1024, 6),
];

#[test]
fn windows_and_totals() {
    let closed = |cid, reason| ConnSnapshot {
        stop: Some((Time(5_000_000_000), reason)),
        ..conn(cid)
    };
    let mut conns: Vec<_> = (1..=6).rev().map(conn).collect();
    conns.extend([
        closed(7, CloseReason::ClientClosed),
        closed(8, CloseReason::WriteError),
    ]);
    let stats = vec![reported(ShardStats {
        connections: 6,
        closed: 2,
        ..ShardStats::default()
    })];
    let (addr, fake) = serve(FakeShards {
        conns,
        stats,
        ..FakeShards::default()
    });
    for (parameters, want, offset, limit, total) in WINDOWS {
        let before = fake.rtt_queries.load(SeqCst);
        let page = page(addr, &format!("/connz{parameters}"));
        assert_eq!(cids(&page), *want, "{parameters}");
        assert_eq!(page["num_connections"], want.len(), "{parameters}");
        assert_eq!(page["offset"], *offset, "{parameters}");
        assert_eq!(page["limit"], *limit, "{parameters}");
        assert_eq!(page["total"], *total, "{parameters}");
        // Round-trip times are measured if the request selects open connections.
        let selects_open = !parameters.contains("state=closed");
        let measured = fake.rtt_queries.load(SeqCst) - before;
        assert_eq!(measured, usize::from(selects_open), "{parameters}");
    }
}

#[test]
fn many_connections_are_sorted() {
    let conns = (1..=10_000)
        .map(|cid| ConnSnapshot {
            in_msgs: cid * 7919 % 10_007,
            ..conn(cid)
        })
        .collect();
    let (addr, _) = serve(FakeShards {
        conns,
        ..FakeShards::default()
    });
    let mut order: Vec<u64> = (1..=10_000).collect();
    order.sort_by_key(|cid| std::cmp::Reverse(cid * 7919 % 10_007));
    let page = page(addr, "/connz?sort=msgs_from&offset=5&limit=20");
    assert_eq!(cids(&page), order[5..25]);
    assert_eq!(page["total"], 10_000);
}

/// Starts a test monitor and returns its address. It reports an open connection with no optional
/// fields and a closed connection with all of them.
fn serve_optional_fields() -> SocketAddr {
    let full = ConnSnapshot {
        ip: "2001:db8::1".parse().unwrap(),
        rtt: Some(Duration::from_micros(245)),
        stop: Some((Time(62_000_002_000), CloseReason::SlowConsumerDeadline)),
        stalls: 4,
        name: "my <client> & é".into(),
        lang: "go".into(),
        version: "1.6.0".into(),
        user: "u".into(),
        subjects: vec![b"foo"[..].into(), b"b\xffr"[..].into()],
        ..conn(2)
    };
    let (addr, _) = serve(FakeShards {
        conns: vec![conn(1), full],
        ..FakeShards::default()
    });
    addr
}

#[test]
fn fields_have_the_order_and_format_of_gnatsd_1_2_0() {
    let addr = serve_optional_fields();
    let (_, _, body) = get(addr, "/connz?state=closed&subs=1&auth=t");
    let want = "server_id now num_connections total offset limit connections";
    assert_eq!(keys(&body), want.split(' ').collect::<Vec<_>>());
    let fields = body
        .lines()
        .filter_map(|line| line.strip_prefix("      \"")?.split('"').next());
    let want = "cid kind type ip port start last_activity stop reason rtt uptime idle pending_bytes \
        in_msgs out_msgs in_bytes out_bytes stalls subscriptions name lang version authorized_user subscriptions_list";
    let want: Vec<_> = want.split_whitespace().collect();
    assert_eq!(fields.collect::<Vec<_>>(), want);
    assert!(
        body.contains(r#""name": "my \u003cclient\u003e \u0026 é""#),
        "{body}"
    );
    let shown: Value = serde_json::from_str(&body).unwrap();
    let shown = &shown["connections"][0];
    for (field, value) in [
        ("ip", "2001:db8::1"),
        ("reason", "Slow Consumer (Write Deadline)"),
        ("rtt", "245µs"),
        ("uptime", "1m2s"),
        ("idle", "1m2s"),
    ] {
        assert_eq!(shown[field], value, "{field}");
    }
    assert_eq!(
        shown["subscriptions_list"],
        serde_json::json!(["foo", "b\u{fffd}r"])
    );
}

#[test]
fn optional_fields_are_omitted() {
    let addr = serve_optional_fields();
    let on_request = ["authorized_user", "subscriptions_list"];
    let if_known = ["stop", "reason", "rtt", "stalls", "name", "lang"];
    let (_, _, body) = get(addr, "/connz?state=closed");
    for key in on_request {
        assert!(!body.contains(&format!("\"{key}\"")), "{key}");
    }
    let (_, _, body) = get(addr, "/connz?subs=1&auth=1");
    for key in on_request.iter().chain(&if_known) {
        assert!(!body.contains(&format!("\"{key}\"")), "{key}");
    }
    let (_, _, body) = get(addr, "/connz?cid=77");
    assert!(body.ends_with("\"connections\": []\n}"), "{body}");
}

#[test]
fn connection_that_two_shards_report_is_listed_once() {
    let on = |shard| ConnSnapshot {
        shard: Some(shard),
        ..conn(1)
    };
    let (addr, _) = serve(FakeShards {
        conns: vec![on(2), on(3)],
        ..FakeShards::default()
    });
    let shown: Value = serde_json::from_str(&get(addr, "/connz").2).unwrap();
    assert_eq!(
        (&shown["total"], &shown["num_connections"]),
        (&1.into(), &1.into())
    );
    assert_eq!(shown["connections"][0]["shard"], 2);
}
