//! Atomic batches that wait for their last message. They exist only in memory, and a planned
//! handover passes them on.

use std::collections::BTreeMap;

use super::failure::refuse_if;
use crate::api::{self, ApiError, PublishHeaders, StreamEvent};
use crate::commit::Gate;
use crate::format::{Reader, Record, put_all, put_bytes};
use crate::interface::Nanos;
use crate::links::protocol::{self, Headers};
use crate::runtime::{NEVER, Share};
use crate::services::{Account, Scopes};

/// Most bytes in the id of a batch.
pub(super) const ID_BYTES_MAX: usize = 64;

/// Most bytes in the open batches of the server, and in those of one account.
const BYTES_MAX: Scopes<u64> = Scopes {
    server: 256 << 20,
    account: 64 << 20,
};

/// A message of an atomic batch.
pub(super) struct Staged {
    pub(super) subject: Box<[u8]>,
    pub(super) headers: Box<[u8]>,
    pub(super) payload: Box<[u8]>,
}

/// The messages of an atomic batch so far.
pub(super) struct OpenBatch {
    messages: Vec<Staged>,
    abandoned_at: Nanos,
    bytes: Scopes<Share>,
    /// This batch in the number of all open ones.
    _count: Scopes<Share>,
}

/// The error that ends a batch, and the reason for its advisory if it has one.
type Abandonment = (ApiError, Option<&'static str>);

/// Returns whether a batch with these `shares` may have this many `bytes`.
fn has_room(shares: &Scopes<Share>, bytes: u64) -> bool {
    shares.server.others() + bytes <= BYTES_MAX.server
        && shares.account.others() + bytes <= BYTES_MAX.account
}

impl OpenBatch {
    pub(super) fn messages(&self) -> &[Staged] {
        &self.messages
    }

    /// Adds the message that has the `number` within the batch.
    fn add(
        &mut self,
        record: &Record,
        fields: &PublishHeaders,
        number: u64,
        count_max: u64,
    ) -> Result<(), Abandonment> {
        let incomplete = (ApiError::BATCH_INCOMPLETE, Some("incomplete"));
        if !matches!(fields.batch_commit, b"" | b"1" | b"eob") {
            return Err((ApiError::BATCH_COMMIT_INVALID, None));
        } else if !api::is_level_supported(fields.required_level) {
            return Err((ApiError::REQUIRED_API_LEVEL, Some("unsupported")));
        } else if number != self.messages.len() as u64 + 1 {
            return Err(incomplete);
        } else if fields.batch_commit == b"eob" {
            let last = self.messages.last_mut().ok_or(incomplete)?;
            last.headers = Headers::copy(&mut Vec::new(), &last.headers, &[])
                .text("Batch-Commit", "1")
                .end()
                .into();
            return Ok(());
        } else if number > count_max {
            return Err((ApiError::batch_too_large(count_max), Some("large")));
        }
        // The list can have room for twice its messages.
        let bytes = self.bytes.server.own() + (record.length() + 2 * size_of::<Staged>()) as u64;
        if !has_room(&self.bytes, bytes) {
            return Err((ApiError::TOO_MANY_BATCHES, Some("large")));
        }
        self.bytes.set(bytes);
        self.messages.push(Staged {
            subject: record.subject.into(),
            headers: record.headers.into(),
            payload: record.payload.into(),
        });
        Ok(())
    }
}

/// The open batches of one stream, by their ids.
#[derive(Default)]
pub(super) struct OpenBatches(BTreeMap<Box<[u8]>, OpenBatch>);

fn advise(gate: &mut Gate, id: &[u8], reason: &str) {
    let batch = &String::from_utf8_lossy(id);
    gate.advise(StreamEvent::BatchAbandoned { batch, reason });
}

impl OpenBatches {
    /// Adds a message to its batch. Returns the batch if this message completes it.
    pub(super) fn add(
        &mut self,
        record: &Record,
        fields: &PublishHeaders,
        account: &Account,
        gate: &mut Gate,
    ) -> Result<Option<OpenBatch>, ApiError> {
        let id = fields.batch_id;
        let limits = account.services().options().limits.batch;
        refuse_if(id.len() > ID_BYTES_MAX, ApiError::BATCH_ID_INVALID)?;
        let number =
            protocol::number(fields.batch_sequence).ok_or(ApiError::BATCH_SEQUENCE_MISSING)?;
        if number == 1 && !self.0.contains_key(id) {
            self.open(id, account)?;
        }
        let Some(batch) = self.0.get_mut(id) else {
            // A publisher may ask for an answer only at the end of a batch that was too large.
            let count = number.saturating_sub(u64::from(fields.batch_commit == b"eob"));
            refuse_if(count <= limits.max_msgs, ApiError::BATCH_INCOMPLETE)?;
            return Err(ApiError::batch_too_large(limits.max_msgs));
        };
        batch.abandoned_at = account.runtime().now().saturating_add(limits.timeout);
        match batch.add(record, fields, number, limits.max_msgs) {
            Ok(()) if fields.batch_commit.is_empty() => Ok(None),
            Ok(()) => Ok(self.0.remove(id)),
            Err((error, reason)) => {
                self.0.remove(id);
                if let Some(reason) = reason {
                    advise(gate, id, reason);
                }
                Err(error)
            }
        }
    }

    fn open(&mut self, id: &[u8], account: &Account) -> Result<(), ApiError> {
        let limits = account.services().options().limits.batch;
        let count = account.batch_count_shares();
        let free = limits
            .max_inflight_total
            .saturating_sub(count.server.others());
        // Among several accounts, each leaves as many places free as it takes. That never lowers a
        // configured limit.
        let taken = count.account.others();
        let must_share = account.services().options().accounts.len() > 1
            && !limits.is_total_for_any_account
            && taken >= limits.max_inflight_per_stream;
        let kept_free = if must_share { taken } else { 0 };
        refuse_if(
            self.0.len() as u64 >= limits.max_inflight_per_stream || free <= kept_free,
            ApiError::TOO_MANY_BATCHES,
        )?;
        count.set(1);
        let batch = OpenBatch {
            messages: Vec::new(),
            abandoned_at: NEVER,
            bytes: account.batch_shares(),
            _count: count,
        };
        self.0.insert(id.into(), batch);
        Ok(())
    }

    /// Appends all batches for the next leader.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, &[self.0.len() as u64]);
        for (id, batch) in &self.0 {
            put_bytes(out, id);
            let sizes = [batch.bytes.server.own(), batch.messages.len() as u64];
            put_all(out, &sizes);
            for it in &batch.messages {
                for part in [&it.subject, &it.headers, &it.payload] {
                    put_bytes(out, part);
                }
            }
        }
    }

    /// Goes on with the batches of the previous leader, as far as the limits allow.
    pub(super) fn take_over(&mut self, reader: &mut Reader, account: &Account) -> Option<()> {
        let timeout = account.services().options().limits.batch.timeout;
        for _ in 0..reader.number()? {
            let id = reader.bytes()?;
            let bytes = reader.count()?;
            let messages = (0..reader.number()?).map(|_| {
                Some(Staged {
                    subject: reader.bytes()?.into(),
                    headers: reader.bytes()?.into(),
                    payload: reader.bytes()?.into(),
                })
            });
            let messages = messages.collect::<Option<_>>()?;
            if has_room(&account.batch_shares(), bytes) && self.open(id, account).is_ok() {
                let batch = self.0.get_mut(id)?;
                batch.messages = messages;
                batch.bytes.set(bytes);
                batch.abandoned_at = account.runtime().now().saturating_add(timeout);
            }
        }
        Some(())
    }

    /// Returns when [`abandon_silent`](Self::abandon_silent) has work.
    #[inline]
    pub(super) fn next_timer(&self) -> Nanos {
        if self.0.is_empty() {
            return NEVER;
        }
        self.0
            .values()
            .map(|it| it.abandoned_at)
            .fold(NEVER, Nanos::min)
    }

    /// Drops the batches whose publishers have been silent for too long.
    #[inline]
    pub(super) fn abandon_silent(&mut self, now: Nanos, gate: &mut Gate) {
        if self.next_timer() <= now {
            for (id, _) in self.0.extract_if(.., |_, batch| batch.abandoned_at <= now) {
                advise(gate, &id, "timeout");
            }
        }
    }
}
