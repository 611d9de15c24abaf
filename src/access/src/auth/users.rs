//! Configured users, and the look-up by name, nkey or certificate.

use std::collections::HashMap;
use std::sync::Arc;

use gnatsd_core::auth::{Secret, User};
use gnatsd_core::permissions::{Permissions, Rules};

use crate::auth::{Callout, UserEntry};
use crate::tls::PeerNames;

use super::Entry;
use super::certificate::CertificateUsers;
use super::verifier::Digester;

/// Maximum number of distinct permission sets to deduplicate across users. Beyond this limit, users
/// get their own copy, which only costs memory.
const SHARED_MAX: usize = 64;

/// Configured users, indexed by name, nkey and certificate.
///
/// The maps use a keyed hash of the whole name, so lookup time does not reveal how much of a
/// guessed name is correct.
#[derive(Debug, Default)]
pub(super) struct Users {
    by_name: HashMap<Box<str>, Entry>,
    nkeys: HashMap<Box<str>, NkeyUser>,
    /// Index that maps client certificates to users. `None` if certificate mapping is disabled.
    by_certificate: Option<CertificateUsers>,
}

/// User who logs in with an nkey, by signing a nonce.
#[derive(Debug)]
pub(super) struct NkeyUser {
    /// User to authenticate the client as if its signature is valid.
    pub(super) user: Arc<User>,
    /// Public Ed25519 key that verifies the user's signature.
    pub(super) key: [u8; 32],
}

impl Users {
    /// Creates the look-up tables for the configured users. If a name occurs twice, the last entry
    /// applies (gnatsd 1.2.0).
    pub(super) fn new(
        entries: &[UserEntry],
        maps_certificates: bool,
        callout: Option<&Callout>,
        digester: &Digester,
    ) -> Self {
        let mut users = Users::default();
        let mut shared_permissions = SharedPermissions::default();
        for entry in entries {
            let name: Box<str> = entry.name.as_str().into();
            let mut rules = entry.permissions.clone();
            if let Some(callout) = callout {
                callout.protect(
                    entry.account.as_deref(),
                    callout.is_auth_user(&name),
                    &mut rules,
                );
            }
            let user = User {
                name: name.clone(),
                account: entry.account.clone(),
                permissions: rules.map(|rules| shared_permissions.of(&rules)),
                terms: None,
            };
            match entry.nkey {
                Some(key) => {
                    let user = Arc::new(user);
                    users.nkeys.insert(name, NkeyUser { user, key });
                }
                None => {
                    let entry = Entry::new(user, &entry.password, digester);
                    users.by_name.insert(name, entry);
                }
            }
        }
        // If all users have nkeys, certificates are ignored, as in nats-server 2.x.
        if maps_certificates && !users.by_name.is_empty() {
            let passworded = entries.iter().filter(|entry| entry.nkey.is_none());
            users.by_certificate = Some(CertificateUsers::new(
                passworded.map(|entry| entry.name.as_str()),
            ));
        }
        users
    }

    /// Creates the look-up tables for a single user without any restrictions.
    pub(super) fn single(
        name: &str,
        password: &Secret,
        maps_certificates: bool,
        callout: Option<&Callout>,
        digester: &Digester,
    ) -> Self {
        let entry = UserEntry {
            name: name.to_owned(),
            password: password.clone(),
            nkey: None,
            permissions: None,
            transport: None,
            account: None,
        };
        Users::new(&[entry], maps_certificates, callout, digester)
    }

    /// Returns whether any user has an nkey.
    pub(super) fn have_nkeys(&self) -> bool {
        !self.nkeys.is_empty()
    }

    /// Returns whether users are identified by their client certificates.
    pub(super) fn use_certificates(&self) -> bool {
        self.by_certificate.is_some()
    }

    /// Returns the user with this name. Users with an nkey are not included.
    pub(super) fn by_name(&self, name: &str) -> Option<&Entry> {
        self.by_name.get(name)
    }

    /// Returns the user with this encoded public nkey, together with the decoded key.
    pub(super) fn nkey(&self, text: &str) -> Option<&NkeyUser> {
        self.nkeys.get(text)
    }

    /// Looks up a user by encoded public nkey.
    pub(super) fn nkey_user(&self, text: &str) -> Option<&Arc<User>> {
        self.nkey(text).map(|owner| &owner.user)
    }

    /// Returns the user that a client certificate identifies.
    pub(super) fn by_certificate(&self, certificate: &PeerNames) -> Option<&Entry> {
        let by_certificate = self.by_certificate.as_ref()?;
        by_certificate.find(certificate, |name| self.by_name(name))
    }

    /// Returns the bcrypt costs of all hashed passwords, in no particular order.
    pub(super) fn costs(&self) -> Vec<u32> {
        self.by_name.values().filter_map(Entry::cost).collect()
    }
}

/// Compiled permissions, shared by users with the same rules.
#[derive(Default)]
struct SharedPermissions(Vec<Arc<Permissions>>);

impl SharedPermissions {
    fn of(&mut self, rules: &Rules) -> Arc<Permissions> {
        if let Some(known) = self.0.iter().find(|known| known.rules() == rules) {
            return Arc::clone(known);
        }
        let permissions = Arc::new(Permissions::new(rules.clone()));
        if self.0.len() < SHARED_MAX {
            self.0.push(Arc::clone(&permissions));
        }
        permissions
    }
}
