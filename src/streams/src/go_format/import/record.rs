//! An *import record* tells that a stream of nats-server was taken over, and what it contained.
//!
//! nats-server rewrites files when it only starts and stops. An import record therefore has a
//! *stamp* of the files, which each start compares, and digests of their meaning for when the stamp
//! differs. An empty import record holds whatever the files contain.

use std::io::{self, ErrorKind, Read};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::api::StreamConfig;
use crate::files::ROOT;
use crate::go_format::content::Content;
use crate::go_format::input::open;
use crate::go_format::tree::walk_directory;
use crate::interface::{Disk, Nanos};

/// Most bytes of an import record that are read.
const RECORD_BYTES_MAX: u64 = 4096;

/// Digests of the content that a stream of nats-server had at its import. The default matches
/// nothing.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::go_format) struct ImportRecord {
    pub(in crate::go_format) stamp: String,
    /// Digest of what only clients change: the configurations, and how far everything has come.
    progress: String,
    /// Digest of the messages that remain, and of their open deliveries.
    remainder: String,
    /// Whether nats-server leaves the remainder alone while it has no clients.
    is_stable: bool,
}

/// Returns the stamp of a stream's directory. It does not read the blocks.
pub(in crate::go_format) fn stamp(disk: &dyn Disk, directory: &str) -> io::Result<String> {
    let mut digest = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    walk_directory(disk, directory, &mut |path, file, length| {
        digest.update(format!("{path} {length}\n"));
        while !path.ends_with(".blk")
            && let count @ 1.. = file.read(&mut buffer)?
        {
            digest.update(&buffer[..count]);
        }
        Ok(())
    })?;
    Ok(HEXLOWER.encode(&digest.finalize()))
}

/// Adds a configuration without the metadata in which nats-server notes its own version.
fn add_config(digest: &mut Sha256, config: &impl Serialize) {
    let mut config = serde_json::to_value(config).unwrap_or_default();
    let metadata = config.as_object_mut().and_then(|it| it.remove("metadata"));
    let metadata = metadata.iter().flat_map(|it| it.as_object()).flatten();
    for (key, value) in metadata.filter(|(key, _)| !key.starts_with("_nats")) {
        digest.update(format!("{key:?} {value}"));
    }
    digest.update(config.to_string());
}

impl ImportRecord {
    /// Describes a stream. `times` is the sum of the times of its messages. Unless it `is_exact`,
    /// the next start of nats-server may find other removals than we have.
    pub(in crate::go_format) fn new(
        stamp: String,
        config: &StreamConfig,
        content: &Content,
        times: i64,
        is_exact: bool,
    ) -> Self {
        let mut progress = Sha256::new_with_prefix(content.last_sequence.to_le_bytes());
        let mut remainder = Sha256::new_with_prefix(times.to_le_bytes());
        add_config(&mut progress, config);
        for run in content.copied.iter() {
            remainder.update(format!("{run:?} "));
        }
        for (name, saved) in &content.consumers {
            // nats-server removes the other consumers by itself.
            // Older import records lack the consumers of mirrors and sources.
            if saved.definition.config.inactive_threshold == 0 && !saved.definition.config.sourcing
            {
                add_config(&mut progress, &saved.definition.config);
                progress.update(saved.position.consumer_sequence.to_le_bytes());
                remainder.update(name);
                let mut exists = content.copied.tester();
                for (&sequence, open) in &saved.unacknowledged {
                    if open.consumer_sequence > 0 && exists(sequence) {
                        remainder.update(sequence.to_le_bytes());
                    }
                }
            }
        }
        Self {
            stamp,
            progress: HEXLOWER.encode(&progress.finalize()),
            remainder: HEXLOWER.encode(&remainder.finalize()),
            is_stable: is_exact && config.max_age == 0 && !config.allow_msg_ttl,
        }
    }

    /// Returns whether no client has changed the stream between this import record and a `later`
    /// one.
    pub(in crate::go_format) fn covers(&self, later: &Self) -> bool {
        self.progress == later.progress && (!self.is_stable || self.remainder == later.remainder)
    }
}

/// Content of a [`RecordFile`].
pub(in crate::go_format) enum Entry {
    Missing,
    /// The stream is never read again.
    Final,
    Imported(ImportRecord),
}

/// The file for the import record of one stream.
///
/// An import record is durable before clients can delete the stream. It is *prepared* before the
/// stream appears, so that a start after a crash can tell that stream from one that a client has
/// created.
#[derive(Clone)]
pub(crate) struct RecordFile(String);

fn folder() -> String {
    format!("{ROOT}/imported")
}

fn write(disk: &dyn Disk, path: &str, data: &[u8]) -> io::Result<()> {
    let temporary = format!("{path}.tmp");
    disk.create_directory(&folder())?;
    disk.sync_directory(ROOT)?;
    disk.create(&temporary)?;
    disk.write(&temporary, 0, data)?;
    disk.sync(&temporary)?;
    disk.rename(&temporary, path)?;
    disk.sync_directory(&folder())
}

impl RecordFile {
    /// Returns the file for the stream in a directory of nats-server.
    pub(in crate::go_format) fn new(directory: &str) -> Self {
        let name = HEXLOWER.encode(&Sha256::digest(directory));
        Self(format!("{}/{name}", folder()))
    }

    /// Syncs what a killed server may have left.
    pub(in crate::go_format) fn sync_all(disk: &dyn Disk) -> io::Result<()> {
        match disk.list(&folder()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            _ => disk.sync_directory(&folder()),
        }
    }

    /// Returns a time of day after the import of the stream, if that is known.
    pub(in crate::go_format) fn written_at(&self, disk: &dyn Disk) -> Option<Nanos> {
        disk.written_at(&self.0)
    }

    fn prepared(&self) -> String {
        format!("{}.new", self.0)
    }

    pub(in crate::go_format) fn read(&self, disk: &dyn Disk) -> io::Result<Entry> {
        match disk.length(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Entry::Missing),
            length => {
                if length? == 0 {
                    return Ok(Entry::Final);
                }
            }
        }
        let mut json = Vec::new();
        open(disk, &self.0)
            .take(RECORD_BYTES_MAX)
            .read_to_end(&mut json)?;
        Ok(Entry::Imported(
            serde_json::from_slice(&json).unwrap_or_default(),
        ))
    }

    pub(in crate::go_format) fn write(
        &self,
        disk: &dyn Disk,
        import_record: &ImportRecord,
    ) -> io::Result<()> {
        write(disk, &self.0, &serde_json::to_vec(import_record)?)
    }

    /// Makes sure that no later start imports the stream.
    pub(crate) fn write_final(&self, disk: &dyn Disk) -> io::Result<()> {
        write(disk, &self.0, b"")
    }

    pub(in crate::go_format) fn prepare(
        &self,
        disk: &dyn Disk,
        import_record: &ImportRecord,
    ) -> io::Result<()> {
        write(disk, &self.prepared(), &serde_json::to_vec(import_record)?)
    }

    /// Puts the prepared import record into effect, if there is one.
    pub(in crate::go_format) fn confirm(&self, disk: &dyn Disk) -> io::Result<()> {
        if disk.length(&self.prepared()).is_ok() {
            disk.rename(&self.prepared(), &self.0)?;
            disk.sync_directory(&folder())?;
        }
        Ok(())
    }

    /// Removes the prepared import record of a stream that has not appeared.
    pub(in crate::go_format) fn withdraw(&self, disk: &dyn Disk) {
        let _ = disk.remove(&self.prepared());
    }
}
