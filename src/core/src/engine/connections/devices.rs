//! What differs for the connection of a [device](crate::client::device). It gets no lines of the
//! NATS protocol, and no PINGs.

use super::{Connection, Connections, Farewell};
use crate::client::CloseReason;
use crate::client::device::{Device, Phase};
use crate::engine::Level;
use crate::engine::context::Context;
use crate::interest::ConnKey;
use crate::port::PortKind;
use crate::proto::mqtt::{ConnectCode, write};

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
}

impl Connections {
    /// Answers the CONNECT of a device that ends for `reason`, if it has no answer yet. MQTT 3.1.1
    /// has no other error.
    pub(super) fn refuse_connect(&mut self, cx: &mut Context, key: ConnKey, reason: CloseReason) {
        let code = match (self[key].device().phase(), reason) {
            (Phase::Connected, _) | (_, CloseReason::AuthenticationTimeout) => return,
            (
                _,
                CloseReason::MaxConnectionsExceeded | CloseReason::MaxAccountConnectionsExceeded,
            ) => ConnectCode::Unavailable,
            _ => ConnectCode::NotAuthorized,
        };
        self.send_bytes(cx, key, &write::connack(code));
    }

    /// Closes a device that has been silent for too long.
    pub(crate) fn check_keep_alive(&mut self, cx: &mut Context, key: ConnKey) {
        let connection = &mut self[key];
        let result = match connection.device().silence_end() {
            None => return,
            Some(end) if end > cx.now => Err(end),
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
