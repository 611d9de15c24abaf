//! General parser for control lines.
//!
//! It accepts verbs in upper and lower case, repeated blanks and tabs, and lines that end in LF
//! without CR. It also reports all errors in control lines.

use super::SIZE_DIGITS_MAX;
use super::error::ParseError;
use super::op::{Headers, Op};
use super::parser::{
    ParseLimits, Parsed, PublishLine, find_line_end, finish_publish, unknown_operation,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Pub,
    Hpub,
    Sub,
    Unsub,
    Ping,
    Pong,
    Connect,
    Info,
    Okay,
    Error,
}

/// Protocol verbs, along with the Go server's parser state after each letter. The state numbers
/// appear in parse error logs.
static VERBS: [(Verb, &[u8], &[u8]); 10] = [
    (Verb::Pub, b"PUB", &[18, 19, 20]),
    (Verb::Hpub, b"HPUB", &[53, 54, 55, 56]),
    (Verb::Sub, b"SUB", &[31, 32, 33]),
    (Verb::Unsub, b"UNSUB", &[36, 37, 38, 39, 40]),
    (Verb::Ping, b"PING", &[18, 23, 24, 25]),
    (Verb::Pong, b"PONG", &[18, 26, 27, 28]),
    (Verb::Connect, b"CONNECT", &[10, 11, 12, 13, 14, 15, 16]),
    (Verb::Info, b"INFO", &[48, 49, 50, 51]),
    (Verb::Okay, b"+OK", &[1, 2, 3]),
    (Verb::Error, b"-ERR", &[4, 5, 6, 7]),
];

/// Parses the operation at the start of `buf`. Unlike the fast paths, this accepts every valid
/// form.
pub(super) fn parse_general<'a>(
    buf: &'a [u8],
    limits: &ParseLimits,
) -> Result<Parsed<'a>, ParseError> {
    let Some((verb, verb_len)) = match_verb(buf)? else {
        return Ok(Parsed::More);
    };
    let skips_blanks = match verb {
        Verb::Ping | Verb::Pong | Verb::Okay => false,
        Verb::Connect | Verb::Info => true,
        Verb::Pub | Verb::Hpub | Verb::Sub | Verb::Unsub | Verb::Error => match buf.get(verb_len) {
            None => return Ok(Parsed::More),
            Some(b' ' | b'\t') => true,
            Some(_) => return Err(missing_blank_error(buf, verb, verb_len)),
        },
    };
    let blanks = if skips_blanks {
        buf[verb_len..]
            .iter()
            .take_while(|b| matches!(b, b' ' | b'\t'))
            .count()
    } else {
        0
    };
    if blanks > limits.control_line_bytes_max.max(1) {
        return Err(ParseError::ControlLine);
    }
    let arg_at = verb_len + blanks;
    let Some(arg) = take_argument(&buf[arg_at..], limits)? else {
        return Ok(Parsed::More);
    };
    let line_len = arg_at + arg.line_len;
    let arg = arg.bytes;
    let op = match verb {
        Verb::Ping => Op::Ping,
        Verb::Pong => Op::Pong,
        Verb::Okay => Op::Okay,
        Verb::Connect => Op::Connect(arg),
        Verb::Info => Op::Info(arg),
        Verb::Error => Op::Error(arg),
        Verb::Sub => subscribe(arg)?,
        Verb::Unsub => unsubscribe(arg)?,
        Verb::Pub | Verb::Hpub => {
            let body_at = line_len - arg_at;
            let line = if verb == Verb::Pub {
                publish_line(arg, body_at, &buf[arg_at..line_len])?
            } else if limits.headers {
                header_publish_line(arg, body_at, &buf[arg_at..line_len])?
            } else {
                return Err(ParseError::HeadersNotSupported);
            };
            return finish_publish(buf, arg_at, &line, limits);
        }
    };
    Ok(Parsed::Op(op, line_len))
}

/// Returns the protocol verb at the start of `buf` and its length. Returns `None` if more bytes are
/// needed to identify the verb.
fn match_verb(buf: &[u8]) -> Result<Option<(Verb, usize)>, ParseError> {
    if let Some((verb, name, _)) = VERBS.iter().find(|(_, name, _)| buf.starts_with(name)) {
        return Ok(Some((*verb, name.len())));
    }
    // The verb has small letters, or is incomplete or unknown.
    let mut best = 0;
    let mut state = 0;
    for &(verb, name, states) in &VERBS {
        let matched = name
            .iter()
            .zip(buf)
            .take_while(|(n, b)| b.eq_ignore_ascii_case(n))
            .count();
        if matched == name.len() {
            return Ok(Some((verb, matched)));
        }
        if matched == buf.len() {
            return Ok(None);
        }
        if matched > best {
            best = matched;
            state = states[matched - 1];
        }
    }
    Err(unknown_operation(buf, state, best))
}

#[cold]
fn missing_blank_error(buf: &[u8], verb: Verb, at: usize) -> ParseError {
    let state = VERBS
        .iter()
        .find(|(v, ..)| *v == verb)
        .and_then(|(_, _, states)| states.last())
        .copied()
        .unwrap_or_default();
    unknown_operation(buf, state, at)
}

struct Argument<'a> {
    /// Argument of a protocol line, without CR LF.
    bytes: &'a [u8],
    /// Number of bytes from the start of the argument through the terminating LF.
    line_len: usize,
}

/// Extracts a protocol line's argument, or returns `None` if the line is incomplete. The length
/// limit is enforced even on incomplete lines.
fn take_argument<'a>(
    rest: &'a [u8],
    limits: &ParseLimits,
) -> Result<Option<Argument<'a>>, ParseError> {
    let end = find_line_end(rest);
    let upto = &rest[..end.unwrap_or(rest.len())];
    let bytes = upto.strip_suffix(b"\r").unwrap_or(upto);
    if bytes.len() > limits.control_line_bytes_max {
        return Err(ParseError::ControlLine);
    }
    Ok(end.map(|end| Argument {
        bytes,
        line_len: end + 1,
    }))
}

/// Splits the argument of SUB or UNSUB into fields. As in the Go server, an embedded CR counts as
/// whitespace.
fn split_arguments(arg: &[u8]) -> ([&[u8]; 4], usize) {
    first_fields(arg.split(|b| matches!(b, b' ' | b'\t' | b'\r')))
}

/// Splits the argument of PUB or HPUB into fields. A CR within a field stays there, as in
/// nats-server, so that the message does not get a subject that its publisher has not meant.
fn split_publish_arguments(arg: &[u8]) -> ([&[u8]; 4], usize) {
    first_fields(arg.split(|b| matches!(b, b' ' | b'\t')).map(|mut field| {
        while let [b'\r', rest @ ..] | [rest @ .., b'\r'] = field {
            field = rest;
        }
        field
    }))
}

/// Returns the first four fields that are not empty, and the number of all such fields.
fn first_fields<'a>(fields: impl Iterator<Item = &'a [u8]>) -> ([&'a [u8]; 4], usize) {
    let mut args: [&[u8]; 4] = [&[]; 4];
    let mut count = 0;
    for token in fields.filter(|t| !t.is_empty()) {
        if let Some(slot) = args.get_mut(count) {
            *slot = token;
        }
        count += 1;
    }
    (args, count)
}

#[cold]
fn bad_arguments(what: &'static str, arg: &[u8]) -> ParseError {
    ParseError::Arguments {
        what,
        args: arg.into(),
    }
}

fn subscribe(arg: &[u8]) -> Result<Op<'_>, ParseError> {
    match split_arguments(arg) {
        ([subject, sid, ..], 2) => Ok(Op::Subscribe {
            subject,
            queue: None,
            sid,
        }),
        ([subject, queue, sid, _], 3) => Ok(Op::Subscribe {
            subject,
            queue: Some(queue),
            sid,
        }),
        _ => Err(bad_arguments("processSub Parse Error", arg)),
    }
}

fn unsubscribe(arg: &[u8]) -> Result<Op<'_>, ParseError> {
    match split_arguments(arg) {
        ([sid, ..], 1) => Ok(Op::Unsubscribe { sid, max: 0 }),
        ([sid, max, ..], 2) => Ok(Op::Unsubscribe {
            sid,
            max: parse_size(max).unwrap_or(0),
        }),
        _ => Err(bad_arguments("processUnsub Parse Error", arg)),
    }
}

fn publish_line<'a>(
    arg: &'a [u8],
    body_at: usize,
    line: &'a [u8],
) -> Result<PublishLine<'a>, ParseError> {
    let (subject, reply, size_text) = match split_publish_arguments(arg) {
        ([subject, size, ..], 2) => (subject, None, size),
        ([subject, reply, size, _], 3) => (subject, Some(reply), size),
        _ => return Err(bad_arguments("processPub Parse Error", arg)),
    };
    let size_text = without_padding(size_text);
    let Some(size) = parse_size(size_text) else {
        return Err(bad_arguments("processPub Bad or Missing Size", arg));
    };
    let canonical_len = subject.len() + 1 + reply.map_or(0, |r| r.len() + 1) + size_text.len() + 2;
    Ok(PublishLine {
        subject,
        reply,
        headers: None,
        size_text,
        size,
        arg_len: arg.len(),
        body_at,
        is_canonical: is_canonical(line, canonical_len),
    })
}

fn header_publish_line<'a>(
    arg: &'a [u8],
    body_at: usize,
    line: &'a [u8],
) -> Result<PublishLine<'a>, ParseError> {
    let (subject, reply, header_text, size_text) = match split_publish_arguments(arg) {
        ([subject, header, size, _], 3) => (subject, None, header, size),
        ([subject, reply, header, size], 4) => (subject, Some(reply), header, size),
        _ => return Err(bad_arguments("processHeaderPub Parse Error", arg)),
    };
    let header_text = without_padding(header_text);
    let size_text = without_padding(size_text);
    let Some(header_size) = parse_size(header_text) else {
        return Err(bad_arguments(
            "processHeaderPub Bad or Missing Header Size",
            arg,
        ));
    };
    let Some(size) = parse_size(size_text) else {
        return Err(bad_arguments(
            "processHeaderPub Bad or Missing Total Size",
            arg,
        ));
    };
    if header_size > size {
        return Err(bad_arguments(
            "processHeaderPub Header Size larger then TotalSize",
            arg,
        ));
    }
    let canonical_len = subject.len()
        + 1
        + reply.map_or(0, |r| r.len() + 1)
        + header_text.len()
        + 1
        + size_text.len()
        + 2;
    Ok(PublishLine {
        subject,
        reply,
        headers: Some(Headers {
            size_text: header_text,
            len: usize::try_from(header_size).unwrap_or(usize::MAX),
        }),
        size_text,
        size,
        arg_len: arg.len(),
        body_at,
        is_canonical: is_canonical(line, canonical_len),
    })
}

/// Returns whether `line` separates its arguments with single spaces and ends in CRLF.
/// `canonical_len` is the length it would have in that form.
pub(super) fn is_canonical(line: &[u8], canonical_len: usize) -> bool {
    line.len() == canonical_len
        && line.ends_with(b"\r\n")
        && !line[..line.len() - 2]
            .iter()
            .any(|b| matches!(b, b'\t' | b'\r'))
}

/// Removes the leading zeros of a size that is too long for other readers. Its line is then not
/// canonical, and is written anew for the receivers.
pub(super) fn without_padding(size_text: &[u8]) -> &[u8] {
    if size_text.len() <= SIZE_DIGITS_MAX {
        return size_text;
    }
    let zeros = size_text.iter().take_while(|&&byte| byte == b'0').count();
    &size_text[zeros.min(size_text.len() - 1)..]
}

/// Parses a decimal number, returning `None` if `text` is not one. Saturates at `u64::MAX`, which
/// exceeds every limit.
pub(super) fn parse_size(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0u64, |n, b| {
        b.is_ascii_digit()
            .then(|| n.saturating_mul(10).saturating_add(u64::from(b - b'0')))
    })
}
