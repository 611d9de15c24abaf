//! Checks what connections may publish and subscribe to.
//!
//! The permission lists are in `crate::permissions`. After a refusal, the client gets an error and
//! its connection stays open, as in gnatsd 1.2.0.

use std::sync::Arc;

use super::{Connection, Connections, Protocol, Wait};
use crate::accounts::StreamImport;
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::refs::ConnRef;
use crate::engine::schedule::prices::{
    DENIED_TOKEN_WORK, QUOTED_BYTE_WORK, REFUSAL_WORK, STEP_WORK,
};
use crate::engine::schedule::{Class, Job, Step};
use crate::interest::{ConnKey, Interest, Sub, SubId};
use crate::permissions::{DeliveryFilter, Permissions, PublishChecker, ReplySubject};
use crate::quote::{Printable, Quoted};
use crate::subject::{has_wildcard, is_loop_subject, is_valid_subscription};
use crate::time::Time;

/// Prefix of the subjects that only the server publishes to. Clients can subscribe to them. Source:
/// gnatsd 1.2.0.
const SYSTEM_PREFIX: &[u8] = b"_SYS.";

/// Result of checking a subscription: `None` if it is not allowed, and otherwise the filter that
/// keeps denied subjects from it, if it needs one.
pub(crate) type Verdict = Option<Option<Arc<DeliveryFilter>>>;

/// Checks a subscription of a client, and charges the work.
#[inline]
pub(crate) fn subscription_filter(
    cx: &mut Context,
    connection: &Connection,
    subject: &[u8],
    queue: Option<&[u8]>,
) -> Verdict {
    let Some(rights) = &connection.rights else {
        return Some(None);
    };
    if connection.is_for_session(subject) {
        return Some(None);
    }
    let permissions = rights.permissions();
    let tokens = if has_wildcard(subject) {
        permissions.denied_tokens()
    } else {
        0
    };
    cx.quota.charge(subject.len() + tokens * DENIED_TOKEN_WORK);
    permissions
        .may_subscribe(subject, queue)
        .then(|| permissions.filter_for(subject, queue))
}

impl Connection {
    #[inline]
    pub(crate) fn has_permissions(&self) -> bool {
        self.rights.is_some()
    }

    /// Returns the permissions of the connection's user.
    pub(crate) fn permissions(&self) -> Option<&Arc<Permissions>> {
        self.rights.as_ref().map(|rights| rights.permissions())
    }

    /// Returns whether the client may publish to a subject. If this is only allowed as a reply, it
    /// uses up a reply permit.
    #[inline]
    pub(crate) fn may_publish(&mut self, subject: &[u8], now: Time) -> bool {
        !subject.starts_with(SYSTEM_PREFIX)
            && ((self.rights.as_mut()).is_none_or(|rights| rights.allows(subject, now))
                || self.runs_command())
    }

    /// Lets a message that must wait pass [`may_publish`](Self::may_publish) a second time.
    pub(crate) fn allow_again(&mut self, subject: &[u8]) {
        if let Some(rights) = &mut self.rights {
            rights.allow_again(subject);
        }
    }

    /// Returns whether a request of this client may permit its receivers to publish to `reply`
    /// (`allow_responses`).
    ///
    /// The client itself must be allowed to receive on that subject. Otherwise it could grant
    /// access that neither side has.
    pub(crate) fn may_permit_reply(&self, reply: &[u8]) -> bool {
        self.rights
            .as_ref()
            .is_none_or(|rights| rights.permissions().may_receive(reply))
    }

    /// Returns whether the permission lists let the client publish to a subject without a reply
    /// permit.
    pub(crate) fn may_always_publish(&self, subject: &[u8]) -> bool {
        (self.rights.as_ref()).is_none_or(|rights| rights.permissions().client_may_publish(subject))
    }

    /// Permits the client to publish to `reply`, if it has `allow_responses`.
    pub(crate) fn allow_reply(&mut self, reply: &mut ReplySubject<'_>, now: Time) {
        if let Some(rights) = &mut self.rights {
            rights.allow_reply(reply, now);
        }
    }

    /// Returns whether `sub` may get a message for `subject`, although the check against new
    /// permissions and imports may not have reached it yet. `import` is that of its shadow, if the
    /// message is from another account.
    pub(crate) fn may_still_receive(
        &self,
        cx: &mut Context,
        sub: &Sub,
        import: Option<&StreamImport>,
        subject: &[u8],
    ) -> bool {
        if !self.waits_for(Wait::Review) {
            return true;
        }
        let (mut local, mut subject) = (Vec::new(), subject);
        if let Some(import) = import {
            cx.quota.charge(self.streams().len() * STEP_WORK);
            let is_kept = self.streams().iter().any(|other| **other == *import);
            if !is_kept || !import.translate(subject, &mut local) {
                return false;
            }
            subject = &local;
        }
        subscription_filter(cx, self, sub.subject(), sub.queue())
            .is_some_and(|filter| filter.is_none_or(|filter| !filter.denies(subject)))
    }
}

impl Connections {
    /// Checks a subscription of another server. An invalid subject passes, and is reported
    /// elsewhere.
    pub(crate) fn may_export(
        &self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        queue: Option<&[u8]>,
    ) -> Verdict {
        let wire = self.wires.get(key);
        let of_leaf = wire.and_then(|it| it.outbound.as_deref());
        let of_routes = cx.config.cluster.as_ref().and_then(|c| c.export.as_deref());
        let of_routes = of_routes.filter(|_| !self[key].peer.is_gateway());
        match (of_leaf, of_routes) {
            (None, None) => Some(None),
            _ if !is_valid_subscription(subject) => Some(None),
            (Some(lists), _) if is_loop_subject(subject) => {
                Some(lists.filter_for_server(subject, queue))
            }
            (Some(lists), _) => {
                cx.quota
                    .charge(subject.len() + lists.denied_tokens() * DENIED_TOKEN_WORK);
                // A nats-server would take the copy of an allowed topic for a violation.
                lists.narrow(subject, queue, wire.is_some_and(|it| it.has_via))
            }
            (None, Some(export)) => export
                .may_subscribe(subject, queue)
                .then(|| export.filter_for_server(subject, queue)),
        }
    }

    /// Refuses a publish because of its subject, or because of its `reply` subject if that is set.
    #[cold]
    pub(crate) fn refuse_publish(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        reply: Option<&[u8]>,
    ) {
        cx.stats.denied_publishes += 1;
        let (refused, words, name) = match reply {
            None => (Quoted(subject), "to", "Subject"),
            Some(reply) => (Quoted(reply), "with Reply of", "Reply"),
        };
        cx.quota
            .charge(REFUSAL_WORK + refused.0.len() * QUOTED_BYTE_WORK);
        self.send_error(
            cx,
            key,
            &format!("Permissions Violation for Publish {words} {refused}"),
        );
        let user = Quoted(self[key].user_name().as_bytes());
        let names = self[key].jwt_names();
        let text = format_args!("Publish Violation - User {user}, {name} {refused}{names}");
        cx.log.add(Level::Error, &self[key].peer, text);
    }

    #[cold]
    pub(crate) fn refuse_subscription(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        queue: Option<&[u8]>,
        sid: &[u8],
    ) {
        cx.stats.denied_subscriptions += 1;
        let quoted = subject.len() + queue.map_or(0, <[u8]>::len) + sid.len();
        cx.quota.charge(REFUSAL_WORK + quoted * QUOTED_BYTE_WORK);
        let subject = Quoted(subject);
        let mut text = format!("Permissions Violation for Subscription to {subject}");
        let mut logged = String::new();
        // Clients find the refused subscription by its subject and its group.
        if let Some(queue) = queue {
            text += &format!(" using queue {}", Quoted(queue));
            logged = format!(", Queue: {}", Quoted(queue));
        }
        self.send_error(cx, key, &text);
        let (user, sid) = (Quoted(self[key].user_name().as_bytes()), Printable(sid));
        let names = self[key].jwt_names();
        let text = format_args!(
            "Subscription Violation - User {user}, Subject {subject}{logged}, SID {sid}{names}"
        );
        cx.log.add(Level::Error, &self[key].peer, text);
    }

    /// Refuses a subscription that exceeds `max_sub_tokens`.
    #[cold]
    pub(crate) fn refuse_too_many_tokens(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        subject: &[u8],
        sid: &[u8],
    ) {
        cx.quota
            .charge(REFUSAL_WORK + (subject.len() + sid.len()) * QUOTED_BYTE_WORK);
        let (subject, sid) = (Quoted(subject), Printable(sid));
        let text = format!("Permissions Violation for Subscription to {subject}, too many tokens");
        self.send_error(cx, key, &text);
        let text =
            format_args!("Subscription Violation Too Many Tokens - Subject {subject}, SID {sid}");
        cx.log.add(Level::Error, &self[key].peer, text);
    }

    /// Replaces the permissions of a connection. Returns whether they have changed.
    pub(super) fn set_permissions(
        &mut self,
        key: ConnKey,
        permissions: Option<Arc<Permissions>>,
    ) -> bool {
        let connection = self.table.at(key);
        // The reply permits stay if a reload has compiled the same rules again.
        let is_equal = match (connection.rights.as_mut(), &permissions) {
            (Some(rights), Some(new)) => rights.adopt_if_equal(new),
            (rights, new) => rights.is_none() && new.is_none(),
        };
        if is_equal {
            return false;
        }
        let has_permits = permissions
            .as_ref()
            .is_some_and(|p| p.responses().is_some());
        connection.is_watched = (connection.is_traced || has_permits)
            && connection.peer.protocol() == Protocol::Client
            || connection.is_device();
        let checker = |p| {
            Box::new(PublishChecker::with_memory(
                p,
                self.hash_seed,
                &self.permits,
            ))
        };
        connection.client.has_denials = permissions.as_ref().is_some_and(|it| it.has_denials());
        connection.rights = permissions.map(checker);
        true
    }

    /// Checks the subscriptions of a connection against its permissions and its imports.
    pub(super) fn review(&mut self, cx: &mut Context, interest: &mut Interest, key: ConnKey) {
        let connection = self.table.at(key);
        let (conn, count) = (connection.id, connection.subs.len());
        if connection.peer.is_leaf() {
            // A delivery to a server does not look for an unfinished check.
            self.review_some(cx, interest, key, count, usize::MAX);
        } else if connection.waits_for(Wait::Review) {
            // The unfinished check starts again.
            cx.jobs
                .take(|job| matches!(job, Job::Review(other, _) if *other == conn));
            cx.jobs.push(Job::Review(conn, count));
        } else if let left @ 1.. =
            self.review_some(cx, interest, key, count, cx.quota.search_work())
        {
            self[key].wait(Wait::Review);
            self.reload.begin_review();
            cx.jobs.push(Job::Review(conn, left));
        }
    }

    /// Makes a step of [`Job::Review`], which has `left` subscriptions to check.
    pub(crate) fn continue_review(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        conn: ConnRef,
        left: usize,
    ) -> Step {
        if self.find_open(conn).is_some() {
            let work = cx.quota.left().min(cx.quota.search_work());
            if let left @ 1.. = self.review_some(cx, interest, conn.key(), left, work) {
                return Step::Again(Job::Review(conn, left));
            }
            self.wake(cx, conn, Wait::Review, Class::Busy);
        }
        self.reload.end_review(cx);
        Step::Done
    }

    /// Checks the first `count` subscriptions of a connection, until `work` is done. Those that
    /// stay move to the end of its list. Returns how many are left to check.
    pub(crate) fn review_some(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        count: usize,
        work: usize,
    ) -> usize {
        let work_max = cx.quota.spent().saturating_add(work);
        for left in (0..count).rev() {
            // Some may have reached their maximum number of messages in the meantime.
            let Some(id) = self[key].subs.first() else {
                break;
            };
            let sub = interest.sub(id);
            let verdict = match self[key].peer.protocol() {
                Protocol::Route | Protocol::Leaf | Protocol::Gateway => {
                    self.may_export(cx, key, sub.subject(), sub.queue())
                }
                Protocol::Client | Protocol::Mqtt => {
                    subscription_filter(cx, &self[key], sub.subject(), sub.queue())
                }
            };
            match verdict {
                Some(filter) => {
                    interest.set_filter(id, filter);
                    self[key].update_shadows(interest, id, false);
                    interest.rotate(&mut self[key].subs);
                }
                None => self.revoke(cx, interest, key, id),
            }
            cx.quota.charge(STEP_WORK);
            cx.charge_interest(interest);
            if cx.quota.spent() >= work_max {
                return left;
            }
        }
        0
    }

    /// Removes a subscription that is no longer allowed. A client gets an error.
    fn revoke(&mut self, cx: &mut Context, interest: &mut Interest, key: ConnKey, id: SubId) {
        if self[key].peer.kind.has_clients() {
            let sub = interest.sub(id);
            cx.quota
                .charge((sub.subject().len() + sub.sid().len()) * QUOTED_BYTE_WORK);
            let (subject, sid) = (Quoted(sub.subject()), Printable(sub.sid()));
            let text = format!("Permissions Violation for Subscription to {subject} (sid {sid})");
            self.send_error(cx, key, &text);
            let user = Quoted(self.table.at(key).user_name().as_bytes());
            let text = format_args!("Removed sub {subject} for user {user} - not authorized");
            self.reload.log_removal(cx, text);
        }
        interest.remove(&mut self[key].subs, id);
    }
}
