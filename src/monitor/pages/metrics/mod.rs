//! `/metrics`: the figures of the server for Prometheus.
//!
//! The series of the server and of its shards come from the table in `figures.rs`, which also feeds
//! `/varz`. Those of users, accounts and routes come from [`OWNER_SERIES`]. No label has the id of
//! a connection or a text that a client can choose, so the number of series is limited. The
//! exception are the names of streams and consumers, of which only some are listed, and the
//! exporter's series for leaves and gateways.

mod exporter;
mod exposition;
mod streams;

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::engine::snapshot::{ClusterSnapshot, OTHER_OWNERS, RemoteSnapshot};
use gnatsd_core::route::{MemberState, MemberStatus};
use gnatsd_shards::TURN_LIMITS;
use serde_json::Value;

use super::accounts::{named_usages, server_usage};
use super::figures::{Figure, Series, Source, Varz};
use super::{Content, Kind, PageError, Request};
use crate::monitor::health::{Cause, KINDS};
use crate::monitor::history::busy_time;
use crate::monitor::process;
use crate::monitor::survey::{Survey, Usage, Usages};
use exposition::{Exposition, Type};

/// Maximum number of users with series of their own, and of such accounts.
const USERS_MAX: usize = 1000;
/// Value of the label `user` for clients without a user.
pub(super) const NO_USER: &str = "(none)";

/// Series of each user, account and route: the end of the name, the type, the help and the value.
#[allow(clippy::type_complexity, reason = "the comment above names the parts")]
const OWNER_SERIES: [(&str, Type, &str, fn(&Usage) -> u64); 8] = [
    ("connections", Type::Gauge, "Open connections.", |u| {
        u.connections
    }),
    (
        "subscriptions",
        Type::Gauge,
        "Current subscriptions.",
        |u| u.subscriptions,
    ),
    (
        "pending_bytes",
        Type::Gauge,
        "Data that waits to be sent.",
        |u| u.pending_bytes,
    ),
    ("in_msgs", Type::Counter, "Messages received.", |u| {
        u.traffic.in_msgs
    }),
    ("out_msgs", Type::Counter, "Messages delivered.", |u| {
        u.traffic.out_msgs
    }),
    ("in_bytes", Type::Counter, "Payload received.", |u| {
        u.traffic.in_bytes
    }),
    ("out_bytes", Type::Counter, "Payload delivered.", |u| {
        u.traffic.out_bytes
    }),
    (
        "slow_consumers",
        Type::Counter,
        "Connections closed as too slow.",
        |u| u.slow_consumers,
    ),
];

/// Users or accounts that have series of their own. They keep them, so that no counter falls.
#[derive(Debug, Default)]
pub(super) struct Labelled(Mutex<HashSet<Arc<str>>>);

impl Labelled {
    /// Returns the figures for each value of the label.
    fn label<'a>(&self, users: &'a Usages) -> BTreeMap<&'a str, Usage> {
        let mut labelled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut by_label: BTreeMap<&str, Usage> = BTreeMap::new();
        for (name, usage) in users {
            if labelled.len() < USERS_MAX && !name.is_empty() {
                labelled.insert(Arc::clone(name));
            }
            let label = match &**name {
                "" => NO_USER,
                name if labelled.contains(name) => name,
                _ => OTHER_OWNERS,
            };
            by_label.entry(label).or_default().add(usage);
        }
        by_label
    }
}

/// Creates the `/metrics` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let survey = Survey::take(&*request.pages.shards)?;
    let varz = Varz::new(request)?;
    request.pages.health.observe();
    // Without a configured name, the name is the id.
    let mut out = Exposition::new(
        &varz.options.monitoring.metrics_prefix,
        &varz.info.server_name,
    );
    exporter::write(&mut out, &varz, &survey)?;
    for figure in varz.figures {
        write_figure(&mut out, &varz, figure);
    }
    write_state(&mut out, &varz, &survey);
    write_causes(&mut out, &request.pages.health.causes());
    write_turns(&mut out, &varz);
    write_owners(
        &mut out,
        "user",
        &request.pages.labelled_users.label(&survey.users),
    );
    write_accounts(&mut out, &varz, &survey)?;
    write_members(&mut out, &survey.membership.members);
    write_remotes(&mut out, &request.remotes()?);
    if request.config.has_gateways() {
        let gateways = request.gateways(false)?;
        write_clusters(&mut out, &gateways.clusters);
        exporter::write_gatewayz(&mut out, &varz.info.cluster, &gateways);
    }
    let routes = survey
        .routes
        .iter()
        .map(|(name, usage)| (&**name, usage.clone()));
    write_owners(&mut out, "route", &routes.collect());
    out.metric(
        "route_rtt_seconds",
        Type::Gauge,
        "Last measured round-trip time.",
    );
    for (name, usage) in &survey.routes {
        if let Some(rtt) = usage.rtt {
            out.series(&[("route", name)], rtt.as_secs_f64());
        }
    }
    streams::write(&mut out, &varz);
    Ok(Content {
        kind: Kind::Other("text/plain; version=0.0.4; charset=utf-8"),
        body: out.into_bytes(),
    })
}

/// Writes the series of a figure for the server and for each shard, as far as it has them.
fn write_figure(out: &mut Exposition, varz: &Varz<'_>, figure: &Figure) {
    let Some(Series {
        name,
        is_counter,
        help,
        label,
        divisor,
    }) = figure.series
    else {
        return;
    };
    let kind = if is_counter {
        Type::Counter
    } else {
        Type::Gauge
    };
    out.metric(name, kind, help);
    match (figure.total(varz), label) {
        (Value::Number(number), _) => out.series(&[], number),
        (Value::Bool(flag), _) => out.series(&[], u8::from(flag)),
        (Value::Object(numbers), Some(label)) => {
            for (key, number) in &numbers {
                out.series(&[(label, key)], number);
            }
        }
        _ => {}
    }
    if let Source::EachShard(read) | Source::SumAndEachShard(read) = figure.source {
        out.metric(&format!("shard_{name}"), kind, help);
        for report in &varz.reports {
            out.series(
                &[("shard", &report.shard.to_string())],
                read(report) as f64 / divisor,
            );
        }
    }
}

/// Writes the figures that `/varz` has in another form, or not at all.
fn write_state(out: &mut Exposition, varz: &Varz<'_>, survey: &Survey) {
    let commit = varz.info.git_commit.as_deref().unwrap_or_default();
    out.metric(
        "build_info",
        Type::Gauge,
        "Always 1. The labels name the build.",
    )
    .series(
        &[("version", &varz.info.version), ("git_commit", commit)],
        1,
    );
    let help = "CPU time of the process.";
    out.metric("cpu_seconds", Type::Counter, help)
        .series(&[], process::cpu_time().as_secs_f64());
    let configured = varz
        .options
        .cluster
        .as_ref()
        .map_or(0, |cluster| cluster.routes.len());
    let help = "URLs of routes in the configuration, which may include that of this server.";
    out.metric("routes_configured", Type::Gauge, help)
        .series(&[], configured);
    let help = "Configured routes that lead to no member.";
    out.metric("routes_down", Type::Gauge, help)
        .series(&[], survey.membership.down_routes.len());
    let help = "Time at which the certificate in use expires.";
    out.metric("certificate_expiry_timestamp_seconds", Type::Gauge, help);
    for (listener, tls) in varz.request.config.certificates() {
        out.series(&[("listener", listener)], tls.not_after());
    }
}

/// Writes a series for each cause, and one with the value 0 for each kind without a cause.
fn write_causes(out: &mut Exposition, causes: &[Cause]) {
    let help =
        "Whether this cause makes the server degraded. The label item names what it concerns.";
    out.metric("health_cause", Type::Gauge, help);
    for kind in KINDS {
        let mut own = causes
            .iter()
            .filter(|it| it.kind.name == kind.name)
            .peekable();
        if own.peek().is_none() {
            out.series(&[("cause", kind.name)], 0);
        }
        for cause in own {
            let labels = [("cause", kind.name), ("item", &*cause.item)];
            out.series(&labels[..1 + usize::from(!cause.item.is_empty())], 1);
        }
    }
}

/// Writes the busy time of each shard, and the histogram of its turns.
fn write_turns(out: &mut Exposition, varz: &Varz<'_>) {
    let shards = || {
        varz.reports
            .iter()
            .map(|report| (report.shard.to_string(), report))
    };
    out.metric(
        "shard_busy_seconds",
        Type::Counter,
        "Time in which the shard has not slept.",
    );
    for (shard, report) in shards() {
        out.series(&[("shard", &shard)], busy_time(report).as_secs_f64());
    }
    let help = "Duration of the passes of the shard's loop. The sum includes polling between them.";
    out.metric("shard_turn_seconds", Type::Histogram, help);
    for (shard, report) in shards() {
        let (shard, turns) = (("shard", &*shard), report.run.turns);
        for (limit, over) in TURN_LIMITS.iter().zip(report.run.turns_over) {
            let limit = limit.as_secs_f64().to_string();
            out.part(
                "_bucket",
                &[shard, ("le", &limit)],
                turns.saturating_sub(over),
            );
        }
        out.part("_bucket", &[shard, ("le", "+Inf")], turns);
        out.part("_sum", &[shard], busy_time(report).as_secs_f64());
        out.part("_count", &[shard], turns);
    }
}

/// Writes the series of the accounts with our names, and with those of the exporter.
fn write_accounts(out: &mut Exposition, varz: &Varz<'_>, survey: &Survey) -> Result<(), PageError> {
    let (request, accounts) = (varz.request, &varz.request.config.accounts);
    let used = match accounts.is_configured() || request.config.has_leaves() {
        true => named_usages(request, &survey.loads)?,
        false => [(DEFAULT_ACCOUNT.into(), server_usage(&varz.reports))].into(),
    };
    let mut labelled = request.pages.labelled_accounts.label(&used);
    if accounts.is_configured() {
        write_owners(out, "account", &labelled);
    }
    // The exporter also lists the accounts that have not been used.
    for account in accounts.iter().filter(|a| !used.contains_key(a.name())) {
        if labelled.len() < USERS_MAX {
            labelled.entry(account.name()).or_default();
        }
    }
    exporter::write_accstatz(out, &labelled, accounts);
    Ok(())
}

/// Writes how many other servers are missing, and which ones.
fn write_members(out: &mut Exposition, members: &[MemberStatus]) {
    let missing = members.iter().filter(|member| member.state.is_missing());
    let help = "Members of the cluster that are lost, silent or unreachable.";
    out.metric("members_missing", Type::Gauge, help)
        .series(&[], missing.count());
    // Several servers can have the same name.
    let mut by_name = BTreeMap::new();
    for member in members.iter().filter(|m| m.state != MemberState::Left) {
        *by_name.entry(&*member.identity.name).or_insert(true) &= !member.state.is_missing();
    }
    let help =
        "Whether the member has a working route. One that has left on purpose has no series.";
    out.metric("member_up", Type::Gauge, help);
    for (name, is_up) in by_name {
        out.series(&[("member", name)], u8::from(is_up));
    }
}

/// Writes which of the configured connections to hubs are up.
fn write_remotes(out: &mut Exposition, remotes: &[RemoteSnapshot]) {
    // Two remotes can differ only in their logins.
    let mut by_labels = BTreeMap::new();
    for remote in remotes {
        let labels = (&*remote.account, remote.urls.join(","));
        *by_labels.entry(labels).or_insert(true) &= remote.down_for.is_none();
    }
    let help = "Whether this leaf node has the configured connection to its hub.";
    out.metric("remote_up", Type::Gauge, help);
    for ((account, urls), is_up) in by_labels {
        out.series(&[("account", account), ("remote", &urls)], u8::from(is_up));
    }
}

/// Writes which of the other clusters get the messages of this server.
fn write_clusters(out: &mut Exposition, clusters: &[ClusterSnapshot]) {
    let help = "Whether this server has a working connection to the listed or discovered cluster.";
    out.metric("gateway_up", Type::Gauge, help);
    for cluster in clusters {
        out.series(&[("gateway", &cluster.name)], u8::from(cluster.is_up()));
    }
}

/// Writes the series of users, accounts or routes. `label` also starts their names.
fn write_owners(out: &mut Exposition, label: &str, owners: &BTreeMap<&str, Usage>) {
    for (name, kind, help, read) in OWNER_SERIES {
        out.metric(&format!("{label}_{name}"), kind, help);
        for (owner, usage) in owners {
            out.series(&[(label, owner)], read(usage));
        }
    }
}

#[cfg(test)]
mod tests;
