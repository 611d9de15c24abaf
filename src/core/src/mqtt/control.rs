//! Runs the [steps](Step) that change a session in the streams, and plans those of CONNECT.
//!
//! A record names a consumer before that is created, and until it is deleted. No failure can
//! therefore leave a consumer that keeps messages for nobody, and CONNECT creates the missing ones.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use serde_json::{Value, json};

use super::api::{Answer, Api, code};
use super::ask::{Ask, Step};
use super::filter::{Filter, TIMER_SID, WILL_SID};
use super::message::MessageCopy;
use super::names::{Stream, hash};
use super::record::{Consumer, Owner, Record};
use super::streams;
use super::surroundings::{End, Surroundings};
use super::timer::{Timer, Wishes};
use crate::proto::mqtt::{Fault, Reason};

/// Most open requests for steps.
const REQUESTS_MAX: usize = 32;
/// Longest wait for the will of an earlier connection. Its server may hang, and a subscriber to `>`
/// hides that there is none.
const WILL_WAIT: Duration = Duration::from_millis(250);
/// Most checks that wait for the end of an earlier connection. Its server may hang.
const RECHECKS_MAX: u8 = 64;
/// Acknowledgement that makes a consumer of gnatsd repeat all open deliveries, in their order.
/// Unlike `CONSUMER.RESET`, it brings no acknowledged message back, which QoS 2 forbids.
const REPEAT_ALL: &[u8] = b"-ALL";

/// The record of a session, and the steps that are left.
#[derive(Clone, Debug)]
pub(super) struct Control {
    pub(super) record: Record,
    pub(super) wishes: Wishes,
    /// Whether the session has a will, and does not yet answer those who wait for it.
    pub(super) has_will: bool,
    /// Whether an older session is discarded.
    is_fresh: bool,
    /// Sequence of the stored record, or 0.
    sequence: u64,
    /// Whether the account has turned out to have no streams.
    lacks_streams: bool,
    steps: VecDeque<Step>,
    requests: usize,
    /// Consumers that were refused in the present CONNECT or SUBSCRIBE, with the reason. `None` at
    /// other times.
    pub(super) refused: Option<Vec<(Owner, End)>>,
    /// Number of further checks whether an earlier connection still listens to a consumer.
    rechecks: u8,
    /// Number of the consumers that have been named.
    named: u32,
}

impl Control {
    /// Plans CONNECT. The streams are looked for unless they `are_known`.
    pub(super) fn new(is_fresh: bool, wishes: Wishes, has_id: bool, are_known: bool) -> Self {
        let mut control = Control {
            record: Record::new(wishes.expiry_s == 0),
            wishes,
            has_will: false,
            is_fresh,
            sequence: 0,
            lacks_streams: false,
            steps: VecDeque::new(),
            requests: 0,
            refused: None,
            rechecks: RECHECKS_MAX,
            named: 0,
        };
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
        let last = if has_id {
            Step::Load
        } else {
            Step::Accept(false)
        };
        control.plan([Step::Wait, Step::AwaitWill, last]);
        control
    }

    /// Accepts the connection without a further request, because its account has no streams.
    pub(super) fn go_without_streams(&mut self) {
        (self.lacks_streams, self.record.is_clean) = (true, true);
        self.steps = VecDeque::from([Step::AwaitWill, Step::Wait, Step::Accept(false)]);
    }

    /// Lets a CONNACK that is planned say that the session is new, so that the device subscribes
    /// again and learns which filters are refused.
    pub(super) fn deny_presence(&mut self) {
        for step in &mut self.steps {
            if let Step::Accept(is_present) = step {
                *is_present = false;
            }
        }
    }

    /// Plans that consumers deliver all open messages again, before any new one.
    pub(super) fn listen_anew(&mut self, api: &mut Api, owners: Vec<Owner>) {
        owners.iter().for_each(|it| api.unsubscribe(&it.sid()));
        self.rechecks = RECHECKS_MAX;
        self.plan(owners.iter().cloned().map(Step::Check));
        self.plan([Step::Wait, Step::TakeDeliveries]);
        self.plan(owners.into_iter().map(Step::Listen));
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
        self.record
            .complete(filter, || unique_name(api, &mut self.named))
    }

    /// Starts the steps that need not wait, and returns one that the session must do. `is_quiet`
    /// says whether all earlier messages of the device are stored, and no SUBACK waits for a read.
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
                Step::Accept(_)
                | Step::TakeDeliveries
                | Step::Undo
                | Step::StartFilters
                | Step::Subscribed(_)
                | Step::Unsubscribed(..) => {
                    return Some(step);
                }
                Step::Listen(owner) => api.listen(&self.record, &owner),
                _ => self.requests += usize::from(self.request(api, around, &step).is_some()),
            }
        }
    }

    /// Sends the request of a step. Returns `None` if its consumer is no longer needed.
    fn request(&mut self, api: &mut Api, around: &Surroundings<'_>, step: &Step) -> Option<()> {
        let (ask, none) = (Ask::Step(Box::new(step.clone())), &Value::Null);
        match step {
            Step::FindStream(it) => {
                api.call(around, ask, format_args!("STREAM.INFO.{}", it.name()), none);
            }
            Step::CreateStream(it) => streams::create(api, around, ask, *it),
            Step::UpdateSessions(config) => streams::update_sessions(api, around, ask, config),
            // The will would otherwise overwrite what the device retains after its CONNACK.
            Step::AwaitWill if !api.names.client_id.is_empty() => {
                let subject = api.names.will();
                let number = api.request(around, ask, &MessageCopy::new(&subject, &[], b""));
                api.shorten(around, number, WILL_WAIT);
                // The next connection can follow the CONNACK at once, and on another shard.
                if mem::take(&mut self.has_will) {
                    api.subscribe(subject.as_bytes(), None, WILL_SID);
                }
            }
            Step::Load => {
                let body = json!({"last_by_subj": api.names.record()});
                api.get(around, ask, Stream::Sessions, &body);
            }
            Step::Save => {
                // A connection that has been replaced cannot overwrite the record of the new one.
                let expected = "Nats-Expected-Last-Subject-Sequence";
                let line = format!("{expected}:{}\r\n", self.sequence);
                let json = self.record.to_json(&api.names, around.config);
                let (subject, lines) = (api.names.record(), [line.as_bytes()]);
                api.request(around, ask, &MessageCopy::new(&subject, &lines, &json));
            }
            Step::DeleteRecord(sequence) => api.delete(around, ask, Stream::Sessions, *sequence),
            Step::PurgeHeld => {
                let body = json!({"filter": api.names.held_by_nats_server("*")});
                api.call(
                    around,
                    ask,
                    format_args!("STREAM.PURGE.{}", Stream::Held.name()),
                    &body,
                );
            }
            Step::CheckTimer => {
                let request = ("INFO", Stream::Sessions, &*self.record.timer.as_ref()?.name);
                api.call_consumer(around, ask, request, none);
            }
            Step::SetTimer => self.set_timer((api, around), ask, "")?,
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
                api.request(around, ask, &MessageCopy::new(&subject, &[], REPEAT_ALL));
            }
            Step::Delete(stream, name) => {
                api.call_consumer(around, ask, ("DELETE", *stream, name), none);
            }
            _ => return None,
        }
        Some(())
    }

    /// Writes the wishes to the timer, with an `action` such as `update`. Returns `None` if the
    /// session has no timer.
    pub(super) fn set_timer(
        &self,
        (api, around): (&mut Api, &Surroundings<'_>),
        ask: Ask,
        action: &str,
    ) -> Option<()> {
        let timer = self.record.timer.as_ref()?;
        let body = self.wishes.request(timer, &api.names, action);
        api.call_consumer(
            around,
            ask,
            ("CREATE", Stream::Sessions, &timer.name),
            &body,
        );
        Some(())
    }

    /// Returns whether the answer for a step lets the connection begin without streams.
    fn shows_no_streams(
        &self,
        (api, around): (&Api, &Surroundings<'_>),
        step: &Step,
        answer: &Answer<'_>,
    ) -> bool {
        // A subscriber to `>` turns the status 503 into a timeout.
        let is_silent = (answer.error.iter()).any(|it| it.is_status(503) || it.is_status(504));
        let has_none = answer.has_code(&[code::NOT_ENABLED, code::NOT_IN_ACCOUNT])
            || is_silent && !around.config.has_streams && !api.is_remote();
        // A lost region must not lock out the devices that can do without its streams.
        let are_away = around.config.has_gateways
            && self.is_fresh
            && self.record.is_clean
            && answer.has_code(&[code::OFFLINE]);
        match step {
            Step::FindStream(Stream::Sessions) => has_none || are_away,
            Step::Load => are_away,
            _ => false,
        }
    }

    /// Takes the answer for a step.
    pub(super) fn answer(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        step: Step,
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        self.requests -= 1;
        let is_refused = answer
            .error
            .iter()
            .any(|it| it.err_code != 0 && it.code != 503)
            && !answer.has_code(&[code::NO_STREAM]);
        let next = match step {
            _ if self.shows_no_streams((api, around), &step, answer) => {
                self.go_without_streams();
                return Ok(());
            }
            Step::FindStream(it) if answer.has_code(&[code::NO_STREAM]) => Step::CreateStream(it),
            Step::FindStream(Stream::Sessions)
                if let Some(config) = streams::with_own_domain(answer, &api.names) =>
            {
                Step::UpdateSessions(Box::new(config))
            }
            // The old subject may still do. Otherwise, `Save` reports the failure.
            Step::UpdateSessions(_) => return Ok(()),
            Step::FindStream(it) | Step::CreateStream(it) => {
                let act = format!("use the stream {}", it.name());
                return answer.check(&act, &[code::STREAM_EXISTS]);
            }
            Step::Load => return self.take_record((api, around), answer),
            Step::CheckTimer => return self.take_timer((api, around), answer),
            Step::SetTimer => return answer.check("store the expiry of the session", &[]),
            Step::Save => {
                self.sequence = answer.seq;
                return answer.check("store the session", &[]);
            }
            Step::Check(owner) if answer.has_code(&[code::NO_CONSUMER]) => Step::Create(owner),
            Step::Check(owner) => {
                answer.check("find a consumer", &[])?;
                self.take_consumer(around, owner, answer);
                return Ok(());
            }
            Step::Create(owner) => {
                return match (answer.check("create a consumer", &[]), &mut self.refused) {
                    (Err(end), Some(refused)) if is_refused => {
                        refused.push((owner, end));
                        Ok(())
                    }
                    (result, _) => result,
                };
            }
            // Without an answer, the deliveries return after `ack_wait`.
            Step::Repeat(_) | Step::AwaitWill => return Ok(()),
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

    /// Plans what a consumer that exists needs before the session listens to it.
    fn take_consumer(&mut self, around: &Surroundings<'_>, owner: Owner, answer: &Answer<'_>) {
        if owner.queue().is_none() {
            (self.record).set_stale(&owner, answer.delivered.consumer_seq);
        }
        if owner.queue().is_some() {
            // A shared consumer repeats nothing here, because other members may hold its messages.
            let needed = self.record.threshold(&owner, around.config);
            let life = Duration::from_nanos(answer.config.inactive_threshold);
            if !life.is_zero() && needed.is_some_and(|it| life < it) {
                self.steps.push_front(Step::Create(owner));
            }
        } else if answer.push_bound && self.rechecks > 0 {
            // The earlier connection would get the repetitions.
            self.rechecks -= 1;
            self.steps.push_front(Step::Check(owner));
        } else if answer.push_bound {
            self.steps.push_back(Step::Repeat(owner));
        } else if answer.num_ack_pending > 0 {
            self.steps.push_front(Step::Repeat(owner));
        }
    }

    /// Plans the rest of CONNECT, unless that depends on a timer.
    fn take_record(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        answer.check("read the session", &[code::NO_MESSAGE])?;
        let Some(found) = &answer.message else {
            if !self.record.is_clean {
                // An expired session can have left a message, which would pass for a new one.
                self.plan([Step::PurgeHeld, Step::Wait]);
            }
            self.begin(api, around);
            return Ok(());
        };
        self.sequence = found.seq;
        self.record = match Record::parse(&found.payload()) {
            Some((_, id)) if *id != *api.names.client_id => {
                let text = "the client id has the hash of another one";
                return Err(End::Refused(Fault::new(Reason::RefusedId, text)));
            }
            Some((old, _)) => old,
            None if self.is_fresh => Record::default(),
            None => return Err(End::Failed("the stored session is not understood".into())),
        };
        match &self.record.timer {
            _ if self.is_fresh || self.record.is_clean => self.replace(api, around),
            // With this subscription, the session no longer expires.
            Some(timer) => {
                api.subscribe(timer.deliver_subject.as_bytes(), None, TIMER_SID);
                self.plan([Step::CheckTimer]);
            }
            None => self.resume(api, around),
        }
        Ok(())
    }

    fn take_timer(
        &mut self,
        (api, around): (&mut Api, &Surroundings<'_>),
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        answer.check("find the timer of the session", &[code::NO_CONSUMER])?;
        let now = around.terms.unix_ms(around.now);
        // A nats-server before 2.10 keeps no metadata.
        let timer = Timer::new(&answer.config.metadata);
        if answer.error.is_some() || timer.is_some_and(|it| it.is_over(now)) {
            api.unsubscribe(TIMER_SID);
            self.replace(api, around);
        } else {
            let is_set = timer.is_some_and(|it| it.is_set_to(&self.wishes.metadata(&api.names)));
            self.plan((!is_set).then_some(Step::SetTimer));
            self.resume(api, around);
        }
        Ok(())
    }

    /// Discards the stored session, and begins a new one. [MQTT-3.1.2-6]
    fn replace(&mut self, api: &mut Api, around: &Surroundings<'_>) {
        let old = mem::replace(&mut self.record, Record::new(self.wishes.expiry_s == 0));
        let delete = |(stream, name): (Stream, &str)| Step::Delete(stream, name.into());
        self.plan(old.own_consumers().map(delete));
        self.plan([Step::PurgeHeld, Step::Wait]);
        self.plan((self.record.is_clean).then_some(Step::DeleteRecord(self.sequence)));
        self.begin(api, around);
    }

    fn begin(&mut self, api: &mut Api, around: &Surroundings<'_>) {
        if !self.record.is_clean {
            self.add_timer(api, around);
            self.plan([Step::Save]);
        }
        self.plan([Step::Wait, Step::Accept(false)]);
    }

    /// Plans the timer for a device of MQTT 5, and returns whether it is new. A record that names a
    /// missing timer has expired, so it is stored afterwards.
    fn add_timer(&mut self, api: &mut Api, around: &Surroundings<'_>) -> bool {
        let is_needed = around.is_v5() && self.record.timer.is_none();
        if is_needed {
            let timer = Consumer::named(unique_name(api, &mut self.named));
            api.subscribe(timer.deliver_subject.as_bytes(), None, TIMER_SID);
            self.record.timer = Some(timer);
            self.plan([Step::SetTimer, Step::Wait]);
        }
        is_needed
    }

    fn resume(&mut self, api: &mut Api, around: &Surroundings<'_>) {
        let filters: Vec<_> = self.record.filters.keys().cloned().collect();
        let mut has_changed = self.add_timer(api, around);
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
        self.refused = Some(Vec::new());
        self.plan([Step::Wait, Step::Undo, Step::Accept(true)]);
        self.steps.extend(self.record.owners().map(Step::Listen));
    }
}

/// Returns a name for a consumer that no other one has. `named` counts those of the connection.
fn unique_name(api: &Api, named: &mut u32) -> String {
    *named += 1;
    let own = hash(&format!("{}{named}", api.inbox()));
    format!("{}_{own}", api.names.hash)
}
