//! The subjects that users lose when their permissions change while they stay connected.

use std::sync::Arc;

use super::account::Account;
use super::id::AccountId;
use super::import::StreamImport;
use super::spec::Kind;
use crate::permissions::Permissions;
use crate::subject::matches;

/// A change of publish permissions, as the receivers in one account see it. Requests that stay open
/// on a subject that it [removes](Self::removes) must end.
#[derive(Debug)]
pub struct Narrowing {
    account: Arc<str>,
    /// The exported pattern through which the users reach the account, and its local subjects.
    import: Option<(String, StreamImport)>,
    old: Option<Arc<Permissions>>,
    new: Arc<Permissions>,
}

impl Narrowing {
    /// Describes a change for the users' own account, and for each service that it imports.
    pub fn all(
        home: &Account,
        old: Option<&Arc<Permissions>>,
        new: &Arc<Permissions>,
    ) -> Vec<Self> {
        if old.is_some_and(|old| old.rules().publish == new.rules().publish) {
            return Vec::new();
        }
        let services = home
            .spec()
            .imports
            .iter()
            .filter(|it| it.kind == Kind::Service && !it.is_off);
        let imported = services.filter_map(|it| {
            let renaming = StreamImport::new(it, AccountId::DEFAULT).ok()?;
            Some((&it.account, Some((it.subject.clone(), renaming))))
        });
        let ways = imported.chain([(home.name(), None)]);
        ways.map(|(account, import)| Narrowing {
            account: Arc::clone(account),
            import,
            old: old.cloned(),
            new: Arc::clone(new),
        })
        .collect()
    }

    /// Returns the name of the account that receives the requests.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns whether the users could reach `subject` before the change, and no longer can.
    pub fn removes(&self, subject: &[u8]) -> bool {
        let mut buffer = Vec::new();
        let local = match &self.import {
            None => subject,
            Some((pattern, import))
                if matches(pattern.as_bytes(), subject)
                    && import.translate(subject, &mut buffer) =>
            {
                &buffer
            }
            Some(_) => return false,
        };
        !self.new.may_publish(local) && self.old.as_ref().is_none_or(|it| it.may_publish(local))
    }
}
