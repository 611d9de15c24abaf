//! Index that finds the few streams whose subjects may overlap with those of a new one.
//!
//! The *prefix* of a pattern is its tokens before the first wildcard, each followed by a dot. Two
//! patterns can overlap only if the prefix of one begins with that of the other.

use std::collections::BTreeSet;

/// Most tokens in a prefix, which limits the work for one pattern.
const TOKENS_MAX: usize = 8;

fn prefix(pattern: &str) -> String {
    let tokens = pattern.split('.').take(TOKENS_MAX);
    tokens
        .take_while(|token| !matches!(*token, "*" | ">"))
        .flat_map(|token| [token, "."])
        .collect()
}

/// The prefixes of the subjects of all streams, each with the name of its stream.
#[derive(Default)]
pub(crate) struct Prefixes(BTreeSet<(String, String)>);

impl Prefixes {
    pub(crate) fn add(&mut self, stream: &str, patterns: &[String]) {
        for pattern in patterns {
            self.0.insert((prefix(pattern), stream.to_owned()));
        }
    }

    /// Removes a stream, given all its patterns.
    pub(crate) fn remove(&mut self, stream: &str, patterns: &[String]) {
        for pattern in patterns {
            self.0.remove(&(prefix(pattern), stream.to_owned()));
        }
    }

    /// Returns the names of all streams that overlap with one of the patterns, and maybe others.
    pub(crate) fn candidates(&self, patterns: &[String]) -> BTreeSet<&str> {
        let own = BTreeSet::from_iter(patterns.iter().map(|pattern| prefix(pattern)));
        let mut starts = BTreeSet::from([""]);
        for prefix in &own {
            starts.extend(prefix.match_indices('.').map(|(dot, _)| &prefix[..=dot]));
        }
        let mut names = BTreeSet::new();
        for start in starts {
            let is_whole = own.contains(start);
            let later = self.0.range((start.to_owned(), String::new())..);
            let found = later
                .take_while(|(other, _)| other == start || (is_whole && other.starts_with(start)));
            names.extend(found.map(|(_, name)| name.as_str()));
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::overlaps;

    #[test]
    fn every_overlapping_stream_is_a_candidate() {
        let mut patterns = Vec::new();
        for start in [
            "",
            "a.",
            "ab.",
            "*.",
            "a.*.",
            "a.a.",
            &"a.".repeat(TOKENS_MAX),
        ] {
            patterns.extend(["a", "ab", "a*", "*", ">"].map(|end| [format!("{start}{end}")]));
        }
        let mut index = Prefixes::default();
        patterns.iter().for_each(|one| index.add(&one[0], one));
        for own in &patterns {
            let candidates = index.candidates(own);
            for [other] in patterns.iter().filter(|[other]| overlaps(&own[0], other)) {
                assert!(candidates.contains(other.as_str()), "{own:?} and {other}");
            }
        }
        patterns.iter().for_each(|one| index.remove(&one[0], one));
        assert!(index.0.is_empty());
    }

    #[test]
    fn streams_with_other_literals_are_no_candidates() {
        let mut index = Prefixes::default();
        for number in 0..100 {
            index.add(&number.to_string(), &[format!("tenant.{number}.>")]);
        }
        assert_eq!(index.candidates(&["tenant.1.a".to_owned()]), ["1"].into());
    }
}
