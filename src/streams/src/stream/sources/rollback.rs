//! How a mirror or source follows an origin that is rescued, restored or created anew, or that has
//! lost its end.
//!
//! A source moves to the position that the origin names. A mirror makes a [trial](super::trial).

use super::calls::SourceCalls;
use super::reader::Inquiry;
use crate::api::ApiError;
use crate::contents::Origin;
use crate::links::protocol::Message;

impl SourceCalls<'_> {
    /// Lets the reader follow a changed origin if it can. Otherwise it reports the error.
    pub(super) fn handle_refusal(&mut self, mut error: Option<ApiError>) {
        let changed = error.as_ref().and_then(ApiError::changed_origin);
        let has_code = |other: ApiError| {
            error
                .as_ref()
                .is_some_and(|it| it.err_code == other.err_code)
        };
        // An old origin refuses the first request after each search in this way.
        if !has_code(ApiError::invalid_json("")) && self.repeats.trial.take().is_some() {
            self.reader.comparison().demand_search();
        }
        if has_code(ApiError::identity_mismatch("")) {
            // A nats-server does not tell a restored origin from a new one, but the times do.
            return self
                .reader
                .inquire(Inquiry::Successor, self.account, self.committer.gate());
        }
        let is_mirror = self.reader.spec().is_mirror();
        let position = self.position();
        let before = position.sequence;
        let is_following = match (changed, &error) {
            (Some((kept, history)), _)
                if kept < before && history.present() == position.origin().epoch() =>
            {
                return self.handle_loss(kept);
            }
            (Some((next, history)), _) if next >= before || !is_mirror => {
                position.enter(&history, next)
            }
            (Some((_, history)), _) if history.0.len() == 1 => {
                error = Some(ApiError::ORIGIN_CREATED_ANEW);
                false
            }
            (Some((next, history)), _) if position.may_get_repeats() => {
                let trial = position.clone();
                self.repeats.trial.insert(trial).enter(&history, next)
            }
            (Some((next, _)), _) => {
                error = Some(ApiError::origin_rolled_back(next));
                false
            }
            (None, _) if is_mirror => false,
            (None, Some(it)) if *it == ApiError::ORIGIN_CREATED_ANEW => position.go_on_after(0),
            (None, other) => {
                let kept = other.as_ref().and_then(ApiError::kept_sequence);
                kept.is_some_and(|it| position.go_on_after(it))
            }
        };
        match is_following {
            true => self.go_on(before),
            false => self.reader.note_refused(error, self.account),
        }
    }

    /// Handles an origin that is the same stream, but has lost the copied messages after `kept`.
    pub(super) fn handle_loss(&mut self, kept: u64) {
        let runtime = self.account.runtime();
        let mut position = self.contents.positions().get(self.index);
        let before = position.sequence;
        if self.reader.spec().is_mirror() {
            if self.reader.comparison().has_failed_trial() {
                return self
                    .reader
                    .note_refused(Some(ApiError::ORIGIN_DIFFERS), self.account);
            }
            position = self.repeats.trial.insert(position.clone());
        }
        self.repeats.prints.begin_refill(self.reader.spec().key());
        self.repeats
            .recent
            .get_or_insert_default()
            .keep(runtime.now());
        position.follow_loss(kept, runtime.time_of_day());
        self.go_on(before);
    }

    /// Asks the successor of an origin where the span with this `number` ends, or with that answer
    /// as `end` where it starts.
    pub(super) fn ask_for_span(&mut self, number: usize, end: Option<u64>) {
        let time = match (self.position().spans().get(number), end) {
            (Some(span), Some(_)) => span.start,
            (span, _) => span.map_or(0, |it| it.end).saturating_add(1),
        };
        let inquiry = Inquiry::Span { number, end, time };
        self.reader
            .inquire(inquiry, self.account, self.committer.gate());
    }

    /// Handles the sequence `place` that answers an [`Inquiry::Span`]. Copying resumes after the
    /// newest span in which the successor has a message.
    pub(super) fn handle_span(
        &mut self,
        number: usize,
        end: Option<u64>,
        place: u64,
        named: Option<Origin>,
    ) {
        let (place, last) = match (self.position().spans().get(number), end) {
            (None, _) => (0, 0),
            (Some(span), None) if span.start <= 0 || place == 0 => (place, span.last),
            (Some(span), Some(end)) if place < end => (end, span.last),
            (_, None) => return self.ask_for_span(number, Some(place)),
            (_, Some(_)) => return self.ask_for_span(number + 1, None),
        };
        // A killed source knows only a later time. For a mirror, the origin has removed the rest.
        let is_exact = self.reader.spec().is_mirror();
        let place = if is_exact { place } else { place.min(last) };
        let goes_on = !is_exact || place >= self.position().sequence;
        self.handle_place(place, named);
        if goes_on {
            self.reader.end_search(self.account);
        }
    }

    /// Handles a message from the sample of a [search](super::search).
    #[cold]
    pub(super) fn handle_sample(&mut self, message: Message) {
        let account = self.account;
        let (reader, position, committer) = self.parts();
        if let Some(place) = reader.receive_sample(message, position, account, committer.gate()) {
            self.end_search(place);
        }
    }

    /// Resumes copying after `place`, the last sequence that a search has found in both streams.
    pub(super) fn end_search(&mut self, place: u64) {
        if place < self.reading_parts().1.sequence {
            self.handle_loss(place);
            // A mirror whose trial has failed before has stopped with an error.
            if self.reader.spec().is_mirror() && self.repeats.trial.is_none() {
                return;
            }
        }
        self.reader.end_search(self.account);
    }

    /// Resumes copying after `place`, the last copied sequence that a new origin has. A mirror
    /// stops if it has later ones.
    pub(super) fn handle_place(&mut self, place: u64, named: Option<Origin>) {
        let account = self.account;
        let (reader, position, _) = self.parts();
        let before = position.sequence;
        if place < before && reader.spec().is_mirror() {
            let error = match place {
                0 => ApiError::ORIGIN_CREATED_ANEW,
                _ => ApiError::origin_rolled_back(place),
            };
            return reader.note_refused(Some(error), account);
        }
        position.enter_successor(place, account.runtime().time_of_day());
        position.set_origin(named.unwrap_or_default());
        self.go_on(before);
    }

    /// Lets the reader go on from its changed position, which was the sequence `before`.
    fn go_on(&mut self, before: u64) {
        let next = self.position().sequence;
        if next < before {
            self.warn(|key| {
                format!(
                    "goes back from {before} to {next} in its source {key:?}, which uses these \
                 sequences again"
                )
            });
        }
        self.reader.forget_consumer(self.account);
        // The next request waits until the journal has the new position.
        self.committer.demand_sync();
    }
}
