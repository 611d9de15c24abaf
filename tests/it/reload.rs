//! Reload of the configuration while the server runs.

mod addresses;
mod applied;
mod cases;
mod cluster;
mod many_clients;
mod refused;
mod repeated;
mod restart;

use std::time::Duration;

use gnatsd_support::Server;
use rustix::process::Signal;

/// Timeout for a configuration reload.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Log line at the end of a successful reload.
const RELOADED: &str = "Reloaded server configuration";

/// Replaces the configuration file and reloads it. Returns the log output from the reload.
#[track_caller]
pub(crate) fn reload(server: &Server, conf: &str) -> String {
    reload_until(server, conf, RELOADED)
}

/// Replaces the configuration file and asserts that reloading it fails with `error`.
///
/// The server may report several errors, one per line.
#[track_caller]
pub(crate) fn reload_fails(server: &Server, conf: &str, error: &str) {
    let log = reload_until(server, conf, error);
    assert!(
        log.contains("Failed to reload server configuration: "),
        "{log}"
    );
    assert!(!log.contains(RELOADED), "{log}");
}

#[track_caller]
fn reload_until(server: &Server, conf: &str, text: &str) -> String {
    server.rewrite_conf(conf);
    let mark = server.log_mark();
    server.signal(Signal::HUP);
    server.wait_log_since(mark, text, RELOAD_TIMEOUT);
    server.log()[mark..].to_owned()
}
