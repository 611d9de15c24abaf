//! Sleep outside of io_uring, for kernels that count a sleep inside of it as iowait.
//!
//! Linux 6.1.39 to 6.14 counts a thread that sleeps in `io_uring_enter` as waiting for a disk. The
//! CPU of an idle shard then shows 100 % iowait, which sets off alerts. A sleep in `ppoll` counts
//! as idle time. It takes up to four system calls instead of one.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::Errno;

/// Eventfd that the kernel raises when it has a new completion for a ring.
#[derive(Debug)]
pub(super) struct CompletionSignal(OwnedFd);

impl CompletionSignal {
    /// Creates the eventfd. The caller must register it with its ring.
    ///
    /// # Errors
    /// Returns an error if the process is out of file descriptors.
    pub(super) fn new() -> io::Result<Self> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        Ok(Self(eventfd(0, flags)?))
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Sleeps until `ring` has a completion or the eventfd `wake` is raised, at most for `timeout`
    /// if there is one. May return earlier, for example because of a signal.
    ///
    /// All three descriptors are needed:
    /// - The ring is readable if a completion is already waiting, but a new one does not wake the
    ///   thread.
    /// - This eventfd wakes the thread for each completion that arrives after its reset.
    /// - If another eventfd has caused the completion, the kernel raises this one late (16 ms were
    ///   measured). `wake` is therefore watched directly, although the ring polls it, too.
    ///
    /// # Errors
    /// Returns the error of `ppoll`.
    pub(super) fn wait(
        &self,
        ring: BorrowedFd<'_>,
        wake: BorrowedFd<'_>,
        timeout: Option<Duration>,
    ) -> io::Result<()> {
        // The read fails if the eventfd was not raised.
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
        let mut watched =
            [ring, self.fd(), wake].map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        match poll(&mut watched, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR | Errno::NOMEM) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
