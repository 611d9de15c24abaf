//! Permissions of a user: allowed subjects for publishing and subscribing, and messages that are
//! withheld from a subscription.
//!
//! This module contains the compiled form of [`Rules`], and a checker for the messages that a
//! connection publishes. It does not depend on users, connections or configuration files.
//! Publishing is checked in step 3 (admit) of the PUB path. Denied subjects are also applied when a
//! message is delivered.
//!
//! A subject that is both allowed and denied is denied. For subscriptions, the rules are those of
//! nats-server 2.x:
//! - An allow entry must cover the whole subscription.
//! - An allow entry with a queue group does not allow subscriptions without one. If such an entry
//!   covers the subject, entries without a queue group do not allow other groups.
//! - A deny entry refuses a subscription if it matches the text of its subject, including
//!   wildcards.
//!
//! Three rules are stricter than in nats-server 2.x:
//! - An allowed `*` does not cover the `>` of a subscription.
//! - A denied subject is withheld from every subscription with wildcards that matches it, with or
//!   without a queue group. It does not matter whether one of the patterns covers the other.
//! - A denied subject without a queue group applies to all queue groups, even if other entries name
//!   certain groups.

mod decisions;
mod filter;
#[cfg(test)]
mod model;
mod pattern_tree;
mod permits;
mod publish_checker;
mod rules;
mod search_stack;
#[cfg(test)]
pub(crate) mod tests;

use std::fmt;
use std::sync::Arc;

pub use filter::DeliveryFilter;
pub use permits::{PermitMemory, ReplyCopy, ReplySubject};
pub use publish_checker::PublishChecker;
pub use rules::{AccessLists, Entry, Responses, Rules};

use filter::{applies_to, is_covered};
use pattern_tree::PatternTree;

/// A user's permissions, compiled from [`Rules`] and shared by all of the user's connections.
pub struct Permissions {
    rules: Rules,
    publish: CompiledLists,
    subscribe: CompiledLists,
    /// Default delivery filter, shared by all subscriptions not subject to a queue-specific deny
    /// entry. Most users need no other filter.
    filter: Arc<DeliveryFilter>,
    memory_bytes: usize,
}

/// Allow and deny lists, compiled for fast lookup.
struct CompiledLists {
    /// Allowed subjects. `None` allows all subjects.
    allow: Option<Arc<PatternTree>>,
    deny: Arc<PatternTree>,
}

impl CompiledLists {
    fn new(side: &AccessLists) -> Self {
        CompiledLists {
            allow: side.allow.as_deref().map(PatternTree::new).map(Arc::new),
            deny: Arc::new(PatternTree::new(&side.deny)),
        }
    }

    fn memory_bytes(&self) -> usize {
        let trees = self.allow.iter().chain([&self.deny]);
        trees.map(|it| it.memory_bytes()).sum()
    }
}

impl Permissions {
    /// Compiles the permission rules of a user.
    ///
    /// # Cost
    /// Builds a tree for each list. The trees need about as much memory as the rules.
    pub fn new(rules: Rules) -> Permissions {
        let subscribe = CompiledLists::new(&rules.subscribe);
        let publish = CompiledLists::new(&rules.publish);
        let rule_bytes = rules.publish.memory_bytes() + rules.subscribe.memory_bytes();
        let tree_bytes = publish.memory_bytes() + subscribe.memory_bytes();
        Permissions {
            memory_bytes: size_of::<Self>() + rule_bytes + tree_bytes,
            publish,
            filter: Arc::new(DeliveryFilter::new(Arc::clone(&subscribe.deny), None)),
            subscribe,
            rules,
        }
    }

    /// Returns the memory of the rules and their compiled form in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the rules that these permissions were compiled from.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the user's `allow_responses` limits, or `None` if that permission is not granted.
    pub fn responses(&self) -> Option<Responses> {
        self.rules.responses
    }

    /// Returns whether the permission lists allow publishing to `subject`. Wildcards in `subject`
    /// are taken literally.
    ///
    /// Queue groups in the entries are ignored. Use [`PublishChecker`] to check the messages of a
    /// connection.
    pub fn may_publish(&self, subject: &[u8]) -> bool {
        let CompiledLists { allow, deny } = &self.publish;
        allow
            .as_ref()
            .is_none_or(|list| list.matching(subject, |_| true))
            && !deny.matching(subject, |_| true)
    }

    /// Returns whether the user may subscribe to `subject` in the queue group `queue`. `subject`
    /// must be valid.
    ///
    /// A subscription that only partly overlaps the deny list is allowed, and its messages are
    /// filtered by [`Permissions::filter_for`]. See the [module documentation](self) for the full
    /// rules.
    pub fn may_subscribe(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        (self.subscribe.allow.as_ref()).is_none_or(|list| is_covered(list, subject, queue))
            && !self.denies_delivery(subject, queue)
    }

    /// Returns whether any permitted subscription could receive a message published to `subject`.
    /// Wildcards in `subject` are taken literally.
    pub fn may_receive(&self, subject: &[u8]) -> bool {
        let allow = self.subscribe.allow.as_ref();
        allow.is_none_or(|list| list.matching(subject, |_| true)) && !self.denies_receiving(subject)
    }

    /// Returns whether the deny list blocks the user from receiving messages published to
    /// `subject`.
    pub fn denies_receiving(&self, subject: &[u8]) -> bool {
        self.subscribe
            .deny
            .matching(subject, |scope| scope.is_plain)
    }

    /// Like [`denies_receiving`](Self::denies_receiving), for a subscription in the group `queue`.
    pub fn denies_delivery(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        (self.subscribe.deny).matching(subject, |scope| applies_to(scope, queue))
    }

    /// Returns whether the lists may allow publishing to some of the subjects that match `pattern`.
    pub fn may_publish_some(&self, pattern: &[u8]) -> bool {
        let CompiledLists { allow, deny } = &self.publish;
        allow
            .as_ref()
            .is_none_or(|list| list.overlap(pattern, |_| true))
            && !deny.covering(pattern, |_| true)
    }

    /// Checks the interest of a leaf connection, which may be wider than the allow list. Returns
    /// `None` if it can receive nothing, and otherwise the filter that it needs, if any.
    pub fn narrow(
        &self,
        subject: &[u8],
        queue: Option<&[u8]>,
    ) -> Option<Option<Arc<DeliveryFilter>>> {
        let CompiledLists { allow, deny } = &self.subscribe;
        if deny.covering(subject, |scope| applies_to(scope, queue)) {
            return None;
        }
        let Some(allow) = allow.as_ref().filter(|list| {
            crate::subject::has_wildcard(subject) || !is_covered(list, subject, queue)
        }) else {
            return Some(self.filter_for(subject, queue));
        };
        let filter = || DeliveryFilter::new(Arc::clone(deny), queue).within(allow);
        allow
            .overlap(subject, |_| true)
            .then(|| Some(Arc::new(filter())))
    }

    /// Returns the size of the subscribe deny list in tokens, which determines the cost of
    /// [`filter_for`](Self::filter_for) on a wildcard subject.
    pub fn denied_tokens(&self) -> usize {
        self.subscribe.deny.node_count()
    }

    /// Returns the filter that withholds denied messages from an allowed subscription. Returns
    /// `None` if the subscription cannot match a denied subject.
    ///
    /// Subscriptions share one filter unless a deny entry names a queue group.
    pub fn filter_for(&self, subject: &[u8], queue: Option<&[u8]>) -> Option<Arc<DeliveryFilter>> {
        let deny = &self.subscribe.deny;
        let queue = queue.filter(|_| deny.names_queues());
        deny.overlap(subject, |scope| applies_to(scope, queue))
            .then(|| match queue {
                None => Arc::clone(&self.filter),
                Some(_) => Arc::new(DeliveryFilter::new(Arc::clone(deny), queue)),
            })
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permissions").field(&self.rules).finish()
    }
}

impl Eq for Permissions {}

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}
