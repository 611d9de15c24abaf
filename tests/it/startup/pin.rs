//! The flag `--pin`, which assigns shards to CPUs.

use std::collections::BTreeSet;
use std::{fs, thread};

use gnatsd_support::builder::Builder;
use gnatsd_support::{Driver, Server, both_drivers};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::call_filter::{Answer, reason_without_filter, refuse};

/// Returns two CPUs that this test may use, or one if there is only one.
fn two_cpus() -> CpuSet {
    let allowed = sched_getaffinity(None).expect("the CPUs of this thread");
    let mut two = CpuSet::new();
    let cpus = (0..CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu));
    cpus.take(2).for_each(|cpu| two.set(cpu));
    two
}

/// Starts a server restricted to [`two_cpus`] and returns the contents of the procfs file `name`
/// for its shard threads. With io_uring, each shard has two threads.
fn files_of_shards(driver: Driver, shards: usize, pin: &str, name: &str) -> Vec<String> {
    let builder = Server::with(driver).cores(shards).args(&["--pin", pin]);
    files_of_server(builder, name)
}

/// Like [`files_of_shards`], for a server with any options.
fn files_of_server(builder: Builder, name: &str) -> Vec<String> {
    let start = || {
        // The server inherits the CPUs of this thread.
        sched_setaffinity(None, &two_cpus()).expect("set the CPUs of this thread");
        builder.start()
    };
    let server = thread::scope(|scope| scope.spawn(start).join()).expect("a running server");
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let files = threads.filter_map(|thread| {
        let folder = thread.unwrap().path();
        // Threads other than shards may have ended.
        let read = |name| fs::read_to_string(folder.join(name)).ok();
        read(name).filter(|_| read("comm").is_some_and(|comm| comm.starts_with("shard-")))
    });
    files.collect()
}

/// Returns the distinct sizes of the CPU affinity masks of a new server's shard threads.
fn cpus_of_shards(driver: Driver, shards: usize, pin: &str) -> BTreeSet<u32> {
    cpu_counts(&files_of_shards(driver, shards, pin, "status"))
}

/// Returns the distinct sizes of the CPU affinity masks in procfs `status` files.
fn cpu_counts(statuses: &[String]) -> BTreeSet<u32> {
    statuses
        .iter()
        .map(|status| {
            let mut lines = status.lines();
            let mask = lines.find_map(|line| line.strip_prefix("Cpus_allowed:"));
            let digits = mask.unwrap().chars().filter_map(|digit| digit.to_digit(16));
            digits.map(u32::count_ones).sum()
        })
        .collect()
}

/// Returns whether the procfs file `sched` of a thread shows a time slice of 0.1 ms.
fn has_short_slice(sched: &str) -> bool {
    let mut lines = sched.lines();
    lines.any(|line| line.starts_with("se.slice") && line.ends_with(" 100000"))
}

/// Returns whether a server can shorten its time slices on this machine, and procfs shows it.
fn supports_short_slices() -> bool {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let release = read("/proc/sys/kernel/osrelease");
    let version: Vec<u32> = release
        .split('.')
        .map_while(|part| part.parse().ok())
        .collect();
    version >= vec![6, 12]
        && read("/proc/self/sched").contains("se.slice")
        && read("/proc/self/status").contains("Seccomp:\t0")
}

#[test]
fn shards_are_pinned_on_request() {
    both_drivers(|driver| {
        let all = BTreeSet::from([two_cpus().count()]);
        assert_eq!(cpus_of_shards(driver, 1, "on"), BTreeSet::from([1]));
        assert_eq!(cpus_of_shards(driver, 2, "off"), all);
    });
}

#[test]
fn only_pinned_shards_have_short_time_slices() {
    both_drivers(|driver| {
        for (pin, expected) in [("on", supports_short_slices()), ("off", false)] {
            let files = files_of_shards(driver, 1, pin, "sched");
            assert_eq!(
                files.iter().any(|sched| has_short_slice(sched)),
                expected,
                "--pin {pin}"
            );
        }
    });
}

/// systemd sets a filter for several settings of `configs/gnatsd.service`.
#[test]
fn filter_that_allows_pinning_changes_nothing() {
    both_drivers(|driver| {
        if let Some(reason) = reason_without_filter() {
            println!("skipped: {reason}");
            return;
        }
        let shards = two_cpus().count() as usize;
        // No system call has this number.
        let builder = Server::with(driver).wrapper(&refuse("9999", Answer::Kill));
        let statuses = files_of_server(builder.cores(shards).args(&["--pin", "auto"]), "status");
        assert_eq!(
            cpu_counts(&statuses),
            cpus_of_shards(driver, shards, "auto")
        );
    });
}

/// Shards must not be pinned automatically if they leave CPUs unused, since other servers on
/// the machine would pick the same CPUs.
#[test]
fn shards_that_leave_cpus_to_others_are_not_pinned() {
    both_drivers(|driver| {
        let all = BTreeSet::from([two_cpus().count()]);
        for shards in [1, 3] {
            assert_eq!(
                cpus_of_shards(driver, shards, "auto"),
                all,
                "{shards} shards"
            );
        }
    });
}
