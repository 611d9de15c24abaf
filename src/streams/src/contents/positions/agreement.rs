//! What a copy remembers of the rollbacks on both sides of a named consumer.

use std::collections::BTreeMap;
use std::iter::zip;

use crate::interface::Nanos;

/// How far the position of a copy agrees with its named consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Agreement {
    /// The last epoch of the copy in which it has accepted the floor of the consumer, or 0.
    epoch: Nanos,
    /// The times between which a nats-server has replaced the origin. A backup can bring back
    /// messages of that span which were never copied.
    gap: [Nanos; 2],
}

fn keys(key: &str) -> [String; 3] {
    ["agreed", "parted", "rejoined"].map(|name| format!("{key} {name}"))
}

impl Agreement {
    /// Returns whether a rollback that has begun this `epoch` may have cost confirmed copies.
    pub(crate) fn is_broken_by(self, epoch: Nanos, has_copies: bool) -> bool {
        self.epoch != epoch && (self.epoch != 0 || has_copies)
    }

    /// Notes that the copy accepts the floor in an epoch. Returns whether that is news.
    pub(crate) fn renew(&mut self, epoch: Nanos) -> bool {
        std::mem::replace(&mut self.epoch, epoch) != epoch
    }

    /// Notes the times of the `last` copy from a stream, and of the `next` one from its successor.
    pub(crate) fn widen_gap(&mut self, last: Nanos, next: Nanos) {
        let [start, end] = self.gap;
        self.gap = [if end == 0 { last } else { start }, end.max(next)];
    }

    pub(crate) fn is_in_gap(self, time: Nanos) -> bool {
        self.gap[0] < time && time < self.gap[1]
    }

    /// Returns the stored keys and numbers for the source `key`. Other sources have none.
    pub(super) fn stored(self, key: &str) -> impl Iterator<Item = (String, u64)> + use<> {
        let keys = (self.epoch != 0).then(|| keys(key));
        let numbers = [self.epoch, self.gap[0], self.gap[1]];
        zip(
            keys.into_iter().flatten(),
            numbers.map(|it| it.max(0).cast_unsigned()),
        )
    }

    /// Removes the entries of the source `key` from `stored`, and decodes them.
    pub(super) fn take(key: &str, stored: &mut BTreeMap<String, u64>) -> Self {
        let [epoch, gap @ ..] = keys(key).map(|it| stored.remove(&it).unwrap_or(0).cast_signed());
        Self { epoch, gap }
    }
}
