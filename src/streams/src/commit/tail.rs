//! Where the next batch of a journal is written.
//!
//! A batch has a page of zeros between its two copies. The following batches put their first
//! copies into these zeros, and append only their second ones.

use std::ops::Range;

use crate::files::JournalWrite;
use crate::format::{Batch, PAGE_BYTES, Salt};
use crate::runtime::Runtime;

/// The end of a journal.
#[derive(Default)]
pub(crate) struct Tail {
    /// Number of the last batch.
    number: u64,
    length: u64,
    /// The zeros that can still take first copies.
    free: Range<u64>,
}

impl Tail {
    /// Starts behind the batch with this number, in a file of `length` bytes.
    pub(crate) fn new(number: u64, length: u64) -> Self {
        Self {
            number,
            length,
            free: 0..0,
        }
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the write for the next batch, and moves behind it.
    pub(crate) fn append(&mut self, batch: &Batch, salt: Salt, runtime: &Runtime) -> JournalWrite {
        const PAGE: u64 = PAGE_BYTES as u64;
        self.number += 1;
        let mut write = JournalWrite {
            offset: self.length,
            data: Vec::new(),
            number: self.number,
            first_copy: None,
        };
        // The second copy of a snapshot stays the first record if the start of the file is lost.
        if self.number > 1 && !batch.is_dense {
            write.data = batch.record(self.number, salt);
            let bytes = write.data.len() as u64;
            let end = self.free.start + bytes;
            if end <= self.free.end && runtime.page_end(end - 1) <= self.length {
                write.first_copy = Some(std::mem::replace(&mut self.free.start, end));
            } else {
                self.free = self.length + bytes..self.length + bytes + PAGE;
            }
        }
        if write.first_copy.is_none() {
            write.data = batch.encode(self.number, salt);
        }
        self.length += write.data.len() as u64;
        write
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Journal;
    use crate::simulated::Random;

    /// Returns a journal with `count` batches, each with a source whose key has a random length.
    fn journal(count: u64, key_bytes_max: usize) -> Vec<u8> {
        let mut random = Random::new(count);
        let account = crate::services::test_support::account_on("n0", 1);
        let mut tail = Tail::default();
        let mut file = Vec::new();
        for number in 0..count {
            let mut batch = Batch::default();
            batch.source(
                &format!("{number}{}", "x".repeat(random.index(key_bytes_max))),
                1,
            );
            let write = tail.append(&batch, Salt(7), account.runtime());
            if let Some(offset) = write.first_copy {
                file[offset as usize..][..write.data.len()].copy_from_slice(&write.data);
            }
            file.extend(write.data);
        }
        file
    }

    #[test]
    fn no_lost_sector_or_page_takes_a_batch() {
        for (count, key_bytes_max) in [(200, 40), (60, 900), (30, 5000)] {
            let file = journal(count, key_bytes_max);
            assert!(!Journal::decode(&file, Salt(7)).unwrap().has_flaws);
            for size in [512, PAGE_BYTES] {
                for block in 0..file.len().div_ceil(size) {
                    let mut damaged = file.clone();
                    damaged.chunks_mut(size).nth(block).unwrap().fill(0);
                    let found = Journal::decode(&damaged, Salt(7)).unwrap();
                    assert_eq!(
                        (found.sources.len() as u64, found.missing_batches),
                        (count, 0)
                    );
                }
            }
        }
    }

    #[test]
    fn small_batches_share_their_pages() {
        assert!(journal(1000, 40).len() < 140 * 1000);
    }

    #[test]
    fn batch_of_a_failed_sync_is_ignored_in_both_places() {
        let found = Journal::decode_below(&journal(10, 40), Salt(7), 10).unwrap();
        assert_eq!(found.sources.len(), 9);
    }
}
