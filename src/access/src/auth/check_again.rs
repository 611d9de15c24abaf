//! Checks the credentials of logged-in clients after the users have been replaced.

use std::sync::Arc;

use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::{Credentials, Nonce, User};

use super::bcrypt_hash::Hash;
use super::users::Users;
use super::verifier::Verifier;
use super::{Authenticator, Check, Entry, Method, jwt};
use crate::tls::PeerNames;

impl Authenticator {
    /// Applies new options or `accounts` to a user from a JWT. Returns `None` for any other user.
    pub fn renew(&self, user: &Arc<User>, accounts: &Accounts) -> Option<Check> {
        let terms = user.terms.as_ref()?;
        if let Some(callout) = &self.callout {
            // The decision of the auth service holds until its JWT expires.
            return Some(Check::Granted(callout.renew(user)));
        }
        let check = |user: &Arc<User>| {
            let account = user
                .account
                .as_ref()
                .and_then(|it| accounts.named(it.as_bytes())?.terms());
            jwt::check_again(user, account.map(Arc::as_ref))
        };
        let sentinel = terms.sentinel.as_ref().map(check).transpose();
        Some(
            sentinel
                .and_then(|_| check(user))
                .map_or_else(Check::Refused, Check::Granted),
        )
    }

    /// Re-authenticates a client that is logged in as `user` after a configuration reload.
    ///
    /// `previous` is the authenticator that was in use before the reload. See
    /// [`check`](Self::check) for the other arguments.
    ///
    /// The result is the same as for a new login, but signatures are not verified again, and bcrypt
    /// runs only if the configured hash has changed. This keeps reloads cheap even with many
    /// clients.
    pub fn check_again(
        &self,
        previous: Option<&Authenticator>,
        user: &Arc<User>,
        shown: &Credentials,
        nonce: Option<&Nonce>,
        certificate: Option<&PeerNames>,
    ) -> Check {
        if self.has_granted(user) {
            // The users have not been replaced since the login.
            return Check::Granted(Arc::clone(user));
        }
        let Some(previous) = previous else {
            return self.check(shown, nonce, certificate);
        };
        if let (Method::Users(old), Method::Users(new)) = (&previous.method, &self.method)
            && new.have_nkeys()
            && let Some(nkey) = shown.nkey.as_deref()
            && old
                .nkey_user(nkey)
                .is_some_and(|old| Arc::ptr_eq(old, user))
        {
            let owner = new.nkey_user(nkey).map(Arc::clone);
            return owner.map_or(Check::refused(None), Check::Granted);
        }
        match self.check(shown, nonce, certificate) {
            Check::Hash(job) => match job.user() {
                // The job would only delay the refusal. This hides which users exist, but the
                // client knows that this one existed.
                None => Check::refused(None),
                Some(new)
                    if previous.has_token() == self.has_token()
                        && previous.hash_of(user) == Some(job.hash()) =>
                {
                    Check::Granted(Arc::clone(new))
                }
                Some(_) => Check::Hash(job),
            },
            check => check,
        }
    }

    /// Returns whether clients authenticate with a token rather than a password.
    fn has_token(&self) -> bool {
        matches!(self.method, Method::Token(_))
    }

    /// Returns the hashed password of a user, or `None` if the user has none or belongs to another
    /// authenticator.
    fn hash_of(&self, user: &Arc<User>) -> Option<&Hash> {
        match &self.entry_of(user)?.verifier {
            Verifier::Hash(secret) => Some(secret.hash()),
            Verifier::Text(_) | Verifier::Unmatchable => None,
        }
    }

    /// Returns whether this authenticator has logged a client in as `user`.
    fn has_granted(&self, user: &Arc<User>) -> bool {
        let is_nkey_user = |users: &Users| {
            let owner = users.nkey_user(&user.name);
            owner.is_some_and(|own| Arc::ptr_eq(own, user))
        };
        self.entry_of(user).is_some()
            || matches!(&self.method, Method::Users(users) if is_nkey_user(users))
    }

    /// Returns the entry of a user with a password or token. Returns `None` if the user belongs to
    /// another authenticator.
    fn entry_of(&self, user: &Arc<User>) -> Option<&Entry> {
        let entry = match &self.method {
            Method::Open(_) | Method::Operator => None,
            Method::Token(entry) => Some(entry),
            Method::Route(login) => Some(&login.entry),
            Method::Users(users) => users.by_name(&user.name),
        };
        entry.filter(|entry| Arc::ptr_eq(&entry.user, user))
    }
}
