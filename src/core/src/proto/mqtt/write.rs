//! The packets that the server sends.

use super::{Ack, ConnectCode};

/// PINGRESP.
pub const PONG: &[u8] = &[0xd0, 0];
/// Code in SUBACK for a refused filter.
pub const REFUSED: u8 = 0x80;
/// Most bytes after the length of a packet.
const REST_BYTES_MAX: usize = (1 << 28) - 1;

#[inline]
fn push_start(out: &mut Vec<u8>, first: u8, mut rest_len: usize) {
    out.push(first);
    while rest_len >= 0x80 {
        out.push(rest_len as u8 | 0x80);
        rest_len >>= 7;
    }
    out.push(rest_len as u8);
}

/// Returns CONNACK.
pub fn connack(code: ConnectCode, has_session: bool) -> [u8; 4] {
    [0x20, 2, has_session.into(), code as u8]
}

/// Returns PUBACK, PUBREC, PUBREL or PUBCOMP.
#[inline]
pub fn ack(ack: Ack, id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [ack as u8, 2, high, low]
}

/// Returns SUBACK, which has a code for each filter.
pub fn suback(id: u16, codes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    push_start(&mut out, 0x90, 2 + codes.len());
    out.extend(id.to_be_bytes().iter().chain(codes));
    out
}

/// Returns UNSUBACK.
pub fn unsuback(id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [0xb0, 2, high, low]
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

/// Appends a PUBLISH up to its payload. Returns `None` if it would be too large.
#[inline]
pub fn publish_head(out: &mut Vec<u8>, head: Head, topic: &[u8], payload_len: usize) -> Option<()> {
    let topic_len = u16::try_from(topic.len()).ok()?;
    let id = &head.id.to_be_bytes()[..2 * usize::from(head.qos > 0)];
    let rest_len = 2 + topic.len() + id.len() + payload_len;
    let flags = u8::from(head.is_repeated) << 3 | head.qos << 1 | u8::from(head.is_retained);
    push_start(
        out,
        0x30 | flags,
        Some(rest_len).filter(|&it| it <= REST_BYTES_MAX)?,
    );
    out.extend_from_slice(&topic_len.to_be_bytes());
    out.extend_from_slice(topic);
    out.extend_from_slice(id);
    Some(())
}
