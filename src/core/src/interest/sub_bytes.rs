//! Estimates the memory of each subscription, to enforce the per-client limit.

use super::Interest;
use super::subs::{ConnSubs, NOT_IN_TRIE, Sub, SubId};
use super::trie::SINGLE_TOKENS;
use crate::subject;

/// Estimated table overhead per subscription, in bytes. Includes the allocator overhead for its
/// strings.
const TABLE_BYTES: usize = 144;
/// Estimated size of one token in the wildcard trie, in bytes.
const TOKEN_BYTES: usize = 72;
/// Multiplier for estimating a short wildcard subject's trie memory from its length in bytes.
const SHORT_SUBJECT_FACTOR: usize = 12;
/// Subject length in bytes at which the memory estimate switches to counting tokens.
const COUNTED_SUBJECT_BYTES: usize = 64;

impl Sub {
    /// Estimates the subscription's memory usage in bytes, including allocator overhead.
    ///
    /// Memory shared with similar subscriptions is counted in full, so the result does not depend
    /// on other clients. Copies of the subject on other shards are not counted.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let bytes = TABLE_BYTES + self.text_bytes();
        if self.trie_node == NOT_IN_TRIE {
            return bytes;
        }
        let subject = self.subject();
        if subject.len() < COUNTED_SUBJECT_BYTES {
            return bytes + subject.len() * SHORT_SUBJECT_FACTOR;
        }
        // A sequence of tokens needs one node, and another one where it branches off.
        let nodes = subject::tokens(subject)
            .take(SINGLE_TOKENS as usize + 2)
            .count();
        bytes + nodes * TOKEN_BYTES + subject.len()
    }
}

impl Interest {
    /// Returns the estimated subscription memory charged to all connections, in bytes. Waived
    /// charges are excluded.
    #[inline]
    pub fn charged_bytes(&self) -> usize {
        self.charged_bytes
    }

    /// Charges a new subscription's memory to its connection. The subscription must already be
    /// indexed.
    #[inline]
    pub(super) fn charge(&mut self, conn_subs: &mut ConnSubs, id: SubId) {
        let bytes = self.subs[id].memory_bytes();
        self.charged_bytes += bytes;
        conn_subs.set_memory_bytes(conn_subs.memory_bytes() + bytes);
    }

    /// Subtracts a removed subscription's memory from its connection's total.
    #[inline]
    pub(super) fn discharge(&mut self, conn_subs: &mut ConnSubs, sub: &Sub) {
        // There is no charge left if it was waived.
        let bytes = sub.memory_bytes().min(conn_subs.memory_bytes());
        self.charged_bytes -= bytes;
        conn_subs.set_memory_bytes(conn_subs.memory_bytes() - bytes);
    }

    /// Stops counting the memory of a connection's subscriptions because they are about to be
    /// removed.
    pub fn waive_charge(&mut self, conn_subs: &mut ConnSubs) {
        self.charged_bytes -= conn_subs.memory_bytes();
        conn_subs.set_memory_bytes(0);
    }
}

#[cfg(test)]
mod tests {
    use crate::interest::{AccountId, ConnKey, ConnSubs, Interest};

    /// Creates many subscriptions for one client and returns their actual and estimated memory
    /// usage.
    fn memory_of(subject: impl Fn(usize) -> String) -> (usize, usize) {
        const SUBSCRIPTIONS: usize = 20_000;
        let mut interest = Interest::new(1);
        let mut subs = ConnSubs::default();
        for i in 0..SUBSCRIPTIONS {
            let subject = subject(i);
            let sid = i.to_string();
            let queue = (i % 2 == 0).then_some(&b"group"[..]);
            let added = interest.subscribe(
                AccountId::DEFAULT,
                ConnKey(0),
                &mut subs,
                subject.as_bytes(),
                queue,
                sid.as_bytes(),
            );
            assert!(added.is_ok(), "{subject}");
        }
        let memory = interest.memory();
        let taken = memory.subscriptions + memory.sids + memory.literals + memory.trie;
        let charged = subs.memory_bytes();
        assert!(interest.remove_some(&mut subs, SUBSCRIPTIONS));
        assert_eq!((subs.memory_bytes(), interest.charged_bytes()), (0, 0));
        (taken, charged)
    }

    #[test]
    fn clients_are_charged_what_their_subscriptions_take() {
        let long = "x".repeat(3000);
        let deep = "t.".repeat(100);
        let subjects: [&dyn Fn(usize) -> String; 6] = [
            &|i| format!("short.{i}"),
            &|_| "the.same".to_owned(),
            &|i| format!("{long}.{i}"),
            &|i| format!("wild.{i}.>"),
            &|i| format!("{i}.{deep}*"),
            &|i| format!("*.{long}{i}"),
        ];
        for subject in subjects {
            let (taken, charged) = memory_of(subject);
            let example = subject(1);
            let example = &example[..example.len().min(20)];
            assert!(
                taken <= charged + charged / 8,
                "{example}: {taken} of {charged}"
            );
            assert!(charged <= 3 * taken, "{example}: {taken} of {charged}");
        }
    }
}
