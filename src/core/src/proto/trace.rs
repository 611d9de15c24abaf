//! The headers with which a publisher asks for a trace of its message, as `nats trace` does.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::headers::{FIRST_LINE, LINE_END, after_name, has_field, lines};

/// Name of the header with the subject for the reports.
pub(super) const DESTINATION: &str = "Nats-Trace-Dest";
/// Name of the header with the place of a server in the tree of all copies, such as `1.2`.
pub(super) const HOP: &str = "Nats-Trace-Hop";
/// Name of the header of a message that must reach nobody.
pub(super) const ONLY: &str = "Nats-Trace-Only";
/// Name of the header with the account in which nats-server 2.11 and 2.12 publish their reports.
pub(super) const ORIGIN_ACCOUNT: &str = "Nats-Trace-Origin-Account";
/// Destination that switches a trace off.
const DISABLED: &[u8] = b"trace disabled";
/// Lowest version of the protocol in which a server says that it makes traces.
pub const PROTO_WITH_TRACES: i64 = 3;
/// Length in bytes of the shortest headers that ask for a trace.
const HEADERS_BYTES_MIN: usize = b"NATS/1.0\r\nNats-Trace-Dest:a\r\n".len();
/// Length in bytes of the longest place of a server.
const HOP_BYTES_MAX: usize = 256;

/// What the headers of a trace say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trace<'a> {
    /// Subject for the reports. It has no control character.
    pub destination: &'a [u8],
    /// Place of the receiving server in the tree of all copies.
    pub hop: Option<&'a str>,
    /// Whether the message must reach nobody.
    pub is_only: bool,
}

impl<'a> Trace<'a> {
    /// Returns the trace in the headers from another server, if that server has checked it.
    ///
    /// A nats-server passes on a destination that it has not seen, or has ignored. So the block
    /// must have only one, and must be well-formed up to it. With an origin account, the
    /// destination was checked for another account.
    #[cold]
    pub fn of_server(headers: &'a [u8]) -> Option<Self> {
        let mut rest = lines(headers.strip_prefix(FIRST_LINE)?);
        let names = [DESTINATION, ORIGIN_ACCOUNT];
        let is_other_field = |line: &[u8]| {
            line.ends_with(LINE_END) && line.contains(&b':') && !has_field(line, &names)
        };
        let value = after_name(rest.find(|line| !is_other_field(line))?, DESTINATION)?;
        let value = value.strip_suffix(LINE_END)?;
        let destination = value.strip_prefix(b" ").unwrap_or(value);
        let is_subject = !destination.is_empty() && destination.iter().all(|&byte| byte > b' ');
        (is_subject && !rest.any(|line| has_field(line, &names))).then_some(Trace {
            destination,
            hop: Some(hop(headers)?),
            is_only: is_only_traced(headers),
        })
    }
}

/// Returns whether headers of this length can ask for a trace.
#[inline(always)]
pub fn may_be_traced(headers_len: usize) -> bool {
    headers_len >= HEADERS_BYTES_MIN
}

/// Returns whether the message whose `body` begins with `headers_len` bytes of headers asks for a
/// trace.
#[inline(always)]
pub fn is_traced(body: &[u8], headers_len: usize) -> bool {
    may_be_traced(headers_len) && body.get(..headers_len).is_some_and(search)
}

#[inline(never)]
fn search(headers: &[u8]) -> bool {
    asks_for_trace(headers)
}

/// Works like [`is_traced`] for `headers` that [may be traced](may_be_traced).
#[inline(always)]
pub(super) fn asks_for_trace(headers: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(DESTINATION));
    // Most headers lack the capital letter of "Dest", which is cheaper to find than the name.
    has_letter(headers, b'D') && FINDER.find(headers).is_some() && destination(headers).is_some()
}

/// Works like `contains`, without a call or a search for the position.
#[inline(always)]
fn has_letter(headers: &[u8], letter: u8) -> bool {
    let is_in = |block: &[u8; 32]| block.iter().fold(false, |has, &it| has | (it == letter));
    let Some(last) = headers.last_chunk() else {
        return headers.contains(&letter);
    };
    for block in headers.as_chunks().0 {
        if is_in(block) {
            return true;
        }
    }
    is_in(last)
}

/// Iterates over the values of a header that are not empty. As in nats-server, the empty line does
/// not end the search.
fn values<'a>(headers: &'a [u8], name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let all = lines(headers).skip(1);
    all.filter_map(move |line| Some(after_name(line, name)?.trim_ascii()))
        .filter(|value| !value.is_empty())
}

/// Returns the subject for the reports. Any field counts, because another server may divide the
/// lines differently, and must get no destination that this one has not checked.
#[cold]
pub fn destination(headers: &[u8]) -> Option<&[u8]> {
    values(headers, DESTINATION).find(|it| *it != DISABLED)
}

/// Returns the place of this server that another one has named.
pub fn hop(headers: &[u8]) -> Option<&str> {
    let is_place = |text: &&[u8]| {
        text.len() <= HOP_BYTES_MAX && text.iter().all(|it| matches!(it, b'0'..=b'9' | b'.'))
    };
    str::from_utf8(values(headers, HOP).next().filter(is_place)?).ok()
}

/// Returns whether a traced message must reach nobody.
pub fn is_only_traced(headers: &[u8]) -> bool {
    let is_true = |text: &[u8]| {
        ["1", "true", "on"]
            .iter()
            .any(|it| text.eq_ignore_ascii_case(it.as_bytes()))
    };
    values(headers, ONLY).next().is_some_and(is_true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_needs_a_destination() {
        for (lines, expected) in [
            ("Nats-Trace-Dest:a\r\nNats-Trace-Only:1", Some(true)),
            (
                "Nats-Trace-Only: TRUE \r\nA: b\r\nNats-Trace-Dest: a",
                Some(true),
            ),
            ("Nats-Trace-Dest: a\r\nNats-Trace-Only: false", Some(false)),
            ("Nats-Trace-Dest: a\r\nX-Nats-Trace-Only: true", Some(false)),
            (
                "A: b\nNats-Trace-Dest: trace disabled\r\nNats-Trace-Dest: a",
                Some(false),
            ),
            (
                "Nats-Trace-Dest: trace disabled\r\nNats-Trace-Only: true",
                None,
            ),
            ("Nats-Trace-Only: true\r\nA-Long-Enough-Header: value", None),
        ] {
            let headers = format!("NATS/1.0\r\n{lines}\r\n\r\n").into_bytes();
            let found = is_traced(&headers, headers.len()).then(|| is_only_traced(&headers));
            assert_eq!(found, expected, "{lines}");
        }
    }

    #[test]
    fn destination_is_found_at_each_offset_of_each_length() {
        for (before, after) in (0..70).flat_map(|it| (0..40).map(move |after| (it, after))) {
            let [before, after] = [before, after].map(|it| "x".repeat(it));
            let headers = format!("NATS/1.0{before}\r\nNats-Trace-Dest:a\r\n{after}");
            assert!(is_traced(headers.as_bytes(), headers.len()), "{headers}");
        }
    }

    #[test]
    fn payload_does_not_count() {
        let headers = format!("NATS/1.0\r\nDate: {:40}\r\n", "a");
        let body = format!("{headers}Nats-Trace-Dest: a\r\n");
        assert!(!is_traced(body.as_bytes(), headers.len()));
    }

    #[test]
    fn trace_of_a_server_counts_only_if_that_has_seen_the_same() {
        for (start, is_believed) in [
            ("NATS/1.0\r\nA: b\r\nNats-Trace-Dest: a", true),
            ("NATS/1.0\r\nNats-Trace-Dest:a\r\nno colon", true),
            ("NATS/1.0\r\nA: b\nNats-Trace-Dest: a", false),
            ("NATS/1.0\r\nno colon\r\nNats-Trace-Dest: a", false),
            ("NATS/1.0 100\r\nNats-Trace-Dest: a", false),
            ("NATS/1.0\r\nNats-Trace-Dest: a\x0c", false),
            (
                "NATS/1.0\r\nNats-Trace-Dest: a\r\nNats-Trace-Dest: b",
                false,
            ),
            (
                "NATS/1.0\r\nNats-Trace-Dest: trace disabled\r\nNats-Trace-Dest: a",
                false,
            ),
            (
                "NATS/1.0\r\nNats-Trace-Dest: a\r\nNats-Trace-Origin-Account: B",
                false,
            ),
        ] {
            let headers = format!("{start}\r\nNats-Trace-Hop: 1\r\n\r\n");
            let trace = Trace::of_server(headers.as_bytes());
            assert_eq!(trace.is_some(), is_believed, "{start:?}");
        }
    }
}
