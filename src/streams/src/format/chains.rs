//! Records that are valid only together with their neighbours in a segment.
//!
//! A *chain* is an atomic batch, or the totals of counters in one commit. A power failure can keep
//! any part of it. No client learns of a chain before the journal has it, so recovery may drop a
//! broken one after the [mark](super::Journal::mark).

use super::numbers::Runs;
use super::record::Flags;

/// Search for the records of a segment that lack a neighbour which they need.
#[derive(Default)]
pub(super) struct Chains {
    /// First sequence of the atomic batch that needs a further record.
    open_batch: Option<u64>,
    /// Sequence of the previous record.
    last: u64,
    /// Whether the previous record is in `broken`.
    is_broken: bool,
    broken: Runs,
}

impl Chains {
    /// Notes the next valid record. `is_after_gap` tells whether invalid bytes precede it.
    #[inline]
    pub(super) fn add(&mut self, sequence: u64, flags: Flags, is_after_gap: bool) {
        let needs_previous = flags.has(Flags::NEEDS_PREVIOUS);
        if is_after_gap || !needs_previous {
            self.break_open_batch();
        }
        self.is_broken = needs_previous && (is_after_gap || self.is_broken);
        if self.is_broken {
            self.broken.push(sequence..sequence + 1);
        } else {
            let first = self.open_batch.unwrap_or(sequence);
            self.open_batch = flags.has(Flags::NEEDS_NEXT).then_some(first);
        }
        self.last = sequence;
    }

    fn break_open_batch(&mut self) {
        if let Some(first) = self.open_batch.take() {
            self.broken.push(first..self.last + 1);
        }
    }

    /// Returns the sequences of the records in broken chains. An atomic batch never continues in
    /// another segment.
    pub(super) fn finish(mut self) -> Runs {
        self.break_open_batch();
        self.broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sequences that recovery keeps if only those in the bits of `present` are valid.
    fn kept(records: &[Flags], present: u32) -> Vec<u64> {
        let has = |sequence: &u64| present & (1 << sequence) != 0;
        let valid = (0..records.len() as u64).filter(has);
        let mut chains = Chains::default();
        for it in valid.clone() {
            chains.add(it, records[it as usize], it > 0 && !has(&(it - 1)));
        }
        let broken = chains.finish();
        valid.filter(|it| !broken.overlaps(*it..it + 1)).collect()
    }

    #[test]
    fn batch_is_kept_exactly_if_it_is_whole() {
        let first = Flags::NEEDS_NEXT;
        let last = Flags::NEEDS_PREVIOUS;
        let records = [first, first | last, last, first, last, Flags::default()];
        for present in 0..1 << records.len() {
            let batches = [0..3, 3..5, 5..6].into_iter();
            let whole = batches.filter(|batch| batch.clone().all(|it| present & (1 << it) != 0));
            assert_eq!(kept(&records, present), Vec::from_iter(whole.flatten()));
        }
    }

    #[test]
    fn totals_are_kept_up_to_the_first_gap() {
        let mut records = [Flags::NEEDS_PREVIOUS; 5];
        records[0] = Flags::default();
        for present in 0..1_u32 << records.len() {
            let expected = Vec::from_iter(0..u64::from(present.trailing_ones()));
            assert_eq!(kept(&records, present), expected);
        }
    }
}
