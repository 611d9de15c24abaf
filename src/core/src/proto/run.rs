//! Runs: consecutive messages of a publisher to one subject, which are delivered together.
//!
//! If their protocol lines are equal byte for byte, a comparison is enough to recognize them. In a
//! *mixed* run the sizes differ. Its messages have no reply subject, so each tail begins with its
//! own size and tells where the next one begins.

use super::canonical::{Sizes, parse_repeat};
use super::parser::ParseLimits;
use crate::bytes::bytes_equal;

/// Most bytes of a message in a mixed run. For a larger one, only the copies of its bytes count.
const MIXED_MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// One or more consecutive messages. Each is represented by its
/// [tail](crate::proto::Publish::tail), the bytes after its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run<'a> {
    /// Buffer that starts with the first tail, and contains all others.
    bytes: &'a [u8],
    shape: RunShape,
}

/// Where the tails of a [`Run`] are in its buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunShape {
    /// Number of messages.
    pub count: usize,
    /// Number of bytes between two tails.
    pub gap: usize,
    /// Lengths of the messages.
    pub lens: RunLens,
}

/// Lengths of the messages in a [`Run`], in bytes. A body consists of the headers and the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunLens {
    /// All messages have the same lengths.
    Equal {
        /// Length of each tail.
        tail: usize,
        /// Length of each body.
        body: usize,
    },
    /// Each tail begins with its sizes in canonical form.
    Mixed {
        /// Length of all tails together.
        tails: usize,
        /// Length of all bodies together.
        bodies: usize,
        /// Whether each tail begins with the size of its headers.
        has_headers: bool,
    },
}

impl RunShape {
    /// Returns the length of all tails and that of all bodies, in bytes.
    #[inline]
    fn sums(&self) -> (usize, usize) {
        match self.lens {
            RunLens::Equal { tail, body } => (tail * self.count, body * self.count),
            RunLens::Mixed { tails, bodies, .. } => (tails, bodies),
        }
    }

    /// Returns the number of bytes from the start of the first tail to the end of the last one.
    #[inline]
    pub fn span_len(&self) -> usize {
        self.sums().0 + self.count.saturating_sub(1) * self.gap
    }

    /// Returns this shape for `count` messages. The sums only matter if it is mixed.
    #[inline]
    fn resized(self, count: usize, (tails, bodies): (usize, usize)) -> Self {
        let lens = match self.lens {
            RunLens::Equal { .. } => self.lens,
            RunLens::Mixed { has_headers, .. } => RunLens::Mixed {
                tails,
                bodies,
                has_headers,
            },
        };
        RunShape {
            count,
            lens,
            ..self
        }
    }
}

impl<'a> Run<'a> {
    /// Creates a run whose first tail is at the start of `bytes`. Returns `None` if it would be
    /// empty, or if `bytes` is too short.
    #[inline]
    pub fn new(bytes: &'a [u8], shape: RunShape) -> Option<Self> {
        let is_sound = shape.sums().0 > 0 && shape.span_len() <= bytes.len();
        is_sound.then_some(Run { bytes, shape })
    }

    /// Parses the canonical messages to `subject` at the start of `input` as a mixed run. It ends
    /// in front of a large message or one with a reply subject, and where its
    /// [length](Self::len_with) would exceed `bytes_max`.
    ///
    /// # Cost
    /// Linear in the number of messages.
    #[inline(never)]
    pub fn parse_mixed(
        input: &'a [u8],
        (subject, has_headers): (&[u8], bool),
        limits: &ParseLimits,
        (head_len, bytes_max): (usize, usize),
    ) -> Option<Self> {
        let gap = b"PUB  ".len() + usize::from(has_headers) + subject.len();
        let (mut rest, mut count, mut tails, mut bodies) = (input, 0, 0, 0);
        while let Some((publish, len)) = parse_repeat(rest, subject, has_headers, limits)
            && publish.reply.is_none()
            && len <= MIXED_MESSAGE_BYTES_MAX
            && publish.has_headers() == has_headers
            && (count + 1) * head_len + tails + len - gap <= bytes_max
        {
            (count, tails, bodies) = (count + 1, tails + len - gap, bodies + publish.body.len());
            rest = &rest[len..];
        }
        let lens = RunLens::Mixed {
            tails,
            bodies,
            has_headers,
        };
        Run::new(input.get(gap..)?, RunShape { count, gap, lens })
    }

    /// Returns the number of messages.
    #[inline]
    pub fn count(&self) -> usize {
        self.shape.count
    }

    /// Returns whether the messages can have different sizes.
    #[inline]
    pub fn is_mixed(&self) -> bool {
        matches!(self.shape.lens, RunLens::Mixed { .. })
    }

    /// Returns the length of all messages in bytes, if `head_len` bytes precede each tail.
    #[inline]
    pub fn len_with(&self, head_len: usize) -> usize {
        self.shape.sums().0 + self.count() * head_len
    }

    /// Returns the length of all messages in their buffer, in bytes.
    #[inline]
    pub fn input_len(&self) -> usize {
        self.len_with(self.shape.gap)
    }

    /// Returns the length of all bodies in bytes.
    #[inline]
    pub fn bodies_len(&self) -> usize {
        self.shape.sums().1
    }

    /// Returns the arguments from which [`new`](Self::new) creates this run again.
    #[inline]
    pub fn span(&self) -> (&'a [u8], RunShape) {
        (&self.bytes[..self.shape.span_len()], self.shape)
    }

    /// Iterates over the tails, each with the length of its body.
    #[inline]
    pub fn messages(&self) -> impl Iterator<Item = (&'a [u8], usize)> + use<'a> {
        let (mut rest, RunShape { count, gap, lens }) = (self.bytes, self.shape);
        (0..count).map(
            #[inline(always)]
            move |_| {
                let (tail_len, body_len) = match lens {
                    RunLens::Equal { tail, body } => (tail, body),
                    RunLens::Mixed { has_headers, .. } => {
                        let sizes = Sizes::parse(rest, has_headers).expect("a parsed tail");
                        (rest.len() - sizes.rest.len() + sizes.size + 2, sizes.size)
                    }
                };
                let tail = &rest[..tail_len];
                rest = rest.get(tail_len + gap..).unwrap_or_default();
                (tail, body_len)
            },
        )
    }

    /// Returns the first `count` messages, or all if there are fewer. `count` must not be 0.
    ///
    /// # Cost
    /// Linear in `count` if that divides a mixed run.
    #[inline]
    pub fn first(&self, count: usize) -> Self {
        let shape = match self.shape.lens {
            _ if count >= self.count() => self.shape,
            RunLens::Equal { .. } => self.shape.resized(count, (0, 0)),
            RunLens::Mixed { .. } => self.measure(count, 0, usize::MAX),
        };
        Run { shape, ..*self }
    }

    /// Returns the first messages whose [length](Self::len_with) is at most `bytes_max`, or `None`
    /// if not even one fits.
    ///
    /// # Cost
    /// Like [`first`](Self::first).
    #[inline]
    pub fn fitting(&self, head_len: usize, bytes_max: usize) -> Option<Self> {
        let shape = match self.shape.lens {
            _ if self.len_with(head_len) <= bytes_max => self.shape,
            RunLens::Equal { tail, .. } => {
                self.shape.resized(bytes_max / (head_len + tail), (0, 0))
            }
            RunLens::Mixed { .. } => self.measure(usize::MAX, head_len, bytes_max),
        };
        (shape.count > 0).then_some(Run { shape, ..*self })
    }

    /// Returns the shape of the first messages that are within both limits.
    #[inline(never)]
    fn measure(&self, count_max: usize, head_len: usize, bytes_max: usize) -> RunShape {
        let (mut count, mut tails, mut bodies) = (0, 0, 0);
        for (tail, body_len) in self.messages().take(count_max) {
            if (count + 1) * head_len + tails + tail.len() > bytes_max {
                break;
            }
            (count, tails, bodies) = (count + 1, tails + tail.len(), bodies + body_len);
        }
        self.shape.resized(count, (tails, bodies))
    }

    /// Returns the messages that follow `start`, with which this run must begin.
    #[inline]
    pub fn after(&self, start: &Run<'_>) -> Option<Self> {
        let count = Some(self.count() - start.count()).filter(|&count| count > 0)?;
        let (all, first) = (self.shape.sums(), start.shape.sums());
        Some(Run {
            bytes: &self.bytes[start.input_len()..],
            shape: self
                .shape
                .resized(count, (all.0 - first.0, all.1 - first.1)),
        })
    }

    /// Returns the messages that follow the first one.
    #[inline]
    pub fn after_first(&self) -> Option<Self> {
        self.after(&self.first(1))
    }

    /// Appends each message to `out`, with `head` in place of its verb and subject.
    ///
    /// # Cost
    ///
    /// Short messages of equal size are copied without calling `memcpy`.
    #[inline(always)]
    pub fn append_to(&self, out: &mut Vec<u8>, head: &[u8]) {
        /// Maximum length in bytes of a message copied with inline stores. Above this, two `memcpy`
        /// calls are cheaper than the zero-fill that inline stores require.
        const STORED_BYTES_MAX: usize = 192;
        let len = self.len_with(head.len());
        let tail_len = match self.shape.lens {
            RunLens::Equal { tail, .. } if head.len() + tail <= STORED_BYTES_MAX => tail,
            _ => {
                out.reserve(len);
                for (tail, _) in self.messages() {
                    out.extend_from_slice(head);
                    out.extend_from_slice(tail);
                }
                return;
            }
        };
        let start = out.len();
        out.resize(start + len, 0);
        let places = out[start..].chunks_exact_mut(head.len() + tail_len);
        for (place, message) in places.zip(self.bytes.chunks(tail_len + self.shape.gap)) {
            let (head_place, tail_place) = place.split_at_mut(head.len());
            store(head_place, head);
            store(tail_place, &message[..tail_len]);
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
        schedules: true,
        checks_totals: false,
    };

    fn equal(bytes: &[u8], count: usize, gap: usize, tail: usize) -> Option<Run<'_>> {
        let lens = RunLens::Equal { tail, body: 1 };
        Run::new(bytes, RunShape { count, gap, lens })
    }

    fn tails<'a>(run: &Run<'a>) -> Vec<&'a [u8]> {
        run.messages().map(|(tail, _)| tail).collect()
    }

    #[test]
    fn tails_lie_at_equal_distances() {
        let bytes = b"1\r\na\r\nPUB s 1\r\nb\r\nPUB s 1\r\nc\r\n";
        let run = equal(bytes, 3, 6, 6).expect("sound");
        assert_eq!(tails(&run), [b"1\r\na\r\n", b"1\r\nb\r\n", b"1\r\nc\r\n"]);
        assert_eq!(run.after_first(), equal(&bytes[12..], 2, 6, 6));
        assert_eq!(run.fitting(4, 29), Some(run.first(2)));
        assert_eq!((run.fitting(4, 9), run.after(&run)), (None, None));
        for (count, gap, tail) in [(4, 6, 6), (3, 7, 6), (1, 6, 0), (0, 6, 6)] {
            assert_eq!(equal(bytes, count, gap, tail), None);
        }
    }

    #[test]
    fn mixed_run_ends_in_front_of_another_kind_of_message() {
        let count = |input: String, has_headers| {
            let limit = (0, usize::MAX);
            Run::parse_mixed(input.as_bytes(), (b"s", has_headers), &LIMITS, limit)
                .map_or(0, |run| run.count())
        };
        let large = format!("PUB s 1025\r\n{}\r\n", "x".repeat(1025));
        let others = [
            "PUB t 0\r\n\r\n",
            "PUB s r 0\r\n\r\n",
            "PUB s 1 0\r\n\r\n",
            "PUB s  0\r\n\r\n",
            "PUB s 2\r\na",
            "HPUB s 0 1\r\na\r\n",
            &large,
        ];
        for other in others {
            let plain = format!("PUB s 0\r\n\r\nPUB s 2\r\nab\r\n{other}");
            let with_headers = format!("HPUB s 1 1\r\nh\r\nHPUB s 2 3\r\nhha\r\n{other}");
            assert_eq!((count(plain, false), count(with_headers, true)), (2, 2));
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
                let run = equal(&bytes, 3, 0, tail_len).expect("sound");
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
        #[test]
        fn parts_of_a_mixed_run_have_its_messages(
            sizes in prop::collection::vec(1..1024usize, 1..20),
            has_headers in any::<bool>(),
            bytes_max in 0..8000usize,
        ) {
            let (verb, headers) = if has_headers { ("HPUB", "1 ") } else { ("PUB", "") };
            let tail = |&size: &usize| format!("{headers}{size}\r\n{}\r\n", "7".repeat(size));
            let join = |head: &str, sizes: &[usize]| -> Vec<u8> {
                sizes.iter().flat_map(|size| [head, &tail(size)].concat().into_bytes()).collect()
            };
            let input = join(&format!("{verb} s "), &sizes);
            let parse = |max| Run::parse_mixed(&input, (b"s", has_headers), &LIMITS, (3, max));
            let all = parse(usize::MAX).expect("a run");
            prop_assert_eq!(all.input_len(), input.len());
            let start = all.fitting(3, bytes_max);
            prop_assert_eq!(start, parse(bytes_max));
            let count = start.map_or(0, |run| run.count());
            prop_assert!(join("abc", &sizes[..count]).len() <= bytes_max);
            prop_assert!(count == sizes.len() || join("abc", &sizes[..=count]).len() > bytes_max);
            let rest = start.map_or(Some(all), |start| all.after(&start));
            for (run, sizes) in [(start, &sizes[..count]), (rest, &sizes[count..])] {
                let mut out = Vec::new();
                if let Some((span, shape)) = run.as_ref().map(Run::span) {
                    let run = Run::new(span, shape).expect("the same run");
                    run.append_to(&mut out, b"abc");
                    prop_assert_eq!(run.len_with(3), out.len());
                    prop_assert_eq!(run.bodies_len(), sizes.iter().sum::<usize>());
                }
                prop_assert_eq!(out, join("abc", sizes));
            }
        }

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
