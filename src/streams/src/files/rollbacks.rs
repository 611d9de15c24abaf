//! The *rollbacks* of a stream: the rescues and the restore, after which it may use sequences
//! again.
//!
//! A mirror or source knows its origin by the time of the last rollback, or else of the creation.

use serde::{Deserialize, Serialize};

use crate::interface::Nanos;

/// Most rollbacks that a stream tells apart. A copy that misses more counts as ahead too early.
const ROLLBACKS_MAX: usize = 16;

/// The time of each rollback and the last sequence that it has kept, by rising time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rollbacks(Vec<(Nanos, u64)>);

impl Rollbacks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn last_time(&self) -> Option<Nanos> {
        self.0.last().map(|it| it.0)
    }

    /// Returns the rollbacks of a stream that is `created` from a backup with these ones.
    pub(crate) fn restored(&self, created: Nanos, kept: u64) -> Self {
        let mut all = Self::default();
        for &(time, kept) in self.0.iter().filter(|it| it.0 < created) {
            all.add(time, kept);
        }
        all.add(created, kept);
        all
    }

    /// Adds a rollback that is later than all others.
    pub(super) fn add(&mut self, time: Nanos, kept: u64) {
        self.0.push((time, kept));
        if self.0.len() > ROLLBACKS_MAX {
            let (_, oldest) = self.0.remove(0);
            self.0[0].1 = oldest.min(self.0[0].1);
        }
    }

    /// Returns the last sequence that all rollbacks after `time` have kept, if there are any.
    pub(crate) fn kept_after(&self, time: Nanos) -> Option<u64> {
        self.0.iter().filter(|it| it.0 > time).map(|it| it.1).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgotten_rollback_still_limits_the_copies_before_it() {
        let mut rollbacks = Rollbacks::default();
        (1..=40).for_each(|it| rollbacks.add(it, 10 * it.cast_unsigned()));
        assert_eq!(rollbacks.0.len(), ROLLBACKS_MAX);
        assert_eq!(
            [0, 38, 40].map(|it| rollbacks.kept_after(it)),
            [Some(10), Some(390), None]
        );
    }
}
