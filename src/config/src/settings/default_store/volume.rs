//! Finds out whether a container keeps a default directory of nats-server in a volume.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the store directories in the `temporary` folder that a volume or a link keeps.
pub(super) fn find(temporary: &Path, state: Option<&Path>) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_kept = |top: &Path| top.is_symlink() || is_volume(&mounts, top, state);
    let nats = Some(temporary.join("nats")).filter(|it| is_kept(it));
    let flat = is_kept(&temporary.join("jetstream")).then(|| temporary.to_owned());
    Vec::from_iter(nats.into_iter().chain(flat))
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
