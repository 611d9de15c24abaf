//! The ids of the messages within the duplicate window.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashTable;
use sha2::{Digest, Sha256};

use crate::format::{Batch, RemovedId, Runs};
use crate::interface::Nanos;

/// Number of the newest ids that a batch can have. It bounds the size and the time of a snapshot.
const WRITTEN_IDS_MAX: usize = 1_000_000;

/// Length of a SHA-256 in hexadecimal digits, which stands for each longer id.
const SHORT_BYTES_MAX: usize = 64;

/// Memory of an id without its bytes.
const ENTRY_BYTES: usize = size_of::<Known>() + 2 * size_of::<usize>();

/// Most state that one id adds, in bytes.
pub(crate) const ID_STATE_BYTES: u64 = (ENTRY_BYTES + 2 * SHORT_BYTES_MAX) as u64;

/// Returns the form in which an id is kept and compared.
pub(crate) fn short_id(id: &[u8]) -> Cow<'_, [u8]> {
    match id.len() {
        ..=SHORT_BYTES_MAX => id.into(),
        _ => data_encoding::HEXLOWER
            .encode(&Sha256::digest(id))
            .into_bytes()
            .into(),
    }
}

struct Known {
    sequence: u64,
    time: Nanos,
    /// Offset behind this id, counted from the first id ever.
    end: usize,
    hash: u64,
}

/// Queue of ids in the order of their messages, with a hash table over it.
#[derive(Default)]
pub(super) struct Ids {
    /// Places in `known`, counted from the first id ever.
    table: HashTable<usize>,
    hasher: ahash::RandomState,
    known: VecDeque<Known>,
    bytes: VecDeque<u8>,
    forgotten: usize,
    forgotten_bytes: usize,
    /// The newest id and its sequence. It outlives the window.
    last: (Vec<u8>, u64),
    /// A sequence, and a time of day that no message up to that sequence is younger than.
    known_before: (u64, Nanos),
}

impl Ids {
    /// Returns the id of the message with the stream's last sequence, which may be empty.
    pub(super) fn last(&self, last_sequence: u64) -> &[u8] {
        if self.last.1 == last_sequence {
            &self.last.0
        } else {
            &[]
        }
    }

    /// Returns the approximate memory of all ids in bytes.
    #[inline]
    pub(super) fn state_bytes(&self) -> u64 {
        (ENTRY_BYTES * self.known.len() + 2 * self.bytes.len()) as u64
    }

    /// Returns the bytes of the id at an index of `known`.
    fn id(&self, index: usize) -> impl Iterator<Item = &u8> {
        let end = |index: usize| self.known[index].end - self.forgotten_bytes;
        self.bytes
            .range(index.checked_sub(1).map_or(0, end)..end(index))
    }

    /// Adds the ids of `removed` messages to the batch with their removal, because recovery cannot
    /// read them from the segments any more.
    pub(crate) fn write_removed(&self, removed: &Runs, batch: &mut Batch) {
        if self.known.is_empty() {
            return;
        }
        let oldest = self.known.len().saturating_sub(WRITTEN_IDS_MAX);
        let position = |sequence| {
            self.known
                .partition_point(|it| it.sequence < sequence)
                .max(oldest)
        };
        let mut id = Vec::new();
        for index in removed
            .iter()
            .flat_map(|run| position(run.start)..position(run.end))
        {
            id.clear();
            id.extend(self.id(index));
            batch.removed_id(self.known[index].sequence, self.known[index].time, &id);
        }
    }

    /// Adds those ids from the journal that are newer than `after` to the ids from the segments.
    pub(crate) fn add_removed(&mut self, mut removed: BTreeMap<u64, RemovedId>, after: Nanos) {
        removed.retain(|_, removed| removed.time > after);
        if removed.is_empty() {
            return;
        }
        let mut all = removed;
        for (index, known) in self.known.iter().enumerate() {
            let id = self.id(index).copied().collect();
            all.insert(
                known.sequence,
                RemovedId {
                    time: known.time,
                    id,
                },
            );
        }
        let last = std::mem::take(self).last;
        for (sequence, RemovedId { time, id }) in all {
            self.add(&id, sequence, time, true);
        }
        if last.1 > self.last.1 {
            self.last = last;
        }
    }

    /// Starts the window anew for those ids up to `last` that seem to come from the future. Their
    /// times stay, because the clock may be the wrong one.
    pub(crate) fn limit_times(&mut self, last: u64, now: Nanos) {
        self.known_before = (last, now);
    }

    /// Returns the sequence of the message with an id.
    pub(super) fn find(&self, id: &[u8]) -> Option<u64> {
        let id = &*short_id(id);
        let has_id = |place: &usize| self.id(place - self.forgotten).eq(id);
        self.table
            .find(self.hasher.hash_one(id), has_id)
            .map(|place| self.known[place - self.forgotten].sequence)
    }

    /// Notes the id of the newest message. [`find`](Self::find) returns it only if it
    /// `is_in_window`.
    pub(super) fn add(&mut self, id: &[u8], sequence: u64, time: Nanos, is_in_window: bool) {
        id.clone_into(&mut self.last.0);
        self.last.1 = sequence;
        if is_in_window {
            let id = &*short_id(id);
            let hash = self.hasher.hash_one(id);
            let place = self.forgotten + self.known.len();
            self.bytes.extend(id);
            self.known.push_back(Known {
                sequence,
                time,
                end: self.forgotten_bytes + self.bytes.len(),
                hash,
            });
            self.table
                .insert_unique(hash, place, |place| self.known[place - self.forgotten].hash);
        }
    }

    /// Returns the sequence of the oldest id that a batch can have.
    pub(super) fn oldest_sequence(&self) -> Option<u64> {
        self.known
            .get(self.known.len().saturating_sub(WRITTEN_IDS_MAX))
            .map(|it| it.sequence)
    }

    pub(super) fn oldest_time(&self) -> Option<Nanos> {
        let (last, limit) = self.known_before;
        let oldest = self.known.front()?;
        Some(if oldest.sequence <= last {
            oldest.time.min(limit)
        } else {
            oldest.time
        })
    }

    /// Forgets the ids of the messages up to a time.
    pub(super) fn forget(&mut self, until: Nanos) {
        while self.oldest_time().is_some_and(|time| time <= until)
            && let Some(known) = self.known.pop_front()
        {
            if let Ok(entry) = self
                .table
                .find_entry(known.hash, |place| *place == self.forgotten)
            {
                entry.remove();
            }
            self.bytes.drain(..known.end - self.forgotten_bytes);
            self.forgotten += 1;
            self.forgotten_bytes = known.end;
            if self.known.len() <= self.known.capacity() / 4 {
                self.table
                    .shrink_to_fit(|place| self.known[place - self.forgotten].hash);
                self.known.shrink_to_fit();
                self.bytes.shrink_to_fit();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_found_until_its_time_is_forgotten() {
        let mut ids = Ids::default();
        let name = |number: u64| "x".repeat(number as usize % 7) + &number.to_string();
        for number in 1..=200 {
            ids.add(name(number).as_bytes(), number, number.cast_signed(), true);
            ids.forget(number.cast_signed() - 50);
        }
        for number in 1..=200 {
            let expected = (number > 150).then_some(number);
            assert_eq!(ids.find(name(number).as_bytes()), expected);
        }
        assert_eq!(ids.oldest_time(), Some(151));
    }

    #[test]
    fn last_id_outlives_the_window_but_not_the_next_message() {
        let mut ids = Ids::default();
        ids.add(b"old", 5, 0, false);
        assert_eq!(ids.find(b"old"), None);
        assert_eq!(ids.last(5), b"old");
        assert_eq!(ids.last(6), b"");
    }
}
