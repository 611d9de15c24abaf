//! Handles the packets of [devices](crate::client::device).
//!
//! A PUBLISH becomes a PUB, and a filter one or two subscriptions, so permissions, limits, mappings
//! and imports apply as for any client. All that needs the streams goes to the
//! [session](crate::mqtt), whose commands run before the next packet.

mod commands;
mod connect;
mod filters;
mod messages;
mod wills;

use self::messages::payload_bytes_max;
use super::Handled;
use crate::client::CloseReason;
use crate::client::device::Activity;
use crate::engine::Edge;
use crate::engine::connections::Wait;
use crate::engine::deliver::{Blocked, Deliveries};
use crate::engine::imports::Imports;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::interest::ConnKey;
use crate::mqtt::{End, Session};
use crate::proto::mqtt::{self, Fault, Packet, Parsed, Reason};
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

fn close_reason(fault: Fault) -> CloseReason {
    match fault.reason {
        Reason::Malformed => CloseReason::ParseError,
        Reason::TooLarge => CloseReason::MaxPayloadExceeded,
        _ => CloseReason::ProtocolViolation,
    }
}

/// Closes a device, and logs why. Its session first finishes what it has begun.
#[cold]
fn fail(parts: &mut Parts, key: ConnKey, fault: Fault) -> Handled {
    let (cx, connections) = (&mut parts.cx, &mut parts.connections);
    let device = connections[key].device();
    if device.session().is_some() && device.activity == Activity::Idle {
        connections.finish_session(cx, key, End::Refused(fault));
    } else {
        connections.say_farewell(cx, key, fault.reason);
        let text = format_args!("MQTT: {}", fault.text);
        connections.fail(cx, key, text, close_reason(fault));
    }
    Handled::Done(0)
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
        let handled = match parse(self.parts, key, input) {
            Ok(Parsed::Packet(Packet::Publish(publish), len)) => {
                return self.publish_for_device(edge, key, &publish, len);
            }
            Ok(Parsed::Packet(packet, len)) => handle_control(self.parts, edge, key, &packet, len),
            Ok(Parsed::Incomplete(needed)) => Ok(Handled::Incomplete(needed)),
            Err(fault) => Err(fault),
        };
        handled.unwrap_or_else(|fault| fail(self.parts, key, fault))
    }
}

#[inline]
fn parse<'a>(parts: &mut Parts, key: ConnKey, input: &'a [u8]) -> Result<Parsed<'a>, Fault> {
    let device = parts.connections[key].device();
    if device.session().is_some() {
        let version = device.terms.version;
        let bytes_max = payload_bytes_max(parts, key).saturating_add(FIELD_BYTES_MAX);
        return mqtt::parse(input, version, bytes_max);
    } else if input[0] != 0x10 {
        // [MQTT-3.1.0-1]
        return Err(Fault::violation("the first packet is not CONNECT"));
    }
    device.terms.version = mqtt::announced_version(input);
    mqtt::parse(input, device.terms.version, FIELD_BYTES_MAX)
}

/// Handles a packet of `len` bytes that is no PUBLISH.
#[inline]
fn handle_control(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    packet: &Packet<'_>,
    len: usize,
) -> Result<Handled, Fault> {
    parts.cx.quota.charge(len * OPERATION_BYTE_WORK);
    let (cx, connections) = (&mut parts.cx, &mut parts.connections);
    let is_connected = connections[key].device().session().is_some();
    let mut result = Ok(true);
    match *packet {
        Packet::Connect(ref connect) if !is_connected => {
            result = Ok(connect::handle(parts, edge, key, connect));
        }
        Packet::UnknownVersion if !is_connected => {
            let text = "only MQTT 5, 3.1.1 and 3.1 are supported";
            return Err(Fault::new(Reason::UnknownVersion, text));
        }
        Packet::Subscribe(..) | Packet::Unsubscribe(..) if len > FIELD_BYTES_MAX => {
            return Err(Fault::new(
                Reason::TooLarge,
                "a packet has too many filters",
            ));
        }
        Packet::Subscribe(id, list) => result = filters::subscribe(parts, edge, key, id, list),
        Packet::Unsubscribe(id, list) => result = filters::unsubscribe(parts, edge, key, id, list),
        Packet::Acknowledgement(ack, id) => {
            connections.change_session(cx, key, |it, around| it.acknowledge(around, ack, id));
        }
        Packet::Ping => {
            (connections[key].device().terms).set_clock(cx.now, edge.unix_ms());
            connections.change_session(cx, key, Session::ping);
        }
        Packet::Disconnect {
            keeps_will,
            expiry_s,
        } => {
            connections.change_session(cx, key, |it, around| {
                it.disconnect(around, keeps_will, expiry_s)
            });
        }
        // [MQTT-3.1.0-2]
        _ => return Err(Fault::violation("a packet is not expected")),
    }
    parts.cx.charge_interest(&mut parts.interest);
    parts.connections.close_overfull(&mut parts.cx);
    Ok(match result {
        Ok(is_finished) => Handled::Done(if is_finished { len } else { 0 }),
        Err(lane) => Handled::Blocked(lane.into()),
    })
}
