//! The packets that the server sends.

use super::ConnectCode;

/// PINGRESP.
pub const PONG: &[u8] = &[0xd0, 0];
/// Code in SUBACK for a filter with QoS 0.
pub const GRANTED: u8 = 0;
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

/// Returns CONNACK for a client without a stored session.
pub fn connack(code: ConnectCode) -> [u8; 4] {
    [0x20, 2, 0, code as u8]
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

/// Appends a PUBLISH with QoS 0, up to its payload. Returns `None` if it would be too large.
#[inline]
pub fn publish_head(out: &mut Vec<u8>, topic: &[u8], payload_len: usize) -> Option<()> {
    let topic_len = u16::try_from(topic.len()).ok()?;
    let rest_len = Some(2 + topic.len() + payload_len).filter(|&it| it <= REST_BYTES_MAX)?;
    push_start(out, 0x30, rest_len);
    out.extend_from_slice(&topic_len.to_be_bytes());
    out.extend_from_slice(topic);
    Some(())
}
