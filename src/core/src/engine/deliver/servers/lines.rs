//! Writes a message to the outbox of another server.
//!
//! A server gets a message once, with the names of the queue groups for which one of its members
//! was chosen. Only a route of dialect one gets it once for its subscriptions outside queue groups,
//! and once more for each chosen member.

use super::Receiver;
use super::passing::via_of;
use crate::engine::Limits;
use crate::engine::deliver::Fanout;
use crate::engine::peers::{Envelope, TraceId};
use crate::interest::ConnKey;
use crate::link::denials::denies_message;
use crate::mqtt::{RESERVED_PREFIX, message_in_answer};
use crate::permissions::Permissions;
use crate::proto::Run;
use crate::proto::leaf::LINE_BYTES_MAX;
use crate::proto::route::{Dialect, split_stream_reply, write};

/// Room for the sizes at the end of a line.
const SIZES_BYTES_MAX: usize = 32;

/// How the line for a server ends.
#[derive(Clone, Copy, Debug)]
struct Form {
    has_headers: bool,
    /// Whether the line has a size of the headers even if there are none.
    has_both_sizes: bool,
    is_counted: bool,
    /// Largest body in bytes that a leaf connection takes. `None` for other servers.
    body_bytes_max: Option<usize>,
}

impl Form {
    /// Returns the longest line that the server takes, in bytes.
    fn line_bytes_max(self, limits: &Limits) -> usize {
        self.body_bytes_max
            .map_or_else(|| limits.route_line_bytes_max(), |_| LINE_BYTES_MAX)
    }
}

impl Fanout<'_> {
    /// Sends the `run` that begins with the plain `message` to the `receivers` of one connection.
    ///
    /// # Cost
    /// Each copy is charged.
    pub(super) fn send_run(
        &mut self,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        run: &Run<'_>,
    ) {
        let set = self.set;
        let first = &receivers[0];
        let key = first.target.conn;
        let counted = self.subs[first.target.sub]
            .parent()
            .unwrap_or(first.target.sub);
        self.subs[counted].delivered += run.count() as u64 - 1;
        let wires = self.connections.wires();
        let mut buffer = None;
        if !first.is_shadow
            && !self.connections[key].is_traced()
            && let Some(wire) = wires
                .get(key)
                .filter(|it| run.bodies_len() <= it.body_bytes_max)
            && let Some(start) = wires.verbatim_start(wire, message.account, false, &mut buffer)
        {
            self.scratch.line.clear();
            for part in [start, message.subject, b" "] {
                self.scratch.line.extend_from_slice(part);
            }
            self.append_to_connection(key, run.count() as u64, |outbox, pool, line| {
                outbox.push_run(pool, line, run);
                run.bodies_len()
            });
            return;
        }
        for (tail, body_len) in run.messages() {
            let message = Envelope {
                tail,
                body_len,
                ..*message
            };
            for receivers in receivers.chunk_by(|a, b| a.copy_key(set) == b.copy_key(set)) {
                self.send(receivers, &message, None);
            }
        }
    }

    /// Sends a message to the `receivers` of one copy. `origin` is its cluster of leaves.
    pub(super) fn send(
        &mut self,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        origin: Option<&[u8]>,
    ) {
        match message.trace() {
            None => self.send_inlined::<false>(receivers, message, origin),
            Some(id) => self.send_traced(receivers, (id, message), origin),
        }
    }

    #[cold]
    fn send_traced(
        &mut self,
        receivers: &[Receiver],
        (id, message): (TraceId, &Envelope<'_>),
        origin: Option<&[u8]>,
    ) {
        if let Some(headers) = self.trace_to_server(&receivers[0].target, message, id) {
            self.send_with_headers(receivers, (message, &headers), origin);
        }
    }

    /// Sends a copy of a message with other headers.
    #[cold]
    fn send_with_headers(
        &mut self,
        receivers: &[Receiver],
        (message, headers): (&Envelope<'_>, &[u8]),
        origin: Option<&[u8]>,
    ) {
        let mut buffer = Vec::new();
        let copy = Envelope {
            is_special: false,
            ..message.with_headers(headers, &mut buffer)
        };
        self.send(receivers, &copy, origin);
    }

    /// Works like [`send`](Self::send) for the usual case, in which the compiler removes the loops.
    #[inline(never)]
    pub(super) fn send_to_one(&mut self, receiver: Receiver, message: &Envelope<'_>) {
        self.send_inlined::<false>(&[receiver], message, None);
    }

    /// Implements [`send`](Self::send). `IS_COUNTED` says that the slow subjects have seen the
    /// message.
    ///
    /// # Cost
    /// Each copy is charged.
    #[inline(always)]
    fn send_inlined<const IS_COUNTED: bool>(
        &mut self,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        origin: Option<&[u8]>,
    ) {
        if receivers[0].is_shadow
            && let Some(headers) = self.headers_for_importer(&receivers[0].target, message)
        {
            return self.send_with_headers(receivers, (message, &headers), origin);
        }
        let key = receivers[0].target.conn;
        let wires = self.connections.wires();
        let Some(wire) = wires.get(key) else {
            return;
        };
        // `VIA` cannot name an origin, and only a message that is passed on depends on it.
        let has_origin = |_: &_| wire.has_origins && !(wire.has_via && message.forwarded.is_some());
        let origin = origin.filter(has_origin);
        let form = Form {
            has_headers: message.headers_len > 0 && wire.has_headers,
            has_both_sizes: origin.is_some(),
            is_counted: !wires.is_uncounted(wire, message.account),
            body_bytes_max: wire.side.is_leaf().then_some(wire.body_bytes_max),
        };
        if !wire.is_plain && !IS_COUNTED {
            return match wire.dialect {
                Dialect::One => self.send_to_each(receivers, message, form),
                Dialect::Two if !wire.side.is_leaf() => {
                    self.send_with_slow_subjects(receivers, message, origin)
                }
                Dialect::Two => self.send_with_checks(receivers, message, form),
            };
        }
        let line = &mut self.scratch.line;
        line.clear();
        let account = || wires.account_name(message.account);
        if let Some(origin) = origin {
            let words = [&b"LMSG"[..], origin]
                .into_iter()
                .chain((!wire.is_pinned).then(account));
            words.for_each(|word| push_word(line, word));
        } else {
            if let Some(via) = via_of(message, wire) {
                write::via(line, via);
            }
            match wires.message_start(wire, message.account, form.has_headers, &mut None) {
                Some(start) => line.extend_from_slice(start),
                None => {
                    line.extend_from_slice(write::message_verb(form.has_headers));
                    push_word(line, account());
                }
            }
        }
        push_word(
            line,
            receivers[0]
                .imported_subject(self.set)
                .unwrap_or(message.subject),
        );
        self.finish_line(key, receivers, message, form);
    }

    /// Sends a message on a route or a gateway that has slow or wrapped subjects. It lags for the
    /// publishers of the slow ones.
    #[cold]
    fn send_with_slow_subjects(
        &mut self,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        origin: Option<&[u8]>,
    ) {
        let key = receivers[0].target.conn;
        let wire = self.connections.wires().get(key);
        let wrapped = wire.and_then(|wire| {
            let wrapped = wire.wrapped.get(message.account, message.subject)?;
            // The other cluster serves all its queue groups with such an answer. A nats-server
            // would also send it to the other receivers.
            let is_safe = match wire.has_via {
                true => self.set.groups.is_empty(),
                false => self.set.is_only_for(key, &mut self.meter),
            };
            is_safe.then_some(wrapped)
        });
        let subject = wrapped.as_deref().unwrap_or(message.subject);
        self.send_inlined::<true>(
            receivers,
            &Envelope {
                subject,
                ..*message
            },
            origin,
        );
        let pending = self.connections[key].outbox.pending_bytes();
        if let Some(wire) = self.connections.wires_mut().get_mut(key) {
            self.meter
                .charge(wire.slow_subjects.count() * message.subject.len());
            let (from, sent) = (
                (message.origin, message.account),
                (message.subject, message.body_len),
            );
            if !message.may_be_imported_reply()
                && wire.slow_subjects.add(from, sent, pending, self.cx.now)
            {
                self.note_lag(receivers[0].conn);
            }
        }
    }

    /// Sends a message on a leaf connection that has deny lists, reply permits or wrapped reply
    /// subjects.
    #[inline(never)]
    fn send_with_checks(&mut self, receivers: &[Receiver], message: &Envelope<'_>, form: Form) {
        let key = receivers[0].target.conn;
        let Some(wire) = self.connections.wires().get(key) else {
            return;
        };
        let subject = receivers[0]
            .imported_subject(self.set)
            .unwrap_or(message.subject);
        let (mut message, mut form, mut tail) = (*message, form, Vec::new());
        if (wire.denials.as_ref()).is_some_and(|it| hides_denied_subject(it, subject, &message)) {
            self.meter.charge(message.tail.len());
            // In a queue group, another member may be allowed to get the message.
            let is_for_one = receivers.iter().all(|it| it.group.is_none());
            match emptied_for_session(&message, &mut tail).filter(|_| is_for_one) {
                Some(empty) => (message, form.has_headers) = (empty, false),
                None => return,
            }
        }
        let message = &message;
        let line = &mut self.scratch.line;
        line.clear();
        if let Some(via) = via_of(message, wire) {
            write::via(line, via);
        }
        line.extend_from_slice(if form.has_headers { b"HMSG " } else { b"LMSG " });
        let wrapped = wire.wrapped.get(self.connections[key].account(), subject);
        push_word(line, wrapped.as_deref().unwrap_or(subject));
        self.finish_line(key, receivers, message, form);
        if (self.connections[key].permissions()).is_some_and(|it| it.responses().is_some()) {
            self.watch(receivers[0].target.sub);
        }
    }

    /// Returns whether a leaf connection takes a message of this size, and counts it if not.
    #[inline(always)]
    fn fits_leaf(
        &mut self,
        key: ConnKey,
        message: &Envelope<'_>,
        line_len: usize,
        body_len: usize,
        body_bytes_max: usize,
    ) -> bool {
        let fits = body_len <= body_bytes_max && line_len <= LINE_BYTES_MAX;
        if !fits {
            self.connections
                .count_oversized(self.cx, key, message.subject);
        } else if body_len > LINE_BYTES_MAX
            && let Some(wire) = self.connections.wires().get(key)
        {
            wire.largest_body.update(|it| it.max(body_len));
        }
        fits
    }

    /// Sends a message to each of the `receivers` on a route of dialect one.
    ///
    /// # Cost
    /// Each copy is charged.
    #[inline(never)]
    fn send_to_each(&mut self, receivers: &[Receiver], message: &Envelope<'_>, form: Form) {
        for Receiver { target, .. } in receivers {
            let line = &mut self.scratch.line;
            line.clear();
            line.extend_from_slice(self.set.start_before(target));
            line.extend_from_slice(self.set.prefix(target));
            // Without its first letter, the prefix is that of a MSG line.
            line.remove(0);
            self.finish_line(target.conn, &[], message, form);
        }
    }

    /// Completes the line, which ends after the subject or the sid, and appends it with the body to
    /// the outbox of `key`. The line names the groups of the members among `receivers`.
    ///
    /// # Cost
    /// Linear in the appended bytes, which are charged.
    #[inline(always)]
    fn finish_line(
        &mut self,
        key: ConnKey,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        form: Form,
    ) {
        let line = &mut self.scratch.line;
        let members = receivers.iter().filter(|it| it.group.is_some());
        let has_members = members.clone().next().is_some();
        let mut rest = message.tail;
        let mut rest_of_line = message.line_len();
        let mut skipped = 0;
        if has_members || !form.has_headers && (message.headers_len > 0 || form.has_both_sizes) {
            let words = message.line();
            match (has_members, words.reply) {
                (false, _) => {}
                (true, None) => line.extend_from_slice(b"| "),
                (true, Some(_)) => line.extend_from_slice(b"+ "),
            }
            if let Some(reply) = words.reply {
                push_word(line, reply);
            }
            for (place, member) in members.enumerate() {
                let name = self.subs[member.target.sub].queue().unwrap_or_default();
                // Long names must not cost the other subscribers their message.
                let len = line.len() + name.len() + SIZES_BYTES_MAX;
                match place > 0 && len > form.line_bytes_max(&self.cx.config.limits) {
                    true => self
                        .connections
                        .count_oversized(self.cx, key, message.subject),
                    false => push_word(line, name),
                }
            }
            if form.has_both_sizes && !form.has_headers {
                line.extend_from_slice(b"0 ");
            }
            skipped = message.write_sizes(line, &words, form.has_headers);
            rest = rest.get(rest_of_line + skipped..).unwrap_or_default();
            rest_of_line = 0;
        }
        let body_len = message.body_len - skipped;
        let line_len = line.len() + rest_of_line;
        if form
            .body_bytes_max
            .is_some_and(|max| !self.fits_leaf(key, message, line_len, body_len, max))
        {
            return;
        }
        let is_sent = self.append_to_connection(
            key,
            form.is_counted.into(),
            #[inline(always)]
            |outbox, pool, line| {
                outbox.push(pool, line, rest);
                if let Some(body) = message.shared_body {
                    outbox.push_shared(pool, body, skipped);
                }
                if form.is_counted { body_len } else { 0 }
            },
        );
        let connection = &self.connections[key];
        if is_sent && connection.is_traced() {
            connection.trace_sent(
                self.cx,
                &[&self.scratch.line, &rest[..rest_of_line]].concat(),
            );
        }
    }
}

/// Returns whether a message on an allowed `subject` has a stored message whose subject is denied.
/// The match has seen neither its reply subject nor its body.
#[inline]
fn hides_denied_subject(denials: &Permissions, subject: &[u8], message: &Envelope<'_>) -> bool {
    if !message.is_from_stream && !subject.starts_with(RESERVED_PREFIX) {
        return false;
    }
    let (headers, payload) = message.split_body();
    let stored = message.line().reply.and_then(split_stream_reply);
    denies_message(denials, (stored.map_or(subject, |it| it.1), headers), None)
        || message_in_answer(subject, payload)
            .is_some_and(|(own, headers)| denies_message(denials, (own.as_bytes(), &headers), None))
}

/// Returns a delivery to the session of a device without its subject and body, or `None` for any
/// other message. The session acknowledges that. Withheld ones would stay pending, and fill its
/// consumer. The new tail is encoded in `buffer`.
#[cold]
fn emptied_for_session<'a>(
    message: &Envelope<'a>,
    buffer: &'a mut Vec<u8>,
) -> Option<Envelope<'a>> {
    let reply = message
        .line()
        .reply
        .filter(|_| message.subject.starts_with(RESERVED_PREFIX));
    let reply = [split_stream_reply(reply?)?.0, b"@$MQTT.withheld"].concat();
    Some(Envelope {
        tail: Envelope::write_tail(buffer, [Some(&reply), None], b"0", Some(b"")),
        body_len: 0,
        headers_len: 0,
        shared_body: None,
        ..*message
    })
}

#[inline(always)]
fn push_word(line: &mut Vec<u8>, word: &[u8]) {
    line.extend_from_slice(word);
    line.push(b' ');
}
