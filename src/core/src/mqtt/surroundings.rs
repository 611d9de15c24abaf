//! What the engine provides for one call of a session, and why a session ends.

use super::config::MqttConfig;
use super::filter::Filter;
use super::names::{RESERVED_PREFIX, is_hidden};
use super::packets::{Packets, Publication, Terms};
use crate::permissions::Permissions;
use crate::proto::mqtt::write::{self, Head};
use crate::proto::mqtt::{Ack, Fault, Reason, Version};
use crate::subject::{is_reserved_subject, is_valid_literal};
use crate::time::Time;

/// The present state of the server and the connection.
#[derive(Debug)]
pub(crate) struct Surroundings<'a> {
    pub(crate) now: Time,
    pub(crate) config: &'a MqttConfig,
    pub(crate) terms: Terms,
    pub(crate) permissions: Option<&'a Permissions>,
    /// Bytes that wait for the socket of the device, and their limit.
    pub(crate) pending_bytes: usize,
    pub(crate) pending_bytes_max: usize,
    /// The server's `max_payload`.
    pub(crate) payload_bytes_max: usize,
    pub(crate) out: &'a mut Packets,
}

impl Surroundings<'_> {
    /// Returns whether the device speaks MQTT 5.
    pub(super) fn is_v5(&self) -> bool {
        self.terms.version == Version::V5
    }

    /// Sends a PUBLISH. Returns `false` if the device cannot get the message.
    pub(super) fn publish(&mut self, head: Head, message: &Publication<'_>) -> bool {
        self.out.publish((&self.terms, self.now), head, message)
    }

    pub(super) fn release(&mut self, id: u16) {
        write::ack(&mut self.out.bytes, Ack::Released, id, Reason::Success);
    }

    /// Returns whether a filter may get a stored message. The session may be from the time of other
    /// permissions, or of another user.
    pub(super) fn may_receive(&self, filter: &Filter, subject: &[u8]) -> bool {
        !is_hidden(filter.pattern(), subject) && self.may_subscribe(filter, subject)
    }

    /// Returns whether a shared filter cannot have a consumer. That chooses a member without regard
    /// to deny lists, and gives it no reply permit.
    pub(super) fn needs_queue_group(&self, filter: &Filter) -> bool {
        self.permissions.is_some_and(|it| {
            it.responses().is_some() || it.overlaps_denial(filter.pattern(), filter.queue())
        })
    }

    /// Returns whether the permissions let a filter have `subject`.
    pub(super) fn may_subscribe(&self, filter: &Filter, subject: &[u8]) -> bool {
        (self.permissions).is_none_or(|it| it.may_subscribe(subject, filter.queue()))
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
    /// The device has sent DISCONNECT, or has closed its socket.
    Disconnected,
    /// A later connection has the same client id.
    Replaced,
    /// The device has sent nothing for too long.
    Silent,
    /// A packet of the device is not accepted.
    Refused(Fault),
    /// The streams have refused a request, or have not answered.
    Failed(String),
    /// Too many messages wait behind the retained ones.
    Slow,
}

impl End {
    /// Returns the end for a device that needs streams in an account without them.
    pub(super) fn without_streams(reason: Reason) -> Self {
        let text =
            "QoS 1 and 2, retained messages and persistent sessions need JetStream in the account";
        End::Refused(Fault::new(reason, text))
    }

    /// Returns what the device is told.
    pub(crate) fn reason(&self) -> Reason {
        match self {
            End::Disconnected => Reason::Success,
            End::Replaced => Reason::TakenOver,
            End::Silent => Reason::KeepAliveTimeout,
            End::Refused(fault) => fault.reason,
            End::Failed(_) => Reason::Unavailable,
            End::Slow => Reason::QuotaExceeded,
        }
    }
}
