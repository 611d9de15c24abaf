//! The [wrapped](super::Wrapped) reply subjects of the requests that have just arrived.
//!
//! Clients see the plain subject. A quick reply must get its wrapping back, because it can overtake
//! the interest of the requester.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use crate::accounts::AccountId;
use crate::time::Time;

/// Time within which interest reaches the other clusters. Source: nats-server 2.15.
pub(crate) const WRAPPING_TIME: Duration = Duration::from_secs(2);
/// Most bytes for the subjects of one connection. Beyond them, replies follow the interest.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// The recent wrappings of one connection.
#[derive(Debug, Default)]
pub(crate) struct WrappedReplies {
    by_plain: BTreeMap<Rc<[u8]>, (AccountId, Rc<[u8]>)>,
    /// The plain subjects with the ends of their lifetimes, oldest first.
    ends: VecDeque<(Time, Rc<[u8]>)>,
    bytes: usize,
}

/// Returns the memory of an entry with its subscription.
fn bytes_of(wrapped: &[u8]) -> usize {
    256 + 4 * wrapped.len()
}

impl WrappedReplies {
    pub(crate) fn get(&self, account: AccountId, plain: &[u8]) -> Option<Rc<[u8]>> {
        let (_, wrapped) = self.by_plain.get(plain).filter(|it| it.0 == account)?;
        Some(Rc::clone(wrapped))
    }

    /// Returns whether a subject is new, and there is room for it.
    pub(crate) fn takes(&self, plain: &[u8]) -> bool {
        self.bytes < BYTES_MAX && !self.by_plain.contains_key(plain)
    }

    /// Adds a subject that this table [takes](Self::takes). Returns the end of its lifetime.
    pub(crate) fn add(
        &mut self,
        account: AccountId,
        [plain, wrapped]: [&[u8]; 2],
        now: Time,
    ) -> Time {
        let plain = Rc::from(plain);
        self.bytes += bytes_of(wrapped);
        self.ends
            .push_back((now + WRAPPING_TIME, Rc::clone(&plain)));
        self.by_plain.insert(plain, (account, wrapped.into()));
        now + WRAPPING_TIME
    }

    pub(crate) fn next_end(&self) -> Option<Time> {
        self.ends.front().map(|it| it.0)
    }

    /// Removes and returns a plain subject whose lifetime has ended.
    pub(crate) fn pop_ended(&mut self, now: Time) -> Option<Rc<[u8]>> {
        let (_, plain) = self.ends.pop_front_if(|it| it.0 <= now)?;
        self.bytes -= bytes_of(&self.by_plain.remove(&plain)?.1);
        Some(plain)
    }
}
