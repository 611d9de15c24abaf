//! Table with a number for each subscription id.
//!
//! Ids are dense, so the table is an array. It consists of pages that are allocated on first use.
//! No change therefore takes long, and a few entries need little memory.

use super::subs::SubId;

/// Number of entries in a page.
const PAGE_ENTRIES: usize = 512;

/// Map from subscription ids to values, in which every id initially has the default value.
#[derive(Debug, Default)]
pub(super) struct SubTable<T> {
    pages: Vec<Option<Box<[T; PAGE_ENTRIES]>>>,
}

impl<T: Copy + Default> SubTable<T> {
    /// Returns the value for `id`.
    #[inline]
    pub(super) fn get(&self, id: SubId) -> T {
        let at = id.0 as usize;
        let page = self.pages.get(at / PAGE_ENTRIES).and_then(Option::as_ref);
        page.map_or_else(T::default, |page| page[at % PAGE_ENTRIES])
    }

    /// Sets the value for `id`.
    #[inline]
    pub(super) fn set(&mut self, id: SubId, value: T) {
        let (page, at) = (id.0 as usize / PAGE_ENTRIES, id.0 as usize % PAGE_ENTRIES);
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, || None);
        }
        self.pages[page].get_or_insert_with(|| Box::new([T::default(); PAGE_ENTRIES]))[at] = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_used_pages_are_allocated() {
        let mut table = SubTable::<u32>::default();
        for id in [0, 511, 512, 1_000_000] {
            assert_eq!(table.get(SubId(id)), 0);
            table.set(SubId(id), id + 1);
        }
        let values = [0, 1, 511, 512, 5000, 1_000_000].map(|id| table.get(SubId(id)));
        assert_eq!(values, [1, 0, 512, 513, 0, 1_000_001]);
        assert_eq!(table.pages.iter().flatten().count(), 3);
    }
}
