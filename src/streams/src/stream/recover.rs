//! Loading a stream from its files: at the start, and again after an error of the disk.

use std::collections::BTreeMap;
use std::io;

use gnatsd_core::quote::Printable;

use super::Stream;
use super::retention::Cause;
use crate::api::PublishHeaders;
use crate::api::{AckPolicy, ApiError, Retention, SECOND};
use crate::consumer::Consumer;
use crate::files::{
    self, ConsumerDefinition, Directory, Found, FoundSegment, SegmentName, Survey, Trust, Verdicts,
};
use crate::format::{Entry, Flags, Journal, Losses, Position, Record, Runs, Unacknowledged};
use crate::runtime::until;
use crate::store::{Fault, Store};
use crate::subjects::Filter;

/// Most sequences in the list of lost messages.
const LOST_MAX: usize = 1000;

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
        self.store = Store::new(self.account.services(), self.store.directory().cloned());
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
            self.report_loss(&Runs::from(sequence..sequence + 1));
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
        self.account.services().count_lost_messages(lost.count());
        self.store.note_lost(lost);
        self.lost.extend(lost.iter().flatten().take(LOST_MAX));
        self.lost.drain(..self.lost.len().saturating_sub(LOST_MAX));
        self.committer.batch().lost(&self.lost);
        self.committer.note_unrepeatable_removal();
    }

    async fn load(&mut self, found: Found, trust: Trust) -> Result<(), Fault> {
        let Found {
            definition,
            journal,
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
        self.lost.clone_from(&journal.lost);
        // The consumers are counted afterwards, so they must not see the repeated removals.
        let consumers = std::mem::take(&mut self.consumers);
        let loaded = self
            .load_messages(directory, &journal, &segments, trust)
            .await;
        self.consumers = consumers;
        let returned = loaded?;
        self.gate.set_committed(self.store.last());
        let ((consumers, mut context), mut stored) = (self.with_consumers(), BTreeMap::new());
        for ((name, mut state), mut definition) in journal.consumers.into_iter().zip(definitions) {
            definition.config.name.clone_from(&name);
            // These streams keep a message only while a consumer needs it.
            if context.stream.retention != Retention::Limits {
                let reopened =
                    reopen(&returned, &definition, state.position, context.store).await?;
                state.unacknowledged.extend(reopened);
            }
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

    /// Fills the store from the segments. Returns the messages that are no longer lost.
    async fn load_messages(
        &mut self,
        directory: Directory,
        journal: &Journal,
        names: &[SegmentName],
        trust: Trust,
    ) -> Result<Runs, Fault> {
        let runtime = self.runtime.clone();
        let mut survey = Survey::new(journal, &self.config, names);
        // Messages whose index entry is intact, but not their record.
        let mut damaged = Vec::new();
        let list = |&name| {
            let directory = directory.clone();
            (
                name,
                runtime.spawn(move |disk| files::list_segment(disk, &directory, name, trust)),
            )
        };
        // The repeated limits and rollups must already apply to the known losses.
        self.store.resume_losses(journal.notes.losses.clone());
        let mut jobs = names.iter().map(list).peekable();
        while let Some((name, job)) = jobs.next() {
            // The disk lists the next segment meanwhile.
            jobs.peek();
            let mut segment = job.wait().await.map_err(Fault::Disk)?;
            if trust == Trust::AsTheyAre {
                // After a failed sync, later records may be only in the page cache.
                segment
                    .listing
                    .hide_after(self.gate.committed().max(journal.mark));
            }
            let kept = survey.sift(&segment.listing);
            self.load_segment(name, &segment, &kept, journal.mark, &mut damaged)
                .await?;
        }
        let verdicts = survey.finish();
        if trust == Trust::AfterSync {
            self.secure_files(directory, &verdicts).await?;
        }
        self.store.raise_last(journal.mark, journal.last_time);
        self.store.skip_to(verdicts.last, 0);
        self.report_verdicts(&verdicts);
        for sequence in damaged {
            self.lose(Fault::Damaged(sequence)).await?;
        }
        if !verdicts.returned.is_empty() || journal.missing_batches > 0 {
            self.repeat_removals(&journal.notes.losses).await?;
        }
        Ok(verdicts.returned)
    }

    /// Sets the doubtful segments aside, and erases the copies that a mirror fetches again.
    async fn secure_files(
        &mut self,
        directory: Directory,
        verdicts: &Verdicts,
    ) -> Result<(), Fault> {
        // The copies come before the erasure, and before the first commit, which deletes unused
        // segments and ends the doubt for later starts.
        for name in verdicts.doubtful.iter().copied() {
            let segment = directory.segment(name);
            let directory = directory.clone();
            let job = self
                .runtime
                .spawn(move |disk| files::set_segment_aside(disk, &directory, name));
            let outcome = match job.wait().await {
                Ok(None) => continue,
                Ok(Some(path)) => format!("They are set aside in {path}"),
                Err(error) => {
                    self.store.hold(name);
                    format!("They cannot be set aside: {error}")
                }
            };
            let text = format!("{segment}. {outcome}");
            log::warn!(
                "{self} does not serve some intact messages of {}",
                Printable(text.as_bytes())
            );
        }
        if !verdicts.dropped.is_empty() {
            self.store.seal();
            let dropped = verdicts.dropped.clone();
            let job = self
                .runtime
                .spawn(move |disk| files::erase(disk, &directory, &dropped));
            job.wait().await.map_err(Fault::Disk)?;
        }
        Ok(())
    }

    /// Logs the verdicts, and adds them to the next commit.
    fn report_verdicts(&mut self, verdicts: &Verdicts) {
        for run in verdicts.torn.iter() {
            log::warn!(
                "{self} drops {} incomplete message(s) of an interrupted write, from sequence {} on",
                run.end - run.start,
                run.start
            );
        }
        if verdicts.fetched_again > 0 {
            log::warn!(
                "{self} fetches {} message(s) behind a damaged one again",
                verdicts.fetched_again
            );
        }
        if let Some(first) = verdicts.still_lost.iter().next() {
            log::warn!(
                "{self} still lacks {} lost message(s), from sequence {} on",
                verdicts.still_lost.count(),
                first.start
            );
        }
        if !verdicts.returned.is_empty() {
            log::info!(
                "{self} has found {} lost message(s) again",
                verdicts.returned.count()
            );
            self.store.note_returned(&verdicts.returned);
            self.lost
                .retain(|it| !verdicts.returned.overlaps(*it..it.saturating_add(1)));
            self.committer.batch().lost(&self.lost);
        }
        self.report_loss(&verdicts.lost);
        self.store.leave_room_for_losses();
        // The next message must not reach the disk without these decisions. A later recovery would
        // otherwise drop it with the copies behind the gap, or use a reported sequence again.
        let changes = [&verdicts.lost, &verdicts.torn, &verdicts.returned];
        if verdicts.fetched_again > 0 || changes.iter().any(|runs| !runs.is_empty()) {
            self.record_recovery();
        }
    }

    /// Applies to the returned messages what has happened to the stream without them.
    async fn repeat_removals(&mut self, losses: &Losses) -> Result<(), Fault> {
        for (filter, end) in &losses.purges {
            self.remove_matching(&Filter::new([filter]), *end, u64::MAX, Cause::Finished)
                .await?;
        }
        self.trim().await
    }

    /// Adds a segment with the entries that the stream has of it.
    async fn load_segment(
        &mut self,
        name: SegmentName,
        segment: &FoundSegment,
        kept: &[Entry],
        mark: u64,
        damaged: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        let listing = &segment.listing;
        let (known, later) = kept.split_at(kept.partition_point(|entry| entry.sequence <= mark));
        let mut ids = vec![None; listing.subject_count()];
        self.store.add_recovered_segment(name, segment);
        for found in known {
            let id = &mut ids[found.subject as usize];
            let entry = self
                .store
                .add_recovered(*found, listing.subject(found.subject), *id);
            *id = Some(entry.subject);
            let has_id = entry.flags.has(Flags::ID)
                && (entry.sequence == mark || self.is_in_duplicate_window(entry.time));
            if has_id || entry.flags.has(Flags::TIMED) {
                self.replay(&entry, &[], false, damaged).await?;
            }
        }
        self.runtime.pace(5 * listing.entries.len()).await;
        for found in later {
            // The journal has the gaps up to the mark. Later ones must be added to it.
            self.store.raise_last(mark, 0);
            self.store.skip_to(found.sequence - 1, 0);
            let subject = listing.subject(found.subject);
            let entry = self.store.add_recovered(*found, subject, None);
            self.replay(&entry, subject, true, damaged).await?;
        }
        self.store.end_recovered_segment(segment);
        Ok(())
    }

    /// Notes what the headers of a loaded message say. After the mark, it also repeats its rules.
    async fn replay(
        &mut self,
        entry: &Entry,
        subject: &[u8],
        is_after_mark: bool,
        damaged: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        let mut headers = std::mem::take(&mut self.header_buffer);
        headers.clear();
        if entry
            .flags
            .has(Flags::ID | Flags::TIMED | Flags::REMOVES | Flags::COPIED)
        {
            match self.store.read(entry).await {
                Ok(record) => headers.extend_from_slice(record.headers),
                Err(Fault::Damaged(sequence)) => damaged.push(sequence),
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
                && let Some((key, sequence)) = PublishHeaders::parse(&headers).origin()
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

/// Returns the `returned` messages that a consumer has passed while they were lost, as deliveries
/// that are due.
async fn reopen(
    returned: &Runs,
    definition: &ConsumerDefinition,
    position: Position,
    store: &mut Store,
) -> Result<Vec<(u64, Unacknowledged)>, Fault> {
    let mut reopened = Vec::new();
    if returned.is_empty() || definition.config.ack_policy == AckPolicy::None {
        return Ok(reopened);
    }
    let filter = Filter::new(definition.config.filters());
    let message = Unacknowledged {
        deliveries: 1,
        consumer_sequence: position.consumer_sequence.max(1),
        due: 0,
    };
    let sequences = returned.iter().flatten();
    for sequence in sequences.take_while(|it| *it <= position.stream_sequence) {
        let entry = store.entry(sequence).await?;
        if entry.is_some_and(|entry| filter.matches(store.subjects().name(entry.subject))) {
            reopened.push((sequence, message));
        }
    }
    Ok(reopened)
}
