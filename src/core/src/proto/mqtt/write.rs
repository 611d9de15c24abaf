//! The packets that the server sends.

use super::properties::push_varint;
use super::{Ack, Reason, Version};

/// PINGRESP.
pub const PONG: &[u8] = &[0xd0, 0];
/// Most bytes after the length of a packet.
pub const REST_BYTES_MAX: usize = (1 << 28) - 1;

#[inline]
fn varint_len(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// Appends a packet that consists of `start`, the `properties` if the version has any, and `end`.
fn push_packet(out: &mut Vec<u8>, version: Version, first: u8, parts: [&[u8]; 3]) {
    let [start, properties, end] = parts;
    let mut rest = start.to_vec();
    if version == Version::V5 {
        push_varint(&mut rest, properties.len());
        rest.extend_from_slice(properties);
    }
    out.push(first);
    push_varint(out, rest.len() + end.len());
    out.extend(rest.iter().chain(end));
}

/// Appends CONNACK.
pub fn connack(
    out: &mut Vec<u8>,
    version: Version,
    (reason, has_session): (Reason, bool),
    properties: &[u8],
) {
    let start = match version {
        Version::V3 => [has_session.into(), reason.old_code()],
        Version::V5 => [has_session.into(), reason as u8],
    };
    push_packet(out, version, 0x20, [&start, properties, b""]);
}

/// Appends the CONNACK for a connection that ends before it has been accepted, if it gets one.
pub fn refusal(out: &mut Vec<u8>, version: Version, reason: Reason) {
    let reason = match reason {
        // [MQTT-3.1.4-1]
        Reason::Malformed | Reason::ProtocolError | Reason::TooLarge if version == Version::V3 => {
            return;
        }
        Reason::Success | Reason::KeepAliveTimeout => return,
        Reason::MaximumConnectTime => Reason::NotAuthorized,
        // Only DISCONNECT has these codes.
        Reason::ShuttingDown | Reason::TakenOver | Reason::AdministrativeAction => {
            Reason::Unavailable
        }
        other => other,
    };
    connack(out, version, (reason, false), b"");
}

/// Appends PUBACK, PUBREC, PUBREL or PUBCOMP. Only MQTT 5 can have a `reason` other than success.
#[inline]
pub fn ack(out: &mut Vec<u8>, ack: Ack, id: u16, reason: Reason) {
    let [high, low] = id.to_be_bytes();
    match reason {
        Reason::Success => out.extend_from_slice(&[ack as u8, 2, high, low]),
        _ => out.extend_from_slice(&[ack as u8, 3, high, low, reason as u8]),
    }
}

/// Appends SUBACK, which has the QoS or the refusal of each filter.
pub fn suback(
    out: &mut Vec<u8>,
    version: Version,
    id: u16,
    results: impl Iterator<Item = Result<u8, Reason>>,
) {
    let code = |reason| match version {
        Version::V3 => Reason::Unspecified as u8,
        Version::V5 => reason as u8,
    };
    let codes = Vec::from_iter(results.map(|it| it.unwrap_or_else(code)));
    push_packet(out, version, 0x90, [&id.to_be_bytes(), b"", &codes]);
}

/// Appends UNSUBACK, which in MQTT 5 has a reason for each filter.
pub fn unsuback(out: &mut Vec<u8>, version: Version, id: u16, reasons: &[Reason]) {
    let known = reasons.iter().filter(|_| version == Version::V5);
    let codes = Vec::from_iter(known.map(|it| *it as u8));
    push_packet(out, version, 0xb0, [&id.to_be_bytes(), b"", &codes]);
}

/// Returns DISCONNECT, which only a client of MQTT 5 may get.
pub fn disconnect(reason: Reason) -> [u8; 4] {
    [0xe0, 2, reason as u8, 0]
}

/// The flags and the identifier of a PUBLISH.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    /// Quality of service, from 0 to 2.
    pub qos: u8,
    /// Identifier, which only a QoS above 0 has.
    pub id: u16,
    /// Whether the message was retained for later subscribers.
    pub is_retained: bool,
    /// Whether the client may have got the message before.
    pub is_repeated: bool,
}

/// Appends a PUBLISH up to its payload, with `properties` for MQTT 5. Returns `None` if it would
/// have more than `bytes_max` bytes.
#[inline]
pub fn publish_head(
    out: &mut Vec<u8>,
    head: Head,
    (topic, properties): (&[u8], Option<&[u8]>),
    payload_len: usize,
    bytes_max: usize,
) -> Option<()> {
    let topic_len = u16::try_from(topic.len()).ok()?;
    let id = &head.id.to_be_bytes()[..2 * usize::from(head.qos > 0)];
    let properties_len = properties.map_or(0, |it| varint_len(it.len()) + it.len());
    let rest_len = 2 + topic.len() + id.len() + properties_len + payload_len;
    if rest_len > REST_BYTES_MAX || 1 + varint_len(rest_len) + rest_len > bytes_max {
        return None;
    }
    out.push(0x30 | u8::from(head.is_repeated) << 3 | head.qos << 1 | u8::from(head.is_retained));
    push_varint(out, rest_len);
    out.extend_from_slice(&topic_len.to_be_bytes());
    out.extend_from_slice(topic);
    out.extend_from_slice(id);
    if let Some(properties) = properties {
        push_varint(out, properties.len());
        out.extend_from_slice(properties);
    }
    Some(())
}
