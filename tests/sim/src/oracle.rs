//! Checks the history of a simulation against the delivery guarantees of the server:
//!
//! | guarantee | meaning | function |
//! | --- | --- | --- |
//! | D1 | Every plain subscription receives all matching messages. | `check_complete` |
//! | D2 | A subscription receives a message only once. | `check_received` |
//! | D2 | Exactly one member of each queue group receives a message. | `check_groups` |
//! | D3 | Messages of one publisher arrive in the order of publication. | `check_order` |
//! | D4 | Subject, reply subject, headers and payload do not change. | `client::record_message` |
//! | D5 | No client receives a message without a matching subscription. | `check_received` |
//! | D6 | UNSUB with a maximum delivers exactly this number. | `check_received`, `check_complete` |
//! | D7 | After UNSUB and a PONG, no more messages arrive. | `check_received` |
//! | D8 | A confirmed operation is in effect on all shards. | `check_complete` |
//!
//! See [`history`](crate::history) for when an operation is confirmed. Between sending and
//! confirmation, an operation may or may not be in effect.

mod statuses;

use gnatsd_core::subject;

use crate::history::{Conn, Fault, Finding, History, Msg, MsgId, NEVER, SECRET, Sub, SubId, Tick};

/// Checks a simulation history against the delivery guarantees, using precomputed lookup tables.
struct Judge<'a> {
    history: &'a History,
    /// Precomputed match result for every pattern and subject pair in the history.
    matches: Vec<bool>,
    /// For each message, the time by which the server is known to have processed it.
    confirmed: Vec<Tick>,
    /// For each subscription, the time by which the server is known to have processed it.
    in_force_since: Vec<Tick>,
    /// For each subscription, the matching messages in publish order.
    messages: Vec<Vec<MsgId>>,
    /// For each subscription, the received messages in publish order, with their first delivery
    /// times.
    received: Vec<Vec<(MsgId, Tick)>>,
    /// Time from which the members of queue groups on other servers may have been unreachable.
    routes_fail_from: Tick,
    /// Whether a message may reach a subscription twice through a tree of leaves.
    has_two_ways: &'a dyn Fn(&Msg) -> bool,
    /// Whether later messages may overtake a message on another connection between servers.
    may_be_late: &'a dyn Fn(&Msg) -> bool,
    findings: Vec<Finding>,
}

/// Checks the history of a simulation and returns all faults.
pub fn judge(history: &History) -> Vec<Finding> {
    let mut judge = Judge::new(history);
    for sub in 0..history.subs.len() {
        judge.check_received(sub);
        // If a queue group has only one member, it must receive everything that a plain
        // subscription would.
        let queue = history.subs[sub].queue;
        let members = |q| history.subs.iter().filter(|s| s.queue == Some(q)).count();
        if queue.is_none_or(|q| members(q) == 1) {
            judge.check_complete(sub);
            judge.check_gaps(sub);
        }
    }
    judge.check_groups();
    for conn in 0..history.conns.len() {
        judge.check_order(conn);
        if !history.is_stopped {
            judge.check_answers(conn);
        }
    }
    if !history.is_stopped {
        for msg in 0..history.msgs.len() {
            judge.check_statuses(msg);
        }
    }
    let mut findings = history.findings.clone();
    findings.append(&mut judge.findings);
    findings
}

/// Checks the history of a cluster for the faults that no failure of the network excuses: messages
/// that are repeated, reordered, changed or unexpected, and operations without a response. Routes
/// may be lost from the time `routes_fail_from`. A message that `has_two_ways` to a subscription
/// may arrive twice, and one that `may_be_late` out of order.
pub(crate) fn judge_received(
    history: &History,
    routes_fail_from: Tick,
    has_two_ways: &dyn Fn(&Msg) -> bool,
    may_be_late: &dyn Fn(&Msg) -> bool,
) -> Vec<Finding> {
    let mut judge = Judge::new(history);
    // A publisher's server does not confirm that the other servers have handled a message.
    judge.confirmed.fill(NEVER);
    judge.routes_fail_from = routes_fail_from;
    judge.has_two_ways = has_two_ways;
    judge.may_be_late = may_be_late;
    for sub in 0..history.subs.len() {
        judge.check_received(sub);
    }
    judge.check_groups();
    for conn in 0..history.conns.len() {
        judge.check_order(conn);
        judge.check_answers(conn);
    }
    [history.findings.clone(), judge.findings].concat()
}

impl<'a> Judge<'a> {
    fn new(history: &'a History) -> Self {
        let names = history.names_len();
        let mut judge = Judge {
            history,
            matches: vec![false; names * names],
            confirmed: history
                .msgs
                .iter()
                .map(|m| history.conns[m.conn].confirmed(m.pos))
                .collect(),
            in_force_since: history
                .subs
                .iter()
                .map(|s| history.conns[s.conn].confirmed(s.pos))
                .collect(),
            messages: Vec::new(),
            received: Vec::new(),
            routes_fail_from: NEVER,
            has_two_ways: &|_| false,
            may_be_late: &|_| false,
            findings: Vec::new(),
        };
        let mut by_subject = vec![Vec::new(); names];
        for (id, msg) in history.msgs.iter().enumerate() {
            by_subject[msg.subject].push(id);
        }
        let mut patterns: Vec<usize> = history.subs.iter().map(|s| s.pattern).collect();
        patterns.sort_unstable();
        patterns.dedup();
        for &pattern in &patterns {
            if !subject::has_wildcard(history.name(pattern).as_bytes()) {
                judge.matches[pattern * names + pattern] = true;
                continue;
            }
            for number in 0..names {
                // Reply subjects need an entry, too, even if no message was published to them.
                let (pattern_text, text) = (history.name(pattern), history.name(number));
                judge.matches[pattern * names + number] =
                    subject::matches(pattern_text.as_bytes(), text.as_bytes());
            }
        }
        for sub in &history.subs {
            let mut messages: Vec<MsgId> = (0..names)
                .filter(|&number| judge.matches[sub.pattern * names + number])
                .flat_map(|number| by_subject[number].iter().copied())
                .filter(|&msg| !is_withheld(history, sub, &history.msgs[msg]))
                .collect();
            messages.sort_unstable();
            judge.messages.push(messages);
            let mut received = sub.got.clone();
            received.sort_unstable();
            received.dedup_by_key(|(msg, _)| *msg);
            judge.received.push(received);
        }
        judge
    }

    fn find(&mut self, fault: Fault, text: String) {
        self.findings.push(Finding { fault, text });
    }

    fn conn(&self, sub: SubId) -> &'a Conn {
        &self.history.conns[self.history.subs[sub].conn]
    }

    fn is_match(&self, pattern: usize, name: usize) -> bool {
        self.matches[pattern * self.history.names_len() + name]
    }

    fn describe_sub(&self, id: SubId) -> String {
        let sub = &self.history.subs[id];
        let queue = sub
            .queue
            .map_or(String::new(), |q| format!(" in {}", self.history.name(q)));
        let end = match (sub.unsub, sub.max) {
            (Some(unsub), _) => format!(", UNSUB at {}", unsub.sent),
            (None, Some(max)) => format!(", max {} at {}", max.max, max.sent),
            (None, None) => String::new(),
        };
        format!(
            "sub {id} of connection {} to {}{queue} (sent {}, in force {}{end})",
            sub.conn,
            self.history.name(sub.pattern),
            sub.sent,
            format_tick(self.in_force_since[id])
        )
    }

    fn describe_msg(&self, id: MsgId) -> String {
        let msg = &self.history.msgs[id];
        let seq = self.history.conns[msg.conn]
            .messages
            .iter()
            .position(|&m| m == id);
        format!(
            "message {id} ({:06x}{:06x}) of connection {} to {} (sent {}, confirmed {})",
            msg.conn,
            seq.unwrap_or(0),
            msg.conn,
            self.history.name(msg.subject),
            msg.sent,
            format_tick(self.confirmed[id])
        )
    }

    /// Returns whether the subscription was in effect when the message was sent.
    fn is_after_start(&self, sub: SubId, msg: MsgId) -> bool {
        let (s, m) = (&self.history.subs[sub], &self.history.msgs[msg]);
        m.sent > self.in_force_since[sub] || m.conn == s.conn && m.pos > s.pos
    }

    /// Returns whether `msg` is known to have been processed before a given operation by the
    /// subscriber. The operation is identified by its position `pos` and its send time `sent`.
    fn is_before(&self, sub: SubId, msg: MsgId, pos: u32, sent: Tick) -> bool {
        let (s, m) = (&self.history.subs[sub], &self.history.msgs[msg]);
        self.confirmed[msg] < sent || m.conn == s.conn && m.pos < pos
    }

    /// Returns whether the subscription must receive the message, ignoring any auto-unsubscribe
    /// limit.
    fn is_expected(&self, sub: SubId, msg: MsgId) -> bool {
        let s = &self.history.subs[sub];
        self.confirmed[msg] != NEVER
            && !self.may_be_refused(msg)
            && self.is_after_start(sub, msg)
            && s.unsub
                .is_none_or(|u| self.is_before(sub, msg, u.pos, u.sent))
    }

    /// Returns whether the publisher's permission may have been revoked before the server processed
    /// `msg`.
    fn may_be_refused(&self, msg: MsgId) -> bool {
        let (subject, confirmed) = (self.history.msgs[msg].subject, self.confirmed[msg]);
        let mut changes = self.history.revocations.iter();
        changes.any(|r| r.is_publish && r.subject == subject && r.sent < confirmed)
    }

    /// Returns the time at which the subscription received the message, or [`NEVER`].
    fn received(&self, sub: SubId, msg: MsgId) -> Tick {
        let received = &self.received[sub];
        let at = received.binary_search_by_key(&msg, |&(m, _)| m);
        at.map_or(NEVER, |at| received[at].1)
    }

    /// Checks that a subscription received no unexpected or duplicate messages.
    fn check_received(&mut self, id: SubId) {
        let sub = &self.history.subs[id];
        let conn = self.conn(id);
        for (at, &(msg, tick)) in sub.got.iter().enumerate() {
            let m = &self.history.msgs[msg];
            let what = |j: &Self| {
                format!(
                    "{} got {} at {tick}",
                    j.describe_sub(id),
                    j.describe_msg(msg)
                )
            };
            if self.messages[id].binary_search(&msg).is_err() {
                self.find(Fault::Unexpected, what(self));
            }
            if self.received(id, msg) != tick && !(self.has_two_ways)(m) {
                self.find(Fault::Duplicate, what(self));
            }
            let is_over = |pos: u32| {
                let pong = conn
                    .pings
                    .iter()
                    .find(|p| p.pos > pos)
                    .map_or(NEVER, |p| p.pong);
                tick > pong || m.sent > conn.confirmed(pos) || m.conn == sub.conn && m.pos > pos
            };
            if sub.unsub.is_some_and(|u| is_over(u.pos)) {
                self.find(Fault::AfterUnsub, what(self));
            }
            if let Some(max) = sub.max.filter(|u| at >= u.max && is_over(u.pos)) {
                self.find(
                    Fault::AfterUnsub,
                    format!("{} is one more than {}", what(self), max.max),
                );
            }
            let is_early = self.is_before(id, msg, sub.pos, sub.sent);
            if is_early && !sub.queue.is_some_and(|q| self.has_departures(q, msg, tick)) {
                self.find(
                    Fault::Unexpected,
                    format!("{} though it was there before", what(self)),
                );
            }
        }
    }

    /// Checks that a subscription received every required message on time.
    fn check_complete(&mut self, id: SubId) {
        let sub = &self.history.subs[id];
        let conn = self.conn(id);
        let is_full = |u: crate::history::Unsub| sub.got.len() >= u.max;
        let messages = std::mem::take(&mut self.messages[id]);
        for &msg in &messages {
            if !self.is_expected(id, msg) {
                continue;
            }
            let received = self.received(id, msg);
            if received == NEVER
                && let Some(max) = sub.max.filter(|u| is_full(*u))
                && !self.is_before(id, msg, max.pos, max.sent)
            {
                continue;
            }
            let m = &self.history.msgs[msg];
            let confirmed = self.confirmed[msg];
            let is_later = |p: &&crate::history::Ping| {
                p.sent > confirmed || m.conn == sub.conn && p.pos > m.pos
            };
            let pong = conn.pings.iter().find(is_later).map_or(NEVER, |p| p.pong);
            if received > pong {
                let what = if received == NEVER {
                    "never".to_owned()
                } else {
                    received.to_string()
                };
                let text = format!(
                    "{} should have got {} before its PONG at {pong}, not {what}",
                    self.describe_sub(id),
                    self.describe_msg(msg)
                );
                self.find(Fault::Gap, text);
            } else if received == NEVER && conn.stays_open() {
                let text = format!(
                    "{} never got {}",
                    self.describe_sub(id),
                    self.describe_msg(msg)
                );
                self.find(Fault::Gap, text);
            }
        }
        self.messages[id] = messages;
    }

    /// Checks that a subscription has not missed a message between two others from the same
    /// publisher.
    fn check_gaps(&mut self, id: SubId) {
        let sub = &self.history.subs[id];
        let mut publishers: Vec<usize> = sub
            .got
            .iter()
            .map(|&(m, _)| self.history.msgs[m].conn)
            .collect();
        publishers.sort_unstable();
        publishers.dedup();
        let messages = std::mem::take(&mut self.messages[id]);
        for publisher in publishers {
            let mut missing = None;
            for &msg in &messages {
                if self.history.msgs[msg].conn != publisher {
                    continue;
                }
                if self.received(id, msg) == NEVER {
                    // Before the subscription is in effect, messages may arrive because another
                    // client on the shard has subscribed to them. Gaps are allowed there.
                    missing = missing.or(self.is_after_start(id, msg).then_some(msg));
                    continue;
                }
                if let Some(missing) = missing.take() {
                    let text = format!(
                        "{} got {} but not {}",
                        self.describe_sub(id),
                        self.describe_msg(msg),
                        self.describe_msg(missing)
                    );
                    self.find(Fault::Gap, text);
                }
            }
        }
        self.messages[id] = messages;
    }

    /// Returns whether a matching queue group member may have left before `until`, or is denied the
    /// subject. If so, `msg` may have been redirected to another member and arrive late.
    fn has_departures(&self, queue: usize, msg: MsgId, until: Tick) -> bool {
        let subject = self.history.msgs[msg].subject;
        self.history.subs.iter().any(|s| {
            let conn = &self.history.conns[s.conn];
            s.queue == Some(queue)
                && self.is_match(s.pattern, subject)
                && (s.unsub.is_some_and(|u| u.sent < until)
                    || s.max.is_some_and(|u| u.sent < until)
                    || conn.left.min(self.routes_fail_from) < until
                    || conn.kind.may_be_cut
                    || is_denied(self.history, s, &self.history.msgs[msg]))
        })
    }

    /// Checks that exactly one member of each queue group has received each message.
    fn check_groups(&mut self) {
        let mut queues: Vec<usize> = self.history.subs.iter().filter_map(|s| s.queue).collect();
        queues.sort_unstable();
        queues.dedup();
        for queue in queues {
            let members: Vec<SubId> = (0..self.history.subs.len())
                .filter(|&s| self.history.subs[s].queue == Some(queue))
                .collect();
            let mut messages: Vec<MsgId> = members
                .iter()
                .flat_map(|&s| self.messages[s].iter().copied())
                .collect();
            messages.sort_unstable();
            messages.dedup();
            for msg in messages {
                self.check_group(queue, &members, msg);
            }
        }
    }

    fn check_group(&mut self, queue: usize, members: &[SubId], msg: MsgId) {
        let members: Vec<SubId> = members
            .iter()
            .copied()
            .filter(|&s| self.messages[s].binary_search(&msg).is_ok())
            .collect();
        let got = members
            .iter()
            .filter(|&&s| self.received(s, msg) != NEVER)
            .count();
        let group = self.history.name(queue);
        if got > 1 {
            let text = format!("{got} members of {group} got {}", self.describe_msg(msg));
            self.find(Fault::Duplicate, text);
        }
        if got > 0 || self.confirmed[msg] == NEVER {
            return;
        }
        let m = &self.history.msgs[msg];
        // A client that disconnects loses its pending messages.
        let is_lost = |&s: &SubId| {
            let (sub, conn) = (&self.history.subs[s], self.conn(s));
            let has_ended = conn.ended < m.sent && !conn.kind.may_be_cut;
            let is_unsubscribed = sub.unsub.is_some_and(|u| conn.confirmed(u.pos) < m.sent);
            !conn.stays_open() && !has_ended && !is_unsubscribed
        };
        if members.iter().any(is_lost) {
            return;
        }
        let is_full = |s: SubId| {
            let sub = &self.history.subs[s];
            sub.max.is_some_and(|u| sub.got.len() >= u.max)
        };
        let was_there = |s: SubId| self.is_after_start(s, msg) && self.conn(s).stays_open();
        let stays_open =
            |&s: &SubId| was_there(s) && self.history.subs[s].unsub.is_none() && !is_full(s);
        let is_calm = |&s: &SubId| {
            let sub = &self.history.subs[s];
            let is_before = sub
                .unsub
                .is_none_or(|u| self.is_before(s, msg, u.pos, u.sent));
            self.conn(s).stays_open() && is_before && sub.max.is_none()
        };
        if members.iter().any(stays_open)
            || members.iter().all(is_calm) && members.iter().any(|&s| was_there(s))
        {
            let names: Vec<String> = members.iter().map(|&s| self.describe_sub(s)).collect();
            let text = format!(
                "nobody of {group} got {}: {}",
                self.describe_msg(msg),
                names.join("; ")
            );
            self.find(Fault::Gap, text);
        }
    }

    /// Checks that a client has received the messages of each publisher in order.
    fn check_order(&mut self, conn: usize) {
        let mut last = vec![None; self.history.conns.len()];
        for &(sub, msg, tick) in &self.history.conns[conn].got {
            let Msg {
                conn: from, pos, ..
            } = self.history.msgs[msg];
            let queue = self.history.subs[sub].queue;
            // A message that was reassigned to another member may arrive late.
            if queue.is_some_and(|q| self.has_departures(q, msg, tick)) {
                continue;
            }
            if let Some((before, before_pos)) = last[from]
                && before_pos > pos
            {
                if (self.may_be_late)(&self.history.msgs[msg]) {
                    continue;
                }
                let text = format!(
                    "{} got {} at {tick}, after {}",
                    self.describe_sub(sub),
                    self.describe_msg(msg),
                    self.describe_msg(before)
                );
                self.find(Fault::Reorder, text);
            }
            last[from] = Some((msg, pos));
        }
    }

    /// Checks that the server has answered all PINGs and confirmed all operations of a connection.
    fn check_answers(&mut self, conn: usize) {
        let c = &self.history.conns[conn];
        if !c.stays_open() {
            return;
        }
        if let Some(ping) = c.pings.iter().find(|p| p.pong == NEVER) {
            let text = format!(
                "connection {conn} got no PONG for its PING of {}",
                ping.sent
            );
            self.find(Fault::Unanswered, text);
        }
        if let Some(pos) = c.awaiting_ok.get(c.ok_count) {
            let text = format!("connection {conn} got no +OK for its operation {pos}");
            self.find(Fault::Unanswered, text);
        }
        if let Some(&msg) = c.awaiting_refusal.front() {
            let text = format!("{} was not refused", self.describe_msg(msg));
            self.find(Fault::WrongPermit, text);
        }
    }
}

/// Returns whether the message must not be delivered because the subscriber published it with echo
/// off.
fn is_own_echo(history: &History, sub: &Sub, msg: &Msg) -> bool {
    sub.conn == msg.conn && history.conns[msg.conn].kind.no_echo
}

/// Returns whether the permissions of the subscriber deny the subject of the message.
fn is_denied(history: &History, sub: &Sub, msg: &Msg) -> bool {
    history.conns[sub.conn].kind.is_restricted
        && subject::matches(SECRET.as_bytes(), history.name(msg.subject).as_bytes())
}

/// Returns whether a subscription must not receive a message whose subject it matches.
fn is_withheld(history: &History, sub: &Sub, msg: &Msg) -> bool {
    is_own_echo(history, sub, msg) || is_denied(history, sub, msg) || msg.lacks_permit
}

fn format_tick(tick: Tick) -> String {
    if tick == NEVER {
        "never".to_owned()
    } else {
        tick.to_string()
    }
}

#[cfg(test)]
mod tests;
