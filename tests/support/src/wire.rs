//! Client socket with optional TLS, and the TLS options of a test client.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::ServerName;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, SupportedCipherSuite, SupportedProtocolVersion,
};

use super::certs::{Authority, Identity};

/// TLS options of a test client.
#[derive(Clone, Debug)]
pub struct TlsClient {
    roots: RootCertStore,
    versions: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<SupportedCipherSuite>,
    groups: Vec<&'static dyn SupportedKxGroup>,
    identity: Option<Identity>,
}

impl TlsClient {
    /// Creates TLS options that trust this certificate authority and allow everything that rustls
    /// supports.
    ///
    /// There is no client certificate.
    pub fn new(authority: &Authority) -> Self {
        let mut roots = RootCertStore::empty();
        roots
            .add(authority.certificate())
            .expect("a certificate to trust");
        let provider = default_provider();
        Self {
            roots,
            versions: rustls::ALL_VERSIONS.to_vec(),
            suites: provider.cipher_suites,
            groups: provider.kx_groups,
            identity: None,
        }
    }

    /// Adds a trusted certificate authority.
    pub fn trust(mut self, authority: &Authority) -> Self {
        let added = self.roots.add(authority.certificate());
        added.expect("a certificate to trust");
        self
    }

    /// Allows only this TLS version for the connection.
    pub fn version(mut self, version: &'static SupportedProtocolVersion) -> Self {
        self.versions = vec![version];
        self
    }

    /// Allows only these cipher suites for the connection.
    pub fn suites(mut self, suites: &[SupportedCipherSuite]) -> Self {
        self.suites = suites.to_vec();
        self
    }

    /// Allows only these key exchange groups for the connection.
    pub fn groups(mut self, groups: &[&'static dyn SupportedKxGroup]) -> Self {
        self.groups = groups.to_vec();
        self
    }

    /// Sets the client certificate.
    pub fn identity(mut self, identity: &Identity) -> Self {
        self.identity = Some(identity.clone());
        self
    }

    /// Creates the rustls configuration for these options.
    pub fn config(&self) -> Arc<ClientConfig> {
        let provider = CryptoProvider {
            cipher_suites: self.suites.clone(),
            kx_groups: self.groups.clone(),
            ..default_provider()
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&self.versions)
            .expect("versions for these suites")
            .with_root_certificates(self.roots.clone());
        let config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(identity) => builder
                .with_client_auth_cert(vec![identity.certificate.clone()], identity.key())
                .expect("a certificate and its key"),
        };
        Arc::new(config)
    }
}

/// TCP stream with optional TLS.
#[derive(Debug)]
pub struct MaybeTlsStream {
    /// TCP stream that carries the plain or encrypted data.
    pub stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl MaybeTlsStream {
    /// Creates a TCP stream without TLS.
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, tls: None }
    }

    /// Performs a TLS handshake and sends `first` together with its last message.
    ///
    /// # Errors
    /// Returns an error if the socket or the handshake fails.
    pub fn start_tls(&mut self, config: Arc<ClientConfig>, first: &[u8]) -> io::Result<()> {
        let name = ServerName::IpAddress(self.stream.peer_addr()?.ip().into());
        let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        loop {
            let mut flight = Vec::new();
            if !tls.is_handshaking() {
                tls.writer().write_all(first)?;
            }
            while tls.wants_write() {
                tls.write_tls(&mut flight)?;
            }
            self.stream.write_all(&flight)?;
            if !tls.is_handshaking() {
                break;
            }
            if tls.read_tls(&mut self.stream)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if let Err(error) = tls.process_new_packets() {
                // Send the alert if possible, so that the server knows the reason.
                let _ = tls.write_tls(&mut self.stream);
                return Err(io::Error::new(ErrorKind::InvalidData, error));
            }
        }
        self.tls = Some(Box::new(tls));
        Ok(())
    }

    /// Returns the TLS connection, or `None` before the handshake.
    pub fn tls(&self) -> Option<&ClientConnection> {
        self.tls.as_deref()
    }

    /// Sends data in TLS records of `size` plaintext bytes each.
    ///
    /// All records go out in a single write if the socket has room.
    ///
    /// # Errors
    /// Returns the socket error.
    ///
    /// # Panics
    /// Panics if the stream does not use TLS.
    pub fn write_records(&mut self, bytes: &[u8], size: usize) -> io::Result<()> {
        let tls = self.tls.as_mut().expect("a connection with TLS");
        let mut records = Vec::new();
        for piece in bytes.chunks(size) {
            // Each write creates one record, because the pieces are shorter than the maximum
            // record.
            tls.writer().write_all(piece)?;
            while tls.wants_write() {
                tls.write_tls(&mut records)?;
            }
        }
        self.stream.write_all(&records)
    }
}

impl Read for MaybeTlsStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.read(into);
        };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                other => return other,
            }
            tls.read_tls(&mut self.stream)?;
            tls.process_new_packets().map_err(io::Error::other)?;
            while tls.wants_write() {
                tls.write_tls(&mut self.stream)?;
            }
        }
    }
}

impl Write for MaybeTlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write(bytes);
        };
        let count = tls.writer().write(bytes)?;
        while tls.wants_write() {
            tls.write_tls(&mut self.stream)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// All TLS 1.2 cipher suites that rustls supports, with their names.
pub const SUITES_1_2: [(SupportedCipherSuite, &str); 6] = [
    (
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    ),
    (
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    ),
    (
        cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    ),
    (
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    ),
    (
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    ),
    (
        cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    ),
];

/// All TLS 1.3 cipher suites that rustls supports, with their names.
pub const SUITES_1_3: [(SupportedCipherSuite, &str); 3] = [
    (
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        "TLS_AES_128_GCM_SHA256",
    ),
    (
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        "TLS_AES_256_GCM_SHA384",
    ),
    (
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        "TLS_CHACHA20_POLY1305_SHA256",
    ),
];

/// Key exchange groups that rustls supports, with their names in the server's TLS configuration.
pub const GROUPS: [(&dyn SupportedKxGroup, &str); 3] = [
    (kx_group::X25519, "X25519"),
    (kx_group::SECP256R1, "CurveP256"),
    (kx_group::SECP384R1, "CurveP384"),
];
