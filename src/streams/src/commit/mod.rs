//! Deciding what a stream writes and when, and what its clients may learn.
//!
//! A *commit* is one disk job that writes new records, and perhaps one *batch* of the journal. A
//! stream has at most one commit in flight, and all that arrives meanwhile forms the next one.
//!
//! New messages, and changes that a client waits for, are *promises*. They start a commit at once,
//! or after a short [wait for further publishers](gathering). The [`Gate`] holds the output behind
//! them. Everything else reaches the journal a little later. The *mark* is the last sequence that
//! the journal knows.
//!
//! This module starts no job and never waits. It knows neither the store nor the consumers.

mod gate;
mod gathering;
mod health;
mod rounds;
mod tail;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

pub(crate) use self::gate::Gate;
pub(crate) use self::gathering::Gathering;
use self::health::FailedJob;
pub(crate) use self::health::Health;
pub(crate) use self::tail::Tail;
use crate::api::{ApiError, MILLISECOND, PersistMode, SECOND, SourceInfo, Storage, StreamState};
use crate::files::{Commit, CommitError, JournalWrite, Outcome};
use crate::format::{Batch, Journal, PAGE_BYTES};
use crate::interface::{Durability, LinkCommand, Mutant, Nanos};
use crate::runtime::{NEVER, Runtime};
use crate::services::{Account, LEASE_TIME, StreamName, Summary};

/// Time within which deliveries and plain acknowledgements reach the journal.
const CONSUMER_DELAY: Nanos = 100 * MILLISECOND;

/// Time within which the mark and the removals by limits reach the journal.
const MARK_DELAY: Nanos = SECOND;

/// Length below which a journal is never replaced by a snapshot.
pub(crate) const JOURNAL_BYTES_MIN: usize = 1 << 20;

/// Most bytes of records and output with which a commit takes a copy of its output along. A larger
/// one gains little from that, and publishers may be paused until the stream knows of its end.
const SMALL_COMMIT_BYTES: usize = 32 << 10;

/// The changes of a stream that no commit has taken yet.
#[derive(Clone, Copy, Default)]
pub(crate) struct Unwritten {
    /// Bytes of new records.
    pub(crate) record_bytes: usize,
    /// Whether a stream or consumer has been created, updated or deleted.
    pub(crate) has_definition: bool,
    /// Whether a stored consumer has delivered a message, or has got an acknowledgement.
    pub(crate) has_consumer_changes: bool,
    /// Whether the mark has moved, or messages have been removed.
    pub(crate) has_progress: bool,
    /// Whether a removal must reach the disk no later than the next record.
    pub(crate) has_urgent_removals: bool,
    /// Whether a batch with these changes must be synced, whatever the sync interval is.
    pub(crate) needs_synced_batch: bool,
    /// Whether a batch may have only the consumers, because recovery repeats all removals.
    pub(crate) may_defer_progress: bool,
    /// Whether a segment has become full, sparse or empty.
    pub(crate) wants_space: bool,
}

/// What a commit writes to the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalPart {
    /// One more batch, with the changes since the last one.
    Changes,
    /// One more batch, with only the changes of consumers. The others wait for the next sync.
    Consumers,
    /// A new journal, whose only batch has the whole state.
    Snapshot,
}

/// The decisions about one commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) journal: Option<JournalPart>,
    /// Time by which the sync may follow the commit. With `None`, the commit syncs everything.
    sync_delay: Option<Nanos>,
}

/// A lease on the shared log. The stream gives it back when it no longer writes there.
#[derive(Clone, Copy)]
struct Lease {
    id: u64,
    /// Time of the next step towards its end.
    due: Nanos,
    /// Whether it has been unused for [`LEASE_TIME`], and only waits behind those of other streams.
    is_queued: bool,
}

impl Lease {
    fn used_at(id: u64, now: Nanos) -> Self {
        Self {
            id,
            due: now + LEASE_TIME,
            is_queued: false,
        }
    }
}

/// The end of the journal, and what must be added there.
#[derive(Default)]
struct JournalEnd {
    tail: Tail,
    /// Length of the last snapshot, or 0 if there has been none since the files were read.
    snapshot_length: u64,
    /// Most bytes that the state of the stream has had since it last shrank.
    state_peak: u64,
    /// Whether a copy of a batch is damaged, or the journal has the lease of an earlier recovery.
    wants_snapshot: bool,
    /// The lease on the shared log that the journal has after the next commit.
    lease: Option<Lease>,
    /// Number of batches since the last sync.
    unsynced_batches: u32,
    /// Whether a failed write has dropped changes, which only a snapshot has again.
    needs_snapshot: bool,
    /// Whether a promise needs the next batch.
    is_demanded: bool,
    /// Whether a promise needs more of that batch than the consumers.
    is_all_demanded: bool,
    /// Time of the next batch, if no promise needs it earlier.
    due: Option<Nanos>,
}

/// Writes whose sync has been postponed.
#[derive(Default)]
struct Unsynced {
    due: Nanos,
    /// Paths of the segments.
    segments: BTreeSet<Arc<str>>,
}

/// A running commit.
struct Flight {
    /// The state of the stream after the commit, if the commit has promises.
    promised: Option<StreamState>,
    /// The revision of the catalogue that belongs to that state.
    revision: u64,
    record_bytes: usize,
}

/// Owner of the promise "acknowledged means on disk" for one stream.
pub(crate) struct Committer {
    account: Rc<Account>,
    runtime: Rc<Runtime>,
    name: StreamName,
    gate: Gate,
    health: Health,
    /// The health that an offline stream gets back when its files can be read.
    health_before_outage: Health,
    /// What others know about the stream. Like all output, it shows only committed changes.
    summary: Rc<RefCell<Summary>>,
    /// The revision that the summary gets when all changes so far are committed.
    revision: u64,
    /// Whether the stream has files. Without them, every change counts as committed at once.
    has_files: bool,
    /// Highest sequence that the files have.
    written: u64,
    journal: JournalEnd,
    unsynced: Option<Unsynced>,
    /// The segment whose last records are synced only in the shared log.
    logged: Option<Arc<str>>,
    flight: Option<Flight>,
    gathering: Gathering,
}

impl Committer {
    /// Creates the committer of a stream without files. [`resume`](Self::resume) gives it some.
    pub(crate) fn new(account: Rc<Account>, stream: &str, created: Nanos) -> Self {
        let summary = Summary {
            created,
            ..Summary::default()
        };
        Self {
            runtime: account.runtime().clone(),
            name: StreamName::new(account.name(), stream),
            gate: Gate::new(account.clone(), stream),
            account,
            health: Health::Writable,
            health_before_outage: Health::Writable,
            summary: Rc::new(RefCell::new(summary)),
            revision: 0,
            has_files: false,
            written: 0,
            journal: JournalEnd::default(),
            unsynced: None,
            logged: None,
            flight: None,
            gathering: Gathering::default(),
        }
    }

    /// Goes on behind the files that recovery has read. `last` is their last sequence.
    pub(crate) fn resume(&mut self, journal: &Journal, last: u64) {
        assert!(self.flight.is_none(), "recovery waits for the last commit");
        if self.health.is_offline() {
            log::info!("{} is online again", self.name);
            self.set_health(self.health_before_outage.clone());
        }
        // A second flaw could cost a batch. Old writes in the shared log must not follow the
        // decisions of this recovery.
        let wants_snapshot = journal.has_flaws || journal.notes.lease.is_some();
        self.journal = JournalEnd {
            tail: Tail::new(journal.number, journal.length),
            wants_snapshot,
            needs_snapshot: journal.is_closed,
            due: wants_snapshot.then_some(0),
            ..JournalEnd::default()
        };

        self.unsynced = None;
        self.logged = None;
        self.has_files = true;
        self.written = last;
        self.gate.set_visible(last);
    }

    /// Returns [`JOURNAL_BYTES_MIN`]. A small quota or a simulation leaves room for a few batches.
    fn journal_bytes_min(&self) -> u64 {
        let slack = self.account.slack(Storage::File).unwrap_or(u64::MAX);
        slack
            .min(self.runtime.scaled(JOURNAL_BYTES_MIN) as u64)
            .max(6 * PAGE_BYTES as u64)
    }

    /// Notes the bytes of the stream's state, and replaces a long journal when half of it is gone.
    #[inline]
    pub(crate) fn follow_state(&mut self, bytes: u64) {
        self.journal.state_peak = self.journal.state_peak.max(bytes);
        if bytes < self.journal.state_peak / 2 {
            let freed = self.journal.state_peak - bytes;
            if freed.min(self.journal.tail.length()) > self.journal_bytes_min()
                && self.has_room_for_work()
            {
                self.journal.state_peak = bytes;
                self.request_snapshot();
            }
        }
    }

    /// Returns the health that decides how far a recovery believes the files.
    pub(crate) fn health_of_files(&self) -> &Health {
        if self.health.is_offline() {
            &self.health_before_outage
        } else {
            &self.health
        }
    }

    #[inline]
    pub(crate) fn gate(&mut self) -> &mut Gate {
        &mut self.gate
    }

    #[inline]
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    pub(crate) fn summary(&self) -> &Rc<RefCell<Summary>> {
        &self.summary
    }

    /// Returns the highest sequence that the files have.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Returns the bytes of the answers that wait for a commit.
    #[inline]
    fn held_bytes(&self) -> usize {
        self.gate.held_bytes()
    }

    /// Returns whether a client would lose an answer if the server stopped now.
    pub(crate) fn owes_answers(&self) -> bool {
        self.held_bytes() > 0 || self.gate.is_relaying()
    }

    /// Returns the bytes of the records and answers that wait for the disk.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.bytes_in_flight() + self.held_bytes()
    }

    /// Returns the bytes of the records in the running commit.
    pub(crate) fn bytes_in_flight(&self) -> usize {
        self.flight.as_ref().map_or(0, |flight| flight.record_bytes)
    }

    /// Returns a copy of the output of the running commit, if that is small and only to be sent.
    pub(crate) fn copy_output(&self) -> Option<Vec<LinkCommand>> {
        self.gate
            .copy_in_flight(SMALL_COMMIT_BYTES.checked_sub(self.bytes_in_flight())?)
    }

    /// Returns whether changes are written to files.
    pub(crate) fn is_writing(&self) -> bool {
        self.has_files && self.health.is_writing()
    }

    /// Makes all changes so far a promise.
    #[inline]
    pub(crate) fn demand_journal(&mut self) {
        self.demand_consumers();
        self.journal.is_all_demanded = self.journal.is_demanded;
    }

    /// Works like [`demand_journal`](Self::demand_journal) after a client has removed messages.
    pub(crate) fn demand_removal(&mut self) {
        self.demand_journal();
        if self.journal.is_demanded {
            self.gate.hide_removal();
        }
    }

    /// Makes the changes of consumers so far a promise, with the removals that they have caused.
    #[inline]
    pub(crate) fn demand_consumers(&mut self) {
        self.journal.is_demanded = self.is_writing();
    }

    /// Makes all changes so far a promise that includes their sync.
    pub(crate) fn demand_sync(&mut self) {
        if self.is_writing() {
            self.unsynced.get_or_insert_default().due = 0;
            self.demand_journal();
        }
    }

    /// Lets the next batch replace the journal.
    pub(crate) fn request_snapshot(&mut self) {
        self.journal.needs_snapshot = self.is_writing();
    }

    /// Returns the lease on the shared log that the journal has after the next commit.
    pub(crate) fn lease(&self) -> Option<u64> {
        self.journal.lease.map(|it| it.id)
    }

    /// Lets the next commit give the journal a lease on the shared log.
    pub(crate) fn take_lease(&mut self) {
        self.journal.lease = Some(Lease::used_at(self.runtime.random(), self.runtime.now()));
        self.request_snapshot();
    }

    /// Gives an unused lease on the shared log back, which needs a snapshot of the journal.
    #[cold]
    fn give_lease_back(&mut self, lease: Lease, now: Nanos) {
        if !self.has_room_for_work() {
            self.journal.lease = Some(Lease::used_at(lease.id, now));
        } else if lease.is_queued {
            self.journal.lease = None;
            self.request_snapshot();
        } else {
            self.journal.lease = Some(Lease {
                due: self.account.services().shared_log().queue_return(now),
                is_queued: true,
                ..lease
            });
        }
    }

    /// Lets the next commit sync what only the shared log has. Returns `false` without a lease.
    pub(crate) fn demand_release(&mut self) -> bool {
        self.journal.lease.inspect(|_| self.demand_sync()).is_some()
    }

    /// Lets the next commit record what a recovery has decided.
    pub(crate) fn record_recovery(&mut self) {
        self.journal.due = Some(0);
        // Right after a failed write this is no promise. Each failed promise starts a recovery, so
        // a disk that keeps failing would keep the stream in that circle.
        if self.health.retry_at() <= self.runtime.now() {
            self.demand_journal();
        }
    }

    /// Makes all changes and all postponed syncs a promise, because the server stops. Returns
    /// `false` if there are none.
    pub(crate) fn demand_everything(&mut self, unwritten: &Unwritten) -> bool {
        let is_needed = self.journal_delay(unwritten).is_some()
            || self.logged.is_some()
            || self.unsynced.is_some()
            || self.has_promises(unwritten.record_bytes);
        if is_needed {
            self.demand_sync();
        }
        is_needed
    }

    /// Returns whether promises wait for the next commit, given the bytes of new records.
    #[inline]
    fn has_promises(&self, record_bytes: usize) -> bool {
        record_bytes > 0 || self.journal.is_demanded || self.gate.needs_round()
    }

    /// Returns when the commit for the promises so far starts.
    #[inline]
    fn promises_due(&self) -> Nanos {
        self.gathering.due(self.gate.waiting_publishers())
    }

    /// Lets the next commit wait for no further publishers, because the stream waits for it.
    pub(crate) fn stop_gathering(&mut self) {
        self.gathering.give_up();
    }

    /// Lets all output so far wait for the commit or round that ends with the sequence `last`.
    #[inline]
    fn hold_output(&mut self, last: u64, unwritten: &Unwritten) {
        let publishers = self.gate.waiting_publishers();
        self.gathering
            .begin(publishers, unwritten.record_bytes, self.runtime.now());
        self.gate.begin_commit(last);
    }

    /// Sends the output that waits for no commit, given the bytes of new records.
    pub(crate) fn flush(&mut self, record_bytes: usize) {
        self.gate.flush(self.has_promises(record_bytes));
    }

    /// Shows the current state to others as soon as it is committed.
    pub(crate) fn show(
        &mut self,
        state: &StreamState,
        origins: Vec<SourceInfo>,
        unwritten: &Unwritten,
    ) {
        let mut summary = self.summary.borrow_mut();
        summary.origins = origins;
        // With promises, the state goes into the next commit.
        if !self.has_promises(unwritten.record_bytes) {
            let promised = self.flight.as_mut().and_then(|it| it.promised.as_mut());
            promised.unwrap_or(&mut summary.state).clone_from(state);
        }
    }

    /// Shows a revision of the catalogue to others as soon as all changes so far are committed.
    pub(crate) fn show_revision(&mut self, revision: u64, unwritten: &Unwritten) {
        self.revision = revision;
        if !self.has_promises(unwritten.record_bytes) {
            match self.flight.as_mut().filter(|it| it.promised.is_some()) {
                Some(flight) => flight.revision = revision,
                None => self.summary.borrow_mut().revision = revision,
            }
        }
    }

    /// Returns how long the journal may go without the changes so far, if there are any.
    fn journal_delay(&self, unwritten: &Unwritten) -> Option<Nanos> {
        if unwritten.has_consumer_changes || self.journal.needs_snapshot {
            return Some(CONSUMER_DELAY);
        }
        let waits_for_sync = unwritten.may_defer_progress && self.unsynced.is_some();
        (unwritten.has_progress && !waits_for_sync).then_some(MARK_DELAY)
    }

    /// Sets the time by which the journal gets these changes. Returns whether a commit is due now.
    pub(crate) fn schedule(&mut self, unwritten: &Unwritten) -> bool {
        let now = self.runtime.now();
        if let Some(lease) = self.journal.lease
            && lease.due <= now
            && self.flight.is_none()
        {
            self.give_lease_back(lease, now);
        }
        if let Some(delay) = self.journal_delay(unwritten) {
            self.journal.due = Some(self.journal.due.unwrap_or(NEVER).min(now + delay));
        }
        self.next_commit(unwritten) <= now
    }

    /// Returns when the next commit starts.
    #[inline]
    pub(crate) fn next_commit(&self, unwritten: &Unwritten) -> Nanos {
        if self.flight.is_some() || !self.is_writing() {
            return NEVER;
        } else if self.has_promises(unwritten.record_bytes) {
            return self.promises_due();
        }
        let sync_due = self.unsynced.as_ref().map_or(NEVER, |it| it.due);
        let space_due = if unwritten.wants_space { 0 } else { NEVER };
        let lease_due = self.journal.lease.map_or(NEVER, |it| it.due);
        let due = self.journal.due.unwrap_or(NEVER).min(lease_due);
        due.min(sync_due).min(space_due).max(self.health.retry_at())
    }

    /// Returns the time by which a sync may follow the answers, if it may.
    pub(crate) fn sync_interval(&self, mode: PersistMode) -> Option<Nanos> {
        match self.account.services().options().durability {
            Durability::Interval(interval) => Some(interval),
            Durability::Always => (mode == PersistMode::Async).then_some(SECOND),
        }
    }

    /// Returns whether the disk is likely to take a copy of a segment, or an index.
    pub(crate) fn has_room_for_work(&self) -> bool {
        !self.account.services().is_disk_full() && self.health.retry_at() <= self.runtime.now()
    }

    /// Decides what the next commit writes to the journal, and whether it syncs.
    ///
    /// `interval` is the [`sync_interval`](Self::sync_interval). `frees_space` tells whether the
    /// commit removes, overwrites or copies records.
    pub(crate) fn plan(
        &self,
        unwritten: &Unwritten,
        interval: Option<Nanos>,
        frees_space: bool,
    ) -> Plan {
        let now = self.runtime.now();
        let journal = &self.journal;
        let is_sync_due = self.unsynced.as_ref().is_some_and(|it| it.due <= now);
        // Recovery reports a message as lost if it is neither in a file nor removed by the journal.
        // The removals must therefore be written and synced before their records go.
        let needs_journal = frees_space
            || journal.is_demanded
            || journal.needs_snapshot
            || unwritten.has_urgent_removals
            || (is_sync_due && unwritten.may_defer_progress)
            || journal.due.is_some_and(|due| due <= now);
        // A snapshot needs room beside the old journal. On a full disk, the commit writes one only
        // if it finds no room for a batch.
        let is_disk_full = self.account.services().is_disk_full();
        // The limit grows with the state, so snapshots take a fixed share of all writes.
        let length_max = || 2 * journal.snapshot_length + self.journal_bytes_min();
        let is_long = needs_journal
            && (journal.tail.length() > length_max() || journal.wants_snapshot)
            && !is_disk_full;
        let part = needs_journal.then_some(match journal.needs_snapshot || is_long {
            true => JournalPart::Snapshot,
            false => JournalPart::Changes,
        });
        // A snapshot is always synced, so the records up to its mark must be, too. A definition is
        // synced because a sync interval only puts messages at risk, and not streams or consumers.
        let needs_sync = frees_space
            || part == Some(JournalPart::Snapshot)
            || (needs_journal && is_disk_full)
            || unwritten.has_definition
            || is_sync_due;
        let mut plan = Plan {
            journal: part,
            sync_delay: interval.filter(|_| !needs_sync),
        };
        if needs_journal && unwritten.needs_synced_batch && plan.sync_delay.is_some() {
            if unwritten.may_defer_progress && !journal.is_all_demanded {
                plan.journal = Some(JournalPart::Consumers);
            } else {
                plan.sync_delay = None;
            }
        }
        plan
    }

    /// Completes a commit that has its records, and lets all output so far wait for it.
    ///
    /// `batch` is what `plan` asks for. `state` is the state of the stream after the commit. The
    /// caller must run the commit, and pass its result to [`end`](Self::end).
    pub(crate) fn begin(
        &mut self,
        commit: &mut Commit,
        plan: Plan,
        batch: Option<Batch>,
        unwritten: &Unwritten,
        state: StreamState,
    ) {
        assert!(self.flight.is_none(), "one commit is in flight at a time");
        assert!(self.is_writing(), "a failed sync ends all writing");
        assert!(state.last_seq >= self.written, "sequences never go back");
        let has_promises = self.has_promises(unwritten.record_bytes);
        commit.journal = batch.map(|batch| self.append_batch(batch, plan, commit));
        self.plan_sync(commit, plan);
        commit.logged.clone_from(&self.logged);
        if has_promises {
            self.hold_output(state.last_seq, unwritten);
            if self.runtime.mutant() == Some(Mutant::EarlyAcknowledgement) {
                self.gate.end_commit();
            }
        }
        self.flight = Some(Flight {
            promised: has_promises.then_some(state),
            revision: self.revision,
            record_bytes: unwritten.record_bytes,
        });
    }

    /// Encodes a batch of changes as the next write to the journal, and moves the journal's end.
    fn append_batch(&mut self, mut batch: Batch, plan: Plan, commit: &Commit) -> JournalWrite {
        let journal = &mut self.journal;
        let is_snapshot = plan.journal == Some(JournalPart::Snapshot);
        if is_snapshot {
            journal.tail = Tail::default();
            if let Some(lease) = journal.lease {
                batch.lease(lease.id);
            }
        } else if plan.sync_delay.is_some() {
            // A power failure may keep this batch without an earlier one. Recovery must then tell
            // that gap from damage.
            batch.follow_unsynced(journal.unsynced_batches);
        }
        let write = journal
            .tail
            .append(&batch, commit.directory.salt(), &self.runtime);
        if is_snapshot {
            journal.snapshot_length = journal.tail.length();
            journal.wants_snapshot = false;
        }
        journal.needs_snapshot = false;
        journal.is_demanded = false;
        journal.is_all_demanded = false;
        journal.due = None;
        write
    }

    /// Postpones the sync of a commit, or adds the postponed syncs to it.
    fn plan_sync(&mut self, commit: &mut Commit, plan: Plan) {
        let Some(delay) = plan.sync_delay else {
            let has_batches = std::mem::take(&mut self.journal.unsynced_batches) > 0;
            let unsynced = self
                .unsynced
                .take()
                .filter(|it| has_batches || !it.segments.is_empty());
            commit.unsynced = unsynced.map(|it| Vec::from_iter(it.segments));
            return;
        };
        commit.is_synced = false;
        self.journal.unsynced_batches += u32::from(commit.journal.is_some());
        let unsynced = self.unsynced.get_or_insert(Unsynced {
            due: self.runtime.now().saturating_add(delay),
            segments: BTreeSet::new(),
        });
        let paths = commit.writes.iter().map(|write| write.path.clone());
        unsynced.segments.extend(paths);
    }

    /// Ends the running commit. If it has succeeded, this sends the output that has waited for it.
    ///
    /// An error means that the contents of the stream no longer agree with its files. The caller
    /// must pass that error to [`give_up`](Self::give_up), and recover the contents.
    pub(crate) fn end(&mut self, outcome: &Outcome) -> Result<(), ApiError> {
        let commit = &outcome.commit;
        let flight = self.flight.take().expect("a commit is in flight");
        if let Some(length) = commit.compacted_length {
            self.journal.tail = Tail::new(1, length);
        }
        let Err(failure) = &outcome.result else {
            if outcome.is_logged {
                self.logged = Some(commit.writes[0].path.clone());
                let now = self.runtime.now();
                self.journal.lease = self.lease().map(|id| Lease::used_at(id, now));
            } else if self.logged.take().is_some() || self.journal.lease.is_some() {
                self.account
                    .services()
                    .shared_log()
                    .release(commit.directory.id());
            }
            self.keep_promises(flight);
            return Ok(());
        };
        let batch = commit.journal.as_ref().map(|write| write.number);
        let error = self.note_failure(failure, FailedJob::Commit { batch });
        // The changes in the batch have been taken from the contents, so no later batch has them.
        self.journal.needs_snapshot = true;
        // Without a promise or a postponed sync, the stream keeps its state and writes it later.
        let keeps_state = flight.promised.is_none()
            && commit.unsynced.is_none()
            && commit.logged.is_none()
            && self.is_writing();
        if keeps_state { Ok(()) } else { Err(error) }
    }

    /// Shows the state after a commit or round, and sends the output that has waited for it.
    #[inline]
    fn keep_promises(&mut self, flight: Flight) {
        if let Some(state) = flight.promised {
            self.written = state.last_seq;
            self.summary.borrow_mut().state = state;
            self.summary.borrow_mut().revision = flight.revision;
            self.gate.end_commit();
            self.gathering
                .end(self.gate.waiting_publishers(), self.runtime.now());
        }
    }

    /// Updates the health after a background job of the store has failed. After an error, the
    /// caller must call [`give_up`](Self::give_up), and recover the contents.
    pub(crate) fn note_failed_work(&mut self, failure: &CommitError) -> Result<(), ApiError> {
        let error = self.note_failure(failure, FailedJob::Background);
        // Only a recovery reports the messages of a segment that somebody has removed.
        let lacks_file =
            matches!(failure, CommitError::Write(it) if it.kind() == ErrorKind::NotFound);
        if self.is_writing() && !lacks_file {
            return Ok(());
        }
        Err(error)
    }

    /// Logs an error of the disk, and returns the error for the clients that it affects.
    fn note_failure(&mut self, failure: &CommitError, job: FailedJob) -> ApiError {
        let mut health = self.health.clone();
        health.note_failure(failure, job, self.runtime.now());
        if let Some(reason) = health.failure().filter(|_| self.health.is_writing()) {
            log::error!("{} is {reason}", self.name);
        }
        self.set_health(health);
        let (CommitError::Write(error) | CommitError::Sync(error)) = failure;
        if let Err(refusal) = self.health.check_changeable() {
            return refusal;
        } else if error.kind() != ErrorKind::StorageFull {
            // The server reports a full disk once for all streams.
            log::error!("{} cannot write its files: {error}", self.name);
        }
        ApiError::store_failed(error)
    }

    fn set_health(&mut self, health: Health) {
        let mut summary = self.summary.borrow_mut();
        summary.failure = health.failure().map(str::to_owned);
        summary.is_offline = health.is_offline();
        if !health.is_writing() {
            // No commit will follow, so no output may wait for one.
            self.journal = JournalEnd::default();
            self.unsynced = None;
        }
        self.health = health;
    }

    /// Forgets the running commit, and sends `error` to each client that waits for a commit.
    pub(crate) fn give_up(&mut self, error: &ApiError) {
        self.flight = None;
        self.revision = self.summary.borrow().revision;
        self.gate.fail(error);
    }

    /// Ends all writing, and refuses all requests with this reason.
    pub(crate) fn go_offline(&mut self, reason: String) {
        // Each further attempt to load the stream usually fails in the same way.
        if self.health.failure() != Some(&reason) {
            log::error!("{} is offline: {reason}", self.name);
        }
        self.health_before_outage = self.health_of_files().clone();
        self.set_health(Health::Offline { reason });
    }

    /// Ends all writing, because the stream is deleted.
    pub(crate) fn close(&mut self) {
        self.has_files = false;
        self.journal = JournalEnd::default();
    }

    /// Panics unless the invariants hold. `last` is the last sequence of the stream.
    pub(crate) fn check_invariants(&self, last: u64, unwritten: &Unwritten) {
        let has_promises = self.has_promises(unwritten.record_bytes);
        let promised = self.flight.as_ref().and_then(|it| it.promised.as_ref());
        assert!(
            self.is_writing() || !has_promises,
            "a promise cannot be kept"
        );
        assert!(
            has_promises || promised.is_some() || self.gate.is_empty(),
            "output waits for no commit"
        );
        if !self.has_files || self.health.is_offline() {
            return;
        }
        assert!(self.written <= last, "the files are ahead of the stream");
        if self.runtime.mutant().is_none() {
            assert!(
                !self.gate.is_visible(self.written + 1),
                "clients see more than the files have"
            );
            assert_eq!(self.gate.is_in_flight(), promised.is_some());
        }
    }
}
