//! Series of JetStream: its health and its syncs, and those that prometheus-nats-exporter makes of
//! `/jsz`.

use gnatsd_streams::interface::Report;
use serde_json::Value;

use super::exporter::FIELD_HELP;
use super::exposition::{Exposition, Type};
use crate::config::MonitoringOptions;
use crate::jetstream::{SYNC_LIMITS, StreamsHandle, SyncStats};
use crate::monitor::pages::figures::Varz;
use crate::monitor::pages::jsz;
use crate::monitor::shards::sum;

/// Series of each stream, with the place of the value in its info.
const STREAM_SERIES: [(&str, &str); 8] = [
    ("stream_total_messages", "/state/messages"),
    ("stream_total_bytes", "/state/bytes"),
    ("stream_first_seq", "/state/first_seq"),
    ("stream_last_seq", "/state/last_seq"),
    ("stream_consumer_count", "/state/consumer_count"),
    ("stream_subject_count", "/state/num_subjects"),
    ("stream_limit_messages", "/config/max_msgs"),
    ("stream_limit_bytes", "/config/max_bytes"),
];
/// Series of each consumer, with the place of the value in its info.
const CONSUMER_SERIES: [(&str, &str); 8] = [
    ("consumer_delivered_consumer_seq", "/delivered/consumer_seq"),
    ("consumer_delivered_stream_seq", "/delivered/stream_seq"),
    ("consumer_ack_floor_consumer_seq", "/ack_floor/consumer_seq"),
    ("consumer_ack_floor_stream_seq", "/ack_floor/stream_seq"),
    ("consumer_num_ack_pending", "/num_ack_pending"),
    ("consumer_num_redelivered", "/num_redelivered"),
    ("consumer_num_waiting", "/num_waiting"),
    ("consumer_num_pending", "/num_pending"),
];

/// Names and values of the labels of a series.
type Labels<'a> = Vec<(&'a str, &'a str)>;

/// Writes all series if the server stores streams. They must be the last of a scrape.
pub(super) fn write(out: &mut Exposition, varz: &Varz<'_>) {
    let Some(streams) = varz.request.pages.streams.get() else {
        return;
    };
    write_syncs(out, streams.sync_stats());
    let report = jsz::watched(streams);
    out.metric(
        "jetstream_up",
        Type::Gauge,
        "Whether the thread of the streams responds.",
    )
    .series(&[], u8::from(report.is_some()));
    let Some(report) = report else {
        return;
    };
    write_health(out, varz, &report);
    // The exporter has another default for this page, but a configured prefix replaces both.
    if varz.options.monitoring.metrics_prefix == MonitoringOptions::default().metrics_prefix {
        out.set_prefix("jetstream");
    }
    let server = vec![
        ("server_name", &*varz.info.server_name),
        ("domain", &varz.info.domain),
        ("is_meta_leader", "true"),
    ];
    write_totals(out, &server, streams, &report);
    write_items(out, &server, &report);
}

fn write_syncs(out: &mut Exposition, syncs: SyncStats) {
    out.metric(
        "jetstream_sync_seconds",
        Type::Histogram,
        "Duration of the syncs of files and directories.",
    );
    for (limit, count) in SYNC_LIMITS.iter().zip(syncs.within) {
        out.part(
            "_bucket",
            &[("le", &limit.as_secs_f64().to_string())],
            count,
        );
    }
    out.part("_bucket", &[("le", "+Inf")], syncs.count);
    out.part("_sum", &[], syncs.time.as_secs_f64());
    out.part("_count", &[], syncs.count);
}

fn write_health(out: &mut Exposition, varz: &Varz<'_>, report: &Report) {
    let mut write = |name, kind, help, value: u64| {
        out.metric(&format!("jetstream_{name}"), kind, help)
            .series(&[], value)
    };
    let help = "Whether messages are refused because the disk is full.";
    write("disk_full", Type::Gauge, help, report.is_disk_full.into());
    let help = "Streams that cannot be opened, or refuse changes after an error of the disk.";
    write("failed_streams", Type::Gauge, help, report.failed_streams);
    let help = "Stored messages that were found damaged or missing.";
    write("lost_msgs", Type::Counter, help, report.lost_messages);
    let help = "Messages and requests that were refused or dropped because too many were waiting.";
    let refused = report.refused_messages + sum(&varz.reports, |r| r.engine.dropped_by_links);
    write("refused_msgs", Type::Counter, help, refused);
}

fn write_totals(
    out: &mut Exposition,
    server: &Labels<'_>,
    streams: &StreamsHandle,
    report: &Report,
) {
    let (options, usage) = (streams.options(), report.usage);
    for (name, value) in [
        ("server_jetstream_disabled", 0),
        ("server_max_memory", options.max_memory),
        ("server_max_storage", options.max_storage),
        ("server_total_streams", usage.streams),
        ("server_total_consumers", usage.consumers),
        ("server_total_messages", usage.messages),
        ("server_total_message_bytes", usage.memory + usage.storage),
    ] {
        out.metric(name, Type::Gauge, FIELD_HELP)
            .series(server, value);
    }
}

/// Writes the series of the streams and consumers.
fn write_items(out: &mut Exposition, server: &Labels<'_>, report: &Report) {
    let (mut streams, mut consumers) = (Vec::new(), Vec::new());
    for account in &report.accounts {
        for stream in account.streams.iter().filter(|it| !it.info.is_null()) {
            let mut labels: Labels<'_> = server.clone();
            labels.extend(["account", "account_id"].map(|label| (label, &*account.name)));
            labels.extend([("stream_name", &*stream.name), ("is_stream_leader", "true")]);
            for info in stream.consumers.iter().flatten() {
                let name = info["name"].as_str().unwrap_or_default();
                let own = [("consumer_name", name), ("is_consumer_leader", "true")];
                consumers.push(([&labels[..], &own].concat(), info));
            }
            streams.push((labels, &stream.info));
        }
    }
    for (series, items) in [(STREAM_SERIES, streams), (CONSUMER_SERIES, consumers)] {
        for (name, place) in series {
            let kind = if name.ends_with("_count") {
                Type::Untyped
            } else {
                Type::Gauge
            };
            out.metric(name, kind, FIELD_HELP);
            for (labels, info) in &items {
                out.series(labels, info.pointer(place).unwrap_or(&Value::from(0)));
            }
        }
    }
}
