//! Output and exit codes of the command line.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::run_gnatsd;

/// Invalid command-line arguments, each paired with the expected first line of error output.
const INVALID_ARGUMENTS: [(&[&str], &str); 10] = [
    (&["-bogus"], "flag provided but not defined: -bogus"),
    (&["--bogus"], "flag provided but not defined: -bogus"),
    (&["-p4222"], "flag provided but not defined: -p4222"),
    (&["-p"], "flag needs an argument: -p"),
    (
        &["-p", "abc"],
        "invalid value \"abc\" for flag -p: must be a whole number",
    ),
    (
        &["-D=maybe"],
        "invalid boolean value \"maybe\" for -D: must be true or false",
    ),
    (&["---p"], "bad flag syntax: ---p"),
    (&["foo"], "unrecognized command: \"foo\""),
    (&["-D", "false"], "unrecognized command: \"false\""),
    (&["-v", "-bogus"], "flag provided but not defined: -bogus"),
];

/// Invalid configuration files, each paired with the expected errors (minus the file path).
const INVALID_FILES: [(&str, &[&str]); 6] = [
    (
        "port: 4222\nmax_payload: \"abc\"\n",
        &[
            ":2:14: max_payload must be a whole number of bytes, such as 512, 64KB or 1MB, not the string \"abc\"",
        ],
    ),
    (
        "max_payload: \"abc\"\n\ndebug: 7\nwrite_deadline: \"2 parsecs\"\n",
        &[
            ":1:14: max_payload must be a whole number of bytes, such as 512, 64KB or 1MB, not the string \"abc\"",
            ":3:8: debug must be true or false, not the number 7",
            ":4:17: write_deadline: unknown unit ",
        ],
    ),
    (
        "port: 4222\nx = [1,\n",
        &[":3:1: Unexpected EOF processing array."],
    ),
    ("listen: abc\n", &[":1:9: "]),
    ("port: 99999\n", &[":1:7: "]),
    ("debug: true\n  = 5\n", &[":2:3: "]),
];

#[test]
fn invalid_arguments_point_to_the_help_and_exit_1() {
    for (args, message) in INVALID_ARGUMENTS {
        let output = run_gnatsd(args);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{args:?}: {stderr}");
        let lines: Vec<&str> = stderr.lines().collect();
        assert_eq!(lines[0], message, "{args:?}");
        assert_eq!(lines.last(), Some(&"Run \"gnatsd -h\" to list all flags."));
        assert!(lines.len() <= 5, "{args:?}: {stderr}");
        assert!(output.stdout.is_empty(), "{args:?}");
    }
}

#[test]
fn invalid_files_print_error_positions_and_exit_1() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.conf");
    for (text, messages) in INVALID_FILES {
        fs::write(&path, text).unwrap();
        let output = run_gnatsd(&["-c", path.to_str().unwrap()]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{text:?}: {stderr}");
        let lines: Vec<&str> = stderr.lines().collect();
        assert_eq!(lines.len(), messages.len(), "{text:?}: {stderr}");
        for (line, message) in lines.iter().zip(messages) {
            let expected = format!("{}{message}", path.display());
            assert!(line.starts_with(&expected), "{text:?}: {line}");
        }
        assert!(output.stdout.is_empty(), "{text:?}");
    }
}

#[test]
fn missing_file_prints_an_error_and_exits_1() {
    let output = run_gnatsd(&["-c", "/nonexistent/server.conf"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let expected =
        "error opening config file: open /nonexistent/server.conf: no such file or directory\n";
    assert_eq!((output.status.code(), &*stderr), (Some(1), expected));
}

#[test]
fn errors_in_an_included_file_show_its_path() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.conf");
    fs::write(&path, "include 'part.conf'\n").unwrap();
    fs::write(
        directory.path().join("part.conf"),
        "debug: true\nmax_connections: []\n",
    )
    .unwrap();
    let output = run_gnatsd(&["-c", path.to_str().unwrap()]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let expected = format!("{}:2:18: ", directory.path().join("part.conf").display());
    assert!(stderr.starts_with(&expected), "{stderr}");
}

#[test]
fn version_is_printed_to_stdout() {
    let expected = format!("gnatsd: v{}\n", env!("CARGO_PKG_VERSION"));
    for args in [
        &["-v"][..],
        &["--version"],
        &["version"],
        &["-h", "-v"],
        &["-p", "-1", "VERSION"],
    ] {
        let output = run_gnatsd(args);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert_eq!(
            (output.status.code(), &*stdout),
            (Some(0), expected.as_str()),
            "{args:?}"
        );
        assert!(output.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn version_shows_the_name_of_the_executable() {
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("nats-server");
    symlink(env!("CARGO_BIN_EXE_gnatsd"), &link).unwrap();
    let output = Command::new(&link).arg("-v").output().unwrap();
    let expected = format!("nats-server: v{}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn help_is_printed_to_stdout() {
    for args in [&["-h"][..], &["--help"], &["help"], &["-p", "-1", "-h"]] {
        let output = run_gnatsd(args);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{args:?}");
        assert!(
            stdout.starts_with("\nUsage: gnatsd [options]\n"),
            "{args:?}: {stdout}"
        );
        for flag in [
            "-a, --addr",
            "-p, --port",
            "-c, --config",
            "-DV",
            "-v, --version",
        ] {
            assert!(stdout.contains(flag), "{flag} in {stdout}");
        }
        assert!(output.stderr.is_empty(), "{args:?}");
    }
}
