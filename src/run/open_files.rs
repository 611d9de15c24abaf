//! Limit of open files, which also limits the number of connections.

use gnatsd_config::Options;
use log::{debug, warn};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Open-file limit considered high enough to skip the startup warning, even if it is below
/// `max_connections`. On some machines, even the default `max_connections` exceeds the limit.
const CLIENTS_ENOUGH: u64 = 4096;

/// Raises the soft open-file limit to the hard limit, as the Go runtime does.
///
/// systemd and most shells default to a soft limit of 1024 for compatibility with `select`. The
/// hard limit is the one that operators configure.
pub(super) fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // The server also works with the lower limit. The acceptor logs when it is reached.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

/// Logs the open-file limit, with a warning if it leaves room for too few clients.
pub(super) fn log_open_files_limit(options: &Options) {
    let Some(limit) = getrlimit(Resource::Nofile).current else {
        return debug!("The number of open files is not limited");
    };
    let clients = options.max_connections as u64;
    if limit < clients.min(CLIENTS_ENOUGH) {
        warn!("The limit of {limit} open files allows fewer clients than max_connections");
    } else {
        debug!("The limit of open files is {limit}");
    }
}
