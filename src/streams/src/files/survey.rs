//! Comparing the segments of a stream with its journal. This file does not touch the disk.

use std::ops::Range;

use super::directory::SegmentName;
use super::judge::{Finding, JournalState, StreamKind, Verdict, judge};
use crate::api::{Retention, StreamConfig};
use crate::format::{Ending, Entry, Flags, Journal, Runs, SegmentIndex};

/// The verdicts about all messages of a stream that are not simply kept or removed.
#[derive(Default)]
pub(crate) struct Verdicts {
    /// Highest sequence that has been used.
    pub(crate) last: u64,
    /// Messages that are lost, and have not been reported before.
    pub(crate) lost: Runs,
    /// Messages that were reported as lost before, and are still missing.
    pub(crate) still_lost: Runs,
    /// Messages that were reported as lost, and are found again.
    pub(crate) returned: Runs,
    /// Messages whose write a crash has interrupted.
    pub(crate) torn: Runs,
    /// Number of intact copies that are fetched from their origin again.
    pub(crate) fetched_again: u64,
    /// The records that a mirror fetches again, by segment and offset. They must be erased before
    /// their sequences are used again.
    pub(crate) dropped: Vec<(SegmentName, u32)>,
    /// Segments with intact records that are not served, but could still be wanted.
    pub(crate) doubtful: Vec<SegmentName>,
}

/// Walk through the segments of a stream, which gets a verdict for each message from [`judge`].
pub(crate) struct Survey<'a> {
    journal: &'a Journal,
    kind: StreamKind,
    /// The segments that are still to come, in their order.
    remaining: &'a [SegmentName],
    /// Ranges of sequences with the same [`JournalState`], each given by its first sequence, in
    /// rising order. The first one starts at 0.
    places: Vec<(u64, JournalState)>,
    /// The result of the last search in `places`.
    current: (Range<u64>, JournalState),
    kept: Runs,
    /// Whether a damaged record follows the mark.
    has_gap: bool,
    /// Records that are set aside unless an earlier segment has the same messages.
    covered: Vec<(SegmentName, Runs)>,
    /// Segments that will be deleted or rewritten, because most of their records are removed.
    sparse: Vec<SegmentName>,
    verdicts: Verdicts,
}

/// Divides all sequences by what the journal says about them.
fn places(journal: &Journal) -> Vec<(u64, JournalState)> {
    let removed = journal.expected.gaps(0..journal.mark + 1);
    let listed = journal.lost.iter().map(|it| *it..it.saturating_add(1));
    let listed = Runs::from_unordered(listed.collect()).union(&journal.notes.losses.abandoned);
    let never_listed = removed.without(&listed);
    let never_lost = journal.expected.without(&journal.notes.losses.sequences);
    let mut places = vec![(journal.mark + 1, JournalState::AfterMark)];
    for (runs, place) in [
        (journal.expected.without(&never_lost), JournalState::Lost),
        (never_lost, JournalState::Expected),
        (removed.without(&never_listed), JournalState::LostAndRemoved),
        (never_listed, JournalState::Removed),
    ] {
        places.extend(runs.iter().map(|run| (run.start, place)));
    }
    places.sort_by_key(|(start, _)| *start);
    places
}

impl<'a> Survey<'a> {
    /// Starts a walk. The caller must pass each of the `segments` to [`sift`](Self::sift) or
    /// [`keep_whole`](Self::keep_whole), in order.
    pub(crate) fn new(
        journal: &'a Journal,
        config: &StreamConfig,
        segments: &'a [SegmentName],
    ) -> Self {
        let kind = if config.mirror.is_some() {
            StreamKind::Mirror
        } else if config.retention == Retention::Interest {
            StreamKind::Interest
        } else {
            StreamKind::Dense
        };
        Self {
            journal,
            kind,
            remaining: segments,
            places: places(journal),
            current: (0..0, JournalState::Removed),
            kept: Runs::default(),
            has_gap: false,
            covered: Vec::new(),
            sparse: Vec::new(),
            verdicts: Verdicts::default(),
        }
    }

    #[inline]
    fn place(&mut self, sequence: u64) -> JournalState {
        if !self.current.0.contains(&sequence) {
            let next = self.places.partition_point(|(start, _)| *start <= sequence);
            let (start, place) = self.places[next - 1];
            let end = self.places.get(next).map_or(u64::MAX, |(start, _)| *start);
            self.current = (start..end, place);
        }
        self.current.1
    }

    /// Returns the first sequence after the mark that has no verdict yet.
    fn next_after_mark(&self) -> u64 {
        self.verdicts.last.max(self.journal.mark) + 1
    }

    /// Returns the sequences in `range`, up to the mark, whose intact records are simply kept.
    pub(crate) fn expected_in(&mut self, mut range: Range<u64>) -> Runs {
        let mut expected = Runs::default();
        range.end = range.end.min(self.journal.mark + 1);
        while !range.is_empty() {
            let place = self.place(range.start);
            let end = range.end.min(self.current.0.end);
            if judge(Finding::Intact, place, self.kind) == Verdict::Keep {
                expected.push(range.start..end);
            }
            range.start = end;
        }
        expected
    }

    /// Keeps all messages of the next segment. They must be [expected](Self::expected_in), and
    /// precede the following segment. Returns `false`, without any effect, if an earlier segment
    /// covers one of them.
    pub(crate) fn keep_whole(&mut self, sequences: &Runs) -> bool {
        if sequences.overlaps(0..self.verdicts.last + 1) {
            return false;
        }
        self.remaining = &self.remaining[1..];
        sequences.iter().for_each(|run| self.kept.push(run));
        self.verdicts.last = sequences.end() - 1;
        true
    }

    /// Takes the entries of the next segment, and returns those that the stream has.
    pub(crate) fn sift(&mut self, listing: &mut SegmentIndex) -> Vec<Entry> {
        let name = *self
            .remaining
            .split_off_first()
            .expect("one call for each segment");
        let end = listing
            .entries
            .last()
            .map_or(name.first, |last| last.sequence + 1);
        // If the last segment was missing at a start, the stream has used its sequences after the
        // mark again. Clients have seen the newer segment, so it wins when the older one returns.
        let overlapping = self.remaining.iter().take_while(|it| it.first < end);
        let reused_from = overlapping
            .filter(|it| it.number > name.number)
            .map(|it| it.first)
            .next()
            .unwrap_or(u64::MAX);
        let total_bytes = listing.bytes();
        let mut kept_bytes = 0;
        let mut entries = std::mem::take(&mut listing.entries);
        let first = entries.first().map(|first| first.sequence);
        let mut covered = Runs::default();
        let mut is_doubtful = false;
        entries.retain(|entry| {
            let sequence = entry.sequence;
            let place = self.place(sequence);
            let is_covered = sequence <= self.verdicts.last;
            let finding = if is_covered || sequence >= reused_from {
                Finding::Displaced
            } else if place == JournalState::AfterMark {
                self.judge_gap_before(entry, first == Some(sequence), listing)
            } else {
                Finding::Intact
            };
            match judge(finding, place, self.kind) {
                verdict @ (Verdict::Keep | Verdict::Return) => {
                    if verdict == Verdict::Return {
                        self.verdicts.returned.push(sequence..sequence + 1);
                    }
                    self.kept.push(sequence..sequence + 1);
                    self.verdicts.last = sequence;
                    kept_bytes += entry.length as usize;
                    return true;
                }
                Verdict::SetAside if is_covered => covered.push(sequence..sequence + 1),
                Verdict::SetAside => is_doubtful = true,
                Verdict::TornWrite => {
                    // The chain was confirmed if an operator has put an older journal back.
                    is_doubtful = true;
                    self.judge_missing(finding, place, sequence..sequence + 1);
                }
                Verdict::FetchAgain => {
                    // The origin may no longer have the message.
                    is_doubtful = true;
                    self.drop_copy(name, entry);
                }
                _ => {}
            }
            false
        });
        self.judge_ending(listing, end);
        if is_doubtful {
            self.verdicts.doubtful.push(name);
        } else if !covered.is_empty() {
            self.covered.push((name, covered));
        } else if 2 * kept_bytes < total_bytes {
            self.sparse.push(name);
        }
        entries
    }

    /// Judges the sequences between the previous record and one after the mark. Returns the finding
    /// for that record.
    fn judge_gap_before(
        &mut self,
        entry: &Entry,
        is_first: bool,
        listing: &SegmentIndex,
    ) -> Finding {
        let gap = self.next_after_mark()..entry.sequence;
        if !gap.is_empty() {
            let finding = if entry.flags.has(Flags::AFTER_GAP) {
                self.has_gap = true;
                Finding::Damaged
            } else if is_first {
                Finding::Absent
            } else {
                Finding::Skipped
            };
            self.judge_missing(finding, JournalState::AfterMark, gap);
        }
        if listing
            .unchained
            .overlaps(entry.sequence..entry.sequence + 1)
        {
            // Later copies must not move the position in their origin past this record.
            self.has_gap = true;
            Finding::Unchained
        } else if self.has_gap && entry.flags.has(Flags::COPIED) {
            Finding::CopyBehindGap
        } else {
            Finding::Intact
        }
    }

    fn drop_copy(&mut self, name: SegmentName, entry: &Entry) {
        self.verdicts.fetched_again += 1;
        if self.kind == StreamKind::Mirror {
            self.verdicts.dropped.push((name, entry.offset));
        } else {
            // The new copy gets a new sequence, because clients may have seen this one.
            self.verdicts.last = entry.sequence;
        }
    }

    /// Judges the invalid bytes behind the last record of a segment. `first` follows that record.
    fn judge_ending(&mut self, listing: &SegmentIndex, first: u64) {
        let finding = match listing.ending {
            Ending::Clean | Ending::Closed => return,
            Ending::Torn => Finding::Torn,
            Ending::Damaged => Finding::Damaged,
        };
        // Stray bytes behind a full segment have used no sequence of the following one. Those up to
        // the mark are judged at the end, because another segment can have them.
        let following = self.remaining.first().map_or(u64::MAX, |it| it.first);
        let end = following.min(listing.last_broken(first) + 1);
        self.judge_missing(
            finding,
            JournalState::AfterMark,
            self.next_after_mark()..end,
        );
    }

    /// Judges sequences without a record that can be served.
    fn judge_missing(&mut self, finding: Finding, place: JournalState, run: Range<u64>) {
        if run.is_empty() {
            return;
        }
        let verdicts = &mut self.verdicts;
        let runs = match judge(finding, place, self.kind) {
            Verdict::Lost => &mut verdicts.lost,
            Verdict::StillLost => &mut verdicts.still_lost,
            Verdict::TornWrite => &mut verdicts.torn,
            _ => return,
        };
        verdicts.last = verdicts.last.max(run.end - 1);
        runs.push(run);
    }

    /// Judges the messages up to the mark that no segment had, and returns all verdicts.
    pub(crate) fn finish(mut self) -> Verdicts {
        let lost_after_mark = std::mem::take(&mut self.verdicts.lost);
        for mut run in self.journal.expected.without(&self.kept).iter() {
            while !run.is_empty() {
                let place = self.place(run.start);
                let end = run.end.min(self.current.0.end);
                self.judge_missing(Finding::Absent, place, run.start..end);
                run.start = end;
            }
        }
        let mut verdicts = self.verdicts;
        // The journal is newer than the segments, as in a copy of a running server. The lost
        // messages may have displaced older ones, which are then the only values of their keys.
        let last_lost = verdicts.lost.iter().last().map_or(0, |run| run.start);
        let older = self.sparse.into_iter().filter(|it| it.first < last_lost);
        verdicts.doubtful.extend(older);
        for (name, covered) in self.covered {
            // A crash after a rewrite leaves the old segments, which have nothing of their own.
            if !covered.without(&self.kept).is_empty() {
                verdicts.doubtful.push(name);
            }
        }
        verdicts.lost = verdicts.lost.union(&lost_after_mark);
        verdicts.last = verdicts.last.max(self.journal.mark);
        verdicts
    }
}
