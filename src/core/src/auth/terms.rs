//! What remains of the JWTs of users and accounts after their signatures have been verified.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use crate::permissions::Permissions;
use crate::time::Time;

/// Limits that a JWT gives to its user. Those of the account and of the server apply, too.
#[derive(Clone, Debug, PartialEq)]
pub struct Terms {
    /// Time at which the connection is closed, or [`Time::NEVER`].
    pub expires: Time,
    /// Most subscriptions of the connection. With 0 it is closed, as in nats-server.
    pub subscriptions_max: Option<usize>,
    /// Largest payload that the user may publish.
    pub payload_bytes_max: Option<usize>,
    /// Whether the JWT has no permissions, so that the defaults of the account apply.
    pub uses_default_permissions: bool,
    /// Identity of the user. Outside of operator mode, it has only the name and the tags.
    pub origin: Arc<Origin>,
    /// The user with which the client has reached an auth service. The connection ends with it.
    pub sentinel: Option<Arc<super::User>>,
    /// Log text about an entry of the permissions that cannot be used. It has no secret.
    pub flaw: Option<Box<str>>,
}

/// The facts of a login that each later JWT of its account must allow.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Public key of the user.
    pub key: String,
    /// The JWT, which pages and events may show. Empty if it is a secret.
    pub public_jwt: String,
    /// Issuer, name and tags of the user's JWT.
    pub label: Label,
    /// Scope of the issuer at the login.
    pub scope: Option<Arc<Scope>>,
    /// Whether the JWT admits without a signature of the nonce.
    pub is_bearer: bool,
    /// Whether the user has been denied the requests of its account's auth service.
    pub is_kept_from_service: bool,
}

impl Origin {
    /// Returns the approximate memory of the texts in bytes.
    pub fn memory_bytes(&self) -> usize {
        let tags = self
            .label
            .tags
            .iter()
            .map(|it| it.len() + 2 * size_of::<String>());
        self.public_jwt.len() + self.label.name.len() + tags.sum::<usize>()
    }

    /// Returns the [name for people](Label::shown) of this user, if it appears as its key.
    pub fn shown_user(&self, user: &str) -> Option<String> {
        (!user.is_empty() && self.key == user).then(|| self.label.shown(user))
    }

    /// Returns the fields that pages, events and shared requests have about the user.
    pub fn shown(&self) -> ShownOrigin {
        ShownOrigin {
            jwt: self.public_jwt.clone(),
            issuer_key: self.label.issuer.clone(),
            tags: self.label.tags.clone(),
        }
    }
}

/// The JSON fields for an [`Origin`]. Source: nats-server 2.15.
#[derive(Debug, Serialize)]
pub struct ShownOrigin {
    #[serde(skip_serializing_if = "String::is_empty")]
    jwt: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    issuer_key: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
}

/// The claims that users and accounts have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Label {
    /// Public key that has signed the JWT.
    pub issuer: String,
    /// Unix time at which the JWT was issued.
    pub issued_at: i64,
    /// Name for people, which need not be unique.
    pub name: String,
    /// Texts of the form `key:value`, or single words.
    pub tags: Vec<String>,
}

impl Label {
    /// Returns the name for people, such as `SHOP (ADXU4)`, or the `key` if there is none. Names
    /// need not be unique, so the start of the key follows.
    pub fn shown(&self, key: &str) -> String {
        match self.name.trim() {
            "" => key.to_owned(),
            name => format!("{name:.64} ({key:.5})"),
        }
    }
}

/// What the JWT of an account demands of its users.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AccountTerms {
    /// The JWT, which has no secrets.
    pub jwt: String,
    /// Issuer, name and tags of the JWT.
    pub label: Label,
    /// Unix time from which the account admits nobody, or `i64::MAX`.
    pub expires: i64,
    /// The keys that may sign users, with their scopes.
    pub signers: BTreeMap<String, Option<Arc<Scope>>>,
    /// Users who may no longer connect.
    pub revocations: Revocations,
    /// Whether a JWT without a signature of the nonce may admit.
    pub allows_bearer: bool,
    /// Permissions of the users who have none of their own.
    pub default_permissions: Option<Arc<Permissions>>,
    /// Replaces `default_permissions` for the auth users of `service`.
    pub auth_user_permissions: Option<Arc<Permissions>>,
    /// The service that decides about the logins.
    pub service: Option<AuthService>,
}

/// The permissions and limits of all users of one signing key.
#[derive(Debug, PartialEq, Eq)]
pub struct Scope {
    /// JSON in the form of the claims of a user. A parsed one could be 80 times larger.
    pub template: String,
    /// Name of the account if the template uses it, or else empty.
    pub account_name: Arc<str>,
    /// Tags of the account if the template uses them, or else empty.
    pub account_tags: Arc<[String]>,
}

/// Public keys or `*`, each with the Unix time up to which its JWTs are revoked.
pub type Revocations = BTreeMap<String, i64>;

/// Auth callout of an account in operator mode.
#[derive(Debug, PartialEq, Eq)]
pub struct AuthService {
    /// Public keys of the users who log in without the service.
    pub auth_users: Vec<String>,
    /// Other accounts in which the service may place clients, or only `*`.
    pub allowed_accounts: Vec<String>,
    /// Public X25519 key of the service. With it, the requests are sealed.
    pub xkey: Option<[u8; 32]>,
}
