//! Batch of messages from another shard whose delivery may take several turns.

use std::ops::Range;

use super::Batch;
use super::delivery_progress::DeliverySteps;
use super::records::{Groups, Message};
use crate::interest::{ConnKey, SearchId};
use crate::proto::Run;

/// Partly delivered batch of messages from another shard.
#[derive(Debug)]
pub(super) struct InboundBatch {
    pub(super) content: Batch,
    /// Offset of the next record.
    pub(super) at: usize,
    /// Suspended subscriber lookup for the next message, if any.
    pub(super) search: Option<SearchId>,
    /// Multi-turn delivery that must finish before the next record is read, if any.
    pub(super) fanout: Option<Box<InboundFanout>>,
    /// Messages still to deliver from the most recently read record, if any.
    pub(super) run: Option<RemainingRun>,
    /// Range of the most recent subject in the records. Needed because consecutive messages do not
    /// repeat their subject.
    pub(super) subject: Range<usize>,
    /// Publisher of the current message. The key is valid on the sending shard.
    pub(super) publisher: ConnKey,
    /// Publisher that was last told to slow down for a lagging subscriber.
    pub(super) slowed: Option<ConnKey>,
    /// Work spent on this batch so far, in the unit of `Limits::turn_work`.
    pub(super) work: usize,
}

impl InboundBatch {
    pub(super) fn new(content: Batch) -> Self {
        InboundBatch {
            content,
            at: 0,
            search: None,
            fanout: None,
            run: None,
            subject: 0..0,
            publisher: ConnKey(u32::MAX),
            slowed: None,
            work: 0,
        }
    }

    /// Returns the records that have not been delivered completely, and the subject of the message
    /// before them.
    pub(super) fn rest(&self) -> (&[u8], &[u8]) {
        let bytes = &self.content.bytes;
        (&bytes[self.at..], &bytes[self.subject.clone()])
    }

    pub(super) fn is_done(&self) -> bool {
        self.fanout.is_none() && self.run.is_none() && self.at == self.content.bytes.len()
    }
}

/// Message from another shard that is delivered over several turns.
#[derive(Debug)]
pub(super) struct InboundFanout {
    /// The message without its queue groups, and without the parts that stay in the batch.
    head: Message<'static>,
    /// Range of the message's tail in its batch.
    tail: Range<usize>,
    /// Index of the message's body in [`Batch::bodies`], if it is shared.
    body: Option<usize>,
    pub(super) steps: DeliverySteps,
}

impl InboundFanout {
    /// Stores the position of `message`, which must have been read from `batch`.
    pub(super) fn new(batch: &Batch, message: &Message<'_>, steps: DeliverySteps) -> Self {
        let start = message.tail.as_ptr().addr() - batch.bytes.as_ptr().addr();
        let body = message.shared_body;
        InboundFanout {
            head: Message {
                is_same_subject: false,
                groups: Groups::default(),
                subject: &[],
                tail: &[],
                shared_body: None,
                ..*message
            },
            tail: start..start + message.tail.len(),
            body: body.and_then(|body| batch.bodies.element_offset(body)),
            steps,
        }
    }

    /// Returns the message without its queue groups. `subject` is the range of its subject in
    /// `batch`.
    pub(super) fn message<'a>(&self, batch: &'a Batch, subject: &Range<usize>) -> Message<'a> {
        Message {
            subject: &batch.bytes[subject.clone()],
            tail: &batch.bytes[self.tail.clone()],
            shared_body: self.body.map(|index| &batch.bodies[index]),
            ..self.head
        }
    }
}

/// Undelivered part of a [`Run`], as offsets into its batch.
#[derive(Debug)]
pub(super) struct RemainingRun {
    at: usize,
    tail_len: usize,
    body_len: usize,
    count: usize,
}

impl RemainingRun {
    /// Stores the position of `run`, which ends at offset `end` of its batch.
    pub(super) fn new(run: &Run<'_>, end: usize) -> Self {
        RemainingRun {
            at: end - run.count() * run.tail_len(),
            tail_len: run.tail_len(),
            body_len: run.body_len(),
            count: run.count(),
        }
    }

    pub(super) fn of<'a>(&self, batch: &'a [u8]) -> Option<Run<'a>> {
        let tails = &batch[self.at..];
        Run::new(
            tails,
            self.tail_len,
            self.tail_len,
            self.body_len,
            self.count,
        )
    }
}
