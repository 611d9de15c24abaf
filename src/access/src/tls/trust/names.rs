//! Names in the form in which name constraints compare them.
//!
//! All kinds of names are looked up in one table of users. A name must therefore be valid for its
//! own kind, or it could pass for a name of another kind and escape the constraints for that one.

use std::net::IpAddr;

use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::tls::{host_names, identity};

/// Valid name of a certificate, or the base of a name constraint.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name<'a> {
    Dns(&'a str),
    /// Mail address. The base of a constraint may be a domain without a mailbox.
    Mail {
        mailbox: Option<&'a str>,
        host: &'a str,
    },
    /// Host of a URI.
    Uri(&'a str),
    /// IP address. In the base of a constraint, a mask of the same length follows.
    Ip(&'a [u8]),
    /// Distinguished name: its components from the most general one, each with its attributes.
    Directory(Vec<Vec<Attribute>>),
    /// Name of a kind that cannot be compared, such as `otherName`. Holds the number of the kind.
    Other(u8),
}

/// Attribute of a distinguished name: its OID, and its value in lower case with single blanks.
pub(super) type Attribute = (Vec<u8>, String);

impl<'a> Name<'a> {
    /// Converts an alternative name of a certificate. Returns `None` if it is not valid.
    pub(super) fn of(name: &GeneralName<'a>) -> Option<Self> {
        match *name {
            GeneralName::DNSName(text) => {
                is_host(text.strip_prefix("*.").unwrap_or(text)).then_some(Name::Dns(text))
            }
            GeneralName::RFC822Name(text) => mail_address(text),
            GeneralName::URI(text) => host_of(text).map(Name::Uri),
            GeneralName::IPAddress(bytes) => {
                matches!(bytes.len(), 4 | 16).then_some(Name::Ip(bytes))
            }
            GeneralName::DirectoryName(ref name) => Name::directory(name),
            GeneralName::OtherName(..) => Some(Name::Other(0)),
            GeneralName::X400Address(_) => Some(Name::Other(3)),
            GeneralName::EDIPartyName(_) => Some(Name::Other(5)),
            GeneralName::RegisteredID(_) => Some(Name::Other(8)),
            GeneralName::Invalid(..) => None,
        }
    }

    /// Converts the base of a constraint. Returns `None` if it is not valid.
    pub(super) fn of_constraint(base: &GeneralName<'a>) -> Option<Self> {
        let domain = |text: &'a str| {
            let is_valid = text.is_empty() || is_host(text.strip_prefix('.').unwrap_or(text));
            is_valid.then_some(text)
        };
        match *base {
            GeneralName::DNSName(text) => domain(text).map(Name::Dns),
            GeneralName::RFC822Name(text) if !text.contains('@') => Some(Name::Mail {
                mailbox: None,
                host: domain(text)?,
            }),
            GeneralName::URI(text) => domain(text).map(Name::Uri),
            GeneralName::IPAddress(range) => is_network(range).then_some(Name::Ip(range)),
            _ => Name::of(base),
        }
    }

    /// Converts a distinguished name. Returns `None` if one of its values is not a string.
    pub(super) fn directory(name: &X509Name<'_>) -> Option<Self> {
        let attribute = |attribute: &AttributeTypeAndValue<'_>| {
            let text = identity::text_of(attribute)?.to_lowercase();
            let words: Vec<&str> = text.split_whitespace().collect();
            Some((attribute.attr_type().as_bytes().to_vec(), words.join(" ")))
        };
        let parts = name.iter().map(|part| part.iter().map(attribute).collect());
        parts.collect::<Option<_>>().map(Name::Directory)
    }
}

/// Returns whether `text` is a host name without a final dot. An IP address is not a host name.
fn is_host(text: &str) -> bool {
    host_names::has_valid_labels(text) && text.parse::<IpAddr>().is_err()
}

/// Returns whether `text` has only ASCII letters, digits and the characters in `others`.
fn consists_of(text: &str, others: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Parses a mail address. A mailbox in quotes is refused, because it has several spellings.
fn mail_address(text: &str) -> Option<Name<'_>> {
    let (mailbox, host) = text.split_once('@')?;
    let is_atom = |atom: &str| !atom.is_empty() && consists_of(atom, "!#$%&'*+-/=?^_`{|}~");
    (mailbox.split('.').all(is_atom) && is_host(host)).then_some(Name::Mail {
        mailbox: Some(mailbox),
        host,
    })
}

/// Returns the host name of a URI. Returns `None` if the URI is invalid, or if its host is missing
/// or an IP address, since neither can be compared with a constraint.
fn host_of(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let (user, address) = authority.split_once('@').unwrap_or(("", authority));
    let (host, port) = address.split_once(':').unwrap_or((address, ""));
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_valid = uri.bytes().all(|byte| byte.is_ascii_graphic())
        && uri.split('%').skip(1).all(is_escape)
        && scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && consists_of(scheme, "+-.")
        && consists_of(user, "-._~%!$&'()*+,;=:")
        && port.bytes().all(|byte| byte.is_ascii_digit())
        && is_host(host);
    is_valid.then_some(host)
}

/// Returns whether `range` is an IP address followed by a mask with only leading ones.
fn is_network(range: &[u8]) -> bool {
    let mask = range[range.len() / 2..].iter();
    let mut rest = mask.skip_while(|byte| **byte == 0xff);
    matches!(range.len(), 8 | 32)
        && rest
            .next()
            .is_none_or(|byte| byte.leading_ones() + byte.trailing_zeros() == 8)
        && rest.all(|byte| *byte == 0)
}

/// Formats an alternative name for the log.
pub(super) fn text(name: &GeneralName<'_>) -> String {
    match *name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some(text.to_owned())
        }
        GeneralName::IPAddress(bytes) => host_names::address_of(bytes).map(|ip| ip.to_string()),
        GeneralName::DirectoryName(ref name) => Some(identity::in_order(name, usize::MAX)),
        _ => None,
    }
    .unwrap_or_else(|| "that is invalid".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_uris() {
        for (uri, host) in [
            ("spiffe://a.test/ns/x", Some("a.test")),
            ("https://u:p@a.test:8443?x", Some("a.test")),
            ("https://10.0.0.1/", None),
            ("https://[::1]/", None),
            ("urn:x", None),
            ("https:///x", None),
            ("://a.test", None),
            ("CN=a,O=b://a.test", None),
            ("https://b.test\\@a.test", None),
            ("https://u@b.test@a.test", None),
            ("https://%61.test", None),
            ("https://a.test./", None),
            ("https://*.a.test/", None),
            ("https://a.test:b.test/", None),
            ("https://a.test/ x", None),
            ("https://a.test/%2f", Some("a.test")),
            ("https://a.test/%2", None),
        ] {
            assert_eq!(host_of(uri), host, "{uri}");
        }
    }
}
