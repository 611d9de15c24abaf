//! Log lines of a shard.
//!
//! The engine does not write to a log. It collects the lines, and the caller takes them. Lines of a
//! disabled level are never formatted.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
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

/// Connection that a log line is about. It is displayed as the prefix of the line.
pub(crate) trait Prefix: fmt::Display {
    /// Returns the id of the connection.
    fn cid(&self) -> u64;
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
    /// Addresses for which proxies claim to connect, by the id of the open connection.
    forwarded: BTreeMap<u64, IpAddr>,
}

impl Log {
    pub(crate) fn new(config: Arc<EngineConfig>) -> Self {
        Log {
            lines: Vec::new(),
            is_busy: false,
            config,
            forwarded: BTreeMap::new(),
        }
    }

    /// Starts each line about the connection `cid` with `address`. `None` ends this.
    pub(crate) fn set_forwarded_for(
        &mut self,
        cid: u64,
        address: Option<IpAddr>,
    ) -> Option<IpAddr> {
        match address {
            Some(address) => self.forwarded.insert(cid, address),
            None => self.forwarded.remove(&cid),
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, level: Level, prefix: &impl Prefix, text: fmt::Arguments<'_>) {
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
    fn push(&mut self, level: Level, prefix: &impl Prefix, text: fmt::Arguments<'_>) {
        let text = match self.forwarded.get(&prefix.cid()) {
            Some(address) => format!("{address}/{prefix} - {text}"),
            None => format!("{prefix} - {text}"),
        };
        self.lines.push(LogLine { level, text });
    }
}
