//! Counting the backlogs of many consumers at once.
//!
//! A count for each consumer would cost the product of consumers and messages. Here, each message
//! is visited at most once, and consumers with equal filters share all other work.

use std::collections::BTreeMap;

use super::gaps::SUBJECTS_MAX;
use super::{Fault, Gaps, Store, SubjectId};
use crate::subjects::{Filter, FilterIndex};

/// Most filters with wildcards that each search the table of subjects. Further ones share one pass.
const SEARCHES_MAX: usize = 8;

/// The messages from a sequence on that match a filter.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) from: u64,
    pub(crate) count: u64,
    pub(crate) gaps: Gaps,
}

/// The work for all backlogs with one filter.
struct Tally<'a> {
    filter: &'a Filter,
    /// The lowest sequence at which one of these backlogs starts.
    first_start: u64,
    /// The highest sequence at which one of these backlogs starts.
    last_start: u64,
    /// The matching subjects as far as [`Gaps`] use them, or `None` if only a scan counts.
    subjects: Option<Vec<SubjectId>>,
    /// Number of messages whose subjects lie wholly in each of these backlogs.
    listed: u64,
    /// The last sequence that the scan must visit.
    scan_end: u64,
    /// Number of the other matching messages that the scan has visited so far.
    scanned: u64,
}

impl Tally<'_> {
    /// Returns whether the table of subjects has the count of a subject for each of the backlogs.
    fn is_listed(&self, id: SubjectId, store: &Store) -> bool {
        self.subjects.is_some() && store.subjects.get(id).first.max(store.floor) >= self.last_start
    }

    fn add_subject(&mut self, id: SubjectId, store: &Store) {
        let subjects = self.subjects.get_or_insert_default();
        if subjects.len() <= SUBJECTS_MAX {
            subjects.push(id);
        }
        let subject = store.subjects.get(id);
        if self.is_listed(id, store) {
            self.listed += subject.count;
        } else {
            self.scan_end = self.scan_end.max(subject.last);
        }
    }
}

/// Returns an index of the filters that are `wanted`. Its ids are the places in `tallies`.
fn index_of(tallies: &[Tally], wanted: impl Fn(&Tally) -> bool) -> FilterIndex {
    let mut index = FilterIndex::default();
    for (place, tally) in (0..).zip(tallies).filter(|it| wanted(it.1)) {
        index.set(tally.filter, place, true);
    }
    index
}

impl Store {
    /// Returns the backlog for each first sequence and filter, in the same order.
    pub(crate) async fn backlogs(
        &mut self,
        wanted: &[(u64, Filter)],
    ) -> Result<Vec<Backlog>, Fault> {
        let mut backlogs = Vec::from_iter(wanted.iter().map(|it| Backlog {
            from: it.0,
            ..Backlog::default()
        }));
        let mut order = Vec::from_iter((0..wanted.len()).filter(|it| wanted[*it].0 <= self.last));
        order.sort_by_key(|it| wanted[*it].0);
        let mut tallies = Vec::new();
        let mut places = BTreeMap::new();
        let mut filtered = Vec::new();
        let mut unfiltered = Vec::new();
        for number in order {
            let (from, filter) = &wanted[number];
            if filter.is_everything() {
                unfiltered.push(number);
                continue;
            }
            let place = *places.entry(filter).or_insert(tallies.len());
            tallies.extend((place == tallies.len()).then_some(Tally {
                filter,
                first_start: *from,
                last_start: *from,
                subjects: None,
                listed: 0,
                scan_end: 0,
                scanned: 0,
            }));
            tallies[place].last_start = *from;
            filtered.push((number, place));
        }
        self.count_unfiltered(&unfiltered, &mut backlogs);
        self.list_subjects(&mut tallies).await;
        self.count_filtered(&filtered, &mut tallies, &mut backlogs)
            .await?;
        Ok(backlogs)
    }

    /// Counts the backlogs with these numbers, which are ordered by their starts.
    fn count_unfiltered(&self, numbers: &[usize], backlogs: &mut [Backlog]) {
        if numbers.is_empty() {
            return;
        }
        let sequences = self.sequences();
        let mut runs = sequences.iter().peekable();
        let mut rest = self.messages;
        for number in numbers {
            let from = backlogs[*number].from;
            while let Some(run) = runs.next_if(|it| it.end <= from) {
                rest -= run.end - run.start;
            }
            backlogs[*number].count =
                rest - runs.peek().map_or(0, |it| from.saturating_sub(it.start));
        }
    }

    /// Counts the backlogs from the store's table of subjects, where that costs less than a scan.
    async fn list_subjects(&mut self, tallies: &mut [Tally<'_>]) {
        let has_wildcard = |it: &Tally| it.filter.literals().is_none();
        let shares_pass = tallies.iter().filter(|it| has_wildcard(it)).count() > SEARCHES_MAX;
        let longest = |it: &Tally| self.last + 1 - it.first_start.max(self.floor.min(self.last));
        let is_near_end = tallies
            .iter()
            .all(|it| !has_wildcard(it) || longest(it) < self.subjects.count() as u64);
        for tally in tallies.iter_mut() {
            let ids = if shares_pass && has_wildcard(tally) {
                (!is_near_end).then(Vec::new)
            } else {
                self.subjects_for(tally.first_start..=self.last, tally.filter)
                    .await
            };
            match ids {
                Some(_) => tally.subjects = Some(Vec::new()),
                None => tally.scan_end = self.last,
            }
            for id in ids.unwrap_or_default() {
                tally.add_subject(id, self);
                self.runtime.pace(2).await;
            }
        }
        if !shares_pass || is_near_end {
            return;
        }
        let index = index_of(tallies, has_wildcard);
        let mut places = Vec::new();
        for id in (0..self.subjects.id_end()).filter(|it| self.subjects.get(*it).count > 0) {
            let work = index.find(self.subjects.name(id), &mut places);
            for place in &places {
                tallies[*place as usize].add_subject(id, self);
            }
            self.runtime.pace(work).await;
        }
    }

    /// Counts the backlogs in one scan. `wanted` has the number of each and the place of its tally,
    /// and is ordered by their starts.
    async fn count_filtered(
        &mut self,
        wanted: &[(usize, usize)],
        tallies: &mut [Tally<'_>],
        backlogs: &mut [Backlog],
    ) -> Result<(), Fault> {
        let index = index_of(tallies, |it| it.scan_end >= it.first_start);
        let mut places = Vec::new();
        // The messages between two starts, by their subjects.
        let mut counts = Vec::new();
        let mut seen = Vec::new();
        let mut scanned_before = Vec::new();
        let mut scan_end = 0;
        for (at, (number, place)) in wanted.iter().enumerate() {
            scanned_before.push(tallies[*place].scanned);
            scan_end = scan_end.max(tallies[*place].scan_end);
            let next = wanted
                .get(at + 1)
                .map_or(u64::MAX, |it| backlogs[it.0].from);
            let range = backlogs[*number].from..=scan_end.min(next.saturating_sub(1));
            self.scan(range, 3, |entry, subjects| {
                counts.resize(subjects.id_end() as usize, 0);
                let count = &mut counts[entry.subject as usize];
                seen.extend((*count == 0).then_some(entry.subject));
                *count += 1;
                false
            })
            .await?;
            for id in seen.drain(..) {
                let count = std::mem::take(&mut counts[id as usize]);
                let work = index.find(self.subjects.name(id), &mut places);
                for place in &places {
                    let tally = &mut tallies[*place as usize];
                    tally.scanned += if tally.is_listed(id, self) { 0 } else { count };
                }
                self.runtime.pace(work).await;
            }
        }
        let gaps = Vec::from_iter(tallies.iter().map(|it| {
            let whole = it.first_start..self.last + 1;
            let around = |ids: &Vec<_>| Gaps::around(ids, &self.subjects, whole);
            it.subjects.as_ref().map(around).unwrap_or_default()
        }));
        for ((number, place), before) in wanted.iter().zip(scanned_before) {
            let tally = &tallies[*place];
            backlogs[*number].count = tally.listed + tally.scanned - before;
            backlogs[*number].gaps = gaps[*place].clone();
        }
        Ok(())
    }
}
