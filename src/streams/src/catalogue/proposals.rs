//! The changes that the leader of the catalogue wants to commit. They end with its reign.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Item, Key, Stage};

/// New items by their keys. `None` removes one.
pub(super) type Changes = BTreeMap<Key, Option<Item>>;

/// Returns whether a check must wait for these changes. None depends on consumers or on other
/// clusters, which must not hold up the changes of streams.
fn affects_checks(changes: &Changes) -> bool {
    changes
        .keys()
        .next()
        .is_some_and(|it| matches!(it, Key::Stream(_) | Key::Member(_) | Key::Rescued))
}

/// The running round of the catalogue, and the next one.
#[derive(Default)]
pub(crate) struct Proposals {
    /// Id of the reign of this member, or 0.
    reign: u64,
    /// Number of the last round that has ended.
    ended: u64,
    /// Whether the running round [affects checks](affects_checks), if one runs.
    running: Option<bool>,
    /// The streams that the running round deletes.
    deleted: BTreeSet<u64>,
    next: Option<Changes>,
    /// Whether a round or the reign has ended since [`take_news`](Self::take_news).
    has_news: bool,
}

impl Proposals {
    pub(crate) fn reign(&self) -> u64 {
        self.reign
    }

    pub(crate) fn set_reign(&mut self, reign: u64) {
        if self.reign != reign {
            *self = Self {
                reign,
                has_news: true,
                ..Self::default()
            };
        }
    }

    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns whether the catalogue has all proposed changes, so that a check against it holds.
    pub(super) fn is_quiet(&self) -> bool {
        self.running != Some(true) && !self.next.iter().any(affects_checks)
    }

    /// Works like [`is_quiet`](Self::is_quiet) for a change that depends on only one item.
    pub(super) fn is_quiet_for(&self, key: &Key) -> bool {
        self.running != Some(true) && self.next.iter().all(|it| !it.contains_key(key))
    }

    /// Returns whether the running round deletes a stream. Its holders can learn the outcome first.
    pub(crate) fn is_deleting(&self, id: u64) -> bool {
        self.deleted.contains(&id)
    }

    pub(super) fn put(&mut self, item: Item) {
        self.next
            .get_or_insert_default()
            .insert(item.key(), Some(item));
    }

    pub(super) fn remove(&mut self, key: Key) {
        self.next.get_or_insert_default().insert(key, None);
    }

    /// Plans a round even without changes, and returns its number.
    pub(super) fn plan_round(&mut self) -> u64 {
        self.next.get_or_insert_default();
        self.ended + 1 + u64::from(self.running.is_some())
    }

    pub(super) fn has_ended(&self, round: u64) -> bool {
        round <= self.ended
    }

    pub(crate) fn is_due(&self) -> bool {
        self.running.is_none() && self.next.is_some()
    }

    /// Starts the next round if it is due, and returns its changes.
    pub(super) fn begin_round(&mut self) -> Option<Changes> {
        let changes = self.next.take_if(|_| self.running.is_none())?;
        self.running = Some(affects_checks(&changes));
        self.deleted
            .extend(changes.values().filter_map(|it| match it {
                Some(Item::Stream(it)) if it.stage > Stage::Live => Some(it.id),
                _ => None,
            }));
        Some(changes)
    }

    pub(super) fn end_round(&mut self) {
        if self.running.take().is_some() {
            self.deleted.clear();
            self.ended += 1;
            self.has_news = true;
        }
    }
}
