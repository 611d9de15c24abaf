//! Rebuilding the contents from the files: at the start, and again after an error of the disk.

use std::io;

use gnatsd_core::quote::Printable;

use super::schedules::Schedules;
use super::write::Unjournaled;
use super::{Cause, Contents, Ids, Lifetimes, Positions};
use crate::api::{PublishHeaders, Retention, dead_letter};
use crate::files::{
    self, ConsumerDefinition, Described, Directory, Found, FoundSegment, SegmentName,
    StreamDefinition, Survey, Trust, Verdicts,
};
use crate::format::{Entry, Flags, Journal, Losses, Packing, Record, Runs, SegmentSummary};
use crate::interface::Mutant;
use crate::store::{Fault, Store};
use crate::subjects::Filter;

/// Most sequences in the list of lost messages.
const LOST_MAX: usize = 1000;

/// How far recovery believes the files.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) trust: Trust,
    /// Highest sequence that a commit has written. Without a sync, later records do not count.
    pub(crate) written: u64,
}

/// What the committer must know of a recovery.
pub(crate) struct Recovery {
    /// The journal, without its consumers.
    pub(crate) journal: Journal,
    /// Whether recovery has decided something that must be written before the next message.
    pub(crate) has_decisions: bool,
}

impl Contents {
    /// Replaces everything by what the files in `directory` have. The consumers must have been
    /// [taken](Self::take_consumers) away.
    pub(crate) async fn recover(
        &mut self,
        directory: Directory,
        found: io::Result<Found>,
        reading: Reading,
    ) -> Result<Recovery, Fault> {
        // The old messages go first, so that memory never holds both.
        self.reset(Some(directory.clone()));
        let Found {
            definition,
            mut journal,
            consumers,
            segments,
        } = found.map_err(Fault::Disk)?;
        self.log_flaws(&journal);
        // The rules that are repeated for the messages after the mark need the configuration.
        self.define(definition, &journal);
        self.resume_notes(&mut journal);
        let (verdicts, damaged) = self
            .load_messages(&directory, &journal, &segments, reading)
            .await?;
        self.decide(
            directory.clone(),
            &journal,
            &verdicts,
            damaged,
            reading.trust,
        )
        .await?;
        if reading.trust == Trust::AfterSync && consumers.iter().any(|it| it.config.sourcing) {
            self.keep_uncopied(directory, &segments, &verdicts.returned)
                .await?;
        }
        let has_new_deadlines = self.resume_clocks(&mut journal);
        // A power failure can keep the position of a consumer without the messages. The journal
        // must forget it before their sequences are used again.
        let mut states = journal.consumers.values().zip(&consumers);
        let is_ahead = states.any(|(state, it)| {
            let passed = state.position.stream_sequence;
            passed > self.store.last() && passed >= it.config.opt_start_seq
        });
        journal.is_closed |= is_ahead;
        // The consumers come after the messages, because they count those that remain for them.
        self.load_consumers(&mut journal, consumers).await?;
        // Only an import or a restore puts messages into the first batch.
        if journal.number == 1 && journal.mark > 0 {
            self.trim().await?;
        }
        // The next message must not reach the disk without these decisions. A later recovery would
        // otherwise drop it with the copies behind the gap, or use a reported sequence again.
        let changes = [&verdicts.lost, &verdicts.torn, &verdicts.returned];
        Ok(Recovery {
            journal,
            has_decisions: has_new_deadlines
                || is_ahead
                || verdicts.fetched_again > 0
                || changes.iter().any(|runs| !runs.is_empty()),
        })
    }

    /// Copies from a journal the state that must be set before its messages are loaded.
    pub(super) fn define(&mut self, definition: StreamDefinition, journal: &Journal) {
        self.created = definition.created;
        self.is_restored = definition.is_restored;
        self.rollbacks = definition.rollbacks;
        self.revision = definition.revision;
        self.set_config(definition.config);
        self.lifetimes.schedules = Schedules::resumed(journal.notes.next_runs.clone());
    }

    /// Copies the receipts, the positions of sources and the lost messages from a journal.
    pub(super) fn resume_notes(&mut self, journal: &mut Journal) {
        self.positions = Positions::default();
        self.positions.configure(&self.config);
        self.receipts
            .resume(&mut journal.sources, self.runtime.now());
        self.positions.resume(&journal.sources);
        if journal.missing_batches > 0 {
            self.positions.forget_inputs();
        }
        self.lost.clone_from(&journal.lost);
        self.unjournaled.mark = journal.mark;
    }

    /// Copies a journal's message ids, and adapts all times to the clock. Returns whether that has
    /// changed a deadline in the journal.
    pub(super) fn resume_clocks(&mut self, journal: &mut Journal) -> bool {
        let now = self.runtime.time_of_day();
        let removed_ids = std::mem::take(&mut journal.notes.removed_ids);
        self.ids.add_removed(
            removed_ids,
            now.saturating_sub(self.config.duplicate_window),
        );
        self.follow_clock();
        journal.follow_clock(now)
    }

    fn log_flaws(&self, journal: &Journal) {
        let name = &self.name;
        if journal.missing_batches > 0 {
            log::error!(
                "{name} has lost {} entries of its journal: removed or acknowledged messages may return",
                journal.missing_batches
            );
        } else if journal.has_flaws {
            log::warn!("{name} has a torn or damaged entry in its journal");
        }
    }

    /// Warns of `returned` messages that mirrors and sources may have passed, because these never
    /// go back. An interest stream is about to remove them, so it sets their files aside.
    async fn keep_uncopied(
        &mut self,
        directory: Directory,
        names: &[SegmentName],
        returned: &Runs,
    ) -> Result<(), Fault> {
        if returned.is_empty() {
            return Ok(());
        }
        log::warn!(
            "{} has returned messages that its mirrors and sources may lack",
            self.name
        );
        let mut verdicts = Verdicts::default();
        if self.config.retention == Retention::Interest {
            let ends = names.iter().skip(1).map(|it| it.first).chain([u64::MAX]);
            let names = names
                .iter()
                .zip(ends)
                .filter(|(it, end)| returned.overlaps(it.first..*end));
            verdicts.doubtful.extend(names.map(|(name, _)| *name));
        }
        self.secure_files(directory, &verdicts).await
    }

    /// Creates the consumers from their states, which it removes from `journal`.
    pub(super) async fn load_consumers(
        &mut self,
        journal: &mut Journal,
        consumers: Vec<ConsumerDefinition>,
    ) -> Result<(), Fault> {
        let known_losses = &journal.notes.losses.sequences;
        let states = std::mem::take(&mut journal.consumers);
        let wanted = Vec::from_iter(states.values().zip(&consumers).map(|(state, it)| {
            (
                state.position.backlog_start(),
                Filter::new(it.config.filters()),
            )
        }));
        let mut backlogs = Box::pin(self.store.backlogs(&wanted)).await?.into_iter();
        for ((name, mut state), mut definition) in states.into_iter().zip(consumers) {
            definition.config.name = name;
            for message in state.unacknowledged.values_mut() {
                message.due = message.due.saturating_add(self.runtime.clock_lead());
            }
            let mut progress = state.into_progress();
            // Older servers do not record who needs a lost message. These streams have kept it for
            // some consumer, so all get it.
            if self.config.retention != Retention::Limits && !known_losses.is_empty() {
                progress.unseen.get_or_insert_with(|| known_losses.clone());
            }
            self.insert_consumer(definition, Some(progress), backlogs.next(), true)
                .await?;
        }
        if self.config.retention == Retention::WorkQueue {
            self.consumers.find_held_jobs(&mut self.store).await?;
        }
        Ok(())
    }

    /// Returns whether any recovery has got as far as the segments.
    pub(crate) fn has_read_segments(&self) -> bool {
        self.has_read_segments
    }

    /// Drops all messages and all uncommitted changes, because the stream goes offline.
    pub(crate) fn forget_messages(&mut self) {
        self.reset(self.directory());
    }

    fn reset(&mut self, directory: Option<Directory>) {
        self.store = Store::new(&self.services, directory);
        self.ids = Ids::default();
        self.lifetimes = Lifetimes::default();
        self.done = Vec::new();
        self.unjournaled = Unjournaled::default();
    }

    /// Removes a damaged message with its damaged neighbours, and reports them as lost.
    pub(crate) async fn lose(&mut self, sequence: u64) -> Result<(), Fault> {
        if self.store.entry(sequence).await?.is_none() {
            return Ok(());
        }
        let lost = Box::pin(self.store.damage_around(sequence)).await;
        self.consumers.note_lost(&lost);
        for sequence in lost.iter().flatten() {
            if let Some(entry) = self.store.entry(sequence).await? {
                self.remove(&entry, Cause::Single).await;
            }
        }
        self.report_loss(&lost);
        Ok(())
    }

    pub(super) fn report_loss(&mut self, lost: &Runs) {
        let Some(first) = lost.iter().next() else {
            return;
        };
        log::error!(
            "{} has lost {} damaged or missing message(s), from sequence {} on",
            self.name,
            lost.count(),
            first.start
        );
        self.services.count_lost_messages(lost.count());
        self.store.note_lost(lost);
        self.lost.extend(lost.iter().flatten().take(LOST_MAX));
        self.lost.drain(..self.lost.len().saturating_sub(LOST_MAX));
        self.unjournaled.has_new_lost_list = true;
        self.unjournaled.has_unrepeatable_removals = true;
    }

    /// Fills the store from the segments. Also returns the messages whose index entry is intact,
    /// but not their record.
    pub(super) async fn load_messages(
        &mut self,
        directory: &Directory,
        journal: &Journal,
        names: &[SegmentName],
        reading: Reading,
    ) -> Result<(Verdicts, Vec<u64>), Fault> {
        let trust = reading.trust;
        let runtime = self.runtime.clone();
        let mut survey = Survey::new(journal, &self.config, names);
        let mut damaged = Vec::new();
        // A further recovery follows a fault, which only the lists may explain. A history needs the
        // entries anyway, to find the oldest value of a key.
        let uses_summaries = !std::mem::replace(&mut self.has_read_segments, true)
            && self.config.max_msgs_per_subject <= 1;
        let describe = |place: usize, survey: &mut Survey| {
            let name = *names.get(place)?;
            let next = names.get(place + 1).filter(|_| uses_summaries);
            let range = name.first..next.map_or(0, |next| next.first);
            let expected = match runtime.mutant() {
                Some(Mutant::SummaryHidesRemovals) => Runs::from(range),
                _ => survey.expected_in(range),
            };
            let directory = directory.clone();
            Some(runtime.spawn(move |disk| {
                files::describe_segment(disk, &directory, name, trust, &expected)
            }))
        };
        // The repeated limits and rollups must already apply to the known losses.
        self.store.resume_losses(journal.notes.losses.clone());
        let mut next_job = describe(0, &mut survey);
        for (place, &name) in names.iter().enumerate() {
            let job = next_job.expect("each segment has a job");
            // The disk reads about the next segment meanwhile.
            next_job = describe(place + 1, &mut survey);
            let mut segment = match job.wait().await.map_err(Fault::Disk)? {
                Described::List(segment) => segment,
                Described::Summary(summary) => {
                    if !self.needs_ids(&summary, journal.mark)
                        && survey.keep_whole(&summary.sequences)
                    {
                        self.store.add_summarized_segment(name, summary).await;
                        continue;
                    }
                    let directory = directory.clone();
                    let job = runtime
                        .spawn(move |disk| files::list_segment(disk, &directory, name, trust));
                    job.wait().await.map_err(Fault::Disk)?
                }
            };
            self.check_segment(&mut segment, &directory.segment(name), journal, reading)?;
            self.load_segment(name, segment, &mut survey, journal.mark, &mut damaged)
                .await?;
        }
        Ok((survey.finish(), damaged))
    }

    /// Acts on what the segments have lacked, or have had in addition. A replica never does this.
    async fn decide(
        &mut self,
        directory: Directory,
        journal: &Journal,
        verdicts: &Verdicts,
        damaged: Vec<u64>,
        trust: Trust,
    ) -> Result<(), Fault> {
        if trust == Trust::AfterSync {
            self.secure_files(directory, verdicts).await?;
        }
        self.store.raise_last(journal.mark, journal.last_time);
        self.store.skip_to(verdicts.last, 0);
        self.report_verdicts(verdicts);
        for sequence in damaged {
            self.lose(sequence).await?;
        }
        if !verdicts.returned.is_empty() || journal.missing_batches > 0 {
            self.repeat_removals(&journal.notes.losses).await?;
        }
        Ok(())
    }

    /// Hides the records of a segment that cannot be trusted, and logs damage to a compressed one.
    fn check_segment(
        &self,
        segment: &mut FoundSegment,
        path: &str,
        journal: &Journal,
        reading: Reading,
    ) -> Result<(), Fault> {
        if reading.trust == Trust::AsTheyAre {
            // After a failed sync, later records may be only in the page cache.
            segment
                .listing
                .hide_after(reading.written.max(journal.mark));
        }
        if segment.has_flaws && self.runtime.mutant() == Some(Mutant::BadPageIsFatal) {
            return Err(Fault::Disk(io::ErrorKind::InvalidData.into()));
        }
        if segment.listing.packing == Packing::Packed && segment.has_flaws {
            log::warn!(
                "{} has a damaged compressed file: {}",
                self.name,
                Printable(path.as_bytes())
            );
        }
        Ok(())
    }

    /// Returns whether a segment can have ids that the stream must still know.
    fn needs_ids(&self, summary: &SegmentSummary, mark: u64) -> bool {
        summary.has_ids
            && (summary.sequences.end() > mark || self.is_in_duplicate_window(summary.last_time))
    }

    /// Sets the doubtful segments aside, and erases the copies that a mirror fetches again.
    pub(super) async fn secure_files(
        &mut self,
        directory: Directory,
        verdicts: &Verdicts,
    ) -> Result<(), Fault> {
        // The copies come before the erasure, and before the first commit, which deletes unused
        // segments and ends the doubt for later starts.
        for name in verdicts.doubtful.iter().copied() {
            // A segment that still grew would need a further copy at each start.
            self.store.seal();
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
                "{} does not serve some intact messages of {}",
                self.name,
                Printable(text.as_bytes())
            );
        }
        if !verdicts.dropped.is_empty() {
            self.store.seal();
            let dropped = verdicts.dropped.clone();
            let job = self
                .runtime
                .spawn(move |disk| files::erase(disk, &directory, &dropped));
            job.wait()
                .await
                .map_err(|error| Fault::Disk(error.into()))?;
        }
        Ok(())
    }

    /// Logs the verdicts, and adds them to the next commit.
    fn report_verdicts(&mut self, verdicts: &Verdicts) {
        for run in verdicts.torn.iter() {
            log::warn!(
                "{} drops {} incomplete message(s) of an interrupted write, from sequence {} on",
                self.name,
                run.end - run.start,
                run.start
            );
        }
        if verdicts.fetched_again > 0 {
            log::warn!(
                "{} fetches {} message(s) behind a damaged one again",
                self.name,
                verdicts.fetched_again
            );
        }
        if let Some(first) = verdicts.still_lost.iter().next() {
            log::warn!(
                "{} still lacks {} lost message(s), from sequence {} on",
                self.name,
                verdicts.still_lost.count(),
                first.start
            );
        }
        if !verdicts.returned.is_empty() {
            log::info!(
                "{} has found {} lost message(s) again",
                self.name,
                verdicts.returned.count()
            );
            self.store.note_returned(&verdicts.returned);
            self.lost
                .retain(|it| !verdicts.returned.overlaps(*it..it.saturating_add(1)));
            self.unjournaled.has_new_lost_list = true;
        }
        self.report_loss(&verdicts.lost);
        self.store.leave_room_for_losses();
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
        mut segment: FoundSegment,
        survey: &mut Survey<'_>,
        mark: u64,
        damaged: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        self.runtime.charge(5 * segment.listing.entries.len());
        let total_bytes = segment.listing.bytes();
        let mut known = survey.sift(&mut segment.listing);
        let later = known.split_off(known.partition_point(|entry| entry.sequence <= mark));
        let known = self
            .store
            .add_recovered_segment(name, &segment, known, total_bytes)
            .await;
        let flagged = known
            .iter()
            .filter(|it| it.flags.has(Flags::ID | Flags::TIMED));
        for entry in Vec::from_iter(flagged.copied()) {
            if entry.flags.has(Flags::TIMED)
                || entry.sequence == mark
                || self.is_in_duplicate_window(entry.time)
            {
                self.replay(&entry, &[], false, damaged).await?;
            }
        }
        self.runtime.pace(0).await;
        for found in later {
            // The journal has the gaps up to the mark. Later ones must be added to it.
            self.store.raise_last(mark, 0);
            self.store.skip_to(found.sequence - 1, 0);
            let subject = segment.listing.subject(found.subject);
            let entry = self.store.add_recovered(found, subject);
            self.replay(&entry, subject, true, damaged).await?;
        }
        self.store.end_recovered_segment(&segment);
        Ok(())
    }

    /// Notes the id, lifetime and origin of a loaded message. After the [mark](crate::commit), this
    /// also repeats its removals.
    async fn replay(
        &mut self,
        entry: &Entry,
        subject: &[u8],
        is_after_mark: bool,
        damaged: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        let mut headers = Vec::new();
        let mut digest = 0;
        let may_be_run = is_after_mark && self.lifetimes.schedules.has_repeating();
        if may_be_run
            || entry
                .flags
                .has(Flags::ID | Flags::TIMED | Flags::REMOVES | Flags::COPIED)
        {
            match self.store.read(entry).await {
                Ok(record) => {
                    headers.extend_from_slice(record.headers);
                    if is_after_mark && entry.flags.has(Flags::COPIED) {
                        digest = super::digest(record.payload);
                    }
                }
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
        self.remember(record);
        if may_be_run {
            self.note_run(&headers);
        }
        if is_after_mark {
            if entry.flags.has(Flags::COPIED) && self.config.mirror.is_some() {
                self.positions
                    .get(0)
                    .note_copied(entry.sequence, entry.time, &headers, || digest);
            } else if entry.flags.has(Flags::COPIED)
                && let Some((key, sequence)) = PublishHeaders::parse(&headers).origin()
            {
                self.positions
                    .advance(&key, sequence, entry.time, &headers, digest);
            }
            if entry.flags.has(Flags::COPIED)
                && self.config.mirror.is_none()
                && self.runtime.mutant() != Some(Mutant::ReceiptOnlyInJournal)
                && let Some((key, number)) = dead_letter::id(&headers)
            {
                self.receipts.advance(key, number, self.runtime.now());
            }
            self.displace(entry, record).await?;
        }

        Ok(())
    }
}
