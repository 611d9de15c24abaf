//! Finds the user that a client certificate identifies (`verify_and_map`).

use std::collections::HashMap;

use crate::tls::PeerNames;

use super::distinguished_name::DistinguishedName;

/// Index of the users whose names are distinguished names, such as `CN=alice,O=Acme`. Other names
/// are looked up directly.
#[derive(Debug)]
pub(super) struct CertificateUsers {
    /// User names, keyed by distinguished name with its components sorted. Names that differ only
    /// in component order share an entry and are listed in configuration order.
    subjects: HashMap<DistinguishedName, Vec<(DistinguishedName, Box<str>)>>,
}

impl CertificateUsers {
    /// Creates the index from the names of all configured users.
    pub(super) fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let mut subjects: HashMap<_, Vec<_>> = HashMap::new();
        for name in names {
            if let Some(subject) = DistinguishedName::parse(name) {
                let same: &mut Vec<_> = subjects.entry(subject.sorted()).or_default();
                same.push((subject, name.into()));
            }
        }
        CertificateUsers { subjects }
    }

    /// Maps a client certificate to a user, calling `user` to look up each candidate name.
    ///
    /// Candidates are tried in this order: email addresses, DNS names, URIs, the parsed subject,
    /// and the literal subject string. Source: nats-server 2.x, `checkClientTLSCertSubject`.
    pub(super) fn find<T>(
        &self,
        certificate: &PeerNames,
        user: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let alternatives = certificate.emails.iter().chain(&certificate.dns);
        alternatives
            .chain(&certificate.uris)
            .map(String::as_str)
            .filter(|name| !name.is_empty())
            .find_map(&user)
            .or_else(|| {
                self.by_subject(&certificate.subject_in_order)
                    .and_then(&user)
            })
            .or_else(|| certificate.candidates().find_map(&user))
    }

    /// Finds the user name that matches a certificate subject. The components may be in any order,
    /// but an exact match is preferred.
    fn by_subject(&self, subject: &str) -> Option<&str> {
        let subject = DistinguishedName::parse(subject)?;
        let same = self.subjects.get(&subject.sorted())?;
        let in_order = same.iter().find(|(known, _)| *known == subject);
        in_order.or(same.first()).map(|(_, name)| &**name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(emails: &[&str], dns: &[&str], uris: &[&str], subject: &str) -> PeerNames {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        PeerNames {
            emails: owned(emails),
            dns: owned(dns),
            uris: owned(uris),
            subject_in_order: subject.to_owned(),
            subject: subject.to_owned(),
            ..PeerNames::default()
        }
    }

    fn found<'a>(users: &[&'a str], certificate: &PeerNames) -> Option<&'a str> {
        CertificateUsers::new(users.iter().copied()).find(certificate, |name| {
            users.iter().copied().find(|user| *user == name)
        })
    }

    #[test]
    fn the_order_of_names() {
        let all = names(
            &["e1@x", "e2@x"],
            &["d.x"],
            &["spiffe://x/u"],
            "CN=alice,O=Acme",
        );
        let mut users = vec!["CN=alice,O=Acme", "spiffe://x/u", "d.x", "e2@x", "e1@x"];
        while let Some(&last) = users.last() {
            assert_eq!(found(&users, &all), Some(last), "{users:?}");
            users.pop();
        }
        assert_eq!(found(&[], &all), None);
        assert_eq!(found(&["alice", "CN=alice", "E1@x"], &all), None);
    }

    #[test]
    fn subjects_part_by_part() {
        let certificate = names(&[], &[], &[], "CN=alice,OU=eng,O=Acme");
        for user in [
            "CN=alice,OU=eng,O=Acme",
            "cn=alice, ou=eng, o=Acme",
            "O=Acme,OU=eng,CN=alice",
            "CN=\\61lice,OU=eng,O=Acme",
        ] {
            assert_eq!(found(&[user], &certificate), Some(user));
        }
        for user in [
            "CN=Alice,OU=eng,O=Acme",
            "CN=alice,OU=eng",
            "CN=alice,OU=eng,O=Acme,C=US",
            "CN=alice+OU=eng,O=Acme",
            "CN=alice,OU=eng,OU=Acme",
            "",
        ] {
            assert_eq!(found(&[user], &certificate), None, "{user}");
        }
        // The name with the same order is preferred, regardless of its position in the list.
        let users = ["O=Acme,OU=eng,CN=alice", "CN=alice, OU=eng, O=Acme"];
        assert_eq!(found(&users, &certificate), Some(users[1]));
    }

    #[test]
    fn certificate_without_names_matches_no_user() {
        let nobody = names(&[""], &[""], &[""], "");
        assert_eq!(found(&["", "CN=", "CN=a"], &nobody), None);
    }

    #[test]
    fn escaped_comma_does_not_split_a_value() {
        let certificate = names(&[], &[], &[], "CN=mallory\\,O=Acme");
        assert_eq!(found(&["CN=mallory,O=Acme"], &certificate), None);
        assert_eq!(
            found(&["CN=mallory\\2cO=Acme"], &certificate),
            Some("CN=mallory\\2cO=Acme")
        );
    }
}
