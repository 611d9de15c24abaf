//! What the journal has of the [tables](SourcePosition::table) of the positions.
//!
//! A table can have thousands of numbers, and each copy changes two. A batch therefore has only the
//! changes.

use std::collections::BTreeMap;

use super::position::{SourcePosition, table_key};
use crate::api::short_hash;

/// The tables in the journal, by the hashes of the keys of their sources.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<String, Vec<u64>>);

impl Tables {
    /// Returns the state after a recovery, in which the next batch replaces all numbers.
    pub(super) fn resumed(positions: &[SourcePosition]) -> Self {
        let unknown =
            |it: &SourcePosition| (short_hash(it.key()), vec![u64::MAX; it.table().len()]);
        Self(positions.iter().map(unknown).collect())
    }

    /// Passes the changed keys and numbers to `write`. A number that is no longer used becomes 0.
    ///
    /// The epochs count as changed, so that they outlast the loss of a batch.
    pub(super) fn take_changes(
        &mut self,
        positions: &[SourcePosition],
        mut write: impl FnMut(&str, u64),
    ) {
        if positions.is_empty() && self.0.is_empty() {
            return;
        }
        let mut before = std::mem::take(&mut self.0);
        for position in positions {
            let name = short_hash(position.key());
            let old = before.remove(&name).unwrap_or_default();
            let new = position.table();
            let inputs_at = position.inputs_at();
            for index in 0..new.len().max(old.len()) {
                if index < inputs_at || old.get(index) != new.get(index) {
                    write(
                        &table_key(&name, index),
                        new.get(index).copied().unwrap_or(0),
                    );
                }
            }
            self.0.insert(name, new);
        }
        for (name, old) in before {
            (0..old.len()).for_each(|index| write(&table_key(&name, index), 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::Origin;

    #[test]
    fn few_changes_keep_the_journal_equal_to_the_tables() {
        let mut tables = Tables::default();
        let mut journal = BTreeMap::new();
        let mut count_changes = |positions: &[SourcePosition]| {
            let mut count = 0;
            tables.take_changes(positions, |key, number| {
                journal.insert(key.to_owned(), number);
                count += 1;
            });
            journal.retain(|_, number| *number > 0);
            let all = positions.iter().flat_map(SourcePosition::stored_table);
            assert_eq!(journal, BTreeMap::from_iter(all));
            count
        };
        let copy = |position: &mut SourcePosition, sequence: u64| {
            let input = sequence % 100;
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: S{input} {sequence}\r\n\r\n");
            position.note_copied(sequence, sequence.cast_signed(), headers.as_bytes());
        };
        let mut positions = [SourcePosition::new("O".into(), 0, 0, Origin::Unknown)];
        positions[0].configure(0, 100);
        (1..=100).for_each(|it| copy(&mut positions[0], it));
        assert_eq!(count_changes(&positions), 401);
        copy(&mut positions[0], 101);
        assert_eq!(count_changes(&positions), 3);
        positions[0].forget_inputs();
        copy(&mut positions[0], 102);
        assert_eq!(count_changes(&positions), 401);
        assert_eq!(count_changes(&[]), 5);
    }
}
