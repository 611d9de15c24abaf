//! Subscriptions of a shard's clients, encoded for the shard that owns the routes to other servers.
//!
//! That shard needs more than the others: the text of every subject, and the client and sid of
//! every subscription. It gets each subscription and its end among the messages, in the order in
//! which they happened. Another server therefore knows the subscription for a reply before it gets
//! the request.

use std::collections::VecDeque;

use super::AccountId;

/// Record type for a new subscription. Must not collide with the record types in
/// `engine/peers/records.rs`, which share the same batches.
pub(crate) const STARTED: u8 = 9;
/// Record type for a removed subscription.
pub(crate) const ENDED: u8 = 10;

/// Notification that a client subscribed or unsubscribed, sent to the shard that handles cluster
/// routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientChange<'a> {
    Started {
        account: AccountId,
        cid: u64,
        sid: &'a [u8],
        subject: &'a [u8],
        /// Queue group name, or empty for a non-queue subscription.
        queue: &'a [u8],
    },
    Ended {
        cid: u64,
        sid: &'a [u8],
    },
}

impl<'a> ClientChange<'a> {
    /// Encodes the subscription change and appends it to `out`.
    ///
    /// # Cost
    /// Linear in the length of one subscription's subject, queue group and sid.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let (kind, cid, texts) = match self {
            ClientChange::Started {
                account: _,
                cid,
                sid,
                subject,
                queue,
            } => (STARTED, cid, [sid, subject, queue]),
            ClientChange::Ended { cid, sid } => (ENDED, cid, [sid, &[], &[]]),
        };
        out.push(kind);
        out.extend_from_slice(&cid.to_le_bytes());
        for text in texts {
            // These are parts of a control line, which is far shorter than 4 GiB.
            out.extend_from_slice(&(text.len() as u32).to_le_bytes());
        }
        for text in texts {
            out.extend_from_slice(text);
        }
        if let ClientChange::Started { account, .. } = self {
            out.extend_from_slice(&account.0.to_le_bytes());
        }
    }

    /// Removes the first record from a batch and decodes it. Returns `None` if there is no valid
    /// one.
    pub(crate) fn read(batch: &mut &'a [u8]) -> Option<Self> {
        let mut take = |len: usize| {
            let (bytes, rest) = batch.split_at_checked(len)?;
            *batch = rest;
            Some(bytes)
        };
        let kind = take(1)?[0];
        let cid = u64::from_le_bytes(take(8)?.try_into().ok()?);
        let mut len = || Some(u32::from_le_bytes(take(4)?.try_into().ok()?) as usize);
        let lens = [len()?, len()?, len()?];
        let [sid, subject, queue] = [take(lens[0])?, take(lens[1])?, take(lens[2])?];
        match kind {
            STARTED => Some(ClientChange::Started {
                account: AccountId(u32::from_le_bytes(take(4)?.try_into().ok()?)),
                cid,
                sid,
                subject,
                queue,
            }),
            ENDED => Some(ClientChange::Ended { cid, sid }),
            _ => None,
        }
    }
}

/// Size in bytes at which a new batch is started.
const BATCH_BYTES: usize = 16 * 1024;
/// Prefix of subjects that are never shared with cluster peers. gnatsd 1.x reserves them for
/// internal use.
const PRIVATE_PREFIX: &[u8] = b"_SYS.";

/// Batches of subscription changes waiting to be sent to the shard that handles cluster routes.
///
/// A removal record is smaller than its subscription, so the queue never takes much more memory
/// than the subscriptions did.
#[derive(Debug, Default)]
pub(crate) struct ClientChanges {
    batches: VecDeque<Vec<u8>>,
}

impl ClientChanges {
    pub(super) fn start(
        &mut self,
        account: AccountId,
        cid: u64,
        sid: &[u8],
        subject: &[u8],
        queue: &[u8],
    ) {
        let change = ClientChange::Started {
            account,
            cid,
            sid,
            subject,
            queue,
        };
        self.push(subject, change);
    }

    pub(super) fn end(&mut self, cid: u64, sid: &[u8], subject: &[u8]) {
        self.push(subject, ClientChange::Ended { cid, sid });
    }

    fn push(&mut self, subject: &[u8], change: ClientChange<'_>) {
        if subject.starts_with(PRIVATE_PREFIX) {
            return;
        }
        match self.batches.back_mut() {
            Some(batch) if batch.len() < BATCH_BYTES => change.write(batch),
            _ => {
                let mut batch = Vec::new();
                change.write(&mut batch);
                self.batches.push_back(batch);
            }
        }
    }

    /// Returns `true` if no subscription changes are queued.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Removes and returns the oldest batch.
    pub(crate) fn take(&mut self) -> Option<Vec<u8>> {
        self.batches.pop_front()
    }
}
