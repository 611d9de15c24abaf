//! `/varz`: general information and statistics of the server.
//!
//! [`FIGURES`] lists all fields of the page. A new figure is one entry in this table.

use std::time::Duration;

use gnatsd_core::engine::Limits;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Value, json};

use super::per_shard::{ShardFigure, ShardInfo};
use super::{PageError, Request};
use crate::config::Options;
use crate::monitor::http::HttpResponse;
use crate::monitor::shards::{ShardUnavailable, sum};
use crate::monitor::{format, process};
use crate::shard::control::ShardReport;
use crate::text::host_port;
use crate::tls::TlsServer;
use Figure::{EachShard, EachShardText, Server, Sum, SumAndEachShard, SumByKind, SumOfClients};

/// TLS handshake timeout reported by `/varz` when TLS is not configured, in seconds. Source: the
/// nats-server 2.x default.
const TLS_TIMEOUT_S: f64 = 2.0;

/// All `/varz` fields, in output order.
///
/// The gnatsd 1.2.0 fields come first, in their original order, followed by nats-server 2.x
/// additions and then this server's own extensions.
const FIGURES: &[(&str, Figure)] = &[
    ("server_id", Server(|v| v.info.server_id.as_str().into())),
    ("version", Server(|v| v.info.version.as_str().into())),
    ("proto", Server(|v| v.info.proto.into())),
    ("go", Server(|v| v.info.go.as_str().into())),
    ("host", Server(|v| v.info.host.as_str().into())),
    ("auth_required", Server(|v| if_true(v.info.auth_required))),
    ("tls_required", Server(|v| if_true(v.info.tls_required))),
    ("tls_verify", Server(|v| if_true(v.info.tls_verify))),
    (
        "connect_urls",
        Server(|v| if_not_empty(&v.info.connect_urls)),
    ),
    ("addr", Server(|v| v.options.host.as_str().into())),
    (
        "max_connections",
        Server(|v| v.options.max_connections.into()),
    ),
    (
        "max_subscriptions",
        Server(|v| if_not_0(v.limits.subscriptions_max)),
    ),
    (
        "ping_interval",
        Server(|v| nanos(v.limits.ping_interval).into()),
    ),
    ("ping_max", Server(|v| v.limits.ping_max.into())),
    ("http_host", Server(|v| v.options.http_host.as_str().into())),
    ("http_port", Server(|v| v.options.http_port.into())),
    ("https_port", Server(|v| v.options.https_port.into())),
    (
        "auth_timeout",
        Server(|v| v.options.authorization.timeout.as_secs_f64().into()),
    ),
    (
        "max_control_line",
        Server(|v| v.limits.control_line_bytes_max.into()),
    ),
    ("cluster", Server(cluster)),
    ("tls_timeout", Server(|v| tls_timeout_s(v.options).into())),
    ("port", Server(|v| v.info.port.into())),
    ("max_payload", Server(|v| v.limits.payload_bytes_max.into())),
    ("start", Server(|v| v.request.time(Time::ZERO).into())),
    ("now", Server(|v| v.request.time(v.now).into())),
    (
        "uptime",
        Server(|v| format::uptime(v.now.since(Time::ZERO)).into()),
    ),
    ("mem", Server(|_| process::resident_bytes().into())),
    ("cores", Server(|v| v.request.pages.cpu.cores().into())),
    ("cpu", Server(|v| v.request.pages.cpu.percent().into())),
    ("shard", EachShard(|r| r.shard.into())),
    ("connections", SumAndEachShard(|r| r.engine.connections)),
    ("total_connections", Sum(|r| r.engine.connections_total)),
    ("routes", Sum(|r| r.engine.routes)),
    ("remotes", Sum(|r| r.engine.routes)),
    ("in_msgs", SumAndEachShard(|r| r.engine.in_msgs)),
    ("out_msgs", SumAndEachShard(|r| r.engine.out_msgs)),
    ("in_bytes", SumAndEachShard(|r| r.engine.in_bytes)),
    ("out_bytes", SumAndEachShard(|r| r.engine.out_bytes)),
    ("slow_consumers", Sum(|r| r.engine.slow_consumers)),
    ("max_pending", Server(|v| v.limits.pending_bytes_max.into())),
    (
        "write_deadline",
        Server(|v| nanos(v.limits.write_deadline).into()),
    ),
    ("subscriptions", Sum(|r| r.engine.interest.subscriptions)),
    (
        "http_req_stats",
        Server(|v| v.request.pages.request_counts().into_iter().collect()),
    ),
    (
        "config_load_time",
        Server(|v| v.request.time(v.request.config.loaded).into()),
    ),
    (
        "server_name",
        Server(|v| v.info.server_name.as_str().into()),
    ),
    ("in_client_msgs", SumOfClients(|r| r.engine.in_msgs)),
    ("in_client_bytes", SumOfClients(|r| r.engine.in_bytes)),
    ("out_client_msgs", SumOfClients(|r| r.engine.out_msgs)),
    ("out_client_bytes", SumOfClients(|r| r.engine.out_bytes)),
    ("stale_connections", Sum(|r| r.engine.stale_connections)),
    ("stalled_clients", Sum(|r| r.engine.stalled_clients)),
    (
        "tls_cert_not_after",
        Server(|v| certificate_end(v.request.config.client_tls.as_ref())),
    ),
    (
        "slow_consumer_stats",
        SumByKind(|r| r.engine.slow_consumers),
    ),
    (
        "stale_connection_stats",
        SumByKind(|r| r.engine.stale_connections),
    ),
    (
        "max_subscription_bytes",
        Server(|v| if_not_0(v.limits.subscription_bytes_max)),
    ),
    (
        "max_client_memory",
        Server(|v| if_limited(v.limits.client_memory_max)),
    ),
    // Memory that clients use now for pending messages, unhandled input and subscriptions, in
    // bytes.
    ("client_memory", SumAndEachShard(|r| r.engine.client_memory)),
    // Number of clients closed because all of them used more than `max_client_memory`.
    ("closed_for_memory", Sum(|r| r.engine.closed_for_memory)),
    // Number of subscriptions refused because the client had reached `max_subscriptions` or
    // `max_subscription_bytes`.
    (
        "refused_subscriptions",
        Sum(|r| r.engine.refused_subscriptions),
    ),
    // Number of messages received from other shards.
    ("crossed_in", EachShard(|r| r.engine.crossed_in)),
    // Number of messages sent to other shards. A message counts once for each receiving shard.
    ("crossed_out", EachShard(|r| r.engine.crossed_out)),
    // Number of batches that currently wait in the queues to other shards.
    ("lane_depth", EachShard(|r| r.lane_depth)),
    // How often a connection had to wait for room in a queue to another shard.
    ("lane_stalls", EachShard(|r| r.engine.lane_stalls)),
    // Total time that connections waited for room in a queue to another shard, in microseconds.
    (
        "lane_stalled_us",
        EachShard(|r| micros(r.engine.lane_stalled)),
    ),
    // Total time that the shard slept, in milliseconds.
    ("parked_ms", EachShard(|r| micros(r.run.parked) / 1000)),
    ("turns", EachShard(|r| r.run.turns)),
    ("longest_turn_us", EachShard(|r| micros(r.run.longest_turn))),
    // What most of the longest turn was spent on.
    (
        "longest_turn_cause",
        EachShardText(|r| r.longest_turn_cause),
    ),
    // Numbers of turns that took longer than `gnatsd_shards::TURN_LIMITS`.
    ("turns_over_1ms", EachShard(|r| r.run.turns_over[0])),
    ("turns_over_2ms", EachShard(|r| r.run.turns_over[1])),
    ("turns_over_4ms", EachShard(|r| r.run.turns_over[2])),
    ("turns_over_8ms", EachShard(|r| r.run.turns_over[3])),
    ("turns_over_16ms", EachShard(|r| r.run.turns_over[4])),
    ("turns_over_32ms", EachShard(|r| r.run.turns_over[5])),
    // Number of turns of the shard's loop that took longer than `gnatsd_shards::LONG_TURN`.
    ("long_turns", EachShard(|r| r.run.long_turns)),
    // Number of queue group messages that went to another member because the selected one had left.
    ("rechosen", EachShard(|r| r.engine.rechosen)),
    // How often clients on other shards could not publish to this one, because too many messages
    // waited for another member.
    ("congestions", EachShard(|r| r.engine.congestions)),
    // Always 0, because publishers wait instead. Existing dashboards show it.
    ("rechoice_dropped", EachShard(|_| 0)),
    // How often the periodic check of the shard found work for which no wake-up had been sent. Any
    // value except 0 indicates a bug.
    ("rescues", EachShard(|r| r.run.rescues)),
];

/// How a `/varz` field is computed and where it appears in the response.
enum Figure {
    /// Server-wide value. The field is omitted if the value is `null`.
    Server(fn(&Varz<'_>) -> Value),
    /// Sum over all shards.
    Sum(fn(&ShardReport) -> u64),
    /// Sum over the shards that serve clients.
    SumOfClients(fn(&ShardReport) -> u64),
    /// Totals broken down by connection type. The gateway and leaf node totals are always zero.
    SumByKind(fn(&ShardReport) -> u64),
    /// Per-shard number, reported in the `shards` array.
    EachShard(fn(&ShardReport) -> u64),
    /// Per-shard string, reported in the `shards` array.
    EachShardText(fn(&ShardReport) -> &'static str),
    /// Number reported both as a server-wide total and per shard in the `shards` array.
    SumAndEachShard(fn(&ShardReport) -> u64),
}

/// Creates the `/varz` page.
pub(super) fn page(request: &Request<'_>) -> Result<HttpResponse, PageError> {
    request.json(&Varz::new(request)?)
}

/// Server state from which the `/varz` response is serialized.
struct Varz<'a> {
    figures: &'a [(&'static str, Figure)],
    request: &'a Request<'a>,
    options: &'a Options,
    limits: &'a Limits,
    info: &'a ServerInfo,
    now: Time,
    reports: Vec<ShardReport>,
}

impl<'a> Varz<'a> {
    /// Collects statistics from all shards for a `/varz` response.
    fn new(request: &'a Request<'a>) -> Result<Self, ShardUnavailable> {
        Ok(Varz {
            figures: FIGURES,
            options: &request.config.options,
            limits: &request.config.options.limits,
            info: &request.config.info,
            now: request.pages.clock.now(),
            reports: request.pages.shards.stats()?,
            request,
        })
    }
}

impl Serialize for Varz<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let sum = |read| sum(&self.reports, read);
        let mut page = serializer.serialize_map(None)?;
        for (name, figure) in self.figures {
            match figure {
                Server(value) => match value(self) {
                    Value::Null => {}
                    value => page.serialize_entry(name, &value)?,
                },
                Sum(read) | SumAndEachShard(read) => page.serialize_entry(name, &sum(*read))?,
                SumOfClients(read) => {
                    let clients = ByKind::new(&self.reports, *read).clients;
                    page.serialize_entry(name, &clients)?;
                }
                SumByKind(read) => {
                    page.serialize_entry(name, &ByKind::new(&self.reports, *read))?;
                }
                EachShard(_) | EachShardText(_) => {}
            }
        }
        let per_shard: Vec<(&str, ShardFigure)> = self
            .figures
            .iter()
            .filter_map(|(name, figure)| match figure {
                EachShard(read) | SumAndEachShard(read) => {
                    Some((*name, ShardFigure::Number(*read)))
                }
                EachShardText(read) => Some((*name, ShardFigure::Text(*read))),
                Server(_) | Sum(_) | SumOfClients(_) | SumByKind(_) => None,
            })
            .collect();
        let shards = self.reports.iter().map(|report| ShardInfo {
            figures: &per_shard,
            report,
        });
        page.serialize_entry("shards", &shards.collect::<Vec<_>>())?;
        page.end()
    }
}

/// Counter broken down by connection type.
#[derive(serde::Serialize)]
struct ByKind {
    clients: u64,
    routes: u64,
    gateways: u64,
    leafs: u64,
}

impl ByKind {
    fn new(reports: &[ShardReport], read: fn(&ShardReport) -> u64) -> Self {
        let sum = |owns_routes| {
            let reports = reports.iter();
            let reports = reports.filter(|report| report.owns_routes == owns_routes);
            reports.map(read).fold(0, u64::saturating_add)
        };
        ByKind {
            clients: sum(false),
            routes: sum(true),
            gateways: 0,
            leafs: 0,
        }
    }
}

/// Returns the `cluster` object for `/varz`, which is empty for a standalone server.
fn cluster(page: &Varz<'_>) -> Value {
    let Some(cluster) = &page.options.cluster else {
        return json!({});
    };
    let urls = cluster.routes.iter();
    let urls: Vec<String> = urls.map(|url| host_port(&url.host, url.port)).collect();
    let tls = cluster.tls.as_ref();
    let fields = [
        ("addr", cluster.host.as_str().into()),
        ("cluster_port", page.request.config.route_port.into()),
        ("auth_timeout", cluster.timeout.as_secs_f64().into()),
        (
            "name",
            Some(&*page.info.cluster)
                .filter(|name| !name.is_empty())
                .into(),
        ),
        ("urls", if_not_empty(&urls)),
        (
            "tls_timeout",
            tls.map(|tls| tls.timeout.as_secs_f64()).into(),
        ),
        (
            "tls_cert_not_after",
            certificate_end(page.request.config.route_tls.as_ref()),
        ),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    fields.collect()
}

/// Returns the certificate's expiry time, or `null` if TLS is disabled.
fn certificate_end(tls: Option<&TlsServer>) -> Value {
    tls.map(TlsServer::not_after_text).into()
}

/// Converts a list to JSON. An empty list becomes `null`, so that the field is omitted.
fn if_not_empty(texts: &[String]) -> Value {
    if texts.is_empty() {
        Value::Null
    } else {
        texts.into()
    }
}

/// Converts a flag to JSON. `false` becomes `null`, so that the field is omitted.
fn if_true(flag: bool) -> Value {
    if flag { flag.into() } else { Value::Null }
}

/// Converts a number to JSON. Zero becomes `null`, so that the field is omitted.
fn if_not_0(number: usize) -> Value {
    if number == 0 {
        Value::Null
    } else {
        number.into()
    }
}

/// Converts a limit to JSON. `usize::MAX` (unlimited) becomes `null`, so that the field is omitted.
fn if_limited(number: usize) -> Value {
    if number == usize::MAX {
        Value::Null
    } else {
        number.into()
    }
}

fn tls_timeout_s(options: &Options) -> f64 {
    let tls = options.tls.as_ref();
    tls.map_or(TLS_TIMEOUT_S, |tls| tls.timeout.as_secs_f64())
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Arc;

    use gnatsd_core::engine::snapshot::{InterestStats, ShardStats};

    use super::*;
    use crate::monitor::ActiveConfig;
    use crate::monitor::http::Query;
    use crate::monitor::tests::{
        self, FakeShards, config, get, keys, page, reported, serve, serve_config,
    };
    use crate::published::Published;

    #[test]
    fn new_figure_needs_one_entry() {
        let pages = tests::pages();
        let query = Query::parse(b"");
        let request = Request {
            callback: None,
            query: &query,
            config: pages.config.read(),
            pages: &pages,
        };
        let report = |lane_depth| ShardReport {
            lane_depth,
            ..ShardReport::default()
        };
        let page = Varz {
            figures: &[
                ("sum", Sum(|r| r.lane_depth)),
                ("new", SumAndEachShard(|r| r.lane_depth)),
                ("none", Server(|_| Value::Null)),
                ("name", Server(|v| v.info.server_name.as_str().into())),
                ("each", EachShard(|r| r.lane_depth + 1)),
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
        let names: HashSet<&str> = FIGURES.iter().map(|(name, _)| *name).collect();
        assert_eq!(names.len(), FIGURES.len());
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
}
