//! Taking the samples of a [`Search`].
//!
//! Each is a consumer for the headers of one message, which is never acknowledged.

use serde::Deserialize;
use serde_json::Value;

use super::request::refuses_lifetime;
use super::{ACK_WAIT, Confirmation, Inquiry, SourceReader};
use crate::api::{
    self, AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, SECOND, Time, subjects,
};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::format::SEQUENCE_MAX;
use crate::interface::Nanos;
use crate::links::Purpose;
use crate::links::protocol::{Message, nats_field};
use crate::services::Account;
use crate::stream::sources::search::{Search, Start};
use crate::stream::sources::{start_of, time_of};

/// How far the clocks of two servers may have drifted apart since the last copy.
const DRIFT_MAX: Nanos = 2 * SECOND;

/// Time within which a work queue deletes the consumers of a search, but no other unread one.
const EXPIRY_WAIT: Nanos = 3 * SECOND;

/// Most repeats of a sample that announces a message, but delivers none. An election can move its
/// consumer to the end. The count of a nats-server can also stay wrong.
const SAMPLE_REPEATS_MAX: u8 = 3;

/// Returns the margin for drift. With a horizon, the position has followed the clocks at each copy.
fn drift(position: &SourcePosition) -> Nanos {
    if position.has_horizon() { 0 } else { DRIFT_MAX }
}

/// What an origin has answered to the request for a sample.
pub(super) struct Sample {
    /// Name of the consumer.
    name: String,
    /// The sequence after which the sample starts.
    pub(super) start: u64,
    /// The identity of the origin, if a nats-server has told it.
    named: Option<Origin>,
    /// The time of the origin.
    time: Nanos,
}

impl SourceReader {
    /// Returns the search that must precede the next consumer.
    pub(super) fn due_search(&self, position: &SourcePosition) -> Option<Search> {
        let is_due = !self.is_compared
            && self.source.external.is_some()
            && position.needs_comparison()
            && position.doubt_end().is_none();
        Search::new(
            position.binding_start(self.source.opt_start_seq),
            position.sequence,
        )
        .filter(|_| is_due)
    }

    /// Lets a search precede the next consumer, because the origin can change until then.
    pub(in crate::stream::sources) fn demand_search(&mut self) {
        self.is_compared = false;
    }

    /// Handles an answer that tells whether the origin is a work queue.
    pub(in crate::stream::sources) fn note_retention(&mut self, is_queue: bool, account: &Account) {
        self.reads_work_queue = Some(is_queue);
        self.stop(account);
    }

    /// Handles the `info` of the origin. One without any copied sequence needs no search.
    pub(in crate::stream::sources) fn note_state(
        &mut self,
        info: &Value,
        position: &SourcePosition,
        account: &Account,
    ) {
        self.has_remote_workers = info["config"]["num_replicas"].as_u64() > Some(1)
            && info["state"]["consumer_count"].as_u64() > Some(0);
        if info["config"]["retention"] == "workqueue" {
            self.note_version_of_queue(info);
        }
        self.reads_files = info["config"]["storage"] == "file";
        self.origin_start = info["state"]["first_seq"].as_u64().unwrap_or(0);
        self.origin_end = info["state"]["last_seq"].as_u64().unwrap_or(0);
        self.is_compared |= self.origin_start > position.sequence;
        self.stop(account);
    }

    /// Learns from the `info` of a work queue or its consumer whether the server is before 2.12.
    ///
    /// Such a server ignores `sourcing`, so a request with it would leave an unread consumer. A
    /// cluster cannot delete that one, and keeps each job that is acknowledged until it expires.
    fn note_version_of_queue(&mut self, info: &Value) {
        let version = info["config"]["metadata"]["_nats.ver"].as_str();
        if version.is_none_or(|it| it.starts_with("2.11.")) {
            self.confirmation = Confirmation::Acknowledgements;
        }
    }

    /// Returns a sequence before which the origin has no message.
    pub(in crate::stream::sources) fn origin_start(&self) -> u64 {
        self.origin_start
    }

    pub(super) fn configure_sample(&self, search: Search, config: &mut ConsumerConfig) {
        match search.start() {
            Start::Sequence(sequence) => config.start_at(sequence),
            Start::Time(time) => {
                config.deliver_policy = DeliverPolicy::ByStartTime;
                config.opt_start_time = Some(Time(time));
            }
            Start::End => config.deliver_policy = DeliverPolicy::New,
        }
        config.ack_policy = AckPolicy::Explicit;
        config.ack_wait = ACK_WAIT;
        config.max_ack_pending = 1;
        config.headers_only = true;
        config.flow_control = false;
        // An origin on gnatsd would otherwise warn of a copy that cannot go back.
        config.set_copied_time(0);
    }

    /// Returns the lead of the origin's clock that fits the last answer, and is nearest to `known`.
    pub(in crate::stream::sources) fn clock_lead(&self, known: Nanos) -> Nanos {
        known
            .max(self.clock_lead.saturating_sub(self.round_trip))
            .min(self.clock_lead)
    }

    /// Returns by how much the time of a copied message can exceed the bound in a position.
    pub(in crate::stream::sources) fn clock_margin(&self, position: &SourcePosition) -> Nanos {
        let growth = self.clock_lead.saturating_sub(position.lead()).max(0);
        growth.saturating_add(drift(position))
    }

    /// Returns the search that the attempt belongs to, or has just ended.
    #[inline]
    pub(in crate::stream::sources) fn search(&self) -> Option<Search> {
        match self.inquiry {
            Some(Inquiry::Sample(search)) => Some(search),
            _ => None,
        }
    }

    /// Returns the identity that the origin has told with the last sample.
    pub(in crate::stream::sources) fn sampled_origin(&self) -> Option<Origin> {
        self.attempt.as_ref()?.sample.as_ref()?.named
    }

    /// Returns the time that the origin has told with the last sample, or 0.
    pub(in crate::stream::sources) fn sampled_at(&self) -> Nanos {
        let sample = self.attempt.as_ref().and_then(|it| it.sample.as_ref());
        sample.map_or(0, |it| it.time)
    }

    /// Handles the `info` of a sample, with which a nats-server may have `named` the origin.
    /// Returns the place if the search is over.
    pub(in crate::stream::sources) fn note_sample_created(
        &mut self,
        info: &Value,
        named: Option<Origin>,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        let search = self.search()?;
        let attempt = self.attempt.as_mut()?;
        // In a cluster, several replicas can answer.
        if attempt.sample.is_some() {
            return None;
        } else if refuses_lifetime(info) && self.reads_work_queue == Some(false) {
            self.retry(None, account);
            return None;
        } else if !info["delivered"].is_object() && position.lacks_place() {
            self.has_refused_least_lifetime |= refuses_lifetime(info);
            self.note_refused(ApiError::deserialize(&info["error"]).ok(), account);
            return None;
        } else if !info["delivered"].is_object() {
            // An origin that refuses samples may still accept the consumer.
            return Some(search.place());
        }
        let name = info["name"].as_str().filter(|it| api::is_valid_name(it));
        attempt.sample = Some(Sample {
            name: name.unwrap_or_default().to_owned(),
            start: start_of(info),
            named,
            time: time_of(info).unwrap_or(0),
        });
        if self.reads_work_queue == Some(true) {
            self.note_version_of_queue(info);
        }
        if info["num_pending"] == 0 {
            return self.end_sample(None, position, account, gate);
        }
        let attempt = self.attempt.as_ref()?;
        attempt.subscribe(Purpose::Source, &attempt.deliver_subject, account);
        self.wait_from(account.runtime().now(), super::EXTERNAL_SILENCE_MAX);
        None
    }

    /// Handles a delivery or heartbeat of a sample. Returns the place if the search is over.
    pub(in crate::stream::sources) fn receive_sample(
        &mut self,
        message: Message,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        let first = subjects::delivery_numbers(message.reply)
            .map(|[_, sequence, _, time, _]| (sequence.min(SEQUENCE_MAX), time.cast_signed()));
        if first.is_none() && nats_field(message.headers, "Last-Consumer") != Some(b"0") {
            self.note_gap(account);
            return None;
        } else if first.is_none() && self.sample_repeats < SAMPLE_REPEATS_MAX {
            self.sample_repeats += 1;
            self.inquire(self.inquiry?, account, gate);
            return None;
        }
        self.end_sample(first, position, account, gate)
    }

    /// Notes the sequence and time of the `first` message of a sample, and takes the next sample.
    fn end_sample(
        &mut self,
        first: Option<(u64, Nanos)>,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<u64> {
        self.sample_repeats = 0;
        let mut search = self.search()?;
        let sample = self.attempt.as_ref()?.sample.as_ref()?;
        let place = if !position.lacks_place() {
            self.compare_sample(&mut search, sample, first, position)
        } else if self.contradicts_state(search, sample) {
            // The next inquiry about the state may get no answer.
            self.origin_end = 0;
            self.retry(None, account);
            return None;
        } else {
            self.release_jobs(&sample.name, account, gate);
            self.date_sample(&mut search, sample, first, position)
        };
        match place {
            Some(_) => self.inquiry = Some(Inquiry::Sample(search)),
            None => self.inquire(Inquiry::Sample(search), account, gate),
        }
        place
    }

    /// Compares the `first` message of a sample with the copies. Returns the place if the search is
    /// over.
    fn compare_sample(
        &self,
        search: &mut Search,
        sample: &Sample,
        first: Option<(u64, Nanos)>,
        position: &SourcePosition,
    ) -> Option<u64> {
        // In an origin that is known to differ, the margin for drift could hide new messages.
        let differs = search.place() < position.sequence;
        let margin = self.clock_margin(position) - if differs { drift(position) } else { 0 };
        let first =
            first.map(|(sequence, time)| (sequence, position.lacks(sequence, time, margin)));
        search.note(sample.start, first);
        if search.is_over() || (self.has_failed_trial && search.place() < position.sequence) {
            // A stream in memory refills from its start, which limits and filters can hide.
            let is_emptied = search.place() < position.sequence
                && search.last_met() == 0
                && self.identity.is_some()
                && self.reads_work_queue == Some(false)
                && position.may_get_repeats();
            return Some(if is_emptied { 0 } else { search.place() });
        }
        None
    }

    /// Goes on to the request for a consumer.
    pub(in crate::stream::sources) fn end_search(&mut self, account: &Account) {
        self.is_compared = true;
        self.outwait_inquiries(account);
        self.stop(account);
    }

    /// Holds the confirmations to a work queue back until the consumers of the last inquiries have
    /// ended. The queue would keep each job that is confirmed while those exist.
    pub(super) fn outwait_inquiries(&mut self, account: &Account) {
        if self.reads_work_queue == Some(true) {
            self.confirms_from = account.runtime().now() + EXPIRY_WAIT - self.round_trip;
        }
    }
}
