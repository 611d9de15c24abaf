//! Finds out whether a seccomp filter allows the system calls that pin and prioritize threads.
//!
//! A process cannot read its own filter, and a filter can answer a call by ending the process. A
//! child process therefore makes the calls. It inherits the filter.

use rustix::io::retry_on_intr;
use rustix::process::{
    DumpableBehavior, Pid, WaitOptions, getpriority_process, set_dumpable_behavior,
    setpriority_process, waitpid,
};
use rustix::thread::{sched_getaffinity, sched_setaffinity};

use crate::time_slice;

/// Returns whether the calling thread may pin itself, and also survives `setpriority` and
/// [`shorten_time_slice`](crate::shorten_time_slice). These two may still return an error.
///
/// Returns `false` if no child process can be started. If the filter ends the child, the kernel
/// can log this, but writes no core dump. Call this early, while the process has little memory.
pub fn try_scheduling_calls() -> bool {
    // SAFETY: Other threads may hold locks, so the child must not take any. It only makes system
    // calls, allocates nothing, and ends with `_exit`, which runs no destructors.
    let child = unsafe {
        match libc::fork() {
            0 => libc::_exit(i32::from(!make_calls())),
            child => child,
        }
    };
    let Some(child) = Pid::from_raw(child.max(0)) else {
        return false;
    };
    let ended = retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()));
    matches!(ended, Ok(Some((_, status))) if status.exit_status() == Some(0))
}

/// Makes each call once, and returns whether pinning works. Must not allocate or take a lock.
fn make_calls() -> bool {
    if set_dumpable_behavior(DumpableBehavior::NotDumpable).is_err() {
        return false;
    }
    let pinned = sched_getaffinity(None).and_then(|cpus| sched_setaffinity(None, &cpus));
    let _ = time_slice::write_unchanged();
    // A lower priority would delay the end of the child on a busy CPU.
    let _ = setpriority_process(None, getpriority_process(None).unwrap_or(0));
    pinned.is_ok()
}
