//! Subjects in the order of their names, so that a pattern visits few that it does not match.
//!
//! A *group* has the ids of neighbouring names, in any order. The caller keeps the names.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use gnatsd_core::subject::tokens;

/// Number of subjects at which a group is split.
const GROUP_MAX: usize = 128;

/// Number of subjects below which a removal dissolves a group, to free its memory.
const GROUP_MIN: usize = GROUP_MAX / 8;

/// Groups by their keys. A name belongs to the last group whose key is not above it.
#[derive(Default)]
pub(crate) struct NameOrder(BTreeMap<Box<[u8]>, Vec<u32>>);

/// Returns a lower bound for the names from `start` on that match a pattern, or `None` if no such
/// name can exist. The bound is not below `start`.
fn seek(pattern: &[u8], start: &[u8]) -> Option<Vec<u8>> {
    // Length of the tokens of `start` that have matched, with their dots.
    let mut matched = 0;
    // Offset of the dot behind the last token that a `*` has matched.
    let mut wildcard_end = None;
    let mut wanted = tokens(pattern).peekable();
    while let Some(token) = wanted.next() {
        let rest = &start[matched..];
        match (token, memchr::memchr(b'.', rest)) {
            (b">", _) | (b"*", None) => return Some(start.to_vec()),
            (b"*", Some(dot)) => {
                wildcard_end = Some(matched + dot);
                matched += dot + 1;
            }
            (_, Some(dot)) if rest[..dot] == *token && wanted.peek().is_some() => {
                matched += dot + 1;
            }
            _ => {
                let mut lowest = [&start[..matched], token].concat();
                lowest.extend(wanted.peek().map(|_| b'.'));
                if *start <= *lowest {
                    return Some(lowest);
                }
                break;
            }
        }
    }
    // Only another token in the place of that `*` can match.
    wildcard_end.map(|end| [&start[..end], &[b'.' + 1]].concat())
}

impl NameOrder {
    fn group_of(&mut self, name: &[u8]) -> Option<(&[u8], &mut Vec<u32>)> {
        let mut earlier = self.0.range_mut::<[u8], _>((Unbounded, Included(name)));
        earlier.next_back().map(|(key, group)| (&**key, group))
    }

    /// Adds a subject that the order does not have. `name` resolves any id.
    pub(crate) fn insert<'a>(&mut self, id: u32, name: impl Fn(u32) -> &'a [u8]) {
        let Some((_, group)) = self.group_of(name(id)) else {
            self.0.insert(Box::default(), vec![id]);
            return;
        };
        group.push(id);
        if group.len() == GROUP_MAX {
            group.select_nth_unstable_by_key(GROUP_MAX / 2, |id| name(*id));
            let upper = group.split_off(GROUP_MAX / 2);
            group.shrink_to_fit();
            self.0.insert(name(upper[0]).into(), upper);
        }
    }

    /// Removes a subject that the order has. Returns the others that have left the order with it,
    /// because their group has become too small.
    pub(crate) fn remove(&mut self, id: u32, name: &[u8]) -> Vec<u32> {
        let (key, group) = self.group_of(name).expect("the subject has a group");
        let place = group.iter().position(|other| *other == id);
        group.swap_remove(place.expect("the subject is in its group"));
        if group.len() >= GROUP_MIN {
            return Vec::new();
        }
        let key = key.to_vec();
        self.0.remove(&key[..]).unwrap_or_default()
    }

    /// Returns groups that together have all subjects that match a pattern. Each comes once.
    pub(crate) fn candidates(&self, pattern: &[u8]) -> impl Iterator<Item = &[u32]> {
        let mut next_key = self.0.keys().next();
        std::iter::from_fn(move || {
            let lowest = &seek(pattern, next_key?)?[..];
            let mut later = self.0.range::<[u8], _>((Excluded(lowest), Unbounded));
            next_key = later.next().map(|(key, _)| key);
            let mut earlier = self.0.range::<[u8], _>((Unbounded, Included(lowest)));
            earlier.next_back().map(|(_, group)| &group[..])
        })
    }
}

#[cfg(test)]
mod tests {
    use gnatsd_core::subject::matches;

    use super::*;

    /// Returns all subjects of up to three of these tokens, sorted.
    fn combinations(tokens: &[&str]) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for a in tokens {
            all.push(a.as_bytes().to_vec());
            for b in tokens {
                all.push(format!("{a}.{b}").into());
                all.extend(tokens.iter().map(|c| format!("{a}.{b}.{c}").into()));
            }
        }
        all.sort();
        all
    }

    #[test]
    fn seeking_passes_no_match() {
        // The characters `-` and `/` are the neighbours of the dot.
        let names = combinations(&["", "a", "a-", "a/", "b", "*", ">"]);
        for pattern in combinations(&["", "a", "a-", "b", "*", ">"]) {
            let mut next_match = None;
            for start in names.iter().rev() {
                if matches(&pattern, start) {
                    next_match = Some(start);
                }
                let is_right = match seek(&pattern, start) {
                    Some(bound) => *start <= bound && next_match.is_none_or(|it| bound <= *it),
                    None => next_match.is_none(),
                };
                assert!(is_right, "{pattern:?} from {start:?}");
            }
        }
    }

    #[test]
    fn literals_narrow_the_search_also_behind_a_wildcard() {
        let names = Vec::from_iter((0..30_000).map(|n| format!("r{}.u{}.{n}", n % 3, n / 30)));
        let mut order = NameOrder::default();
        (0..30_000).for_each(|id| order.insert(id, |id| names[id as usize].as_bytes()));
        for (pattern, count, groups_max) in [("r1.u77.*", 10, 2), ("*.u77.>", 30, 10)] {
            let groups = Vec::from_iter(order.candidates(pattern.as_bytes()));
            assert!(groups.len() <= groups_max, "{pattern}: {}", groups.len());
            let mut ids = groups.concat();
            ids.retain(|id| matches(pattern.as_bytes(), names[*id as usize].as_bytes()));
            assert_eq!(ids.len(), count);
        }
    }
}
