//! Numbers of variable length, and sets of sequences that are made of them.

use std::ops::Range;

use data_encoding::BASE64;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Appends a number with seven bits in each byte, the lowest first.
pub(crate) fn put(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends several numbers.
pub(crate) fn put_all(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put(out, *number));
}

/// Appends bytes with their length.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reader for the output of [`put`] and [`put_bytes`]. It returns `None` for malformed input.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads a number that must fit into 32 bits.
    #[inline]
    pub(crate) fn small(&mut self) -> Option<u32> {
        u32::try_from(self.number()?).ok()
    }

    /// Reads an index, a term or a count. The room above it keeps sums from overflowing.
    pub(crate) fn count(&mut self) -> Option<u64> {
        self.number().filter(|number| *number < 1 << 62)
    }

    pub(crate) fn flag(&mut self) -> Option<bool> {
        self.number().map(|number| number != 0)
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    pub(crate) fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.bytes()?).ok()
    }
}

/// Compact set of sequences. A *run* is a range of consecutive sequences.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs {
    /// Distance from the previous run and length, for all runs but the last.
    encoded: Vec<u8>,
    encoded_end: u64,
    last: Range<u64>,
}

impl Runs {
    /// Adds sequences. They must not start before those of the previous call.
    #[inline]
    pub(crate) fn push(&mut self, run: Range<u64>) {
        if run.is_empty() {
            return;
        }
        if self.last.is_empty() {
            self.last = run;
        } else if run.start <= self.last.end {
            self.last.end = self.last.end.max(run.end);
        } else {
            put(&mut self.encoded, self.last.start - self.encoded_end);
            put(&mut self.encoded, self.last.end - self.last.start);
            self.encoded_end = std::mem::replace(&mut self.last, run).end;
        }
    }

    /// Collects runs in any order.
    pub(crate) fn from_unordered(mut runs: Vec<Range<u64>>) -> Self {
        runs.sort_unstable_by_key(|run| run.start);
        runs.into_iter().collect()
    }

    /// Returns the runs in rising order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        let mut reader = Reader(&self.encoded);
        let mut end = 0;
        let encoded = std::iter::from_fn(move || {
            let start = end + reader.number()?;
            end = start + reader.number()?;
            Some(start..end)
        });
        encoded.chain(Some(self.last.clone()).filter(|run| !run.is_empty()))
    }

    /// Returns the sequences of `whole` that are not in the set.
    pub(crate) fn gaps(&self, whole: Range<u64>) -> Self {
        let mut gaps = Self::default();
        let mut next = whole.start;
        for run in self.iter() {
            gaps.push(next..run.start.min(whole.end));
            next = next.max(run.end);
        }
        gaps.push(next..whole.end);
        gaps
    }

    /// Returns the sequences that are in this set or in `other`.
    pub(crate) fn union(&self, other: &Self) -> Self {
        let mut all = Self::default();
        let mut others = other.iter().peekable();
        for run in self.iter() {
            while let Some(earlier) = others.next_if(|it| it.start < run.start) {
                all.push(earlier);
            }
            all.push(run);
        }
        others.for_each(|run| all.push(run));
        all
    }

    /// Returns the sequences of this set that are not in `other`.
    pub(crate) fn without(&self, other: &Self) -> Self {
        if other.is_empty() {
            return self.clone();
        }
        let whole = 0..self.last.end;
        self.gaps(whole.clone()).union(other).gaps(whole)
    }

    /// Returns the sequences that are in this set and in `other`.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Returns whether the set has any sequence of `range`.
    pub(crate) fn overlaps(&self, range: Range<u64>) -> bool {
        let next = self.iter().find(|run| run.end > range.start);
        next.is_some_and(|run| run.start.max(range.start) < range.end)
    }

    /// Returns the sequence behind the highest one, or 0 if the set is empty.
    pub(crate) fn end(&self) -> u64 {
        self.last.end
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Appends the length of each run and its distance from the previous one, and then a 0.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut end = 0;
        for run in self.iter() {
            put(out, run.end - run.start);
            put(out, run.start - end);
            end = run.end;
        }
        put(out, 0);
    }

    /// Reads the output of [`encode`](Self::encode).
    pub(crate) fn decode(reader: &mut Reader) -> Option<Self> {
        let mut runs = Self::default();
        let mut end = 0u64;
        while let length @ 1.. = reader.number()? {
            let start = end.checked_add(reader.number()?)?;
            end = start.checked_add(length)?;
            runs.push(start..end);
        }
        Some(runs)
    }

    /// Returns a test for membership, which must be called with rising sequences.
    pub(crate) fn tester(&self) -> impl FnMut(u64) -> bool {
        let mut runs = self.iter().peekable();
        move |sequence| {
            while runs.next_if(|run| run.end <= sequence).is_some() {}
            runs.peek().is_some_and(|run| run.start <= sequence)
        }
    }

    /// Returns a test for membership in any order. It takes 16 bytes for each run.
    pub(crate) fn searcher(&self) -> Searcher {
        Searcher(self.iter().collect())
    }

    /// Returns the number of sequences.
    pub(crate) fn count(&self) -> u64 {
        self.iter().map(|run| run.end - run.start).sum()
    }
}

/// See [`Runs::searcher`].
#[derive(Default)]
pub(crate) struct Searcher(Vec<Range<u64>>);

impl Searcher {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, sequence: u64) -> bool {
        let at = self.0.partition_point(|run| run.end <= sequence);
        self.0.get(at).is_some_and(|run| run.start <= sequence)
    }
}

impl Serialize for Runs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        serializer.serialize_str(&BASE64.encode(&bytes))
    }
}

impl<'de> Deserialize<'de> for Runs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = BASE64.decode(String::deserialize(deserializer)?.as_bytes());
        let runs = bytes.ok().and_then(|it| Self::decode(&mut Reader(&it)));
        runs.ok_or_else(|| de::Error::custom("invalid sequences"))
    }
}

impl From<Range<u64>> for Runs {
    fn from(run: Range<u64>) -> Self {
        Self::from_iter(Some(run))
    }
}

impl FromIterator<Range<u64>> for Runs {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(runs: I) -> Self {
        let mut set = Self::default();
        runs.into_iter().for_each(|run| set.push(run));
        set
    }
}
