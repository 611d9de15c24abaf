//! Login that requires a bcrypt hash.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Login, Refusal, User};

use super::bcrypt_hash::{BcryptKey, Hash};
use super::pool::{Cancelled, Work};
use super::verifier::{Digest, HashedSecret};

/// Pending bcrypt password check for a login.
///
/// The job owns its data, about 200 bytes regardless of the password length.
pub struct HashJob {
    secret: Arc<HashedSecret>,
    key: BcryptKey,
    /// Digest of the password, which `secret` remembers if the password matches.
    digest: Digest,
    /// [`HashedSecret::confirmations`] at the start of the login.
    confirmations: u64,
    /// Whether the password differs from the accepted one.
    is_guess: bool,
    /// Number that is equal for logins with the same user name and password.
    login_id: u64,
    /// User to authenticate the client as if the password matches. `None` marks a dummy job, which
    /// always fails but takes as long as a real check.
    user: Option<Arc<User>>,
}

impl HashJob {
    /// Creates the check of `password`, whose digest is `digest`. `name` is the digest of the user
    /// name.
    pub(super) fn new(
        secret: Arc<HashedSecret>,
        password: &str,
        digest: Digest,
        name: &Digest,
        user: Option<Arc<User>>,
    ) -> Self {
        HashJob {
            confirmations: secret.confirmations(),
            is_guess: secret.record_guess(&digest),
            secret,
            key: BcryptKey::new(password),
            digest,
            // Without the rotation, all logins whose password is the name would have the number 0.
            login_id: name.number().rotate_left(1) ^ digest.number(),
            user,
        }
    }

    /// Returns a number that is equal for logins with the same user name and password. It only
    /// determines which job waits for which, so a collision lets nobody in.
    pub(super) fn login_id(&self) -> u64 {
        self.login_id
    }

    /// Returns whether the password differs from one that has been accepted for the user. See
    /// [`Refusal::is_guess`].
    pub fn is_guess(&self) -> bool {
        self.is_guess
    }

    /// Estimates the CPU time of the password check: 1 ms at cost 4, doubling with each increment
    /// to 100 ms at cost 11.
    pub(super) fn cpu_time(&self) -> Duration {
        Duration::from_micros(50 << self.hash().cost())
    }

    /// Returns the bcrypt hash that the password is compared with.
    pub(super) fn hash(&self) -> &Hash {
        self.secret.hash()
    }

    /// Returns the user to authenticate the client as if the password matches, or `None` for a
    /// dummy job that always fails.
    pub fn user(&self) -> Option<&Arc<User>> {
        self.user.as_ref()
    }

    /// Verifies the password on the current thread and returns the login result.
    #[cfg(test)]
    pub(super) fn finish(self) -> Login {
        let result = self.run(&mut || Ok(()));
        result.expect("a result without a cancellation")
    }
}

impl Work for HashJob {
    /// Verifies the password and returns the login result. Every wrong password takes the time of a
    /// whole hash.
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        if let Some(login) = self.remembered() {
            return Ok(login);
        }
        let matches = self.hash().matches(&self.key, pause)?;
        Ok(match &self.user {
            Some(user) if matches => {
                self.secret.accept(self.digest);
                Login::Granted(Arc::clone(user))
            }
            _ => Login::Refused(Refusal::default()),
        })
    }

    fn remembered(&self) -> Option<Login> {
        // Only a hash that has ended since the login began lifts a suspension for it.
        let is_accepted = self.secret.accepted()?.equals(&self.digest)
            && self.secret.confirmations() != self.confirmations;
        let user = self.user.as_ref().filter(|_| is_accepted)?;
        Some(Login::Granted(Arc::clone(user)))
    }
}

impl fmt::Debug for HashJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The output does not show whether the user exists.
        f.debug_struct("HashJob")
            .field("hash", self.hash())
            .finish_non_exhaustive()
    }
}
