//! Certificates of one port, and the choice among them for each handshake.
//!
//! The rules are those of Go's crypto/tls, which nats-server uses.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::options::{KeyFiles, TlsOptions};
use super::{files, host_names, trust};

/// Largest RSA key size, in bits, for which signing takes less than 1 ms.
const FAST_RSA_BITS_MAX: usize = 2048;

/// Certificates with their keys, in the order of the configuration. There is at least one.
#[derive(Debug)]
pub(super) struct Certificates(Vec<Certificate>);

#[derive(Debug)]
struct Certificate {
    key: Arc<CertifiedKey>,
    /// Path of the file with the chain.
    file: String,
    /// DNS names that the certificate is valid for. They may begin with a wildcard.
    names: Vec<String>,
    /// DER-encoded issuer of each certificate in the chain.
    issuers: Vec<Vec<u8>>,
    /// Expiry time, as a Unix timestamp.
    not_after: i64,
    /// Whether a signature with the key can take more than 1 ms.
    is_slow: bool,
}

impl Certificates {
    /// Loads all certificates and keys that `options` name.
    ///
    /// # Errors
    /// Returns the message of nats-server for the first pair that cannot be used.
    pub(super) fn load(
        options: &TlsOptions,
        provider: &CryptoProvider,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let load = |(number, pair): (usize, &KeyFiles)| {
            Certificate::load(pair, provider, warnings).map_err(|error| {
                let place = match options.certs.len() {
                    0 => String::new(),
                    count => format!(" {number}/{count}"),
                };
                format!("error parsing X509 certificate/key pair{place}: {error}")
            })
        };
        let all: Result<_, _> = (1..).zip(&options.key_files()).map(load).collect();
        all.map(Certificates)
    }

    /// Returns the file and the expiry time of each certificate. The time is a Unix timestamp.
    pub(super) fn ends(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().map(|it| (&*it.file, it.not_after))
    }

    /// Returns whether a signature with one of the keys can take more than 1 ms.
    pub(super) fn is_slow(&self) -> bool {
        self.0.iter().any(|it| it.is_slow)
    }

    /// Returns the first certificate that `fits` and can sign with one of the `schemes`. If there
    /// is none, returns the first of all, so that the peer can tell its user what is wrong.
    fn choose(
        &self,
        schemes: &[SignatureScheme],
        fits: impl Fn(&Certificate) -> bool,
    ) -> Option<Arc<CertifiedKey>> {
        let mut all = self.0.iter();
        let chosen = all.find(|it| fits(it) && it.key.key.choose_scheme(schemes).is_some());
        Some(Arc::clone(&chosen.or(self.0.first())?.key))
    }
}

impl Certificate {
    fn load(
        pair: &KeyFiles,
        provider: &CryptoProvider,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let key = Arc::new(files::certified_key(pair, provider, warnings)?);
        let summary = trust::summary(&key.cert[0]).ok_or("x509: malformed certificate")?;
        let chain = key
            .cert
            .iter()
            .filter_map(|der| X509Certificate::from_der(der).ok());
        Ok(Certificate {
            file: pair.cert_file.clone(),
            names: host_names::hosts_of(&key.cert[0]).unwrap_or_default().0,
            issuers: chain.map(|(_, it)| it.issuer().as_raw().to_vec()).collect(),
            not_after: summary.not_after,
            is_slow: summary.has_long_curve || summary.rsa_bits > Some(FAST_RSA_BITS_MAX),
            key: Arc::clone(&key),
        })
    }
}

/// Chooses by the server name (SNI) that a client or another server asks for.
impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.signature_schemes(), |it| {
            let is_covered = |host| it.names.iter().any(|name| host_names::covers(name, host));
            hello.server_name().is_none_or(is_covered)
        })
    }
}

/// Chooses by the authorities that a dialled server trusts.
impl ResolvesClientCert for Certificates {
    fn resolve(
        &self,
        authorities: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes, |it| {
            let is_trusted = |issuer: &Vec<u8>| authorities.contains(&&**issuer);
            authorities.is_empty() || it.issuers.iter().any(is_trusted)
        })
    }

    fn has_certs(&self) -> bool {
        true
    }
}
