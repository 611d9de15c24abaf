//! Monitoring connections that have not sent anything yet.
//!
//! Most floods consist of such connections. They wait here without a buffer, so there is room for
//! many of them. A client with a slow network therefore has time to send its request, even if
//! another program on the same machine opens hundreds of connections per second.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::connection_limit::open_files_share;

/// Timeout for receiving a request's headers. Measured from accept for the first request, and from
/// the first byte for later ones.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Accepted connection whose client has not sent anything yet.
pub(super) struct SilentConnection {
    pub(super) stream: TcpStream,
    /// Client's IPv4 address or IPv6 /64 network.
    pub(super) network: IpAddr,
    pub(super) accepted: Instant,
}

/// Connections that have not sent anything yet, oldest first.
pub(super) struct SilentConnections {
    waiting: VecDeque<SilentConnection>,
    max: usize,
}

impl SilentConnections {
    pub(super) fn new() -> Self {
        SilentConnections {
            waiting: VecDeque::new(),
            max: open_files_share(),
        }
    }

    /// Adds a connection. At the limit, first evicts the oldest one from the network with the most
    /// connections.
    pub(super) fn add(&mut self, new: SilentConnection) {
        if self.waiting.len() >= self.max {
            let mut counts = HashMap::from([(new.network, 1)]);
            for connection in &self.waiting {
                *counts.entry(connection.network).or_insert(0) += 1;
            }
            let most = counts.values().copied().max();
            let has_most = |c: &SilentConnection| counts.get(&c.network).copied() == most;
            if let Some(at) = self.waiting.iter().position(has_most) {
                self.waiting.remove(at);
            }
        }
        self.waiting.push_back(new);
    }

    /// Closes the oldest connection to free a file descriptor.
    pub(super) fn drop_oldest(&mut self) {
        self.waiting.pop_front();
    }

    /// Waits for data on any connection, until one of the `others` is ready, or until the given
    /// time. Closes the connections whose clients have left or have sent nothing for
    /// [`HEAD_TIMEOUT`].
    ///
    /// Returns the connections with data, and for each of the `others` whether it is ready.
    pub(super) fn wait(
        &mut self,
        others: &[PollFd<'_>],
        until: Option<Instant>,
    ) -> (Vec<SilentConnection>, Vec<bool>) {
        let oldest = self
            .waiting
            .front()
            .map(|first| first.accepted + HEAD_TIMEOUT);
        let until = oldest.into_iter().chain(until).min();
        let limit = until.map(|until| until.saturating_duration_since(Instant::now()));
        let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
        let streams = self.waiting.iter().map(|waiting| &waiting.stream);
        let streams = streams.map(|stream| PollFd::new(stream, PollFlags::IN));
        let mut watched: Vec<PollFd<'_>> = streams.collect();
        watched.extend_from_slice(others);
        // After an error, nothing is ready.
        let _ = poll(&mut watched, limit.as_ref());
        let mut has_news: Vec<bool> = watched.iter().map(|fd| !fd.revents().is_empty()).collect();
        let is_ready = has_news.split_off(self.waiting.len());
        let now = Instant::now();
        let mut ready = Vec::new();
        for (connection, has_news) in std::mem::take(&mut self.waiting).into_iter().zip(has_news) {
            if !has_news {
                if now < connection.accepted + HEAD_TIMEOUT {
                    self.waiting.push_back(connection);
                }
            } else if connection.stream.peek(&mut [0]).is_ok_and(|len| len > 0) {
                ready.push(connection);
            }
        }
        (ready, is_ready)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    fn network(client: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, client])
    }

    /// Opens a connection and returns both ends.
    fn connect(listener: &TcpListener, client: u8) -> (TcpStream, SilentConnection) {
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let connection = SilentConnection {
            stream: listener.accept().unwrap().0,
            network: network(client),
            accepted: Instant::now(),
        };
        (stream, connection)
    }

    #[test]
    fn network_with_the_most_connections_makes_room() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut silent = SilentConnections::new();
        silent.max = 4;
        let mut ends = Vec::new();
        for client in [1, 2, 2, 1, 2, 2, 3, 2] {
            let (end, connection) = connect(&listener, client);
            silent.add(connection);
            ends.push(end);
        }
        let left: Vec<IpAddr> = silent.waiting.iter().map(|c| c.network).collect();
        assert_eq!(left, [1, 2, 3, 2].map(network));
    }

    #[test]
    fn connections_with_data_are_returned() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut silent = SilentConnections::new();
        let (mut speaks, first) = connect(&listener, 1);
        let (leaves, second) = connect(&listener, 2);
        let (mut is_old, mut third) = connect(&listener, 3);
        let (_stays, fourth) = connect(&listener, 4);
        third.accepted -= HEAD_TIMEOUT;
        for connection in [first, second, third, fourth] {
            silent.add(connection);
        }
        speaks.write_all(b"GET").unwrap();
        drop(leaves);
        let begin = Instant::now();
        let mut ready = Vec::new();
        while ready.is_empty() || silent.waiting.len() > 1 {
            assert!(begin.elapsed() < Duration::from_secs(10));
            ready.extend(silent.wait(&[], None).0);
        }
        let networks = |of: &[SilentConnection]| -> Vec<IpAddr> {
            of.iter().map(|connection| connection.network).collect()
        };
        assert_eq!(networks(&ready), [network(1)]);
        assert_eq!(networks(silent.waiting.make_contiguous()), [network(4)]);
        assert_eq!(is_old.read(&mut [0]).unwrap(), 0, "closed");
    }
}
