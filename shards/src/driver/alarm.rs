//! Kernel timer that stays set while a shard sleeps and wakes up many times.
//!
//! A wait with a timeout starts and cancels a timer in the kernel. In a virtual machine, this took
//! 5 to 7 % of the CPU time of a shard that sleeps after each message. A driver therefore waits
//! without a timeout if its deadline is far away, and watches the descriptor of an [`Alarm`].

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

/// Shortest wait for which the alarm is set. Shorter waits use a timeout, because an alarm that
/// expires needs two more system calls.
const WAIT_MIN: Duration = Duration::from_millis(20);

/// Timer whose descriptor becomes readable at or before the deadline of a driver.
#[derive(Debug)]
pub(super) struct Alarm {
    fd: OwnedFd,
    /// When the timer expires, or `None` if it is not set.
    at: Option<Instant>,
}

impl Alarm {
    /// Creates an alarm that is not set.
    ///
    /// # Errors
    /// Returns an error if the process is out of file descriptors or may not create timers.
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let fd = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Ok(Self { fd, at: None })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Makes the alarm expire no later than `until`. Returns `false` if the caller must use a
    /// timeout instead.
    ///
    /// An alarm that is set to an earlier time stays as it is. The caller then wakes up too early
    /// once, and waits again.
    #[inline]
    pub(super) fn expire_by(&mut self, until: Instant) -> bool {
        self.at.is_some_and(|at| at <= until) || self.set(until)
    }

    fn set(&mut self, until: Instant) -> bool {
        let wait = until.saturating_duration_since(Instant::now());
        let Some(it_value) = Timespec::try_from(wait).ok().filter(|_| wait >= WAIT_MIN) else {
            return false;
        };
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value,
        };
        let result = timerfd_settime(&self.fd, TimerfdTimerFlags::empty(), &once);
        self.at = result.is_ok().then_some(until);
        result.is_ok()
    }

    /// Resets the alarm after its descriptor was reported as readable.
    pub(super) fn reset(&mut self) {
        // The read fails if the alarm was set again after the report.
        let _ = rustix::io::read(&self.fd, &mut [0; 8]);
        self.at = None;
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn expires_within(alarm: &Alarm, tv_sec: i64) -> bool {
        let mut watched = [PollFd::new(&alarm.fd, PollFlags::IN)];
        poll(&mut watched, Some(&Timespec { tv_sec, tv_nsec: 0 })) == Ok(1)
    }

    #[test]
    fn alarm_expires_at_the_earliest_deadline() {
        let mut alarm = Alarm::new().unwrap();
        assert!(alarm.expire_by(Instant::now() + HOUR));
        assert!(!alarm.expire_by(Instant::now() + WAIT_MIN / 2));
        assert!(!expires_within(&alarm, 0));
        // On a busy machine, a deadline can come too close before the alarm is set.
        let mut deadlines = (2..100).map(|factor| Instant::now() + WAIT_MIN * factor);
        let soon = deadlines.find(|&soon| alarm.expire_by(soon)).unwrap();
        assert!(alarm.expire_by(soon + HOUR));
        assert!(expires_within(&alarm, 60));
        assert!(Instant::now() >= soon);

        alarm.reset();
        assert!(!expires_within(&alarm, 0));
        assert!(!alarm.expire_by(Instant::now()), "the alarm is not set");
    }
}
