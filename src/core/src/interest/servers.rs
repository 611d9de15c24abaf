//! Subscriptions of other servers, and who learns about them.
//!
//! The shard for servers stores the interest of routes and leaf connections as subscriptions, and
//! chooses their sids. The sid tells whether the subscriber is *behind a leaf connection*, of this
//! server or of another member. Such a member of a queue group is only chosen if there is no other.
//!
//! Other clusters count as behind a leaf connection, too.
//!
//! | interest of | routes | accepted leaves | hubs | other clusters |
//! | --- | --- | --- | --- | --- |
//! | a client, or an accepted leaf | yes | yes | yes | yes |
//! | a route | no | yes | only [loop subjects](is_loop_subject) | yes |
//! | a hub, or another cluster | no | yes | only loop subjects | no |

use std::rc::Rc;

use super::client_changes::ClientChange;
use super::offers::{Holder, Offers};
use super::shadows::route_sid;
use super::subs::{LEAF_MARK, is_behind_leaf};
use super::{ConnKey, ConnSubs, Interest, Sub, SubId};
use crate::proto::route::{IMPORTERS_ORIGIN, write};
use crate::subject::is_loop_subject;

/// Origin under which routes learn the interest of leaves without a cluster name.
pub(crate) const NAMELESS_ORIGIN: &[u8] = b"_";
/// Origin of the interest of other clusters. No line can name it.
pub(crate) const GATEWAY_ORIGIN: &[u8] = b"\n";

/// Returns the sid for the member `number` of another server's interest. The words are an origin,
/// an account, a subject and a queue group. A leaf connection has neither of the first two.
pub(crate) fn server_sid([origin, account, subject, queue]: [&[u8]; 4], number: u32) -> Vec<u8> {
    let is_member = !account.is_empty() && matches!(origin, b"" | IMPORTERS_ORIGIN);
    let mut sid = [if is_member { b"" } else { LEAF_MARK }, origin].concat();
    write::interest(&mut sid, account, subject, queue, number + 1);
    sid
}

/// Returns the origin in a [`server_sid`].
pub(crate) fn origin_in(sid: &[u8]) -> &[u8] {
    let rest = sid.strip_prefix(LEAF_MARK).unwrap_or(sid);
    let first = rest.split(|&byte| byte == b' ').next();
    first
        .and_then(|word| word.strip_suffix(b"RS+"))
        .unwrap_or_default()
}

/// State of a shard for servers that may have leaf or gateway connections.
#[derive(Debug, Default)]
pub(super) struct LeafInterest {
    offers: Offers,
    /// Holder and origin of each leaf connection, by its key. An entry stays until the next leaf
    /// connection gets that key, because subscriptions outlive the end of their connection.
    connections: Vec<Option<(Holder, Rc<[u8]>)>>,
    /// Whether the server is in a cluster.
    has_routes: bool,
}

impl Interest {
    /// Starts collecting the interest that leaf and gateway connections learn, unless it does.
    ///
    /// # Cost
    /// Linear in the subscriptions of the cluster. Only an operator can cause this, and only once.
    pub(crate) fn collect_offers(&mut self, has_routes: bool) {
        if self.leaves.is_some() {
            return;
        }
        let leaves = self.leaves.insert(Box::new(LeafInterest {
            has_routes,
            ..LeafInterest::default()
        }));
        for interest in self.clients.iter().flat_map(|it| it.all()) {
            leaves.offers.count(interest, Holder::SERVER, 1);
        }
        let of_routes = self.subs.iter().filter(|it| it.1.is_local()).map(|it| it.0);
        for id in Vec::from_iter(of_routes) {
            // Only the subscriptions of a leaf need the id of their connection.
            self.pass_on(0, id, None);
        }
    }

    /// Queues all subscriptions for a shard for servers that has started late. `subs_of` returns
    /// those of a connection.
    ///
    /// # Cost
    /// Linear in their number. Only an operator can cause this, and only once.
    pub(crate) fn introduce<'a>(&mut self, subs_of: impl Fn(ConnKey) -> &'a ConnSubs) {
        let was_alone = self.announced.is_none();
        let announced = self.announced.get_or_insert_default();
        announced.repeat_all();
        let changes = self.client_changes.get_or_insert_default();
        for (id, sub) in self.subs.iter().filter(|it| it.1.is_local()) {
            let (account, subject, queue) =
                (sub.announced_account(), sub.subject(), sub.queue_name());
            if was_alone {
                announced.add_later(&self.hashes, account, subject, queue);
            }
            let sid = if sub.parent().is_some() {
                &route_sid(id)[..]
            } else {
                sub.sid()
            };
            changes.start(account, subs_of(sub.conn()).cid(), sid, subject, queue);
        }
    }

    /// Returns the interest that leaf and gateway connections learn, if this shard collects it.
    #[inline]
    pub(crate) fn offers(&mut self) -> Option<&mut Offers> {
        self.leaves.as_mut().map(|leaves| &mut leaves.offers)
    }

    /// Registers a leaf connection before its first subscription. `origin` is the cluster of its
    /// peer. If that is empty, `identity` stands for the peer, also after a reconnect.
    pub(crate) fn add_leaf(
        &mut self,
        key: ConnKey,
        origin: &Rc<[u8]>,
        identity: &[u8],
        is_hub: bool,
    ) -> Holder {
        let holder = Holder {
            origin: Some(match origin.is_empty() {
                true => self.hashes.pair(identity, NAMELESS_ORIGIN),
                false => self.hashes.text(origin),
            }),
            is_below: !is_hub,
            is_distant: true,
            is_for_gateways: !is_hub,
            ..Holder::SERVER
        };
        if let Some(leaves) = &mut self.leaves {
            let at = key.0 as usize;
            leaves
                .connections
                .resize(leaves.connections.len().max(at + 1), None);
            leaves.connections[at] = Some((holder, Rc::clone(origin)));
        }
        holder
    }

    /// Counts the change of a client's subscription for the leaf connections.
    pub(super) fn offer_client_change(&mut self, change: ClientChange<'_>) {
        let (Some(leaves), Some(clients)) = (&mut self.leaves, &self.clients) else {
            return;
        };
        let (found, delta) = match change {
            ClientChange::Started {
                account,
                subject,
                queue,
                ..
            } => (Some((account.split().0, subject, queue)), 1),
            ClientChange::Ended { cid, sid } => (clients.interest_of(&self.hashes, cid, sid), -1),
        };
        if let Some(interest) = found {
            let work = leaves.offers.count(interest, Holder::SERVER, delta);
            self.meter.charge(work);
        }
    }

    /// Passes on the new subscription `id` of the connection with the id `cid`, or the end of the
    /// one whose record was `removed`.
    #[cold]
    pub(super) fn pass_on(&mut self, cid: u64, id: SubId, removed: Option<&Sub>) {
        let (Some(leaves), Some(clients)) = (&mut self.leaves, &mut self.clients) else {
            return;
        };
        let sub = removed.unwrap_or_else(|| &self.subs[id]);
        let is_distant = is_behind_leaf(sub.sid());
        let is_shadow = sub.parent().is_some();
        let is_for_loops = is_loop_subject(sub.subject());
        if is_for_loops && (is_shadow || !is_distant) {
            return;
        }
        let mut holder = Holder {
            is_below: false,
            is_distant,
            ..Holder::SERVER
        };
        match origin_in(sub.sid()) {
            _ if !is_distant => {}
            NAMELESS_ORIGIN => {}
            GATEWAY_ORIGIN => holder = Holder::GATEWAY,
            b"" => {
                let leaf = leaves.connections[sub.conn().0 as usize].as_ref();
                let (own, origin) = leaf.expect("a registered leaf connection");
                holder = *own;
                if holder.is_below && leaves.has_routes {
                    let origin = if origin.is_empty() {
                        NAMELESS_ORIGIN
                    } else {
                        origin
                    };
                    clients.count_leaf(&self.hashes, (cid, id), sub, origin, removed.is_none());
                }
            }
            origin => holder.origin = Some(self.hashes.text(origin)),
        }
        // The origin has never seen this interest in the account of the exporter.
        holder.origin.take_if(|_| is_shadow);
        holder.is_below |= is_for_loops;
        let interest = (sub.account(), sub.subject(), sub.queue_name());
        let delta = if removed.is_some() { -1 } else { 1 };
        let work = leaves.offers.count(interest, holder, delta);
        self.meter.charge(work);
    }
}
