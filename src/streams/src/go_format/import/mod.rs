//! Taking over the store of a nats-server at a start.
//!
//! | nats-server's stream | we have one of that name | we have none |
//! | --- | --- | --- |
//! | matches its import record | ours is served | it stays deleted |
//! | differs, or has no import record | the start is refused | it is imported |
//! | cannot be read | the start is refused | the start is refused |
//!
//! A stream that cannot be imported keeps its name reserved, and each start tries it again.
//!
//! | file | content |
//! | --- | --- |
//! | `go_stream.rs` | finding, reading and importing one stream |
//! | `record.rs` | what was imported, so that no start does it again |
//! | `progress.rs` | how far an import has come |

pub(super) mod go_stream;
pub(super) mod progress;
pub(super) mod record;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use self::go_stream::{GoStream, Status};
use self::progress::ImportProgress;
use self::record::RecordFile;
use crate::api::StreamConfig;
use crate::files::{self, Directory, Trust};
use crate::interface::Disk;

/// Space in bytes that an import leaves free, for the reserve and the first changes.
pub(in crate::go_format) const SPARE_BYTES: u64 = 2 << 20;

/// Our streams in one account.
#[derive(Default)]
pub(in crate::go_format) struct Own {
    pub(in crate::go_format) configs: Vec<StreamConfig>,
    /// The paths of their directories, by the names of the streams.
    paths: BTreeMap<String, String>,
}

/// Returns our streams, by account.
pub(in crate::go_format) fn own_streams(
    disk: &dyn Disk,
    directories: &[Directory],
) -> BTreeMap<String, Own> {
    let mut accounts: BTreeMap<_, Own> = BTreeMap::new();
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
        let own = accounts.entry(account).or_default();
        own.paths
            .insert(config.name.clone(), directory.path().into());
        own.configs.push(config);
    }
    accounts
}

/// Adds the remedy to an error that keeps us from reading the store of nats-server. Only an error
/// of the device keeps its kind, because it may pass.
pub(in crate::go_format) fn unreadable(error: io::Error) -> io::Error {
    let text = format!(
        "Cannot look for streams of nats-server: {error}. Let the user of this server read all of \
         \"jetstream\" in the store directory (chown -R), or move the streams of nats-server away"
    );
    match error.kind() {
        ErrorKind::InvalidData => io::Error::new(error.kind(), text),
        _ => io::Error::other(text),
    }
}

/// What a start does with a stream of nats-server.
pub(in crate::go_format) enum Selection {
    Import,
    /// The stream was imported earlier.
    Skip,
    /// The stream would replace one of ours, so the start is refused. The text names the remedy.
    Conflict(String),
}

/// Compares a stream with its import record, and with our `own` streams.
pub(in crate::go_format) fn select_one(
    disk: &dyn Disk,
    stream: &GoStream,
    own: &BTreeMap<String, Own>,
) -> io::Result<Selection> {
    let path = stream.path();
    let about = |it: io::Error| unreadable(io::Error::new(it.kind(), format!("{path:?}: {it}")));
    let ours = own
        .get(&stream.account)
        .and_then(|own| own.paths.get(&stream.name));
    if ours.is_some() {
        stream.record_file().confirm(disk)?;
    }
    let (ours, reason) = match (stream.status(disk).map_err(about)?, ours) {
        (Status::Unchanged, _) => return Ok(Selection::Skip),
        (_, None) => return Ok(Selection::Import),
        _ if !stream.is_defined(disk).map_err(about)? => return Ok(Selection::Skip),
        (Status::New, Some(ours)) => (ours, "This server has its own stream with the name of"),
        (Status::Changed, Some(ours)) if stream.is_locked(disk) => {
            (ours, "Neither key nor prev_key of jetstream opens")
        }
        (Status::Changed, Some(ours)) => (ours, "Since its import, nats-server has changed"),
    };
    Ok(Selection::Conflict(format!(
        "{reason} {path:?}. To keep the stream of this server, move that directory out of the \
         store directory. To import that of nats-server, move {ours:?} out"
    )))
}

/// Returns the streams that must be imported. Fails if one of them would replace one of ours.
fn select(
    disk: &dyn Disk,
    streams: Vec<GoStream>,
    own: &BTreeMap<String, Own>,
) -> io::Result<Vec<GoStream>> {
    let total = streams.len();
    let mut selected = Vec::new();
    let mut conflicts = 0;
    for stream in streams {
        match select_one(disk, &stream, own)? {
            Selection::Import => selected.push(stream),
            Selection::Skip => {}
            Selection::Conflict(text) => {
                conflicts += 1;
                log::error!("{text}");
            }
        }
    }
    if conflicts > 0 {
        return Err(io::Error::other(format!(
            "{conflicts} stream(s) have two different copies. Choose one of each, and start again"
        )));
    }
    if selected.len() < total {
        let count = total - selected.len();
        log::info!("{count} stream(s) of nats-server were taken over earlier");
    }
    Ok(selected)
}

/// Returns the bytes that the disk lacks for the copies of all `streams`.
fn missing_bytes(disk: &dyn Disk, streams: &[GoStream]) -> io::Result<u64> {
    let free = disk.free_bytes()?;
    let missing = |size: fn(&GoStream, &dyn Disk) -> io::Result<u64>| {
        // A stream with an error is not copied.
        let sizes = streams.iter().map(|stream| size(stream, disk).unwrap_or(0));
        sizes
            .fold(SPARE_BYTES, u64::saturating_add)
            .saturating_sub(free)
    };
    if streams.is_empty() || missing(GoStream::bytes_max) == 0 {
        return Ok(0);
    }
    log::info!("Measuring the streams of nats-server, to see whether their copies fit");
    Ok(missing(GoStream::measure))
}

/// Imports the streams of nats-server, and adds them to `directories`. Returns those that cannot be
/// imported, with the reasons. `seed` must be random.
///
/// # Errors
/// After an error, the server must serve no streams. The message names the remedy.
pub(crate) fn import_all(
    disk: &dyn Disk,
    directories: &mut Vec<Directory>,
    seed: u64,
) -> io::Result<Vec<(GoStream, String)>> {
    let mut refused = Vec::new();
    let streams = GoStream::find(disk).map_err(unreadable)?;
    if streams.is_empty() {
        return Ok(refused);
    }
    RecordFile::sync_all(disk)?;
    let own = own_streams(disk, directories);
    let streams = select(disk, streams, &own)?;
    let total = streams.len();
    let missing = missing_bytes(disk, &streams)?;
    for (number, stream) in (1_u64..).zip(streams) {
        let path = stream.path();
        let others = own.get(&stream.account).map_or(&[][..], |own| &own.configs);
        // Copying only some would fill the disk, and so also stop a return to nats-server.
        let result = if missing > 0 {
            Err(io::Error::other(format!(
                "the disk lacks {} MiB for the copies of {total} stream(s). Add space and restart",
                missing.div_ceil(1 << 20)
            )))
        } else {
            let progress = ImportProgress::default();
            progress.begin(format!(
                "copies {path:?} from nats-server ({number} of {total})"
            ));
            let id = ahash::RandomState::with_seeds(seed, 0, 0, 0).hash_one(number);
            stream.import(disk, id, others, &progress)
        };
        match result {
            Ok(directory) => {
                directories.push(directory);
                stream.record_file().confirm(disk)?;
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(unreadable(io::Error::other(format!("{path:?}: {error}"))));
            }
            Err(error) => refused.push((stream, format!("cannot import {path:?}: {error}"))),
        }
    }
    if directories.is_empty() {
        check_device(disk, &refused)?;
    }
    Ok(refused)
}

/// Fails if the device lets none of the `refused` streams be read. A server without other streams
/// then repeats its start, so the import goes on once the error has passed.
fn check_device(disk: &dyn Disk, refused: &[(GoStream, String)]) -> io::Result<()> {
    let mut result = Ok(());
    for (stream, _) in refused {
        let path = stream.path();
        match record::stamp(disk, &path) {
            Err(error) if error.kind() == ErrorKind::InvalidData && !stream.is_locked(disk) => {
                result = Err(io::Error::new(error.kind(), format!("{path:?}: {error}")));
            }
            _ => return Ok(()),
        }
    }
    result.map_err(unreadable)
}
