//! Asks the scheduler to run a pinned shard as soon as it wakes up.
//!
//! A pinned shard cannot move to an idle CPU. If another program runs on its CPU, the shard waits
//! for the end of that program's time slice, which takes up to 4 ms. Since Linux 6.12, a waking
//! thread with a shorter time slice interrupts the running one instead. A shorter slice needs no
//! privileges, and does not change the thread's share of the CPU. Older kernels ignore it.

use std::io;
use std::time::Duration;

use crate::placement;

/// Shortest time slice that Linux accepts.
const TIME_SLICE: Duration = Duration::from_micros(100);
/// Size of the scheduling attributes in bytes, which the kernel uses as their version.
const ATTRIBUTES_BYTES: u32 = size_of::<Attributes>() as u32;

/// First version of the kernel's `struct sched_attr`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
struct Attributes {
    size: u32,
    policy: u32,
    flags: u64,
    nice: i32,
    priority: u32,
    runtime_nanos: u64,
    deadline_nanos: u64,
    period_nanos: u64,
}

/// Lets the calling thread interrupt other programs when it wakes up, if it is pinned to one CPU.
/// Does nothing if the thread has another scheduling policy than the default one.
///
/// This calls `sched_getattr` and `sched_setattr`. Some seccomp filters end the process for these.
///
/// # Errors
/// Returns the system call error, for example if a sandbox refuses it.
pub fn shorten_time_slice() -> io::Result<()> {
    if placement::allowed_cpus().len() != 1 {
        return Ok(());
    }
    let attributes = read()?;
    if attributes.policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    write(&Attributes {
        runtime_nanos: TIME_SLICE.as_nanos() as u64,
        ..attributes
    })
}

/// Makes the system calls of [`shorten_time_slice`] without changing anything or allocating.
pub(crate) fn write_unchanged() -> io::Result<()> {
    write(&read()?)
}

fn read() -> io::Result<Attributes> {
    let mut attributes = Attributes::default();
    let into = &raw mut attributes;
    // SAFETY: The kernel writes at most `ATTRIBUTES_BYTES` to `into`, which points to that many.
    // All fields are integers, so every content is valid.
    check(unsafe { libc::syscall(libc::SYS_sched_getattr, 0, into, ATTRIBUTES_BYTES, 0) })?;
    Ok(attributes)
}

fn write(attributes: &Attributes) -> io::Result<()> {
    let mut attributes = Attributes {
        size: ATTRIBUTES_BYTES,
        ..*attributes
    };
    // SAFETY: The kernel reads `size` bytes, which is the size of `attributes`. It writes only to
    // the field `size`, and only if it refuses the value.
    check(unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw mut attributes, 0) })
}

fn check(result: libc::c_long) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shortens the time slice of a new, pinned thread with the given policy and the lowest
    /// priority. Returns the attributes before and after.
    fn shorten_with(policy: libc::c_int) -> (Attributes, Attributes) {
        let run = move || {
            placement::pin_this_thread(placement::allowed_cpus()[0]).unwrap();
            let chosen = Attributes {
                policy: policy as u32,
                nice: 19,
                ..Attributes::default()
            };
            write(&chosen).unwrap();
            let before = read().unwrap();
            shorten_time_slice().unwrap();
            (before, read().unwrap())
        };
        std::thread::spawn(run).join().unwrap()
    }

    #[test]
    fn only_the_time_slice_changes() {
        let (before, after) = shorten_with(libc::SCHED_OTHER);
        // Kernels that ignore time slices report 0.
        let runtime_nanos = before.runtime_nanos.min(100_000);
        let expected = Attributes {
            runtime_nanos,
            ..before
        };
        assert_eq!((after, after.nice), (expected, 19));
    }

    #[test]
    fn policy_of_the_operator_is_kept() {
        let (before, after) = shorten_with(libc::SCHED_BATCH);
        assert_eq!(after, before);
    }
}
