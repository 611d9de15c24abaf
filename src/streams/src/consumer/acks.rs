//! What a consumer has delivered, and which of those messages are still open.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::{Range, RangeInclusive};

use super::deaths::Deaths;
use super::missing::Missing;
use crate::format::{Batch, ConsumerNote, Position, Progress, Unacknowledged};
use crate::interface::Nanos;
use crate::runtime::{NEVER, Runtime};

/// Value of [`Unacknowledged::due`] for a message in the queue of redeliveries.
const QUEUED: Nanos = 0;

/// Value of [`Unacknowledged::due`] for a dead message.
const DEAD: Nanos = Nanos::MIN;

fn has_deadline(open: &Unacknowledged) -> bool {
    !matches!(open.due, QUEUED | DEAD)
}

/// The durable state of a consumer.
///
/// A message is *open* from its delivery until it is acknowledged, removed or *given up* after
/// `max_deliver` attempts. A *dead* message stays open until its dead letter is stored.
#[derive(Default)]
pub(super) struct AckState {
    position: Position,
    open: BTreeMap<u64, Unacknowledged>,
    /// Messages that are given up, in a stream where a late acknowledgement still removes them.
    given_up: BTreeMap<u64, Unacknowledged>,
    deaths: Deaths,
    missing: Missing,
    /// Consumer sequence of the floor. It is set only while the floor stays before a message that
    /// was given up.
    held_floor: Option<u64>,
    /// Number of [open](AckState) messages with more than one delivery.
    redelivered: u64,
    /// Deadlines of the [open](AckState) messages, with their sequences. An item is outdated if its
    /// message has another deadline or is not open.
    deadlines: BinaryHeap<Reverse<(Nanos, u64)>>,
    latest_deadline: Nanos,
    /// Messages to deliver again. An item is outdated unless its message is [`QUEUED`].
    queue: VecDeque<u64>,
    /// The position in the journal, or `None` if the journal does not have the consumer.
    written: Option<Position>,
    /// Sequences of the messages whose state differs from the journal. Those behind the written
    /// position are left out.
    changed: Vec<u64>,
}

impl AckState {
    pub(super) fn new(
        position: Position,
        unacknowledged: BTreeMap<u64, Unacknowledged>,
        is_written: bool,
    ) -> Self {
        let delivered = unacknowledged
            .into_iter()
            .filter(|(sequence, _)| *sequence <= position.stream_sequence);
        let (given_up, open) = delivered.partition(|(_, message)| message.consumer_sequence == 0);
        let mut acks = Self {
            position,
            open,
            given_up,
            written: is_written.then_some(position),
            ..Self::default()
        };
        acks.redelivered = acks
            .open
            .values()
            .filter(|open| open.deliveries > 1)
            .count() as u64;
        acks.open
            .values_mut()
            .for_each(|open| open.due = open.due.max(1));
        acks.rebuild_deadlines();
        acks
    }

    /// Creates the state that the journal or a backup has.
    pub(super) fn resumed(progress: Progress, is_written: bool) -> Self {
        let mut acks = Self::new(progress.position, progress.unacknowledged, is_written);
        acks.held_floor = progress.held_floor;
        acks.missing = Missing::new(progress.unseen);
        for (sequence, death) in progress.deaths {
            if let Some(open) = acks.open.get_mut(&sequence) {
                open.due = DEAD;
                acks.deaths.resume(sequence, death);
            }
        }
        acks
    }

    pub(super) fn missing(&self) -> &Missing {
        &self.missing
    }

    pub(super) fn missing_mut(&mut self) -> &mut Missing {
        &mut self.missing
    }

    /// Suspends the unacknowledged messages among the `lost` ones.
    pub(super) fn suspend(&mut self, lost: Range<u64>) {
        let messages = self
            .open
            .range(lost.clone())
            .chain(self.given_up.range(lost.clone()));
        for sequence in Vec::from_iter(messages.map(|(sequence, _)| *sequence)) {
            let mut death = self.deaths.by_sequence().get(&sequence).cloned();
            if let Some(death) = &mut death {
                // The receipts for later letters of its series must not count for this one.
                death.series = (death.series ^ lost.start).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
            let message = self.close(sequence).expect("an unacknowledged message");
            self.missing.suspend(sequence, message, death);
        }
    }

    /// Lets all suspended messages count again, and moves the floor before all open ones.
    pub(super) fn resume_suspended(&mut self) {
        while let Some((sequence, mut message, death)) = self.missing.resume() {
            if message.consumer_sequence == 0 {
                self.given_up.insert(sequence, message);
                continue;
            }
            message.due = message.due.max(1);
            if let Some(death) = death {
                message.due = DEAD;
                self.deaths.resume(sequence, death);
            }
            self.redelivered += u64::from(message.deliveries > 1);
            self.open.insert(sequence, message);
        }
        self.rebuild_deadlines();
        if let Some((&first, _)) = self.open.first_key_value() {
            self.lower_floor(first);
        }
    }

    /// Moves the floor before a message that has returned.
    pub(super) fn lower_floor(&mut self, sequence: u64) {
        if self.position.floor >= sequence {
            self.position.floor = sequence - 1;
            self.held_floor = None;
        }
    }

    /// Acknowledges the suspended messages in a range, and returns their sequences.
    #[cold]
    pub(super) fn close_suspended(&mut self, range: RangeInclusive<u64>) -> Vec<u64> {
        let mut closed = Vec::from_iter(self.missing.suspended().range(range).map(|it| *it.0));
        closed.retain(|sequence| self.missing.acknowledge(*sequence));
        closed
            .iter()
            .for_each(|sequence| self.note_change(*sequence));
        closed
    }

    /// Counts the first delivery of a message that has returned behind the position.
    #[cold]
    fn deliver_returned(&mut self, sequence: u64, due: Nanos) {
        let message = Unacknowledged {
            deliveries: 1,
            consumer_sequence: self.position.consumer_sequence,
            due,
        };
        self.open.insert(sequence, message);
        self.postpone(sequence, due);
        self.lower_floor(sequence);
        self.missing.pass_returned(sequence + 1);
    }

    #[inline]
    pub(super) fn deaths(&self) -> &Deaths {
        &self.deaths
    }

    /// See [`Deaths::park`].
    pub(super) fn park(&mut self, number: u64, runtime: &Runtime) -> Option<u64> {
        self.deaths.park(number, runtime)
    }

    /// See [`Deaths::end_series`].
    pub(super) fn end_series(&mut self) {
        self.deaths.end_series();
    }

    /// See [`Deaths::unpark`].
    pub(super) fn unpark(&mut self, runtime: &Runtime) {
        self.deaths.unpark(runtime);
    }

    /// Marks an open or given-up message as dead. Returns `false` if it is neither.
    pub(super) fn mark_dead(
        &mut self,
        sequence: u64,
        termination: Option<&str>,
        runtime: &Runtime,
    ) -> bool {
        if let Some(mut message) = self.given_up.remove(&sequence) {
            message.consumer_sequence = self.consumer_floor().max(1);
            self.redelivered += u64::from(message.deliveries > 1);
            self.position.floor = self.position.floor.min(sequence - 1);
            self.open.insert(sequence, message);
        }
        let Some(open) = self.open.get_mut(&sequence) else {
            return false;
        };
        open.due = DEAD;
        self.deaths.add(sequence, termination, runtime);
        self.note_change(sequence);
        true
    }

    pub(super) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn open_count(&self) -> u64 {
        self.open.len() as u64
    }

    /// Returns the approximate memory of the unacknowledged messages in bytes.
    #[inline]
    pub(super) fn state_bytes(&self) -> u64 {
        let count = self.open.len() + self.given_up.len() + self.missing.suspended().len();
        96 * count as u64 + self.deaths.state_bytes()
    }

    pub(super) fn redelivered_count(&self) -> u64 {
        self.redelivered
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&Unacknowledged> {
        self.open.get(&sequence)
    }

    /// Returns the open and the given-up messages.
    pub(super) fn unacknowledged(&self) -> impl Iterator<Item = (u64, Unacknowledged)> {
        self.open
            .iter()
            .chain(&self.given_up)
            .map(|(sequence, message)| (*sequence, *message))
    }

    pub(super) fn is_unacknowledged(&self, sequence: u64) -> bool {
        self.open.contains_key(&sequence) || self.given_up.contains_key(&sequence)
    }

    pub(super) fn first_unacknowledged(&self) -> Option<u64> {
        self.open
            .keys()
            .take(1)
            .chain(self.given_up.keys().take(1))
            .min()
            .copied()
    }

    /// Returns the consumer sequence of the floor.
    pub(super) fn consumer_floor(&self) -> u64 {
        if let Some(floor) = self.held_floor {
            return floor;
        }
        self.open
            .values()
            .next()
            .map_or(self.position.consumer_sequence, |open| {
                open.consumer_sequence - 1
            })
    }

    fn note_change(&mut self, sequence: u64) {
        if self
            .written
            .is_some_and(|written| sequence <= written.stream_sequence)
        {
            if self.changed.len() == self.changed.capacity() {
                self.changed.sort_unstable();
                self.changed.dedup();
                self.changed.reserve(self.changed.len());
            }
            self.changed.push(sequence);
        }
    }

    /// Counts a delivery. `due` is the end of its wait, or `None` if it needs no acknowledgement.
    #[inline]
    pub(super) fn deliver(&mut self, sequence: u64, due: Option<Nanos>) {
        self.position.consumer_sequence += 1;
        if sequence > self.position.stream_sequence {
            self.position.stream_sequence = sequence;
            let Some(due) = due else {
                return self.position.floor = sequence;
            };
            self.open.insert(
                sequence,
                Unacknowledged {
                    deliveries: 1,
                    consumer_sequence: self.position.consumer_sequence,
                    due,
                },
            );
            self.add_deadline(due, sequence);
        } else if let Some(open) = self.open.get_mut(&sequence) {
            open.deliveries += 1;
            self.redelivered += u64::from(open.deliveries == 2);
            self.queue.pop_front();
            self.postpone(sequence, due.unwrap_or(NEVER));
        } else {
            self.deliver_returned(sequence, due.unwrap_or(NEVER));
        }
    }

    /// Sets the time at which an open message is delivered again.
    pub(super) fn postpone(&mut self, sequence: u64, due: Nanos) {
        if let Some(open) = self.open.get_mut(&sequence) {
            open.due = due;
            self.add_deadline(due, sequence);
            self.note_change(sequence);
        }
    }

    /// Moves the deadlines of all open messages, because `ack_wait` has changed.
    pub(super) fn shift_deadlines(&mut self, shift: Nanos) {
        for (sequence, open) in self
            .open
            .clone()
            .into_iter()
            .filter(|(_, open)| has_deadline(open))
        {
            self.postpone(sequence, open.due.saturating_add(shift).max(1));
        }
        self.rebuild_deadlines();
    }

    /// Makes the queued messages overdue that have had `limit` deliveries, as a restart would.
    pub(super) fn recall_exhausted(&mut self, limit: u64) {
        for sequence in self.queue.clone() {
            if self
                .open
                .get(&sequence)
                .is_some_and(|it| it.due == QUEUED && it.deliveries >= limit)
            {
                self.postpone(sequence, 1);
            }
        }
    }

    fn add_deadline(&mut self, due: Nanos, sequence: u64) {
        self.deadlines.push(Reverse((due, sequence)));
        self.latest_deadline = self.latest_deadline.max(due);
        if self.deadlines.len() > 4 * self.open.len() + 64 {
            self.rebuild_deadlines();
        }
    }

    fn rebuild_deadlines(&mut self) {
        self.deadlines.clear();
        self.deadlines.extend(
            self.open
                .iter()
                .filter(|(_, open)| has_deadline(open))
                .map(|(sequence, open)| Reverse((open.due, *sequence))),
        );
        self.latest_deadline = self
            .deadlines
            .iter()
            .map(|Reverse((due, _))| *due)
            .max()
            .unwrap_or(0);
    }

    /// Returns a lower bound for the next deadline of an acknowledgement.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.deadlines
            .peek()
            .map_or(NEVER, |Reverse((due, _))| *due)
    }

    /// Returns an upper bound for all deadlines of acknowledgements.
    pub(super) fn latest_deadline(&self) -> Nanos {
        self.latest_deadline
    }

    /// Returns the next [open](AckState) message whose deadline has passed. The caller must queue
    /// it or give it up.
    pub(super) fn pop_overdue(&mut self, now: Nanos) -> Option<u64> {
        while self.next_deadline() <= now {
            let Reverse((due, sequence)) = self.deadlines.pop()?;
            if self.get(sequence).is_some_and(|open| open.due == due) {
                return Some(sequence);
            }
        }
        None
    }

    /// Queues an open message for its next delivery.
    pub(super) fn queue(&mut self, sequence: u64) {
        if let Some(open) = self
            .open
            .get_mut(&sequence)
            .filter(|open| open.due != QUEUED)
        {
            open.due = QUEUED;
            self.queue.push_back(sequence);
            self.note_change(sequence);
            if self.queue.len() > 2 * self.open.len() {
                self.queue = self
                    .open
                    .iter()
                    .filter(|(_, open)| open.due == QUEUED)
                    .map(|(sequence, _)| *sequence)
                    .collect();
            }
        }
    }

    /// Returns the open messages that wait for an acknowledgement.
    pub(super) fn with_deadlines(&self) -> Vec<u64> {
        let waiting = self.open.iter().filter(|(_, open)| has_deadline(open));
        waiting.map(|(sequence, _)| *sequence).collect()
    }

    /// Lets the queued messages be delivered in the order of the stream.
    pub(super) fn sort_queue(&mut self) {
        self.queue.make_contiguous().sort_unstable();
    }

    /// Returns the next message to deliver again, with the number of its deliveries so far.
    #[inline]
    pub(super) fn next_queued(&mut self) -> Option<(u64, u64)> {
        loop {
            let sequence = *self.queue.front()?;
            match self.get(sequence) {
                Some(open) if open.due == QUEUED => return Some((sequence, open.deliveries)),
                _ => self.queue.pop_front(),
            };
        }
    }

    /// Returns about how many messages are queued. It is 0 only if there are none.
    pub(super) fn queued_count(&mut self) -> u64 {
        self.next_queued().map_or(0, |_| self.queue.len() as u64)
    }

    /// Forgets a message, and returns its state if it was unacknowledged.
    #[inline]
    pub(super) fn close(&mut self, sequence: u64) -> Option<Unacknowledged> {
        let closed = self
            .take_open(sequence)
            .or_else(|| self.given_up.remove(&sequence))?;
        self.note_change(sequence);
        self.position.floor = match self.open.first_key_value() {
            Some((first, _)) if *first < sequence => return Some(closed),
            Some((first, _)) => first - 1,
            None => self.position.stream_sequence,
        };
        if let Some(next) = self.missing.next_returned() {
            self.lower_floor(next);
        }
        self.held_floor = None;
        Some(closed)
    }

    #[inline]
    fn take_open(&mut self, sequence: u64) -> Option<Unacknowledged> {
        let taken = self.open.remove(&sequence)?;
        self.redelivered -= u64::from(taken.deliveries > 1);
        if taken.due == DEAD {
            self.deaths.remove(sequence);
        }
        if self.open.is_empty() {
            self.latest_deadline = 0;
            self.deadlines.clear();
        }
        Some(taken)
    }

    /// Ends the attempts for an open message, which does not move the floor. With `is_remembered`,
    /// the message stays unacknowledged.
    pub(super) fn give_up(&mut self, sequence: u64, is_remembered: bool) {
        self.held_floor = Some(self.consumer_floor());
        self.note_change(sequence);
        if let Some(open) = self.take_open(sequence).filter(|_| is_remembered) {
            self.given_up.insert(
                sequence,
                Unacknowledged {
                    consumer_sequence: 0,
                    ..open
                },
            );
        }
    }

    /// Passes over all messages up to `sequence`, because a purge has removed them.
    pub(super) fn pass_over(&mut self, sequence: u64) {
        while let Some(first) = self
            .first_unacknowledged()
            .filter(|first| *first <= sequence)
        {
            self.close(first);
        }
        self.position.stream_sequence = self.position.stream_sequence.max(sequence);
        if sequence > self.position.floor {
            self.position.floor = sequence;
            self.held_floor = None;
        }
    }

    /// Moves the position back to `sequence`, because the stream no longer has the messages after
    /// it.
    pub(super) fn rewind(&mut self, sequence: u64) {
        self.go_back_to(sequence);
        self.position.only_last_until = self.position.only_last_until.min(sequence);
    }

    /// Ends `last_per_subject`. No matching message may lie between the position and its end.
    pub(super) fn pass_history(&mut self) {
        self.position.only_last_until = 0;
    }

    /// Lets the messages after `sequence` count as not delivered.
    pub(super) fn go_back_to(&mut self, sequence: u64) {
        self.position.stream_sequence = self.position.stream_sequence.min(sequence);
        self.position.floor = self.position.floor.min(sequence);
    }

    pub(super) fn has_unwritten_changes(&self) -> bool {
        self.written != Some(self.position)
            || !self.changed.is_empty()
            || self.deaths.has_unwritten_changes()
            || self.missing.has_unwritten_changes()
    }

    /// Returns the unacknowledged messages from a sequence on, as the journal has them.
    fn states_from(&self, first: u64) -> impl Iterator<Item = (u64, Option<Unacknowledged>)> {
        let messages = self.open.range(first..).chain(self.given_up.range(first..));
        let messages = messages.chain(self.missing.suspended().range(first..));
        messages.map(|(sequence, message)| (*sequence, Some(*message)))
    }

    /// Returns the position at the last [`take_changes`](Self::take_changes), if any.
    pub(super) fn written(&self) -> Option<Position> {
        self.written
    }

    /// Lets the next batch have the position, even if that does not change.
    pub(super) fn forget_written(&mut self) {
        self.written = None;
    }

    /// Adds the changes since the last call to a batch of the journal, which gets this `position`.
    pub(super) fn take_changes(&mut self, name: &str, position: Position, batch: &mut Batch) {
        let written = self.written.replace(self.position);
        let first_new = written.map_or(0, |written| written.stream_sequence + 1);
        let changed = std::mem::take(&mut self.changed)
            .into_iter()
            .map(|sequence| {
                let state = self.get(sequence).or(self.given_up.get(&sequence));
                (
                    sequence,
                    state.or(self.missing.suspended().get(&sequence)).copied(),
                )
            });
        batch.position(name, position, changed.chain(self.states_from(first_new)));
        self.deaths.take_changes(name, batch);
        self.missing.take_changes(name, batch);
        batch.consumer_notes(name, self.held_floor.map(ConsumerNote::HeldFloor));
    }

    /// Adds the whole state to a snapshot, which gets this `position`.
    pub(super) fn write_all(&self, name: &str, position: Position, batch: &mut Batch) {
        batch.position(name, position, self.states_from(0));
        batch.deaths(name, self.deaths.by_sequence());
        self.missing.write_all(name, batch);
        batch.consumer_notes(name, self.held_floor.map(ConsumerNote::HeldFloor));
    }

    /// Panics unless the counts and the queues agree with the open messages.
    pub(super) fn check_invariants(&self) {
        let Position {
            stream_sequence,
            floor,
            ..
        } = self.position;
        assert!(
            floor <= stream_sequence,
            "the floor is ahead of the deliveries"
        );
        let redelivered = self.open.values().filter(|open| open.deliveries > 1);
        assert_eq!(redelivered.count() as u64, self.redelivered);
        let dead = self.open.iter().filter(|(_, open)| open.due == DEAD);
        assert!(dead.map(|it| it.0).eq(self.deaths.by_sequence().keys()));
        let deadlines = std::collections::BTreeSet::from_iter(self.deadlines.iter().map(|it| it.0));
        for (sequence, open) in &self.open {
            assert!(
                *sequence <= stream_sequence,
                "an open message was never delivered"
            );
            assert!(!self.given_up.contains_key(sequence));
            let will_return = match open.due {
                DEAD => continue,
                QUEUED => self.queue.contains(sequence),
                due => deadlines.contains(&(due, *sequence)),
            };
            assert!(will_return, "an open message is never delivered again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after the deliveries of the messages 1 to 3, due at 10, 20 and 30.
    fn with_three_deliveries() -> AckState {
        let mut acks = AckState::new(Position::default(), BTreeMap::new(), true);
        for sequence in 1..=3 {
            acks.deliver(sequence, Some(10 * sequence.cast_signed()));
        }
        acks
    }

    #[test]
    fn floor_waits_for_the_oldest_open_message() {
        let mut acks = with_three_deliveries();
        let floors = [2, 1, 3].map(|sequence| {
            assert!(acks.close(sequence).is_some());
            acks.check_invariants();
            acks.position().floor
        });
        assert_eq!(floors, [0, 2, 3]);
        assert_eq!(acks.close(2), None);
        assert_eq!(acks.next_deadline(), NEVER);
    }

    #[test]
    fn only_overdue_messages_are_delivered_again() {
        let mut acks = with_three_deliveries();
        acks.postpone(1, 40);
        assert_eq!(acks.pop_overdue(25), Some(2));
        acks.queue(2);
        assert_eq!(acks.pop_overdue(25), None);
        assert_eq!(acks.next_queued(), Some((2, 1)));
        acks.deliver(2, Some(50));
        acks.check_invariants();
        assert_eq!(acks.next_queued(), None);
        assert_eq!(acks.redelivered_count(), 1);
        assert_eq!(acks.position().consumer_sequence, 4);
    }

    #[test]
    fn given_up_message_stays_unacknowledged() {
        let mut acks = with_three_deliveries();
        acks.give_up(1, true);
        assert_eq!(acks.open_count(), 2);
        assert_eq!(acks.position().floor, 0);
        assert!(acks.is_unacknowledged(1));
        assert!(acks.close(1).is_some());
        assert!(!acks.is_unacknowledged(1));
    }

    #[test]
    fn acknowledgement_of_a_written_delivery_is_a_change() {
        let mut acks = with_three_deliveries();
        acks.take_changes("C", acks.position(), &mut Batch::default());
        assert!(!acks.has_unwritten_changes());
        acks.close(2);
        assert!(acks.has_unwritten_changes());
    }
}
