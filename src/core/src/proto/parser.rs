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
//! A PUB line is *canonical* if the verb is in upper case, single spaces separate the arguments,
//! and the line ends in CR LF. [`parse_publish_canonical`] handles these lines. The general parser
//! in `line.rs` handles all others. Tests compare the two.

use memchr::memchr;

use super::error::ParseError;
use super::line;
use super::op::{Headers, Op, Publish};
use crate::bytes::bytes_equal;
use crate::subject::is_reserved_reply;

/// Limits that the protocol parser enforces for a connection.
#[derive(Clone, Copy, Debug)]
pub struct ParseLimits {
    /// Maximum length of the argument in a protocol line, in bytes.
    pub control_line_bytes_max: usize,
    /// Maximum payload size in bytes. A negative value means no limit.
    pub payload_bytes_max: i64,
    /// Whether the connection may send messages with headers (`HPUB`).
    pub headers: bool,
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
    if let Some(rest) = buf.strip_prefix(b"PUB ")
        && let Some(header) = parse_publish_canonical(rest)
    {
        return finish_publish(buf, 4, &header, limits);
    }
    line::parse_general(buf, limits)
}

/// Fast path for a complete `PUB` operation. Returns the message and the length of the operation in
/// bytes.
///
/// Returns `None` if the input needs [`parse`]. That function gives the same result, but is slower
/// because of its larger return type.
#[inline]
pub fn parse_publish<'a>(buf: &'a [u8], limits: &ParseLimits) -> Option<(Publish<'a>, usize)> {
    let header = parse_publish_canonical(buf.strip_prefix(b"PUB ")?)?;
    let is_within = header.arg_len <= limits.control_line_bytes_max
        && (limits.payload_bytes_max < 0 || header.size <= limits.payload_bytes_max.unsigned_abs());
    // The size has at most nine digits, so the cast is lossless.
    let body_at = 4 + header.body_at;
    let end = body_at + header.size as usize;
    let (op, end_of_body) = (buf.get(..end + 2)?, buf.get(end..end + 2)?);
    let publish = Publish {
        subject: header.subject,
        reply: header.reply,
        headers: None,
        size_text: header.size_text,
        body: &op[body_at..end],
        tail: Some(&op[4 + header.subject.len() + 1..]),
    };
    (is_within && end_of_body == b"\r\n").then_some((publish, end + 2))
}

/// A parsed `PUB` operation whose subject matched the one the caller expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeat<'a> {
    /// Reply subject of the message.
    pub reply: Option<&'a [u8]>,
    /// Raw bytes following the subject. See [`Publish::tail`].
    pub tail: &'a [u8],
    /// Length of the payload in bytes.
    pub body_len: usize,
    /// Length of the complete operation in bytes.
    pub len: usize,
}

/// Fast path for a complete `PUB` to the expected `subject`. Publishers often repeat a subject, in
/// which case only the rest of the line needs parsing.
///
/// Returns `None` if the caller must fall back to [`parse`]. Both give the same result on input
/// accepted here. A reserved reply subject is not accepted, because the caller must refuse it.
#[inline(always)]
pub fn parse_repeat<'a>(buf: &'a [u8], subject: &[u8], limits: &ParseLimits) -> Option<Repeat<'a>> {
    let (named, rest) = buf.strip_prefix(b"PUB ")?.split_at_checked(subject.len())?;
    let rest = rest.strip_prefix(b" ")?;
    if !bytes_equal(named, subject) {
        return None;
    }
    let (reply, size_at) = match rest.first()? {
        b'0'..=b'9' if is_size(rest) => (None, 0),
        _ if is_reserved_reply(rest) => return None,
        _ => {
            let reply_len = token_len(rest).filter(|&n| n > 0 && rest[n] == b' ')?;
            (Some(&rest[..reply_len]), reply_len + 1)
        }
    };
    let mut size = 0;
    let mut at = size_at;
    while let Some(digit) = rest
        .get(at)
        .map(|b| b.wrapping_sub(b'0'))
        .filter(|&d| d <= 9)
    {
        size = size * 10 + usize::from(digit);
        at += 1;
        // Nine digits fit into every `usize`. The general parser handles longer sizes.
        if at - size_at > 9 {
            return None;
        }
    }
    let body_at = at + 2;
    let end = body_at + size;
    let tail = rest.get(..end + 2)?;
    let fits = subject.len() + 1 + at <= limits.control_line_bytes_max
        && (limits.payload_bytes_max < 0 || size as u64 <= limits.payload_bytes_max.unsigned_abs());
    let is_canonical = at > size_at && tail[at..body_at] == *b"\r\n" && tail[end..] == *b"\r\n";
    (fits && is_canonical).then_some(Repeat {
        reply,
        tail,
        body_len: size,
        len: 4 + subject.len() + 1 + tail.len(),
    })
}

/// Returns whether `rest` starts with a size field (digits followed by CR), as opposed to a reply
/// subject that begins with digits.
#[inline]
fn is_size(rest: &[u8]) -> bool {
    rest.iter().find(|b| !b.is_ascii_digit()) == Some(&b'\r')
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

/// Parses `<subject> [reply ]<size>␍␊` with single spaces and at most nine digits. `rest` starts
/// after `PUB `.
///
/// Returns `None` if the general parser must handle the line.
#[inline]
fn parse_publish_canonical(rest: &[u8]) -> Option<PublishLine<'_>> {
    let subject_len = token_len(rest)?;
    if subject_len == 0 || rest[subject_len] != b' ' {
        return None;
    }
    let second_at = subject_len + 1;
    let second_len = token_len(&rest[second_at..])?;
    let (reply, size_at, size_len) = match rest[second_at + second_len] {
        b'\r' => (None, second_at, second_len),
        b' ' if second_len > 0 => {
            let third_at = second_at + second_len + 1;
            let third_len = token_len(&rest[third_at..])?;
            if rest[third_at + third_len] != b'\r' {
                return None;
            }
            (
                Some(&rest[second_at..second_at + second_len]),
                third_at,
                third_len,
            )
        }
        _ => return None,
    };
    let arg_len = size_at + size_len;
    if rest.get(arg_len + 1) != Some(&b'\n') {
        return None;
    }
    let size_text = &rest[size_at..arg_len];
    if size_text.is_empty() || size_text.len() > 9 {
        return None;
    }
    let mut size = 0u64;
    for &byte in size_text {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        size = size * 10 + u64::from(digit);
    }
    Some(PublishLine {
        subject: &rest[..subject_len],
        reply,
        headers: None,
        size_text,
        size,
        arg_len,
        body_at: arg_len + 2,
        is_canonical: true,
    })
}

/// Returns the index of the first space or control character, if any.
#[inline]
fn token_len(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = 0x0101_0101_0101_0101;
    let mut at = 0;
    while let Some(word) = bytes.get(at..at + 8) {
        let word = u64::from_le_bytes(word.try_into().ok()?);
        // Find the first of eight bytes that is below 0x21. Subtracting 0x21 from such a byte
        // causes a borrow, which can only produce false matches in the bytes after it. Bytes from
        // 0x80 on are masked out.
        let below = word.wrapping_sub(ONES * 0x21) & !word & (ONES * 0x80);
        if below != 0 {
            return Some(at + (below.trailing_zeros() / 8) as usize);
        }
        at += 8;
    }
    bytes[at..].iter().position(|&b| b <= b' ').map(|n| at + n)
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
    if limits.payload_bytes_max >= 0 && header.size > limits.payload_bytes_max.unsigned_abs() {
        return Err(ParseError::Payload {
            size: header.size,
            max: limits.payload_bytes_max,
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
