//! Origins of web pages: the scheme, the host and the port that a browser reports.

use std::fmt;

/// Origin of a web page. Two origins are equal if their schemes, hosts and ports are.
#[derive(Clone, Debug, Eq)]
pub struct Origin {
    is_https: bool,
    /// Host in lower case. An IPv6 address has its brackets.
    host: String,
    port: u16,
    /// URL as it was written.
    text: String,
}

impl Origin {
    /// Parses a URL with the scheme `http` or `https`. Its path is ignored.
    ///
    /// # Errors
    /// Returns what is wrong with the URL. The text does not repeat any part of it.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err("the scheme must be http or https");
        }
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let origin = Origin::of_host(is_https, authority)?;
        Ok(Origin {
            text: text.to_owned(),
            ..origin
        })
    }

    /// Returns the origin of a page on the server that the value of a `Host` field names.
    pub(super) fn of_host(is_https: bool, authority: &str) -> Result<Self, &'static str> {
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (authority, ""),
        };
        let port = match port {
            "" if is_https => 443,
            "" => 80,
            _ if port.starts_with('+') => return Err("invalid port"),
            digits => digits.parse().map_err(|_| "invalid port")?,
        };
        let is_valid = match host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => host
                .chars()
                .all(|c| c.is_alphanumeric() || "-._".contains(c)),
        };
        match host {
            "" => Err("missing host"),
            _ if host.contains('*') => Err("a host cannot have a wildcard"),
            _ if !is_valid => Err("invalid host"),
            _ => Ok(Origin {
                is_https,
                host: host.to_ascii_lowercase(),
                port,
                text: String::new(),
            }),
        }
    }
}

impl PartialEq for Origin {
    fn eq(&self, other: &Self) -> bool {
        (self.is_https, &self.host, self.port) == (other.is_https, &other.host, other.port)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
