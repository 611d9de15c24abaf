//! Loading the entries of segments, and evicting them within a budget that all stores share.

use std::io;

use super::segment::Segment;
use super::{Fault, Store};
use crate::files::{self, FoundSegment, Trust};
use crate::format::Entry;

/// Number of entries in the cache of all stores, which is 64 MiB.
const CACHED_ENTRIES_MAX: usize = (64 << 20) / size_of::<Entry>();

/// Entries for each subject that do not count against the cache. A key-value store overwrites
/// messages anywhere, and would otherwise load an index for each put.
const ENTRIES_PER_SUBJECT: usize = 2;

/// Entries for each subject that do not count against the cache, if subjects have a history. A
/// history has up to 64 values.
const ENTRIES_PER_HISTORY: usize = 128;

/// Number of segments whose entries a busy store may always keep, for its ends and its readers.
const BUSY_SEGMENTS: usize = 4;

/// Number of entries from which the last segment of an idle store is sealed to evict them.
const IDLE_ENTRIES_MAX: usize = 4096;

impl Store {
    /// Reads the evicted entries of a segment.
    pub(super) async fn load_entries(&mut self, place: usize) -> Result<(), Fault> {
        let directory = self.directory.clone().expect("only files are evicted");
        let name = self.segments[place].name;
        let job = self
            .runtime
            .spawn(move |disk| files::list_segment(disk, &directory, name, Trust::AsTheyAre));
        let found = self.await_read(job).await?;
        self.set_entries(place, found)
    }

    /// Gives a segment the entries that it had evicted.
    pub(super) fn set_entries(&mut self, place: usize, found: FoundSegment) -> Result<(), Fault> {
        let mut listing = found.listing;
        let segment = &mut self.segments[place];
        let live = segment.live_runs();
        let mut entries = std::mem::take(&mut listing.entries);
        let mut is_live = live.tester();
        let names = (0..listing.subject_count() as u32).map(|number| listing.subject(number));
        let ids = self.subjects.find_all(names);
        entries.retain_mut(|entry| {
            let id = ids[entry.subject as usize].filter(|_| is_live(entry.sequence));
            id.inspect(|id| entry.subject = *id).is_some()
        });
        if entries.len() as u64 != live.count() {
            return Err(Fault::Disk(io::Error::other(format!(
                "{} is damaged",
                segment.path
            ))));
        }
        entries.shrink_to_fit();
        segment.entries = entries;
        segment.evicted = None;
        segment.dictionary = listing.dictionaries.pop();
        segment.used_at = self.runtime.now();
        if found.is_sealed && !found.is_indexed && !segment.is_busy {
            // The index is damaged. A start that reads only its summary would not replace it.
            segment.is_indexed = false;
            self.space.request();
        }
        self.evict(Some(place));
        Ok(())
    }

    /// Evicts the entries that were not used for the longest time while the cache is too full.
    pub(super) fn evict(&mut self, spared: Option<usize>) {
        self.evict_down_to(self.runtime.scaled(BUSY_SEGMENTS), spared);
    }

    /// Evicts entries while the cache is too full, but keeps those of `kept` segments and of the
    /// segment `spared`. Returns whether the store still exceeds the cache.
    fn evict_down_to(&mut self, kept: usize, spared: Option<usize>) -> bool {
        if self.directory.is_none() {
            return false;
        }
        let per_subject = if self.has_history {
            ENTRIES_PER_HISTORY
        } else {
            ENTRIES_PER_SUBJECT
        };
        let exempt = self.runtime.scaled(self.subjects.count() * per_subject);
        let room = self
            .runtime
            .scaled(CACHED_ENTRIES_MAX)
            .saturating_sub(self.cached.others() as usize);
        let mut resident: usize = self.segments.iter().map(Segment::cached_entries).sum();
        if resident > exempt + room {
            let others = self
                .segments
                .iter_mut()
                .enumerate()
                .filter(|(place, _)| Some(*place) != spared);
            let mut candidates: Vec<_> = others
                .map(|(_, segment)| segment)
                .filter(|segment| {
                    segment.is_sealed
                        && segment.written_end() == segment.end
                        && !segment.entries.is_empty()
                })
                .collect();
            candidates.sort_by_key(|segment| segment.used_at);
            candidates.truncate(candidates.len().saturating_sub(kept));
            for segment in candidates {
                if resident > exempt + room {
                    segment.evicted = Some(segment.live_runs());
                    resident -= segment.cached_entries();
                    segment.entries = Vec::new();
                    segment.dictionary = None;
                }
            }
        }
        self.cached.set(resident.saturating_sub(exempt) as u64);
        resident > exempt + room
    }

    /// Frees the memory and the space that only a busy store needs.
    pub(crate) fn rest(&mut self) {
        self.spare = Default::default();
        self.payload = Default::default();
        self.unpacker = Default::default();
        self.window = Default::default();
        self.drop_copies();
        let exceeds_cache = self.evict_down_to(0, None);
        if let Some(last) = self.segments.back() {
            let is_large = last.entries.len() >= self.runtime.scaled(IDLE_ENTRIES_MAX);
            if (is_large && exceeds_cache)
                || (last.is_sparse() && last.end >= self.segment_bytes / 8)
            {
                self.seal();
                self.evict_down_to(0, None);
            }
        }
        if self
            .segments
            .front()
            .is_some_and(|first| first.is_sealed && first.is_sparse())
        {
            self.space.request_with_first();
        }
    }
}
