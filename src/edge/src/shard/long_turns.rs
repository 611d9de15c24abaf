//! Log lines about turns of a shard that took too long, limited to one line per second.

use std::time::{Duration, Instant};

/// Minimum interval between log lines about slow event loop turns.
const INTERVAL: Duration = Duration::from_secs(1);

/// Rate limiter for log lines about slow event loop turns.
#[derive(Debug, Default)]
pub(super) struct LongTurns {
    logged_at: Option<Instant>,
    /// Number of long turns since the last log line.
    unlogged: u64,
}

impl LongTurns {
    /// Returns the log line for a long turn, or `None` if the last line was less than a second ago.
    pub(super) fn line(&mut self, shard: u16, took: Duration, now: Instant) -> Option<String> {
        if self
            .logged_at
            .is_some_and(|at| now.saturating_duration_since(at) < INTERVAL)
        {
            self.unlogged += 1;
            return None;
        }
        self.logged_at = Some(now);
        let mut line = format!("Shard {shard}: a turn took {}ms", took.as_millis());
        match std::mem::take(&mut self.unlogged) {
            0 => {}
            unlogged => line += &format!(", {unlogged} more since the line before"),
        }
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_one_line_per_second() {
        let mut turns = LongTurns::default();
        let start = Instant::now();
        let mut line = |millis| {
            let now = start + Duration::from_millis(millis);
            turns.line(3, Duration::from_micros(63_400), now)
        };
        let plain = "Shard 3: a turn took 63ms";
        assert_eq!(line(0).as_deref(), Some(plain));
        assert_eq!((line(70), line(999)), (None, None));
        let counted = format!("{plain}, 2 more since the line before");
        assert_eq!(line(1000), Some(counted));
        assert_eq!(line(2500).as_deref(), Some(plain));
    }
}
