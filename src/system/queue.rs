//! Requests that wait for their answers. The accounts take turns.
//!
//! Every user can send requests faster than they are answered. If the queue is full, the account
//! that has the most in it loses its newest ones, so a flood only harms the account that sends it.

use std::collections::{HashMap, VecDeque};

use gnatsd_core::interest::AccountId;

/// Maximum memory of all waiting requests, in bytes.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// Queue of items for each account.
#[derive(Debug)]
pub(super) struct FairQueue<T> {
    lines: HashMap<AccountId, Line<T>>,
    /// The keys of `lines`, in the order in which they are served.
    turns: VecDeque<AccountId>,
    bytes: usize,
}

/// Items of one account with their sizes, oldest first.
#[derive(Debug)]
struct Line<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue {
            lines: HashMap::new(),
            turns: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<T> FairQueue<T> {
    /// Adds an item that holds `heap_bytes` of memory. This may drop items.
    ///
    /// # Cost
    /// Linear in the number of waiting accounts for each dropped item.
    pub(super) fn push(&mut self, account: AccountId, item: T, heap_bytes: usize) {
        let bytes = heap_bytes + size_of::<(T, usize)>();
        let line = self.lines.entry(account).or_insert_with(|| {
            self.turns.push_back(account);
            Line {
                items: VecDeque::with_capacity(1),
                bytes: 0,
            }
        });
        line.items.push_back((item, bytes));
        line.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > BYTES_MAX
            && let Some((&fullest, _)) = self.lines.iter().max_by_key(|(_, line)| line.bytes)
        {
            self.take(fullest, VecDeque::pop_back);
            if !self.lines.contains_key(&fullest) {
                self.turns.retain(|&other| other != fullest);
            }
        }
    }

    /// Removes the oldest item of the account whose turn it is.
    pub(super) fn pop(&mut self) -> Option<T> {
        let account = self.turns.pop_front()?;
        let item = self.take(account, VecDeque::pop_front);
        if self.lines.contains_key(&account) {
            self.turns.push_back(account);
        }
        item
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Removes an item from one `end` of a line, and the line if it is then empty.
    fn take(
        &mut self,
        account: AccountId,
        end: impl FnOnce(&mut VecDeque<(T, usize)>) -> Option<(T, usize)>,
    ) -> Option<T> {
        let line = self.lines.get_mut(&account)?;
        let (item, bytes) = end(&mut line.items)?;
        line.bytes -= bytes;
        self.bytes -= bytes;
        if line.items.is_empty() {
            self.lines.remove(&account);
        } else if line.items.len() < line.items.capacity() / 4 {
            line.items.shrink_to(line.items.capacity() / 2);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn flood_of_one_account_delays_another_by_one_item() {
        let mut queue = FairQueue::default();
        for number in 0..10_000 {
            queue.push(AccountId(1), number, 1000);
        }
        queue.push(AccountId(2), -1, 1000);
        queue.push(AccountId(2), -2, 1000);
        let order: Vec<i32> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order[..6], [0, -1, 1, -2, 2, 3]);
        assert!((2000..2100).contains(&order.len()), "{}", order.len());
    }

    proptest! {
        #[test]
        fn memory_is_bounded_and_each_account_keeps_its_order(
            steps in prop::collection::vec((0..5_u32, 0..BYTES_MAX, any::<bool>()), 0..60),
        ) {
            let (mut queue, mut popped) = (FairQueue::default(), Vec::new());
            for (number, (account, bytes, pops)) in steps.into_iter().enumerate() {
                queue.push(AccountId(account), (account, number), bytes >> account);
                prop_assert!(queue.bytes <= BYTES_MAX);
                prop_assert_eq!(queue.turns.len(), queue.lines.len());
                popped.extend(pops.then(|| queue.pop()).flatten());
            }
            popped.extend(std::iter::from_fn(|| queue.pop()));
            prop_assert!(queue.is_empty() && queue.bytes == 0);
            popped.sort_by_key(|&(account, _)| account);
            prop_assert!(popped.is_sorted());
        }
    }
}
