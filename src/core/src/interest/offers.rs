//! Interest that the leaf connections of each account learn, and the other clusters.
//!
//! A connection must not get its own interest back, nor that of its cluster. The table therefore
//! counts each subject once in all, and once for each origin. What a connection knows follows from
//! these counts, so it has no table of its own.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use super::AccountId;
use crate::meter::{RECEIVER_WORK, REMOVAL_WORK};
use crate::subject::is_loop_subject;

/// Whoever has some interest, or learns about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    /// Hash of the cluster or the server that must not learn the interest.
    pub(super) origin: Option<u64>,
    /// Whether the holder is this server or one of its leaves. Hubs learn only such interest.
    pub(super) is_below: bool,
    /// Whether the holder is a leaf connection of any member, or is behind one.
    pub(super) is_distant: bool,
    /// Whether the holder learns no distant interest.
    pub(super) is_isolated: bool,
    /// Whether leaves learn the interest. Some is meant only for other clusters.
    pub(super) is_for_leaves: bool,
    /// Whether the messages of other clusters reach the holder.
    pub(super) is_for_gateways: bool,
}

impl Holder {
    /// This server and its clients.
    pub(crate) const SERVER: Holder = Holder {
        origin: None,
        is_below: true,
        is_distant: false,
        is_isolated: false,
        is_for_leaves: true,
        is_for_gateways: true,
    };
    /// The mappings and imports of this server. Each other cluster applies its own.
    pub(crate) const IMPORTS: Holder = Holder {
        is_for_gateways: false,
        ..Holder::SERVER
    };
    /// The replies that this server awaits from other clusters.
    pub(crate) const REPLIES: Holder = Holder {
        is_below: false,
        is_for_leaves: false,
        ..Holder::SERVER
    };
    /// Another cluster.
    pub(super) const GATEWAY: Holder = Holder {
        is_below: false,
        ..Holder::IMPORTS
    };

    /// Returns the holder for a leaf connection that may be isolated.
    pub(crate) fn isolated_if(self, is_isolated: bool) -> Holder {
        Holder {
            is_isolated,
            ..self
        }
    }
}

/// Number of the subscriptions that hubs learn, and of those that leaves learn.
type Counts = [i32; 2];

/// Subscriptions to one subject and queue group, or a change of them.
#[derive(Debug, Default)]
struct Tally {
    total: Counts,
    /// Part of `total` that is not distant.
    near: Counts,
    /// Parts of `total`, sorted by their origins.
    by_origin: Vec<(u64, Counts)>,
    /// Number of the subscriptions that other clusters learn.
    for_gateways: i32,
}

impl Tally {
    /// # Cost
    /// Moves at most one small entry for each origin.
    fn add(&mut self, holder: Holder, delta: i32) {
        let add = |counts: &mut Counts| {
            counts[0] += if holder.is_below { delta } else { 0 };
            counts[1] += if holder.is_for_leaves { delta } else { 0 };
        };
        add(&mut self.total);
        self.for_gateways += if holder.is_for_gateways { delta } else { 0 };
        if !holder.is_distant {
            add(&mut self.near);
        }
        let Some(origin) = holder.origin else {
            return;
        };
        let at = self.position(origin).unwrap_or_else(|at| {
            // Most subjects have one origin.
            self.by_origin
                .reserve_exact(usize::from(self.by_origin.is_empty()));
            self.by_origin.insert(at, (origin, [0; 2]));
            at
        });
        add(&mut self.by_origin[at].1);
        if self.by_origin[at].1 == [0; 2] {
            self.by_origin.remove(at);
        }
    }

    fn position(&self, origin: u64) -> Result<usize, usize> {
        self.by_origin.binary_search_by_key(&origin, |part| part.0)
    }

    /// Returns the interest of all origins but that of `learner`.
    ///
    /// # Cost
    /// Logarithmic in the number of origins.
    fn count_for(&self, learner: Holder) -> i32 {
        let side = usize::from(learner.is_below);
        if learner.is_isolated {
            return self.near[side];
        }
        let own = learner.origin.and_then(|origin| self.position(origin).ok());
        self.total[side] - own.map_or(0, |at| self.by_origin[at].1[side])
    }
}

/// A subject, followed by a blank and a queue group if it has one.
pub(crate) type OfferKey = Box<[u8]>;

#[derive(Debug, Default)]
struct AccountOffers {
    subjects: BTreeMap<OfferKey, Tally>,
    /// Number of leaf connections.
    learners: usize,
}

/// Interest in a subject, with the change that the connections have not learned yet.
pub(crate) struct Offer<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Name of the queue group, or empty.
    pub(crate) queue: &'a [u8],
    tally: Option<&'a Tally>,
    change: &'a Tally,
}

impl<'a> Offer<'a> {
    fn new(key: &'a [u8], tally: Option<&'a Tally>, change: &'a Tally) -> Self {
        let (subject, rest) = key.split_at(memchr::memchr(b' ', key).unwrap_or(key.len()));
        let queue = rest.get(1..).unwrap_or_default();
        Offer {
            key,
            subject,
            queue,
            tally,
            change,
        }
    }

    /// Returns the weight that a connection must learn, or `None` if it stays the same.
    pub(crate) fn new_weight(&self, learner: Holder) -> Option<u32> {
        let max = if self.queue.is_empty() { 1 } else { i32::MAX };
        // A hub must still find a ring. Leaves would each learn one subject of each other leaf.
        let finds_loops = !learner.is_below && is_loop_subject(self.subject);
        let learner = learner.isolated_if(learner.is_isolated && !finds_loops);
        let new = self.tally.map_or(0, |tally| tally.count_for(learner));
        let old = new - self.change.count_for(learner);
        (old.min(max) != new.min(max)).then_some(new.min(max).cast_unsigned())
    }

    /// Returns whether the cluster has the interest, or `None` if that stays the same.
    pub(crate) fn new_state_for_gateways(&self) -> Option<bool> {
        let new = self.tally.map_or(0, |tally| tally.for_gateways);
        let old = new - self.change.for_gateways;
        ((old > 0) != (new > 0)).then_some(new > 0)
    }
}

/// Changes of the interest in one account.
#[derive(Debug, Default)]
pub(crate) struct Changes(BTreeMap<OfferKey, Tally>);

/// Interest that leaf connections and other clusters learn, for all accounts.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    accounts: BTreeMap<AccountId, AccountOffers>,
    /// Changes in the accounts that have leaf connections.
    changes: BTreeMap<AccountId, Changes>,
    /// Changes in all accounts. `None` without gateways.
    gateway_changes: Option<BTreeMap<AccountId, Changes>>,
}

impl Offers {
    /// Adds `delta` subscriptions for an account, a subject and a queue group. Returns the work,
    /// including that of the announcements, so that whoever causes them pays.
    pub(crate) fn count(
        &mut self,
        (id, subject, queue): (AccountId, &[u8], &[u8]),
        holder: Holder,
        delta: i32,
    ) -> usize {
        let key: OfferKey = match queue {
            b"" => subject.into(),
            _ => [subject, queue].join(&b' ').into(),
        };
        let mut work = REMOVAL_WORK + key.len();
        let account = self.accounts.entry(id).or_default();
        if account.learners > 0 {
            let Changes(changes) = self.changes.entry(id).or_default();
            let change = changes.entry(key.clone()).or_insert_with(|| {
                work += account.learners * (RECEIVER_WORK + key.len());
                Tally::default()
            });
            change.add(holder, delta);
        }
        if let Some(all) = self
            .gateway_changes
            .as_mut()
            .filter(|_| holder.is_for_gateways)
        {
            let Changes(changes) = all.entry(id).or_default();
            changes.entry(key.clone()).or_default().for_gateways += delta;
            work += RECEIVER_WORK + key.len();
        }
        let mut entry = match account.subjects.entry(key) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(Tally::default()),
        };
        entry.get_mut().add(holder, delta);
        if entry.get().total[1] == 0 && entry.get().for_gateways == 0 {
            entry.remove();
        }
        self.drop_if_unused(id);
        work
    }

    /// Sets the number of leaf connections of an account. Without any, no changes are recorded.
    pub(crate) fn set_learners(&mut self, id: AccountId, count: usize) {
        self.accounts.entry(id).or_default().learners = count;
        self.drop_if_unused(id);
    }

    fn drop_if_unused(&mut self, id: AccountId) {
        let account = &self.accounts[&id];
        if account.learners == 0 && account.subjects.is_empty() {
            self.accounts.remove(&id);
        }
    }

    #[inline]
    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Takes the changes of one account.
    pub(crate) fn pop_changes(&mut self) -> Option<(AccountId, Changes)> {
        self.changes.pop_first()
    }

    /// Starts recording the changes that other clusters learn.
    pub(crate) fn record_for_gateways(&mut self) {
        self.gateway_changes.get_or_insert_default();
    }

    #[inline]
    pub(crate) fn has_gateway_changes(&self) -> bool {
        (self.gateway_changes.as_ref()).is_some_and(|it| !it.is_empty())
    }

    /// Like [`pop_changes`](Self::pop_changes), for other clusters.
    pub(crate) fn pop_gateway_changes(&mut self) -> Option<(AccountId, Changes)> {
        self.gateway_changes.as_mut()?.pop_first()
    }

    /// Returns the first account with interest whose id is not below `id`.
    pub(crate) fn account_from(&self, id: AccountId) -> Option<AccountId> {
        self.accounts.range(id..).next().map(|(&id, _)| id)
    }

    /// Returns the offers for `changes`, which must be the latest ones of the account `id`.
    pub(crate) fn changed<'a>(
        &'a self,
        id: AccountId,
        changes: &'a Changes,
    ) -> impl Iterator<Item = Offer<'a>> {
        let subjects = self.accounts.get(&id).map(|account| &account.subjects);
        let tally = move |key| subjects?.get(key);
        changes
            .0
            .iter()
            .map(move |(key, change)| Offer::new(key, tally(key), change))
    }

    /// Returns the offers after `key` for a connection that knows none of them.
    pub(crate) fn after<'a>(
        &'a self,
        id: AccountId,
        key: &[u8],
    ) -> impl Iterator<Item = Offer<'a>> + use<'a> {
        let range = (Bound::Excluded(key), Bound::Unbounded);
        let rest = self
            .accounts
            .get(&id)
            .map(|it| it.subjects.range::<[u8], _>(range));
        rest.into_iter()
            .flatten()
            .map(|(key, tally)| Offer::new(key, Some(tally), tally))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: AccountId = AccountId::DEFAULT;
    const EAST: Holder = Holder {
        origin: Some(1),
        is_below: true,
        is_distant: true,
        ..Holder::SERVER
    };
    const WEST: Holder = Holder {
        origin: Some(2),
        is_below: true,
        is_distant: true,
        ..Holder::SERVER
    };
    const HUB: Holder = Holder {
        origin: Some(3),
        is_below: false,
        ..EAST
    };
    const ROUTE: Holder = Holder {
        is_below: false,
        ..Holder::SERVER
    };

    /// Applies one change, and returns what `EAST`, `WEST` and `HUB` learn.
    fn change(offers: &mut Offers, queue: &[u8], holder: Holder, delta: i32) -> [Option<u32>; 3] {
        offers.set_learners(ID, 3);
        offers.count((ID, b"a", queue), holder, delta);
        let (_, changes) = offers.pop_changes().unwrap();
        let offer = offers.changed(ID, &changes).next().unwrap();
        [EAST, WEST, HUB].map(|learner| offer.new_weight(learner))
    }

    #[test]
    fn no_origin_learns_its_own_interest() {
        let offers = &mut Offers::default();
        assert_eq!(change(offers, b"", EAST, 1), [None, Some(1), Some(1)]);
        assert_eq!(change(offers, b"", WEST, 1), [Some(1), None, None]);
        assert_eq!(change(offers, b"", EAST, -1), [None, Some(0), None]);
        assert_eq!(change(offers, b"", WEST, -1), [Some(0), None, Some(0)]);
        offers.set_learners(ID, 0);
        assert!(offers.accounts.is_empty());
    }

    #[test]
    fn isolated_hub_still_learns_the_subjects_that_find_a_ring() {
        let mut offers = Offers::default();
        offers.set_learners(ID, 3);
        offers.count((ID, b"$LDS.a", b""), EAST, 1);
        let (_, changes) = offers.pop_changes().unwrap();
        let offer = offers.changed(ID, &changes).next().unwrap();
        let learned = [EAST, WEST, HUB].map(|it| offer.new_weight(it.isolated_if(true)));
        assert_eq!(learned, [None, None, Some(1)]);
    }

    #[test]
    fn isolated_leaf_learns_nothing_of_other_leaves() {
        let offers = &mut Offers::default();
        for (holder, weight) in [(WEST, 0), (HUB, 0), (ROUTE, 1), (Holder::SERVER, 2)] {
            offers.count((ID, b"a", b"q"), holder, 1);
            let offer = offers.after(ID, b"").next().unwrap();
            assert_eq!(
                offer.new_weight(EAST.isolated_if(true)).unwrap_or(0),
                weight
            );
        }
    }

    #[test]
    fn other_clusters_learn_the_first_and_the_last_subscription() {
        let mut offers = Offers::default();
        offers.record_for_gateways();
        for (holder, delta, state) in [
            (Holder::GATEWAY, 1, None),
            (Holder::IMPORTS, 1, None),
            (EAST, 1, Some(true)),
            (Holder::REPLIES, 1, None),
            (EAST, -1, None),
            (Holder::REPLIES, -1, Some(false)),
        ] {
            offers.count((ID, b"a", b"q"), holder, delta);
            let learned = offers.pop_gateway_changes().and_then(|(_, changes)| {
                offers
                    .changed(ID, &changes)
                    .next()?
                    .new_state_for_gateways()
            });
            assert_eq!(learned, state, "{holder:?} {delta}");
        }
    }

    #[test]
    fn weights_add_up_and_hubs_learn_only_those_from_below() {
        let offers = &mut Offers::default();
        assert_eq!(change(offers, b"q", ROUTE, 2), [Some(2), Some(2), None]);
        assert_eq!(change(offers, b"q", EAST, 3), [None, Some(5), Some(3)]);
        assert_eq!(change(offers, b"q", HUB, 1), [Some(3), Some(6), None]);
    }
}
