//! Address of a syslog server.

use std::path::PathBuf;

use gnatsd_core::quote::Quoted;

/// Address of a syslog server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyslogAddress {
    /// The local syslog daemon.
    Local,
    /// Syslog over UDP, written as `udp://host:port`.
    Udp(String),
    /// Syslog over TCP, written as `tcp://host:port`.
    Tcp(String),
    /// Syslog over a Unix stream socket, written as `unix:///path`.
    Unix(PathBuf),
}

impl SyslogAddress {
    /// Parses a remote syslog address, such as `udp://host:514`.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0.
    pub fn parse(text: &str) -> Result<Self, String> {
        let scheme = text.split_once(':').filter(|(scheme, _)| is_scheme(scheme));
        let Some((scheme, rest)) = scheme else {
            let first = text.split('/').next().unwrap_or_default();
            let text = Quoted(text.as_bytes());
            return Err(match first.find(':') {
                Some(0) => format!("parse {text}: missing protocol scheme"),
                Some(_) => {
                    format!("parse {text}: first path segment in URL cannot contain colon")
                }
                None => "error invalid network type: \"\"".to_owned(),
            });
        };
        let rest = rest.split(['?', '#']).next().unwrap_or_default();
        let (host, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None => ("", rest),
        };
        // A user in front of the host has no meaning.
        let host = host.rsplit('@').next().unwrap_or_default().to_owned();
        match scheme.to_ascii_lowercase().as_str() {
            "udp" => Ok(SyslogAddress::Udp(host)),
            "tcp" => Ok(SyslogAddress::Tcp(host)),
            "unix" => Ok(SyslogAddress::Unix(path.into())),
            other => Err(format!(
                "error invalid network type: {}",
                Quoted(other.as_bytes())
            )),
        }
    }
}

/// Returns whether `text` is a syntactically valid URL scheme.
fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let parse = |text| SyslogAddress::parse(text).unwrap();
        let udp = SyslogAddress::Udp("127.0.0.1:514".to_owned());
        assert_eq!(parse("udp://127.0.0.1:514"), udp);
        assert_eq!(parse("UDP://user@127.0.0.1:514/x?y"), udp);
        assert_eq!(parse("tcp://[::1]:5"), SyslogAddress::Tcp("[::1]:5".into()));
        assert_eq!(
            parse("unix:///run/my/log"),
            SyslogAddress::Unix("/run/my/log".into())
        );
    }

    #[test]
    fn invalid_addresses() {
        for (text, expected) in [
            ("foo://h:1", "error invalid network type: \"foo\""),
            ("localhost:514", "error invalid network type: \"localhost\""),
            ("/dev/log", "error invalid network type: \"\""),
            ("", "error invalid network type: \"\""),
            (
                "127.0.0.1:514",
                "parse \"127.0.0.1:514\": first path segment in URL cannot contain colon",
            ),
            (":514", "parse \":514\": missing protocol scheme"),
        ] {
            assert_eq!(SyslogAddress::parse(text), Err(expected.to_owned()));
        }
    }
}
