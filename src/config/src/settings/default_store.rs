//! Chooses the store directory of a server that has no `store_dir`.
//!
//! A new store lies in the state directory, which survives a reboot. The default of nats-server is
//! in the temporary folder. That is used if it has the only store, if it is a volume, or if the
//! user has no state directory.

use std::collections::BTreeMap;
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
        entry.or_insert_with(|| Self::choose(folder)).clone()
    }

    /// Looks at the environment and the files. Each member has its own `folder` in the directories
    /// that the servers of a user share.
    fn choose(folder: Option<String>) -> Self {
        let own = |mut shared: PathBuf| {
            shared.extend(&folder);
            shared
        };
        let variable = |name| env::split_paths(&env::var_os(name)?).find(|it| it.is_absolute());
        let of_service = variable("STATE_DIRECTORY");
        let of_user = variable("XDG_STATE_HOME")
            .or_else(|| Some(env::home_dir()?.join(".local/state")))
            .map(|it| own(it.join("gnatsd")))
            .filter(|it| has_store(it) || can_create(it));
        let state = of_service.clone().or(of_user);

        let nats = env::temp_dir().join("nats");
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let is_volume = nats.is_symlink() || is_volume(&mounts, &nats, state.as_deref());
        let was_go_member = || entries(&nats.join("jetstream")).any(|it| it.join("_js_").exists());
        let mut old = own(nats.clone());
        if !has_store(&old) && (is_volume || was_go_member()) {
            old.clone_from(&nats);
        }
        // Every user can create the folder. Root may take over the store of any user.
        let user = rustix::process::geteuid();
        let is_foreign =
            !user.is_root() && old.metadata().is_ok_and(|it| it.uid() != user.as_raw());
        let is_found = !is_foreign && has_store(&old);

        let directory = match &state {
            Some(state) if has_store(state) || !(is_found || is_volume) => state.clone(),
            _ => old.clone(),
        };
        let refusal = (is_found && directory != old && of_service.is_none()).then(|| {
            format!("there is another store in {old:?}. Choose one with store_dir, or remove one")
        });
        let numbered = entries(&nats).filter(|it| {
            let name = it.file_name().unwrap_or_default();
            name.as_encoded_bytes().starts_with(b"server-")
        });
        let mut warnings = Vec::from_iter(
            numbered
                .chain([old.clone()])
                .filter(|it| *it != directory && (has_store(it) || is_foreign && *it == old))
                .map(|it| format!("The store in {it:?} is not served. To use it, set store_dir")),
        );
        if directory == old && !is_volume {
            let remedy = match state {
                Some(state) => format!("Stop the server, and move what is in {old:?} to {state:?}"),
                None => "This user has no writable home, so set store_dir".to_owned(),
            };
            warnings.push(format!(
                "JetStream uses a temporary directory, which a reboot may empty. {remedy}"
            ));
        }
        DefaultStore {
            directory,
            warnings,
            refusal,
        }
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}

/// Returns whether a store directory has files of gnatsd or of nats-server.
fn has_store(root: &Path) -> bool {
    root.join("streams-gnatsd").symlink_metadata().is_ok()
        || entries(&root.join("jetstream")).any(|it| !it.ends_with("lost+found"))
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
