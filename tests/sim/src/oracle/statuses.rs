//! Checks the status 503 ("no responders") against the interest at the time of each request.

use super::{Judge, format_tick, is_denied, is_own_echo};
use crate::history::{Fault, Msg, MsgId, NEVER, Sub, SubId};

impl Judge<'_> {
    /// Checks that the publisher was told about missing responders if, and only if, there were
    /// none.
    pub(super) fn check_statuses(&mut self, id: MsgId) {
        let history = self.history;
        let msg = &history.msgs[id];
        let Some(reply) = msg.reply else {
            return;
        };
        let is_responder = |&at: &SubId| {
            let sub = &history.subs[at];
            self.is_match(sub.pattern, msg.subject) && !is_own_echo(history, sub, msg)
        };
        let responders: Vec<SubId> = (0..history.subs.len()).filter(is_responder).collect();
        let is_received = responders.iter().any(|&at| self.received(at, id) != NEVER);
        if msg.statuses.len() + usize::from(is_received) > 1 {
            let text = format!(
                "{} got a 503 after a delivery or another 503",
                self.describe_msg(id)
            );
            self.find(Fault::FalseNoResponders, text);
        }
        self.check_false_status(id, &responders);
        if !is_received && !self.may_be_refused(id) && self.awaits_status(msg, reply) {
            self.check_missing_status(id, &responders);
        }
    }

    /// Checks that no responder was in effect from the request until its status.
    fn check_false_status(&mut self, id: MsgId, responders: &[SubId]) {
        let Some(&told) = self.history.msgs[id].statuses.first() else {
            return;
        };
        let is_there = |&&at: &&SubId| {
            let (sub, conn) = (&self.history.subs[at], self.conn(at));
            self.is_after_start(at, id)
                && !is_denied(self.history, sub, &self.history.msgs[id])
                && sub.unsub.is_none_or(|u| u.sent > told)
                && sub
                    .max
                    .is_none_or(|u| u.sent > told || conn.stays_open() && sub.got.len() < u.max)
                && conn.left > told
                && !conn.kind.may_be_cut
        };
        if let Some(&sub) = responders.iter().find(is_there) {
            let (msg, sub) = (self.describe_msg(id), self.describe_sub(sub));
            self.find(
                Fault::FalseNoResponders,
                format!("{msg} got a 503 at {told} despite {sub}"),
            );
        }
    }

    /// Checks that a request without a delivery got its status, and got it in time.
    fn check_missing_status(&mut self, id: MsgId, responders: &[SubId]) {
        let history = self.history;
        let msg = &history.msgs[id];
        let conn = &history.conns[msg.conn];
        let ping = conn.pings.iter().find(|ping| ping.pos > msg.pos);
        let pong = ping.map_or(NEVER, |ping| ping.pong);
        let told = msg.statuses.first().copied().unwrap_or(NEVER);
        if pong == NEVER || told < pong {
            return;
        }
        let responders = responders.iter().map(|&at| &history.subs[at]);
        let known: Vec<&Sub> = responders
            .filter(|sub| self.may_be_known(sub, id))
            .collect();
        let fault = match (known.is_empty(), told) {
            (true, NEVER) => Fault::MissingNoResponders,
            (true, _) => Fault::LateNoResponders,
            (false, NEVER) if conn.stays_open() && self.must_report(&known, msg) => {
                Fault::MissingNoResponders
            }
            (false, _) => return,
        };
        let (msg, told) = (self.describe_msg(id), format_tick(told));
        self.find(
            fault,
            format!("nobody received {msg}: PONG {pong}, 503 {told}"),
        );
    }

    /// Returns whether the publisher of a request has asked for the status and can receive it.
    fn awaits_status(&self, msg: &Msg, reply: usize) -> bool {
        self.history.conns[msg.conn].kind.headers
            && self.history.subs.iter().any(|s| {
                s.conn == msg.conn
                    && s.queue.is_none()
                    && s.pos < msg.pos
                    && s.unsub.is_none()
                    && s.max.is_none_or(|u| s.got.len() < u.max)
                    && self.is_match(s.pattern, reply)
            })
    }

    /// Returns whether the publisher's shard may have known a subscription when it handled the
    /// request. All shards know a confirmed UNSUB (rule K1). They learn of other ends later (rule
    /// K4).
    fn may_be_known(&self, sub: &Sub, id: MsgId) -> bool {
        let history = self.history;
        let msg = &history.msgs[id];
        let is_own = sub.conn == msg.conn;
        let is_later = sub.sent > self.confirmed[id] || is_own && sub.pos > msg.pos;
        let is_revoked = history.revocations.iter().any(|r| r.subject == sub.pattern);
        let is_unsubscribed = sub.unsub.is_some_and(|u| {
            history.conns[sub.conn].confirmed(u.pos) < msg.sent || is_own && u.pos < msg.pos
        });
        let is_end_known = is_unsubscribed && sub.max.is_none() && !is_revoked
            || msg.is_sent_while_idle && history.is_over(sub, msg.sent);
        !is_later && !is_end_known
    }

    /// Returns whether the shards that a request visits must report that none of the `known`
    /// responders has received it. The request must not have been lost with a connection.
    ///
    /// Unless all are denied the subject, the publisher's shard may count on a responder of its own
    /// that then leaves.
    fn must_report(&self, known: &[&Sub], msg: &Msg) -> bool {
        let is_single = known.iter().all(|sub| sub.conn == known[0].conn)
            || known
                .iter()
                .all(|sub| sub.queue.is_some() && sub.queue == known[0].queue);
        let are_denied = known.iter().all(|sub| is_denied(self.history, sub, msg));
        let mut conns = known.iter().map(|sub| &self.history.conns[sub.conn]);
        (is_single || are_denied) && conns.all(|conn| conn.stays_open() || conn.ended < msg.sent)
    }
}
