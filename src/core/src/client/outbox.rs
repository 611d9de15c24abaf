//! Data waiting to be written to one client.
//!
//! The data is stored in a chain of chunks, which come from a pool of the shard and return to it
//! when they have been written. A single growing buffer would copy all its data whenever it grows.
//! With 100 MiB pending, this would block the shard.
//!
//! ```text
//!   front ──────────────────────────────> back
//!   [####....]   [########]   [########]   [#####   ]
//!    ^ sent       full chunks               tail, still filled
//! ```
//!
//! The body of a large message is not copied. It becomes a chunk that the outboxes of all its
//! receivers share.
//!
//! This module does not depend on sockets, time, subjects or limits. It is used in steps 6
//! (enqueue) and 9 (flush) of the PUB path, see ARCHITECTURE.md.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Deref;

use bytes::Bytes;

use crate::meter::ALLOCATION_WORK;
use crate::proto::Run;

/// Size in bytes of the first output buffer on a low-traffic connection.
const SMALL_CHUNK_BYTES: usize = 4 * 1024;
/// Standard output buffer size in bytes, used on busy connections and whenever a small buffer fills
/// up.
const LARGE_CHUNK_BYTES: usize = 64 * 1024;
/// Size in bytes of the output buffers used once a client has a large backlog.
///
/// The allocator should return freed blocks of this size to the OS. With smaller blocks, a few
/// still in use could pin the whole heap.
pub const BACKLOG_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum size in bytes of a buffer that is reused for large messages. A larger one is freed.
pub const MESSAGE_BUFFER_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of large messages for other shards whose buffers the publishing shard waits for.
const CROSSED_MESSAGES_MAX: usize = 8;
/// Total size in bytes above which the publishing shard waits for no further such buffers.
const CROSSED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Number of full output buffers at which a connection switches to buffers of
/// [`BACKLOG_CHUNK_BYTES`].
const BACKLOG_CHUNKS_MIN: usize = 4;
/// Maximum number of bytes that a shard (thread) frees at a time. Freeing 256 MiB at once would
/// block it for milliseconds.
const FREED_BYTES_PER_TURN: usize = 4 * 1024 * 1024;
/// Maximum number of slices in one vectored socket write.
pub const SLICES_MAX: usize = 16;
/// Maximum size of one socket write, in bytes. A socket may accept several MiB, but copying that
/// much would stall the event loop.
const TRANSMIT_BYTES_MAX: usize = 256 * 1024;

/// Completed buffer of outgoing data, to which nothing more is appended.
#[derive(Debug)]
enum Chunk {
    /// Buffer borrowed from the [`ChunkPool`].
    Pooled(Vec<u8>),
    /// Reference-counted data that may be shared with other connections.
    Shared(Bytes),
}

impl Chunk {
    /// Returns the chunk's memory usage in bytes. Shared data is counted in full, since any
    /// connection may end up holding the last reference.
    fn memory_bytes(&self) -> usize {
        match self {
            Chunk::Pooled(buffer) => buffer.capacity(),
            Chunk::Shared(bytes) => bytes.len(),
        }
    }
}

impl Deref for Chunk {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Chunk::Pooled(buffer) => buffer,
            Chunk::Shared(bytes) => bytes,
        }
    }
}

/// Free list of equally sized buffers.
#[derive(Debug)]
struct SizeClass {
    chunks_max: usize,
    chunks: Vec<Vec<u8>>,
    /// Number of spare chunks that have not been needed since the last [`ChunkPool::trim`].
    idle: usize,
}

impl SizeClass {
    fn new(chunks_max: usize) -> Self {
        SizeClass {
            chunks_max,
            chunks: Vec::new(),
            idle: 0,
        }
    }

    fn take(&mut self) -> Option<Vec<u8>> {
        let chunk = self.chunks.pop();
        self.idle = self.idle.min(self.chunks.len());
        chunk
    }
}

/// Pool of reusable output buffers, shared by all clients on a shard (thread).
#[derive(Debug)]
pub struct ChunkPool {
    small: SizeClass,
    large: SizeClass,
    backlog: SizeClass,
    /// Spare buffers of various sizes for receiving large messages.
    messages: SizeClass,
    /// References to large messages that this shard has sent to others. Their buffers are reused
    /// when all other references are gone.
    crossed: Vec<Bytes>,
    /// Total size in bytes of the buffers currently in use by connections.
    lent_bytes: usize,
    /// Discarded buffers, which are freed gradually over several event loop iterations.
    retired: Vec<Vec<u8>>,
    /// Bytes freed in small buffers, which the allocator may not have returned to the OS.
    freed: usize,
    /// Next result of [`take_work`](Self::take_work).
    allocation_work: usize,
}

impl Default for ChunkPool {
    fn default() -> Self {
        // A fan-out needs one chunk for each connection. Small messages often go to a thousand.
        ChunkPool {
            small: SizeClass::new(1024),
            large: SizeClass::new(128),
            backlog: SizeClass::new(16),
            messages: SizeClass::new(4),
            crossed: Vec::new(),
            lent_bytes: 0,
            retired: Vec::new(),
            freed: 0,
            allocation_work: 0,
        }
    }
}

impl ChunkPool {
    fn size_class(&mut self, chunk_bytes: usize) -> &mut SizeClass {
        match chunk_bytes {
            ..LARGE_CHUNK_BYTES => &mut self.small,
            LARGE_CHUNK_BYTES..BACKLOG_CHUNK_BYTES => &mut self.large,
            BACKLOG_CHUNK_BYTES.. => &mut self.backlog,
        }
    }

    #[inline]
    fn take(&mut self, chunk_bytes: usize) -> Vec<u8> {
        let chunk = self.size_class(chunk_bytes).take().unwrap_or_else(|| {
            self.allocation_work = ALLOCATION_WORK;
            Vec::with_capacity(chunk_bytes)
        });
        self.lent_bytes += chunk.capacity();
        chunk
    }

    /// Returns [`ALLOCATION_WORK`] if a buffer was allocated since the last call, and otherwise 0.
    #[inline]
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.allocation_work)
    }

    /// Returns the number of buffers that are available without an allocation.
    pub fn spares(&self) -> usize {
        self.small.chunks.len() + self.large.chunks.len()
    }

    /// Returns the total size in bytes of the output buffers currently in use.
    #[inline]
    pub fn lent_bytes(&self) -> usize {
        self.lent_bytes
    }

    /// Stops counting the buffers of an outbox that moves to another shard.
    pub(crate) fn hand_over(&mut self, outbox: &Outbox) {
        self.lent_bytes -= outbox.memory_bytes();
    }

    /// Counts the buffers of an outbox from another shard as lent by this pool.
    pub(crate) fn take_over(&mut self, outbox: &Outbox) {
        self.lent_bytes += outbox.memory_bytes();
    }

    #[inline(never)]
    fn release(&mut self, chunk: Chunk) {
        match chunk {
            Chunk::Pooled(buffer) => self.give_back(buffer),
            Chunk::Shared(bytes) => {
                self.lent_bytes -= bytes.len();
                self.release_shared(bytes);
            }
        }
    }

    /// Drops a reference to a shared message. If it is the last one, the buffer is kept for the
    /// next large message or retired.
    pub fn release_shared(&mut self, mut bytes: Bytes) {
        if bytes.len() < LARGE_CHUNK_BYTES || !bytes.is_unique() {
            return;
        }
        // `Vec::from` moves the content to the start of the buffer, so little content must be left.
        // `truncate(0)` could free the buffer.
        bytes.truncate(1);
        self.keep_message_buffer(bytes.into());
    }

    /// Keeps a buffer for the next large message, or frees it.
    pub fn keep_message_buffer(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        let messages = &mut self.messages;
        if (LARGE_CHUNK_BYTES..=MESSAGE_BUFFER_BYTES_MAX).contains(&buffer.capacity())
            && messages.chunks.len() < messages.chunks_max
        {
            messages.chunks.push(buffer);
        } else if buffer.capacity() >= BACKLOG_CHUNK_BYTES {
            self.retire(buffer);
        }
    }

    /// Drops the publisher's reference to a shared message. If other shards have got the message
    /// (`has_crossed`), the pool may keep the reference until the next [`trim`](Self::trim).
    ///
    /// The last reference is then on this shard, which reuses the buffer for the next message.
    pub fn release_published(&mut self, message: Bytes, has_crossed: bool) {
        if has_crossed
            && message.len() <= MESSAGE_BUFFER_BYTES_MAX
            && self.crossed.len() < CROSSED_MESSAGES_MAX
            && self.crossed.iter().map(Bytes::len).sum::<usize>() <= CROSSED_BYTES_MAX
        {
            self.crossed.push(message);
        } else {
            self.release_shared(message);
        }
    }

    /// Returns an empty buffer for receiving a large message, or `None` if the pool has none.
    pub fn take_message_buffer(&mut self) -> Option<Vec<u8>> {
        if let Some(at) = self.crossed.iter().position(Bytes::is_unique) {
            let message = self.crossed.swap_remove(at);
            self.release_shared(message);
        }
        self.messages.take()
    }

    /// Passes a large buffer to [`free_retired`](Self::free_retired), which frees it in steps.
    pub fn retire(&mut self, buffer: Vec<u8>) {
        self.retired.push(buffer);
    }

    fn give_back(&mut self, mut chunk: Vec<u8>) {
        if chunk.capacity() == 0 {
            return;
        }
        self.lent_bytes -= chunk.capacity();
        chunk.clear();
        let size_class = self.size_class(chunk.capacity());
        if size_class.chunks.len() < size_class.chunks_max {
            size_class.chunks.push(chunk);
        } else {
            self.retired.push(chunk);
        }
    }

    /// Discards half of the spare buffers that have gone unused since the last call. Returns `true`
    /// if any spares remain.
    ///
    /// Call this periodically to release memory after a traffic burst.
    pub fn trim(&mut self) -> bool {
        while let Some(message) = self.crossed.pop() {
            self.release_shared(message);
        }
        for size_class in [
            &mut self.small,
            &mut self.large,
            &mut self.backlog,
            &mut self.messages,
        ] {
            let kept = size_class.chunks.len() - size_class.idle.div_ceil(2);
            self.retired.extend(size_class.chunks.drain(kept..));
            size_class.idle = size_class.chunks.len();
        }
        self.has_spares()
    }

    /// Returns whether there are spare chunks that [`Self::trim`] can discard.
    pub fn has_spares(&self) -> bool {
        let size_classes = [&self.small, &self.large, &self.backlog, &self.messages];
        !self.crossed.is_empty() || size_classes.iter().any(|class| !class.chunks.is_empty())
    }

    /// Returns `true` and resets the count once at least `bytes` bytes have been freed. Only
    /// buffers smaller than [`BACKLOG_CHUNK_BYTES`] are counted.
    #[inline]
    pub fn has_freed(&mut self, bytes: usize) -> bool {
        let has = self.freed >= bytes;
        if has {
            self.freed = 0;
        }
        has
    }

    /// Frees a batch of discarded buffers and returns `true` if any remain. Call this once per
    /// event loop iteration.
    pub fn free_retired(&mut self) -> bool {
        let mut freed_bytes = 0;
        while freed_bytes < FREED_BYTES_PER_TURN
            && let Some(mut chunk) = self.retired.pop()
        {
            if chunk.capacity() > FREED_BYTES_PER_TURN {
                // The allocator shrinks such a large block in place.
                chunk.clear();
                chunk.shrink_to(chunk.capacity() - FREED_BYTES_PER_TURN);
                self.retired.push(chunk);
                break;
            }
            freed_bytes += chunk.capacity();
            if chunk.capacity() < BACKLOG_CHUNK_BYTES {
                self.freed += chunk.capacity();
            }
        }
        !self.retired.is_empty()
    }
}

/// Data waiting to be written to one client.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Full chunks of data for the client, oldest first.
    full: VecDeque<Chunk>,
    /// The buffer currently being appended to.
    tail: Vec<u8>,
    /// Number of bytes already written to the socket from the oldest buffer (`tail`, if `full` is
    /// empty).
    sent: usize,
    /// Number of bytes not yet written to the socket. Always equals the total length of all chunks
    /// minus `sent`.
    pending: usize,
    /// Whether recent output overflowed a small buffer, so that a large one should be used next.
    is_busy: bool,
}

impl Outbox {
    /// Returns the number of bytes that have not been written to the client's socket.
    #[inline]
    pub fn pending_bytes(&self) -> usize {
        self.pending
    }

    /// Returns the memory used by this outbox's buffers, in bytes.
    ///
    /// # Cost
    /// Visits all chunks.
    pub fn memory_bytes(&self) -> usize {
        let full = self.full.iter().map(Chunk::memory_bytes);
        full.sum::<usize>() + self.tail.capacity()
    }

    /// Queues `head` followed by `rest` for sending.
    ///
    /// # Cost
    /// Copies both slices. Allocates only if the pool is empty.
    #[inline]
    pub fn push(&mut self, pool: &mut ChunkPool, head: &[u8], rest: &[u8]) {
        self.pending += head.len() + rest.len();
        if self.tail.capacity() - self.tail.len() >= head.len() + rest.len() {
            self.tail.extend_from_slice(head);
            self.tail.extend_from_slice(rest);
        } else {
            self.push_to_new_chunk(pool, head, rest);
        }
    }

    /// Queues `<start><subject> <sid> <tail>`. An empty `sid` is left out with its blank.
    ///
    /// # Cost
    /// Like [`push`](Self::push).
    #[inline(never)]
    pub fn push_message(
        &mut self,
        pool: &mut ChunkPool,
        start: &[u8],
        subject: &[u8],
        sid: &[u8],
        tail: &[u8],
    ) {
        let len =
            start.len() + subject.len() + 1 + sid.len() + usize::from(!sid.is_empty()) + tail.len();
        if self.tail.capacity() - self.tail.len() < len && !self.take_small_buffer(pool, len) {
            let blank = &b" "[..sid.len().min(1)];
            return self.push_parts(pool, len, [start, subject, b" ", sid, blank, tail]);
        }
        self.pending += len;
        let out = &mut self.tail;
        // A copy of a few bytes is much faster if the compiler knows their number.
        match *start {
            [a, b, c, d] => out.extend_from_slice(&[a, b, c, d]),
            [a, b, c, d, e, f, g, h] => out.extend_from_slice(&[a, b, c, d, e, f, g, h]),
            _ => out.extend_from_slice(start),
        }
        out.extend_from_slice(subject);
        match *sid {
            [] => out.push(b' '),
            [a] => out.extend_from_slice(&[b' ', a, b' ']),
            [a, b] => out.extend_from_slice(&[b' ', a, b, b' ']),
            _ => {
                out.push(b' ');
                out.extend_from_slice(sid);
                out.push(b' ');
            }
        }
        out.extend_from_slice(tail);
    }

    /// Queues `parts`, which have `len` bytes and do not fit in the current buffer.
    #[inline(never)]
    fn push_parts(&mut self, pool: &mut ChunkPool, len: usize, parts: [&[u8]; 6]) {
        self.pending += len;
        for part in parts {
            self.push_across_chunks(pool, part);
        }
    }

    /// Takes a small buffer from the pool for the next `len` bytes. Returns `false` if they would
    /// not fit, if the outbox already has a buffer, or if its recent output needed a large one.
    #[inline(always)]
    fn take_small_buffer(&mut self, pool: &mut ChunkPool, len: usize) -> bool {
        let is_small = !self.is_busy && len <= SMALL_CHUNK_BYTES && self.tail.capacity() == 0;
        if is_small {
            self.tail = pool.take(SMALL_CHUNK_BYTES);
        }
        is_small
    }

    /// Appends a reference to `body`, leaving out its first `skipped` bytes.
    ///
    /// If more than half of the body is skipped, the rest is copied instead. A reference would keep
    /// the whole buffer allocated, although only the rest counts as pending data.
    pub fn push_shared(&mut self, pool: &mut ChunkPool, body: &Bytes, skipped: usize) {
        if skipped > body.len() / 2 {
            return self.push(pool, &body[skipped..], &[]);
        }
        let payload = body.slice(skipped..);
        let tail = std::mem::take(&mut self.tail);
        if tail.len() > tail.capacity() / 2 {
            self.full.push_back(Chunk::Pooled(tail));
        } else {
            // The buffer usually contains only the start of a line, so a copy needs less memory.
            pool.lent_bytes += tail.len();
            self.full
                .push_back(Chunk::Shared(Bytes::copy_from_slice(&tail)));
            pool.give_back(tail);
        }
        self.pending += payload.len();
        pool.lent_bytes += payload.len();
        self.full.push_back(Chunk::Shared(payload));
    }

    /// Appends data that does not fit in the current buffer. An empty outbox has no buffer, so its
    /// first message always takes this path.
    #[inline(never)]
    fn push_to_new_chunk(&mut self, pool: &mut ChunkPool, head: &[u8], rest: &[u8]) {
        if self.take_small_buffer(pool, head.len() + rest.len()) {
            self.tail.extend_from_slice(head);
            self.tail.extend_from_slice(rest);
        } else {
            self.push_across_chunks(pool, head);
            self.push_across_chunks(pool, rest);
        }
    }

    /// Queues every message in a [`Run`] for sending, prefixing each with `head`.
    ///
    /// # Cost
    /// Same as [`Run::append_to`]. Allocates only if the pool is empty.
    #[inline]
    pub fn push_run(&mut self, pool: &mut ChunkPool, head: &[u8], run: &Run<'_>) {
        let len = run.len_with(head.len());
        self.pending += len;
        self.is_busy |= len > SMALL_CHUNK_BYTES;
        let mut left = Some(*run);
        while let Some(run) = left {
            if let Some(fitting) = run.fitting(head.len(), self.tail.capacity() - self.tail.len()) {
                fitting.append_to(&mut self.tail, head);
                left = run.after(&fitting);
            } else {
                let first = run.first(1);
                self.push_across_chunks(pool, head);
                self.push_across_chunks(pool, first.span().0);
                left = run.after(&first);
            }
        }
    }

    #[inline(never)]
    fn push_across_chunks(&mut self, pool: &mut ChunkPool, mut bytes: &[u8]) {
        loop {
            let room = (self.tail.capacity() - self.tail.len()).min(bytes.len());
            let (now, later) = bytes.split_at(room);
            self.tail.extend_from_slice(now);
            if later.is_empty() {
                return;
            }
            bytes = later;
            let is_first = self.tail.capacity() == 0;
            let chunk_bytes = if self.full.len() >= BACKLOG_CHUNKS_MIN {
                BACKLOG_CHUNK_BYTES
            } else if self.is_busy || !is_first || bytes.len() > SMALL_CHUNK_BYTES {
                LARGE_CHUNK_BYTES
            } else {
                SMALL_CHUNK_BYTES
            };
            let chunk = pool.take(chunk_bytes);
            let filled = std::mem::replace(&mut self.tail, chunk);
            if !is_first {
                self.is_busy = true;
                self.full.push_back(Chunk::Pooled(filled));
            }
        }
    }

    /// Fills `slices` with the data to write to the socket next. Returns how many slices are used.
    #[inline]
    pub fn poll_transmit<'a>(&'a self, slices: &mut [IoSlice<'a>; SLICES_MAX]) -> usize {
        if self.full.is_empty() {
            slices[0] = IoSlice::new(&self.tail[self.sent..]);
            return usize::from(self.pending > 0);
        }
        let (mut count, mut skip, mut room) = (0, self.sent, TRANSMIT_BYTES_MAX);
        let chunks = self.full.iter().map(Deref::deref).chain([&self.tail[..]]);
        for chunk in chunks.take(SLICES_MAX) {
            let len = (chunk.len() - skip).min(room);
            if len > 0 {
                slices[count] = IoSlice::new(&chunk[skip..][..len]);
                count += 1;
            }
            (skip, room) = (0, room - len);
        }
        count
    }

    /// Consumes `bytes` bytes of pending data after a successful socket write.
    ///
    /// # Panics
    /// Panics if `bytes` exceeds the amount of pending data.
    pub fn handle_transmitted(&mut self, pool: &mut ChunkPool, bytes: usize) {
        assert!(bytes <= self.pending, "more written than there was");
        self.pending -= bytes;
        self.sent += bytes;
        while let Some(first) = self.full.front() {
            if self.sent < first.len() {
                return;
            }
            self.sent -= first.len();
            if let Some(chunk) = self.full.pop_front() {
                pool.release(chunk);
            }
        }
        if self.pending == 0 {
            self.is_busy =
                self.tail.capacity() >= LARGE_CHUNK_BYTES && self.tail.len() > SMALL_CHUNK_BYTES;
            self.sent = 0;
            pool.give_back(std::mem::take(&mut self.tail));
        }
    }

    /// Drops all data that has not been written to the client.
    pub fn clear(&mut self, pool: &mut ChunkPool) {
        for chunk in std::mem::take(&mut self.full) {
            pool.release(chunk);
        }
        pool.give_back(std::mem::take(&mut self.tail));
        self.sent = 0;
        self.pending = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{RunLens, RunShape};
    use proptest::prelude::*;

    fn drain(outbox: &mut Outbox, pool: &mut ChunkPool, at_most: usize) -> Vec<u8> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = outbox.poll_transmit(&mut slices);
        let mut bytes: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
        bytes.truncate(at_most);
        outbox.handle_transmitted(pool, bytes.len());
        bytes
    }

    #[test]
    fn idle_outbox_holds_no_chunk() {
        let (mut outbox, mut pool) = (Outbox::default(), ChunkPool::default());
        outbox.push(&mut pool, b"PO", b"NG\r\n");
        assert_eq!(drain(&mut outbox, &mut pool, usize::MAX), b"PONG\r\n");
        assert_eq!(outbox.tail.capacity(), 0);
        assert_eq!(pool.small.chunks.len(), 1);
    }

    #[test]
    fn given_back_chunks_are_freed_a_few_at_a_time() {
        let (mut outbox, mut pool) = (Outbox::default(), ChunkPool::default());
        let per_turn = FREED_BYTES_PER_TURN / BACKLOG_CHUNK_BYTES;
        let block = vec![7u8; BACKLOG_CHUNK_BYTES];
        for _ in 0..pool.backlog.chunks_max + per_turn + 10 {
            outbox.push(&mut pool, &block, &[]);
        }
        outbox.clear(&mut pool);
        assert_eq!(pool.backlog.chunks.len(), pool.backlog.chunks_max);
        assert!(pool.free_retired());
        assert!(!pool.free_retired());
    }

    #[test]
    fn unused_spare_chunks_are_freed() {
        let (mut outbox, mut pool) = (Outbox::default(), ChunkPool::default());
        let mut fill = |pool: &mut ChunkPool, chunks: usize| {
            outbox.push(pool, &vec![7u8; chunks * BACKLOG_CHUNK_BYTES], &[]);
            outbox.clear(pool);
        };
        fill(&mut pool, 16);
        pool.trim();
        // Chunks that are used in every round are kept. The others are freed.
        for _ in 0..20 {
            fill(&mut pool, 8);
            assert!(pool.trim());
        }
        assert_eq!((pool.large.chunks.len(), pool.backlog.chunks.len()), (5, 7));
        let mut calls = 1;
        while pool.trim() {
            calls += 1;
        }
        assert!(calls <= 8, "{calls}");
        while pool.free_retired() {}
        assert!(!pool.has_spares() && pool.retired.is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(gnatsd_tiers::cases(256)))]

        #[test]
        fn output_equals_input(
            steps in prop::collection::vec(
                (0..200_000usize, 0..300usize, 0..150_000usize, 1..200usize),
                1..40,
            )
        ) {
            let (mut outbox, mut pool) = (Outbox::default(), ChunkPool::default());
            let (mut want, mut got) = (Vec::new(), Vec::new());
            let mut next = 0u8;
            for (rest, head, take, count) in steps {
                let mut piece = |n: usize| -> Vec<u8> {
                    (0..n).map(|_| { next = next.wrapping_add(1); next }).collect()
                };
                let (head, rest) = (piece(head), piece(rest));
                let lens = RunLens::Equal { tail: rest.len() / count, body: 0 };
                if let Some(run) = Run::new(&rest, RunShape { count, gap: 0, lens }) {
                    outbox.push_run(&mut pool, &head, &run);
                    for (tail, _) in run.messages() {
                        want.extend_from_slice(&head);
                        want.extend_from_slice(tail);
                    }
                } else {
                    outbox.push(&mut pool, &head, &rest);
                    want.extend(head);
                    want.extend(rest);
                }
                got.extend(drain(&mut outbox, &mut pool, take));
                prop_assert_eq!(outbox.pending_bytes(), want.len() - got.len());
                prop_assert_eq!(outbox.memory_bytes(), pool.lent_bytes());
            }
            while outbox.pending_bytes() > 0 {
                got.extend(drain(&mut outbox, &mut pool, usize::MAX));
            }
            prop_assert_eq!(got, want);
        }
    }
}
