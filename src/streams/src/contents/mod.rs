//! The contents of a stream: all that recovery rebuilds from its files.
//!
//! A change of the contents causes no output and no write. The caller tells the clients through the
//! gate, and takes the changes for a commit.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | the configuration, and adding or removing one message |
//! | `retention.rs`, `lifetimes.rs` | removing messages by limits, requests and time |
//! | `schedules.rs` | when schedules run again |
//! | `ids.rs`, `positions/` | ids of recent messages, and how far each source has been copied |
//! | `footprint.rs` | what the stream occupies beside its messages |
//! | `write.rs`, `recover.rs` | the way to the files, and back |
//! | `deposit.rs` | the way of consumers to the catalogue, and back |
//! | `replica.rs` | the way to an entry of a group, and back |

mod deposit;
mod footprint;
mod ids;
mod lifetimes;
mod positions;
mod recover;
mod replica;
mod retention;
mod schedules;
#[cfg(test)]
mod tests;
mod write;

use std::rc::Rc;

use self::ids::Ids;
pub(crate) use self::ids::{ID_STATE_BYTES, short_id};
use self::lifetimes::Lifetimes;
pub(crate) use self::lifetimes::Successor;
pub(crate) use self::positions::{Origin, OriginHeaders, Positions, SourcePosition, digest};
pub(crate) use self::recover::Reading;
pub(crate) use self::replica::Applied;
use self::write::{FailedErasures, Unjournaled};
use crate::api::{
    Compression, ConsumerConfig, Lost, PublishHeaders, Retention, SECOND, Storage, StreamConfig,
    StreamState, Time,
};
use crate::commit::Gate;
use crate::consumer::{Consumer, ConsumerId, Consumers, Context};
use crate::files::{ConsumerDefinition, Directory, Rollbacks, StreamDefinition};
use crate::format::{Entry, Flags, Progress, Record};
use crate::interface::{Mutant, Nanos};
use crate::runtime::{NEVER, Runtime, Share};
use crate::services::{Account, Receipts, Services, SharedDeposit, StreamName};
use crate::store::{Backlog, Fault, Store};
use crate::subjects::Filter;

/// The limits of a stream. [`u64::MAX`] stands for "no limit", which the API writes as -1.
#[derive(Clone, Copy, Default)]
pub(crate) struct Limits {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) messages_per_subject: u64,
    /// Bytes in the headers and the payload of one message.
    pub(crate) message_bytes: u64,
}

impl Limits {
    fn new(config: &StreamConfig) -> Self {
        let limit = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
        Self {
            messages: limit(config.max_msgs),
            bytes: limit(config.max_bytes),
            messages_per_subject: limit(config.max_msgs_per_subject),
            message_bytes: limit(config.max_msg_size),
        }
    }
}

/// Reason for a removal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// A limit of the stream. Recovery repeats the removal, so it needs no write of its own.
    Limit,
    /// A rollup. Recovery repeats the removal, so it needs no write of its own.
    Rollup,
    /// A purge, or consumers that are done with the message.
    Finished,
    /// A request for this message, its own lifetime, or damage.
    Single,
}

/// The configuration, messages and consumers of one stream, with all uncommitted changes.
pub(crate) struct Contents {
    services: Rc<Services>,
    runtime: Rc<Runtime>,
    name: StreamName,
    created: Nanos,
    is_restored: bool,
    rollbacks: Rollbacks,
    /// See [`StreamDefinition::revision`].
    revision: Option<u64>,
    config: Rc<StreamConfig>,
    limits: Limits,
    store: Store,
    consumers: Consumers,
    deposit: Option<SharedDeposit>,
    has_restarted_consumers: bool,
    ids: Ids,
    lifetimes: Lifetimes,
    positions: Positions,
    receipts: Rc<Receipts>,
    /// The part of these contents in the state of the account.
    state: Share,
    /// Their part of the removed messages that the account still holds.
    waste: Share,
    /// The last sequences that were found damaged or missing.
    lost: Vec<u64>,
    /// Messages that consumers are done with, and that retention may remove.
    done: Vec<u64>,
    unjournaled: Unjournaled,
    failed_erasures: FailedErasures,
    /// Whether a recovery has read the segments, or has tried to.
    has_read_segments: bool,
}

impl Contents {
    /// Creates the contents of a stream without messages. A stream in memory has no directory.
    pub(crate) fn new(
        account: &Account,
        definition: StreamDefinition,
        directory: Option<Directory>,
    ) -> Self {
        let services = account.services();
        let mut contents = Self {
            services: services.clone(),
            runtime: services.runtime().clone(),
            name: StreamName::new(account.name(), &definition.config.name),
            created: definition.created,
            is_restored: definition.is_restored,
            rollbacks: definition.rollbacks,
            revision: definition.revision,
            config: Rc::default(),
            limits: Limits::default(),
            store: Store::new(services, directory),
            consumers: Consumers::default(),
            deposit: None,
            has_restarted_consumers: false,
            ids: Ids::default(),
            lifetimes: Lifetimes::default(),
            positions: Positions::default(),
            receipts: Rc::default(),
            waste: account.waste_share(definition.config.storage),
            state: account.state_share(definition.config.storage),
            lost: Vec::new(),
            done: Vec::new(),
            unjournaled: Unjournaled::default(),
            failed_erasures: FailedErasures::default(),
            has_read_segments: false,
        };
        contents.set_config(definition.config);
        contents
    }

    fn set_config(&mut self, config: StreamConfig) {
        self.limits = Limits::new(&config);
        self.store.configure(
            config.compression != Compression::None,
            config.max_msgs_per_subject > 1,
        );
        if config.storage == Storage::Memory {
            self.store.count_as_memory();
        }
        self.positions.configure(&config);
        self.lifetimes.check_ages_again();
        self.config = Rc::new(config);
    }

    /// Replaces the configuration by one that has passed the checks for an update.
    pub(crate) fn update(&mut self, config: StreamConfig) {
        self.set_config(config);
        let definition = self.definition().encode();
        self.unjournaled.batch.define_stream(&definition);
    }

    pub(crate) fn name(&self) -> &StreamName {
        &self.name
    }

    /// Returns the directory of the stream, unless that is in memory.
    pub(crate) fn directory(&self) -> Option<Directory> {
        self.store.directory().cloned()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision.unwrap_or(0)
    }

    /// Raises the revision for the next [`update`](Self::update). Returns whether it is higher.
    pub(crate) fn raise_revision(&mut self, revision: u64) -> bool {
        let is_higher = self.revision < Some(revision)
            || (self.revision != Some(revision)
                && self.runtime.has_mutant(Mutant::OlderRevisionApplied));
        if is_higher {
            self.revision = Some(revision);
        }
        is_higher
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.is_restored
    }

    /// Returns all epochs of the stream.
    pub(crate) fn rollbacks(&self) -> Rollbacks {
        self.rollbacks.with_creation(self.created, self.is_restored)
    }

    /// Returns the time of the last rescue or restore.
    #[inline]
    pub(crate) fn rolled_back_at(&self) -> Option<Nanos> {
        self.rollbacks.last_time()
    }

    /// Notes the end of the backup that has filled a stream in memory.
    pub(crate) fn note_restored(&mut self, earlier: &Rollbacks, last: u64) {
        self.rollbacks = earlier.restored(self.created, last);
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    pub(crate) fn created(&self) -> Nanos {
        self.created
    }

    #[inline]
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    #[inline]
    pub(crate) fn config(&self) -> &Rc<StreamConfig> {
        &self.config
    }

    #[inline]
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    #[inline]
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the store for searching and reading. Only the contents add and remove messages.
    #[inline]
    pub(crate) fn search(&mut self) -> &mut Store {
        &mut self.store
    }

    #[inline]
    pub(crate) fn consumers(&self) -> &Consumers {
        &self.consumers
    }

    pub(crate) fn positions(&mut self) -> &mut Positions {
        &mut self.positions
    }

    pub(crate) fn receipts(&self) -> &Rc<Receipts> {
        &self.receipts
    }

    /// Returns the consumers with all that they need to serve their clients.
    #[inline]
    pub(crate) fn with_consumers<'a>(
        &'a mut self,
        account: &'a Account,
        gate: &'a mut Gate,
    ) -> (&'a mut Consumers, &'a mut Store, Context<'a>) {
        let context = Context::new(account, &self.config, gate, &mut self.done);
        (&mut self.consumers, &mut self.store, context)
    }

    /// Returns the state with all changes so far.
    pub(crate) async fn state(&mut self) -> Result<StreamState, Fault> {
        let first = self.store.first().await?;
        let last = self.store.last();
        let first_seq = first.map_or(last + u64::from(last > 0), |first| first.sequence);
        Ok(StreamState {
            messages: self.store.messages(),
            bytes: self.store.bytes(),
            first_seq,
            first_ts: Time(first.map_or(0, |first| first.time)),
            last_seq: last,
            last_ts: Time(self.store.last_time()),
            consumer_count: self.consumers.count() as u64,
            num_subjects: self.store.subjects().count() as u64,
            num_deleted: first.map_or(0, |_| last + 1 - first_seq - self.store.messages()),
            lost: (!self.lost.is_empty()).then(|| Lost {
                msgs: self.lost.clone(),
                bytes: 0,
            }),
            ..StreamState::default()
        })
    }

    /// Gives a message the next sequence and its time.
    #[inline]
    pub(crate) fn next_record<'a>(
        &self,
        subject: &'a [u8],
        headers: &'a [u8],
        payload: &'a [u8],
    ) -> Record<'a> {
        Record {
            sequence: self.store.last() + 1,
            time: self.store.next_time(),
            flags: Flags::default(),
            subject,
            headers,
            payload,
        }
    }

    /// Returns whether a message only uses up its sequence, because no consumer wants it. A
    /// consumer that starts behind the message does not count: it would never acknowledge it.
    #[inline]
    pub(crate) fn lacks_interest(&mut self, sequence: u64, subject: &[u8]) -> bool {
        self.config.retention == Retention::Interest && !self.consumers.is_needed(sequence, subject)
    }

    /// Stores a message, and counts it for its consumers.
    ///
    /// The caller must go on with [`displace`](Self::displace).
    #[inline]
    pub(crate) fn append(&mut self, record: Record) -> Entry {
        let entry = self.store.append(record);
        self.remember(record);
        if self.lifetimes.schedules.has_repeating() {
            // The messages of a restore include earlier runs.
            self.note_run(record.headers);
        }
        let work = self.consumers.note_added(record.sequence, record.subject);
        self.runtime.charge(work);
        entry
    }

    /// Uses up the sequence of a message without storing it. Its id still counts.
    pub(crate) fn skip(&mut self, record: Record) {
        self.skip_to(record.sequence, record.time);
        self.runtime.charge(self.consumers.search_work());
        self.remember(Record {
            flags: Flags::ID.when(record.flags.has(Flags::ID)),
            ..record
        });
    }

    /// Uses up all sequences to `last` without messages.
    pub(crate) fn skip_to(&mut self, last: u64, time: Nanos) {
        self.store.skip_to(last, time);
    }

    /// Notes the age, id, lifetime and schedule of a message.
    #[inline(always)]
    fn remember(&mut self, record: Record) {
        self.lifetimes.note_time(record.time, self.config.max_age);
        if record.flags.has(Flags::COPIED) {
            self.lifetimes
                .note_copy(&record, self.runtime.time_of_day());
        }
        if record.flags.has(Flags::ID | Flags::TIMED) {
            let fields = PublishHeaders::parse(record.headers);
            if record.flags.has(Flags::ID) {
                let is_in_window = self.is_in_duplicate_window(record.time);
                self.ids
                    .add(fields.id, record.sequence, record.time, is_in_window);
            }
            if record.flags.has(Flags::TIMED) {
                self.lifetimes
                    .add(&record, &fields, &self.config, &self.name);
            }
        }
    }

    /// Removes the message that the last search of the store has returned.
    async fn remove(&mut self, entry: &Entry, cause: Cause) {
        let subject = self.store.subjects().name(entry.subject);
        let is_advised = matches!(cause, Cause::Limit | Cause::Single);
        let work = self
            .consumers
            .note_removed(entry.sequence, subject, is_advised);
        if self.store.has_losses() && cause != Cause::Limit {
            Box::pin(self.remove_beside_losses(entry)).await;
        } else {
            self.store.remove(entry);
        }
        if entry.flags.has(Flags::TIMED) {
            self.lifetimes.remove(entry.sequence);
        }
        if matches!(cause, Cause::Finished | Cause::Single) {
            self.unjournaled.has_unrepeatable_removals = true;
        }
        self.runtime.pace(8 + work).await;
    }

    /// Removes a message from the store. A subject with a full history has displaced its older lost
    /// messages, so they must not return in place of this one.
    async fn remove_beside_losses(&mut self, entry: &Entry) {
        let count = self.store.subjects().get(entry.subject).count;
        let filter = Filter::literal(self.store.subjects().name(entry.subject));
        self.store.remove(entry);
        // Too many filters give up all lost messages. Only a key's current value is worth that.
        let is_value =
            self.limits.messages_per_subject == 1 && self.config.retention == Retention::Limits;
        if count >= self.limits.messages_per_subject
            && (is_value || self.store.has_room_for_filter())
        {
            let mut oldest = entry.sequence;
            if count > 1
                && let Ok(first) = self.store.first_of(entry.subject).await
            {
                oldest = oldest.min(first.sequence);
            }
            self.store.remove_lost_matching(&filter, oldest);
        }
    }

    fn is_in_duplicate_window(&self, time: Nanos) -> bool {
        self.config.duplicate_window > self.runtime.time_of_day().saturating_sub(time).max(0)
    }

    /// Returns the sequence of the message in the duplicate window that has this id.
    pub(crate) fn find_id(&self, id: &[u8]) -> Option<u64> {
        if id.is_empty() {
            None
        } else {
            self.ids.find(id)
        }
    }

    /// Returns the id of the message with the last sequence, which may be empty.
    pub(crate) fn last_id(&self) -> &[u8] {
        self.ids.last(self.store.last())
    }

    /// Forgets the ids that have left the duplicate window.
    #[inline(always)]
    pub(crate) fn forget_old_ids(&mut self) {
        self.catch_up_with_clock();
        let now = self.runtime.time_of_day();
        self.ids
            .forget(now.saturating_sub(self.config.duplicate_window));
    }

    /// Returns when [`forget_old_ids`](Self::forget_old_ids) has work for a second of messages.
    pub(crate) fn next_id_timer(&self) -> Nanos {
        let delay = self
            .config
            .duplicate_window
            .saturating_add(SECOND + self.runtime.clock_lead());
        let oldest = self.ids.oldest_time();
        oldest.map_or(NEVER, |time| time.saturating_add(delay))
    }

    /// Returns whether the journal gets such a consumer. A group ignores `mem_storage`, because
    /// clients take up to 20 s to notice that a watcher is gone. They notice a gap at once.
    pub(crate) fn would_store(&self, config: &ConsumerConfig) -> bool {
        let lasts = !config.mem_storage
            || self.store.is_replica()
            || (self.services.is_clustered() && config.lasts_in_cluster());
        self.store.directory().is_some() && !config.direct && lasts
    }

    /// Adds a new consumer with some progress, or else at the start that its policy selects.
    pub(crate) async fn add_consumer(
        &mut self,
        definition: ConsumerDefinition,
        progress: Option<Progress>,
    ) -> Result<ConsumerId, Fault> {
        let is_stored = self.would_store(&definition.config);
        let id = self
            .insert_consumer(definition, progress, None, is_stored)
            .await?;
        self.define_consumer(id);
        Ok(id)
    }

    async fn insert_consumer(
        &mut self,
        definition: ConsumerDefinition,
        progress: Option<Progress>,
        counted: Option<Backlog>,
        is_stored: bool,
    ) -> Result<ConsumerId, Fault> {
        let now = self.runtime.now();
        let consumer = Consumer::new(
            definition,
            progress,
            counted,
            is_stored,
            &self.config,
            &mut self.store,
            now,
        );
        let mut consumer = consumer.await?;
        if is_stored {
            consumer.begin_storing(&self.config, self.store.is_replica());
        }
        Ok(self.consumers.insert(consumer))
    }

    /// Replaces the configuration of a consumer by one that has passed the checks for an update.
    pub(crate) async fn update_consumer(
        &mut self,
        id: ConsumerId,
        config: ConsumerConfig,
    ) -> Result<(), Fault> {
        let update =
            self.consumers
                .update(id, config, &self.config, &mut self.store, &self.runtime);
        update.await?;
        if self.would_store(self.consumers.get(id).config())
            && let Some(consumer) = self.consumers.wake(id)
        {
            consumer.begin_storing(&self.config, self.store.is_replica());
        }
        self.define_consumer(id);
        Ok(())
    }

    /// See [`Consumer::reset`]. The journal gets a deletion and the same definition again.
    pub(crate) async fn reset_consumer(
        &mut self,
        id: ConsumerId,
        sequence: u64,
    ) -> Result<(), Fault> {
        let consumer = self.consumers.wake(id).expect("the consumer exists");
        consumer
            .reset(sequence, &self.config, &mut self.store, self.runtime.now())
            .await?;
        if consumer.is_stored() {
            let batch = &mut self.unjournaled.batch;
            batch.delete_consumer(&consumer.config().name);
        }
        self.define_consumer(id);
        Ok(())
    }

    fn define_consumer(&mut self, id: ConsumerId) {
        let consumer = self.consumers.get(id);
        self.deposit_consumer(&consumer.config().name, Some(consumer.definition()));
        if consumer.is_stored() {
            let definition = consumer.definition().encode();
            let batch = &mut self.unjournaled.batch;
            batch.define_consumer(&consumer.config().name, &definition);
        }
    }

    /// Removes a consumer that exists. The caller must [close](Consumer::close) it.
    pub(crate) fn remove_consumer(&mut self, id: ConsumerId) -> Consumer {
        let consumer = self.consumers.remove(id);
        self.deposit_consumer(&consumer.config().name, None);
        if consumer.is_stored() {
            let batch = &mut self.unjournaled.batch;
            batch.delete_consumer(&consumer.config().name);
        }
        consumer
    }

    /// Lets the next entry have the exact positions of all watchers, for a successor.
    pub(crate) fn store_watchers(&mut self) {
        self.consumers.store_each_change();
    }

    /// Takes all consumers away, without recording their deletion.
    pub(crate) fn take_consumers(&mut self) -> Consumers {
        self.consumers.take()
    }

    /// Returns `true` once, when mirrors and sources have had their time to return.
    #[inline]
    pub(crate) fn are_returns_overdue(&mut self) -> bool {
        self.consumers.are_returns_overdue(self.runtime.now())
    }

    /// Frees the memory and the space that only a busy stream needs.
    pub(crate) fn rest(&mut self) {
        self.store.rest();
        self.consumers.rest();
        self.done = Vec::new();
    }

    /// Panics unless the invariants of the store and the consumers hold.
    pub(crate) fn check_invariants(&self) {
        self.store.check_invariants();
        self.consumers.check_invariants(&self.store);
        assert!(
            self.unjournaled.mark <= self.store.last(),
            "the mark exceeds the last sequence"
        );
    }
}
