//! The session of a connected device, which passes each input to the part that owns it.

mod arrivals;
mod ending;

use std::mem;
use std::time::Duration;

use serde_json::Value;

pub(crate) use self::arrivals::Arrival;
use super::api::{Answer, Api, code};
use super::ask::{Ask, Step};
use super::changes::{self, Asked};
use super::claim::Claimant;
use super::control::Control;
use super::filter::ANSWERS_SID;
use super::headers::{self, FROM};
use super::incoming::{Incoming, Reply, reply_to};
use super::message::DeviceMessage;
use super::names::{Names, Stream, hash};
use super::outgoing::Outgoing;
use super::packets::Packets;
use super::record::{CLEAN_THRESHOLD, Owner};
use super::retained::Retained;
use super::shared::Membership;
use super::surroundings::{End, Surroundings};
use super::timer::Wishes;
use super::will::Will;
use crate::proto::mqtt::{self, Ack, Property, Reason, write};
use crate::time::Time;

/// Time between two checks that the consumers still exist. One can be deleted while its device is
/// cut off from the streams, which must not look like a quiet topic.
const WATCH_INTERVAL: Duration = CLEAN_THRESHOLD;
/// Shortest time between two such checks, for a session that expires soon after it is cut off.
const WATCH_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// What a session begins with.
#[derive(Debug)]
pub(crate) struct Start<'a> {
    pub(crate) client_id: &'a str,
    /// Whether an older session is discarded.
    pub(crate) is_fresh: bool,
    /// Seconds for which the session outlasts the connection.
    pub(crate) expiry_s: u32,
    pub(crate) will: Option<Will>,
    /// The properties of CONNACK that do not depend on the streams.
    pub(crate) offer: Vec<u8>,
    pub(crate) account: &'a str,
    pub(crate) server_id: &'a str,
    pub(crate) cid: u64,
    pub(crate) has_leaves: bool,
    pub(crate) has_routes: bool,
    /// Whether an earlier session has found all streams of the account.
    pub(crate) knows_streams: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// CONNECT has no answer yet, which gets these properties.
    Starting(Vec<u8>),
    Connected,
    /// The connection ends after the commands, and when the device's messages are stored. A message
    /// with QoS 2 would otherwise be half released.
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
    membership: Membership,
    will: Option<Box<Will>>,
    /// The filters of the SUBSCRIBE that has no answer yet.
    granted: Vec<Asked>,
    /// Why a request failed without ending the session, until the engine has logged that.
    warning: Option<Box<End>>,
    /// Direct messages that wait for CONNACK, or for retained messages that are older.
    paused: Option<Box<Packets>>,
    next_watch: Time,
    /// Whether the session has looked for the streams, until the engine knows the result.
    has_searched: bool,
    /// Whether the timer has still to confirm what DISCONNECT has changed.
    is_leaving: bool,
}

impl Session {
    pub(crate) fn new(start: Start<'_>, around: &Surroundings<'_>) -> Self {
        let config = around.config;
        let named = config
            .default_domains
            .get(start.account)
            .unwrap_or(&config.domain);
        let domain = if named.is_empty() {
            &config.own_domain
        } else {
            named
        };
        let names = Names::new(start.client_id, domain);
        let claimant = Claimant {
            server: hash(start.server_id).into(),
            order: (around.now.0, start.cid),
        };
        let inbox = format!("$MQTT.JSA.{}.{}.", claimant.server, start.cid);
        let pattern = format!("{inbox}*");
        let mut api = Api::new(
            names,
            !named.is_empty(),
            [start.has_leaves, start.has_routes],
            inbox,
        );
        api.subscribe(pattern.as_bytes(), None, ANSWERS_SID);
        // Only the streams of this domain can learn that the device may publish its will.
        let is_local = config.has_streams && *api.names.domain == config.own_domain;
        let has_will = start.will.is_some();
        let mut will = start.will.map(Box::new);
        let wishes = Wishes {
            expiry_s: start.expiry_s,
            will: will.take_if(|it| is_local && it.delay_s().min(start.expiry_s) > 0),
        };
        let has_id = !start.client_id.is_empty();
        if has_id {
            claimant.claim(&mut api);
        }
        let mut control = Control::new(start.is_fresh, wishes, has_id, start.knows_streams);
        control.has_will = has_will;
        if !config.has_streams && !api.has_peers() && !api.is_remote() {
            control.go_without_streams();
        }
        Session {
            phase: Phase::Starting(start.offer),
            api,
            claimant,
            control,
            incoming: Incoming::default(),
            outgoing: Outgoing::new(around.now.0 as u16),
            retained: Retained::default(),
            membership: Membership::default(),
            will,
            granted: Vec::new(),
            warning: None,
            paused: None,
            next_watch: Time::NEVER,
            has_searched: !start.knows_streams,
            is_leaving: false,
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
            || self.api.is_busy()
    }

    /// Returns whether the engine must run commands, take news or end the connection.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.api.has_commands()
            || self.warning.is_some()
            || match self.phase {
                Phase::Starting(_) => false,
                Phase::Connected => self.has_searched,
                Phase::Ending(_) => self.end().is_some(),
            }
    }

    pub(crate) fn take_warning(&mut self) -> Option<Box<End>> {
        self.warning.take()
    }

    /// Returns whether CONNECT has no answer yet.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(self.phase, Phase::Starting(_))
    }

    /// Appends the header line by which the filters with No Local know the device's own messages.
    #[inline]
    pub(crate) fn push_own_line(&self, out: &mut Vec<u8>) {
        if self.control.record.has_no_local {
            headers::push_line(out, FROM, |it| it.extend(self.api.names.hash.bytes()));
        }
    }

    /// Copies the next command to `out`, which is left empty if there is none.
    pub(crate) fn peek_command(&self, out: &mut Vec<u8>) {
        self.api.peek_command(out);
    }

    /// Removes the next command, which has `len` bytes.
    pub(crate) fn pop_command(&mut self, len: usize) {
        self.api.pop_command(len);
        self.forget_published_will();
    }

    /// Returns when [`check_time`](Self::check_time) has work.
    pub(crate) fn deadline(&self) -> Time {
        match self.end() {
            Some(_) => Time::NEVER,
            None if self.is_ending() => self.api.deadline(),
            None => (self.next_watch.min(self.api.deadline()))
                .min(self.retained.deadline())
                .min(self.membership.deadline()),
        }
    }

    /// Does all that no longer needs to wait. It must follow each call that changes something.
    pub(crate) fn advance(&mut self, around: &mut Surroundings<'_>) {
        while !self.is_ending()
            && let is_quiet = (self.incoming.is_idle() && !self.retained.delays_suback(around.now))
            && let Some(step) = self.control.advance(&mut self.api, around, is_quiet)
        {
            self.make_step(around, &step);
        }
        if self.phase != Phase::Connected {
            return;
        }
        self.outgoing.has_markers = self.control.record.markers.is_some();
        (self.retained).advance((&mut self.api, &mut self.outgoing, around));
        let state = (
            self.outgoing.has_shared_waiting(),
            self.is_paused() || self.outgoing.has_open(),
        );
        (self.membership).follow(&mut self.api, around.now, &self.control.record, state);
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
            let owners = Vec::from_iter(own);
            self.control.listen_anew(&mut self.api, owners);
            self.advance(around);
        }
    }

    fn make_step(&mut self, around: &mut Surroundings<'_>, step: &Step) {
        match *step {
            Step::Accept(is_present) => self.accept(around, is_present),
            Step::TakeDeliveries => self.outgoing.take_deliveries(),
            Step::Undo => {
                let reason = changes::undo(&mut self.control, &mut self.api, &mut self.granted);
                self.warning = reason.map(Box::new);
            }
            Step::StartFilters => {
                let parts = (&mut self.control, &mut self.retained);
                changes::start_filters(parts, around.now, &self.granted);
            }
            Step::Subscribed(id) => {
                let granted = mem::take(&mut self.granted);
                changes::confirm(&mut self.retained, around, id, &granted);
            }
            Step::Unsubscribed(id, ref reasons) => {
                write::unsuback(&mut around.out.bytes, around.terms.version, id, reasons);
            }
            _ => {}
        }
    }

    /// Sends CONNACK, which tells a device of MQTT 5 what the server lacks.
    fn accept(&mut self, around: &mut Surroundings<'_>, is_present: bool) {
        let Phase::Starting(offer) = &mut self.phase else {
            return;
        };
        let mut lack = |it: Property, value| it.push(offer, mqtt::Value::Number(value));
        if !self.control.has_streams() {
            let wishes = &mut self.control.wishes;
            self.will = self.will.take().or(wishes.will.take());
            let of_will = self
                .will
                .as_ref()
                .and_then(|it| it.refusal_without_streams());
            let is_kept = wishes.expiry_s > 0 && !around.is_v5();
            if let Some(reason) = of_will.or(is_kept.then_some(Reason::Unavailable)) {
                return self.finish(around, End::without_streams(reason));
            }
            lack(Property::MaximumQos, 0);
            lack(Property::RetainAvailable, 0);
            lack(Property::SessionExpiry, 0);
        } else if around.config.rejects_qos2 {
            lack(Property::MaximumQos, 1);
        }
        let answer = (Reason::Success, is_present);
        write::connack(&mut around.out.bytes, around.terms.version, answer, offer);
        self.phase = Phase::Connected;
        // The first claim misses a connection that has begun on another server at the same time.
        if self.api.has_peers() && !self.api.names.client_id.is_empty() {
            self.claimant.announce(&mut self.api);
        }
        self.next_watch = around.now + self.watch_interval();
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
        match message
            .refusal_without_streams()
            .filter(|_| !self.has_streams())
        {
            Some(reason) => self.finish(around, End::without_streams(reason)),
            None => {
                // A reply permit would no longer hold at PUBREL.
                let is_reply = message.qos == 2 && !around.may_publish(message.subject);
                self.spread(
                    around,
                    message,
                    id,
                    self.control.record.is_clean || is_reply,
                );
            }
        }
    }

    /// Publishes the copies of a message. With QoS 2, it is held unless it must go `at_once`.
    fn spread(
        &mut self,
        around: &mut Surroundings<'_>,
        message: &DeviceMessage<'_>,
        id: u16,
        at_once: bool,
    ) {
        if self.has_streams() {
            (self.incoming).publish((&mut self.api, around), message, id, at_once);
        } else {
            message.for_each_copy(|it| {
                if !it.is_stored() {
                    self.api.publish(&it);
                }
            });
        }
    }

    /// Answers a PUBLISH that is dropped. MQTT 3.1.1 has no refusal. [MQTT-3.3.5-2]
    pub(crate) fn skip(&mut self, around: &mut Surroundings<'_>, qos: u8, id: u16, reason: Reason) {
        let reason = if around.is_v5() {
            reason
        } else {
            Reason::Success
        };
        self.incoming.reply(around, reply_to(qos, id, reason), 0);
    }

    /// Answers PINGREQ after the earlier messages are stored.
    pub(crate) fn ping(&mut self, around: &mut Surroundings<'_>) {
        self.incoming.reply(around, Reply::Pong, 0);
    }

    pub(crate) fn acknowledge(&mut self, around: &mut Surroundings<'_>, ack: Ack, id: u16) {
        let record = &self.control.record;
        if ack == Ack::Released {
            return (self.incoming).release((&mut self.api, around), id, record.is_clean);
        }
        self.membership.note_progress(&mut self.api, record);
        self.outgoing
            .acknowledge((&mut self.api, around), (ack, id));
    }

    /// Takes a SUBSCRIBE.
    pub(crate) fn subscribe(&mut self, around: &Surroundings<'_>, id: u16, filters: Vec<Asked>) {
        self.granted = filters;
        changes::subscribe(
            &mut self.control,
            (&mut self.api, around),
            id,
            &mut self.granted,
        );
    }

    pub(crate) fn unsubscribe(&mut self, around: &Surroundings<'_>, id: u16, filters: Vec<Asked>) {
        changes::unsubscribe(&mut self.control, &mut self.api, id, filters);
        (self.outgoing).mark_orphans((&mut self.api, around), &self.control.record);
    }

    fn take_step_answer(
        &mut self,
        around: &Surroundings<'_>,
        step: Step,
        answer: &Answer<'_>,
    ) -> Result<(), End> {
        if let Step::UpdateSessions(_) = step
            && let Err(end) = answer.check("update the stream of the sessions", &[])
        {
            self.warning = Some(Box::new(end));
        }
        self.control.answer((&mut self.api, around), step, answer)
    }

    fn take_answer(&mut self, around: &mut Surroundings<'_>, ask: Ask, answer: &Answer<'_>) {
        // Only a device that publishes needs its buffers again soon.
        let (api, is_rare) = (
            &mut self.api,
            !matches!(ask, Ask::Store(..) | Ask::Hold(..)),
        );
        let result = match ask {
            Ask::Step(_)
            | Ask::First(_)
            | Ask::Scan
            | Ask::Pull
            | Ask::Settle(..)
            | Ask::Mark(_)
                if matches!(self.phase, Phase::Ending(_)) =>
            {
                Ok(())
            }
            Ask::Step(step) => self.take_step_answer(around, *step, answer),
            Ask::Store(number, _)
            | Ask::Hold(number, _)
            | Ask::CheckHeld(number, _)
            | Ask::Remove(number)
            | Ask::LoadHeld(number, _)
            | Ask::DeleteHeld(number) => {
                let result = self.incoming.answer((api, around), number, &ask, answer);
                result.map(|refusal| self.warning = refusal.map(Box::new).or(self.warning.take()))
            }
            // Only finished deliveries make room in a full account.
            Ask::Mark(id) if answer.has_code(code::FULL) => {
                self.outgoing.go_on_unmarked((api, around), id);
                Ok(())
            }
            Ask::Mark(_) => answer.check("store the state of a delivery", &[]),
            Ask::Settle(id, _) => self
                .outgoing
                .settled(around, (id, answer), &self.control.record),
            Ask::First(read) => {
                self.retained
                    .take_first((api, &mut self.outgoing, around), *read, answer)
            }
            Ask::Scan | Ask::Pull => self.retained.take_status((api, around), answer),
            Ask::Leave(retries @ 1..) if answer.error.iter().any(|it| it.is_status(504)) => {
                return self.leave_timer(around, retries - 1);
            }
            Ask::Leave(_) => {
                self.warning = answer
                    .check("store the end of a connection", &[])
                    .err()
                    .map(Box::new);
                self.is_leaving = false;
                Ok(())
            }
            Ask::Watch if answer.has_code(&[code::NO_CONSUMER, code::NO_STREAM]) => {
                answer.check("find a consumer", &[])
            }
            Ask::Watch | Ask::Nothing => Ok(()),
        };
        if let Err(end) = result {
            self.incoming.give_up();
            self.finish(around, end);
        } else if is_rare {
            self.api.trim();
        }
    }

    fn watch_interval(&self) -> Duration {
        let expiry = Duration::from_secs(self.control.wishes.expiry_s.into());
        match self.control.record.timer {
            Some(_) if self.api.has_peers() => expiry.clamp(WATCH_INTERVAL_MIN, WATCH_INTERVAL),
            _ => WATCH_INTERVAL,
        }
    }

    /// Handles what is due at the [deadline](Self::deadline).
    pub(crate) fn check_time(&mut self, around: &mut Surroundings<'_>) {
        while self.end().is_none()
            && let Some((ask, answer)) = self.api.expire(around)
        {
            self.take_answer(around, ask, &answer);
        }
        self.api.retry(around);
        if self.is_ending() {
            return;
        }
        (self.membership).check_time(
            &mut self.api,
            around.now,
            &self.control.record,
            &mut self.outgoing,
        );
        if self.next_watch <= around.now {
            self.next_watch = around.now + self.watch_interval();
            self.incoming.trim();
            self.outgoing.trim();
            self.api.trim();
            let record = &self.control.record;
            let timer = record.timer.iter().map(|it| (Stream::Sessions, &*it.name));
            let named = |it| Some((Owner::stream(&it), &*record.consumer(&it)?.name));
            let first = record.owners().next().and_then(named);
            for (stream, name) in timer.chain(first).filter(|_| !self.control.is_busy()) {
                (self.api).call_consumer(around, Ask::Watch, ("INFO", stream, name), &Value::Null);
            }
        }
    }
}
