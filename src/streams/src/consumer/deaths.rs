//! The dead messages of a consumer, which wait until a stream has their copies.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::{Batch, Death};
use crate::runtime::Runtime;

/// Most characters of the text after `+TERM` that are kept.
const TERMINATION_CHARS_MAX: usize = 512;

/// The dead messages, in the order of their deaths.
#[derive(Default)]
pub(super) struct Deaths {
    by_sequence: BTreeMap<u64, Death>,
    /// Number and sequence of each message that waits for its turn.
    order: BTreeSet<(u64, u64)>,
    /// Number and sequence of each *parked* message, whose letter is too large for its target.
    parked: BTreeSet<(u64, u64)>,
    /// The series of new deaths, from the first one on.
    series: Option<u64>,
    /// The series of parked messages, in which no letter leaves before the state is loaded again.
    parked_series: Option<u64>,
    last_number: u64,
    /// Highest number that the journal has.
    written: u64,
    /// Approximate memory of all messages in bytes.
    state_bytes: u64,
}

fn state_bytes(death: &Death) -> u64 {
    128 + 2 * death.termination.as_ref().map_or(0, String::len) as u64
}

impl Deaths {
    #[inline]
    pub(super) fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    /// Adds a stored death.
    pub(super) fn resume(&mut self, sequence: u64, death: Death) {
        self.written = self.written.max(death.number);
        self.insert(sequence, death);
    }

    /// Gives a message the next number.
    pub(super) fn add(&mut self, sequence: u64, termination: Option<&str>, runtime: &Runtime) {
        // By the time in the numbers, a target knows its oldest receipts.
        let microseconds = runtime.time_of_day().unsigned_abs() / 1000;
        let death = Death {
            series: *self.series.get_or_insert_with(|| runtime.random()),
            number: microseconds.max(self.last_number + 1),
            termination: termination.map(|it| it.chars().take(TERMINATION_CHARS_MAX).collect()),
        };
        self.insert(sequence, death);
    }

    fn insert(&mut self, sequence: u64, death: Death) {
        self.remove(sequence);
        self.state_bytes += state_bytes(&death);
        self.last_number = self.last_number.max(death.number);
        self.order.insert((death.number, sequence));
        self.by_sequence.insert(sequence, death);
    }

    #[cold]
    pub(super) fn remove(&mut self, sequence: u64) {
        if let Some(death) = self.by_sequence.remove(&sequence) {
            self.order.remove(&(death.number, sequence));
            self.parked.remove(&(death.number, sequence));
            self.state_bytes -= state_bytes(&death);
        }
    }

    /// Parks the message with this number, and returns its sequence. It gets another series,
    /// because the receipt for a later letter would otherwise count for it.
    pub(super) fn park(&mut self, number: u64, runtime: &Runtime) -> Option<u64> {
        let (sequence, mut death) = self.next(number - 1).filter(|it| it.1.number == number)?;
        self.remove(sequence);
        self.last_number += 1;
        death.number = self.last_number;
        death.series = *self.parked_series.get_or_insert_with(|| runtime.random());
        self.parked.insert((death.number, sequence));
        self.state_bytes += state_bytes(&death);
        self.by_sequence.insert(sequence, death);
        Some(sequence)
    }

    /// Gives later deaths another series, so that their receipts count for no earlier one.
    pub(super) fn end_series(&mut self) {
        self.series = None;
    }

    /// Lets the parked messages wait for their turn again, behind all others.
    pub(super) fn unpark(&mut self, runtime: &Runtime) {
        for (_, sequence) in std::mem::take(&mut self.parked) {
            let termination = self.by_sequence[&sequence].termination.clone();
            self.add(sequence, termination.as_deref(), runtime);
        }
    }

    /// Returns the sequences of the parked messages.
    pub(super) fn parked(&self) -> impl ExactSizeIterator<Item = u64> {
        self.parked.iter().map(|(_, sequence)| *sequence)
    }

    /// Returns the number of messages that wait for their turn.
    #[inline]
    pub(super) fn queued_count(&self) -> usize {
        self.order.len()
    }

    /// Returns whether the journal lacks a death or its new number.
    #[inline]
    pub(super) fn has_unwritten_changes(&self) -> bool {
        self.written != self.last_number
    }

    #[inline]
    pub(super) fn by_sequence(&self) -> &BTreeMap<u64, Death> {
        &self.by_sequence
    }

    /// Returns the messages whose numbers are above `number`, with their sequences.
    fn after(&self, number: u64) -> impl Iterator<Item = (&u64, &Death)> {
        let later = self.order.range((number + 1, 0)..);
        later.map(|(_, sequence)| (sequence, &self.by_sequence[sequence]))
    }

    /// Returns the first message whose number is above `number`, with its sequence.
    pub(super) fn next(&self, number: u64) -> Option<(u64, Death)> {
        let (sequence, death) = self.after(number).next()?;
        Some((*sequence, death.clone()))
    }

    /// Adds the deaths since the last call to a batch of the journal.
    pub(super) fn take_changes(&mut self, name: &str, batch: &mut Batch) {
        let parked = self.parked.range((self.written + 1, 0)..);
        let parked = parked.map(|(_, sequence)| (sequence, &self.by_sequence[sequence]));
        batch.deaths(name, self.after(self.written).chain(parked));
        self.written = self.last_number;
    }
}
