//! Queue that is stored in chunks. It grows without copying its entries, and frees its memory when
//! it becomes empty.

use std::collections::VecDeque;

/// Number of entries in a chunk of a [`ChunkedQueue`].
const CHUNK_LEN: usize = 4096;
/// Maximum capacity that an empty queue keeps, in entries.
const CAPACITY_KEPT: usize = 64;

/// First-in, first-out queue that is stored in chunks.
#[derive(Debug)]
pub(super) struct ChunkedQueue<T> {
    /// Chunks of queue entries. All except the last one are full.
    chunks: VecDeque<Vec<T>>,
    /// Number of entries already popped from the first chunk.
    taken: usize,
}

impl<T> Default for ChunkedQueue<T> {
    fn default() -> Self {
        Self {
            chunks: VecDeque::new(),
            taken: 0,
        }
    }
}

impl<T: Copy> ChunkedQueue<T> {
    /// Returns the number of entries in the queue.
    pub(super) fn len(&self) -> usize {
        let last = self.chunks.back().map_or(0, Vec::len);
        self.chunks.len().saturating_sub(1) * CHUNK_LEN + last - self.taken
    }

    pub(super) fn push(&mut self, entry: T) {
        match self.chunks.back_mut() {
            Some(chunk) if chunk.len() < CHUNK_LEN => chunk.push(entry),
            _ => self.chunks.push_back(vec![entry]),
        }
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let is_last = self.chunks.len() == 1;
        let chunk = self.chunks.front_mut()?;
        let entry = *chunk.get(self.taken)?;
        self.taken += 1;
        if self.taken == chunk.len() {
            self.taken = 0;
            if is_last {
                chunk.clear();
                chunk.shrink_to(CAPACITY_KEPT);
                self.chunks.shrink_to(1);
            } else {
                self.chunks.pop_front();
            }
        }
        Some(entry)
    }

    /// Returns the queue's heap usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let entries: usize = self.chunks.iter().map(Vec::capacity).sum();
        entries * size_of::<T>() + self.chunks.capacity() * size_of::<Vec<T>>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_first_in_first_out_and_frees_memory() {
        let mut queue = ChunkedQueue::default();
        assert_eq!((queue.pop(), queue.len()), (None, 0));
        let (mut pushed, mut popped) = (0_u32, 0_u32);
        for (pushes, pops) in [(1, 1), (10_000, 3_000), (2_000, 4_096), (5_000, 9_904)] {
            for _ in 0..pushes {
                queue.push(pushed);
                pushed += 1;
            }
            for _ in 0..pops {
                assert_eq!(queue.pop(), Some(popped));
                popped += 1;
            }
            assert_eq!(queue.len(), (pushed - popped) as usize);
        }
        assert_eq!((queue.pop(), queue.len()), (None, 0));
        assert!(queue.bytes() < 1024, "{} bytes are left", queue.bytes());
    }
}
