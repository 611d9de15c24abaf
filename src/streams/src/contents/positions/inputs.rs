//! What a copy has of the *inputs* of its origin, which are the sources of that stream.
//!
//! After a rollback, the origin fetches its lost messages again, and gives them new times and
//! perhaps other sequences. A copy that has such a *repeat* already knows it by its place in the
//! input.

use crate::api::PublishHeaders;
use crate::interface::Nanos;
use crate::links::protocol::{nats_field, number};

/// Name of the field that marks a message which is fetched after a rollback, but is older. It has a
/// time since which the input has given the sequence to no other message. The name must not
/// contain `Stream-Source`, for which nats-server 2.9 would take it.
pub(crate) const SINCE_FIELD: &str = "Origin-Since";

/// The last run of copied messages from one input.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Input {
    /// Hash of the key that the input has in the origin.
    id: u64,
    /// Sequence of the first message in the input.
    first: u64,
    /// Sequence of the last message in the input.
    last: u64,
    /// Time of the last message in the origin.
    time: Nanos,
}

impl Input {
    fn of(headers: &[u8], time: Nanos) -> Option<Self> {
        let fields = PublishHeaders {
            source: nats_field(headers, "Stream-Source")?,
            ..PublishHeaders::default()
        };
        let (key, sequence) = fields.origin_parts()?;
        // The hash is stored, so it must never change. This is FNV-1a, cut to fit into a backup.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let id = key.into_iter().flatten().fold(0xcbf2_9ce4_8422_2325, mix) << 4 >> 4;
        Some(Self {
            id,
            first: sequence,
            last: sequence,
            time,
        })
    }
}

/// The inputs of one origin, in the order of their ids.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Inputs(Vec<Input>);

impl Inputs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn find(&self, id: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |it| it.id)
    }

    /// Notes a copied message. The messages of more than `most` inputs never count as repeats.
    pub(super) fn note(&mut self, headers: &[u8], time: Nanos, most: usize) {
        let Some(input) = Input::of(headers, time) else {
            return;
        };
        match self.find(input.id) {
            Ok(index) if self.0[index].last < input.last => {
                let first = self.0[index].first;
                self.0[index] = Input { first, ..input };
            }
            Ok(index) => self.0[index] = input,
            Err(index) if self.0.len() < most => self.0.insert(index, input),
            Err(_) => {}
        }
    }

    /// Returns whether a message was copied before the origin's present epoch, which has this
    /// start.
    pub(super) fn is_repeat(&self, headers: &[u8], time: Nanos, epoch: Nanos) -> bool {
        let judge = || {
            // A backup can bring back the original of a message that was copied as a repeat.
            let original = (time < epoch).then_some(time.cast_unsigned().saturating_add(1));
            let since = nats_field(headers, SINCE_FIELD).map_or(original, number)?;
            let input = Input::of(headers, time)?;
            let run = self.0[self.find(input.id).ok()?];
            // An input that was rolled back after the last copy can use its sequences again.
            let has_same_messages = since <= run.time.cast_unsigned();
            Some(
                run.time < epoch
                    && has_same_messages
                    && (run.first..=run.last).contains(&input.last),
            )
        };
        !self.is_empty() && judge() == Some(true)
    }

    /// Returns the stored form.
    pub(super) fn rows(&self) -> impl Iterator<Item = [u64; 4]> {
        let row = |it: &Input| [it.id, it.first, it.last, it.time.max(0).cast_unsigned()];
        self.0.iter().map(row)
    }

    pub(super) fn from_rows(mut rows: Vec<[u64; 4]>) -> Self {
        rows.sort_unstable();
        let input = |[id, first, last, time]: [u64; 4]| Input {
            id,
            first,
            last,
            time: time.cast_signed(),
        };
        Self(rows.into_iter().map(input).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(source: &str, since: &str) -> Vec<u8> {
        format!("NATS/1.0\r\nNats-Stream-Source: {source}\r\nNats-{SINCE_FIELD}: {since}\r\n\r\n")
            .into_bytes()
    }

    #[test]
    fn repeat_has_a_copied_sequence_of_an_unchanged_input() {
        let mut inputs = Inputs::default();
        for source in ["A 7 > > a", "B 1 > > b", "B 2 > > b", "C 2 > > c"] {
            inputs.note(&headers(source, ""), 50, 2);
        }
        let inputs = Inputs::from_rows(inputs.rows().collect());
        for (source, since, epoch, is_repeat) in [
            ("A 7 > > other", "10", 60, true),
            ("B 1 > > b", "50", 60, true),
            ("A 8 > > a", "10", 60, false),
            ("A 6 > > a", "10", 60, false),
            ("A 7 a > a", "10", 60, false),
            ("A 7 > > a", "51", 60, false),
            ("A 7 > > a", "", 60, false),
            ("A 7 > > a", "10", 40, false),
            ("C 1 > > c", "10", 60, false),
        ] {
            let found = inputs.is_repeat(&headers(source, since), 70, epoch);
            assert_eq!(found, is_repeat, "{source} {since} {epoch}");
        }
    }
}
