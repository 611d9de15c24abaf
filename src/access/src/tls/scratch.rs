//! Buffers that all TLS sessions of a shard share.

use std::fmt;
use std::io::IoSlice;

/// Maximum length of the plaintext in one TLS record, in bytes. Source: RFC 8446, section 5.1.
pub(super) const PLAIN_BYTES: usize = 16 * 1024;

/// Maximum number of TLS records in one write.
const OUT_RECORDS: usize = 8;

/// Maximum number of bytes that encryption adds to a TLS record. It covers the header, nonce, type
/// and tag.
pub(super) const RECORD_EXTRA: usize = 64;

/// Bytes reserved in the send buffer for TLS control messages, such as key updates and alerts.
pub(super) const CONTROL_BYTES: usize = 512;

/// Maximum number of plaintext bytes encrypted per socket write. This also bounds the unsent
/// ciphertext that a session buffers.
pub const SEND_BYTES_MAX: usize = OUT_RECORDS * PLAIN_BYTES;

/// Size of the buffer for sending ciphertext, in bytes.
const OUT_BYTES: usize = SEND_BYTES_MAX + OUT_RECORDS * RECORD_EXTRA + CONTROL_BYTES;

/// Size of the buffer for received ciphertext, in bytes. It holds eight full records, which is more
/// than the longest handshake message of 64 KiB.
const IN_BYTES: usize = 8 * (PLAIN_BYTES + RECORD_EXTRA);

/// Scratch buffers shared by all TLS sessions on a thread. Their contents are not preserved between
/// calls.
pub struct Scratch {
    /// Received ciphertext, which is decrypted in place.
    pub(super) inbound: Box<[u8]>,
    /// Ciphertext to send to the client.
    pub(super) outbound: Box<[u8]>,
    /// Buffer for assembling one TLS record's plaintext from multiple slices.
    pub(super) plain: Box<[u8]>,
}

impl Scratch {
    /// Allocates the shared buffers for TLS sessions, which take about 272 KiB.
    pub fn new() -> Scratch {
        Scratch {
            inbound: vec![0; IN_BYTES].into(),
            outbound: vec![0; OUT_BYTES].into(),
            plain: vec![0; PLAIN_BYTES].into(),
        }
    }
}

impl Default for Scratch {
    fn default() -> Self {
        Scratch::new()
    }
}

impl fmt::Debug for Scratch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The buffers may contain the plaintext of any client.
        f.debug_struct("Scratch").finish_non_exhaustive()
    }
}

/// Regroups plaintext slices into chunks the size of one TLS record.
pub(super) struct Pieces<'a> {
    slices: std::slice::Iter<'a, IoSlice<'a>>,
    rest: &'a [u8],
}

impl<'a> Pieces<'a> {
    pub(super) fn new(slices: &'a [IoSlice<'a>]) -> Self {
        Pieces {
            slices: slices.iter(),
            rest: &[],
        }
    }

    /// Returns the next chunk of up to `plain.len()` bytes, or an empty slice at the end of the
    /// input.
    ///
    /// The chunk is copied into `plain` only if it spans multiple slices.
    pub(super) fn next<'p>(&mut self, plain: &'p mut [u8]) -> &'p [u8]
    where
        'a: 'p,
    {
        if !self.refill() {
            return &[];
        }
        if self.rest.len() >= plain.len() || self.slices.as_slice().is_empty() {
            let (piece, rest) = self.rest.split_at(self.rest.len().min(plain.len()));
            self.rest = rest;
            return piece;
        }
        let mut filled = 0;
        while filled < plain.len() && self.refill() {
            let (piece, rest) = self
                .rest
                .split_at(self.rest.len().min(plain.len() - filled));
            plain[filled..][..piece.len()].copy_from_slice(piece);
            filled += piece.len();
            self.rest = rest;
        }
        &plain[..filled]
    }

    /// Continues with the next slice of plaintext if `rest` is empty. Returns `false` if there are
    /// no more bytes.
    fn refill(&mut self) -> bool {
        while self.rest.is_empty() {
            match self.slices.next() {
                Some(slice) => self.rest = slice,
                None => return false,
            }
        }
        true
    }
}
