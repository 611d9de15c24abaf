//! How far a stream has copied its mirrored stream or its sources.

use std::collections::BTreeMap;

use crate::api::source_keys::{doubt_keys, source_key};
use crate::api::{ApiError, Source, StreamConfig, Time};
use crate::format::{Batch, SEQUENCE_MAX};
use crate::interface::Nanos;

/// Most sources whose positions are kept after their removal.
const FORMER_MAX: usize = 64;

/// Replaces the assumed position of an imported source once an operator has set a new start.
const DECIDED: u64 = 1 << 60;

/// Returns the key under which the journal has [`SourcePosition::time`].
fn time_key(key: &str) -> String {
    format!("{key} time")
}

/// Returns the key under which the journal has the start of a removed source.
fn start_key(key: &str) -> String {
    format!("{key} start")
}

/// Returns the keys under which the journal has the [numbers](Origin::numbers) of an origin.
fn origin_keys(key: &str) -> [String; 2] {
    [format!("{key} created"), format!("{key} exact")]
}

/// What tells an origin from other streams that have had its name.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Unknown,
    /// A time at which it existed. This relies on the clock, and serves until the origin answers.
    SeenAt(Nanos),
    /// The time of its creation or last rollback, as it has told it.
    CreatedAt(Nanos),
    /// The `Nats-Stream-Identity` of a nats-server, with 7 bits for each of its 8 characters.
    Named(u64),
}

impl Origin {
    /// Notes a time at which the origin existed.
    #[inline]
    pub(crate) fn note_seen(&mut self, time: Nanos) {
        match self {
            Self::Unknown if time > 0 => *self = Self::SeenAt(time),
            Self::SeenAt(seen) => *seen = time.max(*seen),
            _ => {}
        }
    }

    /// Returns the origin with this `Nats-Stream-Identity`, if that has the usual form.
    pub(crate) fn named(identity: &[u8]) -> Option<Self> {
        let is_usual = identity.len() == 8 && identity.iter().all(u8::is_ascii_alphanumeric);
        is_usual.then(|| {
            Self::Named(
                identity
                    .iter()
                    .fold(0, |bits, &it| bits << 7 | u64::from(it)),
            )
        })
    }

    /// Returns the argument of [`named`](Self::named).
    pub(crate) fn identity(self) -> Option<String> {
        let Self::Named(bits) = self else { return None };
        Some(
            (0..8)
                .rev()
                .map(|place| char::from((bits >> (7 * place)) as u8 & 0x7f))
                .collect(),
        )
    }

    /// Returns the stored form. An older server changes only the first number, which makes the
    /// second one void.
    fn numbers(self) -> [u64; 2] {
        match self {
            Self::Unknown => [0, 0],
            Self::Named(bits) => [0, bits],
            Self::SeenAt(time) => [time.cast_unsigned(), 0],
            Self::CreatedAt(time) => [time.cast_unsigned(); 2],
        }
    }

    /// Takes the origin of the source with this key out of the stored numbers.
    fn take(key: &str, stored: &mut BTreeMap<String, u64>) -> Self {
        match origin_keys(key).map(|key| stored.remove(&key).unwrap_or(0).cast_signed()) {
            [0, bits @ (1..)] => Self::Named(bits.cast_unsigned()),
            [..=0, _] => Self::Unknown,
            [time, exact] if time == exact => Self::CreatedAt(time),
            [time, _] => Self::SeenAt(time),
        }
    }
}

/// Returns a number that tells the configured starts of a source apart. It is 0 if there is none.
fn start_number(source: &Source) -> u64 {
    let time = source
        .opt_start_time
        .map_or(0, |time| time.0.unsigned_abs());
    source.opt_start_seq.max(time) % SEQUENCE_MAX
}

/// The progress of one mirror or source. The stream that it copies is its *origin*.
#[derive(Default)]
pub(crate) struct SourcePosition {
    key: String,
    /// See [`start_number`].
    start: u64,
    /// Sequence in the origin of the last message that has been copied.
    pub(crate) sequence: u64,
    /// Time of the last copied message in the origin. After a crash, it can be an earlier one.
    pub(crate) time: Nanos,
    /// The stream that `sequence` belongs to.
    pub(crate) origin: Origin,
    /// The *doubt* of a source that was imported without a position: the sequence up to which
    /// nats-server has probably copied the origin, and the time from which it has not.
    doubt: Option<[u64; 2]>,
}

impl SourcePosition {
    /// Adapts to an origin that has changed, but has kept the sequences up to `kept`. Returns
    /// `false` if the next request would be the same.
    pub(crate) fn go_on_after(&mut self, kept: u64) -> bool {
        let before = (self.sequence, self.origin);
        self.sequence = self.sequence.min(kept);
        if let Origin::CreatedAt(time) = self.origin {
            self.origin = Origin::SeenAt(time);
        }
        before != (self.sequence, self.origin)
    }

    /// Returns the assumed sequence and the time of an imported source, until it has copied a later
    /// sequence.
    #[inline]
    pub(crate) fn doubt(&self) -> Option<[u64; 2]> {
        self.doubt
            .filter(|[assumed, _]| self.sequence == 0 || (self.sequence..DECIDED).contains(assumed))
    }

    /// Notes that the origin removes confirmed messages, so an assumption could lose them.
    pub(crate) fn assume_nothing(&mut self) {
        if let Some([..DECIDED, end]) = self.doubt() {
            self.doubt = Some([self.sequence, end]);
        }
    }

    /// Returns whether nats-server has copied and removed a delivery, so that it needs no copy.
    ///
    /// # Errors
    /// The delivery is old enough to have been copied, but lies beyond the assumed position.
    #[inline]
    pub(crate) fn passes(
        &mut self,
        sequence: u64,
        time: Nanos,
        is_before_start: impl FnOnce() -> bool,
    ) -> Result<bool, ApiError> {
        let Some([assumed, end]) = self.doubt().filter(|it| time.cast_unsigned() < it[1]) else {
            return Ok(false);
        };
        if assumed == DECIDED {
            return Ok(is_before_start());
        } else if sequence > assumed {
            return Err(ApiError::position_in_doubt(
                sequence,
                Time(time),
                Time(end.cast_signed()),
            ));
        }
        self.sequence = sequence;
        Ok(true)
    }

    /// Returns the keys and numbers that a source loses when it is removed.
    fn stored_details(&self) -> impl Iterator<Item = (String, u64)> {
        self.doubt
            .into_iter()
            .flat_map(|it| std::iter::zip(doubt_keys(&self.key), it))
            .chain((self.time > 0).then(|| (time_key(&self.key), self.time.cast_unsigned())))
    }

    /// Sets the configured start of the source. If an import has left its position unknown, a
    /// changed start replaces the assumed position.
    fn set_start(&mut self, start: u64) {
        if std::mem::replace(&mut self.start, start) != start
            && let Some([_, end]) = self.doubt()
        {
            self.sequence = 0;
            self.doubt = Some([DECIDED, end]);
        }
    }

    /// Returns the keys and numbers that the journal has for the origin.
    fn stored_origin(&self) -> impl Iterator<Item = (String, u64)> {
        // The first copies may come from a later stream, and reach the disk before their batch.
        let origin = Some(self.origin).filter(|_| self.sequence > 0);
        std::iter::zip(origin_keys(&self.key), origin.unwrap_or_default().numbers())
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
}

impl Positions {
    /// Adds and removes positions so that they match a configuration.
    pub(super) fn configure(&mut self, config: &StreamConfig) {
        let old = self.current.drain(..).map(|it| (it.key.clone(), it));
        let mut old = BTreeMap::from_iter(old);
        for source in config.origins() {
            let key = source_key(source);
            let start = start_number(source);
            let mut position = old.remove(&key).unwrap_or_else(|| {
                let former_start = self.former.remove(&start_key(&key)).unwrap_or(0);
                let goes_on = [0, former_start].contains(&start);
                SourcePosition {
                    sequence: self.former.remove(&key).filter(|_| goes_on).unwrap_or(0),
                    origin: Origin::take(&key, &mut self.former),
                    key,
                    start,
                    time: 0,
                    doubt: None,
                }
            });
            position.set_start(start);
            self.current.push(position);
        }
        for (key, position) in old {
            while self.former.len() >= 4 * FORMER_MAX {
                self.former.pop_first();
            }
            self.former.extend(position.stored_origin());
            if position.doubt.is_some() {
                self.former.extend(doubt_keys(&key).map(|it| (it, 0)));
            }
            self.former.insert(start_key(&key), position.start);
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

    /// Takes over the positions that the journal has.
    pub(crate) fn resume(&mut self, stored: &BTreeMap<String, u64>) {
        self.former.clone_from(stored);
        for position in &mut self.current {
            position.origin = Origin::take(&position.key, &mut self.former);
        }
        for position in &mut self.current {
            // The copies of nats-server 2.9 name only their origin.
            let origin = position.key.split(' ').next().unwrap_or_default();
            let doubt = doubt_keys(&position.key).map(|key| self.former.remove(&key).unwrap_or(0));
            position.doubt = (doubt[1] > 0).then_some(doubt);
            position.time = self
                .former
                .remove(&time_key(&position.key))
                .unwrap_or(0)
                .cast_signed();
            let sequence = self.former.remove(&position.key);
            position.sequence = sequence.or_else(|| self.former.remove(origin)).unwrap_or(0);
        }
        self.count_state();
    }

    /// Notes a stored copy that the journal does not know.
    pub(crate) fn advance(&mut self, key: &str, sequence: u64) {
        match self.current.iter_mut().find(|it| it.key == key) {
            Some(position) => position.sequence = sequence,
            None => drop(self.former.insert(key.to_owned(), sequence)),
        }
    }

    /// Returns what a backup needs of each configured origin, with the keys of the journal.
    pub(crate) fn reached(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for position in &self.current {
            all.insert(position.key.clone(), position.sequence);
            all.extend(position.stored_details());
            // A nats-server would take its restored stream for a new one.
            if matches!(position.origin, Origin::CreatedAt(_)) {
                all.extend(position.stored_origin());
            }
        }
        // A restore would refuse the time of an origin whose clock is far ahead.
        all.retain(|_, number| *number < SEQUENCE_MAX / 2);
        all
    }

    /// Adds all positions to a batch of the journal.
    pub(super) fn write(&self, batch: &mut Batch) {
        for position in &self.current {
            batch.source(&position.key, position.sequence);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_source_stops_at_a_message_in_doubt_until_it_gets_a_start() {
        let mut config: StreamConfig =
            serde_json::from_str(r#"{"sources": [{"name": "O"}]}"#).unwrap();
        let mut positions = Positions::default();
        positions.configure(&config);
        positions.resume(&std::iter::zip(doubt_keys("O > >"), [3, 100]).collect());
        let position = positions.get(0);
        assert_eq!(
            (position.passes(2, 97, || false), position.sequence),
            (Ok(true), 2)
        );
        position.assume_nothing();
        assert!(position.passes(3, 98, || false).is_err());
        assert_eq!(position.passes(4, 100, || false), Ok(false));
        positions.configure(&config);
        assert_eq!(
            positions.get(0).passes(4, 99, || false),
            Err(ApiError::position_in_doubt(4, Time(99), Time(100)))
        );
        config.sources[0].opt_start_seq = 2;
        positions.configure(&config);
        assert_eq!(
            [96, 100].map(|it| positions.get(0).passes(1, it, || true)),
            [Ok(true), Ok(false)]
        );
        assert_eq!(
            (
                positions.get(0).passes(2, 97, || false),
                positions.get(0).sequence
            ),
            (Ok(false), 0)
        );
    }
}
