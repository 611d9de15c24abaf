//! What the engine provides for one call of a session, and why a session ends.

use super::config::MqttConfig;
use super::filter::Filter;
use super::names::{RESERVED_PREFIX, is_hidden};
use crate::permissions::Permissions;
use crate::proto::mqtt::topic;
use crate::proto::mqtt::write::{self, Head};
use crate::subject::{is_reserved_subject, is_valid_literal};
use crate::time::Time;

/// Why a device is refused in an account without streams.
pub(crate) const NOT_STORED: &str =
    "QoS 1 and 2, retained messages and persistent sessions need JetStream in the account";

/// Packets for the device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Packets {
    pub(crate) bytes: Vec<u8>,
    /// Number of messages among them, and the bytes of their payloads.
    pub(crate) messages: u64,
    pub(crate) payload_bytes: usize,
    /// Topic that is being built.
    topic: Vec<u8>,
}

impl Packets {
    /// Largest capacity in bytes that is kept for the next call.
    const BYTES_KEPT: usize = 256 * 1024;

    pub(super) fn push(&mut self, packet: &[u8]) {
        self.bytes.extend_from_slice(packet);
    }

    /// Appends a PUBLISH. Returns `false` if no packet can hold the message.
    pub(super) fn publish(&mut self, head: Head, subject: &[u8], payload: &[u8]) -> bool {
        self.topic.clear();
        let is_written = topic::push_topic(&mut self.topic, subject)
            .and_then(|()| write::publish_head(&mut self.bytes, head, &self.topic, payload.len()))
            .is_some();
        if is_written {
            self.push(payload);
            self.messages += 1;
            self.payload_bytes += payload.len();
        }
        is_written
    }

    /// Moves all packets of `other` behind these.
    pub(super) fn append(&mut self, other: &Packets) {
        self.push(&other.bytes);
        self.messages += other.messages;
        self.payload_bytes += other.payload_bytes;
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(Self::BYTES_KEPT);
        (self.messages, self.payload_bytes) = (0, 0);
    }
}

/// The present state of the server and the connection.
#[derive(Debug)]
pub(crate) struct Surroundings<'a> {
    pub(crate) now: Time,
    pub(crate) config: &'a MqttConfig,
    pub(crate) permissions: Option<&'a Permissions>,
    /// Bytes that wait for the socket of the device, and their limit.
    pub(crate) pending_bytes: usize,
    pub(crate) pending_bytes_max: usize,
    /// The server's `max_payload`.
    pub(crate) payload_bytes_max: usize,
    pub(crate) out: &'a mut Packets,
}

impl Surroundings<'_> {
    /// Returns whether a filter may get a stored message. The session may be from the time of other
    /// permissions, or of another user.
    pub(super) fn may_receive(&self, filter: &Filter, subject: &[u8]) -> bool {
        let is_allowed = |it: &Permissions| it.may_subscribe(subject, filter.queue());
        !is_hidden(filter.pattern(), subject) && self.permissions.is_none_or(is_allowed)
    }

    /// Returns whether the device may publish a held message, which any client of the streams
    /// could have written.
    pub(super) fn may_publish(&self, subject: &[u8]) -> bool {
        is_valid_literal(subject)
            && !subject.starts_with(RESERVED_PREFIX)
            && !is_reserved_subject(subject, false)
            && self.permissions.is_none_or(|it| it.may_publish(subject))
    }
}

/// Why a session ends its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The device has sent DISCONNECT.
    Disconnected,
    /// A later connection has the same client id.
    Replaced,
    /// The client id cannot be used.
    RefusedId(&'static str),
    /// The device needs streams, and the account has none.
    NotStored,
    /// The streams have refused a request, or have not answered.
    Failed(String),
    /// Too many messages wait behind the retained ones.
    Slow,
}
