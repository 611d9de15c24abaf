//! What a store knows about one segment.

use std::sync::Arc;

use super::subjects::{SubjectId, Subjects};
use crate::files::SegmentName;
use crate::format::{Dictionary, Entry, Packing, Runs, SegmentIndex};
use crate::interface::Nanos;

/// Subject of an entry whose message is removed.
pub(super) const REMOVED: SubjectId = SubjectId::MAX;

/// Consecutive records of a stream, in one file or one buffer.
pub(super) struct Segment {
    pub(super) name: SegmentName,
    /// Path of the file. It is empty for a stream in memory.
    pub(super) path: Arc<str>,
    /// Sequence of the last message that was added.
    pub(super) last: u64,
    pub(super) last_time: Nanos,
    /// The entries in their order. The list is empty while the index is evicted.
    pub(super) entries: Vec<Entry>,
    /// The remaining sequences, while the entries are only in the index file.
    pub(super) evicted: Option<Runs>,
    pub(super) packing: Packing,
    /// The dictionary of a packed segment. It is loaded and evicted with the entries.
    pub(super) dictionary: Option<Dictionary>,
    /// When the entries were last used.
    pub(super) used_at: Nanos,
    /// Offset behind the last record.
    pub(super) end: usize,
    /// Length of the file with the zeros behind the records.
    pub(super) file_length: usize,
    /// Sum of the lengths of all entries.
    pub(super) total_bytes: usize,
    /// Sum of the lengths of the entries that are not removed.
    pub(super) live_bytes: usize,
    /// The last bytes, which no commit has taken yet. A stream in memory has all its bytes here.
    pub(super) unwritten: Vec<u8>,
    /// The bytes before `unwritten`, while a commit writes them.
    pub(super) in_flight: Option<Arc<Vec<u8>>>,
    /// The first bytes of the file, if it has many get requests.
    pub(super) copy: Vec<u8>,
    /// Number of get requests that have missed `copy` since its last step.
    pub(super) gets: usize,
    /// Whether no more records are appended.
    pub(super) is_sealed: bool,
    /// Whether the index file has been written.
    pub(super) is_indexed: bool,
    /// Whether a background job reads the file.
    pub(super) is_busy: bool,
    /// Whether the file has the only copy of messages that are not served, but could be wanted.
    pub(super) is_doubtful: bool,
    /// Whether its removed messages have exceeded the slack, which has requested a rewrite.
    pub(super) exceeds_slack: bool,
}

impl Segment {
    pub(super) fn new(name: SegmentName, path: Arc<str>) -> Self {
        Self {
            name,
            path,
            last: 0,
            last_time: 0,
            entries: Vec::new(),
            evicted: None,
            packing: Packing::Untried,
            dictionary: None,
            used_at: 0,
            end: 0,
            file_length: 0,
            total_bytes: 0,
            live_bytes: 0,
            unwritten: Vec::new(),
            in_flight: None,
            copy: Vec::new(),
            gets: 0,
            is_sealed: false,
            is_indexed: false,
            is_busy: false,
            is_doubtful: false,
            exceeds_slack: false,
        }
    }

    /// Returns the index of the first entry with at least this sequence.
    #[inline]
    pub(super) fn position(&self, sequence: u64) -> usize {
        // Without gaps, the distance from the last sequence gives the place.
        let guess = self
            .entries
            .len()
            .wrapping_sub(self.last.wrapping_sub(sequence) as usize)
            .wrapping_sub(1);
        match self.entries.get(guess) {
            Some(entry) if entry.sequence == sequence => guess,
            _ => self
                .entries
                .partition_point(|entry| entry.sequence < sequence),
        }
    }

    pub(super) fn live_entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.subject != REMOVED)
    }

    /// Returns the sequences that are not removed.
    pub(super) fn live_runs(&self) -> Runs {
        self.evicted.clone().unwrap_or_else(|| {
            self.live_entries()
                .map(|entry| entry.sequence..entry.sequence + 1)
                .collect()
        })
    }

    /// Returns the index of the file, if the entries still describe all of its records.
    pub(super) fn listing(&self, subjects: &Subjects) -> Option<SegmentIndex> {
        (self.evicted.is_none() && self.live_bytes == self.total_bytes).then(|| {
            let entries = Vec::from_iter(self.live_entries().copied());
            let mut listing = SegmentIndex::from_entries(entries, |id| subjects.name(id));
            listing.packing = self.packing;
            listing.end = self.end as u32;
            listing.file_length = self.file_length as u32;
            listing
        })
    }

    /// Returns the memory that an eviction frees, as a number of entries.
    pub(super) fn cached_entries(&self) -> usize {
        let bytes = self.dictionary.as_ref().map_or(0, Dictionary::bytes);
        self.entries.len() + bytes / size_of::<Entry>()
    }

    /// Returns whether the entries must be loaded before a message can be read.
    #[inline]
    pub(super) fn lacks_dictionary(&self) -> bool {
        self.packing == Packing::Packed && self.evicted.is_some()
    }

    /// Returns whether more than half of the bytes are removed.
    pub(super) fn is_sparse(&self) -> bool {
        self.live_bytes * 2 < self.total_bytes
    }

    /// Returns the offset up to which the file has the records.
    pub(super) fn written_end(&self) -> usize {
        self.end - self.unwritten.len() - self.in_flight.as_ref().map_or(0, |bytes| bytes.len())
    }

    /// Returns whether `copy` has the whole record of a message.
    #[inline]
    pub(super) fn is_copied(&self, entry: &Entry) -> bool {
        let offset = entry.offset as usize;
        let length = entry.length as usize;
        offset < self.copy.len() && self.written_end().min(offset + length) <= self.copy.len()
    }

    /// Returns the bytes from `offset` on if they are still in memory.
    #[inline]
    pub(super) fn buffered(&self, offset: usize) -> Option<&[u8]> {
        match offset.checked_sub(self.end - self.unwritten.len()) {
            Some(start) => self.unwritten.get(start..),
            None => self
                .in_flight
                .as_ref()?
                .get(offset.checked_sub(self.written_end())?..),
        }
    }
}
