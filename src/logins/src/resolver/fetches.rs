//! The requests that the resolver `URL` has to send to its account server.

use std::collections::BTreeSet;
use std::mem;

use super::interface::Key;

/// Most running requests for which no login waits.
const RUNNING_MAX: usize = 16;

/// An account stays here until the account server has answered for it.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    /// Requests of logins, which are sent at once.
    urgent: Vec<Key>,
    due: BTreeSet<Key>,
    /// The requests that were due, and have no answer yet.
    running: BTreeSet<Key>,
    /// Accounts in use whose last request has failed.
    failed: BTreeSet<Key>,
    error: Option<String>,
}

impl Fetches {
    pub(super) fn add(&mut self, account: &Key, is_urgent: bool) {
        match is_urgent {
            true => self.urgent.push(account.clone()),
            false => drop(self.due.insert(account.clone())),
        }
    }

    /// Repeats the failed requests, unless others still wait for their turn.
    pub(super) fn retry(&mut self) {
        if self.due.is_empty() {
            self.due = &self.failed - &self.running;
        }
    }

    /// Removes and returns the requests to send now.
    pub(super) fn take(&mut self) -> Vec<Key> {
        let room = RUNNING_MAX - self.running.len();
        let next = self.due.extract_if(.., |it| !self.running.contains(it));
        let mut next = Vec::from_iter(next.take(room));
        self.running.extend(next.iter().cloned());
        next.splice(..0, mem::take(&mut self.urgent));
        next
    }

    /// Notes the end of a request. Strangers can name any account, so a failed one is repeated only
    /// if its account `is_used`.
    pub(super) fn end(&mut self, account: &Key, error: Option<&String>, is_used: bool) {
        self.running.remove(account);
        match error.is_some() && is_used {
            true => self.failed.insert(account.clone()),
            false => self.failed.remove(account),
        };
        if error.is_some() || self.failed.is_empty() {
            self.error = error.cloned();
        }
    }

    /// Returns why a request has failed, until all that matter have succeeded.
    pub(super) fn error(&self) -> Option<&String> {
        self.error.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_account_is_asked_for_until_it_has_an_answer() {
        let mut fetches = Fetches::default();
        let accounts = Vec::from_iter((0..40).map(|it| Key::from(format!("A{it:02}"))));
        accounts.iter().for_each(|it| fetches.add(it, false));
        let first = fetches.take();
        assert_eq!(first, accounts[..RUNNING_MAX]);
        fetches.add(&"B".into(), true);
        assert_eq!(fetches.take(), ["B".into()]);
        let error = "down".to_owned();
        fetches.end(&"B".into(), Some(&error), false);
        first
            .iter()
            .for_each(|it| fetches.end(it, Some(&error), true));
        let mut answered = BTreeSet::new();
        for _ in 0..3 {
            assert_eq!(fetches.error(), Some(&error));
            fetches.retry();
            for account in fetches.take() {
                fetches.end(&account, None, true);
                assert!(answered.insert(account));
            }
        }
        assert_eq!(Vec::from_iter(answered), accounts);
        assert_eq!(fetches.error(), None);
    }
}
