//! The store directory: opens it, and derives the default limits from it.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::LazyLock;
use std::{env, fs};

use gnatsd_config::{JetStreamOptions, Prepared};
use gnatsd_core::auth::StoreKeys;
use gnatsd_encryption::EncryptedDisk;
use gnatsd_host::system_memory;
use gnatsd_host::text::error_text;
use gnatsd_streams::interface::{ClusterOptions, Disk, Options, Site};
use log::{info, warn};

use super::disk::RealDisk;
use super::place::Place;
use crate::process_table::{self, PROC};

/// See [`Site::run_id`]. The keys of the hasher are random bytes of the system.
static RUN_ID: LazyLock<String> = LazyLock::new(|| RandomState::new().hash_one(()).to_string());

/// Memory in bytes that is assumed if the system does not tell its size.
const UNKNOWN_MEMORY_BYTES: usize = 256 * 1024 * 1024;

/// Store directory that no other server uses.
#[derive(Debug)]
pub struct Store {
    disk: Arc<RealDisk>,
    keys: Option<StoreKeys>,
    /// The result of [`default_max_storage`] at the start.
    default_max_storage: u64,
}

impl Store {
    /// Creates the directory if necessary, and locks it. An existing one needs no free space.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub fn open(options: &JetStreamOptions) -> Result<Self, String> {
        let (place, disk) = take_place(options)?;
        let own = place.own();
        let free = disk
            .free_bytes()
            .map_err(|e| format!("Can't start JetStream in {own:?}: {}", error_text(&e)))?;
        info!("JetStream stores its files in {own:?}");
        if place.is_outside() {
            warn!(
                "This store lies outside of {:?}. A volume, copy or removal of that directory does \
                 not include it",
                place.shared()
            );
        }
        Ok(Store {
            disk: Arc::new(disk),
            keys: options.keys.clone(),
            default_max_storage: default_max_storage(&place, free),
        })
    }

    pub(super) fn disk(&self) -> &Arc<RealDisk> {
        &self.disk
    }

    /// Returns the disk as the streams see it.
    pub(super) fn disk_of_streams(&self) -> Arc<dyn Disk> {
        match self.keys.clone() {
            Some(keys) => Arc::new(EncryptedDisk::new(self.disk.clone(), keys)),
            None => self.disk.clone(),
        }
    }

    /// Returns the options of the streams, with all defaults filled in.
    pub(super) fn options(&self, prepared: &Prepared) -> Options {
        let (own, accounts) = (
            prepared.options.jetstream.clone().unwrap_or_default(),
            &prepared.accounts,
        );
        let with_streams = accounts.iter().filter(|account| account.has_jetstream());
        let limits = with_streams.map(|account| {
            let limits = own.accounts.get(account.name()).copied();
            (account.name().to_string(), limits.unwrap_or_default())
        });
        let memory = system_memory::available_bytes().unwrap_or(UNKNOWN_MEMORY_BYTES) as u64;
        Options {
            system_account: accounts
                .system()
                .map(|it| it.name().to_string())
                .unwrap_or_default(),
            accounts: limits.collect(),
            max_memory: own.max_memory.unwrap_or(memory / 4 * 3),
            max_storage: own.max_storage.unwrap_or(self.default_max_storage),
            durability: own.durability,
            is_strict: own.is_strict,
            max_payload: usize::try_from(prepared.options.limits.payload_bytes_max)
                .unwrap_or(usize::MAX),
            domain: prepared
                .options
                .accounts
                .jetstream_domain
                .clone()
                .unwrap_or_default(),
            limits: own.limits,
            cluster: prepared.options.cluster.as_ref().map(|it| ClusterOptions {
                name: it.name.clone().unwrap_or_default(),
                tags: prepared.options.monitoring.tags.clone(),
                unique_tag: own.unique_tag.clone(),
                max_ha_assets: own.max_ha_assets,
                has_resolver: prepared.options.resolver.is_some(),
                has_routes: !it.routes.is_empty(),
                has_gateways: prepared.options.gateway.is_some(),
                permissions: it.permissions.clone(),
            }),
            site: Site {
                server_name: prepared.options.server_name.clone().unwrap_or_default(),
                run_id: RUN_ID.clone(),
                has_leaves: prepared.options.leaves.is_some(),
                has_long_acks: prepared.options.has_long_acks,
            },
        }
    }
}

/// Returns the default limit for all streams in files, in bytes. Our files and those of nats-server
/// count as free space, or the limit could fall below the streams that an import copies.
pub(super) fn default_max_storage(place: &Place, free_bytes: u64) -> u64 {
    let outside = place.is_outside().then(|| place.own());
    let directories = outside.into_iter().chain([place.shared()]);
    let used = directories.map(|it| bytes_below(&it));
    used.fold(free_bytes, u64::saturating_add) / 4 * 3
}

/// Creates and locks our directory.
fn take_place(options: &JetStreamOptions) -> Result<(Place, RealDisk), String> {
    let root = options.directory();
    let failure = |reason| format!("Can't start JetStream in {root:?}: {reason}");
    if let Some(chosen) = options.default_store() {
        if let Some(reason) = chosen.refusal {
            return Err(failure(reason));
        }
        if is_used_by_nats_server(&root) {
            let reason = "a running nats-server may use this store. Stop it, or set store_dir";
            return Err(failure(reason.to_owned()));
        }
        chosen.warnings.iter().for_each(|it| warn!("{it}"));
    }
    let taken = Place::find(&root).and_then(|place| {
        place.create()?;
        let disk = place.lock()?;
        Ok((place, disk))
    });
    taken.map_err(|error| {
        let user = rustix::process::geteuid().as_raw();
        // The store directory can be the whole temporary folder.
        let top = if root == env::temp_dir() {
            root.join("jetstream")
        } else {
            root.clone()
        };
        let remedy = match error.kind() {
            ErrorKind::ResourceBusy => ". Give each server its own store_dir".to_owned(),
            ErrorKind::PermissionDenied => format!(
                ". User {user} must be able to read and write there, also in the files of \
                 nats-server. Run the server as their owner, or run: chown -R {user} {top:?}"
            ),
            _ => String::new(),
        };
        failure(error_text(&error) + &remedy)
    })
}

/// Returns whether `root` has a store that is not imported yet, and lies in the temporary folder of
/// a running nats-server. That server takes no lock, and an import would serve a stale copy.
fn is_used_by_nats_server(root: &Path) -> bool {
    let is_new = Place::find(root).is_ok_and(|it| it.shared().exists() && !it.own().exists());
    let found = process_table::find(Path::new(PROC), "nats-server").unwrap_or_default();
    let environments = found
        .iter()
        .flat_map(|id| fs::read(format!("{PROC}/{id}/environ")));
    let mut folders = environments.map(|all| {
        let all = String::from_utf8_lossy(&all);
        let folder = all.split('\0').find_map(|it| it.strip_prefix("TMPDIR="));
        PathBuf::from(folder.unwrap_or("/tmp"))
    });
    is_new && folders.any(|it| it == root || it.join("nats") == root)
}

/// Calls `work` with the files of a store whose server does not run. Its keys stay as they are.
pub(super) fn with_keys<T>(
    disk: &impl Disk,
    options: &JetStreamOptions,
    work: impl FnOnce(&dyn Disk) -> io::Result<T>,
) -> io::Result<T> {
    let Some(keys) = options.keys.clone() else {
        return work(disk);
    };
    let disk = EncryptedDisk::as_it_is(disk, keys);
    disk.unlock()?;
    work(&disk)
}

/// Moves the streams of a store from the account `old` to `new`, and returns their number.
///
/// # Errors
/// Returns a message if a server uses the store, or if the streams cannot be moved.
pub fn rename_account(options: &JetStreamOptions, old: &str, new: &str) -> Result<usize, String> {
    let root = options.directory();
    Place::find(&root)
        .and_then(|place| place.lock())
        .and_then(|disk| {
            with_keys(&disk, options, |it| {
                gnatsd_streams::rename_account(it, old, new)
            })
        })
        .map_err(|error| format!("Can't move the streams in {root:?}: {}", error_text(&error)))
}

/// Leaves the request for a rescue below `root`, where a server may run. Returns a text for the
/// operator. If root calls this, the thread keeps only the rights of the store's owner.
///
/// # Errors
/// Returns a message if the store is not that of a member, or cannot be written.
pub fn request_rescue(root: &Path, lost: &[String]) -> Result<String, String> {
    let failure = |error| format!("Can't request a rescue in {root:?}: {}", error_text(&error));
    let place = Place::find(root).map_err(failure)?;
    let disk = place.open_as_owner().map_err(failure)?;
    gnatsd_streams::request_rescue(&disk, lost).map_err(failure)?;
    let members = match lost {
        [] => "with all members".to_owned(),
        _ => format!("without {}", lost.join(", ")),
    };
    Ok(format!(
        "Requested a rescue {members}. Reload or start this member to carry it out, and read its log.\n\
         Acknowledged messages and changes that only the lost disks had will be lost. Deleted streams \
         can return, and consumers can get messages again.\n\
         Lost members must stay stopped, and all others must run.\n\
         To withdraw the request, delete '{}' before the reload or start.",
        place.own().join("rescue-request").display()
    ))
}

/// Returns the size of the files below a directory in bytes, as far as they can be listed.
fn bytes_below(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        other => other.map_or(0, |metadata| metadata.len()),
    });
    sizes.sum()
}
