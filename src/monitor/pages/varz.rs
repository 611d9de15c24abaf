//! `/varz`: general information and statistics of the server, from the table in `figures`.

use gnatsd_edge::shard::control::ShardReport;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;

use super::figures::{Figure, Source, Varz};
use super::{Content, PageError, Request};

/// Creates the `/varz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    request.json(&Varz::new(request)?)
}

impl Serialize for Varz<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut page = serializer.serialize_map(None)?;
        for figure in self.figures {
            match (figure.source, figure.total(self)) {
                (_, Value::Null) => {}
                // A `Value` would sort these fields.
                (Source::SumByKind(split), _) => {
                    page.serialize_entry(figure.name, &split(&self.reports))?;
                }
                (_, value) => page.serialize_entry(figure.name, &value)?,
            }
        }
        let shards = self
            .reports
            .iter()
            .map(|report| ShardInfo(self.figures, report));
        page.serialize_entry("shards", &shards.collect::<Vec<_>>())?;
        page.end()
    }
}

/// Entry in the `shards` array of `/varz`.
struct ShardInfo<'a>(&'a [Figure], &'a ShardReport);

impl Serialize for ShardInfo<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let figures = self.0.iter();
        serializer
            .collect_map(figures.filter_map(|figure| Some((figure.name, figure.of_shard(self.1)?))))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Arc;
    use std::time::Duration;

    use gnatsd_config::Options;
    use gnatsd_core::engine::Limits;
    use gnatsd_core::engine::snapshot::{InterestStats, ShardStats};
    use gnatsd_core::proto::info::ServerInfo;
    use gnatsd_core::time::Time;
    use gnatsd_host::published::Published;
    use gnatsd_shards::LoopStats;

    use super::*;
    use crate::monitor::ActiveConfig;
    use crate::monitor::pages::figures::Source::{EachShard, Server, Sum, SumAndEachShard};
    use crate::monitor::pages::figures::field;
    use crate::monitor::query::Query;
    use crate::monitor::tests::{
        self, FakeShards, config, get, keys, page, reported, serve, serve_config,
    };

    #[test]
    fn new_figure_needs_one_entry() {
        let pages = tests::pages();
        let query = Query::parse(b"");
        let request = pages.request(&query);
        let report = |lane_depth| ShardReport {
            lane_depth,
            ..ShardReport::default()
        };
        let page = Varz {
            figures: &[
                field("sum", Sum(|r| r.lane_depth)),
                field("new", SumAndEachShard(|r| r.lane_depth)),
                field("none", Server(|_| Value::Null)),
                field("name", Server(|v| v.info.server_name.as_str().into())),
                field("each", EachShard(|r| r.lane_depth + 1)),
            ],
            reports: vec![report(3), report(4)],
            ..Varz::new(&request).unwrap()
        };
        assert_eq!(
            serde_json::to_string(&page).unwrap(),
            r#"{"sum":7,"new":7,"name":"n1","shards":[{"new":3,"each":4},{"new":4,"each":5}]}"#
        );
    }

    #[test]
    fn names_are_unique() {
        let (pages, query) = (tests::pages(), Query::parse(b""));
        let request = pages.request(&query);
        let figures = Varz::new(&request).unwrap().figures;
        let names: HashSet<&str> = figures.iter().map(|figure| figure.name).collect();
        assert_eq!(names.len(), figures.len());
        assert!(!names.contains("shards"));
    }

    #[test]
    fn released_fields_keep_their_order_and_format() {
        let shard = |n: u64| {
            reported(ShardStats {
                connections: n,
                connections_total: 2 * n,
                in_msgs: 10 * n,
                in_bytes: 100 * n,
                out_msgs: 20 * n,
                out_bytes: 200 * n,
                slow_consumers: n,
                stale_connections: 2 * n,
                stalled_clients: 3 * n,
                closed: n,
                interest: InterestStats {
                    subscriptions: 4 * n,
                    ..InterestStats::default()
                },
                ..ShardStats::default()
            })
        };
        let (addr, _) = serve(FakeShards {
            stats: vec![shard(1), shard(2)],
            ..FakeShards::default()
        });
        let (_, _, body) = get(addr, "/varz");
        let want = "server_id version proto go host addr max_connections ping_interval ping_max http_host \
            http_port https_port auth_timeout max_control_line cluster tls_timeout port max_payload start now \
            uptime mem cores cpu connections total_connections routes remotes in_msgs out_msgs in_bytes \
            out_bytes slow_consumers max_pending write_deadline subscriptions http_req_stats config_load_time \
            server_name in_client_msgs in_client_bytes out_client_msgs out_client_bytes stale_connections \
            stalled_clients slow_consumer_stats stale_connection_stats shards";
        // Other fields may be anywhere between them, so a new one does not change this test.
        let want: Vec<_> = want.split_whitespace().collect();
        let mut shown = keys(&body);
        shown.retain(|key| want.contains(key));
        assert_eq!(shown, want);
        for line in [
            "  \"auth_timeout\": 2,",
            "  \"cluster\": {},",
            "  \"ping_interval\": 120000000000,",
            "  \"write_deadline\": 10000000000,",
            "  \"http_port\": -1,",
            "  \"host\": \"example.org\",",
            "  \"port\": 4333,",
            "  \"connections\": 3,",
            "  \"total_connections\": 6,",
            "  \"in_msgs\": 30,",
            "  \"in_bytes\": 300,",
            "  \"out_msgs\": 60,",
            "  \"out_bytes\": 600,",
            "  \"subscriptions\": 12,",
            "  \"slow_consumers\": 3,",
            "  \"stalled_clients\": 9,",
        ] {
            assert!(body.contains(&format!("{line}\n")), "{line} in {body}");
        }
        let page: Value = serde_json::from_str(&body).unwrap();
        assert!(page["mem"].as_u64().unwrap() > 100_000);
        assert_eq!(page["start"], page["config_load_time"]);
        assert!(!body.ends_with('\n'));
    }

    #[test]
    fn replaced_configuration_takes_effect_at_once() {
        let published = Arc::new(Published::new(config()));
        let addr = serve_config(&Arc::default(), Arc::clone(&published));
        let before = page(addr, "/varz");
        assert_eq!(before["max_connections"], 65536);
        assert_eq!(before["max_subscriptions"], Value::Null);
        assert_eq!(before["tls_required"], Value::Null);
        published.replace(ActiveConfig {
            options: Arc::new(Options {
                max_connections: 7,
                limits: Limits {
                    subscriptions_max: 8,
                    ..Limits::default()
                },
                ..Options::default()
            }),
            info: ServerInfo {
                tls_required: true,
                ..config().info
            },
            loaded: Time(1_000_000_000),
            ..config()
        });
        let after = page(addr, "/varz");
        assert_eq!(after["max_connections"], 7);
        assert_eq!(after["max_subscriptions"], 8);
        assert_eq!(after["tls_required"], true);
        assert_eq!(after["start"], before["start"]);
        assert_ne!(after["config_load_time"], before["config_load_time"]);
        let connz = page(addr, "/connz");
        assert_eq!(connz["server_id"], before["server_id"]);
    }

    #[test]
    fn every_figure_has_its_name_and_unit() {
        let report = ShardReport {
            owns_routes: false,
            shard: 3,
            at: Time::ZERO,
            engine: ShardStats {
                connections: 1,
                in_msgs: 2,
                out_msgs: 4,
                in_bytes: 5,
                out_bytes: 6,
                crossed_in: 7,
                crossed_out: 8,
                lane_stalls: 9,
                lane_stalled: Duration::from_micros(10_999),
                rechosen: 11,
                congestions: 12,
                ..ShardStats::default()
            },
            run: LoopStats {
                turns: 13,
                parks: 14,
                parked: Duration::from_micros(15_999),
                longest_turn: Duration::from_millis(16),
                turns_over: [25, 24, 23, 22, 21, 20],
                long_turns: 17,
                rescues: 18,
            },
            lane_depth: 19,
            refused_origins: 0,
            longest_turn_cause: "writes",
        };
        let (addr, _) = serve(FakeShards {
            stats: vec![report],
            ..FakeShards::default()
        });
        let (_, _, body) = get(addr, "/varz");
        let (_, shards) = body.split_once("\n  \"shards\": ").unwrap();
        let want = "shard:3 connections:1 in_msgs:2 out_msgs:4 in_bytes:5 out_bytes:6 crossed_in:7 \
            crossed_out:8 lane_depth:19 lane_stalls:9 lane_stalled_us:10999 parked_ms:15 turns:13 \
            longest_turn_us:16000 longest_turn_cause:writes turns_over_1ms:25 turns_over_2ms:24 \
            turns_over_4ms:23 turns_over_8ms:22 turns_over_16ms:21 turns_over_32ms:20 long_turns:17 \
            rechosen:11 congestions:12 rechoice_dropped:0 rescues:18";
        let want: Vec<_> = want.split_whitespace().collect();
        let fields = shards.lines().map(|line| line.replace([' ', '"', ','], ""));
        let shown: Vec<_> = fields.filter(|f| want.contains(&f.as_str())).collect();
        assert_eq!(shown, want, "{shards}");
    }
}
