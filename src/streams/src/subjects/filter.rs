//! Filters of subjects, and an index that finds the filters that match a subject.

use std::collections::BTreeSet;

use ahash::AHashMap;
use gnatsd_core::subject::{has_wildcard, matches, tokens};

/// Patterns of which a subject must match one. Without patterns, every subject matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filter {
    /// The patterns in sorted order.
    patterns: Vec<Box<[u8]>>,
    is_literal: bool,
    /// Work of comparing a subject with each pattern.
    patterns_work: usize,
}

/// Returns the most work of comparing a subject with a pattern.
fn match_work(pattern: &[u8]) -> usize {
    2 + pattern.len() / 4
}

impl Filter {
    /// Creates a filter. An empty pattern matches everything.
    pub(crate) fn new<P: AsRef<[u8]>>(patterns: impl IntoIterator<Item = P>) -> Self {
        let mut patterns: Vec<Box<[u8]>> = patterns
            .into_iter()
            .map(|pattern| pattern.as_ref().into())
            .collect();
        if patterns.is_empty()
            || patterns
                .iter()
                .any(|pattern| matches!(**pattern, [] | [b'>']))
        {
            return Self::default();
        }
        patterns.sort();
        patterns.dedup();
        Self {
            is_literal: !patterns.iter().any(|pattern| has_wildcard(pattern)),
            patterns_work: patterns.iter().map(|pattern| match_work(pattern)).sum(),
            patterns,
        }
    }

    /// Creates a filter for exactly one subject, even if that has wildcards.
    pub(crate) fn literal(subject: &[u8]) -> Self {
        Self {
            patterns: vec![subject.into()],
            is_literal: true,
            patterns_work: 0,
        }
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.patterns.is_empty()
    }

    pub(crate) fn patterns(&self) -> &[Box<[u8]>] {
        &self.patterns
    }

    /// Returns the subjects if no pattern has a wildcard.
    pub(crate) fn literals(&self) -> Option<&[Box<[u8]>]> {
        self.is_literal.then_some(&self.patterns)
    }

    /// Returns the work of one match, in the units of [`Runtime::pace`](crate::runtime::Runtime).
    pub(crate) fn work(&self) -> usize {
        1 + if self.is_literal {
            1
        } else {
            self.patterns_work
        }
    }

    pub(crate) fn matches(&self, subject: &[u8]) -> bool {
        if self.is_literal {
            return self
                .patterns
                .binary_search_by(|pattern| (**pattern).cmp(subject))
                .is_ok();
        }
        self.is_everything()
            || self
                .patterns
                .iter()
                .any(|pattern| matches(pattern, subject))
    }
}

/// Depth of the tree of a [`FilterIndex`]. Longer patterns are compared one by one.
const DEPTH_MAX: usize = 32;

/// Tree of the tokens of filters, with the ids of their owners.
#[derive(Default)]
pub(crate) struct FilterIndex {
    /// Owners of the patterns that end here.
    exact: Vec<u64>,
    /// Owners of the patterns that continue with `>`.
    rest: Vec<u64>,
    /// Owners of the patterns that are too long for the tree, with their remaining tokens.
    deep: BTreeSet<(u64, Box<[u8]>)>,
    any: Option<Box<Self>>,
    /// The values are boxed, because even a table with one child has room for four.
    children: AHashMap<Box<[u8]>, Box<Self>>,
}

/// Splits a subject into its first token and the others.
fn split(subject: &[u8]) -> (&[u8], Option<&[u8]>) {
    let token = tokens(subject).next().unwrap_or_default();
    (token, subject.get(token.len() + 1..))
}

impl FilterIndex {
    /// Adds the filter of an owner, or removes it.
    pub(crate) fn set(&mut self, filter: &Filter, id: u64, is_present: bool) {
        if filter.is_everything() {
            self.change(Some(b">"), 0, id, is_present);
        }
        filter
            .patterns
            .iter()
            .for_each(|pattern| self.change(Some(pattern), 0, id, is_present));
    }

    fn change(&mut self, pattern: Option<&[u8]>, depth: usize, id: u64, is_present: bool) {
        let update = |ids: &mut Vec<u64>| {
            if is_present {
                ids.push(id)
            } else {
                ids.retain(|other| *other != id)
            }
        };
        let Some(pattern) = pattern else {
            return update(&mut self.exact);
        };
        match split(pattern) {
            _ if depth == DEPTH_MAX && is_present => drop(self.deep.insert((id, pattern.into()))),
            _ if depth == DEPTH_MAX => drop(self.deep.remove(&(id, pattern.into()))),
            (b">", _) => update(&mut self.rest),
            (b"*", rest) => {
                self.any
                    .get_or_insert_default()
                    .change(rest, depth + 1, id, is_present);
                self.any.take_if(|child| child.is_empty());
            }
            (token, rest) => {
                let child = self.children.entry(token.into()).or_default();
                child.change(rest, depth + 1, id, is_present);
                if child.is_empty() {
                    self.children.remove(token);
                }
            }
        }
    }

    fn is_leaf(&self) -> bool {
        self.any.is_none() && self.children.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.is_leaf() && self.exact.is_empty() && self.rest.is_empty() && self.deep.is_empty()
    }

    /// Fills `ids` with the owners whose filters match, each of them once. Returns the work.
    pub(crate) fn find(&self, subject: &[u8], ids: &mut Vec<u64>) -> usize {
        ids.clear();
        let work = self.collect(Some(subject), ids) + ids.len();
        if ids.len() > 1 {
            ids.sort_unstable();
            ids.dedup();
        }
        work
    }

    fn collect(&self, subject: Option<&[u8]>, ids: &mut Vec<u64>) -> usize {
        let mut work = 3;
        let Some(subject) = subject else {
            ids.extend(&self.exact);
            return work;
        };
        ids.extend(&self.rest);
        for (id, pattern) in &self.deep {
            ids.extend(matches(pattern, subject).then_some(id));
            work += match_work(pattern);
        }
        if !self.is_leaf() {
            let (token, rest) = split(subject);
            for child in self.any.iter().chain(self.children.get(token)) {
                work += child.collect(rest, ids) + token.len() / 16;
            }
        }
        work
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_agrees_with_the_filters() {
        let long = "a.".repeat(40);
        let deep = format!("{long}*");
        let deep_subject = format!("{long}b");
        let patterns: [&[&str]; 7] = [
            &[],
            &["a"],
            &["a.>"],
            &["*.b", "a.*"],
            &["b", "a.b"],
            &["*"],
            &[&deep],
        ];
        let filters = patterns.map(Filter::new);
        let mut index = FilterIndex::default();
        let mut found = Vec::new();
        (0..)
            .zip(&filters)
            .for_each(|(id, filter)| index.set(filter, id, true));
        for subject in [
            "a",
            "b",
            "a.b",
            "a.b.c",
            "c.b",
            "a.",
            "a..b",
            "a.*",
            &deep_subject,
        ]
        .map(str::as_bytes)
        {
            index.find(subject, &mut found);
            let matching = (0..)
                .zip(&filters)
                .filter(|(_, filter)| filter.matches(subject));
            assert_eq!(found, matching.map(|(id, _)| id).collect::<Vec<u64>>());
        }
        (0..)
            .zip(&filters)
            .for_each(|(id, filter)| index.set(filter, id, false));
        assert!(index.is_empty());
    }
}
