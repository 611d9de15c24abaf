//! Loads the entries for the next messages into the CPU cache before they are matched.

use super::Interest;
use super::hash::fold;
use super::lists::SubList;
use super::remote::PRELOADED_LITERALS_MIN;
use super::subs::AccountId;

/// Number of subjects that are loaded together.
pub const PRELOADED_SUBJECTS: usize = 32;

impl Interest {
    /// Returns whether [`preload`](Self::preload) pays: the subjects keep changing, and the tables
    /// of literal subscriptions are too large for the CPU cache.
    #[inline]
    pub fn needs_preload(&self) -> bool {
        self.literals.len() + self.remotes.literals() >= PRELOADED_LITERALS_MIN
            && self.admission.is_missing()
    }

    /// Loads the literal subscriptions of the next [`PRELOADED_SUBJECTS`] into the CPU cache. One
    /// search waits for four reads from memory in turn. Here the CPU waits for many at once.
    ///
    /// # Cost
    /// Less than the searches for these subjects, which are charged.
    pub fn preload<'a>(&self, subjects: impl Iterator<Item = (AccountId, &'a [u8])>) {
        let (mut hashes, mut len) = ([0; PRELOADED_SUBJECTS], 0);
        for (hash, (account, subject)) in hashes.iter_mut().zip(subjects) {
            (*hash, len) = (self.hashes.name(account, subject), len + 1);
        }
        for &hash in &hashes[..len] {
            std::hint::black_box(self.remotes.literal(hash));
        }
        let mut lists = [SubList::NONE; PRELOADED_SUBJECTS];
        for (list, &hash) in lists.iter_mut().zip(&hashes[..len]) {
            *list = self.literals.guess(fold(hash));
        }
        let mut texts: [&[u8]; PRELOADED_SUBJECTS] = [&[]; _];
        for (text, &list) in texts.iter_mut().zip(&lists[..len]) {
            if !list.is_none() {
                *text = self.subs[self.lists.first(list)].subject();
            }
        }
        let ends = |text: &&[u8]| Some(text.first()? ^ text.last()?);
        std::hint::black_box(texts.iter().filter_map(ends).fold(0, |a, b| a ^ b));
    }
}
