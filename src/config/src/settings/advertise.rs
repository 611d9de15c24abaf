//! Address that the server advertises instead of the one that it listens on.

use crate::error::Reason;
use crate::values;

/// Address that the server advertises to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// Address or host name, without brackets.
    pub host: String,
    /// Port number. `None` means the port that the server listens on.
    pub port: Option<u16>,
}

impl Advertise {
    /// Parses an advertised address of the form `host`, `host:port` or `[v6]:port`.
    ///
    /// If the port is missing, 0 or -1, the listen port is used. Returns `None` for an empty
    /// string.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>, Reason> {
        let refuse = |why| Reason::Advertise {
            text: text.to_owned(),
            why,
        };
        if text.is_empty() {
            return Ok(None);
        }
        let (host, port) = match values::split_address(text) {
            Some(parts) => parts,
            None if text.contains(':') && !text.starts_with('[') => {
                return Err(refuse("too many colons"));
            }
            None => (text.trim_start_matches('[').trim_end_matches(']'), "0"),
        };
        let port = match port.parse::<i32>() {
            Ok(0 | -1) => None,
            Ok(number) => Some(u16::try_from(number).map_err(|_| refuse("invalid port"))?),
            Err(_) => return Err(refuse("invalid port")),
        };
        if host.is_empty() {
            return Err(refuse("missing host"));
        }
        Ok(Some(Advertise {
            host: host.to_owned(),
            port,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_addresses() {
        for (text, host, port) in [
            ("h", "h", None),
            ("h:1", "h", Some(1)),
            ("h:0", "h", None),
            ("h:-1", "h", None),
            ("[::1]:7", "::1", Some(7)),
            ("[::1]", "::1", None),
        ] {
            let expected = Advertise {
                host: host.to_owned(),
                port,
            };
            assert_eq!(Advertise::parse(text), Ok(Some(expected)), "{text}");
        }
        assert_eq!(Advertise::parse(""), Ok(None));
        for (text, why) in [
            ("a:b:c", "too many colons"),
            ("h:x", "invalid port"),
            ("h:70000", "invalid port"),
            (":1", "missing host"),
        ] {
            let expected = Reason::Advertise {
                text: text.to_owned(),
                why,
            };
            assert_eq!(Advertise::parse(text), Err(expected), "{text}");
        }
    }
}
