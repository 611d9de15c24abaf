//! TLS configuration of a listener, with all files loaded.

use std::fmt;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{Error, ServerConfig, SupportedProtocolVersion};

use super::session::Session;
use super::trust::{self, Purpose};
use super::verifier::{self, Verifier};
use super::{expiry, failure, files, names, odd_names};
use crate::published::Published;
use crate::tls::{TlsOptions, TlsVersion};

/// Number of session tickets that a client receives after a TLS handshake, as in Go.
const TICKETS_PER_HANDSHAKE: usize = 1;

/// Maximum length of an RSA key that signs within 1 ms, in bits.
const FAST_RSA_BITS_MAX: usize = 2048;

/// Warning that version 1 certificates in a `ca_file` do not count as authorities with
/// `verify_and_map`.
const VERSION_1_WARNING: &str = "With verify_and_map, certificates of version 1 in ca_file cannot sign others: \
    an authority needs CA:TRUE";

/// Supported TLS versions. All cipher suites of the first one are always enabled.
static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

/// TLS configuration that all connections of a listening port share.
///
/// If the settings change, the port gets a new `TlsServer`. If only the files change, their
/// contents are replaced here, see `watch.rs`. Existing sessions keep the old ones.
#[derive(Clone)]
pub struct TlsServer {
    pub(super) loaded: Arc<Published<Loaded>>,
    warnings: Arc<[String]>,
}

/// Contents of the certificate and key files, ready for new sessions.
pub(super) struct Loaded {
    config: Arc<ServerConfig>,
    /// TLS configuration for clients whose requested server name (SNI) is not a valid host name.
    for_odd_names: Arc<ServerConfig>,
    policy: Arc<CertificatePolicy>,
    /// Verifies the certificates of clients. `None` if they need none.
    verifier: Option<Arc<Verifier>>,
    /// End of the validity period of the server's certificate, in seconds since 1970.
    pub(super) not_after: i64,
    /// Whether a step of a handshake can take more than 1 ms.
    is_slow: bool,
}

/// Requirements that the certificates of the other side must meet.
#[derive(Debug)]
pub(super) struct CertificatePolicy {
    /// Whether the other side must present a TLS certificate.
    pub(super) wants_certificate: bool,
    /// Whether the names in the client certificate identify the user.
    pub(super) maps: bool,
    /// SHA-256 digests of the accepted public keys. An empty list allows all keys.
    pub(super) pinned: Vec<[u8; 32]>,
}

impl TlsServer {
    /// Loads the certificate and key files, and checks that they belong together.
    ///
    /// # Errors
    ///
    /// Returns an error text for the operator, which is that of gnatsd 1.2.0 where it has one. The
    /// text contains file names, but no file contents.
    pub fn new(options: &TlsOptions) -> Result<TlsServer, String> {
        let mut warnings = Vec::new();
        let loaded = Loaded::new(options, &mut warnings)?;
        let now = UnixTime::now().as_secs();
        warnings.extend(expiry::warning(&options.cert_file, loaded.not_after, now));
        Ok(TlsServer {
            loaded: Arc::new(Published::new(loaded)),
            warnings: warnings.into(),
        })
    }

    /// Returns warnings about the files, one line each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the end of the validity period of the server's certificate, as in RFC 3339.
    pub fn not_after_text(&self) -> String {
        expiry::time_text(self.not_after())
    }

    /// Returns the end of the validity period in seconds since 1970.
    pub(super) fn not_after(&self) -> i64 {
        self.loaded.read().not_after
    }

    /// Creates the TLS session for a new connection.
    pub fn session(&self) -> Session {
        let loaded = self.loaded.read();
        let connection = UnbufferedServerConnection::new(Arc::clone(&loaded.config))
            .expect("the same configuration was good for one when it was loaded");
        let (policy, for_odd_names) = (&loaded.policy, &loaded.for_odd_names);
        Session::accepted(connection, Arc::clone(policy), Arc::clone(for_odd_names))
    }

    /// Returns whether a step of a handshake can take more than 1 ms, because of the key of the
    /// server or the certificates of the client.
    pub fn is_slow(&self) -> bool {
        self.loaded.read().is_slow
    }

    /// Returns whether this is a copy of `other`, and not loaded separately.
    pub fn is_same(&self, other: &TlsServer) -> bool {
        Arc::ptr_eq(&self.loaded, &other.loaded)
    }

    /// Returns whether `self` accepts every client certificate that `other` accepts.
    pub fn has_same_trust(&self, other: &TlsServer) -> bool {
        self.loaded.read().has_same_trust(&other.loaded.read())
    }

    /// Checks the client of a new session again if the files were replaced during its handshake.
    ///
    /// # Errors
    ///
    /// Returns the reason for the log.
    pub fn check_new(&self, session: &Session) -> Result<(), String> {
        if Arc::ptr_eq(&self.loaded.read().policy, &session.trust) {
            return Ok(());
        }
        let result = self.check_again(session);
        result.map_err(|reason| format!("tls: failed to verify client certificate: {reason}"))
    }

    /// Checks whether the client of an existing session could connect now. Its certificate may have
    /// expired, or its authority may have been removed. This takes as long as in a handshake.
    ///
    /// # Errors
    ///
    /// Returns the reason for the log.
    pub fn check_again(&self, session: &Session) -> Result<(), String> {
        let loaded = self.loaded.read();
        let Some(verifier) = &loaded.verifier else {
            return Ok(());
        };
        let Some([certificate, sent @ ..]) = session.tls.peer_certificates() else {
            return Err(failure::NO_CERTIFICATE.to_owned());
        };
        let result = verifier.check(certificate, sent, Purpose::Client, UnixTime::now());
        result.map_err(|_| verifier::take_refusal().unwrap_or_default())?;
        session.check_pinned(&loaded.policy)
    }
}

impl Loaded {
    /// Returns whether `self` accepts every client certificate that `other` accepts.
    pub(super) fn has_same_trust(&self, other: &Loaded) -> bool {
        let has_same_verifier = match (&self.verifier, &other.verifier) {
            (Some(own), Some(other)) => own.has_same_trust(other),
            // Without a verifier, every client is accepted.
            (None, _) => true,
            (Some(_), None) => false,
        };
        has_same_verifier && self.policy.pinned == other.policy.pinned
    }

    /// Loads the files. Adds a warning for each part that cannot be used.
    pub(super) fn new(options: &TlsOptions, warnings: &mut Vec<String>) -> Result<Loaded, String> {
        let (provider, versions) = provider(options)?;
        // The first random number in a process takes about 0.1 s. A shard must not wait for it.
        let random = provider.secure_random.fill(&mut [0]);
        random.map_err(|_| "the system has no random numbers")?;
        let key = files::certified_key(options, &provider, warnings)?;
        let certificate = trust::summary(&key.cert[0]).ok_or("x509: malformed certificate")?;
        let not_after = certificate.not_after;
        let wants_certificate = options.verify || options.verify_and_map;
        // The client chooses the keys in its chain, so its verification can always be slow.
        let is_slow = wants_certificate
            || certificate.has_long_curve
            || certificate
                .rsa_bits
                .is_some_and(|bits| bits > FAST_RSA_BITS_MAX);
        // The file is also loaded if no client certificates are required, so that an invalid file
        // is reported now.
        let trusted = match &options.ca_file {
            None if !wants_certificate => None,
            ca_file => Some(files::trust_store(ca_file.as_deref(), warnings)?),
        };
        let verifier = trusted.filter(|_| wants_certificate).map(|mut trusted| {
            if options.verify_and_map && trusted.require_ca_flag() {
                warnings.push(VERSION_1_WARNING.to_owned());
            }
            let algorithms = provider.signature_verification_algorithms;
            Arc::new(Verifier::new(Arc::new(trusted), algorithms))
        });
        let for_odd_names = Arc::new(odd_names::provider(&provider));
        let key = Arc::new(SingleCertAndKey::from(key));
        let config = |provider| {
            let key = Arc::clone(&key);
            server_config(provider, versions, verifier.as_ref(), key).map_err(|e| e.to_string())
        };
        Ok(Loaded {
            config: config(provider)?,
            for_odd_names: config(for_odd_names)?,
            policy: Arc::new(CertificatePolicy {
                wants_certificate,
                maps: options.verify_and_map,
                pinned: options.pinned_certs.clone(),
            }),
            verifier,
            not_after,
            is_slow,
        })
    }
}

/// Creates the configuration of rustls for new sessions.
fn server_config(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    verifier: Option<&Arc<Verifier>>,
    key: Arc<SingleCertAndKey>,
) -> Result<Arc<ServerConfig>, Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier) as _),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(key);
    config.ignore_client_order = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    if verifier.is_some() {
        // A resumed session would not check the certificate again, even if it has expired.
        config.send_tls13_tickets = 0;
    } else {
        // The keys of the tickets are new, so older tickets are not accepted.
        config.send_tls13_tickets = TICKETS_PER_HANDSHAKE;
        config.ticketer = aws_lc_rs::Ticketer::new()?;
    }
    let config = Arc::new(config);
    // Any error that a new session could have occurs here first.
    UnbufferedServerConnection::new(Arc::clone(&config))?;
    Ok(config)
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsServer")
            .field("policy", &self.loaded.read().policy)
            .finish_non_exhaustive()
    }
}

/// Returns the configured cipher suites and curves, and the TLS versions that can use them.
pub(super) fn provider(
    options: &TlsOptions,
) -> Result<
    (
        Arc<CryptoProvider>,
        &'static [&'static SupportedProtocolVersion],
    ),
    String,
> {
    let mut warnings = Vec::new();
    let provider = CryptoProvider {
        cipher_suites: names::suites(&options.cipher_suites, &mut warnings)?,
        kx_groups: names::kx_groups(&options.curve_preferences, &mut warnings)?,
        ..aws_lc_rs::default_provider()
    };
    let mut suites = provider.cipher_suites.iter();
    let has_tls12 =
        options.min_version == TlsVersion::V1_2 && suites.any(|suite| suite.tls13().is_none());
    let versions = if has_tls12 {
        &VERSIONS[..]
    } else {
        &VERSIONS[..1]
    };
    Ok((Arc::new(provider), versions))
}
