//! The order in which tasks or consumers are served.

use std::collections::{BTreeSet, VecDeque};

use super::NEVER;
use crate::interface::Nanos;

/// State of one member of a [`Schedule`]. It is kept beside the member, which spares a look-up.
pub(crate) struct Scheduled {
    is_ready: bool,
    timer: Nanos,
}

impl Default for Scheduled {
    fn default() -> Self {
        Self {
            is_ready: false,
            timer: NEVER,
        }
    }
}

/// Queue of the members that have work, and the timers of all members.
#[derive(Default)]
pub(crate) struct Schedule<Id> {
    ready: VecDeque<Id>,
    timers: BTreeSet<(Nanos, Id)>,
}

impl<Id: Copy + Ord> Schedule<Id> {
    /// Queues a member, unless it is in the queue already.
    #[inline]
    pub(crate) fn wake(&mut self, id: Id, place: &mut Scheduled) {
        if !std::mem::replace(&mut place.is_ready, true) {
            self.ready.push_back(id);
        }
    }

    /// Lets the timer of a member end at `time`, unless it ends earlier.
    #[inline]
    pub(crate) fn wake_at(&mut self, id: Id, place: &mut Scheduled, time: Nanos) {
        if time < place.timer {
            self.timers.remove(&(place.timer, id));
            self.timers.insert((time, id));
            place.timer = time;
        }
    }

    /// Removes the timer of a member that has gone. The queue may still return its id.
    pub(crate) fn remove(&mut self, id: Id, place: &Scheduled) {
        self.timers.remove(&(place.timer, id));
    }

    /// Takes a timer that has ended. The caller must pass its id to [`fire`](Self::fire).
    #[inline]
    pub(crate) fn pop_due(&mut self, now: Nanos) -> Option<Id> {
        self.timers.first().filter(|(time, _)| *time <= now)?;
        self.timers.pop_first().map(|(_, id)| id)
    }

    /// Queues a member whose timer has ended.
    pub(crate) fn fire(&mut self, id: Id, place: &mut Scheduled) {
        place.timer = NEVER;
        self.wake(id, place);
    }

    /// Takes the next member from the queue. The caller must call [`Scheduled::leave_queue`].
    #[inline]
    pub(crate) fn pop_ready(&mut self) -> Option<Id> {
        self.ready.pop_front()
    }

    /// Returns the members in the queue.
    pub(crate) fn ready(&self) -> impl ExactSizeIterator<Item = Id> {
        self.ready.iter().copied()
    }

    /// Returns when a member must be served next.
    pub(crate) fn next_timer(&self) -> Nanos {
        if self.ready.is_empty() {
            self.timers.first().map_or(NEVER, |(time, _)| *time)
        } else {
            0
        }
    }
}

impl Scheduled {
    /// Notes that [`Schedule::pop_ready`] has returned the member, so that it can be woken again.
    #[inline]
    pub(crate) fn leave_queue(&mut self) {
        self.is_ready = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_queued_once_and_keeps_its_earliest_timer() {
        let mut schedule = Schedule::default();
        let mut place = Scheduled::default();
        for time in [30, 20, 40] {
            schedule.wake_at(7, &mut place, time);
        }
        assert_eq!(schedule.next_timer(), 20);
        assert_eq!(schedule.pop_due(19), None);
        assert_eq!(schedule.pop_due(50), Some(7));
        assert_eq!(schedule.pop_due(50), None);
        schedule.fire(7, &mut place);
        schedule.wake(7, &mut place);
        assert_eq!(schedule.next_timer(), 0);
        assert_eq!(schedule.pop_ready(), Some(7));
        assert_eq!(schedule.next_timer(), NEVER);
    }
}
