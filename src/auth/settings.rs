//! Login settings from the configuration file and the flags.

use std::time::Duration;

use gnatsd_core::auth::Secret;
use gnatsd_core::permissions::Rules;

use super::verifier::fingerprint;

/// Default time that a client has to send CONNECT. Source: gnatsd 1.2.0.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// Number of stack bytes to overwrite. This is well above what earlier function calls have used.
const STACK_BYTES: usize = 64 * 1024;

/// Credentials that clients need to log in.
///
/// The file and the flags may set several methods. Only one applies: the list of users if there is
/// one, else the token, else the single user. Source: gnatsd 1.2.0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// Name of the single configured user, or empty if there is none.
    pub user: String,
    /// Password of the single configured user, in clear text or as a bcrypt hash. It is ignored if
    /// `user` is empty.
    pub password: Secret,
    /// Authentication token in clear text or as a bcrypt hash, or empty if there is none.
    pub token: Secret,
    /// Time that a client has to send CONNECT. With zero, every connection is closed at once.
    pub timeout: Duration,
    /// Configured users, in the order of the configuration. If a name occurs twice, the last entry
    /// applies. With an empty list, no client can log in.
    pub users: Option<Vec<UserEntry>>,
    /// Name of the configured user as which clients without credentials are logged in.
    pub no_auth_user: Option<String>,
}

impl Default for Authorization {
    fn default() -> Self {
        Authorization {
            user: String::new(),
            password: Secret::default(),
            token: Secret::default(),
            timeout: TIMEOUT_DEFAULT,
            users: None,
            no_auth_user: None,
        }
    }
}

impl Authorization {
    /// Replaces all passwords and tokens in clear text by fingerprints. They show whether a reload
    /// changes a password, but nobody can log in with them.
    pub fn forget_secrets(&mut self) {
        self.password = fingerprint(&self.password);
        self.token = fingerprint(&self.token);
        for user in self.users.iter_mut().flatten() {
            user.password = fingerprint(&user.password);
        }
        wipe_stack();
    }
}

/// Overwrites what earlier functions have left on the stack. The computation of a digest leaves a
/// part of the password there.
#[inline(never)]
fn wipe_stack() {
    std::hint::black_box([0_u8; STACK_BYTES]);
}

/// User in the configuration, with credentials and permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEntry {
    /// User name, encoded public nkey or, with `verify_and_map`, a name in the client certificate.
    pub name: String,
    /// Password in clear text or as a bcrypt hash. It is empty for users with an nkey or a
    /// certificate.
    pub password: Secret,
    /// Public Ed25519 key of a user with an nkey.
    pub nkey: Option<[u8; 32]>,
    /// Permissions of the user, including `default_permissions`. `None` means no restrictions.
    pub permissions: Option<Rules>,
}
