//! Tests with clients that ask for a server with an odd name.
//!
//! The client of rustls sends only host names. The tests replace the name on its way to the server,
//! and in the messages that the client hashes.

use std::sync::Arc;

use rcgen::CertificateParams;
use rustls::crypto::aws_lc_rs;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, Error, HandshakeKind, ProtocolVersion, SignatureAlgorithm, SignatureScheme,
    SupportedProtocolVersion,
};

use super::super::odd_names::with_hash;
use super::super::{Scratch, Step, TlsServer};
use super::{Certs, Peer, Wire};
use crate::tls::TlsOptions;

/// Server name (SNI) sent by the rustls test client.
const SENT: &[u8] = b"localhost";

/// Invalid server names that the tests substitute into the `ClientHello`.
const NAMES: [&[u8; 9]; 8] = [
    b"[a.test]x",
    b"host:4222",
    b"a..b.test",
    b"*.ab.test",
    b"ab c.test",
    b"-bad-test",
    b"\xff\xfe.te.stx",
    b".ab.testa",
];

/// Handshake type of the TLS `Certificate` message, which must be skipped when rewriting the server
/// name.
const CERTIFICATE: u8 = 11;

/// Returns a copy of the handshake messages with the server name replaced by `name`.
fn renamed(bytes: &[u8], name: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    if bytes.first() == Some(&CERTIFICATE) {
        return bytes;
    }
    if let Some(at) = bytes.windows(SENT.len()).position(|part| part == SENT) {
        bytes[at..at + SENT.len()].copy_from_slice(name);
    }
    bytes
}

/// Client transcript hash that substitutes the given server name before hashing.
struct RenamingHash(&'static dyn Hash, &'static [u8]);

impl Hash for RenamingHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RenamingContext(self.0.start(), self.1))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&renamed(data, self.1))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct RenamingContext(Box<dyn Context>, &'static [u8]);

impl Context for RenamingContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(RenamingContext(self.0.fork(), self.1))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&renamed(data, self.1));
    }
}

/// Client signing key that substitutes the given server name before signing the TLS 1.2 transcript.
#[derive(Debug)]
struct RenamingKey(Arc<dyn SigningKey>, &'static [u8]);

impl SigningKey for RenamingKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let signer = self.0.choose_scheme(offered)?;
        Some(Box::new(RenamingSigner(signer, self.1)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}

#[derive(Debug)]
struct RenamingSigner(Box<dyn Signer>, &'static [u8]);

impl Signer for RenamingSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.0.sign(&renamed(message, self.1))
    }

    fn scheme(&self) -> SignatureScheme {
        self.0.scheme()
    }
}

/// Returns the configuration for a client that presents a certificate and uses `name` as its SNI.
fn client(
    certs: &Certs,
    version: &'static SupportedProtocolVersion,
    name: &'static [u8],
) -> Arc<ClientConfig> {
    let mut provider = aws_lc_rs::default_provider();
    for suite in &mut provider.cipher_suites {
        *suite = with_hash(*suite, |hash| Box::new(RenamingHash(hash, name)));
    }
    let key = PrivateKeyDer::from_pem_file(certs.path("client-key.pem")).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let key = Arc::new(RenamingKey(key, name));
    let chain = CertificateDer::from_pem_file(certs.path("client-cert.pem"));
    let key = CertifiedKey::new(vec![chain.unwrap()], key);
    let mut client = ClientConfig::clone(&certs.client_with(provider, version, None));
    client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    Arc::new(client)
}

/// Performs a handshake with `name` as the SNI and returns the handshake kind.
fn connect(
    name: &[u8],
    server: &TlsServer,
    config: &Arc<ClientConfig>,
) -> Result<HandshakeKind, String> {
    let (mut wire, mut scratch) = (Wire::new(), Scratch::new());
    let (mut peer, mut session) = (Peer::new(config), server.session());
    loop {
        peer.exchange(&mut wire)
            .map_err(|error| error.to_string())?;
        wire.to_server = renamed(wire.to_server.make_contiguous(), name).into();
        match session.handshake(&mut wire, &mut scratch) {
            Step::Done => break,
            Step::Blocked { .. } => {}
            Step::Failed(text) => return Err(text),
        }
    }
    // The client accepts the last messages of the server, and receives a ticket.
    peer.exchange(&mut wire)
        .map_err(|error| error.to_string())?;
    assert!(!peer.tls.is_handshaking());
    Ok(peer.tls.handshake_kind().unwrap())
}

#[test]
fn odd_names_are_ignored() {
    let certs = Certs::new();
    certs.issue("client", CertificateParams::default());
    let with_retry = TlsOptions {
        curve_preferences: vec!["CurveP384".to_owned()],
        ..certs.options()
    };
    let servers = [certs.options(), certs.verifying(), with_retry];
    let servers = servers.map(|options| TlsServer::new(&options).unwrap());
    for name in NAMES {
        for version in [&TLS12, &TLS13] {
            let first = match version.version {
                ProtocolVersion::TLSv1_3 => HandshakeKind::FullWithHelloRetryRequest,
                _ => HandshakeKind::Full,
            };
            for (server, kinds) in servers.iter().zip([
                [HandshakeKind::Full, HandshakeKind::Resumed],
                [HandshakeKind::Full, HandshakeKind::Full],
                [first, HandshakeKind::Resumed],
            ]) {
                let client = client(&certs, version, name);
                for kind in kinds {
                    let text = String::from_utf8_lossy(name);
                    assert_eq!(
                        connect(name, server, &client),
                        Ok(kind),
                        "{text}, {version:?}"
                    );
                }
            }
        }
    }
}

/// Tests server names that nats-server also refuses, and names changed in transit without the
/// client's knowledge.
#[test]
fn invalid_and_changed_names_are_refused() {
    let certs = Certs::new();
    let server = TlsServer::new(&certs.options()).unwrap();
    for version in [&TLS12, &TLS13] {
        let client = certs.client(version, None);
        for name in [b"a..bbbbb.", b"*.a.test.", b"host:4222", b"otherhost"] {
            let result = connect(name, &server, &client);
            assert!(result.is_err(), "{}", String::from_utf8_lossy(name));
        }
    }
}
