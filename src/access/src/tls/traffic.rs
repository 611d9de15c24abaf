//! Sends and receives data on a [`Session`] after its handshake.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

#[cfg(doc)]
use super::SEND_BYTES_MAX;
use super::failure::{HEADER_BYTES, RECORD_BYTES_MAX};
use super::scratch::{CONTROL_BYTES, PLAIN_BYTES, Pieces, RECORD_EXTRA, Scratch};
use super::session::{End, Session};

/// Maximum length of a TLS record with its header, in bytes.
pub(super) const RECORD_MAX: usize = HEADER_BYTES + RECORD_BYTES_MAX;

/// Minimum encryption overhead per TLS record, in bytes. TLS 1.3 adds exactly this much without
/// padding.
const RECORD_EXTRA_MIN: usize = 22;

/// Maximum number of incoming ciphertext bytes that a session buffers after the handshake.
///
/// Only an unterminated handshake message can exceed this. The only legitimate one at that stage, a
/// key update, is 5 bytes long.
const HELD_MAX: usize = 2 * RECORD_MAX;

/// Size of the buffer for an encrypted close_notify alert and any message before it, in bytes.
const CLOSE_NOTIFY_BYTES_MAX: usize = 512;

impl Session {
    /// Reads decrypted data into `into` and returns the number of bytes read. `Ok(0)` means that
    /// the peer closed the connection.
    ///
    /// After a short read, no complete record remains buffered, but the socket may still have data.
    /// Since records can be nearly empty, each call reads no more ciphertext than fits in
    /// [`Scratch`].
    ///
    /// # Errors
    ///
    /// - `WouldBlock` if no complete record has arrived.
    /// - `InvalidData` if a record cannot be decrypted. All plaintext before it is returned first.
    /// - Any socket error.
    ///
    /// # Panics
    ///
    /// Panics if `into` is empty and debug assertions are enabled.
    pub fn receive(
        &mut self,
        socket: &mut (impl Read + Write),
        into: &mut [u8],
        scratch: &mut Scratch,
    ) -> io::Result<usize> {
        debug_assert!(!into.is_empty());
        let mut filled = self.take_spare(into);
        let inbound = &mut *scratch.inbound;
        let mut left = inbound.len();
        while self.end.is_none() && filled < into.len() && left > 0 {
            let room = &mut into[filled..];
            let (len, goes_on) = if self.has_records {
                let len = self.held.len();
                inbound[..len].copy_from_slice(&self.held);
                (len, true)
            } else if filled > 0 && room.len() < RECORD_MAX {
                break;
            } else {
                // Read only as much ciphertext as fits in `into` after decryption. The length is a
                // multiple of full records, so that a stream of them leaves nothing to hold.
                let extra = room.len() / PLAIN_BYTES * RECORD_EXTRA_MIN;
                let len_max = (room.len() + extra).max(RECORD_MAX).min(inbound.len());
                match self.read(socket, inbound, len_max) {
                    Ok(Some(len)) => (len, len == len_max),
                    // The socket reports this again at the next call.
                    Ok(None) | Err(_) if filled > 0 => break,
                    Ok(None) => return Ok(0),
                    Err(error) => return Err(error),
                }
            };
            left = left.saturating_sub(len);
            let received = &mut inbound[..len];
            let transfer = self.transfer(received, room, false);
            filled += transfer.filled;
            if let Some(error) = transfer.error {
                self.queue_alert(&mut received[transfer.consumed..]);
                self.end = Some(End::Failed(self.failure_text(&error, received)));
            }
            self.hold(&received[transfer.consumed..]);
            if !self.has_records && self.held.len() > HELD_MAX {
                self.end = Some(End::Failed("tls: handshake message too large".to_owned()));
            }
            if !self.unsent.is_empty() {
                // This may be an alert. If the socket does not accept it now, it is sent before the
                // next data.
                let _ = self.flush(socket);
            }
            if !goes_on {
                break;
            }
        }
        match &self.end {
            _ if filled > 0 => Ok(filled),
            None => Err(ErrorKind::WouldBlock.into()),
            Some(End::Closed) => Ok(0),
            Some(End::Failed(text)) => Err(io::Error::new(ErrorKind::InvalidData, text.clone())),
        }
    }

    /// Returns whether [`Session::receive`] can return a result without reading from the socket.
    pub fn has_plaintext(&self) -> bool {
        !self.spare.is_empty() || self.end.is_some() || self.has_records
    }

    /// Encrypts and sends data until the socket would block. Returns the number of plaintext bytes
    /// consumed.
    ///
    /// Data is packed into as few records as possible. Unsent ciphertext is buffered (up to
    /// [`SEND_BYTES_MAX`] bytes' worth of plaintext) and must be flushed before more data is
    /// accepted; see [`Session::has_unsent`].
    ///
    /// # Errors
    ///
    /// - `WouldBlock` if earlier ciphertext is still unsent.
    /// - `InvalidData` if the peer previously sent invalid data.
    /// - Any socket error.
    pub fn send(
        &mut self,
        socket: &mut impl Write,
        slices: &[IoSlice<'_>],
        scratch: &mut Scratch,
    ) -> io::Result<usize> {
        self.process_held()?;
        if !self.flush(socket)? {
            return Err(ErrorKind::WouldBlock.into());
        }
        let outbound = &mut *scratch.outbound;
        let plain = &mut *scratch.plain;
        let mut writer = self.tls.writer(&mut self.held)?;
        let mut pieces = Pieces::new(slices);
        let mut accepted = 0;
        loop {
            let mut encrypted = 0;
            while outbound.len() - encrypted >= plain.len() + RECORD_EXTRA + CONTROL_BYTES {
                let piece = pieces.next(plain);
                if piece.is_empty() {
                    break;
                }
                encrypted += writer
                    .encrypt(piece, &mut outbound[encrypted..])
                    .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
                accepted += piece.len();
            }
            let sent = match write(socket, &outbound[..encrypted]) {
                Ok(sent) => {
                    self.sent_bytes += sent as u64;
                    sent
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                Err(error) => return Err(error),
            };
            if sent < encrypted {
                self.unsent.extend_from_slice(&outbound[sent..encrypted]);
                return Ok(accepted);
            }
            if encrypted == 0 {
                return Ok(accepted);
            }
        }
    }

    /// Returns the total number of ciphertext bytes written to the socket.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns and resets the accumulated cost of processing received TLS records, excluding data
    /// copies. One unit is the time to copy one byte, about 1 ns.
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// Returns whether encrypted data is waiting for the socket. [`Session::send`] accepts no data
    /// until it has been sent.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Sends the encrypted data that is waiting for the socket. Returns `true` if nothing is left
    /// to send.
    ///
    /// # Errors
    ///
    /// Returns any socket error except `WouldBlock`.
    pub fn flush(&mut self, socket: &mut impl Write) -> io::Result<bool> {
        while self.unsent_at < self.unsent.len() {
            match write(socket, &self.unsent[self.unsent_at..]) {
                Ok(sent) => {
                    self.unsent_at += sent;
                    self.sent_bytes += sent as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.unsent = Vec::new();
        self.unsent_at = 0;
        Ok(true)
    }

    /// Sends a close_notify alert after all waiting data. The alert is omitted if the handshake is
    /// not complete.
    ///
    /// If the socket does not accept everything, the caller must call [`Session::flush`] for the
    /// rest.
    pub fn close_notify(&mut self, socket: &mut impl Write) {
        if !self.tls.is_handshaking() && self.process_held().is_ok() {
            let mut alert = [0; CLOSE_NOTIFY_BYTES_MAX];
            if let Ok(mut writer) = self.tls.writer(&mut self.held)
                && let Ok(len) = writer.close_notify(&mut alert)
            {
                self.unsent.extend_from_slice(&alert[..len]);
            }
        }
        // Errors are ignored, because the connection is closed anyway.
        let _ = self.flush(socket);
    }

    /// Fills `inbound` with a copy of the session's buffered ciphertext, followed by new data from
    /// the socket.
    ///
    /// Returns the combined length, limited to `len_max`, or `None` at the end of the stream. The
    /// session's own buffer is left unchanged.
    pub(super) fn read(
        &self,
        socket: &mut impl Read,
        inbound: &mut [u8],
        len_max: usize,
    ) -> io::Result<Option<usize>> {
        let held = self.held.len();
        let end = inbound.len().min(len_max.max(held + HEADER_BYTES));
        loop {
            match socket.read(&mut inbound[held..end]) {
                Ok(0) => return Ok(None),
                Ok(len) => {
                    inbound[..held].copy_from_slice(&self.held);
                    return Ok(Some(held + len));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn take_spare(&mut self, into: &mut [u8]) -> usize {
        if self.spare.is_empty() {
            return 0;
        }
        let left = &self.spare[self.spare_at..];
        let len = left.len().min(into.len());
        into[..len].copy_from_slice(&left[..len]);
        self.spare_at += len;
        if self.spare_at == self.spare.len() {
            self.spare = Vec::new();
            self.spare_at = 0;
        }
        len
    }
}

fn write(socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return Ok(0);
    }
    loop {
        match socket.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
