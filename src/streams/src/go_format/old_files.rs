//! The *old files*: what nats-server has left in a store. A server only reads them.
//!
//! They keep erased messages, and no key of ours encrypts them. `--remove-imported` removes those
//! that an import has made unnecessary.

use std::collections::BTreeMap;
use std::io;

use super::import::go_stream::{GO_ROOT, GoStream, Status};
use super::import::record::Entry;
use super::survey::LOST_CONSUMER;
use super::takeover::Takings;
use super::tree::list;
use crate::files::{self, Directory, Trust};
use crate::interface::Disk;
use crate::services::ErasedTimes;

/// Directory of the Raft groups, in that of the system account.
const GROUPS: &str = "_js_";

/// What a server knows about the old files.
#[derive(Default)]
pub(crate) struct OldFiles {
    /// Whether there are any.
    pub(crate) exist: bool,
    /// See [`Disk::find_exposed_file`].
    pub(crate) exposed_file: Option<String>,
}

impl OldFiles {
    /// Looks at a store. This blocks. The import reports the streams that cannot be listed.
    pub(crate) fn find(disk: &dyn Disk) -> Self {
        let exposed_file = disk.find_exposed_file().unwrap_or_default();
        Self {
            exist: exposed_file.is_some()
                || !GoStream::find_all(disk).is_ok_and(|it| it.is_empty()),
            exposed_file,
        }
    }

    /// Logs each stream whose old files may have a message that was erased. This blocks.
    pub(crate) fn warn_of_copies(disk: &dyn Disk, erasures: &ErasedTimes) {
        if erasures.is_empty() {
            return;
        }
        let streams = GoStream::find_all(disk).unwrap_or_default();
        for (name, time) in erasures {
            // `--rename-account` may have moved the stream since its import.
            let old = (streams.iter().filter(|it| it.name == name.stream()))
                .max_by_key(|it| it.account == name.account());
            let is_older = |it: &&GoStream| {
                (it.record_file().written_at(disk)).is_none_or(|imported| *time <= imported)
            };
            if let Some(old) = old.filter(is_older) {
                log::warn!(
                    "{name} has erased a message that the files of nats-server in {:?} still have. \
                     To remove those files, run \"gnatsd --remove-imported\" with the options of \
                     this server",
                    old.path()
                );
            }
        }
    }
}

/// A directory of nats-server, and whether it may be removed.
#[derive(Debug)]
pub struct Clearance {
    /// Path below the store directory.
    pub path: String,
    /// Why the directory must stay, if it must.
    pub obstacle: Option<String>,
}

/// Our streams and replicas by account and name. One that is damaged has its first fault.
type Copies = BTreeMap<(String, String), (Directory, Option<String>)>;

fn own_copies(disk: &dyn Disk) -> io::Result<Copies> {
    let mut directories = files::find_streams(disk, Trust::AsTheyAre)?;
    directories.extend(files::replica::find(disk)?);
    let check = files::check(disk);
    let describe = |directory: Directory| match files::open(disk, &directory, Trust::AsTheyAre) {
        Ok(found) => {
            let names = (found.definition.account, found.definition.config.name);
            let damage = check.finding_of(&directory).map(str::to_owned);
            (names, (directory, damage))
        }
        Err(error) => (directory.names(), (directory, Some(error.to_string()))),
    };
    Ok(directories.into_iter().map(describe).collect())
}

/// Returns whether the directory of a stream has nothing but empty folders.
fn is_empty(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let has_no_names = |name: &String| {
        disk.list(&format!("{path}/{name}"))
            .is_ok_and(|it| it.is_empty())
    };
    Ok(list(disk, path)?.iter().all(has_no_names))
}

/// Returns why the directory of a stream must stay, if it must.
fn obstacle(
    disk: &dyn Disk,
    stream: &GoStream,
    copies: &Copies,
    takings: &Takings,
) -> io::Result<Option<String>> {
    let keep = |reason: &str| Ok(Some(reason.to_owned()));
    // nats-server and `--remove-imported` put a dot before the name of what they delete.
    if stream.name.starts_with('.') || is_empty(disk, &stream.path())? {
        return Ok(None);
    }
    let Entry::Imported(import_record) = stream.record_file().read(disk)? else {
        return keep("it has not been imported");
    };
    if stream.status(disk)? != Status::Unchanged {
        return keep("it has changed since its import, or has another key");
    }
    let own = copies.get(&(stream.account.clone(), stream.name.clone()));
    if let Some((_, Some(error))) = own {
        return keep(&format!("its imported copy has a fault: {error}"));
    }
    match takings.is_whole(stream, own.map(|it| it.0.id())) {
        Some(true) => return Ok(None),
        Some(false) => return keep("the cluster may not have imported all that this copy has"),
        None => {}
    }
    let (content, current) = stream.open(disk)?.read(&mut |_| Ok(()))?;
    if !content.lost.is_empty() || !import_record.covers(&current) {
        keep("its import has lost messages")
    } else if content.warnings.iter().any(|it| it.contains(LOST_CONSUMER)) {
        keep("its import has left out a consumer")
    } else {
        Ok(None)
    }
}

/// Judges each directory of nats-server in a store, and changes nothing. The Raft groups come last,
/// and may be removed only with all streams. `is_member` tells whether the options have a cluster.
/// **The `disk` must discard all changes.**
///
/// # Errors
/// Fails if the store cannot be listed, or if the import of its cluster is not complete.
pub fn judge_old_files(disk: &dyn Disk, is_member: bool) -> io::Result<Vec<Clearance>> {
    let copies = own_copies(disk)?;
    let takings = Takings::read(disk)?;
    let is_founded = files::replica::check_single(disk).is_err();
    if !is_founded && (is_member || takings.has_begun()) {
        return Err(io::Error::other(
            "the cluster has not finished its import, so start all members first",
        ));
    }
    let mut all = Vec::new();
    let mut groups = Vec::new();
    let mut has_imports = is_founded || !copies.is_empty();
    for account in list(disk, GO_ROOT)? {
        if account == "lost+found" {
            continue;
        }
        for name in list(disk, &format!("{GO_ROOT}/{account}"))? {
            if name.trim_start_matches('.') == GROUPS {
                groups.push(format!("{GO_ROOT}/{account}/{name}"));
            }
            // If a copy was never compared, the Raft logs may have messages that its blocks lack.
            if name == GROUPS
                && is_founded
                && let Some(path) = takings.find(disk, &account)?.uncompared
            {
                return Err(io::Error::other(format!(
                    "nats-server has written {path:?} since the import"
                )));
            }
        }
        for name in list(disk, &format!("{GO_ROOT}/{account}/streams"))? {
            let account = account.clone();
            let stream = GoStream { account, name };
            // A file has no messages, and is none of nats-server.
            if disk
                .list(&stream.path())
                .is_err_and(|it| it.kind() == io::ErrorKind::NotADirectory)
            {
                continue;
            }
            let obstacle = obstacle(disk, &stream, &copies, &takings)
                .unwrap_or_else(|error| Some(format!("it cannot be read: {error}")));
            has_imports |= stream.is_defined(disk).unwrap_or(false) && obstacle.is_none();
            let path = stream.path();
            all.push(Clearance { path, obstacle });
        }
    }
    let obstacle = match all.iter().any(|it| it.obstacle.is_some()) {
        true => Some("its Raft logs may have messages of the streams that stay"),
        false => (!has_imports).then_some("it has not been imported"),
    };
    all.extend(groups.into_iter().map(|path| Clearance {
        path,
        obstacle: obstacle.map(str::to_owned),
    }));
    Ok(all)
}
