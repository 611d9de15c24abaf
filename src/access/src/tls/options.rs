//! TLS settings of a listener.

use std::time::Duration;

use gnatsd_core::position::Position;

/// Default TLS handshake timeout, matching nats-server 2.x. The 500 ms used by gnatsd 1.2.0 is too
/// short for high-latency clients.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// TLS settings of a listening port, from the configuration file or the flags.
#[derive(Clone, Debug)]
pub struct TlsOptions {
    /// Path of the PEM file with the server's certificate chain. All paths in the TLS settings are
    /// relative to the working directory.
    pub cert_file: String,
    /// Path of the PEM file with the server's private TLS key.
    pub key_file: String,
    /// Several certificates with their keys, instead of `cert_file` and `key_file`.
    pub certs: Vec<KeyFiles>,
    /// Path of the PEM file with the CAs used to verify client certificates. Defaults to the
    /// system's root certificates.
    pub ca_file: Option<String>,
    /// Whether clients must present a TLS certificate.
    pub verify: bool,
    /// Whether the certificates of those clients are verified that choose to present one.
    pub verifies_optionally: bool,
    /// Whether to identify users by their client certificates. Implies `verify`.
    pub verify_and_map: bool,
    /// Whether the certificate of an inbound route must name the host of a configured route
    /// (`verify_cert_and_check_known_urls`).
    pub checks_known_urls: bool,
    /// Whether outbound routes skip the verification of the peer's chain and host name. Pinned keys
    /// still apply, and inbound routes are still verified.
    pub insecure: bool,
    /// TLS handshake timeout. If zero, every handshake fails.
    pub timeout: Duration,
    /// Cipher suites to enable, by Go name and in order of preference. If empty, the defaults are
    /// used.
    pub cipher_suites: Vec<String>,
    /// Curves to enable, by Go name and in order of preference. If empty, the defaults are used.
    pub curve_preferences: Vec<String>,
    /// Whether the TLS handshake comes before the INFO message.
    pub handshake_first: HandshakeFirst,
    /// SHA-256 digests of the allowed client public keys. An empty list allows any key.
    ///
    /// A non-empty list also rejects clients without a certificate. Each digest covers the
    /// DER-encoded `SubjectPublicKeyInfo`. Source: nats-server 2.x.
    pub pinned_certs: Vec<[u8; 32]>,
    /// Oldest TLS version that clients may use.
    pub min_version: TlsVersion,
    /// Whether to reload the certificate, key and CA files automatically when they change.
    pub watch: bool,
    /// Whether a reload closes clients whose certificates are no longer trusted.
    pub recheck: bool,
    /// Position of the TLS settings in the configuration file, or `None` if they come from flags.
    /// It is ignored in comparisons.
    pub position: Option<Position>,
}

/// Paths of a certificate chain and of its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyFiles {
    /// Path of the PEM file with the chain.
    pub cert_file: String,
    /// Path of the PEM file with the key.
    pub key_file: String,
}

impl TlsOptions {
    /// Returns the files of all certificates of the port. There is at least one.
    pub(super) fn key_files(&self) -> Vec<KeyFiles> {
        if !self.certs.is_empty() {
            return self.certs.clone();
        }
        vec![KeyFiles {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
        }]
    }

    /// Returns whether the options name a certificate or a key of this server.
    pub fn has_certificate(&self) -> bool {
        !(self.certs.is_empty() && self.cert_file.is_empty() && self.key_file.is_empty())
    }

    /// Returns whether the names in a peer's certificate decide about its login.
    pub fn uses_peer_names(&self) -> bool {
        self.verify_and_map || self.checks_known_urls
    }

    /// Prefixes `message` with the source position of the `tls` block. Returns it unchanged if the
    /// settings come from flags.
    pub fn located(&self, message: &str) -> String {
        match &self.position {
            Some(position) => format!("{position}: {message}"),
            None => message.to_owned(),
        }
    }
}

impl Default for TlsOptions {
    fn default() -> Self {
        TlsOptions {
            cert_file: String::new(),
            key_file: String::new(),
            certs: Vec::new(),
            ca_file: None,
            verify: false,
            verifies_optionally: false,
            verify_and_map: false,
            checks_known_urls: false,
            insecure: false,
            timeout: TIMEOUT_DEFAULT,
            cipher_suites: Vec::new(),
            curve_preferences: Vec::new(),
            handshake_first: HandshakeFirst::No,
            pinned_certs: Vec::new(),
            min_version: TlsVersion::default(),
            watch: false,
            recheck: false,
            position: None,
        }
    }
}

/// Ignores the source position, so that moving a `tls` block does not count as a change.
impl PartialEq for TlsOptions {
    fn eq(&self, other: &Self) -> bool {
        let TlsOptions {
            cert_file,
            key_file,
            certs,
            ca_file,
            verify,
            verifies_optionally,
            verify_and_map,
            checks_known_urls,
            insecure,
            timeout,
            cipher_suites,
            curve_preferences,
            handshake_first,
            pinned_certs,
            min_version,
            watch,
            recheck,
            position: _,
        } = self;
        *cert_file == other.cert_file
            && *key_file == other.key_file
            && *certs == other.certs
            && *ca_file == other.ca_file
            && *verify == other.verify
            && *verifies_optionally == other.verifies_optionally
            && *verify_and_map == other.verify_and_map
            && *checks_known_urls == other.checks_known_urls
            && *insecure == other.insecure
            && *timeout == other.timeout
            && *cipher_suites == other.cipher_suites
            && *curve_preferences == other.curve_preferences
            && *handshake_first == other.handshake_first
            && *pinned_certs == other.pinned_certs
            && *min_version == other.min_version
            && *watch == other.watch
            && *recheck == other.recheck
    }
}

impl Eq for TlsOptions {}

/// TLS protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// Order of INFO and the TLS handshake on a new connection. Source: nats-server 2.10.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HandshakeFirst {
    /// The server sends INFO in clear text before the handshake.
    #[default]
    No,
    /// The server sends INFO over TLS after the handshake.
    Yes,
    /// The server waits this long for the client to start the handshake. After that, it sends INFO
    /// in clear text.
    After(Duration),
}

/// How long `handshake_first: auto` waits for the client to start TLS before falling back to a
/// plaintext INFO. Source: nats-server 2.10.
pub const HANDSHAKE_FIRST_AUTO: Duration = Duration::from_millis(50);
