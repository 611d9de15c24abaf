//! What lets a copy notice that its origin has *lost its end*.
//!
//! A stream that starts on an older volume, or without its unsynced messages, keeps its epoch or
//! identity and uses sequences again. Only the times show that: the new messages are later than all
//! deliveries so far.

use std::ops::Range;

use crate::api::StoredPosition;
use crate::interface::Nanos;

/// The latest delivery to a copy, and the last loss of its origin.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Horizon {
    /// The highest time of all deliveries. It is 0 if that is unknown, or if the origin may never
    /// have reached the position, as after a purge of a mirror.
    newest: Nanos,
    /// The position before the copy went back, until it gets there again.
    before_rewind: u64,
    /// How many sequences up to that one the origin has lost without knowing it.
    lost: u64,
    /// The highest position that a loss has made the copy leave in the present epoch.
    highest: u64,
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

    /// Notes that the copy leaves a `position` for another history.
    pub(super) fn leave(&mut self, position: u64) {
        self.before_rewind = self.before_rewind.max(position);
        self.lost = 0;
    }

    /// Returns the position from which the copy has gone back, or 0 once it is there again.
    pub(super) fn left(self) -> u64 {
        self.before_rewind
    }

    /// Returns the sequence up to which the copy may already have messages beyond its position.
    #[inline]
    pub(super) fn highest(self) -> u64 {
        self.highest
    }

    pub(super) fn set_highest(&mut self, sequence: u64) {
        self.highest = sequence;
    }

    /// Notes that the copy has left its position because of a loss of the messages after `kept`.
    pub(super) fn note_loss(&mut self, kept: u64) {
        self.lost = self.before_rewind.saturating_sub(kept);
    }

    /// Notes that a new message has taken a lost sequence, so that a lost one can come later.
    pub(super) fn extend_loss(&mut self) {
        self.before_rewind += 1;
        self.lost += 1;
    }

    #[inline]
    pub(super) fn reach(&mut self, position: u64) {
        if position >= self.before_rewind {
            self.before_rewind = 0;
            self.lost = 0;
        }
    }

    /// Returns the sequences that may get lost messages back.
    #[inline]
    pub(super) fn lost(self) -> Range<u64> {
        self.before_rewind + 1 - self.lost..self.before_rewind + 1
    }

    /// The stored form is relative to the `time` of the position, so it rarely changes.
    pub(super) fn store(self, time: Nanos, stored: &mut StoredPosition) {
        let excess = |newest: Nanos| newest.saturating_sub(time).max(0).cast_unsigned();
        stored.newest = Some(self.newest().map_or(0, |it| excess(it) + 1));
        stored.left = Some(self.before_rewind);
        stored.lost = Some(self.lost);
        stored.highest = Some(self.highest);
    }

    pub(super) fn load(time: Nanos, stored: &StoredPosition) -> Self {
        let excess = stored
            .newest
            .and_then(|it| it.checked_sub(1))
            .filter(|_| time > 0);
        let left = stored.left.unwrap_or(0);
        Self {
            newest: excess.map_or(0, |it| time.saturating_add_unsigned(it)),
            before_rewind: left,
            lost: stored.lost.unwrap_or(0).min(left),
            highest: stored.highest.unwrap_or(0),
        }
    }
}
