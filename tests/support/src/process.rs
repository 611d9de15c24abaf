//! Measures CPU time, memory, file descriptors and threads of a process through `/proc`.
//!
//! All functions that read values panic if the process has ended.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit, setrlimit};

/// Returns the total user and system CPU time of a process.
///
/// Sums the first field of each `/proc/PID/task/TID/schedstat`, which is in nanoseconds. Threads
/// that have exited are not counted, so two readings are only comparable if no thread exits in
/// between.
pub fn cpu_time(pid: u32) -> Duration {
    let tasks = format!("/proc/{pid}/task");
    let mut nanos = 0;
    for task in fs::read_dir(&tasks).unwrap_or_else(|e| panic!("{tasks}: {e}")) {
        let path = task.expect("an entry of a task directory").path();
        // A thread may end after it was listed.
        if let Ok(text) = fs::read_to_string(path.join("schedstat")) {
            nanos += first_number(&text);
        }
    }
    Duration::from_nanos(nanos)
}

/// Maximum number of samples that [`lowest_load`] takes.
const LOADS_MAX: usize = 8;

/// Measures a process's CPU usage while `meanwhile` runs, as a fraction of elapsed time. Returns
/// the lowest of several samples, stopping early once one is at most `load_max`.
///
/// A single sample can be too high: the process may still be finishing earlier work, and the kernel
/// charges it for some interrupts.
pub fn lowest_load(pid: u32, load_max: f64, mut meanwhile: impl FnMut()) -> f64 {
    let mut lowest = f64::INFINITY;
    for _ in 0..LOADS_MAX {
        let (before, begin) = (cpu_time(pid), Instant::now());
        meanwhile();
        let cost = cpu_time(pid).saturating_sub(before);
        lowest = lowest.min(cost.as_secs_f64() / begin.elapsed().as_secs_f64());
        if lowest <= load_max {
            break;
        }
    }
    lowest
}

/// Returns the resident memory of a process in bytes (`VmRSS` in `/proc/PID/status`).
pub fn rss_bytes(pid: u32) -> u64 {
    status_number(pid, "VmRSS:") * 1024
}

/// Returns the peak resident memory of a process in bytes (`VmHWM` in `/proc/PID/status`).
pub fn rss_peak_bytes(pid: u32) -> u64 {
    status_number(pid, "VmHWM:") * 1024
}

/// Returns [`rss_peak_bytes`] and resets the peak to the current resident memory.
pub fn take_rss_peak_bytes(pid: u32) -> u64 {
    let peak = rss_peak_bytes(pid);
    let path = format!("/proc/{pid}/clear_refs");
    fs::write(&path, "5").unwrap_or_else(|e| panic!("{path}: {e}"));
    peak
}

/// Returns the number of threads of a process.
pub fn thread_count(pid: u32) -> u64 {
    status_number(pid, "Threads:")
}

/// Returns the number of file descriptors that a process has open.
pub fn fd_count(pid: u32) -> usize {
    let path = format!("/proc/{pid}/fd");
    fs::read_dir(&path)
        .unwrap_or_else(|e| panic!("{path}: {e}"))
        .count()
}

/// Returns the open file descriptors of a process, each with its target.
pub fn descriptors(pid: u32) -> BTreeSet<(PathBuf, PathBuf)> {
    let path = format!("/proc/{pid}/fd");
    let entries = fs::read_dir(&path).unwrap_or_else(|e| panic!("{path}: {e}"));
    let paths = entries.filter_map(|it| Some(it.ok()?.path()));
    paths
        .filter_map(|it| fs::read_link(&it).ok().map(|target| (it, target)))
        .collect()
}

/// Returns the TCP port that a process listens on, or `None` if it is not listening yet or has
/// exited.
///
/// Only IPv4 sockets are considered. If there are several, an arbitrary one is chosen.
pub fn listening_port(pid: u32) -> Option<u16> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    let links = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let sockets: Vec<_> = links.collect();
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).ok()?;
    table.lines().find_map(|line| {
        // The columns are described in proc_net_tcp.txt of the Linux kernel.
        let columns: Vec<_> = line.split_whitespace().collect();
        let (address, state, inode) = (columns.get(1)?, columns.get(3)?, columns.get(9)?);
        let socket = format!("socket:[{inode}]");
        if *state != "0A" || !sockets.iter().any(|link| link.as_os_str() == &*socket) {
            return None;
        }
        u16::from_str_radix(address.split_once(':')?.1, 16).ok()
    })
}

/// Returns a process's CPU time and its resident memory in bytes.
pub fn cpu_and_rss(pid: u32) -> (Duration, u64) {
    (cpu_time(pid), rss_bytes(pid))
}

/// Raises this process's open file limit to the maximum allowed.
pub fn raise_nofile() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("raise the limit of descriptors");
}

/// Returns the number after `field` in `/proc/PID/status`.
fn status_number(pid: u32, field: &str) -> u64 {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{path}: {e}"));
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    first_number(line.unwrap_or_else(|| panic!("{path}: no {field}")))
}

/// Parses the first word of `text` as a number.
fn first_number(text: &str) -> u64 {
    let word = text.split_whitespace().next().unwrap_or_default();
    word.parse()
        .unwrap_or_else(|_| panic!("not a number: {word:?}"))
}

/// Returns whether a signal has stopped all threads of a process.
pub fn is_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("a process");
    let status = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("status"));
    let mut states = threads.flatten().flat_map(status);
    states.all(|status| status.contains("State:\tT"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::{TIMEOUT, wait_until};
    use std::process;

    #[test]
    fn own_process_is_readable() {
        let pid = process::id();
        assert!(rss_bytes(pid) > 100_000);
        assert!(rss_peak_bytes(pid) >= 100_000);
        assert!(thread_count(pid) >= 1);
        assert!(fd_count(pid) >= 3);
    }

    #[test]
    fn listening_port_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        // Other tests of this process may listen, too. The table can lack a socket while others are
        // opened and closed.
        wait_until(TIMEOUT, "a port", || {
            listening_port(process::id()).is_some()
        });
        drop(listener);
        assert_eq!(listening_port(0), None);
    }

    #[test]
    fn work_shows_as_processor_time() {
        // Threads of other tests in this process may end, and their time would be lost.
        let mut shell = process::Command::new("sh")
            .args(["-c", "while :; do :; done"])
            .spawn()
            .unwrap();
        wait_until(TIMEOUT, "10 ms of work", || {
            cpu_and_rss(shell.id()).0 >= Duration::from_millis(10)
        });
        shell.kill().unwrap();
        shell.wait().unwrap();
    }
}
