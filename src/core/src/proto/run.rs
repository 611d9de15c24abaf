//! Runs: consecutive messages that differ only in their payload.
//!
//! A publisher often sends many messages with the same subject and size. Their protocol lines are
//! then equal byte for byte. A comparison is enough to recognize such a message, and all of them
//! can be delivered together.

use crate::bytes::bytes_equal;

/// One or more consecutive messages from a connection that have identical control lines.
///
/// Each message is represented by its [tail](crate::proto::Publish::tail), the bytes after its
/// subject. The tails are evenly spaced in a single buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run<'a> {
    /// Buffer spanning all the messages, starting just after the first one's subject (at its
    /// [tail](crate::proto::Publish::tail)).
    bytes: &'a [u8],
    /// Distance in bytes from one message to the next.
    stride: usize,
    tail_len: usize,
    body_len: usize,
    count: usize,
}

impl<'a> Run<'a> {
    /// Creates a [`Run`] of `count` messages spaced `stride` bytes apart.
    ///
    /// `bytes` must start just after the first message's subject, at its
    /// [tail](crate::proto::Publish::tail). Returns `None` if `count` is 0, the lengths are
    /// inconsistent or `bytes` is too short.
    pub fn new(
        bytes: &'a [u8],
        stride: usize,
        tail_len: usize,
        body_len: usize,
        count: usize,
    ) -> Option<Self> {
        let last_at = stride.checked_mul(count.checked_sub(1)?)?;
        let bytes = bytes.get(..last_at.checked_add(tail_len)?)?;
        let is_sound = tail_len <= stride && body_len <= tail_len && tail_len > 0;
        is_sound.then_some(Run {
            bytes,
            stride,
            tail_len,
            body_len,
            count,
        })
    }

    /// Returns the number of messages, which is at least 1.
    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the number of bytes that follow the subject in each message. See
    /// [`Publish::tail`](crate::proto::Publish::tail).
    #[inline]
    pub fn tail_len(&self) -> usize {
        self.tail_len
    }

    /// Returns the length of each message's body (headers plus payload), in bytes.
    #[inline]
    pub fn body_len(&self) -> usize {
        self.body_len
    }

    /// Returns the bytes after the subject of the first message.
    #[inline]
    pub fn first_tail(&self) -> &'a [u8] {
        &self.bytes[..self.tail_len]
    }

    /// Returns the bytes and the stride from which [`new`](Self::new) creates this run again.
    pub fn span(&self) -> (&'a [u8], usize) {
        (
            &self.bytes[..(self.count - 1) * self.stride + self.tail_len],
            self.stride,
        )
    }

    /// Returns the first `count` messages, or all of them if there are fewer.
    #[inline]
    pub fn first(&self, count: usize) -> Self {
        Run {
            count: count.min(self.count),
            ..*self
        }
    }

    /// Skips `count` messages and returns the rest, or `None` if none remain.
    #[inline]
    pub fn skip(&self, count: usize) -> Option<Self> {
        let left = self.count.checked_sub(count).filter(|&left| left > 0)?;
        Some(Run {
            bytes: &self.bytes[count * self.stride..],
            count: left,
            ..*self
        })
    }

    /// Iterates over the messages, yielding the bytes after each one's subject. See
    /// [`Publish::tail`](crate::proto::Publish::tail).
    #[inline]
    pub fn tails(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let tail_len = self.tail_len;
        self.bytes
            .chunks(self.stride)
            .take(self.count)
            .map(move |chunk| &chunk[..tail_len])
    }
}

impl Run<'_> {
    /// Appends each message to `out`, with `head` in place of its verb and subject.
    ///
    /// # Cost
    ///
    /// Short messages are copied without calling `memcpy`.
    #[inline]
    pub fn append_to(&self, out: &mut Vec<u8>, head: &[u8]) {
        /// Maximum length in bytes of a message copied with inline stores. Above this, two `memcpy`
        /// calls are cheaper than the zero-fill that inline stores require.
        const STORED_BYTES_MAX: usize = 192;
        let each = head.len() + self.tail_len;
        if each > STORED_BYTES_MAX {
            out.reserve(each * self.count);
            for tail in self.tails() {
                out.extend_from_slice(head);
                out.extend_from_slice(tail);
            }
            return;
        }
        let start = out.len();
        out.resize(start + each * self.count, 0);
        for (place, tail) in out[start..].chunks_exact_mut(each).zip(self.tails()) {
            let (head_place, tail_place) = place.split_at_mut(head.len());
            store(head_place, head);
            store(tail_place, tail);
        }
    }
}

/// Copies `from` into `to`, which must have the same length. Short slices use overlapping stores
/// instead of `memcpy`.
#[inline(always)]
fn store(to: &mut [u8], from: &[u8]) {
    let is_stored = from.len() < 64
        && (store_ends::<32>(to, from) || store_ends::<16>(to, from) || store_ends::<8>(to, from));
    if !is_stored {
        to.copy_from_slice(from);
    }
}

/// Copies the first and last `N` bytes of `from` into `to`.
///
/// This fully covers slices of up to `2 * N` bytes. Returns `false` if `from` is shorter than `N`.
#[inline(always)]
fn store_ends<const N: usize>(to: &mut [u8], from: &[u8]) -> bool {
    let (Some(head), Some(end)) = (from.first_chunk::<N>(), from.last_chunk::<N>()) else {
        return false;
    };
    if let Some(place) = to.first_chunk_mut::<N>() {
        *place = *head;
    }
    if let Some(place) = to.last_chunk_mut::<N>() {
        *place = *end;
    }
    true
}

/// Counts the leading operations in `buf` that differ from `op` only in their payload, up to `max`.
///
/// Their control lines, and thus their payload lengths, must match `op`'s. `line_len` is the length
/// of that line in bytes. The result agrees with what the full parser would find.
///
/// # Cost
///
/// A few instructions per operation for lines of up to 32 bytes, otherwise two `memcmp` calls.
#[inline]
pub fn count_repeats(op: &[u8], line_len: usize, buf: &[u8], max: usize) -> usize {
    let Some(line) = op.get(..line_len) else {
        return 0;
    };
    let is_repeat = |next: &&[u8]| bytes_equal(&next[..line_len], line) && next.ends_with(b"\r\n");
    buf.chunks_exact(op.len())
        .take(max)
        .take_while(is_repeat)
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Op, ParseLimits, Parsed, parse};
    use proptest::prelude::*;

    const LIMITS: ParseLimits = ParseLimits {
        control_line_bytes_max: 4096,
        payload_bytes_max: 1024,
        headers: true,
    };

    #[test]
    fn tails_lie_at_equal_distances() {
        let bytes = b"1\r\na\r\nPUB s 1\r\nb\r\nPUB s 1\r\nc\r\n";
        let run = Run::new(bytes, 12, 6, 1, 3).expect("sound");
        let tails: Vec<&[u8]> = run.tails().collect();
        assert_eq!(tails, [b"1\r\na\r\n", b"1\r\nb\r\n", b"1\r\nc\r\n"]);
        let rest = run.skip(1).expect("two are left");
        assert_eq!(rest.count(), 2);
        assert_eq!(rest.tails().next(), Some(&b"1\r\nb\r\n"[..]));
        assert_eq!(run.first(2).tails().count(), 2);
        assert_eq!(run.skip(3), None);
        for (stride, tail, body, count) in
            [(12, 6, 1, 4), (5, 6, 1, 1), (12, 6, 7, 1), (12, 6, 1, 0)]
        {
            assert_eq!(Run::new(bytes, stride, tail, body, count), None);
        }
    }

    #[test]
    fn only_identical_lines_repeat() {
        let op = b"PUB s 1\r\na\r\n";
        let count = |buf: &[u8]| count_repeats(op, 9, buf, usize::MAX);
        assert_eq!(count(b""), 0);
        assert_eq!(count(b"PUB s 1\r\nb\r\nPUB s 1\r\n\r\r\n"), 2);
        assert_eq!(count(b"PUB s 1\r\nb\r\nPUB s 1\r\nc\r"), 1);
        assert_eq!(count(b"PUB s 1\r\nb\r\rPUB s 1\r\nc\r\n"), 0);
        assert_eq!(count(b"PUB t 1\r\nb\r\n"), 0);
        assert_eq!(count(b"PUB s 2\r\nb\r\n"), 0);
        assert_eq!(count_repeats(op, 9, &op.repeat(5), 3), 3);
    }

    #[test]
    fn heads_and_tails_of_every_length() {
        for tail_len in 4..220 {
            for head_len in [0, 1, 7, 8, 15, 16, 31, 32, 63, 64, 100] {
                let bytes: Vec<u8> = (0..=255).cycle().take(tail_len * 3).collect();
                let head: Vec<u8> = (100..).take(head_len).collect();
                let run = Run::new(&bytes, tail_len, tail_len, 0, 3).expect("sound");
                let mut out = vec![1, 2, 3];
                run.append_to(&mut out, &head);
                let mut want = vec![1, 2, 3];
                for tail in bytes.chunks(tail_len) {
                    want.extend_from_slice(&head);
                    want.extend_from_slice(tail);
                }
                assert_eq!(out, want, "head {head_len}, tail {tail_len}");
            }
        }
    }

    proptest! {
        /// Tests that [`count_repeats`] finds the same operations as the parser, for lines of
        /// different lengths.
        #[test]
        fn agrees_with_the_parser(
            subject in "[a-z.]{1,40}",
            reply in proptest::option::of("[a-z]{1,10}"),
            size in 0..40usize,
            count in 1..6usize,
            broken in proptest::option::of((0..400usize, any::<u8>())),
        ) {
            let reply = reply.map(|r| r + " ").unwrap_or_default();
            let line = format!("PUB {subject} {reply}{size}\r\n");
            let op = format!("{line}{}\r\n", "x".repeat(size));
            let mut buf = op.repeat(count).into_bytes();
            if let Some((at, byte)) = broken && at < buf.len() {
                buf[at] = byte;
            }
            let counted = count_repeats(op.as_bytes(), line.len(), &buf, usize::MAX);
            let (mut at, mut parsed) = (0, 0);
            while let Ok(Parsed::Op(Op::Publish(publish), len)) = parse(&buf[at..], &LIMITS) {
                let is_alike = buf[at..].starts_with(line.as_bytes()) && publish.body.len() == size;
                if !is_alike {
                    break;
                }
                (at, parsed) = (at + len, parsed + 1);
            }
            prop_assert_eq!(counted, parsed);
        }
    }
}
