//! Formats of log lines: one for files and standard error, and those of syslog.

use std::env;
use std::io::Write;
use std::path::Path;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::line::{Line, Severity};

/// Syslog facility code "daemon", used for the local syslog daemon.
const FACILITY_DAEMON: u8 = 3;
/// Syslog facility code "kern", which gnatsd 1.2.0 uses for remote servers.
const FACILITY_KERN: u8 = 0;

/// Output format for log lines.
#[derive(Debug)]
pub(super) struct Style {
    prefix: Prefix,
    /// Timestamp formatter, or `None` if timestamps are disabled.
    clock: Option<Clock>,
    pid: u32,
}

#[derive(Debug)]
enum Prefix {
    /// Prefix for files and standard error: `[pid] 2026/01/31 15:04:05.000000 [INF] `.
    Plain { has_colours: bool },
    /// Syslog prefix: `<29>Jan 31 15:04:05 gnatsd[pid]: `. For remote servers, the host name
    /// precedes the program name.
    Syslog {
        facility: u8,
        host: Option<String>,
        program: String,
    },
}

impl Style {
    /// Returns the log format for files and standard error.
    pub(super) fn plain(has_colours: bool, has_time: bool, is_utc: bool) -> Self {
        Style {
            prefix: Prefix::Plain { has_colours },
            clock: has_time.then(|| Clock::new("%Y/%m/%d %H:%M:%S", is_utc)),
            pid: std::process::id(),
        }
    }

    /// Returns the log format for the local syslog daemon.
    pub(super) fn local_syslog() -> Self {
        Style::syslog(FACILITY_DAEMON, None)
    }

    /// Returns the log format for a syslog server on a Unix socket.
    pub(super) fn unix_syslog() -> Self {
        Style::syslog(FACILITY_KERN, None)
    }

    /// Returns the log format for a remote syslog server.
    pub(super) fn remote_syslog() -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into();
        Style::syslog(FACILITY_KERN, Some(host))
    }

    fn syslog(facility: u8, host: Option<String>) -> Self {
        let program = env::args_os().next().unwrap_or_default();
        let program = Path::new(&program).file_name().unwrap_or_default();
        let pattern = if host.is_some() {
            "%Y-%m-%dT%H:%M:%S%:z"
        } else {
            "%b %e %H:%M:%S"
        };
        Style {
            prefix: Prefix::Syslog {
                facility,
                host,
                program: program.to_string_lossy().into(),
            },
            clock: Some(Clock::new(pattern, false)),
            pid: std::process::id(),
        }
    }

    /// Formats a log line and appends it to `out`, followed by a newline.
    pub(super) fn write(&mut self, line: &Line, out: &mut Vec<u8>) {
        // Writing to memory cannot fail.
        let _ = self.write_prefix(line, out);
        out.extend_from_slice(line.text.as_bytes());
        out.push(b'\n');
    }

    fn write_prefix(&mut self, line: &Line, out: &mut Vec<u8>) -> std::io::Result<()> {
        let time = self.clock.as_mut().map(|clock| clock.text(line.time));
        let pid = self.pid;
        match &self.prefix {
            Prefix::Plain { has_colours } => {
                write!(out, "[{pid}] ")?;
                if let Some(time) = time {
                    let micros = line.time.subsec_nanosecond() / 1000;
                    write!(out, "{time}.{micros:06} ")?;
                }
                let (tag, colour) = tag(line.severity);
                if *has_colours {
                    write!(out, "[\u{1b}[{colour}m{tag}\u{1b}[0m] ")
                } else {
                    write!(out, "[{tag}] ")
                }
            }
            Prefix::Syslog {
                facility,
                host,
                program,
            } => {
                let priority = facility * 8 + syslog_severity(line.severity);
                write!(out, "<{priority}>{} ", time.unwrap_or_default())?;
                if let Some(host) = host {
                    write!(out, "{host} ")?;
                }
                write!(out, "{program}[{pid}]: ")
            }
        }
    }
}

/// Returns the tag and terminal colour code for a severity.
fn tag(severity: Severity) -> (&'static str, u8) {
    match severity {
        Severity::Fatal => ("FTL", 31),
        Severity::Error => ("ERR", 31),
        Severity::Warn => ("WRN", 33),
        Severity::Info => ("INF", 32),
        Severity::Debug => ("DBG", 36),
        Severity::Trace => ("TRC", 33),
    }
}

/// Maps a severity to its syslog code. Traces are sent as notices, as in gnatsd 1.2.0.
fn syslog_severity(severity: Severity) -> u8 {
    match severity {
        Severity::Fatal => 2,
        Severity::Error => 3,
        Severity::Warn => 4,
        Severity::Info | Severity::Trace => 5,
        Severity::Debug => 7,
    }
}

/// Timestamp formatter with one-second resolution. It caches its last result, since consecutive
/// lines usually fall within the same second.
#[derive(Debug)]
struct Clock {
    pattern: &'static str,
    is_utc: bool,
    /// Unix timestamp that the cached `text` represents, in seconds.
    second: i64,
    text: String,
}

impl Clock {
    fn new(pattern: &'static str, is_utc: bool) -> Self {
        Clock {
            pattern,
            is_utc,
            second: i64::MIN,
            text: String::new(),
        }
    }

    fn text(&mut self, time: Timestamp) -> &str {
        if self.second != time.as_second() {
            let zone = if self.is_utc {
                TimeZone::UTC
            } else {
                TimeZone::system()
            };
            let text = time.to_zoned(zone).strftime(self.pattern).to_string();
            // Go writes the time zone UTC as "Z".
            self.text = match text.strip_suffix("+00:00") {
                Some(text) => format!("{text}Z"),
                None => text,
            };
            self.second = time.as_second();
        }
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a sample line with process ID 7 and the timestamp 1970-01-01 00:00:05.000042 UTC.
    fn format(mut style: Style, severity: Severity) -> String {
        style.pid = 7;
        if let Some(clock) = &mut style.clock {
            clock.is_utc = true;
        }
        if let Prefix::Syslog { host, program, .. } = &mut style.prefix {
            *program = "gnatsd".to_owned();
            *host = host.take().map(|_| "host".to_owned());
        }
        let line = Line {
            number: 1,
            severity,
            time: Timestamp::new(5, 42_000).unwrap(),
            text: "text".to_owned(),
            loss: 1,
        };
        let mut out = Vec::new();
        style.write(&line, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn plain_lines() {
        let plain = |severity| format(Style::plain(false, false, true), severity);
        assert_eq!(plain(Severity::Fatal), "[7] [FTL] text\n");
        assert_eq!(plain(Severity::Error), "[7] [ERR] text\n");
        assert_eq!(plain(Severity::Warn), "[7] [WRN] text\n");
        assert_eq!(plain(Severity::Info), "[7] [INF] text\n");
        assert_eq!(plain(Severity::Debug), "[7] [DBG] text\n");
        assert_eq!(
            format(Style::plain(true, false, true), Severity::Trace),
            "[7] [\u{1b}[33mTRC\u{1b}[0m] text\n"
        );
        assert_eq!(
            format(Style::plain(false, true, true), Severity::Info),
            "[7] 1970/01/01 00:00:05.000042 [INF] text\n"
        );
    }

    #[test]
    fn syslog_lines() {
        for (severity, daemon, kern) in [
            (Severity::Fatal, 26, 2),
            (Severity::Error, 27, 3),
            (Severity::Warn, 28, 4),
            (Severity::Info, 29, 5),
            (Severity::Trace, 29, 5),
            (Severity::Debug, 31, 7),
        ] {
            assert_eq!(
                format(Style::local_syslog(), severity),
                format!("<{daemon}>Jan  1 00:00:05 gnatsd[7]: text\n")
            );
            assert_eq!(
                format(Style::unix_syslog(), severity),
                format!("<{kern}>Jan  1 00:00:05 gnatsd[7]: text\n")
            );
            assert_eq!(
                format(Style::remote_syslog(), severity),
                format!("<{kern}>1970-01-01T00:00:05Z host gnatsd[7]: text\n")
            );
        }
    }

    #[test]
    fn times_change_with_the_second_and_show_the_offset() {
        let mut clock = Clock::new("%H:%M:%S", true);
        assert_eq!(clock.text(Timestamp::new(5, 0).unwrap()), "00:00:05");
        assert_eq!(clock.text(Timestamp::new(6, 0).unwrap()), "00:00:06");
        let east = TimeZone::fixed(jiff::tz::offset(2));
        let time = Timestamp::new(5, 0).unwrap().to_zoned(east);
        let text = time.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
        assert_eq!(text, "1970-01-01T02:00:05+02:00");
    }
}
