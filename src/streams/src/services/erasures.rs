//! The erased messages of which the files of nats-server may still have copies.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use super::name::StreamName;
use crate::interface::Nanos;

/// The time of the oldest erased message of each stream.
pub(crate) type ErasedTimes = BTreeMap<StreamName, Nanos>;

/// The erasures that have not been compared with the files of nats-server yet.
#[derive(Default)]
pub(crate) struct Erasures {
    /// Whether the store has such files.
    is_wanted: Cell<bool>,
    times: RefCell<ErasedTimes>,
}

impl Erasures {
    pub(crate) fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.set(is_wanted);
    }

    /// Notes the erasure of a message that was stored at `time`.
    pub(crate) fn note(&self, stream: &StreamName, time: Nanos) {
        if self.is_wanted.get() {
            let mut times = self.times.borrow_mut();
            let oldest = times.entry(stream.clone()).or_insert(time);
            *oldest = time.min(*oldest);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times.borrow().is_empty()
    }

    pub(crate) fn take(&self) -> ErasedTimes {
        self.times.take()
    }
}
