//! Builder for test servers: sets flags, configuration and limits, and starts the process.
//!
//! `server.rs` contains the type of the running server.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::driver::Driver;
use super::matrix::has_forced_moves;
use super::server::Server;
use super::wait::TIMEOUT;

/// Environment variable that points to a server binary to test instead of the one Cargo built.
pub(super) const SERVER_VARIABLE: &str = "GNATSD_UNDER_TEST";

/// Environment variable that sets the default shard count for test servers.
const CORES_VARIABLE: &str = "GNATSD_TEST_CORES";

/// How long to wait for a new server to accept connections.
///
/// A failed start is detected earlier, because the process exits.
const START_LIMIT: Duration = TIMEOUT;

/// How long a server that failed to start may take to exit after its last log line.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

/// Placeholder in test configurations that expands to the directory [`Builder::file`] writes to.
const DIRECTORY_PLACEHOLDER: &str = "@DIR@";

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Prefix of the log message that announces the client address.
const CLIENT_ADDRESS_PREFIX: &str = "Listening for client connections on ";

/// Prefix of the log message that announces the monitoring address.
const MONITOR_ADDRESS_PREFIX: &str = "Starting http monitor on ";

/// Returns the path of the gnatsd binary that Cargo has built.
///
/// A test program is in `deps`, and the server is in the folder above.
fn own_build() -> PathBuf {
    let program = env::current_exe().expect("the path of the test program");
    let deps = program.parent().expect("the folder of the test program");
    deps.with_file_name("gnatsd")
}

/// Returns whether the server under test is something other than gnatsd.
///
/// Other builds of this server, such as a release build, count as gnatsd because they also
/// support `--driver` and `--cores`.
pub fn is_other_server() -> bool {
    static IS_FOREIGN: OnceLock<bool> = OnceLock::new();
    *IS_FOREIGN.get_or_init(|| {
        let Some(binary) = env::var_os(SERVER_VARIABLE) else {
            return false;
        };
        let version = Command::new(binary).arg("-v").output();
        version.map_or(true, |output| !output.stdout.starts_with(b"gnatsd: v"))
    })
}

/// Result of a server process that exited or did not accept connections in time.
#[derive(Debug)]
pub struct FailedStart {
    /// The server's exit code, or the negated signal number if it was killed. `None` if it was
    /// still running.
    pub code: Option<i32>,
    /// Everything that the server wrote to standard error.
    pub log: String,
    /// How long the server ran before exiting.
    pub took: Duration,
}

/// Options for starting a test server.
#[derive(Debug)]
pub struct Builder {
    driver: Driver,
    cores: Option<usize>,
    is_own_build: bool,
    conf: Option<String>,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    ulimits: Vec<String>,
    wrapper: Vec<OsString>,
    has_monitor: bool,
    omits_default_args: bool,
    logs_elsewhere: bool,
    port: u16,
    directory: TempDir,
}

impl Builder {
    /// Creates a builder for a test server that uses this I/O driver and listens on free ports.
    pub fn new(driver: Driver) -> Self {
        Self {
            driver,
            cores: env::var(CORES_VARIABLE)
                .ok()
                .and_then(|text| text.parse().ok()),
            is_own_build: false,
            conf: None,
            args: Vec::new(),
            env: Vec::new(),
            ulimits: Vec::new(),
            wrapper: Vec::new(),
            has_monitor: false,
            omits_default_args: false,
            logs_elsewhere: false,
            port: 0,
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    /// Sets the text of the server's configuration file.
    ///
    /// `@DIR@` is replaced by the directory of [`Builder::file`]. Address and port still come from
    /// the command line.
    pub fn conf(mut self, text: &str) -> Self {
        self.conf = Some(text.to_owned());
        self
    }

    /// Creates a file in the server's directory. The configuration can refer to it as `@DIR@/name`.
    pub fn file(self, name: &str, contents: impl AsRef<[u8]>) -> Self {
        fs::write(self.directory.path().join(name), contents).expect("write a test file");
        self
    }

    /// Returns the path of a file that [`Builder::file`] created, for use on the command line.
    pub fn path(&self, name: &str) -> String {
        let path = self.directory.path().join(name);
        let path = path.to_str().expect("a temporary directory named in UTF-8");
        path.to_owned()
    }

    /// Appends arguments to the server's command line.
    pub fn args<T: Into<OsString> + Clone>(mut self, args: &[T]) -> Self {
        self.args.extend(args.iter().cloned().map(Into::into));
        self
    }

    /// Sets the server's shard count. Defaults to `GNATSD_TEST_CORES` if set, and to the server's
    /// own default otherwise.
    pub fn cores(mut self, count: usize) -> Self {
        self.cores = Some(count);
        self
    }

    /// Uses the server built with the tests, even if `GNATSD_UNDER_TEST` is set.
    ///
    /// This is needed to test features that exist only in debug builds.
    pub fn own_build(mut self) -> Self {
        self.is_own_build = true;
        self
    }

    /// Enables the server's monitoring port.
    pub fn monitor(mut self) -> Self {
        self.has_monitor = true;
        self
    }

    /// Sets the client port, for example to restart a server on the same port. Defaults to a free
    /// port.
    pub fn port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Omits the default arguments for address, port, I/O driver and number of shards.
    pub fn without_default_args(mut self) -> Self {
        self.omits_default_args = true;
        self
    }

    /// Indicates that the server does not log to standard error, so its port cannot be read from
    /// the log.
    pub fn logs_elsewhere(mut self) -> Self {
        self.logs_elsewhere = true;
        self
    }

    /// Sets the server's soft and hard limits on open files.
    pub fn ulimit_nofile(mut self, count: u32) -> Self {
        self.ulimits.push(format!("ulimit -n {count}"));
        self
    }

    /// Sets the server's soft limit on open files, leaving the hard limit unchanged.
    pub fn ulimit_nofile_soft(mut self, count: u32) -> Self {
        self.ulimits.push(format!("ulimit -S -n {count}"));
        self
    }

    /// Sets the server's locked memory limit, in KiB.
    pub fn ulimit_memlock_kib(mut self, kib: u32) -> Self {
        self.ulimits.push(format!("ulimit -l {kib}"));
        self
    }

    /// Limits the server's private writable memory, in KiB. The server exits if it needs more.
    pub fn ulimit_data_kib(mut self, kib: u32) -> Self {
        self.ulimits.push(format!("ulimit -d {kib}"));
        self
    }

    /// Starts the server in an existing control group (cgroup), given by its directory.
    pub fn cgroup(mut self, directory: &str) -> Self {
        let join = format!("echo $$ > '{directory}/cgroup.procs'");
        self.ulimits.push(join);
        self
    }

    /// Starts the server through another program.
    ///
    /// The program receives the server's command line after `words` and must replace itself with
    /// the server.
    pub fn wrapper<T: Into<OsString> + Clone>(mut self, words: &[T]) -> Self {
        self.wrapper = words.iter().cloned().map(Into::into).collect();
        self
    }

    /// Sets an environment variable for the server process.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Starts the server and waits for it to report that it is ready. With
    /// [`Builder::logs_elsewhere`], waits for the client port to open instead.
    ///
    /// # Panics
    /// Panics and prints the log if the server exits or does not accept connections within
    /// [`TIMEOUT`].
    #[track_caller]
    pub fn start(self) -> Server {
        self.try_start(START_LIMIT).unwrap_or_else(|failed| {
            panic!("server did not start ({:?}):\n{}", failed.code, failed.log)
        })
    }

    /// Starts the server and waits up to `limit` for it to accept connections.
    ///
    /// # Errors
    /// Returns an error if the server exits or does not accept connections in time. In the second
    /// case, it is killed.
    pub fn try_start(self, limit: Duration) -> Result<Server, FailedStart> {
        let (has_monitor, logs_elsewhere) = (self.has_monitor, self.logs_elsewhere);
        let (mut server, begin) = self.spawn();
        let clients = if logs_elsewhere {
            server.wait_listening(limit)
        } else {
            // A client that connects earlier is logged before or after this line.
            let port = server.wait_address(CLIENT_ADDRESS_PREFIX, limit);
            port.filter(|_| server.has_logged("Server is ready", limit))
        };
        let monitor = if has_monitor {
            server.wait_address(MONITOR_ADDRESS_PREFIX, limit)
        } else {
            None
        };
        match clients {
            Some(port) if monitor.is_some() == has_monitor => {
                server.set_addresses(local(port), monitor.map(local));
                Ok(server)
            }
            _ => Err(failure(server, begin, EXIT_LIMIT)),
        }
    }

    /// Starts the server without waiting for it to be ready, so its addresses remain unknown.
    pub fn start_without_waiting(self) -> Server {
        self.spawn().0
    }

    /// Runs the server to completion, for example to test `--help` or a startup failure.
    ///
    /// # Panics
    /// Panics if the server is still running after `limit`.
    #[track_caller]
    pub fn run_to_exit(self, limit: Duration) -> FailedStart {
        let (server, begin) = self.spawn();
        let failed = failure(server, begin, limit);
        assert!(
            failed.code.is_some(),
            "still running after {limit:?}:\n{}",
            failed.log
        );
        failed
    }

    fn spawn(self) -> (Server, Instant) {
        let mut command = self.command();
        let begin = Instant::now();
        let child = command
            .spawn()
            .unwrap_or_else(|e| panic!("{command:?}: {e}"));
        (Server::new(child, self.directory), begin)
    }

    fn command(&self) -> Command {
        let other = env::var_os(SERVER_VARIABLE).filter(|_| !self.is_own_build);
        let is_other_server = other.is_some() && is_other_server();
        let binary = other.map_or_else(own_build, PathBuf::from);
        let mut words = self.wrapper.clone();
        if !self.ulimits.is_empty() {
            // The shell sets the limits and then replaces itself with the server, which keeps the
            // process id.
            let script = format!("{} && exec \"$0\" \"$@\"", self.ulimits.join(" && "));
            words.extend(["sh".into(), "-c".into(), script.into()]);
        }
        words.push(binary.into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        if !self.omits_default_args {
            if !is_other_server {
                command.args(["--driver", self.driver.name()]);
                if let Some(count) = self.cores {
                    command.args(["--cores", &count.to_string()]);
                }
            }
            let port = if self.port == 0 {
                "-1".to_owned()
            } else {
                self.port.to_string()
            };
            command.args(["-a", "127.0.0.1", "-p", &port]);
        }
        if self.has_monitor {
            command.args(["-m", "-1"]);
        }
        if let Some(text) = &self.conf {
            command.arg("-c").arg(write_conf(&self.directory, text));
        }
        if has_forced_moves() {
            command.env("GNATSD_FORCED_MOVES", "1");
        }
        // A server without `store_dir` must not use the stores of the user who runs the tests.
        command
            .env_remove("STATE_DIRECTORY")
            .envs(["XDG_STATE_HOME", "TMPDIR"].map(|name| (name, self.directory.path())));
        command.args(&self.args).envs(self.env.iter().cloned());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        command
    }
}

/// Writes a server configuration file and returns its path.
pub fn write_conf(directory: &TempDir, text: &str) -> PathBuf {
    let path = directory.path().join("server.conf");
    let own = directory
        .path()
        .to_str()
        .expect("a temporary directory named in UTF-8");
    fs::write(&path, text.replace(DIRECTORY_PLACEHOLDER, own)).expect("write the configuration");
    path
}

/// Returns the loopback address for `port`.
fn local(port: u16) -> SocketAddr {
    SocketAddr::new(LOCALHOST, port)
}

/// Waits for a server to exit and returns its exit code and log. Kills it after `limit`.
fn failure(mut server: Server, begin: Instant, limit: Duration) -> FailedStart {
    let code = server.wait_exit(limit);
    FailedStart {
        code,
        took: begin.elapsed(),
        log: server.into_log(),
    }
}
