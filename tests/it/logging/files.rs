//! Log files: rotation by size, and a full disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gnatsd_support::{Server, both_drivers, repeat_if_delayed, wait_until};

use super::{
    LOG_TIMEOUT, assert_serves_and_stops, can_mount, in_mount_namespace, logged_numbers,
    publish_numbers, reported_losses,
};

/// Returns the log files in a directory, from the oldest to the current one.
fn log_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    // The name of the current file is the beginning of all others.
    files.rotate_left(1);
    files
}

/// An error must be logged before it is sent to the client. The server waits at most 0.2 s for
/// the log thread, so the test retries on a busy machine.
#[test]
fn errors_are_in_the_log_before_the_client_is_told() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gnatsd.log");
        let server = Server::with(driver)
            .args(&["-l", path.to_str().unwrap()])
            .conf("max_payload: 10")
            .logs_elsewhere()
            .start();
        for _ in 0..20 {
            repeat_if_delayed(Duration::from_millis(50), || {
                fs::write(&path, "").unwrap();
                let mut client = server.raw_client();
                client.send("PUB a 11\r\n");
                client.expect("-ERR 'Maximum Payload Violation'\r\n");
                let log = fs::read_to_string(&path).unwrap();
                assert!(
                    log.contains("Maximum Payload Exceeded: 11 vs 10\n"),
                    "{log}"
                );
            });
        }
    });
}

#[test]
fn files_are_rotated_without_losing_lines() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gnatsd.log");
        let mut server = Server::with(driver)
            .args(&[
                "-V",
                "--log_size_limit",
                "20000",
                "-l",
                path.to_str().unwrap(),
            ])
            .logs_elsewhere()
            .start();
        let mut client = server.raw_client();
        for first in (0..2000).step_by(50) {
            publish_numbers(&mut client, first..first + 50);
        }
        // The log is complete when the server has ended.
        assert_serves_and_stops(&mut server);
        let files = log_files(directory.path());
        assert!(files.len() > 5, "{files:?}");
        let mut log = String::new();
        for file in &files {
            let part = fs::read_to_string(file).unwrap();
            let (is_first, is_last) = (log.is_empty(), file == &path);
            assert_eq!(
                part.contains("[INF] Rotated log, backup saved as \""),
                !is_first
            );
            // The limit is exceeded by at most one line.
            assert!(
                is_last || (20_000..21_000).contains(&part.len()),
                "{}",
                part.len()
            );
            log += &part;
        }
        assert_eq!(logged_numbers(&log), Vec::from_iter(0..2000));
    });
}

#[test]
fn old_files_are_removed() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let conf = format!(
            "log_file: '{}/my.log'; log_size_limit: 10000; log_max_num: 3; trace: true",
            directory.path().display()
        );
        let mut server = Server::with(driver).conf(&conf).logs_elsewhere().start();
        let mut client = server.raw_client();
        for first in (0..1000).step_by(50) {
            publish_numbers(&mut client, first..first + 50);
            assert!(
                log_files(directory.path()).len() <= 3 + 1,
                "more than one too many"
            );
        }
        assert_serves_and_stops(&mut server);
        let files = log_files(directory.path());
        assert_eq!(files.len(), 3, "{files:?}");
        let log: String = files
            .iter()
            .map(|file| fs::read_to_string(file).unwrap())
            .collect();
        let numbers = logged_numbers(&log);
        assert_eq!(numbers, Vec::from_iter(numbers[0]..1000));
        assert!(log.contains("[INF] Purged log file \"my.log.2"), "{log}");
    });
}

/// A full disk must not delay clients. Once space is freed, logging resumes and reports how
/// many lines were lost.
#[test]
fn full_disk_delays_nobody() {
    both_drivers(|driver| {
        if !can_mount() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let inside = directory.path().to_str().unwrap();
        let mount =
            "mount -t tmpfs -o size=256k tmpfs \"$0\" && head -c 100000 /dev/zero >\"$0/ballast\"";
        let server = Server::with(driver)
            .args(&["-V", "-l", &format!("{inside}/gnatsd.log")])
            .logs_elsewhere();
        let mut server = in_mount_namespace(server, mount, inside).start();
        let disk = PathBuf::from(format!("/proc/{}/root{inside}", server.pid()));
        let log = || fs::read_to_string(disk.join("gnatsd.log")).unwrap();

        let mut client = server.raw_client();
        publish_numbers(&mut client, 0..5000);
        assert!(logged_numbers(&log()).len() < 5000, "the disk was not full");
        fs::remove_file(disk.join("ballast")).unwrap();
        publish_numbers(&mut client, 5000..5001);
        wait_until(LOG_TIMEOUT, "the last number", || {
            logged_numbers(&log()).contains(&5000)
        });

        let log = log();
        assert!(
            log.contains(" log lines were lost: no space left on device\n"),
            "{log}"
        );
        // Each number has two lines, and each of the two groups ends with PING and PONG. If the
        // disk was full at the last byte of a line, the line looks complete but counts as lost. A
        // busy machine can cause a few other lines, which may also be lost.
        let (_, rest) = log.split_once("->> [PUB a 1]\n").unwrap();
        let is_complete = |line: &&str| line.contains(" - cid:") && line.ends_with(']');
        let written = 1 + rest.lines().filter(is_complete).count();
        let (expected, losses) = (2 * 5001 + 4, reported_losses(&log));
        assert!(
            (expected..expected + 10).contains(&(written + losses)),
            "{written} + {losses}"
        );
        assert_serves_and_stops(&mut server);
    });
}

#[test]
fn device_that_is_always_full_delays_nobody() {
    both_drivers(|driver| {
        let mut server = Server::with(driver)
            .args(&["-DV", "-l", "/dev/full"])
            .logs_elsewhere()
            .start();
        publish_numbers(&mut server.raw_client(), 0..5000);
        assert_serves_and_stops(&mut server);
    });
}
