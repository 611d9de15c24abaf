//! The progress of one mirror or source.

mod stored;
mod times;

use self::times::LEAD_STEP;
use super::agreement::Agreement;
use super::branches::Branches;
use super::horizon::Horizon;
use super::inputs::{self, Inputs};
use super::origin::Origin;
use super::origin_headers::{InputSequence, OriginHeaders};
use super::roots::Roots;
use super::spans::Spans;
use super::unknown::UnknownPosition;
use crate::api::source_keys::{GoConsumer, StartRule};
use crate::api::{Epochs, SECOND};
use crate::interface::Nanos;

/// Time after the start of an epoch within which a delivery of the previous one can still be
/// copied.
const LATE_DELIVERY_MAX: Nanos = 10 * SECOND;

/// The progress of one mirror or source. The stream that it copies is its *origin*.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SourcePosition {
    key: String,
    /// A number that tells the configured starts apart.
    start: u64,
    /// Without a rule, the start applies unless the copy has begun before it.
    start_rule: Option<StartRule>,
    /// Sequence in the origin of the last message that has been copied.
    pub(crate) sequence: u64,
    /// Time after which no message of the origin is copied, or 0 if that is unknown.
    time: Nanos,
    /// Whether `time` is that of the message with `sequence`.
    is_time_exact: bool,
    /// See [`lead`](Self::lead).
    lead: Option<Nanos>,
    /// Without `time`, that of the stream's last message at the first request. This is not stored.
    stream_time: Option<Nanos>,
    horizon: Horizon,
    /// The time of the origin when the copy has last returned to it. This is not stored.
    returned_at: Nanos,
    /// The stream that `sequence` belongs to.
    origin: Origin,
    /// When the origin was created or last restored, if it has told that. This is not stored.
    base: Option<Nanos>,
    roots: Roots,
    branches: Branches,
    inputs: Inputs,
    /// See [`knows_inputs`](Self::knows_inputs).
    knows_inputs: bool,
    /// Most inputs that are remembered.
    inputs_max: usize,
    inherited_consumer: Option<GoConsumer>,
    agreement: Agreement,
    spans: Spans,
    /// See [`unswept`](Self::unswept). Only a stored 0 replaces a sequence in the journal.
    unswept: Option<u64>,
    unknown: Option<UnknownPosition>,
    /// Whether the journal can have an unknown position, which only zeros replace.
    was_unknown: bool,
    /// Whether a new start has replaced the position, and the reader does not know that yet.
    is_reset: bool,
}

impl SourcePosition {
    pub(super) fn new(key: String, start: u64) -> Self {
        Self {
            key,
            start,
            ..Self::default()
        }
    }

    /// Follows the configuration. A new start replaces an unknown position.
    pub(super) fn configure(&mut self, start: u64, inputs_max: usize) {
        self.inputs_max = inputs_max;
        let is_new = std::mem::replace(&mut self.start, start) != start && start > 0;
        if is_new {
            self.start_rule = Some(StartRule::Binding);
        }
        if is_new
            && self
                .unknown
                .as_mut()
                .is_some_and(|it| it.decide(self.sequence))
        {
            self.move_to(0);
            self.spans = Spans::default();
            self.set_unswept(None);
            self.is_reset = true;
        }
    }

    /// Returns `true` once after a new start has replaced the position.
    pub(crate) fn take_reset(&mut self) -> bool {
        std::mem::take(&mut self.is_reset)
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn agreement(&mut self) -> &mut Agreement {
        &mut self.agreement
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    /// Returns whether it matters which stream the origin is. The journal must then know that.
    pub(crate) fn has_copies(&self) -> bool {
        self.sequence > 0
            || !self.lost().is_empty()
            || (self.origin.epoch().is_some() && self.branches.has_copies())
    }

    /// Returns the `configured` start, or 0 if it does not apply.
    pub(crate) fn binding_start(&self, configured: u64) -> u64 {
        let reached = self.sequence.max(self.horizon.left());
        let is_skipped = self.unknown
            == Some(UnknownPosition::Skipped {
                last: self.sequence,
            });
        let has_begun = self.sequence > 0 && reached + 1 < configured && !is_skipped;
        match self.start_rule {
            Some(StartRule::Void) => 0,
            None | Some(StartRule::Undecided) if has_begun => 0,
            _ => configured,
        }
    }

    /// Returns the time of the last copied message in the origin, or 0 if it is unknown.
    pub(crate) fn exact_time(&self) -> Nanos {
        if self.is_time_exact { self.time } else { 0 }
    }

    /// Returns a time at which the origin existed, and after which none of its messages is copied.
    pub(crate) fn seen_at(&self) -> Nanos {
        match self.origin {
            Origin::SeenAt(time) => time,
            _ => self.time,
        }
    }

    /// Sets the position to a message of the origin.
    #[inline]
    pub(crate) fn set_last(&mut self, sequence: u64, time: Nanos) {
        self.sequence = sequence;
        self.time = time;
        self.is_time_exact = true;
        self.horizon.extend(time);
        self.horizon.reach(sequence);
    }

    /// Sets the position to the end of a mirror.
    pub(crate) fn follow_mirror(&mut self, last: u64, time: Nanos) {
        let is_delivered = last <= self.sequence && self.has_horizon();
        if last > self.sequence {
            self.cover_unknown_time();
            self.spans.reopen(time);
        }
        self.set_last(last, time);
        if !is_delivered {
            self.horizon = Horizon::default();
        }
    }

    /// Sets the position to a message that the stream has stored at `time`.
    fn advance(&mut self, sequence: u64, time: Nanos) {
        self.move_to(sequence);
        self.time = self.time.max(time.saturating_add(self.lead()));
    }

    /// Sets the position to a message whose time is unknown.
    fn move_to(&mut self, sequence: u64) {
        self.is_time_exact &= self.sequence == sequence;
        self.sequence = sequence;
    }

    /// Works like [`move_to`](Self::move_to) for an origin whose sequences have changed their
    /// meaning.
    fn jump_to(&mut self, sequence: u64) {
        if sequence != self.sequence {
            self.set_unswept(None);
            // A decision stays without its sequences, because the name of the consumer follows it.
            self.unknown = self
                .is_decided()
                .then_some(UnknownPosition::Decided { last: 0, copied: 0 });
        }
        self.move_to(sequence);
    }

    /// Prepares a request to the origin. The stream has last stored a message at `last_time`.
    pub(crate) fn prepare(&mut self, is_mirror: bool, last_time: Nanos) {
        // Deliveries can overtake the answer.
        self.returned_at = Nanos::MAX;
        if self.time == 0 && self.sequence > 0 {
            self.stream_time.get_or_insert(last_time);
        }
        if !self.has_copies() {
            self.set_origin(Origin::Unknown);
        } else if is_mirror || self.origin == Origin::Unknown {
            self.origin.note_seen(last_time);
        }
    }

    /// Returns the highest copied sequence of each known epoch. After a loss within an epoch, only
    /// the spans tell which of its messages that stands for.
    pub(crate) fn copied_epochs(&self) -> Epochs {
        let Origin::CreatedAt(present) = self.origin else {
            return self.branches.copied(0);
        };
        let highest = self.sequence.max(self.horizon.highest());
        let mut all = self.branches.copied(highest);
        all.0.push((present, highest));
        all
    }

    /// Notes an origin whose epoch is unknown. Returns whether that is news.
    pub(crate) fn set_origin(&mut self, origin: Origin) -> bool {
        if origin != self.origin {
            if !self.is_time_exact {
                self.time = self.time.max(self.seen_at());
            }
            self.branches = Branches::new(&self.copied_epochs(), &Epochs::default());
        }
        std::mem::replace(&mut self.origin, origin) != origin
    }

    /// Goes on after `sequence` in the last epoch of a history. Returns whether that is news.
    pub(crate) fn enter(&mut self, history: &Epochs, sequence: u64) -> bool {
        let origin = history.present().map_or(Origin::Unknown, Origin::CreatedAt);
        let is_news = (origin, sequence) != (self.origin, self.sequence);
        if sequence != self.sequence && self.may_break_span() {
            self.spans.close(self.span_last(), self.latest(), 0);
        }
        self.branches = Branches::new(&self.copied_epochs(), history);
        if self.origin.epoch().is_some() && origin != self.origin {
            self.horizon.set_highest(0);
        }
        self.origin = origin;
        self.base = None;
        self.roots.follow(history);
        if is_news {
            self.horizon.leave(self.sequence);
        }
        self.jump_to(sequence);
        is_news
    }

    /// See [`Roots::choose_plain`].
    pub(crate) fn choose_plain_epoch(&mut self, origin: &Epochs, copy: &Epochs) -> bool {
        self.roots.choose_plain(origin, copy)
    }

    /// Returns whether a delivery could get wrong origin headers until the origin has told its
    /// history.
    pub(crate) fn awaits_history(&self) -> bool {
        // A store of an older server has an epoch without a root.
        !self.roots.is_known() || self.origin.epoch().is_none()
    }

    /// Notes when the origin was created or last restored. Its later epochs come from rescues.
    pub(crate) fn set_base(&mut self, time: Option<Nanos>) {
        self.base = time;
    }

    /// Adapts to an origin that has kept the sequences up to `kept`, but has not told its epoch.
    /// Returns `false` if the next request would be the same.
    pub(crate) fn go_on_after(&mut self, kept: u64) -> bool {
        let is_news = match self.origin {
            Origin::CreatedAt(time) => self.set_origin(Origin::SeenAt(time)),
            _ => kept < self.sequence,
        };
        if kept < self.sequence {
            self.horizon.leave(self.sequence);
            self.jump_to(kept);
        }
        is_news
    }

    /// Returns the sequence from which the acknowledgements may not have reached the origin.
    pub(crate) fn unswept(&self) -> Option<u64> {
        self.unswept.filter(|it| *it > 0)
    }

    pub(crate) fn set_unswept(&mut self, sequence: Option<u64>) {
        self.unswept = sequence.or(self.unswept.and(Some(0)));
    }

    /// Notes that the stream has the message of a delivery.
    #[inline]
    pub(crate) fn note_passed(&mut self, sequence: u64, time: Nanos) {
        if self.changes_spans(time) {
            self.note_in_spans(sequence, time);
        }
        self.set_last(sequence, time);
        self.origin.note_seen(time);
    }

    /// Notes that a delivery is copied, and returns its [`input_place`](Self::input_place).
    #[inline]
    pub(crate) fn note_copied(
        &mut self,
        sequence: u64,
        time: Nanos,
        headers: &[u8],
        digest: impl FnOnce() -> u32,
    ) -> Option<[u64; 2]> {
        self.note_passed(sequence, time);
        self.knows_inputs = true;
        let place = self.place(headers, time)?;
        self.inputs.note(place, digest, self.inputs_max);
        Some([place.id, place.sequence])
    }

    /// Returns the id of the input that a delivery comes from, and its sequence there.
    pub(crate) fn input_place(&self, headers: &[u8]) -> Option<[u64; 2]> {
        self.former_place(headers).map(|it| [it.id, it.sequence])
    }

    /// Advances to a copy after the journal's end, which the stream has stored at `time`.
    pub(super) fn recover_copy(&mut self, sequence: u64, time: Nanos, headers: &[u8], digest: u32) {
        self.cover_unknown_time();
        self.advance(sequence, time);
        self.horizon.reach(sequence);
        if self.has_horizon() {
            self.horizon.extend(self.time.saturating_add(LEAD_STEP));
        }
        if let Some(place) = InputSequence::named_in(headers) {
            self.inputs.note(place, || digest, self.inputs_max);
        }
    }

    #[inline]
    fn place(&self, headers: &[u8], time: Nanos) -> Option<InputSequence> {
        let headers = Some(headers).filter(|it| !it.is_empty())?;
        inputs::place(headers, time, self.roots.salt())
    }

    fn former_place(&self, headers: &[u8]) -> Option<InputSequence> {
        self.inputs.former_place(headers, self.roots.salt())
    }

    /// Returns whether the origin has sources, from which it may fetch lost messages again.
    pub(crate) fn may_get_repeats(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// Returns whether the inputs of the copies have been noted. After an import, they are not.
    pub(crate) fn knows_inputs(&self) -> bool {
        self.knows_inputs || self.may_get_repeats()
    }

    /// Returns whether a delivery shows that its input has given the copied places to new messages.
    pub(crate) fn shows_new_input(&self, headers: &[u8], payload: &[u8]) -> bool {
        self.former_place(headers)
            .is_some_and(|it| self.inputs.begins_again(it, payload))
    }

    /// Lets no further delivery count as a repeat.
    pub(crate) fn forget_inputs(&mut self) {
        self.inputs = Inputs::default();
    }

    /// Returns whether a delivery is a [repeat](super::inputs): its sequence in a source of the
    /// origin was copied before the last rollback.
    #[inline]
    pub(crate) fn is_repeat(&self, time: Nanos, headers: &[u8]) -> bool {
        let epoch = self
            .origin
            .epoch()
            .filter(|_| !self.branches.is_empty() && self.may_get_repeats());
        epoch.is_some_and(|it| self.inputs.is_repeat(headers, time, it, self.roots.salt()))
    }

    /// Returns the origin headers for the copy of a delivery, in a stream that was last
    /// `rolled_back` at a time. Its `headers` matter only if recovery can find the copy without its
    /// position.
    #[inline]
    pub(crate) fn origin_headers(
        &self,
        sequence: u64,
        time: Nanos,
        headers: Option<&[u8]>,
        rolled_back: Option<Nanos>,
    ) -> OriginHeaders {
        let birth = self
            .origin
            .epoch()
            .map(|present| self.branches.first_named_with(sequence).unwrap_or(present));
        let plain = birth.filter(|it| self.roots.is_plain(*it));
        OriginHeaders {
            epoch: birth.filter(|_| plain.is_none()),
            since: rolled_back
                .filter(|it| time < *it)
                .map(|_| self.unchanged_since(sequence, time, plain)),
            place: birth.and(headers).and_then(|it| self.place(it, time)),
        }
    }

    /// Returns [`OriginHeaders::since`] for a delivery, which may come from the `plain` epoch.
    fn unchanged_since(&self, sequence: u64, time: Nanos, plain: Option<Nanos>) -> Nanos {
        let Origin::CreatedAt(present) = self.origin else {
            return time;
        };
        let created = plain.or(self.base).unwrap_or(present);
        let settled = |start: Nanos| start.saturating_add(LATE_DELIVERY_MAX);
        match self.branches.first_with(sequence).unwrap_or(present) {
            _ if plain.is_none() && self.branches.is_reused(sequence) => settled(present),
            // A backup does not know the epochs that have followed it.
            start if start < created => settled(created),
            start => time.min(settled(start)),
        }
    }

    /// Returns whether an operator has set a start for the uncertain messages.
    pub(crate) fn is_decided(&self) -> bool {
        matches!(self.unknown, Some(UnknownPosition::Decided { .. }))
    }

    /// Returns the consumer that nats-server may have left on the origin.
    pub(crate) fn inherited_consumer(&self) -> Option<GoConsumer> {
        self.inherited_consumer
            .filter(|it| *it != GoConsumer::Missing)
    }

    /// Returns whether only the consumer of nats-server has the position of an imported source.
    /// The last copies are then removed, and a kill can have left an old position in the store.
    pub(crate) fn relies_on_go_consumer(&self) -> bool {
        let is_open = self.unknown.is_some_and(|it| it.is_open_at(self.sequence));
        self.inherited_consumer()
            .is_some_and(|it| it != GoConsumer::Mirror)
            && (is_open || (self.seen_at() == 0 && !self.is_decided()))
    }

    /// Notes that the origin has no consumer of nats-server.
    pub(crate) fn forget_go_consumer(&mut self) {
        self.inherited_consumer = self.inherited_consumer.and(Some(GoConsumer::Missing));
    }

    /// Lets the uncertain messages be copied, except those up to `copied`.
    pub(crate) fn resolve_unknown(&mut self, copied: u64) {
        self.move_to(self.sequence.max(copied));
        self.unknown = None;
    }

    /// Returns whether a delivery needs no copy although an operator has set a start for an unknown
    /// position: it was copied before that, or it `is_before_start`.
    #[inline]
    pub(crate) fn is_outside_decided_start(
        &self,
        sequence: u64,
        is_before_start: impl FnOnce() -> bool,
    ) -> bool {
        self.unknown.is_some_and(|it| {
            let is_starting = self.sequence == 0 && self.start_rule != Some(StartRule::Void);
            !it.is_waived()
                && (it.position_after(sequence).is_some() || (is_starting && is_before_start()))
        })
    }

    /// Moves past all that was copied before an operator's start, if a `sequence` is among that.
    pub(crate) fn pass_decided(&mut self, sequence: u64) {
        if let Some(copied) = self.unknown.and_then(|it| it.position_after(sequence)) {
            self.move_to(copied);
        }
    }
}
