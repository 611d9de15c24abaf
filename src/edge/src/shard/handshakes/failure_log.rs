//! Log lines about failed handshakes, at a limited rate.

use std::net::SocketAddr;
use std::time::Instant;

use gnatsd_host::logging::LimitedLog;

/// Logs failed handshakes of one kind. It limits their number, because the health checks of load
/// balancers and the scanners of the internet send a wrong request every few seconds.
#[derive(Debug, Default)]
pub(super) struct FailureLog(LimitedLog);

impl FailureLog {
    /// Logs a failure. It is a debug line if the client `is_silent`, or beyond the limit. `kind`
    /// names what fails, in the plural.
    pub(super) fn add(
        &mut self,
        kind: &str,
        peer: SocketAddr,
        text: &str,
        is_silent: bool,
        now: Instant,
    ) {
        let line = format_args!("{}:{} - {text}", peer.ip(), peer.port());
        match is_silent {
            true => log::debug!("{line}"),
            false => self.0.error(line, kind, now),
        }
    }
}
