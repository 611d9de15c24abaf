//! Parser for the URLs of cluster routes, of hubs and of the resolver.

use std::fmt;

use gnatsd_access::http::HttpUrl;
use gnatsd_core::auth::Secret;
use gnatsd_core::dial::ServerUrl;
use gnatsd_core::route::Address;
use percent_encoding::percent_decode_str;

use super::values::split_address;

/// Port of a hub whose URL has none. Source: nats-server 2.x.
const HUB_PORT_DEFAULT: u16 = 7422;

/// Route URL: the address of a cluster peer, with optional credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// User name and password. The password is `None` if no colon follows the user name.
    pub user: Option<(String, Option<Secret>)>,
    /// Address or host name, without brackets.
    pub host: String,
    /// Port number.
    pub port: u16,
    /// Whether the scheme stands for an encrypted connection.
    pub requires_tls: bool,
}

/// Reason why a URL is invalid. It contains no part of the URL, which may have a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UrlError {
    /// The URL does not start with a scheme and two slashes.
    Scheme,
    /// No port follows the host.
    MissingPort,
    /// The port is not a number from 0 to 65535.
    Port,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self {
            UrlError::Scheme => "missing scheme",
            UrlError::MissingPort => "missing port in address",
            UrlError::Port => "invalid port",
        };
        write!(f, "{why}; write it like nats://host:6222")
    }
}

impl Url {
    /// Parses `scheme://user:password@host:port`. White space around the URL is ignored.
    pub(super) fn parse(text: &str) -> Result<Url, UrlError> {
        let authority = authority(text.trim()).ok_or(UrlError::Scheme)?;
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user), address),
            None => (None, authority),
        };
        let (host, port) = split_address(address).ok_or(UrlError::MissingPort)?;
        if !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(UrlError::Port);
        }
        let user = user.map(|user| match user.split_once(':') {
            Some((name, password)) => (unescaped(name), Some(Secret::new(unescaped(password)))),
            None => (unescaped(user), None),
        });
        Ok(Url {
            user,
            host: host.to_owned(),
            port: port.parse().map_err(|_| UrlError::Port)?,
            requires_tls: names_tls(text.trim()),
        })
    }

    /// Redacts a URL's password as `xxxxx`, as Go does.
    pub(super) fn without_password(text: &str) -> String {
        let start = text.find("//").map_or(0, |slashes| slashes + 2);
        let Some(end) = text.rfind('@').filter(|end| *end >= start) else {
            return text.to_owned();
        };
        match text[start..end].split_once(':') {
            Some((name, _)) => format!("{}{name}:xxxxx{}", &text[..start], &text[end..]),
            None => text.to_owned(),
        }
    }
}

/// Parses the URL of a hub. The error contains no part of it, because even its user can be a token.
pub(super) fn parse_hub(text: &str) -> Result<ServerUrl, &'static str> {
    let (scheme, rest) = text.trim().split_once("://").ok_or("missing scheme")?;
    // A mistyped `tls` must not send a password in the clear.
    let (requires_tls, is_websocket) = match &*scheme.to_ascii_lowercase() {
        "nats" | "nats-leaf" | "nats-route" | "leaf" | "leafnode" | "tcp" => (false, false),
        "tls" => (true, false),
        "ws" => (false, true),
        "wss" => (true, true),
        _ => return Err("the scheme is none of nats, tls, ws, wss"),
    };
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if path
        .contains(|c: char| !c.is_ascii_graphic() || "@#".contains(c) || c == '?' && !is_websocket)
    {
        return Err("special characters need percent-encoding");
    }
    let Url {
        user, host, port, ..
    } = parse_authority(authority, HUB_PORT_DEFAULT)?;
    Ok(ServerUrl {
        address: Address { host, port },
        requires_tls,
        websocket_path: is_websocket.then(|| path.to_owned()),
        credentials: user.map(|(name, password)| (Secret::new(name), password)),
    })
}

/// Parses the URL of another cluster. The error contains no part of it.
pub(super) fn parse_gateway(text: &str) -> Result<ServerUrl, String> {
    let Url {
        user,
        host,
        port,
        requires_tls,
    } = Url::parse(text).map_err(|why| why.to_string())?;
    if user
        .as_ref()
        .is_some_and(|(_, password)| password.is_none())
    {
        return Err("the user has no password".to_owned());
    }
    Ok(ServerUrl {
        address: Address { host, port },
        requires_tls,
        websocket_path: None,
        credentials: user.map(|(name, password)| (Secret::new(name), password)),
    })
}

/// Parses the URL of the resolver. The error contains no part of it.
pub(super) fn parse_http(text: &str) -> Result<HttpUrl, &'static str> {
    let (scheme, rest) = text.split_once("://").ok_or("missing scheme")?;
    let (has_tls, port) = match &*scheme.to_ascii_lowercase() {
        "http" => (false, 80),
        "https" => (true, 443),
        _ => return Err("the scheme is neither http nor https"),
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if path.contains(|c: char| !c.is_ascii_graphic() || c == '#') || authority.contains(['?', '#'])
    {
        return Err("special characters need percent-encoding");
    }
    let Url {
        user, host, port, ..
    } = parse_authority(authority, port)?;
    let login = |(name, password): (String, Option<Secret>)| {
        Secret::new(format!("{name}:{}", password.unwrap_or_default().reveal()))
    };
    Ok(HttpUrl {
        address: Address { host, port },
        has_tls,
        // As in nats-server, the key of an account follows a slash.
        path: format!("{}/", path.strip_suffix('/').unwrap_or(path)),
        login: user.map(login),
    })
}

/// Parses `user:password@host:port`, of which only the host is needed.
fn parse_authority(authority: &str, default_port: u16) -> Result<Url, &'static str> {
    let url = match Url::parse(&format!("//{authority}")) {
        Err(UrlError::MissingPort) => Url::parse(&format!("//{authority}:{default_port}")),
        result => result,
    };
    let is_host = |host: &str| !host.is_empty() && host.bytes().all(|it| it.is_ascii_graphic());
    let url = url.ok().filter(|url| url.port != 0 && is_host(&url.host));
    url.ok_or("invalid host or port")
}

/// Returns a URL's authority (the part between `//` and the path), or `None` if it has none. The
/// scheme before the slashes may be left out.
fn authority(text: &str) -> Option<&str> {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let rest = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        _ => text,
    };
    rest.strip_prefix("//")?.split(['/', '?', '#']).next()
}

/// Returns whether the scheme of a URL stands for TLS, like `tls`, `nats+tls` or `wss`. The Go
/// servers accept any scheme for routes and gateways.
fn names_tls(url: &str) -> bool {
    let scheme = url.split([':', '/']).next().unwrap_or_default();
    let mut words = scheme.split(['+', '-', '.']);
    words.any(|word| ["tls", "ssl", "wss", "https"].contains(&&*word.to_ascii_lowercase()))
}

/// Decodes percent escapes, such as `%40` for `@`. Invalid escapes are left unchanged.
fn unescaped(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_routes() {
        let parsed = |text: &str| {
            let url = Url::parse(text).unwrap();
            let user = url.user.map(|(name, password)| {
                let password = password.map(|password| password.reveal().to_owned());
                (name, password)
            });
            (user, url.host, url.port)
        };
        let user = |name: &str, password: Option<&str>| {
            Some((name.to_owned(), password.map(str::to_owned)))
        };
        let h = || "h".to_owned();
        assert_eq!(parsed("nats-route://h:1"), (None, h(), 1));
        assert_eq!(parsed(" nats://[::1]:2/ "), (None, "::1".to_owned(), 2));
        assert_eq!(parsed("nats://u:p:q@h:1"), (user("u", Some("p:q")), h(), 1));
        assert_eq!(
            parsed("nats://u:a%40b%@h:1"),
            (user("u", Some("a@b%")), h(), 1)
        );
        assert_eq!(parsed("nats://u@h:1"), (user("u", None), h(), 1));
    }

    #[test]
    fn errors_name_the_wrong_part() {
        for (text, expected) in [
            ("nats://127.0.0.1", UrlError::MissingPort),
            ("", UrlError::Scheme),
            ("localhost:6222", UrlError::Scheme),
            ("127.0.0.1:6222", UrlError::Scheme),
            ("://x", UrlError::Scheme),
            ("nats://h:", UrlError::Port),
            ("nats://h:-1", UrlError::Port),
            ("nats://h:+1", UrlError::Port),
            ("nats://h:70000", UrlError::Port),
            ("nats://u:secret@h:x", UrlError::Port),
        ] {
            assert_eq!(Url::parse(text), Err(expected), "{text}");
        }
    }
}
