//! What a copy has of the *inputs* of its origin, which are the sources of that stream.
//!
//! After a rollback, the origin fetches its lost messages again, and gives them new times and
//! perhaps other sequences. A copy that has such a *repeat* already knows it by its place in the
//! input.

use std::cmp::Ordering;

use super::origin_headers::{InputSequence, OriginHeaders};
use crate::api::{PublishHeaders, SECOND};
use crate::interface::Nanos;
use crate::links::protocol::nats_field;

/// Time without a message after which an input gives up its place in a full table.
const IDLE_AFTER: Nanos = 3600 * SECOND;

/// The last run of copied messages from one epoch of an input.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Input {
    /// See [`InputSequence::id`].
    id: u64,
    /// Sequence of the first message in the input.
    first: u64,
    /// Sequence of the last message in the input.
    last: u64,
    /// Time of the last message in the origin.
    time: Nanos,
    /// The [`digest`] of the first message, unless an older server has copied it.
    digest: Option<u32>,
}

impl Input {
    /// Returns the upper half of the stored digest. It is wrong if an older server has changed the
    /// row.
    fn seal(self) -> u64 {
        (self.id ^ self.first) & 0xff_ffff | 1 << 24
    }
}

/// Returns a checksum of a payload. It leaves out the subject and the headers, which can differ
/// when an origin fetches the same message again.
pub(crate) fn digest(payload: &[u8]) -> u32 {
    crc32fast::hash(payload)
}

/// Returns the place of a delivery. The `salt` of the origin stands for a plain epoch.
pub(super) fn place(headers: &[u8], time: Nanos, salt: u64) -> Option<InputSequence> {
    place_in(headers, time, || {
        OriginHeaders::epoch_in(headers).unwrap_or(salt)
    })
}

fn place_in(headers: &[u8], time: Nanos, epoch: impl FnOnce() -> u64) -> Option<InputSequence> {
    let fields = PublishHeaders {
        source: nats_field(headers, "Stream-Source")?,
        ..PublishHeaders::default()
    };
    let (key, sequence) = fields.origin_parts()?;
    // The hash is stored, so it must never change. This is FNV-1a, cut to fit into a backup.
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let id = key
        .into_iter()
        .flatten()
        .fold(0xcbf2_9ce4_8422_2325 ^ epoch(), mix)
        << 4
        >> 4;
    Some(InputSequence { id, time, sequence })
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

    /// Notes a copied message. Beyond `most` inputs, a new one can only replace an idle one.
    pub(super) fn note(&mut self, place: InputSequence, digest: impl FnOnce() -> u32, most: usize) {
        let new_run = || Input {
            id: place.id,
            first: place.sequence,
            last: place.sequence,
            time: place.time,
            digest: Some(digest()),
        };
        match self.find(place.id) {
            Ok(index) if self.0[index].last < place.sequence => {
                self.0[index].last = place.sequence;
                self.0[index].time = place.time;
            }
            Ok(index) => self.0[index] = new_run(),
            Err(index) if self.0.len() < most => self.0.insert(index, new_run()),
            Err(_) => {
                let oldest = self.0.iter_mut().min_by_key(|it| it.time);
                if let Some(idle) =
                    oldest.filter(|it| it.time < place.time.saturating_sub(IDLE_AFTER))
                {
                    *idle = new_run();
                    self.0.sort_by_key(|it| it.id);
                }
            }
        }
    }

    /// Returns the [`place`] under which a delivery may have been copied before. After a loss, the
    /// origin can name an epoch that was plain, which has then begun before the last plain copy.
    pub(super) fn former_place(&self, headers: &[u8], salt: u64) -> Option<InputSequence> {
        let own = place(headers, 0, salt)?;
        let plain = || {
            let epoch = OriginHeaders::epoch_in(headers).filter(|_| self.find(own.id).is_err())?;
            let plain = place_in(headers, 0, || salt)?;
            (epoch < self.0[self.find(plain.id).ok()?].time.cast_unsigned()).then_some(plain)
        };
        plain().or(Some(own))
    }

    /// Returns whether a place is the first copied one of its input, and had another `payload`.
    pub(super) fn begins_again(&self, place: InputSequence, payload: &[u8]) -> bool {
        self.find(place.id).map(|it| self.0[it]).is_ok_and(|run| {
            run.first == place.sequence && run.digest.is_some_and(|it| it != digest(payload))
        })
    }

    /// Compares a place with the copied run of its input, if the input is known.
    pub(super) fn compare(&self, place: InputSequence) -> Option<Ordering> {
        let run = self.0[self.find(place.id).ok()?];
        Some(
            place
                .sequence
                .cmp(&place.sequence.max(run.first).min(run.last)),
        )
    }

    /// Returns whether a message was copied before the origin's present epoch, which has this
    /// `start`.
    pub(super) fn is_repeat(&self, headers: &[u8], time: Nanos, start: Nanos, salt: u64) -> bool {
        // A backup can bring back the original of a message that was copied as a repeat.
        let original = (time < start).then_some(time.cast_unsigned().saturating_add(1));
        let Some(since) = OriginHeaders::since_in(headers).or(original) else {
            return false;
        };
        let copied_until = |epoch: u64| {
            let place = place_in(headers, time, || epoch)?;
            let run = self.0[self.find(place.id).ok()?];
            let has_it = run.time < start && (run.first..=run.last).contains(&place.sequence);
            has_it.then_some(run.time.cast_unsigned())
        };
        // An input that was rolled back after the last copy can use its sequences again.
        let has_plain_copy = || copied_until(salt).is_some_and(|it| since <= it);
        match OriginHeaders::epoch_in(headers) {
            // The origin may have lost its plain epoch. The time in an old origin header no longer
            // holds.
            Some(epoch) => copied_until(epoch).is_some() || (time >= start && has_plain_copy()),
            None => has_plain_copy(),
        }
    }

    /// Returns the stored form.
    pub(super) fn rows(&self) -> impl Iterator<Item = [u64; 4]> {
        let row = |it: &Input| [it.id, it.first, it.last, it.time.max(0).cast_unsigned()];
        self.0.iter().map(row)
    }

    /// Returns the stored digest of each row.
    pub(super) fn digests(&self) -> impl Iterator<Item = u64> {
        let number = |run: &Input| run.digest.map_or(0, |it| run.seal() << 32 | u64::from(it));
        self.0.iter().map(number)
    }

    /// Reads the numbers of [`digests`](Self::digests).
    pub(super) fn take_digests(&mut self, numbers: impl Iterator<Item = u64>) {
        for (run, number) in self.0.iter_mut().zip(numbers) {
            run.digest = (number >> 32 == run.seal()).then_some(number as u32);
        }
    }

    pub(super) fn from_rows(mut rows: Vec<[u64; 4]>) -> Self {
        rows.sort_unstable();
        let input = |[id, first, last, time]: [u64; 4]| Input {
            id,
            first,
            last,
            time: time.cast_signed(),
            digest: None,
        };
        Self(rows.into_iter().map(input).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(source: &str, since: &str) -> Vec<u8> {
        format!("NATS/1.0\r\nNats-Stream-Source: {source}\r\nNats-Origin-Since: {since}\r\n\r\n")
            .into_bytes()
    }

    #[test]
    fn full_table_gives_up_only_an_idle_input() {
        let mut inputs = Inputs::default();
        for (id, time) in [
            (5, 1),
            (6, 9),
            (8, 10),
            (7, IDLE_AFTER + 2),
            (4, IDLE_AFTER + 3),
        ] {
            inputs.note(
                InputSequence {
                    id,
                    time,
                    sequence: 1,
                },
                || 0,
                2,
            );
        }
        assert_eq!(Vec::from_iter(inputs.rows().map(|it| it[0])), [6, 7]);
    }

    #[test]
    fn repeat_has_a_copied_sequence_of_an_unchanged_input() {
        let mut inputs = Inputs::default();
        for source in ["A 7 > > a", "B 1 > > b", "B 2 > > b", "C 2 > > c"] {
            inputs.note(place(&headers(source, ""), 50, 0).unwrap(), || 0, 2);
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
            let found = inputs.is_repeat(&headers(source, since), 70, epoch, 0);
            assert_eq!(found, is_repeat, "{source} {since} {epoch}");
        }
    }
}
