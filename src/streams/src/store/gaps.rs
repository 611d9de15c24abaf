//! Ranges of sequences that a search with a filter can skip.

use std::ops::{Range, RangeInclusive};

use super::{SubjectId, Subjects};

/// Most subjects between whose messages gaps are noted. It limits the memory of a consumer.
pub(super) const SUBJECTS_MAX: usize = 8192;

/// Ranges without a message that matches one filter, the lowest last.
///
/// They stay valid as long as their store, because new messages get higher sequences.
#[derive(Clone, Default)]
pub(crate) struct Gaps(Vec<Range<u64>>);

impl Gaps {
    /// Finds the parts of `whole` that lie outside of the bounds of all subjects in `ids`.
    pub(super) fn around(ids: &[SubjectId], subjects: &Subjects, whole: Range<u64>) -> Self {
        if ids.len() > SUBJECTS_MAX {
            return Self::default();
        }
        let bounds = ids.iter().map(|id| subjects.get(*id));
        let mut bounds = Vec::from_iter(bounds.map(|subject| (subject.first, subject.last)));
        bounds.sort_unstable();
        let mut gaps = Vec::new();
        let mut next = whole.start;
        for (first, last) in bounds.into_iter().chain([(whole.end, whole.end)]) {
            gaps.extend((next < first).then_some(next..first));
            next = next.max(last + 1);
        }
        gaps.reverse();
        Self(gaps)
    }

    /// Returns the first range from a sequence on that can have matches, and forgets earlier gaps.
    pub(super) fn next_span(&mut self, mut from: u64) -> RangeInclusive<u64> {
        while let Some(gap) = self.0.pop_if(|gap| gap.start <= from) {
            from = from.max(gap.end);
        }
        from..=self.0.last().map_or(u64::MAX, |gap| gap.start - 1)
    }
}
