//! Selects a CPU for each shard and pins its thread.
//!
//! Each thread pins itself before it creates its driver. The driver then allocates local memory,
//! and its helper threads run on the CPU of the shard.

use std::io;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Returns the IDs of the CPUs that this thread may run on, in ascending order.
///
/// The list is empty if the system does not report them. Containers and `taskset` can leave fewer
/// CPUs than the machine has.
pub(crate) fn allowed_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else {
        return Vec::new();
    };
    (0..CpuSet::MAX_CPU)
        .filter(|&cpu| set.is_set(cpu))
        .collect()
}

/// Assignment of shard threads to CPUs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// CPU to pin each shard to. Either all shards are pinned or none are.
    pub(crate) cpus: Vec<Option<usize>>,
    /// Warning for the operator if the shards cannot be pinned to CPUs.
    pub(crate) warning: Option<String>,
}

impl Plan {
    /// Assigns each shard its own CPU, provided there are enough CPUs.
    ///
    /// Otherwise no shard is pinned. Pinning only some of them could put two shards on one CPU
    /// while another is idle.
    pub(crate) fn new(shards: usize, pin: bool, allowed: &[usize]) -> Self {
        if !pin {
            return Self::unpinned(shards, None);
        }
        if allowed.is_empty() {
            let warning = "shards are not pinned: the system does not tell which CPUs may be used";
            return Self::unpinned(shards, Some(warning.to_owned()));
        }
        if shards > allowed.len() {
            let warning = format!(
                "shards are not pinned: {shards} shards on {} CPUs",
                allowed.len()
            );
            return Self::unpinned(shards, Some(warning));
        }
        Self {
            cpus: allowed.iter().take(shards).copied().map(Some).collect(),
            warning: None,
        }
    }

    fn unpinned(shards: usize, warning: Option<String>) -> Self {
        Self {
            cpus: vec![None; shards],
            warning,
        }
    }
}

/// Pins the calling thread to `cpu`.
///
/// # Errors
/// Returns the system call error, for example if a sandbox refuses it.
pub(crate) fn pin_this_thread(cpu: usize) -> io::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(sched_setaffinity(None, &set)?)
}

/// Formats the warning shown when a shard cannot be pinned to its CPU.
///
/// One warning is enough, because the reason is the same for all shards.
pub(crate) fn refused_warning(error: &io::Error) -> String {
    format!("shards are not pinned: sched_setaffinity: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_gets_an_allowed_cpu_of_its_own() {
        let plan = Plan::new(2, true, &[3, 5, 9]);
        assert_eq!(plan.cpus, [Some(3), Some(5)]);
        assert_eq!(plan.warning, None);
    }

    #[test]
    fn more_shards_than_cpus_are_all_unpinned_with_a_warning() {
        let plan = Plan::new(3, true, &[3, 5]);
        assert_eq!(plan.cpus, [None, None, None]);
        assert_eq!(
            plan.warning.as_deref(),
            Some("shards are not pinned: 3 shards on 2 CPUs")
        );
    }

    #[test]
    fn pinning_that_nobody_wants_warns_of_nothing() {
        let plan = Plan::new(3, false, &[3, 5]);
        assert_eq!(plan.cpus, [None, None, None]);
        assert_eq!(plan.warning, None);
    }

    #[test]
    fn a_thread_can_be_pinned_to_what_it_may_use() {
        std::thread::spawn(|| {
            let cpu = *allowed_cpus().last().unwrap();
            pin_this_thread(cpu).unwrap();
            assert_eq!(allowed_cpus(), [cpu]);
        })
        .join()
        .unwrap();
    }
}
