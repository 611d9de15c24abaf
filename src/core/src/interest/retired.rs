//! Frees large match results over several turns.
//!
//! Returning 16 MiB to the system takes milliseconds, and so does freeing the lists of 60 000 queue
//! groups.

use std::sync::Arc;

use super::match_set::MatchSet;

/// Maximum number of match results that wait to be freed. Further ones are freed at once.
const RETIRED_MAX: usize = 4;

/// Match results that are no longer used.
#[derive(Debug, Default)]
pub(super) struct Retired {
    sets: Vec<MatchSet>,
}

impl Retired {
    /// Drops a reference to a match result. If it was the last one and the result is large, keeps
    /// the result for [`free_some`](Self::free_some).
    pub(super) fn push(&mut self, set: Arc<MatchSet>) {
        if set.is_slow_to_free() && self.sets.len() < RETIRED_MAX {
            self.sets.extend(Arc::into_inner(set));
        }
    }

    /// Frees a part of the memory. Returns whether more is left.
    #[inline]
    pub(super) fn free_some(&mut self) -> bool {
        !self.sets.is_empty() && self.free_part_of_last()
    }

    #[cold]
    fn free_part_of_last(&mut self) -> bool {
        self.sets.pop_if(|set| !set.free_some());
        !self.sets.is_empty()
    }

    /// Returns the memory that has not been freed yet, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.sets.iter().map(MatchSet::bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use crate::interest::{ConnKey, ConnSubs, Interest, MatchHint};

    /// Builds a match result, replaces it, and returns the number of steps that free it.
    fn count_steps(subscriptions: usize, groups: usize) -> usize {
        let (mut interest, mut subs) = (Interest::new(1), ConnSubs::default());
        for n in 0..subscriptions {
            let queue = n.checked_rem(groups).map(|group| group.to_string());
            let (queue, sid) = (queue.as_deref().map(str::as_bytes), n.to_string());
            let result = interest.subscribe(ConnKey(0), &mut subs, b"a", queue, sid.as_bytes());
            result.expect("a valid subject");
        }
        let found = interest.match_subject(b"a", &mut MatchHint::default());
        let held = interest.hold(found);
        interest.match_subject(b"b", &mut MatchHint::default());
        assert!(!interest.free_retired(), "the result is still held");
        let without = interest.memory().cache;
        interest.release(held);
        let steps = (0..100).take_while(|_| interest.free_retired()).count();
        assert_eq!(interest.memory().cache, without);
        steps
    }

    #[test]
    fn only_large_results_are_freed_in_steps() {
        assert_eq!(count_steps(1000, 10), 0);
        for (subscriptions, groups) in [(150_000, 0), (150_000, 1), (5000, 5000)] {
            let steps = count_steps(subscriptions, groups);
            assert!((4..10).contains(&steps), "{groups} groups: {steps}");
        }
    }
}
