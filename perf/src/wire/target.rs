//! Server address and login of a load.

use std::fmt;

use serde_json::json;

use crate::Result;
use crate::wire::websocket::Mode;

/// Username and password for logging in to a server.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Login {
    /// Name of the user.
    pub(crate) user: String,
    /// Password in plain text, as the client sends it.
    pub(crate) password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Address, credentials and TLS requirement for connecting to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// Server address in the form `host:port`.
    pub(crate) address: String,
    /// Credentials that clients send, if any.
    pub(crate) login: Option<Login>,
    /// Whether to insist on TLS. If `false`, TLS is used only when the server requires it.
    pub(crate) requires_tls: bool,
    /// Kind of WebSocket connections, if `address` is a WebSocket port.
    pub(crate) websocket: Option<Mode>,
}

impl From<String> for Target {
    /// Creates a target from a server address, without a login.
    fn from(address: String) -> Self {
        Self {
            address,
            ..Self::default()
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

impl Target {
    /// Returns whether the server's initial INFO line calls for a TLS handshake.
    ///
    /// # Errors
    /// Returns an error if the line is not INFO, or if the target requires TLS and the server does
    /// not.
    pub(crate) fn starts_tls(&self, info: &str) -> Result<bool> {
        if !info.starts_with("INFO ") {
            return Err(format!("{self}: no INFO but {info:?}").into());
        }
        let asks = info.contains(r#""tls_required":true"#);
        if self.requires_tls && !asks {
            return Err(format!("{self}: the server does not ask for TLS").into());
        }
        Ok(asks)
    }

    /// Returns the CONNECT line, with the credentials if there are any.
    pub(crate) fn connect_line(&self) -> String {
        let mut options = json!({
            "verbose": false,
            "pedantic": false,
            "headers": true,
            "name": "perf",
            "lang": "rust",
        });
        if let Some(login) = &self.login {
            options["user"] = json!(login.user);
            options["pass"] = json!(login.password);
        }
        format!("CONNECT {options}\r\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_begins_where_the_server_asks_for_it() {
        let mut target = Target::from("127.0.0.1:1".to_owned());
        let (plain, secure) = ("INFO {\"port\":1}\r\n", "INFO {\"tls_required\":true}\r\n");
        assert!(!target.starts_tls(plain).unwrap());
        assert!(target.starts_tls(secure).unwrap());
        target.requires_tls = true;
        assert!(target.starts_tls(secure).unwrap());
        assert!(target.starts_tls(plain).is_err());
        assert!(target.starts_tls("-ERR 'x'\r\n").is_err());
    }

    #[test]
    fn connect_line_contains_credentials_if_set() {
        let mut target = Target::default();
        assert!(!target.connect_line().contains("pass"));
        target.login = Some(Login {
            user: "a\"b".to_owned(),
            password: "c".to_owned(),
        });
        let line = target.connect_line();
        assert!(line.contains(r#""user":"a\"b""#) && line.contains(r#""pass":"c""#));
        assert!(line.ends_with("}\r\n"), "{line}");
        assert!(!format!("{target:?}").contains("\"c\""), "{target:?}");
    }
}
