//! The files of one member in the takeover of a cluster of nats-servers.
//!
//! The member first syncs its [`Takings`], then imports them, and at last writes an import record
//! for each stream on its volume. The id of an import follows from its content, so an attempt after
//! a crash keeps the finished ones.
//!
//! | file | content |
//! | --- | --- |
//! | `volume.rs` | what a member tells the others of its store |
//! | `assignments.rs`, `tail.rs` | what only the Raft logs have |
//! | `operations.rs`, `purges.rs`, `deletions.rs` | the Raft group of a stream |
//! | `choice/`, `chosen.rs` | choosing the best replica of a stream, and reading it |
//! | `lasting/`, `comparison.rs` | what the replicas of a stream should have in common |
//! | `copiers.rs`, `arrivals.rs` | the jobs that mirrors and sources have taken from work queues |
//! | `room.rs` | whether the limits could cost a valid message after a kill |

mod arrivals;
pub(super) mod assignments;
mod choice;
mod chosen;
pub(super) mod comparison;
mod copiers;
mod deletions;
pub(super) mod lasting;
mod operations;
mod purges;
mod room;
mod tail;
pub(super) mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::assignments::Assignments;
use self::choice::{Choice, Volumes};
use self::chosen::Site;
use self::comparison::Comparison;
use self::room::make_room;
use self::volume::Volume;
use crate::api::Storage;
use crate::files::{self, Directory, Trust};
use crate::format::LogPosition;
use crate::go_format::build::build;
use crate::go_format::import::go_stream::{GoStream, STREAM_BYTES, Status};
use crate::go_format::import::progress::ImportProgress;
use crate::go_format::import::unreadable;
use crate::interface::{Disk, Member, Nanos};

/// Name of the file with the [`Takings`].
const FILE: &str = "takeover";

/// What this member takes from its volume.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Takings {
    /// The keys of all streams on the volume, except those that a single server has imported.
    keys: BTreeSet<String>,
    /// Those of the keys whose copy the cluster has imported without a doubt. A file can lack them.
    whole: Option<BTreeSet<String>>,
    /// The [digest](Assignments::digest) of the volume, once all is imported.
    digest: u32,
    /// The [place](Assignments::place) of the volume. Each election among nats-servers raises it on
    /// all volumes, so all members notice that their streams may be outdated.
    place: Option<LogPosition>,
    /// The streams that this member imports, by their ids.
    pub(crate) imports: BTreeMap<u64, Import>,
}

/// What the catalogue must know about an imported stream.
#[derive(Serialize, Deserialize)]
pub(crate) struct Import {
    pub(crate) holders: Vec<Member>,
    pub(crate) doubt: Option<String>,
}

/// The streams of nats-server in the store of a member.
#[derive(Clone, Default)]
pub(crate) struct GoStore {
    /// Whether the store or its cluster had any streams.
    pub(crate) is_used: bool,
    pub(crate) streams: Vec<GoStream>,
    /// The path of one that has not been compared with the other volumes as it is now.
    pub(crate) uncompared: Option<String>,
}

/// The circumstances of an import.
pub(crate) struct Terms {
    /// The JetStream domain of the cluster.
    pub(crate) domain: String,
    /// The name of the cluster, if it has gateways. The other clusters import their own streams.
    pub(crate) cluster: Option<String>,
    /// Bytes that the disk must keep free.
    pub(crate) spare_bytes: u64,
    /// The limit of this member for all streams in files, in bytes.
    pub(crate) max_storage: u64,
    /// Whether the servers that have not come as members may be taken for lost.
    pub(crate) are_others_overdue: bool,
    pub(crate) time_of_day: Nanos,
}

impl Takings {
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Self> {
        Ok(files::rescue::read(disk, FILE)?.unwrap_or_default())
    }

    /// Returns whether a cluster has begun to import this volume.
    pub(in crate::go_format) fn has_begun(&self) -> bool {
        self.place.is_some() || !self.keys.is_empty()
    }

    /// Returns whether the cluster has imported the copy of a stream without a doubt, or `None` if
    /// the stream is not part of the takeover. `own` is the id of this member's copy.
    pub(in crate::go_format) fn is_whole(
        &self,
        stream: &GoStream,
        own: Option<u64>,
    ) -> Option<bool> {
        let key = stream.key();
        self.keys.contains(&key).then(|| match &self.whole {
            Some(whole) => whole.contains(&key),
            // A stream in doubt has no other replica than that of its importer.
            None => own.is_some_and(|id| self.imports.get(&id).is_none_or(|it| it.doubt.is_none())),
        })
    }

    /// Lists the streams that belong to the takeover. `system` is the system account.
    pub(crate) fn find(&self, disk: &dyn Disk, system: &str) -> io::Result<GoStore> {
        let mut store = GoStore::default();
        for stream in GoStream::find(disk).map_err(unreadable)? {
            let is_new = stream.status(disk).map_err(unreadable)? != Status::Unchanged;
            if (is_new || self.keys.contains(&stream.key()))
                && !stream.is_remnant(disk).map_err(unreadable)?
            {
                store.uncompared = store.uncompared.or(is_new.then(|| stream.path()));
                store.streams.push(stream);
            }
        }
        // A server also knows of the streams that only others have, and of deletions.
        let current = Assignments::read(disk, system).ok().flatten();
        let digest = current.as_ref().map(Assignments::digest);
        let has_run = current
            .zip(self.place)
            .is_some_and(|(it, place)| it.place > place);
        if has_run || digest.is_some_and(|it| it != self.digest) {
            store
                .uncompared
                .get_or_insert(format!("jetstream/{system}/_js_"));
        }
        store.is_used = !store.streams.is_empty() || store.uncompared.is_some() || digest > Some(0);
        Ok(store)
    }
}

fn directory_of(choice: &Choice) -> Directory {
    let digest = Sha256::digest(serde_json::to_vec(choice).expect("all keys are strings"));
    let id = u64::from_le_bytes(digest.as_chunks().0[0]).max(1);
    Directory::new(
        &choice.definition.account,
        &choice.definition.config.name,
        id,
    )
}

/// Compares the `volumes`, and imports the streams whose best copy is on that of the member `own`.
///
/// # Errors
/// The call can be repeated. The message names the remedy.
pub(crate) fn take_over(
    disk: &dyn Disk,
    own: &Member,
    volumes: &[(Member, &Volume, &Comparison)],
    terms: Terms,
    progress: &ImportProgress,
) -> io::Result<()> {
    let volume = volumes
        .iter()
        .find(|it| it.0 == *own)
        .expect("the own volume")
        .1;
    let volumes = Volumes::new(volumes, terms.cluster.as_deref(), terms.are_others_overdue)
        .map_err(io::Error::other)?;
    let mut choices = volumes.choose_all(&terms.domain);
    let site = Site {
        disk,
        volume,
        progress,
        now: terms.time_of_day,
    };
    choices
        .iter_mut()
        .filter(|it| it.holders.first() == Some(own))
        .try_for_each(|it| measure(site, it))?;
    let mut wanted = Vec::from_iter(
        choices
            .iter()
            .filter(|it| it.holders.first() == Some(own))
            .map(|it| (directory_of(it), it)),
    );
    let mut takings = Takings {
        digest: 0,
        place: volume.assignments.as_ref().map(|it| it.place),
        keys: volume.copies.keys().cloned().collect(),
        whole: Some(BTreeSet::from_iter(
            (choices.iter())
                .filter(|it| it.doubt.is_none() && it.compared.contains(own))
                .map(|it| it.key.to_owned()),
        )),
        imports: wanted
            .iter()
            .map(|(directory, it)| {
                (
                    directory.id(),
                    Import {
                        holders: it.holders.clone(),
                        doubt: it.doubt.clone(),
                    },
                )
            })
            .collect(),
    };
    let finished = keep_finished(disk, &takings, &choices)?;
    wanted.retain(|it| !finished.contains(&it.0.id()));

    check_space(disk, own, &choices, &wanted, terms.spare_bytes)?;
    check_limit(own, &choices, terms.max_storage);
    files::rescue::write(disk, FILE, Some(&takings))?;
    for (at, (directory, choice)) in wanted.iter().enumerate() {
        let place = format!("{} of {}", at + 1, wanted.len());
        import(site, directory, choice, &place)?;
    }
    write_final_records(disk, volume)?;
    takings.digest = volume.digest();
    files::rescue::write(disk, FILE, Some(&takings))
}

/// [Makes room](make_room) in one stream.
fn measure(site: Site, choice: &mut Choice) -> io::Result<()> {
    let path = GoStream::of_key(choice.key).path();
    make_room(choice, |choice, sink| {
        site.progress.begin(format!("measures {path:?}"));
        chosen::read(site, choice, sink)
    })
    .map_err(|error| io::Error::other(format!("it cannot read {path:?}: {error}")))
}

/// Copies one stream, whose `place` among all is shown in the progress.
fn import(site: Site, directory: &Directory, choice: &Choice, place: &str) -> io::Result<()> {
    let path = GoStream::of_key(choice.key).path();
    let size = choice.copy.map_or(0, |it| it.plain_bytes >> 20);
    site.progress
        .begin(format!("copies {path:?} with {size} MiB ({place})"));
    let mut definition = choice.definition.clone();
    if definition.config.storage == Storage::Memory {
        // This time shows its mirrors and sources that it uses its sequences again.
        definition.created = site.now;
    }
    let content = build(site.disk, directory, &definition, |sink| {
        chosen::read(site, choice, sink)
    })
    .map_err(|error| io::Error::other(format!("it cannot copy {path:?}: {error}")))?;
    for warning in content
        .warnings
        .iter()
        .chain(&choice.warnings)
        .chain(&choice.doubt)
        .cloned()
        .chain(choice.unlisted())
    {
        log::warn!("Import of {path:?}: {warning}");
    }
    Ok(())
}

fn write_final_records(disk: &dyn Disk, volume: &Volume) -> io::Result<()> {
    volume.copies.iter().try_for_each(|(key, copy)| {
        let file = GoStream::of_key(key).record_file();
        match copy {
            Ok(copy) => file.write(disk, &copy.import_record),
            Err(_) => file.write_final(disk),
        }
    })
}

/// Returns the bytes that a further replica needs. A catch-up stores the messages without
/// compression.
pub(super) fn replica_bytes(plain_bytes: u64, stored_bytes: u64) -> u64 {
    plain_bytes.max(stored_bytes)
}

/// Checks that the disk has room for the `wanted` imports, and for the further replicas of the
/// member `own`.
fn check_space(
    disk: &dyn Disk,
    own: &Member,
    choices: &[Choice],
    wanted: &[(Directory, &Choice)],
    spare_bytes: u64,
) -> io::Result<()> {
    let imports = wanted.iter().filter_map(|it| Some(it.1.copy?.stored_bytes));
    let replicas = choices
        .iter()
        .filter(|it| it.doubt.is_none() && it.holders.iter().skip(1).any(|it| it == own));
    let replicas = replicas.filter_map(|it| {
        it.copy
            .map(|it| replica_bytes(it.plain_bytes, it.stored_bytes))
    });
    let needed = imports.chain(replicas).fold(spare_bytes, |sum, bytes| {
        sum.saturating_add(bytes).saturating_add(STREAM_BYTES)
    });
    if let missing @ 1.. = needed.saturating_sub(disk.free_bytes()?) {
        return Err(io::Error::other(format!(
            "the disk lacks {} MiB for the copies of the streams. Add space",
            missing.div_ceil(1 << 20)
        )));
    }

    Ok(())
}

/// Warns if the streams of the member `own` exceed its limit, so that it will refuse messages.
fn check_limit(own: &Member, choices: &[Choice], max_storage: u64) {
    let held = choices.iter().filter(|it| it.holders.contains(own));
    let sizes = held.filter_map(|it| Some(it.copy?.plain_bytes));
    if let excess @ 1.. = sizes
        .fold(0, u64::saturating_add)
        .saturating_sub(max_storage)
    {
        log::warn!(
            "Import exceeds max_file_store by {} MiB, so this member will refuse messages. Raise \
             that limit, and reload",
            excess.div_ceil(1 << 20)
        );
    }
}

/// Returns the ids of the imports that an earlier attempt has finished. Sets those aside whose
/// volumes have changed since.
fn keep_finished(
    disk: &dyn Disk,
    takings: &Takings,
    choices: &[Choice],
) -> io::Result<BTreeSet<u64>> {
    let earlier = Takings::read(disk)?;
    let names =
        BTreeSet::from_iter(choices.iter().map(|it| {
            Directory::new(&it.definition.account, &it.definition.config.name, 0).names()
        }));
    let mut finished = BTreeSet::new();
    for directory in files::find_streams(disk, Trust::AfterSync)? {
        if takings.imports.contains_key(&directory.id()) {
            finished.insert(directory.id());
        } else if earlier.imports.contains_key(&directory.id()) {
            let path = files::set_directory_aside(disk, &directory)?;
            log::warn!("Import sets an outdated copy aside as {path:?}");
        } else if names.contains(&directory.names()) {
            return Err(io::Error::other(format!(
                "nats-server has a stream with the name of {:?}. Move one of them out of the \
                 store, and restart",
                directory.path()
            )));
        }
    }
    Ok(finished)
}
