//! Reading the files of a stream of nats-server in two passes.
//!
//! The first pass learns what was removed, because later files tell this. The second one copies
//! the remaining messages. Each holds one block in memory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};

use data_encoding::HEXLOWER;
use highway::HighwayHash;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::block::{Block, ERASED, TOMBSTONE};
use super::content::{CONSUMERS_BYTES_MAX, Content, NUMBER_MAX, Sink, State, check_message};
use super::index::{Bitmap, Index, read_sources};
use super::input::{Input, ensure, hasher, invalid};
use super::tree::Visitor;
use crate::api::{StreamConfig, Time};
use crate::files::ConsumerDefinition;
use crate::interface::Nanos;

/// Function that visits all files, with the blocks in their order.
pub(super) type Walk<'a> = &'a dyn Fn(Visitor) -> io::Result<()>;

/// Where the files are.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// In an archive from a client. Any damage is an error.
    #[default]
    Archive,
    /// In the store. A damaged record costs one message.
    Store,
}

/// The small files of a stream or consumer.
#[derive(Default)]
struct Meta {
    json: Vec<u8>,
    checksum: Vec<u8>,
    state: Vec<u8>,
}

#[derive(Deserialize)]
struct Created {
    #[serde(default, rename = "Created")]
    time: Time,
}

impl Meta {
    /// Returns the configuration and the time of the creation.
    fn parse<T: DeserializeOwned>(&self, key: &str) -> io::Result<(T, Nanos)> {
        let hash = hasher(key).hash64(&self.json).to_le_bytes();
        ensure(
            HEXLOWER.encode(&hash).as_bytes() == self.checksum,
            "meta.inf is missing, damaged or has another name",
        )?;
        let created: Created = serde_json::from_slice(&self.json).map_err(invalid)?;
        Ok((
            serde_json::from_slice(&self.json).map_err(invalid)?,
            created.time.0,
        ))
    }
}

/// Result of the first pass.
#[derive(Default)]
pub(super) struct Survey {
    name: String,
    origin: Origin,
    meta: Meta,
    consumers: BTreeMap<String, Meta>,
    meta_bytes: u64,
    index: Option<Index>,
    /// The indexes of single blocks, which count only without `index`.
    old_index: Index,
    tombstones: Bitmap,
    sources: Vec<(String, u64)>,
    /// Highest sequence of any record, and its time.
    last: (u64, Nanos),
    /// Number and last hash of the last block.
    end: (u64, [u8; 8]),
    damaged_blocks: u64,
}

fn number_of(path: &str, ending: &str) -> Option<u64> {
    path.strip_prefix("msgs/")?
        .strip_suffix(ending)?
        .parse()
        .ok()
}

impl Survey {
    pub(super) fn new(name: &str, origin: Origin, walk: Walk) -> io::Result<Self> {
        let mut survey = Self {
            name: name.into(),
            origin,
            ..Self::default()
        };
        walk(&mut |path, file, length| {
            let result = survey.add_file(path, file, length);
            result.map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))
        })?;
        Ok(survey)
    }

    /// Returns the unchecked configuration and the time of the creation.
    pub(super) fn config(&self) -> io::Result<(StreamConfig, Nanos)> {
        let (config, created): (StreamConfig, _) = self.meta.parse(&self.name)?;
        ensure(config.name == self.name, "stream names do not match")?;
        Ok((config, created))
    }

    /// Turns damage into `None` where the import can go on without a file.
    fn tolerate<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error)
                if self.origin == Origin::Store && error.kind() == ErrorKind::InvalidData =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn add_file(&mut self, path: &str, file: &mut dyn Read, length: u64) -> io::Result<()> {
        ensure(
            path != "errors.txt",
            "the server could not complete this backup",
        )?;
        if let Some(number) = number_of(path, ".blk") {
            return self.add_block(number, file, length);
        } else if let Some(number) = number_of(path, ".idx").filter(|_| length > 0) {
            let result = self.old_index.read_part(number, file);
            return self.tolerate(result).map(drop);
        } else if path == "sources.db" {
            self.sources = self.tolerate(read_sources(file))?.unwrap_or_default();
            return Ok(());
        } else if path == "msgs/index.db" {
            self.index = self.tolerate(Index::read(&self.name, file, length))?;
            return Ok(());
        }
        let (meta, name) = match path
            .strip_prefix("obs/")
            .and_then(|rest| rest.split_once('/'))
        {
            Some((consumer, name @ ("meta.inf" | "meta.sum" | "o.dat"))) => {
                (self.consumers.entry(consumer.into()).or_default(), name)
            }
            _ => (&mut self.meta, path),
        };
        // A state grows about tenfold when it is decoded.
        let (buffer, limit, weight) = match name {
            "meta.inf" => (&mut meta.json, 2 << 20, 2),
            "meta.sum" => (&mut meta.checksum, 64, 1),
            "o.dat" => (&mut meta.state, CONSUMERS_BYTES_MAX, 10),
            _ => return Ok(()),
        };
        self.meta_bytes += weight * length.min(limit) + path.len() as u64 + 256;
        ensure(
            self.origin == Origin::Store || self.meta_bytes <= CONSUMERS_BYTES_MAX,
            "the consumers are too large",
        )?;
        file.load(length, limit, buffer)
    }

    fn block(&self, number: u64, file: &mut dyn Read, length: u64) -> io::Result<Block> {
        let mut block = Block::read(&self.name, number, file, length)?;
        if self.origin == Origin::Store {
            block.expand();
        }
        Ok(block)
    }

    fn add_block(&mut self, number: u64, file: &mut dyn Read, length: u64) -> io::Result<()> {
        if self.end.0 == 0 {
            self.config()?;
        }
        ensure(number > self.end.0, "the blocks are out of order")?;
        let (block, is_tolerant) = (
            self.block(number, file, length)?,
            self.origin == Origin::Store,
        );
        self.end = (number, block.last_hash());
        let is_intact = block.scan(is_tolerant, |record| {
            let sequence = record.sequence & NUMBER_MAX;
            self.last = self.last.max((sequence, record.time));
            if record.sequence & TOMBSTONE != 0 {
                self.tombstones.insert(sequence)?;
            }
            Ok(())
        })?;
        self.damaged_blocks += u64::from(!is_intact);
        ensure(is_intact || is_tolerant, "a record is damaged")
    }

    /// Makes the second pass. The caller must apply the limits of the stream afterwards.
    pub(super) fn copy(
        &self,
        config: &StreamConfig,
        walk: Walk,
        sink: Sink,
    ) -> io::Result<Content> {
        let index = self.index.as_ref().unwrap_or(&self.old_index);
        let is_current = index.end == self.end || self.last.0 == 0;
        // A backup gets its index last. That can lack a value whose successor the blocks lack.
        let is_usable = is_current
            || self.index.is_none()
            || self.origin == Origin::Store
            || index.last_sequence <= self.last.0;
        let (last_sequence, time) = self.last.max((index.last_sequence, index.last_time));
        let mut content = Content {
            last_sequence,
            last_time: time.clamp(0, NUMBER_MAX.cast_signed()),
            sources: self.sources.clone(),
            ..Content::default()
        };
        for (name, meta) in self
            .consumers
            .iter()
            .filter(|(_, meta)| !meta.json.is_empty())
        {
            let result = self.add_consumer(name, meta, config, &mut content);
            result.map_err(|error| invalid(format!("consumer {name:?}: {error}")))?;
        }
        let (mut previous, mut count, mut refused) = (0, 0, 0);
        walk(&mut |path, file, length| {
            let Some(number) = number_of(path, ".blk") else {
                return Ok(());
            };
            let result = self.block(number, file, length)?.scan(true, |record| {
                let sequence = record.sequence;
                let is_removed = sequence == 0
                    || sequence & (ERASED | TOMBSTONE) != 0
                    || self.tombstones.contains(sequence)
                    || is_usable && index.is_removed(number, sequence);
                if is_removed {
                    return Ok(());
                }
                let checked = check_message(&record)
                    .and(ensure(sequence > previous, "the messages are out of order"));
                if self.tolerate(checked)?.is_none() {
                    refused += 1;
                    return Ok(());
                }
                (previous, count) = (sequence, count + 1);
                sink(record)
            });
            result.map(drop)
        })?;
        let missing = index.messages.saturating_sub(count);
        self.add_warnings(&mut content, is_current, refused, missing);
        Ok(content)
    }

    /// Reports an index that is not current, and what the copy lacks.
    fn add_warnings(&self, content: &mut Content, is_current: bool, refused: u64, missing: u64) {
        let damaged = self.damaged_blocks;
        let warnings = [
            (
                !is_current,
                "its index is missing or outdated, so removed messages may have returned".into(),
            ),
            (
                damaged > 0,
                format!("damaged records in {damaged} block(s) were left out"),
            ),
            (
                refused > 0,
                format!("{refused} invalid message(s) were left out"),
            ),
            (
                is_current && missing > 0,
                format!("{missing} message(s) of its index are missing"),
            ),
        ];
        content.warnings.extend(
            warnings
                .into_iter()
                .filter_map(|(holds, text)| holds.then_some(text)),
        );
    }

    fn add_consumer(
        &self,
        name: &str,
        meta: &Meta,
        stream: &StreamConfig,
        content: &mut Content,
    ) -> io::Result<()> {
        let (config, created) = meta.parse(&format!("{}/{name}", self.name))?;
        let state = self.tolerate(State::decode(&meta.state))?;
        if state.is_none() {
            content.warnings.push(format!(
                "consumer {name:?} has a damaged state and starts again"
            ));
        }
        content.add_consumer(
            name,
            ConsumerDefinition { created, config },
            &state.unwrap_or_default(),
            stream,
        )
    }
}
