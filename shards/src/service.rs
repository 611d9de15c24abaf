//! Interface between a shard and the service that runs on it.

use std::fmt;
use std::io::{self, IoSlice, Write};
use std::net::TcpStream;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Duration above which a turn of a shard counts as too long.
///
/// All other connections of the shard have to wait during a turn.
pub const LONG_TURN: Duration = Duration::from_millis(50);

/// Duration thresholds for counting the long turns of a shard, see [`LoopStats::turns_over`].
pub const TURN_LIMITS: [Duration; 6] = [
    Duration::from_millis(1),
    Duration::from_millis(2),
    Duration::from_millis(4),
    Duration::from_millis(8),
    Duration::from_millis(16),
    Duration::from_millis(32),
];

/// Number of a shard (thread), starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

impl ShardId {
    /// Returns the shard number as an index for arrays.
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
    /// Returns the token as an index for arrays. Indexes stay small because free tokens are reused
    /// first.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Notification that an armed socket is ready.
///
/// It is also sent if the peer has closed the connection or the socket has failed. The next read or
/// write returns the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// The socket that is ready.
    pub token: Token,
    /// Whether the socket can be read. A read may still return `WouldBlock`.
    pub readable: bool,
    /// Whether the socket can be written. A write may still return `WouldBlock`.
    pub writable: bool,
}

/// Data to write to one of several sockets, see [`Io::write_each`].
#[derive(Debug)]
pub struct SocketWrite<'a> {
    /// Non-blocking socket to write to.
    pub stream: &'a TcpStream,
    /// Data to write, in this order.
    pub slices: &'a [IoSlice<'a>],
    /// Number of bytes that the socket has accepted, or an error. A full socket returns
    /// `WouldBlock`.
    pub result: io::Result<usize>,
}

impl<'a> SocketWrite<'a> {
    /// Creates a write that has not been executed yet.
    pub fn new(stream: &'a TcpStream, slices: &'a [IoSlice<'a>]) -> Self {
        Self {
            stream,
            slices,
            result: Ok(0),
        }
    }

    /// Writes to the socket with a system call of its own, and stores the result.
    ///
    /// A single slice is passed to `send(2)`, which skips the checks of the kernel for files.
    #[inline]
    pub fn execute(&mut self) {
        self.result = loop {
            let result = match self.slices {
                [slice] => self.stream.write(slice),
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

/// Access to the sockets and the clock of a shard. The service receives it in each call.
///
/// Notifications are one-shot: each `arm` call requests one. Arming a socket that is already ready
/// notifies immediately, so no event is lost between a `WouldBlock` and the `arm` call.
pub trait Io {
    /// Returns the start time of the shard's current turn. This does not read the clock.
    fn now(&self) -> Instant;

    /// Registers a non-blocking stream with the shard. No notification is requested yet.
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

    /// Requests one notification when the socket can be read.
    ///
    /// Further calls have no effect until the notification arrives.
    fn arm_read(&mut self, token: Token);

    /// Requests one notification when the socket can be written.
    ///
    /// Further calls have no effect until the notification arrives.
    fn arm_write(&mut self, token: Token);

    /// Appends all pending socket notifications to `out`.
    ///
    /// A socket that is both readable and writable may appear once or twice.
    fn take_ready(&mut self, out: &mut Vec<Ready>);

    /// Writes to several sockets without waiting, and stores each result in its entry of `writes`.
    /// On io_uring this takes one system call.
    ///
    /// The sockets need not be attached. A socket must not occur twice.
    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]);

    /// Returns the statistics of the shard's loop, without the current turn.
    fn stats(&self) -> LoopStats;
}

/// Statistics of a shard's main loop since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopStats {
    /// Number of turns, which are calls of [`Service::turn`].
    pub turns: u64,
    /// Number of times that the shard slept.
    pub parks: u64,
    /// Total time that the shard slept.
    pub parked: Duration,
    /// Duration of the shard's longest turn, including the control messages handled before it.
    pub longest_turn: Duration,
    /// Number of turns that took longer than each of the [`TURN_LIMITS`].
    pub turns_over: [u64; TURN_LIMITS.len()],
    /// Number of turns that took longer than [`LONG_TURN`].
    pub long_turns: u64,
    /// Number of times that a sleeping shard had work but was not woken up. Any value except 0
    /// indicates a bug.
    ///
    /// The shard finds such work itself, because no sleep lasts longer than one second.
    pub rescues: u64,
}

/// Result of [`Service::turn`]: what the shard does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Poll the sockets without waiting, then run another turn.
    Again,
    /// Sleep until a notification, a wake-up or the given time. If the time has already passed,
    /// this is the same as [`Again`](Self::Again).
    Park(Option<Instant>),
    /// Stop the shard. The service is dropped on its thread.
    Stop,
}

/// Application code that runs on a shard. It is built on the thread of the shard and never leaves
/// it.
pub trait Service: 'static {
    /// Type of the messages that other threads send through a [`Handle`](crate::Handle).
    type Control: Send + 'static;

    /// Type of the batches that shards send each other through [`Lanes`](crate::Lanes). Use `()` if
    /// there are no lanes.
    type Batch: Default + Send + 'static;

    /// Handles one control message from another thread. Messages from the same sender arrive in
    /// order.
    fn control(&mut self, io: &mut impl Io, message: Self::Control);

    /// Does a bounded amount of work and returns what the shard does next. One such call is a
    /// **turn**.
    fn turn(&mut self, io: &mut impl Io) -> Next;

    /// Returns whether other threads have provided work besides control messages.
    ///
    /// A service with lanes returns [`Lanes::has_inbound`](crate::Lanes::has_inbound). The shard
    /// calls this before it sleeps, and repeatedly while it spins. Other sources of work must first
    /// make the work visible and then call `Handle::wake`.
    fn has_inbound(&self) -> bool {
        false
    }

    /// Called after a turn that took longer than all turns before it, for example to store the
    /// cause.
    fn longest_turn(&mut self, took: Duration) {
        let _ = took;
    }

    /// Called after a turn that took longer than [`LONG_TURN`], for example to log it.
    fn long_turn(&mut self, took: Duration) {
        let _ = took;
    }
}
