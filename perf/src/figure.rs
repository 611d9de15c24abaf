//! Result values by which servers are compared.
//!
//! Most scenarios are compared by CPU time, and some by latency or memory.

use std::time::Duration;

use crate::report::{Latency, Outcome};
use crate::scenario::{Job, Mqtt, Scenario, Shape};

/// Metric used to compare servers, such as CPU time or latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Figure {
    /// Server CPU time per operation, in nanoseconds.
    Cpu,
    /// Operations per second. This is the only metric where higher is better.
    Rate,
    /// Median latency, in µs.
    P50,
    /// 99th percentile latency, in µs.
    P99,
    /// 99.9th percentile latency, in µs.
    P999,
    /// Maximum latency, in µs.
    Max,
    /// Server memory usage per connection, in bytes.
    Memory,
    /// Peak server memory usage, in MiB.
    Peak,
    /// Server CPU usage, as a percentage of one CPU.
    Idle,
    /// Voluntary context switches of the server for 1000 operations.
    Sleeps,
    /// Flushes of the disk for 1000 operations.
    Flushes,
    /// Page faults of the server for 1000 operations.
    Faults,
}

const NAMES: [(&str, Figure); 12] = [
    ("cpu", Figure::Cpu),
    ("rate", Figure::Rate),
    ("p50", Figure::P50),
    ("p99", Figure::P99),
    ("p99.9", Figure::P999),
    ("max", Figure::Max),
    ("memory", Figure::Memory),
    ("peak", Figure::Peak),
    ("idle", Figure::Idle),
    ("sleeps", Figure::Sleeps),
    ("flushes", Figure::Flushes),
    ("faults", Figure::Faults),
];

impl Figure {
    /// Looks up a metric by its command-line name, such as `p99`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut names = NAMES.iter();
        names
            .find(|(other, _)| *other == name)
            .map(|(_, figure)| *figure)
    }

    /// Returns the metrics to compare for `scenario`, most important first.
    pub(crate) fn of(scenario: &Scenario) -> &'static [Self] {
        match scenario.shape {
            Shape::Idle(_) | Shape::Mqtt(Mqtt::Idle) => &[Figure::Memory, Figure::Idle],
            Shape::RequestReply => &[Figure::Cpu, Figure::P50],
            Shape::RequestPairs(_) | Shape::Paced(_) => &[Figure::Cpu, Figure::P50, Figure::P99],
            Shape::Stored(stored) if stored.is_start() => &[Figure::Cpu, Figure::Peak],
            Shape::Stored(stored) if stored.job == Job::Flooded => {
                &[Figure::P50, Figure::P99, Figure::Rate]
            }
            Shape::Stored(_) => &[
                Figure::Cpu,
                Figure::Rate,
                Figure::Sleeps,
                Figure::Flushes,
                Figure::Faults,
            ],
            Shape::Mqtt(_) => &[Figure::Cpu, Figure::Rate],
            Shape::Flooded => &[Figure::P50],
            Shape::Handshakes(_) => &[Figure::P99, Figure::Cpu],
            Shape::Open(_) | Shape::SubscriptionChurn(_) | Shape::Logins(_) => &[Figure::P99],
            _ => &[Figure::Cpu],
        }
    }

    /// Extracts this metric from a load test's results. Returns `None` if it was not measured.
    pub(crate) fn value(self, outcome: &Outcome) -> Option<f64> {
        let latency = |part: fn(Latency) -> Duration| {
            outcome
                .latency
                .map(|latency| part(latency).as_secs_f64() * 1e6)
        };
        match self {
            Figure::Cpu => outcome.server_ns_each(),
            Figure::Rate => (outcome.counted > 0).then(|| outcome.rate()),
            Figure::P50 => latency(|latency| latency.p50),
            Figure::P99 => latency(|latency| latency.p99),
            Figure::P999 => latency(|latency| latency.p999),
            Figure::Max => latency(|latency| latency.max),
            Figure::Memory => outcome.memory.map(|memory| memory.bytes_each()),
            Figure::Peak => outcome
                .rss_peak
                .map(|bytes| bytes as f64 / f64::from(1 << 20)),
            Figure::Idle => outcome.server_share().map(|share| share * 100.0),
            Figure::Sleeps => outcome.per_thousand(outcome.sleeps),
            Figure::Flushes => outcome.per_thousand(outcome.flushes),
            Figure::Faults => outcome.per_thousand(outcome.faults),
        }
    }

    /// Returns the metric's unit label. Latency labels include the percentile, as in `us p50`.
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Figure::Cpu => "ns",
            Figure::Rate => "/s",
            Figure::P50 => "us p50",
            Figure::P99 => "us p99",
            Figure::P999 => "us p99.9",
            Figure::Max => "us max",
            Figure::Memory => "B/conn",
            Figure::Peak => "MiB",
            Figure::Idle => "% CPU",
            Figure::Sleeps => "sleeps/k",
            Figure::Flushes => "flushes/k",
            Figure::Faults => "faults/k",
        }
    }

    /// Returns how many times better `value` is than `reference`, or `None` if either is 0.
    pub(crate) fn times_better(self, value: f64, reference: f64) -> Option<f64> {
        let (less, more) = match self {
            Figure::Rate => (reference, value),
            _ => (value, reference),
        };
        (less > 0.0 && more > 0.0).then(|| more / less)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_is_better_but_for_rates() {
        assert_eq!(Figure::Cpu.times_better(25.0, 250.0), Some(10.0));
        assert_eq!(Figure::Rate.times_better(25.0, 250.0), Some(0.1));
        assert_eq!(Figure::Idle.times_better(0.0, 1.0), None);
        assert_eq!(Figure::Memory.times_better(1.0, 0.0), None);
    }

    #[test]
    fn values_have_their_units() {
        let scenario = "1to1:16".parse().expect("a scenario");
        let mut outcome = Outcome::new(&scenario, 1000, Duration::from_millis(500));
        for (name, figure) in NAMES {
            assert_eq!(Figure::named(name), Some(figure));
            assert_eq!(
                figure.value(&outcome).is_some(),
                figure == Figure::Rate,
                "{name}"
            );
        }
        let us = Duration::from_micros;
        outcome.latency = Some(Latency {
            p50: us(1),
            p99: us(2),
            p999: us(3),
            max: us(4),
        });
        outcome.server_time = Some(Duration::from_millis(5));
        outcome.rss_peak = Some(3 << 20);
        let value = |figure: Figure| figure.value(&outcome).unwrap_or(f64::NAN);
        assert_eq!(
            [Figure::Cpu, Figure::Rate, Figure::Peak].map(value),
            [5000.0, 2000.0, 3.0]
        );
        assert_eq!(
            [Figure::P50, Figure::P99].map(value).map(f64::round),
            [1.0, 2.0]
        );
        assert_eq!(
            [Figure::P999, Figure::Max].map(value).map(f64::round),
            [3.0, 4.0]
        );
        assert_eq!(value(Figure::Idle).round(), 1.0);
    }
}
