//! Adding the segments that recovery has found.

use super::Store;
use super::segment::{REMOVED, Segment};
use crate::files::{FoundSegment, SegmentName};
use crate::format::{Ending, Entry, SegmentIndex, SegmentSummary};
use crate::interface::Nanos;

impl Store {
    /// Returns the segment for a file that recovery has found, still without messages.
    fn recovered_segment(&mut self, name: SegmentName, listing: &SegmentIndex) -> Segment {
        self.seal();
        self.last_segment_number = self.last_segment_number.max(name.number);
        Segment {
            end: listing.end as usize,
            file_length: listing.file_length as usize,
            packing: listing.packing,
            ..self.new_segment(name)
        }
    }

    /// Adds a segment with the `entries` that it has up to the mark, and returns them with the ids
    /// of their subjects. `total_bytes` also counts all other records.
    pub(crate) async fn add_recovered_segment(
        &mut self,
        name: SegmentName,
        found: &FoundSegment,
        mut entries: Vec<Entry>,
        total_bytes: usize,
    ) -> &[Entry] {
        // A subject whose messages are all removed must not enter the table.
        let mut used = Vec::new();
        let mut places = vec![REMOVED; found.listing.subject_count()];
        for entry in &mut entries {
            let place = &mut places[entry.subject as usize];
            if *place == REMOVED {
                *place = used.len() as u32;
                used.push(entry.subject);
            }
            entry.subject = *place;
        }
        let names = used.into_iter().map(|number| found.listing.subject(number));
        let ids = self.subjects.intern_all(names, &self.runtime).await;
        entries
            .iter_mut()
            .for_each(|entry| entry.subject = ids[entry.subject as usize]);
        let segment = Segment {
            last: entries.last().map_or(self.last, |last| last.sequence),
            entries,
            total_bytes,
            is_indexed: found.is_indexed,
            dictionary: found.listing.dictionaries.first().cloned(),
            ..self.recovered_segment(name, &found.listing)
        };
        let place = self.segments.len();
        self.segments.push_back(segment);
        for position in 0..self.segments[place].entries.len() {
            let entry = self.segments[place].entries[position];
            self.count_message(&entry);
        }
        &self.segments[place].entries
    }

    /// Adds a segment with all messages of its summary. Their entries count as evicted.
    pub(crate) async fn add_summarized_segment(
        &mut self,
        name: SegmentName,
        summary: SegmentSummary,
    ) {
        let names =
            (0..summary.subjects.len() as u32).map(|number| summary.outline.subject(number));
        let ids = self.subjects.intern_all(names, &self.runtime).await;
        for (id, total) in ids.into_iter().zip(&summary.subjects) {
            let subject = self.subjects.get_mut(id);
            if subject.count == 0 {
                subject.first = total.first;
            }
            subject.count += total.count;
            subject.last = total.last;
            self.messages += total.count;
        }
        self.bytes += u64::from(summary.bytes);
        self.last = summary.sequences.end() - 1;
        self.note_time(summary.first_time);
        self.note_time(summary.last_time);
        self.latest_time = self.latest_time.max(summary.last_time);
        let segment = Segment {
            evicted: Some(summary.sequences),
            total_bytes: summary.bytes as usize,
            live_bytes: summary.bytes as usize,
            is_sealed: true,
            is_indexed: true,
            ..self.recovered_segment(name, &summary.outline)
        };
        self.segments.push_back(segment);
        self.space.request();
    }

    /// Adds a message after the mark to the segment that recovery has added last.
    pub(crate) fn add_recovered(&mut self, mut entry: Entry, subject: &[u8]) -> Entry {
        entry.subject = self.subjects.intern(subject);
        self.add(entry);
        entry
    }

    /// Raises the last sequence to one that the journal already has.
    pub(crate) fn raise_last(&mut self, last: u64, time: Nanos) {
        if last >= self.last && time != 0 {
            self.note_time(time);
        }
        self.last = self.last.max(last);
    }

    /// Seals the segment that recovery has added last, unless records can safely follow its end.
    pub(crate) fn end_recovered_segment(&mut self, found: &FoundSegment) {
        let is_unused = self
            .segments
            .back()
            .is_some_and(|segment| segment.live_bytes == 0);
        // A crash can take the index of a full segment, which is packed only if it is sealed.
        let is_full = found.listing.end as usize >= self.segment_bytes;
        if is_unused || is_full || found.is_sealed || found.listing.ending != Ending::Clean {
            self.seal();
        }
    }
}
