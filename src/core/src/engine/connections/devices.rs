//! What differs for the connection of a [device](crate::client::device). It gets no lines of the
//! NATS protocol, and no PINGs.

use std::mem;

use super::connection::FinalRead;
use super::{Connection, Connections, Farewell, Wait};
use crate::client::CloseReason;
use crate::client::device::{Activity, Device};
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::schedule::Class;
use crate::interest::ConnKey;
use crate::mqtt::{Packets, RESERVED_PREFIX, Session, Surroundings};
use crate::permissions::Permissions;
use crate::port::PortKind;
use crate::proto::mqtt::{ConnectCode, write};

/// Returns the surroundings for a connection with these `permissions` and `pending_bytes`.
#[inline]
pub(crate) fn surroundings<'a>(
    cx: &'a Context,
    permissions: Option<&'a Permissions>,
    pending_bytes: usize,
    out: &'a mut Packets,
) -> Surroundings<'a> {
    let limits = &cx.config.limits;
    Surroundings {
        now: cx.now,
        config: &cx.config.mqtt,
        permissions,
        pending_bytes,
        pending_bytes_max: limits.pending_bytes_max,
        payload_bytes_max: usize::try_from(limits.payload_bytes_max).unwrap_or(i32::MAX as usize),
        out,
    }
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
        if let Some(session) = device.and_then(|it| it.session()) {
            let permissions = self.rights.as_ref().map(|it| &**it.permissions());
            let around = &mut surroundings(cx, permissions, self.outbox.pending_bytes(), out);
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

    /// Answers the CONNECT of a device that ends for `reason`, if its login has not ended. MQTT
    /// 3.1.1 has no other error.
    pub(super) fn refuse_connect(&mut self, cx: &mut Context, key: ConnKey, reason: CloseReason) {
        let code = match reason {
            _ if self[key].device().session().is_some() => return,
            CloseReason::AuthenticationTimeout => return,
            CloseReason::MaxConnectionsExceeded | CloseReason::MaxAccountConnectionsExceeded => {
                ConnectCode::Unavailable
            }
            _ => ConnectCode::NotAuthorized,
        };
        self.send_bytes(cx, key, &write::connack(code, false));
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
        if let Err(again) = result {
            return self.schedule_timer(key, again);
        }
        cx.stats.stale_connections += 1;
        let text = format_args!("Stale Client Connection - Closing");
        cx.log.add(Level::Debug, &self[key].peer, text);
        self.end(cx, key, CloseReason::StaleConnection, Farewell::Linger);
    }
}
