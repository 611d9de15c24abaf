//! Log of the server. All threads queue their lines, and one thread writes them.
//!
//! No thread waits for the sink of the log, so a full disk or a syslog server that hangs delays
//! nobody. Lines that the sink does not accept in time are counted, and a later line reports
//! their number.
//!
//! | module | content |
//! | --- | --- |
//! | `line` | log line without its format, and its maximum length |
//! | `queue` | queue between the threads that log and the log thread |
//! | `writer` | log thread |
//! | `limited` | limit for the errors that strangers can cause |
//! | `style` | formats of lines |
//! | `sink` | standard error, files with rotation, and syslog |

mod limited;
mod line;
mod queue;
mod sink;
mod style;
mod writer;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use log::{Level, LevelFilter, Metadata, Record};

pub use limited::LimitedLog;
use line::{Severity, log_text};
use queue::{Command, Queue};
pub use sink::Destination;
use sink::Sink;
use writer::Writer;

/// `log` target for errors that terminate the process. These records are tagged `[FTL]`.
pub const FATAL: &str = "gnatsd::fatal";
/// Timeout for [`Log::flush`].
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// Global logger behind the `log` crate's macros.
static INSTALLED: OnceLock<Log> = OnceLock::new();

/// Blocks until all queued log lines have been written. Call this when a log line explains a
/// response, so that the line is written before the client sees the response.
///
/// Returns immediately if the log sink is stalled. A slow sink delays the caller by up to 20
/// ms, and by less if it stays slow.
pub fn wait_for_log() {
    if let Some(log) = INSTALLED.get() {
        log.shared.queue.wait_for_lines();
    }
}

/// Logging configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// Where log output goes.
    pub destination: Destination,
    /// Whether to log debug messages.
    pub debug: bool,
    /// Whether to log protocol traces.
    pub trace: bool,
    /// Whether to prefix each line with a timestamp. Syslog lines always have one.
    pub time: bool,
    /// Whether timestamps use UTC instead of local time. Ignored for syslog.
    pub utc: bool,
}

/// Handle to the running logger.
#[derive(Clone, Debug)]
pub struct Log {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    queue: Arc<Queue>,
    /// Per-module log filter.
    modules: env_logger::Logger,
    /// Whether debug logging is enabled. This cannot be derived from `log::max_level`, because
    /// tracing can be on while debug logging is off.
    has_debug_lines: AtomicBool,
    /// Current logging configuration.
    options: Mutex<LogOptions>,
}

/// New logging configuration whose sink is already open, ready to be applied.
#[derive(Debug)]
pub struct PreparedLog {
    options: LogOptions,
    /// Newly opened log sink. `None` if the destination does not change.
    sink: Option<Sink>,
}

impl Log {
    /// Starts the log thread and installs the global logger.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0 if the sink cannot be opened.
    pub fn start(options: &LogOptions) -> Result<Log, String> {
        let log = Log::spawn(options)?;
        let installed = INSTALLED.get_or_init(|| log);
        log::set_logger(installed).map_err(|e| format!("cannot start the log: {e}"))?;
        installed.publish_levels(options);
        Ok(installed.clone())
    }

    /// Starts the log thread.
    fn spawn(options: &LogOptions) -> Result<Log, String> {
        let sink = Sink::open(&options.destination)?;
        let style = sink.style(options.time, options.utc);
        let queue = Arc::new(Queue::new());
        let writer = Writer::new(Arc::clone(&queue), sink, style);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || writer.run())
            .map_err(|e| format!("cannot start the log: {e}"))?;
        let modules = env_logger::Builder::new()
            .filter(None, LevelFilter::Error)
            // Messages of rustls do not name the connection. The server logs TLS errors itself.
            .filter(Some("rustls"), LevelFilter::Off)
            .filter(Some("gnatsd"), LevelFilter::Trace)
            .build();
        let shared = Shared {
            queue,
            modules,
            has_debug_lines: AtomicBool::new(options.debug),
            options: Mutex::new(options.clone()),
        };
        Ok(Log {
            shared: Arc::new(shared),
        })
    }

    /// Opens the log sink for a new configuration without switching to it yet.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0 if the sink cannot be opened.
    pub fn prepare(&self, options: &LogOptions) -> Result<PreparedLog, String> {
        let is_same = self.options().destination == options.destination;
        let sink = (!is_same)
            .then(|| Sink::open(&options.destination))
            .transpose()?;
        Ok(PreparedLog {
            options: options.clone(),
            sink,
        })
    }

    /// Switches to a prepared logging configuration. Lines logged earlier still go to the old
    /// sink.
    pub fn apply(&self, prepared: PreparedLog) {
        let PreparedLog { options, sink } = prepared;
        self.shared.queue.push_command(Command::Replace {
            sink,
            has_time: options.time,
            is_utc: options.utc,
        });
        self.publish_levels(&options);
        *self.options() = options;
    }

    fn options(&self) -> MutexGuard<'_, LogOptions> {
        let options = self.shared.options.lock();
        options.unwrap_or_else(PoisonError::into_inner)
    }

    fn publish_levels(&self, options: &LogOptions) {
        let has_debug_lines = &self.shared.has_debug_lines;
        has_debug_lines.store(options.debug, Ordering::Relaxed);
        log::set_max_level(match (options.trace, options.debug) {
            (true, _) => LevelFilter::Trace,
            (false, true) => LevelFilter::Debug,
            (false, false) => LevelFilter::Info,
        });
    }

    /// Asks the log thread to reopen the log file, for example after log rotation. Returns
    /// immediately.
    pub fn reopen(&self) {
        if matches!(self.options().destination, Destination::File { .. }) {
            self.shared.queue.push_command(Command::Reopen);
        } else {
            log::info!("File log re-open ignored, not a file logger");
        }
    }

    /// Waits until all queued lines are written. Gives up after 0.3 s.
    pub fn flush(&self) {
        self.shared.queue.flush(FLUSH_TIMEOUT);
    }
}

impl log::Log for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let has_debug_lines = || self.shared.has_debug_lines.load(Ordering::Relaxed);
        let is_wanted = metadata.level() != Level::Debug || has_debug_lines();
        is_wanted && self.shared.modules.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let severity = match record.level() {
            Level::Error if record.target() == FATAL => Severity::Fatal,
            Level::Error => Severity::Error,
            Level::Warn => Severity::Warn,
            Level::Info => Severity::Info,
            Level::Debug => Severity::Debug,
            Level::Trace => Severity::Trace,
        };
        let text = log_text(*record.args());
        self.shared.queue.push_line(severity, text);
    }

    fn flush(&self) {
        Log::flush(self);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn options(path: &Path, has_time: bool) -> LogOptions {
        LogOptions {
            destination: Destination::File {
                path: path.to_owned(),
                size_limit: 0,
                files_max: 0,
            },
            debug: false,
            trace: false,
            time: has_time,
            utc: false,
        }
    }

    #[test]
    fn sink_and_format_change_while_the_log_is_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let (first, second) = (directory.path().join("1"), directory.path().join("2"));
        let log = Log::spawn(&options(&first, false)).unwrap();
        let write = |text: &str| {
            log.shared.queue.push_line(Severity::Info, text.to_owned());
        };
        write("a");
        let new = options(&second, false);
        let prepared = log.prepare(&new).unwrap();
        write("b");
        log.apply(prepared);
        write("c");
        let invalid = options(&directory.path().join("none/3"), false);
        assert!(log.prepare(&invalid).is_err(), "the folder does not exist");
        write("d");
        log.apply(log.prepare(&options(&second, true)).unwrap());
        write("e");
        assert!(log.shared.queue.flush(Duration::from_secs(60)));

        let pid = std::process::id();
        let read = |path| fs::read_to_string(path).unwrap();
        assert_eq!(read(&first), format!("[{pid}] [INF] a\n[{pid}] [INF] b\n"));
        let second = read(&second);
        let (without_time, with_time) = second.split_at(second.rfind(&format!("[{pid}]")).unwrap());
        assert_eq!(without_time, format!("[{pid}] [INF] c\n[{pid}] [INF] d\n"));
        assert!(with_time.starts_with(&format!("[{pid}] 2")) && with_time.ends_with(" [INF] e\n"));
    }
}
