//! `Sampling`: the samples of a [`Search`].
//!
//! Each is a consumer for the headers of one message, which is never acknowledged.

use serde_json::Value;

use super::facts::{drift, refuses_lifetime};
use super::phase::Phase;
use super::request::ACK_WAIT;
use super::{Inquiry, SourceReader};
use crate::api::{AckPolicy, ConsumerConfig, DeliverPolicy, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::format::{SEQUENCE_MAX, TimedSequence};
use crate::interface::Nanos;
use crate::links::protocol::{Message, nats_field};
use crate::services::Account;
use crate::stream::sources::search::{Search, Start};
use crate::stream::sources::start_of;

/// Time within which a work queue deletes the consumers of a search, but no other unread one.
const EXPIRY_WAIT: Nanos = 3 * SECOND;

/// Most repeats of a sample that announces a message, but delivers none. An election can move its
/// consumer to the end. The count of a nats-server can also stay wrong.
const SAMPLE_REPEATS_MAX: u8 = 3;

/// What a reader remembers of comparing its origin with its copies.
#[derive(Default)]
pub(in crate::stream::sources) struct Comparison {
    /// Whether the origin cannot have changed since the last search.
    may_skip_search: bool,
    /// The identity that the samples of a search demand.
    identity: Option<String>,
    /// How often the present sample has been repeated.
    sample_repeats: u8,
    /// Whether a [trial](crate::stream::sources::trial) has failed since the last copy.
    has_failed_trial: bool,
    /// Whether a delivery was skipped without proof since the last change of the origin.
    has_guessed: bool,
}

impl Comparison {
    /// Lets a search precede the next consumer, because the origin can change until then.
    pub(in crate::stream::sources) fn demand_search(&mut self) {
        self.may_skip_search = false;
    }

    pub(super) fn skip_search(&mut self) {
        self.may_skip_search = true;
    }

    pub(super) fn needs_search(&self) -> bool {
        !self.may_skip_search
    }

    pub(super) fn expect_identity(&mut self, origin: Origin) {
        self.identity = origin.identity();
    }

    pub(super) fn identity(&self) -> Option<&str> {
        self.identity.as_deref()
    }

    pub(in crate::stream::sources) fn has_failed_trial(&self) -> bool {
        self.has_failed_trial
    }

    pub(in crate::stream::sources) fn note_failed_trial(&mut self) {
        self.has_failed_trial = true;
    }

    #[inline]
    pub(super) fn note_progress(&mut self) {
        self.has_failed_trial = false;
    }

    /// Notes that a delivery is skipped without proof, and returns whether it is the first.
    pub(in crate::stream::sources) fn note_guess(&mut self) -> bool {
        !std::mem::replace(&mut self.has_guessed, true)
    }

    pub(super) fn forget_guess(&mut self) {
        self.has_guessed = false;
    }
}

pub(super) fn configure_sample(search: Search, config: &mut ConsumerConfig) {
    match search.start() {
        Start::Sequence(sequence) => config.start_at(sequence),
        Start::End => config.deliver_policy = DeliverPolicy::New,
    }
    config.ack_policy = AckPolicy::Explicit;
    config.ack_wait = ACK_WAIT;
    config.max_ack_pending = 1;
    config.headers_only = true;
    config.flow_control = false;
    // An origin on gnatsd would otherwise warn of a source that cannot go back.
    config.set_copied_time(0);
}

impl SourceReader {
    /// Returns the search that must precede the next consumer.
    pub(super) fn due_search(&self, position: &SourcePosition) -> Option<Search> {
        let is_due = self.comparison.needs_search()
            && self.spec.is_external()
            && position.needs_comparison();
        let first = position.binding_start(self.spec.source().opt_start_seq);
        Search::new(first, position.sequence).filter(|_| is_due)
    }

    /// Returns the search while the reader is in `Sampling`.
    #[inline]
    pub(in crate::stream::sources) fn search(&self) -> Option<Search> {
        match self.phase {
            Phase::Sampling(_, search, _) => Some(search),
            _ => None,
        }
    }

    /// Handles the `info` of a sample. Returns the [result](Search::place) of the search if that is
    /// over.
    pub(in crate::stream::sources) fn note_sample_created(
        &mut self,
        info: &Value,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        // In a cluster, several replicas can answer.
        let Phase::Sampling(request, search, passed @ None) = &mut self.phase else {
            return None;
        };
        if refuses_lifetime(info) && self.origin.is_work_queue() == Some(false) {
            self.retry(None, account);
            return None;
        } else if !info["delivered"].is_object() {
            // An origin that refuses samples may still accept the consumer.
            return Some(search.place());
        }
        *passed = Some(start_of(info));
        if self.origin.is_work_queue() == Some(true) {
            self.origin.note_version_of_queue(info);
        }
        if info["num_pending"] == 0 {
            return self.end_sample(None, position, account, gate);
        }
        request.listen(account);
        self.await_sign(account.runtime().now());
        None
    }

    /// Handles a delivery or heartbeat of a sample. Returns the result if the search is over.
    pub(in crate::stream::sources) fn receive_sample(
        &mut self,
        message: Message,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        let first = subjects::delivery_numbers(message.reply).map(|[_, sequence, _, time, _]| {
            TimedSequence {
                sequence: sequence.min(SEQUENCE_MAX),
                time: time.cast_signed(),
            }
        });
        if first.is_none() && nats_field(message.headers, "Last-Consumer") != Some(b"0") {
            self.note_gap(account);
            return None;
        } else if first.is_none() && self.comparison.sample_repeats < SAMPLE_REPEATS_MAX {
            self.comparison.sample_repeats += 1;
            self.inquire(self.phase.inquiry()?, account, gate);
            return None;
        }
        self.end_sample(first, position, account, gate)
    }

    /// Notes the `first` message of a sample. Takes the next sample, or returns the result.
    fn end_sample(
        &mut self,
        first: Option<TimedSequence>,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        self.comparison.sample_repeats = 0;
        let Phase::Sampling(_, mut search, Some(passed)) = self.phase else {
            return None;
        };
        let place = self.compare_sample(&mut search, passed, first, position);
        if place.is_none() {
            self.inquire(Inquiry::Sample(search), account, gate);
        }
        place
    }

    /// Compares the `first` message of a sample, which starts after the sequence `passed`, with the
    /// copies. Returns the result if the search is over.
    fn compare_sample(
        &self,
        search: &mut Search,
        passed: u64,
        first: Option<TimedSequence>,
        position: &SourcePosition,
    ) -> Option<u64> {
        // In an origin that is known to differ, the margin for drift could hide new messages.
        let differs = search.place() < position.sequence;
        let margin = self.origin.clock_margin(position) - if differs { drift(position) } else { 0 };
        let first = first.map(|it| (it.sequence, position.lacks(it.sequence, it.time, margin)));
        search.note(passed, first);
        let has_loss = search.place() < position.sequence;
        // A stream in memory refills from its start, which limits and filters can hide.
        let is_emptied = has_loss
            && search.last_met() == 0
            && self.comparison.identity.is_some()
            && self.origin.is_work_queue() == Some(false)
            && position.may_get_repeats();
        let is_over = search.is_over() || (self.comparison.has_failed_trial && has_loss);
        is_over.then(|| if is_emptied { 0 } else { search.place() })
    }

    /// Goes on to the request for a consumer.
    pub(in crate::stream::sources) fn end_search(&mut self, account: &Account) {
        self.comparison.skip_search();
        // A work queue would keep each job that is confirmed while the samples exist.
        if self.origin.is_work_queue() == Some(true) {
            self.consumer.confirms_from =
                account.runtime().now() + EXPIRY_WAIT - self.origin.round_trip();
        }
        self.stop(account);
    }
}
