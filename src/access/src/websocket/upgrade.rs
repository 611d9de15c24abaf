//! Answers the HTTP request with which a WebSocket connection starts (RFC 6455, section 4).
//!
//! The order of the checks, their statuses and their texts are those of nats-server 2.15.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use data_encoding::BASE64;
use gnatsd_core::auth::{Credentials, Secret};
use gnatsd_host::random::random_bytes;

use super::origin::Origin;
use super::stream::Features;
use crate::http::{HeadError, Request, Response, ResponseFormat};

/// Text that is appended to the key of a client before it is hashed.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Length of the key of a client in bytes, before its encoding.
const KEY_BYTES: usize = 16;
/// End of the path that leaf nodes request.
pub(super) const LEAF_PATH: &str = "/leafnode";
/// End of the path that devices request, which speak MQTT.
const DEVICE_PATH: &str = "/mqtt";
/// Subprotocols of devices, the preferred one first. The second one is that of MQTT 3.1.
const DEVICE_PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];
/// Header field with the subprotocols that a client offers, and with the choice of the server.
const PROTOCOL: &str = "Sec-WebSocket-Protocol";
/// Header field with which a client that is not a browser asks to send its frames without a mask.
const NO_MASKING: &str = "Nats-No-Masking";
/// Answer to an offer of compression.
const DEFLATE: &str = "permessage-deflate; server_no_context_takeover; client_no_context_takeover";
/// Maximum length of a cookie with credentials in bytes, as in browsers. A longer one is ignored.
const COOKIE_BYTES_MAX: usize = 4096;

/// Options that decide about the answer to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpgradeRules {
    /// Whether a page must come from the host and the port that it connects to.
    pub same_origin: bool,
    /// Origins of the pages that may connect. An empty list allows all.
    pub allowed_origins: Vec<Origin>,
    /// Whether clients may negotiate compression.
    pub compression: bool,
    /// Whether leaf nodes may connect.
    pub admits_leaves: bool,
    /// Whether devices may connect, which speak MQTT.
    pub admits_devices: bool,
    /// Name of the cookie with the user. Empty if there is none.
    pub user_cookie: String,
    /// Name of the cookie with the password. Empty if there is none.
    pub password_cookie: String,
    /// Name of the cookie with the token. Empty if there is none.
    pub token_cookie: String,
    /// Name of the cookie with the JWT. Empty if there is none.
    pub jwt_cookie: String,
    /// Further header fields of the response. Each must pass [`check_field`].
    pub headers: Vec<(String, String)>,
}

/// Accepted request.
#[derive(Debug)]
pub struct Upgrade {
    /// Bytes of the response.
    pub response: Vec<u8>,
    /// What the two sides have agreed on.
    pub features: Features,
    /// Whether the request comes from a leaf node.
    pub is_leaf: bool,
    /// Whether the request comes from a device, which speaks MQTT.
    pub is_device: bool,
    /// Credentials in the configured cookies. `None` if the request has none of them.
    pub cookies: Option<Box<Credentials>>,
    /// Address in `X-Forwarded-For`. Anybody can send it.
    pub forwarded_for: Option<IpAddr>,
}

/// Refused request. The connection must be closed after the response.
#[derive(Debug)]
pub struct Refusal {
    /// Bytes of the response.
    pub response: Vec<u8>,
    /// Reason for the log. It contains nothing that the client has sent.
    pub reason: String,
    /// Whether the origin of the request is not allowed.
    pub is_for_origin: bool,
}

impl Refusal {
    fn new(status: u16, reason: impl Into<String>) -> Self {
        let text = match status {
            403 => "Forbidden\n",
            404 => "Not Found\n",
            405 => "Method Not Allowed\n",
            _ => "Bad Request\n",
        };
        let response = Response::error(status, text).with_field("Sec-WebSocket-Version", "13");
        let response = if status == 405 {
            response.with_field("Allow", "GET")
        } else {
            response
        };
        Refusal {
            response: response.encode(ResponseFormat::default()),
            reason: reason.into(),
            is_for_origin: false,
        }
    }

    /// Returns the refusal of a request without TLS on a port that requires it.
    pub fn without_tls() -> Self {
        let response = Response::error(400, "Client sent an HTTP request to an HTTPS server.\n");
        Refusal {
            response: response.encode(ResponseFormat::default()),
            reason: "the client does not use TLS".to_owned(),
            is_for_origin: false,
        }
    }
}

impl From<HeadError> for Refusal {
    fn from(error: HeadError) -> Self {
        Refusal {
            response: error.response(),
            is_for_origin: false,
            reason: error.to_string(),
        }
    }
}

impl UpgradeRules {
    /// Returns whether a cookie can hold credentials.
    pub fn has_cookies(&self) -> bool {
        [
            &self.user_cookie,
            &self.password_cookie,
            &self.token_cookie,
            &self.jwt_cookie,
        ]
        .iter()
        .any(|name| !name.is_empty())
    }

    /// Answers the complete head of a request. `is_tls` tells whether it has arrived over TLS.
    ///
    /// # Errors
    /// Returns the response to a request that is invalid or not allowed.
    pub fn answer(&self, head: &[u8], is_tls: bool) -> Result<Upgrade, Refusal> {
        let request = Request::parse(head)?;
        let is_leaf = request.target.path.ends_with(LEAF_PATH.as_bytes());
        let is_device = request.target.path.ends_with(DEVICE_PATH.as_bytes());
        check_path(&request, self)?;
        let key = check_request(&request)?;
        self.check_origin(&request, is_tls).map_err(|why| Refusal {
            is_for_origin: true,
            ..Refusal::new(403, format!("origin not allowed: {why}"))
        })?;
        let accept = accept_value(key);
        // nats-server ends a leaf connection at a compressed message above its `max_payload`.
        let may_compress = self.compression && !is_leaf;
        let extension = may_compress.then(|| accept_deflate(&request)).flatten();
        let masks = !request.has_token(NO_MASKING, "true");
        let mut fields = vec![
            ("Upgrade", "websocket"),
            ("Connection", "Upgrade"),
            ("Sec-WebSocket-Accept", &accept),
        ];
        fields.extend(
            extension
                .as_deref()
                .map(|text| ("Sec-WebSocket-Extensions", text)),
        );
        let is_offered = |name: &&str| is_device && request.has_token(PROTOCOL, name);
        let protocol = DEVICE_PROTOCOLS.into_iter().find(is_offered);
        fields.extend(protocol.map(|name| (PROTOCOL, name)));
        fields.extend((!masks).then_some((NO_MASKING, "true")));
        fields.extend(self.headers.iter().map(|(name, value)| (&**name, &**value)));
        let lines: String = fields
            .iter()
            .flat_map(|(name, value)| [name, ": ", value, "\r\n"])
            .collect();
        Ok(Upgrade {
            response: format!("HTTP/1.1 101 Switching Protocols\r\n{lines}\r\n").into_bytes(),
            features: Features {
                masks,
                compresses: extension.is_some(),
            },
            is_leaf,
            is_device,
            cookies: self.cookies(&request).filter(|_| !is_leaf && !is_device),
            forwarded_for: text(&request, "X-Forwarded-For").and_then(|text| text.parse().ok()),
        })
    }

    /// Checks the origin of a page. Only browsers send one, and other clients could send any.
    fn check_origin(&self, request: &Request, is_tls: bool) -> Result<(), &'static str> {
        let mut fields = request
            .fields("Origin")
            .chain(request.fields("Sec-WebSocket-Origin"));
        let is_restricted = self.same_origin || !self.allowed_origins.is_empty();
        let Some(origin) = fields.find(|value| is_restricted && !value.is_empty()) else {
            return Ok(());
        };
        let origin = Origin::parse(&String::from_utf8_lossy(origin))?;
        let host = request.target.host.as_deref().or(request.field("Host"));
        let own = || Origin::of_host(is_tls, &String::from_utf8_lossy(host.unwrap_or_default()));
        if self.same_origin && own()? != origin {
            return Err("not same origin");
        }
        if !self.allowed_origins.is_empty() && !self.allowed_origins.contains(&origin) {
            return Err("not in the allowed list");
        }
        Ok(())
    }

    fn cookies(&self, request: &Request) -> Option<Box<Credentials>> {
        let find = |name: &str| (!name.is_empty()).then(|| cookie(request, name)).flatten();
        let credentials = Credentials {
            user: find(&self.user_cookie).map(Into::into),
            password: find(&self.password_cookie).map(Secret::from),
            token: find(&self.token_cookie).map(Secret::from),
            jwt: find(&self.jwt_cookie).map(Secret::from),
            ..Credentials::default()
        };
        (!credentials.is_empty() || credentials.jwt.is_some()).then(|| Box::new(credentials))
    }
}

/// Returns the key for a request of this server.
pub(super) fn new_key() -> String {
    BASE64.encode(&random_bytes::<KEY_BYTES>())
}

/// Returns the value of `Sec-WebSocket-Accept` for the `key` of a request.
pub(super) fn accept_value(key: &[u8]) -> String {
    BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, KEY_SUFFIX].concat()).as_ref())
}

/// Checks a header field that the operator wants to add to the response.
///
/// # Errors
/// Returns why the field cannot be sent.
pub fn check_field(name: &str, value: &str) -> Result<(), &'static str> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let own = [
        "Host",
        "Content-Length",
        "Transfer-Encoding",
        "Connection",
        "Upgrade",
        NO_MASKING,
    ];
    if own.iter().any(|own| own.eq_ignore_ascii_case(name))
        || name.to_ascii_lowercase().starts_with("sec-websocket-")
    {
        Err("not allowed")
    } else if name.is_empty() || !name.bytes().all(is_token) {
        Err("is not a name of a header")
    } else if value.chars().any(|c| c.is_control() && c != '\t') {
        Err("has a line break or another control character in its value")
    } else {
        Ok(())
    }
}

fn text<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    str::from_utf8(request.field(name)?).ok()
}

/// Refuses the paths of services that this server does not have. Every other path is for clients.
fn check_path(request: &Request, rules: &UpgradeRules) -> Result<(), Refusal> {
    let path = &request.target.path;
    if let Some(location) = request.target.redirect() {
        let response = Response::empty(307).with_field("Location", &location);
        Err(Refusal {
            response: response.encode(ResponseFormat::default()),
            reason: "the path has an empty or a relative part".to_owned(),
            is_for_origin: false,
        })
    } else if path.ends_with(DEVICE_PATH.as_bytes()) && !rules.admits_devices {
        Err(Refusal::new(404, "mqtt websocket endpoint not enabled"))
    } else if path.ends_with(LEAF_PATH.as_bytes()) && !rules.admits_leaves {
        Err(Refusal::new(404, "leafnode websocket endpoint not enabled"))
    } else {
        Ok(())
    }
}

/// Checks that the request asks for a WebSocket connection, and returns its key.
fn check_request(request: &Request) -> Result<&[u8], Refusal> {
    if &*request.method != "GET" {
        return Err(Refusal::new(405, "request method must be GET"));
    }
    let key = request.field("Sec-WebSocket-Key").unwrap_or_default();
    let reason = if request.field("Host").is_none_or(<[u8]>::is_empty) {
        "'Host' missing in request"
    } else if !request.has_token("Upgrade", "websocket") {
        "invalid value for header 'Upgrade'"
    } else if !request.has_token("Connection", "upgrade") {
        "invalid value for header 'Connection'"
    } else if key.is_empty() {
        "key missing"
    } else if !is_key(key) {
        "invalid websocket key"
    } else if !request.has_token("Sec-WebSocket-Version", "13") {
        "invalid version"
    } else {
        return Ok(key);
    };
    Err(Refusal::new(400, reason))
}

/// Returns whether `key` is [`KEY_BYTES`] bytes in base64. The unused bits may have any value, as
/// they have in an example of RFC 6455.
fn is_key(key: &[u8]) -> bool {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    let digits = key.strip_suffix(b"==").unwrap_or_default();
    digits.len() == (8 * KEY_BYTES).div_ceil(6) && digits.iter().all(is_digit)
}

/// Returns the answer to the first offer of permessage-deflate that the server can accept.
fn accept_deflate(request: &Request) -> Option<String> {
    let lists = request
        .fields("Sec-WebSocket-Extensions")
        .filter_map(|list| str::from_utf8(list).ok());
    lists.flat_map(|list| list.split(',')).find_map(|offer| {
        let offer = offer.to_ascii_lowercase();
        let mut words = offer
            .split(';')
            .map(str::trim)
            .filter(|word| !word.is_empty());
        words.next().filter(|name| *name == "permessage-deflate")?;
        let mut window = "";
        for parameter in words {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            match (name.trim(), value.trim().trim_matches('"')) {
                (
                    "server_no_context_takeover"
                    | "client_no_context_takeover"
                    | "client_max_window_bits",
                    _,
                ) => {}
                // The compressor is shared, so its window cannot be smaller for one client.
                ("server_max_window_bits", "15") => window = "; server_max_window_bits=15",
                _ => return None,
            }
        }
        Some(format!("{DEFLATE}{window}"))
    })
}

/// Returns the value of the last cookie called `name`, without its quotes.
fn cookie<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    let pairs = request
        .fields("Cookie")
        .flat_map(|list| list.split(|&byte| byte == b';'));
    let values = pairs.filter_map(|pair| {
        pair.trim_ascii()
            .strip_prefix(name.as_bytes())?
            .strip_prefix(b"=")
    });
    let value = str::from_utf8(values.last()?).ok()?;
    let unquoted = value
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    Some(unquoted.unwrap_or(value)).filter(|value| value.len() <= COOKIE_BYTES_MAX)
}
