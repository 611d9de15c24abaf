//! What a copy has of the earlier [epochs](Epochs) of its origin.
//!
//! An operator can restore any backup, so the epochs form a tree. The copy remembers how far it has
//! followed each branch, and the origin finds the highest sequence that its own branch has of
//! these.

use crate::api::Epochs;
use crate::interface::Nanos;

/// Most epochs that are remembered although the present one shares no message with them.
const ABANDONED_MAX: usize = 4;

/// One earlier epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Branch {
    start: Nanos,
    /// The last sequence of the epoch that was copied before the present epoch.
    copied: u64,
    /// The last sequence that the present epoch shares with it.
    shared: u64,
}

/// The earlier epochs of one origin, with the oldest first.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Branches(Vec<Branch>);

impl Branches {
    /// Returns the branches of a copy that has `copied`, in an origin with this `history`.
    pub(super) fn new(copied: &Epochs, history: &Epochs) -> Self {
        let branch = |start, shared| Branch {
            start,
            copied: copied.get(start).unwrap_or(0),
            shared,
        };
        let abandoned = copied.0.iter().rev();
        let abandoned = abandoned.filter(|it| it.1 > 0 && history.get(it.0).is_none());
        let mut all = Vec::from_iter(abandoned.take(ABANDONED_MAX).map(|it| branch(it.0, 0)));
        let earlier = history.0.iter().rev().skip(1);
        all.extend(earlier.map(|it| branch(it.0, it.1)));
        all.sort_by_key(|it| it.start);
        Self(all)
    }

    /// Returns the last copied sequence of each epoch, if the present one is copied up to
    /// `position`.
    pub(super) fn copied(&self, position: u64) -> Epochs {
        let copied = |it: &Branch| (it.start, it.copied.max(it.shared.min(position)));
        Epochs(self.0.iter().map(copied).collect())
    }

    pub(super) fn has_copies(&self) -> bool {
        self.0.iter().any(|it| it.copied > 0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether another message has been copied under a sequence in an earlier epoch.
    pub(super) fn is_reused(&self, sequence: u64) -> bool {
        self.named()
            .any(|it| it.shared < sequence && sequence <= it.copied)
    }

    /// Returns the start of the first earlier epoch that has had the present message of a sequence.
    pub(super) fn first_with(&self, sequence: u64) -> Option<Nanos> {
        let first = self.0.iter().find(|it| sequence <= it.shared);
        first.map(|it| it.start)
    }

    /// Works like [`first_with`](Self::first_with), but passes an epoch without a name.
    pub(super) fn first_named_with(&self, sequence: u64) -> Option<Nanos> {
        self.named()
            .find(|it| sequence <= it.shared)
            .map(|it| it.start)
    }

    fn named(&self) -> impl Iterator<Item = &Branch> {
        self.0.iter().filter(|it| it.start != Epochs::UNNAMED)
    }

    /// Returns the stored form.
    pub(super) fn rows(&self) -> impl Iterator<Item = [u64; 3]> {
        let row = |it: &Branch| [it.start.cast_unsigned(), it.copied, it.shared];
        self.0.iter().map(row)
    }

    pub(super) fn from_rows(rows: Vec<[u64; 3]>) -> Self {
        let branch = |[start, copied, shared]: [u64; 3]| Branch {
            start: start.cast_signed(),
            copied,
            shared,
        };
        Self(rows.into_iter().map(branch).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_messages_count_for_an_earlier_epoch() {
        let copied = Epochs(vec![(10, 2), (20, 3)]);
        let branches = Branches::new(&copied, &Epochs(vec![(20, 6), (30, 8), (40, 99)]));
        assert_eq!(branches.copied(7).0, [(10, 2), (20, 6), (30, 7)]);
        assert_eq!([2, 3].map(|it| branches.is_reused(it)), [true, false]);
        assert_eq!(
            [6, 7, 9].map(|it| branches.first_with(it)),
            [Some(20), Some(30), None]
        );
        assert!(Branches::from_rows(branches.rows().collect()) == branches);
    }

    #[test]
    fn only_the_last_abandoned_epochs_stay() {
        let copied = Epochs((1..=9).map(|it| (it, 1)).collect());
        let branches = Branches::new(&copied, &Epochs(vec![(10, 99)]));
        assert_eq!(branches.copied(5).0, [(6, 1), (7, 1), (8, 1), (9, 1)]);
    }
}
