//! Running test server with access to its log, its process and its monitoring port.
//!
//! The process is killed when the [`Server`] is dropped. A thread reads standard error, so that the
//! server never blocks on it and tests can wait for a log line.

use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStderr, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use rustls::ClientConfig;
use serde_json::Value;
use tempfile::TempDir;

use super::builder::{self, Builder};
use super::client::RawClient;
use super::driver::Driver;
use super::http::{self, Response};
use super::process;
use super::wait::TIMEOUT;

/// Returns whether a log line reports a slow event loop iteration.
///
/// These lines can appear at any time on a busy machine, so tests must not depend on them.
pub fn is_about_a_delay(line: &str) -> bool {
    line.contains(": a turn took ")
}

/// Captured standard error output of a test server.
#[derive(Debug, Default)]
struct LogText {
    /// All complete log lines, except those stored in `delays`.
    lines: String,
    /// Log lines that report slow event loop iterations. See [`is_about_a_delay`].
    delays: String,
    /// Whether the server has closed its standard error.
    is_complete: bool,
}

/// Log of a test server.
#[derive(Debug, Default)]
struct Log {
    text: Mutex<LogText>,
    changed: Condvar,
}

impl Log {
    fn lock(&self) -> MutexGuard<'_, LogText> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn collect(&self, mut pipe: ChildStderr) {
        let mut buffer = [0; 4096];
        let mut undecoded = Vec::new();
        loop {
            let count = pipe.read(&mut buffer).unwrap_or(0);
            undecoded.extend_from_slice(&buffer[..count]);
            // Add only complete lines, because a read can end within a character or a line.
            let whole = undecoded
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |at| at + 1);
            let whole = if count == 0 { undecoded.len() } else { whole };
            let mut text = self.lock();
            for line in String::from_utf8_lossy(&undecoded[..whole]).split_inclusive('\n') {
                match is_about_a_delay(line) {
                    true => text.delays.push_str(line),
                    false => text.lines.push_str(line),
                }
            }
            text.is_complete = count == 0;
            drop(text);
            self.changed.notify_all();
            undecoded.drain(..whole);
            if count == 0 {
                return;
            }
        }
    }

    /// Waits until `find` returns `Some` for the captured log.
    ///
    /// Returns `None` if `limit` elapses or the server exits first.
    fn wait<T>(&self, limit: Duration, find: impl Fn(&str) -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + limit;
        let mut text = self.lock();
        loop {
            let found = find(&text.lines);
            let left = deadline.saturating_duration_since(Instant::now());
            if found.is_some() || text.is_complete || left.is_zero() {
                return found;
            }
            let waited = self.changed.wait_timeout(text, left);
            text = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Running test server on 127.0.0.1. It is killed on drop.
#[derive(Debug)]
pub struct Server {
    child: Child,
    exit: Option<ExitStatus>,
    log: Arc<Log>,
    collector: Option<JoinHandle<()>>,
    directory: TempDir,
    clients: Option<SocketAddr>,
    monitor: Option<SocketAddr>,
}

impl Server {
    /// Starts a test server with default options and waits until it accepts connections.
    #[track_caller]
    pub fn start(driver: Driver) -> Self {
        Builder::new(driver).start()
    }

    /// Returns a builder for a test server that uses this I/O driver.
    pub fn with(driver: Driver) -> Builder {
        Builder::new(driver)
    }

    /// Wraps a running server process, whose standard error must be piped.
    pub(super) fn new(mut child: Child, directory: TempDir) -> Self {
        let pipe = child.stderr.take().expect("standard error is piped");
        let log = Arc::new(Log::default());
        let collected = Arc::clone(&log);
        let collector = thread::spawn(move || collected.collect(pipe));
        Self {
            child,
            exit: None,
            log,
            collector: Some(collector),
            directory,
            clients: None,
            monitor: None,
        }
    }

    pub(super) fn set_addresses(&mut self, clients: SocketAddr, monitor: Option<SocketAddr>) {
        self.clients = Some(clients);
        self.monitor = monitor;
    }

    /// Returns the address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.clients.expect("a server that started")
    }

    /// Returns the port that clients connect to.
    pub fn port(&self) -> u16 {
        self.address().port()
    }

    /// Returns the address of the server's monitoring port.
    ///
    /// # Panics
    /// Panics if the server was started without [`Builder::monitor`].
    #[track_caller]
    pub fn monitor_address(&self) -> SocketAddr {
        self.monitor.expect("a server started with monitor()")
    }

    /// Connects a client, sends CONNECT with verbose and pedantic mode off, and waits for the reply
    /// to a PING.
    #[track_caller]
    pub fn raw_client(&self) -> RawClient {
        let mut client = self.bare_client();
        client.connect_quiet();
        client
    }

    /// Connects a client, sends CONNECT with this JSON, and waits for the reply to a PING. The JSON
    /// should contain `"verbose":false`.
    #[track_caller]
    pub fn login(&self, json: &str) -> RawClient {
        let mut client = self.bare_client();
        client.connect_with(json);
        client
    }

    /// Connects a client over TLS, sends CONNECT, and waits for the reply to a PING.
    #[track_caller]
    pub fn tls_client(&self, config: &Arc<ClientConfig>) -> RawClient {
        let mut client = RawClient::connect_tls(self.address(), config);
        client.connect_quiet();
        client
    }

    /// Connects a client that reads INFO but does not send CONNECT.
    #[track_caller]
    pub fn bare_client(&self) -> RawClient {
        RawClient::connect(self.address())
    }

    /// Returns the complete lines logged to standard error so far, except those matched by
    /// [`is_about_a_delay`].
    ///
    /// Logging is asynchronous, so the latest lines may be missing. Use [`Server::wait_log`] or
    /// [`Server::wait_log_count`] to wait for them.
    pub fn log(&self) -> String {
        self.log.lock().lines.clone()
    }

    /// Returns the current length of the server's log, for use with [`Server::wait_log_since`].
    pub fn log_mark(&self) -> usize {
        self.log.lock().lines.len()
    }

    /// Waits until the server's log contains `text`.
    ///
    /// # Panics
    /// Panics and prints the log if `limit` elapses or the server exits first.
    #[track_caller]
    pub fn wait_log(&self, text: &str, limit: Duration) {
        self.wait_log_since(0, text, limit);
    }

    /// Waits until `text` appears in the server's log after the position `mark`.
    #[track_caller]
    pub fn wait_log_since(&self, mark: usize, text: &str, limit: Duration) {
        let found = self
            .log
            .wait(limit, |log| log[mark..].contains(text).then_some(()));
        assert!(
            found.is_some(),
            "not in the log within {limit:?}: {text:?}\n{}",
            self.log()
        );
    }

    /// Waits until `text` appears in the server's log. Returns `false` if `limit` elapses or the
    /// server exits first.
    pub(super) fn has_logged(&self, text: &str, limit: Duration) -> bool {
        let found = self.log.wait(limit, |log| log.contains(text).then_some(()));
        found.is_some()
    }

    /// Waits until `text` appears `count` times in the server's log.
    ///
    /// # Panics
    /// Panics and prints the log if it appears more often, or less often after [`TIMEOUT`].
    #[track_caller]
    pub fn wait_log_count(&self, text: &str, count: usize) {
        let is_reached = |log: &str| (log.matches(text).count() >= count).then_some(());
        self.log.wait(TIMEOUT, is_reached);
        let log = self.log();
        assert_eq!(log.matches(text).count(), count, "{text:?} in\n{log}");
    }

    /// Waits for a log line with `text` followed by an address, and returns the port.
    ///
    /// For example, `text` can be `"Listening for route connections on "`. Returns `None` if
    /// `limit` elapses or the server exits first.
    pub fn wait_address(&self, text: &str, limit: Duration) -> Option<u16> {
        self.log.wait(limit, |log| {
            let line = log.lines().find_map(|line| line.split_once(text))?.1;
            let address = line.split_whitespace().next()?;
            address.rsplit_once(':')?.1.parse().ok()
        })
    }

    /// Waits for the server to start listening and returns its port.
    ///
    /// Returns `None` if `limit` elapses or the server exits first.
    pub(super) fn wait_listening(&mut self, limit: Duration) -> Option<u16> {
        let deadline = Instant::now() + limit;
        loop {
            let port = process::listening_port(self.pid());
            let is_over = self.wait_exit(Duration::from_millis(2)).is_some();
            if port.is_some() || is_over || Instant::now() >= deadline {
                return port;
            }
        }
    }

    /// Returns the directory holding the server's configuration and any files created by
    /// [`Builder::file`].
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Replaces the server's configuration file. The test must send a signal to make the server
    /// reload it.
    pub fn rewrite_conf(&self, text: &str) {
        builder::write_conf(&self.directory, text);
    }

    /// Returns the process ID of the server.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resident memory of the server, in bytes.
    pub fn rss_bytes(&self) -> u64 {
        process::rss_bytes(self.pid())
    }

    /// Returns the CPU time of all server threads.
    pub fn cpu_time(&self) -> Duration {
        process::cpu_time(self.pid())
    }

    /// Returns the number of file descriptors that the server has open.
    pub fn fd_count(&self) -> usize {
        process::fd_count(self.pid())
    }

    /// Sends a signal to the server process.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        assert!(self.exit.is_none(), "the server has ended");
        let pid = i32::try_from(self.pid())
            .ok()
            .and_then(Pid::from_raw)
            .expect("a process id");
        kill_process(pid, signal).unwrap_or_else(|e| panic!("{signal:?}: {e}"));
    }

    /// Waits for the server to exit. Returns its exit code, or the negated signal number if it was
    /// killed.
    ///
    /// Returns `None` if the server is still running after `limit`.
    pub fn wait_exit(&mut self, limit: Duration) -> Option<i32> {
        let deadline = Instant::now() + limit;
        while self.exit.is_none() {
            self.exit = self.child.try_wait().expect("wait for the server");
            if self.exit.is_none() && Instant::now() >= deadline {
                return None;
            }
            if self.exit.is_none() {
                thread::sleep(Duration::from_millis(2));
            }
        }
        let exit = self.exit?;
        exit.code().or_else(|| exit.signal().map(|signal| -signal))
    }

    /// Kills the server to simulate a crash.
    pub fn kill(&mut self) {
        if self.exit.is_none() {
            // An error means that the process has already ended.
            let _ = self.child.kill();
            self.exit = self.child.wait().ok();
        }
    }

    /// Kills the server if it is still running, and returns its complete log.
    pub(super) fn into_log(mut self) -> String {
        self.kill();
        if let Some(collector) = self.collector.take() {
            collector.join().expect("the log collector");
        }
        self.log()
    }

    /// Sends a GET request for `path` to the server's monitoring port.
    #[track_caller]
    pub fn http(&self, path: &str) -> Response {
        http::get(self.monitor_address(), path)
    }

    /// Returns the general server statistics (`/varz`) as JSON.
    #[track_caller]
    pub fn varz(&self) -> Value {
        self.http("/varz").json()
    }

    /// Returns the list of connections (`/connz`) as JSON. `query` can be empty or, for example,
    /// `subs=1&state=closed`.
    #[track_caller]
    pub fn connz(&self, query: &str) -> Value {
        self.http(&format!("/connz?{query}")).json()
    }

    /// Returns the subscription statistics (`/subsz`) as JSON. `query` can be empty or, for
    /// example, `subs=1`.
    #[track_caller]
    pub fn subsz(&self, query: &str) -> Value {
        self.http(&format!("/subsz?{query}")).json()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            let text = self.log.lock();
            eprintln!(
                "--- log of the server (process {})\n{}{}",
                self.pid(),
                text.lines,
                text.delays
            );
        }
    }
}
