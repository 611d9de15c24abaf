//! The batches that are being collected for the other shards.

use super::envelope::{Envelope, Groups};
use super::records::{self, Detour};
use crate::bytes::bytes_equal;
use crate::engine::refs::{ConnRef, Origin};
use crate::engine::schedule::policy::BATCH_BYTES_MAX;
use crate::engine::{Batch, Edge, Lane};
use crate::interest::{AccountId, Label};
use crate::proto::Run;
use crate::shard_set::ShardSet;

/// Size in bytes at which a batch is sent until the receiving shard requests another one.
pub(super) const BATCH_BYTES_INITIAL: usize = 4 * 1024;
/// Largest capacity in bytes of a buffer that is kept for the next batch.
pub(super) const BUFFER_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// Number of bytes for each slot of a lane. A batch with a larger message takes several slots,
/// which limits the memory of the lane.
const ENTRY_BYTES: usize = 256 * 1024;
/// Most slots for a small batch whose delivery is expensive. A lane then holds two of them. With
/// only one, the shards often wait for each other.
const EXPENSIVE_ENTRIES_MAX: usize = 4;

/// Records for another shard that have not been sent.
#[derive(Debug, Default)]
struct OpenBatch {
    content: Batch,
    /// Publisher of the last message. `None` if the next message must name its own.
    publisher: Option<(ConnRef, AccountId)>,
    /// Offset of the last subject in the records, or 0 if the batch has no message.
    subject_at: usize,
    subject_len: usize,
    /// Size in bytes at which the batch is sent at once.
    full_bytes: usize,
}

impl OpenBatch {
    /// Returns how many slots of the lane this batch takes.
    ///
    /// The receiver requests tiny batches if their delivery is expensive, but a batch has at least
    /// one message. Such a batch takes a slot for each multiple of the requested size, which limits
    /// the work that a PING waits for.
    #[inline]
    fn weight(&self) -> usize {
        let len = self.content.len();
        let for_size = len.div_ceil(ENTRY_BYTES);
        if self.full_bytes < BATCH_BYTES_INITIAL && self.subject_at > 0 {
            let for_work = len / self.full_bytes.max(1);
            for_size.max(for_work.min(EXPENSIVE_ENTRIES_MAX))
        } else {
            for_size
        }
    }

    #[inline(always)]
    fn has_subject(&self, subject: &[u8]) -> bool {
        self.subject_len == subject.len()
            && bytes_equal(
                subject,
                &self.content.bytes[self.subject_at..][..subject.len()],
            )
    }

    /// Returns whether the last message has the publisher and the subject of `message`.
    #[inline]
    fn is_continued_by(&self, message: &Envelope<'_>) -> bool {
        self.publisher == Some((message.origin.conn, message.account))
            && self.has_subject(message.subject)
    }

    #[inline(never)]
    fn push_copy(&mut self, message: &Envelope<'_>, to_plain: bool, groups: Groups<'_>) {
        self.push(&Envelope {
            to_plain,
            groups,
            ..*message
        });
    }

    /// Appends a plain message. The compiler leaves out what only other messages need.
    #[inline(never)]
    fn push_plain(
        &mut self,
        (conn, account): (ConnRef, AccountId),
        subject: &[u8],
        tail: &[u8],
        body_len: usize,
    ) {
        if self.publisher == Some((conn, account)) && self.has_subject(subject) {
            return records::push_repeat(&mut self.content.bytes, tail, body_len);
        }
        // The lane tells the shard.
        let origin = Origin { shard: 0, conn };
        self.push(&Envelope::plain(account, origin, subject, tail, body_len));
    }

    #[inline(always)]
    fn push(&mut self, message: &Envelope<'_>) {
        let (conn, account) = (message.origin.conn, message.account);
        if message.forwarded.is_some() {
            self.publisher = None;
        } else if self.publisher.replace((conn, account)) != Some((conn, account)) {
            records::push_publisher(&mut self.content.bytes, conn, account);
        }
        let is_same_subject = self.has_subject(message.subject);
        records::push_message(&mut self.content, message, is_same_subject);
        if !is_same_subject {
            self.subject_len = message.subject.len();
            self.subject_at = self.content.bytes.len() - message.tail.len() - self.subject_len;
        }
    }
}

/// Open batches of a shard. A caller must have found room in a lane before it adds to its batch.
#[derive(Debug)]
pub(super) struct Outbound {
    /// One batch for each shard.
    batches: Vec<OpenBatch>,
    /// Shards whose batch has content.
    open: ShardSet,
    /// Shards whose batch is large enough to be sent at once.
    full: ShardSet,
    /// Whether this shard has pushed or taken a batch that other shards have not been told about.
    has_lane_changes: bool,
}

impl Outbound {
    pub(super) fn new(shards: u16) -> Self {
        let batch = |_| OpenBatch {
            full_bytes: BATCH_BYTES_INITIAL,
            ..OpenBatch::default()
        };
        Outbound {
            batches: (0..shards).map(batch).collect(),
            open: ShardSet::NONE,
            full: ShardSet::NONE,
            has_lane_changes: false,
        }
    }

    #[inline]
    pub(super) fn open(&self) -> ShardSet {
        self.open
    }

    #[inline]
    pub(super) fn full(&self) -> ShardSet {
        self.full
    }

    /// Lets `write` append to the batch for shard `to`. Returns the number of new bytes.
    #[inline(always)]
    fn append(&mut self, to: u16, write: impl FnOnce(&mut OpenBatch)) -> usize {
        self.open.insert(to);
        let batch = &mut self.batches[usize::from(to)];
        let before = batch.content.bytes.len();
        write(batch);
        let len = batch.content.bytes.len();
        if len >= batch.full_bytes {
            self.full.insert(to);
        }
        len - before
    }

    /// Appends the label of a message, which must follow at once.
    #[inline(always)]
    pub(super) fn push_label(&mut self, to: u16, label: Label) {
        records::push_label(&mut self.batches[usize::from(to)].content.bytes, label);
    }

    /// Appends any message, and returns the number of new bytes.
    #[inline]
    pub(super) fn push_message(&mut self, to: u16, message: &Envelope<'_>) -> usize {
        self.push_copy(to, message, message.to_plain, message.groups)
    }

    /// Like [`push_message`](Self::push_message), for a copy that has other receivers.
    #[inline]
    pub(super) fn push_copy(
        &mut self,
        to: u16,
        message: &Envelope<'_>,
        to_plain: bool,
        groups: Groups<'_>,
    ) -> usize {
        if message.shared_body.is_some() {
            self.full.insert(to);
        }
        self.append(to, |batch| batch.push_copy(message, to_plain, groups))
    }

    /// Appends a [plain](Envelope::is_plain) message, and returns the number of new bytes. If
    /// `is_repeat` is set, the last message in the batch must have the same publisher and subject.
    #[inline(always)]
    pub(super) fn push_plain(&mut self, to: u16, message: &Envelope<'_>, is_repeat: bool) -> usize {
        self.append(
            to,
            #[inline(always)]
            |batch| match is_repeat {
                true => {
                    records::push_repeat(&mut batch.content.bytes, message.tail, message.body_len)
                }
                false => {
                    let publisher = (message.origin.conn, message.account);
                    batch.push_plain(publisher, message.subject, message.tail, message.body_len)
                }
            },
        )
    }

    /// Appends a run whose first message is the plain `first`, and returns the number of new bytes.
    pub(super) fn push_run(&mut self, to: u16, first: &Envelope<'_>, run: &Run<'_>) -> usize {
        self.append(to, |batch| {
            let mut rest = Some(*run);
            if !batch.is_continued_by(first) {
                batch.push_copy(first, true, Groups::default());
                rest = run.after_first();
            }
            if let Some(rest) = rest {
                records::push_run(&mut batch.content.bytes, &rest);
            }
        })
    }

    /// Appends a message that takes a detour, and returns the number of new bytes.
    pub(super) fn push_detour(&mut self, to: u16, detour: Detour, message: &Envelope<'_>) -> usize {
        if message.shared_body.is_some() {
            self.full.insert(to);
        }
        self.append(to, |batch| {
            records::push_detour(&mut batch.content, detour, message)
        })
    }

    /// Appends records other than messages, which `write` encodes.
    pub(super) fn push_records(&mut self, to: u16, write: impl FnOnce(&mut Vec<u8>)) {
        self.append(to, |batch| write(&mut batch.content.bytes));
    }

    /// Returns the size in bytes at which a batch for shard `to` is sent at once.
    #[inline]
    pub(super) fn full_bytes(&self, to: u16) -> usize {
        self.batches[usize::from(to)].full_bytes
    }

    pub(super) fn set_full_bytes(&mut self, to: u16, bytes: usize) {
        self.batches[usize::from(to)].full_bytes = bytes.min(BATCH_BYTES_MAX);
    }

    /// Returns whether a record can be sent to shard `to`, whoever else waits for that lane.
    #[inline]
    pub(super) fn has_room(&self, edge: &mut impl Edge, to: u16) -> bool {
        self.open.contains(to) || edge.room(to, Lane::Data) > 0
    }

    /// Records that a batch was pushed or taken, so that [`send`](Self::send) wakes the other
    /// shards.
    #[inline]
    pub(super) fn record_lane_change(&mut self) {
        self.has_lane_changes = true;
    }

    #[inline]
    pub(super) fn has_lane_changes(&self) -> bool {
        self.has_lane_changes
    }

    /// Pushes all open batches, and makes them visible. Without `has_credits`, which only a
    /// simulation causes, a batch for a full lane is lost.
    #[inline]
    pub(super) fn send(&mut self, edge: &mut impl Edge, has_credits: bool) {
        for shard in self.open.iter() {
            let batch = &mut self.batches[usize::from(shard)];
            if has_credits || edge.room(shard, Lane::Data) > 0 {
                let weight = batch.weight();
                if weight > 1 {
                    batch.content.set_weight(weight, edge.entries(Lane::Data));
                }
                edge.push(shard, Lane::Data, &mut batch.content);
                self.has_lane_changes = true;
            }
            if batch.content.bytes.capacity() > BUFFER_BYTES_MAX {
                batch.content.bytes = Vec::new();
            }
            batch.content.clear();
            (batch.publisher, batch.subject_len, batch.subject_at) = (None, 0, 0);
        }
        (self.open, self.full) = (ShardSet::NONE, ShardSet::NONE);
        if std::mem::take(&mut self.has_lane_changes) {
            edge.publish();
        }
    }

    /// Returns the memory of the buffers in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.batches
            .iter()
            .map(|batch| batch.content.bytes.capacity())
            .sum()
    }
}
