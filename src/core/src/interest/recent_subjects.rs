//! Approximate set of recently published subjects. A match result is cached only if its subject is
//! in this set.

/// Number of rows in the set of recent subjects. The hash of a subject selects its row.
const ROWS: usize = 1024;
/// Number of subjects that each hash table row remembers, newest first.
///
/// With only one per row, two alternating subjects could keep each other out of the cache forever.
/// This affected 30% of subjects in a test with 3000.
const TAGS_PER_ROW: usize = 8;

/// Approximate set of recently published subjects, stored as up to `ROWS * TAGS_PER_ROW` 16-bit
/// tags.
#[derive(Debug)]
pub(super) struct RecentSubjects {
    rows: Box<[[u16; TAGS_PER_ROW]]>,
}

impl RecentSubjects {
    pub(super) fn new() -> Self {
        Self {
            rows: vec![[0; TAGS_PER_ROW]; ROWS].into(),
        }
    }

    /// Inserts a subject's hash and returns whether it was already present. False positives are
    /// possible.
    pub(super) fn check_and_insert(&mut self, hash: u64) -> bool {
        let tag = (hash >> 48) as u16;
        let row = &mut self.rows[hash as usize % ROWS];
        if row.contains(&tag) {
            return true;
        }
        row.copy_within(..TAGS_PER_ROW - 1, 1);
        row[0] = tag;
        false
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_repeated_subjects() {
        let mut recent_subjects = RecentSubjects::new();
        // All hashes select the same row, and fill it exactly.
        let hashes: Vec<u64> = (1..=TAGS_PER_ROW as u64).map(|tag| tag << 48 | 5).collect();
        assert!(
            hashes
                .iter()
                .all(|&hash| !recent_subjects.check_and_insert(hash))
        );
        assert!(
            hashes
                .iter()
                .all(|&hash| recent_subjects.check_and_insert(hash))
        );
        assert!(!recent_subjects.check_and_insert(99 << 48 | 5));
        assert!(
            !recent_subjects.check_and_insert(1 << 48 | 5),
            "the oldest made room"
        );
    }
}
