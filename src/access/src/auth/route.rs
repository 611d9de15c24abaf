//! Login of other servers by the names in their certificates.
//!
//! The names are compared as in nats-server 2.x. Unlike there, a configured password is still
//! required.

use std::net::IpAddr;
use std::sync::Arc;

use gnatsd_core::auth::{AuthRules, Credentials, User};

use super::certificate::CertificateUsers;
use super::verifier::Digester;
use super::{
    Authenticator, Authorization, CERTIFICATE_MISSING, CERTIFICATE_UNKNOWN, Check, Entry, Method,
};
use crate::tls::PeerNames;

/// Names that the certificate of an inbound route may have. One of them is enough.
#[derive(Debug)]
pub struct RouteNames {
    /// Whether the certificate may name the user of the cluster (`verify_and_map`). The user name
    /// in CONNECT is then ignored.
    pub maps_user: bool,
    /// Hosts that a DNS name of the certificate may match (`verify_cert_and_check_known_urls`).
    pub hosts: Vec<String>,
}

/// Requirements for the login of another server.
#[derive(Debug)]
pub(super) struct RouteLogin {
    /// User and password of the cluster. Both may be empty.
    pub(super) entry: Entry,
    names: RouteNames,
    /// Index with the user of the cluster as its only entry.
    subjects: CertificateUsers,
}

impl Authenticator {
    /// Creates an authenticator for servers whose certificates must have one of `names`. Only the
    /// single user, its password and the timeout of `authorization` apply.
    ///
    /// # Panics
    /// Panics if the system's random number generator fails.
    pub fn for_routes(authorization: &Authorization, names: RouteNames) -> Authenticator {
        let digester = Digester::new();
        let name = authorization.user.as_str();
        let user = User {
            name: name.into(),
            permissions: None,
            account: None,
            terms: None,
        };
        Authenticator {
            method: Method::Route(RouteLogin {
                entry: Entry::new(user, &authorization.password, &digester),
                names,
                subjects: CertificateUsers::new([name].into_iter()),
            }),
            dummy_digest: digester.digest(""),
            digester,
            costs: Vec::new(),
            callout: None,
            no_auth_user: None,
            rules: AuthRules {
                is_required: true,
                has_users: false,
                timeout: authorization.timeout,
                anonymous: None,
            },
        }
    }

    /// Checks the certificate of another server, and then its credentials.
    pub(super) fn check_route(
        &self,
        login: &RouteLogin,
        shown: &Credentials,
        certificate: Option<&PeerNames>,
    ) -> Check {
        let Some(certificate) = certificate else {
            return Check::refused(Some(CERTIFICATE_MISSING));
        };
        if !login.accepts(certificate) {
            return Check::refused(Some(CERTIFICATE_UNKNOWN));
        }
        let entry = &login.entry;
        let name = &*entry.user.name;
        let has_name =
            login.names.maps_user || name.is_empty() || shown.user.as_deref() == Some(name);
        if has_name && !entry.has_password {
            return Check::Granted(Arc::clone(&entry.user));
        }
        self.check_secret(has_name.then_some(entry), "", shown.password.as_ref())
    }
}

impl RouteLogin {
    /// Returns whether a certificate has one of the required names.
    fn accepts(&self, certificate: &PeerNames) -> bool {
        let user = |name: &str| (name == &*self.entry.user.name).then_some(());
        let is_known = |name: &String| self.names.hosts.iter().any(|host| covers(name, host));
        self.names.maps_user && self.subjects.find(certificate, user).is_some()
            || certificate.dns.iter().any(is_known)
    }
}

/// Returns whether the DNS name of a certificate covers `host`. A `*` as its first label stands for
/// exactly one label of a host name.
fn covers(name: &str, host: &str) -> bool {
    let domain = host.find('.').map_or("", |at| &host[at..]);
    match name.strip_prefix('*') {
        Some(rest) => rest.eq_ignore_ascii_case(domain) && host.parse::<IpAddr>().is_err(),
        None => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_one_label() {
        for (name, host, expected) in [
            ("a.test", "A.Test", true),
            ("*.a.test", "b.A.test", true),
            ("*", "localhost", true),
            ("*", "a.test", false),
            ("a.test", "b.a.test", false),
            ("*.a.test", "a.test", false),
            ("*.a.test", "c.b.a.test", false),
            ("*b.a.test", "b.a.test", false),
            ("b.*.test", "b.a.test", false),
            ("*.0.0.1", "127.0.0.1", false),
            ("*", "::1", false),
        ] {
            assert_eq!(covers(name, host), expected, "{name} for {host}");
        }
    }
}
