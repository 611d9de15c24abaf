//! The copies that a message of a device causes.

use std::borrow::Cow;

use super::names::Stream;
use crate::proto::mqtt::topic;
use crate::subject::tokens;

/// Header block of a message, for each QoS. Source: nats-server 2.15.
pub(crate) const HEADERS: [&[u8]; 3] = [
    b"NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n",
    b"NATS/1.0\r\nNmqtt-Pub:1\r\n\r\n",
    b"NATS/1.0\r\nNmqtt-Pub:2\r\n\r\n",
];
/// Start of the subjects of Sparkplug B, whose topics begin with `spBv1.0/`.
const SPARKPLUG: &[u8] = b"spBv1//0.";
/// Start of the subjects on which the births of Sparkplug B are retained.
pub(crate) const CERTIFICATES: &[u8] = b"$sparkplug.certificates.";

/// Message of a device, after the mappings of its account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceMessage<'a> {
    pub(crate) subject: &'a [u8],
    pub(crate) payload: &'a [u8],
    pub(crate) qos: u8,
    pub(crate) is_retained: bool,
}

/// Message that is published when the connection ends without DISCONNECT.
#[derive(Clone, Debug)]
pub(crate) struct Will {
    pub(crate) subject: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    pub(crate) qos: u8,
    pub(crate) is_retained: bool,
}

/// One of the NATS messages for a [`DeviceMessage`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageCopy<'a> {
    /// The stream that stores it. Without one, it goes to the subscribers.
    pub(super) stream: Option<Stream>,
    /// The parts of the subject.
    pub(crate) subject: [&'a [u8]; 3],
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl MessageCopy<'_> {
    pub(crate) fn is_stored(&self) -> bool {
        self.stream.is_some()
    }
}

impl DeviceMessage<'_> {
    /// Returns whether the message only goes to the subscribers of its subject, as it is.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.qos == 0 && !self.is_retained && !self.subject.starts_with(SPARKPLUG)
    }

    pub(crate) fn needs_streams(&self) -> bool {
        self.qos > 0 || self.is_retained
    }

    /// Returns the flags of a PUBLISH for the message.
    pub(super) fn flags(&self) -> u8 {
        self.qos << 1 | u8::from(self.is_retained)
    }

    /// Returns the kind of a message of Sparkplug B, such as `NBIRTH`.
    fn sparkplug_kind(&self) -> Option<&[u8]> {
        let mut rest = tokens(self.subject.strip_prefix(SPARKPLUG)?);
        let kind = rest.nth(1)?;
        (rest.count() == 1 + usize::from(kind.starts_with(b"D"))).then_some(kind)
    }

    /// Returns the payload, which in a death of Sparkplug B gets the present time.
    pub(crate) fn stamped_payload(&self, unix_ms: impl FnOnce() -> u64) -> Cow<'_, [u8]> {
        let is_death = matches!(self.sparkplug_kind(), Some(b"NDEATH" | b"DDEATH"));
        let stamped = is_death.then(|| with_timestamp(self.payload, unix_ms()));
        stamped.flatten().map_or(self.payload.into(), Cow::Owned)
    }

    /// Passes each copy to `emit`.
    pub(crate) fn for_each_copy(&self, mut emit: impl FnMut(MessageCopy<'_>)) {
        let direct = MessageCopy {
            stream: None,
            subject: [b"", b"", self.subject],
            headers: HEADERS[usize::from(self.qos)],
            payload: self.payload,
        };
        emit(direct);
        if self.qos > 0 {
            emit(MessageCopy {
                stream: Some(Stream::Messages),
                subject: [Stream::Messages.prefix().as_bytes(), b"", self.subject],
                ..direct
            });
        }
        if self.is_retained {
            self.retain(b"", &mut emit);
        }
        if let Some(b"NBIRTH" | b"DBIRTH") = self.sparkplug_kind() {
            emit(MessageCopy {
                subject: [b"", CERTIFICATES, self.subject],
                headers: HEADERS[0],
                ..direct
            });
            self.retain(CERTIFICATES, &mut emit);
        }
    }

    /// Emits the retained copy, whose subject begins with `start`.
    fn retain(&self, start: &[u8], emit: &mut impl FnMut(MessageCopy<'_>)) {
        let mut topic = Vec::new();
        if topic::push_topic(&mut topic, &[start, self.subject].concat()).is_none() {
            return;
        }
        // A nats-server that shares the stream learns of a removal only by this sign.
        let sign = if self.payload.is_empty() { "-" } else { "" };
        let flags = format!("\r\nNmqtt-RFlags:{sign}{:x}\r\n\r\n", self.flags() | 1);
        emit(MessageCopy {
            stream: Some(Stream::Retained),
            subject: [Stream::Retained.prefix().as_bytes(), start, self.subject],
            headers: &[b"NATS/1.0\r\nNmqtt-RTopic:", &topic[..], flags.as_bytes()].concat(),
            payload: self.payload,
        });
    }
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let len = rest.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let digits = rest.split_off(..len)?.iter();
    Some(digits.rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

/// Returns a Protobuf message with `time` in its field 1, or `None` if it is malformed.
fn with_timestamp(mut rest: &[u8], mut time: u64) -> Option<Vec<u8>> {
    /// The field 1 with an integer.
    const KEY: u8 = 8;
    let mut out = vec![KEY];
    while time >= 0x80 {
        out.push(time as u8 | 0x80);
        time >>= 7;
    }
    out.push(time as u8);
    while !rest.is_empty() {
        let (field, key) = (rest, take_varint(&mut rest)?);
        let len = match key & 7 {
            0 => take_varint(&mut rest).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(take_varint(&mut rest)?).ok()?,
            5 => 4,
            _ => return None,
        };
        rest = rest.get(len..)?;
        if key != u64::from(KEY) {
            out.extend_from_slice(&field[..field.len() - rest.len()]);
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message<'a>(subject: &'a str, payload: &'a [u8]) -> DeviceMessage<'a> {
        DeviceMessage {
            subject: subject.as_bytes(),
            payload,
            qos: 0,
            is_retained: false,
        }
    }

    #[test]
    fn only_a_well_formed_death_gets_the_time() {
        let stamped = |subject, payload| message(subject, payload).stamped_payload(|| 300).to_vec();
        let death = "spBv1//0.plant.NDEATH.press";
        assert_eq!(
            stamped(death, b"\x12\x02ab\x08\x01\x18\x05"),
            b"\x08\xac\x02\x12\x02ab\x18\x05"
        );
        assert_eq!(stamped(death, b"\x12\x09ab"), b"\x12\x09ab");
        assert_eq!(stamped("spBv1//0.plant.DDEATH.press", b"\x08\x01"), [8, 1]);
    }

    #[test]
    fn birth_is_also_retained_as_a_certificate() {
        let mut subjects = Vec::new();
        message("spBv1//0.g.DBIRTH.n.d", b"x")
            .for_each_copy(|it| subjects.push(String::from_utf8(it.subject.concat()).unwrap()));
        let expected = [
            "spBv1//0.g.DBIRTH.n.d",
            "$sparkplug.certificates.spBv1//0.g.DBIRTH.n.d",
            "$MQTT.rmsgs.$sparkplug.certificates.spBv1//0.g.DBIRTH.n.d",
        ];
        assert_eq!(subjects, expected);
    }
}
