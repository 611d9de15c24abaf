//! Publisher that repeats a batch of prepared messages.

use std::collections::HashMap;

use crate::Result;
use crate::loads::batch::Batch;
use crate::wire::verify::Stamp;
use crate::wire::{Connection, PONG};

/// Connection that repeatedly sends a batch of prepared messages.
pub(in crate::loads) struct Publisher {
    pub(super) connection: Connection,
    batch: Batch,
    /// Total message bytes sent so far. Never exceeds `end_bytes`.
    sent_bytes: u64,
    /// Value of `sent_bytes` at which the current phase ends, or `u64::MAX` if not yet known.
    end_bytes: u64,
    /// Unsent bytes of a pending PONG.
    reply: &'static [u8],
    stamps: Option<Stamps>,
    write_bytes_max: u64,
}

/// State for writing fresh sequence numbers and other verification data into a batch each time it
/// is sent.
struct Stamps {
    /// Stream ID of each message in the batch. Messages within a stream must arrive in order.
    streams: Vec<u32>,
    /// Next sequence number for each stream ID.
    next: HashMap<u32, u64>,
    /// Value of `sent_bytes` when verification data was last written to the batch.
    done_at: Option<u64>,
}

impl Publisher {
    /// Creates a publisher that repeatedly sends `batch`.
    pub(in crate::loads) fn new(connection: Connection, batch: Batch) -> Self {
        Self {
            connection,
            batch,
            sent_bytes: 0,
            end_bytes: 0,
            reply: &[],
            stamps: None,
            write_bytes_max: u64::MAX,
        }
    }

    /// Limits the size of each write.
    pub(in crate::loads) fn writing_at_most(self, write_bytes_max: u64) -> Self {
        Self {
            write_bytes_max,
            ..self
        }
    }

    /// Enables verification data in payloads. `streams` gives the stream ID of each message in the
    /// batch.
    pub(in crate::loads) fn stamp_with(&mut self, streams: Vec<u32>) {
        self.stamps = Some(Stamps {
            streams,
            next: HashMap::new(),
            done_at: None,
        });
    }

    /// Returns the number of complete messages sent.
    pub(super) fn sent_messages(&self) -> u64 {
        self.batch.lengths.messages_until(self.sent_bytes)
    }

    /// Returns the mean message length, in bytes.
    pub(super) fn message_bytes(&self) -> u64 {
        self.batch.lengths.mean()
    }

    /// Starts a load test phase that sends the given number of messages. `None` means no limit.
    pub(super) fn begin_phase(&mut self, messages: Option<u64>) {
        self.end_bytes = messages.map_or(u64::MAX, |messages| {
            self.batch
                .lengths
                .position_after(self.sent_messages() + messages)
        });
    }

    /// Stops publishing once the current message has been fully sent.
    pub(super) fn end(&mut self) {
        self.end_bytes = self.end_bytes.min(self.next_boundary());
    }

    /// Returns whether all messages for the current phase have been sent.
    pub(super) fn is_done(&self) -> bool {
        self.sent_bytes == self.end_bytes
    }

    /// Returns the byte position at which the current message ends.
    fn next_boundary(&self) -> u64 {
        self.batch.lengths.boundary_at_or_after(self.sent_bytes)
    }

    /// Writes up to `budget_bytes` of message data to the socket in one call. Server PINGs are
    /// answered at message boundaries.
    pub(super) fn write(&mut self, budget_bytes: u64) -> Result<()> {
        let is_between = self.sent_bytes == self.next_boundary();
        if is_between && self.reply.is_empty() && self.connection.scanner.pings > 0 {
            self.connection.scanner.pings -= 1;
            self.reply = PONG;
        }
        if !self.reply.is_empty() {
            let count = self.connection.try_send(self.reply)?;
            self.reply = &self.reply[count..];
            return Ok(());
        }
        let mut end = self.end_bytes.min(
            self.sent_bytes
                .saturating_add(budget_bytes.min(self.write_bytes_max)),
        );
        if self.connection.scanner.pings > 0 {
            end = end.min(self.next_boundary());
        }
        let length = self.batch.bytes.len() as u64;
        let start = self.sent_bytes % length;
        if start == 0 {
            self.stamp();
        }
        let rest =
            &self.batch.bytes[index(start)..index(length.min(start + (end - self.sent_bytes)))];
        self.sent_bytes += self.connection.try_send(rest)? as u64;
        Ok(())
    }

    /// Updates the verification data in the batch each time it is repeated.
    fn stamp(&mut self) {
        let Some(stamps) = &mut self.stamps else {
            return;
        };
        if stamps.done_at.replace(self.sent_bytes) == Some(self.sent_bytes) {
            return;
        }
        let Stamps { streams, next, .. } = stamps;
        self.batch.stamp_all(|index| {
            let stream = streams[index];
            let sequence = next.entry(stream).or_default();
            *sequence += 1;
            Stamp {
                stream,
                sequence: *sequence - 1,
            }
        });
    }
}

/// Converts a byte offset within a batch to `usize`. It always fits, because batches are far
/// smaller than 4 GiB.
fn index(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}
