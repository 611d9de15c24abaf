//! Limits for the certificates that strangers can send, and the time that they cost.
//!
//! ```text
//!   cargo test --release -p gnatsd-access trust::costs -- --ignored --nocapture
//! ```

use std::time::Duration;

use rcgen::{
    CertificateParams, CustomExtension, KeyPair, NameConstraints, RsaKeySize, SignatureAlgorithm,
};
use rustix::time::{ClockId, clock_gettime};
use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

use super::super::super::{Scratch, Step, TlsServer};
use super::super::{Certs, Peer, Wire};
use super::drafts::{Draft, Signed, host};
use super::{Case, TlsOptions};

/// Number of handshakes per measurement. Only the fastest counts, to filter out noise from system
/// load.
const ATTEMPTS: usize = 20;

/// Returns an impostor CA with the same name as the trusted root but a different key.
fn forger() -> Signed {
    Draft::authority("root").signed_by(None)
}

/// Returns a certificate chain whose issuers form a cycle.
fn circle(len: usize) -> Case {
    let name = |at: usize| format!("authority {}", at % len);
    let sent = (0..len).map(|at| {
        let issuer = Draft::authority(&name(at + 1)).signed_by(None);
        Draft::authority(&name(at)).signed_by(Some(&issuer)).der
    });
    let client = Draft::authority("authority 0").signed_by(None);
    let client = Draft::client("client").signed_by(Some(&client));
    Case {
        ca_file: vec![Draft::authority("root").signed_by(None).der],
        sent: [client.der].into_iter().chain(sent).collect(),
        key: client.key,
    }
}

/// Returns a certificate with many candidate issuers, each falsely claiming to be signed by the
/// trusted root.
fn fan(root: &Signed, len: usize) -> Case {
    let forger = forger();
    let middle = Draft::authority("middle").signed_by(Some(&forger));
    let others = (1..len).map(|_| Draft::authority("middle").signed_by(Some(&forger)).der);
    let client = Draft::client("client").signed_by(Some(&middle));
    let sent = [client.der, middle.der.clone()].into_iter().chain(others);
    Case {
        ca_file: vec![root.der.clone()],
        sent: sent.collect(),
        key: client.key,
    }
}

/// Function that modifies a test certificate before it is signed.
type Change = fn(&mut Draft);

/// Modifications that pad a certificate with many small elements until it nears the size limit.
const LONG: [(&str, Change); 4] = [
    ("host names", |draft| {
        let name = rcgen::SanType::DnsName("a".try_into().unwrap());
        draft.params.subject_alt_names = vec![name; 7500];
    }),
    ("names of the subject", |draft| {
        // rcgen allows each type of attribute only once.
        for at in 0..1500 {
            let kind = rcgen::DnType::CustomDnType(vec![1, 2, 128 + at]);
            draft.params.distinguished_name.push(kind, "a");
        }
    }),
    ("extensions", |draft| {
        for at in 0..1700 {
            let extension = CustomExtension::from_oid_content(&[1, 2, 128 + at], vec![5, 0]);
            draft.params.custom_extensions.push(extension);
        }
    }),
    ("name constraints", |draft| {
        let names = vec![host("a"); 2000];
        draft.params.name_constraints = Some(NameConstraints {
            permitted_subtrees: names.clone(),
            excluded_subtrees: names,
        });
    }),
];

/// Returns a test case whose certificate is enlarged by `change` and signed by an untrusted CA.
fn long(root: &Signed, change: fn(&mut Draft)) -> Case {
    let mut draft = Draft::client("client");
    change(&mut draft);
    let client = draft.signed_by(Some(&forger()));
    println!("{} bytes", client.der.len());
    Case {
        ca_file: vec![root.der.clone()],
        sent: vec![client.der],
        key: client.key,
    }
}

#[test]
fn forged_chains_are_refused() {
    let certs = Certs::new();
    let root = Draft::authority("root").signed_by(None);
    for (case, expected) in [
        (circle(9), "signed by unknown authority"),
        (circle(10), "certificate chain is too long"),
        (fan(&root, 3), "signed by unknown authority"),
        (fan(&root, 9), "certificate chain is too long"),
    ] {
        let text = case.connect(&certs, false, &TLS13).unwrap_err();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn long_chains_are_accepted() {
    let certs = Certs::new();
    let root = Draft::authority("root").signed_by(None);
    let mut sent = Vec::new();
    let mut issuer = Draft::authority("0").signed_by(Some(&root));
    for name in ["1", "2", "3", "4"] {
        let next = Draft::authority(name).signed_by(Some(&issuer));
        sent.push(std::mem::replace(&mut issuer, next).der);
    }
    let client = Draft::client("client").signed_by(Some(&issuer));
    sent.extend([issuer.der, client.der]);
    // Clients need not send the authorities in order, but their own certificate is first.
    sent.reverse();
    let case = Case {
        ca_file: vec![root.der],
        sent,
        key: client.key,
    };
    assert_eq!(case.connect(&certs, false, &TLS13), Ok(None));
}

#[test]
fn long_certificates_are_refused_early() {
    let certs = Certs::new();
    let server = TlsServer::new(&certs.verifying()).unwrap();
    let mut session = server.session();
    let mut peer = Peer::new(&certs.client(&TLS12, None));
    let (mut wire, mut scratch) = (Wire::new(), Scratch::new());
    peer.exchange(&mut wire).unwrap();
    assert_eq!(
        session.handshake(&mut wire, &mut scratch),
        Step::Blocked { wants_write: false }
    );
    // In TLS 1.2, certificates are not encrypted. This message announces 60 000 bytes.
    let mut content = vec![11, 0, 0xea, 0x60];
    let text = loop {
        content.resize(1000, 0);
        wire.to_server.extend([22, 3, 3, 3, 0xe8]);
        wire.to_server.extend(std::mem::take(&mut content));
        match session.handshake(&mut wire, &mut scratch) {
            Step::Failed(text) => break text,
            _ => assert!(
                session.buffered_bytes() <= 26 * 1024,
                "{}",
                session.buffered_bytes()
            ),
        }
    };
    assert_eq!(text, "tls: handshake message too large");
}

/// Returns the CPU time of this thread.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let nanos = u32::try_from(time.tv_nsec).unwrap();
    Duration::new(u64::try_from(time.tv_sec).unwrap(), nanos)
}

/// Measures the server's CPU time for a whole handshake and for its longest step.
fn cost(
    case: &Case,
    certs: &Certs,
    options: &TlsOptions,
    version: &'static SupportedProtocolVersion,
) -> (Duration, Duration) {
    let server = case.server(certs, options).unwrap();
    let mut scratch = Scratch::new();
    let attempts = (0..ATTEMPTS).map(|_| {
        let mut peer = Peer::new(&case.client(certs, version));
        let (mut session, mut wire) = (server.session(), Wire::new());
        let (mut sum, mut longest) = (Duration::ZERO, Duration::ZERO);
        loop {
            let _ = peer.exchange(&mut wire);
            let begin = cpu_time();
            let step = session.handshake(&mut wire, &mut scratch);
            let took = cpu_time() - begin;
            sum += took;
            longest = longest.max(took);
            if !matches!(step, Step::Blocked { .. }) {
                return (sum, longest);
            }
        }
    });
    attempts.min().unwrap()
}

#[test]
#[ignore = "measures time, see the head of the file"]
fn handshakes_with_certificates() {
    let certs = Certs::new();
    let rsa = |size| KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, size).unwrap();
    let key = |algorithm: &'static SignatureAlgorithm| KeyPair::generate_for(algorithm).unwrap();
    let keys = || {
        [
            ("P-256", key(&rcgen::PKCS_ECDSA_P256_SHA256)),
            ("P-384", key(&rcgen::PKCS_ECDSA_P384_SHA384)),
            ("P-521", key(&rcgen::PKCS_ECDSA_P521_SHA512)),
            ("Ed25519", key(&rcgen::PKCS_ED25519)),
            ("RSA 2048", rsa(RsaKeySize::_2048)),
            ("RSA 4096", rsa(RsaKeySize::_4096)),
        ]
    };
    let plain = Case::new("client", |_| {});
    for (name, key) in keys() {
        let params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &certs.issuer).unwrap();
        certs.write("other-cert.pem", &certificate.pem());
        certs.write("other-key.pem", &key.serialize_pem());
        let options = TlsOptions {
            cert_file: certs.path("other-cert.pem"),
            key_file: certs.path("other-key.pem"),
            ..certs.options()
        };
        let (sum, longest) = cost(&plain, &certs, &options, &TLS13);
        println!("server with {name}: {sum:.1?}, longest step {longest:.1?}");
    }
    for (name, key) in keys() {
        let root = Draft::authority("root").signed_with(&key, None);
        let middle = Draft::authority("middle").signed_with(&key, Some(&root));
        let client = Draft::client("client").signed_with(&key, Some(&middle));
        let case = Case {
            ca_file: vec![root.der.clone()],
            sent: vec![client.der, middle.der],
            key: client.key,
        };
        let (sum, longest) = cost(&case, &certs, &certs.options(), &TLS13);
        println!(
            "client, intermediate and root with {name}: {sum:.1?}, longest step {longest:.1?}"
        );
        let (sum, longest) = cost(&fan(&root, 9), &certs, &certs.options(), &TLS13);
        println!("  forged, many issuers: {sum:.1?}, longest step {longest:.1?}");
    }
    let root = Draft::authority("root").signed_by(None);
    for (name, change) in LONG {
        let case = long(&root, change);
        let (sum, longest) = cost(&case, &certs, &certs.options(), &TLS13);
        println!("forged, many {name}: {sum:.1?}, longest step {longest:.1?}");
    }
    let (sum, longest) = cost(&circle(9), &certs, &certs.options(), &TLS13);
    println!("forged, in a circle: {sum:.1?}, longest step {longest:.1?}");
}
