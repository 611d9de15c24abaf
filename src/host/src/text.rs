//! Texts in the form that Go programs print: system errors, addresses and start errors.

mod syslog_address;

use std::io;
use std::time::Duration;

use jiff::Zoned;

pub use syslog_address::SyslogAddress;

/// Returns `host:port`. An IPv6 address is put in brackets.
pub fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    format!("{}:{port}", bracketed(host))
}

/// Puts an IPv6 address in brackets. Other hosts are returned unchanged.
pub fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// Formats an OS error as Go does: in lowercase and without the error code.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| {
        first.to_lowercase().chain(chars).collect()
    })
}

/// Formats a duration as Go does, truncated to milliseconds. For example: `2m0s`, `1.5s` or
/// `500ms`.
pub fn duration_text(duration: Duration) -> String {
    let millis = duration.as_millis();
    if (1..1_000).contains(&millis) {
        return format!("{millis}ms");
    }
    let (seconds, fraction) = (millis / 1_000, millis % 1_000);
    let mut text = String::new();
    if seconds >= 3600 {
        text += &format!("{}h", seconds / 3600);
    }
    if seconds >= 60 {
        text += &format!("{}m", seconds / 60 % 60);
    }
    text += &(seconds % 60).to_string();
    if fraction != 0 {
        text += format!(".{fraction:03}").trim_end_matches('0');
    }
    text + "s"
}

/// Formats an error from the logger itself, such as `2026/01/31 15:04:05 error opening file`.
///
/// The line has no PID or severity, matching what gnatsd 1.2.0 prints before its log is open.
pub fn log_error_line(error: &str) -> String {
    format!("{} {error}", Zoned::now().strftime("%Y/%m/%d %H:%M:%S"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_in_go() {
        let cases = [
            (0, "0s"),
            (500, "500ms"),
            (1_500, "1.5s"),
            (120_000, "2m0s"),
            (3_600_000, "1h0m0s"),
        ];
        for (millis, expected) in cases {
            assert_eq!(duration_text(Duration::from_millis(millis)), expected);
        }
    }

    #[test]
    fn system_errors_and_addresses_read_as_in_go() {
        let error = io::Error::from_raw_os_error(2);
        assert_eq!(error_text(&error), "no such file or directory");
        assert_eq!(error_text(&io::Error::other("Bad thing")), "bad thing");
        assert_eq!(host_port("::1", 5), "[::1]:5");
        assert_eq!(host_port("[::1]", 5), "[::1]:5");
        assert_eq!(host_port("h", -1), "h:-1");
    }
}
