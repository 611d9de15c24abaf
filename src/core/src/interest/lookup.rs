//! Finds the match result of a subject for which the hint of its publisher is stale.
//!
//! ```text
//!   cache ── miss ──> find lists ──> common result, or a new one ──> admission
//!     └── while it steps aside, a simple search comes first
//! ```

use std::rc::Rc;

use super::admission::SIMPLE_WORK;
use super::cache::{SLOT_COMMON, SLOT_LAST};
use super::common::{Row, SearchKey};
use super::filters::Filters;
use super::hash::{UNHASHED, fold};
use super::lists::{SubList, SubLists};
use super::match_set::{BuildBuffers, LONG_SUBJECT_BYTES, MatchSet};
use super::search::SearchId;
use super::subs::{AccountId, Owner, SubId, Subs};
use super::{Interest, MatchRef, Receivers};
use crate::meter::{MATCH_WORK, Meter, RECEIVER_WORK};
use crate::shard_set::ShardSet;

/// Number of subscriptions that are added to a match result between two checks of the work limit.
pub(super) const SUBS_PER_STEP: usize = 256;
/// Numbers of subscriptions that get a common result. With fewer, a new result is cheaper. More
/// could not be added in one turn.
const COMMON_SUBS: std::ops::RangeInclusive<usize> = 3..=2048;

/// Subject whose receivers are wanted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query<'a> {
    pub(super) account: AccountId,
    pub(super) subject: &'a [u8],
    /// Hash of both. It may be [`UNHASHED`] if there are no literal subscriptions on any shard.
    pub(super) hash: u64,
}

/// Summary of the lists in `Interest::found`.
#[derive(Clone, Copy, Debug)]
struct Found {
    subs: usize,
    has_literal: bool,
}

impl Interest {
    /// Returns the receivers of `subject`. If the work exceeds `work_max`, returns the id of a
    /// suspended search.
    #[inline(always)]
    pub(super) fn look_up(
        &mut self,
        account: AccountId,
        subject: &[u8],
        work_max: usize,
    ) -> Result<Receivers, SearchId> {
        if subject.is_empty() {
            return Ok(Receivers::Set(MatchRef::default()));
        }
        self.counts.matches += 1;
        if self.admission.steps_aside()
            && let Some(receivers) = self.search_simple(account, subject)
        {
            return Ok(receivers);
        }
        let slot = self.match_cached(account, subject, work_max)?;
        Ok(Receivers::Set(MatchRef { slot }))
    }

    /// Returns whether a message may have a receiver on any shard. This changes neither the cache
    /// nor the statistics. A search that is not simple ends early and counts as a success.
    pub fn has_receivers(&mut self, account: AccountId, subject: &[u8]) -> bool {
        let hash = self.hashes.name(account, subject);
        let query = Query {
            account,
            subject,
            hash,
        };
        let found = self.find_lists(query, self.meter.work() + SIMPLE_WORK);
        found.subs > 0 || self.walk.is_unfinished() || !self.remotes.literal(hash).is_empty()
    }

    /// Returns whether any shard has a subscription on exactly `subject` in the queue group
    /// `queue`. An empty name stands for the subscriptions outside of groups.
    ///
    /// # Cost
    /// Visits the subscriptions on the subject up to the first that counts.
    pub(crate) fn has_literal(&self, account: AccountId, subject: &[u8], queue: &[u8]) -> bool {
        let hash = self.hashes.name(account, subject);
        let list = self
            .literals
            .find(fold(hash), account, subject, &self.lists, &self.subs);
        let counts = |&id: &SubId| self.subs[id].queue_name() == queue;
        queue.is_empty() && !self.remotes.literal(hash).is_empty()
            || !list.is_none() && self.lists.members(&list).iter().any(counts)
    }

    /// Returns the match result for the `receivers` of `subject`.
    #[inline(always)]
    pub fn complete(
        &mut self,
        receivers: Receivers,
        account: AccountId,
        subject: &[u8],
    ) -> MatchRef {
        match receivers {
            Receivers::Set(result) => result,
            Receivers::One(id) => self.build_simple(account, subject, &[id], ShardSet::NONE),
            Receivers::Shards(shards) => self.build_simple(account, subject, &[], shards),
            Receivers::Pattern(shard, _) => {
                self.build_simple(account, subject, &[], ShardSet::one(shard))
            }
        }
    }

    /// Returns the `receivers` of `subject` without those that import a stream.
    ///
    /// # Cost
    /// If there are any such, all receivers are visited and charged.
    pub fn without_importers(
        &mut self,
        receivers: Receivers,
        account: AccountId,
        subject: &[u8],
    ) -> Receivers {
        // An importer is never among the simple receivers.
        let Receivers::Set(found) = receivers else {
            return receivers;
        };
        let (set, mut ids) = (self.cache.set(found.slot), Vec::new());
        if !set.has_importers {
            return receivers;
        }
        set.visit_positions(&mut self.meter, |id, _| {
            ids.extend(Some(id).filter(|&id| !self.subs[id].is_importer()));
        });
        Receivers::Set(self.build_simple(account, subject, &ids, set.literal_shards))
    }

    /// Builds a result for one message. It is not marked as complete, so no hint can find it.
    #[inline(never)]
    fn build_simple(
        &mut self,
        account: AccountId,
        subject: &[u8],
        ids: &[SubId],
        shards: ShardSet,
    ) -> MatchRef {
        let Self {
            cache,
            buffers,
            meter,
            ..
        } = self;
        let set = cache.begin_last(account, subject, &self.hashes, buffers, meter);
        set.add_all(ids, (&self.subs, &self.filters), buffers, meter);
        set.set_literal_shards(shards, meter);
        MatchRef { slot: SLOT_LAST }
    }

    /// Searches for the receivers of `subject`. Returns `None` if the search is not simple.
    #[inline(never)]
    fn search_simple(&mut self, account: AccountId, subject: &[u8]) -> Option<Receivers> {
        let hash = match self.literals.len() + self.remotes.literals() {
            0 => UNHASHED,
            _ => self.hashes.name(account, subject),
        };
        let query = Query {
            account,
            subject,
            hash,
        };
        let work_max = self.meter.work() + SIMPLE_WORK;
        let found = self.find_lists(query, work_max);
        if self.walk.is_unfinished() {
            return None;
        }
        let mut shards = self.remotes.literal(hash);
        match found.subs {
            0 => return Some(Receivers::Shards(shards)),
            1 => {
                let id = self.lists.first(self.found[0]);
                let sub = &self.subs[id];
                match sub.owner() {
                    _ if !sub.is_plain() => {}
                    Owner::Conn(_) if shards.is_empty() => return Some(Receivers::One(id)),
                    Owner::Conn(_) => {}
                    Owner::Shard { shard, .. } if shards.is_empty() => {
                        return Some(Receivers::Pattern(shard, self.remotes.label(shard, id)));
                    }
                    Owner::Shard { shard, .. } => {
                        shards.insert(shard);
                        return Some(Receivers::Shards(shards));
                    }
                }
            }
            _ => {}
        }
        let slot = self.finish_simple(query, found, work_max)?;
        Some(Receivers::Set(MatchRef { slot }))
    }

    /// Returns the slot of the result for the lists in `self.found`, unless they are too long.
    #[inline(never)]
    fn finish_simple(&mut self, query: Query<'_>, found: Found, work_max: usize) -> Option<u32> {
        let common = self.use_common(query, found, work_max);
        let receivers = common.unwrap_or(found.subs);
        if self.meter.work() + receivers * RECEIVER_WORK > work_max {
            return None;
        }
        if common.is_some() {
            return Some(SLOT_COMMON);
        }
        self.build(query, found, usize::MAX).ok()?;
        Some(SLOT_LAST)
    }

    #[inline(never)]
    fn match_cached(
        &mut self,
        account: AccountId,
        subject: &[u8],
        work_max: usize,
    ) -> Result<u32, SearchId> {
        let hash = self.hashes.name(account, subject);
        let cached = self.cache.find(fold(hash), account, subject);
        if let Some(slot) = cached
            && self
                .cache
                .catch_up(slot, subject, &self.change_log, &mut self.meter)
        {
            self.counts.cache_hits += 1;
            self.admission.record_hit();
            return Ok(slot);
        }
        let query = Query {
            account,
            subject,
            hash,
        };
        self.match_uncached(query, cached, work_max)
    }

    /// Searches for the receivers, and caches the result if that pays. `outdated` is the slot of an
    /// earlier result.
    #[inline(never)]
    fn match_uncached(
        &mut self,
        query: Query<'_>,
        outdated: Option<u32>,
        work_max: usize,
    ) -> Result<u32, SearchId> {
        let start = self.meter.work();
        let work_max = start.saturating_add(work_max);
        let found = self.find_lists(query, work_max);
        let mut verdict = None;
        if outdated.is_none()
            && !self.walk.is_unfinished()
            && let Some(receivers) = self.use_common(query, found, work_max)
        {
            // A copy costs more with a common result.
            let work = self.meter.work() - start + receivers * RECEIVER_WORK;
            verdict = self.admission.decide(query.hash, work, self.cache.len());
            if verdict.is_none() {
                return Ok(SLOT_COMMON);
            }
        }
        if let Err(added) = self.build(query, found, work_max) {
            return Err(self.suspend(query, added));
        }
        if let Some(slot) = outdated {
            return Ok(self.cache.replace(slot, &mut self.meter));
        }
        let work = self.meter.work() - start;
        Ok(
            match verdict.or_else(|| self.admission.decide(query.hash, work, self.cache.len())) {
                Some(verdict) => self.cache.keep_last(verdict, &self.hashes, &mut self.meter),
                None => SLOT_LAST,
            },
        )
    }

    /// Replaces `self.found` with the lists of the matching subscriptions. The walk through the
    /// patterns stays unfinished if the meter reaches `work_max`.
    #[inline(always)]
    fn find_lists(&mut self, query: Query<'_>, work_max: usize) -> Found {
        let Self {
            hashes,
            lists,
            found,
            meter,
            ..
        } = self;
        meter.charge(MATCH_WORK);
        found.clear();
        let mut subs = 0;
        let mut push = |list: SubList| {
            let len = lists.members(&list).len();
            found.push(list);
            subs += len;
            len.min(SUBS_PER_STEP)
        };
        let key = (query.account, query.subject);
        self.trie
            .walk(hashes, key, &mut self.walk, meter, work_max, &mut push);
        let literal = self
            .literals
            .find(fold(query.hash), key.0, key.1, lists, &self.subs);
        let has_literal = !literal.is_none();
        if has_literal {
            push(literal);
        }
        Found { subs, has_literal }
    }

    /// Builds the result of the lists in `self.found` in [`SLOT_LAST`].
    ///
    /// # Errors
    /// Returns the number of lists that were added, if the search must be suspended.
    #[inline(always)]
    fn build(&mut self, query: Query<'_>, found: Found, work_max: usize) -> Result<(), usize> {
        let Self {
            cache,
            buffers,
            meter,
            ..
        } = self;
        let set = cache.begin_last(query.account, query.subject, &self.hashes, buffers, meter);
        let tables = (&self.lists, &self.subs, &self.filters);
        if found.subs > 0 {
            let is_short = found.subs <= SUBS_PER_STEP;
            let work_max = if is_short { usize::MAX } else { work_max };
            add_lists(set, &self.found, tables, buffers, meter, work_max)?;
        }
        if self.walk.is_unfinished() {
            return Err(self.found.len());
        }
        set.hash = query.hash;
        set.set_literal_shards(self.remotes.literal(query.hash), meter);
        cache.built(fold(query.hash), &self.change_log);
        Ok(())
    }

    /// Puts the common result of the lists in `self.found` into [`SLOT_COMMON`], and returns its
    /// number of receivers. Returns `None` if the subject needs a result of its own.
    #[inline(always)]
    fn use_common(&mut self, query: Query<'_>, found: Found, work_max: usize) -> Option<usize> {
        let is_fit = COMMON_SUBS.contains(&found.subs)
            && !found.has_literal
            && query.subject.len() < LONG_SUBJECT_BYTES as usize;
        is_fit.then(|| self.find_common(query, work_max))?
    }

    #[inline(always)]
    fn find_common(&mut self, query: Query<'_>, work_max: usize) -> Option<usize> {
        let key = SearchKey::new(&self.found, self.change_log.count())?;
        self.cache.set_common(None);
        let shared = match self.common.visit(&key)? {
            Row::Unfit => return None,
            // A publisher that repeats a subject is faster with a result of its own.
            Row::Built(set) if set.has_subject(query.account, query.subject) => return None,
            Row::Built(set) => set,
            Row::Seen => return self.build_common(query, &key, work_max),
        };
        // A delivery that takes several turns needs its subject.
        let set = Rc::get_mut(shared)?;
        set.replace_subject(query.subject);
        set.set_literal_shards(self.remotes.literal(query.hash), &mut self.meter);
        self.cache.set_common(Some(shared));
        Some(shared.receivers())
    }

    #[cold]
    fn build_common(
        &mut self,
        query: Query<'_>,
        key: &SearchKey,
        work_max: usize,
    ) -> Option<usize> {
        let Self { buffers, meter, .. } = self;
        let mut set = MatchSet::default();
        set.begin(query.account, query.subject, &self.hashes, buffers, meter);
        set.make_common();
        let tables = (&self.lists, &self.subs, &self.filters);
        add_lists(&mut set, &self.found, tables, buffers, meter, work_max).ok()?;
        set.set_literal_shards(self.remotes.literal(query.hash), meter);
        let set = Rc::new(set);
        self.common.store(key, &set);
        self.cache.set_common(Some(&set));
        Some(set.receivers())
    }
}

/// Adds the members of `found` to `set`.
///
/// # Errors
/// Returns the number of complete lists if the meter has reached `work_max` before the end.
#[inline(always)]
fn add_lists(
    set: &mut MatchSet,
    found: &[SubList],
    (lists, subs, filters): (&SubLists, &Subs, &Filters),
    buffers: &mut BuildBuffers,
    meter: &mut Meter,
    work_max: usize,
) -> Result<(), usize> {
    for (at, list) in found.iter().enumerate() {
        for some in lists.members(list).chunks(SUBS_PER_STEP) {
            if meter.work() >= work_max {
                return Err(at);
            }
            set.add_all(some, (subs, filters), buffers, meter);
        }
    }
    Ok(())
}
