//! Writes messages as packets, in the form that a device has asked for.

use super::headers::{self, RESPONSE};
use super::names::header;
use crate::proto::mqtt::write::{self, Head};
use crate::proto::mqtt::{Connect, Property, Value, Version, topic};
use crate::time::Time;

/// What the packets of a connection depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) version: Version,
    /// Most open deliveries, and the largest packet in bytes, that the device accepts.
    pub(super) receive_max: u16,
    packet_bytes_max: u32,
    /// Milliseconds from 1970 to [`Time::ZERO`].
    epoch_ms: u64,
}

impl Default for Terms {
    fn default() -> Self {
        Terms {
            version: Version::V3,
            receive_max: u16::MAX,
            packet_bytes_max: u32::MAX,
            epoch_ms: 0,
        }
    }
}

impl Terms {
    pub(crate) fn new(connect: &Connect<'_>) -> Self {
        let limit = |property| connect.properties.number(property).unwrap_or(u32::MAX);
        Terms {
            version: connect.version,
            receive_max: limit(Property::ReceiveMaximum) as u16,
            packet_bytes_max: limit(Property::MaximumPacketSize),
            epoch_ms: 0,
        }
    }

    /// Notes the time of day, by which messages and sessions expire.
    pub(crate) fn set_clock(&mut self, now: Time, unix_ms: u64) {
        self.epoch_ms = unix_ms.wrapping_sub(now.0 / 1_000_000);
    }

    pub(super) fn unix_ms(&self, now: Time) -> u64 {
        self.epoch_ms.wrapping_add(now.0 / 1_000_000)
    }
}

/// NATS message on its way to a device.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Publication<'a> {
    pub(crate) subject: &'a [u8],
    /// Reply subject, or empty.
    pub(crate) reply: &'a [u8],
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
    /// Subscription identifier of its filter, or 0.
    pub(crate) filter_id: u32,
}

/// A [`Publication`] without a reply subject that has to wait.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    parts: [Box<[u8]>; 3],
    filter_id: u32,
}

impl Kept {
    pub(super) fn new(message: &Publication<'_>) -> Self {
        Kept {
            parts: [message.subject, message.headers, message.payload].map(Box::from),
            filter_id: message.filter_id,
        }
    }

    pub(super) fn get(&self) -> Publication<'_> {
        let [subject, headers, payload] = &self.parts;
        Publication {
            subject,
            reply: b"",
            headers,
            payload,
            filter_id: self.filter_id,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(|it| it.len()).sum()
    }
}

/// Buffers for the parts of a PUBLISH.
#[derive(Clone, Debug, Default)]
pub(crate) struct Encoder {
    /// The last subject that has had a topic, or empty. All receivers of a message need the same.
    subject: Vec<u8>,
    /// The topic for `subject`.
    topic: Vec<u8>,
    response_topic: Vec<u8>,
    properties: Vec<u8>,
}

impl Encoder {
    /// Appends a PUBLISH up to its payload. Returns `None` if the message has expired, or if no
    /// packet that the device accepts can hold it. [MQTT5-3.3.2-5], [MQTT5-3.1.2-25]
    #[inline]
    pub(crate) fn push_head(
        &mut self,
        out: &mut Vec<u8>,
        (terms, now): (&Terms, Time),
        head: Head,
        message: &Publication<'_>,
    ) -> Option<()> {
        self.properties.clear();
        if !headers::is_plain(message.headers) || !message.reply.is_empty() || message.filter_id > 0
        {
            self.set_properties((terms, now), head, message)?;
        }
        if self.subject.is_empty() || self.subject != message.subject {
            self.set_topic(message.subject)?;
        }
        let properties = (terms.version == Version::V5).then_some(&self.properties[..]);
        let (len, max) = (message.payload.len(), terms.packet_bytes_max as usize);
        write::publish_head(out, head, (&self.topic, properties), len, max)
    }

    fn set_topic(&mut self, subject: &[u8]) -> Option<()> {
        self.subject.clear();
        self.topic.clear();
        topic::push_topic(&mut self.topic, subject)?;
        self.subject.extend_from_slice(subject);
        Some(())
    }

    fn set_properties(
        &mut self,
        (terms, now): (&Terms, Time),
        head: Head,
        message: &Publication<'_>,
    ) -> Option<()> {
        let out = &mut self.properties;
        if let Some(left_ms) = headers::time_left_ms(message.headers, terms.unix_ms(now)) {
            // The device may hold the identifier, which only PUBREL frees. [MQTT5-4.3.3-7]
            if left_ms < 0 && !(head.qos == 2 && head.is_repeated) {
                return None;
            }
            let seconds = (left_ms.saturating_add(500) / 1000).clamp(0, u32::MAX.into());
            Property::MessageExpiry.push(out, Value::Number(seconds as u32));
        }
        if terms.version == Version::V5 {
            headers::push_properties(out, message.headers);
            Property::SubscriptionId.push(out, Value::Number(message.filter_id));
            let reply = Some(message.reply).filter(|it| !it.is_empty());
            self.response_topic.clear();
            if let Some(reply) = reply.or_else(|| header(message.headers, RESPONSE))
                && topic::push_topic(&mut self.response_topic, reply).is_some()
            {
                let text = str::from_utf8(&self.response_topic).ok()?;
                Property::ResponseTopic.push(out, Value::Text(text));
            }
        }
        Some(())
    }
}

/// Packets for the device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Packets {
    pub(crate) bytes: Vec<u8>,
    /// Number of messages among them, and the bytes of their payloads.
    pub(crate) messages: u64,
    pub(crate) payload_bytes: usize,
    pub(crate) encoder: Encoder,
}

impl Packets {
    /// Largest capacity in bytes that is kept for the next call.
    const BYTES_KEPT: usize = 256 * 1024;

    /// Appends a PUBLISH. Returns `false` if the device [cannot get it](Encoder::push_head).
    pub(super) fn publish(
        &mut self,
        at: (&Terms, Time),
        head: Head,
        message: &Publication<'_>,
    ) -> bool {
        let written = self.encoder.push_head(&mut self.bytes, at, head, message);
        if written.is_some() {
            self.bytes.extend_from_slice(message.payload);
            self.messages += 1;
            self.payload_bytes += message.payload.len();
        }
        written.is_some()
    }

    /// Moves all packets of `other` behind these.
    pub(super) fn append(&mut self, other: &Packets) {
        self.bytes.extend_from_slice(&other.bytes);
        self.messages += other.messages;
        self.payload_bytes += other.payload_bytes;
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(Self::BYTES_KEPT);
        (self.messages, self.payload_bytes) = (0, 0);
    }
}
