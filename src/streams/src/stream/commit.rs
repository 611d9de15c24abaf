//! Deciding what a stream writes and when.
//!
//! A stream has at most one commit in flight, and all that arrives meanwhile forms the next one.
//! New messages, and changes that a client waits for, are *promises*: they start a commit at once,
//! and the gate holds the output behind them. Everything else reaches the journal a little later.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use super::{Stream, refuse_if};
use crate::api::{ApiError, MILLISECOND, PersistMode, SECOND, StreamState};
use crate::files::{self, Commit, CommitError, Directory, JournalWrite};
use crate::format::{Batch, Journal};
use crate::interface::{Durability, Mutant, Nanos};
use crate::runtime::{Job, NEVER, until};

/// Space that is kept for journals, so that a purge works on a full disk.
pub(crate) const RESERVE_BYTES: usize = 1 << 20;

/// Time within which deliveries and plain acknowledgements reach the journal.
const CONSUMER_DELAY: Nanos = 100 * MILLISECOND;

/// Time within which the mark and the removals by limits reach the journal.
const MARK_DELAY: Nanos = SECOND;

/// Time after a failed write in which the stream writes only what a request demands.
const RETRY_DELAY: Nanos = 500 * MILLISECOND;

/// Length below which a journal is never replaced by a snapshot.
const JOURNAL_BYTES_MIN: usize = 256 << 10;

/// Bytes of answers from which a stream handles no request until they have left.
const HELD_BYTES_MAX: usize = 16 << 20;

/// The commit itself, its result, and whether the disk is full, if it has found that out.
type Outcome = (Commit, Result<(), CommitError>, Option<bool>);

/// A running commit.
struct Flight {
    job: Job<Outcome>,
    /// The state after a commit with promises.
    promised: Option<StreamState>,
    bytes: usize,
}

/// What a stream has written, and what it still must write.
#[derive(Default)]
pub(super) struct Committer {
    /// Definitions for the next write to the journal.
    batch: Batch,
    journal_number: u64,
    /// Number of batches since the last sync.
    unsynced_batches: u32,
    journal_length: u64,
    /// Length at which the journal is replaced by a snapshot.
    journal_length_max: u64,
    mark: u64,
    /// Whether a failed write has dropped changes, which only a snapshot has again.
    needs_snapshot: bool,
    /// Whether a promise needs the journal.
    is_journal_demanded: bool,
    has_unrepeatable_removals: bool,
    journal_due: Option<Nanos>,
    /// The time of the next sync, and the segments that need it.
    unsynced: Option<(Nanos, BTreeSet<Arc<str>>)>,
    flight: Option<Flight>,
    retry_at: Nanos,
    /// Whether the failed write had another cause than a full disk.
    refuses_until_retry: bool,
    /// The error for all changes, after a failed sync or while the stream is offline.
    refusal: Option<ApiError>,
    /// Offset of the batch whose sync has failed. A restart may undo it, so it must have no effect.
    failed_batch: Option<u64>,
}

impl Committer {
    /// Continues behind a journal that has been read.
    pub(super) fn resume(&mut self, journal: &Journal, length_min: usize) {
        *self = Self {
            journal_number: journal.number,
            journal_length: journal.length,
            journal_length_max: if journal.has_flaws {
                0
            } else {
                length_min as u64
            },
            journal_due: journal.has_flaws.then_some(0),
            mark: journal.mark,
            retry_at: self.retry_at,
            refuses_until_retry: self.refuses_until_retry,
            refusal: self.refusal.take(),
            failed_batch: self.failed_batch,
            ..Self::default()
        };
    }

    pub(super) fn failed_batch(&self) -> Option<u64> {
        self.failed_batch
    }

    pub(super) fn batch(&mut self) -> &mut Batch {
        &mut self.batch
    }

    /// Notes a removal that recovery cannot repeat. Without it, recovery would apply the limits to
    /// too many messages, so it must not reach the disk later than the next message.
    pub(super) fn note_unrepeatable_removal(&mut self) {
        self.has_unrepeatable_removals = true;
    }

    /// Ends all writing until a restart.
    pub(super) fn refuse(&mut self, error: ApiError) {
        *self = Self {
            refusal: Some(error),
            failed_batch: self.failed_batch,
            flight: self.flight.take(),
            ..Self::default()
        };
    }
}

impl Stream {
    pub(super) fn resume_journal(&mut self, journal: &Journal) {
        self.committer
            .resume(journal, self.runtime.scaled(JOURNAL_BYTES_MIN));
    }

    #[inline]
    pub(super) fn check_changeable(&self) -> Result<(), ApiError> {
        self.committer
            .refusal
            .as_ref()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Checks that the stream takes new messages.
    #[inline]
    pub(super) fn check_accepting(&self) -> Result<(), ApiError> {
        refuse_if(self.has_ended(), ApiError::STREAM_NOT_FOUND)?;
        refuse_if(self.config.sealed, ApiError::STREAM_SEALED)?;
        if self.account.services().is_disk_full() && self.store.directory().is_some() {
            return Err(ApiError::store_failed("no space left on device"));
        } else if self.committer.refuses_until_retry && self.runtime.now() < self.committer.retry_at
        {
            return Err(ApiError::store_failed("the stream cannot write its files"));
        }
        self.check_changeable()
    }

    fn is_writing(&self) -> bool {
        self.store.directory().is_some() && self.committer.refusal.is_none()
    }

    /// Makes the changes so far a promise.
    pub(super) fn demand_journal(&mut self) {
        self.committer.is_journal_demanded = self.is_writing();
    }

    /// Adds the decisions of a recovery to the next commit. Right after a failed write they are no
    /// promise, because the next failure would start another recovery.
    pub(super) fn record_recovery(&mut self) {
        self.committer.journal_due = Some(0);
        if self.committer.retry_at <= self.runtime.now() {
            self.demand_journal();
        }
    }

    /// Returns whether promises wait for the next commit.
    pub(super) fn has_uncommitted_changes(&self) -> bool {
        self.store.unwritten_bytes() > 0 || self.committer.is_journal_demanded
    }

    pub(super) fn uncommitted_bytes(&self) -> usize {
        self.store.unwritten_bytes()
            + self
                .committer
                .flight
                .as_ref()
                .map_or(0, |flight| flight.bytes)
    }

    /// Returns when the next commit starts.
    pub(super) fn next_commit(&self) -> Nanos {
        let Committer {
            flight,
            journal_due,
            unsynced,
            retry_at,
            ..
        } = &self.committer;
        if flight.is_some() || !self.is_writing() {
            return NEVER;
        } else if self.has_uncommitted_changes() {
            return 0;
        }
        let times = [
            *journal_due,
            unsynced.as_ref().map(|(due, _)| *due),
            self.store.wants_space().then_some(0),
        ];
        times
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(NEVER)
            .max(*retry_at)
    }

    /// Starts a commit if one is due, and updates what others know about the stream.
    pub(super) async fn settle(&mut self) {
        self.poll_disk().await;
        if self.store.directory().is_none() && self.store.wants_space() {
            Box::pin(self.store.compact_memory()).await;
        }
        let state = match self.state().await {
            Ok(state) => state,
            Err(fault) => return Box::pin(self.handle_fault(fault)).await,
        };
        let now = self.runtime.now();
        self.used
            .iter_mut()
            .for_each(|share| share.set(state.bytes));
        self.summary.borrow_mut().origins = self.feeds.infos(now);
        if !self.has_uncommitted_changes() {
            match self
                .committer
                .flight
                .as_mut()
                .and_then(|flight| flight.promised.as_mut())
            {
                Some(promised) => promised.clone_from(&state),
                None => self.summary.borrow_mut().state.clone_from(&state),
            }
        }
        if !self.is_writing() {
            return self.committer.batch = Batch::default();
        }
        if let Some(delay) = self.journal_delay() {
            self.committer.journal_due =
                Some(self.committer.journal_due.unwrap_or(NEVER).min(now + delay));
        }
        if self.next_commit() <= now
            && let Some(directory) = self.store.directory().cloned()
        {
            self.start_commit(directory, state);
        }
    }

    /// Returns how long the journal may go without the changes so far, if there are any.
    fn journal_delay(&mut self) -> Option<Nanos> {
        if self.consumers.has_unwritten_changes() || self.committer.needs_snapshot {
            return Some(CONSUMER_DELAY);
        }
        (self.store.has_new_removals() || self.store.last() != self.committer.mark)
            .then_some(MARK_DELAY)
    }

    /// Returns the time by which the sync may follow the answers, if it may.
    fn sync_interval(&self) -> Option<Nanos> {
        match self.account.services().options().durability {
            Durability::Interval(interval) => Some(interval),
            Durability::Always => {
                (self.config.persist_mode == PersistMode::Async).then_some(SECOND)
            }
        }
    }

    fn start_commit(&mut self, directory: Directory, state: StreamState) {
        let (now, interval, mutant) = (
            self.runtime.now(),
            self.sync_interval(),
            self.runtime.mutant(),
        );
        let (promised, bytes) = (
            self.has_uncommitted_changes().then_some(state),
            self.store.unwritten_bytes(),
        );
        let (writes, was_full) = (
            self.store.begin_writes(interval.is_none()),
            self.account.services().is_disk_full(),
        );
        let mut commit = Commit {
            directory,
            writes,
            journal: None,
            is_synced: true,
            unsynced: None,
            erasures: Vec::new(),
            garbage: Vec::new(),
            mutant,
        };
        let frees_space = self
            .store
            .plan(&mut commit, !was_full && self.committer.retry_at <= now)
            && mutant != Some(Mutant::RewriteBeforeJournal);
        let (committer, config) = (&self.committer, &self.config);
        let has_limits =
            config.max_msgs > 0 || config.max_bytes > 0 || config.max_msgs_per_subject > 0;
        let is_sync_due = committer.batch.has_definition()
            || committer
                .unsynced
                .as_ref()
                .is_some_and(|(due, _)| *due <= now);
        let interval = interval.filter(|_| !frees_space && !is_sync_due);
        if frees_space
            || committer.is_journal_demanded
            || committer.needs_snapshot
            || (has_limits && committer.has_unrepeatable_removals)
            || committer.journal_due.is_some_and(|due| due <= now)
        {
            commit.journal = Some(self.next_batch(&commit.directory, was_full, interval.is_none()));
        }
        self.plan_sync(&mut commit, interval);
        if promised.is_some() {
            self.gate.begin_commit(self.store.last());
        }
        let reserve = (was_full && frees_space).then(|| self.runtime.scaled(RESERVE_BYTES));
        let job = self.runtime.spawn(move |disk| {
            let (result, is_full) = commit.run(disk);
            (
                commit,
                result,
                reserve
                    .map(|bytes| !files::restore_reserve(disk, bytes))
                    .or(is_full.then_some(true)),
            )
        });
        self.committer.flight = Some(Flight {
            job,
            promised,
            bytes,
        });
    }

    /// Postpones the sync of a commit by up to `interval`, or adds the postponed syncs to it.
    fn plan_sync(&mut self, commit: &mut Commit, interval: Option<Nanos>) {
        let now = self.runtime.now();
        let is_snapshot = commit.journal.as_ref().is_some_and(|it| it.offset == 0);
        if let Some(interval) = interval.filter(|_| !is_snapshot) {
            commit.is_synced = false;
            self.committer.unsynced_batches += u32::from(commit.journal.is_some());
            let (_, paths) = self
                .committer
                .unsynced
                .get_or_insert((now.saturating_add(interval), BTreeSet::new()));
            paths.extend(commit.writes.iter().map(|write| write.path.clone()));
        } else {
            self.committer.unsynced_batches = 0;
            commit.unsynced = self
                .committer
                .unsynced
                .take()
                .map(|(_, paths)| Vec::from_iter(paths));
        }
    }

    /// Returns all changes that the journal lacks, or a snapshot of the whole state.
    fn next_batch(
        &mut self,
        directory: &Directory,
        is_disk_full: bool,
        is_synced: bool,
    ) -> JournalWrite {
        let mut batch = std::mem::take(&mut self.committer.batch);
        let is_long = self.committer.journal_length > self.committer.journal_length_max;
        let is_snapshot =
            std::mem::take(&mut self.committer.needs_snapshot) || (is_long && !is_disk_full);
        if is_snapshot {
            (
                batch,
                self.committer.journal_number,
                self.committer.journal_length,
            ) = Default::default();
            batch.define_stream(&self.definition().encode());
            batch.lost(&self.lost);
        } else if !is_synced {
            batch.follow_unsynced(self.committer.unsynced_batches);
        }
        self.store.write_progress(&mut batch, is_snapshot);
        self.consumers.write(&mut batch, is_snapshot);
        self.feeds.write(&mut batch);
        let committer = &mut self.committer;
        committer.journal_number += 1;
        let write = JournalWrite {
            offset: committer.journal_length,
            data: batch.encode(committer.journal_number, directory.salt()),
        };
        committer.journal_length += write.data.len() as u64;
        if is_snapshot {
            committer.journal_length_max =
                (2 * write.data.len() + self.runtime.scaled(JOURNAL_BYTES_MIN)) as u64;
        }
        committer.mark = self.store.last();
        (
            committer.is_journal_demanded,
            committer.has_unrepeatable_removals,
            committer.journal_due,
        ) = Default::default();
        write
    }

    /// Uses the results of the disk jobs that have ended. `error` is set if the stream must be
    /// loaded again. Returns whether no job runs any more.
    pub(super) fn collect_results(&mut self, error: &mut Option<ApiError>) -> bool {
        if let Some((commit, result, is_full)) = self
            .committer
            .flight
            .as_ref()
            .and_then(|flight| flight.job.take())
        {
            let promised = self
                .committer
                .flight
                .take()
                .and_then(|flight| flight.promised);
            is_full.inspect(|is_full| {
                self.account
                    .services()
                    .set_disk_full(*is_full, &self.config.name)
            });
            match result {
                Ok(()) => {
                    drop(commit);
                    self.store.end_writes();
                    self.store.start_work();
                    self.gate.end_commit();
                    if let Some(state) = promised {
                        self.summary.borrow_mut().state = state;
                    }
                }
                Err(failure) => {
                    let refusal = self.note_error(&failure);
                    if !self.is_writing() {
                        let offset = commit.journal.as_ref().map(|write| write.offset);
                        // A snapshot has the offset 0, and leaves no older batches to go back to.
                        self.committer.failed_batch = offset.filter(|offset| *offset > 0);
                    }
                    // Without a promise, the stream keeps its state and writes it later.
                    if promised.is_some() || commit.unsynced.is_some() || !self.is_writing() {
                        *error = Some(refusal);
                    }
                    self.committer.needs_snapshot = true;
                    self.store.cancel_plan(commit);
                }
            }
        }
        let work = self.store.poll_work();
        if let Some(Err(failure)) = &work {
            let refusal = self.note_error(failure);
            self.committer.refuses_until_retry = false;
            if !self.is_writing()
                || matches!(failure, CommitError::Write(error) if error.kind() == ErrorKind::NotFound)
            {
                *error = Some(refusal);
            }
        }
        work.is_some() && self.committer.flight.is_none()
    }

    /// Logs an error of the disk, and returns the error for the clients that it affects.
    fn note_error(&mut self, failure: &CommitError) -> ApiError {
        match failure {
            CommitError::Write(error) => {
                self.committer.retry_at = self.runtime.now() + RETRY_DELAY;
                self.committer.refuses_until_retry = error.kind() != ErrorKind::StorageFull;
                if self.committer.refuses_until_retry {
                    log::error!("{self} cannot write its files: {error}");
                }
                ApiError::store_failed(error)
            }
            CommitError::Sync(error) => {
                let reason =
                    format!("read-only until a restart, because a sync has failed: {error}");
                log::error!("{self} is {reason}");
                let refusal = ApiError::store_failed(format!("the stream is {reason}"));
                self.summary.borrow_mut().failure = Some(reason);
                self.committer.refuse(refusal.clone());
                refusal
            }
        }
    }

    /// Collects results until `is_done` holds. It gets whether no disk job runs.
    async fn collect_until(&mut self, is_done: impl Fn(&Self, bool) -> bool) {
        let mut error = None;
        until(|| {
            let is_idle = self.collect_results(&mut error);
            is_done(self, is_idle).then_some(())
        })
        .await;
        if let Some(error) = error {
            Box::pin(self.reload(error)).await;
        }
    }

    pub(super) async fn poll_disk(&mut self) {
        self.collect_until(|_, _| true).await;
    }

    /// Waits until no disk job of the stream runs.
    pub(super) async fn await_disk(&mut self) {
        self.collect_until(|_, is_idle| is_idle).await;
    }

    /// Commits all promises, and sends the output that waits for them.
    pub(super) async fn commit_now(&mut self) {
        self.collect_until(|stream, _| stream.committer.flight.is_none())
            .await;
        self.settle().await;
        self.collect_until(|stream, _| stream.committer.flight.is_none())
            .await;
        self.gate.flush(self.has_uncommitted_changes());
    }

    /// Waits until the answers so far leave room for another one.
    pub(super) async fn await_room(&mut self) {
        if self.gate.held_bytes() > HELD_BYTES_MAX {
            Box::pin(self.commit_now()).await;
        }
        let links = self.gate.links();
        until(|| {
            links
                .is_congested()
                .then(|| links.await_room())
                .xor(Some(()))
        })
        .await;
    }

    /// Writes and syncs all changes, because the server stops.
    pub(super) async fn write_everything(&mut self) {
        self.await_disk().await;
        if self.journal_delay().is_some()
            || self.committer.unsynced.is_some()
            || self.has_uncommitted_changes()
        {
            self.committer.unsynced.get_or_insert_default().0 = 0;
            self.demand_journal();
            self.commit_now().await;
            self.await_disk().await;
        }
    }
}
