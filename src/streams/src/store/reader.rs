//! Reading for a consumer, without letting the stream wait for the disk.
//!
//! A consumer uses what is in memory or in the page cache. For anything else it starts a job, and
//! goes on when that has ended. The job brings the entries of the segment together with the bytes
//! of the message, so the consumer makes progress however small the caches are.

use std::io;
use std::sync::Arc;

use super::read::{WINDOW_BYTES_MAX, Window};
use super::{Fault, Gaps, Store};
use crate::files::{self, FoundSegment, SegmentName, Trust};
use crate::format::{Entry, Record};
use crate::interface::Disk;
use crate::runtime::{Job, Share};
use crate::subjects::Filter;

/// Most bytes in the windows of all consumers. Beyond it, a job reads only one message.
const READ_AHEAD_BYTES_MAX: usize = 32 << 20;

/// Result of a search that does not wait for the disk.
pub(crate) enum Lookup {
    Found(Entry),
    /// There is no such message.
    Absent,
    /// The search can go on at this sequence after a [`Store::fetch`].
    Evicted(u64),
}

/// Result of the job of a [`Reader`].
struct Fetched {
    segment: SegmentName,
    /// The index of the segment if its entries were evicted, and the bytes.
    result: io::Result<(Option<FoundSegment>, Window)>,
    /// The job counts against the limit of its stream until its result is used or dropped.
    _permit: Arc<()>,
}

/// The disk job of one consumer, and the bytes that its last job has read.
#[derive(Default)]
pub(crate) struct Reader {
    job: Option<Job<Fetched>>,
    window: Option<Box<(Window, Share)>>,
}

impl Reader {
    /// Returns whether the result of a job has not been [collected](Store::collect) yet.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.job.is_some()
    }

    /// Frees the bytes that have been read ahead.
    pub(crate) fn rest(&mut self) {
        self.window = None;
    }

    /// Frees the bytes if they end with a message that has been delivered.
    #[inline]
    pub(crate) fn pass(&mut self, entry: &Entry) {
        self.window.take_if(|it| it.0.ends_with(entry));
    }
}

impl Store {
    /// Works like [`entry`](Self::entry), but does not wait.
    pub(crate) fn try_entry(&mut self, sequence: u64) -> Lookup {
        match self.resident(sequence) {
            Some(entry) => Lookup::Found(entry),
            None if self.is_evicted(self.segment_of(sequence)) => Lookup::Evicted(sequence),
            None => Lookup::Absent,
        }
    }

    fn is_evicted(&self, place: usize) -> bool {
        let segment = self.segments.get(place);
        segment.is_some_and(|it| it.live_bytes > 0 && it.evicted.is_some())
    }

    /// Works like [`next_between`](Self::next_between), but does not wait for the disk.
    pub(crate) async fn try_next(
        &mut self,
        mut from: u64,
        filter: &Filter,
        gaps: &mut Gaps,
    ) -> Result<Lookup, Fault> {
        if let Some(entry) = self.resident_match(from, filter) {
            return Ok(Lookup::Found(entry));
        }
        from = from.max(self.lowest_match(filter));
        loop {
            let (start, end) = gaps.next_span(from).into_inner();
            let place = self.segment_of(start);
            if place == self.segments.len() {
                return Ok(Lookup::Absent);
            } else if self.is_evicted(place) {
                return Ok(Lookup::Evicted(start));
            }
            let end = end.min(self.segments[place].last);
            if let Some(entry) = self.next_within(start..=end, filter).await? {
                return Ok(Lookup::Found(entry));
            }
            from = end + 1;
        }
    }

    /// Works like [`read`](Self::read), but returns `None` if that would need the disk.
    #[inline]
    pub(crate) fn try_read<'a>(
        &'a mut self,
        entry: &Entry,
        reader: &'a Reader,
    ) -> Result<Option<Record<'a>>, Fault> {
        let place = self.segment_of(entry.sequence);
        let own = reader.window.as_ref().map(|it| &it.0);
        let own = own.filter(|window| window.has(&self.segments[place], entry));
        if self.segments[place].lacks_dictionary()
            || (own.is_none() && !self.prepare_read(place, entry))
        {
            return Ok(None);
        }
        self.decode(place, entry, own).map(Some)
    }

    /// Starts the job that reads the first message from `sequence` on, and what follows it.
    ///
    /// A search or a read must just have stopped at that sequence.
    pub(crate) fn fetch(&mut self, sequence: u64, reader: &mut Reader, permit: Arc<()>) {
        reader.window = None;
        let directory = self.directory.clone().expect("only files are read");
        let known = self.resident(sequence);
        let segment = &self.segments[self.segment_of(sequence)];
        let name = segment.name;
        let path = segment.path.clone();
        let written_end = segment.written_end();
        let has_room = self.windows.others() < self.runtime.scaled(READ_AHEAD_BYTES_MAX) as u64;
        let ahead = self
            .runtime
            .scaled(if has_room { WINDOW_BYTES_MAX } else { 0 });
        let read = move |disk: &dyn Disk| {
            let mut index = None;
            let mut first = known;
            if known.is_none() {
                let entries = &index
                    .insert(files::list_segment(
                        disk,
                        &directory,
                        name,
                        Trust::AsTheyAre,
                    )?)
                    .listing
                    .entries;
                first = entries.iter().find(|it| it.sequence >= sequence).copied();
            }
            let start = first.map_or(0, |it| it.offset as usize);
            let length = first.map_or(0, |it| ahead.max(it.length as usize));
            let mut window = Window::default();
            window.move_to(name, start, length.min(written_end.saturating_sub(start)));
            window.fill(disk, &directory, &path)?;
            Ok((index, window))
        };
        reader.job = Some(self.runtime.spawn(move |disk| Fetched {
            segment: name,
            result: read(disk),
            _permit: permit,
        }));
    }

    /// Uses the result of a reader's job if that has ended.
    pub(crate) fn collect(&mut self, reader: &mut Reader) -> Result<(), Fault> {
        let Some(fetched) = reader.job.as_ref().and_then(Job::take) else {
            return Ok(());
        };
        reader.job = None;
        // A purge or a rewrite may have removed the file meanwhile, so an error means nothing then.
        let Some(place) = self
            .segments
            .iter()
            .position(|it| it.name == fetched.segment)
        else {
            return Ok(());
        };
        let (index, window) = fetched.result.map_err(Fault::Disk)?;
        if let Some(index) = index.filter(|_| self.is_evicted(place)) {
            self.set_entries(place, index)?;
        }
        let share = self.windows.sibling();
        share.set(window.bytes() as u64);
        reader.window = Some(Box::new((window, share)));
        Ok(())
    }
}
