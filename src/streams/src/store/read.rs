//! Reading messages: from memory, or through one buffer from the page cache of the system.

use super::{Fault, Store};
use crate::files::{self, SegmentName};
use crate::format::{Entry, Flags, Record};

/// Most bytes that are read ahead.
const WINDOW_BYTES_MAX: usize = 128 << 10;

/// Largest jump after which reads still count as consecutive.
const JUMP_BYTES_MAX: usize = 4096;

/// The bytes that were read last. The window grows while reads are consecutive.
#[derive(Default)]
pub(super) struct Window {
    /// The whole name counts, because a restored file can have the number of another one.
    segment: Option<SegmentName>,
    start: usize,
    length: usize,
    buffer: Vec<u8>,
}

impl Window {
    fn from(&self, offset: usize) -> &[u8] {
        self.buffer[..self.length]
            .get(offset - self.start..)
            .unwrap_or_default()
    }
}

impl Store {
    /// Returns a message. One that comes from a file is verified.
    pub(crate) async fn read(&mut self, entry: &Entry) -> Result<Record<'_>, Fault> {
        let (place, offset) = (self.segment_of(entry.sequence), entry.offset as usize);
        let (segment, window) = (&self.segments[place], &self.window);
        let end = segment.written_end().min(offset + entry.length as usize);
        let is_in_window = window.segment == Some(segment.name)
            && window.start <= offset
            && end <= window.start + window.length;
        let is_copied = segment.is_copied(entry);
        if offset < end && !is_copied && !is_in_window && !self.fill_window(place, offset, end) {
            Box::pin(self.fill_window_from_disk(place)).await?;
        }
        let segment = &self.segments[place];
        let record = match segment.buffered(offset) {
            Some(bytes) => Record::decode_unverified(bytes),
            None if is_copied => Record::decode(&segment.copy[offset..], self.salt()),
            None => Record::decode(self.window.from(offset), self.salt()),
        };
        match record.filter(|record| record.sequence == entry.sequence) {
            Some(record) if !record.flags.has(Flags::COMPRESSED) => Ok(record),
            Some(record) if record.decompress(&mut self.payload) => Ok(Record {
                payload: &self.payload,
                ..record
            }),
            _ => Err(Fault::Damaged(entry.sequence)),
        }
    }

    /// Moves the window to `start`. Returns whether the page cache had the bytes up to `end`.
    fn fill_window(&mut self, place: usize, start: usize, end: usize) -> bool {
        let (segment, window) = (&self.segments[place], &mut self.window);
        let is_consecutive = window.segment == Some(segment.name)
            && (window.start..=window.start + window.length + JUMP_BYTES_MAX).contains(&start);
        let ahead = if is_consecutive {
            (8 * window.length).min(WINDOW_BYTES_MAX)
        } else {
            0
        };
        let length = ahead.clamp(end - start, segment.written_end() - start);
        if window.buffer.len() < length {
            window.buffer = vec![0; length];
        }
        let count =
            self.runtime
                .read_if_cached(&segment.path, start as u64, &mut window.buffer[..length]);
        let is_enough = count >= end - start;
        window.segment = Some(segment.name);
        window.start = start;
        window.length = if is_enough { count } else { length };
        is_enough
    }

    async fn fill_window_from_disk(&mut self, place: usize) -> Result<(), Fault> {
        let (path, mut window) = (
            self.segments[place].path.clone(),
            std::mem::take(&mut self.window),
        );
        let directory = self.directory.clone().expect("only files are read");
        let job = self.runtime.spawn(move |disk| {
            // An unreadable page becomes zeros, so its messages fail their checksums.
            let buffer = &mut window.buffer[..window.length];
            window.length =
                files::read_around(disk, &directory, &path, window.start as u64, buffer)?.count;
            Ok(window)
        });
        self.window = job.wait().await.map_err(Fault::Disk)?;
        Ok(())
    }
}
