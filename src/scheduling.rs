//! Finds out whether the process may change the CPUs and priorities of its threads.

use std::fs;

/// Path of the current process's status file in procfs.
const STATUS: &str = "/proc/self/status";

/// Returns whether it is safe to change thread affinity and priority.
///
/// Returns `false` under any seccomp filter. A filter may fail these system calls (as in
/// containers) or kill the process (as with systemd's `SystemCallFilter=~@resources`), and there is
/// no way to tell which.
pub fn may_change() -> bool {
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
