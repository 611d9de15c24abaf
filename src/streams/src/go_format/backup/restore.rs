//! The blocking part of a restore: the archive is collected in a file, and then unpacked.

use std::io::{self, ErrorKind};

use gnatsd_core::link::denials::Denials;

use super::archive;
use crate::api::ApiError;
use crate::files::{Directory, ROOT, StreamDefinition};
use crate::format::Salt;
use crate::go_format::build::build;
use crate::go_format::content::{CONSUMERS_BYTES_MAX, Content, Sink};
use crate::go_format::input::{ensure, invalid};
use crate::interface::Disk;
use crate::services::{ConsumerTiers, denied};

/// Size from which a batch of messages for a stream in memory is full.
const BATCH_BYTES: usize = 512 << 10;

/// The file that receives an archive. It lies in a temporary directory, which the next start
/// removes.
#[derive(Clone)]
pub(crate) struct Upload {
    directory: String,
}

/// The parts of an unpacked archive that are not in files, and that the stream must add itself.
#[derive(Default)]
pub(crate) struct Unpacked {
    /// Encoded records for a stream in memory.
    pub(crate) batches: Vec<Vec<u8>>,
    /// The rest of the stream. Its list of consumers has only those in memory.
    pub(crate) content: Content,
}

impl Upload {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            directory: format!("{ROOT}/restore-{id:016x}.tmp"),
        }
    }

    fn path(&self) -> String {
        format!("{}/archive", self.directory)
    }

    pub(crate) fn write(&self, disk: &dyn Disk, offset: u64, chunk: &[u8]) -> io::Result<()> {
        if offset == 0 {
            disk.create_directory(&self.directory)?;
            disk.create(&self.path())?;
        }
        disk.write(&self.path(), offset, chunk)
    }

    pub(crate) fn remove(&self, disk: &dyn Disk) {
        let _ = disk.remove_directory(&self.directory);
    }

    /// Unpacks the archive into a new directory, or into memory. If its messages exceed `room`
    /// bytes, the error is [`ErrorKind::QuotaExceeded`].
    pub(crate) fn unpack(
        &self,
        disk: &dyn Disk,
        directory: Option<&Directory>,
        definition: &StreamDefinition,
        mut room: u64,
        (tiers, denials): (ConsumerTiers, Option<&Denials>),
    ) -> io::Result<Unpacked> {
        // The blocks in a tar archive also have removed messages.
        let plain_max = room.saturating_mul(4).saturating_add(CONSUMERS_BYTES_MAX);
        let mut read = |sink: Sink| {
            let mut content = archive::read(
                disk,
                &self.path(),
                &definition.config,
                plain_max,
                &mut |record| {
                    let size = match directory {
                        Some(_) => record.length(),
                        None => {
                            16 + record.subject.len() + record.headers.len() + record.payload.len()
                        }
                    };
                    room = room
                        .checked_sub(size as u64)
                        .ok_or(ErrorKind::QuotaExceeded)?;
                    sink(record)
                },
            )?;
            ensure(
                tiers.admit(content.limited_consumers()),
                &ApiError::MAX_CONSUMERS.description,
            )?;
            if let Some(denials) = denials {
                admit_consumers(denials, &mut content)?;
            }
            Ok(content)
        };
        let mut batches = Vec::new();
        let mut batch = Vec::new();
        let content = match directory {
            Some(directory) => build(disk, directory, definition, read)?,
            None => read(&mut |record| {
                record.encode(Salt::default(), &mut batch);
                if batch.len() >= BATCH_BYTES {
                    batches.push(std::mem::take(&mut batch));
                }
                Ok(())
            })?,
        };
        batches.push(batch);
        Ok(Unpacked { batches, content })
    }
}

/// Applies the deny lists of the requester to the consumers, before a file has them.
fn admit_consumers(denials: &Denials, content: &mut Content) -> io::Result<()> {
    let mut compared_bytes = 0;
    for (name, saved) in &mut content.consumers {
        let config = &mut saved.definition.config;
        let patterns = 1 + config.filters().len();
        compared_bytes += (patterns * denials.memory_bytes()) as u64;
        ensure(
            compared_bytes <= CONSUMERS_BYTES_MAX,
            "there are too many subjects to compare with the deny list",
        )?;
        denied::admit_restored(denials, config)
            .map_err(|error| invalid(format!("consumer {name:?}: {}", error.description)))?;
    }
    Ok(())
}
