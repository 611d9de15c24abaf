//! Limits the total size of the lists that clients have not received yet.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// Maximum total size of unsent responses from list endpoints such as `/connz`, in bytes. A single
/// response may exceed it.
const LIST_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long a large response waits for earlier responses to release buffer memory.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Encoded response, ready to be sent.
pub(super) struct EncodedResponse {
    bytes: Vec<u8>,
    /// Memory reserved for a large response, released when the response is dropped.
    reservation: Option<Reservation>,
}

impl EncodedResponse {
    /// Returns the bytes to send.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory in bytes that does not count towards [`LIST_BYTES_MAX`].
    pub(super) fn unreserved_bytes(&self) -> usize {
        self.reservation
            .as_ref()
            .map_or(self.bytes.capacity(), |_| 0)
    }
}

/// Wraps a small response. It does not count towards [`LIST_BYTES_MAX`].
impl From<Vec<u8>> for EncodedResponse {
    fn from(bytes: Vec<u8>) -> Self {
        EncodedResponse {
            bytes,
            reservation: None,
        }
    }
}

/// Limits the memory held by large HTTP responses that are still being sent.
#[derive(Default)]
pub(super) struct MemoryBudget {
    reserved_bytes: Mutex<usize>,
    freed: Condvar,
}

impl MemoryBudget {
    /// Wraps a list. Returns `None` if there is no room for it within [`RESERVE_TIMEOUT`].
    pub(super) fn admit(self: &Arc<Self>, bytes: Vec<u8>) -> Option<EncodedResponse> {
        Some(EncodedResponse {
            reservation: Some(self.reserve(bytes.len(), RESERVE_TIMEOUT)?),
            bytes,
        })
    }

    /// Reserves `bytes` from the [`LIST_BYTES_MAX`] budget, waiting up to `time_max` for room.
    /// Returns `None` on timeout.
    ///
    /// An oversized reservation succeeds if nothing else is reserved.
    fn reserve(self: &Arc<Self>, bytes: usize, time_max: Duration) -> Option<Reservation> {
        let is_full =
            |reserved: &mut usize| *reserved > 0 && reserved.saturating_add(bytes) > LIST_BYTES_MAX;
        let reserved = self
            .reserved_bytes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (mut reserved, wait) = self
            .freed
            .wait_timeout_while(reserved, time_max, is_full)
            .unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            return None;
        }
        *reserved = reserved.saturating_add(bytes);
        Some(Reservation {
            budget: Arc::clone(self),
            bytes,
        })
    }
}

/// Memory reserved for one HTTP response, returned to the budget on drop.
struct Reservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved = self
            .budget
            .reserved_bytes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *reserved = reserved.saturating_sub(self.bytes);
        self.budget.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn lists_share_the_budget_and_a_single_one_may_exceed_it() {
        let budget = Arc::new(MemoryBudget::default());
        let at_once = Duration::ZERO;
        let half = budget.reserve(LIST_BYTES_MAX / 2, at_once).unwrap();
        let rest = budget.reserve(LIST_BYTES_MAX / 2, at_once).unwrap();
        assert!(budget.reserve(1, at_once).is_none());
        drop(half);
        assert!(budget.reserve(LIST_BYTES_MAX, at_once).is_none());
        assert!(budget.reserve(LIST_BYTES_MAX / 2, at_once).is_some());
        drop(rest);
        let huge = budget.reserve(usize::MAX, at_once).unwrap();
        assert!(budget.reserve(1, at_once).is_none());
        // A waiting caller is woken when a reservation ends.
        let waiting = Arc::clone(&budget);
        let waiter = thread::spawn(move || waiting.reserve(1, Duration::from_secs(10)).is_some());
        drop(huge);
        assert!(waiter.join().unwrap());
    }
}
