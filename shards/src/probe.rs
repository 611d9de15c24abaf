//! Checks whether this process may use io_uring, and explains what prevents it.
//!
//! The check runs once, before the first shard starts. glommio would report the same problems later
//! and with fewer details.

use std::fmt;
use std::fs;
use std::io;
use std::thread;

use io_uring::{Builder, IoUring};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Minimum locked-memory limit (`RLIMIT_MEMLOCK`) required for io_uring, in bytes. Source:
/// glommio-ng 0.12, `sys/uring.rs`, `MIN_MEMLOCK_LIMIT`.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// Oldest Linux version that supports the io_uring flags used by [`create_ring`].
const KERNEL_MIN: (u32, u32) = (6, 1);

/// Reason why io_uring is not available. The `Display` text also says how to enable it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// io_uring is disabled by the `kernel.io_uring_disabled` sysctl, which has the given value.
    Sysctl(u32),
    /// A seccomp profile or security module blocked an io_uring system call.
    Seccomp {
        /// Name of the blocked system call.
        call: &'static str,
        /// Error code returned by the system call.
        errno: i32,
    },
    /// The kernel lacks io_uring or the flags that [`create_ring`] needs, or a seccomp profile
    /// makes io_uring appear unsupported.
    Missing {
        /// Version of the running kernel, as printed by `uname -r`.
        kernel: String,
    },
    /// The locked-memory limit is too low for io_uring.
    Memlock {
        /// Locked-memory limit (`RLIMIT_MEMLOCK`) in bytes, after raising it as far as permitted.
        bytes: u64,
    },
    /// An io_uring system call failed for some other reason.
    Other {
        /// Name of the failed system call.
        call: &'static str,
        /// Error code returned by the system call.
        errno: i32,
    },
    /// The io_uring probe succeeded, but a glommio executor could not be created.
    Executor {
        /// Error message from the first failed attempt to create a glommio executor.
        message: String,
        /// Locked-memory limit (`RLIMIT_MEMLOCK`) in bytes. A low limit may be exhausted before all
        /// executors have started.
        memlock_bytes: u64,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("io_uring is not available: ")?;
        match self {
            Self::Sysctl(1) => f.write_str(
                "kernel.io_uring_disabled=1 keeps it for CAP_SYS_ADMIN and members of \
                 kernel.io_uring_group; join the group or set it to 0",
            ),
            Self::Sysctl(value) => write!(
                f,
                "kernel.io_uring_disabled={value} switches it off; set it to 0"
            ),
            Self::Seccomp { call, errno } => write!(
                f,
                "{call}: {}; a seccomp profile or security module refuses it, as container \
                 runtimes do by default; run with a profile that allows io_uring_setup, \
                 io_uring_enter and io_uring_register, such as the one in configs/",
                io::Error::from_raw_os_error(*errno)
            ),
            Self::Missing { kernel } if kernel_version(kernel) >= Some(KERNEL_MIN) => write!(
                f,
                "kernel {kernel} should have it but answers ENOSYS; it was built without io_uring, \
                 or a seccomp profile hides it: run with a profile that allows io_uring_setup, \
                 io_uring_enter and io_uring_register, such as the one in configs/"
            ),
            Self::Missing { kernel } => write!(
                f,
                "kernel {kernel} is too old for it; want {}.{} or newer",
                KERNEL_MIN.0, KERNEL_MIN.1
            ),
            Self::Memlock { bytes } => write!(
                f,
                "RLIMIT_MEMLOCK is {} KiB and too small; raise it with LimitMEMLOCK= in the \
                 service's unit or ulimit -l",
                bytes / 1024
            ),
            Self::Other { call, errno } => {
                write!(f, "{call}: {}", io::Error::from_raw_os_error(*errno))
            }
            Self::Executor {
                message,
                memlock_bytes,
            } => {
                write!(f, "an executor did not start: {message}")?;
                if *memlock_bytes == u64::MAX {
                    return Ok(());
                }
                write!(
                    f,
                    "; RLIMIT_MEMLOCK is {} KiB, if that is short raise it with LimitMEMLOCK= in \
                     the service's unit or ulimit -l",
                    memlock_bytes / 1024
                )
            }
        }
    }
}

/// Checks whether io_uring works by creating and entering a small ring.
///
/// The function first raises the locked-memory limit (`RLIMIT_MEMLOCK`) as far as an unprivileged
/// process may.
///
/// # Errors
/// Returns the reason why io_uring is not available.
pub(crate) fn check_uring() -> Result<(), Refusal> {
    // When a ring is closed, the kernel interrupts the next system call of the thread that has
    // created it. This must not happen to the caller.
    thread::scope(|scope| {
        // The number of threads may be limited, and `scope.spawn` would panic.
        let thread = thread::Builder::new().spawn_scoped(scope, try_ring);
        let thread = thread.map_err(|error| Refusal::Other {
            call: "clone",
            errno: errno(&error),
        })?;
        thread.join().unwrap_or(Err(Refusal::Other {
            call: "io_uring_setup",
            errno: 0,
        }))
    })
}

fn try_ring() -> Result<(), Refusal> {
    raise_memlock();
    let ring = create_ring(4, 8).map_err(|error| refusal("io_uring_setup", errno(&error)))?;
    ring.submit()
        .map_err(|error| refusal("io_uring_enter", errno(&error)))?;
    let bytes = memlock_bytes();
    if bytes < MEMLOCK_BYTES_MIN {
        return Err(Refusal::Memlock { bytes });
    }
    Ok(())
}

/// Converts a glommio executor creation error into a reason why io_uring is unavailable.
pub(crate) fn executor_refusal(message: String) -> Refusal {
    Refusal::Executor {
        message,
        memlock_bytes: memlock_bytes(),
    }
}

/// Creates an io_uring instance for the calling thread. No other thread may use it.
///
/// The arguments are the capacities of the submission and completion queues. The flags make the
/// kernel prepare completions only while the thread is in `io_uring_enter`.
///
/// # Errors
/// Returns `EINVAL` if the kernel does not know one of the flags.
pub(crate) fn create_ring(requests: u32, completions: u32) -> io::Result<IoUring> {
    builder(completions).setup_defer_taskrun().build(requests)
}

/// Like [`create_ring`], but the kernel prepares completions at the end of any system call of the
/// thread. Only such a ring wakes a thread that polls its descriptor.
///
/// # Errors
/// Like [`create_ring`].
pub(crate) fn create_pollable_ring(requests: u32, completions: u32) -> io::Result<IoUring> {
    builder(completions).build(requests)
}

fn builder(completions: u32) -> Builder {
    let mut builder = IoUring::builder();
    builder
        .setup_cqsize(completions)
        .setup_submit_all()
        .setup_single_issuer()
        .setup_coop_taskrun()
        .setup_taskrun_flag();
    builder
}

fn errno(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or(0)
}

fn refusal(call: &'static str, errno: i32) -> Refusal {
    match errno {
        libc::EPERM | libc::EACCES => match disabled_by_sysctl() {
            Some(value) if value > 0 => Refusal::Sysctl(value),
            _ => Refusal::Seccomp { call, errno },
        },
        libc::ENOSYS => Refusal::Missing { kernel: kernel() },
        libc::EINVAL if kernel_version(&kernel()) < Some(KERNEL_MIN) => {
            Refusal::Missing { kernel: kernel() }
        }
        libc::ENOMEM => Refusal::Memlock {
            bytes: memlock_bytes(),
        },
        _ => Refusal::Other { call, errno },
    }
}

/// Reads the `kernel.io_uring_disabled` sysctl (added in Linux 6.6). Returns `None` if it does not
/// exist.
fn disabled_by_sysctl() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled")
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// Returns the version of the running kernel, as printed by `uname -r`.
fn kernel() -> String {
    let system = rustix::system::uname();
    system.release().to_string_lossy().into_owned()
}

/// Parses the major and minor version of a kernel release such as `6.1.0-18-amd64`.
fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Returns the soft limit on locked memory in bytes, or `u64::MAX` if unlimited.
fn memlock_bytes() -> u64 {
    getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX)
}

fn raise_memlock() {
    let mut limit = getrlimit(Resource::Memlock);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // An error can be ignored, because the limit is checked later.
        let _ = setrlimit(Resource::Memlock, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_says_who_and_what_to_do() {
        let eperm = libc::EPERM;
        let table = [
            (Refusal::Sysctl(1), "kernel.io_uring_group"),
            (Refusal::Sysctl(2), "kernel.io_uring_disabled=2"),
            (
                Refusal::Seccomp {
                    call: "io_uring_setup",
                    errno: eperm,
                },
                "io_uring_setup: Operation not permitted (os error 1); a seccomp profile",
            ),
            (
                Refusal::Missing {
                    kernel: "5.4.0-42-generic".to_owned(),
                },
                "kernel 5.4.0-42-generic is too old for it; want 6.1",
            ),
            (
                Refusal::Missing {
                    kernel: "6.1.0-18-amd64".to_owned(),
                },
                "a seccomp profile hides it",
            ),
            (
                Refusal::Memlock { bytes: 65536 },
                "RLIMIT_MEMLOCK is 64 KiB and too small; raise it with LimitMEMLOCK=",
            ),
            (
                Refusal::Other {
                    call: "io_uring_setup",
                    errno: libc::EMFILE,
                },
                "io_uring_setup: Too many open files",
            ),
            (
                executor_refusal("Cannot allocate memory".to_owned()),
                "an executor did not start: Cannot allocate memory",
            ),
        ];
        for (refusal, part) in table {
            let text = refusal.to_string();
            assert!(text.starts_with("io_uring is not available: "), "{text}");
            assert!(text.contains(part), "{text}");
            assert!(!text.contains('\n'), "{text}");
        }
    }

    #[test]
    fn errnos_are_told_apart() {
        assert!(matches!(
            refusal("io_uring_setup", libc::ENOSYS),
            Refusal::Missing { .. }
        ));
        assert!(matches!(
            refusal("io_uring_setup", libc::ENOMEM),
            Refusal::Memlock { .. }
        ));
        assert!(matches!(
            refusal("io_uring_setup", libc::EPERM),
            Refusal::Seccomp { .. } | Refusal::Sysctl(_)
        ));
    }

    #[test]
    fn releases_are_read() {
        assert_eq!(kernel_version("6.1.0-18-amd64"), Some((6, 1)));
        assert_eq!(kernel_version("5.6-rc1"), Some((5, 6)));
        assert_eq!(kernel_version("weird"), None);
    }
}
