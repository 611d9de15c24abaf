//! The copies of a message for [devices](crate::client::device).

use std::mem;

use super::Fanout;
use crate::engine::peers::Envelope;
use crate::engine::schedule::prices::SESSION_WORK;
use crate::interest::{ConnKey, Target};
use crate::meter::SKIP_WORK;
use crate::mqtt::{Arrival, Packets, Publication, Terms, is_direct, is_hidden};
use crate::proto::mqtt::Version;
use crate::proto::mqtt::write::Head;
use crate::proto::route::split_stream_reply;

impl Fanout<'_> {
    /// Copies a message as a PUBLISH with QoS 0, or passes it to the session.
    /// Returns `false` if the device cannot receive it.
    ///
    /// # Cost
    /// Linear in the length of the subject, and in the bytes that it appends. Both are charged.
    #[inline(never)]
    pub(super) fn copy_to_device(&mut self, target: &Target, message: &Envelope<'_>) -> bool {
        let key = target.conn;
        let own = self.subs[target.sub].parent().unwrap_or(target.sub);
        let (sub, is_own_account) = (&self.subs[own], own == target.sub);
        let (headers, payload) = message.split_body();
        let reply = message.is_from_stream.then(|| message.line().reply);
        let stored = reply.flatten().and_then(split_stream_reply);
        let subject = match stored {
            Some((_, stored)) => stored,
            None if is_own_account => message.subject,
            None => (self.set.prefix(target).split(|&byte| byte == b' ').nth(1))
                .unwrap_or(message.subject),
        };
        self.meter.charge(SKIP_WORK + subject.len() + headers.len());
        let connection = &mut self.connections[key];
        if !connection.is_open() || !is_direct(sub.sid()) && !is_own_account {
            return false;
        } else if !is_direct(sub.sid()) {
            let arrival = Arrival {
                sid: sub.sid(),
                subject,
                reply: message.line().reply.unwrap_or_default(),
                stored,
                body: [headers, payload],
            };
            let mut out = mem::take(&mut self.cx.device_packets);
            connection.call_session(self.cx, &mut out, |it, around| it.receive(around, &arrival));
            return self.end_call(key, out, payload.len());
        }
        let has_permits = (connection.permissions()).is_some_and(|it| it.responses().is_some());
        let device = connection.device();
        let terms = device.terms;
        let is_visible = !is_hidden(sub.subject(), subject);
        let Some(session) = device.session().filter(|_| is_visible) else {
            return false;
        };
        let reply = match stored {
            _ if terms.version == Version::V3 => None,
            Some((receipt, _)) => Some(receipt),
            None => message.line().reply,
        };
        let mut copy = Publication {
            subject,
            reply: reply.unwrap_or_default(),
            headers,
            payload,
            filter_id: 0,
        };
        let is_published_here = is_own_account && !message.is_imported && stored.is_none();
        let found = session.direct_head(sub.sid(), &copy, is_published_here);
        let is_paused = session.is_paused();
        // Also if the stored copy is delivered, because only this one has a checked reply subject.
        if has_permits && !copy.reply.is_empty() {
            self.watch(own);
        }
        let Some((head, id)) = found else {
            return true;
        };
        copy.filter_id = id;
        if is_paused {
            let mut out = mem::take(&mut self.cx.device_packets);
            let connection = &mut self.connections[key];
            connection.call_session(self.cx, &mut out, |it, around| it.keep(around, head, &copy));
            return self.end_call(key, out, payload.len());
        }
        let is_copied = self.append_packet(key, &terms, head, &copy);
        self.subs[own].delivered += u64::from(is_copied);
        is_copied
    }

    #[inline]
    fn append_packet(
        &mut self,
        key: ConnKey,
        terms: &Terms,
        head: Head,
        copy: &Publication<'_>,
    ) -> bool {
        let (line, encoder) = (&mut self.scratch.line, &mut self.cx.device_packets.encoder);
        let payload = copy.payload;
        line.clear();
        encoder
            .push_head(line, (terms, self.cx.now), head, copy)
            .is_some()
            && self.append_to_connection(key, 1, |outbox, pool, head| {
                outbox.push(pool, head, payload);
                payload.len()
            })
    }

    /// Sends the packets that a message of `bytes` has caused in a session, which has received it.
    fn end_call(&mut self, key: ConnKey, mut out: Packets, bytes: usize) -> bool {
        if !out.bytes.is_empty() {
            self.append_to_connection(key, out.messages, |outbox, pool, _| {
                outbox.push(pool, &out.bytes, &[]);
                out.payload_bytes
            });
            out.clear();
        }
        self.cx.device_packets = out;
        self.connections.follow_session(self.cx, key);
        self.meter.charge(SESSION_WORK + bytes);
        self.progress.is_received = true;
        true
    }
}
