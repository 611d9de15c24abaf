//! TLS configuration of a listener, with all files loaded.

use std::fmt;
use std::sync::Arc;

use gnatsd_host::published::Published;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::version::{TLS12, TLS13};
use rustls::{Error, ServerConfig, SupportedProtocolVersion};

use super::certificates::Certificates;
use super::endpoint::Endpoint;
use super::session::Session;
use super::trust::Purpose;
use super::verifier::{self, Verifier};
use super::{expiry, failure, files, names, odd_names};
use crate::tls::{TlsOptions, TlsVersion};

/// Number of session tickets that a client receives after a TLS handshake, as in Go.
const TICKETS_PER_HANDSHAKE: usize = 1;

/// Warning that X.509 v1 certificates are not accepted as CAs if names identify the peers.
const VERSION_1_WARNING: &str = "With verify_and_map or verify_cert_and_check_known_urls, certificates of \
    version 1 in ca_file cannot sign others: an authority needs CA:TRUE";

/// Supported TLS versions. TLS 1.3 comes first, and its cipher suites are always enabled.
static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

/// TLS configuration shared by all connections on a listener.
///
/// Changing the settings creates a new `TlsServer`, while changed certificate files are reloaded in
/// place (see `watch.rs`). Existing sessions keep their original configuration.
#[derive(Clone)]
pub struct TlsServer {
    pub(super) loaded: Arc<Published<Loaded>>,
    warnings: Arc<[String]>,
}

/// TLS server state built from the certificate and key files.
pub(super) struct Loaded {
    config: Arc<ServerConfig>,
    /// TLS configuration for clients whose requested server name (SNI) is not a valid host name.
    for_odd_names: Arc<ServerConfig>,
    policy: Arc<CertificatePolicy>,
    /// Client certificate verifier, or `None` if client certificates are not required.
    pub(super) verifier: Option<Arc<Verifier>>,
    /// Whether the certificates of outbound routes are not verified.
    is_insecure: bool,
    pub(super) certificates: Arc<Certificates>,
    /// Whether a single handshake step can take more than 1 ms.
    is_slow: bool,
}

/// Requirements for the peer's certificate.
#[derive(Debug)]
pub(super) struct CertificatePolicy {
    /// Whether the peer must present a certificate.
    pub(super) wants_certificate: bool,
    /// Whether the names in the client certificate identify the user.
    pub(super) maps: bool,
    /// SHA-256 digests of the accepted public keys. An empty list allows all keys.
    pub(super) pinned: Vec<[u8; 32]>,
}

impl TlsServer {
    /// Loads the certificates and their private keys, and checks that they match.
    ///
    /// # Errors
    ///
    /// Returns an error message, worded as in gnatsd 1.2.0 where possible. It may include file
    /// names, but never file contents.
    pub fn new(options: &TlsOptions) -> Result<TlsServer, String> {
        let mut warnings = Vec::new();
        let loaded = Loaded::new(options, &mut warnings)?;
        let now = UnixTime::now().as_secs();
        let ends = loaded.certificates.ends();
        warnings.extend(ends.filter_map(|(file, end)| expiry::warning(file, end, now)));
        Ok(TlsServer {
            loaded: Arc::new(Published::new(loaded)),
            warnings: warnings.into(),
        })
    }

    /// Returns the warnings produced while loading the certificates, one line each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns [`not_after`](Self::not_after) in RFC 3339 format.
    pub fn not_after_text(&self) -> String {
        expiry::time_text(self.not_after())
    }

    /// Returns the time at which the first of the certificates expires, as a Unix timestamp.
    pub fn not_after(&self) -> i64 {
        let loaded = self.loaded.read();
        loaded
            .certificates
            .ends()
            .map(|(_, end)| end)
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Creates the TLS session for a new connection.
    pub fn session(&self) -> Session {
        let loaded = self.loaded.read();
        let connection = UnbufferedServerConnection::new(Arc::clone(&loaded.config))
            .expect("the same configuration was good for one when it was loaded");
        let (policy, for_odd_names) = (&loaded.policy, &loaded.for_odd_names);
        Session::accepted(connection, Arc::clone(policy), Arc::clone(for_odd_names))
    }

    /// Returns whether a handshake step can take more than 1 ms, due to an expensive server key or
    /// client certificate verification.
    pub fn is_slow(&self) -> bool {
        self.loaded.read().is_slow
    }

    /// Returns whether `self` and `other` are clones that share the same configuration.
    pub fn is_same(&self, other: &TlsServer) -> bool {
        Arc::ptr_eq(&self.loaded, &other.loaded)
    }

    /// Returns whether `self` accepts every client certificate that `other` accepts.
    pub fn has_same_trust(&self, other: &TlsServer) -> bool {
        self.loaded.read().has_same_trust(&other.loaded.read())
    }

    /// Re-verifies a client's certificate if the TLS files were reloaded during its handshake.
    ///
    /// # Errors
    ///
    /// Returns a log message if the certificate is no longer trusted.
    pub fn check_new(&self, session: &Session) -> Result<(), String> {
        if Arc::ptr_eq(&self.loaded.read().policy, &session.trust) {
            return Ok(());
        }
        let result = self.check_again(session);
        result.map_err(|reason| format!("tls: failed to verify client certificate: {reason}"))
    }

    /// Re-verifies a connected peer's certificate, which may have expired or had its CA removed.
    /// This costs as much as verifying it during a handshake.
    ///
    /// # Errors
    ///
    /// Returns a log message if the client would no longer be accepted.
    pub fn check_again(&self, session: &Session) -> Result<(), String> {
        let loaded = self.loaded.read();
        let Some(verifier) = &loaded.verifier else {
            return Ok(());
        };
        let Some([certificate, sent @ ..]) = session.tls.peer_certificates() else {
            return match verifier.is_mandatory {
                true => Err(failure::NO_CERTIFICATE.to_owned()),
                false => session.check_pinned(&loaded.policy),
            };
        };
        let purpose = match session.tls {
            Endpoint::Server(_) => Purpose::Client,
            Endpoint::Client(_) if loaded.is_insecure => {
                return session.check_pinned(&loaded.policy);
            }
            Endpoint::Client(_) => Purpose::Server,
        };
        let result = verifier.check(certificate, sent, purpose, UnixTime::now());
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

    /// Loads the certificate, key and CA files, adding warnings about unusable entries.
    pub(super) fn new(options: &TlsOptions, warnings: &mut Vec<String>) -> Result<Loaded, String> {
        let (provider, versions) = provider(options)?;
        // The first random number in a process takes about 0.1 s. A shard must not wait for it.
        let random = provider.secure_random.fill(&mut [0]);
        random.map_err(|_| "the system has no random numbers")?;
        let certificates = Arc::new(Certificates::load(options, &provider, warnings)?);
        let is_mandatory = options.verify || options.verify_and_map;
        let wants_certificate = is_mandatory || options.verifies_optionally;
        // The client chooses the keys in its chain, so its verification can always be slow.
        let is_slow = wants_certificate || certificates.is_slow();
        // The file is also loaded if no client certificates are required, so that an invalid file
        // is reported now.
        let trusted = match &options.ca_file {
            None if !wants_certificate => None,
            ca_file => Some(files::trust_store(ca_file.as_deref(), warnings)?),
        };
        let verifier = trusted.filter(|_| wants_certificate).map(|mut trusted| {
            if options.uses_peer_names() && trusted.require_ca_flag() {
                warnings.push(VERSION_1_WARNING.to_owned());
            }
            let algorithms = provider.signature_verification_algorithms;
            let mut verifier = Verifier::new(Arc::new(trusted), algorithms);
            verifier.is_mandatory = is_mandatory;
            Arc::new(verifier)
        });
        let for_odd_names = Arc::new(odd_names::provider(&provider));
        let config = |provider| {
            let all = Arc::clone(&certificates);
            server_config(provider, versions, verifier.as_ref(), all).map_err(|e| e.to_string())
        };
        Ok(Loaded {
            config: config(provider)?,
            for_odd_names: config(for_odd_names)?,
            policy: Arc::new(CertificatePolicy {
                wants_certificate,
                maps: options.uses_peer_names(),
                pinned: options.pinned_certs.clone(),
            }),
            verifier,
            is_insecure: options.insecure,
            certificates,
            is_slow,
        })
    }
}

/// Builds the rustls server configuration for new sessions.
fn server_config(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    verifier: Option<&Arc<Verifier>>,
    certificates: Arc<Certificates>,
) -> Result<Arc<ServerConfig>, Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier) as _),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(certificates);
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
