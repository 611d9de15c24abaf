//! Reading messages: from memory, or through one buffer from the page cache of the system.

use std::io;

use super::segment::Segment;
use super::{Fault, Store};
use crate::api::ApiError;
use crate::files::{self, Directory, SegmentName};
use crate::format::{Entry, Flags, Packing, Record};
use crate::interface::Disk;
use crate::runtime::Job;

/// Most bytes that are read ahead.
pub(super) const WINDOW_BYTES_MAX: usize = 128 << 10;

/// Largest jump after which reads still count as consecutive.
const JUMP_BYTES_MAX: usize = 4096;

/// Work to unpack a message, apart from that for its bytes.
const UNPACK_WORK: usize = 50;

/// Consecutive bytes of one segment.
#[derive(Default)]
pub(super) struct Window {
    /// The whole name counts, because a restored file can have the number of another one.
    segment: Option<SegmentName>,
    start: usize,
    length: usize,
    buffer: Vec<u8>,
}

impl Window {
    /// Returns the bytes of memory that the window takes.
    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns whether the window has all that the file of a segment has of a message.
    #[inline]
    pub(super) fn has(&self, segment: &Segment, entry: &Entry) -> bool {
        let offset = entry.offset as usize;
        let end = segment.written_end().min(offset + entry.length as usize);
        self.segment == Some(segment.name)
            && (self.start..end).contains(&offset)
            && end <= self.start + self.length
    }

    /// Returns whether no further message in the segment of `entry` starts within the window.
    #[inline]
    pub(super) fn ends_with(&self, entry: &Entry) -> bool {
        entry.offset as usize + entry.length as usize >= self.start + self.length
    }

    /// Places the window. Its bytes must then be read.
    pub(super) fn move_to(&mut self, segment: SegmentName, start: usize, length: usize) {
        if self.buffer.len() < length {
            self.buffer = vec![0; length];
        }
        self.segment = Some(segment);
        self.start = start;
        self.length = length;
    }

    /// Reads the bytes of the window. This blocks.
    pub(super) fn fill(
        &mut self,
        disk: &dyn Disk,
        directory: &Directory,
        path: &str,
    ) -> io::Result<()> {
        // An unreadable page and a missing end become zeros, so their messages fail the checksum.
        let buffer = &mut self.buffer[..self.length];
        let count = files::read_around(disk, directory, path, self.start as u64, buffer)?.count;
        buffer[count..].fill(0);
        Ok(())
    }

    fn from(&self, offset: usize) -> &[u8] {
        self.buffer[..self.length]
            .get(offset.wrapping_sub(self.start)..)
            .unwrap_or_default()
    }
}

impl Store {
    /// Returns a message. One that comes from a file is verified.
    pub(crate) async fn read(&mut self, entry: &Entry) -> Result<Record<'_>, Fault> {
        let place = self.segment_of(entry.sequence);
        if self.segments[place].lacks_dictionary() {
            Box::pin(self.load_entries(place)).await?;
        }
        if !self.prepare_read(place, entry) {
            Box::pin(self.fill_window_from_disk(place)).await?;
        }
        self.decode(place, entry, None)
    }

    /// Returns whether a message is in memory, after it was taken from the page cache if necessary.
    #[inline]
    pub(super) fn prepare_read(&mut self, place: usize, entry: &Entry) -> bool {
        let segment = &self.segments[place];
        entry.offset as usize >= segment.written_end()
            || segment.is_copied(entry)
            || self.window.has(segment, entry)
            || self.fill_window(place, entry)
    }

    /// Returns a message that is in memory. `window` replaces the window of the store.
    #[inline]
    pub(super) fn decode<'a>(
        &'a mut self,
        place: usize,
        entry: &Entry,
        window: Option<&'a Window>,
    ) -> Result<Record<'a>, Fault> {
        let segment = &self.segments[place];
        let offset = entry.offset as usize;
        let record = match segment.buffered(offset) {
            Some(bytes) => Record::decode_unverified(bytes),
            None => {
                let salt = self.salt();
                let bytes = match segment.is_copied(entry) {
                    true => &segment.copy[offset..],
                    false => window.unwrap_or(&self.window).from(offset),
                };
                match segment.packing {
                    Packing::Packed => {
                        self.runtime.charge(UNPACK_WORK + entry.length as usize / 4);
                        self.unpacker
                            .decode(bytes, segment.dictionary.as_ref(), salt)
                    }
                    _ => Record::decode(bytes, salt),
                }
            }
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

    /// Moves the window to a message. Returns whether the page cache had all of that message.
    ///
    /// The window grows while reads are consecutive.
    fn fill_window(&mut self, place: usize, entry: &Entry) -> bool {
        let segment = &self.segments[place];
        let window = &mut self.window;
        let start = entry.offset as usize;
        let available = segment.written_end() - start;
        let needed = available.min(entry.length as usize);
        let is_consecutive = window.segment == Some(segment.name)
            && (window.start..=window.start + window.length + JUMP_BYTES_MAX).contains(&start);
        let ahead = if is_consecutive {
            (8 * window.length).min(WINDOW_BYTES_MAX)
        } else {
            0
        };
        window.move_to(segment.name, start, ahead.clamp(needed, available));
        let buffer = &mut window.buffer[..window.length];
        let count = self
            .runtime
            .read_if_cached(&segment.path, start as u64, buffer);
        if count < needed {
            // The window keeps its place for a job, but has no valid bytes.
            window.segment = None;
            return false;
        }
        window.length = count;
        true
    }

    /// Waits for a job that reads, unless the reign of the stream ends first.
    pub(super) async fn await_read<T: 'static>(&self, job: Job<io::Result<T>>) -> Result<T, Fault> {
        match self.runtime.await_read(job).await {
            Some(result) => result.map_err(Fault::Disk),
            None => Err(Fault::commit(ApiError::TEMPORARILY_UNAVAILABLE)),
        }
    }

    /// Lets a job read the window that [`fill_window`](Self::fill_window) has placed.
    async fn fill_window_from_disk(&mut self, place: usize) -> Result<(), Fault> {
        let directory = self.directory.clone().expect("only files are read");
        let path = self.segments[place].path.clone();
        let mut window = std::mem::take(&mut self.window);
        window.segment = Some(self.segments[place].name);
        let job = self
            .runtime
            .spawn(move |disk| window.fill(disk, &directory, &path).map(|()| window));
        self.window = self.await_read(job).await?;
        Ok(())
    }
}
