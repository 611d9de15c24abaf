//! When the file with the process id is written and removed.

use std::fs;
use std::path::Path;

use gnatsd_support::{Builder, Driver, Server};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT};

fn with_pid_file(path: &Path) -> Builder {
    let path = path.to_str().expect("a path in UTF-8");
    Server::with(Driver::Epoll).args(&["-P", path])
}

#[test]
fn start_that_fails_leaves_the_file_of_the_running_server() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("gnatsd.pid");
    let mut first = with_pid_file(&path).start();
    first.wait_log("Server is ready", LOG_TIMEOUT);
    let port = first.port();
    let taken = [
        with_pid_file(&path).port(port),
        with_pid_file(&path).args(&["-m", &port.to_string()]),
        with_pid_file(&path).args(&["--cluster", &format!("nats://127.0.0.1:{port}")]),
    ];
    for second in taken {
        let failed = second.run_to_exit(EXIT_TIMEOUT);
        assert_eq!(failed.code, Some(1), "{}", failed.log);
        assert!(
            failed.log.contains("address already in use"),
            "{}",
            failed.log
        );
        assert!(!failed.log.contains("Server is ready"), "{}", failed.log);
        assert_eq!(fs::read_to_string(&path).unwrap(), first.pid().to_string());
    }
    first.signal(Signal::TERM);
    assert_eq!(first.wait_exit(EXIT_TIMEOUT), Some(0));
    assert!(!path.exists());
}

#[test]
fn reload_moves_the_file() {
    let server = Server::with(Driver::Epoll)
        .conf("pid_file: \"@DIR@/1.pid\"\n")
        .start();
    server.wait_log("Server is ready", LOG_TIMEOUT);
    server.rewrite_conf("pid_file: \"@DIR@/2.pid\"\n");
    server.signal(Signal::HUP);
    server.wait_log("Reloaded server configuration", LOG_TIMEOUT);
    let path = |name: &str| server.directory().join(name);
    assert!(!path("1.pid").exists());
    assert_eq!(
        fs::read_to_string(path("2.pid")).unwrap(),
        server.pid().to_string()
    );
}
