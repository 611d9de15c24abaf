//! TLS configuration for routes to other servers, and for connections to hubs.
//!
//! Both sides of a route present a certificate and verify that of the other. A server therefore
//! needs a certificate that is valid for servers and for clients.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use gnatsd_host::published::Published;
use rustls::client::{Resumption, UnbufferedClientConnection};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};

use super::certificates::Certificates;
use super::endpoint::Endpoint;
use super::server::{self, CertificatePolicy, TlsServer};
use super::session::Session;
use super::verifier::{HostVerifier, Verifier};
use super::{expiry, files};
use crate::tls::{KeyFiles, TlsOptions};

/// TLS configuration for inbound and outbound cluster routes.
#[derive(Clone)]
pub struct RouteTls {
    /// TLS configuration for inbound routes.
    pub server: TlsServer,
    pub(super) client: Arc<Published<Client>>,
}

/// TLS client configuration for outbound routes, or for a hub.
pub(super) struct Client {
    /// Settings for all routes, without the verifier. Each route gets one for its host.
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    certificates: Option<Arc<Certificates>>,
    verifier: Arc<Verifier>,
    /// Whether the certificates of other servers are accepted without verification.
    is_insecure: bool,
    policy: Arc<CertificatePolicy>,
}

impl RouteTls {
    /// Loads the certificate, key and CAs for cluster routes. Peer certificates are verified
    /// regardless of `options.verify`. Only `options.insecure` skips this, for outbound routes.
    ///
    /// # Errors
    ///
    /// Returns the same error messages as [`TlsServer::new`].
    pub fn new(options: &TlsOptions) -> Result<RouteTls, String> {
        let options = verifying(options);
        Ok(RouteTls {
            server: TlsServer::new(&options)?,
            client: Arc::new(Published::new(Client::new(&options)?)),
        })
    }

    /// Creates a TLS session for an outbound route. The peer's certificate must be valid for
    /// `host`, a DNS name or IP address, unless the option `insecure` is set.
    ///
    /// # Errors
    ///
    /// Returns an error message if rustls cannot start a handshake.
    pub fn connect(&self, host: &str) -> Result<Session, String> {
        self.client.read().connect(host)
    }
}

/// Loads the files of `options`, and creates a session for a connection to the hub `host`. A
/// certificate of this server is optional.
///
/// # Errors
/// Returns an error message if a file cannot be used, or rustls cannot start a handshake.
pub fn connect_to_hub(options: &TlsOptions, host: &str) -> Result<Session, String> {
    Client::new(options)?.connect(host)
}

/// Loads the files like [`connect_to_hub`], and returns the warnings about expiring certificates.
///
/// # Errors
/// Returns an error message if a file cannot be used.
pub fn check_for_hub(options: &TlsOptions) -> Result<Vec<String>, String> {
    let client = Client::new(options)?;
    let now = UnixTime::now().as_secs();
    let ends = client.certificates.iter().flat_map(|it| it.ends());
    let warnings = ends.filter_map(|(file, end)| expiry::warning(file, end, now));
    Ok(warnings.collect())
}

impl Client {
    pub(super) fn new(options: &TlsOptions) -> Result<Client, String> {
        let (provider, versions) = server::provider(options)?;
        // The server has the same warnings.
        let load = || Certificates::load(options, &provider, &mut Vec::new());
        let certificates = (options.key_files() != [KeyFiles::default()])
            .then(load)
            .transpose()?;
        let trusted = files::trust_store(options.ca_file.as_deref(), &mut Vec::new())?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Client {
            builder: ClientConfig::builder_with_provider(provider)
                .with_protocol_versions(versions)
                .map_err(|error| error.to_string())?,
            certificates: certificates.map(Arc::new),
            verifier: Arc::new(Verifier::new(Arc::new(trusted), algorithms)),
            is_insecure: options.insecure,
            policy: Arc::new(CertificatePolicy {
                wants_certificate: true,
                maps: false,
                pinned: options.pinned_certs.clone(),
            }),
        })
    }

    fn connect(&self, host: &str) -> Result<Session, String> {
        // rustls cannot send a name such as `nats.1` (SNI). For an address, it sends no name.
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
        let connection = UnbufferedClientConnection::new(self.config_for(host), name)
            .map_err(|error| format!("tls: {error}"))?;
        let connection = Endpoint::Client(Box::new(connection));
        let mut session = Session::new(connection, Arc::clone(&self.policy));
        // This side speaks first. The first step of the handshake sends the message.
        session.transfer(&mut [], &mut [], false);
        Ok(session)
    }

    /// Returns the configuration for one route to `host`.
    fn config_for(&self, host: &str) -> Arc<ClientConfig> {
        let verifier = HostVerifier {
            verifier: Arc::clone(&self.verifier),
            host: (!self.is_insecure).then(|| host.to_owned()),
        };
        let builder = self.builder.clone().dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.certificates.clone() {
            Some(certificates) => builder.with_client_cert_resolver(certificates),
            None => builder.with_no_client_auth(),
        };
        // A resumed session would not check the certificate again, even if it has expired.
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }
}

/// Returns a copy of `options` with peer verification enabled, as required for routes.
pub(super) fn verifying(options: &TlsOptions) -> TlsOptions {
    TlsOptions {
        verify: true,
        ..options.clone()
    }
}

impl fmt::Debug for RouteTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RouteTls")
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}
