//! Series with the names of prometheus-nats-exporter, which existing dashboards and rules use.
//!
//! A name consists of the page and the path of a field in it. The exporter declares counters as
//! gauges. They stay so, and the real counters have other names.

use std::collections::BTreeMap;

use gnatsd_core::accounts::{Accounts, DEFAULT_ACCOUNT};
use gnatsd_core::engine::snapshot::{ConnQuery, ConnSnapshot, GatewaySnapshot, GatewaysSnapshot};
use jiff::Timestamp;
use serde_json::Value;

use super::exposition::{Exposition, Type};
use crate::monitor::pages::figures::Varz;
use crate::monitor::pages::gatewayz::is_configured;
use crate::monitor::pages::subsz::Subsz;
use crate::monitor::pages::{PageError, healthz};
use crate::monitor::query::{LIMIT_DEFAULT, Query};
use crate::monitor::shards::sum;
use crate::monitor::survey::{Survey, Usage};

/// Fields whose text becomes the label `value` of a series with the value 1.
const TEXTS: [&str; 4] = ["server_id", "server_name", "version", "name"];
/// Fields whose time becomes a number of milliseconds since 1970.
const TIMES: [&str; 2] = ["start", "config_load_time"];
/// Help of each series.
pub(super) const FIELD_HELP: &str =
    "Field of a monitoring page, named as by prometheus-nats-exporter.";
/// Series of each account: the end of the name, and the value.
#[allow(clippy::type_complexity, reason = "the comment above names the parts")]
const ACCOUNT_SERIES: [(&str, fn(&Usage) -> u64); 9] = [
    ("current_connections", |u| u.connections),
    // It includes leaf nodes, but no closed connections.
    ("total_connections", |u| u.connections + u.leaves),
    ("subscriptions", |u| u.subscriptions),
    ("leaf_nodes", |u| u.leaves),
    ("sent_messages", |u| u.traffic.out_msgs),
    ("sent_bytes", |u| u.traffic.out_bytes),
    ("received_messages", |u| u.traffic.in_msgs),
    ("received_bytes", |u| u.traffic.in_bytes),
    ("slow_consumers", |u| u.slow_consumers),
];

/// Series of a connection: the end of the name, and the value.
type ConnSeries = (&'static str, fn(&ConnSnapshot) -> f64);

/// Series that leaf connections and gateways have in common.
const TRAFFIC_SERIES: [ConnSeries; 5] = [
    ("conn_rtt", |it| it.rtt.unwrap_or_default().as_secs_f64()),
    ("conn_in_msgs", |it| it.in_msgs as f64),
    ("conn_out_msgs", |it| it.out_msgs as f64),
    ("conn_in_bytes", |it| it.in_bytes as f64),
    ("conn_out_bytes", |it| it.out_bytes as f64),
];
/// Further series of each leaf connection.
const LEAF_SERIES: [ConnSeries; 2] = [
    ("info", |_| 1.0),
    ("conn_subscriptions_total", |it| it.subscriptions as f64),
];
/// Further series of each gateway connection.
const GATEWAY_SERIES: [ConnSeries; 2] = [
    ("conn_pending_bytes", |it| it.pending_bytes as f64),
    ("conn_subscriptions", |it| it.subscriptions as f64),
];
/// Most leaf connections with series of their own.
const LEAVES_MAX: usize = 1000;

/// Writes the series for all pages that the exporter reads, except `/accstatz` and `/gatewayz`.
pub(super) fn write(
    out: &mut Exposition,
    varz: &Varz<'_>,
    survey: &Survey,
) -> Result<(), PageError> {
    for figure in varz.figures.iter().filter(|figure| figure.is_exported()) {
        write_field(out, "varz", figure.name, &figure.total(varz));
    }
    write_connz(out, varz, survey);
    if varz.request.config.has_leaves() {
        write_leafz(out, varz)?;
    }
    let subsz = serde_json::to_value(Subsz::figures(&varz.reports))?;
    for (name, value) in subsz.as_object().into_iter().flatten() {
        write_field(out, "subsz", name, value);
    }
    for (name, value) in [("total", 0), ("offset", 0), ("limit", LIMIT_DEFAULT)] {
        write_number(out, "subsz", name, value);
    }
    write_number(
        out,
        "routez",
        "num_routes",
        sum(&varz.reports, |r| r.engine.routes),
    );
    write_field(
        out,
        "routez",
        "server_id",
        &varz.info.server_id.as_str().into(),
    );
    write_field(
        out,
        "routez",
        "server_name",
        &varz.info.server_name.as_str().into(),
    );
    let (code, status) = if healthz::check(varz.request.pages, &Query::default()).is_err() {
        (1, "unavailable")
    } else {
        (0, "ok")
    };
    let help = "Result of /healthz, where 0 is healthy.";
    out.metric("healthz_status", Type::Gauge, help)
        .series(&[], code);
    let help = "Result of /healthz, where 1 is healthy.";
    out.metric("healthz_status_value", Type::Gauge, help)
        .series(&[("value", status)], 1 - code);
    Ok(())
}

/// Writes the series for `/accstatz`.
pub(super) fn write_accstatz(
    out: &mut Exposition,
    accounts: &BTreeMap<&str, Usage>,
    table: &Accounts,
) {
    for (name, read) in ACCOUNT_SERIES {
        out.metric(&format!("accstatz_{name}"), Type::Gauge, FIELD_HELP);
        for (account, usage) in accounts {
            let labels = [
                ("account", *account),
                ("account_id", account),
                ("account_name", table.name_tag(account)),
            ];
            out.series(&labels, read(usage));
        }
    }
}

/// Writes the series of the oldest leaf connections. Those of their single subjects are left out.
fn write_leafz(out: &mut Exposition, varz: &Varz<'_>) -> Result<(), PageError> {
    let kind = |name: &str| {
        if name.ends_with("_total") {
            Type::Untyped
        } else {
            Type::Gauge
        }
    };
    let mut leaves = varz.request.pages.shards.leaves(ConnQuery::default())?;
    out.metric("leafz_conn_nodes_total", Type::Untyped, FIELD_HELP)
        .series(&[], leaves.len());
    leaves.sort_unstable_by_key(|it| it.connection.cid);
    // Two remotes of one account can lead to the same hub, and a series must not be repeated.
    let labelled = BTreeMap::from_iter(leaves.iter().take(LEAVES_MAX).map(|leaf| {
        let it = &leaf.connection;
        (
            (
                it.account.name().unwrap_or(DEFAULT_ACCOUNT),
                it.ip.to_string(),
                it.port.to_string(),
                crate::monitor::format::cut(&it.name),
            ),
            it,
        )
    }));
    for (end, read) in LEAF_SERIES.into_iter().chain(TRAFFIC_SERIES) {
        out.metric(&format!("leafz_{end}"), kind(end), FIELD_HELP);
        for ((account, ip, port, name), leaf) in &labelled {
            out.series(
                &[
                    ("account", account),
                    ("account_id", account),
                    ("ip", ip),
                    ("port", port),
                    ("name", name),
                ],
                read(leaf),
            );
        }
    }
    Ok(())
}

/// Writes the series of each gateway connection of a server in the cluster `own`.
pub(super) fn write_gatewayz(out: &mut Exposition, own: &str, state: &GatewaysSnapshot) {
    for (side, is_outbound) in [("outbound", true), ("inbound", false)] {
        let mut write = |end: &str, read: &dyn Fn(&GatewaySnapshot) -> f64| {
            out.metric(
                &format!("gatewayz_{side}_gateway_{end}"),
                Type::Gauge,
                FIELD_HELP,
            );
            for gateway in state
                .connections
                .iter()
                .filter(|it| it.is_outbound == is_outbound)
            {
                let labels = [
                    ("gateway_name", own),
                    ("cid", &gateway.connection.cid.to_string()),
                    ("remote_gateway_name", &gateway.cluster),
                ];
                out.series(&labels, read(gateway));
            }
        };
        write("configured", &|it| {
            is_configured(&state.clusters, it).into()
        });
        for (end, read) in GATEWAY_SERIES.into_iter().chain(TRAFFIC_SERIES) {
            write(end, &|it| read(&it.connection));
        }
    }
}

/// Writes the sums over the open connections. Unlike those of the exporter, they cover all of them.
fn write_connz(out: &mut Exposition, varz: &Varz<'_>, survey: &Survey) {
    let mut all = Usage::default();
    for load in survey.loads.iter().filter(|load| load.kind.has_clients()) {
        all.traffic += load.traffic;
        all.subscriptions += load.subscriptions;
        all.pending_bytes += load.pending_bytes;
    }
    let connections = sum(&varz.reports, |r| r.engine.connections);
    for (name, value) in [
        ("num_connections", connections),
        ("total", connections),
        ("offset", 0),
        ("limit", LIMIT_DEFAULT),
        ("pending_bytes", all.pending_bytes),
        ("subscriptions", all.subscriptions),
        ("in_msgs", all.traffic.in_msgs),
        ("out_msgs", all.traffic.out_msgs),
        ("in_bytes", all.traffic.in_bytes),
        ("out_bytes", all.traffic.out_bytes),
    ] {
        write_number(out, "connz", name, value);
    }
}

fn write_number(out: &mut Exposition, parent: &str, key: &str, number: u64) {
    write_field(out, parent, key, &number.into());
}

/// Writes the series for the field `key` of the page or object `parent`.
fn write_field(out: &mut Exposition, parent: &str, key: &str, value: &Value) {
    // The keys of `http_req_stats` are paths.
    let name = match key.trim_start_matches('/') {
        "" => parent.to_owned(),
        key => format!("{parent}_{key}"),
    };
    let kind = if key == "total" {
        Type::Untyped
    } else {
        Type::Gauge
    };
    match value {
        Value::Number(number) => out.metric(&name, kind, FIELD_HELP).series(&[], number),
        Value::String(text) if TEXTS.contains(&key) => {
            out.metric(&name, kind, FIELD_HELP)
                .series(&[("value", text)], 1);
        }
        Value::String(text) if TIMES.contains(&key) => {
            if let Ok(time) = text.parse::<Timestamp>() {
                out.metric(&name, kind, FIELD_HELP)
                    .series(&[], time.as_millisecond());
            }
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                write_field(out, &name, key, value);
            }
        }
        _ => {}
    }
}
