//! Sinks of the log: standard error, a file, or a syslog server.
//!
//! A sink never waits in [`Sink::write`] if it can avoid it. Only a write to a regular file can
//! block, while the disk does.

mod console;
mod dial;
mod file;
mod line_end;
mod rotation;
mod syslog;

use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::line::Line;
use super::style::Style;
use crate::text::SyslogAddress;
use console::Console;
use file::LogFile;
use syslog::Syslog;

/// Configured destination for log output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// Log to standard error.
    Stderr,
    /// Append the log to a file.
    File {
        /// Path to the log file.
        path: PathBuf,
        /// Size in bytes at which the log file is rotated. 0 means no limit.
        size_limit: u64,
        /// Maximum number of log files to keep, including the current one. Older files are deleted.
        /// 0 means no limit.
        files_max: usize,
    },
    /// Log to the local syslog daemon or another syslog server.
    Syslog(SyslogAddress),
}

/// Open log output: standard error, a file or a syslog connection.
#[derive(Debug)]
pub(super) enum Sink {
    Console(Console),
    File(LogFile),
    Syslog(Syslog),
}

/// Result of writing to a log sink.
#[derive(Debug)]
pub(super) enum Written {
    /// This many bytes were written, possibly ending mid-line.
    Bytes(usize),
    /// The write would block. Call [`Sink::wait`] before retrying.
    Blocked,
    /// The connection was lost. Any partially sent line must be resent.
    Disconnected,
    /// The write failed, though later writes may succeed.
    Failed(io::Error),
}

impl Sink {
    /// Opens the log sink for `destination`.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0 if the file cannot be opened or the syslog
    /// server cannot be reached.
    pub(super) fn open(destination: &Destination) -> Result<Sink, String> {
        match destination {
            Destination::Stderr => Ok(Sink::Console(Console::open())),
            Destination::File {
                path,
                size_limit,
                files_max,
            } => LogFile::open(path, *size_limit, *files_max).map(Sink::File),
            Destination::Syslog(address) => Syslog::connect(address).map(Sink::Syslog),
        }
    }

    /// Returns the line format for this log sink. Syslog ignores `has_time` and `is_utc`.
    pub(super) fn style(&self, has_time: bool, is_utc: bool) -> Style {
        match self {
            Sink::Console(console) => Style::plain(console.has_colours(), has_time, is_utc),
            Sink::File(_) => Style::plain(false, has_time, is_utc),
            Sink::Syslog(syslog) => syslog.style(),
        }
    }

    /// Writes to the log sink. `lines` holds either complete lines or the remainder of a partial
    /// write.
    pub(super) fn write(&mut self, lines: &[u8]) -> Written {
        match self {
            Sink::Console(console) => console.write(lines),
            Sink::File(file) => file.write(lines),
            Sink::Syslog(syslog) => syslog.write(lines),
        }
    }

    /// Waits up to `limit` for the log sink to become writable. The next write may still be
    /// refused.
    pub(super) fn wait(&mut self, limit: Duration) {
        match self {
            Sink::Console(console) => console.wait(limit),
            Sink::File(file) => file.wait(limit),
            Sink::Syslog(syslog) => syslog.wait(limit),
        }
    }

    /// Reopens the log file and returns log lines describing the outcome. Sinks other than files
    /// are left unchanged.
    pub(super) fn reopen(&mut self) -> Vec<Line> {
        match self {
            Sink::File(file) => file.reopen(),
            Sink::Console(_) | Sink::Syslog(_) => Vec::new(),
        }
    }

    /// Rotates the log file if it has reached its size limit. Returns log lines describing the
    /// outcome.
    pub(super) fn rotate_if_full(&mut self) -> Vec<Line> {
        match self {
            Sink::File(file) => file.rotate_if_full(),
            Sink::Console(_) | Sink::Syslog(_) => Vec::new(),
        }
    }
}

/// Waits up to `limit` for a file descriptor to become writable. Returns `true` if it does.
fn wait_writable(descriptor: impl AsFd, limit: Duration) -> bool {
    let mut watched = [PollFd::new(&descriptor, PollFlags::OUT)];
    let limit = Timespec::try_from(limit).ok();
    // Errors of the descriptor count as writable, because the next write returns them.
    poll(&mut watched, limit.as_ref()).is_ok_and(|count| count > 0)
}
