//! The keys and numbers under which the journal and a backup have a position.

use std::collections::BTreeMap;
use std::iter::{once, zip};

use super::SourcePosition;
use super::times::LEAD_MAX;
use crate::api::short_hash;
use crate::api::source_keys::{
    GoConsumer, StartRule, doubt_keys, go_consumer_key, origin_keys, start_rule_key, time_keys,
};
use crate::contents::positions::INPUTS_MAX;
use crate::contents::positions::agreement::Agreement;
use crate::contents::positions::branches::Branches;
use crate::contents::positions::doubt::Doubt;
use crate::contents::positions::horizon::Horizon;
use crate::contents::positions::inputs::Inputs;
use crate::contents::positions::roots::Roots;
use crate::contents::positions::spans::Spans;
use crate::format::Batch;

/// Start of the keys of the stored tables. No name of a stream has this character.
pub(in crate::contents::positions) const TABLE_START: char = '*';

/// Returns what stands for the key of a source in its tables, because that key can be very long.
fn table_name(key: &str) -> String {
    format!("{TABLE_START}{}", short_hash(key))
}

/// Returns the function that gives the key for each index in the table of a source.
fn table_keys(key: &str) -> impl Fn(usize) -> String + use<> {
    let name = table_name(key);
    move |index| format!("{name} {index}")
}

fn lead_key(key: &str) -> String {
    format!("{key} lead")
}

fn unswept_key(key: &str) -> String {
    format!("{key} unswept")
}

/// Reads up to `length` rows of `N` stored numbers each. A backup can claim any length, so reading
/// stops at a row whose first number is 0.
fn take_rows<const N: usize>(
    length: u64,
    numbers: &mut impl Iterator<Item = u64>,
) -> Vec<[u64; N]> {
    let rows =
        (0..length.min(INPUTS_MAX as u64)).map(|_| [(); N].map(|()| numbers.next().unwrap_or(0)));
    rows.take_while(|row| row[0] > 0).collect()
}

impl SourcePosition {
    /// Returns the keys and numbers that the journal has for the origin.
    pub(in crate::contents::positions) fn stored_origin(
        &self,
    ) -> impl Iterator<Item = (String, u64)> {
        // The first copies may come from a later stream, and reach the disk before their batch.
        let origin = Some(self.origin).filter(|_| self.has_copies());
        zip(origin_keys(&self.key), origin.unwrap_or_default().numbers())
    }

    /// Adds the position to a batch of a journal that may have an `old` state of it.
    pub(in crate::contents::positions) fn write(&self, old: Option<&Self>, batch: &mut Batch) {
        batch.source(&self.key, self.sequence);
        let go_consumer = self
            .go_consumer
            .map(|it| (go_consumer_key(&self.key), it as u64));
        let has_new_roots = old.is_none_or(|it| it.roots != self.roots);
        let roots = has_new_roots.then(|| self.roots.stored(&self.key));
        self.stored_table(old)
            .chain(roots.into_iter().flatten())
            .chain(self.stored_spans(old))
            .chain(self.stored_horizon(old))
            .chain(self.stored_details())
            .chain(self.stored_origin())
            .chain(go_consumer)
            .chain(
                self.lead
                    .map(|it| (lead_key(&self.key), (it + LEAD_MAX).cast_unsigned())),
            )
            .chain(self.unswept.map(|it| (unswept_key(&self.key), it)))
            .for_each(|(key, number)| batch.source(&key, number));
    }

    /// Returns the keys and numbers of the spans, unless `old` has the same.
    pub(in crate::contents::positions) fn stored_spans(
        &self,
        old: Option<&Self>,
    ) -> impl Iterator<Item = (String, u64)> {
        let are_new = old.is_none_or(|it| it.spans != self.spans);
        are_new
            .then(|| self.spans.stored(table_name(&self.key)))
            .into_iter()
            .flatten()
    }

    /// Returns the keys and numbers of the horizon, unless `old` has the same.
    pub(in crate::contents::positions) fn stored_horizon(
        &self,
        old: Option<&Self>,
    ) -> impl Iterator<Item = (String, u64)> {
        let numbers = |it: &Self| it.horizon.numbers(it.time);
        let are_new = old.is_none_or(|it| numbers(it) != numbers(self));
        let all = are_new.then(|| self.horizon.stored(&self.key, self.time));
        all.into_iter().flatten()
    }

    /// Returns a number with the counts of the epochs and inputs, their rows, the digests of the
    /// inputs, and whether the inputs are known.
    fn table(&self) -> impl Iterator<Item = u64> {
        let lengths = (self.branches.rows().count() << 16 | self.inputs.rows().count()) as u64;
        once(lengths)
            .chain(self.branches.rows().flatten())
            .chain(self.inputs.rows().flatten())
            .chain(self.inputs.digests())
            .chain([u64::from(self.knows_inputs)])
    }

    /// Returns the keys and numbers of the epochs, and those of the inputs that differ from `old`.
    pub(in crate::contents::positions) fn stored_table(
        &self,
        old: Option<&Self>,
    ) -> impl Iterator<Item = (String, u64)> {
        let key = table_keys(&self.key);
        let epochs_end = self.branches.rows().flatten().count();
        let mut old = old.into_iter().flat_map(Self::table);
        self.table()
            .enumerate()
            .filter(move |&(index, number)| old.next() != Some(number) || index <= epochs_end)
            .map(move |(index, number)| (key(index), number))
    }

    /// Returns the keys and numbers of the time, the start, the doubt and the agreement.
    pub(in crate::contents::positions) fn stored_details(
        &self,
    ) -> impl Iterator<Item = (String, u64)> {
        let times = [self.exact_time(), self.time - self.exact_time()];
        self.stored_doubt(self.doubt)
            .chain(self.agreement.stored(&self.key))
            .chain(
                self.start_rule
                    .map(|it| (start_rule_key(&self.key), it as u64)),
            )
            .chain(zip(
                time_keys(&self.key),
                times.map(|it| it.max(0).cast_unsigned()),
            ))
    }

    fn stored_doubt(&self, doubt: Option<Doubt>) -> impl Iterator<Item = (String, u64)> {
        let keys = self.has_had_doubt.then(|| doubt_keys(&self.key));
        zip(keys.into_iter().flatten(), Doubt::numbers(doubt))
    }

    /// Returns the keys and numbers that make the journal forget the doubt of a removed source.
    pub(in crate::contents::positions) fn ended_doubt(
        &self,
    ) -> impl Iterator<Item = (String, u64)> {
        self.stored_doubt(None)
    }

    /// Loads what the journal keeps of a removed source, too, and removes it from `stored`.
    pub(in crate::contents::positions) fn resume_notes(
        &mut self,
        stored: &mut BTreeMap<String, u64>,
    ) {
        self.agreement = Agreement::take(&self.key, stored);
        self.roots = Roots::take(&self.key, stored);
        self.horizon = Horizon::take(&self.key, self.time, stored);
        let lead = stored.remove(&lead_key(&self.key));
        self.lead = lead.map(|it| it.cast_signed().clamp(0, 2 * LEAD_MAX) - LEAD_MAX);
        self.start_rule = stored
            .remove(&start_rule_key(&self.key))
            .and_then(StartRule::from_number);
        self.unswept = stored.remove(&unswept_key(&self.key));
    }

    /// Loads the sequence, time, doubt, epochs and inputs of this source, and removes their entries
    /// from `stored`.
    pub(in crate::contents::positions) fn resume(&mut self, stored: &mut BTreeMap<String, u64>) {
        // The copies of nats-server 2.9 name only their origin.
        let name = self.key.split(' ').next().unwrap_or_default();
        let sequence = stored.remove(&self.key).or_else(|| stored.remove(name));
        self.sequence = sequence.unwrap_or(0);
        let mut take = |key: String| stored.remove(&key).unwrap_or(0);
        let [exact, bound] = time_keys(&self.key).map(&mut take);
        self.time = exact.max(bound).cast_signed();
        self.is_time_exact = exact > bound;
        self.doubt = Doubt::from_numbers(doubt_keys(&self.key).map(&mut take));
        self.has_had_doubt = self.doubt.is_some();
        self.go_consumer = GoConsumer::from_number(take(go_consumer_key(&self.key)));
        let mut numbers = (0..).map(table_keys(&self.key)).map(take);
        let lengths = numbers.next().unwrap_or(0);
        self.branches = Branches::from_rows(take_rows(lengths >> 16, &mut numbers));
        self.inputs = Inputs::from_rows(take_rows(lengths & 0xffff, &mut numbers));
        self.inputs.take_digests(&mut numbers);
        self.knows_inputs = numbers.next() == Some(1);
        self.resume_notes(stored);
        // An older server has used the long key, and has stored no highest position.
        let [spans, older] =
            [table_name(&self.key), self.key.clone()].map(|it| Spans::take(it, stored));
        let is_older = spans.is_none() && older.is_some();
        self.spans = spans.or(older).unwrap_or_default();
        if is_older {
            self.horizon.set_highest(self.highest_in_spans());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Epochs, SECOND};
    use crate::contents::Origin;

    #[test]
    fn tables_survive_a_restart_and_ignore_the_rows_of_longer_ones() {
        let mut position = SourcePosition::new("O".into(), 0, 0, Origin::Unknown);
        position.configure(0, 1);
        position.enter(&Epochs(vec![(10, 0)]), 0);
        position.note_copied(
            7,
            20,
            b"NATS/1.0\r\nNats-Stream-Source: A 3 > > a\r\n\r\n",
            || 0,
        );
        position.enter(&Epochs(vec![(10, 4), (30, 0)]), 4);
        let mut journal = BTreeMap::from_iter(position.stored_table(None));
        for has_inputs in [true, false] {
            let mut resumed = SourcePosition::new("O".into(), 0, 0, position.origin);
            resumed.resume(&mut journal.clone());
            assert_eq!(resumed.copied_epochs().0, [(10, 7), (30, 0)]);
            assert_eq!(resumed.may_get_repeats(), has_inputs);
            position.forget_inputs();
            journal.extend(position.stored_table(None));
        }
    }

    #[test]
    fn spans_under_the_long_key_of_an_older_server_are_read() {
        let mut spans = Spans::default();
        spans.close(7, SECOND, 2 * SECOND);
        let mut journal = BTreeMap::from_iter(spans.stored("O".into()));
        let mut position = SourcePosition::new("O".into(), 0, 0, Origin::CreatedAt(1));
        position.resume(&mut journal);
        assert_eq!(journal, BTreeMap::new());
        assert!(position.is_in_earlier_span(7, SECOND));
        assert!(!position.is_in_earlier_span(7, SECOND + 1));
    }

    #[test]
    fn stream_with_very_many_sources_stores_no_pauses() {
        for (sources, spans) in [(255, 2), (256, 1)] {
            let mut position = SourcePosition::new("O".into(), 0, 0, Origin::Unknown);
            position.configure(0, INPUTS_MAX.div_ceil(sources));
            position.note_return(3 * SECOND);
            position.note_passed(1, SECOND);
            position.note_passed(2, 2 * SECOND);
            assert_eq!(position.stored_spans(None).count(), 3 * spans);
        }
    }
}
