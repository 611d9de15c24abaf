//! Finding and counting messages by sequence, time and subject.

use std::ops::RangeInclusive;

use gnatsd_core::subject::has_wildcard;

use super::segment::REMOVED;
use super::{Fault, Gaps, Store, SubjectId, Subjects};
use crate::format::{Entry, Runs};
use crate::interface::Nanos;
use crate::subjects::Filter;

/// Work of a scan between two checks of the budget of the task.
const SCAN_STEP_WORK: usize = 1024;

/// Number of sequences that a search scans before it first considers the table of subjects.
const FIRST_SCAN_SEQUENCES: usize = 256;

impl Store {
    /// Returns the entry of a message if it exists and is in memory.
    #[inline(always)]
    pub(super) fn resident(&mut self, sequence: u64) -> Option<Entry> {
        let segment = self.segments.get_mut(self.segment_of(sequence))?;
        segment.used_at = self.runtime.now();
        segment
            .entries
            .get(segment.position(sequence))
            .filter(|entry| entry.sequence == sequence && entry.subject != REMOVED)
            .copied()
    }

    /// Returns the first message in `range` that is `wanted`. Each test costs `work`.
    pub(crate) async fn scan(
        &mut self,
        range: RangeInclusive<u64>,
        work: usize,
        mut wanted: impl FnMut(&Entry, &Subjects) -> bool,
    ) -> Result<Option<Entry>, Fault> {
        let from = self.floor.max(*range.start());
        let to = *range.end();
        for place in self.segment_of(from)..self.segments.len() {
            if from > to || self.segments[place].name.first > to {
                break;
            } else if self.segments[place].live_bytes == 0 {
                continue;
            } else if self.segments[place].evicted.is_some() {
                Box::pin(self.load_entries(place)).await?;
            }
            let segment = &mut self.segments[place];
            segment.used_at = self.runtime.now();
            for entries in
                segment.entries[segment.position(from)..].chunks(1 + SCAN_STEP_WORK / work)
            {
                let ends = |entry: &Entry| {
                    entry.sequence > to
                        || (entry.subject != REMOVED && wanted(entry, &self.subjects))
                };
                let found = entries.iter().position(ends);
                self.runtime
                    .pace(found.unwrap_or(entries.len()) * work)
                    .await;
                if let Some(place) = found {
                    return Ok(Some(entries[place]).filter(|entry| entry.sequence <= to));
                }
            }
        }
        Ok(None)
    }

    /// Returns the last message in `range` with the subject `id`.
    async fn scan_back(
        &mut self,
        range: RangeInclusive<u64>,
        id: SubjectId,
    ) -> Result<Option<Entry>, Fault> {
        let end = self.segments.len().min(self.segment_of(*range.end()) + 1);
        for place in (self.segment_of(*range.start())..end).rev() {
            if self.segments[place].evicted.is_some() {
                Box::pin(self.load_entries(place)).await?;
            }
            let segment = &self.segments[place];
            let entries = &segment.entries[..segment.position(range.end() + 1)];
            if let Some(entry) = entries.iter().rfind(|entry| entry.subject == id) {
                return Ok(Some(*entry));
            }
            self.runtime.pace(entries.len() / 8).await;
        }
        Ok(None)
    }

    /// Returns the message with a sequence.
    pub(crate) async fn entry(&mut self, sequence: u64) -> Result<Option<Entry>, Fault> {
        match self.resident(sequence) {
            None => self.scan(sequence..=sequence, 1, |_, _| true).await,
            found => Ok(found),
        }
    }

    /// Returns the oldest message.
    pub(crate) async fn first(&mut self) -> Result<Option<Entry>, Fault> {
        let first = match self.resident(self.floor) {
            None => self.scan(0..=self.last, 1, |_, _| true).await?,
            found => found,
        };
        self.floor = first.map_or(self.last + 1, |entry| entry.sequence);
        Ok(first)
    }

    /// Returns the message with a sequence if its entry is in memory and matches a filter.
    #[inline]
    pub(super) fn resident_match(&mut self, sequence: u64, filter: &Filter) -> Option<Entry> {
        self.runtime.charge(filter.work());
        let entry = self.resident(sequence)?;
        let matches = filter.is_everything() || filter.matches(self.subjects.name(entry.subject));
        matches.then_some(entry)
    }

    /// Returns a sequence below which no message matches a filter.
    pub(super) fn lowest_match(&self, filter: &Filter) -> u64 {
        let Some([literal]) = filter.literals() else {
            return self.floor;
        };
        let first = self
            .subjects
            .find(literal)
            .map(|id| self.subjects.get(id).first);
        first.unwrap_or(self.last + 1).max(self.floor)
    }

    /// Returns the first message from a sequence on that matches a filter.
    pub(crate) async fn next(
        &mut self,
        from: u64,
        filter: &Filter,
    ) -> Result<Option<Entry>, Fault> {
        self.runtime.pace(0).await;
        match self.resident_match(from, filter) {
            None if filter.is_everything() || matches!(filter.literals(), Some([_])) => {
                self.next_within(from..=self.last, filter).await
            }
            None => Box::pin(self.next_of_several(from.max(self.floor), filter)).await,
            found => Ok(found),
        }
    }

    /// Scans for the next match until that has cost as much as a search of the subjects does.
    async fn next_of_several(
        &mut self,
        mut from: u64,
        filter: &Filter,
    ) -> Result<Option<Entry>, Fault> {
        let mut step = self.runtime.scaled(FIRST_SCAN_SEQUENCES) as u64;
        loop {
            let end = from.saturating_add(step);
            let found = self.next_within(from..=end - 1, filter).await?;
            if found.is_some() || end > self.last {
                return Ok(found);
            }
            from = end;
            if self.subjects.beats_scan(filter, step, &self.runtime).await {
                let mut gaps = self.gaps(from..=self.last, filter).await;
                return self.next_between(from..=self.last, filter, &mut gaps).await;
            }
            step = step.saturating_mul(2);
        }
    }

    /// Returns the subjects that match a filter, unless a scan of `range` costs less.
    pub(super) async fn subjects_for(
        &mut self,
        range: RangeInclusive<u64>,
        filter: &Filter,
    ) -> Option<Vec<SubjectId>> {
        let messages = (range.end() + 1).saturating_sub(self.floor.max(*range.start()));
        match self
            .subjects
            .beats_scan(filter, messages, &self.runtime)
            .await
        {
            true => Some(self.matching_subjects(filter).await),
            false => None,
        }
    }

    /// Returns what a walk through the matching messages in `range` can skip.
    pub(crate) async fn gaps(&mut self, range: RangeInclusive<u64>, filter: &Filter) -> Gaps {
        let whole = *range.start()..self.last + 1;
        let ids = self.subjects_for(range, filter).await;
        ids.map_or_else(Gaps::default, |ids| {
            Gaps::around(&ids, &self.subjects, whole)
        })
    }

    /// Returns the first message in `range` that matches a filter, and skips the filter's `gaps`.
    pub(crate) async fn next_between(
        &mut self,
        range: RangeInclusive<u64>,
        filter: &Filter,
        gaps: &mut Gaps,
    ) -> Result<Option<Entry>, Fault> {
        let (mut from, to) = range.into_inner();
        loop {
            let (start, end) = gaps.next_span(from).into_inner();
            let found = self.next_within(start..=end.min(to), filter).await?;
            if found.is_some() || end >= to {
                return Ok(found);
            }
            from = end + 1;
        }
    }

    /// Returns the first message in `range` that matches a filter.
    pub(crate) async fn next_within(
        &mut self,
        range: RangeInclusive<u64>,
        filter: &Filter,
    ) -> Result<Option<Entry>, Fault> {
        let Some([literal]) = filter.literals() else {
            let matches = |entry: &Entry, subjects: &Subjects| {
                filter.is_everything() || filter.matches(subjects.name(entry.subject))
            };
            return self.scan(range, filter.work(), matches).await;
        };
        let Some(id) = self.subjects.find(literal) else {
            return Ok(None);
        };
        let subject = self.subjects.get(id);
        let range = subject.first.max(*range.start())..=subject.last.min(*range.end());
        self.scan(range, 1, |entry, _| entry.subject == id).await
    }

    /// Returns the oldest message of a subject that has messages.
    pub(crate) async fn first_of(&mut self, id: SubjectId) -> Result<Entry, Fault> {
        let subject = self.subjects.get(id);
        let first = self
            .scan(subject.first..=subject.last, 1, |entry, _| {
                entry.subject == id
            })
            .await?;
        let first = first.expect("the subject has a message");
        self.subjects.get_mut(id).first = first.sequence;
        Ok(first)
    }

    /// Returns the newest message of a subject that has messages.
    pub(crate) async fn last_of(&mut self, id: SubjectId) -> Result<Entry, Fault> {
        let subject = *self.subjects.get(id);
        let last = match self.resident(subject.last) {
            None => self
                .scan_back(subject.first..=subject.last, id)
                .await?
                .expect("the subject has a message"),
            Some(last) => last,
        };
        self.subjects.get_mut(id).last = last.sequence;
        Ok(last)
    }

    /// Returns the newest message that matches one pattern.
    pub(crate) async fn last_by_subject(&mut self, pattern: &[u8]) -> Result<Option<Entry>, Fault> {
        match self.subjects.find(pattern) {
            _ if has_wildcard(pattern) => {
                Box::pin(self.last_matching(&Filter::new([pattern]))).await
            }
            Some(id) => self.last_of(id).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns the newest message that matches a filter.
    pub(crate) async fn last_matching(&mut self, filter: &Filter) -> Result<Option<Entry>, Fault> {
        if let Some(entry) = self
            .resident(self.last)
            .filter(|entry| filter.matches(self.subjects.name(entry.subject)))
        {
            return Ok(Some(entry));
        }
        let ids = self.matching_subjects(filter).await;
        while let Some((bound, id)) = ids
            .iter()
            .map(|id| (self.subjects.get(*id).last, *id))
            .max()
        {
            self.runtime.pace(ids.len()).await;
            let last = self.last_of(id).await?;
            if last.sequence == bound {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// Returns the subjects that match a filter.
    pub(crate) async fn matching_subjects(&mut self, filter: &Filter) -> Vec<SubjectId> {
        Box::pin(self.subjects.matching(filter, &self.runtime)).await
    }

    /// Returns the sequence of the newest message up to `until` of each matching subject, sorted.
    pub(crate) async fn last_per_subject(
        &mut self,
        filter: &Filter,
        until: u64,
    ) -> Result<Vec<u64>, Fault> {
        let mut ids = Vec::new();
        for id in self.matching_subjects(filter).await {
            ids.push((self.subjects.get(id).last, id));
            self.runtime.pace(2).await;
        }
        // In this order, each index is loaded only once.
        let all = 0..ids.len();
        self.runtime.sort_part(&mut ids, all, |it| *it).await;
        let mut sequences = Vec::with_capacity(ids.len());
        let mut later = ahash::AHashMap::new();
        let mut from = u64::MAX;
        for (_, id) in ids {
            let subject = self.subjects.get(id);
            if subject.last <= until {
                sequences.push(self.last_of(id).await?.sequence);
            } else if subject.first <= until {
                from = from.min(subject.first);
                later.insert(id, None);
            }
            self.runtime.pace(5).await;
        }
        self.scan(from..=until, 2, |entry, _| {
            later
                .entry(entry.subject)
                .and_modify(|last| *last = Some(entry.sequence));
            false
        })
        .await?;
        sequences.extend(later.into_values().flatten());
        if !sequences.is_sorted() {
            let all = 0..sequences.len();
            self.runtime.sort_part(&mut sequences, all, |it| *it).await;
        }
        Ok(sequences)
    }

    /// Returns the number of messages from a sequence on that match a filter.
    pub(crate) async fn count(&mut self, from: u64, filter: &Filter) -> Result<u64, Fault> {
        Ok(self.count_with_gaps(from, filter).await?.0)
    }

    /// Returns the results of [`count`](Self::count) and [`gaps`](Self::gaps) from one search.
    pub(crate) async fn count_with_gaps(
        &mut self,
        from: u64,
        filter: &Filter,
    ) -> Result<(u64, Gaps), Fault> {
        let mut gaps = Gaps::default();
        if from > self.last {
            return Ok((0, gaps));
        } else if filter.is_everything() {
            return Ok((self.count_all(from).await, gaps));
        }
        // The table has the count of each subject that starts after `from`. Others need a scan.
        let ids = self.subjects_for(from..=self.last, filter).await;
        let is_near_end = ids.is_none();
        let mut count = 0;
        let mut scan_end = if is_near_end { self.last } else { 0 };
        if let Some(ids) = ids {
            gaps = Gaps::around(&ids, &self.subjects, from..self.last + 1);
            for id in ids {
                let subject = self.subjects.get(id);
                if subject.first.max(self.floor) >= from {
                    count += subject.count;
                } else {
                    scan_end = scan_end.max(subject.last);
                }
                self.runtime.pace(2).await;
            }
        }
        self.scan(from..=scan_end, filter.work(), |entry, subjects| {
            let is_uncounted = is_near_end || subjects.get(entry.subject).first < from;
            count += u64::from(is_uncounted && filter.matches(subjects.name(entry.subject)));
            false
        })
        .await?;
        Ok((count, gaps))
    }

    async fn count_all(&self, from: u64) -> u64 {
        if from <= self.floor {
            return self.messages;
        } else if self.last + 1 - self.floor == self.messages {
            return self.last + 1 - from;
        }
        let later = |runs: Runs| {
            runs.iter()
                .map(|run| run.end.saturating_sub(run.start.max(from)))
                .sum::<u64>()
        };
        let mut count = 0;
        for segment in self.segments.range(self.segment_of(from)..) {
            count += later(segment.live_runs());
            self.runtime.pace(10 + segment.entries.len() / 4).await;
        }
        count
    }

    /// Returns the sequence of the first message that is not older than `time`, or the next one.
    pub(crate) async fn sequence_at(&mut self, time: Nanos) -> Result<u64, Fault> {
        let older = self
            .segments
            .partition_point(|segment| segment.last_time < time);
        let from = older
            .checked_sub(1)
            .map_or(0, |place| self.segments[place].last + 1);
        let found = self
            .scan(from..=self.last, 1, |entry, _| entry.time >= time)
            .await?;
        Ok(found.map_or(self.last + 1, |entry| entry.sequence))
    }

    /// Returns the sequences of all messages.
    pub(crate) fn sequences(&self) -> Runs {
        let mut all = Runs::default();
        for segment in &self.segments {
            segment.live_runs().iter().for_each(|run| all.push(run));
        }
        all
    }
}
