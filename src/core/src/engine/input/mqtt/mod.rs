//! Handles the packets of [devices](crate::client::device).
//!
//! A PUBLISH becomes a PUB, and a filter one or two subscriptions, so permissions, limits, mappings
//! and imports apply as for any client. All that needs the streams goes to the
//! [session](crate::mqtt), whose commands run before the next packet.

mod commands;
mod connect;
mod filters;
mod wills;

use std::mem;

use super::Handled;
use super::publish::{Operation, handle_publish};
use super::translated::handle_translated;
use crate::client::CloseReason;
use crate::client::device::Activity;
use crate::engine::Edge;
use crate::engine::connections::{INTERNAL_LIMITS, Wait};
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::imports::{self, Imports};
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::interest::ConnKey;
use crate::mqtt::{DeviceMessage, End, HEADERS, RESERVED_PREFIX, Session};
use crate::proto::encode::push_decimal;
use crate::proto::mqtt::{self, ConnectCode, Packet, Parsed, topic};
use crate::proto::{self, Op, parse_publish};
use crate::subject::is_reserved_subject;
pub(crate) use wills::{publish_all_wills, publish_will};

/// Most bytes of a packet besides the payload of a message.
const FIELD_BYTES_MAX: usize = 128 * 1024;
/// Largest capacity in bytes of the buffer that is kept for the next message.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;

/// Returns whether `input` starts with a PUBLISH or an acknowledgement.
#[inline]
pub(super) fn is_about_a_message(input: &[u8]) -> bool {
    matches!(input[0] >> 4, 3..=7)
}

/// Closes a device, and logs why.
#[cold]
fn fail(parts: &mut Parts, key: ConnKey, text: &str, reason: CloseReason) -> Handled {
    parts
        .connections
        .fail(&mut parts.cx, key, format_args!("MQTT: {text}"), reason);
    Handled::Done(0)
}

/// Returns the largest payload of a device in bytes. As in nats-server, the header counts.
fn payload_bytes_max(parts: &Parts, key: ConnKey) -> usize {
    let max = parts.connections[key].payload_bytes_max(&parts.cx.config.limits);
    usize::try_from(max)
        .unwrap_or(usize::MAX)
        .saturating_sub(HEADERS[0].len())
}

/// Appends the subject for a message of a device.
///
/// # Errors
/// Returns why the server cannot take the message, and the reason for closing the connection.
#[inline]
fn push_subject(
    parts: &Parts,
    key: ConnKey,
    publish: &mqtt::Publish<'_>,
    out: &mut Vec<u8>,
) -> Result<(), (&'static str, CloseReason)> {
    let start = out.len();
    let text = if publish.payload.len() > payload_bytes_max(parts, key) {
        return Err((
            "a message exceeds max_payload",
            CloseReason::MaxPayloadExceeded,
        ));
    } else if publish.qos == 2 && parts.cx.config.mqtt.rejects_qos2 {
        "QoS 2 is switched off by reject_qos2_publish"
    } else if topic::push_subject(out, publish.topic).is_none() {
        "a topic has a control character"
    } else if out.len() - start > parts.cx.config.limits.control_line_bytes_max {
        "a topic exceeds max_control_line"
    } else if out[start..].starts_with(RESERVED_PREFIX) {
        "the topics below $MQTT belong to the server"
    } else {
        return Ok(());
    };
    Err((text, CloseReason::ProtocolViolation))
}

/// What handles the input of devices.
pub(super) struct FromDevice<'a> {
    pub(super) parts: &'a mut Parts,
    pub(super) imports: &'a mut Imports,
    pub(super) deliveries: &'a mut Deliveries,
    /// Buffer in which a message becomes a PUB.
    pub(super) op: &'a mut Vec<u8>,
}

impl FromDevice<'_> {
    /// Handles the packet at the start of the input of a device, and the commands that it causes.
    #[inline(never)]
    pub(super) fn handle_input(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        let has_work = |parts: &mut Parts| {
            let session = parts.connections[key].device().session();
            session.is_some_and(|it| it.has_work())
        };
        match has_work(self.parts).then(|| self.run_commands(edge, key)) {
            None | Some(Ok(true)) => {}
            Some(Ok(false)) => return Handled::Done(0),
            Some(Err(blocked)) => return Handled::Blocked(blocked),
        }
        let connection = &mut self.parts.connections[key];
        let device = connection.device();
        device.note_input(self.parts.cx.now);
        if device.activity == Activity::Idle && device.session().is_some_and(|it| it.is_busy()) {
            connection.wait(Wait::Hold);
            return Handled::Blocked(Blocked::Waiting);
        }
        let handled = self.handle_packet(edge, key, input);
        if !matches!(handled, Handled::Done(1..)) {
            return handled;
        }
        // The packet has been taken, so a command that must wait does that at its next attempt.
        if self.run_commands(edge, key).is_err() {
            (self.parts.connections).follow_session(&mut self.parts.cx, key);
        }
        handled
    }

    #[inline]
    fn handle_packet(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> Handled {
        const VIOLATION: CloseReason = CloseReason::ProtocolViolation;
        let parts = &mut *self.parts;
        let is_connected = parts.connections[key].device().session().is_some();
        let bytes_max = match is_connected {
            true => payload_bytes_max(parts, key).saturating_add(FIELD_BYTES_MAX),
            // [MQTT-3.1.0-1]
            false if input[0] != 0x10 => {
                return fail(parts, key, "the first packet is not CONNECT", VIOLATION);
            }
            false => FIELD_BYTES_MAX,
        };
        let (packet, len) = match mqtt::parse(input, bytes_max) {
            Ok(Parsed::Packet(packet, len)) => (packet, len),
            Ok(Parsed::Incomplete(needed)) => return Handled::Incomplete(needed),
            Err(text) => return fail(parts, key, text, CloseReason::ParseError),
        };
        if let Packet::Publish(publish) = packet {
            return self.publish_for_device(edge, key, &publish, len);
        }
        parts.cx.quota.charge(len * OPERATION_BYTE_WORK);
        let (cx, connections) = (&mut parts.cx, &mut parts.connections);
        let mut result = Ok(true);
        match packet {
            Packet::Connect(connect) if !is_connected => {
                result = Ok(connect::handle(parts, edge, key, &connect));
            }
            Packet::UnknownVersion if !is_connected => {
                let text = "only MQTT 3.1.1 and 3.1 are supported";
                connect::refuse(parts, key, ConnectCode::UnknownVersion, text);
            }
            Packet::Subscribe(..) | Packet::Unsubscribe(..) if len > FIELD_BYTES_MAX => {
                return fail(parts, key, "a packet has too many filters", VIOLATION);
            }
            Packet::Subscribe(id, list) => result = filters::subscribe(parts, edge, key, id, list),
            Packet::Unsubscribe(id, list) => {
                result = filters::unsubscribe(parts, edge, key, id, list);
            }
            Packet::Acknowledgement(ack, id) => {
                connections.change_session(cx, key, |it, around| it.acknowledge(around, ack, id));
            }
            Packet::Ping => connections.change_session(cx, key, Session::ping),
            Packet::Disconnect => {
                connections
                    .change_session(cx, key, |it, around| it.finish(around, End::Disconnected));
            }
            // [MQTT-3.1.0-2]
            _ => return fail(parts, key, "a packet is not expected", VIOLATION),
        }
        parts.cx.charge_interest(&mut parts.interest);
        parts.connections.close_overfull(&mut parts.cx);
        match result {
            Ok(is_finished) => Handled::Done(if is_finished { len } else { 0 }),
            Err(lane) => Handled::Blocked(lane.into()),
        }
    }

    /// Handles a PUBLISH, whose packet has `len` bytes.
    #[inline]
    fn publish_for_device(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        publish: &mqtt::Publish<'_>,
        len: usize,
    ) -> Handled {
        const VERB: &[u8] = b"HPUB ";
        let mut op = mem::take(self.op);
        op.clear();
        op.extend_from_slice(VERB);
        if let Err((text, reason)) = push_subject(self.parts, key, publish, &mut op) {
            return fail(self.parts, key, text, reason);
        }
        // All copies of the message must have the same subject, so they are mapped before.
        if self.parts.connections[key].is_translated() {
            self.imports
                .map_in_place(self.parts, key, &mut op, VERB.len());
        }
        let message = DeviceMessage {
            subject: &op[VERB.len()..],
            payload: publish.payload,
            qos: publish.qos,
            is_retained: publish.is_retained,
        };
        self.parts.cx.quota.charge(op.len() + publish.payload.len());
        let is_resumed = self.parts.connections[key].device().activity == Activity::Publishing;
        let handled = if message.is_plain() && !message.subject.is_empty() || is_resumed {
            // The plan of a resumed message has the subject that its mapping has chosen at first.
            op.extend(message.subject.is_empty().then_some(b'_'));
            self.publish_plain(edge, key, &mut op, (publish.payload, len))
        } else {
            pass_to_session(self.parts, edge, key, message, publish.id);
            Handled::Done(len)
        };
        if op.capacity() <= BUFFER_BYTES_KEPT {
            *self.op = op;
        }
        handled
    }

    /// Completes `op`, which ends with a subject, and handles it for a packet of `len` bytes.
    #[inline]
    fn publish_plain(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &mut Vec<u8>,
        (payload, len): (&[u8], usize),
    ) -> Handled {
        for size in [HEADERS[0].len(), HEADERS[0].len() + payload.len()] {
            op.push(b' ');
            push_decimal(op, size);
        }
        for part in [b"\r\n", HEADERS[0], payload, b"\r\n"] {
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
    fn publish_op(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> Handled {
        let limits = &INTERNAL_LIMITS;
        let parts = &mut *self.parts;
        let parse_any = || match proto::parse(input, limits) {
            Ok(proto::Parsed::Op(Op::Publish(it), len)) => Some((it, len)),
            _ => None,
        };
        let Some((publish, len)) = parse_publish(input, limits).or_else(parse_any) else {
            return fail(
                parts,
                key,
                "a message is too large",
                CloseReason::MaxPayloadExceeded,
            );
        };
        let op = Operation {
            publish,
            len,
            input,
            limits,
        };
        let may_be_translated =
            parts.connections[key].is_translated() || imports::is_special(publish.subject);
        let owners = (&mut *self.imports, &mut *self.deliveries);
        may_be_translated
            .then(|| handle_translated(owners, parts, edge, key, op))
            .flatten()
            .unwrap_or_else(|| handle_publish(self.deliveries, parts, edge, key, op))
    }
}

/// Checks the permission for a message that is not plain, and lets the session publish its copies.
/// Its subject is empty if a mapping drops it.
fn pass_to_session(
    parts: &mut Parts,
    edge: &impl Edge,
    key: ConnKey,
    message: DeviceMessage<'_>,
    id: u16,
) {
    let (cx, connections, subject) = (&mut parts.cx, &mut parts.connections, message.subject);
    connections[key].count_received(cx, subject, 1, message.payload.len() as u64);
    let is_allowed = !subject.is_empty()
        && !is_reserved_subject(subject, false)
        && !subject.starts_with(RESERVED_PREFIX)
        && connections[key].may_publish(subject, cx.now);
    if !is_allowed && !subject.is_empty() {
        connections.refuse_publish(cx, key, subject, None);
    }
    let payload = &message.stamped_payload(|| edge.unix_ms());
    connections.change_session(cx, key, |session, around| match is_allowed {
        true => session.publish(around, &DeviceMessage { payload, ..message }, id),
        false => session.skip(around, message.qos, id),
    });
}
