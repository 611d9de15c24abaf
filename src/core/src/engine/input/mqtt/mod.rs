//! Handles the packets of [devices](crate::client::device).
//!
//! A PUBLISH becomes a PUB, and a filter one or two subscriptions, so permissions, limits, mappings
//! and imports apply as for any client. Nothing is stored: a filter gets QoS 0, and whatever needs
//! a stream is refused, so that no device believes it to be kept.

mod connect;
mod filters;

use std::mem;

use super::Handled;
use super::publish::{Operation, handle_publish};
use super::translated::handle_translated;
use crate::client::CloseReason;
use crate::client::device::{HEADERS, Phase, RESERVED_PREFIX};
use crate::engine::Edge;
use crate::engine::connections::{Farewell, INTERNAL_LIMITS};
use crate::engine::deliver::Deliveries;
use crate::engine::imports::{self, Imports};
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::interest::ConnKey;
use crate::proto::encode::push_decimal;
use crate::proto::mqtt::{self, ConnectCode, Packet, Parsed, topic, write};
use crate::proto::parse_publish;
pub(crate) use connect::publish_will;

/// Most bytes of a packet besides the payload of a message.
const FIELD_BYTES_MAX: usize = 128 * 1024;
/// Largest capacity in bytes of the buffer that is kept for the next message.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;
const NOT_STORED: &str =
    "this server has no QoS 1 and 2, retained messages and persistent sessions";

/// Returns whether `input` starts with a PUBLISH.
#[inline]
pub(super) fn is_publish(input: &[u8]) -> bool {
    input[0] >> 4 == 3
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
        .saturating_sub(HEADERS.len())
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
    } else if publish.qos > 0 || publish.is_retained {
        NOT_STORED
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
    /// Handles the packet at the start of the input of a device.
    #[inline(never)]
    pub(super) fn handle_packet(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        const VIOLATION: CloseReason = CloseReason::ProtocolViolation;
        let parts = &mut *self.parts;
        let device = parts.connections[key].device();
        device.note_input(parts.cx.now);
        let is_connected = device.phase() == Phase::Connected;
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
        let result = match packet {
            Packet::Connect(connect) if !is_connected => {
                connect::handle(parts, edge, key, &connect)
            }
            Packet::UnknownVersion if !is_connected => {
                connect::refuse(
                    parts,
                    key,
                    ConnectCode::UnknownVersion,
                    "only MQTT 3.1.1 and 3.1 are supported",
                );
                Ok(true)
            }
            Packet::Subscribe(..) | Packet::Unsubscribe(..) if len > FIELD_BYTES_MAX => {
                return fail(parts, key, "a packet has too many filters", VIOLATION);
            }
            Packet::Subscribe(id, list) => filters::subscribe(parts, edge, key, id, list),
            Packet::Unsubscribe(id, list) => filters::unsubscribe(parts, edge, key, id, list),
            Packet::Ping => {
                parts
                    .connections
                    .send_bytes(&mut parts.cx, key, write::PONG);
                Ok(true)
            }
            Packet::Disconnect => {
                parts.connections[key].device().take_will();
                let (cx, reason) = (&mut parts.cx, CloseReason::ClientClosed);
                parts.connections.end(cx, key, reason, Farewell::Linger);
                Ok(true)
            }
            // [MQTT-3.1.0-2]
            _ => return fail(parts, key, "a packet is not expected", VIOLATION),
        };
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
        let mut op = mem::take(self.op);
        op.clear();
        op.extend_from_slice(b"HPUB ");
        if let Err((text, reason)) = push_subject(self.parts, key, publish, &mut op) {
            return fail(self.parts, key, text, reason);
        }
        for size in [HEADERS.len(), HEADERS.len() + publish.payload.len()] {
            op.push(b' ');
            push_decimal(&mut op, size);
        }
        for part in [b"\r\n", HEADERS, publish.payload, b"\r\n"] {
            op.extend_from_slice(part);
        }
        self.parts.cx.quota.charge(op.len());
        let handled = match self.publish_op(edge, key, &op) {
            Handled::Plain(1..) => Handled::Plain(len),
            Handled::Done(1..) => Handled::Done(len),
            unfinished => unfinished,
        };
        if op.capacity() <= BUFFER_BYTES_KEPT {
            *self.op = op;
        }
        handled
    }

    /// Handles `input`, which is one HPUB in the canonical form.
    #[inline]
    fn publish_op(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> Handled {
        let limits = &INTERNAL_LIMITS;
        let parts = &mut *self.parts;
        let Some((publish, len)) = parse_publish(input, limits) else {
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
