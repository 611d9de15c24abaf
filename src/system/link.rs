//! The connection of the internal client, and its side of the client protocol.

use std::io::{self, BufRead, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use gnatsd_core::proto::{Malformed, ServerLine};
use gnatsd_shards::Handle;

use crate::published::Published;
use crate::shard::control::Control;
use crate::shard::system::SystemControl;

/// Maximum size of the headers of a received message, and of its payload, in bytes.
pub(super) const BODY_BYTES_MAX: usize = 64 * 1024;

/// Connection to shard 0. The engine closes it if too much data piles up, so it can be opened
/// again.
#[derive(Debug)]
pub(super) struct Link {
    shard: Handle<Control>,
    /// The SUB lines and a PING.
    opening: Vec<u8>,
    stream: Published<UnixStream>,
}

impl Link {
    /// Connects to `shard` and subscribes to `subjects`. A PONG follows when they are in effect.
    pub(super) fn open(shard: Handle<Control>, subjects: &[String]) -> io::Result<Self> {
        let lines = subjects.iter().enumerate();
        let lines = lines.map(|(sid, subject)| format!("SUB {subject} {sid}\r\n"));
        let opening = (lines.collect::<String>() + "PING\r\n").into_bytes();
        Ok(Link {
            stream: Published::new(connect(&shard, &opening)?),
            shard,
            opening,
        })
    }

    /// Replaces a connection that has ended.
    pub(super) fn reopen(&self) -> io::Result<()> {
        self.stream.replace(connect(&self.shard, &self.opening)?);
        Ok(())
    }

    /// Returns the current connection.
    pub(super) fn stream(&self) -> Arc<UnixStream> {
        self.stream.read()
    }

    /// Writes the operations in `output` and clears it. They are lost if the connection has ended.
    pub(super) fn send(&self, output: &mut Output) {
        if !output.0.is_empty() {
            let _ = (&*self.stream()).write_all(&std::mem::take(&mut output.0));
        }
    }
}

fn connect(shard: &Handle<Control>, opening: &[u8]) -> io::Result<UnixStream> {
    let (mut own, other) = UnixStream::pair()?;
    other.set_nonblocking(true)?;
    own.write_all(opening)?;
    let open = Control::System(SystemControl::Open(other));
    shard.send(open).map_err(|_| io::ErrorKind::NotConnected)?;
    Ok(own)
}

/// Operations of the internal client that have not been written yet.
#[derive(Debug, Default)]
pub(super) struct Output(Vec<u8>);

impl Output {
    pub(super) fn publish(&mut self, subject: &[u8], payload: &[u8]) {
        self.request(subject, "", payload);
    }

    /// Publishes a message with a reply subject, unless `reply` is empty.
    pub(super) fn request(&mut self, subject: &[u8], reply: &str, payload: &[u8]) {
        let blank = if reply.is_empty() { "" } else { " " };
        let rest = format!("{blank}{reply} {}\r\n", payload.len());
        for part in [b"PUB ", subject, rest.as_bytes(), payload, b"\r\n"] {
            self.0.extend_from_slice(part);
        }
    }

    pub(super) fn ping(&mut self) {
        self.0.extend_from_slice(b"PING\r\n");
    }
}

/// Message that the internal client has received.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) subject: Vec<u8>,
    /// Reply subject. Empty if there is none.
    pub(super) reply: Vec<u8>,
    /// Header block. Of one above [`BODY_BYTES_MAX`], only the end is kept, where the server has
    /// added its own header.
    pub(super) headers: Vec<u8>,
    /// `None` if the payload exceeds [`BODY_BYTES_MAX`].
    pub(super) payload: Option<Vec<u8>>,
}

impl Message {
    /// Returns the value of the last header with this name.
    pub(super) fn header(&self, name: &str) -> Option<&[u8]> {
        let mut lines = self.headers.rsplit(|&byte| byte == b'\n');
        lines.find_map(|line| {
            let value = line.strip_prefix(name.as_bytes())?.strip_prefix(b":")?;
            Some(value.trim_ascii())
        })
    }
}

/// Operation of the engine that concerns the internal client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    Message(Message),
    Pong,
}

/// Reads the next message or PONG. The refusal of an operation is ignored.
///
/// # Errors
/// Returns an error if the connection has ended, or if its input is malformed. It must then be
/// replaced.
pub(super) fn read(input: &mut impl BufRead) -> io::Result<Incoming> {
    let mut text = Vec::new();
    let line = loop {
        text.clear();
        input.read_until(b'\n', &mut text)?;
        match ServerLine::parse(&text) {
            Ok(Some((ServerLine::Message(line), _))) => break line,
            Ok(Some((ServerLine::Pong, _))) => return Ok(Incoming::Pong),
            Ok(Some((ServerLine::Error, _))) => {}
            Ok(None) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(Malformed) => return Err(io::ErrorKind::InvalidData.into()),
        }
    };
    let payload_size = line.size - line.header_size;
    let headers = read_end(input, line.header_size)?;
    let payload = read_end(input, payload_size)?;
    if read_end(input, 2)? != b"\r\n" {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(Incoming::Message(Message {
        subject: line.subject.to_vec(),
        reply: line.reply.to_vec(),
        headers,
        payload: (payload.len() == payload_size).then_some(payload),
    }))
}

/// Reads `len` bytes, and returns at most the last [`BODY_BYTES_MAX`] of them.
fn read_end(input: &mut impl Read, len: usize) -> io::Result<Vec<u8>> {
    let mut end = vec![0; len.min(BODY_BYTES_MAX)];
    let mut start = input.by_ref().take((len - end.len()) as u64);
    io::copy(&mut start, &mut io::sink())?;
    input.read_exact(&mut end)?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(input: &mut &[u8]) -> Message {
        match read(input).unwrap() {
            Incoming::Message(message) => message,
            Incoming::Pong => panic!("a PONG"),
        }
    }

    #[test]
    fn messages_are_read_and_refusals_are_ignored() {
        let mut input: &[u8] = b"-ERR 'x y'\r\nMSG a 1 6\r\nPONG\r\n\r\nPONG\r\n\
            HMSG b 2 r 24 26\r\nNATS/1.0\r\nK: 1\r\nK: 2\r\n\r\n{}\r\nMSG c 3 5\r\nab";
        let first = message(&mut input);
        assert_eq!((&*first.subject, &*first.reply), (&b"a"[..], &b""[..]));
        assert_eq!(first.payload.unwrap(), b"PONG\r\n");
        assert_eq!(read(&mut input).unwrap(), Incoming::Pong);
        let second = message(&mut input);
        assert_eq!(
            (second.header("K"), second.header("L")),
            (Some(&b"2"[..]), None)
        );
        assert_eq!(
            (second.reply, second.payload.unwrap()),
            (b"r".into(), b"{}".into())
        );
        assert!(read(&mut input).is_err());
    }

    #[test]
    fn malformed_input_is_never_skipped() {
        for start in ["MSG a 1 x\r\n", "MSG a 1 1\r\nabc", "HMSG a 1 2 1\r\n"] {
            let input = format!("{start}PONG\r\n");
            let error = read(&mut input.as_bytes()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{start:?}");
        }
    }

    #[test]
    fn large_parts_are_not_kept() {
        let filler = "x".repeat(3 * BODY_BYTES_MAX);
        let headers = format!("NATS/1.0\r\nA: {filler}\r\nK: 1\r\n\r\n");
        let (first, all) = (headers.len(), headers.len() + filler.len());
        let input = format!("HMSG a 1 r {first} {all}\r\n{headers}{filler}\r\nPONG\r\n");
        let mut input = input.as_bytes();
        let large = message(&mut input);
        assert_eq!(
            (large.headers.len(), &large.payload),
            (BODY_BYTES_MAX, &None)
        );
        assert_eq!(large.header("K").unwrap(), b"1");
        assert_eq!(read(&mut input).unwrap(), Incoming::Pong);
    }
}
