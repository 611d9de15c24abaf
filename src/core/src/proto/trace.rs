//! Recognizes messages that are only meant to be traced, as `nats trace` sends them.
//!
//! This server makes no traces. It must still not deliver such a message, because its sender relies
//! on it having no effect.

use std::sync::LazyLock;

use memchr::memmem::Finder;

const ONLY: &[u8] = b"Nats-Trace-Only";
const DESTINATION: &[u8] = b"Nats-Trace-Dest";
/// Destination with which nats-server switches a trace off.
const DISABLED: &[u8] = b"trace disabled";
/// Length in bytes of the shortest headers of such a message.
const HEADERS_BYTES_MIN: usize = b"NATS/1.0\r\nNats-Trace-Dest:a\r\nNats-Trace-Only:1\r\n".len();

/// Returns whether headers of this length can be those of a trace-only message.
#[inline(always)]
pub fn may_be_trace_only(headers_len: usize) -> bool {
    headers_len >= HEADERS_BYTES_MIN
}

/// Returns whether the message whose `body` begins with `headers_len` bytes of headers must reach
/// nobody. As in nats-server 2.15, it needs both `Nats-Trace-Only` and `Nats-Trace-Dest`.
#[inline(always)]
pub fn is_trace_only(body: &[u8], headers_len: usize) -> bool {
    may_be_trace_only(headers_len) && body.get(..headers_len).is_some_and(search)
}

#[inline(never)]
fn search(headers: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(ONLY));
    // Most headers lack the capital letter of "Only", which is cheaper to find than the name.
    let has_letter = |block: &[u8; 16]| block.iter().fold(false, |has, &it| has | (it == b'O'));
    let blocks = headers.as_chunks().0;
    (blocks.iter().any(has_letter) || headers.last_chunk().is_some_and(has_letter))
        && FINDER.find(headers).is_some()
        && is_switched_on(headers)
}

#[cold]
fn is_switched_on(headers: &[u8]) -> bool {
    let value = |name: &[u8]| {
        let lines = headers.split(|&byte| byte == b'\n').skip(1);
        let values = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(b":"));
        values
            .map(<[u8]>::trim_ascii)
            .find(|value| !value.is_empty())
    };
    let is_true = |text: &[u8]| {
        ["1", "true", "on"]
            .iter()
            .any(|it| text.eq_ignore_ascii_case(it.as_bytes()))
    };
    value(ONLY).is_some_and(is_true) && value(DESTINATION).is_some_and(|it| it != DISABLED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_needs_the_flag_and_a_destination() {
        for (lines, expected) in [
            ("Nats-Trace-Dest:a\r\nNats-Trace-Only:1", true),
            ("Nats-Trace-Only: TRUE \r\nA: b\r\nNats-Trace-Dest: a", true),
            ("Nats-Trace-Dest: a\r\nNats-Trace-Only: on", true),
            ("Nats-Trace-Dest: a\r\nNats-Trace-Only: false", false),
            ("Nats-Trace-Dest: a\r\nX-Nats-Trace-Only: true", false),
            (
                "Nats-Trace-Dest: trace disabled\r\nNats-Trace-Only: true",
                false,
            ),
            (
                "Nats-Trace-Only: true\r\nA-Long-Enough-Header: value",
                false,
            ),
        ] {
            let headers = format!("NATS/1.0\r\n{lines}\r\n\r\n");
            assert_eq!(
                is_trace_only(headers.as_bytes(), headers.len()),
                expected,
                "{lines}"
            );
        }
    }

    #[test]
    fn payload_does_not_count() {
        let headers = format!("NATS/1.0\r\nNats-Trace-Dest: {:40}\r\n", "a");
        let body = format!("{headers}Nats-Trace-Only: true\r\n");
        assert!(!is_trace_only(body.as_bytes(), headers.len()));
    }
}
