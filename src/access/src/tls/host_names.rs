//! Decides whether a certificate is valid for a host that a route or a client asks for.
//!
//! The rules are those of Go's crypto/x509. Those of rustls are made for the public web, and refuse
//! names of private networks: a wildcard above a single label (`*.bus-headless`), and a last label
//! that is a number (`nats.1`).

use std::net::IpAddr;

use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Number of names from which an error message gives their count instead of a list, as in Go.
const LISTED_NAMES_LIMIT: usize = 100;

/// Checks that a DER-encoded certificate is valid for `host`, which is a name or an IP address
/// without brackets. The common name of the certificate is ignored.
///
/// # Errors
///
/// Returns Go's error message, which lists the names of the certificate.
pub(super) fn check(certificate: &[u8], host: &str) -> Result<(), String> {
    let (names, addresses) = hosts_of(certificate).ok_or("x509: malformed certificate")?;
    let Ok(address) = host.parse::<IpAddr>() else {
        return match &names[..] {
            names if names.iter().any(|name| covers(name, host)) => Ok(()),
            [] => Err(format!(
                "x509: certificate is not valid for any names, but wanted to match {host}"
            )),
            names => Err(mismatch_text(names, "names", host)),
        };
    };
    match &addresses[..] {
        addresses if addresses.contains(&address.to_canonical()) => Ok(()),
        [] => Err(format!(
            "x509: cannot validate certificate for {host} because it doesn't contain any IP SANs"
        )),
        addresses => Err(mismatch_text(addresses, "IP SANs", host)),
    }
}

/// Returns whether `text` consists of labels with ASCII letters, digits, `_` and `-`. No label may
/// be empty or start with `-`.
pub(super) fn has_valid_labels(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    text.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

/// Returns the DNS names and the IP addresses of a certificate. Returns `None` if it cannot be
/// parsed, or if one of its alternative names is not encoded correctly.
pub(super) fn hosts_of(certificate: &[u8]) -> Option<(Vec<String>, Vec<IpAddr>)> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let extension = certificate.subject_alternative_name().ok()?;
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    for name in extension.iter().flat_map(|all| &all.value.general_names) {
        match *name {
            GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text)
                if !text.is_ascii() =>
            {
                return None;
            }
            GeneralName::DNSName(text) => names.push(text.to_owned()),
            GeneralName::IPAddress(bytes) => addresses.push(address_of(bytes)?.to_canonical()),
            GeneralName::Invalid(..) => return None,
            _ => {}
        }
    }
    Some((names, addresses))
}

/// Converts an IP address of a certificate. Returns `None` unless it has 4 or 16 bytes.
pub(super) fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Returns whether a DNS name of a certificate covers the name `host`, in any case of the letters.
///
/// If both are valid, a leading `*` stands for one label, and `host` may have a final dot.
/// Otherwise they must be equal.
pub(super) fn covers(name: &str, host: &str) -> bool {
    let labels = host.strip_suffix('.').unwrap_or(host);
    let domain = name.strip_prefix("*.");
    if !has_valid_labels(labels) || !has_valid_labels(domain.unwrap_or(name)) {
        return !labels.is_empty() && name.eq_ignore_ascii_case(host);
    }
    match domain {
        Some(domain) => labels
            .split_once('.')
            .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(labels),
    }
}

/// Returns the error message for a certificate that is only valid for other hosts. `kind` is their
/// plural noun.
fn mismatch_text(others: &[impl ToString], kind: &str, host: &str) -> String {
    let count = others.len();
    if count >= LISTED_NAMES_LIMIT {
        return format!("x509: certificate is valid for {count} {kind}, but none matched {host}");
    }
    let others: Vec<String> = others.iter().map(ToString::to_string).collect();
    let others = others.join(", ");
    let others = others.escape_debug();
    format!("x509: certificate is valid for {others}, not {host}")
}
