//! Filter for messages that match a subscription, but that its user may not receive.

use std::sync::Arc;

use super::copies::{any_name, is_for_sessions, stored_topic};
use super::pattern_tree::{PatternTree, QueueScope};
use crate::subject;

/// Filter on a wildcard subscription that blocks messages the user is not permitted to receive.
#[derive(Debug)]
pub struct DeliveryFilter {
    /// Subjects that the user may not receive.
    denied: Arc<PatternTree>,
    /// The only subjects that it may receive. `None` if these need no check.
    allowed: Option<Arc<PatternTree>>,
    /// Queue group of the subscription, if a list may name queue groups.
    queue: Option<Box<[u8]>>,
    /// Whether an allowed topic has its stored copies allowed, too.
    has_copies: bool,
    /// Whether the subjects on which the sessions of devices talk are blocked.
    hides_sessions: bool,
}

impl DeliveryFilter {
    pub(super) fn new(denied: &Arc<PatternTree>, queue: Option<&[u8]>) -> Self {
        DeliveryFilter {
            denied: Arc::clone(denied),
            allowed: None,
            queue: queue.map(Box::from),
            has_copies: false,
            hides_sessions: false,
        }
    }

    /// Also blocks the subjects of the sessions, whose messages can be of a denied topic.
    pub(super) fn for_client(self) -> Self {
        DeliveryFilter {
            hides_sessions: true,
            ..self
        }
    }

    /// Also blocks the subjects that are not `allowed`. In nats-server, no list allows a subject
    /// with an empty token.
    pub(super) fn within(self, allowed: &Arc<PatternTree>, has_copies: bool) -> Self {
        DeliveryFilter {
            allowed: Some(Arc::clone(allowed)),
            has_copies,
            ..self
        }
    }

    /// Returns whether this filter blocks messages published to `subject`.
    ///
    /// # Cost
    /// One deny list lookup, typically tens of nanoseconds.
    pub fn denies(&self, subject: &[u8]) -> bool {
        let queue = self.queue.as_deref();
        let is_denied = |it: &[u8]| self.denied.matching(it, |scope| applies_to(scope, queue));
        let is_allowed = |list| {
            let topic = || stored_topic(subject).filter(|_| self.has_copies);
            (is_covered(list, subject, queue)
                || topic().is_some_and(|it| is_covered(list, it, queue)))
                && !subject::tokens(subject).any(<[u8]>::is_empty)
        };
        any_name(subject, is_denied)
            || self.hides_sessions && is_for_sessions(subject)
            || !self.allowed.as_deref().is_none_or(is_allowed)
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

/// Returns whether an allow list permits a subscription to `subject` in the queue group `queue`.
pub(super) fn is_covered(list: &PatternTree, subject: &[u8], queue: Option<&[u8]>) -> bool {
    let Some(queue) = queue else {
        return list.covering(subject, |scope| scope.is_plain);
    };
    let (mut is_plain, mut names_queues) = (false, false);
    let fits = |pattern: &[u8]| pattern == queue || subject::covers(pattern, queue);
    list.covering(subject, |scope| {
        is_plain |= scope.is_plain;
        names_queues |= !scope.queues.is_empty();
        scope.queues.iter().any(|pattern| fits(pattern))
    }) || (is_plain && !names_queues)
}
