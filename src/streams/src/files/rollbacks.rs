//! The *rollbacks* of a stream: the rescues and restores, after which it may use sequences again.
//!
//! Each begins an [epoch](Epochs). A backup has the rollbacks, so a restored stream knows which of
//! its messages each earlier epoch had.

use serde::{Deserialize, Serialize};

use crate::api::Epochs;
use crate::interface::Nanos;

/// Most epochs that a stream stores. A copy that has last seen a forgotten one goes back too far.
const ROLLBACKS_MAX: usize = 16;

/// The start of each epoch, and the last sequence that it has kept of the previous one. A first
/// entry that has kept messages comes from a backup without rollbacks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rollbacks(Vec<(Nanos, u64)>);

impl Rollbacks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn last_time(&self) -> Option<Nanos> {
        self.0.last().map(|it| it.0)
    }

    /// Returns all epochs of a stream. The stored ones lack its creation, and the restore by an
    /// older server, which may have kept any sequence.
    pub(crate) fn with_creation(&self, created: Nanos, is_restored: bool) -> Self {
        let mut all = self.clone();
        if self.0.iter().all(|it| it.0 > created) {
            let kept = if is_restored { u64::MAX } else { 0 };
            all.0.insert(0, (created, kept));
        }
        all
    }

    /// Returns the rollbacks of a stream that is `created` from a backup with these ones.
    pub(crate) fn restored(&self, created: Nanos, kept: u64) -> Self {
        let mut all = Self::default();
        for &(time, kept) in self
            .0
            .iter()
            .filter(|it| it.0 > Epochs::UNNAMED && it.0 != created)
        {
            all.add(time, kept);
        }
        all.add(created, kept);
        all
    }

    /// Adds the next epoch.
    pub(super) fn add(&mut self, time: Nanos, kept: u64) {
        self.0.push((time, kept));
        if self.0.len() > ROLLBACKS_MAX {
            let (_, forgotten) = self.0.remove(1);
            self.0[1].1 = forgotten.min(self.0[1].1);
        }
    }

    /// Returns the last sequence that all rollbacks after `time` have kept, if there are any.
    pub(crate) fn kept_after(&self, time: Nanos) -> Option<u64> {
        self.0.iter().filter(|it| it.0 > time).map(|it| it.1).min()
    }

    /// Returns the *history*: for each epoch, the last sequence that the present one shares with
    /// it.
    pub(crate) fn history(&self) -> Epochs {
        let mut shared = u64::MAX;
        let mut all = self.0.clone();
        for (_, kept) in all.iter_mut().rev() {
            shared = shared.min(std::mem::replace(kept, shared));
        }
        let unnamed = self.inherited().map(|it| (Epochs::UNNAMED, it));
        Epochs(unnamed.into_iter().chain(all).collect())
    }

    /// Returns the last sequence that the stream shares with an unknown predecessor, if it has one.
    pub(crate) fn inherited(&self) -> Option<u64> {
        self.kept_after(0).filter(|_| self.0[0].1 > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgotten_rollback_still_limits_the_epochs_before_it() {
        let mut rollbacks = Rollbacks::default();
        rollbacks.add(2, 0);
        (3..=40).for_each(|it| rollbacks.add(it, 10 * it.cast_unsigned()));
        let history = rollbacks.history();
        assert_eq!(history.0.len(), ROLLBACKS_MAX);
        assert_eq!(
            [2, 3, 38, 40].map(|it| history.get(it)),
            [Some(30), None, Some(390), Some(u64::MAX)]
        );
    }

    #[test]
    fn only_a_backup_without_rollbacks_leaves_a_predecessor_unknown() {
        let new = Rollbacks::default().with_creation(5, false);
        let own = new.restored(9, 3).with_creation(9, true);
        assert_eq!(own.history().0, [(5, 3), (9, u64::MAX)]);
        let foreign = Rollbacks::default().restored(9, 3).with_creation(9, true);
        assert_eq!(
            [new, own, foreign].map(|it| it.inherited()),
            [None, None, Some(3)]
        );
    }
}
