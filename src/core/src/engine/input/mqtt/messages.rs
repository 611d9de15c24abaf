//! Turns the PUBLISH of a device into a PUB, or passes it to the session.

use std::mem;

use super::{BUFFER_BYTES_KEPT, FromDevice, fail};
use crate::client::CloseReason;
use crate::client::device::Activity;
use crate::engine::Edge;
use crate::engine::connections::INTERNAL_LIMITS;
use crate::engine::imports;
use crate::engine::input::Handled;
use crate::engine::input::publish::{Operation, handle_publish};
use crate::engine::input::translated::handle_translated;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::mqtt::headers::{self, LINE_END, PLAIN_BYTES, QOS_LINES, START};
use crate::mqtt::{DeviceMessage, RESERVED_PREFIX};
use crate::proto::encode::push_decimal;
use crate::proto::mqtt::{Fault, Property, Publish, Reason, topic};
use crate::proto::{self, Op, parse_publish};
use crate::subject::{is_jetstream_api, is_reserved_reply, is_reserved_subject};

const VERB: &[u8] = b"HPUB ";

/// Returns the most bytes of a payload with its properties. As in nats-server, the header counts.
pub(super) fn payload_bytes_max(parts: &Parts, key: ConnKey) -> usize {
    let max = parts.connections[key].payload_bytes_max(&parts.cx.config.limits);
    usize::try_from(max)
        .unwrap_or(usize::MAX)
        .saturating_sub(PLAIN_BYTES)
}

#[inline]
pub(super) fn check_size(parts: &Parts, key: ConnKey, bytes: usize) -> Result<(), Fault> {
    match bytes > payload_bytes_max(parts, key) {
        true => Err(Fault::new(
            Reason::TooLarge,
            "a message exceeds max_payload",
        )),
        false => Ok(()),
    }
}

/// Appends the subject for a message of a device, unless an alias stands for its topic.
///
/// # Errors
/// Returns why the server cannot take the message.
#[inline]
pub(super) fn push_subject(
    parts: &Parts,
    publish: &Publish<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    let start = out.len();
    let text = if publish.qos == 2 && parts.cx.config.mqtt.rejects_qos2 {
        let text = "QoS 2 is switched off by reject_qos2_publish";
        return Err(Fault::new(Reason::QosNotSupported, text));
    } else if publish.topic.is_empty() {
        return Ok(());
    } else if topic::push_subject(out, publish.topic).is_none() {
        "a topic has a control character, or a code point that is no character"
    } else if out.len() - start > parts.cx.config.limits.control_line_bytes_max {
        "a topic exceeds max_control_line"
    } else if out[start..].starts_with(RESERVED_PREFIX) {
        "the topics below $MQTT belong to the server"
    } else {
        return Ok(());
    };
    Err(Fault::new(Reason::InvalidTopic, text))
}

impl FromDevice<'_> {
    /// Handles a PUBLISH, whose packet has `len` bytes.
    #[inline]
    pub(super) fn publish_for_device(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        publish: &Publish<'_>,
        len: usize,
    ) -> Handled {
        let (mut op, mut texts) = (
            mem::take(self.op),
            mem::take(&mut self.parts.cx.device_texts),
        );
        let reply_len = match self.translate(edge, key, publish, [&mut op, &mut texts]) {
            Ok(reply_len) => reply_len,
            Err(fault) => return fail(self.parts, key, fault),
        };
        let (reply, lines) = texts.split_at(reply_len);
        let message = DeviceMessage {
            subject: &op[VERB.len()..],
            reply,
            lines,
            payload: publish.payload,
            qos: publish.qos,
            is_retained: publish.is_retained,
        };
        self.parts.cx.quota.charge(op.len() + texts.len() + len);
        let is_resumed = self.parts.connections[key].device().activity == Activity::Publishing;
        let handled = if message.is_plain() && is_ordinary(&message) || is_resumed {
            // The plan of a resumed message has the subject that its mapping has chosen at first.
            op.extend(message.subject.is_empty().then_some(b'_'));
            self.publish_plain(edge, key, &mut op, ([reply, lines, publish.payload], len))
        } else {
            pass_to_session(self.parts, edge, key, message, publish.id);
            Handled::Done(len)
        };
        if op.capacity() + texts.capacity() <= BUFFER_BYTES_KEPT {
            (*self.op, self.parts.cx.device_texts) = (op, texts);
        }
        handled
    }

    /// Writes the verb and the subject of a message to `op`, and its reply subject and its header
    /// lines to `texts`. Returns the length of the reply subject.
    #[inline]
    fn translate(
        &mut self,
        edge: &impl Edge,
        key: ConnKey,
        publish: &Publish<'_>,
        [op, texts]: [&mut Vec<u8>; 2],
    ) -> Result<usize, Fault> {
        op.clear();
        texts.clear();
        op.extend_from_slice(VERB);
        push_subject(self.parts, publish, op)?;
        let (device, mut reply_len) = (self.parts.connections[key].device(), 0);
        if !publish.properties.is_empty() {
            if let Some(alias) = publish.properties.number(Property::TopicAlias) {
                device.use_alias(alias, op, VERB.len())?;
            }
            headers::push_reply(texts, publish.properties);
            reply_len = texts.len();
            if op.len() - VERB.len() + reply_len
                > self.parts.cx.config.limits.control_line_bytes_max
            {
                let text = "a topic and its response topic exceed max_control_line";
                return Err(Fault::new(Reason::InvalidTopic, text));
            }
            headers::push_lines(texts, publish.properties, || edge.unix_ms());
        }
        if let Some(session) = device.session() {
            session.push_own_line(texts);
        }
        check_size(
            self.parts,
            key,
            publish.payload.len() + texts.len() - reply_len,
        )?;
        // All copies of the message must have the same subject, so they are mapped before.
        if self.parts.connections[key].is_translated() {
            self.imports.map_in_place(self.parts, key, op, VERB.len());
        }
        Ok(reply_len)
    }

    /// Completes `op`, which ends with a subject, and handles it for a packet of `len` bytes.
    #[inline]
    fn publish_plain(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &mut Vec<u8>,
        ([reply, lines, payload], len): ([&[u8]; 3], usize),
    ) -> Handled {
        if !reply.is_empty() {
            op.push(b' ');
            op.extend_from_slice(reply);
        }
        for size in [0, payload.len()] {
            op.push(b' ');
            push_decimal(op, PLAIN_BYTES + lines.len() + size);
        }
        for part in [
            LINE_END,
            START,
            QOS_LINES[0],
            lines,
            LINE_END,
            payload,
            LINE_END,
        ] {
            op.extend_from_slice(part);
        }
        let handled = self.publish_op(edge, key, op);
        let connection = &mut self.parts.connections[key];
        let has_plan = connection.has_import_plan;
        connection.device().activity = match has_plan {
            true => Activity::Publishing,
            false => Activity::Idle,
        };
        match handled {
            // A command that it has caused is already queued.
            Handled::Plain(1..) | Handled::Done(1..) if connection.is_active() => {
                Handled::Plain(len)
            }
            Handled::Plain(1..) | Handled::Done(1..) => Handled::Done(len),
            unfinished => unfinished,
        }
    }

    /// Handles `input`, which is one PUB or HPUB.
    #[inline]
    pub(super) fn publish_op(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        let limits = &INTERNAL_LIMITS;
        let parts = &mut *self.parts;
        let parse_any = || match proto::parse(input, limits) {
            Ok(proto::Parsed::Op(Op::Publish(it), len)) => Some((it, len)),
            _ => None,
        };
        let Some((publish, len)) = parse_publish(input, limits).or_else(parse_any) else {
            // This can be a command, which a session that ends would try again.
            let (text, reason) = (
                "MQTT: a message is too large",
                CloseReason::MaxPayloadExceeded,
            );
            parts.connections.fail(&mut parts.cx, key, text, reason);
            return Handled::Done(0);
        };
        let op = Operation {
            publish,
            len,
            input,
            limits,
        };
        let device = &parts.connections[key];
        let may_be_translated = device.is_translated()
            || imports::is_special(publish.subject)
            || device.client.has_denials && device.restricts_headers(publish.subject, &publish);
        let owners = (&mut *self.imports, &mut *self.deliveries);
        may_be_translated
            .then(|| handle_translated(owners, parts, edge, key, op))
            .flatten()
            .unwrap_or_else(|| handle_publish(self.deliveries, parts, edge, key, op))
    }
}

/// Returns whether any device could publish a message, if it has the permission. Its subject is
/// empty if a mapping drops it.
///
/// The JetStream API is refused here, because permissions for devices rarely deny it.
#[inline]
fn is_ordinary(message: &DeviceMessage<'_>) -> bool {
    let is_protected = |it: &[u8]| {
        is_reserved_subject(it, false) || is_jetstream_api(it) || it.starts_with(RESERVED_PREFIX)
    };
    let has_ordinary_subject = match message.subject {
        [] => false,
        [b'$' | b'_', ..] => !is_protected(message.subject),
        _ => true,
    };
    has_ordinary_subject && !is_reserved_reply(message.reply)
}

/// Checks the permission for a message that is not plain, and lets the session publish its copies.
fn pass_to_session(
    parts: &mut Parts,
    edge: &impl Edge,
    key: ConnKey,
    message: DeviceMessage<'_>,
    id: u16,
) {
    let (cx, connections, subject) = (&mut parts.cx, &mut parts.connections, message.subject);
    connections[key].count_received(cx, subject, 1, message.payload.len() as u64);
    let refusal = if subject.is_empty() {
        Some(Reason::Success)
    } else if is_ordinary(&message) && connections[key].may_publish(subject, cx.now) {
        None
    } else {
        let reply = Some(message.reply).filter(|it| is_reserved_reply(it));
        connections.refuse_publish(cx, key, subject, reply);
        Some(Reason::NotAuthorized)
    };
    let payload = &message.stamped_payload(|| edge.unix_ms());
    connections.change_session(cx, key, |session, around| match refusal {
        None => session.publish(around, &DeviceMessage { payload, ..message }, id),
        Some(reason) => session.skip(around, message.qos, id, reason),
    });
}
