//! Connection state of a client that waits for the result of its login.

use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Connection state of a client that is waiting for a password check.
///
/// The shard does not read from the socket in the meantime, so it would not notice a disconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The client is connected.
    Connected,
    /// The client has shut down its write half. The login still proceeds, because the client may
    /// have already sent messages or may still be reading.
    HalfClosed,
    /// The connection was reset by the client or closed by the server.
    Disconnected,
}

impl PeerState {
    /// Polls the state of a TCP connection with a single non-blocking system call.
    ///
    /// Works regardless of unread data or TLS. Returns [`PeerState::Connected`] if the call fails.
    pub fn of(socket: impl AsFd) -> Self {
        let mut asked = [PollFd::new(&socket, PollFlags::RDHUP)];
        let at_once = Timespec::default();
        if poll(&mut asked, Some(&at_once)).is_err() {
            return PeerState::Connected;
        }
        let [told] = asked.map(|fd| fd.revents());
        if told.intersects(PollFlags::HUP | PollFlags::ERR | PollFlags::NVAL) {
            PeerState::Disconnected
        } else if told.contains(PollFlags::RDHUP) {
            PeerState::HalfClosed
        } else {
            PeerState::Connected
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
    use std::time::{Duration, Instant};

    use super::*;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().unwrap().0)
    }

    fn expect(server: &TcpStream, expected: PeerState) {
        let begin = Instant::now();
        while PeerState::of(server) != expected {
            assert!(begin.elapsed() < Duration::from_secs(10), "{expected:?}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn open_connection_is_connected() {
        let (mut client, server) = pair();
        assert_eq!(PeerState::of(&server), PeerState::Connected);
        client.write_all(b"PING").unwrap();
        server.peek(&mut [0; 4]).unwrap();
        assert_eq!(PeerState::of(&server), PeerState::Connected);
    }

    #[test]
    fn closed_write_side_is_half_closed() {
        for closes in [false, true] {
            let (mut client, server) = pair();
            client.write_all(b"PUB a 0\r\n\r\n").unwrap();
            client.shutdown(Shutdown::Write).unwrap();
            let client = (!closes).then_some(client);
            // The state is the same with unread data and for a duplicated descriptor.
            expect(&server.try_clone().unwrap(), PeerState::HalfClosed);
            drop(client);
        }
    }

    #[test]
    fn reset_connection_is_disconnected() {
        let (client, mut server) = pair();
        server.write_all(b"INFO").unwrap();
        client.peek(&mut [0; 4]).unwrap();
        // Closing a socket with unread data resets the connection.
        drop(client);
        expect(&server, PeerState::Disconnected);
        assert!(server.read(&mut [0; 4]).is_err());
    }

    #[test]
    fn locally_closed_connection_is_disconnected() {
        let (_client, server) = pair();
        let other = server.try_clone().unwrap();
        server.shutdown(Shutdown::Both).unwrap();
        drop(server);
        expect(&other, PeerState::Disconnected);
    }
}
