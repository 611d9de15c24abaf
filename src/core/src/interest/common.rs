//! Match results that are common to all subjects that match the same patterns.
//!
//! If `jobs.*.resize` has a queue group of 100, each new subject would need a result with 100
//! members. Instead, the search ends with the lists of subscriptions that it has found, and looks
//! up their result here. Only the subject in it is replaced.
//!
//! Such a result is never patched. Any change of a wildcard subscription invalidates it.

use std::rc::Rc;

use super::lists::SubList;
use super::match_set::MatchSet;

/// Number of rows in the cache. A new [`SearchKey`] replaces the content of its row.
const ROWS: usize = 256;
/// Most lists of a common result.
const LISTS_MAX: usize = 4;

/// Cache key: the lists that a search has found, and the number of wildcard changes before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SearchKey {
    lists: [SubList; LISTS_MAX],
    changes: u64,
}

impl SearchKey {
    /// Returns `None` if there are too many lists.
    #[inline]
    pub(super) fn new(lists: &[SubList], changes: u64) -> Option<Self> {
        (lists.len() <= LISTS_MAX).then(|| SearchKey {
            lists: std::array::from_fn(|at| lists.get(at).copied().unwrap_or(SubList::NONE)),
            changes,
        })
    }

    /// Returns the index of the row for this key. The hash function is not keyed, because a
    /// collision only causes a cache miss.
    #[inline]
    fn row_index(&self) -> usize {
        let mix = |hash: u32, list: &SubList| (hash ^ list.bits()).wrapping_mul(0x9e37_79b9);
        self.lists.iter().rfold(0, mix) as usize / (u32::MAX as usize / ROWS + 1)
    }
}

/// Cached state for one [`SearchKey`].
#[derive(Debug)]
pub(super) enum Row {
    /// The key has occurred once. The result is built when it occurs again.
    Seen,
    Built(Rc<MatchSet>),
    /// The receivers depend on the subject, or there is no memory for them.
    Unfit,
}

#[derive(Debug)]
pub(super) struct CommonResults {
    /// Empty until the first use.
    rows: Vec<Option<(SearchKey, Row)>>,
    bytes: usize,
    bytes_max: usize,
}

impl CommonResults {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            rows: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Returns the row of `key`. Returns `None` and remembers the key if it is new.
    #[inline]
    pub(super) fn visit(&mut self, key: &SearchKey) -> Option<&mut Row> {
        let at = key.row_index();
        if !matches!(self.rows.get(at), Some(Some((known, _))) if known == key) {
            self.replace(key, Row::Seen);
            return None;
        }
        self.rows[at].as_mut().map(|(_, row)| row)
    }

    /// Stores the result of `key`, if it can serve other subjects and there is room.
    pub(super) fn store(&mut self, key: &SearchKey, set: &Rc<MatchSet>) {
        self.replace(key, Row::Unfit);
        if !set.is_filtered() && self.bytes + set.bytes() <= self.bytes_max {
            self.bytes += set.bytes();
            self.replace(key, Row::Built(Rc::clone(set)));
        }
    }

    #[inline(never)]
    fn replace(&mut self, key: &SearchKey, row: Row) {
        self.rows.resize_with(ROWS, || None);
        if let Some((_, Row::Built(set))) = self.rows[key.row_index()].replace((*key, row)) {
            self.bytes -= set.bytes();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.rows.capacity() * size_of::<Option<(SearchKey, Row)>>()
    }
}
