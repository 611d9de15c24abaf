//! Memory for the input of connections.
//!
//! All connections of a shard share one receive buffer. A connection has a buffer of its own only
//! while it holds input, and this buffer grows with the received bytes, not with the announced size
//! of a message. If all connections together hold much input, the shard reads in small pieces.

use std::mem;
use std::ops::Deref;

use bytes::Bytes;

use super::amounts::{READ_BYTES, READ_BYTES_ALONE};
use crate::client::ChunkPool;
use crate::client::outbox::MESSAGE_BUFFER_BYTES_MAX;

/// Maximum size in bytes of a partial operation that is copied to the shared receive buffer before
/// the next read. Larger operations are assembled in the connection's own buffer.
pub(super) const PARTIAL_INPUT_COPIED_BYTES_MAX: usize = 64 * 1024;
/// Size of the shared receive buffer in bytes.
const RECEIVE_BUFFER_BYTES: usize = PARTIAL_INPUT_COPIED_BYTES_MAX + READ_BYTES_ALONE;
/// Fraction (`1 / n`) of the spare buffer that a partially received operation must fill before it
/// may take the buffer. This stops clients from hoarding buffers just by announcing large messages.
const SPARE_LARGE_INPUT_SHARE: usize = 16;
/// Maximum size in bytes of a partly received operation that is copied into a reused buffer when
/// its own buffer is full. The buffer of a longer one is enlarged instead.
const MOVED_INPUT_BYTES_MAX: usize = 256 * 1024;
/// Maximum size of the buffer that is kept for the next incomplete operation, in bytes. It is
/// small, because the buffer may end up in an idle connection.
const SPARE_SMALL_INPUT_BYTES_MAX: usize = 1024;
/// Maximum ratio of a buffer's capacity to the length of a message that is shared in it. The unused
/// capacity stays allocated, but does not count towards the memory limits of the receivers.
const SHARED_BUFFER_MULTIPLE_MAX: usize = 2;
/// Size in bytes from which copying a message takes too long. If such a message is in a buffer that
/// is too large to be shared, the buffer is shrunk.
const SLOW_COPY_BYTES_MIN: usize = 512 * 1024;
/// Limit on a shard's total buffered input, in bytes. Above it, the shard switches to small reads.
///
/// A server with more than two shards uses half of this value for each of them.
const HELD_INPUT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Read size in bytes used while too much input is buffered.
const READ_BYTES_MIN: usize = 4 * 1024;

const _: () = assert!(READ_BYTES <= PARTIAL_INPUT_COPIED_BYTES_MAX);

/// Received data that has not been handled yet. Only [`InputBuffers`] can change it, so that its
/// memory is always counted.
#[derive(Debug, Default)]
pub(crate) struct HeldInput(Vec<u8>);

impl HeldInput {
    /// Returns the buffer's capacity in bytes.
    #[inline]
    pub(super) fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl Deref for HeldInput {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Operations that are kept for a multi-turn delivery. They count as unhandled input.
#[derive(Debug)]
pub(super) enum HeldOps {
    /// Copy of one or more operations.
    Copied(HeldInput),
    /// Single operation whose body the receivers share.
    Shared(Bytes),
}

impl HeldOps {
    /// Returns the memory that is counted for the operations, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            HeldOps::Copied(input) => input.capacity(),
            HeldOps::Shared(op) => op.len(),
        }
    }
}

impl Deref for HeldOps {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            HeldOps::Copied(input) => input,
            HeldOps::Shared(op) => op,
        }
    }
}

/// Buffers for the input of all connections of a shard.
#[derive(Debug)]
pub(super) struct InputBuffers {
    /// Receive buffer shared by all connections. Empty while it is lent out.
    shared: Vec<u8>,
    /// Total capacity of all [`HeldInput`] buffers, in bytes.
    held_bytes: usize,
    /// Number of [`HeldInput`] buffers that hold an allocation.
    held_count: usize,
    /// Value of `held_bytes` above which the shard reads in small pieces.
    held_bytes_max: usize,
    /// Spare buffer for an incomplete operation at the end of a read. Under full load, almost every
    /// read ends with one.
    spare_small: Vec<u8>,
    /// Spare buffer for the next large operation.
    spare_large: Vec<u8>,
    /// Whether a large operation has been received since the last call of [`Self::trim`].
    was_large_used: bool,
    /// Length of the input that is being handled, if its buffer may be claimed. Otherwise 0.
    offered_len: usize,
    /// Whether the connection has claimed the offered buffer.
    is_claimed: bool,
    /// Input that is being handled, if receivers may share its operations. Otherwise empty.
    shareable: Bytes,
    /// Size of the buffer of `shareable` in bytes.
    shareable_capacity: usize,
}

impl InputBuffers {
    /// Creates the buffers for one shard of a server with `shards` shards.
    pub(super) fn new(shards: u16) -> Self {
        InputBuffers {
            shared: vec![0; RECEIVE_BUFFER_BYTES],
            held_bytes: 0,
            held_count: 0,
            held_bytes_max: HELD_INPUT_BYTES_MAX / if shards > 2 { 2 } else { 1 },
            spare_small: Vec::new(),
            spare_large: Vec::new(),
            was_large_used: false,
            offered_len: 0,
            is_claimed: false,
            shareable: Bytes::new(),
            shareable_capacity: 0,
        }
    }

    /// Returns the memory used by all buffered input, in bytes.
    #[inline]
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the number of buffers with unhandled input.
    #[inline]
    pub(super) fn held_count(&self) -> usize {
        self.held_count
    }

    /// Returns how many bytes to read at a time, at most `wanted`.
    #[inline]
    pub(super) fn read_bytes(&self, wanted: usize) -> usize {
        if self.held_bytes > self.held_bytes_max {
            wanted.min(READ_BYTES_MIN)
        } else {
            wanted
        }
    }

    /// Returns the first `len` bytes of the shared receive buffer.
    pub(super) fn shared(&mut self, len: usize) -> &mut [u8] {
        &mut self.shared[..len]
    }

    /// Lends out the shared receive buffer so that the engine can process its contents. Hand it
    /// back with [`return_shared`](Self::return_shared).
    #[inline]
    pub(super) fn lend_shared(&mut self) -> Vec<u8> {
        debug_assert!(!self.shared.is_empty(), "the receive buffer is lent twice");
        mem::take(&mut self.shared)
    }

    /// Puts the shared receive buffer back, ready for the next read.
    #[inline]
    pub(super) fn return_shared(&mut self, buffer: Vec<u8>) {
        debug_assert_eq!(
            buffer.len(),
            RECEIVE_BUFFER_BYTES,
            "another buffer is returned"
        );
        self.shared = buffer;
    }

    /// Stores a copy of `bytes` in `held`, which must be empty.
    #[inline]
    pub(super) fn hold(&mut self, held: &mut HeldInput, bytes: &[u8]) {
        debug_assert_eq!(held.capacity(), 0, "unhandled input would be lost");
        held.0 = mem::take(&mut self.spare_small);
        held.0.extend_from_slice(bytes);
        self.held_bytes += held.capacity();
        self.held_count += usize::from(held.capacity() > 0);
    }

    /// Returns a copy of `parts` as one buffer. Uses the spare buffer for large operations if its
    /// size is suitable, because a new one causes page faults.
    pub(super) fn hold_parts(&mut self, parts: [&[u8]; 2]) -> HeldInput {
        let len = parts[0].len() + parts[1].len();
        let mut buffer = if self.suits_spare(len) {
            mem::take(&mut self.spare_large)
        } else {
            Vec::with_capacity(len)
        };
        buffer.extend_from_slice(parts[0]);
        buffer.extend_from_slice(parts[1]);
        self.hold_buffer(buffer)
    }

    /// Returns whether `len` bytes fit into the spare buffer for large operations, and fill enough
    /// of it.
    fn suits_spare(&self, len: usize) -> bool {
        let spare = self.spare_large.capacity();
        (spare / SPARE_LARGE_INPUT_SHARE..=spare).contains(&len)
    }

    /// Counts the shared operation `op` as unhandled input.
    pub(super) fn hold_shared(&mut self, op: Bytes) -> HeldOps {
        self.held_bytes += op.len();
        self.held_count += 1;
        HeldOps::Shared(op)
    }

    /// Drops the operations of a finished delivery, and keeps their memory for reuse.
    /// `has_crossed` tells whether other shards have got the message.
    pub(super) fn release_ops(&mut self, ops: HeldOps, has_crossed: bool, pool: &mut ChunkPool) {
        match ops {
            HeldOps::Copied(mut input) => {
                let buffer = self.take(&mut input);
                self.recycle_large(buffer);
            }
            HeldOps::Shared(op) => {
                self.held_bytes -= op.len();
                self.held_count -= 1;
                pool.release_published(op, has_crossed);
            }
        }
    }

    /// Makes `input` reference-counted without copying it, so that [`share`](Self::share) can
    /// return parts of it. Pass the result to [`end_sharing`](Self::end_sharing) afterwards.
    pub(super) fn begin_sharing(&mut self, mut input: Vec<u8>) -> Bytes {
        let is_oversized = input.capacity() > SHARED_BUFFER_MULTIPLE_MAX * input.len();
        if is_oversized && input.len() >= SLOW_COPY_BYTES_MIN {
            input.shrink_to_fit();
        }
        self.shareable_capacity = input.capacity();
        self.shareable = Bytes::from(input);
        self.shareable.clone()
    }

    /// Returns the buffer of `input`, unless receivers still share it.
    pub(super) fn end_sharing(&mut self, input: Bytes) -> Option<Vec<u8>> {
        self.shareable = Bytes::new();
        // The only reference to a buffer is converted without a copy.
        input.is_unique().then(|| input.into())
    }

    /// Returns whether `op` is in the input that was passed to
    /// [`begin_sharing`](Self::begin_sharing), and fills enough of its buffer to be shared.
    pub(super) fn can_share(&self, op: &[u8]) -> bool {
        self.shareable.as_ptr_range().contains(&op.as_ptr())
            && self.shareable_capacity <= SHARED_BUFFER_MULTIPLE_MAX * op.len()
    }

    /// Returns a counted reference to `op`. Returns `None` if `op` must be copied instead, see
    /// [`can_share`](Self::can_share).
    pub(super) fn share(&self, op: &[u8]) -> Option<Bytes> {
        self.can_share(op).then(|| self.shareable.slice_ref(op))
    }

    /// Allows the buffer of the `len` bytes that are handled next to be claimed, until
    /// [`end_offer`](Self::end_offer) is called.
    pub(super) fn offer_buffer(&mut self, len: usize) {
        self.offered_len = len;
    }

    /// Claims the offered buffer for its connection if the `len` bytes that are still needed are
    /// its whole content. Returns `false` if the caller must copy them.
    #[inline]
    pub(super) fn claim_buffer(&mut self, len: usize) -> bool {
        let is_whole = len == self.offered_len;
        if is_whole {
            (self.offered_len, self.is_claimed) = (0, true);
        }
        is_whole
    }

    /// Ends the offer of a buffer, and returns whether it was claimed.
    pub(super) fn end_offer(&mut self) -> bool {
        self.offered_len = 0;
        mem::take(&mut self.is_claimed)
    }

    /// Counts `buffer` as unhandled input.
    pub(super) fn hold_buffer(&mut self, buffer: Vec<u8>) -> HeldInput {
        self.held_bytes += buffer.capacity();
        self.held_count += usize::from(buffer.capacity() > 0);
        HeldInput(buffer)
    }

    /// Removes and returns the input in `held`.
    #[inline]
    pub(super) fn take(&mut self, held: &mut HeldInput) -> Vec<u8> {
        debug_assert!(
            self.held_bytes >= held.capacity(),
            "the input was not counted"
        );
        self.held_bytes -= held.capacity();
        self.held_count -= usize::from(held.capacity() > 0);
        mem::take(&mut held.0)
    }

    /// Drops the input in `held`. A small buffer is kept for the next incomplete operation.
    #[inline]
    pub(super) fn discard(&mut self, held: &mut HeldInput) {
        if held.capacity() == 0 {
            return;
        }
        let mut spare = self.take(held);
        let capacity = spare.capacity();
        if capacity <= SPARE_SMALL_INPUT_BYTES_MAX && capacity > self.spare_small.capacity() {
            spare.clear();
            self.spare_small = spare;
        }
    }

    /// Appends the first `received` bytes of the shared buffer to a large operation in `held`.
    /// `needed` is the length of the whole operation in bytes, or 0 if it is unknown.
    pub(super) fn append_received(&mut self, held: &mut HeldInput, received: usize, needed: usize) {
        let mut input = self.take(held);
        let len = input.len() + received;
        if input.capacity() < len {
            if self.suits_spare(len) && input.len() <= MOVED_INPUT_BYTES_MAX {
                let mut spare = mem::take(&mut self.spare_large);
                spare.extend_from_slice(&input);
                input = spare;
            } else {
                // At most twice the received size, and no more than the operation needs.
                let capacity = if needed >= len {
                    needed.min(2 * len)
                } else {
                    2 * len
                };
                input.reserve_exact(capacity - input.len());
            }
        }
        input.extend_from_slice(&self.shared[..received]);
        self.held_bytes += input.capacity();
        self.held_count += usize::from(input.capacity() > 0);
        held.0 = input;
    }

    /// Keeps the buffer of a large operation for the next one, to avoid an allocation.
    pub(super) fn recycle_large(&mut self, mut input: Vec<u8>) {
        let capacity = input.capacity();
        if capacity > self.spare_large.capacity() && capacity <= MESSAGE_BUFFER_BYTES_MAX {
            input.clear();
            self.spare_large = input;
        }
        self.was_large_used = true;
    }

    /// Prepares for receiving a large operation of `needed` bytes. If the reusable buffer for large
    /// operations is missing or too small, tries to replace it with a larger one from `pool`.
    pub(super) fn refill_spare(&mut self, pool: &mut ChunkPool, needed: usize) {
        if self.spare_large.capacity() < needed
            && let Some(buffer) = pool.take_message_buffer()
        {
            self.recycle_large(buffer);
        }
    }

    /// Returns whether there is a spare buffer that [`trim`](Self::trim) can free.
    #[inline]
    pub(super) fn has_spare(&self) -> bool {
        self.spare_large.capacity() > 0
    }

    /// Frees the spare buffer for large operations if no large operation has arrived since the last
    /// call.
    pub(super) fn trim(&mut self) {
        if !mem::take(&mut self.was_large_used) {
            self.spare_large = Vec::new();
        }
    }
}
