//! Parser for the URLs of cluster routes, with the error texts of Go's `net/url`.

use std::fmt;

use gnatsd_core::auth::Secret;

use super::values::split_address;

/// Route URL: the address of a cluster peer, with optional credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// User name and password. The password is `None` if no colon follows the user name.
    pub user: Option<(String, Option<Secret>)>,
    /// Address or host name, without brackets.
    pub host: String,
    /// Port number.
    pub port: u16,
}

/// Error returned for an invalid URL. The message quotes the URL with its password redacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UrlError(String);

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Url {
    /// Parses `scheme://user:password@host:port`. White space around the URL is ignored.
    pub(super) fn parse(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        let authority = authority(text).map_err(|why| {
            let shown = Url::without_password(text);
            UrlError(format!("parse {shown:?}: {why}"))
        })?;
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user), address),
            None => (None, authority),
        };
        let missing_port = || {
            let address = if address.is_empty() {
                String::new()
            } else {
                format!("address {address}: ")
            };
            UrlError(format!("{address}missing port in address"))
        };
        let (host, port) = split_address(address).ok_or_else(missing_port)?;
        let user = user.map(|user| match user.split_once(':') {
            Some((name, password)) => (unescaped(name), Some(Secret::new(unescaped(password)))),
            None => (unescaped(user), None),
        });
        Ok(Url {
            user,
            host: host.to_owned(),
            port: port.parse().map_err(|_| missing_port())?,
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

/// Returns a URL's authority (the part between `//` and the path), or an empty string if it has
/// none.
fn authority(text: &str) -> Result<&str, String> {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let rest = match text.split_once(':') {
        Some(("", _)) => return Err("missing protocol scheme".to_owned()),
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        _ if text
            .split('/')
            .next()
            .is_some_and(|first| first.contains(':')) =>
        {
            return Err("first path segment in URL cannot contain colon".to_owned());
        }
        _ => text,
    };
    let Some(rest) = rest.strip_prefix("//") else {
        return Ok("");
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    let port = match address.rfind(']') {
        Some(end) => &address[end + 1..],
        None => address.find(':').map_or("", |colon| &address[colon..]),
    };
    let digits = port.strip_prefix(':').unwrap_or(port);
    if digits.bytes().all(|b| b.is_ascii_digit()) {
        Ok(authority)
    } else {
        Err(format!("invalid port {port:?} after host"))
    }
}

/// Decodes percent escapes, such as `%40` for `@`. Invalid escapes are left unchanged.
fn unescaped(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let digits = after.get(..2).filter(|_| first == b'%');
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            None => {
                bytes.push(first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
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
    fn errors_match_go() {
        for (text, expected) in [
            (
                "nats://127.0.0.1",
                "address 127.0.0.1: missing port in address",
            ),
            ("", "missing port in address"),
            ("localhost:6222", "missing port in address"),
            (
                "127.0.0.1:6222",
                "parse \"127.0.0.1:6222\": first path segment in URL cannot contain colon",
            ),
            (
                "nats://h:-1",
                "parse \"nats://h:-1\": invalid port \":-1\" after host",
            ),
            ("://x", "parse \"://x\": missing protocol scheme"),
            (
                "nats://u:geheim@h:x",
                "parse \"nats://u:xxxxx@h:x\": invalid port \":x\" after host",
            ),
        ] {
            let error = Url::parse(text).unwrap_err();
            assert_eq!(error.to_string(), expected, "{text}");
        }
    }
}
