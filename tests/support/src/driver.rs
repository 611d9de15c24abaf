//! The drivers of the server, and whether this machine allows them.

use std::sync::OnceLock;
use std::time::Duration;

use super::builder;
use super::server::Server;

/// I/O driver of a test server: io_uring or epoll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// `--driver uring`
    Uring,
    /// `--driver epoll`
    Epoll,
}

impl Driver {
    /// Returns the driver name for the server's `--driver` flag.
    pub fn name(self) -> &'static str {
        match self {
            Driver::Uring => "uring",
            Driver::Epoll => "epoll",
        }
    }

    /// Returns whether tests with this I/O driver can run on this machine. If not, prints the
    /// reason.
    ///
    /// The result is determined once per test binary by starting a server, because many containers
    /// refuse io_uring. If the tested server is not gnatsd, only epoll is available, and the
    /// server gets no `--driver` flag.
    pub fn is_available(self) -> bool {
        static REFUSAL: OnceLock<Option<String>> = OnceLock::new();
        let refusal = match self {
            Driver::Epoll => return true,
            Driver::Uring => REFUSAL.get_or_init(uring_refusal),
        };
        if let Some(reason) = refusal {
            println!("skipped on uring: {reason}");
        }
        refusal.is_none()
    }
}

/// Returns the reason why the tested server cannot use io_uring, or `None` if it can.
fn uring_refusal() -> Option<String> {
    if builder::is_other_server() {
        return Some("another server is under test, it has no driver to choose".to_owned());
    }
    // With the driver set explicitly, a refusal is a failed start or a warning, and its text
    // contains `io_uring`. Other failures are left to the tests.
    let log = match Server::with(Driver::Uring).try_start(Duration::from_secs(20)) {
        Ok(server) => server.log(),
        Err(failed) => failed.log,
    };
    log.lines().find(|line| is_refusal(line)).map(str::to_owned)
}

/// Returns whether a log line reports that io_uring is not available.
fn is_refusal(line: &str) -> bool {
    let is_severe = ["[WRN]", "[ERR]", "[FTL]"]
        .iter()
        .any(|level| line.contains(level))
        || line.starts_with("gnatsd: ");
    is_severe && line.contains("io_uring")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_severe_line_about_io_uring_is_a_refusal() {
        assert!(is_refusal(
            "[1] 2026/01/01 00:00:00.000000 [WRN] io_uring is refused by seccomp"
        ));
        assert!(!is_refusal(
            "[1] 2026/01/01 00:00:00.000000 [INF] Driver io_uring, 2 shards"
        ));
        assert!(!is_refusal(
            "[1] 2026/01/01 00:00:00.000000 [WRN] cannot pin to CPU 3"
        ));
    }
}
