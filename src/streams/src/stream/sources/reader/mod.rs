//! The client that fetches the messages of one origin. It is always in one [`Phase`]:
//!
//! ```text
//!            +--> Asking ---- the answer demands a search --+
//!            |                                              v
//!  Waiting --+----------------------------------------> Sampling
//!            |
//!            +--> Reading --- the stream refuses a copy --> Stalled
//! ```
//!
//! | phase | stays for | goes to `Waiting` after | or to |
//! | --- | --- | --- | --- |
//! | `Asking` | a further question | its answer | `Sampling` |
//! | `Sampling` | the next sample | the search, a gap or an error | |
//! | `Reading` | deliveries, heartbeats | a gap, an error, or a new start | `Asking`, `Stalled` |
//! | `Stalled` | ignored deliveries | flow control, or a gap | |
//!
//! [`SourceReader::start`] runs when the timer is due, in each phase. It ends an open request, and
//! at once sends the next one: a question, a sample, or that for the consumer. A refused copy
//! stalls only if earlier ones need a confirmation. [`SourceReader::stop`] leads from each phase to
//! `Waiting`.
//!
//! | file | content |
//! | --- | --- |
//! | `phase.rs`, `request.rs` | the phases, and the data that only they need |
//! | `spec.rs`, `facts.rs`, `backoff.rs` | configuration, facts from answers, and the timer |
//! | `inquiry.rs` | `Asking`: which question comes next |
//! | `samples.rs` | `Sampling` |
//! | `consumer.rs` | the start of `Reading` with an own consumer |
//! | `named.rs`, `reset.rs` | the start of `Reading` with a named consumer |
//! | `deliveries.rs` | `Reading` and `Stalled` |
//! | `old_origin.rs`, `acks.rs`, `sweep.rs` | what only a nats-server before 2.14 needs |

mod acks;
mod backoff;
mod consumer;
mod deliveries;
mod facts;
mod inquiry;
mod named;
mod old_origin;
mod phase;
mod request;
mod reset;
mod samples;
mod spec;
mod sweep;

use serde_json::Value;

use self::backoff::{Backoff, EXTERNAL_SILENCE_MAX};
use self::consumer::OwnConsumer;
pub(super) use self::consumer::Owner;
use self::facts::{Confirmation, OriginFacts};
pub(super) use self::inquiry::Inquiry;
use self::old_origin::OldOrigin;
use self::phase::{Phase, Subscription};
use self::request::Request;
pub(super) use self::reset::Successor;
use self::samples::Comparison;
pub(super) use self::spec::SourceSpec;
use crate::api::{ApiError, SECOND, SourceInfo};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::services::Account;

/// What `STREAM.INFO` says about a reader.
#[derive(Default)]
struct Report {
    /// Time of the last message, heartbeat or answer of the origin.
    heard_at: Option<Nanos>,
    /// Number of messages that the origin still has to deliver.
    lag: u64,
    error: Option<ApiError>,
}

/// The client that fetches the messages of one origin.
#[derive(Default)]
pub(super) struct SourceReader {
    spec: SourceSpec,
    phase: Phase,
    backoff: Backoff,
    origin: OriginFacts,
    comparison: Comparison,
    consumer: OwnConsumer,
    /// It exists once the origin has been a nats-server before 2.14.
    old_origin: Option<Box<OldOrigin>>,
    report: Report,
}

impl SourceReader {
    pub(super) fn configure(&mut self, spec: SourceSpec) {
        // The origin can be in another account of this cluster, and may not have a leader yet.
        if spec.is_clustered() && self.report.heard_at.is_none() {
            self.backoff.expect_election();
        }
        if !spec.may_be_remote() && self.phase.request().is_none() {
            self.origin.set_confirmation(Confirmation::FlowControl);
        }
        self.spec = spec;
    }

    #[inline]
    pub(super) fn spec(&self) -> &SourceSpec {
        &self.spec
    }

    #[inline]
    pub(super) fn origin(&self) -> &OriginFacts {
        &self.origin
    }

    pub(super) fn comparison(&mut self) -> &mut Comparison {
        &mut self.comparison
    }

    /// Returns when [`start`](Self::start) must be called.
    pub(super) fn due(&self) -> Nanos {
        self.backoff.due()
    }

    /// Returns whether an answer or delivery with this id belongs to the open request.
    pub(super) fn has_request(&self, id: u64) -> bool {
        self.phase.request().is_some_and(|it| it.id() == id)
    }

    pub(super) fn info(&self, now: Nanos) -> SourceInfo {
        let source = self.spec.source();
        SourceInfo {
            name: source.name.clone(),
            lag: self.report.lag,
            active: self.report.heard_at.map_or(-1, |time| (now - time).max(1)),
            external: source.external.clone(),
            error: self.report.error.clone(),
            filter_subject: source.filter_subject.clone(),
            subject_transforms: source.subject_transforms.clone(),
        }
    }

    /// Sends the next request: a question if one is due, and else the request for the consumer.
    pub(super) fn start(
        &mut self,
        position: &SourcePosition,
        owner: &Owner,
        account: &Account,
        gate: &mut Gate,
    ) {
        if let Phase::Stalled { .. } = self.phase {
            self.stop(account);
        }
        if self.spec.is_named() {
            self.reset(position, account, gate);
        } else if self.phase.flow().map(|it| it.subscription) == Some(Subscription::Postponed) {
            self.listen(true, account);
        } else if let Some(inquiry) = self.next_inquiry(position) {
            self.inquire(inquiry, account, gate);
        } else {
            self.request_consumer(position, owner, account, gate);
        }
    }

    /// Ends the open request. The next one is due at once, and follows from the last question.
    pub(super) fn stop(&mut self, account: &Account) {
        self.wait_after(self.phase.inquiry(), account);
    }

    /// Works like [`stop`](Self::stop), as if the last question had been `after`.
    fn wait_after(&mut self, after: Option<Inquiry>, account: &Account) {
        std::mem::replace(&mut self.phase, Phase::Waiting { after }).end(account);
        self.backoff.wait_until(0);
    }

    /// Ends the open request, and returns a new one for the next phase.
    fn begin_request(&mut self, deliver_subject: String, account: &Account) -> Request {
        self.stop(account);
        Request::begin(deliver_subject, account)
    }

    /// Ends the open request, and begins anew after a delay.
    fn retry(&mut self, error: Option<ApiError>, account: &Account) {
        self.wait_after(None, account);
        // A full stream starts again at short intervals, which leave no time for a restore.
        if !self.backoff.retry_soon(account.runtime().now()) {
            self.comparison.demand_search();
        }
        self.report.error = error;
    }

    /// Ends the open request, and gives up the consumer.
    pub(super) fn leave(&mut self, account: &Account, gate: &mut Gate) {
        self.stop(account);
        self.spec.delete(&self.consumer.take_name(), account, gate);
    }

    /// Begins anew because the origin has changed. It must get no old confirmation.
    pub(super) fn forget_consumer(&mut self, account: &Account) {
        self.wait_after(None, account);
        self.consumer.take_name();
        self.comparison.forget_guess();
        // No delivery may overtake the answer that names the origin.
        self.note_outage();
    }

    /// Forgets what a remote origin can do, because it may return with another version.
    fn note_outage(&mut self) {
        if self.spec.may_be_remote() {
            self.origin.set_confirmation(Confirmation::Unknown);
            self.old_origin.iter_mut().for_each(|it| it.cancel_sweep());
            self.consumer.allow_rewind();
            self.comparison.demand_search();
        }
    }

    /// Notes that the open request has had no answer or delivery in time.
    fn note_timeout(&mut self) {
        self.report.error = Some(ApiError::ORIGIN_SILENT);
        self.backoff.note_timeout();
    }

    /// Notes a sign of the consumer.
    #[inline]
    fn note_heard(&mut self, now: Nanos) {
        self.report.heard_at = Some(now);
        self.await_sign(now);
        if let Some(request) = self.phase.request_mut() {
            request.active_at = now;
        }
    }

    /// Notes any answer to the open request, before its handler runs.
    pub(super) fn note_answered(&mut self, answer: &Value, account: &Account) {
        let has_short_lifetime =
            (self.phase.inquiry()).is_some_and(|it| self.short_lifetime(it).is_some());
        self.origin.note_lifetime(answer, has_short_lifetime);
        // The status that nobody answers can come from this server.
        if answer.is_object() {
            let now = account.runtime().now();
            let round_trip = self.phase.request_mut().map_or(0, |it| it.note_answer(now));
            self.origin.note_round_trip(round_trip);
            // The streams of a cluster start together, so the origin may still change its leader.
            self.backoff
                .note_answer(round_trip, self.spec.is_clustered());
        }
        self.origin
            .note_clock(answer, account.runtime().time_of_day());
    }

    /// Starts the wait for the next delivery or heartbeat.
    #[inline]
    fn await_sign(&mut self, now: Nanos) {
        // On a full line, the deliveries of all readers wait as long as the last answer has.
        let silence = EXTERNAL_SILENCE_MAX.max(2 * self.origin.round_trip());
        self.backoff.wait_until(now + self.spec.patience(silence));
    }

    /// Starts the wait for an answer. An external origin has at most the time `timeout`.
    fn await_answer(&mut self, now: Nanos, timeout: Nanos) {
        let wait = self.backoff.answer_time(timeout, self.origin.round_trip());
        self.backoff.wait_until(now + self.spec.patience(wait));
    }

    /// Shortens the wait for a remote origin, because a new connection may lead to it.
    pub(super) fn hurry(&mut self) {
        // An old interest stream drops its messages until it has a consumer again.
        let is_urgent = self.origin.is_old() && self.origin.is_work_queue() == Some(false);
        let missed_heartbeat = SECOND * 5 / 4 + 2 * self.origin.round_trip();
        match self.phase.request() {
            _ if !self.spec.may_be_remote() => {}
            None => self.backoff.end_delay(),
            Some(request) => {
                let wait = is_urgent.then_some(missed_heartbeat);
                self.backoff.shorten_wait(request.active_at, wait);
            }
        }
    }
}
