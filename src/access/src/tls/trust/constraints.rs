//! Name constraints: names for which an authority may sign certificates.
//!
//! The constraints apply to the alternative names of all certificates below the authority. Only a
//! constraint with a directory name applies to their subjects, too. Constraints and names that are
//! not understood lead to a refusal.

use std::mem::discriminant;

use x509_parser::asn1_rs::FromDer;
use x509_parser::extensions::GeneralName;

use super::certificate::Certificate;
use super::der::{self, SEQUENCE};
use super::names::{self, Name};
use super::refusal::{Flaw, printable, subject_text};

/// Maximum number of name constraint comparisons per chain. Keeps the check under 1 ms.
const COMPARISONS_MAX: usize = 10_000;

/// DER tag of the list of permitted subtrees.
const PERMITTED: u8 = 0xa0;

/// DER tag of the list of excluded subtrees.
const EXCLUDED: u8 = 0xa1;

/// DER tags of the nine kinds of names in RFC 5280.
const NAME_TAGS: [u8; 9] = [0xa0, 0x81, 0x82, 0xa3, 0xa4, 0xa5, 0x86, 0x87, 0x88];

/// Checks each certificate in a chain against the name constraints of the CAs above it. `chain` is
/// ordered from leaf to root.
///
/// # Errors
///
/// Returns the flaw, and the index of the CA that has the constraints.
pub(super) fn check(chain: &[&Certificate<'_>]) -> Result<(), (Flaw, usize)> {
    let mut comparisons = 0;
    for (at, authority) in chain.iter().enumerate().skip(1) {
        let Some(extension) = authority.name_constraints() else {
            continue;
        };
        let constraints = Constraints::read(extension.value).ok_or((Flaw::Constraints, at))?;
        // Go refuses these kinds in a critical extension, and ignores them otherwise.
        let is_rare = |base: &Name<'_>| matches!(base, Name::Directory(_) | Name::Other(_));
        if extension.critical && constraints.bases().any(is_rare) {
            return Err((Flaw::CriticalExtension, at));
        }
        for certificate in &chain[..at] {
            let result = constraints.check(certificate, &mut comparisons);
            result.map_err(|flaw| (flaw, at))?;
        }
    }
    Ok(())
}

/// Name constraints of one authority.
struct Constraints<'a> {
    permitted: Vec<Name<'a>>,
    excluded: Vec<Name<'a>>,
}

impl<'a> Constraints<'a> {
    /// Reads the value of the extension to its last byte. Returns `None` if any part is invalid, or
    /// if there is no constraint.
    fn read(value: &'a [u8]) -> Option<Self> {
        let (permitted, excluded) = match der::sequence(value)?[..] {
            [(PERMITTED, permitted), (EXCLUDED, excluded)] => (permitted, excluded),
            [(PERMITTED, permitted)] => (permitted, &[][..]),
            [(EXCLUDED, excluded)] => (&[][..], excluded),
            _ => return None,
        };
        let bases =
            |list| -> Option<Vec<_>> { der::elements(list)?.into_iter().map(read_base).collect() };
        let constraints = Constraints {
            permitted: bases(permitted)?,
            excluded: bases(excluded)?,
        };
        (!permitted.is_empty() || !excluded.is_empty()).then_some(constraints)
    }

    fn bases(&self) -> impl Iterator<Item = &Name<'a>> {
        self.permitted.iter().chain(&self.excluded)
    }

    /// Checks the names of a certificate, and adds the work to `comparisons`.
    fn check(&self, certificate: &Certificate<'_>, comparisons: &mut usize) -> Result<(), Flaw> {
        let mut is_allowed = |name: Option<Name<'_>>| {
            *comparisons += self.permitted.len() + self.excluded.len();
            match name {
                _ if *comparisons > COMPARISONS_MAX => Err(Flaw::TooLong),
                Some(name) => self.allows(&name),
                None => Ok(false),
            }
        };
        let subject = &certificate.x509.subject;
        let limits_subjects = self.bases().any(|base| matches!(base, Name::Directory(_)));
        // RFC 5280 exempts an empty subject, which names nobody.
        if limits_subjects
            && subject.iter().next().is_some()
            && !is_allowed(Name::directory(subject))?
        {
            return Err(Flaw::Name(subject_text(subject)));
        }
        let names = certificate.x509.subject_alternative_name();
        let names = names.map_err(|_| Flaw::Malformed)?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            if !is_allowed(Name::of(name))? {
                return Err(Flaw::Name(printable(&names::text(name))));
            }
        }
        Ok(())
    }

    /// Returns whether the constraints allow a name.
    ///
    /// # Errors
    ///
    /// Returns an error if there is a constraint for the name's kind, but no way to compare them.
    fn allows(&self, name: &Name<'_>) -> Result<bool, Flaw> {
        if let Name::Other(_) = name {
            let is_limited = self.bases().any(|base| base == name);
            return if is_limited {
                Err(Flaw::Constraints)
            } else {
                Ok(true)
            };
        }
        let is_same_kind = |base: &Name<'_>| discriminant(base) == discriminant(name);
        let is_in =
            |bases: &[Name<'_>], subtree| bases.iter().any(|base| covers(base, name, subtree));
        let is_permitted =
            !self.permitted.iter().any(is_same_kind) || is_in(&self.permitted, Subtree::Permitted);
        Ok(is_permitted && !is_in(&self.excluded, Subtree::Excluded))
    }
}

/// Reads a subtree. Returns `None` if it is invalid or has a minimum or maximum, which RFC 5280
/// does not allow.
fn read_base((tag, subtree): der::Element<'_>) -> Option<Name<'_>> {
    match der::elements(subtree)?[..] {
        [(kind, _)] if tag == SEQUENCE && NAME_TAGS.contains(&kind) => {
            Name::of_constraint(&GeneralName::from_der(subtree).ok()?.1)
        }
        _ => None,
    }
}

/// Whether a constraint permits or excludes names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subtree {
    Permitted,
    Excluded,
}

/// Returns whether the base of a constraint covers a name. It covers no name of another kind.
fn covers(base: &Name<'_>, name: &Name<'_>, subtree: Subtree) -> bool {
    match (base, name) {
        (Name::Dns(domain), Name::Dns(host))
        | (Name::Uri(domain), Name::Uri(host))
        | (
            Name::Mail {
                mailbox: None,
                host: domain,
            },
            Name::Mail { host, .. },
        ) => is_within(host, domain, subtree),
        (
            Name::Mail {
                mailbox: only,
                host: domain,
            },
            Name::Mail { mailbox, host },
        ) => mailbox == only && host.eq_ignore_ascii_case(domain),
        (Name::Ip(range), Name::Ip(address)) => {
            let (start, mask) = range.split_at(range.len() / 2);
            let mut bytes = address.iter().zip(start).zip(mask);
            address.len() == start.len()
                && bytes.all(|((byte, start), mask)| byte & mask == start & mask)
        }
        (Name::Directory(start), Name::Directory(parts)) => match subtree {
            Subtree::Permitted => parts.starts_with(start),
            // A subject identifies its user in any order of its components.
            Subtree::Excluded => {
                let has = |attribute| parts.iter().any(|part| part.contains(attribute));
                start.iter().flatten().all(has)
            }
        },
        _ => false,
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
        let excluded = constraint.trim_start_matches('.').split_once('.');
        excluded.is_some_and(|(_, excluded)| excluded == domain)
    };
    is_below || subtree == Subtree::Excluded && host.strip_prefix("*.").is_some_and(is_wildcard_for)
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
}
