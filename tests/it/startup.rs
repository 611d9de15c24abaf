//! Tests of the command line, the start and the stop of the server.

mod build;
mod call_filter;
mod command_line;
mod files;
mod idle;
mod io_uring_fallback;
mod listening;
mod log_lines;
mod mkpasswd;
mod odd_files;
mod package;
mod pid_file;
mod pin;
mod ports_file;
mod signal_command;
mod stop;

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use gnatsd_support::TIMEOUT;
use gnatsd_support::server::is_about_a_delay;

/// Timeout for the server to exit.
const EXIT_TIMEOUT: Duration = TIMEOUT;

/// Timeout for an expected log line.
const LOG_TIMEOUT: Duration = TIMEOUT;

/// Runs gnatsd until it exits, and returns its output.
fn run_gnatsd(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_gnatsd"))
        .args(args)
        .stdin(Stdio::null())
        .output()
        .expect("run the server")
}

/// Parsed line of the server log.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LogLine {
    pid: u32,
    /// Timestamp as logged, or an empty string if timestamps are disabled.
    time: String,
    level: String,
    text: String,
}

/// Parses log lines of the form `[pid] YYYY/MM/DD HH:MM:SS.uuuuuu [LVL] text`, where the timestamp
/// is optional. Skips lines that only appear because the machine is busy.
///
/// # Panics
/// Panics if a line is malformed.
#[track_caller]
fn parse_log(log: &str) -> Vec<LogLine> {
    let parse = |line: &str| {
        let (pid, rest) = line.strip_prefix('[')?.split_once("] ")?;
        let (time, rest) = rest.split_once('[')?;
        let (level, text) = rest.split_once("] ")?;
        Some(LogLine {
            pid: pid.parse().ok()?,
            time: time.trim_end().to_owned(),
            level: level.to_owned(),
            text: text.to_owned(),
        })
    };
    log.lines()
        .filter(|line| !is_about_a_delay(line))
        .map(|line| parse(line).unwrap_or_else(|| panic!("not a log line: {line:?}")))
        .collect()
}
