//! Records of a TLS 1.3 connection (RFC 8446, section 5).
//!
//! The keys come from a handshake by rustls. The records are processed here, because the load
//! generator must not be the bottleneck. A library would have to decrypt and copy all received
//! data, although the load generator already knows the messages. As without TLS, only the start of
//! each read is inspected. The other records are counted by their length and not decrypted. The
//! next decrypted record must match the expected position in the stream.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::{ConnectionTrafficSecrets, ExtractedSecrets};

use super::RECORD_BYTES_MAX;
use crate::Result;
use crate::wire::scanner::Scanner;

/// Size of a TLS record header (type, version and length), in bytes.
const HEADER_BYTES: usize = 5;

/// Size of a TLS record trailer (content type and authentication tag), in bytes.
const TRAILER_BYTES: usize = 1 + 16;

/// Maximum plaintext size of a TLS record, in bytes.
const CONTENT_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of plaintext bytes encrypted per write.
const SEND_BYTES_MAX: usize = 128 * 1024;

const CHANGE_CIPHER_SPEC: u8 = 20;
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;

/// Handshake message type for a session ticket. The load generator ignores such messages.
const NEW_SESSION_TICKET: u8 = 4;

/// TLS alert that announces the end of the connection.
const CLOSE_NOTIFY: [u8; 2] = [1, 0];

/// Encryption key and record sequence number for one direction of a TLS connection.
struct Direction {
    key: LessSafeKey,
    iv: [u8; 12],
    sequence: u64,
}

impl Direction {
    fn new((sequence, secrets): &(u64, ConnectionTrafficSecrets)) -> Result<Self> {
        let ConnectionTrafficSecrets::Aes128Gcm { key, iv } = secrets else {
            return Err("the server took a cipher that was not offered".into());
        };
        let key = UnboundKey::new(&AES_128_GCM, key.as_ref()).map_err(|_| "no AES-128 key")?;
        Ok(Self {
            key: LessSafeKey::new(key),
            iv: iv.as_ref().try_into()?,
            sequence: *sequence,
        })
    }

    /// Returns the nonce for the next TLS record: the IV with the sequence number XORed into its
    /// last eight bytes. Source: RFC 8446, section 5.3.
    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = self.iv;
        for (byte, of_sequence) in nonce[4..].iter_mut().zip(self.sequence.to_be_bytes()) {
            *byte ^= of_sequence;
        }
        self.sequence += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Established TLS session.
pub(crate) struct Session {
    sealing: Direction,
    opening: Direction,
    /// Outgoing encrypted records, of which the first `sent` bytes have already been written.
    outgoing: Vec<u8>,
    sent: usize,
    /// Buffer for a partially received TLS record.
    partial: Vec<u8>,
}

impl std::fmt::Debug for Session {
    /// Formats the session without its keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    /// Creates a TLS session from the negotiated keys. `incoming` holds any data already received
    /// after the handshake.
    pub(super) fn new(secrets: &ExtractedSecrets, incoming: Vec<u8>) -> Result<Self> {
        Ok(Self {
            sealing: Direction::new(&secrets.tx)?,
            opening: Direction::new(&secrets.rx)?,
            outgoing: Vec::new(),
            sent: 0,
            partial: incoming,
        })
    }

    /// Returns whether encrypted data is waiting to be written to the socket.
    pub(crate) fn has_unsent(&self) -> bool {
        self.sent < self.outgoing.len()
    }

    /// Encrypts and sends data. Returns the number of bytes consumed, or 0 if earlier data has not
    /// been flushed yet.
    ///
    /// Data that the socket does not accept is buffered, see [`Session::has_unsent`].
    ///
    /// # Errors
    /// Returns an error if the socket fails.
    pub(crate) fn send(&mut self, socket: &TcpStream, bytes: &[u8]) -> std::io::Result<usize> {
        if self.has_unsent() {
            self.flush(socket)?;
        }
        if self.has_unsent() || bytes.is_empty() {
            return Ok(0);
        }
        let bytes = &bytes[..bytes.len().min(SEND_BYTES_MAX)];
        for content in bytes.chunks(CONTENT_BYTES_MAX) {
            self.seal(APPLICATION_DATA, content)?;
        }
        self.flush(socket)?;
        Ok(bytes.len())
    }

    /// Sends a TLS `close_notify` alert, if that is possible without blocking.
    pub(crate) fn close(&mut self, socket: &TcpStream) {
        // The connection ends in any case, so errors do not matter.
        let _ = self.seal(ALERT, &CLOSE_NOTIFY);
        let _ = self.flush(socket);
    }

    /// Writes as much buffered ciphertext as the socket accepts in one call.
    fn flush(&mut self, mut socket: &TcpStream) -> std::io::Result<()> {
        match socket.write(&self.outgoing[self.sent..]) {
            Ok(count) => self.sent += count,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(e) => return Err(e),
        }
        if !self.has_unsent() {
            self.outgoing.clear();
            self.sent = 0;
        }
        Ok(())
    }

    /// Encrypts a TLS record and appends it to the outgoing data.
    fn seal(&mut self, kind: u8, content: &[u8]) -> std::io::Result<()> {
        let length = u16::try_from(content.len() + TRAILER_BYTES).map_err(std::io::Error::other)?;
        let [high, low] = length.to_be_bytes();
        let header = [APPLICATION_DATA, 3, 3, high, low];
        self.outgoing.extend_from_slice(&header);
        let start = self.outgoing.len();
        self.outgoing.extend_from_slice(content);
        self.outgoing.push(kind);
        let nonce = self.sealing.next_nonce();
        let (key, text) = (&self.sealing.key, &mut self.outgoing[start..]);
        let tag = key
            .seal_in_place_separate_tag(nonce, Aad::from(header), text)
            .map_err(|_| std::io::Error::other("a record that cannot be sealed"))?;
        self.outgoing.extend_from_slice(tag.as_ref());
        Ok(())
    }

    /// Reads once from the socket, decrypts the TLS records and passes their content to `scanner`.
    /// Does not wait for data.
    ///
    /// If `is_skipping` is set, records that need no inspection are counted without decryption.
    /// `buffer` is temporary and must have room for several records.
    ///
    /// # Errors
    /// Returns an error if the connection is closed, a record is invalid, or the scanner fails.
    pub(crate) fn receive(
        &mut self,
        mut socket: &TcpStream,
        buffer: &mut [u8],
        is_skipping: bool,
        scanner: &mut Scanner,
    ) -> Result<()> {
        let held = self.partial.len();
        if buffer.len() < held + RECORD_BYTES_MAX {
            return Err("no room for a record".into());
        }
        buffer[..held].copy_from_slice(&self.partial);
        let count = match socket.read(&mut buffer[held..]) {
            Ok(0) => return Err("the server closed the connection".into()),
            Ok(count) => count,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Ok(());
            }
            Err(e) => return Err(format!("receive: {e}").into()),
        };
        self.partial.clear();
        self.take(&mut buffer[..held + count], is_skipping, scanner)
    }

    /// Processes the complete TLS records in `bytes` and buffers any trailing partial record.
    fn take(&mut self, bytes: &mut [u8], is_skipping: bool, scanner: &mut Scanner) -> Result<()> {
        let mut rest = bytes;
        // Whether a record of this read has been inspected and was at the expected position.
        let mut is_aligned = false;
        while let Some(record) = first_record(rest)? {
            let (record, behind) = rest.split_at_mut(record);
            rest = behind;
            let content = record.len().checked_sub(HEADER_BYTES + TRAILER_BYTES);
            match (record[0], content) {
                (CHANGE_CIPHER_SPEC, _) => {}
                (APPLICATION_DATA, Some(content)) if is_skipping && is_aligned => {
                    self.opening.sequence += 1;
                    scanner.skip(content);
                }
                (APPLICATION_DATA, Some(_)) => {
                    self.open(record, scanner)?;
                    is_aligned = scanner.is_aligned();
                }
                _ => return Err("TLS: a record that does not belong here".into()),
            }
        }
        self.partial.extend_from_slice(rest);
        Ok(())
    }

    /// Decrypts a TLS record and processes its content.
    fn open(&mut self, record: &mut [u8], scanner: &mut Scanner) -> Result<()> {
        let (header, sealed) = record.split_at_mut(HEADER_BYTES);
        let nonce = self.opening.next_nonce();
        let opened = self
            .opening
            .key
            .open_in_place(nonce, Aad::from(header), sealed);
        let opened = opened.map_err(|_| "TLS: a record does not open")?;
        // The content is followed by its type and optional zero bytes.
        let end = opened.iter().rposition(|byte| *byte != 0);
        let (content, kind) = opened.split_at(end.ok_or("TLS: a record of nothing")?);
        match (kind[0], content) {
            (APPLICATION_DATA, content) => scanner.scan(content),
            (HANDSHAKE, [NEW_SESSION_TICKET, ..]) => Ok(()),
            (HANDSHAKE, _) => {
                Err("TLS: the server wants other keys, which is not provided for".into())
            }
            (ALERT, content) if *content == CLOSE_NOTIFY => {
                Err("the server closed the connection".into())
            }
            (ALERT, [_, alert]) => Err(format!("the server sent TLS alert {alert}").into()),
            _ => Err("TLS: a record of an unknown kind".into()),
        }
    }
}

/// Returns the length of the first TLS record in `bytes`, or `None` if the record is incomplete.
fn first_record(bytes: &[u8]) -> Result<Option<usize>> {
    let Some([_, _, _, high, low]) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = HEADER_BYTES + usize::from(u16::from_be_bytes([*high, *low]));
    if length > RECORD_BYTES_MAX {
        return Err("TLS: a record longer than there are".into());
    }
    Ok((length <= bytes.len()).then_some(length))
}
