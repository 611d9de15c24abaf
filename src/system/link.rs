//! The connection of the internal client, and its side of the client protocol.

use std::io::{self, BufRead, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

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

/// Reads the next message or PONG, and skips other lines.
///
/// # Errors
/// Returns an error if the connection has ended.
pub(super) fn read(input: &mut impl BufRead) -> io::Result<Incoming> {
    let mut line = Vec::new();
    loop {
        line.clear();
        if input.read_until(b'\n', &mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let words = line.trim_ascii_end().split(|b| matches!(b, b' ' | b'\t'));
        let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
        let (subject, reply, header_size, size) = match words[..] {
            [b"PONG"] => return Ok(Incoming::Pong),
            [b"MSG", subject, _, ref reply @ .., size] => (subject, reply, &b"0"[..], size),
            [b"HMSG", subject, _, ref reply @ .., header_size, size] => {
                (subject, reply, header_size, size)
            }
            _ => continue,
        };
        let header_size = number(header_size)?;
        let payload_size = number(size)?.saturating_sub(header_size);
        let headers = read_end(input, header_size)?;
        let payload = read_end(input, payload_size)?;
        read_end(input, b"\r\n".len())?;
        return Ok(Incoming::Message(Message {
            subject: subject.to_vec(),
            reply: reply.concat(),
            headers,
            payload: (payload.len() == payload_size).then_some(payload),
        }));
    }
}

fn number(text: &[u8]) -> io::Result<usize> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| io::ErrorKind::InvalidData.into())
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
    fn messages_are_read_and_other_lines_are_skipped() {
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
