//! What an auth service learns about the TLS session of a client.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::server::TlsServer;
use super::session::Session;
use super::trust::Purpose;
use super::verifier::{self, Verifier};

/// Copy of the facts of a session, for another thread.
#[derive(Debug)]
pub struct SessionSummary {
    /// Version of TLS, such as `1.3`.
    pub version: &'static str,
    /// Name of the cipher suite.
    pub cipher: String,
    /// The certificates that the client has sent, its own first.
    sent: Vec<CertificateDer<'static>>,
    verifier: Option<Arc<Verifier>>,
}

impl SessionSummary {
    /// Describes `session`. `server` is the current TLS of its port.
    pub fn new(session: &Session, server: Option<&TlsServer>) -> Self {
        SessionSummary {
            version: session.version(),
            cipher: session.cipher(),
            sent: session.tls.peer_certificates().unwrap_or_default().to_vec(),
            verifier: server.and_then(|it| it.loaded.read().verifier.clone()),
        }
    }

    /// Returns the size of the client's certificates in bytes.
    pub fn certificate_bytes(&self) -> usize {
        self.sent.iter().map(|der| der.len()).sum()
    }

    /// Returns the DER-encoded certificates from the client's to that of its authority, without
    /// others that it has sent. The list is empty if the port verifies no certificates.
    ///
    /// A session does not keep its chain, so this costs as much as the check in a handshake.
    ///
    /// # Errors
    /// Returns a log message if the certificate is no longer trusted.
    pub fn verified_chain(&self) -> Result<Vec<Box<[u8]>>, String> {
        let Some((verifier, (own, others))) = self.verifier.as_ref().zip(self.sent.split_first())
        else {
            return Ok(Vec::new());
        };
        let chain = verifier.check(own, others, Purpose::Client, UnixTime::now());
        let chain = chain.map_err(|_| verifier::take_refusal().unwrap_or_default())?;
        Ok(chain.into_iter().map(|certificate| certificate.0).collect())
    }
}
