//! Taking over the streams in the store of a nats-server, whose files are only read.
//!
//! An empty *receipt* file tells that a stream must not be imported again. It is durable before
//! clients can delete the stream. A stream without a receipt is tried at each start.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::content::{Content, Sink};
use super::input::invalid;
use super::survey::{Origin, Survey};
use super::tree::{Visitor, list, walk_directory};
use crate::api::{Storage, StreamConfig, is_valid_name};
use crate::files::{self, Builder, Directory, ROOT, StreamDefinition, Trust};
use crate::interface::Disk;

/// Directory of nats-server, below the store directory.
const GO_ROOT: &str = "jetstream";

/// Number of copied bytes after which the progress is logged.
const PROGRESS_BYTES: u64 = 1 << 30;

/// A stream in the store of nats-server.
#[derive(Clone, Debug)]
pub(crate) struct GoStream {
    pub(crate) account: String,
    pub(crate) name: String,
}

fn receipts() -> String {
    format!("{ROOT}/imported")
}

/// Writes a new stream with the messages that `read` produces. The consumers with `mem_storage`
/// remain in the result.
pub(super) fn build(
    disk: &dyn Disk,
    directory: &Directory,
    definition: &StreamDefinition,
    read: impl FnOnce(Sink) -> io::Result<Content>,
) -> io::Result<Content> {
    let mut builder = Builder::new(disk, directory.clone(), definition.clone())?;
    let mut content = read(&mut |record| builder.add_message(record))?;
    for (name, saved) in content
        .consumers
        .extract_if(.., |_, saved| !saved.definition.config.mem_storage)
    {
        builder.add_consumer(
            &name,
            &saved.definition,
            saved.position,
            &saved.unacknowledged,
        );
    }
    for (key, sequence) in &content.sources {
        builder.add_source(key, *sequence);
    }
    let unused = definition.config.first_seq.saturating_sub(1);
    let last = if content.last_sequence == 0 {
        unused
    } else {
        content.last_sequence
    };
    builder.finish(last, content.last_time)?;
    Ok(content)
}

impl GoStream {
    fn path(&self) -> String {
        format!("{GO_ROOT}/{}/streams/{}", self.account, self.name)
    }

    fn receipt(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(self.path()))
    }

    /// Makes sure that no later start imports the stream.
    pub(crate) fn write_receipt(&self, disk: &dyn Disk) -> io::Result<()> {
        let path = format!("{}/{}", receipts(), self.receipt());
        disk.create_directory(&receipts())?;
        disk.sync_directory(ROOT)?;
        disk.create(&path)?;
        disk.sync(&path)?;
        disk.sync_directory(&receipts())
    }

    /// Copies the stream. `others` are the streams that its account had before this start.
    fn import(&self, disk: &dyn Disk, id: u64, others: &[StreamConfig]) -> io::Result<Directory> {
        let path = self.path();
        let walk = |visit: Visitor| walk_directory(disk, &path, visit);
        let survey = Survey::new(&self.name, Origin::Store, &walk)?;
        let (mut config, created) = survey.config()?;
        config.storage = Storage::File;
        config
            .check(false, &Default::default(), &Default::default(), |_| None)
            .map_err(invalid)?;
        config.check_overlap(others).map_err(invalid)?;
        let definition = StreamDefinition {
            account: self.account.clone(),
            created,
            config,
        };
        let directory = Directory::new(&self.account, &self.name, id);
        let (mut messages, mut bytes, mut logged) = (0_u64, 0, 0);
        let content = build(disk, &directory, &definition, |sink| {
            survey.copy(&definition.config, &walk, &mut |record| {
                (messages, bytes) = (messages + 1, bytes + record.length() as u64);
                if bytes / PROGRESS_BYTES > logged {
                    logged += 1;
                    log::info!("Import of {path:?} has copied {logged} GiB");
                }
                sink(record)
            })
        })?;
        for warning in content.warnings {
            log::warn!("Import of {path:?}: {warning}");
        }
        log::info!("Imported {path:?} with {messages} messages");
        Ok(directory)
    }
}

/// Returns the streams of nats-server that have no receipt.
fn find(disk: &dyn Disk) -> io::Result<Vec<GoStream>> {
    let names = |path: &str| {
        list(disk, path).unwrap_or_else(|error| {
            log::error!("Cannot look for streams of nats-server in {path:?}: {error}");
            Vec::new()
        })
    };
    let mut streams = Vec::new();
    for account in names(GO_ROOT) {
        let names = names(&format!("{GO_ROOT}/{account}/streams")).into_iter();
        // nats-server puts a dot before the name of a stream that it deletes.
        streams.extend(
            names
                .filter(|name| is_valid_name(name))
                .map(|name| GoStream {
                    account: account.clone(),
                    name,
                }),
        );
    }
    if streams.is_empty() {
        return Ok(streams);
    }
    let (done, total) = (BTreeSet::from_iter(list(disk, &receipts())?), streams.len());
    streams.retain(|stream| !done.contains(&stream.receipt()));
    if streams.len() < total {
        // A killed server may have left a receipt that is not synced.
        disk.sync_directory(&receipts())?;
        let count = total - streams.len();
        log::info!(
            "{count} streams of nats-server in {GO_ROOT:?} were taken over earlier, and are not read again"
        );
    }
    Ok(streams)
}

/// Returns the configurations of our streams, by account.
fn configs(disk: &dyn Disk, directories: &[Directory]) -> BTreeMap<String, Vec<StreamConfig>> {
    let mut configs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for directory in directories {
        let (account, name) = directory.names();
        let (account, config) = match files::open(disk, directory, Trust::AsTheyAre) {
            Ok(found) => (found.definition.account, found.definition.config),
            Err(_) => (
                account,
                StreamConfig {
                    name,
                    ..StreamConfig::default()
                },
            ),
        };
        configs.entry(account).or_default().push(config);
    }
    configs
}

/// Imports all streams without a receipt, and adds them to `directories`. Returns those that
/// cannot be imported, with the reasons. `seed` must be random.
pub(crate) fn import_all(
    disk: &dyn Disk,
    directories: &mut Vec<Directory>,
    seed: u64,
) -> io::Result<Vec<(GoStream, String)>> {
    let (streams, mut refused) = (find(disk)?, Vec::new());
    if streams.is_empty() {
        return Ok(refused);
    }
    let (configs, total) = (configs(disk, directories), streams.len());
    for (number, stream) in (1_u64..).zip(streams) {
        let (path, others) = (
            stream.path(),
            configs.get(&stream.account).map_or(&[][..], Vec::as_slice),
        );
        if others.iter().any(|other| other.name == stream.name) {
            log::warn!("{path:?} is not imported, because the account has a stream with its name");
        } else {
            log::info!("Importing {path:?} from nats-server ({number} of {total})");
            let id = ahash::RandomState::with_seeds(seed, 0, 0, 0).hash_one(number);
            match stream.import(disk, id, others) {
                Ok(directory) => directories.push(directory),
                Err(error) => {
                    refused.push((stream, format!("cannot import {path:?}: {error}")));
                    continue;
                }
            }
        }
        stream.write_receipt(disk)?;
    }
    Ok(refused)
}
