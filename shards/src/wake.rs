//! Sleep and wake-up of one shard, based on a flag and an eventfd.
//!
//! The order of the steps makes a lost wake-up impossible:
//!
//! ```text
//!   sleeping shard                   sender
//!   asleep = true                    add work
//!   fence(SeqCst)                    fence(SeqCst)
//!   check for work, none: sleep      asleep ? clear the flag, write the eventfd
//! ```
//! One of the two fences comes first. If it is the shard's, the sender sees the flag. If it is the
//! sender's, the shard sees the work. The sender that clears the flag writes the eventfd, so each
//! sleep costs one write regardless of the number of senders.
//!
//! The drivers end their wait when the eventfd becomes readable.

use std::io;

#[cfg(loom)]
pub(crate) use self::model::Signal;
#[cfg(not(loom))]
pub(crate) use self::system::Signal;
use crate::sync::{AtomicBool, Ordering, fence, take_flag};

/// A shard's sleep state, shared with every thread that may wake it.
///
/// It has its own cache lines, because every sender reads the flag.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Wake {
    asleep: AtomicBool,
    signal: Signal,
}

impl Wake {
    /// Creates a shard's sleep state, initially awake.
    ///
    /// # Errors
    /// Returns an error if the process is out of file descriptors.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            asleep: AtomicBool::new(false),
            signal: Signal::new()?,
        })
    }

    /// Returns the eventfd that wakes up the shard.
    pub(crate) fn signal(&self) -> &Signal {
        &self.signal
    }

    /// Announces that the shard is about to sleep. The shard must check for work after this call.
    pub(crate) fn announce_sleep(&self) {
        self.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Marks the shard as awake.
    pub(crate) fn end_sleep(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }

    /// Returns whether the shard is asleep with no wake-up pending.
    #[inline]
    pub(crate) fn is_asleep(&self) -> bool {
        self.asleep.load(Ordering::Relaxed)
    }

    /// Wakes the shard if it is asleep. The caller must first make the new work visible to the
    /// shard.
    pub(crate) fn wake(&self) {
        fence(Ordering::SeqCst);
        self.wake_after_fence();
    }

    /// Wakes the shard if it is asleep. The caller must already have made the new work visible and
    /// then issued a `SeqCst` fence.
    pub(crate) fn wake_after_fence(&self) {
        // Load first. An unconditional write would invalidate the cache line for all senders.
        if self.is_asleep() && take_flag(&self.asleep) {
            self.signal.raise();
        }
    }
}

#[cfg(not(loom))]
mod system {
    use std::io;
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

    use rustix::event::{EventfdFlags, eventfd};

    /// Eventfd that the I/O driver polls so that other threads can wake a sleeping shard.
    #[derive(Debug)]
    pub(crate) struct Signal(OwnedFd);

    impl Signal {
        pub(super) fn new() -> io::Result<Self> {
            eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
                .map(Self)
                .map_err(io::Error::from)
        }

        /// Returns the file descriptor of the eventfd. It is readable while a wake-up is pending.
        pub(crate) fn fd(&self) -> BorrowedFd<'_> {
            self.0.as_fd()
        }

        /// Resets the eventfd. Returns whether a wake-up was pending.
        pub(crate) fn drain(&self) -> bool {
            // `WouldBlock` means that the signal was not raised. No other error can occur on an
            // open eventfd.
            rustix::io::read(&self.0, &mut [0_u8; 8]).is_ok()
        }

        pub(super) fn raise(&self) {
            // `WouldBlock` would mean that the counter is full after 2^64 - 2 wake-ups. The shard
            // is awake in that case.
            let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
        }
    }
}

#[cfg(loom)]
mod model {
    use std::io;

    use loom::sync::Notify;

    /// Stand-in for the wake-up eventfd and its I/O driver in loom tests.
    #[derive(Debug)]
    pub(crate) struct Signal(Notify);

    impl Signal {
        pub(super) fn new() -> io::Result<Self> {
            Ok(Self(Notify::new()))
        }

        /// Waits until another thread wakes up the shard.
        ///
        /// May also return without a signal, like a driver when a socket is ready.
        pub(crate) fn wait(&self) {
            self.0.wait();
        }

        pub(super) fn raise(&self) {
            self.0.notify();
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    fn is_raised(wake: &Wake) -> bool {
        wake.signal().drain()
    }

    #[test]
    fn only_a_sleeper_is_written_to_and_only_once() {
        let wake = Wake::new().unwrap();
        wake.wake();
        assert!(!is_raised(&wake));

        wake.announce_sleep();
        assert!(wake.is_asleep());
        wake.wake();
        assert!(!wake.is_asleep());
        assert!(is_raised(&wake));
        wake.wake();
        assert!(!is_raised(&wake));
    }

    #[test]
    fn a_retracted_sleep_needs_no_wake() {
        let wake = Wake::new().unwrap();
        wake.announce_sleep();
        wake.end_sleep();
        wake.wake();
        assert!(!is_raised(&wake));
    }
}
