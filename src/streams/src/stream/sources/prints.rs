//! The *prints*: hashes of the content that each recently copied place of an input has had.
//!
//! They show that an input uses its places again, even if the copies are removed. They are only in
//! memory, because storing them would slow down each copy of a copy.

use std::collections::{BTreeMap, VecDeque};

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

/// The prints in the order for a search, and what that has found so far.
struct Index {
    /// The newest print of a place comes first.
    by_place: Vec<Print>,
    contents: Vec<u64>,
    /// For each content, how often it has come again in an old place of its own.
    repeats: BTreeMap<u64, usize>,
    /// For each input that has shown it, whether its oldest prints are still in their places.
    is_aligned: BTreeMap<(usize, u64), bool>,
}

impl Index {
    fn new(prints: &VecDeque<Print>) -> Self {
        let mut by_place = Vec::from_iter(prints.iter().rev().copied());
        by_place.sort_by_key(|it| it.place);
        let mut contents = Vec::from_iter(prints.iter().map(|it| it.content));
        contents.sort_unstable();
        Self {
            by_place,
            contents,
            repeats: BTreeMap::new(),
            is_aligned: BTreeMap::new(),
        }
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

    /// Returns whether a delivery is a new message in a copied place. Its `input` is named by the
    /// index of the reader and an id.
    ///
    /// If the origin `was_empty`, as after each restart in memory, the input may have filled again,
    /// too, in another order. Then a content counts only if no copy of it is still expected, and if
    /// a unique one in its old place has shown that no message from before the prints can follow.
    pub(super) fn contradict(
        &mut self,
        input: (usize, u64),
        print: Print,
        was_empty: bool,
    ) -> bool {
        let index = self.index.get_or_insert_with(|| Index::new(&self.queue));
        let old = index
            .by_place
            .get(index.by_place.partition_point(|it| it.place < print.place));
        let Some(old) = old.filter(|it| it.place == print.place) else {
            return false;
        };
        let is_same = old.content == print.content;
        let copies = index.contents.partition_point(|it| *it <= print.content)
            - index.contents.partition_point(|it| *it < print.content);
        let repeats = index.repeats.entry(print.content).or_default();
        *repeats += usize::from(is_same);
        if !was_empty || (is_same && copies > 1) {
            return !is_same;
        }
        *index.is_aligned.entry(input).or_insert(is_same) && !is_same && copies == *repeats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a print for each letter, in the places from 0 on. A blank has none.
    fn prints_of(text: &str) -> impl Iterator<Item = Print> {
        let letters = (0..).zip(text.bytes()).filter(|it| it.1 != b' ');
        letters.map(|(place, it)| Print {
            place,
            content: it.into(),
        })
    }

    #[test]
    fn newest_prints_that_fit_are_kept() {
        for (room, length) in [(1500, 64), (u64::MAX, MESSAGES_MAX)] {
            let mut prints = Prints::default();
            (0..=length).for_each(|place| prints.add(Print { place, content: 0 }, || room));
            let is_kept = |place| prints.contradict((0, 0), Print { place, content: 1 }, false);
            assert_eq!([0, 1, length].map(is_kept), [false, true, true]);
        }
    }

    #[test]
    fn new_message_is_found_but_no_other_order() {
        for (copied, fetched, was_empty, first_new) in [
            ("abcd", "abxy", true, Some(2)),
            (" bcd", "abxy", true, Some(2)),
            ("abcd,  xy", "abxy", false, None),
            ("abab", "  bb", false, Some(2)),
            ("abcd", "abay", true, Some(2)),
            ("abcb", "abbc", true, None),
            ("  cd", "cdab", true, None),
            ("  ttc", "cttab", true, None),
            ("  cde", "ceadb", true, None),
        ] {
            let mut prints = Prints::default();
            copied
                .split(',')
                .flat_map(prints_of)
                .for_each(|it| prints.add(it, || u64::MAX));
            let found = prints_of(fetched).find(|it| prints.contradict((0, 0), *it, was_empty));
            assert_eq!(found.map(|it| it.place), first_new, "{copied} {fetched}");
        }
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
            all.map(|it| prints.contradict((0, 0), print(it), false)),
            [false, false, true]
        );
    }
}
