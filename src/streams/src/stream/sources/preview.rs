//! The *preview*: a copy reads ahead, without storing or confirming anything.
//!
//! A copy that has removed its messages cannot compare those that an origin fetches again. It knows
//! their places in the origin's inputs, but an input can have given these to other messages. So it
//! waits for the last copied place of the input, whose digest it has kept, and then reads again.

use std::collections::{BTreeMap, BTreeSet};

use super::refetched::PAUSE_MAX;
use crate::contents::Verdict;
use crate::interface::Nanos;

/// What the previews have shown since the last change of an origin.
#[derive(Default)]
pub(super) struct Preview {
    verdicts: BTreeMap<u64, Verdict>,
    /// The inputs whose last copied place is still to come.
    awaited: BTreeSet<u64>,
    /// Time in the origin of the last message from one of them.
    progress: Nanos,
    /// When the last delivery has arrived.
    delivered_at: Nanos,
}

impl Preview {
    pub(super) fn verdict(&self, input: u64) -> Option<Verdict> {
        self.verdicts.get(&input).copied()
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Notes a delivery with its `time` in the origin, and what it shows of a known input.
    pub(super) fn note(&mut self, input: Option<(u64, Option<Verdict>)>, time: Nanos, now: Nanos) {
        self.delivered_at = now;
        match input.filter(|it| self.verdict(it.0).is_none()) {
            Some((input, Some(verdict))) => {
                self.awaited.remove(&input);
                self.verdicts.insert(input, verdict);
            }
            Some((input, None)) => {
                self.awaited.insert(input);
                self.progress = time;
            }
            None if time.abs_diff(self.progress) > PAUSE_MAX.cast_unsigned() => self.give_up(),
            None => {}
        }
    }

    /// Notes a heartbeat, and returns whether that ends a running preview.
    pub(super) fn note_heartbeat(&mut self, now: Nanos) -> bool {
        let is_over = self.is_running() && now - self.delivered_at > PAUSE_MAX;
        if is_over {
            self.give_up();
        }
        is_over
    }

    /// Ends a preview whose consumer is gone. The next one begins at the same message.
    pub(super) fn interrupt(&mut self) {
        self.awaited.clear();
    }

    /// Notes that the awaited inputs end before their last copied place.
    fn give_up(&mut self) {
        let inputs = std::mem::take(&mut self.awaited).into_iter();
        self.verdicts
            .extend(inputs.map(|it| (it, Verdict::Changed)));
    }
}
