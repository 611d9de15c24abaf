//! Tells the inbound connections the interest of this whole cluster.
//!
//! They learn the first and the last subscription of each subject and queue group. A connection
//! gets each change at once. A new one also gets the older interest, in steps.

use std::collections::{BTreeMap, BTreeSet};

use crate::accounts::{AccountId, Accounts};
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::schedule::Share;
use crate::engine::servers::{ANNOUNCED_AHEAD_BYTES, Replies, has_room_for_interest};
use crate::interest::{ConnKey, Holder, OfferKey};
use crate::meter::RECEIVER_WORK;
use crate::proto::gateway::GatewayInfo;
use crate::proto::route::write;

/// What an inbound connection has learned.
#[derive(Debug)]
struct Listener {
    /// The accounts whose start it has got.
    accounts: BTreeSet<AccountId>,
    /// The last older interest that it has got. `None` if it has all.
    behind: Option<(AccountId, OfferKey)>,
}

/// Owner of what the inbound connections have learned.
#[derive(Debug)]
pub(super) struct Announcer {
    own: GatewayInfo,
    listeners: BTreeMap<ConnKey, Listener>,
    replies: Replies,
}

impl Listener {
    /// Sends `lines` with interest in the account `id` to the connection `key` of this listener.
    fn send(
        &mut self,
        parts: &mut Parts,
        own: &GatewayInfo,
        (key, id): (ConnKey, AccountId),
        lines: &[u8],
    ) {
        if lines.is_empty() {
            return;
        }
        if self.accounts.insert(id) {
            let mut start = Vec::new();
            own.write_account_start(&mut start, parts.connections.wires().account_name(id));
            parts.connections.send(&mut parts.cx, key, &start);
        }
        parts.connections.send(&mut parts.cx, key, lines);
        parts.cx.quota.charge(RECEIVER_WORK + lines.len());
    }
}

/// Adds or removes the interest in the replies to imported requests.
///
/// # Cost
/// Linear in their accounts. Only a start or a change of the accounts causes this.
fn count_replies(parts: &mut Parts, replies: &Replies, delta: i32) {
    if let Some(offers) = parts.interest.offers() {
        for (id, subject) in replies.all() {
            offers.count((id, subject, b""), Holder::REPLIES, delta);
        }
    }
}

impl Announcer {
    /// Creates the announcer, and lets the interest table collect what it needs.
    pub(super) fn new(parts: &mut Parts, own: &GatewayInfo) -> Self {
        parts
            .interest
            .collect_offers(parts.cx.config.cluster.is_some());
        if let Some(offers) = parts.interest.offers() {
            offers.record_for_gateways();
        }
        let replies = Replies::new(&parts.cx.config.accounts, None);
        count_replies(parts, &replies, 1);
        Announcer {
            own: own.clone(),
            listeners: BTreeMap::new(),
            replies,
        }
    }

    /// Adds an established connection.
    pub(super) fn add(&mut self, parts: &mut Parts, key: ConnKey) {
        self.announce_changes(parts);
        let listener = Listener {
            accounts: BTreeSet::new(),
            behind: Some((AccountId(0), OfferKey::default())),
        };
        self.listeners.insert(key, listener);
        // The PONG that confirms the login usually follows all interest.
        self.announce_older(parts, key);
    }

    pub(super) fn remove(&mut self, key: ConnKey) {
        self.listeners.remove(&key);
    }

    /// Returns the accounts in which a connection has learned interest.
    pub(super) fn accounts(&self, key: ConnKey) -> impl Iterator<Item = AccountId> {
        let listener = self.listeners.get(&key);
        listener
            .into_iter()
            .flat_map(|it| it.accounts.iter().copied())
    }

    /// Applies the imports of the `changed` accounts, before the shard switches to `new`.
    pub(super) fn update_accounts(
        &mut self,
        parts: &mut Parts,
        new: &Accounts,
        changed: &[AccountId],
    ) {
        count_replies(parts, &self.replies.part(changed), -1);
        self.replies.update(new, None, changed);
        count_replies(parts, &self.replies.part(changed), 1);
    }

    /// Returns the connections that lack older interest, and have room for it.
    fn ready<'a>(&'a self, parts: &'a Parts) -> impl Iterator<Item = ConnKey> {
        let behind = self.listeners.iter().filter(|(_, it)| it.behind.is_some());
        behind
            .map(|(&key, _)| key)
            .filter(|&key| has_room_for_interest(parts, key))
    }

    /// Returns whether [`serve`](Self::serve) has something to send.
    pub(super) fn has_work(&self, parts: &mut Parts) -> bool {
        parts
            .interest
            .offers()
            .is_some_and(|it| it.has_gateway_changes())
            || self.ready(parts).next().is_some()
    }

    /// Announces all changes, and older interest until the share ends.
    pub(super) fn serve(&mut self, parts: &mut Parts, edge: &impl Edge) {
        self.announce_changes(parts);
        let ready = Vec::from_iter(self.ready(parts));
        if !ready.is_empty() {
            parts.cx.quota.begin(Share::Timers);
        }
        for key in ready {
            self.announce_older(parts, key);
            if parts.cx.quota.is_spent(edge) {
                break;
            }
        }
    }

    /// Announces the changes since the last call.
    ///
    /// # Cost
    /// Each change was charged when it was counted, and its copies are charged here.
    #[inline(never)]
    pub(super) fn announce_changes(&mut self, parts: &mut Parts) {
        while let Some(offers) = parts.interest.offers()
            && let Some((id, changes)) = offers.pop_gateway_changes()
        {
            let wires = parts.connections.wires_mut();
            let [mut lines, mut ends] = [Vec::new(), Vec::new()];
            for offer in offers.changed(id, &changes) {
                if let Some(has_interest) = offer.new_state_for_gateways() {
                    if has_interest {
                        wires.start_wrapping(id, offer.subject, parts.cx.now);
                    }
                    let out = if has_interest { &mut lines } else { &mut ends };
                    let name = wires.account_name(id);
                    write::interest(out, name, offer.subject, offer.queue, has_interest.into());
                }
            }
            // If one pattern replaces another, there must be no moment without both.
            lines.append(&mut ends);
            for (&key, listener) in &mut self.listeners {
                listener.send(parts, &self.own, (key, id), &lines);
            }
            parts.connections.close_overfull(&mut parts.cx);
        }
    }

    /// Announces about [`ANNOUNCED_AHEAD_BYTES`] of the older interest to `key`. All changes must
    /// have been announced.
    fn announce_older(&mut self, parts: &mut Parts, key: ConnKey) {
        let Some(listener) = self.listeners.get_mut(&key) else {
            return;
        };
        let bytes_max = ANNOUNCED_AHEAD_BYTES.min(parts.cx.config.limits.pending_bytes_max / 4);
        let mut work = 0;
        while let Some((id, last)) = listener.behind.take_if(|_| work < bytes_max)
            && let Some(offers) = parts.interest.offers()
        {
            let name = parts.connections.wires().account_name(id);
            let mut lines = Vec::new();
            let stop = offers.after(id, &last).find(|offer| {
                if offer.new_state_for_gateways().is_some() {
                    write::interest(&mut lines, name, offer.subject, offer.queue, 1);
                }
                work += RECEIVER_WORK + name.len() + offer.key.len();
                work >= bytes_max
            });
            listener.behind = match stop {
                Some(offer) => Some((id, offer.key.into())),
                None => offers
                    .account_from(AccountId(id.0 + 1))
                    .map(|id| (id, OfferKey::default())),
            };
            listener.send(parts, &self.own, (key, id), &lines);
        }
        parts.cx.quota.charge(work);
    }
}
