//! Subscribers that only count the received bytes, with many connections on one thread.
//!
//! They are for floods whose exact size is known, so that the messages need not be parsed.

use std::io::{ErrorKind, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::event::{Timespec, epoll};

use super::client::RawClient;

/// Maximum number of bytes per read from a socket.
const READ_BYTES: usize = 256 * 1024;

/// Maximum number of events that one call of `epoll_wait` returns.
const EVENTS_PER_WAIT: usize = 256;

/// How often to check whether the test has ended.
const STOP_CHECK_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 20_000_000,
};

/// Reads and discards data on all clients until `stop` is set. Adds the number of bytes to `taken`.
///
/// The clients must have no unread data. They can be used normally afterwards.
///
/// # Panics
/// Panics if the server closes a connection.
#[track_caller]
pub fn sink(clients: &[RawClient], taken: &AtomicU64, stop: &AtomicBool) {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("an epoll");
    for (at, client) in clients.iter().enumerate() {
        let stream = client.stream();
        stream.set_nonblocking(true).expect("set non-blocking");
        let data = epoll::EventData::new_u64(at as u64);
        epoll::add(&poll, stream, data, epoll::EventFlags::IN).expect("add to epoll");
    }
    let none = epoll::Event {
        flags: epoll::EventFlags::empty(),
        data: epoll::EventData::new_u64(0),
    };
    let (mut events, mut buffer) = (vec![none; EVENTS_PER_WAIT], vec![0; READ_BYTES]);
    while !stop.load(Ordering::Relaxed) {
        let count = epoll::wait(&poll, &mut events[..], Some(&STOP_CHECK_INTERVAL))
            .expect("wait for bytes");
        for event in &events[..count] {
            // The struct is packed, so its field must be copied.
            let data = event.data;
            let client = &clients[data.u64() as usize];
            match client.stream().read(&mut buffer) {
                Ok(0) => panic!("connection {} was ended", client.cid()),
                Ok(bytes) => taken.fetch_add(bytes as u64, Ordering::Relaxed),
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => panic!("connection {}: {error}", client.cid()),
            };
        }
    }
    for client in clients {
        let stream = client.stream();
        stream.set_nonblocking(false).expect("set blocking");
    }
}
