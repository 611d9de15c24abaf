//! Protocol state of one client: the options of its CONNECT, its outgoing data and its PING timer.
//!
//! This module does not depend on sockets, subscriptions or other connections.

pub mod device;
pub mod outbox;
mod ping;

pub use crate::close_reason::CloseReason;
pub use outbox::{ChunkPool, Outbox};
pub use ping::{PingAction, PingTimer};

use crate::auth::{Credentials, is_token};
use crate::proto::ProtocolError;
use crate::proto::connect::Connect;

/// Options set by a client in CONNECT.
///
/// A client that never sends CONNECT gets the same defaults as in gnatsd 1.2.0.
#[derive(Clone, Debug)]
pub struct Client {
    /// Whether each accepted operation is confirmed with `+OK`.
    pub verbose: bool,
    /// Whether the client gets an error if it publishes to an invalid subject.
    pub pedantic: bool,
    /// Whether the client receives its own published messages.
    pub echo: bool,
    /// Whether the client supports message headers.
    pub headers: bool,
    /// Whether the client gets a status message if a request has no receiver.
    pub no_responders: bool,
    /// The client's protocol version. Version 1 clients accept INFO at any time.
    pub protocol: i64,
    /// Whether the server has accepted a CONNECT from the client.
    pub is_connected: bool,
    /// Whether the server has answered a PING since CONNECT. Until then, the client could mistake
    /// an INFO update for the handshake response.
    pub had_first_pong: bool,
    /// Whether a deny list applies to the connection, so that messages of streams need a check.
    pub has_denials: bool,
    /// Client name and other metadata for logs and monitoring, if CONNECT included any.
    pub texts: Option<Box<ClientTexts>>,
    /// Credentials supplied in CONNECT, if any.
    pub credentials: Option<Box<Credentials>>,
}

/// Client metadata from CONNECT, shown in logs and monitoring.
#[derive(Clone, Debug, Default)]
pub struct ClientTexts {
    /// The client's self-reported name.
    pub name: Box<str>,
    /// Programming language of the client library.
    pub lang: Box<str>,
    /// Version of the client library.
    pub version: Box<str>,
    /// Username supplied by the client.
    pub user: Box<str>,
    /// State of a client that speaks MQTT. A connection has no room for a field of its own.
    pub device: Option<Box<device::Device>>,
    /// Whether the client speaks MQTT over WebSocket.
    pub is_websocket_device: bool,
}

impl Default for Client {
    fn default() -> Self {
        Client {
            verbose: true,
            pedantic: true,
            echo: true,
            headers: false,
            no_responders: false,
            protocol: 0,
            is_connected: false,
            had_first_pong: false,
            has_denials: false,
            texts: None,
            credentials: None,
        }
    }
}

impl Client {
    /// Creates the state of a client before its CONNECT.
    pub(crate) fn new(is_websocket_device: bool) -> Self {
        let texts = || ClientTexts {
            is_websocket_device,
            ..ClientTexts::default()
        };
        Client {
            texts: is_websocket_device.then(texts).map(Box::new),
            ..Client::default()
        }
    }

    /// Merges in the options from a CONNECT message. Omitted options keep their current values.
    ///
    /// Call [`Self::accept`] afterwards to validate the result.
    pub fn merge(&mut self, mut connect: Connect) {
        let merge = |field: &mut bool, value: Option<bool>| *field = value.unwrap_or(*field);
        merge(&mut self.verbose, connect.verbose);
        merge(&mut self.pedantic, connect.pedantic);
        merge(&mut self.echo, connect.echo);
        merge(&mut self.headers, connect.headers);
        merge(&mut self.no_responders, connect.no_responders);
        self.protocol = connect.protocol.unwrap_or(self.protocol);
        let has_credentials = connect.user.is_some()
            || connect.password.is_some()
            || connect.token.is_some()
            || connect.nkey.is_some()
            || connect.signature.is_some()
            || connect.jwt.is_some();
        if has_credentials {
            let credentials = self.credentials.get_or_insert_default();
            if let Some(user) = &connect.user {
                credentials.user = Some(user.as_str().into());
            }
            connect
                .user
                .take_if(|it| is_token(it, connect.password.as_ref(), connect.token.as_ref()));
            credentials.password = connect.password.or(credentials.password.take());
            credentials.token = connect.token.or(credentials.token.take());
            credentials.nkey = connect.nkey.map(Into::into).or(credentials.nkey.take());
            credentials.signature = connect.signature.or(credentials.signature.take());
            credentials.jwt = connect.jwt.or(credentials.jwt.take());
        }
        if [
            &connect.name,
            &connect.lang,
            &connect.version,
            &connect.user,
        ]
        .iter()
        .any(|t| t.is_some())
        {
            let texts = self.texts.get_or_insert_default();
            let merge = |field: &mut Box<str>, value: Option<String>| {
                if let Some(value) = value {
                    *field = value.into_boxed_str();
                }
            };
            merge(&mut texts.name, connect.name);
            merge(&mut texts.lang, connect.lang);
            merge(&mut texts.version, connect.version);
            merge(&mut texts.user, connect.user);
        }
    }

    /// Fills in the credentials that CONNECT has left empty, with the values from the cookies of
    /// the WebSocket handshake.
    pub fn fill_credentials(&mut self, cookies: Credentials) {
        let own = self.credentials.get_or_insert_default();
        own.user = (own.user.take().filter(|user| !user.is_empty())).or(cookies.user);
        own.password = (own.password.take().filter(|text| !text.is_empty())).or(cookies.password);
        own.token = (own.token.take().filter(|text| !text.is_empty())).or(cookies.token);
        own.jwt = (own.jwt.take().filter(|text| !text.is_empty())).or(cookies.jwt);
    }

    /// Validates the merged CONNECT options and marks the client as connected.
    ///
    /// The caller should check the credentials first, as gnatsd 1.2.0 does.
    ///
    /// # Errors
    /// Returns the error to send to the client before closing its connection.
    pub fn accept(&mut self) -> Result<(), ProtocolError> {
        if !(0..=1).contains(&self.protocol) {
            return Err(ProtocolError::InvalidClientProtocol);
        }
        if self.no_responders && !self.headers {
            return Err(ProtocolError::NoRespondersRequiresHeaders);
        }
        self.is_connected = true;
        Ok(())
    }

    /// Returns whether the server may send INFO to the client at any time.
    pub fn accepts_async_info(&self) -> bool {
        self.protocol >= 1 && self.had_first_pong
    }

    /// Returns the client's credentials, which are empty if it sent none.
    pub fn credentials(&self) -> &Credentials {
        static NO_CREDENTIALS: Credentials = Credentials {
            user: None,
            password: None,
            token: None,
            nkey: None,
            signature: None,
            jwt: None,
        };
        self.credentials.as_deref().unwrap_or(&NO_CREDENTIALS)
    }

    /// Returns the client's username, or an empty string if it sent none.
    pub fn user(&self) -> &str {
        self.texts.as_ref().map_or("", |t| &t.user)
    }

    /// Returns the programming language of the client library, or an empty string if it is unknown.
    pub fn lang(&self) -> &str {
        self.texts.as_ref().map_or("", |t| &t.lang)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Secret;

    fn connect(client: &mut Client, connect: Connect) -> Result<(), ProtocolError> {
        client.merge(connect);
        client.accept()
    }

    #[test]
    fn connect_merges() {
        let mut client = Client::default();
        let first = Connect {
            verbose: Some(false),
            name: Some("a".into()),
            password: Some(Secret::new("p")),
            has_secret: true,
            ..Connect::default()
        };
        connect(&mut client, first).unwrap();
        assert!(!client.verbose && client.pedantic && client.echo && client.is_connected);
        let second = Connect {
            lang: Some("go".into()),
            user: Some("u".into()),
            ..Connect::default()
        };
        connect(&mut client, second).unwrap();
        assert!(!client.verbose);
        assert_eq!(
            client.texts.as_ref().map(|t| (&*t.name, &*t.lang)),
            Some(("a", "go"))
        );
        let credentials = client.credentials.unwrap();
        assert_eq!(
            (credentials.user.as_deref(), credentials.password),
            (Some("u"), Some(Secret::new("p")))
        );
    }

    #[test]
    fn token_is_not_shown_as_a_user() {
        let mut client = Client::default();
        let login = Connect {
            user: Some("s3cret".into()),
            token: Some(Secret::new("s3cret")),
            ..Connect::default()
        };
        assert_eq!(login.redacted(), "{}");
        client.merge(login);
        assert_eq!(client.user(), "");
        let logged = crate::auth::LoginName(&client.credentials.unwrap()).to_string();
        assert_eq!(logged, "User \"[REDACTED]\"");
    }

    #[test]
    fn connect_refuses() {
        let with = |wanted| connect(&mut Client::default(), wanted);
        for protocol in [-1, 2] {
            assert_eq!(
                with(Connect {
                    protocol: Some(protocol),
                    ..Connect::default()
                }),
                Err(ProtocolError::InvalidClientProtocol)
            );
        }
        assert_eq!(
            with(Connect {
                no_responders: Some(true),
                ..Connect::default()
            }),
            Err(ProtocolError::NoRespondersRequiresHeaders)
        );
    }
}
