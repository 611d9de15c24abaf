//! Name constraints: names for which an authority may sign certificates.
//!
//! The rules are those of Go's crypto/x509. They apply to the alternative names and not to the
//! subject.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, GeneralSubtree};

use super::certificate::Certificate;
use super::refusal::{Flaw, printable};

/// Maximum number of name constraint comparisons per chain. Keeps the check under 1 ms.
const COMPARISONS_MAX: usize = 10_000;

/// Checks each certificate in a chain against the name constraints of the CAs above it. `chain` is
/// ordered from leaf to root.
pub(super) fn check(chain: &[&Certificate<'_>]) -> Result<(), Flaw> {
    let mut comparisons = 0;
    for (at, authority) in chain.iter().enumerate().skip(1) {
        let Some(constraints) = authority.name_constraints() else {
            continue;
        };
        let subtrees = |trees: &Option<Vec<_>>| trees.as_ref().map_or(0, Vec::len);
        let len =
            subtrees(&constraints.permitted_subtrees) + subtrees(&constraints.excluded_subtrees);
        let permitted = constraints
            .permitted_subtrees
            .as_deref()
            .unwrap_or_default();
        let excluded = constraints.excluded_subtrees.as_deref().unwrap_or_default();
        if !permitted.iter().chain(excluded).all(is_supported) {
            return Err(Flaw::CriticalExtension);
        }
        for certificate in &chain[..at] {
            let names = certificate.x509.subject_alternative_name();
            let Some(names) = names.map_err(|_| Flaw::Malformed)? else {
                continue;
            };
            for name in &names.value.general_names {
                comparisons += len;
                if comparisons > COMPARISONS_MAX {
                    return Err(Flaw::TooLong);
                }
                if !is_allowed(name, permitted, excluded) {
                    return Err(Flaw::Name(printable(&name_text(name))));
                }
            }
        }
    }
    Ok(())
}

/// Returns whether this type of name constraint is supported.
fn is_supported(subtree: &GeneralSubtree<'_>) -> bool {
    match &subtree.base {
        GeneralName::DNSName(_) | GeneralName::RFC822Name(_) | GeneralName::URI(_) => true,
        GeneralName::IPAddress(range) => matches!(range.len(), 8 | 32),
        _ => false,
    }
}

fn is_allowed(
    name: &GeneralName<'_>,
    permitted: &[GeneralSubtree<'_>],
    excluded: &[GeneralSubtree<'_>],
) -> bool {
    let is_same_kind = |tree: &GeneralSubtree<'_>| discriminant(&tree.base) == discriminant(name);
    let mut permitted = permitted
        .iter()
        .filter(|tree| is_same_kind(tree))
        .peekable();
    let mut excluded = excluded.iter().filter(|tree| is_same_kind(tree)).peekable();
    if permitted.peek().is_none() && excluded.peek().is_none() {
        // A name that cannot be read could be of any kind.
        return !matches!(name, GeneralName::Invalid(..));
    }
    let is_permitted = permitted.peek().is_none()
        || permitted.any(|tree| matches(name, &tree.base, Subtree::Permitted) == Some(true));
    is_permitted && excluded.all(|tree| matches(name, &tree.base, Subtree::Excluded) == Some(false))
}

/// Whether a constraint permits or excludes names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subtree {
    Permitted,
    Excluded,
}

/// Returns whether a constraint covers a name of the same kind, or `None` if the name is invalid.
fn matches(name: &GeneralName<'_>, constraint: &GeneralName<'_>, subtree: Subtree) -> Option<bool> {
    match (name, constraint) {
        (GeneralName::DNSName(name), GeneralName::DNSName(constraint)) => {
            is_host(name).then(|| is_within(name, constraint, subtree))
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(constraint)) => {
            let (mailbox, host) = name.rsplit_once('@')?;
            is_host(host).then_some(())?;
            Some(match constraint.rsplit_once('@') {
                Some((box_allowed, host_allowed)) => {
                    mailbox == box_allowed && host.eq_ignore_ascii_case(host_allowed)
                }
                None => is_within(host, constraint, subtree),
            })
        }
        (GeneralName::URI(name), GeneralName::URI(constraint)) => {
            let host = host_of(name)?;
            Some(is_within(host, constraint, subtree))
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(range)) => {
            let (start, mask) = range.split_at(range.len() / 2);
            if !matches!(address.len(), 4 | 16) {
                return None;
            }
            let mut bytes = address.iter().zip(start).zip(mask);
            Some(
                address.len() == start.len()
                    && bytes.all(|((byte, start), mask)| byte & mask == start & mask),
            )
        }
        _ => None,
    }
}

/// Returns whether `host` equals `constraint` or is a subdomain of it. A constraint with a leading
/// dot matches only subdomains.
fn is_within(host: &str, constraint: &str, subtree: Subtree) -> bool {
    if constraint.is_empty() {
        return true;
    }
    let (host, constraint) = (host.to_ascii_lowercase(), constraint.to_ascii_lowercase());
    let is_below = match host.strip_suffix(&constraint) {
        Some("") => true,
        Some(start) => constraint.starts_with('.') || start.ends_with('.'),
        None => false,
    };
    // `*.example.com` includes the excluded host `a.example.com`.
    let is_wildcard_for = |domain: &str| {
        let excluded = constraint.split_once('.');
        excluded.is_some_and(|(_, excluded)| excluded == domain)
    };
    is_below || subtree == Subtree::Excluded && host.strip_prefix("*.").is_some_and(is_wildcard_for)
}

fn is_host(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.split('.').all(is_label)
}

/// Extracts the host name from a URI for name constraint checks. Returns `None` if the host is
/// missing or is an IP address, since neither can be matched against a constraint.
fn host_of(uri: &str) -> Option<&str> {
    let (_, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?;
    if host.starts_with('[') {
        return None;
    }
    let host = host.split(':').next()?;
    (is_host(host) && host.parse::<IpAddr>().is_err()).then_some(host)
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            (*text).to_owned()
        }
        GeneralName::IPAddress(bytes) => match **bytes {
            [a, b, c, d] => IpAddr::from([a, b, c, d]).to_string(),
            _ => <[u8; 16]>::try_from(*bytes).map_or_else(
                |_| "that is invalid".to_owned(),
                |ip| IpAddr::from(ip).to_string(),
            ),
        },
        _ => "that is invalid".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_below_a_constraint() {
        for (host, constraint, permitted, excluded) in [
            ("a.test", "a.test", true, true),
            ("A.test", "a.TEST", true, true),
            ("b.a.test", "a.test", true, true),
            ("ba.test", "a.test", false, false),
            ("a.test", ".a.test", false, false),
            ("b.a.test", ".a.test", true, true),
            ("a.test", "b.a.test", false, false),
            ("*.a.test", "a.test", true, true),
            ("*.a.test", "b.a.test", false, true),
            ("*.a.test", "c.b.a.test", false, false),
            ("a.test", "", true, true),
        ] {
            let is = |subtree| is_within(host, constraint, subtree);
            assert_eq!(is(Subtree::Permitted), permitted, "{host} in {constraint}");
            assert_eq!(is(Subtree::Excluded), excluded, "{host} in {constraint}");
        }
    }

    #[test]
    fn hosts_of_uris() {
        for (uri, host) in [
            ("spiffe://a.test/ns/x", Some("a.test")),
            ("https://u:p@a.test:8443?x", Some("a.test")),
            ("https://10.0.0.1/", None),
            ("https://[::1]/", None),
            ("urn:x", None),
            ("https:///x", None),
        ] {
            assert_eq!(host_of(uri), host, "{uri}");
        }
    }
}
