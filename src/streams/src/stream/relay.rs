//! The direct gets and the reads of the API that a leader takes for its successor in a handover.
//!
//! Clients do not repeat a get that has no responders, so the subscriptions of both leaders must
//! overlap. The old one answers none of these gets. It publishes them again, and they stay
//! linearizable because the successor handles them like any other.

use super::subscriptions::Subscriptions;
use crate::api::{StreamConfig, status};
use crate::commit::Gate;
use crate::links::protocol::{self, Message};
use crate::services::{Account, Caller};

/// Bytes of waiting gets from which further ones are refused.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// The subscriptions for direct gets that outlast a reign, and the gets that wait.
#[derive(Default)]
pub(crate) struct Relay {
    subscriptions: Subscriptions,
    /// The gets as operations for the control link.
    waiting: Vec<u8>,
    /// The requests as operations for the link of the API.
    requests: Vec<u8>,
}

impl Relay {
    /// Subscribes to the direct gets of a stream with this configuration.
    pub(crate) fn open(config: &StreamConfig, account: &Account, gate: &mut Gate) -> Self {
        let config = StreamConfig {
            subjects: Vec::new(),
            ..config.clone()
        };
        let mut relay = Self::default();
        relay.subscriptions.update(Some(&config), account, gate);
        relay
    }

    /// Keeps a get for the next [`pass_on`](Self::pass_on).
    pub(crate) fn hold(&mut self, get: Message, account: &Account) {
        if self.waiting.len() < WAITING_BYTES_MAX {
            return get.publish(&mut self.waiting);
        }
        let links = account.services().links();
        if !links.is_congested() {
            let mut out = Vec::new();
            protocol::status(&mut out, get.reply, status::TOO_MANY_REQUESTS, &[]);
            links.send(account.control(), out);
        }
    }

    /// Keeps a request if it only reads, because the successor may get it twice.
    pub(crate) fn hold_request(&mut self, caller: &Caller) {
        if caller.is_read() && self.requests.len() < WAITING_BYTES_MAX {
            caller.repeat("", &mut self.requests);
        }
    }

    /// Unsubscribes, and publishes the gets so far. Some more can still be on their way.
    pub(crate) fn pass_on(&mut self, account: &Account, gate: &mut Gate) {
        self.subscriptions.update(None, account, gate);
        let gets = std::mem::take(&mut self.waiting);
        let services = account.services();
        services.links().send(account.control(), gets);
        let requests = std::mem::take(&mut self.requests);
        services.links().send(services.api_link(), requests);
    }
}
