//! Interface between a shard and the service that runs on it.

use std::fmt;
use std::io::{self, IoSlice, Write};
use std::net::TcpStream;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::net::{SendFlags, send};

/// Threshold above which an event loop iteration counts as too slow.
///
/// A slow iteration delays every other connection on the shard.
pub const LONG_TURN: Duration = Duration::from_millis(50);

/// Histogram thresholds for the duration of event loop iterations. See [`LoopStats::turns_over`].
pub const TURN_LIMITS: [Duration; 6] = [
    Duration::from_millis(1),
    Duration::from_millis(2),
    Duration::from_millis(4),
    Duration::from_millis(8),
    Duration::from_millis(16),
    Duration::from_millis(32),
];

/// Zero-based ID of a shard (worker thread).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

impl ShardId {
    /// Returns the shard ID as an array index.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Token that identifies a socket on its shard.
///
/// Tokens are small numbers, so a service can keep its connections in a `Vec`. A token is reused
/// after [`Io::detach`]. Notifications for the old socket are never reported for the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Token(pub(crate) u32);

impl Token {
    /// Returns the token as an array index. Indices stay small because freed tokens are reused
    /// first.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Notification that a socket is ready for reading or writing.
///
/// It is also sent if the peer has closed the connection or the socket has failed. The next read or
/// write returns the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// The socket that is ready.
    pub token: Token,
    /// Whether the socket is readable. A read may still return `WouldBlock`.
    pub readable: bool,
    /// Whether the socket is writable. A write may still return `WouldBlock`.
    pub writable: bool,
}

/// A single socket write in a batch passed to [`Io::write_each`].
#[derive(Debug)]
pub struct SocketWrite<'a> {
    /// Non-blocking socket to write to.
    pub stream: &'a TcpStream,
    /// Buffers to write, in order.
    pub slices: &'a [IoSlice<'a>],
    /// Number of bytes written, or an error. The error is `WouldBlock` if the send buffer is full.
    pub result: io::Result<usize>,
}

impl<'a> SocketWrite<'a> {
    /// Prepares a write of `slices` to `stream` without performing it.
    pub fn new(stream: &'a TcpStream, slices: &'a [IoSlice<'a>]) -> Self {
        Self {
            stream,
            slices,
            result: Ok(0),
        }
    }

    /// Performs the write with its own system call and stores the result.
    ///
    /// A single buffer is written with `send(2)`, which bypasses the kernel's file-layer checks.
    #[inline]
    pub fn execute(&mut self) {
        self.result = loop {
            let result = match self.slices {
                [slice] => send(self.stream, slice, SendFlags::NOSIGNAL).map_err(io::Error::from),
                slices => self.stream.write_vectored(slices),
            };
            if !result
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
            {
                break result;
            }
        };
    }
}

/// Interface through which a service accesses its shard's sockets and clock.
///
/// Notifications are one-shot: each `arm` call requests one. Arming a socket that is already ready
/// notifies immediately, so no event is lost between a `WouldBlock` and the `arm` call.
pub trait Io {
    /// Returns the cached time at which the current event loop iteration started.
    fn now(&self) -> Instant;

    /// Registers a non-blocking stream with the shard, without requesting any readiness
    /// notifications yet.
    ///
    /// The driver keeps its clone of the `Rc` until [`detach`](Self::detach). This keeps the
    /// descriptor open, so its number cannot be reused while the kernel watches it.
    ///
    /// # Errors
    /// Returns the system call error if the kernel refuses the registration.
    fn attach(&mut self, stream: Rc<TcpStream>) -> io::Result<Token>;

    /// Removes a socket from the shard. Pending notifications for it are dropped. Unknown tokens
    /// are ignored.
    ///
    /// Call `shutdown(2)` on the stream first. An armed io_uring poll keeps the socket open until
    /// the kernel has processed its cancellation, so the peer would otherwise see the close late.
    fn detach(&mut self, token: Token);

    /// Lends a token that no socket has, for a connection within the process. It gets no
    /// notifications.
    fn lend_token(&mut self) -> Token;

    /// Takes back a token of [`lend_token`](Self::lend_token). Call this only once for each.
    fn return_token(&mut self, token: Token);

    /// Requests a one-shot notification when the socket becomes readable.
    ///
    /// Further calls have no effect until the notification arrives.
    fn arm_read(&mut self, token: Token);

    /// Requests a one-shot notification when the socket becomes writable.
    ///
    /// Further calls have no effect until the notification arrives.
    fn arm_write(&mut self, token: Token);

    /// Appends all pending socket notifications to `out`.
    ///
    /// A socket that is both readable and writable may appear once or twice.
    fn take_ready(&mut self, out: &mut Vec<Ready>);

    /// Writes to several sockets without blocking and stores each result in `writes`. With
    /// io_uring, this takes a single system call.
    ///
    /// The sockets need not be attached, but each may appear only once.
    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]);

    /// Returns the shard's event loop statistics, excluding the current iteration.
    fn stats(&self) -> LoopStats;
}

/// Cumulative statistics for a shard's event loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopStats {
    /// Number of event loop iterations, that is, calls to [`Service::turn`].
    pub turns: u64,
    /// Number of times the shard went to sleep.
    pub parks: u64,
    /// Total time the shard has waited for work, asleep or spinning.
    pub parked: Duration,
    /// Duration of the longest event loop iteration, including control message handling.
    pub longest_turn: Duration,
    /// For each threshold in [`TURN_LIMITS`], the number of event loop iterations that exceeded it.
    pub turns_over: [u64; TURN_LIMITS.len()],
    /// Number of event loop iterations that took longer than [`LONG_TURN`].
    pub long_turns: u64,
    /// Number of missed wake-ups, where the shard stayed asleep despite having work. A nonzero
    /// value indicates a bug.
    ///
    /// The shard recovers on its own because it never sleeps for more than one second.
    pub rescues: u64,
}

/// Tells the shard what to do after [`Service::turn`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Poll the sockets without blocking, then call the service again.
    Again,
    /// Sleep until a socket is ready, the shard is woken or the optional deadline passes. A
    /// deadline in the past behaves like [`Again`](Self::Again).
    Park(Option<Instant>),
    /// Stop the shard. The service is dropped on its thread.
    Stop,
}

/// Application code that runs on a shard. A service is created on the shard's thread and never
/// leaves it.
pub trait Service: 'static {
    /// Type of the messages that other threads send through a [`Handle`](crate::Handle).
    type Control: Send + 'static;

    /// Type of the batches that shards send each other through [`Lanes`](crate::Lanes). Use `()` if
    /// there are no lanes.
    type Batch: Default + Send + 'static;

    /// Handles one control message from another thread. Messages from the same sender arrive in
    /// order.
    fn control(&mut self, io: &mut impl Io, message: Self::Control);

    /// Performs a bounded amount of work and tells the shard what to do next. Each call is known as
    /// a **turn**.
    fn turn(&mut self, io: &mut impl Io) -> Next;

    /// Returns whether work from other threads is pending, not counting control messages.
    ///
    /// A service with lanes returns [`Lanes::has_inbound`](crate::Lanes::has_inbound). The shard
    /// calls this before it sleeps, and repeatedly while it spins. Other sources of work must first
    /// make the work visible and then call `Handle::wake`.
    fn has_inbound(&self) -> bool {
        false
    }

    /// Returns whether the shard may wait for work without sleeping (spin) for up to 50 µs. By
    /// default, it does while this makes the work arrive earlier.
    fn may_spin(&self) -> bool {
        true
    }

    /// Called when an event loop iteration was the slowest so far, for example to record the cause.
    fn longest_turn(&mut self, took: Duration) {
        let _ = took;
    }

    /// Called when an event loop iteration took longer than [`LONG_TURN`], for example to log it.
    fn long_turn(&mut self, took: Duration) {
        let _ = took;
    }

    /// Returns how long the shard may work without sleeping before it offers its CPU to waiting
    /// threads between two turns. By default, it never does.
    ///
    /// A short time lowers the latency if shards share CPUs with each other or with their clients,
    /// but causes more context switches.
    fn yield_interval(&self) -> Option<Duration> {
        None
    }
}
