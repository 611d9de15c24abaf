//! The fences for which the messages of a route are marked as late.

use std::collections::VecDeque;

/// Most fences that the marks of one route tell apart.
const MARKS_MAX: usize = 256;

/// The marking fences that a route is late for, oldest first. Each has the number of its PING, and
/// its own.
#[derive(Debug, Default)]
pub(super) struct LateMarks(VecDeque<(u64, u64)>);

impl LateMarks {
    /// Returns the number for the [`LATE_MARK`](crate::link::members::LATE_MARK), if the route's
    /// messages get one.
    pub(super) fn oldest(&self) -> Option<u32> {
        self.0.front().map(|it| it.1 as u32)
    }

    /// Forgets the fences whose PINGs are among the first `pongs`.
    ///
    /// # Cost
    /// Linear in [`MARKS_MAX`].
    pub(super) fn confirm(&mut self, pongs: u64) {
        self.0.retain(|it| it.0 > pongs);
    }

    pub(super) fn add(&mut self, ping: u64, fence: u64) {
        let is_full = self.0.len() >= MARKS_MAX;
        match self.0.back_mut().filter(|_| is_full) {
            // An older mark is safe, because it only lets more leaders drop the message.
            Some(last) => last.0 = last.0.max(ping),
            None => self.0.push_back((ping, fence)),
        }
    }
}
