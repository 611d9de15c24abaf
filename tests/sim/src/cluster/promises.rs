//! Checks that a cluster has delivered the messages and statuses that it has promised.
//!
//! A message is promised if it was sent in a *window*: between two [rests](super::rests) at which
//! the routes that it needs were the same and settled. Pauses and partitions in the window excuse
//! nothing.

use gnatsd_core::subject;

use super::Cluster;
use super::plan::HostId;
use super::process::ProcessId;
use super::regions::WRAPPING_TIME;
use super::rests::{Rest, Settled};
use crate::history::{ConnId, Fault, Finding, History, Msg, MsgId, NEVER, Sub, Tick};
use crate::world::Tally;

/// Index in [`Tally::promised`](crate::world::Tally::promised) for deliveries to other servers.
const COPIES: usize = 0;
/// Index in the same array for deliveries to queue groups.
const GROUP_MESSAGES: usize = 1;
/// Index in the same array for statuses 503.
const STATUSES: usize = 2;

/// Index in [`Tally::between_regions`] for replies whose inbox is new.
const QUICK_REPLIES: usize = 2;

/// Two rests with the same state of some servers and routes.
#[derive(Clone, Copy)]
struct Window<'a> {
    start: &'a Rest,
    end: &'a Rest,
}

/// Checks the history of a cluster that has ended.
struct Promises<'a> {
    cluster: &'a Cluster<'a>,
    counts: [u64; 3],
    /// See [`Tally::between_regions`](crate::world::Tally::between_regions).
    between_regions: [u64; 3],
    findings: Vec<Finding>,
}

/// Returns the promises that were broken, and counts those of each kind in `tally`.
pub(super) fn judge(cluster: &Cluster<'_>, tally: &mut Tally) -> Vec<Finding> {
    let history = &cluster.history;
    let mut promises = Promises {
        cluster,
        counts: [0; 3],
        between_regions: [0; 3],
        findings: Vec::new(),
    };
    // Subscriptions that match each subject.
    let mut matches: Vec<Option<Vec<&Sub>>> = vec![None; history.names_len()];
    for (id, msg) in history.msgs.iter().enumerate() {
        let matching = matches[msg.subject].get_or_insert_with(|| {
            let name = |number| history.name(number).as_bytes();
            let is_match = |sub: &&Sub| subject::matches(name(sub.pattern), name(msg.subject));
            history.subs.iter().filter(is_match).collect()
        });
        let has_echo = !history.conns[msg.conn].kind.no_echo;
        let mut subs = matching.clone();
        subs.retain(|sub| has_echo || sub.conn != msg.conn);
        subs.sort_by_key(|sub| sub.queue);
        for members in subs.chunk_by(|a, b| a.queue.is_some() && a.queue == b.queue) {
            match members[0].queue {
                None => promises.check_subscription(id, members[0]),
                Some(_) => promises.check_group(id, members),
            }
        }
        promises.check_status(id, &subs);
    }
    (tally.promised, tally.between_regions) = (promises.counts, promises.between_regions);
    promises.findings
}

/// Returns whether a subscription has had its UNSUB, its maximum or its end by the time `tick`.
pub(super) fn has_ended(history: &History, sub: &Sub, tick: Tick) -> bool {
    let is_full = |max: usize| sub.got.get(max - 1).is_some_and(|&(_, at)| at <= tick);
    history.conns[sub.conn].left <= tick
        || sub.unsub.is_some_and(|unsub| unsub.sent <= tick)
        || sub.max.is_some_and(|u| u.sent <= tick && is_full(u.max))
}

fn has_received(sub: &Sub, id: MsgId) -> bool {
    sub.got.iter().any(|&(msg, _)| msg == id)
}

impl<'a> Promises<'a> {
    /// Returns the host and the server of a client's connection.
    fn place(&self, conn: ConnId) -> (HostId, ProcessId) {
        let process = self.cluster.conn_processes[conn];
        (self.cluster.processes[process].host, process)
    }

    /// Returns the server of a client's connection if it is settled at `rest`.
    fn server(&self, rest: &Rest, conn: ConnId) -> Option<Settled> {
        let (host, process) = self.place(conn);
        rest.servers[host].filter(|server| server.process == process)
    }

    /// Returns the shortest window that begins before `from` and ends after `msg` was handled.
    /// `state` returns what must be the same at both rests, or `None` if that is not settled.
    fn window<T: PartialEq>(
        &self,
        from: Tick,
        msg: &Msg,
        state: impl Fn(&Rest) -> Option<T>,
    ) -> Option<Window<'a>> {
        let rests = &self.cluster.rests;
        let before = &rests[..rests.partition_point(|rest| rest.tick < from)];
        let after = &rests[rests.partition_point(|rest| rest.tick < msg.sent)..];
        let start = before.iter().rfind(|rest| state(rest).is_some())?;
        let end = after.iter().find(|rest| state(rest).is_some())?;
        let publisher = &self.cluster.history.conns[msg.conn];
        let is_handled = publisher.left > end.tick || publisher.confirmed(msg.pos) != NEVER;
        (is_handled && state(start) == state(end)).then_some(Window { start, end })
    }

    fn has_ended(&self, sub: &Sub, tick: Tick) -> bool {
        has_ended(&self.cluster.history, sub, tick)
    }

    fn find(&mut self, fault: Fault, id: MsgId, window: Window<'_>, text: &str) {
        let history = &self.cluster.history;
        let msg = &history.msgs[id];
        let seq = history.conns[msg.conn]
            .messages
            .partition_point(|&m| m < id);
        let text = format!(
            "message {id} ({:06x}{seq:06x}) to {:.40} from host {}, sent at {} in {}..{}: {text}",
            msg.conn,
            history.name(msg.subject),
            self.place(msg.conn).0,
            msg.sent,
            window.start.tick,
            window.end.tick,
        );
        self.findings.push(Finding { fault, text });
    }

    /// Returns the request that `reply` answers, if the responder's server must have learned the
    /// subscription `inbox` before it. Both must have come on the same route.
    fn direct_request(&self, reply: &Msg, inbox: &Sub) -> Option<&'a Msg> {
        let history = &self.cluster.history;
        let mut received = history.conns[reply.conn].got.iter();
        let &(responder, request, tick) = received.find(|&&(_, request, tick)| {
            tick < reply.sent && history.msgs[request].reply == Some(reply.subject)
        })?;
        let (request, queue) = (&history.msgs[request], history.subs[responder].queue);
        // A request for a queue group passes a third server only if that has just lost a member.
        let mut rests = self.cluster.rests.iter();
        let known = rests.rfind(|rest| rest.is_whole && rest.tick < request.sent);
        // A member with a maximum ends on its server before its client reads the last message.
        let may_be_full = |sub: &Sub| {
            let last = sub.max.and_then(|unsub| sub.got.get(unsub.max - 1));
            last.is_some_and(|&(msg, _)| history.msgs[msg].sent <= tick)
        };
        let is_leaving = |sub: &Sub| {
            sub.queue == queue
                && (self.has_ended(sub, tick) || may_be_full(sub))
                && known.is_none_or(|rest| !self.has_ended(sub, rest.tick))
        };
        let is_direct = queue.is_none() || !history.subs.iter().any(is_leaving);
        (is_direct && request.conn == inbox.conn && request.pos > inbox.pos).then_some(request)
    }

    /// Returns whether a reply that arrives within `window` has a wrapping for its new `inbox`.
    fn is_wrapped(&self, inbox: &Sub, window: Window<'_>) -> bool {
        window.end.time < self.cluster.tick_times[inbox.sent as usize] + WRAPPING_TIME
    }

    /// Checks that a message has not left its region although the member `stays` was there.
    fn check_preference(&mut self, id: MsgId, members: &[&Sub], stays: &Sub, window: Window<'_>) {
        let plan = &self.cluster.plan;
        let (from, _) = self.place(self.cluster.history.msgs[id].conn);
        let is_near = |sub: &Sub| plan.region(self.place(sub.conn).0) == plan.region(from);
        // A leaf does not know which of its hub's members are in another region.
        let is_preferred = [from, self.place(stays.conn).0].map(|host| plan.site(host).is_region);
        let is_leaving = |sub: &&Sub| {
            self.has_ended(sub, window.end.tick) && !self.has_ended(sub, window.start.tick)
        };
        if is_near(stays) && is_preferred.contains(&true) && !members.iter().any(is_leaving) {
            let has_left = members
                .iter()
                .any(|it| !is_near(it) && has_received(it, id));
            if has_left {
                self.find(Fault::UnevenDistribution, id, window, "it left its region");
            }
        }
    }

    /// Checks that a subscription outside of queue groups has received a message.
    fn check_subscription(&mut self, id: MsgId, sub: &Sub) {
        let history = &self.cluster.history;
        let msg = &history.msgs[id];
        let (host, _) = self.place(sub.conn);
        let is_local = self.place(sub.conn) == self.place(msg.conn);
        let request = self.direct_request(msg, sub);
        let plan = &self.cluster.plan;
        let (from, _) = self.place(msg.conn);
        if plan.denies(history.name(msg.subject), from, host) {
            if has_received(sub, id) {
                let text = format!("message {id} has passed a deny list on its way to host {host}");
                let fault = Fault::Unexpected;
                self.findings.push(Finding { fault, text });
            }
            return;
        }
        let route = |rest: &Rest| {
            self.server(rest, msg.conn)?;
            self.server(rest, sub.conn)?;
            plan.path(rest, from, host)
        };
        let Some(window) = self.window(request.unwrap_or(msg).sent, msg, route) else {
            return;
        };
        let crosses = plan.region(from) != plan.region(host);
        let is_known = sub.sent <= window.start.tick
            || request.is_some() && (!crosses || self.is_wrapped(sub, window))
            || is_local && history.conns[sub.conn].confirmed(sub.pos) < msg.sent;
        let is_received = has_received(sub, id);
        if !is_known || !is_received && self.has_ended(sub, window.end.tick) {
            return;
        }
        self.counts[COPIES] += u64::from(!is_local);
        let is_quick = sub.sent > window.start.tick;
        self.between_regions[if is_quick { QUICK_REPLIES } else { COPIES }] += u64::from(crosses);
        if !is_received {
            let text = format!("connection {} on host {host} never got it", sub.conn);
            self.find(Fault::Gap, id, window, &text);
        }
    }

    /// Checks that a queue group has received a message, if the mesh was whole and a member stayed.
    fn check_group(&mut self, id: MsgId, members: &[&Sub]) {
        let history = &self.cluster.history;
        let msg = &history.msgs[id];
        let mesh = |rest: &Rest| {
            self.server(rest, msg.conn)?;
            rest.is_whole.then_some(rest.servers)
        };
        let Some(window) = self.window(msg.sent, msg, mesh) else {
            return;
        };
        let (start, end) = (window.start.tick, window.end.tick);
        let stays = |sub: &&Sub| sub.sent <= start && !has_ended(history, sub, end);
        for member in members.iter().copied().filter(stays) {
            self.check_preference(id, members, member, window);
        }
        // A client that disconnects loses its pending messages.
        let disconnects =
            |sub: &&Sub| history.conns[sub.conn].left <= end && !self.has_ended(sub, start);
        if !members.iter().any(stays) || members.iter().any(disconnects) {
            return;
        }
        // A message does not return to another site, and one from a hub takes no route.
        let (plan, (from, _)) = (&self.cluster.plan, self.place(msg.conn));
        let is_passed_on = |sub: &Sub, to: &Sub| {
            let (host, _) = self.place(sub.conn);
            plan.is_same_site(host, self.place(to.conn).0)
                && (plan.is_same_site(host, from) || plan.site(host).is_region)
        };
        let is_dead_end = |sub: &&Sub| {
            let takes_over = |other: &&Sub| {
                self.place(other.conn) == self.place(sub.conn) || is_passed_on(sub, other)
            };
            self.has_ended(sub, end)
                && !self.has_ended(sub, start)
                && !members
                    .iter()
                    .any(|other| stays(other) && takes_over(other))
        };
        if members.iter().any(is_dead_end) {
            return;
        }
        let is_far = |sub: &&Sub| plan.region(self.place(sub.conn).0) != plan.region(from);
        self.between_regions[GROUP_MESSAGES] += u64::from(members.iter().any(is_far));
        self.counts[GROUP_MESSAGES] += 1;
        if !members.iter().any(|sub| has_received(sub, id)) {
            let group = members[0].queue.map(|queue| history.name(queue));
            self.find(
                Fault::Gap,
                id,
                window,
                &format!("nobody of {group:?} got it"),
            );
        }
    }

    /// Checks that a request got the status 503 if it had no subscriber, and never with a delivery.
    fn check_status(&mut self, id: MsgId, subs: &[&Sub]) {
        let history = &self.cluster.history;
        let (msg, conn) = (&history.msgs[id], history.msgs[id].conn);
        let is_received = subs.iter().any(|sub| has_received(sub, id));
        if msg.statuses.len() + usize::from(is_received) > 1 {
            let text = format!("message {id} got a 503 after a delivery or another 503");
            let fault = Fault::FalseNoResponders;
            self.findings.push(Finding { fault, text });
        }
        let plan = &self.cluster.plan;
        let server = |rest: &Rest| {
            let own = self
                .server(rest, conn)
                .filter(|s| s.unsettled_routes == 0)?;
            // In a tree, interest also comes from servers that are further away.
            let others = plan.has_several_sites().then_some(rest.servers);
            (others.is_none() || rest.is_calm).then_some((own, others))
        };
        let wants_status = msg.reply.is_some() && history.conns[conn].kind.headers;
        let window = wants_status.then(|| self.window(msg.sent, msg, server));
        let Some(window) = window.flatten() else {
            return;
        };
        let may_be_known = |sub: &&Sub| {
            let path = plan.path(window.start, self.place(conn).0, self.place(sub.conn).0);
            let has_route = path.is_some_and(|links| !links.is_empty());
            (has_route || self.place(sub.conn) == self.place(conn))
                && sub.sent <= window.end.tick
                && !self.has_ended(sub, window.start.tick)
        };
        if subs.iter().any(may_be_known) || history.conns[conn].left <= window.end.tick {
            return;
        }
        self.counts[STATUSES] += 1;
        if msg.statuses.is_empty() {
            self.find(Fault::MissingNoResponders, id, window, "no status 503");
        }
    }
}
