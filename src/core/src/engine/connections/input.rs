//! Memory for the input of connections.
//!
//! All connections of a shard share one receive buffer. A connection has a buffer of its own only
//! while it holds input, and this buffer grows with the received bytes, not with the announced size
//! of a message. If all connections together hold much input, the shard reads in small pieces.

use std::mem;
use std::ops::Deref;

use bytes::Bytes;

use super::Connections;
use crate::client::ChunkPool;
use crate::client::outbox::MESSAGE_BUFFER_BYTES_MAX;
use crate::engine::context::Context;
use crate::engine::schedule::policy::{READ_BYTES, READ_BYTES_ALONE};
use crate::engine::schedule::prices::STORED_BYTES_PER_WORK;
use crate::engine::{Edge, Limits, Received};
use crate::interest::ConnKey;
use crate::shard_set::ShardSet;

/// Maximum size in bytes of a partial operation that is copied to the shared receive buffer before
/// the next read. Larger operations are assembled in the connection's own buffer.
pub(crate) const PARTIAL_INPUT_COPIED_BYTES_MAX: usize = 64 * 1024;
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
    pub(crate) fn capacity(&self) -> usize {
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

/// Buffers for the input of all connections of a shard.
#[derive(Debug)]
pub(crate) struct InputBuffers {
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
    /// Input that is being handled, if receivers may share its operations. Otherwise empty.
    shareable: Bytes,
    /// Size of the buffer of `shareable` in bytes.
    shareable_capacity: usize,
}

impl InputBuffers {
    /// Creates the buffers for one shard of a server with `shards` shards.
    pub(crate) fn new(shards: u16) -> Self {
        InputBuffers {
            shared: vec![0; RECEIVE_BUFFER_BYTES],
            held_bytes: 0,
            held_count: 0,
            held_bytes_max: HELD_INPUT_BYTES_MAX / if shards > 2 { 2 } else { 1 },
            spare_small: Vec::new(),
            spare_large: Vec::new(),
            was_large_used: false,
            shareable: Bytes::new(),
            shareable_capacity: 0,
        }
    }

    /// Returns the memory used by all buffered input, in bytes.
    #[inline]
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the number of buffers with unhandled input.
    #[inline]
    pub(crate) fn held_count(&self) -> usize {
        self.held_count
    }

    /// Returns how many bytes to read at a time, at most `wanted`.
    #[inline]
    pub(crate) fn read_bytes(&self, wanted: usize) -> usize {
        if self.held_bytes > self.held_bytes_max {
            wanted.min(READ_BYTES_MIN)
        } else {
            wanted
        }
    }

    /// Returns the first `len` bytes of the shared receive buffer.
    pub(crate) fn shared(&mut self, len: usize) -> &mut [u8] {
        &mut self.shared[..len]
    }

    /// Lends out the shared receive buffer so that the engine can process its contents. Hand it
    /// back with [`return_shared`](Self::return_shared).
    #[inline]
    pub(crate) fn lend_shared(&mut self) -> Vec<u8> {
        debug_assert!(!self.shared.is_empty(), "the receive buffer is lent twice");
        mem::take(&mut self.shared)
    }

    /// Puts the shared receive buffer back, ready for the next read.
    #[inline]
    pub(crate) fn return_shared(&mut self, buffer: Vec<u8>) {
        debug_assert_eq!(
            buffer.len(),
            RECEIVE_BUFFER_BYTES,
            "another buffer is returned"
        );
        self.shared = buffer;
    }

    /// Stores a copy of `bytes` in `held`, which must be empty.
    #[inline]
    fn hold(&mut self, held: &mut HeldInput, bytes: &[u8]) {
        debug_assert_eq!(held.capacity(), 0, "unhandled input would be lost");
        held.0 = mem::take(&mut self.spare_small);
        held.0.extend_from_slice(bytes);
        self.held_bytes += held.capacity();
        self.held_count += usize::from(held.capacity() > 0);
    }

    /// Returns a copy of `bytes`. Uses the spare buffer for large operations if its size is
    /// suitable, because a new one causes page faults.
    pub(crate) fn hold_large(&mut self, bytes: &[u8]) -> HeldInput {
        let mut buffer = match self.suits_spare(bytes.len()) {
            true => mem::take(&mut self.spare_large),
            false => Vec::with_capacity(bytes.len()),
        };
        buffer.extend_from_slice(bytes);
        self.hold_buffer(buffer)
    }

    /// Counts a shared body of `len` bytes as input while a delivery holds it.
    pub(crate) fn count_shared(&mut self, len: usize, is_held: bool) {
        match is_held {
            true => self.held_bytes += len,
            false => self.held_bytes -= len,
        }
    }

    /// Returns whether `len` bytes fit into the spare buffer for large operations, and fill enough
    /// of it.
    fn suits_spare(&self, len: usize) -> bool {
        let spare = self.spare_large.capacity();
        (spare / SPARE_LARGE_INPUT_SHARE..=spare).contains(&len)
    }

    /// Makes `input` reference-counted without copying it, so that [`share_body`](Self::share_body)
    /// can return parts of it. Pass the result to [`end_sharing`](Self::end_sharing) afterwards.
    pub(crate) fn begin_sharing(&mut self, mut input: Vec<u8>) -> Bytes {
        let is_oversized = input.capacity() > SHARED_BUFFER_MULTIPLE_MAX * input.len();
        if is_oversized && input.len() >= SLOW_COPY_BYTES_MIN {
            input.shrink_to_fit();
        }
        self.shareable_capacity = input.capacity();
        self.shareable = Bytes::from(input);
        self.shareable.clone()
    }

    /// Returns the buffer of `input`, unless receivers still share it and it is not `is_needed`.
    pub(crate) fn end_sharing(&mut self, input: Bytes, is_needed: bool) -> Option<Vec<u8>> {
        self.shareable = Bytes::new();
        // The only reference to a buffer is converted without a copy.
        (is_needed || input.is_unique()).then(|| input.into())
    }

    /// Returns whether `op` is in the input that was passed to
    /// [`begin_sharing`](Self::begin_sharing), and fills enough of its buffer to be shared.
    fn can_share(&self, op: &[u8]) -> bool {
        self.shareable.as_ptr_range().contains(&op.as_ptr())
            && self.shareable_capacity <= SHARED_BUFFER_MULTIPLE_MAX * op.len()
    }

    /// Returns a counted reference to the end of the operation `op`, which has a body of `body_len`
    /// bytes. If the input cannot be shared, the reference is to a copy of less than 512 KiB.
    pub(crate) fn share_body(&self, cx: &mut Context, op: &[u8], body_len: usize) -> Bytes {
        let body = &op[op.len() - body_len - 2..];
        if self.can_share(op) {
            return self.shareable.slice_ref(body);
        }
        cx.quota.charge(body.len());
        Bytes::copy_from_slice(body)
    }

    /// Returns whether sharing the operation `op` is faster than copying it. `shards` are the other
    /// shards that may get it.
    ///
    /// A buffer returns late from another shard, so a single copy into reused memory is faster up
    /// to twice the size of a large operation. Local receivers get copies if `op` fills only a
    /// small part of its buffer, because it would have to be copied to be shared.
    pub(crate) fn is_worth_sharing(&self, op: &[u8], shards: ShardSet, limits: &Limits) -> bool {
        let is_large = op.len() >= limits.large_message_bytes;
        match shards.iter().count() {
            0 => is_large && self.can_share(op),
            1 => op.len() / 2 >= limits.large_message_bytes,
            _ => is_large,
        }
    }

    /// Counts `buffer` as unhandled input.
    pub(crate) fn hold_buffer(&mut self, buffer: Vec<u8>) -> HeldInput {
        self.held_bytes += buffer.capacity();
        self.held_count += usize::from(buffer.capacity() > 0);
        HeldInput(buffer)
    }

    /// Removes and returns the input in `held`.
    #[inline]
    pub(crate) fn take(&mut self, held: &mut HeldInput) -> Vec<u8> {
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
    pub(crate) fn discard(&mut self, held: &mut HeldInput) {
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
    fn append_received(&mut self, held: &mut HeldInput, received: usize, needed: usize) {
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

    /// Keeps the buffer of a large operation for the next one, to avoid an allocation. Returns the
    /// buffer that is left over.
    pub(crate) fn recycle_large(&mut self, mut input: Vec<u8>) -> Vec<u8> {
        let capacity = input.capacity();
        if capacity > self.spare_large.capacity() && capacity <= MESSAGE_BUFFER_BYTES_MAX {
            input.clear();
            mem::swap(&mut self.spare_large, &mut input);
        }
        self.was_large_used = true;
        input
    }

    /// Prepares for receiving a large operation of `needed` bytes. If the reusable buffer for large
    /// operations is missing or too small, tries to replace it with a larger one from `pool`.
    fn refill_spare(&mut self, pool: &mut ChunkPool, needed: usize) {
        if self.spare_large.capacity() < needed
            && let Some(buffer) = pool.take_message_buffer()
        {
            pool.keep_message_buffer(self.recycle_large(buffer));
        }
    }

    /// Returns whether there is a spare buffer that [`trim`](Self::trim) can free.
    #[inline]
    pub(crate) fn has_spare(&self) -> bool {
        self.spare_large.capacity() > 0
    }

    /// Frees the spare buffer for large operations if no large operation has arrived since the last
    /// call.
    pub(crate) fn trim(&mut self) {
        if !mem::take(&mut self.was_large_used) {
            self.spare_large = Vec::new();
        }
    }
}

impl Connections {
    /// Stores `rest`, which a connection has sent and which could not be handled yet.
    #[inline]
    pub(crate) fn keep_input(&mut self, cx: &mut Context, key: ConnKey, rest: &[u8]) {
        let connection = self.table.at(key);
        cx.quota.charge(rest.len() / STORED_BYTES_PER_WORK);
        let needed = connection.input_needed.max(rest.len());
        if needed > PARTIAL_INPUT_COPIED_BYTES_MAX {
            self.input.refill_spare(self.output.pool(), needed);
            connection.input = self.input.hold_large(rest);
        } else {
            self.input.hold(&mut connection.input, rest);
        }
    }

    /// Keeps the buffer of handled input for the next large operations. Several connections can
    /// receive one at the same time, and new memory would cost a page fault for each 4 KiB.
    pub(crate) fn recycle_input(&mut self, mut buffer: Vec<u8>) {
        if buffer.capacity() > PARTIAL_INPUT_COPIED_BYTES_MAX {
            buffer = self.input.recycle_large(buffer);
            self.output.pool().keep_message_buffer(buffer);
        }
    }

    /// Reads more of a large operation into the connection's own buffer, but never past its end.
    /// Returns the result and the number of bytes that were asked for, which is at most
    /// `bytes_max`.
    pub(crate) fn receive_large(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        bytes_max: usize,
    ) -> (Received, usize) {
        let connection = self.table.at(key);
        let needed = connection.input_needed;
        let asked = match needed.saturating_sub(connection.input.len()) {
            0 => bytes_max,
            missing => bytes_max.min(missing),
        };
        let received = edge.receive(key, self.input.shared(asked));
        if let Received::Bytes(n) = received {
            if connection.input.capacity() < needed {
                self.input.refill_spare(self.output.pool(), needed);
            }
            self.input.append_received(&mut connection.input, n, needed);
        }
        (received, asked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size of the buffer for the first `received` of the `needed` bytes of an
    /// operation.
    fn capacity_for(buffers: &mut InputBuffers, received: usize, needed: usize) -> usize {
        let mut held = HeldInput::default();
        buffers.append_received(&mut held, received, needed);
        buffers.take(&mut held).capacity()
    }

    #[test]
    fn buffer_grows_in_few_steps_to_the_size_of_the_operation() {
        const BYTES: usize = 300_000;
        // 0 means that the size of the operation is unknown.
        for (needed, capacity_max) in [(BYTES, BYTES), (0, 2 * BYTES)] {
            let (mut buffers, mut held) = (InputBuffers::new(1), HeldInput::default());
            let mut capacities = Vec::new();
            while held.len() < BYTES {
                buffers.append_received(&mut held, 1000, needed);
                assert!(held.capacity() <= capacity_max.min(2 * held.len()));
                capacities.push(held.capacity());
            }
            capacities.dedup();
            assert!(capacities.len() < 12, "{capacities:?}");
        }
    }

    #[test]
    fn only_a_small_buffer_is_reused_for_an_incomplete_operation() {
        for (bytes, is_reused) in [(500, true), (50_000, false)] {
            let (mut buffers, mut held) = (InputBuffers::new(1), HeldInput::default());
            buffers.hold(&mut held, &vec![0; bytes]);
            buffers.discard(&mut held);
            buffers.hold(&mut held, b"P");
            assert_eq!(held.capacity() >= bytes, is_reused);
        }
    }

    #[test]
    fn spare_buffer_goes_to_an_operation_that_fills_a_part_of_it() {
        let mut buffers = InputBuffers::new(1);
        // The largest buffer within the limit is kept.
        for bytes in [500_000, 100_000, 16 << 20] {
            buffers.recycle_large(Vec::with_capacity(bytes));
        }
        assert!(capacity_for(&mut buffers, 100, 400_000) <= 200);
        assert_eq!(capacity_for(&mut buffers, 100_000, 900_000), 500_000);
        assert!(!buffers.has_spare());
    }

    #[test]
    fn spare_buffer_is_freed_after_an_interval_without_use() {
        let mut buffers = InputBuffers::new(1);
        buffers.recycle_large(Vec::with_capacity(500_000));
        buffers.trim();
        assert!(buffers.has_spare());
        buffers.trim();
        assert!(!buffers.has_spare());
    }
}
