//! The reply subjects that the gateways of a hub have wrapped as
//! `_GR_.<cluster>.<server>.<subject>`.
//!
//! Clients see the plain subject. A quick reply must get its wrapping back, because it can overtake
//! the interest of the requester.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use crate::time::Time;

/// Time for which a wrapping is kept. Source: nats-server 2.15.
const LIFETIME: Duration = Duration::from_secs(2);
/// Most memory for the subjects of one connection in bytes. Beyond it, replies stay plain.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The recent wrappings of one connection.
#[derive(Debug, Default)]
pub(crate) struct WrappedReplies {
    by_plain: BTreeMap<Rc<[u8]>, Box<[u8]>>,
    /// The plain subjects with the ends of their lifetimes, oldest first.
    ends: VecDeque<(Time, Rc<[u8]>)>,
    bytes: usize,
}

/// Returns the memory of an entry with its subscription.
fn bytes_of(wrapped: &[u8]) -> usize {
    256 + 4 * wrapped.len()
}

impl WrappedReplies {
    pub(crate) fn get(&self, plain: &[u8]) -> Option<&[u8]> {
        self.by_plain.get(plain).map(|it| &**it)
    }

    /// Returns whether a subject is new, and there is room for it.
    pub(crate) fn takes(&self, plain: &[u8]) -> bool {
        self.bytes < BYTES_MAX && self.get(plain).is_none()
    }

    /// Adds a subject that this table [takes](Self::takes). Returns the end of its lifetime.
    pub(crate) fn add(&mut self, plain: &[u8], wrapped: &[u8], now: Time) -> Time {
        let plain = Rc::from(plain);
        self.bytes += bytes_of(wrapped);
        self.ends.push_back((now + LIFETIME, Rc::clone(&plain)));
        self.by_plain.insert(plain, wrapped.into());
        now + LIFETIME
    }

    pub(crate) fn next_end(&self) -> Option<Time> {
        self.ends.front().map(|it| it.0)
    }

    /// Removes and returns a plain subject whose lifetime has ended.
    pub(crate) fn pop_ended(&mut self, now: Time) -> Option<Rc<[u8]>> {
        let (_, plain) = self.ends.pop_front_if(|it| it.0 <= now)?;
        self.bytes -= bytes_of(&self.by_plain.remove(&plain)?);
        Some(plain)
    }
}
