//! Log lines before they are formatted for a sink, and the limit for their length.
//!
//! The text of every log line is made here, so this is the only place where lines are cut.

use std::fmt::{self, Write};

use jiff::Timestamp;

/// Maximum length of a log message, in bytes. Anything beyond it is replaced with [`CUT_MARK`].
///
/// A message of this length, including all prefixes, fits in a single syslog datagram.
const TEXT_BYTES_MAX: usize = 32 * 1024;
/// Suffix appended to a log message that was truncated to [`TEXT_BYTES_MAX`].
const CUT_MARK: &str = "... [line cut after 32 KiB]";

/// Severity of a log line, from highest to lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// Error that terminates the process.
    Fatal,
    /// Error that does not stop the server.
    Error,
    /// Problem that the operator should know about.
    Warn,
    /// Routine event during normal operation.
    Info,
    /// Detailed information for troubleshooting.
    Debug,
    /// Trace of client protocol traffic.
    Trace,
}

/// Log line that has not yet been formatted for a specific sink.
#[derive(Debug)]
pub(super) struct Line {
    /// Sequence number assigned by the log queue, starting at 1. 0 if the line was not queued.
    pub(super) number: u64,
    /// Severity of the line.
    pub(super) severity: Severity,
    /// When the logged event occurred.
    pub(super) time: Timestamp,
    /// Log message. Never contains line breaks.
    pub(super) text: String,
    /// Number of lines to report as lost if writing this line fails. This is 1 for an ordinary
    /// line; a line that itself reports lost lines carries their count.
    pub(super) loss: u64,
}

impl Line {
    /// Creates a status line that originates in the log thread itself.
    pub(super) fn note(severity: Severity, text: fmt::Arguments<'_>) -> Self {
        Line {
            number: 0,
            severity,
            time: Timestamp::now(),
            text: log_text(text),
            loss: 0,
        }
    }

    /// Creates a line reporting how many log lines were lost, and why.
    pub(super) fn loss(lines: u64, reason: &str) -> Self {
        let noun = if lines == 1 { "line was" } else { "lines were" };
        Line {
            loss: lines,
            ..Line::note(
                Severity::Warn,
                format_args!("{lines} log {noun} lost: {reason}"),
            )
        }
    }
}

/// Formats a log message as a single line, truncated to [`TEXT_BYTES_MAX`] bytes.
pub(super) fn log_text(text: fmt::Arguments<'_>) -> String {
    let mut limited = LimitedText(String::new());
    // The only possible error is that the text was cut.
    let _ = limited.write_fmt(text);
    let text = limited.0;
    if text.contains('\n') {
        text.trim_end().replace('\n', " ")
    } else {
        text
    }
}

/// String buffer capped at [`TEXT_BYTES_MAX`] bytes.
struct LimitedText(String);

impl Write for LimitedText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let length = self.0.len();
        if length + part.len() <= TEXT_BYTES_MAX {
            self.0.push_str(part);
            return Ok(());
        }
        // The mark takes the place of text, so that the whole text stays within its limit.
        let end = TEXT_BYTES_MAX - CUT_MARK.len();
        if length <= end {
            let kept = part.floor_char_boundary(end - length);
            self.0.push_str(&part[..kept]);
        } else {
            self.0.truncate(self.0.floor_char_boundary(end));
        }
        self.0.push_str(CUT_MARK);
        Err(fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut_visibly() {
        let text = |length: usize| log_text(format_args!("{}", "x".repeat(length)));
        assert_eq!(text(TEXT_BYTES_MAX), "x".repeat(TEXT_BYTES_MAX));
        let cut = text(TEXT_BYTES_MAX + 1);
        assert_eq!(cut.len(), TEXT_BYTES_MAX);
        assert!(cut.ends_with("xx... [line cut after 32 KiB]"), "{cut}");
        assert_eq!(text(10_000_000), cut);
        // A text that was cut before is not changed.
        assert_eq!(log_text(format_args!("{cut}")), cut);
    }

    #[test]
    fn cuts_are_between_characters() {
        // The first part ends before, within and behind the place of the mark.
        for first in TEXT_BYTES_MAX - 40..=TEXT_BYTES_MAX {
            for character in ["x", "ä", "€"] {
                let (first, rest) = (character.repeat(first / character.len()), "ä".repeat(40));
                let cut = log_text(format_args!("{first}{rest}"));
                assert!(cut.len() <= TEXT_BYTES_MAX, "{}", cut.len());
                assert!(cut.ends_with(CUT_MARK));
            }
        }
    }

    #[test]
    fn line_breaks_become_blanks() {
        assert_eq!(log_text(format_args!("a\nb\n")), "a b");
        assert_eq!(log_text(format_args!("a b ")), "a b ");
    }

    #[test]
    fn losses_are_reported_in_plain_english() {
        assert_eq!(Line::loss(1, "why").text, "1 log line was lost: why");
        assert_eq!(Line::loss(2, "why").text, "2 log lines were lost: why");
    }
}
