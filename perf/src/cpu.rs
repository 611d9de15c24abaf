//! CPU affinity, CPU time and memory of processes.
//!
//! This module reads `/proc` and does not depend on servers or messages.

use std::fs;
use std::io;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_setaffinity};

use crate::Result;

/// Pins the calling thread to one CPU.
///
/// # Errors
/// Returns an error if the CPU does not exist or this process may not use it.
pub(crate) fn pin_to(cpu: usize) -> Result<()> {
    let mut set = CpuSet::new();
    if cpu >= CpuSet::MAX_CPU {
        return Err(format!("no CPU {cpu}").into());
    }
    set.set(cpu);
    sched_setaffinity(None, &set).map_err(|e| format!("pin to CPU {cpu}: {e}").into())
}

/// Parses a `taskset`-style CPU list, such as `0`, `0,1` or `0-3`.
///
/// # Errors
/// Returns an error if the list is empty or invalid.
pub(crate) fn parse_cpu_list(text: &str) -> Result<Vec<usize>> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = first.parse::<usize>().ok().zip(last.parse::<usize>().ok());
        match range {
            Some((first, last)) if first <= last && last < CpuSet::MAX_CPU => {
                cpus.extend(first..=last);
            }
            _ => return Err(format!("{text:?} is no list of CPUs").into()),
        }
    }
    cpus.sort_unstable();
    cpus.dedup();
    Ok(cpus)
}

/// Returns a process's total CPU time (user and kernel) with nanosecond resolution.
///
/// Threads that have exited are not included. This does not affect the measured servers, because
/// they keep their threads. The source is `/proc/PID/task/TID/schedstat`, which the scheduler
/// updates. In contrast, `/proc/PID/stat` is only sampled in clock ticks of 10 ms.
///
/// # Errors
/// Returns an error if the process does not exist.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration> {
    let tasks = format!("/proc/{pid}/task");
    let mut nanos = 0;
    for task in fs::read_dir(&tasks).map_err(|e| format!("{tasks}: {e}"))? {
        let path = task?.path().join("schedstat");
        match fs::read_to_string(&path) {
            Ok(text) => nanos += first_number(&text)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            // The thread ended while its file was read.
            Err(e) if e.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) => {}
            Err(e) => return Err(format!("{}: {e}", path.display()).into()),
        }
    }
    Ok(Duration::from_nanos(nanos))
}

/// A process's CPU time, split into user and kernel time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTime {
    /// CPU time in user mode.
    pub(crate) user: Duration,
    /// CPU time in kernel mode.
    pub(crate) system: Duration,
}

/// Returns a process's CPU time, split into user and kernel time.
///
/// The resolution is a clock tick, usually 10 ms, because the kernel does not divide the time more
/// precisely. Threads that have exited are included. Use [`cpu_time`] for exact costs, and this
/// function for the proportion between the two modes.
///
/// # Errors
/// Returns an error if the process does not exist.
pub(crate) fn split_cpu_time(pid: u32) -> Result<CpuTime> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
    // The second field is the program name in parentheses, which can contain any character.
    let rest = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut fields = rest.split_whitespace().skip(11);
    let mut ticks = || -> Result<Duration> {
        let ticks = first_number(fields.next().unwrap_or_default())?;
        Ok(ticks_to_time(ticks))
    };
    Ok(CpuTime {
        user: ticks()?,
        system: ticks()?,
    })
}

/// How often a server has left its CPU or waited for the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Events {
    /// Voluntary context switches of all threads.
    pub(crate) sleeps: u64,
    /// Page faults that have needed no disk.
    pub(crate) faults: u64,
}

/// Returns the events of a process so far. The sleeps of threads that have exited are missing.
///
/// # Errors
/// Returns an error if the process does not exist.
pub(crate) fn events(pid: u32) -> Result<Events> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut events = Events {
        faults: first_number(fields.split_whitespace().nth(7).unwrap_or_default())?,
        sleeps: 0,
    };
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let status = fs::read_to_string(task?.path().join("status")).unwrap_or_default();
        let mut lines = status.lines();
        if let Some(count) = lines.find_map(|it| it.strip_prefix("voluntary_ctxt_switches:")) {
            events.sleeps += first_number(count)?;
        }
    }
    Ok(events)
}

/// Returns how often the disk with the temporary folder has flushed its cache, if it tells that.
/// A sync needs at least one flush, and syncs at the same time can share it.
pub(crate) fn disk_flushes() -> Option<u64> {
    let device = rustix::fs::stat(std::env::temp_dir()).ok()?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let folder = format!("/sys/dev/block/{major}:{minor}");
    // A partition counts no flushes.
    let is_partition = fs::exists(format!("{folder}/partition")).ok()?;
    let parent = if is_partition { "/.." } else { "" };
    let stat = fs::read_to_string(format!("{folder}{parent}/stat")).ok()?;
    stat.split_whitespace().nth(15)?.parse().ok()
}

/// Converts kernel clock ticks to a duration.
pub(crate) fn ticks_to_time(ticks: u64) -> Duration {
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Duration::from_nanos(ticks.saturating_mul(1_000_000_000 / per_second))
}

/// Returns the resident memory of a process, in bytes.
///
/// # Errors
/// Returns an error if the process does not exist.
pub(crate) fn rss_bytes_of(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// Returns the peak resident memory of a process, in bytes.
///
/// # Errors
/// Returns an error if the process does not exist.
pub(crate) fn rss_peak_of(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, name: &str) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    Ok(first_number(line.unwrap_or_default())? * 1024)
}

/// Raises this process's file descriptor limit to at least `count`.
///
/// # Errors
/// Returns an error if the hard limit is lower.
pub(crate) fn raise_descriptor_limit(count: u64) -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= count) {
        return Ok(());
    }
    let new = Rlimit {
        current: Some(count),
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, new).map_err(|e| {
        format!(
            "{count} descriptors are needed, the limit is {:?}: {e}",
            limit.maximum
        )
        .into()
    })
}

fn first_number(text: &str) -> Result<u64> {
    let word = text.split_whitespace().next().unwrap_or_default();
    word.parse()
        .map_err(|_| format!("{word:?} is not a number").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_cpus() {
        assert_eq!(parse_cpu_list("0").unwrap(), [0]);
        assert_eq!(parse_cpu_list("3,0-1,1").unwrap(), [0, 1, 3]);
        for text in ["", "0,", "2-1", "x", "-1", "999999"] {
            assert!(parse_cpu_list(text).is_err(), "{text}");
        }
    }

    #[test]
    fn own_process() {
        let pid = std::process::id();
        let before = cpu_time(pid).unwrap();
        while cpu_time(pid).unwrap() < before + Duration::from_millis(5) {}
        assert!(rss_bytes_of(pid).unwrap() > 100_000);
        assert!(rss_peak_of(pid).unwrap() >= rss_bytes_of(pid).unwrap() / 2);
    }

    #[test]
    fn tick_time_matches_exact_time() {
        let pid = std::process::id();
        let begin = cpu_time(pid).unwrap();
        let before = split_cpu_time(pid).unwrap();
        while cpu_time(pid).unwrap() < begin + Duration::from_millis(100) {}
        let after = split_cpu_time(pid).unwrap();
        let ticks = (after.user + after.system) - (before.user + before.system);
        assert!(ticks >= Duration::from_millis(50), "{ticks:?}");
    }

    #[test]
    fn sleeps_and_page_faults_are_counted() {
        let pid = std::process::id();
        let before = events(pid).unwrap();
        std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(events(pid).unwrap().faults > before.faults);
        std::thread::scope(|scope| scope.spawn(|| cpu_time(pid).is_ok()).join().unwrap());
        assert!(events(pid).unwrap().sleeps > 0);
    }

    #[test]
    fn missing_process_is_an_error() {
        assert!(cpu_time(u32::MAX).is_err());
        assert!(split_cpu_time(u32::MAX).is_err());
        assert!(rss_bytes_of(u32::MAX).is_err());
    }
}
