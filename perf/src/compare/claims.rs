//! Ratios between the CPU costs of deliveries, and the limits for these ratios.
//!
//! This module evaluates the results of [`crate::compare::crossing`]. [`crate::compare::policy`]
//! uses it to measure the cost of permissions. Two questions are answered:
//!
//! - How much more does a delivery cost if the message crosses to another shard?
//! - Do several publishers of one subject scale? With half of them on each shard, half of the
//!   messages cross. A delivery is then expected to cost the mean of a message that crosses and one
//!   that does not.
//!
//! Each ratio compares samples of the same round. The result is the median of these ratios.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::compare::cells::{Cell, Sample};
use crate::figure::Figure;
use crate::samples::{Summary, Table, short};
use crate::scenario::{Scenario, Shape};
use crate::sets::{ACROSS_SHARDS, SAME_SHARD};

/// Maximum CPU cost of a cross-shard message relative to a same-shard message. Each entry pairs a
/// payload size in bytes with its maximum ratio.
const CROSSING_MAX: [(usize, f64); 2] = [(16, 2.0), (128, 1.4)];

/// Maximum CPU cost per delivery with publishers on two shards, relative to the mean cost with a
/// single publisher.
const FAN_IN_MAX: f64 = 1.1;

/// CPU cost per delivery relative to a baseline, with an optional upper limit.
#[derive(Debug)]
pub(crate) struct Claim {
    /// Label for the scenario and server being compared against the baseline.
    pub(crate) of: String,
    /// Label for the baseline scenario and servers.
    pub(crate) against: String,
    /// Median CPU time per delivery across all rounds, in nanoseconds.
    pub(crate) numerator: f64,
    /// Median baseline CPU time per delivery across all rounds, in nanoseconds.
    pub(crate) denominator: f64,
    /// Median and range of the cost ratios from all measurement rounds.
    pub(crate) ratio: Summary,
    /// Upper limit on the median cost ratio, if any.
    pub(crate) at_most: Option<f64>,
}

/// Scenario and server name, which together identify a [`Cell`].
pub(crate) type CellKey<'a> = (Scenario, &'a str);

/// Computes the CPU cost of cross-shard messages relative to same-shard messages.
///
/// The result is ordered by scenario. It is empty unless `cells` came from `perf crossing`.
pub(crate) fn of(cells: &[Cell]) -> Vec<Claim> {
    let mut scenarios: Vec<Scenario> = Vec::new();
    for cell in cells {
        if !scenarios.contains(&cell.scenario) {
            scenarios.push(cell.scenario);
        }
    }
    let claims = scenarios.iter().flat_map(|scenario| {
        let bytes = scenario.payload_bytes;
        let (together, apart) = ((*scenario, SAME_SHARD), (*scenario, ACROSS_SHARDS));
        if !matches!(scenario.shape, Shape::FanIn(2..)) {
            let mut limits = CROSSING_MAX.iter();
            let has_limit = !matches!(scenario.shape, Shape::Mixed(_));
            let limit = limits.find(|(size, _)| has_limit && *size == bytes);
            let at_most = limit.map(|(_, most)| *most);
            let against = format!("{scenario} {SAME_SHARD}");
            return vec![claim(cells, against, apart, &[together], at_most)];
        }
        let Some(one) = one_publisher(&scenarios, bytes) else {
            return Vec::new();
        };
        let both = [(one, SAME_SHARD), (one, ACROSS_SHARDS)];
        let against = |place: &str| format!("{one} {place}");
        vec![
            claim(
                cells,
                against("mean of both"),
                apart,
                &both,
                Some(FAN_IN_MAX),
            ),
            claim(cells, against(ACROSS_SHARDS), apart, &both[1..], None),
            claim(cells, against(SAME_SHARD), apart, &both[..1], None),
        ]
    });
    claims.flatten().collect()
}

/// Finds the single-publisher scenario (`1to1` or `fanin1`) with the given payload size.
fn one_publisher(scenarios: &[Scenario], bytes: usize) -> Option<Scenario> {
    let named = |shape| {
        let mut scenarios = scenarios.iter();
        scenarios.find(|other| other.shape == shape && other.payload_bytes == bytes)
    };
    named(Shape::FanIn(1)).or(named(Shape::OneToOne)).copied()
}

/// Computes the CPU cost per delivery of one benchmark relative to a baseline.
///
/// The baseline is the mean of the `denominator` benchmarks, and `against` is its label. Rounds
/// affected by background CPU load are ignored unless all rounds were affected. Returns `None` if
/// no round has a sample for every benchmark.
pub(crate) fn claim(
    cells: &[Cell],
    against: String,
    numerator: CellKey<'_>,
    denominator: &[CellKey<'_>],
    at_most: Option<f64>,
) -> Option<Claim> {
    let of = format!("{} {}", numerator.0, numerator.1);
    let samples = |place: &CellKey<'_>| -> Option<&[Sample]> {
        let mut cells = cells.iter();
        let cell = cells.find(|cell| (cell.scenario, &*cell.server) == *place)?;
        Some(&cell.samples)
    };
    let numerator = samples(&numerator)?;
    let denominator: Vec<&[Sample]> = denominator.iter().map(samples).collect::<Option<_>>()?;
    let rounds: BTreeSet<usize> = numerator.iter().map(|sample| sample.round).collect();
    let mut pairs = Vec::new();
    for round in rounds {
        let cost = |samples: &[Sample]| {
            let sample = samples.iter().find(|sample| sample.round == round)?;
            Some((Figure::Cpu.value(&sample.outcome)?, sample.is_disturbed))
        };
        let costs: Option<Vec<(f64, bool)>> =
            denominator.iter().map(|samples| cost(samples)).collect();
        if let (Some((numerator, is_disturbed)), Some(costs)) = (cost(numerator), costs) {
            let sum: f64 = costs.iter().map(|(cost, _)| cost).sum();
            let is_disturbed = is_disturbed || costs.iter().any(|(_, is_disturbed)| *is_disturbed);
            pairs.push((numerator, sum / costs.len() as f64, is_disturbed));
        }
    }
    if pairs.iter().any(|(.., is_disturbed)| !is_disturbed) {
        pairs.retain(|(.., is_disturbed)| !is_disturbed);
    }
    let median = |of: fn(&(f64, f64, bool)) -> f64| Summary::of(pairs.iter().map(of).collect());
    Some(Claim {
        of,
        against,
        numerator: median(|(numerator, ..)| *numerator)?.median,
        denominator: median(|(_, denominator, _)| *denominator)?.median,
        ratio: median(|(numerator, denominator, _)| numerator / denominator)?,
        at_most,
    })
}

impl Claim {
    /// Returns whether the median cost ratio is within its limit, or `None` if it has no limit.
    fn holds(&self) -> Option<bool> {
        self.at_most.map(|most| self.ratio.median <= most)
    }

    /// Converts the cost ratio to a JSON object, with costs in ns.
    pub(crate) fn to_json(&self) -> Value {
        let Summary { median, min, max } = self.ratio;
        json!({
            "of": self.of,
            "against": self.against,
            "of_ns": self.numerator,
            "against_ns": self.denominator,
            "ratio": { "median": median, "min": min, "max": max },
            "at_most": self.at_most,
            "holds": self.holds(),
        })
    }
}

/// Formats cost ratios as a Markdown table.
pub(crate) fn table(claims: &[Claim]) -> Table {
    let head = [
        "server CPU of a delivery",
        "ns",
        "against",
        "ns",
        "ratio",
        "spread",
        "at most",
    ];
    let mut table = Table::markdown(&head);
    for claim in claims {
        let limit = claim.at_most.zip(claim.holds());
        table.push(vec![
            claim.of.clone(),
            short(claim.numerator),
            claim.against.clone(),
            short(claim.denominator),
            short(claim.ratio.median),
            format!("{}-{}", short(claim.ratio.min), short(claim.ratio.max)),
            match limit {
                Some((most, true)) => format!("{most}"),
                Some((most, false)) => format!("{most} (missed)"),
                None => "-".to_owned(),
            },
        ]);
    }
    table
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::compare::cells::tests::cell;

    /// Builds fake `perf crossing` results from each scenario's same-shard and cross-shard CPU
    /// costs.
    pub(crate) fn crossing(costs: &[(&str, [&[i64]; 2])]) -> Vec<Cell> {
        let mut cells = Vec::new();
        for (scenario, costs) in costs {
            for (server, costs) in [SAME_SHARD, ACROSS_SHARDS].into_iter().zip(costs) {
                let mut cell = cell(server, costs);
                cell.scenario = scenario.parse().expect("a scenario");
                cells.push(cell);
            }
        }
        cells
    }

    #[test]
    fn crossing_is_compared_with_the_same_shard() {
        let cells = crossing(&[
            ("1to1:16", [&[20, 40, 20], &[30, 80, 50]]),
            ("1to1:128", [&[50], &[90]]),
            ("mixed8:128", [&[50], &[60]]),
        ]);
        let claims = of(&cells);
        let found: Vec<(f64, Option<f64>, Option<bool>)> = claims
            .iter()
            .map(|claim| (claim.ratio.median, claim.at_most, claim.holds()))
            .collect();
        let expected = [
            (2.0, Some(2.0), Some(true)),
            (1.8, Some(1.4), Some(false)),
            (1.2, None, None),
        ];
        assert_eq!(found, expected);
        assert_eq!(claims[0].of, "1to1:16 across");
        assert_eq!(claims[0].against, "1to1:16 same shard");
        assert_eq!((claims[0].ratio.min, claims[0].ratio.max), (1.5, 2.5));
        assert_eq!(claims[0].to_json()["holds"], true);
        let text = table(&claims).to_string();
        assert!(text.contains("1.4 (missed)"), "{text}");
    }

    #[test]
    fn several_publishers_are_compared_with_the_mean_of_one() {
        for one in ["fanin1:16", "1to1:16"] {
            // The second round is disturbed. The machine is slower in the third, which must not
            // change the ratios.
            let cells = crossing(&[
                (one, [&[20, 20, 60], &[40, -20, 120]]),
                ("fanin4:16", [&[25, 20, 75], &[33, 90, 90]]),
            ]);
            let claims = of(&cells);
            let found: Vec<f64> = claims.iter().map(|claim| claim.ratio.median).collect();
            let median = |one: f64, other: f64| (one + other) / 2.0;
            let expected = [
                2.0,
                median(33.0 / 30.0, 90.0 / 90.0),
                median(33.0 / 40.0, 90.0 / 120.0),
                33.0 / 20.0,
            ];
            // In the second round, only the single publisher across shards was disturbed. The last
            // ratio therefore uses all three rounds: 1.65, 4.5 and 1.5.
            assert_eq!(found, expected, "{one}");
            let limits: Vec<Option<f64>> = claims.iter().map(|claim| claim.at_most).collect();
            assert_eq!(limits, [Some(2.0), Some(1.1), None, None]);
        }
    }

    #[test]
    fn fan_in_needs_a_run_with_one_publisher() {
        let fan_in: (&str, [&[i64]; 2]) = ("fanin4:16", [&[25], &[33]]);
        assert!(of(&crossing(&[fan_in])).is_empty());
        assert!(of(&crossing(&[fan_in, ("1to1:128", [&[], &[1]])])).is_empty());
        assert!(of(&[cell("uring", &[1]), cell("newest", &[2])]).is_empty());
    }
}
