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
pub use permits::{PermitMemory, ReplySubject};
pub use publish_checker::PublishChecker;
pub use rules::{AccessLists, Entry, Responses, Rules};

use filter::applies_to;
use pattern_tree::PatternTree;

use crate::subject;

/// Permissions of a user, compiled from [`Rules`]. All connections of the user share them.
pub struct Permissions {
    rules: Rules,
    publish: CompiledLists,
    subscribe: CompiledLists,
    /// Message filter for all subscriptions to which no deny entry with a queue group applies. Most
    /// users need only this one.
    filter: Arc<DeliveryFilter>,
}

/// Allowed and denied subjects in a form that can be searched quickly.
struct CompiledLists {
    /// Allowed subjects. `None` allows all subjects.
    allow: Option<PatternTree>,
    deny: Arc<PatternTree>,
}

impl CompiledLists {
    fn new(side: &AccessLists) -> Self {
        CompiledLists {
            allow: side.allow.as_deref().map(PatternTree::new),
            deny: Arc::new(PatternTree::new(&side.deny)),
        }
    }
}

impl Permissions {
    /// Compiles the permission rules of a user.
    ///
    /// # Cost
    /// Builds a tree for each list. The trees need about as much memory as the rules.
    pub fn new(rules: Rules) -> Permissions {
        let subscribe = CompiledLists::new(&rules.subscribe);
        Permissions {
            publish: CompiledLists::new(&rules.publish),
            filter: Arc::new(DeliveryFilter::new(Arc::clone(&subscribe.deny), None)),
            subscribe,
            rules,
        }
    }

    /// Returns the permission rules from which this was compiled.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the limits for replies to received messages, or `None` if there is no permission to
    /// reply.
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
    /// The [module documentation](self) has the rules. A denied subject that only matches a part of
    /// the subscription does not refuse it, but is applied by [`Permissions::filter_for`].
    pub fn may_subscribe(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let CompiledLists { allow, deny } = &self.subscribe;
        allow
            .as_ref()
            .is_none_or(|list| is_covered(list, subject, queue))
            && !deny.matching(subject, |scope| applies_to(scope, queue))
    }

    /// Returns whether the user could receive a message with this subject, with a subscription of
    /// any kind. Wildcards in `subject` are taken literally.
    pub fn may_receive(&self, subject: &[u8]) -> bool {
        let allow = self.subscribe.allow.as_ref();
        allow.is_none_or(|list| list.matching(subject, |_| true)) && !self.denies_receiving(subject)
    }

    /// Returns whether a deny entry withholds the messages that are published to `subject`.
    pub fn denies_receiving(&self, subject: &[u8]) -> bool {
        self.subscribe
            .deny
            .matching(subject, |scope| scope.is_plain)
    }

    /// Returns the size of the denied subscriptions, in tokens. The time of
    /// [`filter_for`](Self::filter_for) for a subject with wildcards depends on it.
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

/// Returns whether an allow list permits a subscription to `subject` in the queue group `queue`.
fn is_covered(list: &PatternTree, subject: &[u8], queue: Option<&[u8]>) -> bool {
    let Some(queue) = queue else {
        return list.covering(subject, |scope| scope.is_plain);
    };
    let (mut is_plain, mut names_queues) = (false, false);
    let fits = |pattern: &[u8]| pattern == queue || covers(pattern, queue);
    list.covering(subject, |scope| {
        is_plain |= scope.is_plain;
        names_queues |= !scope.queues.is_empty();
        scope.queues.iter().any(|pattern| fits(pattern))
    }) || (is_plain && !names_queues)
}

/// Returns whether `pattern` matches every subject that a subscription to `subject` can receive.
/// `subject` must be valid for a subscription.
fn covers(pattern: &[u8], subject: &[u8]) -> bool {
    let (mut wanted, mut given) = (subject::tokens(pattern), subject::tokens(subject));
    loop {
        match (wanted.next(), given.next()) {
            (None, None) => return true,
            (Some(b">"), Some(_)) => return wanted.next().is_none(),
            (Some(b"*"), Some(token)) if token != b">" => {}
            (Some(want), Some(token)) if want == token => {}
            _ => return false,
        }
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permissions").field(&self.rules).finish()
    }
}

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}
