//! Tests of the start where io_uring or pinning is refused, as in containers and on hardened hosts.
//!
//! A seccomp filter on the starting thread simulates the container. The shards inherit it. Most
//! cases are in one test, because some change limits of the whole process.

mod support;

use std::thread;

use gnatsd_shards::{Config, DriverChoice, DriverKind, Runtime, ShardId, StartError, start};
use rustix::process::{Resource, getrlimit, setrlimit};
use support::{RunStep, Script, Step, config, stop};

/// Makes the system call `call` fail with `errno` on this thread and on threads that it starts.
fn refuse(call: libc::c_long, errno: i32) {
    let errno = u32::try_from(errno).unwrap();
    answer_with(call, libc::SECCOMP_RET_ERRNO | errno);
}

/// Sets the seccomp action for the system call `call`, on this thread and on those that it starts.
fn answer_with(call: libc::c_long, action: u32) {
    let call = u32::try_from(call).unwrap();
    let statement = |code: u32, jt, jf, k| libc::sock_filter {
        code: u16::try_from(code).unwrap(),
        jt,
        jf,
        k,
    };
    let mut filter = [
        // The first word of `struct seccomp_data` is the number of the system call.
        statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, call),
        statement(libc::BPF_RET | libc::BPF_K, 0, 0, action),
        statement(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len()).unwrap(),
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: the first call takes no pointer. The second reads `program` and the `filter` that it
    // points to, and both outlive the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        assert_eq!(
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program),
            0
        );
    }
}

fn launch(config: Config) -> Result<Runtime<Step>, StartError> {
    start(config, |_: ShardId, _| Script::default())
}

/// Tests startup with the `auto` and `uring` drivers when the system call `call` fails with
/// `errno`.
fn start_refused(call: libc::c_long, errno: i32, expected: &'static str) {
    thread::spawn(move || {
        refuse(call, errno);
        falls_back(expected);
    })
    .join()
    .unwrap();
}

/// Checks that the `auto` driver falls back to epoll with a warning and that `uring` fails. The
/// warning and the error must both contain `expected`.
fn falls_back(expected: &str) {
    falls_back_with(2, expected);
}

fn falls_back_with(shards: usize, expected: &str) {
    let runtime = launch(config(shards, DriverChoice::Auto)).unwrap();
    assert_eq!(runtime.driver(), DriverKind::Epoll);
    let [warning] = runtime.warnings() else {
        panic!("warnings: {:?}", runtime.warnings());
    };
    assert!(warning.contains(expected), "{warning}");
    assert!(
        warning.ends_with("; running on the epoll driver"),
        "{warning}"
    );
    for shard in runtime.handles() {
        shard.run(|_, _| ());
    }
    stop(runtime);

    let Err(error @ StartError::Uring(_)) = launch(config(shards, DriverChoice::Uring)) else {
        panic!("it started");
    };
    assert!(error.to_string().contains(expected), "{error}");
}

/// Tests startup when the io_uring probe succeeds but an executor then runs out of file
/// descriptors. The limit is enough for four shards with epoll (12 descriptors) but not with
/// io_uring (28).
fn too_few_descriptors_for_executors() {
    let before = getrlimit(Resource::Nofile);
    let mut limit = before;
    let used = u64::try_from(support::entries("/proc/self/fd")).unwrap();
    limit.current = Some(used + 14);
    setrlimit(Resource::Nofile, limit).unwrap();
    falls_back_with(4, "an executor did not start: ");
    setrlimit(Resource::Nofile, before).unwrap();
}

#[test]
fn refused_calls_and_limits() {
    if !support::has_uring() {
        // This machine refuses io_uring. The fallback must work for every reason.
        falls_back("io_uring is not available: ");
        return;
    }
    let eperm = libc::EPERM;
    start_refused(libc::SYS_io_uring_setup, eperm, "a seccomp profile");
    start_refused(libc::SYS_io_uring_enter, eperm, "io_uring_enter: ");
    start_refused(libc::SYS_io_uring_setup, libc::ENOSYS, "ENOSYS");
    start_refused(libc::SYS_io_uring_setup, libc::ENOMEM, "RLIMIT_MEMLOCK");
    too_few_descriptors_for_executors();

    thread::spawn(move || {
        refuse(libc::SYS_sched_setaffinity, eperm);
        for driver in [DriverChoice::Uring, DriverChoice::Epoll] {
            let config = Config {
                driver,
                ..Config::default()
            };
            let runtime = launch(config).unwrap();
            let [warning] = runtime.warnings() else {
                panic!("warnings: {:?}", runtime.warnings());
            };
            assert!(warning.starts_with("shards are not pinned: "), "{warning}");
            stop(runtime);
        }
    })
    .join()
    .unwrap();

    // This comes last, because an unprivileged process cannot raise the limit again.
    let mut limit = getrlimit(Resource::Memlock);
    limit.current = Some(64 * 1024);
    limit.maximum = Some(64 * 1024);
    setrlimit(Resource::Memlock, limit).unwrap();
    falls_back("RLIMIT_MEMLOCK is 64 KiB");
}

#[test]
fn trial_finds_out_what_a_filter_allows_and_survives_it() {
    let (kill, error) = (libc::SECCOMP_RET_KILL_PROCESS, libc::SECCOMP_RET_ERRNO | 1);
    for (call, action, expected) in [
        (libc::SYS_reboot, kill, true),
        (libc::SYS_sched_setaffinity, kill, false),
        (libc::SYS_sched_setaffinity, error, false),
        (libc::SYS_sched_setattr, kill, false),
        (libc::SYS_sched_setattr, error, true),
        (libc::SYS_setpriority, kill, false),
        (libc::SYS_clone, error, false),
    ] {
        let trial = thread::spawn(move || {
            answer_with(call, action);
            gnatsd_shards::try_scheduling_calls()
        });
        assert_eq!(trial.join().unwrap(), expected, "{call}: {action:x}");
    }
}

#[test]
fn no_shards_are_an_error() {
    assert!(matches!(
        launch(config(0, DriverChoice::Auto)),
        Err(StartError::ShardCount(0))
    ));
}
