//! Copies the messages of clients to other servers. This is the copy stage of the delivery pipeline
//! on the shard that owns the routes.
//!
//! A server of dialect two gets a message once, with the names of the queue groups for which one of
//! its members was chosen. A server of dialect one gets it once for its subscriptions outside queue
//! groups, and once more for each chosen member.

use super::Routes;
use super::passing::via_of;
use crate::accounts::AccountId;
use crate::engine::deliver::{Fanout, Wire};
use crate::engine::peers::Envelope;
use crate::interest::{ConnKey, Group, Target};
use crate::proto::Run;
use crate::proto::route::Dialect;
use crate::proto::route::write::{self, LineStart};

/// Subscription on another server that receives the current message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiver {
    target: Target,
    is_member: bool,
}

impl Wire for Routes {
    #[inline]
    fn start_of_line<'b>(
        &self,
        route: ConnKey,
        account: AccountId,
        has_headers: bool,
        buffer: &'b mut Option<LineStart>,
    ) -> Option<&'b [u8]> {
        let session = self.sessions.get(&route.0)?;
        let is_unchanged =
            session.progress.dialect() == Dialect::Two && (session.has_headers || !has_headers);
        // The caller would count a message of the system account.
        if !is_unchanged || self.names.is_system(account) {
            return None;
        }
        self.names
            .message_start(account, session.is_pinned, has_headers, buffer)
    }

    /// # Cost
    /// Each copy is charged by the fan-out.
    fn copy(&mut self, fanout: &mut Fanout<'_>, message: &Envelope<'_>, run: Option<&Run<'_>>) {
        self.choose_receivers(fanout, message);
        if !message.groups.is_empty() {
            self.passing.remember(message);
        }
        match run {
            None => self.send(fanout, message),
            Some(run) => self.send_run(fanout, message, run),
        }
    }
}

impl Routes {
    /// Selects the routes and the members of queue groups that receive a message.
    fn choose_receivers(&mut self, fanout: &mut Fanout<'_>, message: &Envelope<'_>) {
        let set = fanout.set;
        self.receivers.clear();
        if message.to_plain {
            for &target in set.plain.walk(&mut fanout.meter) {
                if !self.receivers.iter().any(|r| r.target.conn == target.conn) {
                    self.receivers.push(Receiver {
                        target,
                        is_member: false,
                    });
                }
            }
        }
        while let Some(group) = fanout.next_group() {
            let member = fanout
                .choose_here(group)
                .and_then(|first| match message.forwarded {
                    None => group.members.get(first),
                    Some(_) => self.find_next_member(fanout, group, first, message),
                });
            match member {
                Some(&target) => self.receivers.push(Receiver {
                    target,
                    is_member: true,
                }),
                None => fanout.leave_unserved(group.name_hash),
            }
        }
        self.receivers
            .sort_by_key(|receiver| receiver.target.conn.0);
    }

    /// Returns the first member from the index `first` on whose server can take a message that is
    /// only for this group. The module [`passing`](super::passing) has the rules.
    #[cold]
    fn find_next_member<'a>(
        &self,
        fanout: &mut Fanout<'_>,
        group: &'a Group,
        first: usize,
        message: &Envelope<'_>,
    ) -> Option<&'a Target> {
        let may_return = message.origin.shard == fanout.cx.shard && group.remote_weight > 0;
        let (set, meter) = (fanout.set, &mut fanout.meter);
        let (before, after) = group.members.walk(meter).split_at(first);
        let mut refused = None;
        after.iter().chain(before).find(|member| {
            let is_new = refused.replace(member.conn) != Some(member.conn);
            let info = is_new.then(|| self.mesh.info(member.conn)).flatten();
            info.is_some_and(|info| {
                let is_plain = |target: &Target| target.conn == member.conn;
                let mut is_exact = || {
                    info.dialect() == Dialect::One || set.plain.position(meter, is_plain).is_none()
                };
                info.via || !may_return && is_exact()
            })
        })
    }

    /// Sends the `run` that begins with the plain `message` to the selected receivers.
    ///
    /// # Cost
    /// Each copy is charged by the fan-out.
    #[inline(never)]
    fn send_run(&mut self, fanout: &mut Fanout<'_>, message: &Envelope<'_>, run: &Run<'_>) {
        let mut receivers = std::mem::take(&mut self.receivers);
        receivers.retain(|Receiver { target, .. }| {
            let mut buffer = None;
            let start = self.start_of_line(target.conn, message.account, false, &mut buffer);
            let Some(start) = start.filter(|_| !fanout.split(target).1.is_traced()) else {
                return true;
            };
            self.line.clear();
            for part in [start, message.subject, b" "] {
                self.line.extend_from_slice(part);
            }
            fanout.append_run(target, &self.line, run);
            false
        });
        self.receivers = receivers;
        if !self.receivers.is_empty() {
            for (tail, body_len) in run.messages() {
                let message = Envelope {
                    tail,
                    body_len,
                    ..*message
                };
                self.send(fanout, &message);
            }
        }
    }

    /// Sends a message to the selected receivers.
    ///
    /// # Cost
    /// Each copy is charged by the fan-out.
    #[inline(always)]
    fn send(&mut self, fanout: &mut Fanout<'_>, message: &Envelope<'_>) {
        let (set, line) = (fanout.set, &mut self.line);
        for receivers in self
            .receivers
            .chunk_by(|a, b| a.target.conn == b.target.conn)
        {
            let first = &receivers[0].target;
            let Some(session) = self.sessions.get(&first.conn.0) else {
                continue;
            };
            if session.progress.dialect() == Dialect::One {
                for Receiver { target, .. } in receivers {
                    line.clear();
                    line.extend_from_slice(set.start_before(target));
                    line.extend_from_slice(set.prefix(target));
                    // Without its first letter, the prefix is that of a MSG line.
                    line.remove(0);
                    append(fanout, target, line, message, &[], session.has_headers);
                }
                continue;
            }
            line.clear();
            if let Some(via) = via_of(message, || self.mesh.info(first.conn)) {
                write::via(line, via);
            }
            let has_headers = message.headers_len > 0 && session.has_headers;
            self.names
                .write_message_start(line, message.account, session.is_pinned, has_headers);
            line.extend_from_slice(message.subject);
            line.push(b' ');
            let sent = append(fanout, first, line, message, receivers, session.has_headers);
            if self.names.is_system(message.account)
                && let Some(payload_bytes) = sent
            {
                fanout.uncount(first, payload_bytes);
            }
        }
    }
}

/// Completes `line`, which ends after the subject or the sid, and appends it with the body to the
/// outbox of `target`. The line names the groups of the members among `receivers`. Returns the
/// size of the body in bytes, or `None` if the route cannot take the message.
///
/// # Cost
/// Linear in the appended bytes, which the fan-out charges.
#[inline(always)]
fn append(
    fanout: &mut Fanout<'_>,
    target: &Target,
    line: &mut Vec<u8>,
    message: &Envelope<'_>,
    receivers: &[Receiver],
    accepts_headers: bool,
) -> Option<usize> {
    let mut members = receivers
        .iter()
        .filter(|receiver| receiver.is_member)
        .peekable();
    let (mut rest, mut skipped) = (message.tail, 0);
    if members.peek().is_some() || message.headers_len > 0 && !accepts_headers {
        let words = message.line();
        match (members.peek(), words.reply) {
            (None, _) => {}
            (Some(_), None) => line.extend_from_slice(b"| "),
            (Some(_), Some(_)) => line.extend_from_slice(b"+ "),
        }
        let names =
            members.map(|member| fanout.subs[member.target.sub].queue().unwrap_or_default());
        for word in words.reply.into_iter().chain(names) {
            line.extend_from_slice(word);
            line.push(b' ');
        }
        skipped = message.write_sizes(line, &words, accepts_headers);
        rest = message
            .tail
            .get(message.line_len() + skipped..)
            .unwrap_or_default();
    }
    let is_sent = fanout.append_to_route(target, |connection, pool| {
        connection.outbox.push(pool, line, rest);
        if let Some(body) = message.shared_body {
            connection.outbox.push_shared(pool, body, skipped);
        }
        message.body_len - skipped
    });
    let (cx, connection) = fanout.split(target);
    if is_sent && connection.is_traced() {
        let end = if line.ends_with(b"\n") {
            0
        } else {
            message.line_len()
        };
        connection.trace_sent(cx, &[line, &rest[..end]].concat());
    }
    is_sent.then_some(message.body_len - skipped)
}
