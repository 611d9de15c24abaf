//! Test case X9: if io_uring is blocked, the server uses epoll and logs one warning.

use std::process::{Command, Stdio};

use gnatsd_support::{Builder, Driver, Server, builder};

use super::call_filter::{Answer, reason_without_filter, refuse};
use super::{EXIT_TIMEOUT, LOG_TIMEOUT, parse_log};

/// System call number of `io_uring_setup`, which container engines block by default.
const IO_URING_SETUP: &str = "425";

/// Returns a builder for a server that selects its driver automatically.
fn builder_with_automatic_driver() -> Builder {
    Server::with(Driver::Uring).args(&["--driver", "auto"])
}

/// Asserts that the server works and has logged a single io_uring warning containing `reason`.
#[track_caller]
fn assert_runs_on_epoll(server: &Server, reason: &str) {
    server.wait_log("Server is ready", LOG_TIMEOUT);
    let lines = parse_log(&server.log());
    let warnings: Vec<_> = lines
        .iter()
        .filter(|line| line.text.contains("io_uring"))
        .collect();
    assert_eq!(warnings.len(), 1, "{}", server.log());
    assert_eq!(warnings[0].level, "WRN", "{}", server.log());
    assert!(warnings[0].text.contains("epoll"), "{}", server.log());
    // If this system has no io_uring, the warning may contain another reason.
    if Driver::Uring.is_available() {
        assert!(warnings[0].text.contains(reason), "{}", server.log());
    }
    let mut subscriber = server.raw_client();
    subscriber.send("SUB a 1\r\n");
    subscriber.ping();
    let mut publisher = server.raw_client();
    publisher.send("PUB a 2\r\nhi\r\n");
    subscriber.expect("MSG a 1 2\r\nhi\r\n");
}

/// Checks that a server with the option `--driver uring` does not start.
#[track_caller]
fn assert_start_fails(forced: Builder) {
    let failed = forced.run_to_exit(EXIT_TIMEOUT);
    assert_eq!(failed.code, Some(1), "{}", failed.log);
    let last = failed.log.lines().last().unwrap_or_default();
    assert!(
        last.contains("[FTL]") && last.contains("io_uring"),
        "{}",
        failed.log
    );
}

#[test]
fn io_uring_blocked_by_seccomp() {
    if let Some(reason) = reason_without_filter() {
        println!("skipped: {reason}");
        return;
    }
    let refuse = refuse(IO_URING_SETUP, Answer::Error);
    assert_runs_on_epoll(
        &builder_with_automatic_driver().wrapper(&refuse).start(),
        "seccomp",
    );
    assert_start_fails(Server::with(Driver::Uring).wrapper(&refuse));
    // A server with the option `--driver epoll` must not log the warning.
    let server = Server::with(Driver::Epoll).wrapper(&refuse).start();
    server.wait_log("Server is ready", LOG_TIMEOUT);
    assert!(!server.log().contains("io_uring"), "{}", server.log());
}

#[test]
fn io_uring_blocked_by_memlock_limit() {
    if builder::is_other_server() {
        println!("skipped: another server is under test");
        return;
    }
    assert_runs_on_epoll(
        &builder_with_automatic_driver()
            .ulimit_memlock_kib(64)
            .start(),
        "RLIMIT_MEMLOCK",
    );
    assert_start_fails(Server::with(Driver::Uring).ulimit_memlock_kib(64));
}

/// Checks the epoll fallback when the locked memory limit blocks io_uring. Skipped if the server
/// cannot be run as user `nobody`.
#[test]
fn io_uring_blocked_by_memlock_limit_without_root() {
    let become_nobody = [
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
    ];
    let mut may = Command::new(become_nobody[0]);
    // The shell makes sure that `nobody` may read the folder. The first program still starts as
    // root.
    may.args(&become_nobody[1..])
        .args(["sh", "-c", "exec \"$0\" -v"])
        .arg(env!("CARGO_BIN_EXE_gnatsd"));
    let may = may.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if builder::is_other_server() || !may.is_ok_and(|status| status.success()) {
        println!("skipped: cannot become another user here");
        return;
    }
    let server = builder_with_automatic_driver()
        .wrapper(&become_nobody)
        .ulimit_memlock_kib(64)
        .start();
    assert_runs_on_epoll(&server, "RLIMIT_MEMLOCK");
}

#[test]
fn no_warning_if_io_uring_works() {
    if !Driver::Uring.is_available() {
        return;
    }
    let server = builder_with_automatic_driver().args(&["-D"]).start();
    server.wait_log("Server is ready", LOG_TIMEOUT);
    let lines = parse_log(&server.log());
    assert!(
        lines.iter().all(|line| line.level != "WRN"),
        "{}",
        server.log()
    );
}
