//! Interface through which the engine accesses sockets.
//!
//! The server implements [`Edge`] with non-blocking sockets, and the simulator with queues. The
//! engine does no other input or output.

use std::io::IoSlice;
use std::sync::Arc;

use super::EngineConfig;
use super::lanes::Lanes;
use super::log::LogLine;
use crate::auth::{Credentials, Login, Nonce, User};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::route::Dial;

/// Result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    /// Number of bytes received, at least 1.
    Bytes(usize),
    /// No data is available now.
    Blocked,
    /// The client has closed its side of the connection.
    Eof,
    /// The connection is broken.
    Failed,
}

/// Result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Number of bytes accepted. If it is less than offered, the socket is full.
    Bytes(usize),
    /// The socket is full.
    Blocked,
    /// The connection is broken.
    Failed,
}

/// Data to write to one of several connections, see [`Edge::send_each`].
#[derive(Clone, Copy, Debug)]
pub struct Transmit<'a> {
    /// Key of the connection.
    pub key: ConnKey,
    /// Data to write, in this order.
    pub slices: &'a [IoSlice<'a>],
    /// Result of the write.
    pub sent: Sent,
}

/// Notification that a connection can be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// Key of the connection.
    pub key: ConnKey,
    /// Whether there may be data to read.
    pub readable: bool,
    /// Whether there may be room to write.
    pub writable: bool,
}

/// Access to the sockets of a shard and to its lanes.
///
/// Connections are identified by the key that was passed to `Engine::open`.
pub trait Edge: Lanes {
    /// Reads once from a connection.
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received;
    /// Writes once to a connection.
    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent;
    /// Writes once to each of several connections, and stores the results in `transmits`. Each
    /// connection occurs only once.
    ///
    /// An edge can do this with fewer system calls than [`send`](Self::send).
    ///
    /// # Cost
    /// One write for each connection. The engine charges each of them to its write budget.
    fn send_each(&mut self, transmits: &mut [Transmit<'_>]) {
        for transmit in transmits {
            transmit.sent = self.send(transmit.key, transmit.slices);
        }
    }
    /// Returns the additional work of all reads since the last call, for example for decryption.
    /// The unit is the work of copying one byte.
    fn take_read_overhead(&mut self) -> usize;
    /// Returns the total number of bytes that the edge has sent from its own buffer for a
    /// connection. Returns 0 if the edge does not buffer data.
    fn buffered_bytes_sent(&self, key: ConnKey) -> u64;
    /// Checks the credentials of a client. `nonce` is the one that was sent in INFO.
    ///
    /// If the result is [`Login::Pending`], the final result must be passed to
    /// `Engine::handle_login_result`.
    fn log_in(&mut self, key: ConnKey, credentials: &Credentials, nonce: Option<&Nonce>) -> Login;
    /// Returns the new options if the engine must switch to them now.
    ///
    /// The engine asks at the start of each turn, after each read and after each batch from another
    /// shard, and repeats the call until it returns `None`. All shards must get the new options
    /// from the same moment on. A client that has seen the effect of the new options on one shard
    /// then never sees the old ones on another.
    #[inline]
    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        None
    }
    /// Checks the credentials of a client again after the options have changed. The client is
    /// logged in as `user`.
    ///
    /// An edge can avoid the work of a new login if the password of the user has not changed.
    fn log_in_again(
        &mut self,
        key: ConnKey,
        user: &Arc<User>,
        credentials: &Credentials,
        nonce: Option<&Nonce>,
    ) -> Login {
        let _ = user;
        self.log_in(key, credentials, nonce)
    }
    /// Requests one notification when the connection has data to read.
    fn arm_read(&mut self, key: ConnKey);
    /// Requests one notification when the connection has room for writing.
    fn arm_write(&mut self, key: ConnKey);
    /// Reports that a connection has ended. Its socket may still be used to send pending data.
    fn ended(&mut self, key: ConnKey, reason: CloseReason);
    /// Returns whether the edge still buffers data that [`Self::send`] accepted.
    ///
    /// If so, the engine is notified when the data has been sent, or when there is room for more of
    /// it.
    fn has_unsent(&self, key: ConnKey) -> bool;
    /// Returns the number of bytes that were sent and that the client's system has not
    /// acknowledged. Data that the edge still buffers is included.
    ///
    /// Returns 0 if the number is unknown.
    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        let _ = key;
        0
    }
    /// Closes the write side of a connection. Data that was sent before still arrives.
    fn shutdown_write(&mut self, key: ConnKey);
    /// Closes both sides of a connection immediately.
    fn cut(&mut self, key: ConnKey);
    /// Takes log lines out of `lines`. The engine calls this before it writes the responses that
    /// the lines explain.
    ///
    /// `Engine::poll_log` returns the lines that are not taken.
    fn log(&mut self, lines: &mut Vec<LogLine>) {
        let _ = lines;
    }
    /// Reports the memory that the connections of this shard use, in bytes. Returns the memory that
    /// the connections of all shards use.
    fn report_client_memory(&mut self, bytes: usize) -> usize {
        bytes
    }
    /// Opens a connection to another server. The result must be passed to `Engine::open`, or to
    /// `Engine::handle_failed_dial`.
    ///
    /// Only the shard that owns the routes calls this.
    fn dial(&mut self, dial: Dial) {
        let _ = dial;
    }
    /// Reports the addresses for clients of all other servers in the cluster. Clients of this
    /// server must learn them through INFO.
    fn announce_client_urls(&mut self, urls: &[String]) {
        let _ = urls;
    }
    /// Releases a connection. Its key may be used for another one afterwards.
    fn release(&mut self, key: ConnKey);
}
