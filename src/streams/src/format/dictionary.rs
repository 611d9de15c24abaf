//! The text that the compressed records of one segment refer to.

use ahash::AHashSet;

use super::numbers::{Reader, Runs};
use super::record::{Form, PAGE_BYTES, Record, Salt, content};

/// Most bytes of text. The time to compress a long message grows with it.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// Most bytes that one message contributes.
const SAMPLE_BYTES_MAX: usize = 2 << 10;

/// Number of messages that are considered for the text.
const CANDIDATES: usize = 512;

/// Length of the pieces by which a message is compared with the text.
const PIECE_BYTES: usize = 6;

/// Samples of the messages of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dictionary {
    text: Vec<u8>,
    /// The encoded sequences of the messages that the text has bytes of.
    sampled: Vec<u8>,
}

impl Dictionary {
    /// Number of bytes at the start of a segment that have the first copy.
    pub(crate) const SPAN_BYTES: usize = TEXT_BYTES_MAX + 2 * PAGE_BYTES;

    /// Chooses samples of the encoded `records`, which come with their sequences.
    pub(super) fn train(records: &[(u64, &[u8])]) -> Self {
        let total: usize = records.iter().map(|(_, record)| record.len()).sum();
        let text_max = TEXT_BYTES_MAX.min(total / 16);
        let mut dictionary = Self::default();
        let mut pieces = AHashSet::new();
        let mut sampled = Vec::new();
        for number in 1..=CANDIDATES.min(records.len()) as u32 {
            // Multiples of the golden ratio spread evenly, and follow no period of the messages.
            let fraction = u64::from(number.wrapping_mul(0x9e37_79b9));
            let (sequence, record) = records[((fraction * records.len() as u64) >> 32) as usize];
            let [fields, body] = content(record);
            let room = text_max.saturating_sub(dictionary.text.len() + fields.len());
            let body = &body[..body.len().min(room).min(SAMPLE_BYTES_MAX)];
            let new = body.windows(PIECE_BYTES).filter(|it| !pieces.contains(it));
            // A message that the text mostly has already would only make the compression slower.
            if new.count() > body.len() / 8 {
                pieces.extend(body.windows(PIECE_BYTES));
                dictionary.text.extend_from_slice(fields);
                dictionary.text.extend_from_slice(body);
                sampled.push(sequence..sequence + 1);
            }
        }
        Runs::from_unordered(sampled).encode(&mut dictionary.sampled);
        dictionary
    }

    pub(super) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the bytes of memory that the dictionary takes.
    pub(crate) fn bytes(&self) -> usize {
        self.text.len() + self.sampled.len()
    }

    /// Returns whether the text may have bytes of a message.
    pub(crate) fn has_sample_of(&self, sequence: u64) -> bool {
        let sampled = Runs::decode(&mut Reader(&self.sampled));
        sampled.is_none_or(|runs| runs.overlaps(sequence..sequence + 1))
    }

    /// Appends one copy.
    pub(crate) fn encode(&self, salt: Salt, out: &mut Vec<u8>) {
        let record = Record {
            headers: &self.sampled,
            payload: &self.text,
            ..Record::default()
        };
        record.encode_as(Form::Dictionary, salt, out);
    }

    /// Reads the record at the start of `bytes`, if it is an intact dictionary.
    pub(crate) fn decode(bytes: &[u8], salt: Salt) -> Option<Self> {
        let record = Record::decode(bytes, salt)?;
        (Form::of(bytes) == Some(Form::Dictionary)).then(|| Self {
            text: record.payload.to_vec(),
            sampled: record.headers.to_vec(),
        })
    }
}
