//! TLS client of the load generator. rustls performs the handshake, and [`records`] transfers the
//! data.
//!
//! All connections use TLS 1.3 with AES-128-GCM and X25519, and sessions are never resumed. All
//! servers therefore do the same work. Certificates and signatures are not verified, because this
//! would only cost CPU time of the load generator. The servers are started by the load generator
//! itself. Do not use this client for any other server.

mod records;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, UnbufferedClientConnection};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};

pub(crate) use records::Session;

use crate::Result;

/// Maximum size of a TLS record with its header, in bytes. Source: RFC 8446, section 5.2.
pub(crate) const RECORD_BYTES_MAX: usize = 5 + 16 * 1024 + 256;

/// Server name sent in the TLS handshake. It is not checked against the certificate.
const SERVER_NAME: &str = "localhost";

/// TLS configuration that all connections share.
static CONFIG: LazyLock<std::result::Result<Arc<ClientConfig>, rustls::Error>> =
    LazyLock::new(|| config().map(Arc::new));

fn config() -> std::result::Result<ClientConfig, rustls::Error> {
    let provider = CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![aws_lc_rs::kx_group::X25519],
        ..aws_lc_rs::default_provider()
    };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.enable_secret_extraction = true;
    Ok(config)
}

/// Verifier that accepts every certificate and every signature.
#[derive(Debug)]
struct AcceptAnyCertificate;

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

/// TLS handshake in progress. The caller is responsible for all socket I/O.
pub(crate) struct Handshake {
    connection: UnbufferedClientConnection,
    /// Received handshake data that has not been processed yet.
    incoming: Vec<u8>,
    /// Handshake data waiting to be sent to the server. The caller must remove bytes once they are
    /// sent.
    pub(crate) outgoing: Vec<u8>,
}

impl Handshake {
    /// Starts a TLS handshake and queues its first message in `outgoing`.
    ///
    /// # Errors
    /// Returns an error if rustls does not support the configuration.
    pub(crate) fn begin() -> Result<Self> {
        let config = CONFIG.as_ref().map_err(Clone::clone)?;
        let name = ServerName::try_from(SERVER_NAME)?;
        let mut handshake = Self {
            connection: UnbufferedClientConnection::new(Arc::clone(config), name)?,
            incoming: Vec::new(),
            outgoing: Vec::new(),
        };
        handshake.process_records()?;
        Ok(handshake)
    }

    /// Processes handshake data from the server. Returns `true` once the handshake is complete,
    /// although `outgoing` may still need to be sent.
    ///
    /// # Errors
    /// Returns an error if the server refuses the handshake or sends other data.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Result<bool> {
        self.incoming.extend_from_slice(bytes);
        self.process_records()
    }

    fn process_records(&mut self) -> Result<bool> {
        loop {
            let UnbufferedStatus { discard, state } =
                self.connection.process_tls_records(&mut self.incoming);
            let is_waiting = match state.map_err(|e| format!("TLS handshake: {e}"))? {
                ConnectionState::EncodeTlsData(mut data) => {
                    let end = self.outgoing.len();
                    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                        self.outgoing.resize(end + size.required_size, 0);
                    }
                    let room = self.outgoing.get_mut(end..).unwrap_or_default();
                    data.encode(room)
                        .map_err(|e| format!("TLS handshake: {e}"))?;
                    false
                }
                // The caller sends `outgoing` before any other data, so there is nothing to wait
                // for.
                ConnectionState::TransmitTlsData(data) => {
                    data.done();
                    false
                }
                ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => true,
                other => return Err(format!("TLS handshake: {other:?}").into()),
            };
            self.incoming.drain(..discard);
            if is_waiting {
                return Ok(!self.connection.is_handshaking());
            }
        }
    }

    /// Converts a complete handshake into a session. All of `outgoing` must have been sent.
    ///
    /// # Errors
    /// Returns an error if the handshake is not complete, or if the server selected another cipher.
    pub(crate) fn finish(self) -> Result<Session> {
        let (secrets, _) = self.connection.dangerous_into_kernel_connection()?;
        Session::new(&secrets, self.incoming)
    }

    /// Performs a whole TLS handshake on a blocking socket, which should have a read timeout.
    ///
    /// # Errors
    /// Returns an error if the socket or the handshake fails.
    pub(crate) fn run_blocking(stream: &mut TcpStream) -> Result<Session> {
        let mut handshake = Self::begin()?;
        let mut buffer = vec![0; RECORD_BYTES_MAX];
        loop {
            stream.write_all(&std::mem::take(&mut handshake.outgoing))?;
            let count = stream.read(&mut buffer)?;
            if count == 0 {
                return Err("the server closed the connection in the TLS handshake".into());
            }
            if handshake.take(&buffer[..count])? {
                stream.write_all(&std::mem::take(&mut handshake.outgoing))?;
                return handshake.finish();
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
