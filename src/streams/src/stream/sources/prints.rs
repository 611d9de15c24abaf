//! The *prints*: hashes of the content that each recently copied place of an input has had.
//!
//! They show that an input uses its places again, even if the copies are removed. They are only in
//! memory, because storing them would slow down each copy of a copy.

use std::collections::{BTreeMap, VecDeque};

use ahash::RandomState;

use super::recent::MESSAGES_MAX;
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

    fn content_at(&self, place: u64) -> Option<u64> {
        let next = self
            .by_place
            .get(self.by_place.partition_point(|it| it.place < place))?;
        (next.place == place).then_some(next.content)
    }

    fn count(&self, content: u64) -> usize {
        self.contents.partition_point(|it| *it <= content)
            - self.contents.partition_point(|it| *it < content)
    }
}

/// What the deliveries of one origin have shown since its loss.
#[derive(Default)]
struct Refill {
    /// For each content, how often it has come again in an old place of its own.
    repeats: BTreeMap<u64, usize>,
    /// For each input that has shown it, whether its oldest prints are still in their places.
    is_aligned: BTreeMap<u64, bool>,
}

/// Why a delivery seems to be a new message in a copied place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// No print has its content, but an older copy may.
    Unknown,
    /// All copies of its content have come again already.
    Surplus,
}

/// The prints of the last copies of a stream.
#[derive(Default)]
pub(super) struct Prints {
    queue: VecDeque<Print>,
    index: Option<Index>,
    /// The refills by the hashes of their sources' keys.
    refills: BTreeMap<u64, Refill>,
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

    /// Notes that the origin of the source `key` has lost its end.
    pub(super) fn begin_refill(&mut self, key: &str) {
        self.index = None;
        self.refills.remove(&HASHER.hash_one(key));
    }

    /// Frees all but the prints if the refills `are_over`.
    pub(super) fn end_refills_if(&mut self, are_over: impl FnOnce() -> bool) {
        if (self.index.is_some() || !self.refills.is_empty()) && are_over() {
            self.index = None;
            self.refills.clear();
        }
    }

    /// Returns the work that the next search needs for its index.
    pub(super) fn work(&self) -> usize {
        4 * self.queue.len() * usize::from(self.index.is_none())
    }

    /// Compares a delivery from the source `key` and the `input` with the print of its place.
    ///
    /// The input may have filled again, too, in another order, so no content counts that is still
    /// expected. If the origin `was_empty`, as after each restart in memory, messages from before
    /// the prints can have moved as well. A unique content must then first have kept its place.
    pub(super) fn compare(
        &mut self,
        key: &str,
        input: u64,
        print: Print,
        was_empty: bool,
    ) -> Option<Change> {
        let index = self.index.get_or_insert_with(|| Index::new(&self.queue));
        let is_same = index.content_at(print.place)? == print.content;
        let copies = index.count(print.content);
        let refill = self.refills.entry(HASHER.hash_one(key)).or_default();
        if is_same {
            *refill.repeats.entry(print.content).or_default() += 1;
            if copies == 1 {
                refill.is_aligned.entry(input).or_insert(true);
            }
            return None;
        }
        match copies {
            _ if !*refill.is_aligned.entry(input).or_insert(!was_empty) => None,
            0 => Some(Change::Unknown),
            _ => (refill.repeats.get(&print.content) == Some(&copies)).then_some(Change::Surplus),
        }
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
            let is_kept = |place| {
                prints
                    .compare("O", 0, Print { place, content: 1 }, false)
                    .is_some()
            };
            assert_eq!([0, 1, length].map(is_kept), [false, true, true]);
        }
    }

    #[test]
    fn new_message_is_found_but_no_other_order() {
        for (copied, fetched, was_empty, first_new) in [
            ("abcd", "abxy", true, Some(2)),
            (" bcd", "abxy", true, Some(2)),
            ("abcd,  xy", "abxy", false, None),
            ("abab", "  ba", false, None),
            ("abab", "  xy", false, Some(2)),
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
            let found =
                prints_of(fetched).find(|it| prints.compare("O", 0, *it, was_empty).is_some());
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
            all.map(|it| prints.compare("O", 0, print(it), false).is_some()),
            [false, false, true]
        );
    }
}
