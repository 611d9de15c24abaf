//! Sorting of long lists, during which other tasks get their turn.

use std::ops::Range;

use super::Runtime;

/// Most items that are sorted without a pause.
const STEP_ITEMS_MAX: usize = 2048;

/// Work of one comparison.
const COMPARISON_WORK: usize = 2;

impl Runtime {
    /// Fills the places `wanted` with the items that a sort puts there. The keys must be distinct.
    pub(crate) async fn sort_part<T, K: Ord>(
        &self,
        items: &mut [T],
        wanted: Range<usize>,
        key: impl Fn(&T) -> K,
    ) {
        let mut unsorted = Vec::from_iter(Some(0..items.len()));
        while let Some(range) = unsorted.pop() {
            if range.start.max(wanted.start) >= range.end.min(wanted.end) {
                continue;
            }
            let part = &mut items[range.clone()];
            if part.len() <= STEP_ITEMS_MAX {
                part.sort_unstable_by_key(&key);
                let comparisons = part.len() * part.len().ilog2() as usize;
                self.pace(comparisons * COMPARISON_WORK).await;
                continue;
            }
            // A client cannot foresee the pivot, so no order of the items makes the sort slow.
            let pivot = key(&part[self.random() as usize % part.len()]);
            let mut lower = 0;
            for place in 0..part.len() {
                if key(&part[place]) < pivot {
                    part.swap(lower, place);
                    lower += 1;
                }
                self.pace(COMPARISON_WORK).await;
            }
            let border = range.start + lower;
            unsorted.extend([range.start..border, border..range.end]);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::services::test_support::{account_on, run};
    use crate::simulated::SimulatedDisk;

    #[test]
    fn wanted_places_are_sorted() {
        let account = account_on("test", 1);
        let runtime = account.runtime();
        for wanted in [0..20_000, 0..1, 7000..13_000, 20_000..20_000] {
            let mut items = Vec::from_iter((0..20_000).map(|number| number * 7919 % 20_000));
            let sort = runtime.sort_part(&mut items, wanted.clone(), |item| *item);
            run(runtime, &SimulatedDisk::new(1), sort);
            assert_eq!(items[wanted.clone()], Vec::from_iter(wanted));
        }
    }
}
