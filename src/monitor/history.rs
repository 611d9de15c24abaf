//! Rates of the last ten minutes, so that a newly opened start page has its charts at once.

use std::collections::VecDeque;
use std::time::Duration;

use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::ShardReport;

use super::shards::sum;

/// Number of points that are kept. There is one for each second.
const POINTS_MAX: usize = 600;
/// Age from which a reading of the CPU time is no longer recent.
const READING_AGE_MAX: Duration = Duration::from_millis(1500);

/// Names of the values of a point, and how each is found.
pub(super) const COLUMNS: [(&str, Column); 11] = [
    ("in_msgs", |step| step.rate(|r| r.engine.in_msgs)),
    ("out_msgs", |step| step.rate(|r| r.engine.out_msgs)),
    ("in_bytes", |step| step.rate(|r| r.engine.in_bytes)),
    ("out_bytes", |step| step.rate(|r| r.engine.out_bytes)),
    ("opened", |step| step.rate(|r| r.engine.connections_total)),
    ("closed", |step| step.rate(|r| r.engine.closes.iter().sum())),
    ("connections", |step| {
        sum(step.after, |r| r.engine.connections) as f64
    }),
    ("subscriptions", |step| {
        sum(step.after, |r| r.engine.interest.subscriptions) as f64
    }),
    ("mem", |step| step.process.resident_bytes as f64),
    ("cpu", |step| step.cpu_percent),
    ("busiest_shard", |step| {
        step.shards().map(|shard| shard.busy).fold(0.0, f64::max)
    }),
];

/// Function that computes one value of a point.
type Column = fn(&Step<'_>) -> f64;

/// Use of resources by the process at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProcessUse {
    pub(super) at: Time,
    /// CPU time since the start.
    pub(super) cpu: Duration,
    pub(super) resident_bytes: u64,
}

impl ProcessUse {
    /// Returns the CPU use since an earlier reading in percent of one CPU, to one decimal place.
    fn cpu_percent_since(self, before: ProcessUse) -> f64 {
        let used = self.cpu.saturating_sub(before.cpu).as_micros() as u64;
        (per_second(used, self.at - before.at) / 1000.0).floor() / 10.0
    }
}

/// Two consecutive readings of all shards.
pub(super) struct Step<'a> {
    before: &'a [ShardReport],
    after: &'a [ShardReport],
    process: ProcessUse,
    cpu_percent: f64,
}

impl Step<'_> {
    /// Returns the increase of a counter per second, summed over all shards.
    fn rate(&self, read: fn(&ShardReport) -> u64) -> f64 {
        let pairs = self.before.iter().zip(self.after);
        pairs
            .map(|(before, after)| shard_rate(before, after, read))
            .sum()
    }

    /// Returns the share of the received messages that were sent to another shard, at most 1.
    fn crossing_share(&self) -> f64 {
        let received = self.rate(|r| r.engine.in_msgs);
        let crossed = self.rate(|r| r.engine.crossed_out).min(received);
        if received > 0.0 {
            crossed / received
        } else {
            0.0
        }
    }

    fn shards(&self) -> impl Iterator<Item = ShardRates> {
        let pairs = self.before.iter().zip(self.after);
        pairs.map(|(before, after)| ShardRates {
            busy: (shard_rate(before, after, |r| busy_time(r).as_micros() as u64) / 1e6).min(1.0),
            in_msgs: shard_rate(before, after, |r| r.engine.in_msgs),
            out_msgs: shard_rate(before, after, |r| r.engine.out_msgs),
        })
    }
}

/// Returns the time for which a shard has not slept.
pub(super) fn busy_time(report: &ShardReport) -> Duration {
    report
        .at
        .since(Time::ZERO)
        .saturating_sub(report.run.parked)
}

fn shard_rate(before: &ShardReport, after: &ShardReport, read: fn(&ShardReport) -> u64) -> f64 {
    per_second(
        read(after).saturating_sub(read(before)),
        after.at - before.at,
    )
}

/// Returns the rate of `count` events in `time`, or 0 if no time has passed.
pub(super) fn per_second(count: u64, time: Duration) -> f64 {
    if time.is_zero() {
        0.0
    } else {
        count as f64 / time.as_secs_f64()
    }
}

/// Load of one shard in the last second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShardRates {
    /// Share of the time in which it has not slept, from 0 to 1.
    pub(super) busy: f64,
    /// Messages received per second.
    pub(super) in_msgs: f64,
    /// Messages delivered per second.
    pub(super) out_msgs: f64,
}

/// Values of the [`COLUMNS`] at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) at: Time,
    pub(super) values: [f64; COLUMNS.len()],
}

/// Recent rates of the server.
#[derive(Debug, Default)]
pub(super) struct History {
    points: VecDeque<Point>,
    /// Last reading of the shards. Empty before the first one.
    reports: Vec<ShardReport>,
    process: Option<ProcessUse>,
    cpu_percent: f64,
    crossing_share: f64,
    shards: Vec<ShardRates>,
}

impl History {
    /// Adds a reading. `reports` is `None` if a shard has not responded, which leaves a gap.
    pub(super) fn record(&mut self, process: ProcessUse, reports: Option<Vec<ShardReport>>) {
        if let Some(before) = self.process.replace(process) {
            self.cpu_percent = process.cpu_percent_since(before);
        }
        let Some(reports) = reports else { return };
        let step = Step {
            before: &self.reports,
            after: &reports,
            process,
            cpu_percent: self.cpu_percent,
        };
        if !self.reports.is_empty() {
            if self.points.len() >= POINTS_MAX {
                self.points.pop_front();
            }
            self.points.push_back(Point {
                at: process.at,
                values: COLUMNS.map(|(_, column)| column(&step)),
            });
        }
        self.crossing_share = step.crossing_share();
        self.shards = step.shards().collect();
        self.reports = reports;
    }

    /// Brings the CPU use up to date if no reading is recent, as on a server without a monitoring
    /// port. It is then the average since the last reading, or since the start.
    pub(super) fn refresh_cpu(&mut self, process: ProcessUse) {
        let before = self.process.unwrap_or_default();
        if process.at.since(before.at) > READING_AGE_MAX {
            (self.process, self.cpu_percent) = (Some(process), process.cpu_percent_since(before));
        }
    }

    /// Returns the points, oldest first.
    pub(super) fn points(&self) -> &VecDeque<Point> {
        &self.points
    }

    /// Returns the CPU use of the last second in percent of one CPU, to one decimal place.
    pub(super) fn cpu_percent(&self) -> f64 {
        self.cpu_percent
    }

    /// Returns the share of the last second's messages that went to another shard, to three
    /// decimal places. A message counts once for each shard, but the share is at most 1.
    pub(super) fn crossing_share(&self) -> f64 {
        (self.crossing_share * 1000.0).round() / 1000.0
    }

    /// Returns the load of a shard in the last second. It is 0 in the first one.
    pub(super) fn shard(&self, shard: u16) -> ShardRates {
        self.shards
            .get(usize::from(shard))
            .copied()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records two shards after `seconds`. The second one is busy for a quarter of the time.
    fn record(history: &mut History, seconds: u64, do_shards_respond: bool) {
        let at = Time::ZERO + Duration::from_secs(seconds);
        let mut reports = vec![
            ShardReport {
                at,
                ..ShardReport::default()
            };
            2
        ];
        for (report, (rate, parked_ms)) in reports.iter_mut().zip([(10, 1000), (5, 750)]) {
            report.engine.in_msgs = rate * seconds;
            report.engine.crossed_out = seconds;
            report.run.parked = Duration::from_millis(parked_ms * seconds);
        }
        let process = ProcessUse {
            at,
            cpu: Duration::from_millis(255 * seconds),
            resident_bytes: 7,
        };
        history.record(process, do_shards_respond.then_some(reports));
    }

    fn last(history: &History, name: &str) -> f64 {
        let column = COLUMNS.iter().position(|(own, _)| *own == name).unwrap();
        history.points().back().unwrap().values[column]
    }

    #[test]
    fn points_have_the_rates_since_the_last_reading() {
        let mut history = History::default();
        record(&mut history, 1, true);
        assert!(history.points().is_empty());
        record(&mut history, 2, false);
        assert_eq!((history.points().len(), history.cpu_percent()), (0, 25.5));
        record(&mut history, 5, true);
        let values = ["in_msgs", "busiest_shard", "cpu", "mem"].map(|name| last(&history, name));
        assert_eq!(values, [15.0, 0.25, 25.5, 7.0]);
        assert_eq!(history.crossing_share(), 0.133);
        assert_eq!(
            (history.shard(0).busy, history.shard(1).in_msgs),
            (0.0, 5.0)
        );
    }

    #[test]
    fn ten_minutes_are_kept() {
        let mut history = History::default();
        (1..=1000).for_each(|second| record(&mut history, second, true));
        assert_eq!(history.points().len(), 600);
        assert_eq!(
            history.points()[0].at,
            Time::ZERO + Duration::from_secs(401)
        );
    }
}
