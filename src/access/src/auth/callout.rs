//! The settings of the auth callout: which logins its service decides, and which users result.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_core::accounts::{Accounts, DEFAULT_ACCOUNT};
use gnatsd_core::auth::{Origin, User};
use gnatsd_core::permissions::Rules;
use gnatsd_core::time::Time;

use super::jwt::{Admission, Denial};
use super::permissions::{compile, protect_requests, with_rules};

/// Content of the `auth_callout` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callout {
    /// Public account nkey that signs the answers.
    pub issuer: String,
    /// Name of the account in which the requests are published.
    pub account: String,
    /// Names and nkeys of the configured users that log in without the service.
    pub auth_users: Vec<String>,
    /// Public X25519 key of the service. With it, the requests are sealed.
    pub xkey: Option<[u8; 32]>,
    /// Accounts whose configured users need the service, too. An empty list means all.
    pub allowed_accounts: Vec<String>,
    /// The `default_permissions` of each account that has some. Only these can change at a reload.
    pub default_permissions: BTreeMap<Arc<str>, Rules>,
}

impl Callout {
    /// Returns whether two settings are equal, except for their default permissions.
    pub fn has_same_block(&self, other: &Callout) -> bool {
        let default_permissions = other.default_permissions.clone();
        Callout {
            default_permissions,
            ..self.clone()
        } == *other
    }

    pub(super) fn is_auth_user(&self, name: &str) -> bool {
        self.auth_users.iter().any(|own| own == name)
    }

    /// Returns whether a configured user logs in without the service.
    pub(super) fn exempts(&self, user: &User) -> bool {
        let listed = &self.allowed_accounts;
        let is_unlisted =
            |account: &str| !listed.is_empty() && listed.iter().all(|it| it != account);
        self.is_auth_user(&user.name) || user.account.as_deref().is_some_and(is_unlisted)
    }

    /// Protects the requests from a user, if it is in their account.
    pub(super) fn protect(
        &self,
        account: Option<&str>,
        is_auth_user: bool,
        rules: &mut Option<Rules>,
    ) {
        if account.unwrap_or(DEFAULT_ACCOUNT) == self.account {
            protect_requests(rules, is_auth_user);
        }
    }

    /// Returns the user for a client that the service has admitted at the time `now`.
    ///
    /// # Errors
    /// Returns an error if the account is not among `accounts`.
    pub fn new_user(
        &self,
        admission: Admission,
        accounts: &Accounts,
        now: Time,
    ) -> Result<User, Denial> {
        let Admission {
            name,
            account,
            mut label,
            rights,
        } = admission;
        // The name of the user differs if that of the JWT repeats a secret.
        if label.name != name {
            label.name.clear();
        }
        // With `no_system_account`, the streams still have such an account for themselves.
        let hidden = accounts
            .system()
            .filter(|_| !accounts.has_system_services());
        let found = accounts
            .named(account.as_bytes())
            .filter(|it| hidden.is_none_or(|hidden| hidden.id() != it.id()));
        let found =
            found.ok_or_else(|| Denial::fault("user JWT: aud is no account").quoting(&account))?;
        let account = (account != DEFAULT_ACCOUNT).then(|| Arc::clone(found.name()));
        Ok(User {
            name: name.into(),
            terms: Some(rights.terms(
                Origin {
                    label,
                    ..Origin::default()
                },
                now,
            )),
            permissions: self.rules(account.as_deref(), rights.rules).map(compile),
            account,
        })
    }

    /// Returns an admitted user after a reload, which may have changed the default permissions.
    pub(super) fn renew(&self, user: &Arc<User>) -> Arc<User> {
        if user
            .terms
            .as_ref()
            .is_some_and(|it| it.uses_default_permissions)
        {
            return with_rules(user, self.rules(user.account.as_deref(), None));
        }
        Arc::clone(user)
    }

    /// Returns the permissions of an admitted user whose JWT has the permissions `own`.
    fn rules(&self, account: Option<&str>, own: Option<Rules>) -> Option<Rules> {
        let default = self
            .default_permissions
            .get(account.unwrap_or(DEFAULT_ACCOUNT));
        let mut rules = own.or_else(|| default.cloned());
        self.protect(account, false, &mut rules);
        rules
    }
}
