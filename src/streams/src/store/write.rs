//! What a store contributes to a commit.

use std::sync::Arc;

use super::Store;
use crate::files::SegmentWrite;
use crate::format::{Batch, FILE_HEAD_BYTES, Runs};
use crate::interface::Mutant;

/// Most zeros by which a segment is extended ahead of small synced writes.
const ZEROS_MAX: usize = 256 << 10;

/// Largest write that counts as small.
const SMALL_WRITE_BYTES: usize = 16 << 10;

impl Store {
    /// Returns the bytes of the records that no commit has taken yet.
    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    /// Returns whether the journal lacks removals.
    pub(crate) fn has_new_removals(&self) -> bool {
        !self.removed.is_empty() || self.has_new_losses
    }

    /// Appends the records since the last call to an entry. They stay in memory until a checkpoint.
    pub(crate) fn take_new_records(&mut self, entry: &mut Vec<u8>) {
        let mut rest = std::mem::take(&mut self.unwritten_bytes);
        entry.reserve_exact(rest);
        let parts = Vec::from_iter(self.segments.iter().rev().map_while(|segment| {
            let bytes = &segment.unwritten;
            let count = rest
                .min(bytes.len())
                .min(segment.end.saturating_sub(FILE_HEAD_BYTES));
            rest -= count;
            (count > 0).then(|| &bytes[bytes.len() - count..])
        }));
        parts
            .iter()
            .rev()
            .for_each(|part| entry.extend_from_slice(part));
    }

    /// Forgets which records and removals are new, because they come from an entry.
    pub(crate) fn forget_changes(&mut self) {
        self.unwritten_bytes = 0;
        self.removed.clear();
    }

    /// Takes the new records for a commit. They stay readable.
    #[inline(always)]
    pub(crate) fn begin_writes(&mut self, is_synced: bool) -> Vec<SegmentWrite> {
        let mut writes = Vec::new();
        for segment in self
            .segments
            .iter_mut()
            .rev()
            .take_while(|segment| !segment.unwritten.is_empty())
        {
            let offset = segment.written_end() as u64;
            let data = Arc::new(std::mem::take(&mut segment.unwritten));
            let is_extended = is_synced
                && !segment.is_sealed
                && data.len() <= SMALL_WRITE_BYTES
                && segment.end > segment.file_length;
            let zeros = if is_extended {
                segment
                    .end
                    .min(ZEROS_MAX)
                    .min(self.segment_bytes.saturating_sub(segment.end))
            } else {
                0
            };
            segment.file_length = segment.file_length.max(segment.end + zeros);
            segment.in_flight = Some(data.clone());
            writes.push(SegmentWrite {
                name: segment.name,
                path: segment.path.clone(),
                offset,
                data,
                zeros,
            });
        }
        writes.reverse();
        self.unwritten_bytes = 0;
        writes
    }

    /// Notes that the files have the records of the last commit.
    #[inline(always)]
    pub(crate) fn end_writes(&mut self) {
        for segment in self
            .segments
            .iter_mut()
            .rev()
            .take_while(|segment| segment.written_end() < segment.end)
        {
            if let Some(buffer) = segment.in_flight.take().and_then(Arc::into_inner) {
                self.spare = buffer;
                self.spare.clear();
            }
        }
    }

    /// Adds the [mark](crate::commit), and the removals and losses since the last call, to a
    /// [batch](Batch) of the journal. Returns these removals.
    pub(crate) fn take_progress(&mut self, batch: &mut Batch) -> Runs {
        let removed = Runs::from_unordered(std::mem::take(&mut self.removed));
        self.write_removals(batch, &removed.union(&Runs::from(1..self.floor)));
        self.take_losses(batch);
        removed.without(&self.losses.sequences)
    }

    /// Adds the [mark](crate::commit), and all removals and losses, to a snapshot of the journal.
    /// Returns the removals.
    pub(crate) fn write_progress(&self, batch: &mut Batch) -> Runs {
        if self.has_losses() || !self.losses.abandoned.is_empty() {
            batch.losses(&self.losses);
        }
        self.write_removals(batch, &self.sequences().gaps(1..self.last + 1))
    }

    fn write_removals(&self, batch: &mut Batch, absent: &Runs) -> Runs {
        // The journal must go on expecting a lost message, or its file would be deleted as unused.
        let removed = match self.runtime.mutant() {
            Some(Mutant::LossIsRemoval) => absent.union(&self.losses.sequences),
            Some(Mutant::EntryWithoutRemovals) => Runs::from(1..self.floor),
            _ => absent.without(&self.losses.sequences),
        };
        batch.progress(self.last, self.last_time, &removed);
        removed
    }
}
