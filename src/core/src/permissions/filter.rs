//! Filter for messages that match a subscription, but that its user may not receive.

use std::sync::Arc;

use super::pattern_tree::{PatternTree, QueueScope};
use crate::subject;

/// Filter on a wildcard subscription that blocks messages the user is not permitted to receive.
#[derive(Debug)]
pub struct DeliveryFilter {
    /// Subjects that the user may not receive.
    denied: Arc<PatternTree>,
    /// Queue group of the subscription, if the deny list names any queue groups.
    queue: Option<Box<[u8]>>,
}

impl DeliveryFilter {
    pub(super) fn new(denied: Arc<PatternTree>, queue: Option<&[u8]>) -> Self {
        DeliveryFilter {
            denied,
            queue: queue.map(Box::from),
        }
    }

    /// Returns whether this filter blocks messages published to `subject`.
    ///
    /// # Cost
    /// One deny list lookup, typically tens of nanoseconds.
    pub fn denies(&self, subject: &[u8]) -> bool {
        self.denied
            .matching(subject, |scope| applies_to(scope, self.queue.as_deref()))
    }
}

/// Returns whether a deny entry applies to a subscription in the queue group `queue`.
///
/// An entry that names queue groups applies only to members of those groups.
pub(super) fn applies_to(denial: &QueueScope, queue: Option<&[u8]>) -> bool {
    denial.is_plain
        || queue.is_some_and(|queue| {
            let is_match = |pattern: &[u8]| pattern == queue || subject::matches(pattern, queue);
            denial.queues.iter().any(|pattern| is_match(pattern))
        })
}
