//! Parser for the packets of clients. It keeps no state between calls.

use super::fields::{Fields, check_topic};
use super::properties::allowed;
use super::{
    Ack, Connect, Fault, FilterOptions, Packet, Properties, Property, Publish, Reason,
    RetainHandling, Version,
};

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
    /// The bits that the byte with the options may have, if there is one.
    option_bits: Option<u8>,
    id: u32,
}

impl<'a> Iterator for Filters<'a> {
    type Item = (&'a str, FilterOptions);

    fn next(&mut self) -> Option<Self::Item> {
        self.take_filter().ok()
    }
}

impl<'a> Filters<'a> {
    fn new(mut rest: Fields<'a>, version: Version, has_options: bool) -> Result<Self, Fault> {
        let allowed = [allowed::UNSUBSCRIBE, allowed::SUBSCRIBE][usize::from(has_options)];
        let id = properties(&mut rest, version, allowed)?.number(Property::SubscriptionId);
        let filters = Filters {
            rest,
            option_bits: has_options.then_some(if version == Version::V5 { 0x3f } else { 3 }),
            id: id.unwrap_or(0),
        };
        let mut unchecked = filters;
        // [MQTT-3.8.3-3], [MQTT-3.10.3-2]
        loop {
            unchecked.take_filter()?;
            if unchecked.rest.0.is_empty() {
                return Ok(filters);
            }
        }
    }

    fn take_filter(&mut self) -> Result<(&'a str, FilterOptions), Fault> {
        const FAULT: Fault = Fault::malformed("a filter has unknown options");
        let filter = self.rest.text()?;
        let byte = self.option_bits.map_or(Ok(0), |_| self.rest.byte())?;
        let options = FilterOptions {
            qos: check_qos(byte & 3)?,
            is_no_local: byte & 4 != 0,
            keeps_retain_flag: byte & 8 != 0,
            retain_handling: match byte >> 4 {
                _ if byte & !self.option_bits.unwrap_or(0) != 0 => return Err(FAULT),
                0 => RetainHandling::Always,
                1 => RetainHandling::IfNew,
                2 => RetainHandling::Never,
                _ => return Err(FAULT),
            },
            id: self.id,
        };
        // [MQTT5-3.8.3-4]
        match options.is_no_local && filter.starts_with(super::topic::SHARED) {
            true => Err(Fault::violation("a shared filter has No Local")),
            false => Ok((filter, options)),
        }
    }
}

fn check_qos(qos: u8) -> Result<u8, Fault> {
    (qos <= 2)
        .then_some(qos)
        .ok_or(Fault::malformed("a QoS is above 2"))
}

#[inline]
fn properties<'a>(
    fields: &mut Fields<'a>,
    version: Version,
    allowed: &'static [Property],
) -> Result<Properties<'a>, Fault> {
    let len = match version {
        Version::V3 => 0,
        Version::V5 => fields.varint()?,
    };
    match len {
        0 => Ok(Properties::default()),
        _ => Properties::new(fields.take(len as usize)?, allowed),
    }
}

/// Reads the reason code and the properties at the end of a packet, which may both be left out.
#[inline]
fn outcome<'a>(
    mut fields: Fields<'a>,
    version: Version,
    allowed: &'static [Property],
) -> Result<(u8, Properties<'a>), Fault> {
    let has_more = |it: &Fields<'_>| version == Version::V5 && !it.0.is_empty();
    let code = if has_more(&fields) { fields.byte()? } else { 0 };
    let properties = match has_more(&fields) {
        true => properties(&mut fields, version, allowed)?,
        false => Properties::default(),
    };
    fields.end((code, properties))
}

/// Returns the number of bytes in the length of the packet at the start of `input`, if it has come.
#[inline]
fn length_bytes(input: &[u8]) -> Option<usize> {
    let last = input.iter().skip(1).take(4).position(|byte| *byte < 0x80);
    last.map(|it| it + 1)
}

/// Returns the version of the CONNECT at the start of `input`, even of a malformed one.
pub fn announced_version(input: &[u8]) -> Version {
    let rest = length_bytes(input).map(|it| &input[1 + it..]);
    match rest.is_some_and(|it| it.starts_with(b"\0\x04MQTT\x05")) {
        true => Version::V5,
        false => Version::V3,
    }
}

/// Parses the packet at the start of `input`. A CONNECT has its own `version`.
///
/// # Errors
/// Returns the reason if the packet is invalid. One with more than `bytes_max` bytes is refused
/// before it has arrived.
#[inline]
pub fn parse(input: &[u8], version: Version, bytes_max: usize) -> Result<Parsed<'_>, Fault> {
    const TOO_LONG: Fault = Fault::malformed("the length of a packet has more than four bytes");
    let start = match length_bytes(input) {
        Some(count) => 1 + count,
        None if input.len() > 4 => return Err(TOO_LONG),
        None => return Ok(Parsed::Incomplete(0)),
    };
    let rest_len = input[1..start]
        .iter()
        .rfold(0, |len, byte| len << 7 | usize::from(byte & 0x7f));
    let len = start + rest_len;
    match input.get(start..len) {
        _ if len > bytes_max => Err(Fault::new(Reason::TooLarge, "a packet is too large")),
        Some(rest) => Ok(Parsed::Packet(
            packet(input[0], Fields(rest), version)?,
            len,
        )),
        None => Ok(Parsed::Incomplete(len)),
    }
}

/// The first byte is matched with its flags, which are fixed. [MQTT-2.2.2-2]
#[inline]
fn packet(first: u8, mut fields: Fields<'_>, version: Version) -> Result<Packet<'_>, Fault> {
    let ack = match first {
        0x10 => return connect(fields),
        0x30..=0x3f => return publish(first, fields, version).map(Packet::Publish),
        0x40 => Ack::Accepted,
        0x50 => Ack::Received,
        0x62 => Ack::Released,
        0x70 => Ack::Completed,
        0x82 => {
            let id = fields.id()?;
            return Filters::new(fields, version, true).map(|it| Packet::Subscribe(id, it));
        }
        0xa2 => {
            let id = fields.id()?;
            return Filters::new(fields, version, false).map(|it| Packet::Unsubscribe(id, it));
        }
        0xc0 => return fields.end(Packet::Ping),
        0xe0 => {
            return outcome(fields, version, allowed::DISCONNECT).map(|it| Packet::Disconnect {
                keeps_will: it.0 != 0,
                expiry_s: it.1.number(Property::SessionExpiry),
            });
        }
        0xf0 if version == Version::V5 => return Err(Fault::violation("AUTH is not supported")),
        _ => {
            let text = "a packet has an unknown type, or wrong flags";
            return Err(Fault::malformed(text));
        }
    };
    let id = fields.id()?;
    // A refusal in PUBREC ends the delivery, as PUBACK does. [MQTT5-4.3.3-4]
    Ok(match outcome(fields, version, allowed::ACK)? {
        (0x80.., _) if ack == Ack::Received => Packet::Acknowledgement(Ack::Accepted, id),
        _ => Packet::Acknowledgement(ack, id),
    })
}

#[inline]
fn publish(flags: u8, mut fields: Fields<'_>, version: Version) -> Result<Publish<'_>, Fault> {
    let qos = check_qos(flags >> 1 & 3)?;
    let topic = fields.text()?;
    let id = if qos > 0 { fields.id()? } else { 0 };
    let properties = properties(&mut fields, version, allowed::PUBLISH)?;
    if !topic.is_empty() || properties.value(Property::TopicAlias).is_none() {
        check_topic(topic)?;
    }
    Ok(Publish {
        topic,
        qos,
        is_retained: flags & 1 != 0,
        id,
        properties,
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
    let version = match (fields.bytes()?, fields.byte()?) {
        (b"MQTT", 4) | (b"MQIsdp", 3) => Version::V3,
        (b"MQTT", 5) => Version::V5,
        (b"MQTT" | b"MQIsdp", _) => return Ok(Packet::UnknownVersion),
        _ => return Err(Fault::malformed("the protocol is not MQTT")),
    };
    let flags = fields.byte()?;
    let has = |flag: u8| flags & flag != 0;
    // [MQTT-3.1.2-3], [MQTT-3.1.2-11], [MQTT-3.1.2-22]
    if has(RESERVED)
        || !has(WILL) && has(WILL_QOS | WILL_RETAINED)
        || version == Version::V3 && has(PASSWORD) && !has(USER)
    {
        return Err(Fault::malformed("CONNECT has wrong flags"));
    }
    let keep_alive_s = fields.number()?;
    let own = properties(&mut fields, version, allowed::CONNECT)?;
    let client_id = fields.text()?;
    let will = has(WILL).then(|| {
        Ok::<_, Fault>(Publish {
            properties: properties(&mut fields, version, allowed::WILL)?,
            topic: check_topic(fields.text()?)?,
            qos: check_qos((flags & WILL_QOS) >> 3)?,
            is_retained: has(WILL_RETAINED),
            id: 0,
            payload: fields.bytes()?,
        })
    });
    let connect = Connect {
        version,
        client_id,
        is_clean: has(CLEAN),
        keep_alive_s,
        properties: own,
        will: will.transpose()?,
        user: has(USER).then(|| fields.text()).transpose()?,
        password: has(PASSWORD).then(|| fields.bytes()).transpose()?,
    };
    fields.end(Packet::Connect(connect))
}
