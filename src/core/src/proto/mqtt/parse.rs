//! Parser for the packets of clients. It keeps no state between calls.

use super::{Ack, Connect, Packet, Publish};

/// Why the input is invalid. The connection must then be closed.
type Fault = &'static str;

const CUT_OFF: Fault = "a packet ends within a field";

/// Result of [`parse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// A packet with its length in bytes.
    Packet(Packet<'a>, usize),
    /// The packet needs this many bytes in all. 0 means an unknown number.
    Incomplete(usize),
}

/// The checked filters of SUBSCRIBE or UNSUBSCRIBE, at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filters<'a> {
    rest: Fields<'a>,
    has_qos: bool,
}

impl<'a> Iterator for Filters<'a> {
    /// A filter with the QoS that is asked for.
    type Item = (&'a str, u8);

    fn next(&mut self) -> Option<Self::Item> {
        self.take_filter().ok()
    }
}

impl<'a> Filters<'a> {
    fn new(rest: Fields<'a>, has_qos: bool) -> Result<Self, Fault> {
        let filters = Filters { rest, has_qos };
        let mut unchecked = filters;
        // [MQTT-3.8.3-3], [MQTT-3.10.3-2]
        loop {
            unchecked.take_filter()?;
            if unchecked.rest.0.is_empty() {
                return Ok(filters);
            }
        }
    }

    fn take_filter(&mut self) -> Result<(&'a str, u8), Fault> {
        let filter = self.rest.text()?;
        let qos = if self.has_qos { self.rest.byte()? } else { 0 };
        Ok((filter, check_qos(qos)?))
    }
}

/// The part of a packet that has not been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn byte(&mut self) -> Result<u8, Fault> {
        self.0.split_off_first().copied().ok_or(CUT_OFF)
    }

    fn number(&mut self) -> Result<u16, Fault> {
        Ok(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    /// [MQTT-2.3.1-1]
    fn id(&mut self) -> Result<u16, Fault> {
        Some(self.number()?)
            .filter(|&id| id != 0)
            .ok_or("the identifier is 0")
    }

    fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let len = usize::from(self.number()?);
        self.0.split_off(..len).ok_or(CUT_OFF)
    }

    /// [MQTT-1.5.3-1], [MQTT-1.5.3-2]
    fn text(&mut self) -> Result<&'a str, Fault> {
        let text = str::from_utf8(self.bytes()?)
            .ok()
            .filter(|it| !it.contains('\0'));
        text.ok_or("a text is not UTF-8, or has a null character")
    }

    /// [MQTT-3.3.2-2], [MQTT-4.7.3-1]
    fn topic(&mut self) -> Result<&'a str, Fault> {
        let topic = self.text()?;
        match topic.is_empty() || memchr::memchr2(b'+', b'#', topic.as_bytes()).is_some() {
            true => Err("a topic is empty, or has a wildcard"),
            false => Ok(topic),
        }
    }

    fn end<T>(self, packet: T) -> Result<T, Fault> {
        self.0
            .is_empty()
            .then_some(packet)
            .ok_or("a packet is longer than its fields")
    }
}

fn check_qos(qos: u8) -> Result<u8, Fault> {
    (qos <= 2).then_some(qos).ok_or("a QoS is above 2")
}

/// Parses the packet at the start of `input`.
///
/// # Errors
/// Returns the reason if the packet is invalid. One with more than `bytes_max` bytes is refused
/// before it has arrived.
#[inline]
pub fn parse(input: &[u8], bytes_max: usize) -> Result<Parsed<'_>, Fault> {
    let digits = input.iter().skip(1).take(4);
    let Some(last) = digits.clone().position(|byte| *byte < 0x80) else {
        return match digits.count() {
            4 => Err("the length of a packet has more than four bytes"),
            _ => Ok(Parsed::Incomplete(0)),
        };
    };
    let start = last + 2;
    let rest_len = input[1..start]
        .iter()
        .rfold(0, |len, byte| len << 7 | usize::from(byte & 0x7f));
    let len = start + rest_len;
    match input.get(start..len) {
        _ if len > bytes_max => Err("a packet is too large"),
        Some(rest) => Ok(Parsed::Packet(packet(input[0], Fields(rest))?, len)),
        None => Ok(Parsed::Incomplete(len)),
    }
}

/// The first byte is matched with its flags, which are fixed. [MQTT-2.2.2-2]
#[inline]
fn packet(first: u8, mut fields: Fields<'_>) -> Result<Packet<'_>, Fault> {
    match first {
        0x10 => connect(fields),
        0x30..=0x3f => publish(first, fields).map(Packet::Publish),
        0x40 => acknowledgement(Ack::Accepted, fields),
        0x50 => acknowledgement(Ack::Received, fields),
        0x62 => acknowledgement(Ack::Released, fields),
        0x70 => acknowledgement(Ack::Completed, fields),
        0x82 => Ok(Packet::Subscribe(fields.id()?, Filters::new(fields, true)?)),
        0xa2 => Ok(Packet::Unsubscribe(
            fields.id()?,
            Filters::new(fields, false)?,
        )),
        0xc0 => fields.end(Packet::Ping),
        0xe0 => fields.end(Packet::Disconnect),
        _ => Err("a packet has an unknown type, or wrong flags"),
    }
}

#[inline]
fn acknowledgement(ack: Ack, mut fields: Fields<'_>) -> Result<Packet<'_>, Fault> {
    let id = fields.id()?;
    fields.end(Packet::Acknowledgement(ack, id))
}

#[inline]
fn publish(flags: u8, mut fields: Fields<'_>) -> Result<Publish<'_>, Fault> {
    let qos = check_qos(flags >> 1 & 3)?;
    Ok(Publish {
        topic: fields.topic()?,
        qos,
        is_retained: flags & 1 != 0,
        id: if qos > 0 { fields.id()? } else { 0 },
        payload: fields.0,
    })
}

fn connect(mut fields: Fields<'_>) -> Result<Packet<'_>, Fault> {
    const RESERVED: u8 = 1;
    const CLEAN: u8 = 2;
    const WILL: u8 = 4;
    const WILL_QOS: u8 = 0x18;
    const WILL_RETAINED: u8 = 0x20;
    const PASSWORD: u8 = 0x40;
    const USER: u8 = 0x80;
    match (fields.bytes()?, fields.byte()?) {
        (b"MQTT", 4) | (b"MQIsdp", 3) => {}
        (b"MQTT" | b"MQIsdp", _) => return Ok(Packet::UnknownVersion),
        _ => return Err("the protocol is not MQTT"),
    }
    let flags = fields.byte()?;
    let has = |flag: u8| flags & flag != 0;
    // [MQTT-3.1.2-3], [MQTT-3.1.2-11], [MQTT-3.1.2-22]
    if has(RESERVED) || !has(WILL) && has(WILL_QOS | WILL_RETAINED) || has(PASSWORD) && !has(USER) {
        return Err("CONNECT has wrong flags");
    }
    let keep_alive_s = fields.number()?;
    let client_id = fields.text()?;
    let will = has(WILL).then(|| {
        Ok::<_, Fault>(Publish {
            topic: fields.topic()?,
            qos: check_qos((flags & WILL_QOS) >> 3)?,
            is_retained: has(WILL_RETAINED),
            id: 0,
            payload: fields.bytes()?,
        })
    });
    let connect = Connect {
        client_id,
        is_clean: has(CLEAN),
        keep_alive_s,
        will: will.transpose()?,
        user: has(USER).then(|| fields.text()).transpose()?,
        password: has(PASSWORD).then(|| fields.bytes()).transpose()?,
    };
    fields.end(Packet::Connect(connect))
}
