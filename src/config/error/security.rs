//! Errors in the settings for logins, permissions and TLS.
//!
//! The errors never contain a password, token or hash. Where gnatsd prints an unexpected value,
//! which could be a misplaced password, these errors only name its Go type.

use std::fmt;

use gnatsd_core::conf::DurationError;

/// Error in the authentication settings. Messages match gnatsd 1.2.0, or nats-server 2.x for newer
/// settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The file configures both a single user and a token.
    UserAndToken,
    /// The file configures both a single user and a list of users.
    UserAndUsers,
    /// The file configures both a token and a list of users.
    TokenAndUsers,
    /// `users` is not an array. Holds the Go name of the actual type.
    UsersForm(&'static str),
    /// A `users` entry is not a map. Holds the Go name of the actual type.
    UserForm(&'static str),
    /// An entry of `users` has no name or no password.
    UserWithoutPassword,
    /// The file sets a password, but there is no user name.
    PasswordWithoutUser,
    /// The given user name or nkey appears more than once in `users`.
    Duplicate(String),
    /// A `users` entry combines an nkey with a user name or password.
    NkeyAndPassword,
    /// The value is not a valid public user nkey.
    Nkey,
    /// A user entry lists unknown connection types.
    ConnectionTypes(Vec<String>),
    /// The login timeout is invalid.
    Timeout(TimeoutError),
    /// `no_auth_user` is set, but there is no list of users.
    AnonymousWithoutUsers(String),
    /// `no_auth_user` is not in the list of users.
    AnonymousUnknown(String),
}

impl fmt::Display for LoginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoginError::UserAndToken => f.write_str("Cannot have a user/pass and token"),
            LoginError::UserAndUsers => {
                f.write_str("Can not have a single user/pass and a users array")
            }
            LoginError::TokenAndUsers => f.write_str("Can not have a token and a users array"),
            LoginError::UsersForm(got) => {
                write!(f, "Expected users field to be an array, got {got}")
            }
            LoginError::UserForm(got) => {
                write!(f, "Expected user entry to be a map/struct, got {got}")
            }
            LoginError::UserWithoutPassword => {
                f.write_str("User entry requires a user and a password")
            }
            LoginError::PasswordWithoutUser => {
                f.write_str("a password needs a user name, otherwise nobody has to log in")
            }
            LoginError::Duplicate(name) => write!(f, "Duplicate user {name:?} detected"),
            LoginError::NkeyAndPassword => {
                f.write_str("Nkey users do not take usernames or passwords")
            }
            LoginError::Nkey => f.write_str("Not a valid public nkey for a user"),
            LoginError::ConnectionTypes(names) => write!(f, "invalid connection types {names:?}"),
            LoginError::Timeout(error) => {
                write_timeout(f, "error parsing authorization config", error)
            }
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
    /// The permissions are not a map.
    Form {
        /// Which kind of permissions is invalid: `user` or `default`.
        owner: &'static str,
        /// Go name of the value's actual type.
        got: &'static str,
    },
    /// The permissions contain an unknown key.
    Field(String),
    /// A `publish` or `subscribe` map contains a key other than `allow` or `deny`.
    SideField(String),
    /// The value is neither a subject nor an array of subjects. Holds the Go name of the actual
    /// type.
    Subjects(&'static str),
    /// An array of subjects contains a value that is not a string.
    SubjectType,
    /// The subject is invalid.
    Subject(String),
    /// A queue group pattern is invalid.
    Queue(String),
    /// `allow_responses` is neither a boolean nor a map.
    Responses,
    /// `expires` is not a string.
    ExpiresType,
    /// `expires` is not a valid duration.
    Expires(DurationError),
}

impl fmt::Display for PermissionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PermissionError::Form { owner, got } => {
                write!(
                    f,
                    "Expected {owner} permissions to be a map/struct, got {got}"
                )
            }
            PermissionError::Field(key) => write!(f, "Unknown field {key} parsing permissions"),
            PermissionError::SideField(key) => write!(
                f,
                "Unknown field name {key:?} parsing subject permissions, only 'allow' or 'deny' are permitted"
            ),
            PermissionError::Subjects(found) => write!(
                f,
                "Expected subject permissions to be a subject, or array of subjects, got {found}"
            ),
            PermissionError::SubjectType => {
                f.write_str("Subject in permissions array cannot be cast to string")
            }
            PermissionError::Subject(subject) => {
                write!(f, "Subject {subject:?} is not a valid subject")
            }
            PermissionError::Queue(queue) => write!(f, "queue {queue:?} is not a valid queue"),
            PermissionError::Responses => {
                f.write_str("error parsing response permissions, expected a boolean or a map")
            }
            PermissionError::ExpiresType => {
                f.write_str("error parsing expires, not a duration string")
            }
            PermissionError::Expires(error) => write!(f, "error parsing expires: {error}"),
        }
    }
}

/// Error in the TLS settings. As with [`LoginError`], messages match those of the Go servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsError {
    /// A value has the wrong type.
    Expected {
        /// Name of the invalid TLS option.
        field: &'static str,
        /// Type expected by the option.
        wanted: &'static str,
    },
    /// The named option was given an empty list.
    Empty(&'static str),
    /// The `tls` block contains an unknown key.
    Field(String),
    /// The TLS handshake timeout is invalid.
    Timeout(TimeoutError),
    /// Any other invalid setting, such as an unknown cipher suite. Holds the full error message.
    Other(String),
    /// An entry of `pinned_certs` is not a SHA-256 hash in hexadecimal.
    Pin,
    /// `handshake_first` has an unrecognized value.
    HandshakeFirst(String),
    /// `handshake_first` is neither a boolean nor a string. Holds the Go name of the actual type.
    HandshakeFirstType(&'static str),
}

/// Description of the `pinned_certs` format, for use in error messages. Source: nats-server 2.x.
const PIN: &str = "hex-encoded sha256 of DER encoded SubjectPublicKeyInfo";

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PREFIX: &str = "error parsing tls config";
        match self {
            TlsError::Expected { field, wanted } => {
                write!(f, "{PREFIX}, expected '{field}' to be {wanted}")
            }
            TlsError::Empty(field) => write!(f, "{PREFIX}, '{field}' cannot be empty"),
            TlsError::Field(key) => write!(f, "{PREFIX}, unknown field [{key:?}]"),
            TlsError::Timeout(error) => write_timeout(f, PREFIX, error),
            TlsError::Other(text) => f.write_str(text),
            TlsError::Pin => {
                write!(f, "{PREFIX}, expected 'pinned_certs' to be a list of {PIN}")
            }
            TlsError::HandshakeFirst(text) => {
                write!(f, "field \"handshake_first\"'s value {text:?} is invalid")
            }
            TlsError::HandshakeFirstType(found) => write!(
                f,
                "field \"handshake_first\" should be a boolean or a string, got {found}"
            ),
        }
    }
}

/// Error returned for an invalid timeout value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimeoutError {
    /// The value is neither a number nor a string.
    Type,
    /// The value is not a valid duration, or it is too long.
    Duration(DurationError),
}

fn write_timeout(f: &mut fmt::Formatter<'_>, prefix: &str, error: &TimeoutError) -> fmt::Result {
    match error {
        TimeoutError::Type => write!(f, "{prefix}, 'timeout' wrong type"),
        TimeoutError::Duration(error) => write!(f, "{prefix}, 'timeout' {error}"),
    }
}
