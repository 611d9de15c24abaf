//! Authentication of clients: checks their credentials against the configured users.
//!
//! A shard passes the credentials of a client to [`Authenticator::check`] and the result to the
//! engine. If a password must be compared by bcrypt, the result is a [`HashJob`], which runs on a
//! [`HashPool`] and never on a shard. This module does not depend on connections or the protocol.
//! No other module uses the crates `bcrypt` and `blowfish`. An accepted password is remembered as a
//! digest, so that further logins with it need no job unless many other passwords have been tried.
//!
//! The response time does not depend on the configured users. Secrets are compared by keyed digests
//! (see `verifier`), and a refusal takes equally long whether or not the user exists.

mod bcrypt_hash;
mod callout;
mod certificate;
mod check_again;
mod connection_type;
mod distinguished_name;
mod exchange;
pub mod fuzzing;
mod hash_job;
pub mod jwt;
mod new_password;
pub mod nkey;
mod permissions;
mod pool;
mod route;
mod settings;
mod signer;
mod users;
mod verifier;
mod xkey;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod timing;

use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use gnatsd_core::auth::{AuthRules, Credentials, NONCE_LEN, Nonce, Refusal, Secret, User};
use gnatsd_host::random::random_bytes;

use crate::tls::PeerNames;

pub use bcrypt_hash::{is_hash, is_valid_hash};
pub use callout::Callout;
pub use connection_type::ConnectionType;
pub use exchange::{Exchange, PendingClient};
pub use hash_job::HashJob;
pub use new_password::{hash_password, random_password};
pub use pool::{HashPool, PeerState, client_network};
pub use route::RouteNames;
pub use settings::{Authorization, UserEntry};
pub use signer::Signer;

use bcrypt_hash::Hash;
use route::RouteLogin;
use users::Users;
use verifier::{Digest, Digester, HashedSecret, Verifier};

/// Number of random bytes in the nonce that a client signs. Source: nats-server 2.x, `nonceRawLen`.
const NONCE_BYTES: usize = 11;
const _: () = assert!((NONCE_BYTES * 8).div_ceil(6) == NONCE_LEN);

/// Public key for checking the signatures of unknown nkey users, so that refusing them takes as
/// long as refusing known ones.
///
/// The key is from the first test in RFC 8032. Anyone can sign with it, which does no harm because
/// unknown users are always refused.
const DUMMY_KEY: [u8; 32] = [
    0xd7, 0x5a, 0x98, 0x01, 0x82, 0xb1, 0x0a, 0xb7, 0xd5, 0x4b, 0xfe, 0xd3, 0xc9, 0x64, 0x07, 0x3a,
    0x0e, 0xe1, 0x72, 0xf3, 0xda, 0xa6, 0x23, 0x25, 0xaf, 0x02, 0x1a, 0x68, 0xf7, 0x07, 0x51, 0x1a,
];

/// Debug message logged when an nkey login has no signature. Source: nats-server 2.x.
const SIGNATURE_MISSING: &str = "Signature missing";
/// Debug message logged when a signature is not valid base64. Source: nats-server 2.x.
const SIGNATURE_NOT_BASE64: &str = "Signature not valid base64";
/// Debug message logged when a nonce signature fails verification. Source: nats-server 2.x.
const SIGNATURE_NOT_VERIFIED: &str = "Signature not verified";
/// Debug message logged when users are identified by certificate but the client presented none.
/// Source: nats-server 2.x.
const CERTIFICATE_MISSING: &str = "User required in cert, no TLS connection state";
/// Debug message logged when a client certificate matches no user. nats-server 2.x also logs the
/// certificate's subject.
const CERTIFICATE_UNKNOWN: &str = "User in cert not found";

/// Result of checking a client's credentials.
#[derive(Debug)]
pub enum Check {
    /// The client authenticated successfully as the given user.
    Granted(Arc<User>),
    /// The login was refused.
    Refused(Refusal),
    /// The password must be verified with bcrypt. This takes milliseconds to seconds, so the job
    /// must not run on a shard thread.
    Hash(HashJob),
    /// The auth service must decide.
    Callout,
    /// The signatures of a JWT must be verified, which no shard does.
    Jwt,
}

impl Check {
    fn refused(detail: Option<&'static str>) -> Self {
        Check::Refused(Refusal {
            detail,
            ..Refusal::default()
        })
    }
}

/// Checks the credentials of clients against the configured users. One instance serves all shards
/// (threads).
#[derive(Debug)]
pub struct Authenticator {
    method: Method,
    digester: Digester,
    /// Placeholder digest to compare against when there is no configured password, so that failed
    /// logins take constant time.
    dummy_digest: Digest,
    /// bcrypt costs of all hashed passwords. A failed login that involves no real hash computes a
    /// dummy hash at one of these costs, so that its timing reveals nothing.
    costs: Vec<u32>,
    rules: AuthRules,
    callout: Option<Arc<Callout>>,
    /// The `no_auth_user`, also if it needs the auth service.
    no_auth_user: Option<Arc<User>>,
}

/// How clients authenticate.
///
/// Exactly one method applies: a user list takes precedence over a token, and a token over a single
/// user. Source: gnatsd 1.2.0.
#[derive(Debug)]
enum Method {
    /// No login is required. Every client is treated as this user.
    Open(Arc<User>),
    /// Clients log in as one of the configured users. Also used for a single user.
    Users(Users),
    /// Clients log in with a shared token.
    Token(Entry),
    /// Other servers log in with the names in their certificates.
    Route(RouteLogin),
    /// Clients log in with a JWT.
    Operator,
}

/// User together with the password or token that a client must present.
#[derive(Debug)]
struct Entry {
    user: Arc<User>,
    verifier: Verifier,
    /// Whether a password is configured for the user. Without one, a client certificate that
    /// identifies the user is sufficient.
    has_password: bool,
}

impl Entry {
    fn new(user: User, secret: &Secret, digester: &Digester) -> Self {
        Entry {
            user: Arc::new(user),
            verifier: Verifier::new(secret, digester),
            has_password: !secret.is_empty(),
        }
    }

    fn cost(&self) -> Option<u32> {
        match &self.verifier {
            Verifier::Hash(secret) => Some(secret.hash().cost()),
            Verifier::Text(_) | Verifier::Unmatchable => None,
        }
    }
}

impl Authenticator {
    /// Creates an authenticator for the configured users.
    ///
    /// If `maps_certificates` is set, users are identified by their client certificates; see
    /// [`Authorization::can_map_certificates`]. Users with an nkey must still sign the nonce.
    ///
    /// # Errors
    /// Returns the same error message as nats-server 2.x if `no_auth_user` is not a listed user.
    ///
    /// # Panics
    /// Panics if the system's random number generator fails.
    pub fn new(
        authorization: &Authorization,
        maps_certificates: bool,
    ) -> Result<Authenticator, String> {
        let digester = Digester::new();
        let method = Method::new(authorization, maps_certificates, &digester);
        let anonymous = match authorization.no_auth_user.as_deref() {
            None | Some("") => {
                let is_admitted = authorization.admits_anonymous && !maps_certificates;
                is_admitted.then(|| Arc::new(unnamed_user()))
            }
            Some(name) => method.anonymous(name)?,
        };
        let callout = authorization.callout.clone();
        let no_auth_user = anonymous.clone();
        let anonymous = anonymous.filter(|user| callout.as_ref().is_none_or(|it| it.exempts(user)));
        Ok(Authenticator {
            dummy_digest: digester.digest(""),
            costs: method.costs(),
            rules: AuthRules {
                is_required: !matches!(method, Method::Open(_)) || callout.is_some(),
                has_users: authorization.users.is_some() || callout.is_some(),
                timeout: authorization.timeout,
                anonymous,
            },
            method,
            callout,
            no_auth_user,
            digester,
        })
    }

    /// Puts every peer into `account`. Does nothing if a login is required.
    pub fn admit_all_into(&mut self, account: &Arc<str>) {
        if !self.rules.is_required {
            let user = Arc::new(User {
                account: Some(Arc::clone(account)),
                ..unnamed_user()
            });
            self.rules.is_required = true;
            self.rules.anonymous = Some(Arc::clone(&user));
            self.method = Method::Open(user);
        }
    }

    /// Returns the login settings that the shards need.
    pub fn rules(&self) -> AuthRules {
        self.rules.clone()
    }

    /// Checks a client's credentials.
    ///
    /// `nonce` is the nonce sent to the client, and `certificate` holds the names from its verified
    /// certificate. Methods are tried in the same order as in nats-server 2.x: `no_auth_user`,
    /// nkey, certificate, password.
    ///
    /// # Cost
    /// About 1 µs, or 50 µs with a signature, whether or not the user exists. If other users have
    /// hashed passwords, even rejecting a plaintext password may require a [`HashJob`].
    pub fn check(
        &self,
        shown: &Credentials,
        nonce: Option<&Nonce>,
        certificate: Option<&PeerNames>,
    ) -> Check {
        if let Some(anonymous) = &self.rules.anonymous
            && shown.is_empty()
        {
            return Check::Granted(Arc::clone(anonymous));
        }
        if let Some(callout) = &self.callout {
            let mut names = [&shown.user, &shown.nkey].into_iter().flatten();
            match self.claimed_user(shown, certificate) {
                Some(user) if callout.exempts(user) => {
                    return match self.check_configured(shown, nonce, certificate) {
                        Check::Refused(_) if self.asks_service_about(user) => Check::Callout,
                        check => check,
                    };
                }
                // This port does not admit that auth user.
                None if names.any(|name| callout.is_auth_user(name)) => {
                    return Check::refused(None);
                }
                _ => return Check::Callout,
            }
        }
        self.check_configured(shown, nonce, certificate)
    }

    /// Returns whether the auth service decides about a client that fails to log in as `user`.
    pub fn asks_service_about(&self, user: &User) -> bool {
        self.callout
            .as_ref()
            .is_some_and(|it| !it.is_auth_user(&user.name))
    }

    /// Sets the user that the auth service learns: that of the `certificate`, or the
    /// `no_auth_user`. No client can claim a name that stands for another certificate.
    pub fn name_for_service(&self, shown: &mut Credentials, certificate: Option<&PeerNames>) {
        let user = match &self.method {
            Method::Users(users) if users.use_certificates() => {
                shown.user.take_if(|name| users.by_name(name).is_some());
                certificate
                    .and_then(|it| users.by_certificate(it))
                    .map(|it| &it.user)
            }
            _ => self.no_auth_user.as_ref().filter(|_| shown.is_empty()),
        };
        if let Some(user) = user {
            shown.user = Some(user.name.clone());
        }
    }

    /// Checks a client against the configured users alone.
    fn check_configured(
        &self,
        shown: &Credentials,
        nonce: Option<&Nonce>,
        certificate: Option<&PeerNames>,
    ) -> Check {
        let password = shown.password.as_ref();
        match &self.method {
            Method::Open(user) => Check::Granted(Arc::clone(user)),
            Method::Operator => Check::Jwt,
            Method::Token(entry) => self.check_secret(Some(entry), "", shown.token.as_ref()),
            Method::Route(login) => self.check_route(login, shown, certificate),
            Method::Users(users) => {
                if let Some(nkey) = claimed_nkey(users, shown) {
                    return check_signature(users, nkey, shown.signature.as_ref(), nonce);
                }
                if users.use_certificates() {
                    return self.check_certificate(users, certificate, password);
                }
                match shown.user.as_deref() {
                    // No user has an empty name, so this refusal may be faster than others.
                    None | Some("") => Check::refused(None),
                    Some(name) => self.check_secret(users.by_name(name), name, password),
                }
            }
        }
    }

    /// Returns the configured user whose proof [`check`](Self::check) would demand.
    fn claimed_user(
        &self,
        shown: &Credentials,
        certificate: Option<&PeerNames>,
    ) -> Option<&Arc<User>> {
        let Method::Users(users) = &self.method else {
            return None;
        };
        let entry = match claimed_nkey(users, shown) {
            Some(nkey) => return users.nkey_user(nkey),
            None if users.use_certificates() => users.by_certificate(certificate?),
            None => users.by_name(shown.user.as_deref()?),
        };
        entry.map(|entry| &entry.user)
    }

    /// Authenticates a client by its verified certificate. As in nats-server 2.x, a password is
    /// required only if the matching user has one.
    fn check_certificate(
        &self,
        users: &Users,
        certificate: Option<&PeerNames>,
        password: Option<&Secret>,
    ) -> Check {
        let Some(certificate) = certificate else {
            return Check::refused(Some(CERTIFICATE_MISSING));
        };
        match users.by_certificate(certificate) {
            None => Check::refused(Some(CERTIFICATE_UNKNOWN)),
            Some(entry) if entry.has_password => {
                self.check_secret(Some(entry), &entry.user.name, password)
            }
            Some(entry) => Check::Granted(Arc::clone(&entry.user)),
        }
    }

    /// Verifies a client's password or token against the configured user `entry`.
    ///
    /// `entry` is `None` if no user is called `name`. The login then fails, but takes the same
    /// amount of work.
    fn check_secret(&self, entry: Option<&Entry>, name: &str, shown: Option<&Secret>) -> Check {
        let shown = shown.map_or("", Secret::reveal);
        let digest = self.digester.digest(shown);
        let verifier = entry.map_or(&Verifier::Unmatchable, |entry| &entry.verifier);
        let expected = match verifier {
            Verifier::Text(expected) => Some(expected),
            Verifier::Hash(secret) => secret.accepted().filter(|_| !secret.is_suspended()),
            Verifier::Unmatchable => None,
        };
        let is_equal = digest.equals(expected.unwrap_or(&self.dummy_digest)) && expected.is_some();
        if let (Some(entry), true) = (entry, is_equal) {
            return Check::Granted(Arc::clone(&entry.user));
        }
        let name = self.digester.digest(name);
        let (secret, user) = match (entry, verifier) {
            (Some(entry), Verifier::Hash(secret)) => {
                (Arc::clone(secret), Some(Arc::clone(&entry.user)))
            }
            // If any user has a hashed password, the refusal follows a dummy hash. The name selects
            // its cost, so that repeated attempts take the same time, as they do for a real user.
            _ => match name.pick(&self.costs) {
                Some(&cost) => (HashedSecret::new(Hash::dummy(cost)), None),
                None => return Check::refused(None),
            },
        };
        Check::Hash(HashJob::new(secret, shown, digest, &name, user))
    }
}

impl Method {
    fn new(authorization: &Authorization, maps_certificates: bool, digester: &Digester) -> Self {
        let callout = authorization.callout.as_deref();
        if authorization.trust.is_some() {
            Method::Operator
        } else if let Some(entries) = &authorization.users {
            Method::Users(Users::new(entries, maps_certificates, callout, digester))
        } else if !authorization.token.is_empty() {
            Method::Token(Entry::new(unnamed_user(), &authorization.token, digester))
        } else if !authorization.user.is_empty() {
            let name = authorization.user.as_str();
            let maps = maps_certificates && authorization.can_map_certificates();
            Method::Users(Users::single(
                name,
                &authorization.password,
                maps,
                callout,
                digester,
            ))
        } else {
            Method::Open(Arc::new(unnamed_user()))
        }
    }

    /// Returns the user for clients that send no credentials (`no_auth_user`), or `None` if
    /// certificates identify the clients.
    fn anonymous(&self, name: &str) -> Result<Option<Arc<User>>, String> {
        let Method::Users(users) = self else {
            return Err(format!(
                "no_auth_user: \"{name}\" present, but users/nkeys are not defined"
            ));
        };
        match (users.nkey_user(name), users.by_name(name)) {
            (Some(user), _) => Ok(Some(Arc::clone(user))),
            (None, Some(_)) if users.use_certificates() => Ok(None),
            (None, Some(entry)) => Ok(Some(Arc::clone(&entry.user))),
            (None, None) => Err(format!(
                "no_auth_user: \"{name}\" not present as user or nkey in authorization block or account configuration"
            )),
        }
    }

    fn costs(&self) -> Vec<u32> {
        match self {
            Method::Users(users) => users.costs(),
            // Without user names, there is nothing that response times could disclose.
            Method::Open(_) | Method::Token(_) | Method::Route(_) | Method::Operator => Vec::new(),
        }
    }
}

/// Returns a user of `$G` without a name and without restrictions.
fn unnamed_user() -> User {
    User {
        name: "".into(),
        permissions: None,
        account: None,
        terms: None,
    }
}

/// Returns the nkey that a client has sent. It is ignored if no user has one.
fn claimed_nkey<'a>(users: &Users, shown: &'a Credentials) -> Option<&'a str> {
    shown
        .nkey
        .as_deref()
        .filter(|text| users.have_nkeys() && !text.is_empty())
}

/// Checks that a client has signed the nonce with the private key of this `nkey`.
fn check_signature(
    users: &Users,
    nkey: &str,
    signature: Option<&Secret>,
    nonce: Option<&Nonce>,
) -> Check {
    let owner = users.nkey(nkey);
    let key = owner.map_or(&DUMMY_KEY, |owner| &owner.key);
    let nonce = nonce.map_or(&[][..], |nonce| &nonce[..]);
    let fault = match signature.map(Secret::reveal) {
        None | Some("") => Some(SIGNATURE_MISSING),
        Some(text) => match nkey::decode_signature(text) {
            None => Some(SIGNATURE_NOT_BASE64),
            // An empty nonce is refused, because a client could have signed it before connecting.
            // This should not occur, since every connection gets a nonce if any user has an nkey.
            Some(bytes) if !nkey::verify(key, nonce, &bytes) || nonce.is_empty() => {
                Some(SIGNATURE_NOT_VERIFIED)
            }
            Some(_) => None,
        },
    };
    match (owner, fault) {
        (Some(owner), None) => Check::Granted(Arc::clone(&owner.user)),
        (Some(_), fault) => Check::refused(fault),
        (None, _) => Check::refused(None),
    }
}

/// Generates a random nonce for a new connection, encoded for use in INFO.
///
/// # Panics
/// Panics if the system's random number generator fails. Predictable nonces would allow signatures
/// to be replayed.
pub fn new_nonce() -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    BASE64URL_NOPAD.encode_mut(&random_bytes::<NONCE_BYTES>(), &mut nonce);
    nonce
}
