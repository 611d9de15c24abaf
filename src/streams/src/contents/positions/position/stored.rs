//! Turns a position into its [stored form](StoredPosition), and back.

use std::iter::once;

use super::SourcePosition;
use super::times::LEAD_MAX;
use crate::api::StoredPosition;
use crate::api::source_keys::{GoConsumer, StartRule};
use crate::contents::positions::INPUTS_MAX;
use crate::contents::positions::agreement::Agreement;
use crate::contents::positions::branches::Branches;
use crate::contents::positions::horizon::Horizon;
use crate::contents::positions::inputs::Inputs;
use crate::contents::positions::origin::Origin;
use crate::contents::positions::roots::Roots;
use crate::contents::positions::spans::Spans;
use crate::contents::positions::unknown::UnknownPosition;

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
    /// Returns all that the journal has of this position.
    pub(in crate::contents::positions) fn stored(&self) -> StoredPosition {
        let time = |it: i64| Some(it.max(0).cast_unsigned());
        let mut stored = StoredPosition {
            sequence: Some(self.sequence),
            table: self.table().enumerate().collect(),
            spans: self.spans.stored(),
            accepted: self.agreement.stored(),
            start_rule: self.start_rule.map(|it| it as u64),
            time: time(self.exact_time()),
            bound: time(self.time - self.exact_time()),
            consumer: self.inherited_consumer.map(|it| it as u64),
            lead: self.lead.map(|it| (it + LEAD_MAX).cast_unsigned()),
            unswept: self.unswept,
            ..StoredPosition::default()
        };
        self.store_origin(&mut stored);
        self.store_unknown(self.unknown, &mut stored);
        self.horizon.store(self.time, &mut stored);
        stored
    }

    /// Returns what a journal needs that has the `old` state of this position.
    pub(in crate::contents::positions) fn stored_since(&self, old: &Self) -> StoredPosition {
        let epochs_end = self.branches.rows().flatten().count();
        self.stored().changes_since(old.stored(), epochs_end)
    }

    /// Returns what a backup has of this position.
    pub(in crate::contents::positions) fn stored_in_backup(&self) -> StoredPosition {
        let mut stored = StoredPosition {
            consumer: None,
            lead: None,
            unswept: None,
            ..self.stored().without_zeros()
        };
        if self.spans.is_unbroken() {
            stored.spans.clear();
        }
        // A nats-server would take its restored stream for a new one.
        if self.origin.epoch().is_none() {
            [stored.created, stored.exact] = [None; 2];
        }
        stored
    }

    /// Returns what the journal keeps of this source after its removal.
    pub(in crate::contents::positions) fn stored_after_removal(&self) -> StoredPosition {
        let mut stored = StoredPosition {
            sequence: Some(self.sequence),
            start: Some(self.start),
            ..StoredPosition::default()
        };
        self.store_origin(&mut stored);
        self.store_unknown(None, &mut stored);
        stored
    }

    fn store_origin(&self, stored: &mut StoredPosition) {
        // The first copies may come from a later stream, and reach the disk before their batch.
        let origin = Some(self.origin).filter(|_| self.has_copies());
        origin.unwrap_or_default().store(stored);
        self.roots.store(stored);
    }

    fn store_unknown(&self, unknown: Option<UnknownPosition>, stored: &mut StoredPosition) {
        if self.was_unknown {
            [stored.doubt, stored.uncopied, stored.decided] =
                UnknownPosition::numbers(unknown).map(Some);
        }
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

    /// Replaces all that is stored of this position. The start comes from the configuration.
    pub(in crate::contents::positions) fn load(&mut self, stored: &StoredPosition) {
        let number = |it: Option<u64>| it.unwrap_or(0);
        self.sequence = number(stored.sequence);
        let [exact, bound] = [stored.time, stored.bound].map(number);
        self.time = exact.max(bound).cast_signed();
        self.is_time_exact = exact > bound;
        self.origin = Origin::load(stored);
        self.roots = Roots::load(stored);
        self.horizon = Horizon::load(self.time, stored);
        self.spans = Spans::load(&stored.spans).unwrap_or_default();
        self.unknown = UnknownPosition::from_numbers(
            [stored.doubt, stored.uncopied, stored.decided].map(number),
        );
        self.was_unknown = self.unknown.is_some();
        self.agreement = Agreement::load(stored.accepted);
        self.start_rule = stored.start_rule.and_then(StartRule::from_number);
        self.inherited_consumer = stored.consumer.and_then(GoConsumer::from_number);
        self.lead = stored
            .lead
            .map(|it| it.cast_signed().clamp(0, 2 * LEAD_MAX) - LEAD_MAX);
        self.unswept = stored.unswept;

        let mut numbers = stored.table_numbers();
        let lengths = number(numbers.next());
        self.branches = Branches::from_rows(take_rows(lengths >> 16, &mut numbers));
        self.inputs = Inputs::from_rows(take_rows(lengths & 0xffff, &mut numbers));
        self.inputs.take_digests(&mut numbers);
        self.knows_inputs = numbers.next() == Some(1);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::api::{Epochs, SECOND};

    #[test]
    fn tables_survive_a_restart_and_ignore_the_rows_of_longer_ones() {
        let mut position = SourcePosition::new("O".into(), 0);
        position.configure(0, 1);
        position.enter(&Epochs(vec![(10, 0)]), 0);
        position.note_copied(
            7,
            20,
            b"NATS/1.0\r\nNats-Stream-Source: A 3 > > a\r\n\r\n",
            || 0,
        );
        position.enter(&Epochs(vec![(10, 4), (30, 0)]), 4);
        let mut journal = BTreeMap::from_iter(position.stored().entries("O"));
        for has_inputs in [true, false] {
            let mut resumed = SourcePosition::new("O".into(), 0);
            resumed.load(&StoredPosition::read("O", &journal));
            assert_eq!(resumed.copied_epochs().0, [(10, 7), (30, 4)]);
            assert_eq!(resumed.may_get_repeats(), has_inputs);
            position.forget_inputs();
            journal.extend(position.stored().entries("O"));
        }
    }

    #[test]
    fn stream_with_very_many_sources_stores_no_pauses() {
        for (sources, spans) in [(255, 2), (256, 1)] {
            let mut position = SourcePosition::new("O".into(), 0);
            position.configure(0, INPUTS_MAX.div_ceil(sources));
            position.note_return(3 * SECOND);
            position.note_passed(1, SECOND);
            position.note_passed(2, 2 * SECOND);
            assert_eq!(position.stored().spans.len(), 3 * spans);
        }
    }
}
