//! The messages that a store has lost.
//!
//! A loss is no removal: the journal still expects the message, so it returns when its file does.
//! It ends when a client or a limit would have removed the message.

use std::ops::Range;

use super::{Fault, Store};
use crate::files::SegmentName;
use crate::format::{Batch, Entry, Losses, Runs};
use crate::subjects::Filter;

/// Most filters of purges that are kept for lost messages. Each change writes all of them.
const PURGES_MAX: usize = 256;

/// Distance from the highest number of a segment to that of the next one after a loss.
const NUMBERS_SKIPPED: u64 = 1 << 20;

impl Store {
    /// Takes over the losses that the journal has.
    pub(crate) fn resume_losses(&mut self, losses: Losses) {
        self.losses = losses;
    }

    /// Prepares for the return of missing files, after recovery has added all segments.
    pub(crate) fn leave_room_for_losses(&mut self) {
        if !self.losses.sequences.is_empty() {
            // A missing file may have been the last one. It fits in again only if new messages go
            // to another file, and it must count as older than that file.
            self.seal();
            self.last_segment_number = self.last_segment_number.wrapping_add(NUMBERS_SKIPPED);
        }
    }

    /// Returns whether any lost message can return.
    #[inline]
    pub(crate) fn has_losses(&self) -> bool {
        !self.losses.sequences.is_empty()
    }

    /// Returns the lost messages that can return.
    pub(crate) fn lost(&self) -> &Runs {
        &self.losses.sequences
    }

    /// Returns a damaged message together with its damaged neighbours.
    pub(crate) async fn damage_around(&mut self, sequence: u64) -> Runs {
        let mut first = sequence;
        while let Ok(Some(entry)) = self.entry(first - 1).await
            && self.is_damaged(&entry).await
        {
            first -= 1;
        }
        let mut damaged = Runs::from(first..sequence + 1);
        while let Ok(Some(entry)) = self.next(damaged.end(), &Filter::default()).await
            && self.is_damaged(&entry).await
        {
            damaged.push(entry.sequence..entry.sequence + 1);
        }
        damaged
    }

    async fn is_damaged(&mut self, entry: &Entry) -> bool {
        self.runtime.pace(20).await;
        matches!(self.read(entry).await, Err(Fault::Damaged(_)))
    }

    /// Notes that messages are lost. The store must not have them any more.
    pub(crate) fn note_lost(&mut self, sequences: &Runs) {
        self.losses.sequences = self.losses.sequences.union(sequences);
        self.has_new_losses = true;
    }

    /// Notes that recovery has found lost messages again.
    pub(crate) fn note_returned(&mut self, sequences: &Runs) {
        self.losses.sequences = self.losses.sequences.without(sequences);
        self.has_new_losses = true;
    }

    /// Keeps a segment until all messages are purged, because it could not be set aside.
    pub(crate) fn hold(&mut self, name: SegmentName) {
        if let Some(segment) = self.segments.iter_mut().find(|it| it.name == name) {
            segment.is_doubtful = true;
        }
    }

    /// Removes the lost messages below a sequence, because a limit or a purge has reached it.
    #[inline]
    pub(crate) fn remove_lost_below(&mut self, end: u64) {
        if self.has_losses() {
            self.remove_lost(0..end);
        }
    }

    /// Removes the lost messages in a range.
    pub(crate) fn remove_lost(&mut self, range: Range<u64>) {
        if !self.losses.sequences.overlaps(range.clone()) {
            return;
        }
        let remaining = self.losses.sequences.without(&Runs::from(range));
        let removed = self.losses.sequences.without(&remaining);
        removed.iter().for_each(|run| self.note_removed(run));
        self.losses.sequences = remaining;
        self.has_new_losses = true;
        // Their segments are no longer held.
        self.space.request_with_first();
    }

    /// Returns whether a further filter leaves half of their places to purges and rollups.
    pub(crate) fn has_room_for_filter(&self) -> bool {
        self.losses.purges.len() < PURGES_MAX / 2
    }

    /// Notes that a purge or a rollup has removed all messages below `end` that match a filter.
    pub(crate) fn remove_lost_matching(&mut self, filter: &Filter, end: u64) {
        if filter.is_everything() || !self.losses.sequences.overlaps(0..end) {
            return self.remove_lost_below(end);
        }
        for pattern in filter.patterns() {
            let known = self.losses.purges.entry(pattern.to_vec()).or_default();
            *known = end.max(*known);
        }
        self.has_new_losses = true;
        if self.losses.purges.len() > PURGES_MAX {
            // No purged message may return, so none does.
            self.abandon_lost();
        }
    }

    /// Removes all lost messages. If their files return, recovery sets them aside.
    pub(crate) fn abandon_lost(&mut self) {
        self.losses.abandoned = self.losses.abandoned.union(&self.losses.sequences);
        self.remove_lost_below(u64::MAX);
    }

    /// Returns whether a segment must stay as it is, because lost messages belong into it or
    /// directly behind it. An unreadable page can become readable, and a rewrite across a missing
    /// file would leave no place for that file.
    pub(super) fn is_held(&self, place: usize) -> bool {
        let segment = &self.segments[place];
        let next = self.segments.get(place + 1);
        let end = next.map_or(u64::MAX, |next| next.name.first.max(segment.last + 1));
        segment.is_doubtful || self.losses.sequences.overlaps(segment.name.first..end)
    }

    /// Adds the losses to a batch of the journal if they have changed since the last call.
    pub(super) fn take_losses(&mut self, batch: &mut Batch) {
        if self.losses.sequences.is_empty() {
            self.losses.purges.clear();
        }
        if std::mem::take(&mut self.has_new_losses) {
            batch.losses(&self.losses);
        }
    }
}
