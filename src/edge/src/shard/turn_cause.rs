//! Finds the cause of a shard's longest turn, for monitoring.

use std::time::{Duration, Instant};

use gnatsd_core::engine::TurnPart;

/// Tracks what caused a shard's longest event loop turn, including activity outside the engine.
#[derive(Debug, Default)]
pub(super) struct TurnCause {
    /// Whether control messages were handled before the turn.
    pub(super) has_control_messages: bool,
    /// Name and duration of the longest activity outside the engine in the current turn.
    activity: Option<(&'static str, Duration)>,
    longest: &'static str,
}

impl TurnCause {
    /// Starts tracking a new turn. `start` must be taken before the turn's control messages are
    /// handled.
    #[inline]
    pub(super) fn begin_turn(&mut self, start: Instant) {
        self.activity = None;
        if self.has_control_messages {
            self.has_control_messages = false;
            self.record("control messages", start);
        }
    }

    /// Records an activity outside of the engine that began at `start` and ends now.
    pub(super) fn record(&mut self, name: &'static str, start: Instant) {
        let took = start.elapsed();
        if self.activity.is_none_or(|(_, longest)| took > longest) {
            self.activity = Some((name, took));
        }
    }

    /// Returns the duration of the longest activity outside the engine in the current turn.
    pub(super) fn time_outside_engine(&self) -> Duration {
        self.activity.map_or(Duration::ZERO, |(_, took)| took)
    }

    /// Records the current turn as the longest so far and stores its cause. `part` is the engine
    /// phase that did the most work.
    pub(super) fn record_longest_turn(&mut self, took: Duration, part: TurnPart) {
        self.longest = match self.activity {
            Some((name, longest)) if longest > took / 2 => name,
            _ => part.name(),
        };
    }

    /// Returns the cause of the longest turn so far. Empty before the first turn.
    pub(super) fn of_longest_turn(&self) -> &'static str {
        self.longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_activity_that_took_most_of_the_turn() {
        let mut cause = TurnCause::default();
        let start = Instant::now();
        assert_eq!(cause.of_longest_turn(), "");
        cause.has_control_messages = true;
        let before = start.checked_sub(Duration::from_secs(10)).unwrap_or(start);
        cause.begin_turn(before);
        cause.record("other", Instant::now());
        cause.record_longest_turn(Duration::from_secs(11), TurnPart::Input);
        assert_eq!(cause.of_longest_turn(), "control messages");
        cause.record_longest_turn(Duration::from_secs(3600), TurnPart::Writes);
        assert_eq!(cause.of_longest_turn(), "writes");
        cause.begin_turn(before);
        cause.record_longest_turn(Duration::from_secs(3601), TurnPart::Input);
        assert_eq!(cause.of_longest_turn(), "input");
    }
}
