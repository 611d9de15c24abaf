//! Tells the leaf connections the interest in their accounts.
//!
//! A connection gets each change at once. A new one also gets the older interest, in the order of
//! the subjects. Each line has the current weight, so a repeated one does no harm.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use crate::accounts::{AccountId, Accounts};
use crate::engine::Edge;
use crate::engine::connections::Connections;
use crate::engine::parts::Parts;
use crate::engine::schedule::Share;
use crate::engine::servers::{ANNOUNCED_AHEAD_BYTES, has_little_pending, has_room_for_interest};
use crate::interest::{ConnKey, Holder, Offer, OfferKey};
use crate::leaf::{ALL_OF_API, Border, may_be_reply, stays_local};
use crate::meter::RECEIVER_WORK;
use crate::proto::leaf::write_interest;
use crate::rng::Rng;
use crate::subject::{LOOP_PREFIX, is_loop_subject, is_service_reply};

/// Built-in import that only the server of the client must answer.
const USER_INFO: &[u8] = b"$SYS.REQ.USER.INFO";

/// An account that has leaf connections.
#[derive(Debug, Default)]
struct Joined {
    connections: BTreeMap<ConnKey, Holder>,
    /// Interest of the server itself, which no subscription stands for.
    own: Vec<Vec<u8>>,
}

/// Owner of what the leaf connections have learned.
#[derive(Debug)]
pub(super) struct Announcer {
    accounts: BTreeMap<AccountId, Joined>,
    /// Connections that lack older interest, each with the last subject that it has got.
    behind: VecDeque<(ConnKey, OfferKey)>,
    /// Random start of the subjects with which this server finds loops.
    loop_prefix: String,
}

impl Announcer {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let [high, low] = [(); 2].map(|()| rng.below(u32::MAX as usize));
        Announcer {
            accounts: BTreeMap::new(),
            behind: VecDeque::new(),
            loop_prefix: format!("{LOOP_PREFIX}{high:08X}{low:08X}"),
        }
    }

    /// Returns the subject that shows a loop if it returns to `account`.
    pub(super) fn loop_subject(&self, account: AccountId) -> Vec<u8> {
        format!("{}{:X}", self.loop_prefix, account.0).into_bytes()
    }

    /// Adds an established connection, and announces the first part of the interest.
    pub(super) fn add(&mut self, parts: &mut Parts, key: ConnKey, holder: Holder) {
        let id = parts.connections[key].account();
        if !self.accounts.contains_key(&id) {
            let own = self.own_interest(&parts.cx.config.accounts, id);
            self.accounts.entry(id).or_default().set_own(parts, id, own);
        }
        self.announce_changes(parts);
        let connections = &mut self.accounts.entry(id).or_default().connections;
        connections.insert(key, holder);
        if let Some(offers) = parts.interest.offers() {
            offers.set_learners(id, connections.len());
        }
        self.announce_older(parts, key, &[]);
    }

    /// Removes a connection that has ended.
    ///
    /// # Cost
    /// Linear in the number of connections that lack older interest.
    pub(super) fn remove(&mut self, parts: &mut Parts, key: ConnKey) {
        let id = parts.connections[key].account();
        self.behind.retain(|&(other, _)| other != key);
        let Some((joined, offers)) = self.accounts.get_mut(&id).zip(parts.interest.offers()) else {
            return;
        };
        joined.connections.remove(&key);
        offers.set_learners(id, joined.connections.len());
        if joined.connections.is_empty() {
            joined.set_own(parts, id, Vec::new());
            self.accounts.remove(&id);
        }
    }

    /// Applies the mappings and imports of `new`, before the shard switches to it.
    ///
    /// # Cost
    /// Linear in the number of changed accounts.
    pub(super) fn update_accounts(&mut self, parts: &mut Parts, new: &Accounts) {
        let mut changed = new.changed_since(&parts.cx.config.accounts);
        changed.retain(|id| self.accounts.contains_key(id));
        for id in changed {
            let own = self.own_interest(new, id);
            self.accounts.entry(id).or_default().set_own(parts, id, own);
        }
    }

    /// Returns the subjects that the server takes in an account: for mappings, for service imports
    /// and their replies, and for finding loops.
    ///
    /// # Cost
    /// Linear in the number of these subjects, which are charged when they are counted.
    fn own_interest(&self, accounts: &Accounts, id: AccountId) -> Vec<Vec<u8>> {
        let Some(account) = accounts.get(id) else {
            return Vec::new();
        };
        let built_in = accounts.built_in_services(account).iter();
        let built_in = built_in
            .map(|it| it.local_pattern())
            .filter(|&it| it != USER_INFO);
        let patterns = account
            .translated_patterns()
            .chain(built_in)
            .map(<[u8]>::to_vec);
        let replies = account
            .answers_imports()
            .then(|| [accounts.reply_prefix(), b">"].concat());
        patterns
            .chain(replies)
            .chain([self.loop_subject(id)])
            .collect()
    }

    /// Announces all changes, and older interest until the share ends.
    pub(super) fn serve(&mut self, parts: &mut Parts, edge: &impl Edge) {
        self.announce_changes(parts);
        if !self.behind.is_empty() {
            parts.cx.quota.begin(Share::Timers);
        }
        for _ in 0..self.behind.len() {
            match self.behind.pop_front() {
                Some((key, last)) if has_room_for_interest(parts, key) => {
                    self.announce_older(parts, key, &last)
                }
                waiting => self.behind.extend(waiting),
            }
            if parts.cx.quota.is_spent(edge) {
                break;
            }
        }
    }

    /// Announces the next part of the older interest to `key`. Returns `false` if it has all, or
    /// enough for now.
    pub(super) fn continue_with(&mut self, parts: &mut Parts, key: ConnKey) -> bool {
        parts.cx.quota.charge(self.behind.len());
        let place = self.behind.iter().position(|&(other, _)| other == key);
        let Some((_, last)) = place
            .filter(|_| has_little_pending(parts, key))
            .and_then(|at| self.behind.remove(at))
        else {
            return false;
        };
        self.announce_changes(parts);
        self.announce_older(parts, key, &last);
        true
    }

    /// Returns whether a connection has room for older interest that it lacks.
    ///
    /// # Cost
    /// Linear in the number of those that lack some.
    pub(super) fn can_continue(&self, parts: &Parts) -> bool {
        self.behind
            .iter()
            .any(|&(key, _)| has_room_for_interest(parts, key))
    }

    /// Announces the changes since the last call.
    ///
    /// # Cost
    /// Each change was charged for all connections of its account when it was counted.
    #[inline(never)]
    pub(super) fn announce_changes(&self, parts: &mut Parts) {
        while let Some((id, changes)) = parts.interest.offers().and_then(|it| it.pop_changes()) {
            let border = Border::of(&parts.cx.config.accounts, id);
            let Some((joined, offers)) = self.accounts.get(&id).zip(parts.interest.offers()) else {
                continue;
            };
            let changed = offers.changed(id, &changes);
            let changed: Vec<_> = changed.filter(|it| may_cross(it, border, false)).collect();
            let [mut lines, mut ends] = [Vec::new(), Vec::new()];
            for (&key, &holder) in &joined.connections {
                lines.clear();
                let is_hub = parts.connections[key].peer.is_dialled();
                for offer in changed
                    .iter()
                    .filter(|it| !is_hub || may_cross(it, border, true))
                {
                    match new_weight(offer, &parts.connections, key, holder) {
                        Some(0) => write_interest(&mut ends, offer.subject, offer.queue, 0),
                        Some(weight) => {
                            write_interest(&mut lines, offer.subject, offer.queue, weight)
                        }
                        None => {}
                    }
                }
                // If one pattern replaces another, there must be no moment without both.
                lines.append(&mut ends);
                if !lines.is_empty() {
                    parts.connections.send(&mut parts.cx, key, &lines);
                }
            }
            parts.connections.close_overfull(&mut parts.cx);
        }
    }

    /// Announces about [`ANNOUNCED_AHEAD_BYTES`] of the interest that follows the subject `last`.
    /// All changes must have been announced. A PING follows the end.
    fn announce_older(&mut self, parts: &mut Parts, key: ConnKey, last: &[u8]) {
        let id = parts.connections[key].account();
        let border = Border::of(&parts.cx.config.accounts, id);
        let holder = self.accounts[&id].connections[&key];
        let is_hub = parts.connections[key].peer.is_dialled();
        let Some(offers) = parts.interest.offers() else {
            return;
        };
        let bytes_max = ANNOUNCED_AHEAD_BYTES.min(parts.cx.config.limits.pending_bytes_max / 4);
        let mut lines = Vec::new();
        let mut work = 0;
        let stop = offers.after(id, last).find(|offer| {
            if let Some(weight) = new_weight(offer, &parts.connections, key, holder)
                .filter(|_| may_cross(offer, border, is_hub))
            {
                write_interest(&mut lines, offer.subject, offer.queue, weight);
            }
            work += RECEIVER_WORK + offer.key.len();
            work >= bytes_max
        });
        let is_complete = stop.is_none();
        self.behind.extend(stop.map(|it| (key, it.key.into())));
        parts.cx.quota.charge(work);
        if !lines.is_empty() {
            parts.connections.send(&mut parts.cx, key, &lines);
        }
        if is_complete && parts.connections[key].ping.start_measurement(parts.cx.now) {
            parts.connections.send_ping(&mut parts.cx, key);
        }
    }
}

impl Joined {
    /// Replaces the interest of the server itself in the account `id`.
    fn set_own(&mut self, parts: &mut Parts, id: AccountId, own: Vec<Vec<u8>>) {
        let old = mem::replace(&mut self.own, own);
        let Some(offers) = parts.interest.offers().filter(|_| old != self.own) else {
            return;
        };
        for (subjects, delta) in [(&self.own, 1), (&old, -1)] {
            for subject in subjects {
                parts
                    .cx
                    .quota
                    .charge(offers.count((id, subject, b""), Holder::IMPORTS, delta));
            }
        }
    }
}

/// Returns whether interest is announced to a hub, or else to a leaf.
fn may_cross(offer: &Offer<'_>, border: Border, is_hub: bool) -> bool {
    !stays_local(offer.subject, border)
        || is_loop_subject(offer.subject)
        || offer.subject == ALL_OF_API.as_bytes() && border.takes_requests(is_hub)
}

/// Returns the weight that a connection must learn, if it may send anything for that subject.
#[inline]
fn new_weight(
    offer: &Offer<'_>,
    connections: &Connections,
    key: ConnKey,
    holder: Holder,
) -> Option<u32> {
    let subject = offer.subject;
    let has_copies = || connections.wires().get(key).is_some_and(|it| it.has_via);
    offer.new_weight(holder).filter(|_| {
        connections[key].permissions().is_none_or(|it| {
            it.may_publish_some(subject, has_copies()) || may_be_reply(it, subject)
        }) || is_loop_subject(subject)
            || is_service_reply(subject) && subject.ends_with(b".>")
    })
}
