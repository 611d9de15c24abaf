//! Sends messages of clients to other servers.
//!
//! A server of dialect two gets a message once, with the names of the queue groups for which one of
//! its members was chosen. A server of dialect one gets it once for its subscriptions outside queue
//! groups, and once more for each chosen member.

use super::passing::via_of;
use super::{Engine, Routes, trace_sent};
use crate::client::ChunkPool;
use crate::client::outbox::Outbox;
use crate::engine::Edge;
use crate::engine::connection::Peer;
use crate::engine::fanout::Fanout;
use crate::engine::records::{GroupList, Message, Origin};
use crate::engine::tail::{write_tail, write_tail_line};
use crate::interest::{ConnKey, Group, Target};
use crate::meter::CHOICE_WORK;
use crate::proto::Run;
use crate::proto::route::{Dialect, GLOBAL_ACCOUNT, write};

/// Subscription on a peer server that receives the current message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiver {
    target: Target,
    /// Index of the queue group in the match result. `None` for non-queue subscriptions.
    group: Option<usize>,
}

/// Protocol line of a message sent to a peer server, kept for the trace log.
#[derive(Debug)]
pub(super) struct SentLine {
    to: Peer,
    line: Vec<u8>,
}

impl SentLine {
    /// Copies the protocol line out of a message that is split into `start` and `tail`.
    #[cold]
    fn new(to: Peer, start: &[u8], tail: &[u8]) -> Self {
        let rest = tail.split(|&byte| byte == b'\n').next();
        let line = [start, rest.unwrap_or_default()].concat();
        SentLine { to, line }
    }
}

impl Engine {
    /// Sends a client's message to peer servers. If `run` is `Some`, all of its messages are sent,
    /// and `message` must be the first.
    ///
    /// Returns a lagging route if the publisher should slow down for it.
    ///
    /// # Cost
    /// Each copy is charged by [`Fanout::enqueue_up_to`].
    #[inline(never)]
    pub(in crate::engine) fn deliver_to_routes(
        &mut self,
        edge: &mut impl Edge,
        origin: Origin,
        message: &Message<'_>,
        run: &mut Option<Run<'_>>,
    ) -> Option<ConnKey> {
        if message.rechosen.is_some() {
            // The shard that has forwarded the message has also announced that its members left.
            self.apply_interest(edge);
        }
        // Another server must know the subscription for a reply before it gets the request.
        if self
            .interest
            .clients()
            .is_some_and(|clients| clients.has_changes())
        {
            self.announce_subscriptions();
        }
        let mut routes = self.routes.take()?;
        let hint = &mut self.peer_hints[usize::from(origin.shard)];
        let found =
            self.interest
                .match_subject(crate::interest::AccountId::DEFAULT, message.subject, hint);
        let lag_bytes = self.config.limits.pending_bytes_max / 2;
        let is_from_route = message
            .rechosen
            .is_some_and(|r| r.origin.shard == self.shard);
        let mut fanout = self.fanout(found, origin.key, None);
        fanout.lag_bytes = lag_bytes;
        // Queue groups without a member on any route.
        let mut unserved = GroupList::default();
        routes.choose_receivers(&mut fanout, message, is_from_route, &mut unserved);
        if !message.groups.is_empty() {
            routes.passing.remember(message, origin);
        }
        let messages = match run.take() {
            None => {
                routes.send(&mut fanout, message);
                1
            }
            Some(run) => {
                for tail in run.tails() {
                    routes.send(&mut fanout, &Message { tail, ..*message });
                }
                run.count() as u64
            }
        };
        let is_plain = fanout.is_plain();
        let tally = fanout.tally;
        for SentLine { to, line } in routes.sent_lines.drain(..) {
            trace_sent(&mut self.log, &to, &line);
        }
        self.routes = Some(routes);
        self.count(&tally);
        self.stats.crossed_in += messages;
        if !is_plain {
            self.deferred.watched.clear();
            self.close_slow_consumers(edge);
        }
        let is_unanswered = message.wants_no_responders && tally.copies == 0;
        if is_unanswered || unserved.len() > 0 {
            self.handle_unserved(edge, origin, message, &unserved, is_unanswered);
        }
        tally.lagging_subscriber
    }
}

impl Routes {
    /// Selects the routes and remote queue group members that receive a message. Groups with no
    /// remote member are added to `unserved`.
    fn choose_receivers(
        &mut self,
        fanout: &mut Fanout<'_>,
        message: &Message<'_>,
        is_from_route: bool,
        unserved: &mut GroupList,
    ) {
        let set = fanout.set;
        self.receivers.clear();
        if message.to_plain {
            for &target in set.plain.walk(&mut fanout.tally.meter) {
                if !self.receivers.iter().any(|r| r.target.conn == target.conn) {
                    let group = None;
                    self.receivers.push(Receiver { target, group });
                }
            }
        }
        for name_hash in message.groups.iter() {
            fanout.tally.meter.charge(CHOICE_WORK);
            let at = set.group_position(name_hash);
            let member = at.and_then(|at| {
                let group = &set.groups[at];
                let first = fanout.rng.below(group.members.len());
                match message.rechosen {
                    None => group.members.get(first),
                    Some(_) => self.find_next_member(fanout, group, first, is_from_route),
                }
            });
            match member {
                Some(&target) => self.receivers.push(Receiver { target, group: at }),
                None => unserved.push(name_hash),
            }
        }
        self.receivers
            .sort_by_key(|receiver| (receiver.target.conn.0, receiver.group));
    }

    /// Returns the first member from the index `first` on whose server can take a message that is
    /// only for this group. The module [`passing`](super::passing) has the rules.
    #[cold]
    fn find_next_member<'a>(
        &self,
        fanout: &mut Fanout<'_>,
        group: &'a Group,
        first: usize,
        is_from_route: bool,
    ) -> Option<&'a Target> {
        let (set, meter) = (fanout.set, &mut fanout.tally.meter);
        let (before, after) = group.members.walk(meter).split_at(first);
        let mut refused = None;
        after.iter().chain(before).find(|member| {
            let is_new = refused.replace(member.conn) != Some(member.conn);
            let info = is_new.then(|| self.mesh.info(member.conn)).flatten();
            info.is_some_and(|info| {
                let is_plain = |target: &Target| target.conn == member.conn;
                let may_return = is_from_route && group.remote_weight > 0;
                let mut is_exact = || {
                    info.dialect() == Dialect::One || set.plain.position(meter, is_plain).is_none()
                };
                info.via || !may_return && is_exact()
            })
        })
    }

    /// Sends a message to the previously selected routes.
    ///
    /// # Cost
    /// Each copy is charged by [`Fanout::enqueue_up_to`].
    fn send(&mut self, fanout: &mut Fanout<'_>, message: &Message<'_>) {
        let sent_lines = &mut self.sent_lines;
        for receivers in self
            .receivers
            .chunk_by(|a, b| a.target.conn == b.target.conn)
        {
            let Some(session) = self.sessions.get(&receivers[0].target.conn.0) else {
                continue;
            };
            let has_headers = message.headers_len.is_some();
            let keeps_headers = has_headers && session.has_headers;
            let stripped;
            let (tail, body_len) = if has_headers && !keeps_headers {
                stripped = stripped_tail(message);
                let headers_len = message.headers_len.unwrap_or_default();
                (&stripped[..], message.body_len - headers_len)
            } else {
                (message.tail, message.body_len)
            };
            match session.progress.dialect() {
                Dialect::One => {
                    for receiver in receivers {
                        let (set, target) = (fanout.set, &receiver.target);
                        self.line.clear();
                        self.line.extend_from_slice(set.start_before(target));
                        self.line.extend_from_slice(set.prefix(target));
                        let line = &self.line[1..];
                        fanout.enqueue_up_to(target, 1, |connection, pool, _, _| {
                            if connection.is_traced {
                                sent_lines.push(SentLine::new(connection.peer, line, tail));
                            }
                            connection.outbox.push(pool, line, tail);
                            push_shared_body(&mut connection.outbox, pool, message, body_len)
                        });
                    }
                }
                Dialect::Two => {
                    self.line.clear();
                    if let Some(via) = via_of(message)
                        && self
                            .mesh
                            .info(receivers[0].target.conn)
                            .is_some_and(|info| info.via)
                    {
                        write::via(&mut self.line, via);
                    }
                    let verb: &[u8] = if keeps_headers { b"HMSG " } else { b"RMSG " };
                    for part in [verb, GLOBAL_ACCOUNT, b" ", message.subject, b" "] {
                        self.line.extend_from_slice(part);
                    }
                    let rest = push_groups(&mut self.line, fanout, receivers, message, tail);
                    let line = &self.line;
                    fanout.enqueue_up_to(&receivers[0].target, 1, |connection, pool, _, _| {
                        if connection.is_traced {
                            sent_lines.push(SentLine::new(connection.peer, line, rest));
                        }
                        connection.outbox.push(pool, line, rest);
                        push_shared_body(&mut connection.outbox, pool, message, body_len)
                    });
                }
            }
        }
    }
}

/// Appends the selected queue group names to an outgoing message's protocol line. Returns the part
/// of `tail` to send after them.
///
/// # Cost
/// Linear in the appended bytes, which are charged when the line is sent.
fn push_groups<'a>(
    line: &mut Vec<u8>,
    fanout: &Fanout<'_>,
    receivers: &[Receiver],
    message: &Message<'_>,
    tail: &'a [u8],
) -> &'a [u8] {
    if receivers.iter().all(|receiver| receiver.group.is_none()) {
        return tail;
    }
    let reply = message.publish().reply;
    match reply {
        Some(reply) => {
            line.extend_from_slice(b"+ ");
            line.extend_from_slice(reply);
        }
        None => line.push(b'|'),
    }
    let set = fanout.set;
    for at in receivers.iter().filter_map(|receiver| receiver.group) {
        line.push(b' ');
        line.extend_from_slice(set.groups[at].name(fanout.subs));
    }
    line.push(b' ');
    &tail[reply.map_or(0, |reply| reply.len() + 1)..]
}

/// Appends the last `body_len` bytes of the body of `message` to `outbox`, if the body is shared.
/// Returns `body_len`.
#[inline]
fn push_shared_body(
    outbox: &mut Outbox,
    pool: &mut ChunkPool,
    message: &Message<'_>,
    body_len: usize,
) -> usize {
    if let Some(body) = message.shared_body {
        outbox.push_shared(pool, body, message.body_len - body_len);
    }
    body_len
}

/// Encodes the tail of a message without its headers.
fn stripped_tail(message: &Message<'_>) -> Vec<u8> {
    let mut tail = Vec::new();
    if message.shared_body.is_some() {
        write_tail_line(&mut tail, &message.publish(), false);
    } else {
        write_tail(&mut tail, &message.publish(), false);
    }
    tail
}
