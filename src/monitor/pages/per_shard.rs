//! `shards` field of `/varz`: figures of each shard since the start of the server.
//!
//! The table of figures in `varz.rs` decides which ones are in the list.

use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::shard::control::ShardReport;

/// Function that extracts one metric from a shard's report.
#[derive(Clone, Copy)]
pub(super) enum ShardFigure {
    Number(fn(&ShardReport) -> u64),
    Text(fn(&ShardReport) -> &'static str),
}

impl ShardFigure {
    fn read(self, report: &ShardReport) -> Value {
        match self {
            ShardFigure::Number(read) => read(report).into(),
            ShardFigure::Text(read) => read(report).into(),
        }
    }
}

/// Entry in the `shards` array of `/varz`.
pub(super) struct ShardInfo<'a> {
    /// Metrics to report, as pairs of field name and accessor.
    pub(super) figures: &'a [(&'static str, ShardFigure)],
    pub(super) report: &'a ShardReport,
}

impl Serialize for ShardInfo<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let figures = self.figures.iter();
        serializer.collect_map(figures.map(|(name, read)| (name, read.read(self.report))))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gnatsd_core::engine::snapshot::ShardStats;
    use gnatsd_shards::LoopStats;

    use super::*;
    use crate::monitor::tests::{FakeShards, get, serve};

    #[test]
    fn every_figure_has_its_name_and_unit() {
        let report = ShardReport {
            owns_routes: false,
            shard: 3,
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
