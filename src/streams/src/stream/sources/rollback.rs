//! How a copy follows an origin that is rescued, restored or created anew or has lost its end.
//!
//! A source moves to the position that the origin names. A mirror makes a [trial](super::trial).

use super::reader::Inquiry;
use super::{Sources, position};
use crate::api::ApiError;
use crate::commit::Committer;
use crate::contents::{Contents, Origin};
use crate::format::SEQUENCE_MAX;
use crate::links::protocol::Message;

impl Sources {
    /// Lets a reader follow a changed origin if it can. Otherwise it reports the error.
    pub(super) fn handle_refusal(
        &mut self,
        index: usize,
        mut error: Option<ApiError>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let before = position.sequence;
        let changed = error.as_ref().and_then(ApiError::changed_origin);
        let has_code = |other: ApiError| {
            error
                .as_ref()
                .is_some_and(|it| it.err_code == other.err_code)
        };
        // An old origin refuses the first request after each search in this way.
        if !has_code(ApiError::invalid_json("")) && self.trial.take().is_some() {
            reader.demand_search();
        }
        if has_code(ApiError::identity_mismatch("")) {
            // A nats-server does not tell a restored origin from a new one, but the times do.
            return reader.inquire(Inquiry::Successor, &self.account, committer.gate());
        }
        if let Some(last) = error.as_ref().and_then(ApiError::last_doubted_job)
            && last <= SEQUENCE_MAX / 2
            && position.waived_doubt_end().is_some()
        {
            return self.skip_doubt(index, (last, last), None, contents, committer);
        }
        let is_following = match (changed, &error) {
            (Some((kept, history)), _)
                if kept < before && history.present() == position.origin().epoch() =>
            {
                return self.handle_loss(index, kept, contents, committer);
            }
            (Some((next, history)), _) if next >= before || !reader.is_mirror() => {
                position.enter(&history, next)
            }
            (Some((_, history)), _) if history.0.len() == 1 => {
                error = Some(ApiError::ORIGIN_CREATED_ANEW);
                false
            }
            (Some((next, history)), _) if position.may_get_repeats() => {
                self.trial.insert(position.clone()).enter(&history, next)
            }
            (Some((next, _)), _) => {
                error = Some(ApiError::origin_rolled_back(next));
                false
            }
            (None, Some(it)) if *it == ApiError::ORIGIN_REPLACED => position.go_on_after(before),
            (None, _) if reader.is_mirror() => false,
            (None, Some(it)) if *it == ApiError::ORIGIN_CREATED_ANEW => position.go_on_after(0),
            (None, other) => {
                let kept = other.as_ref().and_then(ApiError::kept_sequence);
                kept.is_some_and(|it| position.go_on_after(it))
            }
        };
        if !is_following {
            return reader.note_refused(error, &self.account);
        }
        self.go_on(index, before, contents, committer);
    }

    /// Handles an origin that is the same stream, but has lost the copied messages after `kept`.
    pub(super) fn handle_loss(
        &mut self,
        index: usize,
        kept: u64,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let mut position = contents.positions().get(index);
        let before = position.sequence;
        if reader.is_mirror() {
            if reader.has_failed_trial() {
                return reader.note_refused(Some(ApiError::ORIGIN_DIFFERS), &self.account);
            }
            position = self.trial.insert(position.clone());
        }
        self.prints.begin_refill(reader.key());
        self.recent
            .get_or_insert_default()
            .keep(self.account.runtime().now());
        position.follow_loss(kept, self.account.runtime().time_of_day());
        self.go_on(index, before, contents, committer);
    }

    /// Handles an origin whose state shows that it is created anew.
    pub(super) fn handle_new_origin(
        &mut self,
        index: usize,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        if contents.positions().get(index).doubt_end().is_some() {
            let error = Some(ApiError::ORIGIN_CREATED_ANEW);
            return self.handle_refusal(index, error, contents, committer);
        }
        // The spans are needed if it gets its old messages back.
        self.handle_place(index, 0, None, contents, committer);
    }

    /// Asks the successor of an origin where the span with this `number` ends, or with that answer
    /// as `end` where it starts.
    pub(super) fn ask_for_span(
        &mut self,
        index: usize,
        number: usize,
        end: Option<u64>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let time = match (contents.positions().get(index).spans().get(number), end) {
            (Some(span), Some(_)) => span.start,
            (span, _) => span.map_or(0, |it| it.end).saturating_add(1),
        };
        let inquiry = Inquiry::Span { number, end, time };
        self.readers[index].inquire(inquiry, &self.account, committer.gate());
    }

    /// Handles the answer to [`Inquiry::Span`]. The copy goes on after the newest span in which the
    /// successor has a message.
    pub(super) fn handle_span(
        &mut self,
        index: usize,
        (number, end): (usize, Option<u64>),
        (place, named): (u64, Option<Origin>),
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let (place, last) = match (contents.positions().get(index).spans().get(number), end) {
            (None, _) => (0, 0),
            (Some(span), None) if span.start <= 0 || place == 0 => (place, span.last),
            (Some(span), Some(end)) if place < end => (end, span.last),
            (_, None) => return self.ask_for_span(index, number, Some(place), contents, committer),
            (_, Some(_)) => return self.ask_for_span(index, number + 1, None, contents, committer),
        };
        // A killed source knows only a later time. For a mirror, the origin has removed the rest.
        let is_exact = self.readers[index].is_mirror();
        let place = if is_exact { place } else { place.min(last) };
        let goes_on = !is_exact || place >= contents.positions().get(index).sequence;
        self.handle_place(index, place, named, contents, committer);
        if goes_on {
            self.readers[index].end_search(&self.account);
        }
    }

    /// Handles a message from the sample of a [search](super::search).
    #[cold]
    pub(super) fn handle_sample(
        &mut self,
        index: usize,
        message: Message,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let position = contents.positions().get(index);
        let place =
            self.readers[index].receive_sample(message, position, &self.account, committer.gate());
        self.handle_search(index, place, contents, committer);
    }

    /// Goes on after the `place` that a search has found, if it is over.
    pub(super) fn handle_search(
        &mut self,
        index: usize,
        place: Option<u64>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let Some(place) = place else { return };
        if contents.positions().get(index).lacks_place() {
            return self.handle_dating(index, place, contents, committer);
        }
        let end = position(&mut self.trial, contents, index).sequence;
        if place < end {
            self.handle_loss(index, place, contents, committer);
            if self.readers[index].is_mirror() && self.trial.is_none() {
                return;
            }
        }
        self.readers[index].end_search(&self.account);
    }

    /// Goes on after `place`, which ends the copied messages of the origin, or those in doubt.
    pub(super) fn handle_place(
        &mut self,
        index: usize,
        place: u64,
        named: Option<Origin>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let before = position.sequence;
        if position.doubt_end().is_some() {
            return self.skip_doubt(index, (place, place), named, contents, committer);
        } else if place < before && reader.is_mirror() {
            let error = match place {
                0 => ApiError::ORIGIN_CREATED_ANEW,
                _ => ApiError::origin_rolled_back(place),
            };
            return reader.note_refused(Some(error), &self.account);
        }
        position.enter_successor(place, self.account.runtime().time_of_day());
        position.set_origin(named.unwrap_or_default());
        self.go_on(index, before, contents, committer);
    }

    /// Lets a reader go on from its changed position, which was the sequence `before`.
    fn go_on(
        &mut self,
        index: usize,
        before: u64,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let next = contents.positions().get(index).sequence;
        if next < before {
            log::warn!(
                "{} goes back from {before} to {next} in its source {:?}, which uses these \
                 sequences again",
                contents.name(),
                reader.key()
            );
        }
        reader.forget_consumer(&self.account);
        // The next request waits until the journal has the new position.
        committer.demand_sync();
    }
}
