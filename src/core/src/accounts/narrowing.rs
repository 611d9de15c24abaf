//! The subjects that users lose when their permissions change while they stay connected.

use std::sync::Arc;

use super::account::Account;
use super::id::AccountId;
use super::import::StreamImport;
use super::spec::Kind;
use super::{Accounts, SERVICE_CHAIN_MAX};
use crate::permissions::Permissions;
use crate::subject::{matches, overlaps};

/// Number of visited imports from which no further account is followed. Chains can multiply.
const STEPS_MAX: usize = 16 * 1024;

/// A change of publish permissions, as the receivers in one account see it. Requests that stay open
/// on a subject that it [removes](Self::removes) must end.
#[derive(Debug)]
pub struct Narrowing {
    account: Arc<str>,
    /// The imports through which the users reach the account, each with its exported pattern. The
    /// users' own one is the first.
    way: Vec<Arc<(String, StreamImport)>>,
    old: Option<Arc<Permissions>>,
    new: Arc<Permissions>,
}

impl Narrowing {
    /// Describes a change for the users' own account, and for each service that they reach through
    /// imports.
    pub fn all(
        accounts: &Accounts,
        home: &Account,
        old: Option<&Arc<Permissions>>,
        new: &Arc<Permissions>,
    ) -> Vec<Self> {
        if old.is_some_and(|old| old.rules().publish == new.rules().publish) {
            return Vec::new();
        }
        let change = |account: &Arc<str>, way| Narrowing {
            account: Arc::clone(account),
            way,
            old: old.cloned(),
            new: Arc::clone(new),
        };
        let mut all = vec![change(home.name(), Vec::new())];
        let (mut next, mut steps) = (0, 0);
        while let Some(from) = all
            .get(next)
            .filter(|it| it.way.len() <= SERVICE_CHAIN_MAX && steps < STEPS_MAX)
        {
            let (account, way) = (accounts.named(from.account.as_bytes()), from.way.clone());
            next += 1;
            for import in account.iter().flat_map(|it| &it.spec().imports) {
                steps += 1;
                if import.kind == Kind::Service
                    && !import.is_off
                    && let Ok(renaming) = StreamImport::new(import, AccountId::DEFAULT)
                    && way
                        .last()
                        .is_none_or(|last| overlaps(&last.0, renaming.local_pattern()))
                {
                    let hop = Arc::new((import.subject.clone(), renaming));
                    all.push(change(&import.account, [&way[..], &[hop]].concat()));
                }
            }
        }
        all
    }

    /// Returns the name of the account that receives the requests.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns whether the users could reach `subject` before the change, and no longer can.
    pub fn removes(&self, subject: &[u8]) -> bool {
        let mut local = subject.to_vec();
        for (pattern, import) in self.way.iter().rev().map(|it| &**it) {
            let exported = std::mem::take(&mut local);
            if !matches(pattern.as_bytes(), &exported) || !import.translate(&exported, &mut local) {
                return false;
            }
        }
        !self.new.may_publish(&local) && self.old.as_ref().is_none_or(|it| it.may_publish(&local))
    }
}
