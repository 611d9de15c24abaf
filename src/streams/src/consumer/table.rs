//! The table of consumers: which one has work, and which ones a message concerns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::board::{Board, Row};
use super::deliver::{Scratch, Wait};
use super::{Consumer, ConsumerId, Context, Duty};
use crate::api::{
    ConsumerConfig, ConsumerEvent, Credit, Delivery, Retention, SECOND, StreamConfig, covers,
    status,
};
use crate::format::{Batch, Runs};
use crate::interface::{LinkId, Nanos, Narrowing};
use crate::runtime::{IdMap, NEVER, Runtime, Schedule, Scheduled};
use crate::store::{Fault, Reader, Store};
use crate::subjects::{Filter, FilterIndex};

/// Most disk jobs for the consumers of one stream at a time, so that commits find a free thread.
const READS_MAX: usize = 2;

/// Time in which mirrors and sources create their consumers again.
const SOURCES_RETURN_WITHIN: Nanos = 10 * SECOND;

/// Work for a consumer that the table cannot do by itself.
pub(crate) enum Need {
    /// It has been inactive for too long.
    Deletion(ConsumerId),
    /// It is the timer of an MQTT session.
    Timer(ConsumerId, Duty),
    /// See [`Consumer::send_dead_letters`].
    DeadLetters(ConsumerId),
}

/// A consumer with its places in the lists of the table.
struct Slot {
    consumer: Consumer,
    row: Row,
    reader: Reader,
    place: Scheduled,
    /// Whether the consumer is in [`Consumers::blocked`].
    is_blocked: bool,
    /// Whether the consumer is in [`Consumers::waiting_to_read`].
    waits_to_read: bool,
    /// The consumer's part of [`Consumers::state_bytes`].
    state_bytes: u64,
    /// The consumer's part of [`Consumers::receivers`].
    receivers: usize,
}

/// All consumers of one stream.
#[derive(Default)]
pub(crate) struct Consumers {
    slots: IdMap<ConsumerId, Box<Slot>>,
    names: BTreeMap<String, ConsumerId>,
    board: Board,
    last_id: ConsumerId,
    /// Number of consumers that lists leave out.
    hidden: usize,
    /// Number of consumers that feed mirrors and sources, which includes the hidden ones.
    feeding: usize,
    filters: FilterIndex,
    /// Result of the last search in `filters`.
    matching: Vec<ConsumerId>,
    /// Work of the last search in `filters`.
    search_work: usize,
    /// Finished messages of a work queue that a mirror or source has not copied yet.
    held_jobs: BTreeSet<u64>,
    /// Time until which the consumers of mirrors and sources may return for their messages.
    returns_until: Option<Nanos>,
    /// Number of mirrors and sources in this account that have not returned since the start. Until
    /// `returns_until`, they need every message.
    absent_copies: usize,
    schedule: Schedule<ConsumerId>,
    /// Consumers that wait for room in their link, an answer about interest, or their disk job.
    blocked: Vec<ConsumerId>,
    /// Consumers that need a disk job while [`READS_MAX`] run, in the order of their arrival.
    waiting_to_read: VecDeque<ConsumerId>,
    /// Each disk job holds a clone of this.
    read_permits: Arc<()>,
    /// Consumers whose state differs from that in the journal.
    unwritten: BTreeSet<ConsumerId>,
    /// Whether a removal has overtaken any of those consumers.
    is_any_overtaken: bool,
    /// Unacknowledged deliveries whose messages were removed, with the names of their consumers.
    removals: Vec<(String, Delivery)>,
    /// Number of deliver subjects, waiting pull requests and watched inboxes.
    receivers: usize,
    /// Approximate memory of the consumers when each was last served.
    state_bytes: u64,
    /// The link that has the subscriptions, once the stream serves.
    link: Option<LinkId>,
    scratch: Scratch,
}

/// Changes of the table and of the state of its consumers. None of them causes output.
impl Consumers {
    /// Returns the number of consumers that clients see.
    pub(crate) fn count(&self) -> usize {
        self.slots.len() - self.hidden
    }

    /// Returns the number of consumers that feed mirrors and sources.
    pub(crate) fn feeding_count(&self) -> usize {
        self.feeding
    }

    /// Returns the number of consumers that feed no mirror or source.
    pub(crate) fn ordinary_count(&self) -> usize {
        self.slots.len() - self.feeding
    }

    /// Returns the consumers that clients see, ordered by name.
    pub(crate) fn visible(&self) -> impl Iterator<Item = &Consumer> {
        self.visible_from("")
    }

    /// Returns the [`visible`](Self::visible) consumers whose names are not before `first`.
    pub(crate) fn visible_from(&self, first: &str) -> impl Iterator<Item = &Consumer> + use<'_> {
        self.names
            .range(first.to_owned()..)
            .map(|(_, id)| self.get(*id))
            .filter(|consumer| !consumer.config().direct)
    }

    #[inline]
    pub(crate) fn board(&self) -> &Board {
        &self.board
    }

    pub(crate) fn ids(&self) -> Vec<ConsumerId> {
        self.names.values().copied().collect()
    }

    pub(crate) fn find(&self, name: &str) -> Option<ConsumerId> {
        self.names.get(name).copied()
    }

    /// Returns a consumer that exists.
    pub(crate) fn get(&self, id: ConsumerId) -> &Consumer {
        &self.slots[&id].consumer
    }

    /// Returns a consumer for a change, after which it is served.
    #[inline]
    pub(crate) fn wake(&mut self, id: ConsumerId) -> Option<&mut Consumer> {
        let slot = self.slots.get_mut(&id)?;
        self.schedule.wake(id, &mut slot.place);
        Some(&mut slot.consumer)
    }

    /// Wakes all consumers and changes them.
    fn change_all(&mut self, mut change: impl FnMut(ConsumerId, &mut Consumer)) {
        for (id, slot) in &mut self.slots {
            self.schedule.wake(*id, &mut slot.place);
            change(*id, &mut slot.consumer);
        }
    }

    /// Adds a consumer. Its clients reach it after [`subscribe`](Self::subscribe).
    pub(crate) fn insert(&mut self, consumer: Consumer) -> ConsumerId {
        self.last_id += 1;
        let id = self.last_id;
        self.filters.set(consumer.filter(), id, true);
        self.names.insert(consumer.config().name.clone(), id);
        self.feeding += usize::from(consumer.config().feeds_copy());
        if consumer.config().feeds_local_copy() {
            self.absent_copies = self.absent_copies.saturating_sub(1);
        }
        self.hidden += usize::from(consumer.config().direct);
        self.state_bytes += consumer.state_bytes();
        let slot = Slot {
            row: self.board.add(&consumer),
            state_bytes: consumer.state_bytes(),
            consumer,
            reader: Reader::default(),
            place: Scheduled::default(),
            is_blocked: false,
            waits_to_read: false,
            receivers: 0,
        };
        self.slots.insert(id, Box::new(slot));
        self.wake(id);
        id
    }

    /// Removes a consumer that exists. The caller must [close](Consumer::close) it.
    pub(crate) fn remove(&mut self, id: ConsumerId) -> Consumer {
        let slot = self.slots.remove(&id).expect("the consumer exists");
        let consumer = slot.consumer;
        self.filters.set(consumer.filter(), id, false);
        self.names.remove(&consumer.config().name);
        self.board.remove(&consumer.config().name);
        self.feeding -= usize::from(consumer.config().feeds_copy());
        self.hidden -= usize::from(consumer.config().direct);
        // A copy that replaces its consumer must not count as the return of another one.
        self.absent_copies +=
            usize::from(self.absent_copies > 0 && consumer.config().feeds_local_copy());
        self.receivers -= slot.receivers;
        self.state_bytes -= slot.state_bytes;
        self.schedule.remove(id, &slot.place);
        self.unwritten.remove(&id);
        if slot.waits_to_read {
            self.waiting_to_read.retain(|other| *other != id);
        }
        consumer
    }

    /// Moves all consumers to a new table. This one goes on with the same link and new ids.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self {
            last_id: self.last_id,
            link: self.link,
            returns_until: self.returns_until,
            absent_copies: self.absent_copies,
            ..Self::default()
        };
        std::mem::replace(self, empty)
    }

    /// Changes a consumer in a way that may change its filter.
    async fn refilter<T>(
        &mut self,
        id: ConsumerId,
        change: impl AsyncFnOnce(&mut Consumer) -> T,
    ) -> T {
        let slot = self.slots.get_mut(&id).expect("the consumer exists");
        self.schedule.wake(id, &mut slot.place);
        self.filters.set(slot.consumer.filter(), id, false);
        let result = change(&mut slot.consumer).await;
        self.filters.set(slot.consumer.filter(), id, true);
        result
    }

    pub(crate) async fn update(
        &mut self,
        id: ConsumerId,
        config: ConsumerConfig,
        stream: &StreamConfig,
        store: &mut Store,
        runtime: &Runtime,
    ) -> Result<(), Fault> {
        self.refilter(id, async |it| {
            it.update(config, stream, store, runtime).await
        })
        .await
    }

    /// Calls `visit` for the consumers that match a subject, and wakes those for which it returns
    /// `true`. Returns the work.
    #[inline]
    fn visit(&mut self, subject: &[u8], mut visit: impl FnMut(&mut Consumer) -> bool) -> usize {
        if self.slots.is_empty() {
            return 0;
        }
        self.search(subject);
        for id in &self.matching {
            let Some(slot) = self.slots.get_mut(id) else {
                continue;
            };
            if visit(&mut slot.consumer) {
                self.schedule.wake(*id, &mut slot.place);
            } else {
                slot.row.update_pending(&slot.consumer);
            }
        }
        self.search_work
    }

    #[inline]
    fn search(&mut self, subject: &[u8]) {
        self.search_work = self.filters.find(subject, &mut self.matching) + 2 * self.matching.len();
    }

    /// Returns the work of the last search for the consumers of a subject.
    pub(crate) fn search_work(&self) -> usize {
        self.search_work
    }

    /// Counts a new message. Returns the work.
    #[inline]
    pub(crate) fn note_added(&mut self, sequence: u64, subject: &[u8]) -> usize {
        self.visit(subject, |consumer| {
            consumer.note_added(sequence);
            consumer.is_in_use()
        })
    }

    /// Takes a message from the consumers, and returns the work. With `is_advised`, an open
    /// delivery of it is kept for [`advise_of_removals`](Self::advise_of_removals).
    #[inline]
    pub(crate) fn note_removed(
        &mut self,
        sequence: u64,
        subject: &[u8],
        is_advised: bool,
    ) -> usize {
        self.held_jobs.remove(&sequence);
        if self.slots.is_empty() {
            return 0;
        }
        let mut removals = std::mem::take(&mut self.removals);
        let work = self.visit(subject, |consumer| {
            let Some(open) = consumer.note_removed(sequence) else {
                return false;
            };
            if is_advised && open.consumer_sequence > 0 {
                let delivery = Delivery {
                    consumer_seq: open.consumer_sequence,
                    stream_seq: sequence,
                    deliveries: open.deliveries,
                };
                removals.push((consumer.config().name.clone(), delivery));
            }
            true
        });
        self.removals = removals;
        work
    }

    /// See [`Consumer::note_lost`].
    pub(crate) fn note_lost(&mut self, lost: &Runs) {
        self.change_all(|_, consumer| consumer.note_lost(lost));
    }

    /// Notes that a purge of `pattern` has left no message up to the sequence `all`, no matching
    /// one up to `matching`, and with `is_empty` none at all. The consumers move as in nats-server.
    pub(crate) async fn note_purge(
        &mut self,
        pattern: &str,
        all: u64,
        matching: u64,
        is_empty: bool,
        runtime: &Runtime,
    ) {
        self.held_jobs = self.held_jobs.split_off(&(all + 1));
        for (id, slot) in &mut self.slots {
            let filters = slot.consumer.config().filters();
            runtime
                .pace(10 + filters.len() * (4 + pattern.len() / 4))
                .await;
            let is_purged = |filter: &String| pattern.is_empty() || covers(pattern, filter);
            let is_concerned = |filter| is_purged(filter) || covers(filter, pattern);
            let sequence = match filters {
                [] => all,
                _ if filters.iter().all(is_purged) => matching,
                _ if filters.iter().any(is_concerned) => all,
                _ => 0,
            };
            slot.consumer.note_purge(sequence, is_empty);
            self.schedule.wake(*id, &mut slot.place);
        }
    }

    /// Returns whether any consumer still needs a message.
    pub(crate) fn is_needed(&mut self, sequence: u64, subject: &[u8]) -> bool {
        self.search(subject);
        self.matching.iter().any(|id| self.get(*id).needs(sequence)) || self.absent_copies > 0
    }

    /// Returns a sequence from which on all messages that match a filter are needed.
    pub(crate) fn all_needed_from(&self, filter: &Filter) -> u64 {
        let consumers = self.slots.values().map(|slot| &slot.consumer);
        let covering = consumers.filter(|it| it.filter().is_everything() || it.filter() == filter);
        covering.map(|it| it.cursor.next()).fold(u64::MAX, u64::min)
    }

    /// Works like [`all_needed_from`](Self::all_needed_from) for one subject, and is more exact.
    pub(crate) fn subject_needed_from(&mut self, subject: &[u8]) -> u64 {
        self.search(subject);
        let starts = self.matching.iter().map(|id| self.get(*id).cursor.next());
        starts.fold(u64::MAX, u64::min)
    }

    /// Returns whether a message that one consumer is done with may leave the stream.
    /// If a finished job must stay, `batch` gets what a recovery needs to find it.
    pub(crate) fn release(
        &mut self,
        sequence: u64,
        subject: &[u8],
        retention: Retention,
        batch: &mut Batch,
    ) -> bool {
        if !self.is_needed(sequence, subject) {
            return true;
        }
        let mut consumers = self.matching.iter().map(|id| self.get(*id));
        if retention == Retention::WorkQueue
            && consumers.all(|consumer| consumer.config().feeds_copy() || !consumer.needs(sequence))
        {
            self.hold_job(sequence, batch);
        }
        false
    }

    /// Keeps a finished job, whose consumers the last search has found.
    #[cold]
    fn hold_job(&mut self, sequence: u64, batch: &mut Batch) {
        self.held_jobs.insert(sequence);
        for id in &self.matching {
            if let Some(slot) = self.slots.get_mut(id) {
                slot.consumer.note_held_job(sequence, batch);
            }
        }
    }

    /// Finds the finished jobs that a work queue still has, after its consumers were loaded.
    pub(crate) async fn find_held_jobs(&mut self, store: &mut Store) -> Result<(), Fault> {
        let spans = self
            .slots
            .values()
            .filter_map(|it| it.consumer.finished_span());
        let Some(span) = spans.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()))
        else {
            return Ok(());
        };
        let found = store.scan(span, 20, |entry, subjects| {
            self.search(subjects.name(entry.subject));
            let has_finished = |it: &Consumer| {
                it.finished_span()
                    .is_some_and(|it| it.contains(&entry.sequence))
                    && !it.needs(entry.sequence)
            };
            if self.matching.iter().any(|id| has_finished(self.get(*id))) {
                self.held_jobs.insert(entry.sequence);
            }
            false
        });
        found.await.map(drop)
    }

    /// Returns the messages of a work queue that only mirrors and sources have kept, for another
    /// [`release`](Self::release).
    pub(crate) fn take_held_jobs(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.held_jobs)
    }

    /// Lets the consumers of mirrors and sources follow a change of the retention policy.
    pub(crate) fn adapt_to(&mut self, retention: Retention) {
        self.change_all(|_, consumer| consumer.adapt_to(retention));
    }

    /// Lets the journal get the exact state of all stored consumers from now on.
    pub(crate) fn store_each_change(&mut self) {
        for (id, slot) in &mut self.slots {
            if slot.consumer.is_stored() {
                slot.consumer.store_each_change();
                if slot.consumer.has_unwritten_changes() {
                    self.unwritten.insert(*id);
                }
            }
        }
    }

    /// Returns the subjects of all clients that may wait for a pull, each with its credit.
    pub(crate) fn credits(&self, now: Nanos) -> impl Iterator<Item = (&[u8], Credit)> {
        (self.names.values()).flat_map(move |id| self.get(*id).credits(now))
    }

    /// Forgets all pulls without a status, because the next leader has them.
    pub(crate) fn forget_pulls(&mut self) {
        self.change_all(|_, consumer| consumer.forget_pulls());
    }

    /// Starts the time in which the consumers of mirrors and sources may return.
    pub(crate) fn await_returns(&mut self, now: Nanos) {
        self.returns_until = Some(now + SOURCES_RETURN_WITHIN);
    }

    /// Returns `true` once, when the time of [`await_returns`](Self::await_returns) is over.
    #[inline]
    pub(crate) fn are_returns_overdue(&mut self, now: Nanos) -> bool {
        let end = self.returns_until.take_if(|end| *end <= now);
        end.inspect(|_| self.absent_copies = 0).is_some()
    }

    /// Returns the number of subjects whose subscribers matter.
    pub(crate) fn receiver_count(&self) -> usize {
        self.receivers
    }

    #[inline]
    pub(crate) fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    /// Returns when consumers must be served next.
    pub(crate) fn next_timer(&self) -> Nanos {
        self.schedule
            .next_timer()
            .min(self.returns_until.unwrap_or(NEVER))
    }

    /// Frees the bytes that the consumers have read ahead.
    pub(crate) fn rest(&mut self) {
        self.slots.values_mut().for_each(|slot| slot.reader.rest());
    }

    /// Returns the consumers that have changed since they were served, and that the journal has.
    fn changed_since_served(&self) -> impl Iterator<Item = ConsumerId> {
        let has_changes = |slot: &Slot| slot.consumer.has_unwritten_changes();
        let ready = self.schedule.ready();
        ready.filter(move |id| self.slots.get(id).is_some_and(|slot| has_changes(slot)))
    }

    /// Returns whether the journal lacks changes of consumers.
    #[inline]
    pub(crate) fn has_unwritten_changes(&self) -> bool {
        !self.unwritten.is_empty() || self.changed_since_served().next().is_some()
    }

    /// Returns whether those changes pass over removed messages. Without the removals in the same
    /// batch, a power failure could bring back messages that a consumer never gets.
    pub(crate) fn changes_need_removals(&self) -> bool {
        self.is_any_overtaken
            || self
                .changed_since_served()
                .any(|id| self.get(id).is_overtaken)
    }

    /// Adds the changes since the last call to a batch of the journal.
    pub(crate) fn take_changes(&mut self, batch: &mut Batch) {
        self.is_any_overtaken = false;
        let mut ids = std::mem::take(&mut self.unwritten);
        ids.extend(self.changed_since_served());
        for id in ids {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.consumer.take_changes(batch);
            }
        }
    }

    /// Adds all stored consumers to a snapshot.
    pub(crate) fn write_all(&self, batch: &mut Batch) {
        for id in BTreeSet::from_iter(self.slots.keys()) {
            let consumer = self.get(*id);
            if consumer.is_stored() {
                consumer.write_all(batch);
            }
        }
    }

    /// Panics unless the lists of the table agree with its consumers, and these with the store.
    pub(crate) fn check_invariants(&self, store: &Store) {
        let count = |is_counted: fn(&Slot) -> usize| {
            self.slots.values().map(|it| is_counted(it)).sum::<usize>()
        };
        assert_eq!(self.names.len(), self.slots.len());
        assert_eq!(self.hidden, count(|it| it.consumer.config().direct.into()));
        assert_eq!(
            self.feeding,
            count(|it| it.consumer.config().feeds_copy().into())
        );
        assert_eq!(self.receivers, count(|it| it.receivers));
        assert_eq!(
            self.waiting_to_read.len(),
            count(|it| it.waits_to_read.into())
        );
        assert!(Arc::strong_count(&self.read_permits) <= 1 + READS_MAX);
        let changed = BTreeSet::from_iter(self.changed_since_served());
        for (id, slot) in &self.slots {
            slot.consumer.check_invariants(store);
            let is_listed = self.unwritten.contains(id) || changed.contains(id);
            let is_forgotten = slot.consumer.has_unwritten_changes() && !is_listed;
            assert!(!is_forgotten, "no batch will get the changes of a consumer");
        }
    }
}

/// Serving the clients of the consumers.
impl Consumers {
    /// Subscribes to the subjects of a new consumer, if the stream serves.
    pub(crate) fn subscribe(&self, id: ConsumerId, context: &mut Context) {
        if self.link.is_some() {
            self.get(id).set_subscriptions(id, true, context);
        }
    }

    /// Ends the subscriptions of all consumers.
    pub(crate) fn unsubscribe(&mut self, context: &mut Context) {
        if self.link.take().is_some() {
            for (id, slot) in &self.slots {
                slot.consumer.set_subscriptions(*id, false, context);
            }
        }
    }

    /// Ends the subscriptions and the waiting requests of all consumers.
    ///
    /// This relies on no list or count of the table, so it also works after a panic.
    pub(crate) fn close(self, context: &mut Context) {
        for (id, mut slot) in self.slots {
            slot.consumer.close(id, context);
        }
    }

    /// Ends all consumers here, because another replica may serve them. Their clients get only the
    /// status that lets them ask again.
    pub(crate) fn resign(&mut self, dropped: &BTreeMap<LinkId, Vec<u8>>, context: &mut Context) {
        self.unsubscribe(context);
        for mut slot in self.take().slots.into_values() {
            slot.consumer.resign(dropped, context);
        }
    }

    /// Joins the consumers that recovery has found with the `old` ones, which have the clients.
    ///
    /// A stored consumer gets the state of the journal. A consumer in memory is counted again.
    pub(crate) async fn take_over(
        &mut self,
        old: Self,
        store: &mut Store,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        let recovered = std::mem::replace(self, old);
        let by_name = |slot: Box<Slot>| (slot.consumer.config().name.clone(), slot.consumer);
        let mut stored = BTreeMap::from_iter(recovered.slots.into_values().map(by_name));
        // The old removals are undone, and the old bytes may belong to a file that is gone.
        self.removals = recovered.removals;
        self.held_jobs.extend(recovered.held_jobs);
        for slot in self.slots.values_mut() {
            slot.reader = Reader::default();
        }
        let identity = |it: &Consumer| {
            (
                it.definition().created,
                it.is_stored(),
                it.config().is_push(),
            )
        };
        for id in self.ids() {
            let old = self.get(id);
            let name = &old.config().name;
            let is_same = stored.get(name).map(|new| identity(new) == identity(old));
            if is_same == Some(true)
                && let Some(new) = stored.remove(name)
            {
                self.refilter(id, async |it| it.revert_to(new)).await;
            } else if is_same.is_none() && !old.is_stored() {
                self.refilter(id, async |it| it.recount(None, store).await)
                    .await?;
            } else {
                self.remove(id).close(id, context);
            }
        }
        for consumer in stored.into_values() {
            let id = self.insert(consumer);
            self.subscribe(id, context);
        }
        Ok(())
    }

    /// Lets all consumers compute their timers anew.
    pub(crate) fn wake_all(&mut self) {
        self.change_all(|_, _| {});
    }

    /// Ends the pull requests that some user could no longer make.
    pub(crate) async fn end_denied_pulls(&mut self, changes: &[Narrowing], context: &Context<'_>) {
        for id in self.ids() {
            if let Some(consumer) = self.wake(id) {
                consumer.end_denied_pulls(changes, context).await;
                consumer.review_dead_letters(changes, context).await;
            }
        }
    }

    /// Ends all pull requests and closes all links. The consumers stay.
    pub(crate) fn disconnect(&mut self, context: &mut Context) {
        self.change_all(|_, consumer| consumer.disconnect(status::SERVER_SHUTDOWN, context));
    }

    /// Starts to serve on the current control link of the account.
    pub(crate) fn reconnect(&mut self, context: &mut Context) {
        self.disconnect(context);
        if self.link.replace(context.control()) != Some(context.control()) {
            self.change_all(|id, consumer| consumer.set_subscriptions(id, true, context));
        }
        // No client could connect so far, so all waits start now.
        self.change_all(|_, consumer| consumer.mark_active(context.now()));
        self.await_returns(context.now());
        self.count_absent_copies(context);
    }

    /// Goes on waiting for absent mirrors and sources if a stream of the cluster has been down,
    /// because that may be one of them.
    pub(crate) fn prolong_returns(&mut self, context: &Context) {
        let outage_at = context.account().services().post().outage_at();
        let is_recent = outage_at.is_some_and(|it| context.now() < it + SOURCES_RETURN_WITHIN);
        if context.stream().retention != Retention::Limits
            && (is_recent || self.returns_until.is_some())
        {
            self.count_absent_copies(context);
        }
        if self.absent_copies > 0 {
            self.await_returns(context.now());
        }
    }

    /// Keeps the messages for a mirror or source whose request has been refused.
    pub(crate) fn await_refused_copy(&mut self, context: &Context) {
        self.await_returns(context.now());
        if context.stream().retention != Retention::Limits {
            self.count_absent_copies(context);
            self.absent_copies = self.absent_copies.max(1);
            self.board
                .note_refusal(context.now(), context.now() + SOURCES_RETURN_WITHIN);
        }
    }

    fn count_absent_copies(&mut self, context: &Context) {
        let configs = self.slots.values().map(|slot| slot.consumer.config());
        let present = configs.filter(|it| it.feeds_local_copy()).count();
        let copies = context.account().copy_count(&context.stream().name);
        self.absent_copies = copies.saturating_sub(present);
    }

    #[inline]
    pub(crate) fn has_removals_to_advise(&self) -> bool {
        !self.removals.is_empty()
    }

    /// Publishes an advisory for each open delivery whose message has been removed.
    #[cold]
    pub(crate) fn advise_of_removals(&mut self, context: &mut Context) {
        for (name, delivery) in std::mem::take(&mut self.removals) {
            let event = ConsumerEvent::Terminated(delivery, "Unacknowledged message was deleted");
            context.gate().advise_of(&name, event);
        }
    }

    /// Asks again for the subscribers of all deliver subjects and watched inboxes.
    pub(crate) fn ask_all(&mut self, store: &Store, context: &Context) {
        for (id, slot) in &mut self.slots {
            slot.consumer.check_interest(store.last(), context);
            if slot.consumer.is_asking() && !std::mem::replace(&mut slot.is_blocked, true) {
                self.blocked.push(*id);
            }
        }
    }

    /// Wakes the consumers whose time has come or that were blocked.
    pub(crate) fn wake_waiting(&mut self, now: Nanos) {
        for id in self.blocked.drain(..) {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.is_blocked = false;
                self.schedule.wake(id, &mut slot.place);
            }
        }
        while let Some(id) = self.schedule.pop_due(now) {
            if let Some(slot) = self.slots.get_mut(&id) {
                self.schedule.fire(id, &mut slot.place);
            }
        }
    }

    fn has_read_permit(&self) -> bool {
        Arc::strong_count(&self.read_permits) <= READS_MAX
    }

    /// Returns the next consumer to serve, and whether the next disk job is its.
    #[inline]
    fn next_to_serve(&mut self) -> Option<(ConsumerId, bool)> {
        if let Some(id) = self.schedule.pop_ready() {
            return Some((id, self.waiting_to_read.is_empty()));
        } else if self.waiting_to_read.is_empty() || !self.has_read_permit() {
            return None;
        }
        let id = self.waiting_to_read.pop_front()?;
        self.slots.get_mut(&id)?.waits_to_read = false;
        Some((id, true))
    }

    /// Serves the consumers that have been woken. Stops at one that has a need.
    pub(crate) async fn serve(
        &mut self,
        store: &mut Store,
        context: &mut Context<'_>,
    ) -> Result<Option<Need>, Fault> {
        while let Some((id, is_next_to_read)) = self.next_to_serve() {
            let Some(slot) = self.slots.get_mut(&id) else {
                continue;
            };
            slot.place.leave_queue();
            let consumer = &mut slot.consumer;
            let served = consumer
                .serve(store, &mut slot.reader, context, &mut self.scratch)
                .await;
            let (timer, wait) = served.inspect_err(|_| self.schedule.wake(id, &mut slot.place))?;
            if let Wait::Disk(sequence) = wait {
                if is_next_to_read && Arc::strong_count(&self.read_permits) <= READS_MAX {
                    store.fetch(sequence, &mut slot.reader, self.read_permits.clone());
                } else if !std::mem::replace(&mut slot.waits_to_read, true) {
                    self.waiting_to_read.push_back(id);
                }
            }
            let is_blocked = wait == Wait::Room
                || consumer.is_asking()
                || slot.reader.is_busy()
                || consumer.sender.is_busy();
            if is_blocked && !std::mem::replace(&mut slot.is_blocked, true) {
                self.blocked.push(id);
            }
            if consumer.has_unwritten_changes() {
                self.unwritten.insert(id);
                self.is_any_overtaken |= consumer.is_overtaken;
            }
            self.receivers -= std::mem::replace(&mut slot.receivers, consumer.subject_count());
            self.receivers += slot.receivers;
            self.state_bytes -= std::mem::replace(&mut slot.state_bytes, consumer.state_bytes());
            self.state_bytes += slot.state_bytes;
            slot.row.update(consumer);
            let (need, inactive_at) = match consumer.timer(&context.stream().name) {
                _ if is_blocked => (Need::Deletion(id), NEVER),
                None => (Need::Deletion(id), consumer.inactive_at()),
                Some(timer) => {
                    let (duty, time) = consumer.next_duty(timer, context);
                    (Need::Timer(id, duty), time)
                }
            };
            if inactive_at <= context.now() {
                return Ok(Some(need));
            }
            let letters_at = consumer.dead_letters_at();
            if letters_at <= context.now() {
                self.schedule.wake(id, &mut slot.place);
                return Ok(Some(Need::DeadLetters(id)));
            }
            self.schedule
                .wake_at(id, &mut slot.place, timer.min(inactive_at).min(letters_at));
            context.runtime().pace(20 + slot.receivers).await;
        }
        Ok(None)
    }
}
