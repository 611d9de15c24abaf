//! Fast parsers for complete messages whose line is *canonical*: the verb is in upper case, single
//! spaces separate the arguments, a size has at most seven digits, and the line ends in CR LF.
//!
//! They return `None` for all other input, including errors and trace-only messages. The general
//! parser gives the same result for everything that they accept.

use super::headers::may_get_total;
use super::op::{Headers, Publish};
use super::parser::ParseLimits;
use super::schedule::may_name_subjects;
use super::trace::{asks_for_trace, may_be_traced};
use crate::bytes::bytes_equal;
use crate::subject::is_reserved_reply;

const ONES: u64 = u64::from_ne_bytes([1; 8]);

/// Parses a `PUB` or `HPUB`. Returns the message and the length of the operation in bytes.
#[inline(always)]
pub fn parse_publish<'a>(buf: &'a [u8], limits: &ParseLimits) -> Option<(Publish<'a>, usize)> {
    let (arguments, has_headers) = match buf.strip_prefix(b"PUB ") {
        Some(arguments) => (arguments, false),
        None => (buf.strip_prefix(b"HPUB ").filter(|_| limits.headers)?, true),
    };
    let (subject, tail) = split_word(arguments)?;
    // Each kind gets code of its own, so that a PUB does not pay for the search in headers.
    let publish = match has_headers {
        false => parse_tail(subject, tail, false, limits)?,
        true => parse_tail(subject, tail, true, limits)?,
    };
    let len = buf.len() - tail.len() + publish.tail?.len();
    Some((publish, len))
}

/// Like [`parse_publish`], for a message to the expected `subject`, with or without headers.
/// Publishers often repeat a subject, and only the rest of the line then needs parsing.
///
/// A reserved reply subject is not accepted, because the caller must refuse it.
#[inline(always)]
pub fn parse_repeat<'a>(
    buf: &'a [u8],
    subject: &[u8],
    has_headers: bool,
    limits: &ParseLimits,
) -> Option<(Publish<'a>, usize)> {
    let arguments = match has_headers {
        false => buf.strip_prefix(b"PUB ")?,
        true => buf.strip_prefix(b"HPUB ").filter(|_| limits.headers)?,
    };
    let (named, rest) = arguments.split_at_checked(subject.len())?;
    let tail = rest.strip_prefix(b" ")?;
    if !bytes_equal(named, subject) {
        return None;
    }
    let publish = parse_tail(named, tail, has_headers, limits)?;
    let len = buf.len() - tail.len() + publish.tail?.len();
    (!publish.reply.is_some_and(is_reserved_reply)).then_some((publish, len))
}

/// Parses `[reply ][header size ]size␍␊body␍␊` at the start of `input`.
#[inline(always)]
fn parse_tail<'a>(
    subject: &'a [u8],
    input: &'a [u8],
    has_headers: bool,
    limits: &ParseLimits,
) -> Option<Publish<'a>> {
    let (reply, sizes) = match Sizes::parse(input, has_headers) {
        Some(sizes) => (None, sizes),
        None => {
            let (reply, rest) = split_word(input)?;
            (Some(reply), Sizes::parse(rest, has_headers)?)
        }
    };
    let body_at = input.len() - sizes.rest.len();
    // A negative limit becomes a number that no size reaches.
    let is_within = subject.len() + body_at - 1 <= limits.control_line_bytes_max
        && sizes.size as u64 <= limits.payload_bytes_max.cast_unsigned();
    let body = sizes.body().filter(|_| is_within)?;
    if has_headers
        && sizes
            .headers
            .is_some_and(|it| needs_checks(body, it.len, limits))
    {
        return None;
    }
    Some(Publish {
        subject,
        reply,
        headers: sizes.headers,
        size_text: sizes.size_text,
        body,
        tail: Some(input.get(..body_at + body.len() + 2)?),
    })
}

/// Returns whether headers of this length can [need checks](needs_checks).
#[inline(always)]
pub(crate) fn may_need_checks(headers_len: usize, limits: &ParseLimits) -> bool {
    // No block that is too short for a trace has all fields of a schedule.
    may_be_traced(headers_len) || headers_len > 0 && limits.checks_totals
}

/// Returns whether the `headers_len` bytes of headers at the start of `body` need the general path.
#[inline(always)]
pub(crate) fn needs_checks(body: &[u8], headers_len: usize, limits: &ParseLimits) -> bool {
    may_need_checks(headers_len, limits)
        && body
            .get(..headers_len)
            .is_some_and(|it| search(it, limits.schedules, limits.checks_totals))
}

#[inline(never)]
fn search(headers: &[u8], accepts_schedules: bool, checks_totals: bool) -> bool {
    // Only a connection with permissions has a deny list.
    !accepts_schedules && (may_name_subjects(headers) || checks_totals && may_get_total(headers))
        || asks_for_trace(headers)
}

/// End of the line of a message: `[header size ]size␍␊`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes<'a> {
    pub(super) headers: Option<Headers<'a>>,
    pub(super) size_text: &'a [u8],
    pub(super) size: usize,
    /// Input after the line.
    pub(super) rest: &'a [u8],
}

impl<'a> Sizes<'a> {
    #[inline(always)]
    pub(super) fn parse(mut input: &'a [u8], has_headers: bool) -> Option<Self> {
        let mut headers = None;
        if has_headers {
            let (len, size_text, rest) = split_number(input)?;
            (headers, input) = (Some(Headers { size_text, len }), rest.strip_prefix(b" ")?);
        }
        let (size, size_text, rest) = split_number(input)?;
        let rest = rest.strip_prefix(b"\r\n")?;
        headers.is_none_or(|h| h.len <= size).then_some(Sizes {
            headers,
            size_text,
            size,
            rest,
        })
    }

    /// Returns the body if it is complete and ends in CR LF.
    #[inline(always)]
    pub(super) fn body(&self) -> Option<&'a [u8]> {
        let (body, end) = self.rest.split_at_checked(self.size)?;
        end.starts_with(b"\r\n").then_some(body)
    }
}

/// Returns the value and the text of the one to seven digits at the start of `input`, and the input
/// after them. No branch depends on their number, which often changes with each message.
#[inline(always)]
fn split_number(input: &[u8]) -> Option<(usize, &[u8], &[u8])> {
    let word = match input.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => padded(input),
    };
    let digits = word ^ (ONES * 0x30);
    // The high bit of a byte is set if it is above 9. A carry only changes later bytes.
    let others = (digits.wrapping_add(ONES * 0x76) | digits) & (ONES * 0x80);
    let len = others.trailing_zeros() as usize / 8;
    if !(1..8).contains(&len) {
        return None;
    }
    // With zeros in front, neighbours are joined to numbers of two, four and eight digits.
    let eight = digits << (64 - 8 * len);
    let pairs = (eight.wrapping_mul(10 << 8 | 1) >> 8) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs.wrapping_mul(100 << 16 | 1) >> 16) & 0x0000_ffff_0000_ffff;
    let value = fours.wrapping_mul(10_000 << 32 | 1) >> 32;
    let (text, rest) = input.split_at_checked(len)?;
    Some((value as usize, text, rest))
}

/// Returns fewer than eight bytes as a little-endian word.
#[cold]
fn padded(bytes: &[u8]) -> u64 {
    let bytes = bytes.iter();
    bytes.rfold(0, |word, &byte| word << 8 | u64::from(byte))
}

/// Returns the word at the start of `input`, and the input after the space that ends it. The word
/// is not empty and has no control character.
#[inline(always)]
pub(super) fn split_word(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = input;
    let len = loop {
        let (word, next) = match rest.split_first_chunk() {
            Some((word, next)) => (u64::from_le_bytes(*word), next),
            None => (padded(rest), rest),
        };
        // Subtracting 0x21 from a smaller byte causes a borrow, which can only produce false
        // matches in the bytes after it. Bytes from 0x80 on are masked out.
        let below = word.wrapping_sub(ONES * 0x21) & !word & (ONES * 0x80);
        if below != 0 {
            break input.len() - rest.len() + below.trailing_zeros() as usize / 8;
        }
        rest = next;
    };
    match input.split_at_checked(len)? {
        (word @ [_, ..], [b' ', rest @ ..]) => Some((word, rest)),
        _ => None,
    }
}
