//! The queues that a shard shares with the kernel: requests in one direction, completions in the
//! other.
//!
//! Nothing reaches the kernel before one of the methods that enter it: [`KernelRing::submit`],
//! [`KernelRing::wait`] and [`KernelRing::write_each`]. The flags of the ring have these
//! consequences:
//! - Only the thread that has created the ring may use it.
//! - The kernel prepares completions only while this thread is in one of these calls. A completion
//!   therefore never interrupts the service. [`KernelRing::has_news`] tells without a system call
//!   whether there is something to prepare.
//!
//! Linux 6.1.39 to 6.14 counts a sleep in `io_uring_enter` as waiting for a disk, so the CPU of an
//! idle shard would show 100 % iowait. Before 6.15, a shard therefore sleeps in `ppoll`. Its ring
//! then also prepares completions at the end of other system calls. An eventfd of the usual ring is
//! no alternative, because some kernels raise it late (16 ms were measured).

use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::thread;
use std::time::{Duration, Instant};

use io_uring::squeue::{self, Flags};
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, opcode};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::request_id::RequestId;
use super::{Direction, name_call};
use crate::SocketWrite;
use crate::probe::{create_pollable_ring, create_ring};

/// Capacity of the io_uring submission queue. Larger batches take multiple system calls.
const REQUESTS: u32 = 256;

/// Capacity of the io_uring completion queue. The kernel keeps any excess in an overflow list.
///
/// The queues count as locked memory: 64 KiB at this size, versus up to 256 KiB with 4096 entries.
const COMPLETIONS: u32 = 1024;

/// Delay before a shard retries a request that the kernel refused for lack of memory or queue
/// space.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// How long to keep retrying while the kernel rejects requests for lack of memory or queue space.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// `poll(2)` events that mark a socket as writable.
///
/// Excludes `POLLRDHUP`, which the kernel reports unasked when the peer has stopped sending.
const WRITABLE_EVENTS: i32 = (libc::POLLOUT | libc::POLLERR | libc::POLLHUP) as i32;

/// Completion of an io_uring request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    pub(super) request: RequestId,
    /// Return value of the io_uring operation. Negative values are error codes.
    pub(super) result: i32,
}

impl Completion {
    /// Returns whether a write poll completed only because the peer half-closed the connection.
    ///
    /// In that case the peer can still receive, but the send buffer is still full.
    pub(super) fn is_half_closed(self) -> bool {
        self.result > 0 && self.result & WRITABLE_EVENTS == 0
    }
}

/// System call in which a shard sleeps.
#[derive(Clone, Copy, Debug)]
enum Sleep {
    /// `io_uring_enter`, with these flags.
    InRing(EnterFlags),
    /// `ppoll`, on the descriptor of a ring from [`create_pollable_ring`].
    InPoll,
}

/// A shard's io_uring instance.
pub(super) struct KernelRing {
    ring: IoUring,
    sleep: Sleep,
    /// Message headers for vectored writes, reused across [`write_each`](Self::write_each) calls to
    /// avoid allocations.
    headers: Vec<libc::msghdr>,
    /// Error from a failed write that left dangling pointers in the submission queue. Once it is
    /// set, the queue must never be submitted again.
    write_error: Option<String>,
    /// When the kernel began rejecting all requests for lack of memory or queue space.
    refused_since: Option<Instant>,
    /// Number of dropped completions already reported by [`take_dropped`](Self::take_dropped).
    dropped: u32,
}

impl KernelRing {
    /// Creates an io_uring instance that only the calling thread may use.
    ///
    /// # Errors
    /// Returns `EINVAL` if the kernel is older than Linux 6.1, and another error if the system does
    /// not allow io_uring or locked memory.
    pub(super) fn new() -> io::Result<Self> {
        let ring = create_ring(REQUESTS, COMPLETIONS)?;
        if ring.params().is_feature_no_iowait() {
            return Ok(Self::with(ring, Sleep::InRing(EnterFlags::NO_IOWAIT)));
        }
        // Without memory for another ring, the first one works, too.
        Ok(Self::pollable()
            .unwrap_or_else(|_| Self::with(ring, Sleep::InRing(EnterFlags::empty()))))
    }

    /// Creates an instance that sleeps in `ppoll`.
    fn pollable() -> io::Result<Self> {
        let ring = create_pollable_ring(REQUESTS, COMPLETIONS)?;
        Ok(Self::with(ring, Sleep::InPoll))
    }

    fn with(ring: IoUring, sleep: Sleep) -> Self {
        Self {
            ring,
            sleep,
            headers: Vec::new(),
            write_error: None,
            refused_since: None,
            dropped: 0,
        }
    }

    /// Queues a one-shot poll that completes when the descriptor becomes readable or writable.
    ///
    /// The descriptor must stay open until the request has been submitted. Otherwise the kernel may
    /// watch another file that reuses the descriptor number.
    ///
    /// # Errors
    /// Returns an error if the queue is full and the kernel has no memory to accept requests.
    pub(super) fn poll(
        &mut self,
        fd: BorrowedFd<'_>,
        direction: Direction,
        request: RequestId,
    ) -> io::Result<()> {
        let events = match direction {
            Direction::Read => libc::POLLIN,
            Direction::Write => libc::POLLOUT,
        };
        let entry = opcode::PollAdd::new(Fd(fd.as_raw_fd()), events as u32).build();
        // SAFETY: the request contains no address.
        unsafe { self.push(&entry.user_data(request.encode())) }
    }

    /// Queues a request to cancel a poll. If it arrives too late, the poll completes normally.
    ///
    /// # Errors
    /// Like [`poll`](Self::poll).
    pub(super) fn cancel(&mut self, request: RequestId) -> io::Result<()> {
        let entry = opcode::PollRemove::new(request.encode()).build();
        let entry = entry.flags(Flags::SKIP_SUCCESS);
        // SAFETY: the request contains no address.
        unsafe { self.push(&entry.user_data(RequestId::Cancel.encode())) }
    }

    /// Returns whether all queued requests have been submitted.
    pub(super) fn is_submitted(&mut self) -> bool {
        self.ring.submission().is_empty()
    }

    /// Checks, without a system call, whether the kernel is holding completions that it has not
    /// posted yet. Call [`submit`](Self::submit) to move them to the completion queue.
    pub(super) fn has_news(&mut self) -> bool {
        let queue = self.ring.submission();
        queue.taskrun() || queue.cq_overflow()
    }

    /// Returns whether the completion queue has overflowed. [`submit`](Self::submit) moves the
    /// excess completions into the queue once there is room.
    pub(super) fn has_overflow(&mut self) -> bool {
        self.ring.submission().cq_overflow()
    }

    /// Checks, without a system call, whether the kernel has dropped completions since the last
    /// call. This happens when the completion queue overflows and the kernel is out of memory.
    #[inline]
    pub(super) fn take_dropped(&mut self) -> bool {
        let dropped = self.ring.completion().overflow();
        std::mem::replace(&mut self.dropped, dropped) != dropped
    }

    /// Submits all queued requests and fetches new completions, without waiting.
    ///
    /// # Errors
    /// Returns the system call's error. Requests that were not accepted stay in the queue. A
    /// temporary lack of memory or room is not an error. It delays the caller by [`RETRY_PAUSE`].
    pub(super) fn submit(&mut self) -> io::Result<()> {
        self.check()?;
        let result = self.ring.submit();
        self.ignore_temporary(result)
    }

    /// Submits all queued requests and waits for a completion, at most for `timeout` if there is
    /// one.
    ///
    /// May return earlier, for example because of a signal.
    ///
    /// # Errors
    /// Like [`submit`](Self::submit).
    pub(super) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.check()?;
        let Sleep::InRing(flags) = self.sleep else {
            return self.wait_in_poll(timeout);
        };
        let timeout = timeout.map(Timespec::from);
        let arguments = match &timeout {
            Some(timeout) => SubmitArgs::new().timespec(timeout),
            None => SubmitArgs::new(),
        };
        let submitter = self.ring.submitter();
        let result = submitter.submit_with_args_and_flags(1, &arguments, flags);
        self.ignore_temporary(result)
    }

    fn wait_in_poll(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        if !self.is_submitted() {
            self.submit()?;
        }
        // If the kernel has refused requests, the sleep might never end.
        if !self.is_submitted() || !self.ring.completion().is_empty() {
            return Ok(());
        }
        // SAFETY: the ring owns the descriptor, and outlives this borrow.
        let fd = unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) };
        let timeout = timeout.and_then(|timeout| timeout.try_into().ok());
        match poll(&mut [PollFd::new(&fd, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR | Errno::NOMEM) => Ok(()),
            Err(error) => Err(name_call("ppoll", &error.into())),
        }
    }

    /// Drains the completion queue.
    pub(super) fn completions(&mut self) -> impl Iterator<Item = Completion> {
        self.ring.completion().map(|entry| Completion {
            request: RequestId::decode(entry.user_data()),
            result: entry.result(),
        })
    }

    /// Writes as much as possible to each of several sockets without blocking.
    ///
    /// A write that was cut short has a completion with the number of accepted bytes, or with an
    /// error. Its request is [`RequestId::Write`] with the position in `writes`. Complete writes
    /// produce no completion.
    ///
    /// # Errors
    /// Returns the system call's error. The ring cannot be used any more in this case.
    pub(super) fn write_each(&mut self, writes: &[SocketWrite<'_>]) -> io::Result<()> {
        self.headers.clear();
        // The requests contain the addresses of the headers, so the list must not move.
        self.headers.reserve(writes.len());
        for (position, write) in (0..).zip(writes) {
            let entry = write_request(write, &mut self.headers).flags(Flags::SKIP_SUCCESS);
            let entry = entry.user_data(RequestId::Write(position).encode());
            // SAFETY: the addresses are those of `headers`, which does not change before the next
            // call, and of `writes`, which is borrowed until the end of this function. All requests
            // have completed by then: the loop below submits them, and the kernel completes a write
            // with `MSG_DONTWAIT` while it is submitted. If submitting fails, the ring is marked as
            // broken and never entered again.
            if unsafe { self.ring.submission().push(&entry) }.is_err() {
                self.submit_writes()?;
                // SAFETY: as above. The queue is empty now.
                let pushed = unsafe { self.ring.submission().push(&entry) };
                debug_assert!(pushed.is_ok(), "the queue is empty");
            }
        }
        self.submit_writes()
    }

    /// Submits requests to the kernel until the submission queue is empty.
    fn submit_writes(&mut self) -> io::Result<()> {
        while !self.is_submitted() {
            if let Err(error) = self.submit() {
                self.write_error = Some(error.to_string());
                return Err(error);
            }
        }
        Ok(())
    }

    fn check(&self) -> io::Result<()> {
        match &self.write_error {
            Some(text) => Err(io::Error::other(text.clone())),
            None => Ok(()),
        }
    }

    /// Filters transient errors out of an `io_uring_enter` result so that the caller can retry.
    /// Pauses briefly to keep retries from hogging the CPU.
    fn ignore_temporary(&mut self, result: io::Result<usize>) -> io::Result<()> {
        let outcome = result.map_or_else(|error| Outcome::of(&error), |_| Outcome::Entered);
        match outcome {
            Outcome::Entered => {
                self.refused_since = None;
                Ok(())
            }
            Outcome::Refused(error) => {
                let since = *self.refused_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= RETRY_TIMEOUT {
                    return Err(error);
                }
                thread::sleep(RETRY_PAUSE);
                Ok(())
            }
            Outcome::Failed(error) => Err(error),
        }
    }

    /// Adds a request to the submission queue, flushing the queue first if it is full.
    ///
    /// # Safety
    /// Everything that the request refers to by address must stay valid until the request has
    /// completed.
    unsafe fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        // SAFETY: guaranteed by the caller.
        if unsafe { self.ring.submission().push(entry) }.is_ok() {
            return Ok(());
        }
        self.submit()?;
        // SAFETY: guaranteed by the caller.
        unsafe { self.ring.submission().push(entry) }
            .map_err(|_| io::Error::from(ErrorKind::OutOfMemory))
    }
}

/// Result of an `io_uring_enter` system call.
#[derive(Debug)]
enum Outcome {
    /// The kernel accepted the requests, or the wait ended with a signal or timeout.
    Entered,
    /// The kernel is temporarily out of memory or completion queue space.
    Refused(io::Error),
    /// A fatal error has made the io_uring instance unusable.
    Failed(io::Error),
}

impl Outcome {
    /// Classifies an error of `io_uring_enter`.
    fn of(error: &io::Error) -> Self {
        let named = name_call("io_uring_enter", error);
        match error.raw_os_error() {
            Some(libc::EINTR | libc::ETIME) => Self::Entered,
            Some(libc::EAGAIN | libc::EBUSY | libc::ENOMEM) => Self::Refused(named),
            // EBADR reports dropped completions once, see `KernelRing::take_dropped`. The ring
            // exists, so ENOSYS comes from a debugger that has skipped the call.
            Some(libc::EBADR | libc::ENOSYS) => Self::Refused(named),
            _ => Self::Failed(named),
        }
    }
}

/// Builds the io_uring request for a socket write. A vectored write also appends its `msghdr` to
/// `headers`.
fn write_request(write: &SocketWrite<'_>, headers: &mut Vec<libc::msghdr>) -> squeue::Entry {
    // `MSG_WAITALL` makes the kernel report a short write as a failure, which has a completion.
    const FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_WAITALL | libc::MSG_NOSIGNAL;
    let fd = Fd(write.stream.as_raw_fd());
    if let [slice] = write.slices
        && let Ok(bytes) = u32::try_from(slice.len())
    {
        return opcode::Send::new(fd, slice.as_ptr(), bytes)
            .flags(FLAGS)
            .build();
    }
    // SAFETY: all fields are numbers or pointers, for which zero is a valid value.
    let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
    // `IoSlice` has the same layout as `iovec`. Writing does not change it.
    header.msg_iov = write.slices.as_ptr().cast_mut().cast();
    header.msg_iovlen = write.slices.len() as _;
    headers.push(header);
    let header: *const libc::msghdr = &raw const headers[headers.len() - 1];
    opcode::SendMsg::new(fd, header).flags(FLAGS as u32).build()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::wake::Wake;

    #[test]
    fn completion_ends_a_sleep_in_ppoll() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        let Ok(mut ring) = KernelRing::pollable() else {
            println!("skipped: no io_uring here");
            return;
        };
        let wake = Wake::new().unwrap();
        let calls = fs::canonicalize("/proc/thread-self/syscall").unwrap();
        let is_in_ppoll = || {
            let call = fs::read_to_string(&calls).unwrap();
            call.starts_with(&format!("{} ", libc::SYS_ppoll))
        };
        let fd = wake.signal().fd();
        ring.poll(fd, Direction::Read, RequestId::WakeUp).unwrap();
        wake.announce_sleep();
        let start = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_in_ppoll() {
                    assert!(start.elapsed() < TIMEOUT, "no sleep in ppoll");
                    thread::yield_now();
                }
                wake.wake();
            });
            while ring.completions().count() == 0 {
                ring.wait(Some(TIMEOUT)).unwrap();
                assert!(start.elapsed() < TIMEOUT, "the wake-up was lost");
            }
        });
    }

    /// Tests that only transient errors are retried, using the errors listed in
    /// `io_uring_enter(2)`.
    #[test]
    fn only_temporary_errors_are_tried_again() {
        for (errno, expected) in [
            (libc::EINTR, "Entered"),
            (libc::ETIME, "Entered"),
            (libc::EAGAIN, "Refused"),
            (libc::EBUSY, "Refused"),
            (libc::ENOMEM, "Refused"),
            (libc::EBADR, "Refused"),
            (libc::ENOSYS, "Refused"),
            (libc::EBADF, "Failed"),
            (libc::EBADFD, "Failed"),
            (libc::EFAULT, "Failed"),
            (libc::EINVAL, "Failed"),
            (libc::ENXIO, "Failed"),
            (libc::EOPNOTSUPP, "Failed"),
        ] {
            let outcome = Outcome::of(&io::Error::from_raw_os_error(errno));
            let shown = format!("{outcome:?}");
            assert!(shown.starts_with(expected), "{errno}: {shown}");
        }
    }

    #[test]
    fn refusals_end_with_the_next_success_or_after_a_time() {
        let Ok(mut ring) = KernelRing::new() else {
            println!("skipped: no io_uring here");
            return;
        };
        let refusal = || Err(io::Error::from_raw_os_error(libc::EAGAIN));
        ring.ignore_temporary(refusal()).unwrap();
        assert!(ring.refused_since.is_some());
        ring.ignore_temporary(Ok(0)).unwrap();
        assert!(ring.refused_since.is_none());
        ring.refused_since = Instant::now().checked_sub(RETRY_TIMEOUT);
        let error = ring.ignore_temporary(refusal()).unwrap_err();
        assert!(error.to_string().starts_with("io_uring_enter: "), "{error}");
    }
}
