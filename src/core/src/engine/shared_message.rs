//! Passes a large message to all its receivers without copying it.
//!
//! Copying 1 MiB into new memory takes about 2 ms and cannot be interrupted, and `max_payload` can
//! be much larger. A large message therefore stays in the buffer in which it was received. Outboxes
//! and batches for other shards get its protocol line and a counted reference to its *body*, which
//! consists of the headers, the payload and the final CR LF.
//!
//! The shard that drops the last reference reuses or frees the buffer, see
//! [`ChunkPool::release_shared`](crate::client::ChunkPool::release_shared). The shard of the
//! publisher keeps references to a few recent messages, so that their buffers return to it.

use bytes::Bytes;

use super::records::Message;
use super::tail::{shown_subject, write_tail_line};
use super::{Engine, Limits};
use crate::proto::Publish;
use crate::shard_set::ShardSet;

/// Returns whether an operation of `len` bytes is large enough that its receivers may share it.
#[inline]
pub(super) fn is_large(len: usize, limits: &Limits) -> bool {
    len >= limits.large_message_bytes
}

/// Returns whether the receivers of a delivery in steps share an operation of `len` bytes. They do
/// so from half the size of a large one. Below that, counting references is no faster than copying.
pub(super) fn is_shared_in_steps(len: usize, limits: &Limits) -> bool {
    is_large(2 * len, limits)
}

/// Returns the shared body of `op`, which must end with `body_len` bytes and CR LF.
pub(super) fn body_of(op: &Bytes, body_len: usize) -> Bytes {
    op.slice(op.len() - body_len - 2..)
}

/// Message whose receivers share its body.
#[derive(Debug)]
pub(super) struct SharedMessage {
    body: Bytes,
    /// Length of the headers at the start of `body`, or 0 if there are none.
    headers_len: usize,
    /// Protocol line after the sid, for receivers that get the whole body.
    line: Vec<u8>,
    /// Protocol line after the sid, for receivers that do not support headers.
    plain_line: Vec<u8>,
    /// Result of [`shown_subject`].
    shown_subject: Option<Box<[u8]>>,
}

impl SharedMessage {
    /// Creates the shared form of `publish`. `body` must hold its headers, its payload and CR LF.
    pub(super) fn new(publish: &Publish<'_>, body: Bytes) -> Self {
        debug_assert_eq!(body.len(), publish.body.len() + 2, "another body");
        let (mut line, mut plain_line) = (Vec::new(), Vec::new());
        write_tail_line(&mut line, publish, publish.has_headers());
        write_tail_line(&mut plain_line, publish, false);
        SharedMessage {
            body,
            headers_len: publish.headers.map_or(0, |headers| headers.len),
            line,
            plain_line,
            shown_subject: shown_subject(publish).map(Box::from),
        }
    }

    /// Returns the message as a record for another shard, without any receivers.
    pub(super) fn record<'a>(&'a self, subject: &'a [u8]) -> Message<'a> {
        Message {
            to_plain: false,
            headers_len: Some(self.headers_len).filter(|&len| len > 0),
            shared_body: Some(&self.body),
            ..Message::plain(subject, &self.line, self.body.len() - 2)
        }
    }

    /// Returns the subject that receivers see, if it is not the one that they match.
    pub(super) fn shown_subject(&self) -> Option<&[u8]> {
        self.shown_subject.as_deref()
    }

    /// Returns the headers, the payload and the final CR LF.
    pub(super) fn body(&self) -> &Bytes {
        &self.body
    }

    /// Returns what a receiver gets: whether the message has headers, the protocol line after the
    /// sid, and the number of header and payload bytes.
    pub(super) fn line_for(&self, accepts_headers: bool) -> (bool, &[u8], usize) {
        let body_len = self.body.len() - 2;
        if accepts_headers && self.headers_len > 0 {
            (true, &self.line, body_len)
        } else {
            (false, &self.plain_line, body_len - self.headers_len)
        }
    }
}

impl Engine {
    /// Returns whether sharing the large operation `op` is faster than copying it. `shards` are the
    /// other shards that may get it.
    ///
    /// Copies go into reused memory, which shared buffers often are not. A single copy is therefore
    /// faster up to twice the size of a large operation. Local receivers also get copies if `op`
    /// fills only a small part of its buffer, because it would have to be copied to be shared.
    #[cold]
    #[inline(never)]
    pub(super) fn is_worth_sharing(&self, op: &[u8], shards: ShardSet) -> bool {
        let is_twice_as_large = is_large(op.len() / 2, &self.config.limits);
        match shards.iter().count() {
            0 => is_twice_as_large && self.input.can_share(op),
            1 => is_twice_as_large,
            _ => true,
        }
    }

    /// Returns a counted reference to the operation `op` in the input that is being handled. If
    /// that input cannot be shared, the reference is to a copy, which has less than 512 KiB.
    pub(super) fn share_input(&mut self, op: &[u8]) -> Bytes {
        self.input.share(op).unwrap_or_else(|| {
            self.budget.charge(op.len());
            Bytes::copy_from_slice(op)
        })
    }

    /// Drops the references to the bodies of a batch that has been handled.
    ///
    /// # Cost
    /// Visits the bodies. A batch is sent as soon as it has one, so there are very few.
    #[inline]
    pub(super) fn release_bodies(&mut self, bodies: &mut Vec<Bytes>) {
        while let Some(body) = bodies.pop() {
            self.pool.release_shared(body);
        }
    }
}
