//! Table of certificates with the expected result of each, for every place in a chain.
//!
//! | place | certificate that differs |
//! | --- | --- |
//! | root | trusted authority, which has signed another one |
//! | middle | authority that the client sends, between the root and the client |
//! | client | certificate of the client |
//! | listed | certificate of the client, which is itself in the `ca_file` |
//! | below | as before, but the client presents a certificate that the listed one has signed |
//!
//! nats-server 2.15 gives the same results, except for those in [`DIFFERENCES`].

mod constraints;
mod costs;
mod drafts;
mod policies;
mod webpki;

use std::sync::Arc;

use rcgen::{
    ExtendedKeyUsagePurpose as Usage, IsCa, KeyPair, KeyUsagePurpose as KeyUse, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};

use super::super::{Scratch, TlsServer};
use super::der::pem;
use super::{Certs, Peer, Wire, connect};
use crate::tls::TlsOptions;
use drafts::*;

/// Maps the short rejection reasons used in the test cases to the expected log messages.
const REASONS: &[(&str, &str)] = &[
    (
        "unknown",
        "x509: certificate signed by unknown authority (subject",
    ),
    ("expired", "has expired"),
    ("early", "not valid before"),
    ("no-ca", "is not authorized to sign other certificates"),
    ("usage", "key usage"),
    ("path", "path length constraint"),
    ("name", "is not allowed to sign for the name"),
    ("critical", "unhandled critical extension"),
    ("policy", "requires a policy"),
    ("short", "1024 bits"),
    ("algorithm", "insecure or unsupported algorithm"),
];

/// Test cases whose results differ from nats-server 2.15, as `(case, chain positions, reason)`.
/// Found by comparing with Go 1.26's crypto/x509, which nats-server uses.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    (
        "version 1",
        "below",
        "Go accepts the certificate. But the owner of a client certificate must not create others.",
    ),
    (
        "version 1",
        "root",
        "Go also accepts it with verify_and_map. But it may be the self-signed certificate of a client.",
    ),
    (
        "RSA, 1024 bits",
        "root middle client listed",
        "Go accepts the key, but aws-lc does not verify signatures of such short keys.",
    ),
    (
        "UniversalString",
        "root middle client listed",
        "Go cannot read the subject.",
    ),
    (
        "constraints: directory name",
        "client listed",
        "Go refuses the extension. But the constraints of a certificate without the CA flag have no effect.",
    ),
];

/// Certificate test case: a name, a modification and the expected result at each chain position in
/// [`PLACES`]. In a result written `a/b`, `b` applies with `verify_and_map`.
type Line = (&'static str, fn(&mut Draft), &'static str);

const PLACES: [&str; 5] = ["root", "middle", "client", "listed", "below"];

/// Test cases for certificate verification.
const LINES: &[Line] = &[
    ("nothing", |_| {}, "in in in in unknown"),
    // Validity period.
    (
        "expired",
        |d| d.params.not_after = date_time_ymd(2002, 1, 1),
        "expired expired expired expired unknown",
    ),
    (
        "not yet valid",
        |d| d.params.not_before = date_time_ymd(3000, 1, 1),
        "early early expired expired unknown",
    ),
    (
        "valid since yesterday",
        |d| d.params.not_before = date_time_ymd(2025, 1, 1),
        "in in in in unknown",
    ),
    // CA flag.
    ("CA:TRUE", |d| d.params.is_ca = any_ca(), "in in in in in"),
    (
        "CA:FALSE",
        |d| d.params.is_ca = IsCa::ExplicitNoCa,
        "unknown no-ca in in unknown",
    ),
    (
        "no CA flag",
        |d| d.params.is_ca = IsCa::NoCa,
        "unknown no-ca in in unknown",
    ),
    // Key usage.
    (
        "no key usage",
        |d| key_usages(d, &[]),
        "in in in in unknown",
    ),
    (
        "keyCertSign",
        |d| key_usages(d, &[KeyUse::KeyCertSign]),
        "in in in in unknown",
    ),
    (
        "digitalSignature",
        |d| key_usages(d, &[KeyUse::DigitalSignature]),
        "unknown no-ca in in unknown",
    ),
    (
        "CA:TRUE, digitalSignature",
        |d| {
            d.params.is_ca = any_ca();
            key_usages(d, &[KeyUse::DigitalSignature]);
        },
        "unknown no-ca in in unknown",
    ),
    (
        "CA:TRUE, keyCertSign",
        |d| {
            d.params.is_ca = any_ca();
            key_usages(d, &[KeyUse::KeyCertSign]);
        },
        "in in in in in",
    ),
    // Extended key usage.
    (
        "no extended usage",
        |d| usages(d, &[]),
        "in in in in unknown",
    ),
    (
        "any extended usage",
        |d| usages(d, &[Usage::Any]),
        "in in in in unknown",
    ),
    (
        "clientAuth",
        |d| usages(d, &[Usage::ClientAuth]),
        "in in in in unknown",
    ),
    (
        "serverAuth",
        |d| usages(d, &[Usage::ServerAuth]),
        "usage usage usage usage unknown",
    ),
    (
        "serverAuth and clientAuth",
        |d| usages(d, &[Usage::ServerAuth, Usage::ClientAuth]),
        "in in in in unknown",
    ),
    (
        "codeSigning",
        |d| usages(d, &[Usage::CodeSigning]),
        "usage usage usage usage unknown",
    ),
    (
        "CA:TRUE, serverAuth",
        |d| {
            d.params.is_ca = any_ca();
            usages(d, &[Usage::ServerAuth]);
        },
        "usage usage usage usage usage",
    ),
    // Path length.
    (
        "pathlen:0",
        |d| d.params.is_ca = ca_above(0),
        "path in in in in",
    ),
    (
        "pathlen:1",
        |d| d.params.is_ca = ca_above(1),
        "in in in in in",
    ),
    // Name constraints. The client has the names below `names`.
    (
        "constraints: permit the host",
        |d| permit(d, host("client.test")),
        "in in in in unknown",
    ),
    (
        "constraints: permit the domain",
        |d| permit(d, host("test")),
        "in in in in unknown",
    ),
    (
        "constraints: permit another host",
        |d| permit(d, host("other.test")),
        "name name in in unknown",
    ),
    (
        "constraints: exclude the domain",
        |d| exclude(d, host("test")),
        "name name in in unknown",
    ),
    (
        "constraints: exclude another host",
        |d| exclude(d, host("other.test")),
        "in in in in unknown",
    ),
    (
        "constraints: permit the mailbox",
        |d| permit(d, mailbox("client@mail.test")),
        "in in in in unknown",
    ),
    (
        "constraints: permit another mailbox",
        |d| permit(d, mailbox("x@mail.test")),
        "name name in in unknown",
    ),
    (
        "constraints: permit addresses",
        |d| permit(d, addresses()),
        "in in in in unknown",
    ),
    (
        "constraints: exclude addresses",
        |d| exclude(d, addresses()),
        "name name in in unknown",
    ),
    (
        "constraints: directory name",
        |d| permit(d, directory()),
        "critical critical in in unknown",
    ),
    // Version.
    (
        "version 1",
        |d| d.rewrite = Some(version_1),
        "in/unknown no-ca in in unknown",
    ),
    // Algorithm and key length.
    (
        "P-384",
        |d| d.algorithm = &rcgen::PKCS_ECDSA_P384_SHA384,
        "in in in in unknown",
    ),
    (
        "P-521",
        |d| d.algorithm = &rcgen::PKCS_ECDSA_P521_SHA512,
        "in in in in unknown",
    ),
    (
        "Ed25519",
        |d| d.algorithm = &rcgen::PKCS_ED25519,
        "in in in in unknown",
    ),
    (
        "RSA, 2048 bits",
        |d| d.algorithm = &rcgen::PKCS_RSA_SHA256,
        "in in in in unknown",
    ),
    (
        "RSA, 1024 bits",
        |d| d.other_rsa_bits = Some(1024),
        "short short short short unknown",
    ),
    (
        "SHA-1",
        |d| d.rewrite = Some(sha_1),
        "in algorithm algorithm in unknown",
    ),
    (
        "forged signature",
        |d| d.is_forged = true,
        "in unknown unknown in unknown",
    ),
    // Other extensions.
    (
        "unknown extension",
        |d| extend(d, false),
        "in in in in unknown",
    ),
    (
        "unknown critical extension",
        |d| extend(d, true),
        "critical critical critical critical unknown",
    ),
    // Policies. The numbers say how many certificates below this one need none.
    (
        "policy required from 0",
        |d| require_policy(d, 0),
        "in policy policy in unknown",
    ),
    (
        "policy required from 1",
        |d| require_policy(d, 1),
        "in policy in in unknown",
    ),
    (
        "policy required from 2",
        |d| require_policy(d, 2),
        "in in in in unknown",
    ),
    (
        "no mapping and no general policy",
        |d| inhibit_policies(d),
        "in in in in unknown",
    ),
    // Types of strings in the subject.
    ("BMPString", |d| bmp_name(d), "in in in in unknown"),
    ("T61String", |d| t61_name(d), "in in in in unknown"),
    (
        "UniversalString",
        |d| universal_name(d),
        "in in in in unknown",
    ),
];

/// Trusted certificates and client credentials for one verification test.
struct Case {
    ca_file: Vec<CertificateDer<'static>>,
    /// Certificate chain sent by the client, leaf first.
    sent: Vec<CertificateDer<'static>>,
    key: KeyPair,
}

impl Case {
    fn new(place: &str, change: fn(&mut Draft)) -> Case {
        let at = |name, mut draft: Draft| {
            if name == place {
                change(&mut draft);
            }
            draft
        };
        let root = at("root", Draft::authority("root")).signed_by(None);
        let middle = at("middle", Draft::authority("middle")).signed_by(Some(&root));
        if matches!(place, "listed" | "below") {
            let stranger = Draft::authority("stranger").signed_by(None);
            let mut listed = Draft::client("client");
            change(&mut listed);
            let listed = listed.signed_by(Some(&stranger));
            let ca_file = vec![root.der, listed.der.clone()];
            let client = match place {
                "listed" => listed,
                _ => Draft::client("another client").signed_by(Some(&listed)),
            };
            return Case {
                ca_file,
                sent: vec![client.der],
                key: client.key,
            };
        }
        let client = at("client", Draft::client("client")).signed_by(Some(&middle));
        Case {
            ca_file: vec![root.der],
            sent: vec![client.der, middle.der],
            key: client.key,
        }
    }

    /// Creates a server from `options` that trusts this test case's `ca_file` certificates.
    fn server(&self, certs: &Certs, options: &TlsOptions) -> Result<TlsServer, String> {
        let pem = |der: &CertificateDer<'_>| pem("CERTIFICATE", der);
        let text: String = self.ca_file.iter().map(pem).collect();
        certs.write("trusted.pem", &text);
        TlsServer::new(&TlsOptions {
            ca_file: Some(certs.path("trusted.pem")),
            verify: true,
            ..options.clone()
        })
    }

    /// Returns a client configuration that presents this test case's certificate chain.
    fn client(
        &self,
        certs: &Certs,
        version: &'static SupportedProtocolVersion,
    ) -> Arc<ClientConfig> {
        let mut client = ClientConfig::clone(&certs.client(version, None));
        let keys = client.crypto_provider().key_provider;
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        let key = keys.load_private_key(key.into()).unwrap();
        let key = CertifiedKey::new(self.sent.clone(), key);
        client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
        Arc::new(client)
    }

    /// Runs a handshake with this test case's certificates. Returns the client's subject if `maps`
    /// is set, or an error if the client is rejected.
    fn connect(
        &self,
        certs: &Certs,
        maps: bool,
        version: &'static SupportedProtocolVersion,
    ) -> Result<Option<String>, String> {
        let options = TlsOptions {
            verify_and_map: maps,
            ..certs.options()
        };
        let mut session = self.server(certs, &options)?.session();
        let mut peer = Peer::new(&self.client(certs, version));
        let (mut wire, mut scratch) = (Wire::new(), Scratch::new());
        connect(&mut session, &mut peer, &mut wire, &mut scratch)?;
        Ok(session.peer_names().map(|names| names.subject))
    }
}

#[test]
fn each_certificate_in_each_place() {
    let certs = Certs::new();
    let mut faults = Vec::new();
    let mut count = 0;
    for &(name, change, expected) in LINES {
        for (place, expected) in PLACES.into_iter().zip(expected.split(' ')) {
            let case = Case::new(place, change);
            for (maps, version) in [(false, &TLS13), (true, &TLS13), (true, &TLS12)] {
                count += 1;
                let (verified, mapped) = expected.split_once('/').unwrap_or((expected, expected));
                let expected = if maps { mapped } else { verified };
                let result = case.connect(&certs, maps, version);
                let is_expected = match &result {
                    Ok(subject) => {
                        expected == "in" && subject.as_ref().is_some_and(|s| !s.is_empty()) == maps
                    }
                    Err(text) => {
                        assert!(text.len() < 260, "{} bytes: {text}", text.len());
                        has_reason(text, expected)
                    }
                };
                if !is_expected {
                    faults.push(format!(
                        "{name}, {place}, map {maps}: {expected}, but {result:?}"
                    ));
                }
            }
        }
    }
    assert!(
        faults.is_empty(),
        "{} of {count}:\n{}",
        faults.len(),
        faults.join("\n")
    );
    assert!(LINES.len() * PLACES.len() >= 150);
    for (name, places, _) in DIFFERENCES {
        assert!(LINES.iter().any(|line| line.0 == *name), "{name}");
        assert!(
            places.split(' ').all(|place| PLACES.contains(&place)),
            "{places}"
        );
    }
}

fn has_reason(text: &str, reason: &str) -> bool {
    let mut reasons = REASONS.iter();
    reasons.any(|(name, expected)| *name == reason && text.contains(expected))
}

#[test]
fn optional_certificate_may_be_missing_but_not_untrusted() {
    let (certs, other) = (Certs::new(), Certs::of("other"));
    certs.issue("client", rcgen::CertificateParams::default());
    for (authority, shown, is_admitted) in [
        (&certs, None, true),
        (&certs, Some("client"), true),
        (&other, Some("client"), false),
    ] {
        let options = TlsOptions {
            verifies_optionally: true,
            ca_file: authority.verifying().ca_file,
            ..certs.options()
        };
        let server = TlsServer::new(&options).unwrap();
        let mut session = server.session();
        let mut peer = Peer::new(&certs.client(&TLS13, shown));
        let result = connect(
            &mut session,
            &mut peer,
            &mut Wire::new(),
            &mut Scratch::default(),
        );
        assert_eq!(
            result.and_then(|()| server.check_again(&session)).is_ok(),
            is_admitted
        );
    }
}
