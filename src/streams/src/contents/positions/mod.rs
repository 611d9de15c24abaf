//! How far a stream has copied its mirrored stream or its sources.

mod branches;
mod doubt;
mod inputs;
mod origin;
mod position;
mod tables;

use std::collections::BTreeMap;

pub(crate) use self::inputs::SINCE_FIELD;
pub(crate) use self::origin::Origin;
pub(crate) use self::position::SourcePosition;
use self::tables::Tables;
use crate::api::source_keys::source_key;
use crate::api::{Source, StreamConfig};
use crate::format::{Batch, NUMBER_MAX, SEQUENCE_MAX, TABLE_START};
use crate::interface::Nanos;

/// Most sources whose positions are kept after their removal.
const FORMER_MAX: usize = 64;

/// Most [inputs] that a stream remembers. Its origins share them equally.
const INPUTS_MAX: usize = 1024;

/// Returns the key under which the journal has the start of a removed source.
fn start_key(key: &str) -> String {
    format!("{key} start")
}

/// Returns a number that tells the configured starts of a source apart. It is 0 if there is none.
fn start_number(source: &Source) -> u64 {
    match (source.opt_start_seq, source.opt_start_time) {
        (0, Some(time)) => time.0.unsigned_abs() % SEQUENCE_MAX,
        (sequence, _) => sequence % SEQUENCE_MAX,
    }
}

/// The positions of all sources of a stream.
#[derive(Default)]
pub(crate) struct Positions {
    /// One position for each origin, in the order of the configuration.
    current: Vec<SourcePosition>,
    /// Positions, starts and origins of sources that are no longer configured, in four entries
    /// each. A source that returns goes on from there, unless it has a new start.
    former: BTreeMap<String, u64>,
    /// Approximate memory of `former` in bytes, as of the last configuration.
    state_bytes: u64,
    tables: Tables,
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
            let mut position = old.remove(&key).unwrap_or_else(|| {
                let former_start = self.former.remove(&start_key(&key)).unwrap_or(0);
                let goes_on = [0, former_start].contains(&start);
                let sequence = self.former.remove(&key).filter(|_| goes_on);
                let origin = Origin::take(&key, &mut self.former);
                SourcePosition::new(key, start, sequence.unwrap_or(0), origin)
            });
            position.configure(start, inputs_max);
            self.current.push(position);
        }
        for (key, position) in old {
            while self.former.len() >= 4 * FORMER_MAX {
                self.former.pop_first();
            }
            self.former.extend(position.stored_origin());
            self.former.extend(position.ended_doubt());
            self.former.insert(start_key(&key), position.start());
            self.former.insert(key, position.sequence);
        }
        self.count_state();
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
            position.origin = Origin::take(position.key(), &mut self.former);
        }
        for position in &mut self.current {
            position.resume(&mut self.former);
        }
        self.former.retain(|key, _| !key.starts_with(TABLE_START));
        self.tables = Tables::resumed(&self.current);
        self.count_state();
    }

    /// Lets no delivery count as a repeat, because the journal has lost changes of the tables.
    pub(super) fn forget_inputs(&mut self) {
        self.current
            .iter_mut()
            .for_each(SourcePosition::forget_inputs);
    }

    /// Notes a copy that the journal does not know, and that was stored at `time`.
    pub(crate) fn advance(&mut self, key: &str, sequence: u64, time: Nanos) {
        match self.current.iter_mut().find(|it| it.key() == key) {
            Some(position) => position.advance(sequence, time),
            None => drop(self.former.insert(key.to_owned(), sequence)),
        }
    }

    /// Returns what a backup needs of each configured origin, with the keys of the journal.
    pub(crate) fn reached(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for position in &self.current {
            all.insert(position.key().to_owned(), position.sequence);
            all.extend(position.stored_details());
            all.extend(position.stored_table());
            // A nats-server would take its restored stream for a new one.
            if position.origin.epoch().is_some() {
                all.extend(position.stored_origin());
            }
        }
        // A restore would refuse the time of an origin whose clock is far ahead.
        all.retain(|_, number| *number <= NUMBER_MAX);
        all
    }

    /// Adds all positions to a snapshot of the journal.
    pub(super) fn write_all(&self, batch: &mut Batch) {
        self.write_without_tables(batch);
        for (key, number) in self.current.iter().flat_map(SourcePosition::stored_table) {
            batch.source(&key, number);
        }
    }

    /// Adds all positions to a batch, and the changes of their tables since the last call.
    pub(super) fn take_changes(&mut self, batch: &mut Batch) {
        self.write_without_tables(batch);
        self.tables
            .take_changes(&self.current, |key, number| batch.source(key, number));
    }

    fn write_without_tables(&self, batch: &mut Batch) {
        for position in &self.current {
            batch.source(position.key(), position.sequence);
            position
                .stored_details()
                .for_each(|(key, number)| batch.source(&key, number));
        }
        for (key, number) in &self.former {
            batch.source(key, *number);
        }
        for (key, number) in self.current.iter().flat_map(SourcePosition::stored_origin) {
            batch.source(&key, number);
        }
    }
}
