//! Log of recent changes of wildcard subscriptions. Cached match results are updated from it.
//!
//! A wildcard subscription can affect any number of cached results. Updating them all at each SUB
//! would make a SUB more expensive the larger the cache is. Emptying the cache would slow down
//! every publish. Therefore a change is only recorded here. A cached result applies the changes in
//! order when it is next used. Most changes are skipped after comparing a 32-bit fingerprint. A
//! result that has missed more changes than the log holds is rebuilt.

use super::filters::Filter;
use super::hash::{Hashes, fold};
use super::match_set::Receiver;
use super::subs::{AccountId, Owner, SubId};
use crate::meter::{Meter, comparison_work};
use crate::subject;

/// Hashes of a published subject's one-token and two-token prefixes, used to rule out patterns
/// quickly.
///
/// A pattern can only match if its fingerprint equals one of these hashes. All of them include the
/// account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprints {
    /// Fingerprint of the patterns that begin with a wildcard, and so can match any subject.
    no_token: u32,
    first_token: u32,
    first_two_tokens: u32,
}

impl Fingerprints {
    /// Hashes the one-token and two-token prefixes of a published subject.
    pub(super) fn of_subject(hashes: &Hashes, account: AccountId, subject: &[u8]) -> Self {
        let mut dots = memchr::memchr_iter(subject::TOKEN_SEPARATOR, subject);
        let mut next =
            || fold(hashes.name(account, &subject[..dots.next().unwrap_or(subject.len())]));
        Self {
            no_token: fold(hashes.account(account)),
            first_token: next(),
            first_two_tokens: next(),
        }
    }

    /// Returns the fingerprint of a valid subscription pattern. It is a hash of the account and the
    /// first one or two tokens, up to the first wildcard.
    fn of_pattern(hashes: &Hashes, account: AccountId, pattern: &[u8]) -> u32 {
        let mut literal = 0;
        for _ in 0..2 {
            let Some(rest) = pattern.get(literal..) else {
                break;
            };
            let token =
                &rest[..memchr::memchr(subject::TOKEN_SEPARATOR, rest).unwrap_or(rest.len())];
            if token == b"*" || token == b">" {
                break;
            }
            literal += token.len() + 1;
        }
        match literal {
            0 => fold(hashes.account(account)),
            _ => fold(hashes.name(account, &pattern[..literal - 1])),
        }
    }
}

/// Addition or removal of a wildcard subscription.
///
/// The subscription's strings are copied because its ID may be reused after removal.
#[derive(Clone, Debug)]
pub(super) struct WildcardChange {
    pub(super) added: bool,
    sub: SubId,
    owner: Owner,
    account: AccountId,
    subject_len: u32,
    sid_len: u32,
    filter: Option<Filter>,
    is_importer: bool,
    text: Vec<u8>,
}

impl WildcardChange {
    fn pattern(&self) -> &[u8] {
        &self.text[..self.subject_len as usize]
    }

    pub(super) fn receiver(&self) -> Receiver<'_> {
        let (sid, queue) = self.text[self.subject_len as usize..].split_at(self.sid_len as usize);
        Receiver {
            sub: self.sub,
            owner: self.owner,
            sid,
            queue,
            account: self.account,
            filter: self.filter.as_ref(),
            is_importer: self.is_importer,
        }
    }
}

/// Ring buffer of recent wildcard subscription changes.
///
/// `fingerprints` and `changes` are parallel arrays. Fingerprints are stored contiguously because
/// they alone rule out most changes.
#[derive(Debug)]
pub(super) struct ChangeLog {
    /// Number of wildcard subscription changes recorded so far, including those that were
    /// overwritten.
    count: u64,
    capacity: usize,
    fingerprints: Vec<u32>,
    changes: Vec<WildcardChange>,
}

impl ChangeLog {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            count: 0,
            capacity: capacity.max(1),
            fingerprints: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Returns the number of wildcard subscription changes recorded so far. A match result that has
    /// applied all of them is current.
    #[inline]
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Records a wildcard subscription change. If the log is full, the oldest entry is overwritten
    /// and its buffer reused.
    pub(super) fn record(
        &mut self,
        hashes: &Hashes,
        added: bool,
        pattern: &[u8],
        receiver: &Receiver<'_>,
    ) {
        let at = (self.count % self.capacity as u64) as usize;
        let fingerprint = Fingerprints::of_pattern(hashes, receiver.account, pattern);
        let change = WildcardChange {
            added,
            sub: receiver.sub,
            owner: receiver.owner,
            account: receiver.account,
            subject_len: pattern.len() as u32,
            sid_len: receiver.sid.len() as u32,
            filter: receiver.filter.cloned(),
            is_importer: receiver.is_importer,
            text: self
                .changes
                .get_mut(at)
                .map(|old| std::mem::take(&mut old.text))
                .unwrap_or_default(),
        };
        if at == self.changes.len() {
            self.changes.push(change);
            self.fingerprints.push(fingerprint);
        } else {
            self.changes[at] = change;
            self.fingerprints[at] = fingerprint;
        }
        let text = &mut self.changes[at].text;
        text.clear();
        text.extend_from_slice(pattern);
        text.extend_from_slice(receiver.sid);
        text.extend_from_slice(receiver.queue);
        self.count += 1;
    }

    /// Calls `apply` for each logged wildcard change that affects `subject` in `account`, oldest
    /// first.
    ///
    /// Skips the first `applied` changes and charges `meter` for each comparison. Returns `false`,
    /// meaning that the match result must be rebuilt, if:
    ///
    /// - a required change has already been overwritten,
    /// - more than `candidates_max` changes had to be compared with the subject,
    /// - the work exceeds [`REPLAY_WORK_MAX`], or
    /// - `apply` returns `false`.
    pub(super) fn replay(
        &self,
        applied: u64,
        (account, subject): (AccountId, &[u8]),
        fingerprints: Fingerprints,
        candidates_max: usize,
        meter: &mut Meter,
        mut apply: impl FnMut(&WildcardChange, &mut Meter) -> bool,
    ) -> bool {
        let Some(behind) = self
            .count
            .checked_sub(applied)
            .filter(|&behind| behind <= self.capacity as u64)
        else {
            return false;
        };
        let start = (applied % self.capacity as u64) as usize;
        let end = start + behind as usize;
        let wrapped = end.saturating_sub(self.capacity);
        let mut budget = candidates_max;
        let work_max = meter.work() + REPLAY_WORK_MAX;
        let mut each = |at: usize| -> bool {
            let change = &self.changes[at];
            if budget == 0 || meter.work() > work_max {
                return false;
            }
            budget -= 1;
            meter.charge(comparison_work(change.pattern(), subject));
            change.account != account
                || !subject::matches(change.pattern(), subject)
                || apply(change, meter)
        };
        for range in [start..end - wrapped, 0..wrapped] {
            let mut at = range.start;
            for chunk in self.fingerprints[range].chunks(FINGERPRINTS_PER_CHUNK) {
                // Without branches, this loop compiles to vector instructions.
                let possible = chunk.iter().fold(false, |any, &fingerprint| {
                    any | fingerprints.may_match(fingerprint)
                });
                if possible {
                    for (offset, &fingerprint) in chunk.iter().enumerate() {
                        if fingerprints.may_match(fingerprint) && !each(at + offset) {
                            return false;
                        }
                    }
                }
                at += chunk.len();
            }
        }
        true
    }

    pub(super) fn bytes(&self) -> usize {
        let texts: usize = self
            .changes
            .iter()
            .map(|change| change.text.capacity())
            .sum();
        self.changes.capacity() * size_of::<WildcardChange>()
            + self.fingerprints.capacity() * 4
            + texts
    }
}

/// Work limit for updating a cached match result from the change log.
///
/// Beyond this limit the result is rebuilt, because a rebuild can be paused and an update cannot.
const REPLAY_WORK_MAX: usize = 256 * 1024;
/// Number of pattern fingerprints compared at once using SIMD.
const FINGERPRINTS_PER_CHUNK: usize = 32;

impl Fingerprints {
    #[inline]
    fn may_match(self, fingerprint: u32) -> bool {
        (fingerprint == self.no_token)
            | (fingerprint == self.first_token)
            | (fingerprint == self.first_two_tokens)
    }
}
