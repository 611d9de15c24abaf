//! The *roots* of an origin: the first named [epochs](Epochs) of its histories.
//!
//! A sequence and the epoch in which it was given name exactly one message. A source therefore
//! adds that epoch to each copy, except for one *plain* epoch, so that streams without a
//! rollback pay nothing. All backups of the source agree on it, but a stream with another root can
//! have chosen another one.

use crate::api::{Epochs, StoredPosition};
use crate::interface::Nanos;

/// What a copy knows of the roots of one origin.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Roots {
    /// The root of the last told history, or 0.
    present: Nanos,
    /// A number that differs for each root, and is 0 for the first.
    salt: Nanos,
    /// The plain epoch, or 0.
    plain: Nanos,
}

impl Roots {
    /// Notes a history that the origin has told.
    pub(super) fn follow(&mut self, history: &Epochs) {
        let root = history.root().unwrap_or(self.present);
        // A backup without epochs probably comes from the stream that was copied so far.
        let is_successor = matches!(history.0[..], [(Epochs::UNNAMED, _), _]);
        if self.is_known() && !is_successor {
            self.salt ^= self.present ^ root;
        }
        self.present = root;
    }

    /// Chooses the plain epoch, and returns whether that is news. After a rollback of the `origin`
    /// or of the `copy` it is too late, because lost copies of other epochs may have had no origin
    /// header.
    pub(super) fn choose_plain(&mut self, origin: &Epochs, copy: &Epochs) -> bool {
        let may_choose =
            self.plain == 0 && [origin, copy].iter().all(|it| it.root() == it.present());
        if may_choose {
            self.plain = self.present;
        }
        may_choose
    }

    pub(super) fn is_known(self) -> bool {
        self.present != 0
    }

    pub(super) fn is_plain(self, epoch: Nanos) -> bool {
        self.plain == epoch
    }

    pub(super) fn salt(self) -> u64 {
        self.salt.cast_unsigned()
    }

    pub(super) fn store(self, stored: &mut StoredPosition) {
        [stored.root, stored.salt, stored.plain] =
            [self.present, self.salt, self.plain].map(|it| Some(it.cast_unsigned()));
    }

    pub(super) fn load(stored: &StoredPosition) -> Self {
        let [present, salt, plain] =
            [stored.root, stored.salt, stored.plain].map(|it| it.unwrap_or(0).cast_signed());
        Self {
            present,
            salt,
            plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(starts: &[Nanos]) -> Epochs {
        Epochs(starts.iter().map(|it| (*it, 9)).collect())
    }

    #[test]
    fn salt_returns_with_its_root_unless_a_foreign_backup_has_taken_it() {
        let mut roots = Roots::default();
        let histories: [&[Nanos]; 5] = [&[10], &[20], &[10, 30], &[Epochs::UNNAMED, 40], &[10, 50]];
        let is_first = histories.map(|it| {
            roots.follow(&history(it));
            roots.salt() == 0
        });
        assert_eq!(is_first, [true, false, true, true, false]);
    }

    #[test]
    fn plain_epoch_is_chosen_once_and_before_any_rollback() {
        let mut roots = Roots::default();
        let steps: [[&[Nanos]; 2]; 4] = [
            [&[10, 15], &[5]],
            [&[20], &[5, 6]],
            [&[30], &[5]],
            [&[40], &[5]],
        ];
        for [origin, copy] in steps.map(|it| it.map(history)) {
            roots.follow(&origin);
            roots.choose_plain(&origin, &copy);
        }
        let mut stored = StoredPosition::default();
        roots.store(&mut stored);
        assert!(Roots::load(&stored).is_plain(30));
    }
}
