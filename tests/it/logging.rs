//! Tests of the log sinks: files with rotation, pipes and syslog servers.
//!
//! Whatever the target does, the server must serve its clients and react to signals.

mod files;
mod payloads;
mod stalled;
mod syslog;

use std::time::Duration;

use gnatsd_support::{Builder, RawClient, Server, TIMEOUT, wait_until};
use rustix::process::Signal;

/// Timeout for an expected log line.
const LOG_TIMEOUT: Duration = TIMEOUT;

/// How long to wait for the server to exit after SIGTERM. It should take at most 1 s, but the
/// machine may be busy.
const STOP_TIMEOUT: Duration = TIMEOUT;

/// Message logged on SIGUSR1 when the log sink is not a file.
const REOPEN_IGNORED: &str = "File log re-open ignored, not a file logger";

/// Runs the shell `command` and then the server in a private mount namespace. `argument` is passed
/// to the command as `$0`.
fn in_mount_namespace(server: Builder, command: &str, argument: &str) -> Builder {
    let script = format!("{command} && exec \"$@\"");
    server.wrapper(&["unshare", "-Urm", "sh", "-c", &script, argument])
}

/// Returns whether the system lets this user mount file systems in a namespace. Prints a message if
/// not.
fn can_mount() -> bool {
    let tried = std::process::Command::new("unshare")
        .args(["-Urm", "mount", "-t", "tmpfs", "tmpfs", "/mnt"])
        .output();
    let can_mount = tried.is_ok_and(|output| output.status.success());
    if !can_mount {
        println!("skipped: no permission for mount namespaces");
    }
    can_mount
}

/// Publishes each number in `range` as a message and waits for the server to process them.
#[track_caller]
fn publish_numbers(client: &mut RawClient, range: std::ops::Range<usize>) {
    let publish = |number: usize| {
        let payload = number.to_string();
        format!("PUB a {}\r\n{payload}\r\n", payload.len())
    };
    client.send(range.map(publish).collect::<String>());
    client.ping();
}

/// Extracts the payloads sent by [`publish_numbers`] from a log, in order of appearance.
fn logged_numbers(log: &str) -> Vec<usize> {
    let payloads = log.lines().filter_map(|line| {
        let (_, payload) = line.split_once("->> MSG_PAYLOAD: [")?;
        payload.strip_suffix(']')
    });
    payloads.map(|number| number.parse().unwrap()).collect()
}

/// Returns the total number of lost lines that the log reports.
fn reported_losses(log: &str) -> usize {
    let reports = log.lines().filter_map(|line| {
        let (_, text) = line.split_once("[WRN] ")?;
        let (count, _) = text.split_once(" log line")?;
        count.parse::<usize>().ok()
    });
    reports.sum()
}

/// Waits for logging to recover from a stall, so that lines are once again written before the
/// client gets the corresponding response.
#[track_caller]
fn wait_for_line_before_answer(client: &mut RawClient, mut read_log: impl FnMut() -> String) {
    let mut number = 1_000_000;
    wait_until(LOG_TIMEOUT, "a line before its answer", || {
        number += 1;
        publish_numbers(client, number..number + 1);
        logged_numbers(&read_log()).contains(&number)
    });
}

/// Asserts that the server responds to clients and exits on SIGTERM.
#[track_caller]
fn assert_serves_and_stops(server: &mut Server) {
    server.raw_client().ping();
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(STOP_TIMEOUT), Some(0));
}
