//! The starts of consumers that have no state.
//!
//! nats-server 2.10 stores the position of a consumer with the policy `last` only at its first
//! delivery. The start then follows from the creation time.

use std::cmp::Reverse;

use super::content::{NUMBER_MAX, SavedConsumer};
use crate::api::DeliverPolicy;
use crate::format::Record;

/// Puts each such consumer before the message that was the last one at its creation.
pub(super) struct Starts<'a> {
    /// The consumers that are younger than all records so far, with the oldest at the end.
    waiting: Vec<&'a mut SavedConsumer>,
    /// The sequence before that of the last record.
    position: u64,
}

impl<'a> Starts<'a> {
    pub(super) fn new(without_state: impl Iterator<Item = &'a mut SavedConsumer>) -> Self {
        let mut waiting = Vec::from_iter(without_state.filter(|it| {
            let config = &it.definition.config;
            config.deliver_policy == DeliverPolicy::Last && config.filters().is_empty()
        }));
        waiting.sort_by_key(|it| Reverse(it.definition.created));
        Self {
            waiting,
            position: 0,
        }
    }

    /// Notes the next record of the blocks, also if its message is removed.
    pub(super) fn pass(&mut self, record: &Record) {
        if (1..=NUMBER_MAX).contains(&record.sequence) {
            self.place(|it| it.definition.created < record.time);
            self.position = record.sequence - 1;
        }
    }

    /// Places the consumers that are younger than all records.
    pub(super) fn finish(mut self) {
        self.place(|_| true);
    }

    fn place(&mut self, is_reached: impl Fn(&SavedConsumer) -> bool) {
        while let Some(consumer) = self.waiting.pop_if(|it| is_reached(it)) {
            consumer.position.stream_sequence = self.position;
            consumer.position.floor = self.position;
        }
    }
}
