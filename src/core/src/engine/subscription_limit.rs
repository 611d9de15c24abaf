//! Limits of the subscriptions of a client: their number and their memory.

use super::log::Level;
use super::{Engine, Limits};
use crate::interest::ConnKey;
use crate::meter::VISIT_WORK;
use crate::proto::ProtocolError;

impl Limits {
    /// Returns an error if a client with `count` subscriptions using `bytes` of memory may not add
    /// another.
    #[inline]
    fn subscription_error(&self, count: usize, bytes: usize) -> Option<ProtocolError> {
        let is_reached = |held, max| max > 0 && held >= max;
        if is_reached(count, self.subscriptions_max) {
            Some(ProtocolError::MaxSubscriptions)
        } else if is_reached(bytes, self.subscription_bytes_max) {
            Some(ProtocolError::MaxSubscriptionBytes)
        } else {
            None
        }
    }
}

impl Engine {
    /// Refuses a new subscription if its client has reached a limit. Returns whether it was
    /// refused.
    #[inline]
    pub(super) fn refuse_surplus_subscription(&mut self, key: ConnKey) -> bool {
        let subs = self
            .connections
            .find(key)
            .map(|connection| &connection.subs);
        let limits = &self.config.limits;
        subs.is_some_and(|subs| {
            limits
                .subscription_error(subs.len(), subs.memory_bytes())
                .is_some()
        }) && self.refuse_unless_expired(key)
    }

    /// Refuses a new subscription if the client is at its limit even after discounting expired
    /// subscriptions that are awaiting removal.
    #[cold]
    fn refuse_unless_expired(&mut self, key: ConnKey) -> bool {
        let Some(connection) = self.connections.find(key) else {
            return false;
        };
        let mut count = connection.subs.len();
        let mut bytes = connection.subs.memory_bytes();
        self.budget
            .charge(self.removals.expired().len() * VISIT_WORK);
        for &(_, id) in self
            .removals
            .expired()
            .iter()
            .filter(|(conn, _)| *conn == key)
        {
            if let Some(sub) = self.interest.find_sub(id)
                && sub.conn() == key
                && sub.is_expired()
            {
                count = count.saturating_sub(1);
                bytes = bytes.saturating_sub(sub.memory_bytes());
            }
        }
        let Some(error) = self.config.limits.subscription_error(count, bytes) else {
            return false;
        };
        let text = error.wire_text();
        self.log
            .add(Level::Error, &connection.peer, format_args!("{text}"));
        self.stats.refused_subscriptions += 1;
        self.enqueue_error(key, text);
        true
    }
}
