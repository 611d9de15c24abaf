//! Finds running processes by their name.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Mount point of procfs, where Linux lists all processes.
pub(crate) const PROC: &str = "/proc";

/// Information about one process, read from `/proc`.
struct Process {
    /// Executable name, which Linux truncates to 15 bytes.
    name: String,
    /// Whether the process is a zombie: it has exited but has not been reaped yet.
    has_ended: bool,
    /// The process's ID in each PID namespace it belongs to, starting with the namespace of the
    /// `/proc` mount. Never empty.
    ids: Vec<i32>,
    /// Identifier of the process's PID namespace, or `None` if permission to read it is denied.
    namespace: Option<PathBuf>,
}

impl Process {
    /// Reads a `/proc/PID` directory. Returns `None` if the process no longer exists.
    fn read(folder: &Path) -> Option<Process> {
        let status = fs::read(folder.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| {
            let mut lines = status.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            value.map(str::trim)
        };
        // Linux before 4.1 has no `NSpid`.
        let ids = field("NSpid").or_else(|| field("Pid"))?.split_whitespace();
        let ids: Vec<i32> = ids.map(|id| id.parse().ok()).collect::<Option<_>>()?;
        ids.first()?;
        Some(Process {
            name: field("Name")?.to_owned(),
            has_ended: field("State")?.starts_with(['Z', 'X']),
            ids,
            namespace: fs::read_link(folder.join("ns/pid")).ok(),
        })
    }
}

/// Returns the PIDs of all other running processes whose name contains `name`, in ascending order.
///
/// `proc` is the path of the process table, usually [`PROC`]. It may list processes outside of the
/// PID namespace of this process, for example after `unshare --pid` without `--mount-proc`. These
/// are left out, because this process cannot send signals to them.
///
/// # Errors
///
/// Returns an error if the process table cannot be read.
pub(crate) fn find(proc: &Path, name: &str) -> io::Result<Vec<i32>> {
    let this = Process::read(&proc.join("self")).ok_or(io::ErrorKind::NotFound)?;
    // The process table belongs to the namespace of this process if there is only one id.
    let sees_others = this.ids.len() > 1;
    let is_reachable = |process: &Process| {
        !sees_others || process.namespace.is_some() && process.namespace == this.namespace
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(proc)? {
        let entry = entry?;
        let is_process = entry.file_name().as_encoded_bytes()[0].is_ascii_digit();
        let Some(process) = is_process.then(|| Process::read(&entry.path())).flatten() else {
            continue;
        };
        if process.name.contains(name)
            && !process.has_ended
            && process.ids[0] != this.ids[0]
            && is_reachable(&process)
        {
            found.extend(process.ids.get(this.ids.len() - 1));
        }
    }
    found.sort_unstable();
    Ok(found)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    /// Creates a fake `/proc` directory. Each tuple gives a process's directory, name, state, PIDs
    /// and PID namespace. The directory `self` stands for the current process.
    pub(crate) fn table(processes: &[(&str, &str, &str, &str, &str)]) -> TempDir {
        let proc = tempfile::tempdir().unwrap();
        for (folder, name, state, ids, namespace) in processes {
            let path = proc.path().join(folder);
            fs::create_dir_all(path.join("ns")).unwrap();
            symlink(namespace, path.join("ns/pid")).unwrap();
            let status = format!("Name:\t{name}\nState:\t{state}\nPid:\t{folder}\nNSpid:\t{ids}\n");
            fs::write(path.join("status"), status).unwrap();
        }
        // A process that has just disappeared, and a file that is no process.
        fs::create_dir(proc.path().join("77")).unwrap();
        fs::write(proc.path().join("version"), "gnatsd").unwrap();
        proc
    }

    #[test]
    fn finds_processes_by_a_part_of_their_name() {
        let proc = table(&[
            ("self", "gnatsd", "R (running)", "30", "pid:[1]"),
            ("30", "gnatsd", "R (running)", "30", "pid:[1]"),
            ("200", "gnatsd", "S (sleeping)", "200", "pid:[1]"),
            ("31", "my-gnatsd-v2", "T (stopped)", "31\t1", "pid:[2]"),
            ("32", "gnats", "S (sleeping)", "32", "pid:[1]"),
            ("33", "gnatsd", "Z (zombie)", "33", "pid:[1]"),
        ]);
        assert_eq!(find(proc.path(), "gnatsd").unwrap(), [31, 200]);
        assert_eq!(find(proc.path(), "nats-server").unwrap(), [0; 0]);
    }

    #[test]
    fn uses_ids_of_the_own_pid_namespace() {
        let proc = table(&[
            ("self", "gnatsd", "R (running)", "30\t3", "pid:[2]"),
            ("30", "gnatsd", "R (running)", "30\t3", "pid:[2]"),
            ("31", "gnatsd", "S (sleeping)", "31\t4", "pid:[2]"),
            ("32", "gnatsd", "S (sleeping)", "32\t4", "pid:[3]"),
            ("33", "gnatsd", "S (sleeping)", "33", "pid:[1]"),
        ]);
        assert_eq!(find(proc.path(), "gnatsd").unwrap(), [4]);
    }

    #[test]
    fn missing_process_table_is_an_error() {
        let empty = tempfile::tempdir().unwrap();
        assert!(find(empty.path(), "gnatsd").is_err());
    }
}
