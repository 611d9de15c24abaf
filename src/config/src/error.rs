//! Errors in the configuration file and in flag values.
//!
//! A text that scripts may look for is that of gnatsd 1.2.0 or nats-server 2.x. No text contains
//! the names of types or functions of a programming language.

use std::fmt;

use gnatsd_core::duration::DurationError;
use gnatsd_core::engine::SHARDS_MAX;
use gnatsd_core::position::Position;
pub use security::{LoginError, PermissionError, TlsError};
pub use websocket::WebSocketError;

use crate::conf::{ConfError, Problem};

mod security;
mod websocket;

/// Error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Position of the error. `None` if the file could not be read.
    pub position: Option<Position>,
    /// Cause of the error.
    pub reason: Reason,
}

/// Reason why a configuration setting or command-line flag is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The file has a syntax error.
    Syntax(Problem),
    /// A value has the wrong type.
    WrongType {
        /// What the option takes, such as `a whole number`.
        wanted: &'static str,
        /// Type or value that the file has in place of the expected one, such as `a list`.
        found: String,
    },
    /// The value of a key is invalid, for a reason that does not name the key itself.
    OfKey {
        /// The key, as written in the configuration file.
        key: String,
        /// Why the value is invalid.
        reason: Box<Reason>,
    },
    /// `--strict` refuses a setting that would have no effect. Holds the complete text.
    Strict(String),
    /// This version does not support the option.
    Unsupported(String),
    /// A block that allows only its own options has this key.
    UnknownKey(String),
    /// An unknown key looks like a misspelled or misplaced option.
    Misspelled {
        /// Base message reporting the unknown key.
        problem: String,
        /// Name of the option that was probably intended.
        known: &'static str,
        /// Block in which the intended option belongs: empty for the top level, or `None` for the
        /// current block.
        home: Option<&'static str>,
    },
    /// A security option is nested under an unknown key, where it would have no effect.
    Lost {
        /// The unknown key, as written in the configuration file.
        key: String,
        /// Name of the security option nested under the unknown key.
        inner: String,
        /// Block in which the nested option belongs, or an empty string for the top level.
        home: &'static str,
    },
    /// One block is written twice, under different names or in different letter case.
    OtherSpelling {
        /// The key of the second block, as written in the configuration file.
        key: String,
        /// Source position of the first block.
        first: Position,
    },
    /// A later block or value replaces the one that protects a port.
    DroppedProtection {
        /// Name of the lost protection in the error message, such as `login` or `TLS`.
        protection: &'static str,
        /// Name of the port in the error message, such as `clients` or `leaf nodes`.
        peers: &'static str,
    },
    /// An address is not of the form `host:port`.
    AddressForm(String),
    /// The port in an address is not a number.
    PortForm(String),
    /// A port number is out of range.
    PortRange(i64),
    /// The address to advertise is invalid.
    Advertise {
        /// Invalid address.
        text: String,
        /// Why the address is invalid.
        why: &'static str,
    },
    /// A number is negative, but the option requires a positive one.
    Negative(i64),
    /// A number is too large for the option.
    TooLarge(i64),
    /// A duration is invalid.
    Duration(DurationError),
    /// An environment variable for a password or token is empty.
    EmptySecret,
    /// `max_payload` is larger than `max_pending`, so the largest messages could not be delivered.
    PayloadOverPending {
        /// Value of `max_payload` in bytes.
        payload: i64,
        /// Value of `max_pending` in bytes.
        pending: usize,
    },
    /// `write_timeout` has an unknown value.
    WriteTimeout,
    /// The server name contains white space.
    ServerName,
    /// The I/O driver name is not recognized.
    Driver(String),
    /// The CPU pinning mode is not recognized.
    Pin(String),
    /// The number of shards is out of range.
    Cores(i64),
    /// The login settings are invalid.
    Login(LoginError),
    /// An account, an import, an export or a mapping is invalid. The text says why.
    Account(String),
    /// The permissions are invalid.
    Permission(PermissionError),
    /// The TLS settings are invalid.
    Tls(TlsError),
    /// The cluster settings are invalid.
    Cluster(ClusterError),
    /// The WebSocket settings are invalid.
    WebSocket(WebSocketError),
    /// The settings for leaf nodes are invalid. The text says why.
    Leaf(String),
    /// The block `gateway` has this mistake.
    Gateway(String),
}

impl Reason {
    /// Adds the key to a reason that describes only a value. Other reasons stay as they are.
    pub(super) fn of_key(self, key: &str) -> Reason {
        match self {
            Reason::WrongType { .. }
            | Reason::AddressForm(_)
            | Reason::PortForm(_)
            | Reason::PortRange(_)
            | Reason::Advertise { .. }
            | Reason::Negative(_)
            | Reason::TooLarge(_)
            | Reason::Duration(_)
            | Reason::Cores(_) => Reason::OfKey {
                key: key.to_owned(),
                reason: Box::new(self),
            },
            other => other,
        }
    }
}

impl From<ConfError> for ConfigError {
    fn from(error: ConfError) -> Self {
        ConfigError {
            position: error.position,
            reason: Reason::Syntax(error.problem),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(position) = &self.position {
            write!(f, "{position}: ")?;
        }
        self.reason.fmt(f)
    }
}

impl std::error::Error for ConfigError {}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Syntax(problem) => problem.fmt(f),
            Reason::WrongType { wanted, found } => write!(f, "must be {wanted}, not {found}"),
            Reason::OfKey { key, reason } => match **reason {
                Reason::WrongType { .. } => write!(f, "{key} {reason}"),
                _ => write!(f, "{key}: {reason}"),
            },
            Reason::Strict(text) => f.write_str(text),
            Reason::UnknownKey(key) => write!(f, "unknown field {key:?}"),
            Reason::Unsupported(key) => {
                write!(f, "{key:?} is not supported: remove it, or use nats-server")
            }
            Reason::Misspelled {
                problem,
                known,
                home,
            } => {
                write!(f, "{problem}, did you mean {known:?}")?;
                home.map_or(Ok(()), |home| write_home(f, home))?;
                f.write_str("?")
            }
            Reason::Lost { key, inner, home } => {
                write!(f, "unknown field {key:?}, but its {inner:?} belongs")?;
                write_home(f, home)
            }
            Reason::OtherSpelling { key, first } => write!(
                f,
                "{key:?} is another spelling of the block at {first}; join them"
            ),
            Reason::DroppedProtection { protection, peers } => write!(
                f,
                "a later block or value replaces this one, so the port for {peers} would lose its \
                 {protection}; move it there, or remove it"
            ),
            Reason::AddressForm(text) => write!(
                f,
                "Could not parse address string {text:?}; write it as host:port"
            ),
            Reason::PortForm(text) => write!(f, "Could not parse port {text:?}"),
            Reason::PortRange(port) => write!(f, "{port} is not a port from -1 to 65535"),
            Reason::Advertise { text, why } => write!(f, "invalid address {text:?}: {why}"),
            Reason::Negative(number) => write!(f, "{number} is negative"),
            Reason::TooLarge(number) => write!(f, "{number} is too large"),
            Reason::Duration(error @ DurationError::Negative(_)) => error.fmt(f),
            Reason::Duration(error) => write!(f, "{error}; write it like \"10s\" or \"1m30s\""),
            Reason::EmptySecret => f.write_str("the variable for this secret is empty"),
            Reason::PayloadOverPending { payload, pending } => {
                write!(
                    f,
                    "max_payload ({payload}) cannot be higher than max_pending ({pending})"
                )
            }
            Reason::WriteTimeout => {
                f.write_str("write_timeout must be 'default', 'close' or 'retry'")
            }
            Reason::ServerName => f.write_str("server name cannot contain spaces"),
            Reason::Driver(text) => write!(f, "driver {text:?} is none of auto, uring, epoll"),
            Reason::Pin(text) => write!(f, "pin {text:?} is none of on, off, auto"),
            Reason::Cores(number) => write!(f, "{number} is not from 1 to {SHARDS_MAX}"),
            Reason::Account(text) | Reason::Leaf(text) | Reason::Gateway(text) => f.write_str(text),
            Reason::Login(error) => error.fmt(f),
            Reason::Permission(error) => error.fmt(f),
            Reason::Tls(error) => error.fmt(f),
            Reason::Cluster(error) => error.fmt(f),
            Reason::WebSocket(error) => error.fmt(f),
        }
    }
}

/// Writes the part of an error message that says which block an option belongs in.
fn write_home(f: &mut fmt::Formatter<'_>, home: &str) -> fmt::Result {
    match home {
        "" => f.write_str(" at the top level"),
        _ => write!(f, " in {home:?}"),
    }
}

/// Error in the cluster settings. Messages match gnatsd 1.2.0, or nats-server 2.x for newer
/// settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterError {
    /// The cluster name contains spaces.
    NameSpaces,
    /// The cluster name is reserved by nats-server 2.x.
    NameReserved,
    /// The cluster authorization has a user list, but routes support only a single user.
    Users,
    /// The cluster authorization has a token, which routes do not support.
    Token,
    /// A route URL is invalid.
    Route {
        /// The URL with its password redacted.
        url: String,
        /// Reason why the URL cannot be used.
        why: String,
    },
}

impl fmt::Display for ClusterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterError::NameSpaces => f.write_str("cluster name cannot contain spaces"),
            ClusterError::NameReserved => f.write_str("cluster name is reserved"),
            ClusterError::Users => {
                f.write_str("Cluster authorization does not allow multiple users")
            }
            ClusterError::Token => f.write_str("Cluster authorization does not support tokens"),
            ClusterError::Route { url, why } => {
                write!(f, "error parsing route url [{url:?}]: {why}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_its_text() {
        let text = || "x".to_owned();
        let duration = DurationError::Invalid(text());
        let wrong_type = Reason::WrongType {
            wanted: "a whole number",
            found: "a list".to_owned(),
        };
        let table = [
            (
                Reason::Syntax(Problem::FloatStart),
                "Floats must start with a digit",
            ),
            (
                wrong_type.of_key("port"),
                "port must be a whole number, not a list",
            ),
            (
                Reason::Unsupported(text()),
                r#""x" is not supported: remove it, or use nats-server"#,
            ),
            (
                Reason::AddressForm(text()),
                r#"Could not parse address string "x"; write it as host:port"#,
            ),
            (Reason::PortForm(text()), r#"Could not parse port "x""#),
            (
                Reason::PortRange(70000),
                "70000 is not a port from -1 to 65535",
            ),
            (
                Reason::Advertise {
                    text: text(),
                    why: "y",
                },
                r#"invalid address "x": y"#,
            ),
            (Reason::Negative(-1), "-1 is negative"),
            (Reason::TooLarge(9), "9 is too large"),
            (
                Reason::Duration(duration).of_key("ttl"),
                r#"ttl: invalid duration "x"; write it like "10s" or "1m30s""#,
            ),
            (
                Reason::PayloadOverPending {
                    payload: 2,
                    pending: 1,
                },
                "max_payload (2) cannot be higher than max_pending (1)",
            ),
            (Reason::ServerName, "server name cannot contain spaces"),
            (
                Reason::Driver(text()),
                r#"driver "x" is none of auto, uring, epoll"#,
            ),
            (Reason::Cores(65), "65 is not from 1 to 64"),
        ];
        for (reason, expected) in table {
            assert_eq!(reason.to_string(), expected);
        }
    }
}
