//! Interface through which the engine accesses sockets.
//!
//! The server implements [`Edge`] with non-blocking sockets, and the simulator with queues. The
//! engine does no other input or output.

use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;

use super::config::EngineConfig;
use super::lanes::Lanes;
use super::log::LogLine;
use crate::auth::{Credentials, Login, Nonce, User};
use crate::client::{Client, CloseReason};
use crate::engine::MovedConnection;
use crate::gateway::GatewayDial;
use crate::interest::ConnKey;
use crate::leaf::{HubDial, Packing};
use crate::route::{ClientUrls, Dial, Lookup};
use crate::time::Time;

/// Result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    /// Number of bytes received, at least 1.
    Bytes(usize),
    /// No data is available now.
    Blocked,
    /// The client has closed its side of the connection.
    Eof,
    /// A layer below the protocol has refused the client's input. Data can still be sent.
    Invalid,
    /// The connection is broken.
    Failed,
}

/// Result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Number of bytes written. A short write means the socket is full.
    Bytes(usize),
    /// The socket is full.
    Blocked,
    /// The connection is broken.
    Failed,
}

/// A single write in a batch passed to [`Edge::send_each`].
#[derive(Clone, Copy, Debug)]
pub struct Transmit<'a> {
    /// Connection to write to.
    pub key: ConnKey,
    /// Buffers to write, in order.
    pub slices: &'a [IoSlice<'a>],
    /// Result of the write.
    pub sent: Sent,
}

/// Notification that a connection is readable or writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// Connection that became ready.
    pub key: ConnKey,
    /// Whether there may be data to read.
    pub readable: bool,
    /// Whether there may be room to write.
    pub writable: bool,
}

/// What the caller must do after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// There is more work. Check for ready connections without waiting, and run another turn.
    Again,
    /// Sleep until a connection is ready or the given deadline passes. `None` means no deadline.
    Park(Option<Time>),
    /// The shard has stopped, see `Engine::stop`. Close all sockets and drop the engine.
    Stop,
}

/// The engine's I/O interface: a shard's sockets and its queues to other shards.
///
/// Connections are identified by the key that was passed to `Engine::open`.
pub trait Edge: Lanes {
    /// Performs a single read from a connection.
    fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> Received;
    /// Returns whether more input may be ready, although the last [`receive`](Self::receive) has
    /// not filled its buffer. This happens if a layer removes bytes, such as frame headers.
    #[inline]
    fn has_more_input(&self) -> bool {
        false
    }
    /// Performs a single vectored write to a connection.
    fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent;
    /// Performs one write per entry in `transmits` and stores the result in that entry. No
    /// connection appears more than once.
    ///
    /// Implementations may need fewer system calls for this than for repeated calls to
    /// [`send`](Self::send).
    ///
    /// # Cost
    /// One write for each connection. The engine charges each of them to its write budget.
    fn send_each(&mut self, transmits: &mut [Transmit<'_>]) {
        for transmit in transmits {
            transmit.sent = self.send(transmit.key, transmit.slices);
        }
    }
    /// Returns the extra cost of reads since the last call, such as decryption. One unit equals the
    /// cost of copying one byte.
    fn take_read_overhead(&mut self) -> usize;
    /// Returns the total number of bytes sent from the I/O layer's internal buffer for a
    /// connection, or 0 if writes are unbuffered.
    fn buffered_bytes_sent(&self, key: ConnKey) -> u64;
    /// Returns the credentials that a client has sent in the cookies of its WebSocket handshake.
    /// Only the first call for a connection returns them.
    fn take_cookies(&mut self, key: ConnKey) -> Option<Credentials> {
        let _ = key;
        None
    }
    /// Verifies a client's credentials. `nonce` is the nonce sent to the client in INFO.
    ///
    /// If the result is [`Login::Pending`], the final result must be passed to
    /// `Engine::handle_login_result`.
    fn log_in(&mut self, key: ConnKey, client: &Client, nonce: Option<&Nonce>) -> Login;
    /// Returns a new configuration if the engine must switch to it now.
    ///
    /// The engine polls this until it returns `None`: at the start of each turn, after each read
    /// and after each batch from another shard. A configuration must become available to all shards
    /// simultaneously, so that a client never observes the old one after the new one.
    #[inline]
    fn take_config(&mut self) -> Option<Arc<EngineConfig>> {
        None
    }
    /// Re-authenticates a client logged in as `user` after a configuration change.
    ///
    /// Implementations may skip the full check if the user's password is unchanged.
    fn log_in_again(
        &mut self,
        key: ConnKey,
        user: &Arc<User>,
        client: &Client,
        nonce: Option<&Nonce>,
    ) -> Login {
        let _ = user;
        self.log_in(key, client, nonce)
    }
    /// Requests a one-shot notification when the connection becomes readable.
    fn arm_read(&mut self, key: ConnKey);
    /// Requests a one-shot notification when the connection becomes writable.
    fn arm_write(&mut self, key: ConnKey);
    /// Returns the date and the time of day that it was `age` ago, in the form of RFC 3339.
    fn timestamp(&self, age: Duration) -> String {
        let _ = age;
        "1970-01-01T00:00:00Z".to_owned()
    }
    /// Returns the milliseconds since the Unix epoch.
    fn unix_ms(&self) -> u64 {
        0
    }
    /// Reports that a connection has ended. Its socket may still be used to send pending data.
    fn ended(&mut self, key: ConnKey, reason: CloseReason);
    /// Reports that [`Self::send`] has accepted the last data of a connection that has ended for
    /// `reason`. The edge may append data of its own. This can be called several times.
    fn end_output(&mut self, key: ConnKey, reason: CloseReason) {
        let _ = (key, reason);
    }
    /// Returns whether any data accepted by [`Self::send`] is still buffered.
    ///
    /// If so, the engine is notified when the data has been sent, or when there is room for more of
    /// it.
    fn has_unsent(&self, key: ConnKey) -> bool;
    /// Returns the number of bytes written to a connection but not yet acknowledged by the peer's
    /// TCP stack, including locally buffered data.
    ///
    /// Returns 0 if the number is unknown.
    fn unacknowledged_bytes(&self, key: ConnKey) -> usize {
        let _ = key;
        0
    }
    /// Returns whether the peer has closed or reset a connection, even if its input has not been
    /// read.
    fn has_hung_up(&self, key: ConnKey) -> bool {
        let _ = key;
        false
    }
    /// Shuts down the write side of a connection. Data already written is still delivered.
    fn shutdown_write(&mut self, key: ConnKey);
    /// Closes both sides of a connection immediately.
    fn cut(&mut self, key: ConnKey);
    /// Drains `lines` into the log. The engine calls this before sending the related responses to
    /// clients.
    ///
    /// Any lines left in the vector are returned by `Engine::poll_log`.
    fn log(&mut self, lines: &mut Vec<LogLine>) {
        let _ = lines;
    }
    /// Returns the memory in bytes that layers below the protocol hold for the input of a
    /// connection, such as an inflater. It counts for `max_client_memory`.
    fn layer_bytes(&self, key: ConnKey) -> usize {
        let _ = key;
        0
    }
    /// Returns the sum of [`layer_bytes`](Self::layer_bytes) over all connections.
    #[inline]
    fn layer_bytes_total(&self) -> usize {
        0
    }
    /// Reports this shard's client memory usage and returns the total across all shards, both in
    /// bytes.
    fn report_client_memory(&mut self, bytes: usize) -> usize {
        bytes
    }

    /// Returns whether the current turn has taken much longer than intended. The engine then ends
    /// it as soon as possible. Only busy turns call this, several times each.
    fn is_turn_late(&self) -> bool {
        false
    }

    /// Resolves the name of other servers. The result must be passed to `Engine::handle_lookup`.
    ///
    /// Only the shard that owns the routes calls this.
    fn resolve(&mut self, lookup: Lookup) {
        let _ = lookup;
    }
    /// Opens a connection to another server. The result must be passed to `Engine::open`, or to
    /// `Engine::handle_failed_dial`.
    ///
    /// Only the shard that owns the routes calls this.
    fn dial(&mut self, dial: Dial) {
        let _ = dial;
    }
    /// Opens a connection to a hub. The result must be passed to `Engine::open_to_hub`, or to
    /// `Engine::handle_failed_hub_dial`.
    fn dial_hub(&mut self, dial: HubDial) {
        let _ = dial;
    }
    /// Opens a connection to another cluster. The result must be passed to `Engine::open`, or to
    /// `Engine::handle_failed_gateway_dial`.
    fn dial_gateway(&mut self, dial: GatewayDial) {
        let _ = dial;
    }
    /// Makes both directions of a leaf connection streams of S2, or changes their `packing`.
    fn set_packing(&mut self, key: ConnKey, packing: Packing) {
        let _ = (key, packing);
    }
    /// Reports the client URLs of the other servers in the cluster. They must be advertised to
    /// local clients in INFO.
    fn announce_client_urls(&mut self, urls: &ClientUrls) {
        let _ = urls;
    }
    /// Reports the name of the cluster after it has changed. It must be told to local clients in
    /// INFO.
    fn announce_cluster_name(&mut self, name: &str) {
        let _ = name;
    }
    /// Hands a connection with its socket to shard `to`, and frees its key. If the socket cannot
    /// move now, this does nothing and does not call `detach`.
    fn send_connection(&mut self, key: ConnKey, to: u16, detach: impl FnOnce() -> MovedConnection) {
        let _ = (key, to, detach);
    }
    /// Returns the next connection that another shard has sent, and its key on this one. It has no
    /// key if its socket could not be taken over and has been closed.
    fn take_connection(&mut self) -> Option<(Option<ConnKey>, MovedConnection)> {
        None
    }
    /// Releases a connection, allowing its key to be reused.
    fn release(&mut self, key: ConnKey);
}
