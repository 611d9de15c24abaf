//! Runs the [steps](Step) that change a session in the streams, and plans those of CONNECT.
//!
//! A record names a consumer before that is created, and until it is deleted. No failure can
//! therefore leave a consumer that keeps messages for nobody, and CONNECT creates the missing ones.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::api::{Answer, Api, code};
use super::ask::{Ask, Step};
use super::filter::Filter;
use super::names::{Stream, hash};
use super::record::{Owner, Record};
use super::surroundings::{End, Surroundings};

/// Most open requests for steps.
const REQUESTS_MAX: usize = 32;
/// Acknowledgement that makes a consumer of gnatsd repeat all open deliveries, in their order.
/// Unlike `CONSUMER.RESET`, it brings no acknowledged message back, which QoS 2 forbids.
const REPEAT_ALL: &[u8] = b"-ALL";

/// The record of a session, and the steps that are left.
#[derive(Clone, Debug, Default)]
pub(super) struct Control {
    pub(super) record: Record,
    /// Sequence of the stored record, or 0.
    sequence: u64,
    /// Whether the account has turned out to have no streams.
    lacks_streams: bool,
    steps: VecDeque<Step>,
    requests: usize,
    /// Filters of the present SUBSCRIBE whose consumers were refused, with the reason. `None` at
    /// other times.
    pub(super) refused: Option<Vec<(Filter, End)>>,
    /// Number of the consumers that have been named.
    named: u32,
}

impl Control {
    /// Plans CONNECT. The streams are looked for unless they `are_known`.
    pub(super) fn new(is_clean: bool, has_id: bool, are_known: bool) -> Self {
        let mut control = Control::default();
        control.record.is_clean = is_clean;
        if !are_known {
            let others = [
                Stream::Messages,
                Stream::Retained,
                Stream::Held,
                Stream::Markers,
            ];
            control.plan([Step::FindStream(Stream::Sessions), Step::Wait]);
            control.plan(others.map(Step::FindStream));
        }
        control.plan([
            Step::Wait,
            if has_id {
                Step::Load
            } else {
                Step::Accept(false)
            },
        ]);
        control
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) fn has_streams(&self) -> bool {
        !self.lacks_streams
    }

    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.requests > 0 || !self.steps.is_empty()
    }

    pub(super) fn plan(&mut self, steps: impl IntoIterator<Item = Step>) {
        self.steps.extend(steps);
    }

    /// Plans steps before all others.
    pub(super) fn plan_first(&mut self, steps: Vec<Step>) {
        steps
            .into_iter()
            .rev()
            .for_each(|it| self.steps.push_front(it));
    }

    /// Names the consumers that a filter lacks, and returns their owners.
    pub(super) fn complete(&mut self, api: &Api, filter: &Filter) -> Vec<Owner> {
        self.record.complete(filter, || {
            self.named += 1;
            let own = hash(&format!("{}{}", api.inbox(), self.named));
            format!("{}_{own}", api.names.hash)
        })
    }

    /// Starts the steps that need not wait, and returns one that the session must do. `is_quiet`
    /// says whether all earlier messages of the device are stored.
    pub(super) fn advance(
        &mut self,
        api: &mut Api,
        around: &Surroundings<'_>,
        is_quiet: bool,
    ) -> Option<Step> {
        loop {
            let is_ready = |step: &mut Step| match step {
                Step::Wait => self.requests == 0 && is_quiet && !api.has_commands(),
                _ => self.requests < REQUESTS_MAX,
            };
            let step = self.steps.pop_front_if(is_ready)?;
            if self.steps.is_empty() {
                self.steps = VecDeque::new();
            }
            match step {
                Step::Wait => {}
                Step::Accept(_) | Step::Undo | Step::Subscribed(_) | Step::Unsubscribed(_) => {
                    return Some(step);
                }
                Step::Listen(owner) => {
                    if let Some(consumer) = self.record.consumer(&owner) {
                        let subject = consumer.deliver_subject.as_bytes();
                        api.subscribe(subject, owner.queue(), &owner.sid());
                    }
                }
                _ => self.requests += usize::from(self.request(api, around, &step).is_some()),
            }
        }
    }

    /// Sends the request of a step. Returns `None` if its consumer is no longer needed.
    fn request(&self, api: &mut Api, around: &Surroundings<'_>, step: &Step) -> Option<()> {
        let (ask, none) = (Ask::Step(Box::new(step.clone())), &Value::Null);
        match step {
            Step::FindStream(it) => {
                api.call(around, ask, format_args!("STREAM.INFO.{}", it.name()), none);
            }
            Step::CreateStream(it) => {
                let config = stream_config(*it, around.config.stream_replicas);
                api.call(
                    around,
                    ask,
                    format_args!("STREAM.CREATE.{}", it.name()),
                    &config,
                );
            }
            Step::Load => {
                let subject = api.names.record();
                api.get(around, ask, Stream::Sessions, ("last_by_subj", &subject));
            }
            Step::Save => {
                // A connection that has been replaced cannot overwrite the record of the new one.
                let expected = "Nats-Expected-Last-Subject-Sequence";
                let headers = format!("NATS/1.0\r\n{expected}:{}\r\n\r\n", self.sequence);
                let json = self.record.to_json(&api.names, around.config);
                let subject = api.names.record();
                api.request(
                    around,
                    ask,
                    &[subject.as_bytes()],
                    [headers.as_bytes(), &json],
                );
            }
            Step::DeleteRecord(sequence) => api.delete(around, ask, Stream::Sessions, *sequence),
            Step::PurgeHeld => {
                let body = json!({"filter": api.names.held("*")});
                api.call(
                    around,
                    ask,
                    format_args!("STREAM.PURGE.{}", Stream::Held.name()),
                    &body,
                );
            }
            Step::Check(owner) => {
                let request = ("INFO", owner.stream(), &*self.record.consumer(owner)?.name);
                api.call_consumer(around, ask, request, none);
            }
            Step::Create(owner) => {
                let config = self.record.config(owner, &api.names, around.config)?;
                let body = json!({"stream_name": owner.stream().name(), "config": config});
                let request = ("CREATE", owner.stream(), &*config.consumer.name);
                api.call_consumer(around, ask, request, &body);
            }
            Step::Repeat(owner) => {
                let (stream, name) = (owner.stream().name(), &self.record.consumer(owner)?.name);
                let subject = format!("$JS.ACK.{stream}.{name}.1.0.0.0.0");
                api.request(around, ask, &[subject.as_bytes()], [b"", REPEAT_ALL]);
            }
            Step::Delete(stream, name) => {
                api.call_consumer(around, ask, ("DELETE", *stream, name), none);
            }
            _ => return None,
        }
        Some(())
    }

    /// Takes the answer for a step.
    pub(super) fn answer(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        step: Step,
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        self.requests -= 1;
        let is_silent = answer.error.as_ref().is_some_and(|it| it.is_status(503));
        let is_refused = answer.error.as_ref().is_some_and(|it| it.code == 400);
        let next = match step {
            Step::FindStream(Stream::Sessions)
                if answer.has_code(&[code::NOT_ENABLED, code::NOT_IN_ACCOUNT])
                    || is_silent && !around.config.has_streams && !api.is_remote() =>
            {
                self.lacks_streams = true;
                self.steps.clear();
                Step::Accept(false)
            }
            Step::FindStream(it) if answer.has_code(&[code::NO_STREAM]) => Step::CreateStream(it),
            Step::FindStream(it) | Step::CreateStream(it) => {
                let act = format!("use the stream {}", it.name());
                return answer.check(&act, &[code::STREAM_EXISTS]);
            }
            Step::Load => return self.take_record(api, answer),
            Step::Save => {
                self.sequence = answer.seq;
                return answer.check("store the session", &[]);
            }
            Step::Check(owner) if answer.has_code(&[code::NO_CONSUMER]) => Step::Create(owner),
            // Those of a shared filter may be open for other members.
            Step::Check(owner) if answer.num_ack_pending > 0 && owner.queue().is_none() => {
                Step::Repeat(owner)
            }
            Step::Check(_) => return answer.check("find a consumer", &[]),
            Step::Create(owner) => {
                return match (
                    answer.check("create a consumer", &[]),
                    owner,
                    &mut self.refused,
                ) {
                    (Err(end), Owner::Filter(filter, _), Some(refused)) if is_refused => {
                        refused.push((filter, end));
                        Ok(())
                    }
                    (result, ..) => result,
                };
            }
            // Without an answer, the deliveries return after `ack_wait`.
            Step::Repeat(_) => return Ok(()),
            _ => {
                let gone = [
                    code::NO_CONSUMER,
                    code::NO_MESSAGE,
                    code::NO_SEQUENCE,
                    code::NOT_DELETED,
                ];
                return answer.check("discard a session or a filter", &gone);
            }
        };
        self.steps.push_front(next);
        Ok(())
    }

    /// Plans the rest of CONNECT.
    fn take_record(&mut self, api: &mut Api, answer: &Answer<'_>) -> Result<(), End> {
        answer.check("read the session", &[code::NO_MESSAGE])?;
        if let Some(found) = &answer.message {
            let old = match Record::parse(&found.payload()) {
                Some((_, id)) if *id != *api.names.client_id => {
                    return Err(End::RefusedId("the client id has the hash of another one"));
                }
                Some((old, _)) => old,
                None if self.record.is_clean => Record::default(),
                None => return Err(End::Failed("the stored session is not understood".into())),
            };
            self.sequence = found.seq;
            if !self.record.is_clean && !old.is_clean {
                self.record = old;
                self.resume(api);
                return Ok(());
            }
            // [MQTT-3.1.2-6]
            self.plan(deletions(&old));
            self.plan([Step::PurgeHeld, Step::Wait]);
            self.plan(
                self.record
                    .is_clean
                    .then_some(Step::DeleteRecord(found.seq)),
            );
        }
        self.plan((!self.record.is_clean).then_some(Step::Save));
        self.plan([Step::Wait, Step::Accept(false)]);
        Ok(())
    }

    fn resume(&mut self, api: &mut Api) {
        let filters: Vec<_> = self.record.filters.keys().cloned().collect();
        let mut has_changed = false;
        for filter in &filters {
            let added = self.complete(api, filter);
            has_changed |= added.iter().any(|it| it.queue().is_none());
            for (place, subject) in filter.subjects() {
                api.subscribe(subject, filter.queue(), &filter.direct_sid(place));
            }
        }
        if has_changed {
            self.plan([Step::Save, Step::Wait]);
        }
        // Nobody listens yet, so the repeated deliveries come before the new ones. [MQTT-4.4.0-1]
        self.steps.extend(self.record.owners().map(Step::Check));
        self.plan([Step::Wait, Step::Accept(true)]);
        self.steps.extend(self.record.owners().map(Step::Listen));
    }
}

/// Returns the steps that delete the consumers of a session. Shared ones stay for other members.
pub(super) fn deletions(record: &Record) -> Vec<Step> {
    let own = record.owners().filter(|it| it.queue().is_none());
    let delete = |it: Owner| {
        Some(Step::Delete(
            it.stream(),
            record.consumer(&it)?.name.clone(),
        ))
    };
    own.filter_map(delete).collect()
}

fn stream_config(stream: Stream, replicas: u8) -> Value {
    let has_consumers = matches!(stream, Stream::Messages | Stream::Markers);
    json!({
        "name": stream.name(),
        "subjects": [format!("{}>", stream.prefix())],
        "storage": "file",
        "num_replicas": replicas,
        "retention": if has_consumers { "interest" } else { "limits" },
        "max_msgs_per_subject": if has_consumers { -1 } else { 1 },
        "discard": if stream == Stream::Held { "new" } else { "old" },
        "discard_new_per_subject": stream == Stream::Held,
    })
}
