//! The copies that a message of a device causes.

use std::borrow::Cow;

use super::headers::{LINE_END, QOS_LINES};
use super::names::Stream;
use crate::permissions::copies::CERTIFICATE_PREFIX;
use crate::proto::mqtt::{Reason, topic};
use crate::subject::tokens;

/// Start of the subjects of Sparkplug B, whose topics begin with `spBv1.0/`.
const SPARKPLUG: &[u8] = b"spBv1//0.";
/// Start of the subjects on which the births of Sparkplug B are retained.
pub(super) const CERTIFICATES: &[u8] = CERTIFICATE_PREFIX.as_bytes();

/// Message of a device, after the mappings of its account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceMessage<'a> {
    pub(crate) subject: &'a [u8],
    /// Subject of its response topic, or empty.
    pub(crate) reply: &'a [u8],
    /// Header lines for its other properties.
    pub(crate) lines: &'a [u8],
    pub(crate) payload: &'a [u8],
    pub(crate) qos: u8,
    pub(crate) is_retained: bool,
}

/// NATS message that a session publishes. A [`DeviceMessage`] causes several.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageCopy<'a> {
    /// The stream that stores it. Without one, it goes to the subscribers.
    pub(super) stream: Option<Stream>,
    /// The parts of the subject.
    pub(super) subject: [&'a [u8]; 3],
    /// Reply subject, or empty.
    pub(super) reply: &'a [u8],
    /// The parts of the header lines.
    pub(super) lines: &'a [&'a [u8]],
    pub(super) payload: &'a [u8],
}

impl<'a> MessageCopy<'a> {
    /// Returns a message of the session itself.
    pub(super) fn new(
        subject: &'a (impl AsRef<[u8]> + ?Sized),
        lines: &'a [&'a [u8]],
        payload: &'a [u8],
    ) -> Self {
        MessageCopy {
            stream: None,
            subject: [b"", b"", subject.as_ref()],
            reply: b"",
            lines,
            payload,
        }
    }

    pub(super) fn is_stored(&self) -> bool {
        self.stream.is_some()
    }
}

impl DeviceMessage<'_> {
    /// Returns whether the message only goes to the subscribers of its subject, as it is.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.qos == 0 && !self.is_retained && !self.subject.starts_with(SPARKPLUG)
    }

    pub(super) fn refusal_without_streams(&self) -> Option<Reason> {
        refusal_without_streams(self.qos, self.is_retained)
    }

    /// Returns a checksum of the payload. A mapping can give a repetition another subject.
    pub(super) fn checksum(&self) -> u32 {
        crc32c::crc32c(self.payload)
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

    /// Returns the header lines of a stored copy, whose own lines come `first`.
    pub(super) fn stored_lines<'a>(&'a self, first: [&'a [u8]; 2]) -> [&'a [u8]; 6] {
        let [start, end] = match self.reply {
            [] => [&b""[..]; 2],
            _ => [b"Nmqtt-Response:", LINE_END],
        };
        [first[0], first[1], self.lines, start, self.reply, end]
    }

    /// Passes each copy to `emit`.
    pub(super) fn for_each_copy(&self, mut emit: impl FnMut(MessageCopy<'_>)) {
        let flag = [&b""[..], b"Nmqtt-Retain:1\r\n"][usize::from(self.is_retained)];
        let lines = self.stored_lines([QOS_LINES[usize::from(self.qos)], flag]);
        let direct = MessageCopy {
            stream: None,
            subject: [b"", b"", self.subject],
            reply: self.reply,
            // An answer that has copied all headers is recognized by the response topic among them.
            lines: &lines[..if self.reply == self.subject { 3 } else { 6 }],
            payload: self.payload,
        };
        emit(direct);
        if self.qos > 0 {
            emit(MessageCopy {
                stream: Some(Stream::Messages),
                subject: [Stream::Messages.prefix().as_bytes(), b"", self.subject],
                lines: &lines,
                ..direct
            });
        }
        if self.is_retained {
            self.retain(b"", &mut emit);
        }
        if let Some(b"NBIRTH" | b"DBIRTH") = self.sparkplug_kind() {
            emit(MessageCopy {
                subject: [b"", CERTIFICATES, self.subject],
                reply: b"",
                lines: &[QOS_LINES[0], self.lines],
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
        let flags = format!("\r\nNmqtt-RFlags:{sign}{:x}\r\n", self.flags() | 1);
        let own = [b"Nmqtt-RTopic:", &topic[..]].concat();
        emit(MessageCopy {
            stream: Some(Stream::Retained),
            subject: [Stream::Retained.prefix().as_bytes(), start, self.subject],
            reply: b"",
            lines: &self.stored_lines([&own, flags.as_bytes()]),
            payload: self.payload,
        });
    }
}

/// Returns why an account without streams cannot take a message, if it needs them.
pub(super) fn refusal_without_streams(qos: u8, is_retained: bool) -> Option<Reason> {
    let of_qos = (qos > 0).then_some(Reason::QosNotSupported);
    of_qos.or(is_retained.then_some(Reason::RetainNotSupported))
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
            reply: b"",
            lines: b"",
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
