//! The end of the connection of a session.

use serde_json::Value;

use super::{Phase, Session};
use crate::mqtt::ask::Ask;
use crate::mqtt::filter::TIMER_SID;
use crate::mqtt::surroundings::{End, Surroundings};
use crate::mqtt::will::Will;
use crate::proto::mqtt::{Fault, Reason, Version, write};

/// Further attempts to store what DISCONNECT has changed. A leader that dies takes one along.
const LEAVE_RETRIES: u8 = 2;

impl Session {
    pub(super) fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Ending(_))
    }

    /// Returns why the connection must end now, if it must.
    #[inline]
    pub(crate) fn end(&self) -> Option<&End> {
        match &self.phase {
            Phase::Ending(end)
                if self.incoming.is_idle() && !self.is_leaving && !self.api.has_commands() =>
            {
                Some(end)
            }
            _ => None,
        }
    }

    /// Takes the will of a device that has got its CONNACK, unless the timer has it.
    pub(crate) fn take_will(&mut self) -> Option<Box<Will>> {
        let will = self.will.take().filter(|_| !self.is_starting())?;
        Some(self.signed(will))
    }

    fn signed(&self, mut will: Box<Will>) -> Box<Will> {
        self.push_own_line(&mut will.lines);
        will
    }

    /// Forgets the will when its commands have run. Until then, a write error can end the
    /// connection, and the engine must publish it.
    pub(super) fn forget_published_will(&mut self) {
        let is_queued = matches!(&self.phase, Phase::Ending(end) if !matches!(end, End::Failed(_)));
        if is_queued && !self.api.has_commands() {
            self.will = None;
        }
    }

    /// Takes a DISCONNECT.
    pub(crate) fn disconnect(
        &mut self,
        around: &mut Surroundings<'_>,
        keeps_will: bool,
        expiry_s: Option<u32>,
    ) {
        let wishes = &mut self.control.wishes;
        let (old, new) = (wishes.expiry_s, expiry_s.unwrap_or(wishes.expiry_s));
        if old == 0 && new > 0 {
            // [MQTT5-3.14.2-2]
            let fault = Fault::violation("DISCONNECT prolongs a clean session");
            return self.finish(around, End::Refused(fault));
        }
        wishes.expiry_s = new;
        if wishes.will.take_if(|_| !keeps_will).is_some() || old != new {
            self.leave_timer(around, LEAVE_RETRIES);
        }
        self.will.take_if(|_| !keeps_will);
        self.finish(around, End::Disconnected);
    }

    pub(super) fn leave_timer(&mut self, around: &Surroundings<'_>, retries: u8) {
        let asked =
            (self.control).set_timer((&mut self.api, around), Ask::Leave(retries), "update");
        self.is_leaving = asked.is_some();
    }

    /// Appends the packet that tells the device why its connection ends, if there is one.
    pub(crate) fn say_farewell(&self, out: &mut Vec<u8>, version: Version, reason: Reason) {
        match self.phase {
            Phase::Starting(_) => write::refusal(out, version, reason),
            Phase::Connected if version == Version::V5 && reason != Reason::Success => {
                out.extend(write::disconnect(reason));
            }
            _ => {}
        }
    }

    /// Ends the session. What goes with it is deleted without a wait for the answers.
    pub(crate) fn finish(&mut self, around: &mut Surroundings<'_>, end: End) {
        if self.is_ending() {
            return;
        }
        self.say_farewell(&mut around.out.bytes, around.terms.version, end.reason());
        // Before MQTT 5, a takeover discards the will as in nats-server.
        let is_delayed = |it: &Will| it.delay_s().min(self.control.wishes.expiry_s) > 0;
        let is_replaced = |it: &Will| end == End::Replaced && (!around.is_v5() || is_delayed(it));
        if self.is_starting() || self.will.as_deref().is_some_and(is_replaced) {
            self.will = None;
        }
        self.incoming.stop_replies();
        // It must come before the messages of the next connection. If the streams fail, the engine
        // publishes it at the end.
        if let Some(will) = self.will.clone().filter(|_| !matches!(end, End::Failed(_)))
            && around.may_publish(&will.subject)
        {
            let unix_ms = around.terms.unix_ms(around.now);
            (self.signed(will)).with_message(unix_ms, |it| self.spread(around, it, 0, true));
        }
        self.retained.end_scan(&mut self.api, around);
        if !self.incoming.is_idle() || self.is_leaving {
            // The next connection must not find these subscriptions.
            (self.control.record.owners()).for_each(|it| self.api.unsubscribe(&it.sid()));
        }
        if !self.incoming.is_idle() && !self.is_leaving {
            self.api.unsubscribe(TIMER_SID);
        }
        self.outgoing.give_back(&mut self.api, true);
        if self.control.record.is_clean {
            for (stream, name) in self.control.record.own_consumers() {
                let request = ("DELETE", stream, name);
                (self.api).call_consumer(around, Ask::Nothing, request, &Value::Null);
            }
        }
        self.phase = Phase::Ending(end);
    }
}
