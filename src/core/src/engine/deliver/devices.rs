//! The copies of a message for [devices](crate::client::device).

use super::Fanout;
use crate::client::CloseReason;
use crate::client::device::RESERVED_PREFIX;
use crate::engine::Level;
use crate::engine::connections::Farewell;
use crate::engine::peers::Envelope;
use crate::interest::{ConnKey, Target};
use crate::meter::SKIP_WORK;
use crate::proto::mqtt::{topic, write};
use crate::proto::route::split_stream_reply;

/// Notice that a device has connected. Older connections with its client id must then end, on all
/// shards and servers of the account. [MQTT-3.1.4-2]
#[derive(Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) server_id: &'a str,
    pub(crate) cid: u64,
    pub(crate) client_id: &'a str,
}

impl<'a> Arrival<'a> {
    /// Returns the subject, to which each device subscribes. The id itself could be too long.
    pub(crate) fn subject(&self) -> Vec<u8> {
        let hash = crc32fast::hash(self.client_id.as_bytes());
        [RESERVED_PREFIX, format!("id.{hash:08x}").as_bytes()].concat()
    }

    pub(crate) fn payload(&self) -> String {
        format!("{} {} {}", self.server_id, self.cid, self.client_id)
    }

    fn parse(payload: &'a [u8]) -> Option<Self> {
        let mut words = str::from_utf8(payload).ok()?.splitn(3, ' ');
        Some(Arrival {
            server_id: words.next()?,
            cid: words.next()?.parse().ok()?,
            client_id: words.next()?,
        })
    }
}

impl Fanout<'_> {
    /// Copies a message as a PUBLISH with QoS 0, which has neither headers nor a reply subject.
    /// Returns `false` if the device cannot receive it.
    ///
    /// # Cost
    /// Linear in the length of the subject, and in the bytes that it appends. Both are charged.
    #[inline(never)]
    pub(super) fn copy_to_device(&mut self, target: &Target, message: &Envelope<'_>) -> bool {
        let own = self.subs[target.sub].parent().unwrap_or(target.sub);
        let pattern = self.subs[own].subject();
        let payload = message.split_body().1;
        if pattern.starts_with(RESERVED_PREFIX) {
            self.follow_arrival(target.conn, payload);
            return false;
        }
        let subject = match message
            .is_from_stream
            .then(|| message.line().reply)
            .flatten()
            .and_then(split_stream_reply)
        {
            Some((_, stored)) => stored,
            None if own == target.sub => message.subject,
            None => self
                .set
                .prefix(target)
                .split(|&byte| byte == b' ')
                .nth(1)
                .unwrap_or(message.subject),
        };
        self.meter.charge(SKIP_WORK + subject.len());
        // [MQTT-4.7.2-1]
        let is_hidden = subject.starts_with(b"$") && matches!(pattern, [b'*' | b'>', ..]);
        let scratch = &mut *self.scratch;
        scratch.topic.clear();
        scratch.line.clear();
        if is_hidden
            || topic::push_topic(&mut scratch.topic, subject).is_none()
            || write::publish_head(&mut scratch.line, &scratch.topic, payload.len()).is_none()
        {
            return false;
        }
        let is_copied = self.append_to_connection(target.conn, 1, |outbox, pool, head| {
            outbox.push(pool, head, payload);
            payload.len()
        });
        self.subs[own].delivered += u64::from(is_copied);
        is_copied
    }

    /// Ends a device if `notice` names a later connection with its client id.
    #[cold]
    fn follow_arrival(&mut self, key: ConnKey, notice: &[u8]) {
        let connection = &mut self.connections[key];
        let cid = connection.peer.cid;
        let Some(new) = Arrival::parse(notice).filter(|_| connection.is_open()) else {
            return;
        };
        let is_later = new.server_id != self.cx.config.info.server_id || new.cid > cid;
        if is_later && new.client_id == connection.device().client_id() {
            // The will would follow the first messages of the new connection.
            connection.device().take_will();
            let text = format_args!("Replaced by a connection with the same client id");
            self.cx.log.add(Level::Info, &connection.peer, text);
            self.connections.end(
                self.cx,
                key,
                CloseReason::DuplicateClientId,
                Farewell::Linger,
            );
        }
    }
}
