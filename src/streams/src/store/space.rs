//! Freeing the space of removed messages, writing index files, and packing segments.
//!
//! A commit *plans* this work, and its batch has all removals so far. The work starts after the
//! commit, so no message leaves the files before the journal says that it is removed. The commit is
//! always synced, because recovery believes an index without reading its segment.

use std::ops::Range;

use super::Store;
use super::segment::Segment;
use crate::files::{self, Commit, CommitError, Goal, Rewrite, Rewritten, SegmentName};
use crate::format::{Entry, GAIN_BYTES_MIN, Packing, SegmentIndex};
use crate::runtime::{Interruption, Job};

/// Most segments that one background job reads.
const SEGMENTS_PER_JOB_MAX: usize = 8;

/// Background work of a store.
enum Work {
    Index(Vec<(SegmentName, Option<SegmentIndex>)>),
    Rewrite(Rewrite),
}

/// State of the work on the space of a store.
#[derive(Default)]
pub(super) struct Space {
    /// Whether a segment has become full, sparse or empty.
    is_requested: bool,
    /// Whether the next rewrite may include the first segment. A busy stream leaves it out, because
    /// it soon becomes empty there.
    includes_first: bool,
    planned: Option<Work>,
    job: Option<Job<Result<Rewritten, CommitError>>>,
    /// Ends the job early, if it packs a segment.
    interruption: Interruption,
    /// Files that the store no longer uses.
    garbage: Vec<SegmentName>,
    erasures: Vec<(SegmentName, u32)>,
}

impl Space {
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    pub(super) fn request_with_first(&mut self) {
        self.is_requested = true;
        self.includes_first = true;
    }
}

impl Store {
    /// Returns whether the next commit has work to plan.
    pub(crate) fn wants_space(&self) -> bool {
        self.space.is_requested
    }

    /// Lets the next commit free all the space that a purge has left unused.
    pub(crate) fn reclaim(&mut self) {
        if self
            .segments
            .back()
            .is_some_and(|last| last.is_sparse() && last.end >= self.segment_bytes / 8)
        {
            self.seal();
        }
        self.space.request_with_first();
    }

    /// Returns the bytes of the removed messages in the first and the last segment.
    pub(crate) fn waste_bytes(&self) -> usize {
        let mut segments = self.segments.iter();
        let ends = [segments.next(), segments.next_back()]
            .into_iter()
            .flatten();
        ends.map(|it| it.total_bytes - it.live_bytes).sum()
    }

    /// Frees the first and the last segment if they are sparse, with over `slack` removed bytes.
    /// The others are always freed when they are sparse.
    pub(crate) fn limit_slack(&mut self, slack: usize) {
        for place in [0, self.segments.len().saturating_sub(1)] {
            if let Some(segment) = self.segments.get_mut(place)
                && segment.is_sparse()
                && segment.total_bytes - segment.live_bytes > slack
                && !std::mem::replace(&mut segment.exceeds_slack, true)
            {
                if !segment.is_sealed {
                    self.seal();
                }
                self.space.request_with_first();
            }
        }
    }

    /// Returns whether a message is the last record in the last segment.
    pub(crate) fn is_last_record(&self, entry: &Entry) -> bool {
        self.segments
            .back()
            .is_some_and(|segment| segment.last == entry.sequence)
    }

    /// Overwrites the record of a removed message. In a file, the next commit does that. No
    /// background job may run.
    pub(crate) fn erase(&mut self, entry: &Entry) {
        let place = self.segment_of(entry.sequence);
        let segment = &mut self.segments[place];
        if self.directory.is_none() {
            return segment.unwritten[entry.offset as usize..][..entry.length as usize].fill(0);
        }
        segment.is_indexed = false;
        segment.copy = Vec::new();
        self.space.erasures.push((segment.name, entry.offset));
        self.space.request();
    }

    /// Repeats erasures that have failed. The journal must have the removals of their messages.
    pub(crate) fn repeat_erasures(&mut self, erasures: &[(SegmentName, u32)]) {
        for segment in &mut self.segments {
            segment.is_indexed &= erasures.iter().all(|(name, _)| *name != segment.name);
        }
        self.space.request();
        self.space.erasures.extend(erasures);
    }

    /// Returns neighbouring segments, one of them sparse, whose messages fit into one.
    fn sparse_neighbours(&mut self) -> Option<Range<usize>> {
        let skipped = usize::from(!std::mem::take(&mut self.space.includes_first));
        let is_ready = |place: usize| {
            let segment = &self.segments[place];
            let is_written = self.directory.is_none() || segment.unwritten.is_empty();
            segment.is_sealed && is_written && !self.is_held(place)
        };
        let start = (skipped..self.segments.len())
            .find(|place| self.segments[*place].is_sparse() && is_ready(*place))?;
        let mut range = start..start + 1;
        let mut bytes = self.segments[start].live_bytes;
        let mut joins = |place: usize, count: usize| {
            let is_small = |segment: &&Segment| {
                segment.is_sparse() || segment.total_bytes < self.segment_bytes / 8
            };
            let segment = self.segments.get(place).filter(is_small);
            let segment = segment.filter(|segment| {
                is_ready(place) && bytes + segment.live_bytes <= self.segment_bytes
            });
            count < SEGMENTS_PER_JOB_MAX
                && segment
                    .inspect(|segment| bytes += segment.live_bytes)
                    .is_some()
        };
        while range.start > 0 && joins(range.start - 1, range.len()) {
            range.start -= 1;
        }
        while joins(range.end, range.len()) {
            range.end += 1;
        }
        Some(range)
    }

    /// Frees the memory of removed messages of a stream in memory.
    pub(crate) async fn compact_memory(&mut self) {
        self.space.is_requested = false;
        self.segments
            .retain(|segment| !segment.is_sealed || segment.live_bytes > 0);
        while let Some(range) = self.sparse_neighbours() {
            let mut bytes = Vec::with_capacity(
                self.segments
                    .range(range.clone())
                    .map(|old| old.live_bytes)
                    .sum(),
            );
            let name = self.segments[range.start].name;
            let new = self.merge(range, name, |old, entry| {
                bytes.extend_from_slice(
                    &old.unwritten[entry.offset as usize..][..entry.length as usize],
                );
                bytes.len() as u32 - entry.length
            });
            new.end = bytes.len();
            new.total_bytes = bytes.len();
            new.unwritten = bytes;
            self.runtime.pace(self.segment_bytes / 32).await;
        }
    }

    /// Replaces segments by one. `relocate` returns the new offset of each remaining message.
    fn merge(
        &mut self,
        range: Range<usize>,
        name: SegmentName,
        mut relocate: impl FnMut(&Segment, &Entry) -> u32,
    ) -> &mut Segment {
        let mut new = Segment {
            is_sealed: true,
            is_indexed: true,
            ..self.new_segment(name)
        };
        let is_evicted = self
            .segments
            .range(range.clone())
            .any(|old| old.evicted.is_some());
        for old in self.segments.drain(range.clone()) {
            new.last = old.last;
            new.last_time = old.last_time;
            new.used_at = old.used_at;
            new.live_bytes += old.live_bytes;
            if is_evicted {
                old.live_runs()
                    .iter()
                    .for_each(|run| new.evicted.get_or_insert_default().push(run));
            } else {
                new.entries.extend(old.live_entries().map(|entry| Entry {
                    offset: relocate(&old, entry),
                    ..*entry
                }));
            }
        }
        new.entries.shrink_to_fit();
        self.segments.insert(range.start, new);
        &mut self.segments[range.start]
    }

    /// Adds the removal of files to a commit that has taken the new records, and plans the work
    /// after it. Returns whether the commit needs a synced batch of the journal for this.
    pub(crate) fn plan(&mut self, commit: &mut Commit, has_room: bool) -> bool {
        if !std::mem::take(&mut self.space.is_requested) {
            return false;
        }
        commit.garbage = std::mem::take(&mut self.space.garbage);
        commit.erasures = std::mem::take(&mut self.space.erasures);
        let is_garbage = |(place, segment): (usize, &Segment)| {
            segment.is_sealed && segment.live_bytes == 0 && !segment.is_busy && !self.is_held(place)
        };
        let mut garbage =
            Vec::from_iter(self.segments.iter().enumerate().map(is_garbage)).into_iter();
        self.segments.retain(|segment| {
            let is_garbage = garbage.next() == Some(true);
            commit.garbage.extend(is_garbage.then_some(segment.name));
            !is_garbage
        });
        self.evict(None);
        self.count_copies();
        if !commit.garbage.is_empty() {
            self.packing.set_paused(false);
        }
        if has_room && self.space.job.is_none() {
            self.space.planned = self.choose_work();
        }
        !commit.garbage.is_empty() || !commit.erasures.is_empty() || self.space.planned.is_some()
    }

    fn plan_rewrite(&mut self, range: Range<usize>, goal: Goal) -> Work {
        let target = self.next_name(self.segments[range.start].name.first);
        let sources = self.segments.range_mut(range).map(|segment| {
            segment.is_busy = true;
            (segment.name, segment.live_runs())
        });
        Work::Rewrite(Rewrite {
            sources: sources.collect(),
            target,
            goal,
        })
    }

    fn choose_work(&mut self) -> Option<Work> {
        if let Some(place) = self.next_to_unpack() {
            return Some(self.plan_rewrite(place..place + 1, Goal::Unpack));
        } else if let Some(range) = self.sparse_neighbours() {
            return Some(self.plan_rewrite(range, Goal::Compact));
        }
        let unindexed = self
            .segments
            .iter_mut()
            .filter(|segment| segment.is_sealed && !segment.is_indexed && !segment.is_sparse());
        let names = Vec::from_iter(unindexed.take(SEGMENTS_PER_JOB_MAX).map(|segment| {
            segment.is_busy = true;
            segment.is_indexed = true;
            (segment.name, segment.listing(&self.subjects))
        }));
        if !names.is_empty() {
            return Some(Work::Index(names));
        }
        let place = self.next_to_pack()?;
        self.space.interruption = Interruption::default();
        let goal = Goal::Pack {
            gain_min: self.runtime.scaled(GAIN_BYTES_MIN),
            interruption: self.space.interruption.clone(),
        };
        Some(self.plan_rewrite(place..place + 1, goal))
    }

    /// Takes back the plan of a commit that has failed.
    pub(crate) fn cancel_plan(&mut self, commit: Commit) {
        self.space.garbage.extend(commit.garbage);
        self.space.request();
        if self.space.planned.take().is_some() {
            self.segments
                .iter_mut()
                .for_each(|segment| segment.is_busy = false);
        }
    }

    /// Starts the work that the last commit has planned.
    pub(crate) fn start_work(&mut self) {
        if let Some(work) = self.space.planned.take()
            && let Some(directory) = self.directory.clone()
        {
            let runtime = &self.runtime;
            self.space.job = Some(match work {
                Work::Index(names) => runtime.spawn(move |disk| {
                    for (name, known) in names {
                        files::write_index(disk, &directory, name, known);
                    }
                    Ok(Rewritten::Nothing)
                }),
                Work::Rewrite(rewrite) => match &rewrite.goal {
                    Goal::Pack { interruption, .. } => runtime
                        .spawn_long(interruption.clone(), move |disk| {
                            rewrite.run(disk, &directory)
                        }),
                    _ => runtime.spawn(move |disk| rewrite.run(disk, &directory)),
                },
            });
        }
    }

    /// Ends the packing of a segment early, because somebody waits for the background work.
    pub(crate) fn interrupt_work(&self) {
        self.space.interruption.request();
    }

    /// Uses the result of the background job if it has ended. Returns `None` while it runs.
    #[inline(always)]
    pub(crate) fn poll_work(&mut self) -> Option<Result<(), CommitError>> {
        let Some(job) = &self.space.job else {
            return Some(Ok(()));
        };
        let result = job.take()?;
        self.space.job = None;
        match &result {
            Ok(Rewritten::Segment(name, listing)) => self.adopt(*name, listing),
            Ok(Rewritten::Useless) => {
                let busy = self.segments.iter_mut().filter(|it| it.is_busy);
                busy.for_each(|segment| segment.packing = Packing::Useless);
            }
            Ok(Rewritten::Nothing) => {}
            Err(_) => self.packing.set_paused(true),
        }
        self.segments
            .iter_mut()
            .for_each(|segment| segment.is_busy = false);
        self.space.request();
        Some(result.map(drop))
    }

    /// Replaces the busy segments by their copy.
    fn adopt(&mut self, name: SegmentName, listing: &SegmentIndex) {
        let start = self
            .segments
            .iter()
            .take_while(|segment| !segment.is_busy)
            .count();
        let range = start
            ..start
                + self
                    .segments
                    .iter()
                    .filter(|segment| segment.is_busy)
                    .count();
        self.space
            .garbage
            .extend(self.segments.range(range.clone()).map(|old| old.name));
        let mut copies = listing.entries.iter().peekable();
        let new = self.merge(range, name, |_, entry| {
            while copies
                .next_if(|copy| copy.sequence < entry.sequence)
                .is_some()
            {}
            // A damaged record has no copy. Reading the head of the file instead reports it.
            copies
                .next_if(|copy| copy.sequence == entry.sequence)
                .map_or(0, |copy| copy.offset)
        });
        new.packing = listing.packing;
        if new.evicted.is_none() {
            new.dictionary = listing.dictionaries.first().cloned();
        }
        new.end = listing.end as usize;
        new.file_length = listing.file_length as usize;
        new.total_bytes = listing.bytes();
    }
}
