//! Message boundaries in a stream with known message lengths.

use std::rc::Rc;

/// Message lengths for a byte stream that repeats a fixed sequence of messages.
///
/// Positions are byte offsets from the start of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MessageLengths {
    /// End offset of each message in the repeating sequence, in ascending order. Holds a single
    /// entry if all messages are the same length.
    ends: Rc<[u64]>,
}

impl MessageLengths {
    /// Describes a stream in which every message is `bytes` long. `bytes` must be nonzero.
    pub(crate) fn uniform(bytes: usize) -> Self {
        Self::repeating([bytes])
    }

    /// Describes a stream that cycles through the given message lengths. `lengths` must be
    /// non-empty and must not contain 0.
    pub(crate) fn repeating(lengths: impl IntoIterator<Item = usize>) -> Self {
        let mut end = 0;
        let ends = lengths.into_iter().map(|bytes| {
            end += bytes as u64;
            end
        });
        Self {
            ends: ends.collect(),
        }
    }

    /// Returns the number of messages in the repeated sequence.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the length of the repeated message sequence, in bytes.
    fn cycle_bytes(&self) -> u64 {
        self.ends.last().copied().unwrap_or(1)
    }

    /// Returns the length in bytes of the message at index `place` in the repeating sequence.
    pub(crate) fn of(&self, place: usize) -> usize {
        let start = place.checked_sub(1).map_or(0, |before| self.ends[before]);
        usize::try_from(self.ends[place] - start).unwrap_or(usize::MAX)
    }

    /// Returns the mean message length in bytes, rounded up.
    pub(crate) fn mean(&self) -> u64 {
        self.cycle_bytes().div_ceil(self.len() as u64)
    }

    /// Returns the number of messages that end at or before byte `position` of the stream.
    pub(crate) fn messages_until(&self, position: u64) -> u64 {
        let (cycles, rest) = self.split(position);
        let in_this = self.ends.partition_point(|end| *end <= rest);
        cycles * self.len() as u64 + in_this as u64
    }

    /// Returns the byte position in the stream after the first `count` messages.
    pub(crate) fn position_after(&self, count: u64) -> u64 {
        let length = self.len() as u64;
        let place = usize::try_from(count % length).unwrap_or(0);
        let rest = place.checked_sub(1).map_or(0, |last| self.ends[last]);
        count / length * self.cycle_bytes() + rest
    }

    /// Returns the byte position of the first message boundary at or after `position`.
    pub(crate) fn boundary_at_or_after(&self, position: u64) -> u64 {
        let before = self.boundary_at_or_before(position);
        if before == position {
            position
        } else {
            self.position_after(self.messages_until(position) + 1)
        }
    }

    /// Returns the byte position of the last message boundary at or before `position`.
    pub(crate) fn boundary_at_or_before(&self, position: u64) -> u64 {
        self.position_after(self.messages_until(position))
    }

    fn split(&self, position: u64) -> (u64, u64) {
        let bytes = self.cycle_bytes();
        (position / bytes, position % bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_and_messages_agree() {
        let cycle = [3, 1, 4, 1, 5];
        for lengths in [MessageLengths::repeating(cycle), MessageLengths::uniform(7)] {
            let mut end = 0;
            for count in 0..23 {
                assert_eq!(lengths.position_after(count), end);
                let place = usize::try_from(count).unwrap() % lengths.len();
                let next = end + lengths.of(place) as u64;
                for position in end..next {
                    assert_eq!(lengths.messages_until(position), count, "at {position}");
                    assert_eq!(
                        lengths.boundary_at_or_before(position),
                        end,
                        "at {position}"
                    );
                    let expected = if position == end { end } else { next };
                    assert_eq!(
                        lengths.boundary_at_or_after(position),
                        expected,
                        "at {position}"
                    );
                }
                end = next;
            }
        }
        assert_eq!(MessageLengths::repeating(cycle).mean(), 3);
        assert_eq!(MessageLengths::uniform(7).mean(), 7);
    }
}
