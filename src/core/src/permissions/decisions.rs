//! Cache of the publish permissions that were checked recently for a connection.

use hashbrown::HashTable;

use crate::rng::Rng;

/// Maximum number of cached permission decisions per connection. Matches `maxPermCacheSize` in
/// nats-server's `server/client.go`.
pub(super) const DECISIONS_MAX: usize = 128;
/// Maximum length in bytes of a subject in the permission cache. This caps the client-supplied text
/// at 16 KiB per connection.
pub(super) const SUBJECT_LEN_MAX: usize = 128;

/// Cache of a connection's recent publish permission decisions.
///
/// Eviction is random. With oldest-first eviction, a client cycling through one more subject than
/// the cache holds would never get a hit.
#[derive(Debug)]
pub(super) struct DecisionCache {
    /// Maps subject hashes to indices into `kept`.
    table: HashTable<u8>,
    /// Cached permission decisions, at most [`DECISIONS_MAX`].
    kept: Vec<Decision>,
    rng: Rng,
}

#[derive(Debug)]
struct Decision {
    hash: u64,
    subject: Vec<u8>,
    is_allowed: bool,
}

const _: () = assert!(DECISIONS_MAX <= 1 << u8::BITS);

impl DecisionCache {
    /// Creates an empty permission cache, using `seed` for random eviction.
    pub(super) fn new(seed: u64) -> Self {
        DecisionCache {
            table: HashTable::new(),
            kept: Vec::new(),
            rng: Rng::new(seed),
        }
    }

    /// Returns whether publishing to `subject` is allowed, or `None` on a cache miss.
    #[inline]
    pub(super) fn find(&self, hash: u64, subject: &[u8]) -> Option<bool> {
        let is_match = |&at: &u8| {
            let kept = &self.kept[usize::from(at)];
            kept.hash == hash && kept.subject == subject
        };
        let &at = self.table.find(hash, is_match)?;
        Some(self.kept[usize::from(at)].is_allowed)
    }

    /// Caches the permission decision for a subject that is not in the cache yet. Long subjects are
    /// not cached.
    pub(super) fn insert(&mut self, hash: u64, subject: &[u8], is_allowed: bool) {
        if subject.len() > SUBJECT_LEN_MAX {
            return;
        }
        let at = self.free_entry();
        let kept = &mut self.kept[usize::from(at)];
        kept.hash = hash;
        kept.subject.clear();
        kept.subject.extend_from_slice(subject);
        kept.is_allowed = is_allowed;
        let kept = &self.kept;
        self.table
            .insert_unique(hash, at, |&at| kept[usize::from(at)].hash);
    }

    /// Returns the index of an unused cache entry. If the cache is full, a random decision is
    /// removed.
    fn free_entry(&mut self) -> u8 {
        if self.kept.len() < DECISIONS_MAX {
            self.kept.push(Decision {
                hash: 0,
                subject: Vec::new(),
                is_allowed: false,
            });
            return (self.kept.len() - 1) as u8;
        }
        let at = self.rng.below(DECISIONS_MAX) as u8;
        let hash = self.kept[usize::from(at)].hash;
        if let Ok(entry) = self.table.find_entry(hash, |&other| other == at) {
            entry.remove();
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_exact() {
        let mut decisions = DecisionCache::new(1);
        for n in 0..10_000_u32 {
            let subject = n.to_be_bytes();
            // Poor hash, so that many subjects collide.
            let hash = u64::from(n % 5);
            assert_eq!(decisions.find(hash, &subject), None);
            decisions.insert(hash, &subject, n % 3 == 0);
            assert_eq!(decisions.find(hash, &subject), Some(n % 3 == 0));
        }
        assert_eq!(decisions.kept.len(), DECISIONS_MAX);
        assert_eq!(decisions.table.len(), DECISIONS_MAX);
        let mut found = 0;
        for n in 0..10_000_u32 {
            if let Some(is_allowed) = decisions.find(u64::from(n % 5), &n.to_be_bytes()) {
                assert_eq!(is_allowed, n % 3 == 0);
                found += 1;
            }
        }
        assert_eq!(found, DECISIONS_MAX);
    }

    #[test]
    fn long_subjects_are_not_cached() {
        let mut decisions = DecisionCache::new(1);
        decisions.insert(7, &[b'x'; SUBJECT_LEN_MAX], true);
        decisions.insert(7, &[b'x'; SUBJECT_LEN_MAX + 1], true);
        assert_eq!(decisions.kept.len(), 1);
        assert_eq!(decisions.find(7, &[b'x'; SUBJECT_LEN_MAX + 1]), None);
    }

    #[test]
    fn hit_rate_is_high_just_above_capacity() {
        let mut decisions = DecisionCache::new(1);
        let mut hits = 0;
        for round in 0..20 {
            for n in 0..DECISIONS_MAX as u32 + 8 {
                match decisions.find(u64::from(n), &n.to_be_bytes()) {
                    Some(_) => hits += usize::from(round > 0),
                    None => decisions.insert(u64::from(n), &n.to_be_bytes(), true),
                }
            }
        }
        let asked = 19 * (DECISIONS_MAX + 8);
        assert!(hits * 10 > asked * 8, "{hits} of {asked}");
    }
}
