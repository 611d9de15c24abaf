//! The messages that arrive for the subscriptions of a session.

use super::{Phase, Session};
use crate::mqtt::filter::{ANSWERS_SID, Purpose, WILL_SID};
use crate::mqtt::headers::{self, FROM, RESPONSE, RETAIN};
use crate::mqtt::message::{CERTIFICATES, MessageCopy};
use crate::mqtt::names::{Stream, header};
use crate::mqtt::outgoing::{Delivery, Receipt};
use crate::mqtt::packets::Publication;
use crate::mqtt::record::Extras;
use crate::mqtt::surroundings::{End, Surroundings};
use crate::proto::mqtt::write::Head;

/// Number of deliveries after which a message of a shared filter is dropped by a member that is
/// denied its topic. If all are, such messages would stop the group.
const DENIED_DELIVERIES_MAX: u64 = 40;

/// Message for a subscription of the session itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) sid: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Reply subject, or empty.
    pub(crate) reply: &'a [u8],
    /// For a message of a consumer: the subject for its acknowledgement, and that in the stream.
    pub(crate) stored: Option<(&'a [u8], &'a [u8])>,
    /// Headers and payload.
    pub(crate) body: [&'a [u8]; 2],
}

impl Session {
    /// Returns the flags and the subscription identifier with which a direct subscription delivers
    /// a message, unless it leaves that out or to its consumer. Only a message that has been
    /// published in this account `may_be_stored`.
    #[inline]
    pub(crate) fn direct_head(
        &self,
        sid: &[u8],
        message: &Publication<'_>,
        may_be_stored: bool,
    ) -> Option<(Head, u32)> {
        let (record, headers) = (&self.control.record, message.headers);
        let is_answer = || header(headers, RESPONSE) == Some(message.subject);
        // What a stream republishes is not stored for devices, and neither is an answer that has
        // the headers of its request.
        let is_stored = may_be_stored
            && !headers::is_plain_with_qos_0(headers)
            && matches!(header(headers, "Nmqtt-Pub"), Some([b'1' | b'2', ..]))
            && header(headers, "Nats-Stream").is_none()
            && !is_answer();
        let own = match Purpose::of(sid) {
            Purpose::Direct(filter) if is_stored || record.has_extras => record.filters.get(filter),
            _ => None,
        };
        let mut extras = own.map(|it| it.extras).unwrap_or_default();
        extras.is_no_local = extras.is_no_local && !is_answer();
        if is_stored && own.is_none_or(|it| it.is_stored) {
            return None;
        }
        let head = Head {
            is_retained: self.retain_flag(extras, headers)?
                || message.subject.starts_with(CERTIFICATES),
            ..Head::default()
        };
        Some((head, extras.id))
    }

    /// Returns the retain flag of a new message for a filter, or `None` if No Local leaves it out.
    #[inline]
    fn retain_flag(&self, extras: Extras, headers: &[u8]) -> Option<bool> {
        let is_own =
            extras.is_no_local && header(headers, FROM) == Some(self.api.names.hash.as_bytes());
        (!is_own).then(|| extras.keeps_retain_flag && header(headers, RETAIN).is_some())
    }

    /// Keeps a direct message while the session [is paused](Self::is_paused).
    pub(crate) fn keep(
        &mut self,
        around: &mut Surroundings<'_>,
        head: Head,
        message: &Publication<'_>,
    ) {
        if !self.is_ending() {
            let paused = self.paused.get_or_insert_default();
            paused.publish((&around.terms, around.now), head, message);
            if paused.bytes.len() > around.pending_bytes_max {
                self.paused = None;
                self.finish(around, End::Slow);
            }
        }
    }

    /// Handles a message for the session itself: an answer, a stored message or a takeover.
    pub(crate) fn receive(&mut self, around: &mut Surroundings<'_>, arrival: &Arrival<'_>) {
        let stored = arrival
            .stored
            .and_then(|it| Some((Receipt::parse(it.0)?, it.1)));
        let (api, [headers, payload]) = (&mut self.api, arrival.body);
        match (Purpose::of(arrival.sid), stored) {
            (Purpose::Answers, None) => {
                if let Some((ask, answer)) = api.answer(around.now, arrival.subject, arrival.body) {
                    self.take_answer(around, ask, &answer);
                }
            }
            (_, Some((receipt, _))) if matches!(self.phase, Phase::Ending(_)) => {
                receipt.give_back(api)
            }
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
            // The claim has come first, so this command follows those of the will.
            (Purpose::Will, _) if arrival.reply.starts_with(b"$MQTT.JSA.") => {
                // A further connection must wait for the will of our successor, so we answer once.
                if matches!(self.phase, Phase::Ending(_)) {
                    api.unsubscribe(WILL_SID);
                }
                api.publish(&MessageCopy::new(arrival.reply, &[], b""));
            }
            (Purpose::Claims, _)
                if self
                    .claimant
                    .is_replaced(api, payload, self.control.sequence()) =>
            {
                // The timer now belongs to the new connection.
                self.is_leaving = false;
                self.finish(around, End::Replaced);
            }
            _ => {}
        }
    }

    /// Handles the news that nobody has received the request with this `reply` subject.
    pub(crate) fn take_silence(&mut self, around: &mut Surroundings<'_>, reply: &[u8]) {
        let arrival = Arrival {
            sid: ANSWERS_SID,
            subject: reply,
            reply: b"",
            stored: None,
            body: [b"NATS/1.0 503\r\n\r\n", b""],
        };
        self.receive(around, &arrival);
    }

    /// Passes a stored message for `filter` on to the device, unless that must not get it.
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
        if own.consumers.iter().any(|it| receipt.is_stale(it)) {
            return;
        }
        let subject = subject.strip_prefix(Stream::Messages.prefix().as_bytes());
        if filter.queue().is_some() && subject.is_some_and(|it| !around.may_subscribe(filter, it)) {
            return match receipt.deliveries > DENIED_DELIVERIES_MAX {
                true => receipt.acknowledge(&mut self.api),
                false => receipt.pass_on(&mut self.api),
            };
        }
        let subject = subject.filter(|it| around.may_receive(filter, it));
        let Some((subject, is_retained)) = subject.zip(self.retain_flag(own.extras, headers))
        else {
            return receipt.acknowledge(&mut self.api);
        };
        let is_exact = own.qos == 2 && matches!(header(headers, "Nmqtt-Pub"), Some([b'2', ..]));
        let delivery = Delivery {
            receipt,
            qos: 1 + u8::from(is_exact),
            is_retained,
            message: Publication {
                subject,
                reply: b"",
                headers,
                payload,
                filter_id: own.extras.id,
            },
        };
        let is_paused = self.is_paused();
        self.outgoing
            .deliver((&mut self.api, around), &delivery, is_paused);
    }
}
