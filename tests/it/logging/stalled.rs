//! Pipes that nobody reads, as target of the log.

use std::fs::{self, File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use gnatsd_support::{Server, both_drivers, wait_until};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::Signal;

use super::{
    LOG_TIMEOUT, REOPEN_IGNORED, STOP_TIMEOUT, assert_serves_and_stops, logged_numbers,
    publish_numbers, reported_losses, wait_for_line_before_answer,
};

/// Message count large enough for the trace output to overflow the log queue.
const FLOOD: usize = 100_000;

/// Creates a named pipe and opens it in non-blocking mode, so that the server can write to it.
/// Nothing is read yet.
fn create_pipe(path: &Path) -> File {
    mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR).unwrap();
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    options.open(path).unwrap()
}

/// Reads from a log pipe until `text` appears, and returns everything read.
#[track_caller]
fn read_until(pipe: &mut File, text: &str) -> String {
    let mut log = Vec::new();
    wait_until(LOG_TIMEOUT, text, || {
        // This ends with an error when the pipe is empty.
        let _ = pipe.read_to_end(&mut log);
        let end = &log[log.len().saturating_sub(1000)..];
        String::from_utf8_lossy(end).contains(text)
    });
    String::from_utf8(log).unwrap()
}

#[test]
fn pipe_that_nobody_reads_delays_nobody() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pipe");
        let mut pipe = create_pipe(&path);
        let mut server = Server::with(driver)
            .args(&["-V"])
            .wrapper(&["sh", "-c", "exec \"$@\" 2>\"$0\"", path.to_str().unwrap()])
            .logs_elsewhere()
            .start();
        let mut client = server.raw_client();
        for first in (0..FLOOD).step_by(1000) {
            publish_numbers(&mut client, first..first + 1000);
        }
        server.signal(Signal::USR1);
        client.ping();

        // All lines that were not lost are still there, and the others are counted. The line about
        // the signal has room, because it is not a protocol line.
        let log = read_until(&mut pipe, REOPEN_IGNORED);
        assert!(log.contains(" log lines were lost: the log could not keep up\n"));
        let numbers = logged_numbers(&log);
        assert!(
            numbers.is_sorted_by(|a, b| a < b) && numbers.len() < FLOOD,
            "{}",
            numbers.len()
        );
        let (_, rest) = log.split_once("->> [PUB a 1]\n").unwrap();
        let traced = 1 + rest.lines().filter(|line| line.contains("[TRC]")).count();
        // Each message has two lines, and each group of 1000 ends with PING and PONG. A few lines
        // more are about the signal and the PINGs of the server.
        let expected = 2 * FLOOD + 2 * (FLOOD / 1000);
        let losses = reported_losses(&log);
        assert!(
            (expected..expected + 10).contains(&(traced + losses)),
            "{traced} + {losses}"
        );

        wait_for_line_before_answer(&mut client, || {
            let mut log = String::new();
            // This ends with an error when the pipe is empty.
            let _ = pipe.read_to_string(&mut log);
            log
        });
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn server_stops_although_nobody_reads_its_log() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pipe");
        let _pipe = create_pipe(&path);
        let mut server = Server::with(driver)
            .args(&["-DV", "-l", path.to_str().unwrap()])
            .logs_elsewhere()
            .start();
        publish_numbers(&mut server.raw_client(), 0..FLOOD);
        // This signal must not wait for the pipe, either.
        server.signal(Signal::USR1);
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn stalled_log_file_can_be_replaced() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gnatsd.log");
        let _pipe = create_pipe(&path);
        let mut server = Server::with(driver)
            .args(&["-V", "-l", path.to_str().unwrap()])
            .logs_elsewhere()
            .start();
        let mut client = server.raw_client();
        publish_numbers(&mut client, 0..5000);
        fs::remove_file(&path).unwrap();
        server.signal(Signal::USR1);
        let read = || fs::read_to_string(&path).unwrap_or_default();
        wait_until(LOG_TIMEOUT, "the last number", || {
            read().contains("[4999]\n")
        });
        let log = read();
        let first = log.lines().next().unwrap();
        assert!(first.ends_with("[INF] File log re-opened"), "{first}");
        let numbers = logged_numbers(&log);
        assert_eq!(numbers, Vec::from_iter(numbers[0]..5000));
        wait_for_line_before_answer(&mut client, read);
        server.signal(Signal::TERM);
        assert_eq!(server.wait_exit(STOP_TIMEOUT), Some(0));
    });
}

#[test]
fn reload_replaces_a_stalled_log_file() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let (pipe, file) = (
            directory.path().join("pipe"),
            directory.path().join("new.log"),
        );
        let _pipe = create_pipe(&pipe);
        let conf = |path: &Path| format!("trace: true; log_file: '{}'", path.display());
        let mut server = Server::with(driver)
            .conf(&conf(&pipe))
            .logs_elsewhere()
            .start();
        publish_numbers(&mut server.raw_client(), 0..FLOOD);
        server.rewrite_conf(&conf(&file));
        server.signal(Signal::HUP);
        wait_until(LOG_TIMEOUT, "the result of the reload", || {
            let log = fs::read_to_string(&file).unwrap_or_default();
            log.contains("[INF] Reloaded server configuration")
        });
        assert_serves_and_stops(&mut server);
    });
}
