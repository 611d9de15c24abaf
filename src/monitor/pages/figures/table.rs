//! Table of all figures of the server and its shards. A new figure is one entry in it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use gnatsd_access::auth::jwt::unverified_claims;
use gnatsd_access::tls::TlsOptions;
use gnatsd_access::tls::TlsServer;
use gnatsd_config::{Options, RemoteOptions};
use gnatsd_core::client::CloseReason;
use gnatsd_core::port::PortKind;
use gnatsd_core::time::Time;
use gnatsd_host::text::host_port;
use serde_json::{Value, json};

use super::Source::{
    EachShard, EachShardText, Server, Sum, SumAndEachShard, SumByKind, SumOfClients,
};
use super::{ByKind, Figure, Varz, field};
use crate::monitor::pages::jsz;
use crate::monitor::shards::sum;
use crate::monitor::{format, process};

/// TLS handshake timeout reported by `/varz` when TLS is not configured, in seconds. Source: the
/// nats-server 2.x default.
const TLS_TIMEOUT_S: f64 = 2.0;

/// All `/varz` fields, in output order.
///
/// The gnatsd 1.2.0 fields come first, in their original order, followed by nats-server 2.x
/// additions and then this server's own extensions.
pub(super) const FIGURES: &[Figure] = &[
    field("server_id", Server(|v| v.info.server_id.as_str().into())),
    field("version", Server(|v| v.info.version.as_str().into())),
    field("proto", Server(|v| v.info.proto.into())),
    field(
        "git_commit",
        Server(|v| v.info.git_commit.as_deref().into()),
    ),
    field("go", Server(|v| v.info.go.as_str().into())),
    field("host", Server(|v| v.info.host.as_str().into())),
    field("auth_required", Server(|v| if_true(v.info.auth_required))),
    field("tls_required", Server(|v| if_true(v.info.tls_required))),
    field("tls_verify", Server(|v| if_true(v.info.tls_verify))),
    field(
        "connect_urls",
        Server(|v| if_not_empty(&v.info.connect_urls)),
    ),
    field("addr", Server(|v| v.options.host.as_str().into())),
    field(
        "max_connections",
        Server(|v| v.options.max_connections.into()),
    ),
    field(
        "max_subscriptions",
        Server(|v| if_not_0(v.limits.subscriptions_max)),
    ),
    field(
        "ping_interval",
        Server(|v| nanos(v.limits.ping_interval).into()),
    ),
    field("ping_max", Server(|v| v.limits.ping_max.into())),
    field("http_host", Server(|v| v.options.http_host.as_str().into())),
    field("http_port", Server(|v| v.options.http_port.into())),
    field("https_port", Server(|v| v.options.https_port.into())),
    field(
        "auth_timeout",
        Server(|v| v.options.authorization.timeout.as_secs_f64().into()),
    ),
    field(
        "max_control_line",
        Server(|v| v.limits.control_line_bytes_max.into()),
    ),
    field("cluster", Server(cluster)),
    field("tls_timeout", Server(|v| tls_timeout_s(v.options).into())),
    field("port", Server(|v| v.info.port.into())),
    field("max_payload", Server(|v| v.limits.payload_bytes_max.into())),
    field("start", Server(|v| v.request.time(Time::ZERO).into())),
    field("now", Server(|v| v.request.time(v.now).into())),
    field(
        "uptime",
        Server(|v| format::uptime(v.now.since(Time::ZERO)).into()),
    ),
    field("mem", Server(|_| process::resident_bytes().into())),
    field("cores", Server(|v| v.request.pages.cores.into())),
    field(
        "cpu",
        Server(|v| v.request.pages.history().cpu_percent().into()),
    ),
    field("shard", EachShard(|r| r.shard.into())),
    field("connections", SumAndEachShard(|r| r.engine.connections))
        .gauge("connections", "Open client connections."),
    field("total_connections", Sum(|r| r.engine.connections_total)).counter(
        "connections_opened",
        "Client connections accepted, including refused ones.",
    ),
    field("routes", Sum(|r| r.engine.routes)),
    field("remotes", Sum(|r| r.engine.routes)),
    field("in_msgs", SumAndEachShard(|r| r.engine.in_msgs))
        .counter("in_msgs", "Messages received from clients and routes."),
    field("out_msgs", SumAndEachShard(|r| r.engine.out_msgs))
        .counter("out_msgs", "Messages delivered to clients and routes."),
    field("in_bytes", SumAndEachShard(|r| r.engine.in_bytes))
        .counter("in_bytes", "Payload received from clients and routes."),
    field("out_bytes", SumAndEachShard(|r| r.engine.out_bytes))
        .counter("out_bytes", "Payload delivered to clients and routes."),
    field("slow_consumers", Sum(|r| r.engine.slow_consumers)).counter(
        "slow_consumers",
        "Connections closed because they read too slowly.",
    ),
    field("max_pending", Server(|v| v.limits.pending_bytes_max.into())),
    field(
        "write_deadline",
        Server(|v| nanos(v.limits.write_deadline).into()),
    ),
    field("subscriptions", Sum(|r| r.engine.interest.subscriptions)),
    field(
        "http_req_stats",
        Server(|v| v.request.pages.request_counts().into_iter().collect()),
    ),
    field(
        "config_load_time",
        Server(|v| v.request.time(v.request.config.loaded).into()),
    ),
    field(
        "server_name",
        Server(|v| v.info.server_name.as_str().into()),
    ),
    field("in_client_msgs", SumOfClients(|r| r.engine.in_msgs))
        .counter("in_client_msgs", "Messages received from clients."),
    field("in_client_bytes", SumOfClients(|r| r.engine.in_bytes))
        .counter("in_client_bytes", "Payload received from clients."),
    field("out_client_msgs", SumOfClients(|r| r.engine.out_msgs))
        .counter("out_client_msgs", "Messages delivered to clients."),
    field("out_client_bytes", SumOfClients(|r| r.engine.out_bytes))
        .counter("out_client_bytes", "Payload delivered to clients."),
    field("stale_connections", Sum(|r| r.engine.stale_connections)).counter(
        "stale_connections",
        "Connections closed because of unanswered PINGs.",
    ),
    field("stalled_clients", Sum(|r| r.engine.stalled_clients)).counter(
        "stalled_clients",
        "Pauses of publishers for a lagging subscriber.",
    ),
    field(
        "tls_cert_not_after",
        Server(|v| certificate_end(v.request.config.tls(PortKind::Client))),
    ),
    field("slow_consumer_stats", SumByKind(ByKind::slow_consumers)),
    field(
        "stale_connection_stats",
        SumByKind(ByKind::stale_connections),
    ),
    field(
        "http_base_path",
        Server(|v| v.options.monitoring.base_path.as_str().into()),
    ),
    field(
        "config_digest",
        Server(|v| v.request.config.digest.as_str().into()),
    ),
    field("tags", Server(|v| if_not_empty(&v.options.monitoring.tags))),
    field("metadata", Server(metadata)).not_exported(),
    field(
        "trusted_operators_jwt",
        Server(|v| operators(v, |jwt| jwt.into())),
    )
    .not_exported(),
    field(
        "trusted_operators_claim",
        Server(|v| operators(v, |jwt| unverified_claims(jwt).into())),
    )
    .not_exported(),
    field("system_account", Server(system_account)),
    // The number of threads that serve connections has this name in Go.
    field("gomaxprocs", Sum(|r| u64::from(!r.owns_routes))),
    field("leafnodes", Sum(|r| r.engine.leaves))
        .gauge("leafnodes", "Open connections to leaf nodes and hubs."),
    field("gateways", Sum(|r| r.engine.gateways)).gauge(
        "gateways",
        "Other clusters that this server is connected to.",
    ),
    field("gateway", Server(gateway)),
    field("leaf", Server(leaf)),
    field("mqtt", Server(mqtt)),
    field(
        "jetstream",
        Server(|v| jsz::summary(v.request.pages).into()),
    ),
    field("websocket", Server(websocket)),
    field("ws_connect_urls", Server(websocket_urls)),
    field(
        "websocket_connections",
        Sum(|r| r.engine.websocket_connections),
    )
    .gauge(
        "websocket_connections",
        "Open client connections that use WebSocket.",
    ),
    field("mqtt_connections", Sum(|r| r.engine.mqtt_connections))
        .gauge("mqtt_connections", "Open client connections that use MQTT."),
    field("mqtt_store_failures", Sum(|r| r.engine.mqtt_store_failures)).counter(
        "mqtt_store_failures",
        "MQTT clients that were refused or closed because the streams had failed them.",
    ),
    field("lame_duck_mode", Server(|v| v.info.ldm.into()))
        .gauge("lame_duck_mode", "Whether the server is in lame duck mode."),
    field(
        "failed_reloads",
        Server(|v| v.request.config.failed_reloads.into()),
    )
    .counter(
        "failed_reloads",
        "Reloads of the configuration that have failed.",
    ),
    field(
        "last_reload_failed",
        Server(|v| v.request.config.has_failed_reload.into()),
    )
    .gauge("last_reload_failed", "Whether the last reload has failed."),
    field(
        "msgs_without_subscribers",
        Sum(|r| r.engine.msgs_without_subscribers),
    )
    .counter(
        "msgs_without_subscribers",
        "Messages of clients that matched no subscription.",
    ),
    field(
        "refused_logins",
        Sum(|r| r.engine.closes[CloseReason::AuthenticationFailure as usize]),
    )
    .counter(
        "refused_logins",
        "Clients and routes closed because of their credentials.",
    ),
    field(
        "refused_http_logins",
        Server(|v| v.request.pages.refused_logins.load(Relaxed).into()),
    )
    .counter(
        "refused_http_logins",
        "Requests to the monitoring port with wrong credentials.",
    ),
    field("refused_origins", Sum(|r| r.refused_origins)).counter(
        "refused_origins",
        "WebSocket requests from an origin that is not allowed.",
    ),
    field("dropped_requests", Sum(|r| r.engine.dropped_requests)).counter(
        "dropped_requests",
        "Imported requests forgotten because too many waited for a reply.",
    ),
    field(
        "dropped_at_leafnodes",
        Sum(|r| r.engine.dropped_at_leafnodes),
    )
    .counter(
        "dropped_at_leafnodes",
        "Messages dropped at a leaf connection, for any reason.",
    ),
    field("dropped_at_gateways", Sum(|r| r.engine.dropped_at_gateways)).counter(
        "dropped_at_gateways",
        "Messages dropped at a connection to another cluster, for any reason.",
    ),
    field("denied_operations", Server(denied_operations))
        .counter(
            "denied_operations",
            "Operations that permissions have refused.",
        )
        .by("operation"),
    field("closed_connections", Server(closes))
        .counter("connections_closed", "Client connections that have ended.")
        .by("reason"),
    field(
        "max_subscription_bytes",
        Server(|v| if_not_0(v.limits.subscription_bytes_max)),
    ),
    field(
        "max_client_memory",
        Server(|v| if_limited(v.limits.client_memory_max)),
    ),
    field("client_memory", SumAndEachShard(|r| r.engine.client_memory)).gauge(
        "client_memory",
        "Bytes in use for output, input and subscriptions.",
    ),
    field("closed_for_memory", Sum(|r| r.engine.closed_for_memory)).counter(
        "closed_for_memory",
        "Clients closed because of max_client_memory.",
    ),
    field(
        "refused_subscriptions",
        Sum(|r| r.engine.refused_subscriptions),
    )
    .counter(
        "refused_subscriptions",
        "Subscriptions refused because of a limit.",
    ),
    field("crossed_in", EachShard(|r| r.engine.crossed_in))
        .counter("crossed_in", "Messages received from other shards."),
    field("crossed_out", EachShard(|r| r.engine.crossed_out)).counter(
        "crossed_out",
        "Messages sent to other shards, once for each.",
    ),
    field(
        "crossing_share",
        Server(|v| v.request.pages.history().crossing_share().into()),
    )
    .gauge(
        "crossing_share",
        "Share of the last second's messages that went to another shard.",
    ),
    field("moves", SumAndEachShard(|r| r.engine.moved_in)).counter(
        "moves",
        "Connections that have moved in from another shard.",
    ),
    field("halts", EachShard(|r| r.engine.halts))
        .counter("halts", "Pauses of the input while connections moved."),
    field("halted_us", EachShard(|r| micros(r.engine.halted)))
        .counter("halted_seconds", "Total time of the pauses for moves.")
        .divided_by(1e6),
    field("lane_depth", EachShard(|r| r.lane_depth)).gauge(
        "lane_depth",
        "Batches that wait in the lanes to other shards.",
    ),
    field("lane_stalls", EachShard(|r| r.engine.lane_stalls))
        .counter("lane_stalls", "Waits of connections for room in a lane."),
    field(
        "lane_stalled_us",
        EachShard(|r| micros(r.engine.lane_stalled)),
    )
    .counter(
        "lane_stalled_seconds",
        "Time that connections waited for room in a lane.",
    )
    .divided_by(1e6),
    field("parked_ms", EachShard(|r| micros(r.run.parked) / 1000))
        .counter("parked_seconds", "Time that the shard has slept.")
        .divided_by(1e3),
    field("turns", EachShard(|r| r.run.turns)),
    field("longest_turn_us", EachShard(|r| micros(r.run.longest_turn)))
        .gauge("longest_turn_seconds", "Duration of the longest turn.")
        .divided_by(1e6),
    // What most of the longest turn was spent on.
    field(
        "longest_turn_cause",
        EachShardText(|r| r.longest_turn_cause),
    ),
    // Numbers of turns that took longer than `gnatsd_shards::TURN_LIMITS`.
    field("turns_over_1ms", EachShard(|r| r.run.turns_over[0])),
    field("turns_over_2ms", EachShard(|r| r.run.turns_over[1])),
    field("turns_over_4ms", EachShard(|r| r.run.turns_over[2])),
    field("turns_over_8ms", EachShard(|r| r.run.turns_over[3])),
    field("turns_over_16ms", EachShard(|r| r.run.turns_over[4])),
    field("turns_over_32ms", EachShard(|r| r.run.turns_over[5])),
    field("long_turns", EachShard(|r| r.run.long_turns))
        .counter("long_turns", "Turns that were long enough for a warning."),
    field("rechosen", EachShard(|r| r.engine.rechosen)).counter(
        "rechosen",
        "Queue messages passed on because the member had left.",
    ),
    field("congestions", EachShard(|r| r.engine.congestions)).counter(
        "congestions",
        "Pauses of other shards while queue messages waited.",
    ),
    // Always 0, because publishers wait instead. Existing dashboards show it.
    field("rechoice_dropped", EachShard(|_| 0)),
    field("rescues", EachShard(|r| r.run.rescues))
        .counter("rescues", "Work found without a wake-up, which is a bug."),
];

/// Returns the `cluster` object for `/varz`, which has at most a name without routes.
fn cluster(page: &Varz<'_>) -> Value {
    let Some(cluster) = &page.options.cluster else {
        return object([("name", page.options.cluster_name().into())]);
    };
    let urls = cluster.routes.iter();
    let urls: Vec<String> = urls.map(|url| host_port(&url.host, url.port)).collect();
    let tls = cluster.tls.as_ref();
    let fields = [
        ("addr", cluster.host.as_str().into()),
        ("cluster_port", page.request.config.route_port().into()),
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
        ("tls_required", if_true(tls.is_some())),
        // Both sides of a route always check the certificate of the other one.
        ("tls_verify", if_true(tls.is_some())),
        ("pool_size", if_not_0(cluster.pool_size as usize)),
        ("write_deadline", cluster.write_deadline.map(nanos).into()),
        (
            "tls_cert_not_after",
            certificate_end(page.request.config.tls(PortKind::Route)),
        ),
    ];
    object(fields)
}

/// Returns the `websocket` object, which is empty without a port for WebSocket clients.
fn websocket(page: &Varz<'_>) -> Value {
    let port = page.request.config.ports.get(PortKind::WebSocket);
    let (Some(options), Some(port)) = (&page.options.websocket, port) else {
        return json!({});
    };
    let advertise = options.advertise.as_ref().map(|to| match to.port {
        Some(port) => host_port(&to.host, port),
        None => to.host.clone(),
    });
    let origins = options.upgrade.allowed_origins.iter();
    let origins: Vec<String> = origins.map(ToString::to_string).collect();
    let fields = [
        ("host", options.host.as_str().into()),
        ("port", port.number.into()),
        ("advertise", advertise.into()),
        (
            "no_auth_user",
            options.authorization.no_auth_user.as_deref().into(),
        ),
        (
            "handshake_timeout",
            options.handshake_timeout.map(nanos).into(),
        ),
        (
            "auth_timeout",
            options.auth_timeout.map(|time| time.as_secs_f64()).into(),
        ),
        ("no_tls", if_true(options.no_tls)),
        ("tls_map", if_true(options.maps_certificates())),
        ("tls_pinned_certs", pinned_certs(options.tls.as_ref())),
        ("same_origin", if_true(options.upgrade.same_origin)),
        ("allowed_origins", if_not_empty(&origins)),
        ("compression", if_true(options.upgrade.compression)),
        ("tls_cert_not_after", certificate_end(port.tls.as_ref())),
    ];
    object(fields)
}

/// Returns the `mqtt` object, which is empty without a port for MQTT.
fn mqtt(page: &Varz<'_>) -> Value {
    let port = page.request.config.ports.get(PortKind::Mqtt);
    let (Some(options), Some(port)) = (&page.options.mqtt, port) else {
        return json!({});
    };
    let (tls, sessions) = (options.tls.as_ref(), &options.sessions);
    object([
        ("host", options.host.as_str().into()),
        ("port", port.number.into()),
        (
            "no_auth_user",
            options.authorization.no_auth_user.as_deref().into(),
        ),
        (
            "auth_timeout",
            options.auth_timeout.map(|time| time.as_secs_f64()).into(),
        ),
        ("tls_map", if_true(options.maps_certificates())),
        (
            "tls_timeout",
            tls.map(|tls| tls.timeout.as_secs_f64()).into(),
        ),
        ("tls_pinned_certs", pinned_certs(tls)),
        (
            "js_domain",
            Some(&*sessions.domain).filter(|it| !it.is_empty()).into(),
        ),
        ("ack_wait", nanos(sessions.ack_wait).into()),
        ("max_ack_pending", sessions.max_ack_pending.into()),
        ("tls_cert_not_after", certificate_end(port.tls.as_ref())),
    ])
}

/// Returns the fingerprints in `pinned_certs` in hexadecimal, or null if there are none.
fn pinned_certs(tls: Option<&TlsOptions>) -> Value {
    let hex = |key: &[u8; 32]| key.iter().map(|byte| format!("{byte:02x}")).collect();
    let pinned: Vec<String> = tls
        .iter()
        .flat_map(|tls| &tls.pinned_certs)
        .map(hex)
        .collect();
    if_not_empty(&pinned)
}

/// Returns the `gateway` object without the logins. It is empty without that block.
fn gateway(page: &Varz<'_>) -> Value {
    let (kind, config) = (PortKind::Gateway, &page.request.config);
    let (Some(options), Some(address)) = (&page.options.gateway, page.options.address(kind)) else {
        return json!({});
    };
    let tls = options.tls.as_ref();
    let listed = options.clusters.iter().map(|it| {
        let urls = Value::from_iter(it.remote.urls.iter().map(ToString::to_string));
        json!({"name": it.remote.name, "urls": urls})
    });
    let port = config.ports.get(kind).map_or(0, |it| it.number);
    let (shown_host, shown_port) = address.advertised(port);
    let advertise = address.advertise.map(|_| host_port(shown_host, shown_port));
    object([
        ("name", options.name.as_str().into()),
        ("host", address.host.into()),
        ("port", port.into()),
        ("auth_timeout", options.login.timeout.as_secs_f64().into()),
        ("tls_timeout", tls.map(|it| it.timeout.as_secs_f64()).into()),
        ("tls_required", if_true(tls.is_some())),
        ("tls_verify", if_true(tls.is_some())),
        ("advertise", advertise.into()),
        (
            "connect_retries",
            if_not_0(options.connect_retries as usize),
        ),
        (
            "gateways",
            (!options.clusters.is_empty())
                .then(|| Value::from_iter(listed))
                .into(),
        ),
        ("reject_unknown", if_true(options.rejects_unknown)),
        ("write_deadline", options.write_deadline.map(nanos).into()),
        ("tls_cert_not_after", certificate_end(config.tls(kind))),
    ])
}

/// Returns the `leaf` object, which is empty without a port for leaf nodes and without remotes.
fn leaf(page: &Varz<'_>) -> Value {
    let Some(options) = &page.options.leaves else {
        return json!({});
    };
    let tls = options.tls.as_ref();
    let of_port = page.request.config.ports.get(PortKind::Leaf).map(|port| {
        [
            ("host", options.host.as_str().into()),
            ("port", port.number.into()),
            (
                "auth_timeout",
                options.authorization.timeout.as_secs_f64().into(),
            ),
            (
                "tls_timeout",
                tls.map(|tls| tls.timeout.as_secs_f64()).into(),
            ),
            ("tls_required", if_true(tls.is_some())),
            (
                "tls_verify",
                if_true(tls.is_some_and(|tls| tls.verify || tls.verify_and_map)),
            ),
            ("tls_cert_not_after", certificate_end(port.tls.as_ref())),
        ]
    });
    let remotes = (!options.remotes.is_empty())
        .then(|| ("remotes", options.remotes.iter().map(remote).collect()));
    object(of_port.into_iter().flatten().chain(remotes))
}

/// Describes a remote without its login.
fn remote(RemoteOptions { remote, .. }: &RemoteOptions) -> Value {
    let deny = object([
        ("exports", if_not_empty(&remote.deny_exports)),
        ("imports", if_not_empty(&remote.deny_imports)),
    ]);
    object([
        ("local_account", (*remote.account).into()),
        (
            "urls",
            remote.urls.iter().map(ToString::to_string).collect(),
        ),
        ("deny", Some(deny).filter(|it| *it != json!({})).into()),
    ])
}

/// Returns an object with the fields that are not `null`.
fn object(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    fields
        .into_iter()
        .filter(|(_, value)| !value.is_null())
        .collect()
}

fn websocket_urls(page: &Varz<'_>) -> Value {
    let port = page.request.config.ports.get(PortKind::WebSocket);
    port.map_or(Value::Null, |port| if_not_empty(&port.connect_urls))
}

/// Lists what `show` makes of the JWT of each operator.
fn operators(page: &Varz<'_>, show: fn(&str) -> Value) -> Value {
    let trust = page.options.authorization.trust.as_ref();
    trust.map_or(Value::Null, |it| {
        it.operators.iter().map(|it| show(&it.jwt)).collect()
    })
}

fn system_account(page: &Varz<'_>) -> Value {
    let account = page.request.config.accounts.system();
    account.map(|account| &**account.name()).into()
}

fn metadata(page: &Varz<'_>) -> Value {
    let metadata = &page.options.monitoring.metadata;
    if metadata.is_empty() {
        Value::Null
    } else {
        json!(metadata)
    }
}

fn denied_operations(page: &Varz<'_>) -> Value {
    json!({
        "publish": sum(&page.reports, |r| r.engine.denied_publishes),
        "subscribe": sum(&page.reports, |r| r.engine.denied_subscriptions),
    })
}

/// Returns the number of client connections that have ended, for every reason.
fn closes(page: &Varz<'_>) -> Value {
    let reports = page.reports.iter().filter(|report| !report.owns_routes);
    let count = |reason| {
        reports
            .clone()
            .map(|r| r.engine.closes[reason as usize])
            .sum::<u64>()
    };
    let reasons = CloseReason::ALL.into_iter();
    reasons
        .map(|reason| (reason.text(), count(reason)))
        .collect()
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
