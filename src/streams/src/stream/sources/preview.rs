//! The *preview*: a copy reads ahead, without storing or confirming anything.
//!
//! A copy that has removed its messages cannot compare those that an origin fetches again. It knows
//! their places in the origin's inputs, but an input can have given these to other messages. So it
//! looks for the last copied place of the input, whose digest it has kept, and then reads again.
//!
//! Without a sign of a change, the messages count as repeats. An origin in memory fetches them
//! after each restart, and its inputs are nearly always intact.

use std::collections::BTreeMap;

use crate::api::SECOND;
use crate::contents::Verdict;
use crate::interface::Nanos;

/// Longest preview. It holds back the messages of all inputs.
const DURATION: Nanos = 4 * SECOND;

/// Least that an origin fetches in that time, unless its inputs have no more.
const REFILL_BYTES_MIN: usize = 32 << 10;

/// What the previews have shown since the last change of an origin.
#[derive(Default)]
pub(super) struct Preview {
    /// For each input, the sequence in the origin up to which its copied places have repeats, or
    /// `None` if it has changed.
    repeats: BTreeMap<u64, Option<u64>>,
    /// The inputs whose last copied place is still to come, each with its last sequence in the
    /// origin.
    awaited: BTreeMap<u64, u64>,
    /// The size of their messages.
    bytes: usize,
    started_at: Nanos,
}

impl Preview {
    /// Returns whether the message of an input with this sequence is a repeat, if that is settled.
    pub(super) fn is_repeat(&self, input: u64, sequence: u64) -> Option<bool> {
        let last = self.repeats.get(&input)?;
        last.map_or(Some(false), |it| (sequence <= it).then_some(true))
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Notes what a delivery of some `bytes` shows of its input. This can begin or end a preview.
    pub(super) fn note(
        &mut self,
        (input, verdict): (u64, Verdict),
        sequence: u64,
        bytes: usize,
        now: Nanos,
    ) {
        if verdict != Verdict::Changed && self.is_repeat(input, sequence).is_some() {
            return;
        }
        if !self.is_running() {
            self.started_at = now;
            self.bytes = 0;
        }
        self.bytes += bytes;
        if verdict != Verdict::Open {
            self.awaited.remove(&input);
            self.repeats
                .insert(input, (verdict == Verdict::Kept).then_some(u64::MAX));
        } else if now - self.started_at < DURATION / 2 || self.awaited.contains_key(&input) {
            self.awaited.insert(input, sequence);
        }
    }

    /// Ends a preview whose time is over, and returns whether it has done so. The origin still has
    /// `lag` messages to deliver.
    #[inline]
    pub(super) fn expires(&mut self, now: Nanos, lag: u64) -> bool {
        if !self.is_running() || now - self.started_at < DURATION {
            return false;
        }
        for (input, sequence) in std::mem::take(&mut self.awaited) {
            let last = match lag {
                // The consumer waits for confirmations, and would stop each further preview, too.
                1.. => Some(u64::MAX),
                0 => (self.bytes >= REFILL_BYTES_MIN).then_some(sequence),
            };
            self.repeats.insert(input, last);
        }
        true
    }

    /// Ends a preview whose consumer is gone. The next one begins at the same message.
    pub(super) fn interrupt(&mut self) {
        self.awaited.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_messages_do_not_prolong_a_preview_and_are_new_only_if_they_are_few() {
        for (bytes, lag, expected) in [
            (100, 0, [Some(false), Some(false)]),
            (100, 1, [Some(true), Some(true)]),
            (10_000, 0, [Some(true), None]),
        ] {
            let mut preview = Preview::default();
            for second in 0..=4 {
                preview.note((7, Verdict::Open), second as u64, bytes, second * SECOND);
                assert_eq!(preview.expires(second * SECOND, lag), second == 4);
            }
            assert_eq!([4, 5].map(|it| preview.is_repeat(7, it)), expected);
        }
    }
}
