//! Series of JetStream: its health and its syncs, and those that prometheus-nats-exporter makes of
//! `/jsz`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Display;

use gnatsd_config::MonitoringOptions;
use gnatsd_core::accounts::Accounts;
use gnatsd_streams::interface::{
    AccountReport, ClusterReport, ConsumerReport, Nanos, ReplicaReport, Report, ReportRequest,
    StreamReport,
};

use super::exporter::FIELD_HELP;
use super::exposition::{Exposition, Type};
use crate::jetstream::{SYNC_LIMITS, StreamsHandle, SyncStats};
use crate::monitor::pages::figures::Varz;
use crate::monitor::pages::watched::{self, WATCHED_MAX};
use crate::monitor::shards::sum;

/// Name of a series of each `T`, and the function that returns its value.
type Series<T, V> = (&'static str, fn(&T) -> V);

/// Series of each account. As in nats-server, the largest number stands for no limit.
const ACCOUNT_SERIES: [Series<AccountReport, u64>; 4] = [
    ("account_max_memory", |it| {
        it.limits.max_memory.unwrap_or(u64::MAX)
    }),
    ("account_max_storage", |it| {
        it.limits.max_storage.unwrap_or(u64::MAX)
    }),
    ("account_memory_used", |it| it.usage.memory),
    ("account_storage_used", |it| it.usage.storage),
];
/// Series of each stream.
const STREAM_SERIES: [Series<StreamReport, i128>; 8] = [
    ("stream_total_messages", |it| it.messages.into()),
    ("stream_total_bytes", |it| it.bytes.into()),
    ("stream_first_seq", |it| it.first_sequence.into()),
    ("stream_last_seq", |it| it.last_sequence.into()),
    ("stream_consumer_count", |it| it.consumer_count.into()),
    ("stream_subject_count", |it| it.subject_count.into()),
    ("stream_limit_messages", |it| it.max_messages.into()),
    ("stream_limit_bytes", |it| it.max_bytes.into()),
];
/// Series of each consumer.
const CONSUMER_SERIES: [Series<ConsumerReport, u64>; 8] = [
    ("consumer_delivered_consumer_seq", |it| {
        it.delivered.consumer_sequence
    }),
    ("consumer_delivered_stream_seq", |it| {
        it.delivered.stream_sequence
    }),
    ("consumer_ack_floor_consumer_seq", |it| {
        it.ack_floor.consumer_sequence
    }),
    ("consumer_ack_floor_stream_seq", |it| {
        it.ack_floor.stream_sequence
    }),
    ("consumer_num_ack_pending", |it| it.unacknowledged),
    ("consumer_num_redelivered", |it| it.redelivered),
    ("consumer_num_waiting", |it| it.waiting_pulls),
    ("consumer_num_pending", |it| it.pending),
];
/// Series with the seconds since an activity of a consumer, and the time of that activity.
const CONSUMER_AGES: [Series<ConsumerReport, Nanos>; 2] = [
    ("consumer_last_delivery_seconds", |it| {
        it.delivered.active_at
    }),
    ("consumer_last_ack_seconds", |it| it.ack_floor.active_at),
];

/// Series of each replica on this member, with their help texts.
const REPLICA_SERIES: [(Series<ReplicaReport, Option<f64>>, &str); 3] = [
    (
        ("jetstream_replica_current", |it| {
            Some(it.fault.is_none().into())
        }),
        "Whether the replica on this member is current.",
    ),
    (
        ("jetstream_replica_lag_msgs", |it| Some(it.lag? as f64)),
        "Sequences that the replica is behind its leader, or 0 if it is current.",
    ),
    (
        ("jetstream_replica_catch_up_ratio", |it| it.progress),
        "Share of the leader's bytes that the replica has during a catch-up.",
    ),
];

/// Names and values of the labels of a series.
type Labels<'a> = Vec<(&'a str, &'a str)>;

/// Writes all series if the configuration enables JetStream. They must be the last of a scrape.
pub(super) fn write(out: &mut Exposition, varz: &Varz<'_>) {
    let health = &varz.request.pages.health;
    let report = health.answering_streams().and_then(watched::all);
    if health.streams().is_none() && varz.options.unserved_streams.is_none() {
        return;
    }
    let help = "Whether the thread of the streams runs and responds.";
    out.metric("jetstream_up", Type::Gauge, help)
        .series(&[], u8::from(report.is_some()));
    if let Some(streams) = health.streams() {
        write_disk(out, streams);
    }
    if let Some(report) = &report {
        write_faults(out, varz, report);
        if let Some(cluster) = report.cluster.as_ref().filter(|it| !it.is_guest) {
            write_cluster(out, varz, cluster);
        }
    }
    // The exporter has another default for this page, but a configured prefix replaces both.
    if varz.options.monitoring.metrics_prefix == MonitoringOptions::default().metrics_prefix {
        out.set_prefix("jetstream");
    }
    let cluster = report.as_ref().and_then(|it| it.cluster.as_ref());
    let is_leader = cluster.map_or(!varz.options.is_stream_member(), |it| it.is_leader);
    let mut server = vec![
        ("server_name", &*varz.info.server_name),
        ("domain", &varz.info.domain),
        ("is_meta_leader", truth(is_leader)),
    ];
    if let Some(cluster) = cluster {
        let leader = cluster.meta["leader"].as_str().unwrap_or_default();
        server.extend([("cluster", &*varz.info.cluster), ("meta_leader", leader)]);
    }
    let streams = health
        .streams()
        .filter(|_| cluster.is_none_or(|it| !it.is_guest));
    out.metric("server_jetstream_disabled", Type::Gauge, FIELD_HELP)
        .series(&server, u8::from(streams.is_none()));
    if let Some((streams, report)) = streams.zip(report.as_ref()) {
        write_totals(out, &server, streams, report);
        let server = Server {
            labels: server,
            accounts: &varz.request.config.accounts,
            name: &varz.info.server_name,
            leaders: &cluster.map(|_| leaders(streams)).unwrap_or_default(),
        };
        write_accounts(out, &server, report);
        write_streams(out, &server, report);
        write_consumers(out, &server, report);
    }
}

fn truth(is_true: bool) -> &'static str {
    if is_true { "true" } else { "false" }
}

/// Returns the leader of each group of a member. This report omits the costly infos of consumers.
fn leaders(streams: &StreamsHandle) -> BTreeMap<String, String> {
    let report = streams.report(&ReportRequest {
        with_streams: true,
        with_infos: true,
        ..ReportRequest::default()
    });
    let accounts = report.unwrap_or_default().accounts.into_iter();
    accounts
        .flat_map(|it| it.streams)
        .filter_map(|it| Some((it.group, it.info["cluster"]["leader"].as_str()?.to_owned())))
        .collect()
}

fn write_disk(out: &mut Exposition, streams: &StreamsHandle) {
    write_syncs(out, streams.sync_stats());
    let help = "Age of the oldest running disk job, or 0.";
    out.metric("jetstream_disk_job_age_seconds", Type::Gauge, help)
        .series(&[], streams.oldest_job_age().as_secs_f64());
    if let Some(bytes) = streams.free_bytes() {
        let help = "Free space in the file system of the store.";
        out.metric("jetstream_disk_free_bytes", Type::Gauge, help)
            .series(&[], bytes);
    }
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

fn write_faults(out: &mut Exposition, varz: &Varz<'_>, report: &Report) {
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
    let help = "Exhausted or terminated messages that were stored as dead letters.";
    write("dead_letters", Type::Counter, help, report.dead_letters);
    let help = "Dead letters that wait, because no stream takes them.";
    write(
        "waiting_dead_letters",
        Type::Gauge,
        help,
        report.waiting_dead_letters,
    );
}

fn write_cluster(out: &mut Exposition, varz: &Varz<'_>, cluster: &ClusterReport) {
    let help = "Whether this member can stop now without an outage.";
    out.metric("jetstream_can_stop", Type::Gauge, help)
        .series(&[], u8::from(cluster.needed_for.is_none()));
    let Some((catalogue, streams)) = cluster.overview.split_first() else {
        return;
    };
    let help = "Whether a member is a current voter of the catalogue.";
    out.metric("jetstream_member_current", Type::Gauge, help);
    for it in &catalogue.replicas {
        out.series(&[("member", &it.member)], u8::from(it.fault.is_none()));
    }
    for ((name, read), help) in REPLICA_SERIES {
        out.metric(name, Type::Gauge, help);
        for group in streams {
            let own = group
                .replicas
                .iter()
                .find(|it| *it.member == *varz.info.server_name);
            if let Some(value) = own.and_then(read) {
                out.series(
                    &[
                        ("account_id", &group.account),
                        ("stream_name", &group.stream),
                    ],
                    value,
                );
            }
        }
    }
}

fn write_totals(
    out: &mut Exposition,
    server: &Labels<'_>,
    streams: &StreamsHandle,
    report: &Report,
) {
    let (options, usage) = (streams.options(), report.usage);
    for (name, value) in [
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

/// Writes each of the `series` for each of the `items`.
fn write_each<T, V: Display>(
    out: &mut Exposition,
    series: &[Series<T, V>],
    items: &[(Labels<'_>, &T)],
) {
    for (name, read) in series {
        let kind = match name.ends_with("_count") {
            true => Type::Untyped,
            false => Type::Gauge,
        };
        out.metric(name, kind, FIELD_HELP);
        for (labels, item) in items {
            out.series(labels, read(item));
        }
    }
}

/// What the labels of all accounts are made of.
struct Server<'a> {
    labels: Labels<'a>,
    accounts: &'a Accounts,
    name: &'a str,
    /// The leader of each group.
    leaders: &'a BTreeMap<String, String>,
}

impl<'a> Server<'a> {
    fn leader(&self, stream: &StreamReport) -> &'a str {
        match stream.is_follower {
            true => self.leaders.get(&stream.group).map_or("", |it| it),
            false => self.name,
        }
    }
}

fn account_labels<'a>(server: &Server<'a>, account: &'a str) -> Labels<'a> {
    let name = server.accounts.name_tag(account);
    let own = [
        ("account", name),
        ("account_name", name),
        ("account_id", account),
    ];
    [&server.labels[..], &own].concat()
}

fn stream_labels<'a>(
    server: &Server<'a>,
    account: &'a str,
    stream: &'a StreamReport,
) -> Labels<'a> {
    let mut labels = account_labels(server, account);
    labels.extend([
        ("stream_name", &*stream.name),
        ("stream_leader", server.leader(stream)),
        ("is_stream_leader", truth(!stream.is_follower)),
    ]);
    if !stream.group.is_empty() {
        labels.push(("stream_raft_group", &stream.group));
    }
    labels
}

/// Writes the series of the accounts that use most.
fn write_accounts(out: &mut Exposition, server: &Server<'_>, report: &Report) {
    let mut accounts = Vec::from_iter(&report.accounts);
    accounts.sort_by_key(|it| Reverse(it.usage.storage + it.usage.memory));
    let chosen = accounts.into_iter().take(WATCHED_MAX);
    let items = Vec::from_iter(chosen.map(|it| (account_labels(server, &it.name), it)));
    write_each(out, &ACCOUNT_SERIES, &items);
}

/// Writes the series of the watched streams, and of their mirrors and sources.
fn write_streams(out: &mut Exposition, server: &Server<'_>, report: &Report) {
    let online = watched::streams(report)
        .into_iter()
        .filter(|(_, it)| !it.is_offline);
    let labelled = online
        .take(WATCHED_MAX)
        .map(|(account, it)| (stream_labels(server, account, it), it));
    let items = Vec::from_iter(labelled);
    write_each(out, &STREAM_SERIES, &items);
    for (kind, is_mirror, names) in [
        (
            "mirror",
            true,
            ["mirror_name", "mirror_api", "mirror_deliver"],
        ),
        (
            "source",
            false,
            ["source_name", "source_api", "source_deliver"],
        ),
    ] {
        // Sources that differ only in their filters have the same labels, and are added up.
        let mut origins: BTreeMap<Labels<'_>, (u64, Nanos)> = BTreeMap::new();
        for (labels, stream) in items.iter().filter(|(_, it)| it.is_mirror == is_mirror) {
            for origin in &stream.origins {
                let values = [&*origin.name, &origin.api_prefix, &origin.deliver_prefix];
                let labels = labels.iter().copied().chain(names.into_iter().zip(values));
                let (lag, active) = origins.entry(labels.collect()).or_insert((0, -1));
                *lag = lag.saturating_add(origin.lag);
                *active = origin.active.max(*active);
            }
        }
        out.metric(&format!("stream_{kind}_lag"), Type::Gauge, FIELD_HELP);
        origins
            .iter()
            .for_each(|(labels, (lag, _))| out.series(labels, lag));
        out.metric(
            &format!("stream_{kind}_active_duration_ns"),
            Type::Gauge,
            FIELD_HELP,
        );
        origins
            .iter()
            .for_each(|(labels, (_, active))| out.series(labels, active));
    }
}

/// Writes the series of the watched consumers.
fn write_consumers(out: &mut Exposition, server: &Server<'_>, report: &Report) {
    let chosen = watched::consumers(report).into_iter().take(WATCHED_MAX);
    let items = Vec::from_iter(chosen.map(|(account, stream, consumer)| {
        let mut labels = stream_labels(server, account, stream);
        labels.extend([
            ("consumer_name", &*consumer.name),
            ("consumer_leader", server.leader(stream)),
            ("is_consumer_leader", truth(!stream.is_follower)),
            ("consumer_desc", &consumer.description),
        ]);
        (labels, consumer)
    }));
    write_each(out, &CONSUMER_SERIES, &items);
    for (name, read) in CONSUMER_AGES {
        out.metric(name, Type::Gauge, FIELD_HELP);
        for (labels, consumer) in items.iter().filter(|(_, it)| read(it) > 0) {
            out.series(labels, (report.now - read(consumer)).max(0) as f64 / 1e9);
        }
    }
}
