//! What lets a copy notice that its origin has *lost its end*.
//!
//! A stream that starts on an older volume, or without its unsynced messages, keeps its epoch or
//! identity and uses sequences again. Only the times show that: the new messages are later than all
//! deliveries so far.

use std::collections::BTreeMap;

use crate::interface::Nanos;

/// The latest delivery to a copy, and the last loss of its origin.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Horizon {
    /// The highest time of all deliveries. It is 0 if no delivery has reached the position, as
    /// after an import or a purge of a mirror, so that the origin may never have had that sequence.
    newest: Nanos,
    /// The position before the last loss, until a further message is stored.
    lost: u64,
}

fn keys(key: &str) -> [String; 2] {
    ["newest", "lost"].map(|name| format!("{key} {name}"))
}

impl Horizon {
    #[inline]
    pub(super) fn newest(self) -> Option<Nanos> {
        (self.newest > 0).then_some(self.newest)
    }

    /// Notes a delivery with this time or an earlier one.
    #[inline]
    pub(super) fn extend(&mut self, time: Nanos) {
        self.newest = self.newest.max(time);
    }

    /// Notes that the origin has lost messages up to this sequence.
    pub(super) fn note_loss(&mut self, last: u64) {
        self.lost = self.lost.max(last);
    }

    /// Notes that the origin has gone on with other messages than the lost ones.
    #[inline]
    pub(super) fn end_loss(&mut self) {
        self.lost = 0;
    }

    /// Returns the last sequence that may get its lost message back.
    #[inline]
    pub(super) fn lost(self) -> u64 {
        self.lost
    }

    /// Returns the stored form. It is relative to the `time` of the position, so it rarely changes.
    pub(super) fn numbers(self, time: Nanos) -> [u64; 2] {
        let excess = |newest: Nanos| newest.saturating_sub(time).max(0).cast_unsigned();
        [self.newest().map_or(0, |it| excess(it) + 1), self.lost]
    }

    /// Returns the stored keys and numbers for the source `key`.
    pub(super) fn stored(self, key: &str, time: Nanos) -> impl Iterator<Item = (String, u64)> {
        keys(key).into_iter().zip(self.numbers(time))
    }

    /// Removes the entries of the source `key` from `stored`, and decodes them.
    pub(super) fn take(key: &str, time: Nanos, stored: &mut BTreeMap<String, u64>) -> Self {
        let [excess, lost] = keys(key).map(|it| stored.remove(&it).unwrap_or(0));
        let excess = excess.checked_sub(1).filter(|_| time > 0);
        Self {
            newest: excess.map_or(0, |it| time.saturating_add_unsigned(it)),
            lost,
        }
    }
}
