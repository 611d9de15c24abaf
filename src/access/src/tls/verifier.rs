//! Verifies the certificates of the other side during a handshake.
//!
//! rustls calls these methods. Whether a certificate is trusted is decided by [`TrustStore`].

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
};

use super::identity::PeerCertificate;
use super::trust::{self, Purpose, Rules, TrustStore};
use super::{host_names, odd_names};

thread_local! {
    /// Message for the most recent certificate rejection on this thread. Stored here because the
    /// rustls error cannot carry it.
    static REFUSAL: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Takes the certificate rejection message, if any, left by the last rustls call on this thread.
pub(super) fn take_refusal() -> Option<String> {
    REFUSAL.take()
}

/// Verifies peer certificates against a trust store.
pub(super) struct Verifier {
    trusted: Arc<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client must present a certificate.
    pub(super) is_mandatory: bool,
}

impl Verifier {
    pub(super) fn new(trusted: Arc<TrustStore>, algorithms: WebPkiSupportedAlgorithms) -> Self {
        Verifier {
            trusted,
            algorithms,
            is_mandatory: true,
        }
    }

    /// Returns whether both verifiers trust the same authorities and certificates.
    pub(super) fn has_same_trust(&self, other: &Verifier) -> bool {
        *self.trusted == *other.trusted && self.is_mandatory == other.is_mandatory
    }

    /// Checks whether the peer's certificate is trusted. `sent` holds the additional certificates
    /// that the peer sent. Returns the chain from the certificate to its authority.
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Vec<PeerCertificate>, Error> {
        REFUSAL.take();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let rules = Rules {
            purpose,
            now,
            algorithms: self.algorithms.all,
        };
        let result = self.trusted.check(certificate, sent, &rules);
        result.map_err(|refusal| {
            REFUSAL.set(Some(refusal.text(now)));
            Error::InvalidCertificate(refusal.error())
        })
    }

    /// Verifies the peer's TLS 1.2 handshake signature. Used instead of the rustls implementation,
    /// which rejects X.509 v1 certificates.
    fn check_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = self.algorithms.mapping.iter();
        let Some((_, algorithms)) = schemes.find(|(scheme, _)| *scheme == signed.scheme) else {
            return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        };
        let key = trust::key_of(certificate).ok_or(CertificateError::BadEncoding)?;
        let message = &odd_names::restored(message);
        // The scheme does not name the curve, so there are several algorithms.
        let mut results = algorithms.iter().filter_map(|algorithm| {
            trust::verify_signature(*algorithm, key, message, signed.signature())
        });
        if results.any(|is_valid| is_valid) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// Verifies the peer's handshake signature in TLS 1.3, as [`check_tls12`](Self::check_tls12)
    /// does in TLS 1.2.
    fn check_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = trust::key_of(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(key);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trusted.hints()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate, sent, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies the certificate of the server that one outbound route connects to.
#[derive(Debug)]
pub(super) struct HostVerifier {
    pub(super) verifier: Arc<Verifier>,
    /// Host for which the certificate must be valid. With `None`, any certificate is accepted, and
    /// the server must only prove that it has the key.
    ///
    /// The name that rustls passes is not used, because its type cannot hold every host.
    pub(super) host: Option<String>,
}

impl ServerCertVerifier for HostVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(host) = &self.host {
            self.verifier
                .check(certificate, sent, Purpose::Server, now)?;
            host_names::check(certificate, host).map_err(|text| {
                REFUSAL.set(Some(text));
                CertificateError::NotValidForName
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.check_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.check_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.algorithms.supported_schemes()
    }
}
