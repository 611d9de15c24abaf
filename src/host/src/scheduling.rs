//! Finds out whether the process may change the CPUs and priorities of its threads.

use std::fs;
use std::sync::OnceLock;

/// Path of the current process's status file in procfs.
const STATUS: &str = "/proc/self/status";

/// Result of [`try_filter`]. It is valid for the whole process, like the filter.
static FILTER_ALLOWS_CHANGES: OnceLock<bool> = OnceLock::new();

/// Finds out with a child process whether the seccomp filter, if there is one, allows changes of
/// affinity and priority. Call this at the start, while the process has little memory.
pub fn try_filter() {
    if !is_unfiltered() {
        FILTER_ALLOWS_CHANGES.get_or_init(gnatsd_shards::try_scheduling_calls);
    }
}

/// Returns whether it is safe to change thread affinity and priority.
///
/// A seccomp filter may kill the process for these system calls, as with systemd's
/// `SystemCallFilter=~@resources`. Under a filter, the result is therefore `false` unless
/// [`try_filter`] has found that it allows them.
pub fn may_change() -> bool {
    FILTER_ALLOWS_CHANGES.get() == Some(&true) || is_unfiltered()
}

fn is_unfiltered() -> bool {
    fs::read_to_string(STATUS).is_ok_and(|status| !has_filter(&status))
}

/// Returns whether the contents of `/proc/self/status` show that seccomp is active. Kernels without
/// seccomp support omit the field.
fn has_filter(status: &str) -> bool {
    let mut lines = status.lines();
    let mode = lines.find_map(|line| line.strip_prefix("Seccomp:"));
    mode.is_some_and(|mode| mode.trim() != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_in_the_status_of_a_process() {
        let status =
            |mode: &str| format!("Name:\tgnatsd\n{mode}Seccomp_filters:\t1\nThreads:\t3\n");
        for (mode, expected) in [
            ("Seccomp:\t0\n", false),
            ("Seccomp:\t2\n", true),
            ("", false),
        ] {
            assert_eq!(has_filter(&status(mode)), expected, "{mode}");
        }
    }
}
