//! Message bodies that identify their publisher.
//!
//! Every body starts with a *mark*, `@ccccccssssss;`. It contains the number of the connection and
//! the sequence number of the message, both as six hexadecimal digits. The receiver can verify the
//! letters after the mark.

use gnatsd_core::engine::Batch;

/// Length of the identifying prefix in each message body, in bytes.
pub(crate) const MARK_BYTES: usize = 14;
/// Header block used for test messages with headers.
pub(crate) const HEADERS: &str = "NATS/1.0\r\nA: b\r\n\r\n";

/// Creates a test message body that encodes `conn` and `seq`. The body is `len` bytes long, but at
/// least [`MARK_BYTES`].
pub(crate) fn body(conn: usize, seq: usize, len: usize) -> Vec<u8> {
    let mut body = format!("@{conn:06x}{seq:06x};").into_bytes();
    for at in body.len()..len {
        // The remainder is below 26.
        body.push(b'a' + ((conn + seq + at) % 26) as u8);
    }
    body
}

/// Extracts the connection and sequence number from a message body. Returns `None` if the body is
/// corrupt.
pub(crate) fn parse(bytes: &[u8]) -> Option<(usize, usize)> {
    let (conn, seq) = mark(bytes)?;
    let (conn, seq) = (conn as usize, seq as usize);
    (body(conn, seq, bytes.len()) == bytes).then_some((conn, seq))
}

fn mark(bytes: &[u8]) -> Option<(u32, u32)> {
    let mark = bytes.get(..MARK_BYTES)?;
    if mark[0] != b'@' || mark[MARK_BYTES - 1] != b';' {
        return None;
    }
    let hex = |digits: &[u8]| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
    Some((hex(&mark[1..7])?, hex(&mark[7..13])?))
}

/// Returns the connection and sequence number of each message in a cross-shard batch.
pub(crate) fn marks(bytes: &[u8]) -> impl Iterator<Item = (u32, u32)> {
    let starts = bytes.iter().enumerate().filter(|(_, b)| **b == b'@');
    starts.filter_map(|(at, _)| mark(&bytes[at..]))
}

/// Returns the [`marks`] of all messages in a cross-shard batch.
pub(crate) fn batch_marks(batch: &Batch) -> impl Iterator<Item = (u32, u32)> {
    marks(&batch.bytes).chain(batch.bodies.iter().flat_map(|body| marks(body)))
}

/// Formats a cross-shard batch for the trace, showing its length and messages.
pub(crate) fn describe(batch: &Batch, has_messages: bool) -> String {
    let mut text = format!("{} bytes", batch.len());
    if has_messages {
        for (conn, seq) in batch_marks(batch) {
            text += &format!(" @{conn:06x}{seq:06x}");
        }
    }
    text
}

/// Returns an escaped prefix of `bytes` for use in error messages.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    const MAX: usize = 160;
    let more = if bytes.len() > MAX { "…" } else { "" };
    format!("\"{}{more}\"", bytes[..bytes.len().min(MAX)].escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_bodies_are_detected() {
        for len in [0, 14, 15, 90] {
            let mut bytes = body(3, 77, len);
            assert_eq!(bytes.len(), len.max(MARK_BYTES));
            assert_eq!(parse(&bytes), Some((3, 77)));
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
            assert_eq!(parse(&bytes), None);
        }
        let batch = [
            &b"x @@"[..],
            &body(1, 2, 20),
            b"MSG a@b 1\r\n",
            &body(4, 5, 0),
        ]
        .concat();
        assert_eq!(marks(&batch).collect::<Vec<_>>(), [(1, 2), (4, 5)]);
    }
}
