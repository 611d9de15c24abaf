//! The messages of the auth callout: builds a request, and opens its answer. Source: nats-server
//! 2.15. This module does not depend on connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64;
use gnatsd_core::auth::{AccountTerms, Nonce, Secret, User};
use gnatsd_core::client::Client;
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_host::random::random_bytes;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use serde_json::{Value, json};

use super::jwt::{self, Admission, Applicant, Circumstances, Denial, Expected};
use super::nkey::{self, KeyPair};
use super::xkey::Sealer;
use crate::auth::ConnectionType;
use crate::tls::SessionSummary;

/// Number of bytes of a certificate in one line of PEM.
const PEM_LINE_BYTES: usize = 48;

/// Client whose login is decided on another thread, and what an auth service learns about it.
#[derive(Debug)]
pub struct PendingClient {
    /// Id of the connection.
    pub cid: u64,
    /// Address of the client.
    pub ip: IpAddr,
    /// Way in which the client is connected.
    pub kind: ConnectionType,
    /// Content of CONNECT, with the credentials from cookies.
    pub connect: Client,
    /// Nonce that the client has got in INFO.
    pub nonce: Option<Nonce>,
    /// `None` without TLS.
    pub tls: Option<SessionSummary>,
    /// The checked user whose account has sent the login to its auth service.
    pub sentinel: Option<Arc<User>>,
}

impl PendingClient {
    /// Returns the client id of a device, or an empty text.
    pub fn mqtt_id(&self) -> &str {
        let texts = self.connect.texts.as_deref();
        texts
            .filter(|_| self.kind.port() == PortKind::Mqtt)
            .map_or("", |it| &it.name)
    }

    /// Returns the size of the client's texts and certificates in bytes.
    pub fn sent_bytes(&self) -> usize {
        let texts: usize = self.texts().iter().map(|(_, text)| text.len()).sum();
        texts
            + self.connect.user().len()
            + self
                .tls
                .as_ref()
                .map_or(0, SessionSummary::certificate_bytes)
    }

    /// Returns the public nkey or the user name that the client claims, and never a secret.
    pub fn public_name(&self) -> &str {
        let shown = self.connect.credentials();
        let nkey = shown
            .nkey
            .as_deref()
            .filter(|it| nkey::decode_public(it).is_ok());
        let name = nkey.or(shown.user.as_deref()).unwrap_or_default();
        let has_token = shown.token.as_ref().is_some_and(|it| !it.is_empty());
        if name.is_empty() && has_token {
            "[REDACTED]"
        } else {
            name
        }
    }

    /// Returns the facts of a login at the time `now`, which has the zone of the server.
    pub fn circumstances(&self, now: Zoned) -> Circumstances {
        Circumstances {
            now,
            ip: self.ip,
            kind: self.kind,
            find_zone: |name| TimeZone::get(name).ok(),
        }
    }

    /// Returns the texts of CONNECT with their names.
    fn texts(&self) -> [(&'static str, &str); 9] {
        let shown = self.connect.credentials();
        let texts = self.connect.texts.as_deref();
        [
            ("user", shown.user.as_deref()),
            ("pass", shown.password.as_ref().map(Secret::reveal)),
            ("auth_token", shown.token.as_ref().map(Secret::reveal)),
            ("jwt", shown.jwt.as_ref().map(Secret::reveal)),
            ("nkey", shown.nkey.as_deref()),
            ("sig", shown.signature.as_ref().map(Secret::reveal)),
            ("name", texts.map(|it| &*it.name)),
            ("lang", texts.map(|it| &*it.lang)),
            ("version", texts.map(|it| &*it.version)),
        ]
        .map(|(name, text)| (name, text.unwrap_or_default()))
    }
}

/// The keys with which a server talks to its auth service.
pub struct Exchange {
    pub(super) key: Arc<KeyPair>,
    pub(super) issuer: String,
    /// `None` if the service has no xkey.
    pub(super) sealer: Option<Sealer>,
}

impl Exchange {
    /// Takes the `key` of the server, and creates an xkey if the service has one.
    pub fn new(key: Arc<KeyPair>, issuer: &str, xkey: Option<[u8; 32]>) -> Self {
        Exchange {
            key,
            issuer: issuer.to_owned(),
            sealer: xkey.map(|peer| Sealer::new(random_bytes(), peer)),
        }
    }

    /// Returns the header block of a request. It is empty without an xkey.
    pub fn headers(&self) -> Vec<u8> {
        let block = |it: &Sealer| format!("NATS/1.0\r\nNats-Server-Xkey: {}\r\n\r\n", it.public());
        self.sealer.as_ref().map(block).unwrap_or_default().into()
    }

    /// Returns the payload of the request about `client`, which is valid for `timeout`.
    ///
    /// # Errors
    /// Returns a log message if the certificate of the client is no longer trusted.
    pub fn request(
        &self,
        (server, tags): (&ServerInfo, &[String]),
        client: &PendingClient,
        user_nkey: &str,
        now: Timestamp,
        timeout: Duration,
    ) -> Result<Vec<u8>, String> {
        let mut options = Value::from_iter(client.texts());
        options["protocol"] = client.connect.protocol.into();
        let nonce = client.nonce.as_ref().filter(|_| options["sig"] != "");
        let sentinel = client.sentinel.as_ref().and_then(|it| it.origin());
        let user = match (sentinel, client.connect.user()) {
            (Some(sentinel), "") => &sentinel.key,
            _ => client.public_name(),
        };
        let mut claims = json!({
            "sub": self.issuer,
            "aud": "nats-authorization-request",
            "iat": now.as_second(),
            "exp": now.checked_add(timeout).unwrap_or(Timestamp::MAX).as_second(),
            "nats": {
                "type": "authorization_request",
                "version": 2,
                "user_nkey": user_nkey,
                "server_id": {
                    "name": server.server_name,
                    "host": server.host,
                    "id": self.key.public(),
                    "version": server.version,
                    "cluster": server.cluster,
                    "tags": tags,
                    "xkey": self.sealer.as_ref().map(Sealer::public),
                },
                "client_info": {
                    "host": client.ip,
                    "id": client.cid,
                    "user": user,
                    "name_tag": sentinel.map(|it| &it.label.name),
                    "tags": sentinel.map(|it| &it.label.tags),
                    "name": options["name"],
                    "kind": client.kind.port().peer_name(),
                    "type": client.kind.port().client_type(),
                    "mqtt_id": client.mqtt_id(),
                    "nonce": nonce.map(|it| String::from_utf8_lossy(it)),
                },
                "connect_opts": options,
                "client_tls": client.tls.as_ref().map(describe_tls).transpose()?,
            },
        });
        remove_empty_fields(&mut claims);
        let token = jwt::encode(claims, &self.key).into_bytes();
        Ok(match &self.sealer {
            Some(sealer) => sealer.seal(&token, random_bytes()),
            None => token,
        })
    }

    /// Checks the answer to the request with `user_nkey`. The service need not seal it.
    ///
    /// # Errors
    /// Returns the first check that fails, or the refusal of the service.
    pub fn check_answer(
        &self,
        answer: &[u8],
        user_nkey: &str,
        client: &PendingClient,
        login: &Circumstances,
    ) -> Result<Admission, Denial> {
        let (jwt, expected) = self.open(answer, user_nkey, None, login.now.timestamp())?;
        let mut user =
            jwt::admission(&jwt, &expected, login).map_err(|it| it.within("user JWT"))?;
        user.name = jwt::public_name(
            &user.name,
            client.connect.credentials(),
            client.public_name(),
        )
        .to_owned();
        Ok(user)
    }

    /// Like [`check_answer`](Self::check_answer), for the service of an `account` of an operator.
    ///
    /// # Errors
    /// Returns the first check that fails, or the refusal of the service.
    pub fn check_answer_of(
        &self,
        account: &AccountTerms,
        answer: &[u8],
        user_nkey: &str,
        client: &PendingClient,
        now: Timestamp,
    ) -> Result<Applicant, Denial> {
        let (jwt, _) = self.open(answer, user_nkey, Some(account), now)?;
        let sentinel = client.sentinel.as_ref();
        if let Some(Err(refusal)) = sentinel.map(|it| jwt::check_again(it, Some(account))) {
            return Err(Denial::intended(refusal.reason.unwrap_or_default()).within("sentinel"));
        }
        let mut user = Applicant::of_service(&jwt, user_nkey, (&self.issuer, account), now)?;
        user.choose_name(client.connect.credentials(), client.public_name());
        Ok(user)
    }

    /// Checks the outer JWT of an answer. Returns the inner one, and the keys that it must name.
    fn open<'a>(
        &'a self,
        answer: &[u8],
        user_nkey: &'a str,
        account: Option<&'a AccountTerms>,
        now: Timestamp,
    ) -> Result<(String, Expected<'a>), Denial> {
        let sealer = self
            .sealer
            .as_ref()
            .filter(|_| !answer.is_empty() && !answer.starts_with(b"eyJ"));
        let unreadable = || Denial::fault("answer: it is not sealed with the configured xkey");
        let opened = sealer
            .map(|it| it.open(answer).ok_or_else(unreadable))
            .transpose()?;
        let expected = Expected {
            issuer: &self.issuer,
            account,
            server_id: self.key.public(),
            user_nkey,
            is_sealed: opened.is_some(),
        };
        let jwt = jwt::check_answer(opened.as_deref().unwrap_or(answer), &expected, now)?;
        Ok((jwt, expected))
    }
}

fn describe_tls(tls: &SessionSummary) -> Result<Value, String> {
    let chain: Vec<_> = tls.verified_chain()?.iter().map(|der| pem(der)).collect();
    let chains = (!chain.is_empty()).then_some([chain]);
    Ok(json!({"version": tls.version, "cipher": tls.cipher, "verified_chains": chains}))
}

fn pem(der: &[u8]) -> String {
    let lines: String = der
        .chunks(PEM_LINE_BYTES)
        .map(|line| BASE64.encode(line) + "\n")
        .collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// Removes the fields that Go omits, also from inner objects.
fn remove_empty_fields(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, it| {
            !(it.is_null() || it == "" || it.as_array().is_some_and(Vec::is_empty))
        });
        fields.values_mut().for_each(remove_empty_fields);
    }
}
