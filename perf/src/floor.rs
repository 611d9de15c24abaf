//! Relay without protocol processing, as a reference for what the kernel costs.
//!
//! An epoll loop reads up to 256 KiB from a publisher and writes the same bytes to every subscriber
//! of its first subject. The relay handles CONNECT, SUB and PING only as far as the load generator
//! needs it, and identifies itself in INFO. It does not convert `PUB` to `MSG`, so the generator
//! sends the bytes that the subscribers expect. A server can cost less than the relay if it makes
//! fewer or cheaper system calls.
//!
//! With a configuration, the same loop stands for a stream instead: see [`store`].

mod store;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

use self::store::Store;
use crate::Result;

/// Size of the relay's read buffer, in bytes.
///
/// This size used the least CPU of those tested (16 KiB to 512 KiB, with payloads of 16 B to 16
/// KiB). With a 64 KiB buffer and large payloads, the relay cost more than a real server.
const READ_BYTES: usize = 256 * 1024;

/// Epoll key of the listening socket.
const LISTENER: u64 = u64::MAX;

const INFO: &[u8] = b"INFO {\"server_id\":\"floor\",\"version\":\"2.0.0\",\"proto\":1,\"floor\":true,\"max_payload\":1048576} \r\n";

const PING: &[u8] = b"PING\r\n";

/// A client's connection to the relay.
struct Connection {
    stream: TcpStream,
    /// Subject that the client has subscribed to, if any.
    subscription: Option<String>,
    /// Keys of the connections that this client's messages are forwarded to. Set once, on the first
    /// message, so later subscribers are ignored.
    receivers: Option<Vec<u64>>,
    /// Last few bytes received, kept for an operation that is split across two reads.
    tail: Vec<u8>,
}

/// Runs a relay on 127.0.0.1 that forwards messages without parsing them, until the process is
/// killed. With a `config`, it stores the messages instead.
///
/// # Errors
/// Returns an error if the port is in use, or if epoll or the store fails.
pub(crate) fn serve(port: u16, config: Option<&Path>) -> Result<()> {
    let config = config.map(std::fs::read_to_string).transpose()?;
    let mut store = config.as_deref().map(Store::open).transpose()?;
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|e| format!("port {port}: {e}"))?;
    let poller = epoll::create(CreateFlags::CLOEXEC)?;
    epoll::add(
        &poller,
        &listener,
        EventData::new_u64(LISTENER),
        EventFlags::IN,
    )?;
    let mut connections: BTreeMap<u64, Connection> = BTreeMap::new();
    let mut next_key = 0;
    let mut buffer = vec![0; READ_BYTES];
    let mut events: Vec<Event> = Vec::with_capacity(64);
    loop {
        events.clear();
        match epoll::wait(&poller, rustix::buffer::spare_capacity(&mut events), None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(format!("epoll: {e}").into()),
        }
        for event in &events {
            let key = event.data.u64();
            if key == LISTENER {
                let (stream, _) = listener.accept()?;
                stream.set_nodelay(true)?;
                epoll::add(
                    &poller,
                    &stream,
                    EventData::new_u64(next_key),
                    EventFlags::IN,
                )?;
                let mut connection = Connection {
                    stream,
                    subscription: None,
                    receivers: None,
                    tail: Vec::new(),
                };
                // If the client has already left, the next read detects it.
                let _ = connection.stream.write_all(INFO);
                connections.insert(next_key, connection);
                next_key += 1;
            } else if let Some((store, source)) = store.as_mut().zip(connections.get_mut(&key)) {
                if !source.store(store, &mut buffer)? {
                    connections.remove(&key);
                }
            } else if !relay(key, &mut connections, &mut buffer) {
                // Closing the descriptor also removes it from epoll.
                connections.remove(&key);
            }
        }
    }
}

/// Reads once from a connection and forwards the bytes to the subscribers. Returns `false` if the
/// connection is closed.
fn relay(key: u64, connections: &mut BTreeMap<u64, Connection>, buffer: &mut [u8]) -> bool {
    let Some(source) = connections.get_mut(&key) else {
        return true;
    };
    let bytes = match source.stream.read(buffer) {
        Ok(0) => return false,
        Ok(count) => &buffer[..count],
        Err(e) => return e.kind() == ErrorKind::Interrupted,
    };
    if source.detect_control_lines(bytes) {
        return source.stream.write_all(b"PONG\r\n").is_ok();
    }
    let receivers = match source.receivers.take() {
        Some(receivers) => receivers,
        None => match second_word(bytes, b"MSG ") {
            Some(subject) => subscribers(connections, &subject),
            None => return true,
        },
    };
    for receiver in &receivers {
        if let Some(target) = connections.get_mut(receiver) {
            // If the subscriber has already left, the next read detects it.
            let _ = target.stream.write_all(bytes);
        }
    }
    if let Some(source) = connections.get_mut(&key) {
        source.receivers = Some(receivers);
    }
    true
}

/// Returns the keys of the connections with a subscription that matches `subject`.
fn subscribers(connections: &BTreeMap<u64, Connection>, subject: &str) -> Vec<u64> {
    let is_match = |pattern: &str| match pattern.strip_suffix('*') {
        Some(start) => subject.starts_with(start),
        None => subject == pattern,
    };
    let matching = connections.iter().filter(|(_, connection)| {
        let pattern = connection.subscription.as_deref();
        pattern.is_some_and(is_match)
    });
    matching.map(|(key, _)| *key).collect()
}

/// Returns the word following the prefix `first`, or `None` if `bytes` lacks that prefix.
fn second_word(bytes: &[u8], first: &[u8]) -> Option<String> {
    let rest = bytes.strip_prefix(first)?;
    let word = rest.split(u8::is_ascii_whitespace).next()?;
    Some(String::from_utf8_lossy(word).into_owned())
}

impl Connection {
    /// Reads once, stores the messages and answers. Returns `false` if the connection is closed.
    fn store(&mut self, store: &mut Store, buffer: &mut [u8]) -> Result<bool> {
        match self.stream.read(buffer) {
            Ok(0) => return Ok(false),
            Ok(count) => self.tail.extend_from_slice(&buffer[..count]),
            Err(e) => return Ok(e.kind() == ErrorKind::Interrupted),
        }
        Ok(self.stream.write_all(store.handle(&mut self.tail)?).is_ok())
    }

    /// Checks the input for a leading SUB and a trailing PING. Returns `true` if a PONG must be
    /// sent.
    ///
    /// This is sufficient because the load generator only sends PING after a complete message, and
    /// its payloads contain no PING.
    fn detect_control_lines(&mut self, bytes: &[u8]) -> bool {
        if let Some(subject) = second_word(bytes, b"SUB ") {
            self.subscription = Some(subject);
        }
        let keep = bytes.len().min(PING.len());
        self.tail.extend_from_slice(&bytes[bytes.len() - keep..]);
        let surplus = self.tail.len().saturating_sub(PING.len());
        self.tail.drain(..surplus);
        self.tail == PING
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loads::{self, Load, Stop};
    use std::thread;

    #[test]
    fn relayed_messages_are_counted() {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        thread::spawn(move || serve(port, None).map_err(|e| e.to_string()));
        let load = Load {
            server: format!("127.0.0.1:{port}").into(),
            stop: Stop::Messages(20_000),
            ..Load::default()
        };
        while TcpStream::connect(&load.server.address).is_err() {
            thread::yield_now();
        }
        for (name, counted) in [
            ("1to1:16", 20_000),
            ("mixed3:100", 20_000),
            ("fanout3:100", 60_000),
            ("pairs3:100", 20_000),
            ("pub:1000", 20_000),
        ] {
            let outcome = loads::run(&name.parse().unwrap(), &load).unwrap();
            assert_eq!(outcome.counted, counted, "{name}");
            assert_eq!(outcome.published, 20_000, "{name}");
        }
        for name in ["fanin2:16", "queue2:16"] {
            assert!(loads::run(&name.parse().unwrap(), &load).is_err(), "{name}");
        }
        let load = Load {
            stop: Stop::Messages(300),
            is_verified: true,
            ..load
        };
        for (name, counted) in [
            ("reqrep:16", 300),
            ("reqrep5:16", 300),
            ("paced20000x7:16", 300),
            ("pacedfanout20000x7:16", 2100),
        ] {
            let outcome = loads::run(&name.parse().unwrap(), &load).unwrap();
            assert_eq!(outcome.counted, counted, "{name}");
        }
    }
}
