//! Client for MQTT 3.1.1 with a blocking socket. Requests and answers are separate calls, so that
//! many devices can wait at the same time.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::Result;
use crate::loads::Load;
use crate::wire::STALL_TIMEOUT;

/// First byte of PUBLISH with QoS 0.
pub(super) const PUBLISH: u8 = 0x30;
/// First byte of PUBACK.
pub(super) const PUBACK: u8 = 0x40;
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const DISCONNECT: u8 = 0xe0;

/// Appends a packet with its first byte and its fields.
pub(super) fn push_packet(out: &mut Vec<u8>, first: u8, fields: &[&[u8]]) {
    out.push(first);
    let mut len: usize = fields.iter().map(|it| it.len()).sum();
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
    fields.iter().for_each(|it| out.extend_from_slice(it));
}

/// Returns a text after its length.
pub(super) fn text_field(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// Reads the fields of a packet into `fields`, and returns its first byte.
fn read_packet(input: &mut impl Read, fields: &mut Vec<u8>) -> io::Result<u8> {
    let mut next_byte = || {
        let mut byte = [0];
        input.read_exact(&mut byte).map(|()| byte[0])
    };
    let first = next_byte()?;
    let mut len = 0;
    for shift in [0, 7, 14, 21] {
        let digit = next_byte()?;
        len |= usize::from(digit & 0x7f) << shift;
        if digit < 0x80 {
            break;
        }
    }
    fields.resize(len, 0);
    input.read_exact(fields).map(|()| first)
}

/// Connection of a device without a keep-alive. Its methods fail if the server closes it, stalls,
/// or sends an unexpected packet.
pub(super) struct Device {
    socket: BufReader<TcpStream>,
    /// Fields of the last received packet.
    fields: Vec<u8>,
}

impl Device {
    /// Opens a connection, and sends CONNECT.
    pub(super) fn open(load: &Load, id: &str, is_clean: bool) -> Result<Self> {
        let socket = TcpStream::connect(&load.server.address)?;
        let timeout = Some(Duration::try_from(STALL_TIMEOUT)?);
        socket.set_nodelay(true)?;
        socket.set_read_timeout(timeout)?;
        socket.set_write_timeout(timeout)?;
        let mut device = Device {
            socket: BufReader::new(socket),
            fields: Vec::new(),
        };
        let level_and_options = [4, u8::from(is_clean) << 1, 0, 0];
        let fields = [&text_field("MQTT"), &level_and_options[..], &text_field(id)];
        device.send_packet(CONNECT, &fields)?;
        Ok(device)
    }

    /// Waits until the server accepts the connection, with or without a stored session.
    pub(super) fn await_connack(&mut self, is_present: bool) -> Result<()> {
        self.await_exactly(CONNACK, &[is_present.into(), 0])
    }

    /// Sends SUBSCRIBE with one filter.
    pub(super) fn subscribe(&mut self, filter: &str, qos: u8) -> Result<()> {
        self.send_packet(SUBSCRIBE, &[&[0, 1], &text_field(filter), &[qos]])
    }

    /// Waits until the server grants a filter with `qos`.
    pub(super) fn await_suback(&mut self, qos: u8) -> Result<()> {
        self.await_exactly(SUBACK, &[0, 1, qos])
    }

    /// Sends DISCONNECT.
    pub(super) fn disconnect(&mut self) -> Result<()> {
        self.send_packet(DISCONNECT, &[])
    }

    /// Waits until the server has closed the connection.
    pub(super) fn await_close(mut self) -> Result<()> {
        Ok(self.socket.read_to_end(&mut self.fields).map(drop)?)
    }

    /// Sends whole packets.
    pub(super) fn send(&mut self, packets: &[u8]) -> Result<()> {
        Ok(self.socket.get_mut().write_all(packets)?)
    }

    /// Returns the fields of the next packet, whose first byte must be `wanted`.
    pub(super) fn receive(&mut self, wanted: u8) -> Result<&[u8]> {
        match read_packet(&mut self.socket, &mut self.fields) {
            Ok(first) if first == wanted => Ok(&self.fields),
            Ok(first) => Err(format!("packet {first:#x} instead of {wanted:#x}").into()),
            Err(e) => Err(format!("no packet {wanted:#x}: {e}").into()),
        }
    }

    fn await_exactly(&mut self, first: u8, wanted: &[u8]) -> Result<()> {
        match self.receive(first)? {
            fields if fields == wanted => Ok(()),
            fields => Err(format!("packet {first:#x} has {fields:?} instead of {wanted:?}").into()),
        }
    }

    fn send_packet(&mut self, first: u8, fields: &[&[u8]]) -> Result<()> {
        let mut packet = Vec::new();
        push_packet(&mut packet, first, fields);
        self.send(&packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_seven_bits_in_each_byte() {
        for (len, digits) in [
            (127, &[127][..]),
            (128, &[128, 1]),
            (16_384, &[128, 128, 1]),
        ] {
            let [mut packet, mut fields] = [Vec::new(), Vec::new()];
            push_packet(&mut packet, PUBLISH, &[&vec![7; len]]);
            assert!(packet[1..].starts_with(digits));
            assert_eq!(read_packet(&mut &packet[..], &mut fields).unwrap(), PUBLISH);
            assert_eq!(fields, vec![7; len]);
        }
    }
}
