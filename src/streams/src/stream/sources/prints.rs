//! The *prints*: hashes of the content that each recently copied place of an input has had.
//!
//! They show that an input uses its places again, even if the copies are removed or their content
//! recurs. They are only in memory, because storing them would slow down each copy of a copy.

use std::collections::VecDeque;

use ahash::RandomState;

use super::refetched::MESSAGES_MAX;
use crate::api::PublishHeaders;
use crate::links::protocol::Message;

/// Fixed seeds keep a simulation repeatable.
const HASHER: RandomState = RandomState::with_seeds(1, 2, 3, 4);

/// The hashes of one delivery.
#[derive(Clone, Copy)]
pub(super) struct Print {
    place: u64,
    content: u64,
}

impl Print {
    /// Describes a delivery from the source `key`, by the parts that its origin does not rewrite.
    pub(super) fn new(key: &str, place: [u64; 2], message: Message) -> Self {
        let fields = PublishHeaders::parse(message.headers);
        let subject = fields.original_subject();
        // The total of a counter depends on the order of its inputs.
        let payload = fields.increment.is_empty().then_some(message.payload);
        Self {
            // An origin can begin to tell the subject after an upgrade.
            place: HASHER.hash_one((key, place, subject.is_some())),
            content: HASHER.hash_one((key, subject, fields.id, payload)),
        }
    }
}

/// The prints in the order for a search.
struct Index {
    /// The newest print of a place comes first.
    by_place: Vec<Print>,
    contents: Vec<u64>,
}

impl Index {
    fn new(prints: &VecDeque<Print>) -> Self {
        let mut by_place = Vec::from_iter(prints.iter().rev().copied());
        by_place.sort_by_key(|it| it.place);
        let mut contents = Vec::from_iter(prints.iter().map(|it| it.content));
        contents.sort_unstable();
        Self { by_place, contents }
    }
}

/// The prints of the last copies of a stream.
#[derive(Default)]
pub(super) struct Prints {
    queue: VecDeque<Print>,
    index: Option<Index>,
}

impl Prints {
    /// Notes a copy. The prints grow only within the bytes that `room` returns.
    #[inline]
    pub(super) fn add(&mut self, print: Print, room: impl FnOnce() -> u64) {
        let length = self.queue.len() as u64;
        if length >= MESSAGES_MAX
            || (length.is_power_of_two() && 2 * length * size_of::<Print>() as u64 > room())
        {
            self.queue.pop_front();
        }
        self.queue.push_back(print);
    }

    /// Frees the index, so that the next search also sees the newer prints.
    pub(super) fn end_search(&mut self) {
        self.index = None;
    }

    /// Returns the work that the next search needs for its index.
    pub(super) fn work(&self) -> usize {
        4 * self.queue.len() * usize::from(self.index.is_none())
    }

    /// Returns whether the place of a delivery has had another message. A content that was copied
    /// exactly once has only moved, because an input can itself fill again in another order.
    pub(super) fn contradict(&mut self, print: Print) -> bool {
        let Index { by_place, contents } =
            self.index.get_or_insert_with(|| Index::new(&self.queue));
        let copies = || {
            contents.partition_point(|it| *it <= print.content)
                - contents.partition_point(|it| *it < print.content)
        };
        by_place
            .get(by_place.partition_point(|it| it.place < print.place))
            .is_some_and(|it| it.place == print.place && it.content != print.content)
            && copies() != 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_prints_that_fit_are_kept() {
        for (room, length) in [(1500, 64), (u64::MAX, MESSAGES_MAX)] {
            let mut prints = Prints::default();
            (0..=length).for_each(|place| prints.add(Print { place, content: 0 }, || room));
            let found = [0, 1, length].map(|place| prints.contradict(Print { place, content: 1 }));
            assert_eq!(found, [false, true, true]);
        }
    }

    #[test]
    fn newest_content_of_a_place_counts_unless_a_unique_one_has_moved() {
        let mut prints = Prints::default();
        for (place, content) in [(1, 7), (2, 7), (3, 8), (4, 9), (1, 9)] {
            prints.add(Print { place, content }, || u64::MAX);
        }
        let found = [6, 7, 8, 9].map(|content| prints.contradict(Print { place: 1, content }));
        assert_eq!(found, [true, true, false, false]);
    }

    #[test]
    fn other_version_of_the_origin_is_no_contradiction() {
        let print = |source: &str| {
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: {source}\r\n\r\n");
            let message = Message {
                headers: headers.as_bytes(),
                ..Message::default()
            };
            Print::new("O", [1, 1], message)
        };
        let mut prints = Prints::default();
        prints.add(print("I 1 > > a"), || u64::MAX);
        let all = ["I 1 > >", "I 1 > > a hkxEXkRW", "I 1 > > b"];
        assert_eq!(
            all.map(|it| prints.contradict(print(it))),
            [false, false, true]
        );
    }
}
