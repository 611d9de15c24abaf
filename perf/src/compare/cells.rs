//! Samples of a comparison, and ratios between servers.
//!
//! The speed of a machine drifts over minutes. Two servers are therefore compared within each
//! round, by samples that were taken directly after each other. The result is the median of these
//! ratios.

use crate::compare::foreign::ForeignLoad;
use crate::figure::Figure;
use crate::report::Outcome;
use crate::samples::Summary;
use crate::scenario::{Mqtt, Scenario, Shape};

/// Result of a single benchmark run: one server under one scenario.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// Index of the round in which the server was measured. Each round measures every server once.
    pub(crate) round: usize,
    /// Measured values, such as CPU time and latency.
    pub(crate) outcome: Outcome,
    /// CPU usage of other processes during the measurement.
    pub(crate) foreign: ForeignLoad,
    /// Whether background processes used more CPU time than allowed during the measurement.
    pub(crate) is_disturbed: bool,
}

/// All measurements of one server under one benchmark scenario.
#[derive(Debug)]
pub(crate) struct Cell {
    pub(crate) scenario: Scenario,
    /// Name of the measured server.
    pub(crate) server: String,
    /// Accepted measurements, at most one for each round.
    pub(crate) samples: Vec<Sample>,
    /// Measurements discarded because another attempt in the same round had less background CPU
    /// load.
    pub(crate) discarded: Vec<Sample>,
    /// Error messages of failed measurements.
    pub(crate) failures: Vec<String>,
    /// Whether the scenario is skipped because the server does not support it.
    pub(crate) is_left_out: bool,
}

impl Cell {
    /// Creates an empty list of measurements for a server and a scenario.
    pub(crate) fn new(scenario: Scenario, server: &str, is_left_out: bool) -> Self {
        Self {
            scenario,
            server: server.to_owned(),
            samples: Vec::new(),
            discarded: Vec::new(),
            failures: Vec::new(),
            is_left_out,
        }
    }

    /// Keeps the sample with the least background CPU load and discards the round's other samples.
    pub(crate) fn keep_least_disturbed(&mut self, mut windows: Vec<Sample>) {
        windows.sort_by(|one, other| one.foreign.share().total_cmp(&other.foreign.share()));
        let mut windows = windows.into_iter();
        self.samples.extend(windows.next());
        self.discarded.extend(windows);
    }

    /// Returns whether the scenario counts operations, such as deliveries. All scenarios except
    /// [`Shape::Idle`] and [`Mqtt::Idle`] do.
    pub(crate) fn counts_messages(&self) -> bool {
        !matches!(
            self.scenario.shape,
            Shape::Idle(_) | Shape::Mqtt(Mqtt::Idle)
        )
    }

    /// Returns the samples unaffected by background CPU load, or all samples if every one was
    /// affected.
    pub(crate) fn valid_samples(&self) -> impl Iterator<Item = &Sample> {
        let has_quiet = self.samples.iter().any(|sample| !sample.is_disturbed);
        let samples = self.samples.iter();
        samples.filter(move |sample| !(has_quiet && sample.is_disturbed))
    }

    /// Returns the number of accepted samples that were affected by background CPU load.
    pub(crate) fn disturbed(&self) -> usize {
        let samples = self.samples.iter();
        samples.filter(|sample| sample.is_disturbed).count()
    }

    /// Returns the median and range of the metric selected by `of`, or `None` if it was never
    /// measured.
    pub(crate) fn summary(&self, of: impl Fn(&Outcome) -> Option<f64>) -> Option<Summary> {
        Summary::of(
            self.valid_samples()
                .filter_map(|sample| of(&sample.outcome))
                .collect(),
        )
    }

    /// Returns the median and range of a metric, such as CPU time per message.
    pub(crate) fn figure(&self, figure: Figure) -> Option<Summary> {
        self.summary(|outcome| figure.value(outcome))
    }

    /// Returns how many times better this server performed than `reference`.
    ///
    /// Each round that both servers completed contributes one ratio; above 1 means this server is
    /// better. Rounds affected by background CPU load are ignored unless all rounds were affected.
    pub(crate) fn times_better(&self, reference: &Cell, figure: Figure) -> Option<Summary> {
        let mut quiet = Vec::new();
        let mut all = Vec::new();
        for sample in &self.samples {
            let same_round = |other: &&Sample| other.round == sample.round;
            let Some(other) = reference.samples.iter().find(same_round) else {
                continue;
            };
            let value = figure.value(&sample.outcome);
            let pair = value.zip(figure.value(&other.outcome));
            let ratio = pair.and_then(|(value, reference)| figure.times_better(value, reference));
            all.extend(ratio);
            if !sample.is_disturbed && !other.is_disturbed {
                quiet.extend(ratio);
            }
        }
        Summary::of(if quiet.is_empty() { all } else { quiet })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::time::Duration;

    /// Builds `1to1:16` test samples from CPU costs in ns per message, one per round.
    ///
    /// A negative cost marks the sample as affected by background CPU load, and 0 skips the round.
    pub(crate) fn cell(name: &str, costs: &[i64]) -> Cell {
        let scenario = "1to1:16".parse().expect("a scenario");
        let mut cell = Cell::new(scenario, name, false);
        for (round, cost) in costs.iter().enumerate().filter(|(_, cost)| **cost != 0) {
            let mut outcome = Outcome::new(&scenario, 1_000_000, Duration::from_secs(1));
            outcome.server_time = Some(Duration::from_millis(cost.unsigned_abs()));
            cell.samples.push(Sample {
                round,
                outcome,
                foreign: ForeignLoad::default(),
                is_disturbed: *cost < 0,
            });
        }
        cell
    }

    fn summary(median: f64, min: f64, max: f64) -> Option<Summary> {
        Some(Summary { median, min, max })
    }

    #[test]
    fn ratios_compare_samples_of_the_same_round() {
        // The machine becomes three times slower, which must not change the ratio.
        let ours = cell("ours", &[10, 20, 30]);
        let theirs = cell("theirs", &[50, 100, 180]);
        assert_eq!(
            ours.times_better(&theirs, Figure::Cpu),
            summary(5.0, 5.0, 6.0)
        );
        assert_eq!(
            theirs.times_better(&theirs, Figure::Cpu),
            summary(1.0, 1.0, 1.0)
        );
    }

    #[test]
    fn rounds_with_one_sample_are_ignored() {
        let ours = cell("ours", &[10, 0, 30]);
        let theirs = cell("theirs", &[0, 100, 150]);
        assert_eq!(
            ours.times_better(&theirs, Figure::Cpu),
            summary(5.0, 5.0, 5.0)
        );
        assert_eq!(ours.times_better(&cell("none", &[]), Figure::Cpu), None);
        assert_eq!(ours.times_better(&theirs, Figure::P50), None);
    }

    #[test]
    fn least_disturbed_window_is_kept() {
        let mut windows = cell("x", &[-10, -20, -30]).samples;
        for (window, share) in windows.iter_mut().zip([0.3, 0.1, 0.2]) {
            window.foreign.on_server = share;
        }
        let mut cell = cell("x", &[]);
        cell.keep_least_disturbed(windows);
        cell.keep_least_disturbed(Vec::new());
        assert_eq!((cell.samples.len(), cell.discarded.len()), (1, 2));
        assert_eq!(cell.figure(Figure::Cpu), summary(20.0, 20.0, 20.0));
    }

    #[test]
    fn disturbed_samples_count_only_without_undisturbed_ones() {
        let ours = cell("ours", &[10, -90, 30]);
        assert_eq!(ours.figure(Figure::Cpu), summary(20.0, 10.0, 30.0));
        assert_eq!(ours.disturbed(), 1);
        let theirs = cell("theirs", &[100, 90, -30]);
        assert_eq!(
            ours.times_better(&theirs, Figure::Cpu),
            summary(10.0, 10.0, 10.0)
        );
        let all = cell("all", &[-20, -40]);
        assert_eq!(all.figure(Figure::Cpu), summary(30.0, 20.0, 40.0));
        assert_eq!(
            all.times_better(&theirs, Figure::Cpu),
            summary(3.625, 2.25, 5.0)
        );
        assert_eq!(cell("none", &[]).figure(Figure::Cpu), None);
    }
}
