//! Login settings from the configuration file and the flags.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::accounts::{Accounts, DEFAULT_ACCOUNT, Narrowing};
use gnatsd_core::auth::Secret;
use gnatsd_core::permissions::Rules;

use super::callout::Callout;
use super::connection_type::ConnectionType;
use super::jwt::Trust;
use super::permissions::compile;
use super::verifier::fingerprint;

/// Default timeout for a client to send CONNECT. Source: nats-server 2.x.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// Number of stack bytes to zero when wiping secrets. Well above the stack depth used to process
/// them.
const STACK_BYTES: usize = 64 * 1024;

/// Client authentication settings.
///
/// If several methods are configured, only one applies: a user list takes precedence over a token,
/// and a token over a single user. Source: gnatsd 1.2.0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// Name of the single configured user, or empty if there is none.
    pub user: String,
    /// Password of the single configured user, in clear text or as a bcrypt hash. It is ignored if
    /// `user` is empty.
    pub password: Secret,
    /// Authentication token in clear text or as a bcrypt hash, or empty if there is none.
    pub token: Secret,
    /// Timeout for a client to send CONNECT. If zero, every connection is closed immediately.
    pub timeout: Duration,
    /// Users in configuration order. If a name appears twice, the last entry wins. An empty list
    /// locks out all clients.
    pub users: Option<Vec<UserEntry>>,
    /// Name of the user assigned to clients that send no credentials.
    pub no_auth_user: Option<String>,
    /// Whether clients without credentials enter `$G` as a user without a name, although there is
    /// a list of users. A port that identifies users by certificates does not admit them.
    pub admits_anonymous: bool,
    /// Auth service that decides about the logins of all clients that it does not exempt.
    pub callout: Option<Arc<Callout>>,
    /// Operators whose accounts sign all users. No other way to log in exists beside them.
    pub trust: Option<Arc<Trust>>,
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
            admits_anonymous: false,
            callout: None,
            trust: None,
        }
    }
}

impl Authorization {
    /// Returns whether `verify_and_map` has users to identify: a list, or a single user without a
    /// password. A single user with a password logs in with it, as in nats-server 2.x.
    pub fn can_map_certificates(&self) -> bool {
        self.users.is_some()
            || !self.user.is_empty() && self.password.is_empty() && self.token.is_empty()
    }

    /// Returns the settings for the port of this `kind`, without the users who cannot log in there.
    ///
    /// These are users with other connection types, and users without a password whom the port
    /// neither identifies by a certificate nor has as its `no_auth_user`. Their names alone would
    /// otherwise be enough. If the `no_auth_user` is left out, clients need credentials.
    pub fn for_port(&self, kind: ConnectionType, maps_certificates: bool) -> Authorization {
        let mut port = self.clone();
        if let Some(users) = &mut port.users {
            let is_anonymous = |user: &UserEntry| self.no_auth_user.as_ref() == Some(&user.name);
            let was_listed = users.iter().any(is_anonymous);
            users.retain(|user| {
                let has_proof =
                    user.nkey.is_some() || !user.password.is_empty() || maps_certificates;
                user.may_use(kind) && (has_proof || is_anonymous(user))
            });
            port.no_auth_user
                .take_if(|_| was_listed && !users.iter().any(is_anonymous));
        }
        port
    }

    /// Returns whether nobody has to log in.
    pub fn is_open(&self) -> bool {
        let has_secret = self.users.is_some() || !self.user.is_empty() || !self.token.is_empty();
        !has_secret && self.trust.is_none() && self.callout.is_none()
    }

    /// Returns whether INFO must contain a nonce for clients to sign. As in nats-server, a user
    /// with an nkey counts on each port, because an auth service may check other signatures.
    pub fn wants_nonce(&self) -> bool {
        self.trust.is_some() || self.users.iter().flatten().any(|it| it.nkey.is_some())
    }

    /// Returns settings that admit only `users`. They skip the auth service, whose requests stay
    /// protected from them.
    pub fn replaced_by(&self, users: &[UserEntry]) -> Authorization {
        let mut users = users.to_vec();
        if let Some(callout) = &self.callout {
            for user in &mut users {
                callout.protect(user.account.as_deref(), false, &mut user.permissions);
            }
        }
        Authorization {
            users: Some(users),
            ..Authorization::default()
        }
    }

    /// Returns what connected users may lose if these logins replace the `old` ones.
    pub fn narrowings(&self, old: &Authorization, accounts: &Accounts) -> Vec<Narrowing> {
        let known = old
            .users
            .iter()
            .flatten()
            .map(|it| (&it.name, it.permissions.as_ref()));
        let known: HashMap<_, _> = known.collect();
        let users = self.users.iter().flatten().filter_map(|it| {
            let account = it.account.as_deref().unwrap_or(DEFAULT_ACCOUNT);
            // Without a list, a client had no restrictions, whoever it becomes now.
            let before = known
                .get(&it.name)
                .copied()
                .or(known.is_empty().then_some(None))?;
            Some((account, before, it.permissions.as_ref()?))
        });
        let defaults = self
            .callout
            .iter()
            .flat_map(|it| &it.default_permissions)
            .map(|(account, new)| {
                (
                    &**account,
                    old.callout
                        .as_ref()
                        .and_then(|it| it.default_permissions.get(account)),
                    new,
                )
            });
        let mut changed = Vec::from_iter(
            users
                .chain(defaults)
                .filter(|(_, old, new)| *old != Some(new)),
        );
        changed.dedup();
        let changes = changed.into_iter().filter_map(|(account, old, new)| {
            Some(Narrowing::all(
                accounts,
                accounts.named(account.as_bytes())?,
                old.cloned().map(compile).as_ref(),
                &compile(new.clone()),
            ))
        });
        changes.flatten().collect()
    }

    /// Replaces all plaintext passwords and tokens with fingerprints. A fingerprint is enough to
    /// detect a change on reload, but cannot be used to log in.
    pub fn forget_secrets(&mut self) {
        self.password = fingerprint(&self.password);
        self.token = fingerprint(&self.token);
        for user in self.users.iter_mut().flatten() {
            user.password = fingerprint(&user.password);
        }
        wipe_stack();
    }
}

/// Zeroes the unused stack, where computing a digest leaves fragments of the password.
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
    /// Connection types that the user may use. `None` allows all.
    pub transport: Option<Vec<ConnectionType>>,
    /// Name of the user's account. `None` is `$G`.
    pub account: Option<Arc<str>>,
}

impl UserEntry {
    /// Returns whether the connection types of the user include this `kind`.
    pub fn may_use(&self, kind: ConnectionType) -> bool {
        self.transport
            .as_ref()
            .is_none_or(|types| types.contains(&kind))
    }
}
