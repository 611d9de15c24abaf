//! Login that requires a bcrypt hash.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Login, Refusal, User};

use super::bcrypt_hash::{BcryptKey, Hash};
use super::pool::{Cancelled, Work};

/// Pending bcrypt password check for a login.
///
/// The job owns its data, about 100 bytes regardless of the password length.
pub struct HashJob {
    hash: Arc<Hash>,
    key: BcryptKey,
    /// User to authenticate the client as if the password matches. `None` marks a dummy job, which
    /// always fails but takes as long as a real check.
    user: Option<Arc<User>>,
}

impl HashJob {
    pub(super) fn new(hash: Arc<Hash>, password: &str, user: Option<Arc<User>>) -> Self {
        HashJob {
            key: BcryptKey::new(password),
            hash,
            user,
        }
    }

    /// Estimates the CPU time of the password check: 1 ms at cost 4, doubling with each increment
    /// to 100 ms at cost 11.
    pub(super) fn cpu_time(&self) -> Duration {
        Duration::from_micros(50 << self.hash.cost())
    }

    /// Returns the bcrypt hash that the password is compared with.
    pub(super) fn hash(&self) -> &Hash {
        &self.hash
    }

    /// Returns the user to authenticate the client as if the password matches, or `None` for a
    /// dummy job that always fails.
    pub(super) fn user(&self) -> Option<&Arc<User>> {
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
    /// Verifies the password and returns the login result. The running time does not depend on the
    /// password.
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        let matches = self.hash.matches(&self.key, pause)?;
        Ok(match &self.user {
            Some(user) if matches => Login::Granted(Arc::clone(user)),
            _ => Login::Refused(Refusal::default()),
        })
    }
}

impl fmt::Debug for HashJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The output does not show whether the user exists.
        f.debug_struct("HashJob")
            .field("hash", &self.hash)
            .finish_non_exhaustive()
    }
}
