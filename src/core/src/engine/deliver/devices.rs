//! The copies of a message for [devices](crate::client::device).

use std::mem;

use super::Fanout;
use crate::engine::peers::Envelope;
use crate::engine::schedule::prices::SESSION_WORK;
use crate::interest::{ConnKey, Target};
use crate::meter::SKIP_WORK;
use crate::mqtt::{Arrival, CERTIFICATES, Packets, is_direct, is_hidden};
use crate::proto::mqtt::topic;
use crate::proto::mqtt::write::{self, Head};
use crate::proto::route::split_stream_reply;

impl Fanout<'_> {
    /// Copies a message as a PUBLISH with QoS 0, which has neither headers nor a reply subject, or
    /// passes it to the session. Returns `false` if the device cannot receive it.
    ///
    /// # Cost
    /// Linear in the length of the subject, and in the bytes that it appends. Both are charged.
    #[inline(never)]
    pub(super) fn copy_to_device(&mut self, target: &Target, message: &Envelope<'_>) -> bool {
        let (key, own) = (
            target.conn,
            self.subs[target.sub].parent().unwrap_or(target.sub),
        );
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
                stored,
                body: [headers, payload],
            };
            let mut out = mem::take(&mut self.cx.device_packets);
            connection.call_session(self.cx, &mut out, |it, around| it.receive(around, &arrival));
            return self.end_call(key, out, payload.len());
        }
        let Some(session) = connection.device().session() else {
            return false;
        };
        let is_published_here = is_own_account && !message.is_imported && stored.is_none();
        if is_hidden(sub.subject(), subject) {
            return false;
        } else if is_published_here && session.is_stored(sub.sid(), headers) {
            return true;
        }
        let head = Head {
            is_retained: subject.starts_with(CERTIFICATES),
            ..Head::default()
        };
        if session.is_paused() {
            let (mut out, parts) = (mem::take(&mut self.cx.device_packets), [subject, payload]);
            connection.call_session(self.cx, &mut out, |it, around| it.keep(around, head, parts));
            return self.end_call(key, out, payload.len());
        }
        let is_copied = self.append_packet(key, head, subject, payload);
        self.subs[own].delivered += u64::from(is_copied);
        is_copied
    }

    #[inline]
    fn append_packet(&mut self, key: ConnKey, head: Head, subject: &[u8], payload: &[u8]) -> bool {
        let scratch = &mut *self.scratch;
        scratch.topic.clear();
        scratch.line.clear();
        topic::push_topic(&mut scratch.topic, subject).is_some()
            && write::publish_head(&mut scratch.line, head, &scratch.topic, payload.len()).is_some()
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
