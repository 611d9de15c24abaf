//! The flag `--pin`, which assigns shards to CPUs.

use std::collections::BTreeSet;
use std::{fs, thread};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::support::{Driver, Server, both_drivers};

/// Returns two CPUs that this test may use, or one if there is only one.
fn two_cpus() -> CpuSet {
    let allowed = sched_getaffinity(None).expect("the CPUs of this thread");
    let mut two = CpuSet::new();
    let cpus = (0..CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu));
    cpus.take(2).for_each(|cpu| two.set(cpu));
    two
}

/// Starts a server restricted to [`two_cpus`] and returns the distinct sizes of its shard threads'
/// CPU affinity masks. With io_uring, each shard has two threads.
fn cpus_of_shards(driver: Driver, shards: usize, pin: &str) -> BTreeSet<u32> {
    let builder = Server::with(driver).cores(shards).args(&["--pin", pin]);
    let start = || {
        // The server inherits the CPUs of this thread.
        sched_setaffinity(None, &two_cpus()).expect("set the CPUs of this thread");
        builder.start()
    };
    let server = thread::scope(|scope| scope.spawn(start).join()).expect("a running server");
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let statuses = threads.filter_map(|thread| {
        let path = thread.unwrap().path().join("status");
        // Threads other than shards may have ended.
        fs::read_to_string(path).ok()
    });
    statuses
        .filter(|status| status.starts_with("Name:\tshard-"))
        .map(|status| {
            let mut lines = status.lines();
            let mask = lines.find_map(|line| line.strip_prefix("Cpus_allowed:"));
            let digits = mask.unwrap().chars().filter_map(|digit| digit.to_digit(16));
            digits.map(u32::count_ones).sum()
        })
        .collect()
}

both_drivers! {
    fn shards_are_pinned_on_request(driver) {
        let all = BTreeSet::from([two_cpus().count()]);
        assert_eq!(cpus_of_shards(driver, 1, "on"), BTreeSet::from([1]));
        assert_eq!(cpus_of_shards(driver, 2, "off"), all);
    }

    /// Shards must not be pinned automatically if they leave CPUs unused, since other servers on
    /// the machine would pick the same CPUs.
    fn shards_that_leave_cpus_to_others_are_not_pinned(driver) {
        let all = BTreeSet::from([two_cpus().count()]);
        for shards in [1, 3] {
            assert_eq!(cpus_of_shards(driver, shards, "auto"), all, "{shards} shards");
        }
    }
}
