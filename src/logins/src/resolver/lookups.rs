//! The accounts for which the resolver has asked the other members, and the logins that wait.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use gnatsd_core::time::Time;

struct Lookup<L> {
    deadline: Time,
    /// Number of answers that may still arrive.
    silent: usize,
    waiters: Vec<L>,
}

/// At most one lookup for each account.
pub(super) struct Lookups<L> {
    by_account: HashMap<Arc<str>, Lookup<L>>,
    deadlines: BTreeSet<(Time, Arc<str>)>,
}

impl<L> Lookups<L> {
    pub(super) fn new() -> Self {
        Lookups {
            by_account: HashMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.deadlines.len()
    }

    /// Adds a waiter. Returns whether the `members` must be asked.
    ///
    /// A lookup without a waiter starts again. A new route may have caused it, before the route of
    /// the system account could carry its request.
    pub(super) fn join(
        &mut self,
        account: &Arc<str>,
        waiter: Option<L>,
        members: usize,
        deadline: Time,
    ) -> bool {
        let lookup = self
            .by_account
            .entry(Arc::clone(account))
            .or_insert(Lookup {
                deadline,
                silent: 0,
                waiters: Vec::new(),
            });
        let must_ask = lookup.waiters.is_empty();
        if must_ask {
            self.deadlines
                .remove(&(lookup.deadline, Arc::clone(account)));
            self.deadlines.insert((deadline, Arc::clone(account)));
            lookup.deadline = deadline;
            lookup.silent += members;
        }
        lookup.waiters.extend(waiter);
        must_ask
    }

    pub(super) fn has(&self, account: &str) -> bool {
        self.by_account.contains_key(account)
    }

    /// Counts an answer. Returns whether it was the last one.
    pub(super) fn count_answer(&mut self, account: &str) -> bool {
        self.by_account.get_mut(account).is_some_and(|lookup| {
            lookup.silent -= 1;
            lookup.silent == 0
        })
    }

    /// Returns the lookup that times out first.
    pub(super) fn first(&self) -> Option<&(Time, Arc<str>)> {
        self.deadlines.first()
    }

    /// Ends the lookup of an account, and returns its waiters.
    pub(super) fn end(&mut self, account: &str) -> Vec<L> {
        let Some((account, lookup)) = self.by_account.remove_entry(account) else {
            return Vec::new();
        };
        self.deadlines.remove(&(lookup.deadline, account));
        lookup.waiters
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn first_login_asks_again_and_further_ones_share_its_request() {
        let (mut lookups, account) = (Lookups::new(), Arc::from("A"));
        let early = Time::ZERO;
        let late = early + Duration::from_secs(1);
        assert!(lookups.join(&account, None, 1, early));
        assert!(lookups.join(&account, Some(()), 1, late));
        assert!(!lookups.join(&account, Some(()), 1, late));
        assert_eq!(lookups.first().unwrap().0, late);
        assert_eq!([(); 2].map(|()| lookups.count_answer("A")), [false, true]);
        assert_eq!(lookups.end("A").len(), 2);
        assert!(lookups.first().is_none());
    }
}
