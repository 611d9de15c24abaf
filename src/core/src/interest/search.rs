//! Entry points of matching, and searches that take several turns.
//!
//! Thousands of patterns can match a subject, and a pattern can have 100 000 subscriptions. A
//! search that exceeds its work limit is therefore *suspended*, and continues later. Subscriptions
//! may change in the meantime:
//!
//! - A change of a matching subscription is applied to the unfinished result at once. The search
//!   skips that subscription if it finds it later.
//! - The ids of removed trie nodes are not reused while a search is suspended.
//! - Long lists of subscriptions are read in place, because a copy could take milliseconds.
//!
//! The result is therefore the same as that of a search at the end.

use std::rc::Rc;

use super::admission::REPLACEMENT_WORK;
use super::cache::SLOT_LAST;
use super::hash::fold;
use super::lists::{ListCursor, SubList, SubLists};
use super::lookup::{Query, SUBS_PER_STEP};
use super::match_set::{MatchSet, Receiver, Target};
use super::sub_table::SubTable;
use super::subs::{AccountId, ConnKey, ConnSubs, SubId};
use super::trie::WalkBuffers;
use super::{Interest, MatchHint, MatchRef, Receivers};
use crate::meter::{Meter, NODE_WORK, VISIT_WORK, comparison_work, count_steps};
use crate::subject;

/// Handle to a suspended subscriber search. Pass it to [`Interest::continue_search`] to resume or
/// to [`Interest::cancel_search`] to cancel.
#[derive(Debug)]
pub struct SearchId(u32);

/// Matching subscriptions that a search has dealt with, and their positions in its result.
///
/// An entry is 0 for an unknown subscription, 1 for one that is not in the result, and otherwise
/// the position plus 2.
#[derive(Debug, Default)]
struct Positions(SubTable<u32>);

impl Positions {
    fn is_known(&self, id: SubId) -> bool {
        self.0.get(id) != 0
    }

    fn get(&self, id: SubId) -> Option<usize> {
        (self.0.get(id) as usize).checked_sub(2)
    }

    fn set(&mut self, id: SubId, position: Option<usize>) {
        // There are fewer than 2^31 subscriptions.
        self.0.set(id, position.map_or(1, |at| at as u32 + 2));
    }
}

/// Saved state of a subscriber search that was suspended on reaching its work limit.
#[derive(Debug)]
struct Search {
    subject: Box<[u8]>,
    hash: u64,
    /// Receivers found so far.
    set: Rc<MatchSet>,
    walk: WalkBuffers,
    unread: Unread,
    positions: Positions,
}

/// Matching subscriptions that a search has found, but not added to its result.
#[derive(Debug, Default)]
struct Unread {
    ids: Vec<SubId>,
    /// Long lists, which are read in place.
    lists: Vec<ListCursor>,
}

impl Unread {
    /// Adds a list, and returns the work of that. Its members are charged when they are read.
    fn push(&mut self, list: SubList, lists: &mut SubLists) -> usize {
        let members = lists.members(&list);
        let len = members.len();
        if len > SUBS_PER_STEP {
            self.lists.extend(lists.open_cursor(list));
        } else {
            self.ids.extend_from_slice(members);
        }
        len.min(SUBS_PER_STEP)
    }
}

/// A shard's suspended subscriber searches.
#[derive(Debug, Default)]
pub(super) struct Searches {
    /// Suspended searches, indexed by ID. Free slots are `None`.
    slots: Vec<Option<Box<Search>>>,
    suspended: usize,
}

impl Searches {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.suspended == 0
    }

    /// Applies a subscription change to every suspended search whose subject it matches.
    #[cold]
    pub(super) fn record(
        &mut self,
        is_added: bool,
        pattern: &[u8],
        receiver: &Receiver<'_>,
        meter: &mut Meter,
    ) {
        let sub = receiver.sub;
        for search in self.slots.iter_mut().flatten() {
            meter.charge(comparison_work(pattern, &search.subject));
            if receiver.account == search.set.account()
                && subject::matches(pattern, &search.subject)
            {
                let (set, positions) = (Rc::make_mut(&mut search.set), &mut search.positions);
                if let Some(at) = positions.get(sub)
                    && let Some(moved) = set.remove_at(receiver, at, meter)
                {
                    positions.set(moved, Some(at));
                }
                positions.set(sub, is_added.then(|| set.add(receiver, meter)).flatten());
            }
        }
    }

    /// Stores a suspended search and returns its id.
    ///
    /// # Cost
    /// Linear in the number of suspended searches, which the engine limits.
    fn add(&mut self, search: Box<Search>) -> SearchId {
        self.suspended += 1;
        let free = self.slots.iter().position(Option::is_none);
        let at = free.unwrap_or(self.slots.len());
        if at == self.slots.len() {
            self.slots.push(None);
        }
        self.slots[at] = Some(search);
        // There are never 2^32 searches.
        SearchId(at as u32)
    }

    fn remove(&mut self, id: &SearchId) -> Option<Box<Search>> {
        let search = self.slots.get_mut(id.0 as usize)?.take();
        self.suspended -= usize::from(search.is_some());
        search
    }
}

impl Interest {
    /// Like [`match_subject`](Self::match_subject), but suspends the search if it takes too much
    /// work, and builds no result for the simplest receivers.
    ///
    /// # Errors
    /// Returns the ID of the suspended search if the work exceeds `work_max`.
    #[inline(always)]
    pub fn match_within(
        &mut self,
        account: AccountId,
        subject: &[u8],
        hint: &mut MatchHint,
        work_max: usize,
    ) -> Result<Receivers, SearchId> {
        if !self
            .cache
            .is_current(hint.slot, account, subject, &self.change_log)
        {
            match self.look_up(account, subject, work_max)? {
                Receivers::Set(result) => hint.slot = result.slot,
                simple => return Ok(simple),
            }
        }
        Ok(Receivers::Set(MatchRef { slot: hint.slot }))
    }

    /// Finds the receivers for `subject`, giving up and returning `None` if the work exceeds
    /// `work_max`.
    pub fn try_match(
        &mut self,
        account: AccountId,
        subject: &[u8],
        work_max: usize,
    ) -> Option<MatchRef> {
        let hint = &mut MatchHint { slot: SLOT_LAST };
        let result = self.match_within(account, subject, hint, work_max);
        let receivers = result.map_err(|search| self.cancel_search(search)).ok()?;
        Some(self.complete(receivers, account, subject))
    }

    /// Finds a non-queue subscription on `conn` that matches `subject` in `account`.
    ///
    /// If searching the whole table exceeds `search_work_max`, this scans the connection's own
    /// list, `conn_subs`, so other clients cannot hide its subscription. Returns `None` if there is
    /// no such subscription, or if the scan exceeds `scan_work_max`.
    pub fn find_own(
        &mut self,
        account: AccountId,
        conn: ConnKey,
        conn_subs: &ConnSubs,
        subject: &[u8],
        search_work_max: usize,
        scan_work_max: usize,
    ) -> Option<SubId> {
        if let Some(found) = self.try_match(account, subject, search_work_max) {
            return self.own_receiver(found, conn);
        }
        let end = self.meter.work().saturating_add(scan_work_max);
        for id in self.subs.of_conn(conn_subs) {
            if self.meter.work() >= end {
                return None;
            }
            let sub = &self.subs[id];
            count_steps(1);
            self.meter.charge(comparison_work(sub.subject(), subject));
            if sub.account() == account
                && sub.queue().is_none()
                && subject::matches(sub.subject(), subject)
                && !Receiver::new(id, sub, &self.filters).is_denied(subject)
            {
                return Some(id);
            }
        }
        None
    }

    /// Returns a non-queue subscription on `conn` among the receivers in `found`. A shadow does not
    /// count, because its client expects another subject.
    pub fn own_receiver(&mut self, found: MatchRef, conn: ConnKey) -> Option<SubId> {
        let plain = &self.cache.set(found.slot).plain;
        let is_own = |it: &Target| it.conn == conn && self.subs[it.sub].parent().is_none();
        let at = plain.position(&mut self.meter, is_own)?;
        Some(plain[at].sub)
    }

    /// Returns the subject or pattern with which `conn` subscribes to a subject, unless the search
    /// takes too long.
    pub(crate) fn subject_of_receiver(
        &mut self,
        account: AccountId,
        conn: ConnKey,
        subject: &[u8],
        work_max: usize,
    ) -> Option<&[u8]> {
        let found = self.try_match(account, subject, work_max)?;
        let set = self.cache.set(found.slot);
        let mut lists = [&set.plain].into_iter().chain(
            set.groups
                .walk(&mut self.meter)
                .iter()
                .map(|it| &it.members),
        );
        let sub = lists.find_map(|list| {
            Some(list[list.position(&mut self.meter, |it| it.conn == conn)?].sub)
        })?;
        Some(self.subs[sub].subject())
    }

    /// Returns whether `conn` has a subscription of any kind among the `receivers`.
    pub fn is_receiver(&mut self, receivers: Receivers, conn: ConnKey) -> bool {
        let (set, meter) = match receivers {
            Receivers::Set(found) => (self.cache.set(found.slot), &mut self.meter),
            Receivers::One(id) => return self.subs[id].conn() == conn,
            Receivers::Shards(_) | Receivers::Pattern(..) => return false,
        };
        let is_own = |target: &Target| target.conn == conn;
        set.plain.position(meter, is_own).is_some() || {
            let mut groups = set.groups.walk(meter).iter();
            groups.any(|group| group.members.position(meter, is_own).is_some())
        }
    }

    /// Saves an unfinished search so that it can be resumed. Its result so far is in [`SLOT_LAST`],
    /// and contains the first `added` lists of `self.found`.
    #[cold]
    pub(super) fn suspend(&mut self, query: Query<'_>, added: usize) -> SearchId {
        let (set, mut positions) = (self.cache.take_last(), Positions::default());
        set.visit_positions(&mut self.meter, |id, at| positions.set(id, Some(at)));
        let mut unread = Unread::default();
        for &list in &self.found[added..] {
            self.meter.charge(unread.push(list, &mut self.lists));
        }
        self.trie.hold_nodes();
        self.searches.add(Box::new(Search {
            subject: query.subject.into(),
            hash: query.hash,
            set,
            walk: std::mem::take(&mut self.walk),
            unread,
            positions,
        }))
    }

    /// Resumes a suspended search.
    ///
    /// On completion, returns a hint that lets the next [`match_within`](Self::match_within) call
    /// for the same subject return immediately.
    ///
    /// # Errors
    /// Hands the ID back if the work exceeds `work_max`.
    pub fn continue_search(
        &mut self,
        id: SearchId,
        work_max: usize,
    ) -> Result<MatchHint, SearchId> {
        let Some(mut search) = self.searches.remove(&id) else {
            debug_assert!(false, "{id:?} is finished");
            return Ok(MatchHint::default());
        };
        let work_max = self.meter.work().saturating_add(work_max.max(1));
        while self.meter.work() < work_max {
            if !self.search_some(&mut search, work_max) {
                return Ok(self.finish_search(*search));
            }
        }
        Err(self.searches.add(search))
    }

    /// Cancels a suspended search.
    pub fn cancel_search(&mut self, id: SearchId) {
        if let Some(search) = self.searches.remove(&id) {
            for cursor in search.unread.lists {
                self.meter.charge(NODE_WORK);
                self.lists.close_cursor(cursor);
            }
            self.trie.release_nodes();
        }
    }

    /// Advances a search by one step. Returns `false` if there is nothing left to do.
    fn search_some(&mut self, search: &mut Search, work_max: usize) -> bool {
        if search.unread.ids.is_empty()
            && let Some(mut cursor) = search.unread.lists.pop()
        {
            let some = self.lists.read(&mut cursor, SUBS_PER_STEP);
            if some.is_empty() {
                self.lists.close_cursor(cursor);
                return true;
            }
            search.unread.ids.extend_from_slice(some);
            search.unread.lists.push(cursor);
        }
        if !search.unread.ids.is_empty() {
            let set = Rc::make_mut(&mut search.set);
            let some = search
                .unread
                .ids
                .drain(search.unread.ids.len().saturating_sub(SUBS_PER_STEP)..);
            count_steps(some.len());
            self.meter.charge(some.len() * VISIT_WORK);
            for id in some {
                if !search.positions.is_known(id) {
                    let receiver = Receiver::new(id, &self.subs[id], &self.filters);
                    let at = set.add(&receiver, &mut self.meter);
                    search.positions.set(id, at);
                }
            }
            return true;
        }
        if !search.walk.is_unfinished() {
            return false;
        }
        let push = |list: SubList| search.unread.push(list, &mut self.lists);
        self.trie.continue_walk(
            &self.hashes,
            &search.subject,
            &mut search.walk,
            &mut self.meter,
            work_max,
            push,
        );
        true
    }

    /// Completes a search and caches its result. An uncached result is left in [`SLOT_LAST`].
    fn finish_search(&mut self, mut search: Search) -> MatchHint {
        self.trie.release_nodes();
        let meter = &mut self.meter;
        let set = Rc::make_mut(&mut search.set);
        let (hash, account) = (search.hash, set.account());
        set.hash = hash;
        set.set_literal_shards(self.remotes.literal(hash), meter);
        // Removals during the search have not updated them.
        set.update_shards(meter);
        self.cache.set_last(search.set);
        self.cache.built(fold(hash), &self.change_log);
        let slot = match self.cache.find(fold(hash), account, &search.subject) {
            Some(slot) => self.cache.replace(slot, meter),
            // A search that was suspended is always worth a replacement.
            None => match self
                .admission
                .decide(hash, REPLACEMENT_WORK, self.cache.len())
            {
                Some(verdict) => self.cache.keep_last(verdict, &self.hashes, meter),
                None => SLOT_LAST,
            },
        };
        MatchHint { slot }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interest::{AccountId, ConnKey, ConnSubs, Inserted};

    /// Test fixture: a subscription table with a single connection.
    struct TestTable {
        interest: Interest,
        subs: ConnSubs,
    }

    impl TestTable {
        fn sub(&mut self, subject: &str, sid: usize) -> SubId {
            let (subject, sid) = (subject.as_bytes(), sid.to_string());
            let subs = &mut self.subs;
            let added = self.interest.subscribe(
                AccountId::DEFAULT,
                ConnKey(1),
                subs,
                subject,
                None,
                sid.as_bytes(),
            );
            match added {
                Ok(Inserted::New(id)) => id,
                other => panic!("SUB {sid} gave {other:?}"),
            }
        }

        fn unsub(&mut self, id: SubId) {
            self.interest.remove(&mut self.subs, id);
        }

        /// Returns the sorted sids of the subscriptions that match `a.b`.
        fn receivers(&mut self, hint: &mut MatchHint) -> Vec<usize> {
            let found = self
                .interest
                .match_subject(AccountId::DEFAULT, b"a.b", hint);
            let (set, subs) = self.interest.matched(found);
            let targets = set.plain.walk(&mut Meter::default());
            let sid = |sub: SubId| String::from_utf8_lossy(subs[sub].sid()).parse();
            let mut sids: Vec<usize> = targets.iter().map(|t| sid(t.sub).unwrap()).collect();
            sids.sort_unstable();
            sids
        }
    }

    /// A suspended search stays correct when subscriptions and trie nodes change between steps and
    /// their IDs are reused.
    #[test]
    fn suspended_search_includes_all_changes() {
        const SUBS: usize = 6000;
        const WORK_MAX: usize = 10_000;
        let mut t = TestTable {
            interest: Interest::new(1),
            subs: ConnSubs::default(),
        };
        let patterns = ["a.b", "a.*", "*.b", "*.*", "a.>", ">"];
        let pattern = |sid: usize| patterns[sid % patterns.len()];
        let mut ids: Vec<SubId> = (0..SUBS).map(|sid| t.sub(pattern(sid), sid)).collect();
        t.interest.take_work();
        let hint = &mut MatchHint::default();
        let mut search = t
            .interest
            .match_within(AccountId::DEFAULT, b"a.b", hint, WORK_MAX)
            .err();
        let (mut steps, mut work_max) = (0, 0);
        let mut next = SUBS;
        while let Some(id) = search.take() {
            work_max = work_max.max(t.interest.take_work());
            // Some subscriptions are removed and added again, and others are new.
            for at in (steps..SUBS).step_by(97) {
                t.unsub(ids[at]);
                ids[at] = t.sub(pattern(at), at);
            }
            t.unsub(ids[steps]);
            ids[steps] = t.sub("c.*", steps);
            t.sub("a.b", next);
            t.sub("*.b", next + 1);
            next += 2;
            steps += 1;
            t.interest.check_invariants();
            t.interest.take_work();
            match t.interest.continue_search(id, WORK_MAX) {
                Ok(found) => *hint = found,
                Err(id) => search = Some(id),
            }
        }
        assert!(steps >= 5, "{steps} steps");
        assert!(work_max <= 2 * WORK_MAX + SUBS_PER_STEP * 64, "{work_max}");
        t.interest.take_work();
        let got = t.receivers(hint);
        assert_eq!(t.interest.take_work(), 0, "the result is stored");
        assert_eq!(got, (steps..next).collect::<Vec<_>>());
        t.interest.check_invariants();
    }

    /// A long list shrinks to one member and grows again while two searches read it.
    #[test]
    fn suspended_searches_outlive_their_list() {
        for kept in [0, 500, 999] {
            let mut t = TestTable {
                interest: Interest::new(1),
                subs: ConnSubs::default(),
            };
            let mut ids: Vec<SubId> = (0..1000).map(|sid| t.sub("a.b", sid)).collect();
            let hint = &mut MatchHint::default();
            let [cancelled, search] = [0; 2].map(|_| {
                t.interest
                    .match_within(AccountId::DEFAULT, b"a.b", hint, 1000)
                    .unwrap_err()
            });
            ids.remove(kept);
            ids.into_iter().for_each(|id| t.unsub(id));
            t.interest.cancel_search(cancelled);
            for (subject, sid) in [("c", 1000), ("c", 1001), ("a.b", 1002)] {
                t.sub(subject, sid);
            }
            t.interest.check_invariants();
            *hint = t.interest.continue_search(search, usize::MAX).unwrap();
            assert_eq!(t.receivers(hint), [kept, 1002]);
            t.interest.check_invariants();
        }
    }

    #[test]
    fn cancelled_search_leaves_nothing_behind() {
        let mut t = TestTable {
            interest: Interest::new(1),
            subs: ConnSubs::default(),
        };
        let ids: Vec<SubId> = (0..100)
            .map(|sid| t.sub(&format!("{sid}.*"), sid))
            .collect();
        t.sub("a.*", 100);
        t.sub("*.b", 101);
        let hint = &mut MatchHint::default();
        let search = t.interest.match_within(AccountId::DEFAULT, b"a.b", hint, 1);
        for id in ids {
            t.unsub(id);
        }
        t.interest.cancel_search(search.unwrap_err());
        assert!(t.interest.searches.is_empty());
        assert_eq!(t.receivers(hint), [100, 101]);
        t.interest.check_invariants();
    }
}
