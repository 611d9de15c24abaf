//! What the times of its deliveries tell a copy about an origin that uses sequences again.

use std::cmp::Ordering;
use std::ops::Range;

use super::SourcePosition;
use crate::api::{CopiedEnd, MILLISECOND, Span};
use crate::contents::positions::origin::Origin;
use crate::contents::positions::spans::Spans;
use crate::contents::positions::{INPUTS_MAX, OriginHeaders};
use crate::format::SEQUENCE_MAX;
use crate::interface::Nanos;

/// Least change of the difference between two clocks that is stored.
pub(super) const LEAD_STEP: Nanos = 100 * MILLISECOND;

/// Largest such difference that is stored, which is about 70 years.
pub(super) const LEAD_MAX: Nanos = (1 << 61) - 1;

/// A stream with this many sources or more notes no pauses.
const SOURCES_MAX: usize = 256;

impl SourcePosition {
    /// Returns how far the clock of the origin was ahead when it was last read.
    pub(crate) fn lead(&self) -> Nanos {
        self.lead.unwrap_or(0)
    }

    /// Notes a new [`lead`](Self::lead), and returns whether the journal needs it.
    pub(crate) fn set_lead(&mut self, lead: Nanos) -> bool {
        let lead = lead.clamp(-LEAD_MAX, LEAD_MAX);
        let is_news = (lead - self.lead()).abs() >= LEAD_STEP;
        if is_news {
            if !self.is_time_exact && self.time > 0 {
                // The clocks may have changed before the last copy.
                self.time = self.time.saturating_add((lead - self.lead()).max(0));
            }
            self.lead = Some(lead);
        }
        is_news
    }

    /// Notes that a delivery is later than its copy by `lead`, and returns whether the journal
    /// needs that. After a kill, the time of the copy must yield a bound for that of the delivery.
    #[inline]
    pub(crate) fn raise_lead(&mut self, lead: Nanos) -> bool {
        lead >= self.lead() + LEAD_STEP && self.set_lead(lead)
    }

    /// Notes that no message of the origin from this time on is copied.
    pub(crate) fn limit_time(&mut self, end: Nanos) {
        self.time = self.time.min(end.saturating_sub(1));
    }

    /// Returns the time after which the present origin has no copied message.
    pub(crate) fn copied_until(&self) -> Nanos {
        match self.exact_time() {
            ..=0 => self.time.max(self.seen_at()).max(0),
            time => time,
        }
    }

    /// Returns the highest time that a copied message of any history can have.
    pub(super) fn latest(&self) -> Nanos {
        let newest = self.horizon.newest().unwrap_or(0);
        self.time.max(self.seen_at()).max(newest)
    }

    /// Returns whether the copy must find out by itself if its origin uses sequences again.
    pub(crate) fn needs_comparison(&self) -> bool {
        match self.origin {
            Origin::SeenAt(_) => true,
            Origin::Identity(_) => self.has_horizon(),
            Origin::Unknown | Origin::CreatedAt(_) => false,
        }
    }

    /// Returns what lets an origin on gnatsd find that out.
    pub(crate) fn copied_end(&self) -> Option<CopiedEnd> {
        let newest = self.horizon.newest()?.max(self.time);
        Some(CopiedEnd {
            sequence: self.sequence,
            spans: self.spans.all(self.sequence, newest),
        })
    }

    /// Goes on after `kept` in an origin that has lost its end.
    pub(crate) fn follow_loss(&mut self, kept: u64, now: Nanos) {
        if !self.is_time_exact {
            self.time = self.latest();
        }
        self.enter_successor(kept, now);
        self.horizon.note_loss(kept);
    }

    /// Returns the sequences that may get lost messages back.
    #[inline]
    pub(crate) fn lost(&self) -> Range<u64> {
        self.horizon.lost()
    }

    /// Notes that a new message has overtaken those that the origin fetches again.
    pub(crate) fn note_overtaken(&mut self) {
        if self.may_get_repeats() {
            self.horizon.extend_loss();
        }
    }

    /// Compares the place of a delivery with the copied ones of its input, if that is known. A
    /// message without an input follows all.
    pub(crate) fn compare_place(&self, headers: &[u8]) -> Option<Ordering> {
        self.former_place(headers)
            .map_or(Some(Ordering::Greater), |it| self.inputs.compare(it))
    }

    /// Returns whether a delivery has an epoch of its input that is newer than all lost messages.
    pub(crate) fn has_epoch_after_loss(&self, headers: &[u8]) -> bool {
        let times = OriginHeaders::epoch_in(headers).zip(self.spans.earlier_end());
        times.is_some_and(|(epoch, end)| epoch.cast_signed() > end)
    }

    /// Returns whether the copy knows a time of the origin's clock that no copied message exceeds.
    pub(crate) fn has_horizon(&self) -> bool {
        self.horizon.newest().is_some()
    }

    /// Notes that the origin has accepted the position at this time of its clock.
    pub(crate) fn set_horizon(&mut self, time: Nanos) {
        self.horizon.extend(time);
        if self.time == 0 {
            self.time = time;
            self.is_time_exact = false;
        }
    }

    /// Returns the spans of all copied messages, the newest first.
    pub(crate) fn spans(&self) -> Vec<Span> {
        self.spans.all(self.sequence, self.copied_until())
    }

    /// Returns whether the copy surely lacks a message that has a copied sequence in the origin.
    ///
    /// After a kill, it knows only the time of its last copy, which can be `margin` too early.
    pub(crate) fn lacks(&self, sequence: u64, time: Nanos, margin: Nanos) -> bool {
        // The times of a cluster can go back at a change of its leader.
        let end = self.latest();
        if self.exact_time() <= 0 {
            let stored = self
                .stream_time
                .map_or(0, |it| it.saturating_add(self.lead()));
            return time > end.max(stored).saturating_add(margin);
        }
        let spans = self.spans.all(self.sequence, end);
        !spans.iter().any(|it| it.has(sequence, time))
    }

    /// Goes on after `place` in the stream with which a nats-server has replaced the origin.
    pub(crate) fn enter_successor(&mut self, place: u64, now: Nanos) {
        let end = match self.copied_until() {
            // An origin without an identity can return to an earlier history unnoticed.
            end if self.spans.is_old(end) => self.latest(),
            end => end,
        };
        self.spans.close(self.span_last(), end, now);
        self.horizon.leave(self.sequence);
        self.horizon
            .set_highest(self.horizon.highest().max(self.sequence));
        self.jump_to(place.min(self.highest_in_spans()).min(SEQUENCE_MAX / 2));
    }

    fn highest_in_spans(&self) -> u64 {
        self.spans().iter().map(|it| it.last).max().unwrap_or(0)
    }

    /// Returns whether a span may end without a loss. With very many sources, the journal and each
    /// backup would grow too much.
    pub(super) fn may_break_span(&self) -> bool {
        self.has_horizon() && self.inputs_max > INPUTS_MAX / SOURCES_MAX
    }

    /// Returns whether a delivery was copied from an earlier history of the origin.
    #[inline]
    pub(crate) fn is_in_earlier_span(&self, sequence: u64, time: Nanos) -> bool {
        // A span can cover a pause, so the epochs decide wherever they can.
        self.spans.has_earlier(sequence, time)
            && (self.origin.epoch().is_none() || sequence <= self.horizon.highest())
    }

    /// Returns whether only the journal can keep what the copy of a message with this time changes:
    /// the origin or the horizon of a first copy, or a span.
    #[inline]
    pub(crate) fn needs_journal_for(&self, time: Nanos) -> bool {
        !self.has_copies() || !self.has_horizon() || self.changes_spans(time)
    }

    /// Notes that the copy reads again since this time of the origin.
    pub(crate) fn note_return(&mut self, time: Nanos) {
        self.returned_at = time;
    }

    /// Returns whether a delivery with this time may do more than extend the open span.
    #[inline]
    pub(super) fn changes_spans(&self, time: Nanos) -> bool {
        self.spans.is_old(time.min(self.time))
            || (self.time < self.returned_at && Spans::is_pause(self.time, time))
    }

    /// Adds a delivery to the spans, before it becomes the position.
    #[cold]
    pub(super) fn note_in_spans(&mut self, sequence: u64, time: Nanos) {
        if !self.spans.is_old(time) {
            if self.may_break_span() && Spans::is_pause(self.latest(), time) {
                self.spans.note_pause(self.span_last(), self.latest(), time);
            }
        } else if self.spans.is_old(self.time) {
            self.spans.note_old(sequence, time);
        } else if self.time < self.returned_at {
            // The origin has returned to an earlier history, which is copied up to the position.
            self.spans.close(self.sequence, self.latest(), 0);
            self.spans.note_old(sequence, time);
        } else {
            // The clock of the origin has gone back.
            self.spans.reopen(time);
        }
    }

    /// Lets the spans cover the next message, whose time a crash has kept from the journal.
    pub(super) fn cover_unknown_time(&mut self) {
        if self.spans.is_old(self.time) {
            self.spans.reopen(self.exact_time());
        }
    }

    /// Returns the last sequence of the open span. In the store of an older server, that span can
    /// have messages of abandoned epochs.
    pub(super) fn span_last(&self) -> u64 {
        let epochs = self.spans.is_unbroken().then(|| self.copied_epochs());
        let all = epochs.into_iter().flat_map(|it| it.0);
        all.map(|it| it.1).fold(self.sequence, u64::max)
    }
}
