//! Decides whether the shards are pinned to CPUs (`--pin`).

use std::fs;
use std::path::Path;

use gnatsd_config::Pin;
use gnatsd_core::engine::SHARDS_MAX;
use gnatsd_host::scheduling;

/// File that lists the cgroups this process belongs to.
const CONTROL_GROUPS: &str = "/proc/self/cgroup";

/// Mount point of the cgroup filesystem.
const CONTROL_GROUP_SETTINGS: &str = "/sys/fs/cgroup";

/// Returns whether to pin each shard to its own CPU.
///
/// [`Pin::Auto`] pins only if the shards use as many of the available CPUs as they can, since
/// multiple servers would otherwise crowd onto the first CPUs. It also requires permission to
/// change CPU affinity, and no CPU quota, since a quota suggests that the CPUs are shared.
///
/// Except with [`Pin::Off`], this calls [`scheduling::try_filter`].
pub fn pins_shards(pin: Pin, shards: usize) -> bool {
    if pin != Pin::Off {
        scheduling::try_filter();
    }
    match pin {
        Pin::On => true,
        Pin::Off => false,
        Pin::Auto => {
            let cpus = rustix::thread::sched_getaffinity(None).map_or(0, |cpus| cpus.count());
            let groups = fs::read_to_string(CONTROL_GROUPS).unwrap_or_default();
            uses_all_it_can(shards, cpus as usize)
                && scheduling::may_change()
                && !has_cpu_quota(&groups, Path::new(CONTROL_GROUP_SETTINGS))
        }
    }
}

/// Returns whether there is one shard for each CPU, as far as [`SHARDS_MAX`] allows.
fn uses_all_it_can(shards: usize, cpus: usize) -> bool {
    shards == cpus.min(usize::from(SHARDS_MAX))
}

/// Returns the log line that explains unused CPUs, if [`SHARDS_MAX`] is the reason for them.
pub(super) fn unused_cpus_note(shards: usize, cpus: usize) -> Option<String> {
    (cpus > shards && uses_all_it_can(shards, cpus)).then(|| {
        format!("Using {shards} of {cpus} CPUs, because a server has at most {SHARDS_MAX} shards")
    })
}

/// Returns whether a process is subject to a cgroup CPU quota.
///
/// `groups` holds the contents of `/proc/PID/cgroup`, whose lines have the form
/// `ID:CONTROLLERS:PATH`. The controller list is empty in cgroup v2.
fn has_cpu_quota(groups: &str, settings: &Path) -> bool {
    groups.lines().any(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next().unwrap_or_default();
        let group = fields.next().unwrap_or_default().trim_start_matches('/');
        let (folder, file) = match controllers {
            "" => (settings.to_owned(), "cpu.max"),
            _ if controllers.split(',').any(|name| name == "cpu") => {
                (settings.join("cpu"), "cpu.cfs_quota_us")
            }
            _ => return false,
        };
        // The limits of all parents apply, too. In a container, the path may be that of the host.
        // Only the top folder exists then, and it belongs to the container.
        Path::new(group).ancestors().any(|group| {
            let quota = fs::read_to_string(folder.join(group).join(file));
            // Without a limit, the file starts with `max` or `-1`.
            quota.is_ok_and(|text| text.starts_with(|c: char| c.is_ascii_digit()))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_of_control_groups() {
        for (groups, file, content, expected) in [
            ("0::/a/b\n", "a/b/cpu.max", "50000 100000\n", true),
            ("0::/a/b\n", "a/cpu.max", "200000 100000\n", true),
            ("0::/a/b\n", "a/b/cpu.max", "max 100000\n", false),
            ("0::/a/b\n", "a/c/cpu.max", "50000 100000\n", false),
            ("0::/\n", "cpu.max", "50000 100000\n", true),
            ("0::/\n", "cpu.weight", "100\n", false),
            (
                "5:cpuset:/\n4:cpu,cpuacct:/a\n",
                "cpu/a/cpu.cfs_quota_us",
                "150000\n",
                true,
            ),
            (
                "4:cpu,cpuacct:/of/the/host\n",
                "cpu/cpu.cfs_quota_us",
                "150000\n",
                true,
            ),
            (
                "4:cpu,cpuacct:/a\n",
                "cpu/a/cpu.cfs_quota_us",
                "-1\n",
                false,
            ),
            ("", "cpu.max", "50000 100000\n", false),
        ] {
            let settings = tempfile::tempdir().unwrap();
            let path = settings.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
            let found = has_cpu_quota(groups, settings.path());
            assert_eq!(found, expected, "{groups}{file}: {content}");
        }
    }

    #[test]
    fn most_shards_are_pinned_on_a_larger_machine_and_the_log_says_why() {
        let note = "Using 64 of 96 CPUs, because a server has at most 64 shards";
        for (shards, cpus, is_pinned, expected) in [
            (64, 96, true, Some(note)),
            (64, 64, true, None),
            (8, 8, true, None),
            (63, 96, false, None),
            (64, 32, false, None),
        ] {
            assert_eq!(uses_all_it_can(shards, cpus), is_pinned, "{shards} {cpus}");
            assert_eq!(unused_cpus_note(shards, cpus).as_deref(), expected);
        }
    }

    #[test]
    fn shards_that_leave_cpus_to_others_are_not_pinned() {
        let cpus = rustix::thread::sched_getaffinity(None).unwrap().count() as usize;
        let cpus = cpus.min(usize::from(SHARDS_MAX));
        for shards in [cpus - 1, cpus + 1] {
            assert!(pins_shards(Pin::On, shards));
            assert!(!pins_shards(Pin::Auto, shards));
        }
        assert!(!pins_shards(Pin::Off, cpus));
    }
}
