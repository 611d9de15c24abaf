//! Files that the server reads and writes: the configuration, the process id and the log.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use gnatsd_support::{Driver, Server, both_drivers, wait_until};
use rustix::process::{Pid, Signal, kill_process};

use super::{EXIT_TIMEOUT, LOG_TIMEOUT, parse_log, run_gnatsd};

/// Server that writes its log to a file.
///
/// [`Server`] cannot be used here, because it reads the address of the server from standard error.
struct LoggingServer {
    child: Child,
}

impl LoggingServer {
    fn start(driver: Driver, log: &Path) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_gnatsd"))
            .args([
                "--driver",
                driver.name(),
                "-a",
                "127.0.0.1",
                "-p",
                "-1",
                "-l",
            ])
            .arg(log)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("start the server");
        Self { child }
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a process id"), signal).expect("send a signal");
    }

    /// Stops the server and returns what it has written to standard error.
    fn stop(mut self) -> String {
        self.signal(Signal::INT);
        wait_until(EXIT_TIMEOUT, "the end of the server", || {
            self.child
                .try_wait()
                .expect("wait for the server")
                .is_some()
        });
        let mut stderr = String::new();
        let pipe = self.child.stderr.as_mut().expect("a pipe");
        std::io::Read::read_to_string(pipe, &mut stderr).expect("standard error in UTF-8");
        stderr
    }
}

impl Drop for LoggingServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until a file contains `text` at least `count` times, and returns its content.
fn wait_in_file(path: &Path, text: &str, count: usize) -> String {
    let read = || fs::read_to_string(path).unwrap_or_default();
    wait_until(LOG_TIMEOUT, text, || read().matches(text).count() >= count);
    read()
}

#[test]
fn pid_file_contains_only_the_process_id() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gnatsd.pid");
        fs::write(&path, "4294967295 4294967295").unwrap();
        let server = Server::with(driver)
            .args(&["-P", path.to_str().unwrap()])
            .start();
        assert_eq!(fs::read_to_string(&path).unwrap(), server.pid().to_string());
        let server = Server::with(driver)
            .conf("pid_file: \"@DIR@/by_file.pid\"\n")
            .start();
        let path = server.directory().join("by_file.pid");
        assert_eq!(fs::read_to_string(path).unwrap(), server.pid().to_string());
    });
}

#[test]
fn log_file_is_appended_to_and_stderr_stays_empty() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gnatsd.log");
        for starts in 1..=2 {
            let server = LoggingServer::start(driver, &path);
            wait_in_file(&path, "Server is ready", starts);
            assert_eq!(server.stop(), "");
            let log = wait_in_file(&path, "Server Exiting..", starts);
            let lines = parse_log(&log);
            let texts: Vec<_> = lines.iter().map(|line| line.text.as_str()).collect();
            assert_eq!(texts.len(), 5 * starts, "{log}");
            assert!(
                texts[0].starts_with("Starting nats-server")
                    && texts[texts.len() - 1] == "Server Exiting.."
            );
            assert!(!log.contains('\u{1b}'), "{log}");
        }
        let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        assert!(mode & 0o137 == 0, "mode {mode:o}");
    });
}

#[test]
fn log_file_is_reopened_on_sigusr1() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().unwrap();
        let (path, moved) = (
            directory.path().join("gnatsd.log"),
            directory.path().join("moved.log"),
        );
        let server = LoggingServer::start(driver, &path);
        wait_in_file(&path, "Server is ready", 1);
        fs::rename(&path, &moved).unwrap();
        server.signal(Signal::USR1);
        let log = wait_in_file(&path, "File log re-opened", 1);
        assert_eq!(parse_log(&log)[0].text, "File log re-opened");
        assert_eq!(server.stop(), "");
        wait_in_file(&path, "Server Exiting..", 1);
        assert!(!fs::read_to_string(&moved).unwrap().contains("Exiting"));
    });
}

#[test]
fn sigusr1_without_a_log_file_is_ignored() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        server.signal(Signal::USR1);
        server.wait_log(
            "[INF] File log re-open ignored, not a file logger",
            LOG_TIMEOUT,
        );
        server.bare_client().ping();
    });
}

#[test]
fn unwritable_files_prevent_the_start() {
    let output = run_gnatsd(&["-a", "127.0.0.1", "-p", "-1", "-P", "/nonexistent/x.pid"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains(
            "Could not write pidfile: open /nonexistent/x.pid: no such file or directory"
        ),
        "{stderr}"
    );
    let output = run_gnatsd(&["-a", "127.0.0.1", "-p", "-1", "-l", "/nonexistent/x.log"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    // This error has another format than log lines, because the log could not be opened.
    let (time, text) = stderr.split_at("2018/07/03 16:43:34".len());
    assert!(time.starts_with("20"), "{stderr}");
    assert_eq!(
        text,
        " error opening file: open /nonexistent/x.log: no such file or directory\n"
    );
}

#[test]
fn a_configuration_that_would_open_the_server_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("x.conf");
    let path = path.to_str().unwrap();
    for (text, error) in [
        (
            "port: -1\nauthorisation { token: secret }\n",
            "2:1: unknown field \"authorisation\", did you mean \"authorization\"?",
        ),
        (
            "port: -1\nauthorization { tokn: secret }\n",
            "2:17: unknown field \"tokn\", did you mean \"token\"?",
        ),
        (
            "authorization { token: a }\nauthorization { timeout: 1 }\n",
            "1:17: a later block or value replaces this one, so the port for clients would lose its \
             login; move it there, or remove it",
        ),
    ] {
        fs::write(path, text).unwrap();
        for args in [&["-t", "-c", path][..], &["-a", "127.0.0.1", "-c", path]] {
            let output = run_gnatsd(args);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{stderr}");
            assert_eq!(stderr, format!("{path}:{error}\n"));
        }
    }
}
