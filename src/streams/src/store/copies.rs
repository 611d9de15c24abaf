//! Copies in memory of the segments that have many get requests.
//!
//! Such requests read at random offsets, so each needs a system call. A copy holds the start of its
//! file, and grows in steps while requests miss it.

use super::Store;
use crate::format::Entry;

/// Most bytes in the copies of all stores.
const COPIED_BYTES_MAX: usize = 32 << 20;

/// Bytes by which a copy grows at a time. All other streams wait during this read.
const STEP_BYTES: usize = 128 << 10;

/// Number of misses before each step, so that occasional requests cost no memory.
const GETS_PER_STEP: usize = 128;

impl Store {
    /// Notes that a get will read a message, and extends the copy of its segment if that is due.
    pub(crate) fn note_get(&mut self, entry: &Entry) {
        let place = self.segment_of(entry.sequence);
        let segment = &mut self.segments[place];
        let start = segment.copy.len();
        let end = segment.written_end();
        if entry.offset as usize >= end || segment.is_copied(entry) {
            return;
        }
        segment.gets += 1;
        if segment.gets < self.runtime.scaled(GETS_PER_STEP) {
            return;
        }
        segment.gets = 0;
        let step = self.runtime.scaled(STEP_BYTES).min(end - start);
        let used = (self.copied.others() + self.copied.own()) as usize;
        if used + step > self.runtime.scaled(COPIED_BYTES_MAX) {
            return;
        }
        let copy = &mut segment.copy;
        copy.reserve_exact(step);
        copy.resize(start + step, 0);
        let count = self
            .runtime
            .read_if_cached(&segment.path, start as u64, &mut copy[start..]);
        copy.truncate(start + count);
        self.count_copies();
    }

    /// Updates this store's part of the bytes in all copies of segments.
    pub(super) fn count_copies(&mut self) {
        let sizes = self.segments.iter().map(|segment| segment.copy.capacity());
        self.copied.set(sizes.sum::<usize>() as u64);
    }

    pub(super) fn drop_copies(&mut self) {
        for segment in &mut self.segments {
            segment.copy = Default::default();
            segment.gets = Default::default();
        }
        self.copied.set(0);
    }
}
