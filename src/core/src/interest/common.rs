//! Match results that are common to all subjects that match the same patterns.
//!
//! If `jobs.*.resize` has a queue group of 100, each new subject would need a result with 100
//! members. Instead, the search ends with the lists of subscriptions that it has found, and looks
//! up their result here. Only the subject in it is replaced.
//!
//! Such a result is never patched. Any change of a wildcard subscription ends it.

use std::rc::Rc;

use super::lists::SubList;
use super::match_set::MatchSet;

/// Number of rows. The lists of a search select one, and replace what it holds.
const ROWS: usize = 256;
/// Most lists of a common result.
const LISTS_MAX: usize = 4;

/// Outcome of a search: its lists, and the number of wildcard changes at its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    lists: [SubList; LISTS_MAX],
    changes: u64,
}

impl Place {
    /// Returns `None` if there are too many lists.
    #[inline]
    pub(super) fn new(lists: &[SubList], changes: u64) -> Option<Self> {
        (lists.len() <= LISTS_MAX).then(|| Place {
            lists: std::array::from_fn(|at| lists.get(at).copied().unwrap_or(SubList::NONE)),
            changes,
        })
    }

    /// The hash needs no key: a collision only causes the search that would be made without it.
    #[inline]
    fn row(&self) -> usize {
        let mix = |hash: u32, list: &SubList| (hash ^ list.bits()).wrapping_mul(0x9e37_79b9);
        self.lists.iter().rfold(0, mix) as usize / (u32::MAX as usize / ROWS + 1)
    }
}

/// What is known about a place.
#[derive(Debug)]
pub(super) enum Row {
    /// One search has ended there. The result is built for the second one.
    Seen,
    Built(Rc<MatchSet>),
    /// The receivers depend on the subject, or there is no memory for them.
    Unfit,
}

#[derive(Debug)]
pub(super) struct CommonResults {
    /// Empty until the first use.
    rows: Vec<Option<(Place, Row)>>,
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

    /// Returns the row of `place`. Returns `None` and remembers the place if it is new.
    #[inline]
    pub(super) fn visit(&mut self, place: &Place) -> Option<&mut Row> {
        let at = place.row();
        if !matches!(self.rows.get(at), Some(Some((known, _))) if known == place) {
            self.replace(place, Row::Seen);
            return None;
        }
        self.rows[at].as_mut().map(|(_, row)| row)
    }

    /// Stores the result of `place`, if it can serve other subjects and there is room.
    pub(super) fn store(&mut self, place: &Place, set: &Rc<MatchSet>) {
        self.replace(place, Row::Unfit);
        if !set.is_filtered() && self.bytes + set.bytes() <= self.bytes_max {
            self.bytes += set.bytes();
            self.replace(place, Row::Built(Rc::clone(set)));
        }
    }

    #[inline(never)]
    fn replace(&mut self, place: &Place, row: Row) {
        self.rows.resize_with(ROWS, || None);
        if let Some((_, Row::Built(set))) = self.rows[place.row()].replace((*place, row)) {
            self.bytes -= set.bytes();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.rows.capacity() * size_of::<Option<(Place, Row)>>()
    }
}
