//! Interface between the loop of a shard and its driver, and the code that both drivers use.
//!
//! A driver reports which sockets are ready. It also watches the eventfd of the shard's
//! [`Wake`](crate::wake::Wake), so that other threads can end a wait.

mod alarm;
pub(crate) mod epoll;
pub(crate) mod executor;
mod kernel_ring;
mod request_id;
mod slab;
mod uring;

use std::io;
use std::net::TcpStream;
use std::rc::Rc;
use std::time::Instant;

use crate::{Ready, SocketWrite, Token};

/// Reason why [`Driver::park`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// A socket is ready.
    Ready,
    /// Another thread has woken up the shard.
    Signal,
    /// The deadline has passed.
    Deadline,
}

/// I/O driver that reports which of a shard's sockets are ready.
///
/// The first six methods mirror [`Io`](crate::Io). None are async, because drivers block in system
/// calls.
pub(crate) trait Driver {
    fn attach(&mut self, stream: Rc<TcpStream>) -> io::Result<Token>;
    fn detach(&mut self, token: Token);
    fn lend_token(&mut self) -> Token;
    fn return_token(&mut self, token: Token);
    fn arm_read(&mut self, token: Token);
    fn arm_write(&mut self, token: Token);
    fn take_ready(&mut self, out: &mut Vec<Ready>);
    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]);

    /// Returns whether any readiness events are pending, without making a system call.
    fn has_ready(&self) -> bool;

    /// Polls for socket readiness without blocking.
    fn turn(&mut self) -> io::Result<()>;

    /// Waits until a socket is ready, another thread wakes up the shard, or `until` has passed.
    /// Returns immediately if there are pending notifications.
    fn park(&mut self, until: Instant) -> io::Result<WakeReason>;

    /// Detaches all sockets and releases their kernel resources.
    fn close(self) -> io::Result<()>;
}

/// Adds the name of the failed system call to an error message.
fn name_call(call: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{call}: {error}"))
}

/// Performs the writes one at a time, with one system call per socket.
fn write_one_by_one(writes: &mut [SocketWrite<'_>]) {
    for write in writes {
        write.execute();
    }
}

/// I/O direction on a socket: read or write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    Write,
}

impl Ready {
    fn for_direction(token: Token, direction: Direction) -> Self {
        Self {
            token,
            readable: direction == Direction::Read,
            writable: direction == Direction::Write,
        }
    }
}
