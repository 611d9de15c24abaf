//! What a copy does with the answers of its origin.

use serde::Deserialize;
use serde_json::Value;

use super::calls::SourceCalls;
use super::reader::Inquiry;
use super::{start_of, time_of};
use crate::api::{ApiError, ConsumerConfig, Time};
use crate::contents::{Origin, SourcePosition};
use crate::links::protocol::{Message, nats_field};

/// Returns whether the `info` of an origin shows a new stream that uses copied sequences again.
fn is_created_anew(info: &Value, position: &SourcePosition) -> bool {
    let seen_at = position.seen_at();
    if seen_at == 0 || position.sequence == 0 || position.origin().epoch().is_some() {
        return false;
    }
    let time = |value| Time::deserialize(value).unwrap_or_default().0;
    let state = &info["state"];
    let number = |name: &str| state[name].as_u64().unwrap_or(0);
    let created = time(&info["created"]);
    // A restored stream can have a new creation time, but its messages keep theirs.
    created > seen_at
        && match number("messages") {
            0 => number("last_seq") < position.sequence,
            _ => number("first_seq") <= position.sequence && time(&state["first_ts"]) >= created,
        }
}

/// Returns whether an answer to [`Inquiry::Contact`] comes from a work queue.
fn tells_work_queue(answer: &Value) -> bool {
    answer["error"]["err_code"] == ApiError::PULL_WITHOUT_ACK.err_code
}

impl SourceCalls<'_> {
    /// Handles the answer to an inquiry, or to the request for a consumer.
    pub(super) fn handle_answer(&mut self, message: Message) {
        let account = self.account;
        account.runtime().charge(1000);
        let answer: Value = serde_json::from_slice(message.payload).unwrap_or_default();
        let (reader, position, committer) = self.parts();
        if reader.takes_probe_answer(message, tells_work_queue(&answer), position, account)
            || reader.takes_reset_answer(&answer, committer.gate())
        {
            return;
        }
        reader.note_answered(&answer, account);
        self.follow_answer(&answer, nats_field(message.headers, "Stream-Identity"));
    }

    /// Passes an answer to the handler of the reader's open request. `identity` is its header
    /// `Nats-Stream-Identity`.
    fn follow_answer(&mut self, answer: &Value, identity: Option<&[u8]>) {
        let account = self.account;
        let (reader, position, committer) = self.parts();
        let named = identity.and_then(Origin::named);
        let has_error = |it: ApiError| answer["error"]["err_code"] == it.err_code;
        let is_work_queue = tells_work_queue(answer);
        let is_missing = has_error(ApiError::CONSUMER_DOES_NOT_EXIST);
        let tells_retention = is_work_queue || has_error(ApiError::DIRECT_PULL);
        match (reader.inquiry(), answer.get("config")) {
            (Some(Inquiry::State), _) if is_created_anew(answer, position) => {
                position.limit_time(Time::deserialize(&answer["created"]).unwrap_or_default().0);
                // The spans are needed if it gets its old messages back.
                self.handle_place(0, None)
            }
            (Some(Inquiry::State), _) => reader.note_state(answer, position, account),
            (Some(Inquiry::Sample(_)), _) if answer.is_object() => {
                let place = reader.note_sample_created(answer, position, account, committer.gate());
                place.into_iter().for_each(|it| self.end_search(it));
            }
            (Some(Inquiry::Rewind(_)), _) => reader.stop(account),
            (Some(inquiry @ (Inquiry::Contact | Inquiry::Successor)), _) if tells_retention => {
                reader.note_retention(is_work_queue, account);
                if inquiry == Inquiry::Successor {
                    self.ask_for_span(0, None);
                }
            }
            (None, None) if is_missing && position.inherited_consumer().is_some() => {
                position.forget_go_consumer();
                committer.demand_journal();
                reader.forget_consumer(account);
                self.repeats.trial = None;
            }
            (Some(Inquiry::Span { number, end, .. }), Some(_)) => {
                self.handle_span(number, end, start_of(answer), named);
            }
            (None, Some(_)) if reader.spec().is_named() => self.handle_reset(answer, identity),
            (None, Some(_)) => {
                self.handle_creation(answer, named);
                self.check_floor(answer);
            }
            _ => self.handle_refusal(ApiError::deserialize(&answer["error"]).ok()),
        }
    }

    /// Handles the `info` of a new consumer. A nats-server may have `named` the origin with it.
    pub(super) fn handle_creation(&mut self, info: &Value, named: Option<Origin>) {
        let account = self.account;
        let is_mirror = self.reader.spec().is_mirror();
        // An empty mirror can be purged beyond its origin.
        let is_reached = !is_mirror || self.contents.store().messages() > 0;
        let own_history = self.contents.rollbacks().history();
        let is_changeable = !self.contents.config().sealed && self.committer.health().is_writing();
        let (reader, position, committer) = self.reading_parts();
        reader.note_created(info, account, committer.gate());
        let passed = start_of(info);
        let config = ConsumerConfig::deserialize(&info["config"]).unwrap_or_default();
        let history = config.origin_history();
        if position.relies_on_go_consumer() && !reader.origin().is_old() {
            // The info of a nats-server can count deliveries that it will repeat.
            position.resolve_unknown(if history.is_some() { passed } else { 0 });
            committer.demand_journal();
        }
        let is_told = history.is_some() || named.is_some();
        let end = passed + u64::from(reader.awaits_check_message());
        if !is_told && !config.is_durable() && end < position.sequence {
            reader.note_behind();
        }
        let is_news = match history {
            Some(history) => {
                let is_news = position.enter(&history, position.sequence);
                if !is_mirror && position.choose_plain_epoch(&history, &own_history) {
                    committer.demand_journal();
                }
                is_news
            }
            None => named.is_some_and(|it| position.set_origin(it)),
        };
        if !is_mirror && position.set_lead(reader.origin().clock_lead(position.lead())) {
            committer.demand_journal();
        }
        // An import or an older server has left no horizon.
        if is_told
            && is_reached
            && reader.spec().has_begun(position)
            && !position.has_horizon()
            && !position.relies_on_go_consumer()
            && let Ok(time) = Time::deserialize(&info["ts"])
        {
            position.set_horizon(time.0);
            committer.demand_journal();
        }
        position.note_return(time_of(info).unwrap_or(0));
        position.set_base(config.origin_base());
        if position.has_copies() {
            if is_news {
                committer.demand_journal();
            }
        } else if is_mirror && passed > 0 && is_changeable {
            // A new mirror has the last sequence of its origin even if that has no messages.
            position.sequence = passed;
            committer.demand_journal();
            self.contents.skip_to(passed, 0);
        }
    }
}
