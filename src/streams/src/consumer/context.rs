//! The surroundings in which consumers serve their clients.

use crate::api::{Retention, StreamConfig};
use crate::commit::Gate;
use crate::interface::{LinkId, Nanos};
use crate::links::Links;
use crate::runtime::Runtime;
use crate::services::{Account, Demand};

/// The time, the services and the gate of a stream, for its consumers.
pub(crate) struct Context<'a> {
    account: &'a Account,
    runtime: &'a Runtime,
    stream: &'a StreamConfig,
    gate: &'a mut Gate,
    /// Messages that a consumer is done with, in a stream whose retention depends on that.
    done: &'a mut Vec<u64>,
}

impl<'a> Context<'a> {
    #[inline]
    pub(crate) fn new(
        account: &'a Account,
        stream: &'a StreamConfig,
        gate: &'a mut Gate,
        done: &'a mut Vec<u64>,
    ) -> Self {
        Self {
            account,
            runtime: account.runtime(),
            stream,
            gate,
            done,
        }
    }

    #[inline]
    pub(crate) fn now(&self) -> Nanos {
        self.runtime.now()
    }

    #[inline]
    pub(crate) fn stream(&self) -> &'a StreamConfig {
        self.stream
    }

    #[inline]
    pub(crate) fn gate(&mut self) -> &mut Gate {
        self.gate
    }

    pub(crate) fn account(&self) -> &'a Account {
        self.account
    }

    #[inline]
    pub(crate) fn runtime(&self) -> &'a Runtime {
        self.runtime
    }

    #[inline]
    pub(super) fn links(&self) -> &'a Links {
        self.account.services().links()
    }

    /// Returns whether the account has so much state that even its readers must wait.
    #[inline]
    pub(super) fn is_overdrawn(&self) -> bool {
        self.account
            .check_allowance(self.stream.storage, Demand::Reading, 1)
            .is_err()
    }

    /// Returns the link on which consumers subscribe and ask for subscribers.
    pub(super) fn control(&self) -> LinkId {
        self.account.control()
    }

    /// Notes that a consumer no longer needs a message.
    #[inline]
    pub(super) fn note_done(&mut self, sequence: u64) {
        if self.stream.retention != Retention::Limits {
            self.done.push(sequence);
        }
    }
}
