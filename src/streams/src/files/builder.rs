//! Writing the directory of a new stream, which appears completely or not at all.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::Rollbacks;
use super::definition::{ConsumerDefinition, StreamDefinition};
use super::directory::{Directory, ROOT, SegmentName};
use super::rewrite::save_index;
use crate::api::Compression;
use crate::api::PublishHeaders;
use crate::format::{
    Batch, Death, FileKind, GAIN_BYTES_MIN, Packer, Packing, Position, Record, RemovedId, Runs,
    SEGMENT_BYTES, SEQUENCE_MAX, Salt, SegmentIndex, Unacknowledged, Version,
};
use crate::interface::{Disk, Nanos};

/// Room for a message in an index, in bytes.
const INDEX_ENTRY_BYTES: u64 = 10;

/// Estimate of the bytes that a [`Builder`] writes for messages.
pub(crate) struct SizeEstimate {
    compression: Compression,
    /// The messages that `bytes` does not count yet.
    segment: Vec<u8>,
    bytes: u64,
}

impl SizeEstimate {
    pub(crate) fn new(compression: Compression) -> Self {
        Self {
            compression,
            segment: FileKind::Segment.head(Version::One),
            bytes: 0,
        }
    }

    pub(crate) fn add_message(&mut self, record: Record) -> io::Result<()> {
        self.bytes += INDEX_ENTRY_BYTES;
        if self.compression == Compression::None {
            self.bytes += record.length() as u64;
            return Ok(());
        }
        record.encode(Salt::default(), &mut self.segment);
        if self.segment.len() >= SEGMENT_BYTES {
            self.bytes = self.total()?;
            self.segment = FileKind::Segment.head(Version::One);
        }
        Ok(())
    }

    pub(crate) fn total(&self) -> io::Result<u64> {
        let packed = Packer::new(&self.segment, Salt::default())?.estimate(GAIN_BYTES_MIN);
        Ok(self.bytes + packed.unwrap_or(self.segment.len()) as u64)
    }
}

/// Writer of a new stream. If it is dropped before [`finish`](Self::finish), nothing remains.
pub(crate) struct Builder<'a> {
    disk: &'a dyn Disk,
    directory: Directory,
    temporary: Directory,
    definition: StreamDefinition,
    batch: Batch,
    segment: Vec<u8>,
    segment_name: SegmentName,
    stored: Runs,
    sources: BTreeMap<String, u64>,
    last_sequence: u64,
    last_time: Nanos,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(
        disk: &'a dyn Disk,
        directory: Directory,
        definition: StreamDefinition,
    ) -> io::Result<Self> {
        let temporary = directory.temporary();
        disk.create_directory(temporary.path())?;
        Ok(Self {
            disk,
            directory,
            temporary,
            definition,
            batch: Batch::default(),
            segment: Vec::new(),
            segment_name: SegmentName {
                first: 0,
                number: 0,
            },
            stored: Runs::default(),
            sources: BTreeMap::new(),
            last_sequence: 0,
            last_time: 0,
        })
    }

    /// Adds a message with a higher sequence than all before. Its flags follow from its headers.
    pub(crate) fn add_message(&mut self, mut record: Record) -> io::Result<()> {
        if record.sequence <= self.last_sequence || !record.fits() {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("message {} is out of order or too large", record.sequence),
            ));
        }
        if self.segment.len() >= SEGMENT_BYTES {
            self.write_segment()?;
        }
        if self.segment.is_empty() {
            self.segment.extend(FileKind::Segment.head(Version::One));
            self.segment_name = SegmentName {
                first: record.sequence,
                number: self.segment_name.number + 1,
            };
        }
        let config = &self.definition.config;
        let fields = PublishHeaders::parse(record.headers);
        record.flags = fields.flags(config);
        self.sources
            .extend(fields.origin().filter(|_| !config.sources.is_empty()));
        record.encode(self.directory.salt(), &mut self.segment);
        self.stored.push(record.sequence..record.sequence + 1);
        self.last_sequence = record.sequence;
        self.last_time = record.time;
        Ok(())
    }

    pub(crate) fn add_consumer(
        &mut self,
        name: &str,
        definition: &ConsumerDefinition,
        position: Position,
        unacknowledged: &BTreeMap<u64, Unacknowledged>,
        deaths: &BTreeMap<u64, Death>,
    ) {
        self.batch.define_consumer(name, &definition.encode());
        self.batch.position(
            name,
            position,
            unacknowledged
                .iter()
                .map(|(sequence, open)| (*sequence, Some(*open))),
        );
        self.batch.deaths(name, deaths);
    }

    /// Notes when the repeating schedule with this sequence runs next.
    pub(crate) fn add_next_run(&mut self, sequence: u64, time: Nanos) {
        self.batch.next_run(sequence, time);
    }

    /// Lets the stream know the ids of removed messages, by their sequences.
    pub(crate) fn add_removed_ids(&mut self, ids: &BTreeMap<u64, RemovedId>) {
        for (sequence, removed) in ids {
            self.batch.removed_id(*sequence, removed.time, &removed.id);
        }
    }

    /// Returns the positions of the sources, which the messages so far have told.
    pub(crate) fn sources(&mut self) -> &mut BTreeMap<String, u64> {
        &mut self.sources
    }

    pub(crate) fn set_rollbacks(&mut self, rollbacks: Rollbacks) {
        self.definition.rollbacks = rollbacks;
    }

    fn write_file(&self, path: &str, data: &[u8]) -> io::Result<()> {
        self.disk.create(path)?;
        self.disk.write(path, 0, data)?;
        self.disk.sync(path)
    }

    fn write_segment(&mut self) -> io::Result<()> {
        let salt = self.directory.salt();
        let mut packing = Packing::Untried;
        let mut packed = None;
        if self.definition.config.compression != Compression::None {
            let mut packer = Packer::new(&self.segment, salt)?;
            packed = packer
                .estimate(GAIN_BYTES_MIN)
                .and_then(|_| packer.pack(|| false));
            packing = Packing::Useless;
        }
        if packed.is_some() {
            packing = Packing::Packed;
        }
        let file = packed.as_ref().unwrap_or(&self.segment);
        self.write_file(&self.temporary.segment(self.segment_name), file)?;
        let mut listing = SegmentIndex::scan(file, salt)?;
        listing.packing = packing;
        save_index(self.disk, &self.temporary, self.segment_name, &listing);
        self.segment.clear();
        Ok(())
    }

    /// Notes messages that should exist, after all others were added. Recovery then misses them,
    /// and reports them as lost.
    pub(crate) fn add_lost(&mut self, lost: &Runs) {
        if lost.iter().next().is_some() {
            self.stored = Runs::from_unordered(self.stored.iter().chain(lost.iter()).collect());
        }
    }

    /// Writes the journal and gives the directory its final name. The caller passes the last
    /// sequence and its time, because that message may have been removed.
    pub(crate) fn finish(mut self, last_sequence: u64, last_time: Nanos) -> io::Result<()> {
        if !self.segment.is_empty() {
            self.write_segment()?;
        }
        let mark = last_sequence.clamp(self.last_sequence, SEQUENCE_MAX);
        self.batch.define_stream(&self.definition.encode());
        self.batch.progress(
            mark,
            last_time.max(self.last_time),
            &self.stored.gaps(1..mark + 1),
        );
        self.sources
            .iter()
            .for_each(|(key, sequence)| self.batch.source(key, *sequence));
        self.write_file(
            &self.temporary.journal(),
            &self.batch.encode(1, self.directory.salt()),
        )?;
        self.disk.sync_directory(self.temporary.path())?;
        self.disk
            .rename(self.temporary.path(), self.directory.path())?;
        self.disk
            .sync_directory(ROOT)
            .inspect_err(|_| drop(self.directory.delete(self.disk)))
    }
}

impl Drop for Builder<'_> {
    fn drop(&mut self) {
        let _ = self.disk.remove_directory(self.temporary.path());
    }
}
