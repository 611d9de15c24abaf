//! The message that is published when a connection ends without DISCONNECT.

use super::headers::{self, LINE_END, RESPONSE, START};
use super::message::{DeviceMessage, refusal_without_streams};
use super::names::RESERVED_PREFIX;
use crate::link::protocol::has_separator;
use crate::proto::mqtt::{Properties, Property, Publish, Reason, allowed};
use crate::subject::{is_jetstream_command, is_reserved_subject, is_valid_literal};

/// The will of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    pub(crate) subject: Vec<u8>,
    /// The checked properties of MQTT 5.
    properties: Vec<u8>,
    payload: Vec<u8>,
    qos: u8,
    is_retained: bool,
    /// Further header lines.
    pub(super) lines: Vec<u8>,
}

impl Will {
    pub(crate) fn new(subject: Vec<u8>, will: &Publish<'_>) -> Self {
        Will {
            subject,
            properties: will.properties.bytes().to_vec(),
            payload: will.payload.to_vec(),
            qos: will.qos,
            is_retained: will.is_retained,
            lines: Vec::new(),
        }
    }

    fn properties(&self) -> Properties<'_> {
        Properties::new(&self.properties, allowed::WILL).unwrap_or_default()
    }

    pub(super) fn refusal_without_streams(&self) -> Option<Reason> {
        refusal_without_streams(self.qos, self.is_retained)
    }

    /// Returns the seconds from the end of the connection to the will.
    pub(super) fn delay_s(&self) -> u32 {
        self.properties().number(Property::WillDelay).unwrap_or(0)
    }

    /// Returns whether the server may publish to its subject. Nobody is left who could get the
    /// answer to a request, or be refused.
    pub(crate) fn has_ordinary_subject(&self) -> bool {
        let subject = &self.subject[..];
        is_valid_literal(subject)
            && !has_separator(subject)
            && !is_reserved_subject(subject, false)
            && !is_jetstream_command(subject)
            && !subject.starts_with(RESERVED_PREFIX)
    }

    /// Returns all but the subject: the flags, the length of the properties, they, and the payload.
    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = [self.qos << 1 | u8::from(self.is_retained)];
        let len = (self.properties.len() as u32).to_be_bytes();
        [&flags[..], &len, &self.properties, &self.payload].concat()
    }

    pub(super) fn decode(subject: &str, bytes: &[u8]) -> Option<Self> {
        let (flags, rest) = bytes.split_first().filter(|it| *it.0 < 6)?;
        let (len, rest) = rest.split_first_chunk()?;
        let (properties, payload) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        let will = Will {
            subject: subject.into(),
            properties: properties.to_vec(),
            payload: payload.to_vec(),
            qos: flags >> 1,
            is_retained: flags & 1 == 1,
            lines: Vec::new(),
        };
        will.has_ordinary_subject().then_some(will)
    }

    /// Passes the will as a message to `publish`.
    pub(super) fn with_message(&self, unix_ms: u64, publish: impl FnOnce(&DeviceMessage<'_>)) {
        let (mut lines, mut reply) = (self.lines.clone(), Vec::new());
        headers::push_lines(&mut lines, self.properties(), || unix_ms);
        headers::push_reply(&mut reply, self.properties());
        // As a reply subject, it would get answers that no permission has been checked for.
        if !reply.is_empty() && reply != self.subject {
            headers::push_line(&mut lines, RESPONSE, |it| it.extend(&reply));
        }
        let message = DeviceMessage {
            subject: &self.subject,
            reply: b"",
            lines: &lines,
            payload: &self.payload,
            qos: self.qos,
            is_retained: self.is_retained,
        };
        let payload = &message.stamped_payload(|| unix_ms);
        publish(&DeviceMessage { payload, ..message });
    }

    /// Passes the subject, the headers and the payload of each copy to `emit`.
    pub fn for_each_copy(&self, unix_ms: u64, mut emit: impl FnMut(&[u8], &[u8], &[u8])) {
        self.with_message(unix_ms, |message| {
            message.for_each_copy(|copy| {
                let headers = [START, &copy.lines.concat(), LINE_END].concat();
                emit(&copy.subject.concat(), &headers, copy.payload);
            });
        });
    }
}
