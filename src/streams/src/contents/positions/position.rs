//! The progress of one mirror or source.

use std::collections::BTreeMap;
use std::iter::{once, zip};

use super::INPUTS_MAX;
use super::branches::Branches;
use super::inputs::Inputs;
use super::origin::{Origin, origin_keys};
use crate::api::source_keys::doubt_keys;
use crate::api::{ApiError, Epochs, Time};
use crate::interface::Nanos;

/// Start of the keys of the stored tables. No name of a stream has this character.
pub(super) const TABLE_START: char = '*';

/// Returns the key under which the journal has [`SourcePosition::time`].
fn time_key(key: &str) -> String {
    format!("{key} time")
}

/// Returns the key for one number of the tables of a source. The first one has their lengths.
fn table_key(key: &str, index: usize) -> String {
    format!("{TABLE_START}{index} {key}")
}

/// What nats-server may have copied beyond the position of an imported source, and then removed.
#[derive(Clone, Copy)]
struct Doubt {
    /// The position that these messages follow. The doubt ends with the first copy.
    sequence: u64,
    /// Most messages that were copied. It is 0 once an operator has set a new start.
    unseen: u64,
    /// Time from which no message of the origin was copied.
    end: Nanos,
}

/// The progress of one mirror or source. The stream that it copies is its *origin*.
#[derive(Clone, Default)]
pub(crate) struct SourcePosition {
    key: String,
    /// A number that tells the configured starts apart.
    start: u64,
    /// Sequence in the origin of the last message that has been copied.
    pub(crate) sequence: u64,
    /// Time of that message in the origin, or 0 if it is unknown.
    pub(crate) time: Nanos,
    /// The stream that `sequence` belongs to.
    pub(super) origin: Origin,
    branches: Branches,
    inputs: Inputs,
    /// Most inputs that are remembered.
    inputs_max: usize,
    doubt: Option<Doubt>,
}

impl SourcePosition {
    pub(super) fn new(key: String, start: u64, sequence: u64, origin: Origin) -> Self {
        Self {
            key,
            start,
            sequence,
            origin,
            ..Self::default()
        }
    }

    /// Follows the configuration. While there is a doubt, a changed start replaces the position.
    pub(super) fn configure(&mut self, start: u64, inputs_max: usize) {
        self.inputs_max = inputs_max;
        if std::mem::replace(&mut self.start, start) != start
            && let Some(doubt) = self.doubt()
        {
            self.move_to(0);
            self.doubt = Some(Doubt {
                sequence: 0,
                unseen: 0,
                ..doubt
            });
        }
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    /// Returns whether it matters which stream the origin is. The journal must then know that.
    pub(crate) fn has_copies(&self) -> bool {
        self.sequence > 0 || (self.origin.epoch().is_some() && self.branches.has_copies())
    }

    /// Sets the position to a message whose time is unknown.
    pub(super) fn move_to(&mut self, sequence: u64) {
        if std::mem::replace(&mut self.sequence, sequence) != sequence {
            self.time = 0;
        }
    }

    /// Prepares a request to the origin. The stream has last stored a message at `last_time`.
    pub(crate) fn prepare(&mut self, is_mirror: bool, last_time: Nanos) {
        if !self.has_copies() {
            self.set_origin(Origin::Unknown);
        } else if is_mirror || self.origin == Origin::Unknown {
            self.origin.note_seen(last_time);
        }
    }

    /// Returns the last copied sequence of each known epoch.
    pub(crate) fn copied_epochs(&self) -> Epochs {
        let Origin::CreatedAt(present) = self.origin else {
            return self.branches.copied(0);
        };
        let mut all = self.branches.copied(self.sequence);
        all.0.push((present, self.sequence));
        all
    }

    /// Notes an origin whose epoch is unknown. Returns whether that is news.
    pub(crate) fn set_origin(&mut self, origin: Origin) -> bool {
        if origin != self.origin {
            self.branches = Branches::new(&self.copied_epochs(), &Epochs::default());
        }
        std::mem::replace(&mut self.origin, origin) != origin
    }

    /// Goes on after `sequence` in the last epoch of a history. Returns whether that is news.
    pub(crate) fn enter(&mut self, history: &Epochs, sequence: u64) -> bool {
        let origin = history.present().map_or(Origin::Unknown, Origin::CreatedAt);
        let is_news = (origin, sequence) != (self.origin, self.sequence);
        self.branches = Branches::new(&self.copied_epochs(), history);
        self.origin = origin;
        self.move_to(sequence);
        is_news
    }

    /// Adapts to an origin that has kept the sequences up to `kept`, but has not told its epoch.
    /// Returns `false` if the next request would be the same.
    pub(crate) fn go_on_after(&mut self, kept: u64) -> bool {
        let is_news = match self.origin {
            Origin::CreatedAt(time) => self.set_origin(Origin::SeenAt(time)),
            _ => kept < self.sequence,
        };
        self.move_to(self.sequence.min(kept));
        is_news
    }

    /// Notes that a delivery is copied.
    #[inline]
    pub(crate) fn note_copied(&mut self, sequence: u64, time: Nanos, headers: &[u8]) {
        self.sequence = sequence;
        self.time = time;
        self.origin.note_seen(time);
        if !headers.is_empty() {
            self.inputs.note(headers, time, self.inputs_max);
        }
    }

    /// Returns whether the origin has sources, from which it may fetch lost messages again.
    pub(crate) fn may_get_repeats(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// Lets no further delivery count as a repeat.
    pub(crate) fn forget_inputs(&mut self) {
        self.inputs = Inputs::default();
    }

    /// Returns whether a delivery is a [repeat](super::inputs), which then counts as copied.
    #[inline]
    pub(crate) fn passes_repeat(&mut self, sequence: u64, time: Nanos, headers: &[u8]) -> bool {
        let is_repeat = self
            .origin
            .epoch()
            .is_some_and(|it| self.inputs.is_repeat(headers, it));
        if is_repeat {
            self.sequence = sequence;
            self.time = time;
        }
        is_repeat
    }

    /// Returns a time since which the origin has given the sequence of a delivery to no other
    /// message.
    pub(crate) fn unchanged_since(&self, sequence: u64, time: Nanos) -> Nanos {
        let Origin::CreatedAt(present) = self.origin else {
            return time;
        };
        time.min(self.branches.first_with(sequence).unwrap_or(present))
    }

    #[inline]
    fn doubt(&self) -> Option<Doubt> {
        self.doubt.filter(|it| it.sequence == self.sequence)
    }

    /// Returns the time before which nats-server may have copied further messages, if there is one.
    pub(crate) fn doubt_end(&self) -> Option<Nanos> {
        self.doubt().filter(|it| it.unseen > 0).map(|it| it.end)
    }

    /// Returns whether a delivery needs no copy, because nats-server has probably made one.
    ///
    /// # Errors
    /// It is in doubt, and the origin `removes` it after a confirmation.
    #[inline]
    pub(crate) fn passes_imported(
        &mut self,
        sequence: u64,
        time: Nanos,
        removes: bool,
        is_before_start: impl FnOnce() -> bool,
    ) -> Result<bool, ApiError> {
        let Some(doubt) = self.doubt().filter(|it| time < it.end) else {
            return Ok(false);
        };
        if is_before_start() {
            return Ok(true);
        } else if doubt.unseen == 0 {
            return Ok(false);
        } else if removes {
            let times = [time, doubt.end].map(Time);
            return Err(ApiError::position_in_doubt(sequence, times[0], times[1]));
        }
        self.move_to(sequence);
        self.doubt = Some(Doubt {
            sequence,
            unseen: doubt.unseen - 1,
            ..doubt
        });
        Ok(true)
    }

    /// Returns the keys and numbers that the journal has for the origin.
    pub(super) fn stored_origin(&self) -> impl Iterator<Item = (String, u64)> {
        // The first copies may come from a later stream, and reach the disk before their batch.
        let origin = Some(self.origin).filter(|_| self.has_copies());
        zip(origin_keys(&self.key), origin.unwrap_or_default().numbers())
    }

    /// Returns the keys and numbers that a source loses when it is removed.
    pub(super) fn stored_details(&self) -> impl Iterator<Item = (String, u64)> {
        let lengths = (self.branches.rows().count() << 16 | self.inputs.rows().count()) as u64;
        let rows = self.branches.rows().chain(self.inputs.rows());
        let tables = once(lengths).chain(rows.flatten()).enumerate();
        let doubt = self.doubt.map(|it| {
            let numbers = [it.sequence, it.unseen, it.end.cast_unsigned()];
            zip(doubt_keys(&self.key), numbers)
        });
        tables
            .map(|(index, number)| (table_key(&self.key, index), number))
            .chain(doubt.into_iter().flatten())
            .chain([(time_key(&self.key), self.time.max(0).cast_unsigned())])
    }

    /// Returns the keys and numbers that make the journal forget the doubt of a removed source.
    pub(super) fn ended_doubt(&self) -> impl Iterator<Item = (String, u64)> {
        let keys = self.doubt.map(|_| doubt_keys(&self.key));
        keys.into_iter().flatten().map(|key| (key, 0))
    }

    /// Takes the sequence and the details out of the stored numbers.
    pub(super) fn resume(&mut self, stored: &mut BTreeMap<String, u64>) {
        // The copies of nats-server 2.9 name only their origin.
        let name = self.key.split(' ').next().unwrap_or_default();
        let sequence = stored.remove(&self.key).or_else(|| stored.remove(name));
        self.sequence = sequence.unwrap_or(0);
        let mut take = |key: String| stored.remove(&key).unwrap_or(0);
        self.time = take(time_key(&self.key)).cast_signed();
        let [sequence, unseen, end] = doubt_keys(&self.key).map(&mut take);
        self.doubt = (end > 0).then_some(Doubt {
            sequence,
            unseen,
            end: end.cast_signed(),
        });
        let mut numbers = (0..).map(|index| take(table_key(&self.key, index)));
        let lengths = numbers.next().unwrap_or(0) as usize;
        // A backup can claim any length, so the first row without a name ends a table.
        let [branches, inputs] = [lengths >> 16, lengths & 0xffff].map(|length| {
            let rows =
                (0..length.min(INPUTS_MAX)).map(|_| [(); 3].map(|()| numbers.next().unwrap_or(0)));
            Vec::from_iter(rows.take_while(|row| row[0] > 0))
        });
        self.branches = Branches::from_rows(branches);
        self.inputs = Inputs::from_rows(inputs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a source of which nats-server may have copied two messages before the time 100.
    fn imported() -> SourcePosition {
        let mut position = SourcePosition::new("O".into(), 0, 0, Origin::Unknown);
        position.resume(&mut zip(doubt_keys("O"), [0, 2, 100]).collect());
        position
    }

    #[test]
    fn imported_source_passes_only_as_many_old_messages_as_are_unseen() {
        let mut position = imported();
        assert_eq!(position.passes_imported(5, 100, false, || false), Ok(false));
        let passed = [5, 8, 9].map(|it| position.passes_imported(it, 99, false, || false));
        assert_eq!(passed, [Ok(true), Ok(true), Ok(false)]);
        assert_eq!(position.sequence, 8);

        let mut position = imported();
        position.note_copied(5, 100, b"");
        assert_eq!(position.passes_imported(6, 99, false, || false), Ok(false));
    }

    #[test]
    fn imported_source_confirms_no_message_in_doubt_until_it_gets_a_start() {
        let mut position = imported();
        assert_eq!(
            position.passes_imported(4, 99, true, || false),
            Err(ApiError::position_in_doubt(4, Time(99), Time(100)))
        );
        position.configure(5, 1);
        assert_eq!(position.passes_imported(4, 99, true, || true), Ok(true));
        assert_eq!(position.passes_imported(5, 99, true, || false), Ok(false));
    }

    #[test]
    fn tables_survive_a_restart_and_ignore_the_rows_of_longer_ones() {
        let mut position = imported();
        position.configure(0, 1);
        position.enter(&Epochs(vec![(10, 0)]), 0);
        position.note_copied(7, 20, b"NATS/1.0\r\nNats-Stream-Source: A 3 > > a\r\n\r\n");
        position.enter(&Epochs(vec![(10, 4), (30, 0)]), 4);
        let mut journal = BTreeMap::from_iter(position.stored_details());
        for has_inputs in [true, false] {
            let mut resumed = SourcePosition::new("O".into(), 0, 0, position.origin);
            resumed.resume(&mut journal.clone());
            assert_eq!(resumed.copied_epochs().0, [(10, 7), (30, 0)]);
            assert_eq!(resumed.may_get_repeats(), has_inputs);
            position.forget_inputs();
            journal.extend(position.stored_details());
        }
    }
}
