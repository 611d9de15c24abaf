//! The invariants of a store, which the simulator checks after each step.

use std::collections::BTreeMap;

use super::Store;

impl Store {
    /// Panics unless the counts, the bounds and the order of the store agree with its entries.
    pub(crate) fn check_invariants(&self) {
        self.subjects.check_invariants();
        let mut end = self.floor;
        let mut messages = 0;
        let mut resident = BTreeMap::new();
        for (place, segment) in self.segments.iter().enumerate() {
            let is_last = place + 1 == self.segments.len();
            assert!(
                segment.is_sealed || is_last,
                "only the last segment is open"
            );
            assert!(segment.last <= self.last, "a segment is ahead of the store");
            for run in segment.live_runs().iter() {
                assert!(
                    end <= run.start,
                    "messages are below the floor or out of order"
                );
                assert!(
                    run.end <= segment.last + 1,
                    "a message is behind its segment"
                );
                end = run.end;
                messages += run.end - run.start;
            }
            let mut bytes = 0;
            for entry in segment.live_entries() {
                let subject = self.subjects.get(entry.subject);
                let bounds = subject.first..=subject.last;
                assert!(
                    bounds.contains(&entry.sequence),
                    "a subject has wrong bounds"
                );
                *resident.entry(entry.subject).or_insert(0) += 1;
                bytes += entry.length as usize;
            }
            assert!(segment.evicted.is_some() || bytes == segment.live_bytes);
        }
        assert_eq!(messages, self.messages, "messages in the segments");
        let counts = (0..self.subjects.id_end()).map(|id| self.subjects.get(id).count);
        assert_eq!(
            counts.sum::<u64>(),
            self.messages,
            "messages of the subjects"
        );
        for (id, count) in resident {
            assert!(
                count <= self.subjects.get(id).count,
                "a subject counts too few"
            );
        }
        if self.directory.is_some() && !self.is_replica() {
            let has_unwritten = self.segments.iter().any(|it| !it.unwritten.is_empty());
            assert_eq!(
                has_unwritten,
                self.unwritten_bytes > 0,
                "records for the next commit"
            );
        }
    }

    /// Returns whether the store has a message, and its subject if the entry is in memory.
    pub(crate) fn inspect(&self, sequence: u64) -> Option<Option<&[u8]>> {
        let segment = self.segments.get(self.segment_of(sequence))?;
        if let Some(runs) = &segment.evicted {
            return runs
                .iter()
                .any(|run| run.contains(&sequence))
                .then_some(None);
        }
        let entry = segment.live_entries().find(|it| it.sequence == sequence)?;
        Some(Some(self.subjects.name(entry.subject)))
    }

    /// Returns the sequences and subjects of all messages, unless some entries are evicted.
    pub(crate) fn inspect_all(&self) -> Option<impl Iterator<Item = (u64, &[u8])>> {
        let is_complete = self.segments.iter().all(|it| it.evicted.is_none());
        let entries = self.segments.iter().flat_map(|it| it.live_entries());
        is_complete.then(|| entries.map(|it| (it.sequence, self.subjects.name(it.subject))))
    }
}
