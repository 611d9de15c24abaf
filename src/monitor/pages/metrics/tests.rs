//! Tests of `/metrics`.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;

use gnatsd_core::engine::snapshot::{OwnerTotals, ShardStats, Traffic};
use gnatsd_edge::shard::control::ShardReport;
use gnatsd_host::published::Published;

use super::*;
use crate::monitor::pages::figures::field;
use crate::monitor::query::Query;
use crate::monitor::tests::{FakeShards, config, get, page, pages, reported, serve, serve_config};

/// Returns the value of each series, without the prefix and the label of the server. Checks that
/// each one is unique and follows the header of its metric.
fn scrape(addr: SocketAddr) -> BTreeMap<String, f64> {
    let (status, kind, body) = get(addr, "/metrics");
    assert_eq!(
        (status, &*kind),
        (200, "text/plain; version=0.0.4; charset=utf-8")
    );
    let (mut series, mut names, mut name) = (BTreeMap::new(), HashSet::new(), "?");
    for line in body.lines().filter(|line| !line.starts_with("# HELP ")) {
        if let Some((own, kind)) = line.strip_prefix("# TYPE ").and_then(|t| t.split_once(' ')) {
            assert!(names.insert(own), "{line}");
            assert!(
                own.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_'),
                "{line}"
            );
            assert!(
                kind == "untyped" || (kind == "counter") == own.ends_with("_total"),
                "{line}"
            );
            name = own;
            continue;
        }
        assert!(line.starts_with(name), "{line}");
        let (key, value) = line.rsplit_once(' ').unwrap();
        let key = key
            .replace("{server_id=\"n1\"}", "")
            .replace("server_id=\"n1\",", "");
        let key = key.strip_prefix("gnatsd_").unwrap().to_owned();
        assert_eq!(series.insert(key, value.parse().unwrap()), None, "{line}");
    }
    series
}

fn user(name: &str, in_msgs: u64) -> OwnerTotals {
    OwnerTotals {
        name: name.into(),
        is_route: false,
        traffic: Traffic {
            in_msgs,
            ..Traffic::default()
        },
        slow_consumers: 0,
    }
}

#[test]
fn figures_have_the_names_of_the_exporter_and_their_own() {
    let mut report = reported(ShardStats {
        in_msgs: 7,
        lane_stalled: std::time::Duration::from_millis(1500),
        denied_publishes: 2,
        ..ShardStats::default()
    });
    (report.run.turns, report.run.turns_over) = (10, [4, 3, 0, 0, 0, 0]);
    let (addr, _) = serve(FakeShards {
        stats: vec![report],
        ..FakeShards::default()
    });
    let series = scrape(addr);
    for (name, value) in [
        ("varz_in_msgs", 7.0),
        ("varz_ping_interval", 120e9),
        ("varz_slow_consumer_stats_clients", 0.0),
        ("varz_http_req_stats", 0.0),
        ("varz_http_req_stats_metrics", 1.0),
        ("varz_server_name{value=\"n1\"}", 1.0),
        ("connz_total", 0.0),
        ("subsz_num_cache", 0.0),
        ("routez_num_routes", 0.0),
        ("healthz_status", 0.0),
        ("healthz_status_value{value=\"ok\"}", 1.0),
        ("in_msgs_total", 7.0),
        ("shard_in_msgs_total{shard=\"0\"}", 7.0),
        ("shard_lane_stalled_seconds_total{shard=\"0\"}", 1.5),
        ("shard_turn_seconds_bucket{shard=\"0\",le=\"0.002\"}", 7.0),
        ("shard_turn_seconds_bucket{shard=\"0\",le=\"+Inf\"}", 10.0),
        ("denied_operations_total{operation=\"publish\"}", 2.0),
        ("connections_closed_total{reason=\"Stale Connection\"}", 0.0),
        ("lame_duck_mode", 0.0),
        ("members_missing", 0.0),
        (
            r#"accstatz_received_messages{account="$G",account_id="$G",account_name="$G"}"#,
            7.0,
        ),
    ] {
        assert_eq!(series.get(name), Some(&value), "{name}");
    }
    assert!(series["varz_start"] > 1e12 && series["varz_mem"] > 1e5);
}

#[test]
fn new_figure_needs_one_entry() {
    let (pages, query) = (pages(), Query::parse(b""));
    let request = pages.request(&query);
    let figure = field("new", Source::SumAndEachShard(|_| 3)).counter("news", "News.");
    let varz = Varz {
        figures: &[figure],
        reports: vec![reported(ShardStats::default())],
        ..Varz::new(&request).unwrap()
    };
    let mut out = Exposition::new("p", "s");
    exporter::write(&mut out, &varz, &Survey::default()).unwrap();
    write_figure(&mut out, &varz, &figure);
    let text = String::from_utf8(out.into_bytes()).unwrap();
    for name in ["p_varz_new{", "p_news_total{", "p_shard_news_total{"] {
        assert!(
            text.lines()
                .any(|line| line.starts_with(name) && line.ends_with(" 3")),
            "{text}"
        );
    }
}

#[test]
fn series_of_users_are_limited_and_none_falls() {
    let (addr, fake) = serve(FakeShards::default());
    let users = |range: std::ops::Range<u64>| range.map(|n| user(&format!("u{n:04}"), 1));
    // Each of these names could be mistaken for another series.
    let odd = ["", NO_USER, OTHER_OWNERS, "a\"} 1\nb\\"].map(|name| user(name, 1));
    fake.owners
        .lock()
        .unwrap()
        .extend(users(1000..2500).chain(odd));
    let before = scrape(addr);
    fake.owners.lock().unwrap().extend(users(0..1000));
    let after = scrape(addr);
    let of_users = |all: &BTreeMap<String, f64>| -> Vec<(String, f64)> {
        let own = all
            .iter()
            .filter(|(name, _)| name.starts_with("user_in_msgs_total{"));
        own.map(|(name, value)| (name.clone(), *value)).collect()
    };
    assert!(of_users(&after).len() <= USERS_MAX + 2);
    assert!(
        of_users(&before)
            .iter()
            .all(|(name, value)| after[name] >= *value)
    );
    assert_eq!(
        of_users(&after).iter().map(|(_, value)| value).sum::<f64>(),
        2504.0
    );
    assert_eq!(after[r#"user_in_msgs_total{user="a\"} 1\nb\\"}"#], 1.0);
}

#[test]
fn manual_names_every_series_and_their_number() {
    let manual = include_str!("../../../../configs/manual/reference/monitoring.md");
    let series = |shards: u16| {
        let report = |shard| ShardReport {
            shard,
            ..ShardReport::default()
        };
        let fake = FakeShards {
            stats: (0..shards).map(report).collect(),
            owners: vec![user("u", 1)].into(),
            ..FakeShards::default()
        };
        scrape(serve(fake).0)
    };
    let (one, two) = (series(1), series(2));
    for key in one.keys() {
        let name = key.split('{').next().unwrap();
        let family = format!("`{}_*`", name.split('_').next().unwrap());
        let is_named = manual.contains(&format!("`{name}`")) || manual.contains(&family);
        assert!(
            is_named || name.starts_with("shard_turn_seconds_"),
            "{name}"
        );
    }
    let per_shard = two.len() - one.len();
    assert!(
        manual.contains(&format!(
            "275 series for the server, {per_shard} for each shard"
        )),
        "{per_shard}"
    );
    // A cluster, gateways, TLS, WebSocket and requests for further pages add up to 50 series.
    let of_accounts = one
        .keys()
        .filter(|key| key.starts_with("accstatz_"))
        .count();
    assert!(
        one.len() - per_shard - OWNER_SERIES.len() - of_accounts + 50 <= 275,
        "{}",
        one.len()
    );
}

#[test]
fn the_pages_name_the_commit_of_the_build() {
    let mut config = config();
    config.info.git_commit = Some("1a2b3c4".into());
    let addr = serve_config(&Arc::default(), Arc::new(Published::new(config)));
    assert_eq!(page(addr, "/varz")["git_commit"], "1a2b3c4");
    assert_eq!(page(addr, "/statez")["server"]["git_commit"], "1a2b3c4");
    let (_, _, body) = get(addr, "/metrics");
    let line = body
        .lines()
        .find(|line| line.starts_with("gnatsd_build_info{"));
    let labels = r#"version="2.0.0",git_commit="1a2b3c4"} 1"#;
    assert!(line.is_some_and(|line| line.ends_with(labels)), "{line:?}");
}
