//! Queue of connection timers.
//!
//! An entry only contains a time and a connection. The connection itself stores which deadlines it
//! has. Postponing a deadline is therefore free: when the timer expires, nothing is due, and a new
//! timer is scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::engine::refs::ConnRef;
use crate::time::Time;

/// Queue of connection timers, earliest first.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    heap: BinaryHeap<Reverse<(Time, ConnRef)>>,
}

impl Deadlines {
    pub(crate) fn push(&mut self, at: Time, conn: ConnRef) {
        self.heap.push(Reverse((at, conn)));
    }

    /// Removes and returns the earliest timer if it has expired at `now`.
    pub(crate) fn pop_due(&mut self, now: Time) -> Option<(Time, ConnRef)> {
        let &Reverse((at, conn)) = self.heap.peek()?;
        if at > now {
            return None;
        }
        self.heap.pop();
        Some((at, conn))
    }

    /// Returns the number of timers, including outdated ones.
    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }

    /// Removes the timers for which `is_wanted` returns `false`, and frees most of their memory.
    ///
    /// # Cost
    /// Linear in the number of timers.
    pub(crate) fn retain(&mut self, mut is_wanted: impl FnMut(Time, ConnRef) -> bool) {
        self.heap.retain(|&Reverse((at, conn))| is_wanted(at, conn));
        self.heap.shrink_to(2 * self.heap.len());
    }

    /// Returns the time of the earliest timer, or [`Time::NEVER`].
    #[inline]
    pub(crate) fn next(&self) -> Time {
        self.heap.peek().map_or(Time::NEVER, |Reverse((at, _))| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soonest_first() {
        let mut deadlines = Deadlines::default();
        for (at, conn) in [(5, 1), (3, 2), (9, 3)] {
            deadlines.push(Time(at), ConnRef::from_bits(conn));
        }
        assert_eq!(deadlines.next(), Time(3));
        assert_eq!(
            deadlines.pop_due(Time(6)),
            Some((Time(3), ConnRef::from_bits(2)))
        );
        assert_eq!(
            deadlines.pop_due(Time(6)),
            Some((Time(5), ConnRef::from_bits(1)))
        );
        assert_eq!(deadlines.pop_due(Time(6)), None);
    }
}
