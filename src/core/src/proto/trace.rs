//! The headers with which a publisher asks for a trace of its message, as `nats trace` does.

use std::sync::LazyLock;

use memchr::memmem::Finder;

/// Name of the header with the subject for the reports.
pub const DESTINATION: &str = "Nats-Trace-Dest";
/// Name of the header with the place of a server in the tree of all copies, such as `1.2`.
pub const HOP: &str = "Nats-Trace-Hop";
const ONLY: &str = "Nats-Trace-Only";
/// Destination that switches a trace off.
pub const DISABLED: &[u8] = b"trace disabled";
/// Lowest version of the protocol in which a server says that it makes traces.
pub const PROTO_WITH_TRACES: i64 = 3;
/// Length in bytes of the shortest headers that ask for a trace.
const HEADERS_BYTES_MIN: usize = b"NATS/1.0\r\nNats-Trace-Dest:a\r\n".len();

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
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(DESTINATION));
    // Most headers lack the capital letter of "Dest", which is cheaper to find than the name.
    let has_letter = |block: &[u8; 16]| block.iter().fold(false, |has, &it| has | (it == b'D'));
    let blocks = headers.as_chunks().0;
    (blocks.iter().any(has_letter) || headers.last_chunk().is_some_and(has_letter))
        && FINDER.find(headers).is_some()
        && destination(headers).is_some()
}

fn field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, value) = line.split_at(memchr::memchr(b':', line)?);
    Some((name, value[1..].trim_ascii()))
}

/// Iterates over the names and values of the fields in `headers`. Empty ones are left out.
pub fn fields(headers: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let lines = headers.split(|&byte| byte == b'\n').skip(1);
    lines
        .filter_map(field)
        .filter(|(name, value)| !name.is_empty() && !value.is_empty())
}

fn values<'a>(headers: &'a [u8], name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    fields(headers)
        .filter(move |it| it.0 == name.as_bytes())
        .map(|it| it.1)
}

/// Returns the subject for the reports. Any field counts, because another server may divide the
/// lines differently, and must get no destination that this one has not checked.
#[cold]
pub fn destination(headers: &[u8]) -> Option<&[u8]> {
    values(headers, DESTINATION).find(|it| *it != DISABLED)
}

/// Returns the place of this server that another one has named.
pub fn hop(headers: &[u8]) -> Option<&[u8]> {
    values(headers, HOP).next()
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

/// Returns `headers` with this `destination` and `hop` in place of their own.
pub fn rewrite(headers: &[u8], destination: &[u8], hop: Option<&str>) -> Vec<u8> {
    let mut lines = headers.split_inclusive(|&byte| byte == b'\n');
    let mut out = lines.next().unwrap_or_default().to_vec();
    let new = [
        (DESTINATION, Some(destination)),
        (HOP, hop.map(str::as_bytes)),
    ];
    // The new fields come first, so that no malformed line hides them.
    for (name, value) in new {
        if let Some(value) = value {
            out.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
    }
    let is_replaced =
        |line| field(line).is_some_and(|it| new.iter().any(|new| new.0.as_bytes() == it.0));
    out.extend(lines.filter(|line| !is_replaced(line)).flatten());
    out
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
            assert_eq!(destination(&rewrite(&headers, DISABLED, None)), None);
        }
    }

    #[test]
    fn payload_does_not_count() {
        let headers = format!("NATS/1.0\r\nDate: {:40}\r\n", "a");
        let body = format!("{headers}Nats-Trace-Dest: a\r\n");
        assert!(!is_traced(body.as_bytes(), headers.len()));
    }

    #[test]
    fn new_fields_replace_all_old_ones() {
        let old = b"NATS/1.0\r\nNats-Trace-Hop: 9\r\nA: b\r\nNats-Trace-Dest: x\r\nNats-Trace-Dest: y\r\n\r\n";
        let new = b"NATS/1.0\r\nNats-Trace-Dest: x\r\nNats-Trace-Hop: 1\r\nA: b\r\n\r\n";
        assert_eq!(rewrite(old, b"x", Some("1")), new);
    }
}
