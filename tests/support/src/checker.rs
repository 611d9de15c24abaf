//! Numbered message bodies, and a checker that detects lost, duplicated and other wrong messages.
//!
//! Each body contains the test run, the publisher, a sequence number, its length and a checksum.
//! Tests pass the payloads that they have received to a [`Checker`], which does not use sockets
//! itself.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::{AddAssign, Range};

use super::ranges::Ranges;

/// Content of a numbered test message.
///
/// The encoded form is little-endian: `run u64, publisher u32, sequence u64, length u32, filler,
/// CRC-32C u32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body {
    /// Test run ID, used to tell messages from different tests apart.
    pub run: u64,
    /// Index of the publisher within the test.
    pub publisher: u32,
    /// Sequence number of the message, starting at 0 for each publisher.
    pub sequence: u64,
}

impl Body {
    /// Size of the fixed header at the start of an encoded message body, in bytes.
    const HEAD_BYTES: usize = 24;

    /// Minimum size of an encoded message body, in bytes.
    pub const BYTES_MIN: usize = Self::HEAD_BYTES + 4;

    /// Encodes the message body with a total length of `bytes`.
    ///
    /// A filler of 256 bytes or more contains every byte value, including CR and LF.
    ///
    /// # Panics
    /// Panics if `bytes` is less than [`Body::BYTES_MIN`].
    pub fn encode(&self, bytes: usize) -> Vec<u8> {
        assert!(
            bytes >= Self::BYTES_MIN,
            "a body needs {} bytes",
            Self::BYTES_MIN
        );
        let length = u32::try_from(bytes).expect("a body below 4 GiB");
        let mut out = Vec::with_capacity(bytes);
        out.extend_from_slice(&self.run.to_le_bytes());
        out.extend_from_slice(&self.publisher.to_le_bytes());
        out.extend_from_slice(&self.sequence.to_le_bytes());
        out.extend_from_slice(&length.to_le_bytes());
        let [first, ..] = self.sequence.to_le_bytes();
        let every_byte: [u8; 256] =
            std::array::from_fn(|at| first.wrapping_add((at as u8).wrapping_add(1)));
        while out.len() < bytes - 4 {
            let count = every_byte.len().min(bytes - 4 - out.len());
            out.extend_from_slice(&every_byte[..count]);
        }
        let sum = crc32c::crc32c(&out);
        out.extend_from_slice(&sum.to_le_bytes());
        out
    }

    /// Decodes a message body. Returns `None` if its length or its checksum is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, sum) = bytes.split_last_chunk()?;
        let (run, rest) = content.split_first_chunk()?;
        let (publisher, rest) = rest.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (length, _) = rest.split_first_chunk()?;
        let whole = u32::try_from(bytes.len()).ok()? == u32::from_le_bytes(*length)
            && crc32c::crc32c(content) == u32::from_le_bytes(*sum);
        whole.then_some(Self {
            run: u64::from_le_bytes(*run),
            publisher: u32::from_le_bytes(*publisher),
            sequence: u64::from_le_bytes(*sequence),
        })
    }

    /// Returns a `PUB` operation whose payload is this body, padded to a length of `bytes`.
    pub fn publish(&self, subject: &str, bytes: usize) -> Vec<u8> {
        let mut out = format!("PUB {subject} {bytes}\r\n").into_bytes();
        out.extend_from_slice(&self.encode(bytes));
        out.extend_from_slice(b"\r\n");
        out
    }
}

/// Delivery error counts by kind. All are 0 for a correct server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of messages that never arrived.
    pub gaps: u64,
    /// Number of messages that arrived more than once.
    pub duplicates: u64,
    /// Number of messages that arrived out of order, counted per publisher and connection.
    pub reorders: u64,
    /// Number of payloads with a wrong length or checksum.
    pub corrupt: u64,
    /// Number of messages from another test run or with an unexpected sequence number.
    pub strangers: u64,
    /// Number of messages that arrived after their subscription had ended.
    pub after_unsub: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.gaps += other.gaps;
        self.duplicates += other.duplicates;
        self.reorders += other.reorders;
        self.corrupt += other.corrupt;
        self.strangers += other.strangers;
        self.after_unsub += other.after_unsub;
    }
}

/// Handle to a subscription or queue group tracked by a [`Checker`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WatchId(usize);

/// Expected and received messages from one publisher to one subscription or queue group.
#[derive(Debug, Default)]
struct Stream {
    /// Sequence numbers of the messages that must arrive.
    must: Ranges,
    /// Sequence numbers of the messages whose delivery is optional.
    may: Ranges,
    /// Sequence numbers of the messages that have arrived.
    seen: Ranges,
}

#[derive(Debug)]
struct Watch {
    name: String,
    streams: BTreeMap<u32, Stream>,
}

/// Compares the messages that subscribers receive with the expected ones, and counts the errors.
///
/// A **watch** is a plain subscription or a queue group. Each message must arrive exactly once per
/// watch. The order is checked separately for each member of a group. A plain subscription has one
/// member, number 0.
#[derive(Debug)]
pub struct Checker {
    run: u64,
    counts: Counts,
    received: u64,
    watches: Vec<Watch>,
    /// Highest sequence number that each subscriber has received from each publisher so far.
    latest: HashMap<(WatchId, usize, u32), u64>,
    /// Subscribers that have unsubscribed and must not receive more messages.
    ended: Vec<(WatchId, usize)>,
}

impl Checker {
    /// Creates a checker for the messages of one test run.
    pub fn new(run: u64) -> Self {
        Self {
            run,
            counts: Counts::default(),
            received: 0,
            watches: Vec::new(),
            latest: HashMap::new(),
            ended: Vec::new(),
        }
    }

    /// Starts tracking a subscription or queue group. `name` identifies it in error messages.
    pub fn watch(&mut self, name: impl Into<String>) -> WatchId {
        self.watches.push(Watch {
            name: name.into(),
            streams: BTreeMap::new(),
        });
        WatchId(self.watches.len() - 1)
    }

    /// Requires the subscription or queue group `watch` to receive the given messages from
    /// `publisher`.
    ///
    /// This can be called several times, before or after the messages arrive.
    pub fn must(&mut self, watch: WatchId, publisher: u32, sequences: Range<u64>) {
        self.stream(watch, publisher).must.insert_range(sequences);
    }

    /// Marks the given messages from `publisher` as optional for the subscription or queue group
    /// `watch`.
    ///
    /// Use this for messages that race with a SUB, for example.
    pub fn may(&mut self, watch: WatchId, publisher: u32, sequences: Range<u64>) {
        self.stream(watch, publisher).may.insert_range(sequences);
    }

    /// Marks a subscription as ended. Later messages for it count as errors.
    ///
    /// Call this only after a PONG has confirmed the UNSUB.
    pub fn unsubscribed(&mut self, watch: WatchId, member: usize) {
        self.ended.push((watch, member));
    }

    /// Checks a payload received by a subscriber. `member` is the subscriber's index in its queue
    /// group, or 0 for a plain subscription.
    pub fn received(&mut self, watch: WatchId, member: usize, payload: &[u8]) {
        self.received += 1;
        let Some(body) = Body::decode(payload) else {
            self.counts.corrupt += 1;
            return;
        };
        if body.run != self.run {
            self.counts.strangers += 1;
            return;
        }
        if self.ended.contains(&(watch, member)) {
            self.counts.after_unsub += 1;
            return;
        }
        let is_new = self
            .stream(watch, body.publisher)
            .seen
            .insert(body.sequence);
        let latest = self.latest.entry((watch, member, body.publisher));
        let latest = latest.or_insert(body.sequence);
        if !is_new {
            self.counts.duplicates += 1;
        } else if body.sequence < *latest {
            self.counts.reorders += 1;
        }
        *latest = body.sequence.max(*latest);
    }

    /// Returns the number of payloads received so far.
    pub fn received_count(&self) -> u64 {
        self.received
    }

    /// Compares the received messages with the expected ones and returns the result.
    pub fn finish(&self) -> Report {
        let mut counts = self.counts;
        let mut details = Vec::new();
        for watch in &self.watches {
            for (publisher, stream) in &watch.streams {
                let mut allowed = stream.must.clone();
                for range in stream.may.first_outside(&stream.must, usize::MAX) {
                    allowed.insert_range(range);
                }
                let gaps = stream.must.count_outside(&stream.seen);
                let strangers = stream.seen.count_outside(&allowed);
                counts.gaps += gaps;
                counts.strangers += strangers;
                let mut detail = |what, count, ranges: Vec<Range<u64>>| {
                    if count > 0 {
                        let name = &watch.name;
                        details.push(format!(
                            "{name}, publisher {publisher}: {count} {what}, {ranges:?}"
                        ));
                    }
                };
                detail("gaps", gaps, stream.must.first_outside(&stream.seen, 4));
                detail(
                    "strangers",
                    strangers,
                    stream.seen.first_outside(&allowed, 4),
                );
            }
        }
        Report {
            counts,
            received: self.received,
            details,
        }
    }

    fn stream(&mut self, watch: WatchId, publisher: u32) -> &mut Stream {
        self.watches[watch.0].streams.entry(publisher).or_default()
    }
}

/// Result of checking the received messages, created by [`Checker::finish`].
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Delivery error counts by kind.
    pub counts: Counts,
    /// Number of received payloads, including those with errors.
    pub received: u64,
    /// Descriptions of missing and unexpected messages.
    pub details: Vec<String>,
}

impl Report {
    /// Combines the results of several checkers into one.
    pub fn sum(parts: impl IntoIterator<Item = Report>) -> Self {
        let mut whole = Report::default();
        for part in parts {
            whole.counts += part.counts;
            whole.received += part.received;
            whole.details.extend(part.details);
        }
        whole
    }

    /// Prints the report for test case `case` and asserts that there were no delivery errors.
    ///
    /// # Panics
    /// Panics if a message was lost, duplicated, reordered, corrupt, unexpected, or delivered after
    /// UNSUB.
    #[track_caller]
    pub fn assert_six_zeros(&self, case: &str) {
        println!("{case}: {self}");
        let is_clean = self.counts == Counts::default();
        assert!(is_clean, "{case}: {self}\n{}", self.details.join("\n"));
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            gaps,
            duplicates,
            reorders,
            corrupt,
            strangers,
            after_unsub,
        } = self.counts;
        write!(
            f,
            "{} received, gaps {gaps}, duplicates {duplicates}, reorders {reorders}, \
             corrupt {corrupt}, strangers {strangers}, after-unsub {after_unsub}",
            self.received
        )
    }
}

#[cfg(test)]
#[path = "checker_tests.rs"]
mod tests;
