//! The keys and numbers under which the journal and a backup have the position of a source.
//!
//! `FORMAT.md` says what each number means. The journal keeps the last number of each key, so a
//! field without a number leaves the stored one as it is.

use std::collections::BTreeMap;

use super::names::short_hash;

/// Start of the keys of the table and the spans. No name of a stream has this character.
const LIST_START: char = '*';

/// The stored form of the position of one mirror or source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredPosition {
    pub(crate) sequence: Option<u64>,
    /// The epochs and inputs of the origin, as indexes with their numbers in ascending order.
    pub(crate) table: Vec<(usize, u64)>,
    pub(crate) spans: Vec<u64>,

    pub(crate) root: Option<u64>,
    pub(crate) salt: Option<u64>,
    pub(crate) plain: Option<u64>,

    pub(crate) newest: Option<u64>,
    pub(crate) left: Option<u64>,
    pub(crate) lost: Option<u64>,
    pub(crate) highest: Option<u64>,

    /// With the next two fields, the `UnknownPosition::numbers` of an imported source.
    pub(crate) doubt: Option<u64>,
    pub(crate) uncopied: Option<u64>,
    pub(crate) decided: Option<u64>,
    pub(crate) accepted: Option<u64>,
    pub(crate) start_rule: Option<u64>,
    pub(crate) time: Option<u64>,
    pub(crate) bound: Option<u64>,
    pub(crate) created: Option<u64>,
    /// The start of the origin's epoch, or the identity from a nats-server if `created` is 0.
    pub(crate) exact: Option<u64>,
    pub(crate) consumer: Option<u64>,
    pub(crate) lead: Option<u64>,
    pub(crate) unswept: Option<u64>,
    pub(crate) start: Option<u64>,
}

/// A field, and the word that follows the key of the source in its own key.
type Field<'a> = (&'static str, &'a mut Option<u64>);

/// Returns what stands for the key of a source in its lists, because that key can be very long.
fn list_name(key: &str) -> String {
    format!("{LIST_START}{}", short_hash(key))
}

impl StoredPosition {
    fn roots(&mut self) -> [Field<'_>; 3] {
        [
            ("root", &mut self.root),
            ("salt", &mut self.salt),
            ("plain", &mut self.plain),
        ]
    }

    fn horizon(&mut self) -> [Field<'_>; 4] {
        [
            ("newest", &mut self.newest),
            ("left", &mut self.left),
            ("lost", &mut self.lost),
            ("highest", &mut self.highest),
        ]
    }

    fn others(&mut self) -> [Field<'_>; 13] {
        [
            ("doubt", &mut self.doubt),
            ("uncopied", &mut self.uncopied),
            ("decided", &mut self.decided),
            ("accepted", &mut self.accepted),
            ("moved", &mut self.start_rule),
            ("time", &mut self.time),
            ("bound", &mut self.bound),
            ("created", &mut self.created),
            ("exact", &mut self.exact),
            ("consumer", &mut self.consumer),
            ("lead", &mut self.lead),
            ("unswept", &mut self.unswept),
            ("start", &mut self.start),
        ]
    }

    /// Returns whether a key belongs to the table or the spans of any source.
    pub(crate) fn is_list_key(key: &str) -> bool {
        key.starts_with(LIST_START)
    }

    /// Returns what the `stored` keys and numbers have of the source `key`.
    pub(crate) fn read(key: &str, stored: &BTreeMap<String, u64>) -> Self {
        let number = |key: String| stored.get(&key).copied();
        let list = list_name(key) + " ";
        let rows = stored.range(list.clone()..);
        let rows = rows.map_while(|(key, it)| Some((key.strip_prefix(&list)?, *it)));
        let rows = rows.filter_map(|(index, it)| Some((index.parse().ok()?, it)));
        let spans = (0_usize..).map_while(|index| number(format!("{list}span {index}")));
        let mut position = Self {
            sequence: stored.get(key).copied(),
            table: rows.collect(),
            spans: spans.collect(),
            ..Self::default()
        };
        position.table.sort_unstable();
        let fill = |(name, field): Field| *field = number(format!("{key} {name}"));
        position.roots().into_iter().for_each(fill);
        position.horizon().into_iter().for_each(fill);
        position.others().into_iter().for_each(fill);
        position
    }

    /// Returns the keys and numbers for the source `key`, in the order of a batch.
    pub(crate) fn entries(mut self, key: &str) -> Vec<(String, u64)> {
        let list = list_name(key);
        let entry = |(name, field): Field| field.map(|it| (format!("{key} {name}"), it));
        let mut all = Vec::from_iter(self.sequence.map(|it| (key.to_owned(), it)));
        let rows = self.table.iter();
        all.extend(rows.map(|(index, it)| (format!("{list} {index}"), *it)));
        all.extend(self.roots().into_iter().filter_map(entry));
        let spans = self.spans.iter().enumerate();
        all.extend(spans.map(|(index, it)| (format!("{list} span {index}"), *it)));
        all.extend(self.horizon().into_iter().filter_map(entry));
        all.extend(self.others().into_iter().filter_map(entry));
        all
    }

    /// Removes the keys of these fields of the source `key` from `stored`.
    pub(crate) fn remove_from(self, key: &str, stored: &mut BTreeMap<String, u64>) {
        for (key, _) in self.entries(key) {
            stored.remove(&key);
        }
    }

    /// Returns the numbers of the table without an end. A missing one is 0.
    pub(crate) fn table_numbers(&self) -> impl Iterator<Item = u64> {
        let mut rows = self.table.iter().peekable();
        (0..).map(move |index| rows.next_if(|it| it.0 == index).map_or(0, |it| it.1))
    }

    /// Returns what a batch needs if the journal has the `old` position.
    ///
    /// The table stays up to the index `repeated_end`, and so do all fields that often change. The
    /// loss of an earlier batch then matters less.
    pub(crate) fn changes_since(mut self, mut old: Self, repeated_end: usize) -> Self {
        let clear = |(_, field): Field| *field = None;
        self.table
            .retain(|it| it.0 <= repeated_end || old.table.get(it.0) != Some(it));
        if self.spans == old.spans {
            self.spans.clear();
        }
        if self.roots() == old.roots() {
            self.roots().into_iter().for_each(clear);
        }
        if self.horizon() == old.horizon() {
            self.horizon().into_iter().for_each(clear);
        }
        self
    }

    /// Leaves out the zeros of the roots and the horizon, for a reader without earlier numbers.
    pub(crate) fn without_zeros(mut self) -> Self {
        let trim = |(_, field): Field| *field = field.filter(|it| *it > 0);
        self.roots().into_iter().for_each(trim);
        self.horizon().into_iter().for_each(trim);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_has_its_own_key_and_is_read_back() {
        let mut position = StoredPosition {
            sequence: Some(1),
            table: Vec::from_iter((0..12).filter(|it| *it != 2).map(|it| (it, 7))),
            spans: vec![4, 5, 6],
            ..StoredPosition::default()
        };
        let mut numbers = 10..;
        let mut fill = |(_, field): Field| *field = numbers.next();
        position.roots().into_iter().for_each(&mut fill);
        position.horizon().into_iter().for_each(&mut fill);
        position.others().into_iter().for_each(&mut fill);
        let mut stored = BTreeMap::from_iter(position.clone().entries("O > >"));
        assert_eq!(StoredPosition::read("O > >", &stored), position);
        assert!(position.table_numbers().take(4).eq([7, 7, 0, 7]));
        assert_eq!(StoredPosition::read("P > >", &stored), Default::default());
        position.remove_from("O > >", &mut stored);
        assert_eq!(stored, BTreeMap::new());
    }
}
