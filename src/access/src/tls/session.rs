//! One side of a TLS connection.
//!
//! A session uses the unbuffered API of rustls. Records are decrypted in the buffer that the socket
//! was read to, and many of them are encrypted for a single write. Between two calls, a session
//! keeps only incomplete records, plaintext that did not fit in the caller's buffer, and ciphertext
//! that the socket did not accept. An idle session holds no buffers at all.
//!
//! ```text
//!   socket -> scratch -> decrypted in place -> into
//!   slices -> 16 KiB -> encrypted -> scratch -> socket
//! ```

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use gnatsd_host::text::error_text;
use rustls::pki_types::CertificateDer;
use rustls::server::UnbufferedServerConnection;
use rustls::{ProtocolVersion, ServerConfig};

use super::endpoint::Endpoint;
use super::failure::{self, HEADER_BYTES};
use super::identity::{self, PeerNames};
use super::names;
use super::odd_names;
use super::records::CONTROL_CREDIT_MIN;
use super::scratch::Scratch;
use super::server::CertificatePolicy;
use super::traffic::RECORD_MAX;
use super::trust::CHAIN_BYTES_MAX;

/// Extra bytes a session may buffer during the handshake, on top of one maximum-size record.
const MESSAGE_EXTRA: usize = 1024;

/// One side of a TLS connection: the server side of a client connection, or either side of a route.
///
/// The type is large, so callers with many connections should box it.
pub struct Session {
    pub(super) tls: Endpoint,
    pub(super) trust: Arc<CertificatePolicy>,
    /// Configuration for a client whose requested server name (SNI) is not a valid host name.
    /// `None` after the first message.
    for_odd_names: Option<Arc<ServerConfig>>,
    /// Buffered incoming ciphertext, usually a partial record or records that have not been
    /// decrypted for lack of space.
    ///
    /// During the handshake, rustls may modify these bytes in place, and they must be passed back
    /// to it ahead of any new data.
    pub(super) held: Vec<u8>,
    /// Whether `held` starts with a complete TLS record that rustls has not seen yet, because there
    /// was no room for its plaintext.
    pub(super) has_records: bool,
    /// Decrypted data that did not fit in the caller's buffer. The unread part starts at
    /// `spare_at`.
    pub(super) spare: Vec<u8>,
    pub(super) spare_at: usize,
    /// Encrypted data that the socket did not accept. The remaining part starts at `unsent_at`.
    pub(super) unsent: Vec<u8>,
    pub(super) unsent_at: usize,
    pub(super) sent_bytes: u64,
    pub(super) work: usize,
    /// Remaining budget for TLS control records, such as key updates, in bytes. Application data
    /// replenishes the budget, and each control record is charged its processing cost.
    pub(super) control_credit: usize,
    /// Whether the peer's first bytes have been checked and look like TLS.
    pub(super) may_be_tls: bool,
    /// Whether the peer has sent any data since the handshake.
    pub(super) has_received: bool,
    pub(super) end: Option<End>,
}

/// Reason why no more data can be received. It is reported after all plaintext has
/// been read.
#[derive(Clone, Debug)]
pub(super) enum End {
    /// The peer closed its half of the connection.
    Closed,
    /// The peer sent invalid data. Holds the error message.
    Failed(String),
}

/// Result of one step of a TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The handshake is complete, and all of its data has been sent. Data that arrived afterwards
    /// is kept for [`Session::receive`].
    Done,
    /// The handshake cannot continue until the socket is ready.
    Blocked {
        /// `true` if waiting for the socket to become writable, `false` if waiting for it to become
        /// readable.
        wants_write: bool,
    },
    /// The handshake failed. Log the message with the prefix `TLS handshake error: `.
    ///
    /// Any alert for the peer has already been passed to the socket.
    Failed(String),
}

impl Session {
    pub(super) fn new(tls: Endpoint, trust: Arc<CertificatePolicy>) -> Session {
        Session {
            tls,
            trust,
            for_odd_names: None,
            held: Vec::new(),
            has_records: false,
            spare: Vec::new(),
            spare_at: 0,
            unsent: Vec::new(),
            unsent_at: 0,
            sent_bytes: 0,
            work: 0,
            control_credit: CONTROL_CREDIT_MIN,
            may_be_tls: false,
            has_received: false,
            end: None,
        }
    }

    /// Creates a session for an inbound connection. `for_odd_names` is the fallback configuration
    /// for clients whose SNI is not a valid host name.
    pub(super) fn accepted(
        tls: UnbufferedServerConnection,
        trust: Arc<CertificatePolicy>,
        for_odd_names: Arc<ServerConfig>,
    ) -> Session {
        Session {
            for_odd_names: Some(for_odd_names),
            ..Session::new(Endpoint::Server(tls), trust)
        }
    }

    /// Advances the TLS handshake, performing at most one read and one write.
    ///
    /// Call this once to start, and again whenever the socket has the readiness that the previous
    /// step asked for.
    pub fn handshake(&mut self, socket: &mut (impl Read + Write), scratch: &mut Scratch) -> Step {
        match self.advance(socket, scratch) {
            Ok(step) => step,
            Err(text) => {
                // If the socket does not accept the alert now, the other side does not receive it.
                let _ = self.flush(socket);
                Step::Failed(text)
            }
        }
    }

    fn advance(
        &mut self,
        socket: &mut (impl Read + Write),
        scratch: &mut Scratch,
    ) -> Result<Step, String> {
        let blocked = |wants_write| Ok(Step::Blocked { wants_write });
        if !self
            .flush(socket)
            .map_err(|error| io_failure_text("write", &error))?
        {
            return blocked(true);
        }
        if self.tls.is_handshaking() {
            let inbound = &mut *scratch.inbound;
            // A message in records of one byte takes long, so this reads no more than it may keep.
            let len = match self.read(socket, inbound, self.held_max()) {
                Ok(Some(len)) => len,
                Ok(None) if self.held.is_empty() => return Err("EOF".to_owned()),
                Ok(None) => return Err("unexpected EOF".to_owned()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return blocked(false),
                Err(error) => return Err(io_failure_text("read", &error)),
            };
            let received = &mut inbound[..len];
            if !self.may_be_tls {
                if let Some(text) = failure::check_first_bytes(received) {
                    return Err(text);
                }
                self.may_be_tls = len >= HEADER_BYTES;
            }
            self.accept_odd_name(received);
            let transfer = self.transfer(received, &mut [], false);
            if let Some(error) = transfer.error {
                self.queue_alert(&mut received[transfer.consumed..]);
                return Err(self.failure_text(&error, received));
            }
            self.hold(&received[transfer.consumed..]);
            if self.tls.is_handshaking() && self.held.len() > self.held_max() {
                return Err("tls: handshake message too large".to_owned());
            }
            if !self
                .flush(socket)
                .map_err(|error| io_failure_text("write", &error))?
            {
                return blocked(true);
            }
        }
        if self.tls.is_handshaking() {
            return blocked(false);
        }
        self.check_pinned(&self.trust)?;
        Ok(Step::Done)
    }

    /// Hides an invalid SNI host name from rustls. On the first `ClientHello`, also switches to the
    /// configuration that supports hidden names.
    fn accept_odd_name(&mut self, received: &mut [u8]) {
        if let Endpoint::Server(_) = self.tls
            && let Some(is_hidden) = odd_names::hide(received)
            && let Some(config) = self.for_odd_names.take()
            && is_hidden
            && let Ok(tls) = UnbufferedServerConnection::new(config)
        {
            self.tls = Endpoint::Server(tls);
        }
    }

    /// Returns the maximum number of bytes that the next [`handshake`](Self::handshake) call will
    /// read. Callers that read ahead must stay within this limit, or the excess is lost.
    pub fn step_bytes_max(&self) -> usize {
        let room = self.held_max().saturating_sub(self.held.len());
        room.max(HEADER_BYTES)
    }

    /// Returns the maximum number of incoming bytes to buffer during the handshake.
    ///
    /// The limit starts at just over one record, and is raised after a valid hello if a certificate
    /// chain is expected.
    fn held_max(&self) -> usize {
        if self.trust.wants_certificate && self.tls.protocol_version().is_some() {
            CHAIN_BYTES_MAX + MESSAGE_EXTRA
        } else {
            RECORD_MAX + HEADER_BYTES + MESSAGE_EXTRA
        }
    }

    /// Converts a rustls error to a log message. See [`failure::text`] for the meaning of
    /// `received`.
    pub(super) fn failure_text(&self, error: &rustls::Error, received: &[u8]) -> String {
        let has_dialled = matches!(self.tls, Endpoint::Client(_));
        failure::text(error, received, has_dialled)
    }

    /// Checks the peer's public key against the policy's pinned keys, if any.
    pub(super) fn check_pinned(&self, policy: &CertificatePolicy) -> Result<(), String> {
        if policy.pinned.is_empty() {
            return Ok(());
        }
        let key = self.certificate().and_then(|der| identity::key_digest(der));
        match key {
            Some(key) if policy.pinned.contains(&key) => Ok(()),
            // The start of the text is that of nats-server 2.x.
            _ => Err(
                match self
                    .certificate()
                    .and_then(|der| super::trust::subject_of(der))
                {
                    Some(subject) => format!("certificate not pinned (subject \"{subject}\")"),
                    None => "certificate not pinned".to_owned(),
                },
            ),
        }
    }

    /// Returns whether the handshake needs more data from the peer.
    pub fn is_handshaking(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Returns the negotiated TLS version (`1.3` or `1.2`), or an empty string before negotiation.
    pub fn version(&self) -> &'static str {
        match self.tls.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => "1.3",
            Some(ProtocolVersion::TLSv1_2) => "1.2",
            _ => "",
        }
    }

    /// Returns the Go name of the negotiated cipher suite, such as `TLS_AES_128_GCM_SHA256`, or an
    /// empty string before negotiation.
    pub fn cipher(&self) -> String {
        match self.tls.negotiated_cipher_suite() {
            Some(suite) => names::suite_name(suite),
            None => String::new(),
        }
    }

    /// Returns the number of the negotiated cipher suite, or `None` before negotiation.
    pub fn suite_number(&self) -> Option<[u8; 2]> {
        Some(self.tls.negotiated_cipher_suite()?.suite().to_array())
    }

    /// Returns the error message if the peer rejected an outbound connection right after the
    /// handshake.
    ///
    /// This can happen in TLS 1.3, where the client finishes its handshake before the server has
    /// verified the client certificate.
    pub fn refusal(&self) -> Option<&str> {
        match (&self.tls, &self.end) {
            (Endpoint::Client(_), Some(End::Failed(text))) if !self.has_received => Some(text),
            _ => None,
        }
    }

    /// Returns the names in the client certificate, or `None` if no option uses them.
    pub fn peer_names(&self) -> Option<PeerNames> {
        if !self.trust.maps {
            return None;
        }
        PeerNames::of(self.certificate()?)
    }

    /// Returns copies of the certificates that the peer has sent, its own first.
    pub fn peer_certificates(&self) -> Vec<identity::PeerCertificate> {
        let chain = self.tls.peer_certificates().unwrap_or_default().iter();
        chain
            .map(|der| identity::PeerCertificate(der.as_ref().into()))
            .collect()
    }

    /// Returns the size of the TLS session's buffers in bytes. It is 0 for an idle session.
    pub fn buffered_bytes(&self) -> usize {
        self.held.capacity() + self.spare.capacity() + self.unsent.capacity()
    }

    fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.tls.peer_certificates()?.first()
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("version", &self.version())
            .field("held", &self.held.len())
            .field("spare", &(self.spare.len() - self.spare_at))
            .field("unsent", &(self.unsent.len() - self.unsent_at))
            .finish_non_exhaustive()
    }
}

/// Formats a socket error as Go does, but without the address prefix.
fn io_failure_text(operation: &str, error: &io::Error) -> String {
    format!("{operation}: {}", error_text(error))
}
