//! The accounts for which the resolver has asked the other members, and the logins that wait.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use gnatsd_core::auth::AccountTerms;

use crate::auth::jwt::Denial;

/// The rest of a login, which needs the JWT of its account.
pub(super) type Waiter = Box<dyn FnOnce(Result<Arc<AccountTerms>, Denial>) + Send>;

struct Lookup {
    deadline: Instant,
    /// Number of members that have not answered.
    silent: usize,
    waiters: Vec<Waiter>,
}

/// At most one lookup for each account.
#[derive(Default)]
pub(super) struct Lookups {
    by_account: HashMap<Arc<str>, Lookup>,
    deadlines: BTreeSet<(Instant, Arc<str>)>,
}

impl Lookups {
    /// Adds a waiter. Returns whether the lookup is new, so that the `members` must be asked.
    pub(super) fn join(
        &mut self,
        account: &Arc<str>,
        waiter: Option<Waiter>,
        members: usize,
        deadline: Instant,
    ) -> bool {
        let is_new = !self.has(account);
        let lookup = self
            .by_account
            .entry(Arc::clone(account))
            .or_insert_with(|| {
                self.deadlines.insert((deadline, Arc::clone(account)));
                Lookup {
                    deadline,
                    silent: members,
                    waiters: Vec::new(),
                }
            });
        lookup.waiters.extend(waiter);
        is_new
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
    pub(super) fn first(&self) -> Option<&(Instant, Arc<str>)> {
        self.deadlines.first()
    }

    /// Ends the lookup of an account, and returns its waiters.
    pub(super) fn end(&mut self, account: &str) -> Vec<Waiter> {
        let Some((account, lookup)) = self.by_account.remove_entry(account) else {
            return Vec::new();
        };
        self.deadlines.remove(&(lookup.deadline, account));
        lookup.waiters
    }
}
