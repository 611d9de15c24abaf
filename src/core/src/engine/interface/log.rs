//! Log lines of a shard.
//!
//! The engine does not write to a log. It collects the lines, and the caller takes them. Lines of a
//! disabled level are never formatted.

use std::fmt;
use std::sync::Arc;

use super::config::EngineConfig;

/// Severity of a log line, from highest to lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Error, shown as `[ERR]`.
    Error,
    /// Warning, shown as `[WRN]`.
    Warn,
    /// Information, shown as `[INF]`.
    Info,
    /// Debug information, shown as `[DBG]`. Enabled by the `-D` flag.
    Debug,
    /// Protocol trace, shown as `[TRC]`. Enabled by the `-V` flag.
    Trace,
}

/// Log line without its time and severity tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Severity of the log line.
    pub level: Level,
    /// Log message. Messages about a connection are prefixed with the client's address and id.
    pub text: String,
}

/// Buffer of log lines waiting to be written.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) lines: Vec<LogLine>,
    /// Whether responses are sent to clients without waiting for the log. Set while changed options
    /// are being applied, which can produce thousands of log lines.
    pub(crate) is_busy: bool,
    /// Engine configuration, which determines whether [`Level::Debug`] and [`Level::Trace`] are
    /// enabled.
    pub(crate) config: Arc<EngineConfig>,
}

impl Log {
    #[inline]
    pub(crate) fn add(
        &mut self,
        level: Level,
        prefix: &impl fmt::Display,
        text: fmt::Arguments<'_>,
    ) {
        let is_on = match level {
            Level::Debug => self.config.debug,
            Level::Trace => self.config.trace,
            Level::Error | Level::Warn | Level::Info => true,
        };
        if is_on {
            self.push(level, prefix, text);
        }
    }

    /// Adds a log line without a connection prefix.
    #[cold]
    pub(crate) fn add_plain(&mut self, level: Level, text: fmt::Arguments<'_>) {
        self.lines.push(LogLine {
            level,
            text: text.to_string(),
        });
    }

    #[cold]
    fn push(&mut self, level: Level, prefix: &impl fmt::Display, text: fmt::Arguments<'_>) {
        self.lines.push(LogLine {
            level,
            text: format!("{prefix} - {text}"),
        });
    }
}
