//! The copy stage of the pipeline on the shard for servers, whose receivers are routes, leaf
//! connections and gateways.
//!
//! `choose.rs` first lists the connections that get a message, and the chosen members of its queue
//! groups. `lines.rs` then writes one copy for each connection, which can take several turns.

mod choose;
mod lines;
mod passing;

use std::mem;
use std::rc::Rc;

use super::{Fanout, Passage};
use crate::engine::connections::Side;
use crate::engine::peers::Envelope;
use crate::engine::refs::ConnRef;
use crate::interest::{MatchSet, StillReceives, Target};
use crate::proto::Run;
pub(super) use passing::Passing;

/// Largest capacity in bytes of the buffer for a wrapped tail that is kept for the next message.
const TAIL_BYTES_KEPT: usize = 256 * 1024;

/// Subscription of another server that receives the current message.
#[derive(Clone, Copy, Debug)]
struct Receiver {
    target: Target,
    conn: ConnRef,
    /// Hash of the name of its queue group.
    group: Option<u64>,
    /// Whether it stands for a leaf connection of another account, which imports a stream.
    is_shadow: bool,
}

impl Receiver {
    /// Returns the subject that the other server sees, unless that is the published one.
    ///
    /// # Cost
    /// Linear in the length of the subject, whose copy is charged.
    #[inline]
    fn imported_subject<'a>(&self, set: &'a MatchSet) -> Option<&'a [u8]> {
        let prefix = self.is_shadow.then(|| set.prefix(&self.target))?;
        prefix.split(|&byte| byte == b' ').nth(1)
    }

    /// Returns what the receivers of one copy have in common.
    #[inline]
    fn copy_key<'a>(&self, set: &'a MatchSet) -> (u32, Option<&'a [u8]>) {
        (self.target.conn.0, self.imported_subject(set))
    }
}

/// Receivers of one message on other servers.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    /// Receivers in the order of their copies.
    receivers: Vec<Receiver>,
    /// Number of those that have got the message.
    served: usize,
    /// Cluster of the leaf that has sent the message, if routes must learn it.
    origin: Option<Rc<[u8]>>,
    wrapper: Wrapper,
}

/// Wraps the reply subject of the current message for the servers that need that.
#[derive(Debug, Default)]
struct Wrapper {
    /// The start of the wrapped subject, or nothing if no receiver needs it.
    wrapping: Vec<u8>,
    /// Whether routes need it, too, and not only gateways.
    is_for_routes: bool,
    tail: Vec<u8>,
}

impl Wrapper {
    /// Returns `message` as a server on this `side` must get it.
    ///
    /// The tail is built for each copy, because it differs within a run, and a held message can
    /// lose its body to a shared buffer.
    ///
    /// # Cost
    /// Linear in the tail, whose copy for that server is charged.
    fn apply<'a>(&'a mut self, side: Option<Side>, message: &Envelope<'a>) -> Envelope<'a> {
        if side != Some(Side::Outbound) && !(side == Some(Side::Route) && self.is_for_routes) {
            return *message;
        }
        self.tail.clear();
        self.tail.shrink_to(TAIL_BYTES_KEPT);
        self.tail.extend_from_slice(&self.wrapping);
        self.tail.extend_from_slice(message.tail);
        Envelope {
            tail: &self.tail,
            ..*message
        }
    }
}

impl Fanout<'_> {
    /// Copies `message`, or the `run` that it begins, to other servers. Returns `false` if the
    /// step has stopped before the last server, which a run never does.
    #[inline(never)]
    pub(super) fn copy_to_servers(
        &mut self,
        message: &Envelope<'_>,
        run: Option<&Run<'_>>,
        passage: &Passage<'_>,
    ) -> bool {
        self.choose_servers(message, passage);
        if self.scratch.servers.receivers.is_empty() {
            return true;
        }
        if !message.groups.is_empty() {
            self.scratch.passing.remember(message);
        }
        let is_wrapped =
            !self.connections.wires().wrapping.is_empty() && self.wrap(message, passage);
        let Some(run) = run else {
            let chosen = &self.scratch.servers;
            if let (&[only], None, false) = (
                &chosen.receivers[..],
                &chosen.origin,
                message.is_special | is_wrapped,
            ) {
                self.send_to_one(only, message);
                return true;
            }
            let mut message = *message;
            if message.is_from_stream && message.request.is_none() && chosen.receivers.len() > 1 {
                message.request = self.scratch.requests.next_id(0);
            }
            // All servers get new options at once, so a reload holds no delivery here.
            self.stop_at = self.cx.quota.delivery_work();
            return self.continue_to_servers(&message, None);
        };
        let mut chosen = mem::take(&mut self.scratch.servers);
        for receivers in chosen
            .receivers
            .chunk_by(|a, b| a.target.conn == b.target.conn)
        {
            if is_wrapped {
                for (tail, _) in run.messages() {
                    let message = Envelope { tail, ..*message };
                    let message = chosen.wrapper.apply(self.side_of(receivers), &message);
                    self.send(receivers, &message, None);
                }
            } else {
                self.send_run(receivers, message, run);
            }
        }
        self.scratch.servers = chosen;
        true
    }

    fn side_of(&self, receivers: &[Receiver]) -> Option<Side> {
        let wire = self.connections.wires().get(receivers[0].target.conn);
        wire.map(|it| it.side)
    }

    /// Chooses the wrapping of the reply subject, and returns whether a receiver needs it.
    ///
    /// # Cost
    /// Linear in the receivers, whose choice was charged.
    #[inline(never)]
    fn wrap(&mut self, message: &Envelope<'_>, passage: &Passage<'_>) -> bool {
        let (wires, chosen) = (self.connections.wires(), &mut self.scratch.servers);
        let wrapper = &mut chosen.wrapper;
        wrapper.wrapping.clear();
        wrapper.is_for_routes = !passage.wrapping.is_empty();
        let wrapping = match passage.wrapping {
            b"" if wires.may_wrap(message.account, self.cx.now) => &wires.wrapping,
            b"" => return false,
            wrapping => wrapping,
        };
        let mut sides = chosen
            .receivers
            .iter()
            .filter_map(|it| wires.get(it.target.conn));
        let is_needed = message.line().reply.is_some_and(|reply| {
            wrapper.is_for_routes
                || sides.any(|it| it.side == Side::Outbound)
                    && wires.wraps(message.account, reply, self.cx.now)
        });
        if is_needed {
            wrapper.wrapping.extend_from_slice(wrapping);
        }
        is_needed
    }

    /// Copies `message` to the chosen servers that have not got it yet. A held delivery passes the
    /// `guard` of its match result. Returns `false` if the step has stopped before the last one.
    ///
    /// # Cost
    /// Each copy is charged.
    #[inline]
    pub(super) fn continue_to_servers(
        &mut self,
        message: &Envelope<'_>,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        let set = self.set;
        let mut chosen = mem::take(&mut self.scratch.servers);
        let rest = &chosen.receivers[chosen.served..];
        for receivers in rest.chunk_by(|a, b| a.copy_key(set) == b.copy_key(set)) {
            let origin = chosen.origin.as_deref();
            let message = match chosen.wrapper.wrapping.is_empty() {
                true => message,
                false => &chosen.wrapper.apply(self.side_of(receivers), message),
            };
            match guard {
                None => self.send(receivers, message, origin),
                Some(guard) => self.send_late(receivers, message, origin, guard),
            }
            chosen.served += receivers.len();
            if self.work() >= self.stop_at {
                break;
            }
        }
        let is_done = chosen.served == chosen.receivers.len();
        self.scratch.servers = chosen;
        is_done
    }

    /// Sends a held message to those of the `receivers` that are still there. One subscription
    /// outside of queue groups stands for all of its connection, so its end does not matter.
    ///
    /// # Cost
    /// Linear in the number of receivers, whose choice was charged.
    #[cold]
    fn send_late(
        &mut self,
        receivers: &[Receiver],
        message: &Envelope<'_>,
        origin: Option<&[u8]>,
        guard: &StillReceives<'_>,
    ) {
        let is_open = self.connections.find_open(receivers[0].conn).is_some();
        let mut left = Vec::new();
        for receiver in receivers {
            match receiver.group {
                Some(name_hash) if !is_open || !guard.contains(self.subs, receiver.target.sub) => {
                    match is_open
                        .then(|| self.other_member(receiver, guard))
                        .flatten()
                    {
                        Some(other) => left.push(other),
                        None => self.leave_unserved(name_hash),
                    }
                }
                _ => left.extend(is_open.then_some(*receiver)),
            }
        }
        if !left.is_empty() {
            self.send(&left, message, origin);
        }
    }

    /// Returns a member that replaces the ended `receiver` in its copy. A server that lowers the
    /// weight of a group still wants the message, and may not be able to take a second copy.
    fn other_member(&mut self, receiver: &Receiver, guard: &StillReceives<'_>) -> Option<Receiver> {
        let set = self.set;
        let members = set
            .group_with_hash(receiver.group?)?
            .members
            .walk(&mut self.meter);
        let current = members
            .iter()
            .filter(|it| guard.contains(self.subs, it.sub));
        let mut others = current.map(|&target| Receiver {
            target,
            is_shadow: self.subs[target.sub].parent().is_some(),
            ..*receiver
        });
        others.find(|other| other.copy_key(set) == receiver.copy_key(set))
    }
}
