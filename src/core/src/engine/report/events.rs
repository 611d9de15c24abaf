//! Collects the events for the system account.
//!
//! An event about a client is only recorded if somebody subscribes to its subject. The search for
//! that subject bypasses the cache, so logins leave no trace in the statistics of the
//! subscriptions.

use std::mem;

use super::snapshot;
use crate::accounts::DEFAULT_ACCOUNT;
use crate::client::CloseReason;
use crate::engine::connections::Connections;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::STEP_WORK;
use crate::engine::snapshot::ConnSnapshot;
use crate::engine::{ClientEvent, EventSubject, SystemEvent};
use crate::interest::{AccountId, ConnKey};

/// Events that the caller has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Events {
    queue: Vec<SystemEvent>,
    /// Number of other members and clusters when the events were last taken.
    members: usize,
    /// Buffer for the subject of an event.
    subject: Vec<u8>,
}

impl Events {
    /// Returns whether there may be events. `members` is the number of other members and clusters,
    /// on the shard with the routes.
    #[inline]
    pub(super) fn has_news(&self, connections: &Connections, members: Option<usize>) -> bool {
        !self.queue.is_empty()
            || connections.has_new_logins()
            || members.is_some_and(|members| members != self.members)
    }

    /// Removes and returns all events.
    pub(super) fn take(&mut self, parts: &mut Parts, members: Option<usize>) -> Vec<SystemEvent> {
        self.record_logins(parts);
        if members.is_some_and(|members| mem::replace(&mut self.members, members) != members) {
            self.queue.push(SystemEvent::Members);
        }
        mem::take(&mut self.queue)
    }

    /// Records the logins since the last call. Their connections must not have been released.
    fn record_logins(&mut self, parts: &mut Parts) {
        while let Some(key) = parts.connections.pop_new_login() {
            parts.cx.quota.charge(STEP_WORK);
            let system = parts.cx.config.accounts.system().map(|it| it.id());
            if system == Some(parts.connections[key].account()) {
                self.queue.push(SystemEvent::SystemLogin);
            }
            self.record_seats(parts, key);
            self.record(parts, key, EventSubject::Connect, None);
        }
    }

    /// Records the end of a client, after the logins before it.
    pub(crate) fn record_end(&mut self, parts: &mut Parts, key: ConnKey, reason: CloseReason) {
        if !parts.connections.records_logins() || !parts.connections[key].is_client_or_leaf() {
            return;
        }
        self.record_logins(parts);
        self.record_seats(parts, key);
        if reason == CloseReason::AuthenticationFailure {
            self.record(parts, key, EventSubject::RefusedLogin, Some(reason));
        }
        self.record(parts, key, EventSubject::Disconnect, Some(reason));
    }

    fn record_seats(&mut self, parts: &mut Parts, key: ConnKey) {
        let account = parts.connections[key].login_account_id();
        // As in nats-server 2.15, `$G` has no such event.
        if let Some(account) = account.filter(|&id| id != AccountId::DEFAULT)
            && (self.is_wanted(parts, key, EventSubject::SeatsForServers)
                || self.is_wanted(parts, key, EventSubject::Seats))
        {
            self.queue.push(SystemEvent::Seats(account));
        }
    }

    fn record(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        subject: EventSubject,
        reason: Option<CloseReason>,
    ) {
        if self.is_wanted(parts, key, subject) {
            let client = ConnSnapshot {
                stop: reason.map(|reason| (parts.cx.now, reason)),
                ..snapshot(&parts.connections[key], &parts.interest, 0)
            };
            let account = client.account.name().unwrap_or(DEFAULT_ACCOUNT).into();
            self.queue.push(SystemEvent::Client(Box::new(ClientEvent {
                subject,
                account,
                client,
            })));
        }
    }

    /// Returns whether somebody subscribes to an event about the client with this key.
    fn is_wanted(&mut self, parts: &mut Parts, key: ConnKey, subject: EventSubject) -> bool {
        let config = &parts.cx.config;
        let Some(system) = config.accounts.system().map(|it| it.id()) else {
            return false;
        };
        let account = parts.connections[key].login_account();
        let account = account.name().unwrap_or(DEFAULT_ACCOUNT);
        self.subject.clear();
        for part in subject.parts(account, &config.info.server_id) {
            self.subject.extend_from_slice(part.as_bytes());
        }
        let is_wanted = parts.interest.has_receivers(system, &self.subject);
        parts.cx.charge_interest(&mut parts.interest);
        is_wanted
    }
}
