//! How far a stream has copied its mirrored stream or its sources.

mod agreement;
mod branches;
mod horizon;
mod inputs;
mod origin;
mod origin_headers;
mod position;
mod roots;
mod spans;
mod unknown;

use std::collections::BTreeMap;

pub(crate) use self::inputs::digest;
pub(crate) use self::origin::Origin;
pub(crate) use self::origin_headers::OriginHeaders;
pub(crate) use self::position::SourcePosition;

use crate::api::source_keys::{readings, source_key};
use crate::api::{Source, StoredPosition, StreamConfig};
use crate::format::{Batch, NUMBER_MAX, SEQUENCE_MAX};
use crate::interface::Nanos;

/// Most sources whose positions are kept after their removal.
const FORMER_MAX: usize = 64;

/// Most [inputs] that a stream remembers. Its origins share them equally.
const INPUTS_MAX: usize = 1024;

/// Returns a number that tells the configured starts of a source apart. It is 0 if there is none.
fn start_number(source: &Source) -> u64 {
    match (source.opt_start_seq, source.opt_start_time) {
        (0, Some(time)) => time.0.unsigned_abs() % SEQUENCE_MAX,
        (sequence, _) => sequence % SEQUENCE_MAX,
    }
}

fn write(key: &str, position: StoredPosition, batch: &mut Batch) {
    for (key, number) in position.entries(key) {
        batch.source(&key, number);
    }
}

/// The positions of all sources of a stream.
#[derive(Default)]
pub(crate) struct Positions {
    /// One position for each origin, in the order of the configuration.
    current: Vec<SourcePosition>,
    /// Positions, starts, origins and roots of sources that are no longer configured, in seven
    /// entries each. A source that returns goes on from there, unless it has a new start.
    former: BTreeMap<String, u64>,
    /// Approximate memory of `former` in bytes, as of the last configuration.
    state_bytes: u64,
    /// The positions as the journal has them, or `None` if its next batch needs all.
    written: Option<Vec<SourcePosition>>,
    /// Index of the position that the last batch has had, even without a change.
    repeated: usize,
}

impl Positions {
    /// Adds and removes positions so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig) {
        let old = self.current.drain(..).map(|it| (it.key().to_owned(), it));
        let mut old = BTreeMap::from_iter(old);
        let inputs_max = INPUTS_MAX.div_ceil(config.sources.len().max(1));
        for source in config.origins() {
            let key = source_key(source);
            let start = start_number(source);
            let mut position = old.remove(&key).unwrap_or_else(|| self.add(key, start));
            position.configure(start, inputs_max);
            self.current.push(position);
        }
        for (key, position) in old {
            while self.former.len() >= 7 * FORMER_MAX {
                self.former.pop_first();
            }
            self.former
                .extend(position.stored_after_removal().entries(&key));
        }
        self.written = None;
        self.count_state();
    }

    /// Returns the position of a new source. A removed one goes on, unless it has a new `start`.
    fn add(&mut self, key: String, start: u64) -> SourcePosition {
        let former = StoredPosition {
            doubt: None,
            uncopied: None,
            decided: None,
            time: None,
            bound: None,
            consumer: None,
            ..StoredPosition::read(&key, &self.former)
        };
        former.clone().remove_from(&key, &mut self.former);
        let goes_on = [0, former.start.unwrap_or(0)].contains(&start);
        let mut position = SourcePosition::new(key, start);
        position.load(&StoredPosition {
            sequence: former.sequence.filter(|_| goes_on),
            // Others may have used the origin and its consumer meanwhile.
            accepted: None,
            unswept: former.unswept.and(Some(0)),
            ..former
        });
        position
    }

    fn count_state(&mut self) {
        self.state_bytes = self
            .former
            .keys()
            .map(|key| 64 + 2 * key.len() as u64)
            .sum();
    }

    #[inline]
    pub(super) fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    /// Returns the position of the origin with this index in the configuration.
    #[inline]
    pub(crate) fn get(&mut self, index: usize) -> &mut SourcePosition {
        &mut self.current[index]
    }

    /// Loads the positions of all mirrors and sources from the stored keys and numbers.
    pub(crate) fn resume(&mut self, stored: &BTreeMap<String, u64>) {
        self.former.clone_from(stored);
        for position in &mut self.current {
            let key = position.key();
            let mut own = StoredPosition {
                start: None,
                ..StoredPosition::read(key, &self.former)
            };
            own.clone().remove_from(key, &mut self.former);
            // The copies of nats-server 2.9 name only their origin.
            let name = key.split(' ').next().unwrap_or_default();
            own.sequence = own.sequence.or_else(|| self.former.remove(name));
            position.load(&own);
        }
        self.former
            .retain(|key, _| !StoredPosition::is_list_key(key));
        self.written = None;
        self.count_state();
    }

    /// Lets no delivery count as a repeat, because the journal has lost changes of the tables.
    pub(super) fn forget_inputs(&mut self) {
        self.current
            .iter_mut()
            .for_each(SourcePosition::forget_inputs);
    }

    /// Advances a position to a copy that recovery has found after the journal's end. The stream
    /// has stored it at `time`.
    pub(crate) fn advance(
        &mut self,
        key: &str,
        sequence: u64,
        time: Nanos,
        headers: &[u8],
        digest: u32,
    ) {
        let find = |key| self.current.iter().position(|it| it.key() == key);
        match readings(key).find_map(find) {
            Some(index) => self.current[index].recover_copy(sequence, time, headers, digest),
            None => drop(self.former.insert(key.to_owned(), sequence)),
        }
    }

    /// Returns what a backup needs of each configured origin, with the keys of the journal.
    pub(crate) fn reached(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for position in &self.current {
            all.extend(position.stored_in_backup().entries(position.key()));
        }
        // A restore would refuse the time of an origin whose clock is far ahead.
        all.retain(|_, number| *number <= NUMBER_MAX);
        all
    }

    /// Adds all positions to a batch.
    pub(super) fn write_all(&self, batch: &mut Batch) {
        for position in &self.current {
            write(position.key(), position.stored(), batch);
        }
        for (key, number) in &self.former {
            batch.source(key, *number);
        }
    }

    /// Adds the changed positions to a batch, or all if it has a definition. One more position is
    /// added in turn, so that the loss of a batch matters only for a short time.
    pub(super) fn take_changes(&mut self, batch: &mut Batch) {
        let Some(written) = self.written.as_mut().filter(|_| !batch.has_definition()) else {
            self.written = Some(self.current.clone());
            return self.write_all(batch);
        };
        self.repeated = self
            .repeated
            .checked_sub(1)
            .unwrap_or(written.len().saturating_sub(1));
        for (index, (position, old)) in self.current.iter().zip(written).enumerate() {
            if position != old || index == self.repeated {
                write(position.key(), position.stored_since(old), batch);
                old.clone_from(position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Journal, Salt};

    /// Returns the keys and numbers that `write` adds to a batch.
    fn entries(write: impl FnOnce(&mut Batch)) -> BTreeMap<String, u64> {
        let mut batch = Batch::default();
        write(&mut batch);
        batch.define_stream(b"{}");
        let salt = Salt::default();
        Journal::decode(&batch.encode(1, salt), salt)
            .unwrap()
            .sources
    }

    #[test]
    fn batches_stay_small_with_many_sources_and_inputs() {
        let source = |number| Source {
            name: format!("O{number}"),
            ..Source::default()
        };
        let mut positions = Positions::default();
        positions.configure(&StreamConfig {
            sources: (0..20).map(source).collect(),
            ..StreamConfig::default()
        });
        let mut journal = BTreeMap::new();
        for sequence in 1..200_u64 {
            let input = sequence % 47;
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: S{input} {sequence}\r\n\r\n");
            let position = positions.get(sequence as usize % 3);
            position.note_copied(sequence, sequence.cast_signed(), headers.as_bytes(), || 0);
            let changes = entries(|batch| positions.take_changes(batch));
            assert!(sequence <= 3 * 47 || changes.len() <= 14, "{changes:?}");
            journal.extend(changes);
            assert_eq!(journal, entries(|batch| positions.write_all(batch)));
        }
    }
}
