//! `Asking`: the *inquiries*, which are what a reader asks its origin before it requests a
//! consumer.

use serde_json::{Value, json};

use super::SourceReader;
use super::backoff::EXTERNAL_ANSWER_TIMEOUT;
use super::facts::Confirmation;
use super::phase::Phase;
use super::samples::configure_sample;
use crate::api::{DeliverPolicy, SECOND, Time, subjects};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::interface::Nanos;
use crate::services::Account;
use crate::stream::sources::search::Search;

/// The question of an inquiry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::stream::sources) enum Inquiry {
    /// The state of the origin. Without an identity to compare, it tells whether the origin is
    /// created anew. Permissions may leave it unanswered.
    State,
    /// Whether the origin can be reached, and whether it is a work queue. Only after that, silence
    /// is an answer to [`State`](Self::State). It asks for a pull consumer with `direct`, which no
    /// permission denies. Each origin refuses that, but a work queue with another error.
    Contact,
    /// The [`Contact`](Self::Contact) with an origin that has a new identity.
    Successor,
    /// The last sequence before a `time`, which an unread consumer tells with its start. That time
    /// is the end of the copied span with this `number`, or its start once that `end` is known.
    Span {
        number: usize,
        end: Option<u64>,
        time: Nanos,
    },
    /// The next [sample](super::samples) of a search.
    Sample(Search),
    /// A reset of the durable consumer to this sequence. Permissions may leave it unanswered.
    Rewind(u64),
}

impl SourceReader {
    /// Returns the open question, or the last one in `Waiting`. It is `None` for the consumer.
    pub(in crate::stream::sources) fn inquiry(&self) -> Option<Inquiry> {
        self.phase.inquiry()
    }

    /// Returns the question that must precede the request for a consumer. A request that is still
    /// open has timed out.
    pub(super) fn next_inquiry(&mut self, position: &SourcePosition) -> Option<Inquiry> {
        let mut last = self.phase.inquiry();
        let may_be_denied = matches!(last, Some(Inquiry::State | Inquiry::Rewind(_)));
        if self.phase.request().is_some() && !may_be_denied {
            self.note_timeout();
            self.note_outage();
            last = None;
        }
        let search = self.due_search(position);
        self.comparison.expect_identity(position.origin());
        let is_old = self.origin.is_old();
        let is_work_queue = self.origin.is_work_queue();
        let may_be_old =
            self.spec.is_external() && self.origin.confirmation() == Confirmation::Unknown;
        match (position.origin(), last) {
            (_, None) if search.is_some() => Some(Inquiry::Contact),
            (Origin::SeenAt(_) | Origin::Identity(_), None) if is_old => Some(Inquiry::State),
            (Origin::SeenAt(_), None) if self.spec.is_external() => Some(Inquiry::Contact),
            (_, None) if is_old && is_work_queue.is_none() => Some(Inquiry::Contact),
            // The state of a work queue tells whether a request with `sourcing` would do harm.
            (Origin::Unknown, None | Some(Inquiry::Contact))
                if may_be_old && is_work_queue == Some(true) =>
            {
                Some(Inquiry::State)
            }
            (Origin::Unknown, None) if may_be_old && position.inherited_consumer().is_some() => {
                Some(Inquiry::Contact)
            }
            (Origin::Unknown, _) => None,
            // The state can spare a work queue the delay of a search.
            (Origin::Identity(_), Some(Inquiry::Contact))
                if !is_old && is_work_queue == Some(false) =>
            {
                search.map(Inquiry::Sample)
            }
            (_, Some(Inquiry::Contact)) => Some(Inquiry::State),
            (_, Some(Inquiry::State)) => search.map(Inquiry::Sample),
            _ => None,
        }
    }

    /// Ends the open request, and enters `Asking` or `Sampling`.
    pub(in crate::stream::sources) fn inquire(
        &mut self,
        inquiry: Inquiry,
        account: &Account,
        gate: &mut Gate,
    ) {
        let now = account.runtime().now();
        let token = account.runtime().random_name(12);
        let (subject, body) = self.question(inquiry, &token);
        let deliver_subject = self.spec.plain_request(&token, &token).1.deliver_subject;
        let request = self.begin_request(deliver_subject, account);
        let identity = self
            .comparison
            .identity()
            .filter(|_| matches!(inquiry, Inquiry::Sample(_)));
        request.send(&subject, identity, &body, gate);
        self.phase = match inquiry {
            Inquiry::Sample(search) => Phase::Sampling(request, search, None),
            _ => Phase::Asking(request, inquiry),
        };
        let denied_at = now + SECOND + 2 * self.origin.round_trip();
        match inquiry {
            Inquiry::State | Inquiry::Rewind(_) => self.backoff.wait_until(denied_at),
            _ => self.await_answer(now, EXTERNAL_ANSWER_TIMEOUT),
        }
    }

    /// Returns the subject and the body of a question. `token` is a random name.
    pub(super) fn question(&self, inquiry: Inquiry, token: &str) -> (String, String) {
        let (subject, mut config) = self.spec.plain_request(token, token);
        let api = self.spec.api();
        let stream = &self.spec.source().name;
        match inquiry {
            Inquiry::State => return (subjects::stream_info(api, stream), String::new()),
            Inquiry::Rewind(sequence) => {
                let subject = subjects::consumer_reset(api, stream, self.consumer.name());
                return (subject, json!({ "seq": sequence }).to_string());
            }
            Inquiry::Sample(search) => configure_sample(search, &mut config),
            Inquiry::Contact | Inquiry::Successor => {
                config.deliver_subject.clear();
                config.flow_control = false;
                config.idle_heartbeat = 0;
            }
            Inquiry::Span { time, .. } => {
                config.deliver_policy = DeliverPolicy::ByStartTime;
                config.opt_start_time = Some(Time(time));
            }
        }
        if matches!(inquiry, Inquiry::Sample(_) | Inquiry::Span { .. }) {
            config.inactive_threshold = self
                .short_lifetime(inquiry)
                .unwrap_or(self.origin.lifetime());
        }
        let body = json!({ "stream_name": stream, "config": config });
        (subject, body.to_string())
    }

    /// Returns how long the consumer of an inquiry may hold the messages of the origin, whose
    /// default can be hours.
    pub(super) fn short_lifetime(&self, inquiry: Inquiry) -> Option<Nanos> {
        let origin = &self.origin;
        match inquiry {
            Inquiry::Sample(_) | Inquiry::Span { .. } if origin.is_work_queue() == Some(true) => {
                Some(origin.least_lifetime())
            }
            _ if origin.has_refused_lifetime() => None,
            _ if origin.round_trip() > SECOND => None,
            Inquiry::Sample(_) if self.comparison.identity().is_some() => {
                Some(origin.least_lifetime())
            }
            // Without a durable consumer, an interest stream needs this one until the next exists.
            Inquiry::Sample(_) | Inquiry::Span { .. } => Some(5 * SECOND),
            _ => None,
        }
    }

    /// Handles an answer that tells whether the origin is a work queue.
    pub(in crate::stream::sources) fn note_retention(
        &mut self,
        is_work_queue: bool,
        account: &Account,
    ) {
        self.origin.note_retention(is_work_queue);
        self.stop(account);
    }

    /// Handles the `info` of the origin. One without any copied sequence needs no search.
    pub(in crate::stream::sources) fn note_state(
        &mut self,
        info: &Value,
        position: &SourcePosition,
        account: &Account,
    ) {
        self.origin.note_state(info);
        if self.origin.state().first > position.sequence {
            self.comparison.skip_search();
        }
        self.stop(account);
    }
}
