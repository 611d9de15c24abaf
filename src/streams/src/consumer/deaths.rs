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
    /// Number and sequence of each message.
    order: BTreeSet<(u64, u64)>,
    /// The series of new deaths, from the first one on.
    series: Option<u64>,
    last_number: u64,
    /// Highest number that the journal has.
    written: u64,
}

impl Deaths {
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
        self.last_number = self.last_number.max(death.number);
        self.order.insert((death.number, sequence));
        self.by_sequence.insert(sequence, death);
    }

    #[cold]
    pub(super) fn remove(&mut self, sequence: u64) {
        if let Some(death) = self.by_sequence.remove(&sequence) {
            self.order.remove(&(death.number, sequence));
        }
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
        batch.deaths(name, self.after(self.written));
        self.written = self.last_number;
    }
}
