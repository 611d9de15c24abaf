//! Finds stores of gnatsd and of nats-server by the names of their files, and tells whose they are.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

/// Start of the name of a member's own folder.
const MEMBER: &str = "member-";
/// Start of the name of the folder that version 2.14.0 gave to a further single server.
const FURTHER: &str = "server-";
const OWN: &str = "streams-gnatsd";

/// Why a server takes a store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// The server may have had it before it got or lost its `cluster` block. As with `store_dir`,
    /// a new member brings the streams into its cluster, and a former one says why it cannot.
    Former,
    Own,
}

/// Returns the claim of a single server, or of the `member` with this name, to a store.
pub(super) fn claim(store: &Path, member: Option<&str>) -> Option<Claim> {
    let catalogue = catalogue_name(store);
    let is_own_folder = |name| store.ends_with(own_folder(Path::new(""), Some(name)));
    match (member, catalogue) {
        _ if name_of(store).starts_with(FURTHER) => None,
        (None, None) => (!is_member_folder(store)).then_some(Claim::Own),
        (None, Some(_)) => Some(Claim::Former),
        (Some(name), _) if is_member_folder(store) => is_own_folder(name).then_some(Claim::Own),
        (Some(name), Some(escaped)) => is_escaped(name, &escaped).then_some(Claim::Own),
        (Some(_), None) if accounts(store).any(|it| it.join("_js_").exists()) => Some(Claim::Own),
        (Some(_), None) => Some(Claim::Former),
    }
}

/// Returns the escaped name of the member whose catalogue is in a store. See FORMAT.md of
/// `gnatsd-streams`.
fn catalogue_name(store: &Path) -> Option<String> {
    let own = [store.join("jetstream/$G").join(OWN), store.join(OWN)];
    own.iter().flat_map(|it| entries(it)).find_map(|it| {
        let name = name_of(&it).strip_prefix("$CLUSTER.")?;
        Some(name.strip_suffix(".replica")?.split_once('.')?.0.to_owned())
    })
}

/// Returns whether `escaped` stands for `name`. A long name is cut, and ends with `~`.
fn is_escaped(name: &str, escaped: &str) -> bool {
    let start = Vec::from_iter(percent_decode_str(escaped.trim_end_matches('~')));
    name.as_bytes() == start || escaped.ends_with('~') && name.as_bytes().starts_with(&start)
}

/// Returns where a server begins a store in a `directory` that several share.
pub(super) fn own_folder(directory: &Path, member: Option<&str>) -> PathBuf {
    let escape = |name: &str| name.replace('%', "%25").replace('/', "%2F");
    match member {
        Some(name) => directory.join(format!("{MEMBER}{}", escape(name))),
        None => directory.to_owned(),
    }
}

pub(super) fn is_member_folder(store: &Path) -> bool {
    name_of(store).starts_with(MEMBER)
}

/// Returns the stores in a `directory` that several servers share, which can be one itself.
pub(super) fn stores_in(directory: &Path) -> Vec<PathBuf> {
    let is_folder = |it: &PathBuf| is_member_folder(it) || name_of(it).starts_with(FURTHER);
    let all = entries(directory).filter(is_folder);
    let mut stores = Vec::from_iter(all.chain([directory.to_owned()]).filter(|it| has_store(it)));
    stores.sort();
    stores
}

/// Returns whether a store directory has files of gnatsd or of nats-server, or may have some that
/// this user cannot see. A nats-server without streams leaves empty folders, which do not count.
pub(super) fn has_store(store: &Path) -> bool {
    let listing = store.join("jetstream").read_dir();
    let has_files = |account: PathBuf| {
        [OWN, "_js_"].iter().any(|it| account.join(it).exists())
            || entries(&account.join("streams")).next().is_some()
    };
    store.is_dir() && listing.is_err_and(|it| it.kind() == ErrorKind::PermissionDenied)
        || parts(store).any(|it| it.ends_with(OWN))
        || accounts(store).any(has_files)
}

/// Returns the folders that make up the store in a store directory.
pub(super) fn parts(store: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = ["jetstream", OWN].map(|it| store.join(it));
    all.into_iter().filter(|it| it.symlink_metadata().is_ok())
}

fn accounts(store: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(&store.join("jetstream"))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}

fn name_of(path: &Path) -> &str {
    let name = path.file_name().and_then(|it| it.to_str());
    name.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_has_the_name_of_its_member() {
        let folder = own_folder(Path::new("/state"), Some("a/b"));
        assert_eq!(folder, Path::new("/state/member-a%2Fb"));
    }

    #[test]
    fn member_knows_its_escaped_or_cut_name() {
        assert!(is_escaped("é.1", "%C3%A9%2E1"));
        assert!(is_escaped("long-name", "long~"));
        assert!(!is_escaped("n10", "n1"));
    }
}
