//! Errors in the settings for logins, permissions and TLS.
//!
//! The errors never contain a password, token or hash. Where gnatsd prints an unexpected value,
//! which could be a misplaced password, the message only names its type.

use std::fmt;

/// Error in the authentication settings. Messages match gnatsd 1.2.0, or nats-server 2.x for newer
/// settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The `authorization` block in the block of a port has this key, which has no effect there.
    PortKey(&'static str, String),
    /// The block of a port has this unknown key, whose name is about logins or origins.
    UnknownPortKey(&'static str, String),
    /// The block of a port has this kind of login, but the server has a list of users.
    PortBesideUsers(&'static str, &'static str),
    /// The file configures both a single user and a token.
    UserAndToken,
    /// The file configures both a single user and a list of users.
    UserAndUsers,
    /// The file configures both a token and a list of users.
    TokenAndUsers,
    /// An entry of `users` has no name.
    UserWithoutName,
    /// The entry of `users` with this name has no password.
    UserWithoutPassword(String),
    /// The file sets a password, but there is no user name.
    PasswordWithoutUser,
    /// The login for monitoring has neither a user with a password nor a token.
    MonitorIncomplete,
    /// The given user name or nkey appears more than once in `users`.
    Duplicate(String),
    /// A `users` entry names an account other than the one that lists it.
    AccountOfUser,
    /// A `users` entry combines an nkey with a user name or password.
    NkeyAndPassword,
    /// The value is not a valid public user nkey.
    Nkey,
    /// A user entry lists unknown connection types.
    ConnectionTypes(Vec<String>),
    /// The block has permissions, but no list of users to which they could apply.
    PermissionsWithoutUsers,
    /// `no_auth_user` is set, but there is no list of users.
    AnonymousWithoutUsers(String),
    /// `no_auth_user` is not in the list of users.
    AnonymousUnknown(String),
    /// The `auth_callout` block has a mistake. The text follows the name of the block.
    Callout(String),
}

/// Start of the message for an entry of `users` that lacks a part. Source: gnatsd 1.2.0.
const INCOMPLETE: &str = "User entry requires a user and a password";

impl fmt::Display for LoginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
LoginError::PortKey(port, key) => write!(f, "{port} authorization has only user, password, token and timeout, not {key:?}"),
LoginError::UnknownPortKey(port, key) => write!(f, "unknown field {key:?} in {port}; without its effect, the port could be open"),
LoginError::PortBesideUsers(port, kind) => write!(f, "{port} authentication {kind} not compatible with presence of users/nkeys"),
            LoginError::UserAndToken => f.write_str("Cannot have a user/pass and token"),
            LoginError::UserAndUsers => {
                f.write_str("Can not have a single user/pass and a users array")
            }
            LoginError::TokenAndUsers => f.write_str("Can not have a token and a users array"),
            LoginError::UserWithoutName => write!(f, "{INCOMPLETE}: this one has no \"user\""),
            LoginError::UserWithoutPassword(name) => write!(
                f,
                "{INCOMPLETE}: without a password, anyone who knows the name {name:?} could log in"
            ),
            LoginError::PasswordWithoutUser => {
                f.write_str("a password needs a user name, otherwise nobody has to log in")
            }
            LoginError::MonitorIncomplete => {
                f.write_str("http_authorization needs a user with a password, or a token")
            }
            LoginError::Duplicate(name) => write!(f, "Duplicate user {name:?} detected"),
            LoginError::AccountOfUser => f.write_str("a user cannot name its account; list the user in accounts { NAME { users: [...] } }"),
LoginError::NkeyAndPassword => {
                f.write_str("Nkey users do not take usernames or passwords")
            }
            LoginError::PermissionsWithoutUsers => f.write_str(
                "these permissions would restrict nobody: they apply only to a list of users in \
                 the same block",
            ),
            LoginError::Callout(text) => write!(f, "auth_callout {text}"),
            LoginError::Nkey => f.write_str("Not a valid public nkey for a user"),
            LoginError::ConnectionTypes(names) => write!(f, "invalid connection types {names:?}"),
            LoginError::AnonymousWithoutUsers(name) => {
                write!(
                    f,
                    "no_auth_user: {name:?} present, but users/nkeys are not defined"
                )
            }
            LoginError::AnonymousUnknown(name) => {
                write!(
                    f,
                    "no_auth_user: {name:?} not present as user or nkey in authorization block"
                )
            }
        }
    }
}

/// Error in a `permissions` block. As with [`LoginError`], messages match those of the Go servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PermissionError {
    /// The permissions contain an unknown key.
    Field(String),
    /// A `publish` or `subscribe` map contains a key other than `allow` or `deny`.
    SideField(String),
    /// The subject is invalid.
    Subject(String),
    /// A queue group pattern is invalid.
    Queue(String),
    /// A plain list leaves out this direction, and the file has a port for MQTT.
    LeftOut(&'static str),
}

impl fmt::Display for PermissionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PermissionError::Field(key) => write!(f, "Unknown field {key} parsing permissions"),
            PermissionError::SideField(key) => write!(
                f,
                "Unknown field name {key:?} parsing subject permissions, only 'allow' or 'deny' are permitted"
            ),
            PermissionError::Subject(subject) => {
                write!(f, "Subject {subject:?} is not a valid subject")
            }
            PermissionError::Queue(queue) => write!(f, "queue {queue:?} is not a valid queue"),
            PermissionError::LeftOut(key) => write!(
                f,
                "these permissions leave out {key:?}, which denies every subject, and a device of \
                 MQTT 3.1.1 may not learn of that; to deny all add: {key}: [], or to allow all \
                 add: {key}: \">\""
            ),
        }
    }
}

/// Error in the TLS settings. As with [`LoginError`], messages match those of the Go servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsError {
    /// The named option was given an empty list.
    Empty(&'static str),
    /// The `tls` block contains an unknown key.
    Field(String),
    /// Any other invalid setting, such as an unknown cipher suite. Holds the full error message.
    Other(String),
    /// An entry of `pinned_certs` is not a SHA-256 hash in hexadecimal.
    Pin,
}

/// Description of the `pinned_certs` format, for use in error messages. Source: nats-server 2.x.
const PIN: &str = "hex-encoded sha256 of DER encoded SubjectPublicKeyInfo";

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PREFIX: &str = "error parsing tls config";
        match self {
            TlsError::Empty(field) => write!(f, "{PREFIX}, '{field}' cannot be empty"),
            TlsError::Field(key) => write!(f, "{PREFIX}, unknown field [{key:?}]"),
            TlsError::Other(text) => f.write_str(text),
            TlsError::Pin => {
                write!(f, "{PREFIX}, expected 'pinned_certs' to be a list of {PIN}")
            }
        }
    }
}
