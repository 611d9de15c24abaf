//! Immutable table of patterns, which finds those that match a subject.

use super::pattern::{generality, literal_prefix};
use crate::subject::{matches, tokens};

/// Immutable table of patterns with their values.
///
/// The entries are sorted by the text before their first wildcard. A search is a binary search for
/// each length of these texts, and then compares only the patterns that begin like the subject.
#[derive(Debug)]
pub(super) struct PatternIndex<T> {
    entries: Box<[Entry<T>]>,
    /// Lengths of the literal prefixes, the longest first.
    prefix_lens: Box<[usize]>,
}

#[derive(Debug)]
struct Entry<T> {
    pattern: Box<[u8]>,
    prefix_len: usize,
    value: T,
}

impl<T> Entry<T> {
    fn prefix(&self) -> &[u8] {
        &self.pattern[..self.prefix_len]
    }

    /// Returns whether the pattern matches a subject that begins with its prefix.
    fn matches_rest_of(&self, subject: &[u8]) -> bool {
        // The rest starts at the last separator, because the next token may be empty.
        let start = self.prefix_len.saturating_sub(1);
        match self.prefix_len == self.pattern.len() {
            true => self.prefix_len == subject.len(),
            false => matches(&self.pattern[start..], &subject[start..]),
        }
    }

    fn generality(&self) -> impl Iterator<Item = u8> {
        tokens(&self.pattern).map(generality)
    }
}

impl<T> PatternIndex<T> {
    /// Builds the table. Values with the same pattern keep their order.
    pub(super) fn new<P: AsRef<[u8]>>(entries: impl IntoIterator<Item = (P, T)>) -> Self {
        let entry = |(pattern, value): (P, T)| Entry {
            pattern: pattern.as_ref().into(),
            prefix_len: literal_prefix(pattern.as_ref()).len(),
            value,
        };
        let mut entries: Vec<_> = entries.into_iter().map(entry).collect();
        entries.sort_by(|a, b| {
            let by_generality = || a.generality().cmp(b.generality());
            a.prefix().cmp(b.prefix()).then_with(by_generality)
        });
        let mut prefix_lens: Vec<_> = entries.iter().map(|entry| entry.prefix_len).collect();
        prefix_lens.sort_unstable_by(|a, b| b.cmp(a));
        prefix_lens.dedup();
        PatternIndex {
            entries: entries.into(),
            prefix_lens: prefix_lens.into(),
        }
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| &*entry.pattern)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the values whose patterns match `subject`, without allocating. The most specific
    /// pattern comes first: from left to right, a literal precedes `*`, which precedes `>`.
    pub(super) fn matching<'a, 's>(
        &'a self,
        subject: &'s [u8],
    ) -> impl Iterator<Item = &'a T> + use<'a, 's, T> {
        self.with_prefix_of(subject)
            .filter(move |entry| entry.matches_rest_of(subject))
            .map(|entry| &entry.value)
    }

    /// Returns the values whose patterns may have a subject in common with `pattern`.
    pub(super) fn near<'a, 's>(
        &'a self,
        pattern: &'s [u8],
    ) -> impl Iterator<Item = &'a T> + use<'a, 's, T> {
        let prefix = literal_prefix(pattern);
        let start = self.entries.partition_point(|e| e.prefix() <= prefix);
        let has_wildcard = prefix.len() < pattern.len();
        let longer = self.entries[start..]
            .iter()
            .take_while(move |entry| has_wildcard && entry.prefix().starts_with(prefix));
        self.with_prefix_of(prefix)
            .chain(longer)
            .map(|entry| &entry.value)
    }

    /// Returns the entries with whose literal prefixes `text` begins, the longest first.
    fn with_prefix_of<'a, 's>(
        &'a self,
        text: &'s [u8],
    ) -> impl Iterator<Item = &'a Entry<T>> + use<'a, 's, T> {
        let prefixes = self.prefix_lens.iter().filter_map(|&len| text.get(..len));
        prefixes.flat_map(move |prefix| {
            let start = self.entries.partition_point(|e| e.prefix() < prefix);
            let rest = self.entries[start..].iter();
            rest.take_while(move |entry| entry.prefix() == prefix)
        })
    }
}
