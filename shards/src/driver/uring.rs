//! Driver based on io_uring, with one-shot polls in a ring of its own.
//!
//! The service reads its sockets itself, and the ring only reports which of them are ready. One
//! system call submits the polls that were armed since the last one, and waits for a completion, a
//! wake-up by another thread, or the next deadline.
//!
//! Other uses of io_uring were measured against this one, with a server that forwards messages
//! (Linux 6.18, one CPU, loopback):
//! - Receiving by completions, once or repeatedly, changes the CPU time per message by less than
//!   5 % in most cases. Idle connections need three times as much kernel memory, a connection that
//!   may not be read has to be cancelled, and one busy client can use up the buffers of all others.
//! - Repeated polls report changes and not states. If data and the end of a stream arrive together,
//!   there is one report, and the end is overlooked: after 600 short connections, 272 descriptors
//!   were still open.
//! - Sending without a copy costs 31 to 53 % more at 16 and 64 KiB.
//! - Writing to many sockets with one system call saves 9 % with 4 sockets and 15 to 23 % with 100.
//!   With a single socket it costs 3 to 13 % more. [`UringDriver::write_each`] does it from two
//!   sockets on.

use std::io;
use std::mem;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::alarm::Alarm;
use super::kernel_ring::KernelRing;
use super::request_id::RequestId;
use super::slab::Slab;
use super::{Direction, Driver, WakeReason, write_one_by_one};
use crate::wake::Wake;
use crate::{Ready, SocketWrite, Token};

/// Number of pending readiness events at which the driver stops fetching more, so that the service
/// can handle them.
const READY_MAX: usize = 1024;

/// Retry interval for writing to a half-closed socket whose send buffer is full.
///
/// A timer is needed because a write poll on such a socket completes immediately.
const HALF_CLOSED_RETRY: Duration = Duration::from_millis(5);

#[derive(Debug)]
struct Slot {
    stream: Rc<TcpStream>,
    is_read_armed: bool,
    is_write_armed: bool,
}

impl Slot {
    fn is_armed(&mut self, direction: Direction) -> &mut bool {
        match direction {
            Direction::Read => &mut self.is_read_armed,
            Direction::Write => &mut self.is_write_armed,
        }
    }
}

/// io_uring-based I/O driver for a shard.
pub(crate) struct UringDriver {
    ring: KernelRing,
    slots: Slab<Slot>,
    /// Pending readiness events, each tagged with its socket's slot generation to detect stale
    /// events.
    ready: Vec<(Ready, u32)>,
    wake: Arc<Wake>,
    /// Whether io_uring is currently polling the shard's wake-up eventfd.
    is_wake_up_armed: bool,
    /// Whether another thread has woken the shard since it last went to sleep.
    is_woken: bool,
    /// Timer for distant deadlines. If the system refuses it, all waits use a timeout.
    alarm: Option<Alarm>,
    /// Whether io_uring is currently polling the descriptor of `alarm`.
    is_alarm_armed: bool,
    /// Detached sockets, kept open until their queued requests are submitted so that their file
    /// descriptors cannot be reused.
    detached: Vec<Rc<TcpStream>>,
    /// Token and slot generation of each half-closed socket whose send buffer is full.
    half_closed: Vec<(Token, u32)>,
    /// When to retry writing to the sockets in `half_closed`.
    retry_at: Option<Instant>,
}

impl UringDriver {
    /// Creates an io_uring driver. Must be called on the thread that created `ring`.
    pub(super) fn new(wake: Arc<Wake>, ring: KernelRing) -> Self {
        Self {
            ring,
            slots: Slab::new(),
            ready: Vec::new(),
            wake,
            is_wake_up_armed: false,
            is_woken: false,
            alarm: Alarm::new().ok(),
            is_alarm_armed: false,
            detached: Vec::new(),
            half_closed: Vec::new(),
            retry_at: None,
        }
    }

    /// Ensures that io_uring is polling the shard's wake-up eventfd. Returns `false` if the kernel
    /// is out of memory.
    fn arm_wake_up(&mut self) -> bool {
        if !self.is_wake_up_armed {
            let fd = self.wake.signal().fd();
            let armed = self.ring.poll(fd, Direction::Read, RequestId::WakeUp);
            self.is_wake_up_armed = armed.is_ok();
        }
        self.is_wake_up_armed
    }

    /// Ensures that a completion arrives no later than `until`. Returns `false` if the wait needs a
    /// timeout instead.
    fn arm_alarm(&mut self, until: Instant) -> bool {
        let Some(alarm) = &mut self.alarm else {
            return false;
        };
        if !self.is_alarm_armed {
            let armed = self
                .ring
                .poll(alarm.fd(), Direction::Read, RequestId::Alarm);
            self.is_alarm_armed = armed.is_ok();
        }
        self.is_alarm_armed && alarm.expire_by(until)
    }

    fn arm(&mut self, token: Token, direction: Direction) {
        let generation = self.slots.generation(token);
        let Some(slot) = self.slots.get_mut(token) else {
            return;
        };
        if *slot.is_armed(direction) {
            return;
        }
        let request = RequestId::Poll {
            token,
            generation,
            direction,
        };
        if self
            .ring
            .poll(slot.stream.as_fd(), direction, request)
            .is_ok()
        {
            *slot.is_armed(direction) = true;
        } else {
            // The kernel has no memory for the request. Notify the service, so that it tries the
            // operation and arms the socket again.
            let ready = Ready::for_direction(token, direction);
            self.ready.push((ready, generation));
        }
    }

    /// Processes all entries in the completion queue and returns whether there were any. Write
    /// results are stored in `writes`, the current [`write_each`](Self::write_each) batch.
    fn take_completions(&mut self, writes: &mut [SocketWrite<'_>]) -> bool {
        let mut has_some = false;
        for completion in self.ring.completions() {
            has_some = true;
            match completion.request {
                RequestId::Poll {
                    token,
                    generation,
                    direction,
                } => {
                    let Some(slot) = self.slots.get_current(token, generation) else {
                        continue;
                    };
                    if direction == Direction::Write && completion.is_half_closed() {
                        self.half_closed.push((token, generation));
                        continue;
                    }
                    *slot.is_armed(direction) = false;
                    let ready = Ready::for_direction(token, direction);
                    self.ready.push((ready, generation));
                }
                RequestId::WakeUp => {
                    self.wake.signal().drain();
                    self.is_wake_up_armed = false;
                    self.is_woken = true;
                }
                RequestId::Alarm => {
                    self.alarm.iter_mut().for_each(Alarm::reset);
                    self.is_alarm_armed = false;
                }
                RequestId::Cancel => {}
                RequestId::Write(position) => {
                    if let Some(write) = writes.get_mut(position as usize) {
                        write.result = usize::try_from(completion.result)
                            .map_err(|_| io::Error::from_raw_os_error(-completion.result));
                    }
                }
            }
        }
        has_some
    }

    /// Processes all completions, including those the kernel has not yet posted to the completion
    /// queue.
    fn take_all_completions(&mut self) -> io::Result<()> {
        self.take_completions(&mut []);
        while self.ring.has_news() && self.ready.len() < READY_MAX {
            self.ring.submit()?;
            // The kernel may announce completions that this thread has just fetched. It withdraws
            // that only with the next one, so the loop would not end.
            if !self.take_completions(&mut []) {
                break;
            }
        }
        if self.ring.take_dropped() {
            self.replace_dropped_completions(&mut []);
        }
        if !self.detached.is_empty() && self.ring.is_submitted() {
            self.detached.clear();
        }
        Ok(())
    }

    /// Reports half-closed sockets as writable if their retry timer has expired. Otherwise returns
    /// when it will expire.
    fn retry_half_closed(&mut self, now: Instant) -> Option<Instant> {
        if self.half_closed.is_empty() {
            return None;
        }
        let retry_at = *self.retry_at.get_or_insert(now + HALF_CLOSED_RETRY);
        if now < retry_at {
            return Some(retry_at);
        }
        self.retry_at = None;
        for (token, generation) in self.half_closed.drain(..) {
            if let Some(slot) = self.slots.get_current(token, generation) {
                slot.is_write_armed = false;
                let ready = Ready::for_direction(token, Direction::Write);
                self.ready.push((ready, generation));
            }
        }
        None
    }

    /// Writes to all the given sockets with a single system call.
    fn write_at_once(&mut self, writes: &mut [SocketWrite<'_>]) -> io::Result<()> {
        for write in &mut *writes {
            // Complete writes are not reported.
            write.result = Ok(write.slices.iter().map(|slice| slice.len()).sum());
        }
        self.ring.write_each(writes)?;
        self.take_completions(writes);
        while self.ring.has_overflow() {
            self.ring.submit()?;
            self.take_completions(writes);
        }
        if self.ring.take_dropped() {
            self.replace_dropped_completions(writes);
        }
        Ok(())
    }

    /// Recovers after the kernel has dropped completions.
    ///
    /// There is no way to tell which were lost, so all armed sockets are treated as ready and the
    /// shard as woken. The sockets in `writes` are shut down, because their peers could otherwise
    /// see a gap in the data.
    #[cold]
    fn replace_dropped_completions(&mut self, writes: &mut [SocketWrite<'_>]) {
        for (token, generation, slot) in self.slots.iter_mut() {
            for direction in [Direction::Read, Direction::Write] {
                if mem::take(slot.is_armed(direction)) {
                    self.ready
                        .push((Ready::for_direction(token, direction), generation));
                }
            }
        }
        (self.is_wake_up_armed, self.is_woken) = (false, true);
        self.is_alarm_armed = false;
        for write in writes {
            let _ = write.stream.shutdown(Shutdown::Both);
            write.result = Err(io::ErrorKind::OutOfMemory.into());
        }
    }
}

impl Driver for UringDriver {
    fn attach(&mut self, stream: Rc<TcpStream>) -> io::Result<Token> {
        self.slots.try_insert(|_, _| {
            Ok(Slot {
                stream,
                is_read_armed: false,
                is_write_armed: false,
            })
        })
    }

    fn lend_token(&mut self) -> Token {
        self.slots.lend()
    }

    fn return_token(&mut self, token: Token) {
        self.slots.take_back(token);
    }

    fn detach(&mut self, token: Token) {
        let generation = self.slots.generation(token);
        let Some(mut slot) = self.slots.remove(token) else {
            return;
        };
        if !slot.is_read_armed && !slot.is_write_armed {
            return;
        }
        // The polls of a socket that was shut down end by themselves. A cancellation would search
        // for them among those of all connections.
        let is_shut_down = is_shut_down(&slot.stream);
        for direction in [Direction::Read, Direction::Write] {
            if *slot.is_armed(direction) && !is_shut_down {
                // Without memory for the cancellation, the poll ends when the peer closes the
                // connection.
                let _ = self.ring.cancel(RequestId::Poll {
                    token,
                    generation,
                    direction,
                });
            }
        }
        if !self.ring.is_submitted() {
            self.detached.push(slot.stream);
        }
    }

    fn arm_read(&mut self, token: Token) {
        self.arm(token, Direction::Read);
    }

    fn arm_write(&mut self, token: Token) {
        self.arm(token, Direction::Write);
    }

    fn take_ready(&mut self, out: &mut Vec<Ready>) {
        for (ready, generation) in self.ready.drain(..) {
            if self.slots.get_current(ready.token, generation).is_some() {
                out.push(ready);
            }
        }
    }

    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]) {
        if writes.len() < 2 {
            return write_one_by_one(writes);
        }
        if let Err(error) = self.write_at_once(writes) {
            // The driver reports the same error when the shard waits next.
            for write in writes {
                write.result = Err(io::Error::other(error.to_string()));
            }
        }
    }

    fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn turn(&mut self) -> io::Result<()> {
        if !self.ring.is_submitted() {
            self.ring.submit()?;
        }
        self.take_all_completions()?;
        if !self.half_closed.is_empty() {
            self.retry_half_closed(Instant::now());
        }
        Ok(())
    }

    fn park(&mut self, until: Instant) -> io::Result<WakeReason> {
        // The loop has checked for work after earlier wake-ups.
        self.is_woken = false;
        self.take_completions(&mut []);
        if !self.arm_wake_up() {
            // The shard must not sleep, because it might miss a wake-up.
            return Ok(WakeReason::Signal);
        }
        loop {
            if self.is_woken {
                return Ok(WakeReason::Signal);
            }
            if !self.ready.is_empty() {
                return Ok(WakeReason::Ready);
            }
            if self.half_closed.is_empty() && self.arm_alarm(until) {
                self.ring.wait(None)?;
                self.take_all_completions()?;
                continue;
            }
            let now = Instant::now();
            if now >= until {
                return Ok(WakeReason::Deadline);
            }
            let end = match self.retry_half_closed(now) {
                Some(retry_at) => retry_at.min(until),
                None if self.ready.is_empty() => until,
                None => continue,
            };
            self.ring.wait(Some(end - now))?;
            self.take_all_completions()?;
        }
    }

    fn close(self) -> io::Result<()> {
        // The kernel ends all requests of a closed ring, in the background.
        Ok(())
    }
}

/// Returns whether a socket is shut down in both directions. If so, the kernel has already notified
/// every poll on it.
fn is_shut_down(stream: &TcpStream) -> bool {
    let mut watched = [PollFd::new(stream, PollFlags::empty())];
    let result = poll(&mut watched, Some(&Timespec::default()));
    result.is_ok() && watched[0].revents().contains(PollFlags::HUP)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn dropped_completions_lose_no_notification_and_leave_no_gap() {
        let Ok(ring) = KernelRing::new() else {
            println!("skipped: no io_uring here");
            return;
        };
        let mut driver = UringDriver::new(Arc::new(Wake::new().unwrap()), ring);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = || Rc::new(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let written = connect();
        let (mut peer, _) = listener.accept().unwrap();
        driver.attach(Rc::clone(&written)).unwrap();
        let armed = driver.attach(connect()).unwrap();
        driver.arm_read(armed);
        driver.turn().unwrap();
        assert!(!driver.has_ready());

        let mut writes = [SocketWrite::new(&written, &[])];
        driver.replace_dropped_completions(&mut writes);
        let mut ready = Vec::new();
        driver.take_ready(&mut ready);
        assert_eq!(ready, [Ready::for_direction(armed, Direction::Read)]);
        assert!(writes[0].result.is_err());
        assert_eq!(peer.read(&mut [0]).unwrap(), 0, "the end of the stream");
    }
}
