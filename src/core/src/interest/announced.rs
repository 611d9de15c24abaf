//! Tracks what the other shards know about the subscriptions of this shard.
//!
//! The other shards receive the following:
//! - for a literal subject: the hash of its account and text, and whether there are subscriptions
//! - for a wildcard subject, or one with [importers](AccountId::for_importers): its account and
//!   text, and whether there are subscriptions
//! - for a queue group: its account, subject and name, and the number of members, called *weight*
//!
//! A SUB that begins interest and an UNSUB that ends it are encoded at once, because clients rely
//! on them. The operation waits until all lanes have room (rule K1). All other changes, mainly the
//! subscriptions of closed connections, are only marked as pending (rule K4). Their latest value is
//! encoded when there is room. The rules are defined in `engine/peers/mod.rs`.

use super::arena::Arena;
use super::hash::{Hashes, fold, spread};
use super::queue::ChunkedQueue;
use super::split_table::{Hashed, SplitTable};
use super::subs::AccountId;
use crate::bytes::take;
use crate::subject;

/// Record type announcing that a literal subject lost its last subscription.
const LITERAL_REMOVED: u8 = 0;
/// Record type announcing that a literal subject gained its first subscription.
const LITERAL_ADDED: u8 = 1;
/// Record type announcing a change to a wildcard subject or queue group. The record carries the
/// full text rather than a hash.
const TEXT: u8 = 2;
/// Number of bytes that a [`TEXT`] record counts in addition to its length. Applying it takes about
/// ten times as long as applying the 9 bytes for a literal subject.
const TEXT_EXTRA_BYTES: usize = 80;

/// Subscription change that one shard (thread) sends to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InterestChange<'a> {
    /// A literal subject gained its first subscription or lost its last one. Subscriptions in queue
    /// groups are not counted.
    Literal { hash: u64, has_subscribers: bool },
    /// The subscription count of a wildcard subject or queue group changed. `weight` is the member
    /// count for a queue group, and 0 or 1 otherwise.
    Text {
        account: AccountId,
        subject: &'a [u8],
        queue: &'a [u8],
        weight: u32,
    },
}

impl<'a> InterestChange<'a> {
    fn write(self, out: &mut Vec<u8>) {
        match self {
            InterestChange::Literal {
                hash,
                has_subscribers,
            } => {
                out.push(if has_subscribers {
                    LITERAL_ADDED
                } else {
                    LITERAL_REMOVED
                });
                out.extend_from_slice(&hash.to_le_bytes());
            }
            InterestChange::Text {
                account,
                subject,
                queue,
                weight,
            } => {
                out.push(TEXT);
                // These are parts of a control line, which is far shorter than 4 GiB.
                for number in [account.0, weight, subject.len() as u32, queue.len() as u32] {
                    out.extend_from_slice(&number.to_le_bytes());
                }
                out.extend_from_slice(subject);
                out.extend_from_slice(queue);
            }
        }
    }

    /// Removes the first change from a batch of subscription changes and decodes it. Returns `None`
    /// at the end of the batch.
    pub(super) fn read(batch: &mut &'a [u8]) -> Option<Self> {
        let kind = *take(batch, 1)?.first()?;
        if kind != TEXT {
            let hash = u64::from_le_bytes(take(batch, 8)?.try_into().ok()?);
            let has_subscribers = kind == LITERAL_ADDED;
            return Some(InterestChange::Literal {
                hash,
                has_subscribers,
            });
        }
        let mut number = || Some(u32::from_le_bytes(take(batch, 4)?.try_into().ok()?));
        let account = AccountId(number()?);
        let (weight, subject_len, queue_len) = (number()?, number()?, number()?);
        Some(InterestChange::Text {
            account,
            weight,
            subject: take(batch, subject_len as usize)?,
            queue: take(batch, queue_len as usize)?,
        })
    }
}

/// Local subscriptions to one literal (wildcard-free) subject, excluding queue subscriptions.
#[derive(Debug)]
struct Literal {
    hash: u64,
    /// Number of subscriptions to the subject.
    count: u32,
    /// Whether the other shards know about the subject.
    is_announced: bool,
    /// Whether a change to this subject is waiting to be sent to the other shards.
    is_pending: bool,
}

impl Hashed for Literal {
    fn hash(&self) -> u64 {
        self.hash
    }
}

/// Local subscriptions of an account that share a wildcard subject, or a subject and queue group.
#[derive(Debug, Default)]
struct Text {
    /// The subject immediately followed by the queue group name.
    text: Box<[u8]>,
    subject_len: u32,
    account: AccountId,
    hash: u32,
    count: u32,
    /// Subscription count last sent to the other shards. See [`Text::weight`].
    announced_weight: u32,
    is_pending: bool,
}

const _: () = assert!(size_of::<Text>() == 40);

impl Text {
    fn parts(&self) -> (&[u8], &[u8]) {
        self.text.split_at(self.subject_len as usize)
    }

    /// Returns the subscription count to report to the other shards.
    ///
    /// Non-queue subscriptions are capped at 1, since other shards only need to know whether any
    /// exist.
    fn weight(&self) -> u32 {
        if self.text.len() == self.subject_len as usize {
            self.count.min(1)
        } else {
            self.count
        }
    }
}

#[derive(Debug)]
struct TextKey {
    hash: u32,
    at: u32,
}

impl Hashed for TextKey {
    fn hash(&self) -> u64 {
        spread(self.hash)
    }
}

#[derive(Clone, Copy, Debug)]
enum PendingChange {
    Literal(u64),
    Text(u32),
    /// Hash of a literal subject to announce again for a new shard, if it still exists.
    RepeatedLiteral(u64),
    /// Index of a pattern or queue group to announce again for a new shard, if it still exists.
    RepeatedText(u32),
}

/// Tracks which subscriptions were announced to the other shards (threads), and which changes are
/// pending.
#[derive(Debug, Default)]
pub(super) struct Announced {
    literals: SplitTable<Literal>,
    table: SplitTable<TextKey>,
    texts: Arena<Text>,
    pending: ChunkedQueue<PendingChange>,
    outgoing: Outgoing,
}

/// Encoded subscription changes that have not been sent yet.
#[derive(Debug, Default)]
struct Outgoing {
    bytes: Vec<u8>,
    /// Number of changes of wildcard subjects and queue groups in `bytes`.
    texts: usize,
    /// Number of changes since the start. It wraps around.
    changes: u32,
}

impl Outgoing {
    #[inline]
    fn push(&mut self, change: InterestChange<'_>) {
        self.texts += usize::from(matches!(change, InterestChange::Text { .. }));
        self.changes = self.changes.wrapping_add(1);
        change.write(&mut self.bytes);
    }
}

/// Lookup key for a subject or queue group in [`Announced`].
#[derive(Clone, Copy)]
enum InterestKey<'a> {
    Literal(u64),
    /// Subject, queue group name, and their hash in the account.
    Text(&'a [u8], &'a [u8], u32),
}

impl<'a> InterestKey<'a> {
    fn new(hashes: &Hashes, account: AccountId, subject: &'a [u8], queue: &'a [u8]) -> Self {
        let (_, is_importer) = account.split();
        if queue.is_empty() && !is_importer && !subject::has_wildcard(subject) {
            InterestKey::Literal(hashes.name(account, subject))
        } else {
            InterestKey::Text(
                subject,
                queue,
                fold(hashes.pair(subject, queue) ^ hashes.account(account)),
            )
        }
    }
}

impl Announced {
    /// Returns `true` if this subject and queue group have not yet been announced to the other
    /// shards.
    pub(super) fn needs_announcement(
        &self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) -> bool {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => !self
                .literals
                .find(hash, |literal| literal.hash == hash)
                .is_some_and(|literal| literal.is_announced),
            InterestKey::Text(subject, queue, hash) => self
                .find(account, subject, queue, hash)
                .is_none_or(|at| self.texts[at].announced_weight == 0),
        }
    }

    /// Returns `true` if this subject and queue group have been announced to the other shards and
    /// only one subscription to them remains.
    pub(super) fn is_last(
        &self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) -> bool {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => self
                .literals
                .find(hash, |literal| literal.hash == hash)
                .is_some_and(|literal| literal.is_announced && literal.count == 1),
            InterestKey::Text(subject, queue, hash) => self
                .find(account, subject, queue, hash)
                .is_some_and(|at| self.texts[at].announced_weight > 0 && self.texts[at].count == 1),
        }
    }

    /// Records a new subscription, immediately encoding an announcement if the other shards need
    /// one.
    pub(super) fn add(
        &mut self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => {
                let literal = Self::count_literal(&mut self.literals, hash);
                if !literal.is_announced {
                    literal.is_announced = true;
                    let has_subscribers = true;
                    self.outgoing.push(InterestChange::Literal {
                        hash,
                        has_subscribers,
                    });
                }
            }
            InterestKey::Text(subject, queue, hash) => {
                let at = self.count_text(account, subject, queue, hash);
                let text = &mut self.texts[at];
                if text.announced_weight == 0 {
                    let weight = text.weight();
                    text.announced_weight = weight;
                    self.outgoing.push(InterestChange::Text {
                        account,
                        subject,
                        queue,
                        weight,
                    });
                } else if text.weight() != text.announced_weight && !text.is_pending {
                    text.is_pending = true;
                    self.pending.push(PendingChange::Text(at));
                }
            }
        }
    }

    /// Like [`add`](Self::add), but the announcement waits for `encode_pending`.
    pub(super) fn add_later(
        &mut self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => {
                let literal = Self::count_literal(&mut self.literals, hash);
                if !literal.is_announced && !std::mem::replace(&mut literal.is_pending, true) {
                    self.pending.push(PendingChange::Literal(hash));
                }
            }
            InterestKey::Text(subject, queue, hash) => {
                let at = self.count_text(account, subject, queue, hash);
                if !std::mem::replace(&mut self.texts[at].is_pending, true) {
                    self.pending.push(PendingChange::Text(at));
                }
            }
        }
    }

    #[inline(always)]
    fn count_literal(literals: &mut SplitTable<Literal>, hash: u64) -> &mut Literal {
        let fresh = || Literal {
            hash,
            count: 0,
            is_announced: false,
            is_pending: false,
        };
        let literal = literals.find_or_insert(hash, |literal| literal.hash == hash, fresh);
        literal.count += 1;
        literal
    }

    #[inline]
    fn count_text(&mut self, account: AccountId, subject: &[u8], queue: &[u8], hash: u32) -> u32 {
        let at = self
            .find(account, subject, queue, hash)
            .unwrap_or_else(|| self.insert(account, subject, queue, hash));
        self.texts[at].count += 1;
        at
    }

    /// Records the removal of a subscription. The update for the other shards is deferred until
    /// `encode_pending` is called.
    pub(super) fn remove(
        &mut self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => {
                let Some(literal) = self.literals.find_mut(hash, |l| l.hash == hash) else {
                    debug_assert!(false, "a subscription was not counted");
                    return;
                };
                literal.count -= 1;
                if literal.count == 0 && !literal.is_pending {
                    literal.is_pending = true;
                    self.pending.push(PendingChange::Literal(hash));
                }
            }
            InterestKey::Text(subject, queue, hash) => {
                let Some(at) = self.find(account, subject, queue, hash) else {
                    debug_assert!(false, "a subscription was not counted");
                    return;
                };
                let text = &mut self.texts[at];
                text.count -= 1;
                if text.weight() != text.announced_weight && !text.is_pending {
                    text.is_pending = true;
                    self.pending.push(PendingChange::Text(at));
                }
            }
        }
    }

    /// Immediately encodes a removal notice for the other shards if the subject or queue group has
    /// no subscriptions left.
    ///
    /// Its table entry is deleted by the next call to [`Self::encode_pending`].
    pub(super) fn encode_end(
        &mut self,
        hashes: &Hashes,
        account: AccountId,
        subject: &[u8],
        queue: &[u8],
    ) {
        match InterestKey::new(hashes, account, subject, queue) {
            InterestKey::Literal(hash) => {
                let literal = self.literals.find_mut(hash, |literal| literal.hash == hash);
                if let Some(literal) = literal.filter(|l| l.is_announced && l.count == 0) {
                    literal.is_announced = false;
                    let has_subscribers = false;
                    self.outgoing.push(InterestChange::Literal {
                        hash,
                        has_subscribers,
                    });
                }
            }
            InterestKey::Text(subject, queue, hash) => {
                let at = self.find(account, subject, queue, hash);
                let text = at.map(|at| &mut self.texts[at]);
                if let Some(text) = text.filter(|t| t.announced_weight > 0 && t.count == 0) {
                    text.announced_weight = 0;
                    let weight = 0;
                    self.outgoing.push(InterestChange::Text {
                        account,
                        subject,
                        queue,
                        weight,
                    });
                }
            }
        }
    }

    /// Returns the number of subscription changes that have not been encoded yet.
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether a shard that has applied this many `changes` knows all current interest.
    #[inline]
    pub(super) fn is_complete_after(&self, changes: u32) -> bool {
        self.outgoing.changes == changes && self.pending() == 0
    }

    /// Encodes up to `limit` pending subscription changes with their latest values. Stops early
    /// once the encoded changes reach `bytes_max` bytes.
    ///
    /// # Cost
    /// Linear in `limit`.
    pub(super) fn encode_pending(&mut self, limit: usize, bytes_max: usize) {
        for _ in 0..limit {
            if self.outgoing_size() >= bytes_max {
                return;
            }
            let Some(pending) = self.pending.pop() else {
                return;
            };
            match pending {
                PendingChange::Literal(hash) => self.encode_literal(hash),
                PendingChange::Text(at) => self.encode_text(at),
                PendingChange::RepeatedLiteral(hash) => self.repeat_literal(hash),
                PendingChange::RepeatedText(at) => self.repeat_text(at),
            }
        }
    }

    /// Marks all interest to be announced again. That changes nothing on a shard that knows it.
    ///
    /// # Cost
    /// Linear in the number of subjects. Only an operator can cause this, and only once.
    pub(super) fn repeat_all(&mut self) {
        let literals = self
            .literals
            .iter()
            .map(|it| PendingChange::RepeatedLiteral(it.hash));
        for change in literals.chain(
            self.table
                .iter()
                .map(|it| PendingChange::RepeatedText(it.at)),
        ) {
            self.pending.push(change);
        }
    }

    #[cold]
    fn repeat_literal(&mut self, hash: u64) {
        if self
            .literals
            .find(hash, |it| it.hash == hash)
            .is_some_and(|it| it.is_announced)
        {
            self.outgoing.push(InterestChange::Literal {
                hash,
                has_subscribers: true,
            });
        }
    }

    #[cold]
    fn repeat_text(&mut self, at: u32) {
        if self.texts.contains(at) {
            let text = &self.texts[at];
            let (subject, queue) = text.parts();
            self.outgoing.push(InterestChange::Text {
                account: text.account,
                subject,
                queue,
                weight: text.announced_weight,
            });
        }
    }

    /// Discards all pending subscription changes without sending them.
    ///
    /// The simulator uses this to inject a fault (a violation of ordering rule K4).
    pub(super) fn drop_pending(&mut self) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        self.encode_pending(usize::MAX, usize::MAX);
        std::mem::swap(&mut self.outgoing, &mut outgoing);
    }

    fn encode_literal(&mut self, hash: u64) {
        let position = self.literals.locate(hash, |literal| literal.hash == hash);
        let literal =
            position.and_then(|position| Some((position, self.literals.get_mut(position)?)));
        let Some((position, literal)) = literal else {
            debug_assert!(false, "a change of nothing");
            return;
        };
        literal.is_pending = false;
        let has_subscribers = literal.count > 0;
        if std::mem::replace(&mut literal.is_announced, has_subscribers) != has_subscribers {
            self.outgoing.push(InterestChange::Literal {
                hash,
                has_subscribers,
            });
        }
        if !has_subscribers {
            self.literals.take(position);
        }
    }

    fn encode_text(&mut self, at: u32) {
        let text = &mut self.texts[at];
        text.is_pending = false;
        let weight = text.weight();
        if weight != text.announced_weight {
            text.announced_weight = weight;
            let (account, (subject, queue)) = (text.account, text.parts());
            self.outgoing.push(InterestChange::Text {
                account,
                subject,
                queue,
                weight,
            });
        }
        if weight > 0 {
            return;
        }
        let hash = text.hash;
        let key = self.table.remove(spread(hash), |key| key.at == at);
        debug_assert!(key.is_some(), "an entry is not in its table");
        self.texts.remove(at, Text::default());
    }

    /// Returns the buffer of encoded subscription changes that have not been sent yet. The caller
    /// must clear it.
    pub(super) fn outgoing(&mut self) -> &mut Vec<u8> {
        self.outgoing.texts = 0;
        &mut self.outgoing.bytes
    }

    pub(super) fn outgoing_len(&self) -> usize {
        self.outgoing.bytes.len()
    }

    pub(super) fn outgoing_size(&self) -> usize {
        self.outgoing.bytes.len() + self.outgoing.texts * TEXT_EXTRA_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        let texts: usize = self.texts.iter().map(|(_, text)| text.text.len()).sum();
        self.literals.bytes()
            + self.table.bytes()
            + self.texts.bytes()
            + texts
            + self.pending.bytes()
            + self.outgoing.bytes.capacity()
    }

    fn find(&self, account: AccountId, subject: &[u8], queue: &[u8], hash: u32) -> Option<u32> {
        self.table
            .find(spread(hash), |key| {
                let text = &self.texts[key.at];
                key.hash == hash && text.account == account && text.parts() == (subject, queue)
            })
            .map(|key| key.at)
    }

    fn insert(&mut self, account: AccountId, subject: &[u8], queue: &[u8], hash: u32) -> u32 {
        let text = Text {
            text: [subject, queue].concat().into(),
            subject_len: subject.len() as u32,
            account,
            hash,
            ..Text::default()
        };
        let at = self.texts.insert(text);
        self.table.insert(TextKey { hash, at });
        at
    }

    /// Panics if the tracked subscriptions differ from the given ones.
    pub(super) fn check_invariants<'a>(
        &self,
        hashes: &Hashes,
        subscriptions: impl Iterator<Item = (AccountId, &'a [u8], &'a [u8])>,
    ) {
        self.literals.check_invariants();
        self.table.check_invariants();
        self.texts.check_invariants();
        let mut left: u64 = self.literals.iter().map(|l| u64::from(l.count)).sum();
        let texts = self.texts.iter();
        left += texts.map(|(_, t)| u64::from(t.count)).sum::<u64>();
        for (account, subject, queue) in subscriptions {
            left = left.checked_sub(1).expect("a subscription is not counted");
            match InterestKey::new(hashes, account, subject, queue) {
                InterestKey::Literal(hash) => {
                    let literal = self.literals.find(hash, |l| l.hash == hash);
                    assert!(
                        literal.is_some_and(|l| l.count > 0 && (l.is_announced || l.is_pending)),
                        "a wanted literal was not told"
                    );
                }
                InterestKey::Text(subject, queue, hash) => {
                    let at = self
                        .find(account, subject, queue, hash)
                        .expect("a pattern is counted");
                    let text = &self.texts[at];
                    assert!(
                        text.count > 0 && (text.announced_weight > 0 || text.is_pending),
                        "a wanted pattern was not told"
                    );
                }
            }
        }
        assert_eq!(left, 0, "counted and not there");
    }
}
