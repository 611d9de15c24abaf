//! What differs for the connection of a [device](crate::client::device). It gets no lines of the
//! NATS protocol, and no PINGs.

use std::mem;

use super::connection::FinalRead;
use super::{Connection, Connections, Wait};
use crate::client::CloseReason;
use crate::client::device::{Activity, Device};
use crate::engine::context::Context;
use crate::engine::schedule::Class;
use crate::interest::ConnKey;
use crate::mqtt::{End, Packets, RESERVED_PREFIX, Session, Surroundings, Terms};
use crate::permissions::Permissions;
use crate::port::PortKind;
use crate::proto::mqtt::{Reason, write};

/// Returns the surroundings for a connection with these `terms`, `permissions` and `pending_bytes`.
#[inline]
pub(crate) fn surroundings<'a>(
    cx: &'a Context,
    terms: Terms,
    permissions: Option<&'a Permissions>,
    pending_bytes: usize,
    out: &'a mut Packets,
) -> Surroundings<'a> {
    let limits = &cx.config.limits;
    Surroundings {
        now: cx.now,
        config: &cx.config.mqtt,
        terms,
        permissions,
        pending_bytes,
        pending_bytes_max: limits.pending_bytes_max,
        payload_bytes_max: usize::try_from(limits.payload_bytes_max).unwrap_or(i32::MAX as usize),
        out,
    }
}

/// Returns the code for a device whose connection the server closes, if it is told one.
pub(super) fn code_for(reason: CloseReason) -> Option<Reason> {
    Some(match reason {
        CloseReason::AuthenticationFailure | CloseReason::Revoked => Reason::NotAuthorized,
        CloseReason::AuthenticationExpired => Reason::MaximumConnectTime,
        CloseReason::MaxConnectionsExceeded
        | CloseReason::MaxAccountConnectionsExceeded
        | CloseReason::MaxSubscriptionsExceeded => Reason::QuotaExceeded,
        CloseReason::ServerShutdown => Reason::ShuttingDown,
        CloseReason::Kicked => Reason::AdministrativeAction,
        _ => return None,
    })
}

impl Connection {
    /// Returns whether the client speaks MQTT.
    #[inline]
    pub(crate) fn is_device(&self) -> bool {
        self.peer.kind == PortKind::Mqtt
    }

    /// Returns the state of a connection that [is a device](Self::is_device).
    #[inline]
    pub(crate) fn device(&mut self) -> &mut Device {
        let texts = self.client.texts.get_or_insert_default();
        texts.device.get_or_insert_default()
    }

    fn find_device(&self) -> Option<&Device> {
        self.client.texts.as_ref()?.device.as_deref()
    }

    /// Returns whether the present operation is a command of the session of a device.
    #[cold]
    pub(crate) fn runs_command(&self) -> bool {
        self.find_device()
            .is_some_and(|it| it.activity == Activity::Command)
    }

    /// Returns whether a subscription belongs to the session of a device, which cannot ask for such
    /// a subject itself.
    #[inline]
    pub(crate) fn is_for_session(&self, subject: &[u8]) -> bool {
        self.is_device() && subject.starts_with(RESERVED_PREFIX)
    }

    /// Returns the number of subscriptions that the peer has asked for.
    #[inline]
    pub(crate) fn subscription_count(&self) -> usize {
        let own = self.is_device().then(|| self.find_device()).flatten();
        let own = own.map_or(0, |it| it.own_subscriptions);
        self.subs.len().saturating_sub(own)
    }

    /// Calls `change` for the session of a device, if it has begun. Its packets go to `out`.
    #[inline]
    pub(crate) fn call_session(
        &mut self,
        cx: &Context,
        out: &mut Packets,
        change: impl FnOnce(&mut Session, &mut Surroundings<'_>),
    ) {
        let device = self.client.texts.as_mut().and_then(|it| it.device.as_mut());
        if let Some((terms, Some(session))) = device.map(|it| (it.terms, it.session())) {
            let permissions = self.rights.as_ref().map(|it| &**it.permissions());
            let around =
                &mut surroundings(cx, terms, permissions, self.outbox.pending_bytes(), out);
            change(session, around);
            session.advance(around);
        }
    }
}

impl Connections {
    /// Calls `change` for the session of a device, and sends its packets. The caller must then run
    /// its commands, or call [`follow_session`](Self::follow_session).
    pub(crate) fn change_session(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        change: impl FnOnce(&mut Session, &mut Surroundings<'_>),
    ) {
        let mut out = mem::take(&mut cx.device_packets);
        let connection = &mut self[key];
        connection.call_session(cx, &mut out, change);
        if !out.bytes.is_empty() {
            connection.traffic.out_msgs += out.messages;
            connection.traffic.out_bytes += out.payload_bytes as u64;
            cx.stats.out_msgs += out.messages;
            cx.stats.out_bytes += out.payload_bytes as u64;
            self.send_bytes(cx, key, &out.bytes);
            out.clear();
        }
        cx.device_packets = out;
    }

    /// Queues a device whose session has work or takes packets again, and sets its timer.
    pub(crate) fn follow_session(&mut self, cx: &mut Context, key: ConnKey) {
        let connection = &mut self[key];
        let is_open = connection.is_open();
        let Some(session) = connection.device().session().filter(|_| is_open) else {
            return;
        };
        let (has_work, is_busy) = (session.has_work(), session.is_busy());
        let deadline = session.deadline();
        if has_work || !is_busy && connection.waits_for(Wait::Hold) {
            connection.wake(cx, Wait::Hold, Class::Busy);
        }
        self.schedule_timer(key, deadline);
    }

    /// Lets the session of a device end its connection.
    #[cold]
    pub(crate) fn finish_session(&mut self, cx: &mut Context, key: ConnKey, end: End) {
        self.change_session(cx, key, |it, around| it.finish(around, end));
        self.follow_session(cx, key);
    }

    /// Tells a device why its connection ends, unless its session has done that.
    #[cold]
    pub(crate) fn say_farewell(&mut self, cx: &mut Context, key: ConnKey, reason: Reason) {
        let (device, mut packet) = (self[key].device(), Vec::new());
        let version = device.terms.version;
        match device.session() {
            Some(session) => session.say_farewell(&mut packet, version, reason),
            None => write::refusal(&mut packet, version, reason),
        }
        self.send_bytes(cx, key, &packet);
    }

    /// Handles the deadlines of a device, and sets its timer for the next one.
    pub(crate) fn check_device(&mut self, cx: &mut Context, key: ConnKey) {
        self.change_session(cx, key, Session::check_time);
        self.follow_session(cx, key);
        self.check_keep_alive(cx, key);
    }

    /// Closes a device that has been silent for too long.
    pub(crate) fn check_keep_alive(&mut self, cx: &mut Context, key: ConnKey) {
        let connection = &mut self[key];
        let result = match connection.device().silence_end() {
            None => return,
            Some(end) if end > cx.now => {
                connection.final_read = FinalRead::NotNeeded;
                Err(end)
            }
            // A packet may be unread, because the device has had to wait.
            Some(_) => connection.read_finally(cx),
        };
        match result {
            Ok(()) => self.finish_session(cx, key, End::Silent),
            Err(again) => self.schedule_timer(key, again),
        }
    }
}
