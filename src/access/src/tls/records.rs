//! Exchange of TLS records between a [`Session`] and rustls.

use std::io::{self, ErrorKind};

use rustls::unbuffered::{
    AppDataRecord, ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus,
};
use rustls::{Error, PeerMisbehaved};

use super::endpoint::{Endpoint, Records};
use super::failure::{self, HEADER_BYTES};
use super::session::{End, Session};

/// Fixed processing cost charged per received TLS record, in the units of [`Session::take_work`]
/// (about 1 ns each).
const RECORD_WORK: usize = 256;

/// Bytes of application data a peer must send per control record, such as a key update. Chosen so
/// that the data and the control record take about equally long to process.
const DATA_PER_CONTROL_RECORD: usize = 2048;

/// Initial value of [`Session::control_credit`], enough for 150 key updates with no application
/// data.
pub(super) const CONTROL_CREDIT_MIN: usize = 150 * DATA_PER_CONTROL_RECORD;

/// Counts of the TLS records that rustls has processed in one call.
#[derive(Default)]
struct RecordCount {
    /// Byte offset of the first TLS record that has not been counted yet.
    at: usize,
    all: usize,
    with_data: usize,
    /// Number of control records already charged against the peer's budget.
    charged: usize,
}

impl RecordCount {
    /// Counts the TLS records up to offset `end` and charges control records against `credit`.
    /// Returns `None` if the credit runs out.
    fn charge(&mut self, received: &[u8], end: usize, credit: &mut usize) -> Option<()> {
        while self.at < end {
            let len = received.get(self.at..).and_then(failure::content_len);
            self.at = len.map_or(end, |len| self.at + HEADER_BYTES + len);
            self.all += 1;
        }
        let without_data = self.all.saturating_sub(self.with_data);
        let new = without_data.saturating_sub(self.charged);
        self.charged += new;
        *credit = credit.checked_sub(new * DATA_PER_CONTROL_RECORD)?;
        Some(())
    }
}

/// Result of passing received ciphertext to rustls.
#[derive(Default)]
pub(super) struct Transfer {
    /// Number of ciphertext bytes that rustls no longer needs.
    pub(super) consumed: usize,
    /// Number of decrypted bytes that were written to the caller's buffer.
    pub(super) filled: usize,
    pub(super) error: Option<Error>,
}

impl Transfer {
    /// Copies a decrypted record to `into`, spilling any overflow into `spare`.
    fn add(&mut self, record: &AppDataRecord<'_>, into: &mut [u8], spare: &mut Vec<u8>) {
        let room = &mut into[self.filled..];
        let (fits, rest) = record
            .payload
            .split_at(room.len().min(record.payload.len()));
        room[..fits.len()].copy_from_slice(fits);
        spare.extend_from_slice(rest);
        self.filled += fits.len();
        self.consumed += record.discard;
    }
}

/// Output buffers for the plaintext and outgoing TLS records produced by rustls.
struct Sink<'a> {
    /// Caller-provided buffer for decrypted data.
    into: &'a mut [u8],
    /// Plaintext that does not fit in `into`.
    spare: &'a mut Vec<u8>,
    /// Ciphertext waiting to be sent to the peer.
    unsent: &'a mut Vec<u8>,
    end: &'a mut Option<End>,
    work: &'a mut usize,
    /// Remaining budget for control records (see [`Session::control_credit`]). `None` during the
    /// handshake.
    control_credit: Option<&'a mut usize>,
    /// Whether to keep decrypting records after the caller's buffer is full.
    to_the_end: bool,
}

impl Sink<'_> {
    /// Passes received ciphertext to rustls.
    ///
    /// Returns the result, and whether processing has stopped because `into` is full.
    fn transfer(&mut self, tls: &mut impl Records, received: &mut [u8]) -> (Transfer, bool) {
        let mut transfer = Transfer::default();
        let mut count = RecordCount::default();
        let mut has_encoded = false;
        loop {
            let mut lacks_room = false;
            let UnbufferedStatus { discard, state, .. } =
                tls.process(&mut received[transfer.consumed..]);
            let goes_on = match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        match record {
                            Ok(record) => {
                                *self.work += RECORD_WORK;
                                count.with_data += 1;
                                if let Some(credit) = &mut self.control_credit {
                                    **credit = credit.saturating_add(record.payload.len());
                                }
                                transfer.add(&record, self.into, self.spare);
                            }
                            Err(error) => transfer.error = Some(error),
                        }
                    }
                    let is_full = transfer.filled == self.into.len() && !self.into.is_empty();
                    lacks_room = (is_full || !self.spare.is_empty()) && !self.to_the_end;
                    !lacks_room
                }
                Ok(ConnectionState::EncodeTlsData(data)) => {
                    append(data, self.unsent);
                    has_encoded = true;
                    true
                }
                Ok(ConnectionState::TransmitTlsData(data)) => {
                    has_encoded = false;
                    // The data is already in `unsent` and will be sent before anything else.
                    data.done();
                    true
                }
                Ok(ConnectionState::PeerClosed) => {
                    *self.end = Some(End::Closed);
                    true
                }
                // Early data is never accepted.
                Ok(_) => false,
                Err(error) => {
                    transfer.error = Some(error);
                    false
                }
            };
            transfer.consumed += discard;
            if let Some(credit) = &mut self.control_credit
                && count.charge(received, transfer.consumed, credit).is_none()
            {
                // rustls only limits how many key updates may follow each other.
                transfer.error = Some(PeerMisbehaved::TooManyKeyUpdateRequests.into());
            }
            // rustls must encode its own data first, such as session tickets. Otherwise it does not
            // allow sending. This matters if client data arrives together with the end of the
            // handshake.
            let goes_on = goes_on || has_encoded;
            if !goes_on || transfer.error.is_some() {
                return (transfer, lacks_room);
            }
        }
    }
}

impl Session {
    /// Feeds received ciphertext to rustls.
    ///
    /// Plaintext is written to `into` and overflows into `spare`. Outgoing records are appended to
    /// `unsent`. Stops when rustls needs more input, or when `into` is full unless `to_the_end` is
    /// set.
    pub(super) fn transfer(
        &mut self,
        received: &mut [u8],
        into: &mut [u8],
        to_the_end: bool,
    ) -> Transfer {
        let is_handshaking = self.tls.is_handshaking();
        let mut sink = Sink {
            into,
            spare: &mut self.spare,
            unsent: &mut self.unsent,
            end: &mut self.end,
            work: &mut self.work,
            control_credit: (!is_handshaking).then_some(&mut self.control_credit),
            to_the_end,
        };
        let (mut transfer, lacks_room) = match &mut self.tls {
            Endpoint::Server(tls) => sink.transfer(tls, received),
            Endpoint::Client(tls) => sink.transfer(&mut **tls, received),
        };
        self.has_received |= transfer.filled > 0;
        let rest = received.get(transfer.consumed..).unwrap_or_default();
        self.has_records = lacks_room && holds_record(rest);
        if self.end.is_some() {
            // RFC 8446, section 6.1: "Any data received after a closure alert has been received
            // MUST be ignored".
            transfer.consumed = received.len();
            self.has_records = false;
        }
        transfer
    }

    /// Feeds any buffered incoming records to rustls, which must process them before it can send.
    pub(super) fn process_held(&mut self) -> io::Result<()> {
        if let Some(End::Failed(text)) = &self.end {
            return Err(io::Error::new(ErrorKind::InvalidData, text.clone()));
        }
        if !self.has_records {
            return Ok(());
        }
        let mut held = std::mem::take(&mut self.held);
        let transfer = self.transfer(&mut held, &mut [], true);
        if let Some(error) = transfer.error {
            self.queue_alert(&mut held[transfer.consumed..]);
            self.end = Some(End::Failed(self.failure_text(&error, &held)));
            return Ok(());
        }
        self.hold(&held[transfer.consumed..]);
        Ok(())
    }

    /// Adds pending TLS alerts to `unsent` after an error. `rest` is the ciphertext that rustls has
    /// not consumed.
    pub(super) fn queue_alert(&mut self, rest: &mut [u8]) {
        while self.tls.wants_write() {
            let is_encoded = match &mut self.tls {
                Endpoint::Server(tls) => encode(tls, rest, &mut self.unsent),
                Endpoint::Client(tls) => encode(&mut **tls, rest, &mut self.unsent),
            };
            if !is_encoded {
                break;
            }
        }
    }

    pub(super) fn hold(&mut self, rest: &[u8]) {
        if rest.is_empty() {
            self.held = Vec::new();
        } else {
            self.held.clear();
            // A larger buffer would multiply the memory of many incomplete handshakes.
            self.held.reserve_exact(rest.len());
            self.held.extend_from_slice(rest);
        }
    }
}

/// Adds the next TLS message that rustls wants to send to `unsent`. Returns `false` if there is
/// none.
fn encode(tls: &mut impl Records, rest: &mut [u8], unsent: &mut Vec<u8>) -> bool {
    match tls.process(rest).state {
        Ok(ConnectionState::EncodeTlsData(data)) => {
            append(data, unsent);
            true
        }
        _ => false,
    }
}

fn append<Data>(mut data: EncodeTlsData<'_, Data>, unsent: &mut Vec<u8>) {
    let from = unsent.len();
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        unsent.resize(from + size.required_size, 0);
        // The buffer has the required size now. The data is encoded only once.
        let _ = data.encode(&mut unsent[from..]);
    }
}

/// Returns whether `bytes` starts with a complete TLS record.
fn holds_record(bytes: &[u8]) -> bool {
    failure::content_len(bytes).is_some_and(|len| bytes.len() >= HEADER_BYTES + len)
}
