//! Finds out how much memory the process may use.

use std::fs;
use std::path::Path;

/// Path of the procfs file that reports total system memory.
const MACHINE: &str = "/proc/meminfo";
/// File that lists the control groups of this process.
const CONTROL_GROUPS: &str = "/proc/self/cgroup";
/// Mount point of the cgroup file system.
const CONTROL_GROUP_SETTINGS: &str = "/sys/fs/cgroup";

/// Returns the memory available to the process in bytes: total system memory or the cgroup limit,
/// whichever is lower. Returns `None` if neither can be read.
pub fn available_bytes() -> Option<usize> {
    let machine = fs::read_to_string(MACHINE).unwrap_or_default();
    let groups = fs::read_to_string(CONTROL_GROUPS).unwrap_or_default();
    let limit = group_limit(&groups, Path::new(CONTROL_GROUP_SETTINGS));
    machine_bytes(&machine).into_iter().chain(limit).min()
}

/// Parses the total system memory, in bytes, from the contents of the [`MACHINE`] file.
fn machine_bytes(text: &str) -> Option<usize> {
    let mut lines = text.lines();
    let total = lines.find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: usize = total.trim().strip_suffix(" kB")?.parse().ok()?;
    kib.checked_mul(1024)
}

/// Returns the lowest memory limit among a process's cgroups and their ancestors, in bytes.
///
/// `groups` is the contents of `/proc/PID/cgroup`, with lines of the form `ID:CONTROLLERS:PATH`. In
/// cgroup v2, the controller list is empty.
fn group_limit(groups: &str, settings: &Path) -> Option<usize> {
    let limits = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let group = fields.next()?.trim_start_matches('/');
        let (folder, file) = match controllers {
            "" => (settings.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (settings.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // In a container, the path may be that of the host. Only the top folder exists then, and it
        // belongs to the container.
        let groups = Path::new(group).ancestors();
        let texts =
            groups.filter_map(|group| fs::read_to_string(folder.join(group).join(file)).ok());
        // Without a limit, the file contains `max` or a number above the memory of any machine.
        texts.filter_map(|text| text.trim().parse().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_the_machine() {
        let text = "MemTotal:       16384 kB\nMemFree:         1024 kB\n";
        assert_eq!(machine_bytes(text), Some(16 << 20));
        assert_eq!(machine_bytes("MemFree:  1024 kB\n"), None);
        assert!(available_bytes().is_some_and(|bytes| bytes > 1 << 20));
    }

    #[test]
    fn limits_of_control_groups() {
        for (groups, files, expected) in [
            ("0::/a/b\n", &[("a/b/memory.max", "5000\n")][..], Some(5000)),
            (
                "0::/a/b\n",
                &[("a/b/memory.max", "max\n"), ("a/memory.max", "7000\n")],
                Some(7000),
            ),
            (
                "0::/a\n",
                &[("a/memory.max", "5000\n"), ("memory.max", "3000\n")],
                Some(3000),
            ),
            ("0::/a\n", &[("b/memory.max", "5000\n")], None),
            (
                "0::/of/the/host\n",
                &[("memory.max", "536870912\n")],
                Some(512 << 20),
            ),
            (
                "5:cpuset:/\n4:hugetlb,memory:/a\n",
                &[("memory/a/memory.limit_in_bytes", "9000\n")],
                Some(9000),
            ),
            ("", &[("memory.max", "5000\n")], None),
        ] {
            let settings = tempfile::tempdir().unwrap();
            for (file, content) in files {
                let path = settings.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, content).unwrap();
            }
            let found = group_limit(groups, settings.path());
            assert_eq!(found, expected, "{groups}{files:?}");
        }
    }
}
