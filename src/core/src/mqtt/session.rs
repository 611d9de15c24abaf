//! The session of a connected device, which passes each input to the part that owns it.

use std::mem;
use std::time::Duration;

use serde_json::Value;

use super::api::{Answer, Api, code};
use super::ask::{Ask, Step};
use super::changes::{self, Granted};
use super::claim::Claimant;
use super::control::{Control, deletions};
use super::filter::{ANSWERS_SID, Filter, Purpose};
use super::incoming::{Incoming, Reply, reply_to};
use super::message::{DeviceMessage, HEADERS, Will};
use super::names::{Names, Stream, hash, header};
use super::outgoing::{Delivery, Outgoing, Receipt};
use super::record::CLEAN_THRESHOLD;
use super::retained::Retained;
use super::surroundings::{End, Packets, Surroundings};
use crate::proto::mqtt::write::{self, Head};
use crate::proto::mqtt::{Ack, ConnectCode};
use crate::time::Time;

/// Time between two checks that the consumers still exist. One can be deleted while its device is
/// cut off from the streams, which must not look like a quiet topic.
const WATCH_INTERVAL: Duration = CLEAN_THRESHOLD;

/// What a session begins with.
#[derive(Debug)]
pub(crate) struct Start<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) is_clean: bool,
    pub(crate) will: Option<Will>,
    pub(crate) account: &'a str,
    pub(crate) server_id: &'a str,
    pub(crate) cid: u64,
    pub(crate) has_leaves: bool,
    /// Whether an earlier session has found all streams of the account.
    pub(crate) knows_streams: bool,
}

/// Message for a subscription of the session itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) sid: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// For a message of a consumer: the subject for its acknowledgement, and that in the stream.
    pub(crate) stored: Option<(&'a [u8], &'a [u8])>,
    /// Headers and payload.
    pub(crate) body: [&'a [u8]; 2],
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// CONNECT has no answer yet.
    Starting,
    Connected,
    /// The connection ends after the commands.
    Ending(End),
}

/// The state of a device after its login.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    phase: Phase,
    api: Api,
    claimant: Claimant,
    control: Control,
    incoming: Incoming,
    outgoing: Outgoing,
    retained: Retained,
    will: Option<Box<Will>>,
    /// The filters of the SUBSCRIBE that has no answer yet.
    granted: Granted,
    /// Why a filter was refused, until the engine has logged that.
    warning: Option<Box<End>>,
    /// Direct messages that wait for CONNACK, or for retained messages that are older.
    paused: Option<Box<Packets>>,
    next_watch: Time,
    /// Whether the session has looked for the streams, until the engine knows the result.
    has_searched: bool,
}

impl Session {
    pub(crate) fn new(start: Start<'_>, around: &Surroundings<'_>) -> Self {
        let config = around.config;
        let named = config
            .default_domains
            .get(start.account)
            .unwrap_or(&config.domain);
        let names = Names {
            client_id: start.client_id.into(),
            hash: hash(start.client_id).into(),
            domain: if named.is_empty() {
                &config.own_domain
            } else {
                named
            }[..]
                .into(),
        };
        let claimant = Claimant {
            server: hash(start.server_id).into(),
            order: (around.now.0, start.cid),
        };
        let inbox = format!("$MQTT.JSA.{}.{}.", claimant.server, start.cid);
        let pattern = format!("{inbox}*");
        let mut api = Api::new(names, !named.is_empty(), start.has_leaves, inbox);
        api.subscribe(pattern.as_bytes(), None, ANSWERS_SID);
        let has_id = !start.client_id.is_empty();
        if has_id {
            claimant.claim(&mut api);
        }
        Session {
            phase: Phase::Starting,
            api,
            claimant,
            control: Control::new(start.is_clean, has_id, start.knows_streams),
            incoming: Incoming::default(),
            outgoing: Outgoing::new(around.now.0 as u16),
            retained: Retained::default(),
            will: start.will.map(Box::new),
            granted: Vec::new(),
            warning: None,
            paused: None,
            next_watch: Time::NEVER,
            has_searched: !start.knows_streams,
        }
    }

    /// Returns once that the session has looked for the streams, and has found all.
    pub(crate) fn take_found_streams(&mut self) -> bool {
        let is_connected = matches!(self.phase, Phase::Connected);
        is_connected && mem::take(&mut self.has_searched) && self.has_streams()
    }

    fn has_streams(&self) -> bool {
        self.control.has_streams()
    }

    /// Returns whether the next packet must wait.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !matches!(self.phase, Phase::Connected)
            || self.control.is_busy()
            || self.incoming.is_busy()
            || self.retained.is_busy()
    }

    /// Returns whether the engine must run commands, take news or end the connection.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.api.has_commands()
            || self.warning.is_some()
            || match self.phase {
                Phase::Starting => false,
                Phase::Connected => self.has_searched,
                Phase::Ending(_) => true,
            }
    }

    #[inline]
    pub(crate) fn end(&self) -> Option<&End> {
        match &self.phase {
            Phase::Ending(end) => Some(end),
            _ => None,
        }
    }

    pub(crate) fn take_warning(&mut self) -> Option<Box<End>> {
        self.warning.take()
    }

    /// Takes the will of a device that has got its CONNACK.
    pub(crate) fn take_will(&mut self) -> Option<Box<Will>> {
        self.will.take().filter(|_| self.phase != Phase::Starting)
    }

    /// Copies the next command to `out`, which is left empty if there is none.
    pub(crate) fn peek_command(&self, out: &mut Vec<u8>) {
        self.api.peek_command(out);
    }

    /// Removes the next command, which has `len` bytes.
    pub(crate) fn pop_command(&mut self, len: usize) {
        self.api.pop_command(len);
    }

    /// Returns when [`check_time`](Self::check_time) has work.
    pub(crate) fn deadline(&self) -> Time {
        match self.end() {
            Some(_) => Time::NEVER,
            None => self
                .next_watch
                .min(self.api.deadline())
                .min(self.retained.deadline()),
        }
    }

    /// Ends the session. What goes with a clean one is deleted without a wait for the answers.
    pub(crate) fn finish(&mut self, around: &mut Surroundings<'_>, end: End) {
        let code = match end {
            End::RefusedId(_) => ConnectCode::RefusedId,
            _ => ConnectCode::Unavailable,
        };
        match self.phase {
            Phase::Ending(_) => return,
            Phase::Starting => {
                around.out.push(&write::connack(code, false));
                self.will = None;
            }
            // The will would follow the first messages of the new connection.
            Phase::Connected if matches!(end, End::Disconnected | End::Replaced) => {
                self.will = None
            }
            Phase::Connected => {}
        }
        self.clean_up(around);
        self.phase = Phase::Ending(end);
    }

    /// Deletes the consumers that end with the connection.
    pub(crate) fn clean_up(&mut self, around: &Surroundings<'_>) {
        self.retained.end_scan(&mut self.api, around);
        if self.control.record.is_clean {
            for step in deletions(&self.control.record) {
                if let Step::Delete(stream, name) = step {
                    let request = ("DELETE", stream, &*name);
                    self.api
                        .call_consumer(around, Ask::Nothing, request, &Value::Null);
                }
            }
            self.control.record.filters.clear();
        }
    }

    /// Does all that no longer needs to wait. It must follow each other call that changes something.
    pub(crate) fn advance(&mut self, around: &mut Surroundings<'_>) {
        while self.end().is_none()
            && let Some(step) = self
                .control
                .advance(&mut self.api, around, self.incoming.is_idle())
        {
            self.make_step(around, &step);
        }
        if self.phase != Phase::Connected {
            return;
        }
        self.retained.advance(&mut self.api, around);
        if self.is_paused() {
            return;
        }
        if let Some(paused) = self.paused.take() {
            around.out.append(&paused);
        }
        if self.outgoing.advance((&mut self.api, around)) {
            let own = self
                .control
                .record
                .owners()
                .filter(|it| it.queue().is_none());
            let steps = Vec::from_iter(own.map(Step::Repeat));
            self.control.plan(steps);
            self.advance(around);
        }
    }

    fn make_step(&mut self, around: &mut Surroundings<'_>, step: &Step) {
        match *step {
            Step::Accept(is_present) => {
                let has_stored_will = self.will.iter().any(|it| it.qos > 0 || it.is_retained);
                if !self.has_streams() && (has_stored_will || !self.control.record.is_clean) {
                    return self.finish(around, End::NotStored);
                }
                around
                    .out
                    .push(&write::connack(ConnectCode::Accepted, is_present));
                self.phase = Phase::Connected;
                self.next_watch = around.now + WATCH_INTERVAL;
            }
            Step::Undo => {
                let reason = changes::undo(&mut self.control, &mut self.api, &mut self.granted);
                self.warning = reason.map(Box::new);
            }
            Step::Subscribed(id) => {
                let parts = (&mut self.control, &mut self.retained);
                changes::confirm(parts, around, id, mem::take(&mut self.granted));
            }
            Step::Unsubscribed(id) => around.out.push(&write::unsuback(id)),
            _ => {}
        }
    }

    /// Returns whether new messages must wait, because older ones or an answer come first.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        !matches!(self.phase, Phase::Connected)
            || self.retained.is_reading()
            || !self.granted.is_empty()
    }

    /// Takes a PUBLISH that is not [plain](DeviceMessage::is_plain).
    pub(crate) fn publish(
        &mut self,
        around: &mut Surroundings<'_>,
        message: &DeviceMessage<'_>,
        id: u16,
    ) {
        if self.has_streams() {
            let is_clean = self.control.record.is_clean;
            self.incoming
                .publish((&mut self.api, around), message, id, is_clean);
        } else if message.needs_streams() {
            self.finish(around, End::NotStored);
        } else {
            message.for_each_copy(|it| {
                if !it.is_stored() {
                    self.api.publish(&it.subject, it.headers, it.payload);
                }
            });
        }
    }

    /// Answers a PUBLISH that is dropped. MQTT 3.1.1 has no refusal. [MQTT-3.3.5-2]
    pub(crate) fn skip(&mut self, around: &mut Surroundings<'_>, qos: u8, id: u16) {
        self.incoming.reply(around, reply_to(qos, id), 0);
    }

    /// Answers PINGREQ after the earlier messages are stored.
    pub(crate) fn ping(&mut self, around: &mut Surroundings<'_>) {
        self.incoming.reply(around, Reply::Pong, 0);
    }

    pub(crate) fn acknowledge(&mut self, around: &mut Surroundings<'_>, ack: Ack, id: u16) {
        let (parts, record) = ((&mut self.api, around), &self.control.record);
        match ack {
            Ack::Released => self.incoming.release(parts, id, record.is_clean),
            _ => self
                .outgoing
                .acknowledge(parts, (ack, id), record.markers.is_some()),
        }
    }

    /// Takes a SUBSCRIBE. `None` is a filter that the engine has refused.
    pub(crate) fn subscribe(
        &mut self,
        around: &Surroundings<'_>,
        id: u16,
        filters: Vec<Option<(Filter, u8)>>,
    ) {
        self.granted = filters;
        changes::subscribe(
            &mut self.control,
            (&mut self.api, around),
            id,
            &mut self.granted,
        );
    }

    pub(crate) fn unsubscribe(&mut self, id: u16, filters: Vec<Option<(Filter, u8)>>) {
        changes::unsubscribe(&mut self.control, &mut self.api, id, filters);
    }

    /// Returns whether a direct subscription leaves a message with these `headers` to its
    /// consumer. What a stream republishes has further headers, and is not stored for devices.
    #[inline]
    pub(crate) fn is_stored(&self, sid: &[u8], headers: &[u8]) -> bool {
        let Purpose::Direct(filter) = Purpose::of(sid) else {
            return false;
        };
        !headers.is_empty()
            && headers != HEADERS[0]
            && matches!(header(headers, "Nmqtt-Pub"), Some([b'1' | b'2', ..]))
            && header(headers, "Nats-Stream").is_none()
            && self
                .control
                .record
                .filters
                .get(filter)
                .is_none_or(|it| it.is_stored)
    }

    /// Keeps a direct message while the session [is paused](Self::is_paused).
    pub(crate) fn keep(
        &mut self,
        around: &mut Surroundings<'_>,
        head: Head,
        [subject, payload]: [&[u8]; 2],
    ) {
        if self.end().is_none() {
            let paused = self.paused.get_or_insert_default();
            paused.publish(head, subject, payload);
            if paused.bytes.len() > around.pending_bytes_max {
                self.paused = None;
                self.finish(around, End::Slow);
            }
        }
    }

    /// Takes a message for a subscription that is not direct.
    pub(crate) fn receive(&mut self, around: &mut Surroundings<'_>, arrival: &Arrival<'_>) {
        let stored = arrival
            .stored
            .and_then(|it| Some((Receipt::parse(it.0)?, it.1)));
        let (api, [headers, payload]) = (&mut self.api, arrival.body);
        match (Purpose::of(arrival.sid), stored) {
            _ if matches!(self.phase, Phase::Ending(_)) => {}
            (Purpose::Stored(filter), Some((receipt, subject))) => {
                self.deliver(around, filter, (receipt, subject), arrival.body);
            }
            (Purpose::Markers, Some((receipt, _))) => {
                self.outgoing.take_marker((api, around), &receipt, headers);
            }
            (Purpose::Answers, Some((receipt, subject))) => {
                let parts = (api, &mut self.outgoing, around);
                self.retained
                    .take_message(parts, &receipt, subject, arrival.body);
            }
            (Purpose::Answers, None) => {
                if let Some((ask, answer)) = api.answer(around.now, arrival.subject, arrival.body) {
                    self.take_answer(around, ask, &answer);
                }
            }
            (Purpose::Claims, _)
                if self
                    .claimant
                    .is_replaced(api, payload, self.control.sequence()) =>
            {
                self.finish(around, End::Replaced);
            }
            _ => {}
        }
    }

    /// Takes the status 503 for the request with this reply subject.
    pub(crate) fn take_silence(&mut self, around: &mut Surroundings<'_>, reply: &[u8]) {
        let arrival = Arrival {
            sid: ANSWERS_SID,
            subject: reply,
            stored: None,
            body: [b"NATS/1.0 503\r\n\r\n", b""],
        };
        self.receive(around, &arrival);
    }

    /// Takes a message of the consumer of a filter.
    fn deliver(
        &mut self,
        around: &mut Surroundings<'_>,
        filter: &[u8],
        (receipt, subject): (Receipt<'_>, &[u8]),
        [headers, payload]: [&[u8]; 2],
    ) {
        let found = self.control.record.filters.get_key_value(filter);
        let Some((filter, own)) = found.filter(|it| it.1.qos > 0) else {
            return;
        };
        let subject = subject.strip_prefix(Stream::Messages.prefix().as_bytes());
        let Some(subject) = subject.filter(|it| around.may_receive(filter, it)) else {
            return receipt.acknowledge(&mut self.api);
        };
        let is_exact = own.qos == 2 && matches!(header(headers, "Nmqtt-Pub"), Some([b'2', ..]));
        let delivery = Delivery {
            receipt,
            qos: 1 + u8::from(is_exact),
            subject,
            payload,
        };
        let is_paused = self.is_paused();
        self.outgoing
            .deliver((&mut self.api, around), &delivery, is_paused);
    }

    fn take_answer(&mut self, around: &mut Surroundings<'_>, ask: Ask, answer: &Answer<'_>) {
        // Only a device that publishes needs its buffers again soon.
        let (api, is_rare) = (&mut self.api, !matches!(ask, Ask::Store(..)));
        let result = match ask {
            Ask::Step(step) => self.control.answer((api, around), *step, answer),
            Ask::Store(number, _)
            | Ask::Remove(number)
            | Ask::LoadHeld(number)
            | Ask::DeleteHeld(number) => self.incoming.answer((api, around), number, &ask, answer),
            Ask::Mark => answer.check("store the state of a delivery", &[]),
            Ask::Settle(id) => self
                .outgoing
                .settled(around, (id, answer), &self.control.record),
            Ask::First(read) => {
                self.retained
                    .take_first((&mut self.outgoing, around), *read, answer)
            }
            Ask::Scan | Ask::Pull => self.retained.take_status((api, around), answer),
            Ask::Watch if answer.has_code(&[code::NO_CONSUMER, code::NO_STREAM]) => {
                answer.check("find a consumer", &[])
            }
            Ask::Watch | Ask::Nothing => Ok(()),
        };
        if let Err(end) = result {
            self.finish(around, end);
        } else if is_rare {
            self.api.trim();
        }
    }

    /// Handles what is due at the [deadline](Self::deadline).
    pub(crate) fn check_time(&mut self, around: &mut Surroundings<'_>) {
        while self.end().is_none()
            && let Some((ask, answer)) = self.api.expire(around)
        {
            self.take_answer(around, ask, &answer);
        }
        if self.next_watch <= around.now {
            self.next_watch = around.now + WATCH_INTERVAL;
            self.incoming.trim();
            self.outgoing.trim();
            self.api.trim();
            let record = &self.control.record;
            if let Some(owner) = record.owners().next().filter(|_| !self.control.is_busy())
                && let Some(consumer) = record.consumer(&owner)
            {
                let request = ("INFO", owner.stream(), &*consumer.name);
                self.api
                    .call_consumer(around, Ask::Watch, request, &Value::Null);
            }
        }
    }
}
