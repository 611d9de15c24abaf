//! Figures of the server and its shards, which `/varz` and `/metrics` share.
//!
//! Each figure is a field of `/varz`. If it is a number, `/metrics` has it under the name that
//! prometheus-nats-exporter would give it. It may also have a [`Series`] of its own.

mod table;

use gnatsd_config::Options;
use gnatsd_core::engine::Limits;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::ShardReport;
use serde_json::{Value, json};

use super::Request;
use crate::monitor::shards::{ShardUnavailable, sum};

/// Definition of a figure.
#[derive(Clone, Copy)]
pub(super) struct Figure {
    /// Name of the field in `/varz`.
    pub(super) name: &'static str,
    pub(super) source: Source,
    pub(super) series: Option<Series>,
    /// Whether the keys inside of the field are no valid parts of names in `/metrics`.
    has_free_keys: bool,
}

/// Counter or gauge for a figure. A figure of each shard has one with `shard_` before its name.
#[derive(Clone, Copy)]
pub(super) struct Series {
    /// Name without the prefix, and without the `_total` of a counter.
    pub(super) name: &'static str,
    pub(super) is_counter: bool,
    pub(super) help: &'static str,
    /// Name of the label for the keys, if the field is an object.
    pub(super) label: Option<&'static str>,
    /// Number of the field's units in one unit of the series. Only for figures of each shard.
    pub(super) divisor: f64,
}

/// How a `/varz` field is computed and where it appears in the response.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// Server-wide value. The field is omitted if the value is `null`.
    Server(fn(&Varz<'_>) -> Value),
    /// Sum over all shards.
    Sum(fn(&ShardReport) -> u64),
    /// Sum over the shards that serve clients.
    SumOfClients(fn(&ShardReport) -> u64),
    /// Totals broken down by connection type.
    SumByKind(fn(&[ShardReport]) -> ByKind),
    /// Per-shard number, reported in the `shards` array.
    EachShard(fn(&ShardReport) -> u64),
    /// Per-shard string, reported in the `shards` array.
    EachShardText(fn(&ShardReport) -> &'static str),
    /// Number reported both as a server-wide total and per shard in the `shards` array.
    SumAndEachShard(fn(&ShardReport) -> u64),
}

/// Defines a figure without a series of its own.
pub(super) const fn field(name: &'static str, source: Source) -> Figure {
    Figure {
        name,
        source,
        series: None,
        has_free_keys: false,
    }
}

impl Figure {
    /// Adds a series for a value that never falls.
    pub(super) const fn counter(self, name: &'static str, help: &'static str) -> Self {
        self.with_series(name, true, help)
    }

    /// Adds a series for a value that can rise and fall.
    const fn gauge(self, name: &'static str, help: &'static str) -> Self {
        self.with_series(name, false, help)
    }

    const fn with_series(
        mut self,
        name: &'static str,
        is_counter: bool,
        help: &'static str,
    ) -> Self {
        self.series = Some(Series {
            name,
            is_counter,
            help,
            label: None,
            divisor: 1.0,
        });
        self
    }

    /// Gives the series a `label` with the keys of the field as its values.
    const fn by(mut self, label: &'static str) -> Self {
        self.series.as_mut().expect("a series").label = Some(label);
        self.not_exported()
    }

    /// Converts the values of the series to their base unit.
    const fn divided_by(mut self, divisor: f64) -> Self {
        self.series.as_mut().expect("a series").divisor = divisor;
        self
    }

    /// Leaves the field out of the series with the names of the exporter.
    const fn not_exported(mut self) -> Self {
        self.has_free_keys = true;
        self
    }

    /// Returns whether the field has series with the names of the exporter.
    pub(super) fn is_exported(&self) -> bool {
        !self.has_free_keys
    }

    /// Returns the value for the whole server, or `null` if there is none.
    pub(super) fn total(&self, varz: &Varz<'_>) -> Value {
        match self.source {
            Source::Server(value) => value(varz),
            Source::Sum(read) | Source::SumAndEachShard(read) => sum(&varz.reports, read).into(),
            Source::SumOfClients(read) => ByKind::new(&varz.reports, read, 0, 0).clients.into(),
            Source::SumByKind(split) => json!(split(&varz.reports)),
            Source::EachShard(_) | Source::EachShardText(_) => Value::Null,
        }
    }

    /// Returns the value for one shard, or `None` if the figure is only shown for the server.
    pub(super) fn of_shard(&self, report: &ShardReport) -> Option<Value> {
        match self.source {
            Source::EachShard(read) | Source::SumAndEachShard(read) => Some(read(report).into()),
            Source::EachShardText(read) => Some(read(report).into()),
            _ => None,
        }
    }
}

/// Server state from which the figures are computed.
pub(super) struct Varz<'a> {
    pub(super) figures: &'a [Figure],
    pub(super) request: &'a Request<'a>,
    pub(super) options: &'a Options,
    pub(super) limits: &'a Limits,
    pub(super) info: &'a ServerInfo,
    pub(super) now: Time,
    pub(super) reports: Vec<ShardReport>,
}

impl<'a> Varz<'a> {
    /// Collects statistics from all shards.
    pub(super) fn new(request: &'a Request<'a>) -> Result<Self, ShardUnavailable> {
        Ok(Varz {
            figures: table::FIGURES,
            options: &request.config.options,
            limits: &request.config.options.limits,
            info: &request.config.info,
            now: request.pages.clock.now(),
            reports: request.pages.shards.stats()?,
            request,
        })
    }
}

/// Counter broken down by connection type.
#[derive(serde::Serialize)]
pub(super) struct ByKind {
    clients: u64,
    routes: u64,
    gateways: u64,
    leafs: u64,
}

impl ByKind {
    pub(super) fn slow_consumers(reports: &[ShardReport]) -> Self {
        let leafs = sum(reports, |r| r.engine.slow_leaves);
        let gateways = sum(reports, |r| r.engine.slow_gateways);
        ByKind::new(reports, |r| r.engine.slow_consumers, leafs, gateways)
    }

    pub(super) fn stale_connections(reports: &[ShardReport]) -> Self {
        let leafs = sum(reports, |r| r.engine.stale_leaves);
        let gateways = sum(reports, |r| r.engine.stale_gateways);
        ByKind::new(reports, |r| r.engine.stale_connections, leafs, gateways)
    }

    /// Splits a counter, of which `leafs` belong to leaf connections, and `gateways` to gateways.
    fn new(
        reports: &[ShardReport],
        read: fn(&ShardReport) -> u64,
        leafs: u64,
        gateways: u64,
    ) -> Self {
        let sum = |owns_routes| {
            let reports = reports.iter();
            let reports = reports.filter(|report| report.owns_routes == owns_routes);
            reports.map(read).fold(0, u64::saturating_add)
        };
        ByKind {
            clients: sum(false),
            routes: sum(true).saturating_sub(leafs + gateways),
            gateways,
            leafs,
        }
    }
}
