//! Loading a stream from its files: at the start, and again after an error of the disk.

use std::collections::BTreeMap;
use std::io;

use super::Stream;
use super::retention::Cause;
use crate::api::{ApiError, SECOND};
use crate::consumer::Consumer;
use crate::directives::Directives;
use crate::files::{self, Directory, Found, FoundSegment, SegmentName, Trust};
use crate::format::{Ending, Entry, Flags, Journal, Record, Runs};
use crate::runtime::until;
use crate::store::{Fault, Store};

/// Most sequences in the list of lost messages.
const LOST_MAX: usize = 1000;

/// What the loading of the segments has found so far.
#[derive(Default)]
struct Findings {
    /// The messages up to the mark that exist.
    present: Runs,
    /// Messages after the mark that have left a gap.
    lost: Runs,
    /// Messages whose index entry is intact, but not their record.
    damaged: Vec<u64>,
    /// Whether a gap follows the mark. Copies behind it are fetched again, to keep them complete.
    has_gap: bool,
    /// The records of those copies in a mirror, whose sequences will be used again.
    dropped: Vec<(SegmentName, u32)>,
}

impl Stream {
    /// Replaces the state by that of the files. The stream goes offline if they cannot be read.
    pub(crate) async fn recover(&mut self, found: io::Result<Found>, trust: Trust) {
        let result = match found {
            Ok(found) => self.load(found, trust).await,
            Err(error) => Err(Fault::Disk(error)),
        };
        if let Err(Fault::Disk(error)) = result {
            self.go_offline(&error);
        }
    }

    fn forget_messages(&mut self) {
        self.abort_snapshots();
        self.store = Store::new(self.account.shared(), self.store.directory().cloned());
        (self.ids, self.lifetimes, self.done) = Default::default();
    }

    /// Refuses everything but the deletion until a restart. The files stay as they are.
    pub(super) fn go_offline(&mut self, error: &io::Error) {
        log::error!("{self} is offline: {error}");
        self.close_consumers();
        self.feeds.stop(&mut self.gate);
        self.forget_messages();
        self.committer.refuse(ApiError::stream_offline(error));
        let mut summary = self.summary.borrow_mut();
        (summary.is_offline, summary.failure) = (true, Some(error.to_string()));
    }

    /// Gives up the uncommitted changes, answers their clients with `error`, and reads the files.
    pub(super) async fn reload(&mut self, error: ApiError) {
        until(|| self.collect_results(&mut None).then_some(())).await;
        self.gate.fail(&error);
        let trust = if self.check_changeable().is_ok() {
            Trust::AfterSync
        } else {
            Trust::AsTheyAre
        };
        if let Some(directory) = self.store.directory().cloned() {
            let end = self.committer.failed_batch();
            let found = self
                .runtime
                .spawn(move |disk| files::open_until(disk, &directory, trust, end))
                .wait()
                .await;
            self.recover(found, trust).await;
        }
    }

    pub(super) async fn handle_fault(&mut self, fault: Fault) {
        if let Err(Fault::Disk(error)) = self.lose(fault).await {
            log::error!("{self} cannot read its files: {error}");
            self.reload(ApiError::store_failed("the stream cannot read its files"))
                .await;
            self.resume_at = self.runtime.now() + SECOND;
        }
    }

    /// Removes and reports a damaged message. Any other fault is returned.
    pub(super) async fn lose(&mut self, fault: Fault) -> Result<(), Fault> {
        let Fault::Damaged(sequence) = fault else {
            return Err(fault);
        };
        if let Some(entry) = self.store.entry(sequence).await? {
            self.remove(&entry, Cause::Single).await;
            self.report_loss(&Runs::from_iter(Some(sequence..sequence + 1)));
        }
        Ok(())
    }

    fn report_loss(&mut self, lost: &Runs) {
        let Some(first) = lost.iter().next() else {
            return;
        };
        log::error!(
            "{self} has lost {} damaged or missing message(s), from sequence {} on",
            lost.count(),
            first.start
        );
        self.account.shared().count_lost_messages(lost.count());
        lost.iter().for_each(|run| self.store.note_removed(run));
        self.lost.extend(lost.iter().flatten().take(LOST_MAX));
        self.lost.drain(..self.lost.len().saturating_sub(LOST_MAX));
        self.committer.batch().lost(&self.lost);
        self.committer.note_unrepeatable_removal();
    }

    async fn load(&mut self, found: Found, trust: Trust) -> Result<(), Fault> {
        let Found {
            definition,
            mut journal,
            consumers: definitions,
            segments,
        } = found;
        let Some(directory) = self.store.directory().cloned() else {
            return Ok(());
        };
        if journal.missing_batches > 0 {
            log::error!(
                "{self} has lost {} entries of its journal: removed or acknowledged messages may return",
                journal.missing_batches
            );
        } else if journal.has_flaws {
            log::warn!("{self} has a torn or damaged entry in its journal");
        }
        self.forget_messages();
        self.set_config(definition.config);
        self.feeds.resume(&journal.sources, &mut self.gate);
        self.resume_journal(&journal);
        self.lost = std::mem::take(&mut journal.lost);
        // The consumers are counted afterwards, so they must not see the repeated removals.
        let consumers = std::mem::take(&mut self.consumers);
        let loaded = self
            .load_messages(directory, &journal, &segments, trust)
            .await;
        self.consumers = consumers;
        loaded?;
        self.gate.set_committed(self.store.last());
        let ((consumers, mut context), mut stored) = (self.with_consumers(), BTreeMap::new());
        for ((name, state), mut definition) in journal.consumers.into_iter().zip(definitions) {
            definition.config.name.clone_from(&name);
            stored.insert(
                name,
                Consumer::new(
                    definition,
                    Some((state.position, state.unacknowledged)),
                    &mut context,
                )
                .await?,
            );
        }
        consumers.revert_to(stored, &mut context).await?;
        // Only an import or a restore puts messages into the first batch.
        if journal.number == 1 && journal.mark > 0 {
            self.trim().await?;
        }
        Ok(())
    }

    async fn load_messages(
        &mut self,
        directory: Directory,
        journal: &Journal,
        names: &[SegmentName],
        trust: Trust,
    ) -> Result<(), Fault> {
        let (runtime, mut findings) = (self.runtime.clone(), Findings::default());
        let mut is_expected = journal.expected.tester();
        let list = |&name| {
            let directory = directory.clone();
            (
                name,
                runtime.spawn(move |disk| files::list_segment(disk, &directory, name, trust)),
            )
        };
        let mut jobs = names.iter().map(list).peekable();
        while let Some((name, job)) = jobs.next() {
            // The disk lists the next segment meanwhile.
            let following = jobs.peek().map(|(name, _)| *name);
            let mut segment = job.wait().await.map_err(Fault::Disk)?;
            if trust == Trust::AsTheyAre {
                // After a failed sync, later records may be only in the page cache.
                segment
                    .listing
                    .hide_after(self.gate.committed().max(journal.mark));
            }
            self.load_segment(
                (name, following),
                &segment,
                journal.mark,
                &mut is_expected,
                &mut findings,
            )
            .await?;
        }
        if !findings.dropped.is_empty() && trust == Trust::AfterSync {
            self.store.seal();
            runtime
                .spawn(move |disk| files::erase(disk, &directory, &findings.dropped))
                .wait()
                .await
                .map_err(Fault::Disk)?;
        }
        self.store.restore_last(journal.mark, journal.last_time);
        let missing = journal.missing(&findings.present);
        self.report_loss(&missing.iter().chain(findings.lost.iter()).collect());
        for sequence in findings.damaged {
            self.lose(Fault::Damaged(sequence)).await?;
        }
        if findings.has_gap || findings.lost.count() > 0 {
            self.record_recovery();
        }
        Ok(())
    }

    async fn load_segment(
        &mut self,
        (name, following): (SegmentName, Option<SegmentName>),
        segment: &FoundSegment,
        mark: u64,
        is_expected: &mut impl FnMut(u64) -> bool,
        findings: &mut Findings,
    ) -> Result<(), Fault> {
        let (listing, is_mirror) = (&segment.listing, self.config.mirror.is_some());
        let (known, later) = listing.entries.split_at(
            listing
                .entries
                .partition_point(|entry| entry.sequence <= mark),
        );
        let mut ids = vec![None; listing.subject_count()];
        self.store.restore_segment(name, segment);
        for found in known {
            if found.sequence > self.store.last() && is_expected(found.sequence) {
                let id = &mut ids[found.subject as usize];
                let entry = self
                    .store
                    .restore(*found, listing.subject(found.subject), *id);
                *id = Some(entry.subject);
                findings.present.push(entry.sequence..entry.sequence + 1);
                let has_id = entry.flags.has(Flags::ID)
                    && (entry.sequence == mark || self.is_in_duplicate_window(entry.time));
                if has_id || entry.flags.has(Flags::TIMED) {
                    self.replay(&entry, &[], false, findings).await?;
                }
            }
        }
        self.runtime.pace(5 * listing.entries.len()).await;
        for found in later {
            self.store.restore_last(mark, 0);
            let gap = self.store.last() + 1..found.sequence;
            if gap.end < gap.start {
                continue;
            } else if found.flags.has(Flags::AFTER_GAP) && !gap.is_empty() {
                findings.has_gap = true;
                findings.lost.push(if is_mirror { 0..0 } else { gap });
            }
            if !findings.has_gap || !found.flags.has(Flags::COPIED) {
                self.store.skip_to(found.sequence - 1, 0);
                let entry = self
                    .store
                    .restore(*found, listing.subject(found.subject), None);
                self.replay(&entry, listing.subject(found.subject), true, findings)
                    .await?;
            } else if is_mirror {
                findings.dropped.push((name, found.offset));
            } else {
                self.store.skip_to(found.sequence, 0);
            }
        }
        let next = listing
            .entries
            .last()
            .map_or(name.first, |last| last.sequence + 1);
        if listing.ending == Ending::Damaged
            && next == self.store.last().max(mark) + 1
            && !is_mirror
            && following.is_none_or(|following| following.first != next)
        {
            findings.lost.push(next..next + 1);
            self.store.skip_to(next, 0);
        }
        self.store.end_restored_segment(segment);
        Ok(())
    }

    /// Notes what the headers of a loaded message say. After the mark, it also repeats its rules.
    async fn replay(
        &mut self,
        entry: &Entry,
        subject: &[u8],
        is_after_mark: bool,
        findings: &mut Findings,
    ) -> Result<(), Fault> {
        let mut headers = std::mem::take(&mut self.header_buffer);
        headers.clear();
        if entry
            .flags
            .has(Flags::ID | Flags::TIMED | Flags::REMOVES | Flags::COPIED)
        {
            match self.store.read(entry).await {
                Ok(record) => headers.extend_from_slice(record.headers),
                Err(Fault::Damaged(sequence)) => findings.damaged.push(sequence),
                Err(fault) => return Err(fault),
            }
        }
        let record = Record {
            sequence: entry.sequence,
            time: entry.time,
            flags: entry.flags,
            subject,
            headers: &headers,
            payload: b"",
        };
        if is_after_mark {
            if entry.flags.has(Flags::COPIED)
                && let Some((key, sequence)) = Directives::parse(&headers).origin()
            {
                self.feeds.advance(&key, sequence);
            }
            self.apply_rules(entry, record).await?;
        } else {
            self.remember(record);
        }
        self.header_buffer = headers;
        Ok(())
    }
}
