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
//!
//! A deny list also applies to the copies that the server makes of the message of a device.

pub(crate) mod copies;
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

use copies::{any_name, any_topics, is_for_sessions, stored_topic};
use filter::{applies_to, is_covered};
use pattern_tree::{PatternTree, QueueScope};

/// A user's permissions, compiled from [`Rules`] and shared by all of the user's connections.
pub struct Permissions {
    rules: Rules,
    publish: CompiledLists,
    subscribe: CompiledLists,
    /// Default delivery filter of a client, shared by all subscriptions not subject to a
    /// queue-specific deny entry. Most users need no other filter.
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

    fn denies(&self, subject: &[u8], accepts: impl Fn(&QueueScope) -> bool) -> bool {
        any_name(subject, |it| self.deny.matching(it, &accepts))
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
            filter: Arc::new(DeliveryFilter::new(&subscribe.deny, None).for_client()),
            subscribe,
            rules,
        }
    }

    /// Returns permissions that allow all but these subjects.
    pub fn denying(publish: Vec<Entry>, subscribe: Vec<Entry>) -> Permissions {
        let lists = |deny| AccessLists { allow: None, deny };
        Permissions::new(Rules {
            publish: lists(publish),
            subscribe: lists(subscribe),
            responses: None,
        })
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
        (self.publish.allow.as_ref()).is_none_or(|list| list.matching(subject, |_| true))
            && !self.denies_publishing(subject)
    }

    /// Like [`may_publish`](Self::may_publish), for a client. One with a deny list must not talk to
    /// the sessions of devices, which would publish to any topic for it.
    pub fn client_may_publish(&self, subject: &[u8]) -> bool {
        self.may_publish(subject)
            && (self.rules.publish.deny.is_empty() || !is_for_sessions(subject))
    }

    /// Like [`may_publish`](Self::may_publish), for a message that a leaf connection passes on. The
    /// permission for a topic covers its stored copies.
    pub fn leaf_may_publish(&self, subject: &[u8]) -> bool {
        let mut names = [subject].into_iter().chain(stored_topic(subject));
        (self.publish.allow.as_ref()).is_none_or(|list| names.any(|it| list.matching(it, |_| true)))
            && !self.denies_publishing(subject)
    }

    /// Returns whether the deny list blocks the user from publishing to `subject`.
    pub fn denies_publishing(&self, subject: &[u8]) -> bool {
        self.publish.denies(subject, |_| true)
    }

    /// Returns whether either direction has a deny list.
    pub fn has_denials(&self) -> bool {
        !(self.rules.publish.deny.is_empty() && self.rules.subscribe.deny.is_empty())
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
        self.denies_delivery(subject, None)
    }

    /// Like [`denies_receiving`](Self::denies_receiving), for a subscription in the group `queue`.
    pub fn denies_delivery(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        (self.subscribe).denies(subject, |scope| applies_to(scope, queue))
    }

    /// Returns whether the lists may allow publishing to some of the subjects that match `pattern`.
    /// With `has_copies`, the permission for a topic covers its stored copies.
    pub fn may_publish_some(&self, pattern: &[u8], has_copies: bool) -> bool {
        let CompiledLists { allow, deny } = &self.publish;
        (allow.as_ref()).is_none_or(|list| allows_some(list, pattern, has_copies))
            && !any_name(pattern, |it| deny.covering(it, |_| true))
    }

    /// Checks the interest of a leaf connection, which may be wider than the allow list. Returns
    /// `None` if it can receive nothing, and otherwise the filter that it needs, if any. With
    /// `has_copies`, the permission for a topic covers its stored copies.
    pub fn narrow(
        &self,
        subject: &[u8],
        queue: Option<&[u8]>,
        has_copies: bool,
    ) -> Option<Option<Arc<DeliveryFilter>>> {
        let CompiledLists { allow, deny } = &self.subscribe;
        if any_name(subject, |it| {
            deny.covering(it, |scope| applies_to(scope, queue))
        }) {
            return None;
        }
        let Some(allow) = allow.as_ref().filter(|list| {
            crate::subject::has_wildcard(subject) || !is_covered(list, subject, queue)
        }) else {
            return Some(self.filter_for_server(subject, queue));
        };
        let filter = || DeliveryFilter::new(deny, queue).within(allow, has_copies);
        allows_some(allow, subject, has_copies).then(|| Some(Arc::new(filter())))
    }

    /// Returns the size of the subscribe deny list in tokens, which determines the cost of
    /// [`filter_for`](Self::filter_for) on a wildcard subject.
    pub fn denied_tokens(&self) -> usize {
        self.subscribe.deny.node_count()
    }

    /// Returns whether the deny list has a subject that matches `pattern`, for the group `queue`.
    pub fn overlaps_denial(&self, pattern: &[u8], queue: Option<&[u8]>) -> bool {
        (self.subscribe.deny).overlap(pattern, |scope| applies_to(scope, queue))
    }

    /// Returns whether a subscription can match a denied subject, or a copy of one.
    fn needs_filter(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let overlaps = |it: &[u8]| self.overlaps_denial(it, queue);
        !self.rules.subscribe.deny.is_empty()
            && (overlaps(subject) || any_topics(subject, overlaps))
    }

    /// Returns the filter that withholds denied messages from an allowed subscription of a client.
    /// Returns `None` if the subscription cannot match one.
    ///
    /// Subscriptions share one filter unless a deny entry names a queue group.
    pub fn filter_for(&self, subject: &[u8], queue: Option<&[u8]>) -> Option<Arc<DeliveryFilter>> {
        let deny = &self.subscribe.deny;
        let queue = queue.filter(|_| deny.names_queues());
        let matches_sessions =
            !self.rules.subscribe.deny.is_empty() && copies::behind(subject, "$MQTT.").is_some();
        (matches_sessions || self.needs_filter(subject, queue)).then(|| match queue {
            None => Arc::clone(&self.filter),
            Some(_) => Arc::new(DeliveryFilter::new(deny, queue).for_client()),
        })
    }

    /// Like [`filter_for`](Self::filter_for), for another server. Its sessions need their subjects.
    pub fn filter_for_server(
        &self,
        subject: &[u8],
        queue: Option<&[u8]>,
    ) -> Option<Arc<DeliveryFilter>> {
        self.needs_filter(subject, queue)
            .then(|| Arc::new(DeliveryFilter::new(&self.subscribe.deny, queue)))
    }
}

/// Returns whether an allow list has a subject that matches `pattern`.
fn allows_some(list: &PatternTree, pattern: &[u8], has_copies: bool) -> bool {
    let topics = stored_topic(pattern).filter(|_| has_copies);
    let mut names = [pattern].into_iter().chain(topics);
    names.any(|it| list.overlap(it, |_| true))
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
