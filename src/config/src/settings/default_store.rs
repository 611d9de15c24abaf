//! Chooses the store directory of a server that has no `store_dir`.
//!
//! A server takes the store that it has had, in the state directory or at a default of nats-server
//! in the temporary folder. A new store lies in the state directory, which survives a reboot. A
//! new member gets a folder of its own there, so that a cluster can run on one machine.

mod found;
mod volume;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{env, mem};

use rustix::fs::Access;

use found::{Claim, claim, has_store, is_member_folder, own_folder, parts, stores_in};

/// The store directory of a server without `store_dir`, and what the operator must know about it.
#[derive(Clone, Debug)]
pub struct DefaultStore {
    /// The chosen directory, which may not exist yet.
    pub directory: PathBuf,
    /// Messages about a store that a reboot may remove, or that is not served.
    pub warnings: Vec<String>,
    /// Reason why the server must not open the directory.
    pub refusal: Option<String>,
}

impl DefaultStore {
    /// Returns the choice for a single server, or for the `member` of a cluster with this name. The
    /// first choice holds until the process ends, also if its user or the files change.
    pub(super) fn of(member: Option<&str>) -> Self {
        static CHOSEN: Mutex<BTreeMap<Option<String>, DefaultStore>> = Mutex::new(BTreeMap::new());
        let mut chosen = CHOSEN.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = chosen.entry(member.map(str::to_owned));
        let choose = || Places::of_process(member).choose(member);
        entry.or_insert_with(choose).clone()
    }
}

/// The directories that the environment names.
struct Places {
    /// The state directory of a service or an image, which no other server uses.
    of_service: Option<PathBuf>,
    /// The state directory that the servers of a user share.
    of_user: Option<PathBuf>,
    /// Where in those two a new store would last.
    state: Option<PathBuf>,
    temporary: PathBuf,
    /// The store directories in the temporary folder that a volume keeps.
    volumes: Vec<PathBuf>,
}

impl Places {
    fn of_process(member: Option<&str>) -> Self {
        let variable = |name| env::split_paths(&env::var_os(name)?).find(|it| it.is_absolute());
        let of_service = variable("STATE_DIRECTORY");
        let of_user = variable("XDG_STATE_HOME")
            .or_else(|| Some(env::home_dir()?.join(".local/state")))
            .map(|it| it.join("gnatsd"));
        let own = || Some(own_folder(of_user.as_ref()?, member)).filter(|it| can_create(it));
        let state = of_service.clone().or_else(own);
        let temporary = env::temp_dir();
        Places {
            volumes: volume::find(&temporary, state.as_deref()),
            of_service,
            of_user,
            state,
            temporary,
        }
    }

    fn choose(&self, member: Option<&str>) -> DefaultStore {
        let nats = self.temporary.join("nats");
        let mut stores = Vec::from_iter(self.of_user.iter().flat_map(|it| stores_in(it)));
        let lasting = stores.len();
        stores.extend(stores_in(&nats));
        // A nats-server with limits for both memory and files leaves out the folder `nats`.
        stores.extend(Some(self.temporary.clone()).filter(|it| has_store(it)));
        let (of_user, old) = stores.split_at(lasting);

        let candidates = match &self.of_service {
            Some(own) if has_store(own) => vec![own],
            _ => {
                let of_user = of_user.iter().filter(|_| self.of_service.is_none());
                best(
                    of_user.chain(old.iter().filter(|it| self.may_take(it))),
                    member,
                )
            }
        };
        let directory = (candidates.first().copied())
            .or(self.volumes.first())
            .or(self.state.as_ref())
            .map_or_else(|| own_folder(&nats, member), PathBuf::clone);
        let refusal = candidates.get(1).map(|other| {
            let [first, second] = [&directory, other].map(|it| listed(it));
            format!(
                "there are two stores, {first} and {second}. Set store_dir to {directory:?} \
                 or {other:?}"
            )
        });

        // Other members have their own stores, but a new one may only have changed its name.
        let is_named = |it: &&PathBuf| {
            **it != directory
                && (candidates.is_empty() || old.contains(it) && !is_member_folder(it))
        };
        let not_served =
            |it| format!("The store in {it:?} is not served. To use it, set store_dir");
        let mut warnings = Vec::from_iter(stores.iter().filter(is_named).map(not_served));
        let is_temporary = directory == self.temporary || directory.starts_with(&nats);
        if is_temporary && !self.is_in_volume(&directory) {
            warnings.push(format!(
                "JetStream uses a temporary directory, which a reboot may empty. {}",
                self.remedy(&directory)
            ));
        }
        DefaultStore {
            directory,
            warnings,
            refusal,
        }
    }

    fn is_in_volume(&self, store: &Path) -> bool {
        let has = |it: &PathBuf| store == it || *it != self.temporary && store.starts_with(it);
        self.volumes.iter().any(has)
    }

    /// Returns whether this user may serve a store in the temporary folder, where every user can
    /// create one. A volume is meant for this server, whoever owns it. Root may take over any
    /// store, but not as a service. In the image, root gives its own store to `GNATSD_USER`.
    fn may_take(&self, store: &Path) -> bool {
        let user = rustix::process::geteuid();
        let is_image = env::var_os("GNATSD_USER").is_some();
        let is_own = |it: &Path| it.metadata().is_ok_and(|it| it.uid() == user.as_raw());
        let mut folders = store.ancestors().take_while(|it| *it != self.temporary);
        self.is_in_volume(store)
            || user.is_root() && (self.of_service.is_none() || is_image)
            || folders.all(is_own) && parts(store).all(|it| is_own(&it))
    }

    /// Returns how the operator moves the store in `old` to a directory that lasts.
    fn remedy(&self, old: &Path) -> String {
        let Some(state) = &self.state else {
            return "This user has no writable home, so set store_dir".to_owned();
        };
        let old = listed(old);
        format!("Stop the server, and run: mkdir -p {state:?} && mv {old} {state:?}")
    }
}

/// Returns the stores to which the server has the best claim.
fn best<'a>(stores: impl Iterator<Item = &'a PathBuf>, member: Option<&str>) -> Vec<&'a PathBuf> {
    let mut claimed = Vec::from_iter(stores.filter_map(|it| Some((claim(it, member)?, it))));
    let best = claimed.iter().map(|it| it.0).max();
    claimed.retain(|it| Some(it.0) == best);
    match (best, member) {
        // Several members on this machine were a cluster, and none of them is this server.
        (Some(Claim::Former), None) if claimed.len() > 1 => claimed.clear(),
        (Some(Claim::Former), Some(_)) => claimed.retain(|it| is_first_to_inherit(it.1)),
        _ => {}
    }
    Vec::from_iter(claimed.into_iter().map(|it| it.1))
}

/// Returns whether no other member on this machine has chosen the store of a single server. The
/// store names its member only when the cluster is founded, so a lock lasts as long as the process.
fn is_first_to_inherit(store: &Path) -> bool {
    File::open(store).map_or(true, |directory| {
        let is_taken = matches!(directory.try_lock(), Err(TryLockError::WouldBlock));
        mem::forget(directory);
        !is_taken
    })
}

/// Returns the [`parts`] of a store for a command. Its directory can also have other files.
fn listed(store: &Path) -> String {
    Vec::from_iter(parts(store).map(|it| format!("{it:?}"))).join(" ")
}

/// Returns whether this user can create files in `directory`, after creating it if necessary.
fn can_create(directory: &Path) -> bool {
    let mut ancestors = directory.ancestors();
    let existing = ancestors.find(|it| it.symlink_metadata().is_ok());
    existing.is_some_and(is_writable)
}

/// Returns whether `path` is a directory in which this user can create files.
pub(super) fn is_writable(path: &Path) -> bool {
    path.is_dir() && rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}
