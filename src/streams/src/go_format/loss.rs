//! Which messages of a stream of nats-server are lost.
//!
//! A gap between two records proves nothing, because nats-server drops the records of removed
//! messages. A message is lost if an index or nearby damage speaks for it, and nothing removes it.

use std::ops::Range;

use super::block::Damage;
use crate::format::Runs;

/// Follows the records of all blocks, and collects the sequences that damage may have taken.
#[derive(Default)]
pub(super) struct Suspects {
    ranges: Vec<Range<u64>>,
    /// The sequences whose records say that they have no message.
    erased: Runs,
    /// The highest sequence so far, and the damage since then.
    highest: u64,
    open: Damage,
    has_damage: bool,
}

impl Suspects {
    pub(super) fn add_damage(&mut self, damage: Damage) {
        self.open.records_max += damage.records_max;
        self.open.has_whole_record |= damage.has_whole_record;
        self.has_damage |= damage.records_max > 0;
    }

    /// Notes a valid record that is no tombstone.
    pub(super) fn add_record(&mut self, sequence: u64, is_erased: bool) {
        if sequence > self.highest {
            if is_erased {
                self.erased.push(sequence..sequence + 1);
            }
            let count = std::mem::take(&mut self.open).records_max;
            if count > 0 {
                let start = sequence.saturating_sub(count).max(self.highest + 1);
                self.ranges.push(start..sequence);
            }
            self.highest = sequence;
        }
    }

    pub(super) fn erased(&self) -> &Runs {
        &self.erased
    }

    pub(super) fn has_damage(&self) -> bool {
        self.has_damage
    }

    /// Returns the last sequence that the records speak for. That may be a damaged one.
    pub(super) fn last(&self) -> u64 {
        self.highest + u64::from(self.open.has_whole_record)
    }

    /// Returns the suspected sequences of a stream that ends with `last`.
    pub(super) fn ranges(&self, last: u64) -> Vec<Range<u64>> {
        let at_end = self.highest + 1..last.min(self.highest + self.open.records_max) + 1;
        self.ranges.iter().cloned().chain([at_end]).collect()
    }
}

/// Returns the sequences up to `last` that are `wanted`, but not `explained`.
pub(super) fn unexplained(
    wanted: Vec<Range<u64>>,
    mut explained: Vec<Range<u64>>,
    last: u64,
) -> Runs {
    explained.extend(Runs::from_unordered(wanted).gaps(1..last + 1).iter());
    Runs::from_unordered(explained).gaps(1..last + 1)
}
