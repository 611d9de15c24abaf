//! The messages of one stream, in segments.
//!
//! A store keeps an [`Entry`] for each message, and a table of the subjects. The entries of a full
//! segment can be *evicted* to its index file, so every lookup may wait for the disk. The store has
//! no rules: the stream decides what is added and removed, and when it is written.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | adding and removing |
//! | `search.rs`, `gaps.rs` | finding and counting messages |
//! | `cache.rs` | loading and evicting entries |
//! | `read.rs` | reading the bytes of a message |
//! | `reader.rs` | searching and reading for consumers, which do not wait for the disk |
//! | `copies.rs` | keeping segments in memory for gets |
//! | `write.rs` | the store's part of a commit |
//! | `recover.rs` | the store's part of a recovery |
//! | `losses.rs` | messages that are lost, but may return |
//! | `suspects.rs` | the store's part of the scan for damage |
//! | `space.rs` | freeing the space of removed messages |
//! | `packing.rs` | choosing segments for compression |

mod backlogs;
mod cache;
mod copies;
mod gaps;
mod invariants;
mod losses;
mod packing;
mod read;
mod reader;
mod recover;
mod search;
mod segment;
mod space;
mod subjects;
mod suspects;
#[cfg(test)]
mod tests;
mod write;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::{fmt, io};

pub(crate) use self::backlogs::Backlog;
pub(crate) use self::gaps::Gaps;
use self::packing::PackingPlan;
use self::read::Window;
pub(crate) use self::reader::{Lookup, Reader};
use self::segment::{REMOVED, Segment};
use self::space::Space;
pub(crate) use self::subjects::{SubjectId, Subjects};
use crate::api::ApiError;
use crate::files::{Directory, SegmentName};
use crate::format::{
    Entry, FileKind, Flags, Losses, Record, Runs, SEGMENT_BYTES, Salt, Unpacker, Version,
};
use crate::interface::{CLOCK_STEP_MIN, Mutant, Nanos};
use crate::runtime::{Runtime, Share};
use crate::services::Services;

/// Number of subjects whose table fits the cache of a CPU.
const CACHED_SUBJECTS_MAX: usize = 4096;

/// Length at which a segment in memory is full. It is small because a removal frees no memory
/// until much of the segment is removed.
const MEMORY_SEGMENT_BYTES: usize = 512 << 10;

/// Reason for which an operation on a stream cannot go on. Only the turn of the stream resolves it.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The record with this sequence has a wrong checksum. The stream must remove the message.
    Damaged(u64),
    /// A file cannot be read, or does not have what it should. The stream must be loaded again.
    Disk(io::Error),
    /// A commit has failed. Its clients get this error, and the stream must be loaded again.
    Commit(Box<ApiError>),
}

impl Fault {
    pub(crate) fn commit(error: ApiError) -> Self {
        Self::Commit(Box::new(error))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Damaged(sequence) => write!(formatter, "message {sequence} is damaged"),
            Self::Disk(error) => error.fmt(formatter),
            Self::Commit(error) => error.fmt(formatter),
        }
    }
}

/// The messages of one stream.
pub(crate) struct Store {
    runtime: Rc<Runtime>,
    /// The files, or `None` for a stream in memory.
    directory: Option<Directory>,
    /// Whether sizes are those of a stream in memory. The replica of such a stream has files.
    counts_as_memory: bool,
    segments: VecDeque<Segment>,
    segment_bytes: usize,
    last_segment_number: u64,
    subjects: Subjects,
    messages: u64,
    bytes: u64,
    /// Lower bound for the sequences of all messages.
    floor: u64,
    last: u64,
    /// See [`predecessor`](Self::predecessor).
    predecessor: u64,
    /// Time of the last message. It goes back only if the clock has been set back.
    last_time: Nanos,
    /// Highest time of all messages so far.
    latest_time: Nanos,
    packing: PackingPlan,
    unpacker: Unpacker,
    /// Whether entries get their [`Entry::skip`], because the oldest of a subject is often needed.
    has_history: bool,
    /// Sequences that have been removed or skipped since the last batch of the journal.
    removed: Vec<Range<u64>>,
    losses: Losses,
    /// Whether `losses` has changed since the last batch of the journal.
    has_new_losses: bool,
    /// Messages that the scan for damage has missed in their file, until they are read.
    suspects: RefCell<Runs>,
    unwritten_bytes: usize,
    /// Buffer of the last commit, for the next one.
    spare: Vec<u8>,
    /// The payload that has been decompressed from Snappy last.
    payload: Vec<u8>,
    window: Window,
    /// This store's part of the entries in the cache.
    cached: Share,
    /// This store's part of the bytes in copies of segments.
    copied: Share,
    /// An empty part of the bytes that all consumers have read ahead.
    windows: Share,
    space: Space,
}

impl Store {
    pub(crate) fn new(services: &Services, directory: Option<Directory>) -> Self {
        let runtime = services.runtime().clone();
        Self {
            segment_bytes: runtime.scaled(if directory.is_some() {
                SEGMENT_BYTES
            } else {
                MEMORY_SEGMENT_BYTES
            }),
            runtime,
            counts_as_memory: directory.is_none(),
            directory,
            segments: VecDeque::new(),
            last_segment_number: 0,
            subjects: Subjects::default(),
            messages: 0,
            bytes: 0,
            floor: 1,
            last: 0,
            predecessor: 0,
            last_time: 0,
            latest_time: 0,
            packing: PackingPlan::default(),
            unpacker: Unpacker::default(),
            has_history: false,
            removed: Vec::new(),
            losses: Losses::default(),
            has_new_losses: false,
            suspects: RefCell::default(),
            unwritten_bytes: 0,
            spare: Vec::new(),
            payload: Vec::new(),
            window: Window::default(),
            cached: services.cache_share(),
            copied: services.copy_share(),
            windows: services.window_share(),
            space: Space::default(),
        }
    }

    /// Sets whether full segments are compressed, and whether subjects keep a limited history.
    pub(crate) fn configure(&mut self, is_compressed: bool, has_history: bool) {
        self.set_compressed(is_compressed && self.directory.is_some());
        self.has_history = has_history;
    }

    pub(crate) fn directory(&self) -> Option<&Directory> {
        self.directory.as_ref()
    }

    /// Lets the messages have the sizes that they would have in memory.
    pub(crate) fn count_as_memory(&mut self) {
        self.counts_as_memory = true;
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.directory.as_ref().is_some_and(Directory::is_replica)
    }

    /// Returns the segments that have messages, each with its last sequence.
    pub(crate) fn layout(&self) -> Vec<(SegmentName, u64)> {
        self.segments
            .iter()
            .filter(|it| it.live_bytes > 0)
            .map(|it| (it.name, it.last))
            .collect()
    }

    /// See [`Runtime::mutant`].
    pub(crate) fn mutant(&self) -> Option<Mutant> {
        self.runtime.mutant()
    }

    fn salt(&self) -> Salt {
        self.directory
            .as_ref()
            .map(Directory::salt)
            .unwrap_or_default()
    }

    pub(crate) fn subjects(&self) -> &Subjects {
        &self.subjects
    }

    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Returns the sum of the [sizes](Self::size) of all messages.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the highest sequence that has been used.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Returns the sequence that the subject of the newest message had before it, if that subject
    /// has other messages. The message with this sequence may be removed.
    pub(crate) fn predecessor(&self, newest: &Entry) -> Option<u64> {
        (self.subjects.get(newest.subject).count > 1).then_some(self.predecessor)
    }

    pub(crate) fn last_time(&self) -> Nanos {
        self.last_time
    }

    /// Returns the time for a new message. It is after that of the last one, unless the clock has
    /// been set back since.
    #[inline]
    pub(crate) fn next_time(&self) -> Nanos {
        let now = self.runtime.time_of_day();
        if self.last_time.saturating_sub(now) > CLOCK_STEP_MIN {
            return now;
        }
        now.max(self.last_time.saturating_add(1))
    }

    /// Notes the time of the newest message.
    #[inline]
    fn note_time(&mut self, time: Nanos) {
        if time > self.last_time || self.last_time.saturating_sub(time) > CLOCK_STEP_MIN {
            self.last_time = time;
        }
    }

    /// Returns the size of a message as nats-server counts it, from the length of its record.
    pub(crate) fn size(&self, length: usize, has_headers: bool) -> u64 {
        let not_counted = if self.counts_as_memory {
            14 + 4 * usize::from(has_headers)
        } else {
            0
        };
        (length - not_counted) as u64
    }

    pub(crate) fn size_of(&self, entry: &Entry) -> u64 {
        self.size(entry.length as usize, entry.flags.has(Flags::HEADERS))
    }

    /// Uses up all sequences to `last` without messages. A `time` of 0 means that it is unknown.
    pub(crate) fn skip_to(&mut self, last: u64, time: Nanos) {
        if last > self.last {
            self.note_removed(self.last + 1..last + 1);
            self.last = last;
        }
        if time != 0 {
            self.note_time(time);
        }
    }

    /// Brings the subjects of the next records into the CPU's cache, if they may not be there.
    pub(crate) fn preload_subjects(&self, records: &[Record]) {
        if records.len() > 4 && self.subjects.count() > CACHED_SUBJECTS_MAX {
            self.subjects.find_all(records.iter().map(|it| it.subject));
        }
    }

    /// Appends a message whose sequence is above the last one.
    pub(crate) fn append(&mut self, record: Record) -> Entry {
        assert!(record.sequence > self.last, "a sequence is used again");
        self.skip_to(record.sequence - 1, 0);
        if self.segments.back().is_none_or(|segment| segment.is_sealed) {
            let name = self.next_name(record.sequence);
            self.segments.push_back(self.new_segment(name));
        }
        let salt = self.salt();
        let is_in_files = self.directory.is_some();
        let segment = self.segments.back_mut().expect("a segment is open");
        if segment.unwritten.capacity() == 0 {
            segment.unwritten = std::mem::take(&mut self.spare);
        }
        if segment.end == 0 {
            segment
                .unwritten
                .extend(FileKind::Segment.head(Version::One));
            segment.end = segment.unwritten.len();
        }
        record.encode(salt, &mut segment.unwritten);
        let entry = Entry {
            sequence: record.sequence,
            time: record.time,
            offset: segment.end as u32,
            length: record.length() as u32,
            subject: self.subjects.intern(record.subject),
            flags: record.flags.indexed() | Flags::HEADERS.when(!record.headers.is_empty()),
            skip: [0; 3],
        };
        segment.end += record.length();
        segment.total_bytes += record.length();
        let is_full = segment.end >= self.segment_bytes && !record.flags.has(Flags::NEEDS_NEXT);
        self.unwritten_bytes += if is_in_files { record.length() } else { 0 };
        self.add(entry);
        if is_full {
            self.packing.set_paused(false);
            self.seal();
        }
        entry
    }

    fn next_name(&mut self, first: u64) -> SegmentName {
        self.last_segment_number = self.last_segment_number.wrapping_add(1);
        SegmentName {
            first,
            number: self.last_segment_number,
        }
    }

    fn new_segment(&self, name: SegmentName) -> Segment {
        let path = self
            .directory
            .as_ref()
            .map(|directory| directory.segment(name))
            .unwrap_or_default();
        Segment {
            last: self.last,
            last_time: self.latest_time,
            ..Segment::new(name, path.into())
        }
    }

    /// Seals the last segment, so that the next message starts a new one.
    pub(crate) fn seal(&mut self) {
        if let Some(segment) = self
            .segments
            .back_mut()
            .filter(|segment| !segment.is_sealed)
        {
            segment.is_sealed = true;
            segment.entries.shrink_to_fit();
            if self.directory.is_none() {
                segment.unwritten.shrink_to_fit();
            }
            self.space.request();
            self.evict(None);
        }
    }

    /// Adds a message to the last segment.
    #[inline]
    fn add(&mut self, entry: Entry) {
        self.count_message(&entry);
        let segment = self.segments.back_mut().expect("a segment is open");
        segment.last = entry.sequence;
        segment.entries.push(entry);
    }

    /// Counts a message of the last segment.
    #[inline(always)]
    fn count_message(&mut self, entry: &Entry) {
        let subject = self.subjects.get_mut(entry.subject);
        let previous = std::mem::replace(&mut subject.last, entry.sequence);
        self.predecessor = previous;
        subject.count += 1;
        if subject.count == 1 {
            subject.first = entry.sequence;
        } else if self.has_history
            && let Some(before) = self.resident_mut(previous)
        {
            let [a, b, c, ..] = (entry.sequence - previous - 1).min(0xff_ffff).to_le_bytes();
            before.skip = [a, b, c];
        }
        self.messages += 1;
        self.bytes += self.size_of(entry);
        self.last = entry.sequence;
        self.note_time(entry.time);
        self.latest_time = self.latest_time.max(entry.time);
        let segment = self.segments.back_mut().expect("a segment is open");
        // The search by time needs rising values, also across a correction of the clock.
        segment.last_time = self.latest_time;
        segment.live_bytes += entry.length as usize;
    }

    /// Adds sequences to the removals of the next batch of the journal.
    pub(crate) fn note_removed(&mut self, run: Range<u64>) {
        match self.removed.last_mut() {
            _ if self.directory.is_none() => {}
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.removed.push(run),
        }
    }

    /// Removes the message that the last search has returned.
    pub(crate) fn remove(&mut self, entry: &Entry) {
        let place = self.segment_of(entry.sequence);
        let segment = &mut self.segments[place];
        let position = segment.position(entry.sequence);
        let was_sparse = segment.is_sparse();
        let stored = &mut segment.entries[position];
        assert!(stored.sequence == entry.sequence && stored.subject == entry.subject);
        stored.subject = REMOVED;
        let [a, b, c] = stored.skip;
        segment.live_bytes -= entry.length as usize;
        if segment.is_sealed && (segment.live_bytes == 0 || segment.is_sparse() != was_sparse) {
            self.space.request();
        }
        self.messages -= 1;
        self.bytes -= self.size_of(entry);
        self.floor += u64::from(self.floor == entry.sequence);
        self.note_removed(entry.sequence..entry.sequence + 1);
        let subject = self.subjects.get_mut(entry.subject);
        subject.count -= 1;
        if subject.count == 0 {
            self.subjects.release(entry.subject);
        } else if subject.count == 1
            && subject.last == self.last
            && entry.sequence != self.last
            && self.has_last()
        {
            self.subjects.get_mut(entry.subject).first = self.last;
        } else if self.subjects.get(entry.subject).first == entry.sequence {
            self.subjects.get_mut(entry.subject).first +=
                1 + u64::from(u32::from_le_bytes([a, b, c, 0]));
        }
    }

    /// Returns `true` only if the message with the last sequence exists.
    fn has_last(&self) -> bool {
        let entry = self
            .segments
            .back()
            .and_then(|segment| segment.entries.last());
        entry.is_some_and(|entry| entry.sequence == self.last && entry.subject != REMOVED)
    }

    /// Removes all messages without visiting them.
    pub(crate) fn clear(&mut self) {
        for segment in &mut self.segments {
            segment.entries = Vec::new();
            segment.evicted = None;
            segment.live_bytes = 0;
            segment.is_doubtful = false;
        }
        self.note_removed(self.floor..self.last + 1);
        self.remove_lost_below(u64::MAX);
        self.has_new_losses |= !std::mem::take(&mut self.losses.abandoned).is_empty();
        self.subjects = Subjects::default();
        self.messages = 0;
        self.bytes = 0;
        self.floor = self.last + 1;
        self.seal();
        self.space.request();
    }

    /// Returns the index of the first segment that can have this sequence or a later one.
    #[inline]
    fn segment_of(&self, sequence: u64) -> usize {
        self.segments
            .partition_point(|segment| segment.last < sequence)
    }

    /// Returns the entry of a sequence if it is in memory.
    fn resident_mut(&mut self, sequence: u64) -> Option<&mut Entry> {
        let segment = self.segments.get_mut(self.segment_of(sequence))?;
        let position = segment.position(sequence);
        segment
            .entries
            .get_mut(position)
            .filter(|entry| entry.sequence == sequence)
    }
}
