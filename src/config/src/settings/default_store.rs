//! Chooses the store directory of a server that has no `store_dir`.
//!
//! A new store lies in the state directory, which survives a reboot. The default of nats-server is
//! in the temporary folder. That is used if it has the only store, if it is a volume, or if the
//! user has no state directory.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{env, fs};

use rustix::fs::Access;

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
        static CHOSEN: Mutex<BTreeMap<String, DefaultStore>> = Mutex::new(BTreeMap::new());
        let escape = |name: &str| name.replace('%', "%25").replace('/', "%2F");
        let folder = member.map(|name| format!("member-{}", escape(name)));
        let mut chosen = CHOSEN.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = chosen.entry(folder.clone().unwrap_or_default());
        entry
            .or_insert_with(|| Self::choose(folder.as_deref()))
            .clone()
    }

    /// Looks at the environment and the files. Each member has its own `folder` in the directories
    /// that the servers of a user share.
    fn choose(folder: Option<&str>) -> Self {
        let variable = |name| env::split_paths(&env::var_os(name)?).find(|it| it.is_absolute());
        let of_service = variable("STATE_DIRECTORY");
        let of_user = variable("XDG_STATE_HOME")
            .or_else(|| Some(env::home_dir()?.join(".local/state")))
            .map(|it| it.join("gnatsd"));
        let own = of_user.iter().map(|it| within(it, folder));
        let mut usable = own.filter(|it| has_store(it) || can_create(it));
        let state = of_service.clone().or_else(|| usable.next());
        let (old, is_volume) = old_place(folder, state.as_deref());

        // Every user can create the folder. Root may take over the store of any user, but as a
        // service only that in a volume. In the image, root gives its own store to `GNATSD_USER`.
        let user = rustix::process::geteuid();
        let is_image = env::var_os("GNATSD_USER").is_some();
        let takes_any = user.is_root() && (is_volume || is_image || of_service.is_none());
        let temporary = env::temp_dir();
        let mut owned = parts(&old).chain((old != temporary).then(|| old.clone()));
        let is_foreign =
            !takes_any && owned.any(|it| it.metadata().is_ok_and(|it| it.uid() != user.as_raw()));
        let is_found = !is_foreign && has_store(&old);

        let directory = match &state {
            Some(state) if has_store(state) || !(is_found || is_volume) => state.clone(),
            _ => old.clone(),
        };
        let refusal = (is_found && directory != old && of_service.is_none()).then(|| {
            let other = listed(&old);
            format!("there is another store, {other}. Remove one, or set store_dir to {old:?}")
        });
        let nats = temporary.join("nats");
        let mut others = BTreeSet::from_iter(folders(&nats, "server-"));
        others.extend([old.clone(), nats, temporary]);
        // The server may have been alone before, or a member. Other members have their own stores.
        if let Some(shared) = of_user.filter(|_| !has_store(&directory)) {
            others.extend(folders(&shared, "member-").filter(|_| folder.is_none()));
            others.insert(shared);
        }
        others.retain(|it| *it != directory && (has_store(it) || is_foreign && *it == old));
        let not_served =
            |it| format!("The store in {it:?} is not served. To use it, set store_dir");
        let mut warnings = Vec::from_iter(others.into_iter().map(not_served));
        if directory == old && !is_volume {
            warnings.push(format!(
                "JetStream uses a temporary directory, which a reboot may empty. {}",
                remedy(&old, state.as_deref())
            ));
        }
        DefaultStore {
            directory,
            warnings,
            refusal,
        }
    }
}

/// Returns the directory in the temporary folder that nats-server or version 2.14.0 would use, and
/// whether a volume keeps it.
fn old_place(folder: Option<&str>, state: Option<&Path>) -> (PathBuf, bool) {
    let temporary = env::temp_dir();
    let nats = temporary.join("nats");
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_kept = |top: &Path| top.is_symlink() || is_volume(&mounts, top, state);
    let (own, is_nats_kept) = (within(&nats, folder), is_kept(&nats));
    if has_store(&own) {
        return (own, is_nats_kept);
    }
    // A nats-server with limits for both memory and files leaves out the folder `nats`.
    let is_top_kept = is_kept(&temporary.join("jetstream"));
    let (root, is_volume) = match has_store(&temporary) || is_top_kept && !is_nats_kept {
        true if !has_store(&nats) => (temporary, is_top_kept),
        _ => (nats, is_nats_kept),
    };
    match folder.is_none() || is_volume || is_of_member(&root) {
        true => (root, is_volume),
        false => (own, is_nats_kept),
    }
}

/// Returns how the operator moves the store in `old` to a directory that lasts.
fn remedy(old: &Path, state: Option<&Path>) -> String {
    let Some(state) = state else {
        return "This user has no writable home, so set store_dir".to_owned();
    };
    let old = listed(old);
    format!("Stop the server, and run: mkdir -p {state:?} && mv {old} {state:?}")
}

/// Returns the folders that make up the store in a store directory.
fn parts(root: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = ["jetstream", "streams-gnatsd"].map(|it| root.join(it));
    all.into_iter().filter(|it| it.symlink_metadata().is_ok())
}

/// Returns the [`parts`] of a store for a command. Its directory can also have other files.
fn listed(root: &Path) -> String {
    Vec::from_iter(parts(root).map(|it| format!("{it:?}"))).join(" ")
}

fn within(directory: &Path, folder: Option<&str>) -> PathBuf {
    folder.map_or_else(|| directory.to_owned(), |it| directory.join(it))
}

/// Returns whether a store directory has the meta group of nats-server, or our catalogue.
fn is_of_member(root: &Path) -> bool {
    let own = root.join("jetstream/$G/streams-gnatsd");
    entries(&root.join("jetstream")).any(|it| it.join("_js_").exists())
        || folders(&own, "$CLUSTER.").next().is_some()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}

/// Returns the folders in `directory` whose names begin with `prefix`.
fn folders(directory: &Path, prefix: &'static str) -> impl Iterator<Item = PathBuf> + use<> {
    entries(directory).filter(move |it| {
        let name = it.file_name().unwrap_or_default();
        name.as_encoded_bytes().starts_with(prefix.as_bytes())
    })
}

/// Returns whether a store directory has files of gnatsd or of nats-server, or may have some that
/// this user cannot list. A nats-server without streams leaves empty folders, which do not count.
fn has_store(root: &Path) -> bool {
    let has_files = |account: PathBuf| {
        ["streams-gnatsd", "_js_"]
            .iter()
            .any(|it| account.join(it).exists())
            || entries(&account.join("streams")).next().is_some()
    };
    parts(root).any(|it| {
        !it.ends_with("jetstream")
            || it.is_dir() && it.read_dir().is_err()
            || entries(&it).any(has_files)
    })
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

/// Returns whether a volume keeps the files in `nats`, by the text of `/proc/self/mountinfo`.
///
/// Many hosts mount the whole temporary folder, and still empty it. Such a mount therefore counts
/// only if it is on a disk, and if the `state` directory ends with its container.
fn is_volume(mounts: &str, nats: &Path, state: Option<&Path>) -> bool {
    // The fields are the mount point, the path in the file system, and the type of that.
    let mounts = Vec::from_iter(mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(3);
        let (source, point) = (words.next()?, Path::new(words.next()?));
        Some((point, source, words.skip_while(|it| *it != "-").nth(1)?))
    }));
    let mount_of = |path: &Path| {
        let above = mounts.iter().filter(|it| path.starts_with(it.0));
        above.max_by_key(|it| it.0.as_os_str().len()).copied()
    };
    let Some((point, _, kind)) = mount_of(&nats.join("jetstream")) else {
        return false;
    };
    // Container engines name an anonymous volume by 64 hexadecimal digits.
    let is_id = |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
    let state_ends = mount_of(state.unwrap_or(Path::new("/")))
        .is_some_and(|(_, source, kind)| kind == "overlay" || source.split('/').any(is_id));
    point.starts_with(nats) || nats.parent() == Some(point) && kind != "tmpfs" && state_ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_temporary_folder_is_a_volume_only_if_the_state_ends_with_its_container() {
        let line = |source, point, kind| format!("2 1 8:1 {source} {point} rw x:1 - {kind} d rw\n");
        let anonymous = format!("/volumes/{}/_data", "5f".repeat(32));
        let host = line("/", "/", "ext4");
        let container = line("/", "/", "overlay");
        let image = container.clone() + &line(&anonymous, "/state", "ext4");
        let named = container.clone() + &line("/volumes/streams/_data", "/state", "ext4");
        for (base, point, kind, expected) in [
            (&host, "/tmp/nats", "ext4", true),
            (&named, "/tmp/nats/jetstream", "ext4", true),
            (&container, "/tmp", "ext4", true),
            (&image, "/tmp", "ext4", true),
            (&image, "/tmp", "tmpfs", false),
            (&image, "/tmp/natsy", "ext4", false),
            (&named, "/tmp", "ext4", false),
            (&host, "/tmp", "ext4", false),
        ] {
            let mounts = base.clone() + &line("/v", point, kind);
            let found = is_volume(&mounts, "/tmp/nats".as_ref(), Some("/state".as_ref()));
            assert_eq!(found, expected, "{mounts}");
        }
    }
}
