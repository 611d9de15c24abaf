//! Parser for the operations of a client.
//!
//! The parser keeps no state between calls. Its input is the unparsed data of a connection and
//! starts at the beginning of an operation. The result is an operation, an error, or a request for
//! more data. It does not depend on how the data was split into reads. Errors are detected at the
//! first invalid byte, even if the line is incomplete.
//!
//! The connection stores how many bytes an incomplete message needs. A large payload is therefore
//! not parsed again after each read.
//!
//! `canonical.rs` handles the messages that client libraries send, and the general parser in
//! `line.rs` all other operations. Tests compare the two.

use memchr::memchr;

use super::canonical::parse_publish;
use super::error::ParseError;
use super::line;
use super::op::{Headers, Op, Publish};

/// Largest size of a message in bytes, whatever the limits are.
const SIZE_MAX: u64 = 10_u64.pow(super::SIZE_DIGITS_MAX as u32) - 1;

/// Limits that the protocol parser enforces for a connection.
#[derive(Clone, Copy, Debug)]
pub struct ParseLimits {
    /// Maximum length of the argument in a protocol line, in bytes.
    pub control_line_bytes_max: usize,
    /// Maximum payload size in bytes. A negative value means the largest size with nine digits.
    pub payload_bytes_max: i64,
    /// Whether the connection may send messages with headers (`HPUB`).
    pub headers: bool,
    /// Whether the fast parsers accept the headers of a schedule. Permissions must see them first.
    pub schedules: bool,
    /// Whether the fast parsers leave out a message whose answer can have the total of a counter. A
    /// deny list must see it first.
    pub checks_totals: bool,
}

/// Result of parsing the start of a receive buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// Complete protocol operation and its length in bytes.
    Op(Op<'a>, usize),
    /// The protocol line is incomplete.
    More,
    /// A publish operation's control line is complete, but more payload bytes are needed.
    Body {
        /// Subject of the message, which can be checked before the payload has arrived.
        subject: &'a [u8],
        /// Length of the complete operation in bytes, including the payload.
        needed: usize,
    },
}

/// Parses the protocol operation at the start of `buf`.
///
/// # Errors
///
/// Returns an error if the input is invalid. The connection must then be closed.
///
/// # Cost
///
/// One pass over the protocol line. Memory is allocated only for errors.
#[inline]
pub fn parse<'a>(buf: &'a [u8], limits: &ParseLimits) -> Result<Parsed<'a>, ParseError> {
    match parse_publish(buf, limits) {
        Some((publish, len)) => Ok(Parsed::Op(Op::Publish(publish), len)),
        None => line::parse_general(buf, limits),
    }
}

/// Parsed control line of a `PUB` or `HPUB` operation.
pub(super) struct PublishLine<'a> {
    pub(super) subject: &'a [u8],
    pub(super) reply: Option<&'a [u8]>,
    pub(super) headers: Option<Headers<'a>>,
    pub(super) size_text: &'a [u8],
    pub(super) size: u64,
    /// Length of the line's arguments in bytes, excluding the verb, the whitespace after it and the
    /// CRLF.
    pub(super) arg_len: usize,
    /// Offset of the payload in bytes, counted from the start of the arguments.
    pub(super) body_at: usize,
    /// Whether the message can be delivered by copying its [`Publish::tail`].
    pub(super) is_canonical: bool,
}

/// Checks the limits for a parsed `PUB` or `HPUB` line and reads the payload. `arg_at` is the
/// offset of the argument in `buf`.
#[inline]
pub(super) fn finish_publish<'a>(
    buf: &'a [u8],
    arg_at: usize,
    header: &PublishLine<'a>,
    limits: &ParseLimits,
) -> Result<Parsed<'a>, ParseError> {
    if header.arg_len > limits.control_line_bytes_max {
        return Err(ParseError::ControlLine);
    }
    // A negative limit becomes a large number.
    let max = limits.payload_bytes_max.cast_unsigned().min(SIZE_MAX);
    if header.size > max {
        return Err(ParseError::Payload {
            size: header.size,
            max: max.cast_signed(),
        });
    }
    let body_at = arg_at + header.body_at;
    let size = usize::try_from(header.size).unwrap_or(usize::MAX);
    let needed = body_at.saturating_add(size).saturating_add(2);
    if buf.len() < needed {
        // A single byte after the payload is enough to detect a wrong terminator.
        if buf.len() + 1 == needed && buf[needed - 2] != b'\r' {
            return Err(unknown_operation(buf, 30, needed - 2));
        }
        return Ok(Parsed::Body {
            subject: header.subject,
            needed,
        });
    }
    if buf[needed - 2] != b'\r' || buf[needed - 1] != b'\n' {
        let at = if buf[needed - 2] == b'\r' {
            needed - 1
        } else {
            needed - 2
        };
        return Err(unknown_operation(buf, 30, at));
    }
    let tail_at = arg_at + header.subject.len() + 1;
    let publish = Publish {
        subject: header.subject,
        reply: header.reply,
        headers: header.headers,
        size_text: header.size_text,
        body: &buf[body_at..needed - 2],
        tail: header.is_canonical.then(|| &buf[tail_at..needed]),
    };
    Ok(Parsed::Op(Op::Publish(publish), needed))
}

/// Creates the error for an unknown operation at offset `at`.
///
/// To match the Go server's log, the error quotes the next 32 bytes of input, or all but the last
/// byte if fewer remain.
#[cold]
pub(super) fn unknown_operation(buf: &[u8], state: u8, at: usize) -> ParseError {
    let stop = if at + 32 > buf.len() {
        buf.len().saturating_sub(1)
    } else {
        at + 32
    };
    let snippet = buf.get(at..stop.max(at)).unwrap_or_default();
    ParseError::UnknownOperation {
        state,
        at,
        snippet: snippet.into(),
    }
}

/// Returns the position of the first newline (LF).
#[inline]
pub(super) fn find_line_end(bytes: &[u8]) -> Option<usize> {
    memchr(b'\n', bytes)
}
