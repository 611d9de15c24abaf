//! Interest of the other shards, as far as publishers on this shard need it.
//!
//! A literal subject is stored as a hash of its account and text, with the set of shards that
//! subscribe to it. A new inbox therefore costs the other shards only a few bytes. A collision of
//! these 64 bits delivers nothing, because the shard that gets the message matches it again.
//!
//! A wildcard subject, a queue group or a shadow is stored like a subscription. Its [`Owner`] is
//! the other shard. Indexes and cached results can then treat it like a subscription of this shard.

use super::announced::InterestChange;
use super::hash::{fold, spread};
use super::labels::Label;
use super::match_set::Receiver;
use super::split_table::{Hashed, SplitTable};
use super::subs::{AccountId, ConnSubs, LEAF_MARK, Owner, SubId};
use super::{Interest, SidKey};
use crate::meter::REMOTE_CHANGE_WORK;
use crate::shard_set::ShardSet;

/// Number of literal subjects from which their table is unlikely to be in the CPU cache.
pub(super) const PRELOADED_LITERALS_MIN: usize = 16 * 1024;

#[derive(Debug)]
struct Literal {
    hash: u64,
    shards: ShardSet,
}

impl Hashed for Literal {
    fn hash(&self) -> u64 {
        self.hash
    }
}

/// This shard's view of the subscriptions on other shards (threads).
#[derive(Debug, Default)]
pub(super) struct RemoteInterest {
    literals: SplitTable<Literal>,
    /// Index of other shards' wildcard and queue subscriptions, keyed by shard, account, subject
    /// and queue group.
    texts: SplitTable<SidKey>,
    shards: Vec<RemoteShard>,
}

#[derive(Debug, Default)]
struct RemoteShard {
    /// Copies of its patterns and queue groups.
    subs: ConnSubs,
    /// Number of its changes that have been applied. It wraps around.
    changes: u32,
}

impl RemoteInterest {
    /// Returns the label for the `copy` of a pattern of `shard`.
    #[inline]
    pub(super) fn label(&self, shard: u16, copy: SubId) -> Label {
        Label::new(copy, self.shards[usize::from(shard)].changes)
    }

    /// Returns the shards (threads) that have a non-queue subscription to the literal subject with
    /// this hash.
    ///
    /// # Cost
    /// Constant on average, because the hash is keyed.
    #[inline(always)]
    pub(super) fn literal(&self, hash: u64) -> ShardSet {
        if self.literals.len() == 0 {
            // This is always the case on a server with one shard, and saves the look-up.
            return ShardSet::NONE;
        }
        for literal in self.literals.candidates(hash) {
            if literal.hash == hash {
                return literal.shards;
            }
        }
        ShardSet::NONE
    }

    /// Loads the entries that a batch of changes refers to into the CPU cache. In this short loop,
    /// the CPU waits for several of them at once.
    ///
    /// # Cost
    /// Linear in the size of the batch, whose changes are charged when they are applied.
    fn preload(&self, mut batch: &[u8]) {
        while let Some(change) = InterestChange::read(&mut batch) {
            if let InterestChange::Literal { hash, .. } = change {
                std::hint::black_box(self.literal(hash));
            }
        }
    }

    /// Returns the number of literal subjects that other shards subscribe to.
    pub(super) fn literals(&self) -> usize {
        self.literals.len()
    }

    /// Returns the number of wildcard subjects and queue groups to which other shards subscribe.
    pub(super) fn len(&self) -> usize {
        self.texts.len()
    }

    /// Panics if the tables of the other shards' subscriptions are inconsistent.
    pub(super) fn check_invariants(&self) {
        self.literals.check_invariants();
        self.texts.check_invariants();
    }

    pub(super) fn bytes(&self) -> usize {
        self.literals.bytes() + self.texts.bytes()
    }
}

impl Interest {
    /// Applies a batch of subscription changes from shard `from`.
    ///
    /// Decoding stops at the first malformed record, which should never occur.
    // The caller checks for new batches in every turn. Inlining this function would make the caller
    // too large to be inlined.
    #[inline(never)]
    pub fn apply(&mut self, from: u16, mut batch: &[u8]) {
        if self.remotes.literals.len() >= PRELOADED_LITERALS_MIN {
            self.remotes.preload(batch);
        }
        self.counts.changes += 1;
        let shards = &mut self.remotes.shards;
        if shards.len() <= usize::from(from) {
            shards.resize_with(usize::from(from) + 1, RemoteShard::default);
        }
        let mut changes = shards[usize::from(from)].changes;
        while let Some(change) = InterestChange::read(&mut batch) {
            changes = changes.wrapping_add(1);
            self.meter.charge(REMOTE_CHANGE_WORK);
            match change {
                InterestChange::Literal {
                    hash,
                    has_subscribers,
                } => self.apply_literal(from, hash, has_subscribers),
                InterestChange::Text {
                    account,
                    subject,
                    queue,
                    weight,
                } => self.apply_text(from, account, subject, queue, weight),
            }
        }
        self.remotes.shards[usize::from(from)].changes = changes;
        debug_assert!(batch.is_empty(), "a batch of interest is malformed");
    }

    fn apply_literal(&mut self, from: u16, hash: u64, has_subscribers: bool) {
        let fresh = || Literal {
            hash,
            shards: ShardSet::NONE,
        };
        let literals = &mut self.remotes.literals;
        let is_match = |literal: &Literal| literal.hash == hash;
        let mut shards = ShardSet::NONE;
        if has_subscribers {
            let literal = literals.find_or_insert(hash, is_match, fresh);
            literal.shards.insert(from);
            shards = literal.shards;
        } else {
            let position = literals.locate(hash, is_match);
            if let Some(position) = position
                && let Some(literal) = literals.get_mut(position)
            {
                literal.shards.remove(from);
                shards = literal.shards;
                if shards.is_empty() {
                    literals.take(position);
                }
            }
        }
        self.cache
            .patch_literal_shards(hash, shards, &mut self.meter);
    }

    fn apply_text(
        &mut self,
        from: u16,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
        weight: u32,
    ) {
        let is_distant = account == account.for_leaf_members();
        let sid = if is_distant { LEAF_MARK } else { b"" };
        let owner = Owner::Shard {
            shard: from,
            weight: if is_distant { 0 } else { weight },
        };
        let hash =
            self.hashes.sid(from.into(), subject, queue) ^ fold(self.hashes.account(account));
        let found = self.remotes.texts.remove(spread(hash), |key| {
            let sub = &self.subs[key.sub];
            key.hash == hash
                && matches!(sub.owner(), Owner::Shard { shard, .. } if shard == from)
                && (sub.announced_account(), sub.subject()) == (account, subject)
                && sub.queue_name() == queue
        });
        if let Some(SidKey { sub: id, .. }) = found {
            let sub = self
                .subs
                .remove(&mut self.remotes.shards[usize::from(from)].subs, id);
            self.remove_from_indexes(id, &sub);
        }
        if weight == 0 {
            return;
        }
        let of_shard = &mut self.remotes.shards[usize::from(from)].subs;
        let id = self
            .subs
            .insert(account, owner, of_shard, subject, sid, queue);
        self.remotes.texts.insert(SidKey { hash, sub: id });
        let (account, is_importer) = account.split();
        let receiver = Receiver {
            sub: id,
            owner,
            sid,
            queue,
            account,
            filter: None,
            is_importer,
        };
        self.add_to_indexes(id, subject, &receiver);
    }
}
