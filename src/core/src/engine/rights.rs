//! Checks the permissions of connections to publish and subscribe.
//!
//! The permission lists are in `crate::permissions`. After a refusal, the client gets an error and
//! its connection stays open, as in gnatsd 1.2.0.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Engine;
use super::amounts::{QUOTED_BYTE_WORK, REFUSAL_WORK, REVIEW_WORK};
use super::connection::Job;
use super::log::Level;
use crate::interest::{ConnKey, SubId};
use crate::permissions::{DeliveryFilter, PublishChecker};
use crate::quote::{Printable, Quoted};
use crate::subject::has_wildcard;

/// Prefix of the subjects that only the server publishes to. Clients can subscribe to them. Source:
/// gnatsd 1.2.0.
const SYSTEM_PREFIX: &[u8] = b"_SYS.";
/// Work limit per turn for rechecking a connection's subscriptions after a permission change.
const REVIEW_WORK_MAX: usize = 512 * 1024;
/// Work charged per token in the deny list when checking a wildcard subscription.
const DENIED_TOKEN_WORK: usize = 4;

/// Unfinished check of a connection's subscriptions.
#[derive(Debug)]
struct Review {
    key: ConnKey,
    /// Connection id, because the key can be reused.
    cid: u64,
    /// Number of subscriptions that must still be checked.
    left: usize,
}

/// Connections whose subscriptions are being checked again because their permissions have changed.
#[derive(Debug, Default)]
pub(super) struct Reviews {
    queue: VecDeque<Review>,
}

impl Reviews {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

impl Engine {
    /// Returns whether a connection may publish to a subject. If the publish is only allowed as a
    /// reply, this uses up a reply permit.
    #[inline]
    pub(super) fn may_publish(&mut self, key: ConnKey, subject: &[u8]) -> bool {
        if subject.starts_with(SYSTEM_PREFIX) {
            return false;
        }
        let now = self.now;
        match self.connections.find_mut(key).map(|c| &mut c.rights) {
            Some(Some(rights)) => rights.allows(subject, now),
            _ => true,
        }
    }

    #[cold]
    pub(super) fn refuse_publish(&mut self, key: ConnKey, subject: &[u8]) {
        self.budget
            .charge(REFUSAL_WORK + subject.len() * QUOTED_BYTE_WORK);
        let subject = Quoted(subject);
        self.enqueue_error(
            key,
            &format!("Permissions Violation for Publish to {subject}"),
        );
        if let Some(connection) = self.connections.find(key) {
            let user = Quoted(connection.user_name().as_bytes());
            let text = format_args!("Publish Violation - User {user}, Subject {subject}");
            self.log.add(Level::Error, &connection.peer, text);
        }
    }

    /// Refuses a publish because of its reply subject, see
    /// [`is_reserved_reply`](crate::subject::is_reserved_reply).
    #[cold]
    pub(super) fn refuse_reply(&mut self, key: ConnKey, reply: &[u8]) {
        self.budget
            .charge(REFUSAL_WORK + reply.len() * QUOTED_BYTE_WORK);
        let reply = Quoted(reply);
        self.enqueue_error(
            key,
            &format!("Permissions Violation for Publish with Reply of {reply}"),
        );
        if let Some(connection) = self.connections.find(key) {
            let user = Quoted(connection.user_name().as_bytes());
            let text = format_args!("Publish Violation - User {user}, Reply {reply}");
            self.log.add(Level::Error, &connection.peer, text);
        }
    }

    #[cold]
    pub(super) fn refuse_subscription(
        &mut self,
        key: ConnKey,
        subject: &[u8],
        queue: Option<&[u8]>,
        sid: &[u8],
    ) {
        let quoted = subject.len() + queue.map_or(0, <[u8]>::len) + sid.len();
        self.budget.charge(REFUSAL_WORK + quoted * QUOTED_BYTE_WORK);
        let subject = Quoted(subject);
        let mut text = format!("Permissions Violation for Subscription to {subject}");
        let mut logged = String::new();
        // Clients find the refused subscription by its subject and its group.
        if let Some(queue) = queue {
            text += &format!(" using queue {}", Quoted(queue));
            logged = format!(", Queue: {}", Quoted(queue));
        }
        self.enqueue_error(key, &text);
        if let Some(connection) = self.connections.find(key) {
            let user = Quoted(connection.user_name().as_bytes());
            let sid = Printable(sid);
            let text = format_args!(
                "Subscription Violation - User {user}, Subject {subject}{logged}, SID {sid}"
            );
            self.log.add(Level::Error, &connection.peer, text);
        }
    }

    /// Checks all subscriptions of a connection after its permissions changed.
    ///
    /// Subscriptions that are no longer allowed are removed, and the client gets an error for each.
    /// The rest get new delivery filters. If the work exceeds [`REVIEW_WORK_MAX`], the connection
    /// is paused while the check continues in later turns.
    ///
    /// # Cost
    /// Visits the unfinished checks if the connection already has one, which is replaced.
    pub(super) fn review_subscriptions(&mut self, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let count = connection.subs.len();
        let left = self.review_some(key, count);
        if left > 0
            && let Some(connection) = self.connections.find_mut(key)
        {
            let cid = connection.peer.cid;
            if connection.jobs.contains(Job::Review) {
                self.reviews.queue.retain(|review| review.cid != cid);
            }
            connection.jobs.insert(Job::Review);
            self.reviews.queue.push_back(Review { key, cid, left });
            self.updates.is_active = true;
        }
    }

    /// Continues checking subscriptions against changed permissions.
    pub(super) fn continue_reviews(&mut self) {
        let Some(Review { key, cid, left }) = self.reviews.queue.pop_front() else {
            return;
        };
        let connection = self.connections.find(key);
        let connection = connection.filter(|c| c.peer.cid == cid && c.is_open());
        if !connection.is_some_and(|c| c.jobs.contains(Job::Review)) {
            return;
        }
        let left = self.review_some(key, left);
        if left > 0 {
            self.reviews.queue.push_front(Review { key, cid, left });
        } else if let Some(connection) = self.connections.find_mut(key) {
            connection.jobs.remove(Job::Review);
            self.mark_ready(key);
        }
    }

    /// Rechecks permissions for a connection's first `count` subscriptions, moving those still
    /// allowed to the end of its list. Stops at [`REVIEW_WORK_MAX`] and returns the number left
    /// unchecked.
    fn review_some(&mut self, key: ConnKey, count: usize) -> usize {
        let work_max = self.budget.spent() + REVIEW_WORK_MAX.min(self.config.limits.turn_work);
        for done in 0..count {
            if self.budget.spent() >= work_max {
                return count - done;
            }
            // Some may have reached their maximum number of messages in the meantime.
            let Some(id) = self.connections.find(key).and_then(|c| c.subs.first()) else {
                break;
            };
            if self.review(key, id)
                && let Some(connection) = self.connections.find_mut(key)
            {
                self.interest.rotate(&mut connection.subs);
            }
            self.budget.charge(REVIEW_WORK);
            self.charge_interest();
        }
        0
    }

    /// Checks a subscription against changed permissions before it receives a message, unless the
    /// ongoing check of its connection has already reached it.
    pub(super) fn review_early(&mut self, key: ConnKey, id: SubId) {
        let connection = self.connections.find(key);
        // The first step of the check may have removed the subscription.
        let exists = self
            .interest
            .find_sub(id)
            .is_some_and(|sub| sub.conn() == key);
        if exists && connection.is_some_and(|c| c.jobs.contains(Job::Review)) {
            self.review(key, id);
        }
    }

    /// Applies the current permissions to a subscription. If they do not allow it, this removes the
    /// subscription and returns `false`.
    fn review(&mut self, key: ConnKey, id: SubId) -> bool {
        if self.is_cluster_shard() {
            return self.review_route_subscription(key, id);
        }
        let rights = self.connections.find(key).and_then(|c| c.rights.as_deref());
        let sub = self.interest.sub(id);
        self.budget.charge(check_work(rights, sub.subject()));
        if let Some(filter) = subscription_filter(rights, sub.subject(), sub.queue()) {
            self.interest.set_filter(id, filter);
            return true;
        }
        let (subject, sid) = (sub.subject().to_vec(), sub.sid().to_vec());
        self.end_subscription(key, id, &subject, &sid);
        false
    }

    fn end_subscription(&mut self, key: ConnKey, id: SubId, subject: &[u8], sid: &[u8]) {
        self.budget
            .charge((subject.len() + sid.len()) * QUOTED_BYTE_WORK);
        let (subject, sid) = (Quoted(subject), Printable(sid));
        self.enqueue_error(
            key,
            &format!("Permissions Violation for Subscription to {subject} (sid {sid})"),
        );
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let user = Quoted(connection.user_name().as_bytes());
        let text = format_args!("Removed sub {subject} for user {user} - not authorized");
        self.updates.log_removal(&mut self.log, text);
        self.interest.remove(&mut connection.subs, id);
    }
}

/// Returns the work to charge for a call to [`subscription_filter`].
#[inline]
pub(super) fn check_work(rights: Option<&PublishChecker>, subject: &[u8]) -> usize {
    match rights {
        None => 0,
        Some(_) if !has_wildcard(subject) => subject.len(),
        Some(rights) => subject.len() + rights.permissions().denied_tokens() * DENIED_TOKEN_WORK,
    }
}

/// Returns the filter that keeps messages on denied subjects from reaching a subscription.
///
/// The outer `Option` is `None` if `rights` do not allow the subscription at all. The inner one is
/// `None` if no filter is needed.
pub(super) fn subscription_filter(
    rights: Option<&PublishChecker>,
    subject: &[u8],
    queue: Option<&[u8]>,
) -> Option<Option<Arc<DeliveryFilter>>> {
    let Some(rights) = rights else {
        return Some(None);
    };
    let permissions = rights.permissions();
    permissions
        .may_subscribe(subject, queue)
        .then(|| permissions.filter_for(subject, queue))
}
