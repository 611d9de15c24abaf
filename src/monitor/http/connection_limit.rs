//! Connection limit of the monitoring port.
//!
//! At most [`CONNECTIONS_MAX`] connections are served, each by its own thread. The threads are
//! started once. A connection gets a thread when its client has sent something, see [`silent`].
//! When all threads are in use, it replaces a connection of the client address that has the most. A
//! client that floods the port therefore cannot lock out an operator, even if the operator has a
//! slow network. This module does not depend on HTTP.

use std::cmp::Reverse;
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::Receiver;

#[cfg(doc)]
use super::silent;
use super::silent::{SilentConnection, SilentConnections};
use crate::auth::client_network;
use crate::listen::is_shut_down;

/// Maximum number of concurrently served monitoring connections.
pub(super) const CONNECTIONS_MAX: usize = 32;
/// Stack size of a monitoring thread, in bytes.
const STACK_BYTES: usize = 256 * 1024;
/// Delay after the first failed accept. It doubles with each further failure, up to
/// [`RETRY_DELAY_MAX`].
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
/// Longest delay after a failed accept.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// Function that serves one connection. The connection is closed when the function returns.
///
/// The last argument is the time at which the connection was accepted.
pub(super) type Serve = dyn Fn(&TcpStream, &IdleMarker<'_>, Instant) + Send + Sync;

/// Spawns the threads that accept and serve monitoring connections.
///
/// When the current listener is shut down, the next one is taken from `listeners`.
///
/// # Errors
///
/// Returns an error if a thread cannot be spawned.
pub(super) fn start(listeners: Receiver<TcpListener>, serve: Arc<Serve>) -> io::Result<()> {
    let connections = Arc::new(OpenConnections::default());
    for number in 0..CONNECTIONS_MAX {
        let (connections, serve) = (Arc::clone(&connections), Arc::clone(&serve));
        thread::Builder::new()
            .name(format!("monitor-{number}"))
            .stack_size(STACK_BYTES)
            .spawn(move || serve_connections(&connections, &*serve))?;
    }
    thread::Builder::new()
        .name("monitor".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            for listener in listeners {
                accept_all(&listener, &connections);
            }
        })
        .map(drop)
}

/// Accepts connections until the listener is shut down. After an error, it waits and tries again.
fn accept_all(listener: &TcpListener, connections: &OpenConnections) {
    let mut retry_delay = RETRY_DELAY_MIN;
    let mut retry_at = None;
    let mut silent = SilentConnections::new();
    // A connection that is reset before it is accepted would otherwise block this thread.
    let _ = listener.set_nonblocking(true);
    loop {
        for ready in silent.wait(listener, retry_at) {
            connections.add(ready);
        }
        if retry_at.is_some_and(|at| Instant::now() < at) {
            continue;
        }
        retry_at = None;
        match listener.accept() {
            Ok((stream, peer)) => {
                retry_delay = RETRY_DELAY_MIN;
                silent.add(SilentConnection {
                    stream,
                    network: client_network(peer.ip()),
                    accepted: Instant::now(),
                });
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            // The client has already closed the connection, which is not an error of the server.
            Err(e) if e.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            // The listener was shut down.
            Err(e) if is_shut_down(listener, &e) => {
                return silent.take_all().for_each(|c| connections.add(c));
            }
            Err(e) => {
                log::error!(
                    "Cannot accept a monitoring connection, trying again in {retry_delay:?}: {e}"
                );
                silent.drop_oldest();
                retry_at = Some(Instant::now() + retry_delay);
                retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
            }
        }
    }
}

/// Serves connections one after another. Each monitoring thread runs this function.
fn serve_connections(connections: &OpenConnections, serve: &Serve) {
    loop {
        let (id, stream, accepted) = connections.next_unserved();
        let idle_marker = IdleMarker { connections, id };
        let served = catch_unwind(AssertUnwindSafe(|| serve(&stream, &idle_marker, accepted)));
        if served.is_err() {
            log::error!("A monitoring request failed: internal error");
        }
        connections.remove(id);
    }
}

/// Monitoring connections that are being served or waiting for a thread, oldest first.
#[derive(Default)]
struct OpenConnections {
    open: Mutex<Vec<OpenConnection>>,
    /// Id of the newest connection.
    last_id: AtomicU64,
    /// Notified when there is a new connection to serve.
    added: Condvar,
}

/// Monitoring connection on which data has been received.
struct OpenConnection {
    id: u64,
    stream: Arc<TcpStream>,
    /// Client's IPv4 address or IPv6 /64 network.
    network: IpAddr,
    accepted: Instant,
    /// Whether a thread is serving this connection.
    is_served: bool,
    /// When the connection becomes idle and eligible for eviction. `None` while a response is being
    /// prepared.
    idle_from: Option<Instant>,
}

impl OpenConnections {
    /// Queues a readable connection to be served. At the connection limit, either evicts an
    /// existing connection or closes the new one.
    fn add(&self, connection: SilentConnection) {
        let SilentConnection {
            stream,
            network,
            accepted,
        } = connection;
        let now = Instant::now();
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let mut open = self.lock();
        if open.len() >= CONNECTIONS_MAX {
            let Some(at) = replaceable(&open, network, now) else {
                return;
            };
            // If a thread serves this connection, it reads the end of the stream and becomes free
            // for the next one.
            let _ = open.remove(at).stream.shutdown(Shutdown::Both);
        }
        let stream = Arc::new(stream);
        open.push(OpenConnection {
            id,
            stream,
            network,
            accepted,
            is_served: false,
            idle_from: Some(now),
        });
        self.added.notify_one();
    }

    /// Blocks until a connection needs serving, then returns its ID, stream and accept time.
    fn next_unserved(&self) -> (u64, Arc<TcpStream>, Instant) {
        let mut open = self.lock();
        loop {
            if let Some(first) = open.iter_mut().find(|open| !open.is_served) {
                first.is_served = true;
                return (first.id, Arc::clone(&first.stream), first.accepted);
            }
            open = self
                .added
                .wait(open)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn remove(&self, id: u64) {
        self.lock().retain(|open| open.id != id);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<OpenConnection>> {
        // Every change is a single operation, so the list is consistent even after a panic.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the index of the connection to evict for a new one from `network`, or `None` to reject
/// the new connection.
///
/// Picks the longest-idle connection from the network with the most connections. If none is idle,
/// picks that network's oldest connection, provided that `network` has fewer connections.
fn replaceable(open: &[OpenConnection], network: IpAddr, now: Instant) -> Option<usize> {
    let count = |of: IpAddr| {
        let others = open.iter().filter(|open| open.network == of).count();
        others + usize::from(of == network)
    };
    let is_idle = |open: &OpenConnection| open.idle_from.is_some_and(|from| from <= now);
    let order = |open: &OpenConnection| {
        let since = open.idle_from.unwrap_or(open.accepted);
        (Reverse(count(open.network)), !is_idle(open), since)
    };
    let (at, first) = open
        .iter()
        .enumerate()
        .min_by_key(|(_, open)| order(open))?;
    let (has, wanted) = (count(first.network), count(network));
    (has > wanted || has == wanted && is_idle(first)).then_some(at)
}

/// Handle for marking a connection as idle or busy.
pub(super) struct IdleMarker<'a> {
    connections: &'a OpenConnections,
    id: u64,
}

impl IdleMarker<'_> {
    /// Marks the connection as idle starting at `time`, making it eligible for eviction.
    pub(super) fn set_idle_from(&self, time: Instant) {
        self.set(Some(time));
    }

    /// Marks the connection as busy, to avoid evicting it while a response is being prepared.
    pub(super) fn set_busy(&self) {
        self.set(None);
    }

    fn set(&self, idle_from: Option<Instant>) {
        if let Some(open) = self
            .connections
            .lock()
            .iter_mut()
            .find(|open| open.id == self.id)
        {
            open.idle_from = idle_from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the index of the connection evicted when client `new` connects. `open` lists the
    /// existing connections as `(client, idle seconds)`.
    fn replaced(open: &[(u8, Option<u64>)], new: u8) -> Option<usize> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = Arc::new(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let network = |client: u8| IpAddr::from([10, 0, 0, client]);
        let begin = Instant::now();
        let now = begin + Duration::from_secs(100);
        let connection = |(client, idle): &(u8, Option<u64>)| OpenConnection {
            id: 0,
            stream: Arc::clone(&stream),
            network: network(*client),
            accepted: begin,
            is_served: true,
            idle_from: idle.map(|seconds| now - Duration::from_secs(seconds)),
        };
        let open: Vec<OpenConnection> = open.iter().map(connection).collect();
        replaceable(&open, network(new), now)
    }

    #[test]
    fn client_with_the_most_connections_makes_room() {
        let (idle, busy) = (Some, None);
        for (open, new, expected) in [
            (&[(1, idle(1)), (1, idle(3)), (1, idle(2))][..], 1, Some(1)),
            (&[(1, busy), (1, idle(1))], 1, Some(1)),
            (&[(1, busy), (1, busy)], 1, None),
            // Client 2 has a slow network, and client 1 floods the port.
            (&[(2, idle(9)), (1, idle(1)), (1, idle(2))], 1, Some(2)),
            (&[(2, idle(9)), (1, busy), (1, busy)], 1, None),
            (&[(1, busy), (2, idle(9)), (1, busy)], 3, Some(0)),
            (&[(1, idle(1)), (2, idle(2))], 3, Some(1)),
            (&[(1, busy), (2, busy)], 3, None),
            // The new connection counts, too.
            (&[(1, idle(1)), (2, idle(2))], 1, Some(0)),
        ] {
            assert_eq!(replaced(open, new), expected, "{open:?}, {new}");
        }
    }
}
