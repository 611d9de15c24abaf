//! The table of consumers: which one has work, and which ones a message concerns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::deliver::Scratch;
use super::{Consumer, Context};
use crate::api::{AckPolicy, ConsumerConfig, ConsumerEvent, Delivery, Retention, covers};
use crate::commit::Gate;
use crate::format::Batch;
use crate::interface::{LinkId, Nanos};
use crate::links::{Address, Purpose};
use crate::runtime::{IdMap, NEVER, Runtime};
use crate::store::Fault;
use crate::subjects::FilterIndex;

/// Identifier of a consumer in its stream. It is never used again.
pub(crate) type ConsumerId = u64;

/// A consumer with its places in the lists of the table.
struct Slot {
    consumer: Consumer,
    is_ready: bool,
    is_blocked: bool,
    timer: Nanos,
    receivers: usize,
}

impl Slot {
    #[inline]
    fn wake(&mut self, id: ConsumerId, ready: &mut VecDeque<ConsumerId>) {
        if !std::mem::replace(&mut self.is_ready, true) {
            ready.push_back(id);
        }
    }
}

/// All consumers of one stream.
#[derive(Default)]
pub(crate) struct Consumers {
    slots: IdMap<ConsumerId, Box<Slot>>,
    names: BTreeMap<String, ConsumerId>,
    last_id: ConsumerId,
    /// Number of consumers that feed other streams. Lists and limits leave them out.
    hidden: usize,
    filters: FilterIndex,
    /// Result of the last search in `filters`.
    matching: Vec<ConsumerId>,
    /// Work of that search.
    search_work: usize,
    /// Finished messages of a work queue that a mirror or source has not copied yet.
    held_jobs: BTreeSet<u64>,
    /// Consumers that must be served.
    ready: VecDeque<ConsumerId>,
    /// Consumers that wait for room in their link or for an answer about interest.
    blocked: Vec<ConsumerId>,
    timers: BTreeSet<(Nanos, ConsumerId)>,
    /// Consumers whose state differs from that in the journal.
    unwritten: BTreeSet<ConsumerId>,
    /// Number of deliver subjects and waiting pull requests.
    receivers: usize,
    /// The link that has the subscriptions, once the stream serves.
    link: Option<LinkId>,
    scratch: Scratch,
}

/// Adds or removes the subscriptions of a consumer.
fn set_subscriptions(id: ConsumerId, config: &ConsumerConfig, is_present: bool, gate: &mut Gate) {
    let has_acks = config.ack_policy != AckPolicy::None && !config.sourcing;
    let subjects = [
        (Purpose::Pull, "$JS.API.CONSUMER.MSG.NEXT", "", true),
        (Purpose::Acknowledgement, "$JS.ACK", ".>", has_acks),
        (Purpose::FlowControl, "$JS.FC", ".*", config.flow_control),
    ];
    for (purpose, start, end, _) in subjects.into_iter().filter(|(.., is_needed)| *is_needed) {
        let address = Address {
            purpose,
            task: gate.runtime().task(),
            id,
        };
        if is_present {
            gate.links().subscribe(
                gate.control(),
                &format!("{start}.{}.{}{end}", gate.stream(), config.name),
                "",
                address,
            );
        } else {
            gate.links().unsubscribe(gate.control(), address);
        }
    }
    gate.confirm_subscriptions(gate.control());
}

impl Consumers {
    /// Returns the number of consumers that clients see.
    pub(crate) fn count(&self) -> usize {
        self.slots.len() - self.hidden
    }

    pub(crate) fn hidden_count(&self) -> usize {
        self.hidden
    }

    /// Returns the consumers that clients see, ordered by name.
    pub(crate) fn visible(&self) -> impl Iterator<Item = &Consumer> {
        self.names
            .values()
            .map(|id| self.get(*id))
            .filter(|consumer| !consumer.config().direct)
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
        slot.wake(id, &mut self.ready);
        Some(&mut slot.consumer)
    }

    /// Wakes all consumers and changes them.
    fn change_all(&mut self, mut change: impl FnMut(ConsumerId, &mut Consumer)) {
        for (id, slot) in &mut self.slots {
            slot.wake(*id, &mut self.ready);
            change(*id, &mut slot.consumer);
        }
    }

    pub(crate) fn insert(&mut self, consumer: Consumer, gate: &mut Gate) -> ConsumerId {
        self.last_id += 1;
        let id = self.last_id;
        if self.link.is_some() {
            set_subscriptions(id, consumer.config(), true, gate);
        }
        self.filters.set(consumer.filter(), id, true);
        self.names.insert(consumer.config().name.clone(), id);
        self.hidden += usize::from(consumer.config().direct);
        self.slots.insert(
            id,
            Box::new(Slot {
                consumer,
                is_ready: false,
                is_blocked: false,
                timer: NEVER,
                receivers: 0,
            }),
        );
        self.wake(id);
        id
    }

    /// Removes a consumer that exists, and tells its waiting clients.
    pub(crate) fn remove(&mut self, id: ConsumerId, gate: &mut Gate) -> Consumer {
        let Slot {
            mut consumer,
            timer,
            receivers,
            ..
        } = *self.slots.remove(&id).expect("the consumer exists");
        set_subscriptions(id, consumer.config(), false, gate);
        consumer.disconnect("409 Consumer Deleted", gate);
        self.filters.set(consumer.filter(), id, false);
        self.names.remove(&consumer.config().name);
        self.hidden -= usize::from(consumer.config().direct);
        self.receivers -= receivers;
        self.timers.remove(&(timer, id));
        self.unwritten.remove(&id);
        consumer
    }

    /// Changes a consumer in a way that may change its filter.
    async fn refilter<T>(
        &mut self,
        id: ConsumerId,
        change: impl AsyncFnOnce(&mut Consumer) -> T,
    ) -> T {
        let slot = self.slots.get_mut(&id).expect("the consumer exists");
        slot.wake(id, &mut self.ready);
        self.filters.set(slot.consumer.filter(), id, false);
        let result = change(&mut slot.consumer).await;
        self.filters.set(slot.consumer.filter(), id, true);
        result
    }

    pub(crate) async fn update(
        &mut self,
        id: ConsumerId,
        config: ConsumerConfig,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        self.refilter(id, async |consumer| consumer.update(config, context).await)
            .await
    }

    /// Replaces the stored consumers by those that recovery has found, and recounts the others.
    pub(crate) async fn revert_to(
        &mut self,
        mut stored: BTreeMap<String, Consumer>,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        for id in self.ids() {
            let old = self.get(id);
            let identity = |consumer: &Consumer| {
                (
                    consumer.definition().created,
                    consumer.is_stored(),
                    consumer.config().is_push(),
                )
            };
            let is_same = stored
                .get(&old.config().name)
                .map(|new| identity(new) == identity(old));
            if is_same == Some(true)
                && let Some(new) = stored.remove(&old.config().name)
            {
                self.refilter(id, async |consumer| consumer.revert_to(new))
                    .await;
            } else if is_same.is_none() && !old.is_stored() {
                self.refilter(id, async |consumer| consumer.recount(context.store).await)
                    .await?;
            } else {
                self.remove(id, context.gate);
            }
        }
        for consumer in stored.into_values() {
            self.insert(consumer, context.gate);
        }
        Ok(())
    }

    /// Ends all pull requests and closes all links. The consumers stay.
    pub(crate) fn disconnect(&mut self, gate: &mut Gate) {
        self.change_all(|_, consumer| consumer.disconnect("409 Server Shutdown", gate));
    }

    /// Subscribes on a new control link.
    pub(crate) fn reconnect(&mut self, gate: &mut Gate) {
        if self.link.replace(gate.control()) != Some(gate.control()) {
            self.change_all(|id, consumer| set_subscriptions(id, consumer.config(), true, gate));
        }
    }

    /// Starts the waits for `inactive_threshold` anew, because clients could not connect so far.
    pub(crate) fn mark_active(&mut self, now: Nanos) {
        self.change_all(|_, consumer| consumer.mark_active(now));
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
            if let Some(slot) = self.slots.get_mut(id)
                && visit(&mut slot.consumer)
            {
                slot.wake(*id, &mut self.ready);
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

    /// Takes a message from the consumers. With a gate, they publish an advisory if it was open.
    /// Returns the work.
    #[inline]
    pub(crate) fn note_removed(
        &mut self,
        sequence: u64,
        subject: &[u8],
        mut gate: Option<&mut Gate>,
    ) -> usize {
        self.held_jobs.remove(&sequence);
        self.visit(subject, |consumer| {
            let Some(open) = consumer.note_removed(sequence) else {
                return false;
            };
            if let Some(gate) = gate.as_mut().filter(|_| open.consumer_sequence > 0) {
                let delivery = Delivery {
                    consumer_seq: open.consumer_sequence,
                    stream_seq: sequence,
                    deliveries: open.deliveries,
                };
                gate.advise_of(
                    &consumer.config().name,
                    ConsumerEvent::Terminated(delivery, "Unacknowledged message was deleted"),
                );
            }
            true
        })
    }

    /// Notes that a purge of `pattern` has left no message up to the sequence `all`, no matching one
    /// up to `matching`, and with `is_empty` none at all. The consumers move as in nats-server.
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
            slot.wake(*id, &mut self.ready);
        }
    }

    /// Returns whether any consumer still needs a message.
    pub(crate) fn is_needed(&mut self, sequence: u64, subject: &[u8]) -> bool {
        self.search(subject);
        self.matching.iter().any(|id| self.get(*id).needs(sequence))
    }

    /// Returns whether a message that one consumer is done with may leave the stream.
    pub(crate) fn release(&mut self, sequence: u64, subject: &[u8], retention: Retention) -> bool {
        if !self.is_needed(sequence, subject) {
            return true;
        }
        let mut consumers = self.matching.iter().map(|id| self.get(*id));
        if retention == Retention::WorkQueue
            && consumers.all(|consumer| consumer.config().direct || !consumer.needs(sequence))
        {
            self.held_jobs.insert(sequence);
        }
        false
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

    /// Returns the number of subjects whose subscribers matter.
    pub(crate) fn receiver_count(&self) -> usize {
        self.receivers
    }

    /// Asks again for the subscribers of all deliver subjects. A pull waits without a question,
    /// because its client may reconnect before the next message.
    pub(crate) fn ask_all(&mut self, context: &Context) {
        for (id, slot) in &mut self.slots {
            if slot.consumer.config().is_push() {
                slot.consumer.ask(1, context);
            }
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
                slot.wake(id, &mut self.ready);
            }
        }
        while self.timers.first().is_some_and(|(time, _)| *time <= now)
            && let Some((_, id)) = self.timers.pop_first()
            && let Some(slot) = self.slots.get_mut(&id)
        {
            slot.timer = NEVER;
            slot.wake(id, &mut self.ready);
        }
    }

    /// Returns when consumers must be served next.
    pub(crate) fn next_timer(&self) -> Nanos {
        if self.ready.is_empty() {
            self.timers.first().map_or(NEVER, |(time, _)| *time)
        } else {
            0
        }
    }

    /// Serves the consumers that have been woken. Stops at one that has been inactive for too
    /// long, and returns it.
    pub(crate) async fn serve(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<Option<ConsumerId>, Fault> {
        while let Some(id) = self.ready.pop_front() {
            let Some(slot) = self.slots.get_mut(&id) else {
                continue;
            };
            let served = slot.consumer.serve(context, &mut self.scratch).await;
            let (timer, is_blocked) = served.inspect_err(|_| self.ready.push_back(id))?;
            slot.is_ready = false;
            if is_blocked && !std::mem::replace(&mut slot.is_blocked, true) {
                self.blocked.push(id);
            }
            if slot.consumer.has_unwritten_changes() {
                self.unwritten.insert(id);
            }
            self.receivers -=
                std::mem::replace(&mut slot.receivers, slot.consumer.receiver_count());
            self.receivers += slot.receivers;
            let inactive_at = if is_blocked {
                NEVER
            } else {
                slot.consumer.inactive_at()
            };
            if inactive_at <= context.gate.now() {
                return Ok(Some(id));
            } else if timer.min(inactive_at) < slot.timer {
                self.timers.remove(&(slot.timer, id));
                slot.timer = timer.min(inactive_at);
                self.timers.insert((slot.timer, id));
            }
            context.gate.runtime().pace(20 + slot.receivers).await;
        }
        Ok(None)
    }

    /// Returns whether the journal lacks changes of consumers.
    pub(crate) fn has_unwritten_changes(&mut self) -> bool {
        let has_changes = |id: &&ConsumerId| {
            self.slots
                .get(*id)
                .is_some_and(|slot| slot.consumer.has_unwritten_changes())
        };
        self.unwritten.extend(self.ready.iter().filter(has_changes));
        !self.unwritten.is_empty()
    }

    /// Adds all stored consumers to a snapshot, or their changes to another batch.
    pub(crate) fn write(&mut self, batch: &mut Batch, is_snapshot: bool) {
        if is_snapshot {
            self.unwritten.extend(
                self.slots
                    .iter()
                    .filter(|(_, slot)| slot.consumer.is_stored())
                    .map(|(id, _)| id),
            );
        }
        if self.has_unwritten_changes() {
            for id in std::mem::take(&mut self.unwritten) {
                self.slots
                    .entry(id)
                    .and_modify(|slot| slot.consumer.write(batch, is_snapshot));
            }
        }
    }
}
