//! *Inquiries*: what a reader asks its origin before it requests a consumer.

use serde_json::json;

use super::{Confirmation, SourceReader};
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
    /// Whether the origin is a work queue. Each origin refuses a pull consumer with `direct`, but a
    /// work queue objects first that it has no acknowledgements.
    Retention,
    /// Whether the origin can be reached. Only after that, silence is an answer to
    /// [`State`](Self::State). It is asked like [`Retention`](Self::Retention), which no permission
    /// denies. An unread consumer would make the work queue of a nats-server keep finished jobs.
    Contact,
    /// The [`Retention`](Self::Retention) of an origin with a new identity.
    Successor,
    /// The last sequence before a `time`, which an unread consumer tells with its start. That time
    /// is the end of the copied span with this `number`, or its start once that `end` is known.
    Span {
        number: usize,
        end: Option<u64>,
        time: Nanos,
    },
    /// Whether the origin has the consumer of nats-server after all. An older gnatsd denies that to
    /// each update with `sourcing`. Without that, it objects that the consumer is durable.
    Consumer,
    /// The next [sample](super::samples) of a search.
    Sample(Search),
    /// A reset of the durable consumer to this sequence. Permissions may leave it unanswered.
    Rewind(u64),
}

impl SourceReader {
    /// Returns the question that the next answer belongs to, or `None` for the creation of the
    /// consumer.
    pub(in crate::stream::sources) fn inquiry(&self) -> Option<Inquiry> {
        self.inquiry
    }

    /// Returns the question that must precede the request for a consumer. An attempt that is still
    /// open has timed out.
    pub(super) fn next_inquiry(&mut self, position: &SourcePosition) -> Option<Inquiry> {
        let mut last = self.inquiry.take();
        let may_be_denied = matches!(last, Some(Inquiry::State | Inquiry::Rewind(_)));
        if self.attempt.is_some() && !may_be_denied {
            self.note_timeout();
            self.note_outage();
            last = None;
        }
        if position.lacks_place() {
            return Some(last.map_or(Inquiry::State, |_| Inquiry::Retention));
        }
        let search = self.due_search(position);
        self.identity = position.origin().identity();
        let may_be_old =
            self.source.external.is_some() && self.confirmation == Confirmation::Unknown;
        match (position.origin(), last) {
            (_, None) if search.is_some() => Some(Inquiry::Contact),
            (Origin::SeenAt(_) | Origin::Named(_), None) if self.has_old_origin() => {
                Some(Inquiry::State)
            }
            (Origin::SeenAt(_), None) if self.source.external.is_some() => Some(Inquiry::Contact),
            (_, None) if self.has_old_origin() && self.reads_work_queue.is_none() => {
                Some(Inquiry::Contact)
            }
            // The state of a work queue tells whether a request with `sourcing` would do harm.
            (Origin::Unknown, None | Some(Inquiry::Contact))
                if may_be_old && self.reads_work_queue == Some(true) =>
            {
                Some(Inquiry::State)
            }
            (Origin::Unknown, None) if may_be_old && position.go_consumer().is_some() => {
                Some(Inquiry::Contact)
            }
            (Origin::Unknown, _) => None,
            // The state can spare a work queue the delay of a search.
            (Origin::Named(_), Some(Inquiry::Contact))
                if !self.has_old_origin() && self.reads_work_queue == Some(false) =>
            {
                search.map(Inquiry::Sample)
            }
            (_, Some(Inquiry::Contact)) => Some(Inquiry::State),
            (_, Some(Inquiry::State)) => search.map(Inquiry::Sample),
            _ => None,
        }
    }

    /// Ends the attempt, and sends a question.
    pub(in crate::stream::sources) fn inquire(
        &mut self,
        inquiry: Inquiry,
        account: &Account,
        gate: &mut Gate,
    ) {
        let runtime = account.runtime();
        let token = runtime.random_name(12);
        let (subject, body) = self.question(inquiry, &token);
        let deliver_subject = self.plain_request(&token, &token).1.deliver_subject;
        let identity = self
            .identity
            .clone()
            .filter(|_| matches!(inquiry, Inquiry::Sample(_)));
        let attempt = self.begin_attempt(account);
        attempt.deliver_subject = deliver_subject;
        attempt.ask(&subject, identity.as_deref(), &body, gate);
        let denied_at = runtime.now() + SECOND + 2 * self.round_trip;
        match inquiry {
            Inquiry::State | Inquiry::Rewind(_) => self.due = denied_at,
            _ => self.await_answer(runtime.now(), super::EXTERNAL_ANSWER_TIMEOUT),
        }
        self.inquiry = Some(inquiry);
    }

    /// Returns the subject and the body of a question. `token` is a random name.
    pub(super) fn question(&self, inquiry: Inquiry, token: &str) -> (String, String) {
        let name = if inquiry == Inquiry::Consumer {
            &self.consumer
        } else {
            token
        };
        let (subject, mut config) = self.plain_request(name, token);
        let mut body = json!({ "stream_name": self.source.name });
        let api = self.source.external.as_ref().map_or("", |it| &it.api);
        let stream = &self.source.name;
        match inquiry {
            Inquiry::State => return (subjects::stream_info(api, stream), String::new()),
            Inquiry::Rewind(sequence) => {
                let subject = subjects::consumer_reset(api, stream, &self.consumer);
                return (subject, json!({ "seq": sequence }).to_string());
            }
            Inquiry::Sample(search) => self.configure_sample(search, &mut config),
            Inquiry::Contact | Inquiry::Retention | Inquiry::Successor => {
                config.deliver_subject.clear();
                config.flow_control = false;
                config.idle_heartbeat = 0;
            }
            Inquiry::Span { time, .. } => {
                config.deliver_policy = DeliverPolicy::ByStartTime;
                config.opt_start_time = Some(Time(time));
            }
            Inquiry::Consumer => body["action"] = json!("update"),
        }
        if matches!(inquiry, Inquiry::Sample(_) | Inquiry::Span { .. }) {
            config.inactive_threshold = self.short_lifetime(inquiry).unwrap_or(self.lifetime());
        }
        body["config"] = json!(config);
        (subject, body.to_string())
    }

    /// Moves the durable consumer back to a sequence. Returns `false` if that has been tried.
    pub(in crate::stream::sources) fn rewind_own(
        &mut self,
        sequence: u64,
        account: &Account,
        gate: &mut Gate,
    ) -> bool {
        let is_first = !std::mem::replace(&mut self.has_rewound, true);
        if is_first {
            self.inquire(Inquiry::Rewind(sequence), account, gate);
        }
        is_first
    }

    /// Lets the next request replace the consumer that [`Inquiry::Consumer`] has found.
    pub(in crate::stream::sources) fn note_found_consumer(&mut self, account: &Account) {
        self.has_found_consumer = true;
        self.stop(account);
    }
}
