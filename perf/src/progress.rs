//! Progress bars for long runs.
//!
//! They must not affect the measurements. Most calls only decrement a counter, and nothing is drawn
//! if the run is short or if standard error is not a terminal.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Number of [`Progress::tick`] calls between clock reads.
const CALLS_PER_CLOCK_READ: u32 = 64;

/// How long a load test must run before its progress bar appears.
const HIDDEN_FOR: Duration = Duration::from_secs(2);

/// Minimum interval between progress bar redraws.
const DRAW_EVERY: Duration = Duration::from_millis(200);

/// Condition that ends a load test, which determines the length of its progress bar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Time(Duration),
    Messages(u64),
    /// The test length is unknown, so an operation count is shown instead of a progress bar.
    Unknown,
}

/// Progress bar for a single load test.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    goal: Goal,
    /// When [`Progress::tick`] was first called, which is after the warm-up phase.
    begin: Option<Instant>,
    next_draw: Option<Instant>,
    calls_left: u32,
}

impl Progress {
    /// Creates a progress bar for a load test limited by duration or message count. The duration
    /// takes precedence if both are given.
    pub(crate) fn new(total: Option<Duration>, messages: Option<u64>) -> Self {
        let goal = match (total, messages) {
            (Some(total), _) => Goal::Time(total),
            (None, Some(messages)) => Goal::Messages(messages),
            (None, None) => Goal::Unknown,
        };
        let bar = ProgressBar::with_draw_target(goal.length(), ProgressDrawTarget::hidden());
        let template = match goal {
            Goal::Unknown => "{msg}",
            _ => "[{bar:40}] {percent:>3} %  {msg}",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Self {
            bar,
            goal,
            begin: None,
            next_draw: None,
            calls_left: 0,
        }
    }

    /// Sets the number of completed operations, and redraws the progress bar from time to time.
    pub(crate) fn tick(&mut self, counted: u64) {
        match self.calls_left.checked_sub(1) {
            Some(left) => self.calls_left = left,
            None => {
                self.calls_left = CALLS_PER_CLOCK_READ - 1;
                self.update(counted, Instant::now());
            }
        }
    }

    /// Removes the progress bar from the terminal.
    pub(crate) fn finish(&mut self) {
        self.bar.finish_and_clear();
    }

    /// Redraws the progress bar if an update is due. Returns whether it was redrawn.
    fn update(&mut self, counted: u64, now: Instant) -> bool {
        let begin = *self.begin.get_or_insert(now);
        let is_first = self.next_draw.is_none();
        if now < *self.next_draw.get_or_insert(begin + HIDDEN_FOR) || is_first {
            return false;
        }
        if self.bar.is_hidden() {
            // The bar stays hidden if standard error is not a terminal.
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        self.next_draw = Some(now + DRAW_EVERY);
        let elapsed = now - begin;
        let rate = counted as f64 / elapsed.as_secs_f64();
        self.bar.set_message(format!(
            "{counted} counted, {}",
            crate::samples::short_rate(rate)
        ));
        self.bar.set_position(self.goal.position(elapsed, counted));
        true
    }
}

/// Progress bar for a server comparison. It advances once per measurement.
#[derive(Debug)]
pub(crate) struct WindowProgress {
    bar: ProgressBar,
    all: u64,
    /// Number of measurements that have started.
    begun: u64,
}

impl WindowProgress {
    /// Creates a progress bar for a total of `all` measurements. It is hidden unless standard error
    /// is a terminal.
    pub(crate) fn new(all: u64) -> Self {
        let bar = ProgressBar::new(all);
        if let Ok(style) = ProgressStyle::with_template("[{bar:30}] {pos}/{len} {elapsed}  {msg}") {
            bar.set_style(style.progress_chars("=> "));
        }
        Self { bar, all, begun: 0 }
    }

    /// Advances the progress bar to the next measurement.
    pub(crate) fn begin_window(&mut self, name: &str) {
        self.bar.set_position(self.begun);
        self.bar.set_message(name.to_owned());
        self.begun += 1;
    }

    /// Returns the fraction of measurements started so far, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        self.begun as f64 / self.all.max(1) as f64
    }

    /// Prints a line to standard error, above the progress bar if one is shown.
    pub(crate) fn print(&self, line: &str) {
        self.bar.suspend(|| eprintln!("{line}"));
    }

    /// Removes the progress bar from the terminal.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Goal {
    /// Returns the length of the progress bar, in milliseconds or messages.
    fn length(self) -> Option<u64> {
        match self {
            Goal::Time(total) => Some(millis(total)),
            Goal::Messages(messages) => Some(messages),
            Goal::Unknown => None,
        }
    }

    /// Returns the position of the progress bar, in milliseconds or messages.
    fn position(self, elapsed: Duration, counted: u64) -> u64 {
        match self {
            Goal::Time(total) => millis(elapsed.min(total)),
            Goal::Messages(messages) => counted.min(messages),
            Goal::Unknown => counted,
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_runs_draw_nothing_and_long_ones_rarely() {
        let mut progress = Progress::new(Some(Duration::from_secs(10)), None);
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let draws: Vec<u64> = (0..5000)
            .step_by(10)
            .filter(|ms| progress.update(*ms, at(*ms)))
            .collect();
        assert_eq!(draws[..3], [2000, 2200, 2400]);
        assert_eq!(draws.len(), 15);
    }

    #[test]
    fn clock_is_read_every_64th_call() {
        let mut progress = Progress::new(None, Some(1000));
        let looks = (0..200).filter(|counted| {
            progress.tick(*counted);
            progress.calls_left == CALLS_PER_CLOCK_READ - 1
        });
        assert_eq!(looks.count(), 4);
    }

    #[test]
    fn steps_add_up() {
        let mut progress = WindowProgress::new(4);
        assert_eq!(progress.share(), 0.0);
        (0..3).for_each(|_| progress.begin_window("x"));
        assert_eq!(progress.share(), 0.75);
        progress.finish();
    }

    #[test]
    fn positions() {
        let second = Duration::from_secs(1);
        assert_eq!(Goal::Time(second * 4).position(second, 7), 1000);
        assert_eq!(Goal::Time(second).position(second * 4, 7), 1000);
        assert_eq!(Goal::Messages(10).position(second, 7), 7);
        assert_eq!(Goal::Messages(10).position(second, 70), 10);
    }
}
