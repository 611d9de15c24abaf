//! Accepts client connections on a thread of its own and distributes them among the shards.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use gnatsd_core::port::PortKind;
use gnatsd_host::text::error_text;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::open_counts::OpenCounts;
use super::socket::is_shut_down;

/// Initial backoff after `accept` fails. Doubles with each failure, up to [`PAUSE_MAX`]. Source:
/// gnatsd 1.2.0.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum backoff after `accept` fails. Source: gnatsd 1.2.0.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often to check for closed connections while backing off after a failed `accept`.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of file descriptors reserved for monitoring connections, reloads and log files.
/// Clients cannot use them.
const RESERVED_MAX: u64 = 64;

/// New connection that the acceptor hands over to a shard.
#[derive(Debug)]
pub struct Accepted {
    /// Socket of the connection, in non-blocking mode.
    pub stream: TcpStream,
    /// Unique id of the connection.
    pub cid: u64,
    /// Address of the client. An IPv4-mapped IPv6 address is converted to IPv4.
    pub peer: SocketAddr,
    /// Kind of the port that the connection was made to.
    pub kind: PortKind,
    /// Whether the connection must be refused because the server is at its connection limit. For
    /// WebSocket, [`OpenCounts::end_upgrade`] decides that again.
    pub is_refused: bool,
}

/// Generator of connection IDs that are unique across the server.
#[derive(Debug, Default)]
pub struct ConnectionIds(AtomicU64);

impl ConnectionIds {
    /// Returns the next connection ID, starting at 1.
    pub fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// Accepts client connections and hands each to the shard with the fewest connections.
pub struct Acceptor {
    /// Kind of the port.
    pub kind: PortKind,
    /// Per-shard connection counts and the server-wide connection limit.
    pub counts: Arc<OpenCounts>,
    /// Callback that hands a connection to the shard with the given index.
    pub send_to_shard: Box<dyn Fn(usize, Accepted) + Send>,
    /// Generator of connection IDs.
    pub ids: Arc<ConnectionIds>,
}

impl Acceptor {
    /// Starts the acceptor thread. It ends when the listener is shut down.
    ///
    /// # Errors
    /// Returns an error if the thread cannot be started.
    pub fn spawn(self, listener: Arc<TcpListener>) -> io::Result<JoinHandle<()>> {
        thread::Builder::new()
            .name("acceptor".to_owned())
            .spawn(move || self.run(&listener))
    }

    fn run(self, listener: &TcpListener) {
        let mut pause = PAUSE_MIN;
        // Length of the last pause that was logged, so that each length is logged once.
        let mut logged_pause = None;
        let descriptors_max = descriptors_max();
        // Connection that has no file descriptor outside of the reserve yet.
        let mut waiting = None;
        loop {
            let accepted = waiting.take().map_or_else(|| listener.accept(), Ok);
            let accepted = accepted.and_then(|(stream, peer)| {
                let unreserved = leave_reserve(stream, descriptors_max);
                unreserved.map(|stream| (stream, peer)).map_err(|stream| {
                    waiting = Some((stream, peer));
                    Errno::MFILE.into()
                })
            });
            match accepted {
                Ok((stream, peer)) => {
                    pause = PAUSE_MIN;
                    logged_pause = None;
                    self.hand_over(stream, peer);
                }
                // The listener was shut down.
                Err(e) if is_shut_down(listener, &e) => return,
                // The client closed the connection before it was accepted.
                Err(e)
                    if matches!(
                        e.kind(),
                        io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted
                    ) => {}
                Err(e) => {
                    if logged_pause != Some(pause) {
                        logged_pause = Some(pause);
                        let (text, millis) = (error_text(&e), pause.as_millis());
                        log::error!("Temporary Client Accept Error ({text}), sleeping {millis}ms");
                    }
                    self.wait_after_error(pause);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Sleeps for `pause`, or until a connection ends and frees a file descriptor.
    fn wait_after_error(&self, pause: Duration) {
        let open = self.counts.total();
        let until = Instant::now() + pause;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || self.counts.total() < open {
                return;
            }
            thread::sleep(left.min(PAUSE_CHECK_INTERVAL));
        }
    }

    fn hand_over(&self, stream: TcpStream, peer: SocketAddr) {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        if let Err(e) = prepare(&stream) {
            log::error!("{peer} - cannot prepare connection: {}", error_text(&e));
            return;
        }
        let (shard, is_admitted) = self.counts.admit(self.kind);
        let cid = self.ids.next();
        let accepted = Accepted {
            stream,
            cid,
            peer,
            kind: self.kind,
            is_refused: !is_admitted,
        };
        (self.send_to_shard)(shard, accepted);
    }
}

/// Puts a new connection into non-blocking mode and enables `TCP_NODELAY`.
///
/// TCP keepalive stays disabled, as in nats-server 2.x, because PINGs already detect dead
/// connections.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)
}

/// Returns the file descriptor limit for accepting clients: the process limit minus a reserve.
fn descriptors_max() -> u64 {
    // Without a limit, no descriptor is reserved.
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    limit - RESERVED_MAX.min(limit / 8)
}

/// Moves a connection to a file descriptor below `max` if necessary. If none is free, returns the
/// connection in `Err`.
///
/// The kernel always allocates the lowest free descriptor, so getting a high one means that all
/// lower ones are in use.
fn leave_reserve(stream: TcpStream, max: u64) -> Result<TcpStream, TcpStream> {
    let is_below_max =
        |stream: &TcpStream| u64::try_from(stream.as_raw_fd()).is_ok_and(|number| number < max);
    if is_below_max(&stream) {
        return Ok(stream);
    }
    match stream.try_clone() {
        Ok(copy) if is_below_max(&copy) => Ok(copy),
        _ => Err(stream),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::SockRef;

    #[test]
    fn connections_leave_reserved_descriptors_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // Other tests use descriptors at the same time, so a copy gets a number that is not known.
        let stream = TcpStream::connect(address).unwrap();
        let stream = leave_reserve(stream, 0).unwrap_err();
        let number = u64::try_from(stream.as_raw_fd()).unwrap();
        let stream = leave_reserve(stream, number + 1).unwrap();
        assert_eq!(
            u64::try_from(stream.as_raw_fd()),
            Ok(number),
            "no copy is needed"
        );
        assert!(descriptors_max() >= 32);
    }

    /// Checks that TCP keepalive is off. nats-server deliberately disables it, and users would
    /// notice the difference in traffic.
    #[test]
    fn clients_get_no_keepalive_probes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        prepare(&stream).unwrap();
        assert!(!SockRef::from(&stream).keepalive().unwrap());
    }
}
