//! Which dead letters a stream has stored.
//!
//! A *receipt* is the last number of a [series](crate::format::Death::series). The journal and
//! backups keep it like the position of a source. It is needed only until the consumer has synced
//! its acknowledgement, which follows at once, so old receipts make room for new ones.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};

use crate::api::SECOND;
use crate::format::{Batch, RECEIPT_START};
use crate::interface::Nanos;

/// Number of receipts that a stream keeps whatever their age is.
const KEPT: usize = 1024;

/// Time after its last use, or after the start of the stream, for which each receipt stays.
const KEPT_FOR: Nanos = 60 * SECOND;

/// Most receipts of a stream. The letters of further series wait.
const RECEIPTS_MAX: usize = 8192;

/// Numbers follow the clock, so this order has the oldest receipt first, also after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Receipt {
    used_at: Nanos,
    number: u64,
}

/// The receipts of one stream, with all uncommitted changes. Other streams may read them.
#[derive(Default)]
pub(crate) struct Receipts {
    by_key: RefCell<BTreeMap<String, Receipt>>,
    /// The keys whose receipts differ from the journal.
    changed: RefCell<BTreeSet<String>>,
}

impl Receipts {
    /// Approximate memory of a receipt in bytes.
    pub(crate) const STATE_BYTES: u64 = 128;

    /// Returns the approximate memory of all receipts in bytes.
    #[inline]
    pub(crate) fn state_bytes(&self) -> u64 {
        Self::STATE_BYTES * self.by_key.borrow().len() as u64
    }

    /// Returns the key for a series of the stream `origin` in the stream `target`. It depends on
    /// both names, so a crafted backup of a third stream cannot pass for either.
    pub(crate) fn key(origin: &str, series: u64, target: &str) -> String {
        let digest = Sha256::digest(format!("{origin} {series} {target}"));
        let start = digest[..12]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u128::from(*byte));
        format!("{RECEIPT_START}{start:024x}")
    }

    /// Returns whether a key among the positions of sources is that of a receipt.
    pub(crate) fn is_key(key: &str) -> bool {
        key.starts_with(RECEIPT_START)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.borrow().is_empty()
    }

    /// Returns the number of the last stored letter of a series, or 0.
    pub(crate) fn last(&self, key: &str) -> u64 {
        self.by_key.borrow().get(key).map_or(0, |it| it.number)
    }

    /// Returns the last numbers by their keys.
    pub(crate) fn numbers(&self) -> Vec<(String, u64)> {
        let all = self.by_key.borrow();
        Vec::from_iter(all.iter().map(|(key, it)| (key.clone(), it.number)))
    }

    /// Forgets old receipts if a key is new. Returns whether there is room for it.
    pub(crate) fn make_room(&self, key: &str, now: Nanos) -> bool {
        let mut all = self.by_key.borrow_mut();
        if all.len() < KEPT || all.contains_key(key) {
            return true;
        }
        let mut ages = Vec::from_iter(all.values().copied());
        let newest_surplus = *ages.select_nth_unstable(all.len() - KEPT).1;
        let old = all.extract_if(.., |_, it| {
            *it <= newest_surplus && it.used_at + KEPT_FOR <= now
        });
        self.changed.borrow_mut().extend(old.map(|(key, _)| key));
        all.len() < RECEIPTS_MAX
    }

    /// Works like [`make_room`](Self::make_room), but forgets nothing soon after an `outage`.
    pub(crate) fn make_room_after(&self, outage: Option<Nanos>, key: &str, now: Nanos) -> bool {
        self.make_room(
            key,
            if outage.is_some_and(|it| now < it + KEPT_FOR) {
                0
            } else {
                now
            },
        )
    }

    /// Notes that the stream has a letter.
    pub(crate) fn advance(&self, key: &str, number: u64, now: Nanos) {
        self.set(key, number.max(self.last(key)), now);
    }

    /// Sets the number for a key. A sender in a cluster keeps the target of each series in this
    /// way.
    pub(crate) fn set(&self, key: &str, number: u64, now: Nanos) {
        let receipt = Receipt {
            used_at: now,
            number,
        };
        self.by_key.borrow_mut().insert(key.to_owned(), receipt);
        self.changed.borrow_mut().insert(key.to_owned());
    }

    /// Replaces all receipts by those among the stored positions, and removes them there.
    pub(crate) fn resume(&self, positions: &mut BTreeMap<String, u64>, now: Nanos) {
        let own = positions.extract_if(.., |key, _| Self::is_key(key));
        let kept = own.filter(|(_, number)| *number > 0);
        let receipts = kept.map(|(key, number)| {
            (
                key,
                Receipt {
                    used_at: now,
                    number,
                },
            )
        });
        self.by_key.replace(receipts.collect());
        self.forget_changes();
    }

    /// Forgets which receipts have changed, because no batch will get them.
    pub(crate) fn forget_changes(&self) {
        self.changed.take();
    }

    /// Adds the changes since the last call to a batch of the journal.
    pub(crate) fn take_changes(&self, batch: &mut Batch) {
        for key in self.changed.take() {
            batch.source(&key, self.last(&key));
        }
    }

    /// Adds all receipts to a snapshot.
    pub(crate) fn write_all(&self, batch: &mut Batch) {
        for (key, receipt) in self.by_key.borrow().iter() {
            batch.source(key, receipt.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_receipts_make_room() {
        let receipts = Receipts::default();
        for number in 1..=RECEIPTS_MAX as u64 {
            receipts.advance(&number.to_string(), number, 0);
        }
        assert!(!receipts.make_room("new", KEPT_FOR - 1));
        assert!(receipts.make_room("1", KEPT_FOR - 1));
        receipts.advance("1", 1, KEPT_FOR - 1);
        assert!(receipts.make_room("new", KEPT_FOR));
        assert_eq!(receipts.numbers().len(), KEPT - 1);
        assert_eq!(
            ["1", "2", "8000"].map(|key| receipts.last(key)),
            [1, 0, 8000]
        );
    }
}
