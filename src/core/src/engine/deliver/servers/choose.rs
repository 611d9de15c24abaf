//! Decides which other servers get a message.
//!
//! | message of | routes | accepted leaves | hubs | other clusters |
//! | --- | --- | --- | --- | --- |
//! | a client, or an accepted leaf | yes | yes | yes | yes |
//! | a hub | only if passed on: each member gets its own copy | yes | yes | no |
//! | a route | only if [passed on](super::passing) | yes | only replies of imports | no |
//! | another cluster | yes | yes | only replies of imports | no |
//!
//! No message returns to its connection, or to the cluster of leaves that it has come from. In a
//! queue group, the clients of this cluster come before those behind leaf connections. The other
//! cluster with the shortest round trip comes last.

use std::rc::Rc;
use std::time::Duration;

use super::Receiver;
use crate::engine::connections::{Connections, Side, Wire};
use crate::engine::deliver::groups::{Among, DRAWS_MAX, Member, choose_member};
use crate::engine::deliver::{Fanout, Passage, Reach};
use crate::engine::peers::Envelope;
use crate::interest::{ConnKey, Group, Subs, Target, is_behind_leaf, origin_in};
use crate::meter::{CHOICE_WORK, SKIP_WORK};
use crate::proto::route::Dialect;
use crate::shard_set::ShardSet;
use crate::subject::is_service_reply;

/// Where a message may go, which follows from its sender.
#[derive(Clone, Copy, Debug)]
struct Ways<'a> {
    to_routes: bool,
    to_hubs: bool,
    to_gateways: bool,
    /// Leaf connection that has sent the message.
    sender: Option<ConnKey>,
    /// Whether a service import has made a new message from that of `sender`.
    is_imported: bool,
    /// Cluster from which the message has come over a leaf connection, or empty.
    origin: &'a [u8],
}

impl Ways<'_> {
    /// Ways of a message of this server or its clients.
    const ALL: Ways<'static> = Ways {
        to_routes: true,
        to_hubs: true,
        to_gateways: true,
        sender: None,
        is_imported: false,
        origin: b"",
    };

    fn is_from_hub(&self) -> bool {
        self.sender.is_some() && !self.to_gateways
    }

    /// Returns the wire of `target` if the message may go there.
    #[inline(always)]
    fn wire_to<'w>(
        &self,
        target: &Target,
        connections: &'w Connections,
        subs: &Subs,
    ) -> Option<&'w Wire> {
        let wire = connections.wires().get(target.conn)?;
        let is_allowed = match wire.side {
            Side::Route => {
                self.to_routes
                    && (self.origin.is_empty()
                        || self.is_imported
                        || self.origin != origin_in(subs[target.sub].sid()))
            }
            Side::Outbound => self.to_gateways && connections[target.conn].is_open(),
            Side::Inbound => false,
            Side::Hub if !self.to_hubs => false,
            Side::Leaf | Side::Hub => {
                let is_same = *self.origin == *wire.origin;
                let is_unknown = self.origin.is_empty() || wire.origin.is_empty();
                let is_echo = match self.is_imported || subs[target.sub].parent().is_some() {
                    false => is_same && !is_unknown,
                    // With imports at both ends, a message could circle between a hub and its leaf.
                    true => self.is_from_hub() && wire.side == Side::Hub && (is_same || is_unknown),
                };
                self.sender != Some(target.conn) && !is_echo && connections[target.conn].is_open()
            }
        };
        is_allowed.then_some(wire)
    }
}

impl<'a> Fanout<'a> {
    /// Returns the ways of a message without its origin, and the origin of its leaf connection.
    #[inline(always)]
    fn ways(&self, message: &Envelope<'_>) -> (Ways<'static>, Option<Rc<[u8]>>) {
        let is_relayed = self.progress.reach == Reach::Relayed;
        if !is_relayed && message.origin.shard != self.cx.shard {
            return (Ways::ALL, None);
        }
        let key = message.origin.conn.key();
        let is_forwarded = message.forwarded.is_some();
        let of_route = Ways {
            to_routes: !is_relayed,
            to_hubs: is_service_reply(message.subject),
            to_gateways: false,
            ..Ways::ALL
        };
        let sender = self.connections.find(message.origin.conn);
        match sender.and_then(|_| self.connections.wires().get(key)) {
            Some(wire) if wire.side == Side::Inbound && (is_relayed || is_forwarded) => {
                let to_routes = true;
                (
                    Ways {
                        to_routes,
                        ..of_route
                    },
                    None,
                )
            }
            Some(wire) if wire.side.is_leaf() => {
                let ways = Ways {
                    to_routes: wire.side == Side::Leaf || is_forwarded,
                    to_gateways: wire.side == Side::Leaf,
                    sender: Some(key),
                    is_imported: message.is_imported,
                    ..Ways::ALL
                };
                (ways, Some(Rc::clone(&wire.origin)))
            }
            // A message that a route passes back has its first publisher again.
            _ if is_relayed && is_forwarded => (of_route, None),
            Some(_) if is_relayed || is_forwarded => (of_route, None),
            None if message.is_late() => (of_route, None),
            // The reply of a route has passed an import, and is new in its account.
            _ => (Ways::ALL, None),
        }
    }

    /// Chooses the shard for a queue group of a message that enters the server on this shard.
    /// Returns `None` for this shard itself.
    pub(in crate::engine::deliver) fn choose_shard_of_clients(
        &mut self,
        group: &Group,
        message: &Envelope<'_>,
    ) -> Option<u16> {
        let on_routes = group.members.len() - group.leaf_members as usize;
        let may_leave = on_routes > 0
            && self.connections.wires().has_remotes()
            && self.ways(message).0.to_routes;
        let rng = &mut self.scratch.rng;
        if may_leave && rng.below(on_routes + group.remote_weight as usize) < on_routes {
            return None;
        }
        let among = Among {
            is_here: false,
            excluded: None,
            skipped: ShardSet::NONE,
        };
        match choose_member(group, among, rng, &mut self.meter)? {
            Member::OnShard(shard) => Some(shard),
            Member::Here(_) => None,
        }
    }

    /// Lists the connections and the members of queue groups that receive a message.
    #[inline(always)]
    pub(super) fn choose_servers(&mut self, message: &Envelope<'_>, passage: &Passage<'_>) {
        let set = self.set;
        let (ways, origin) = self.ways(message);
        let ways = match passage.is_only_copy {
            // The replies of imports have no subscribers but the server that has named them.
            true => Ways {
                to_gateways: !is_service_reply(message.subject),
                ..Ways::ALL
            },
            false => Ways {
                origin: origin.as_deref().unwrap_or(passage.origin),
                ..ways
            },
        };
        self.scratch.servers.receivers.clear();
        self.scratch.servers.served = 0;
        self.scratch.duplicate_check += 1;
        let check = self.scratch.duplicate_check;
        // The subscriptions outside of queue groups have got such a message in another copy.
        let is_second_copy = message.forwarded.is_some()
            || !message.to_plain && self.progress.reach == Reach::Relayed;
        if message.to_plain || is_second_copy {
            for target in set.plain.walk(&mut self.meter) {
                if let Some(wire) = ways.wire_to(target, self.connections, self.subs)
                    && (wire.chosen_for.replace(check) != check
                        || self.subs[target.sub].parent().is_some())
                    && message.to_plain
                {
                    self.add_receiver(target, None);
                }
            }
        }
        while let Some(group) = self.next_group() {
            let may_return = message.origin.shard == self.cx.shard && group.remote_weight > 0;
            // The module `passing` has these rules.
            let takes = |wire: &Wire| {
                let is_exact = wire.dialect == Dialect::One || wire.chosen_for.get() != check;
                !is_second_copy
                    || wire.has_via
                    || is_exact && !(may_return && wire.side == Side::Route)
            };
            match self.choose_server_member(group, ways, takes) {
                Some(target) => self.add_receiver(target, Some(group.name_hash)),
                None => self.leave_unserved(group.name_hash),
            }
        }
        let chosen = &mut self.scratch.servers;
        // The cluster has not seen what an import has made of its message.
        chosen.origin = origin.filter(|it| !it.is_empty() && !message.is_imported);
        if chosen.receivers.len() > 1 {
            chosen
                .receivers
                .sort_by_key(|receiver| receiver.copy_key(set));
        }
    }

    #[inline(always)]
    fn add_receiver(&mut self, target: &Target, group: Option<u64>) {
        let parent = self.subs[target.sub].parent();
        self.subs[parent.unwrap_or(target.sub)].delivered += 1;
        self.scratch.servers.receivers.push(Receiver {
            target: *target,
            conn: self.connections[target.conn].id(),
            group,
            is_shadow: parent.is_some(),
        });
    }

    /// Chooses a random member that `ways` lead to, and whose server `takes` the message.
    ///
    /// # Cost
    /// The group is searched only if almost none of its members can be chosen. That is charged.
    #[inline(always)]
    fn choose_server_member(
        &mut self,
        group: &'a Group,
        ways: Ways<'_>,
        takes: impl Fn(&Wire) -> bool,
    ) -> Option<&'a Target> {
        self.meter.charge(CHOICE_WORK);
        let members = &group.members;
        let distant = group.leaf_members as usize;
        if distant == 0 && ways.to_routes && !members.is_empty() {
            // Without leaves, the first draw nearly always fits.
            let member = &members[self.scratch.rng.below(members.len())];
            if ways
                .wire_to(member, self.connections, self.subs)
                .is_some_and(&takes)
            {
                return Some(member);
            }
        }
        self.search_member(group, ways, takes)
    }

    /// Goes on after the first draw of [`choose_server_member`](Self::choose_server_member).
    ///
    /// # Cost
    /// Draws and searches are charged.
    #[inline(never)]
    fn search_member(
        &mut self,
        group: &'a Group,
        ways: Ways<'_>,
        takes: impl Fn(&Wire) -> bool,
    ) -> Option<&'a Target> {
        let (members, distant) = (&group.members, group.leaf_members as usize);
        let near = if ways.to_routes {
            members.len() - distant
        } else {
            0
        };
        // A leaf connection that lags is the last choice.
        let lag_bytes = self.pending_bytes_max / 2;
        let rounds = [
            (false, near, usize::MAX),
            (true, distant, lag_bytes),
            (true, distant, self.pending_bytes_max),
            (true, distant, usize::MAX),
        ];
        for (is_distant, count, pending_max) in rounds {
            if count == 0 {
                continue;
            }
            let fits = |member: &&Target| {
                (count == members.len()
                    || is_behind_leaf(self.subs[member.sub].sid()) == is_distant)
                    && self.connections[member.conn].outbox.pending_bytes() <= pending_max
                    && ways
                        .wire_to(member, self.connections, self.subs)
                        .is_some_and(|it| it.side != Side::Outbound && takes(it))
            };
            for _ in 0..DRAWS_MAX.min(members.len()) {
                let member = &members[self.scratch.rng.below(members.len())];
                if fits(&member) {
                    return Some(member);
                }
                self.meter.charge(SKIP_WORK);
            }
            self.meter.charge(members.len() * SKIP_WORK);
            let mut fitting = members.walk(&mut self.meter).iter().filter(fits);
            if let count @ 1.. = fitting.clone().count() {
                return fitting.nth(self.scratch.rng.below(count));
            }
        }
        self.nearest_cluster(group, ways, takes)
    }

    /// Returns the member in the other cluster with the shortest round trip. One that lags is the
    /// last choice.
    ///
    /// # Cost
    /// The search is charged.
    fn nearest_cluster(
        &mut self,
        group: &'a Group,
        ways: Ways<'_>,
        takes: impl Fn(&Wire) -> bool,
    ) -> Option<&'a Target> {
        let fitting = group.members.walk(&mut self.meter).iter().filter(|member| {
            let wire = ways.wire_to(member, self.connections, self.subs);
            wire.is_some_and(|it| it.side == Side::Outbound && takes(it))
        });
        fitting.min_by_key(|member| {
            let connection = &self.connections[member.conn];
            let lags = connection.outbox.pending_bytes() > self.pending_bytes_max / 2;
            (lags, connection.ping.rtt().unwrap_or(Duration::MAX))
        })
    }
}
