//! Many connections on one thread. Each records what it receives and when it is closed.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

/// Interval at which the watched connections are polled.
const PAUSE: Duration = Duration::from_millis(2);

/// Connection that records the received data and the time of the first reply.
#[derive(Debug)]
pub struct WatchedConnection {
    stream: TcpStream,
    /// Time at which the connection was opened.
    opened_at: Instant,
    /// All data that the server has sent on this connection.
    received: Vec<u8>,
    /// Time from opening the connection to the first data after INFO.
    pub answered: Option<Duration>,
    /// Time from opening the connection until the server closed it.
    pub ended: Option<Duration>,
}

impl WatchedConnection {
    /// Opens a connection to the server and sends these bytes.
    ///
    /// # Panics
    /// Panics if the connection fails.
    #[track_caller]
    pub fn open(address: SocketAddr, bytes: &[u8]) -> Self {
        let opened_at = Instant::now();
        let stream = TcpStream::connect(address);
        let stream = stream.unwrap_or_else(|e| panic!("connect {address}: {e}"));
        stream.set_nonblocking(true).expect("set O_NONBLOCK");
        let mut member = Self {
            stream,
            opened_at,
            received: Vec::new(),
            answered: None,
            ended: None,
        };
        member.send(bytes);
        member
    }

    /// Sends a few bytes to the server. Does nothing if the server has closed the connection.
    pub fn send(&mut self, bytes: &[u8]) {
        // An error means that the connection has ended. The next read records that.
        let _ = self.stream.write(bytes);
    }

    /// Returns the data received after the initial INFO.
    pub fn answer(&self) -> &[u8] {
        let is_greeted = self.received.starts_with(b"INFO ");
        let end = self.received.iter().position(|byte| *byte == b'\n');
        match end {
            Some(end) if is_greeted => &self.received[end + 1..],
            _ if is_greeted => &[],
            _ => &self.received,
        }
    }

    /// Reads all data that is available on the connection, without waiting.
    fn read_available(&mut self) {
        let mut buffer = [0; 4096];
        while self.ended.is_none() {
            match self.stream.read(&mut buffer) {
                Ok(0) => self.ended = Some(self.opened_at.elapsed()),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => self.ended = Some(self.opened_at.elapsed()),
            }
        }
        if self.answered.is_none() && !self.answer().is_empty() {
            self.answered = Some(self.opened_at.elapsed());
        }
    }
}

/// Reads all data that is available on the open connections, without waiting.
pub fn read_all_available(members: &mut [WatchedConnection]) {
    for member in members.iter_mut().filter(|member| member.ended.is_none()) {
        member.read_available();
    }
}

/// Polls all connections until the server has closed them, calling `meanwhile` between polls.
///
/// # Panics
/// Panics if a connection is still open after `limit`.
#[track_caller]
pub fn wait_until_all_closed(
    members: &mut [WatchedConnection],
    limit: Duration,
    mut meanwhile: impl FnMut(&mut [WatchedConnection]),
) {
    let begin = Instant::now();
    loop {
        read_all_available(members);
        let left = members.iter().filter(|m| m.ended.is_none()).count();
        if left == 0 {
            return;
        }
        assert!(begin.elapsed() < limit, "{left} open after {limit:?}");
        meanwhile(members);
        thread::sleep(PAUSE);
    }
}

/// Returns the shortest and the longest of these durations.
///
/// # Panics
/// Panics if there are none.
pub fn bounds(times: impl Iterator<Item = Duration> + Clone) -> (Duration, Duration) {
    let least = times.clone().min().expect("a time");
    (least, times.max().expect("a time"))
}
