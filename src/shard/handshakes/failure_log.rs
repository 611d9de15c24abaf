//! Log lines about failed handshakes, at a limited rate.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Maximum number of failed handshakes that a shard logs as errors in [`LOG_PERIOD`].
const LOGGED_FAILURES_MAX: u32 = 30;
/// Period for which [`LOGGED_FAILURES_MAX`] counts.
const LOG_PERIOD: Duration = Duration::from_secs(60);

/// Logs failed handshakes on the WebSocket port. It limits their number, because the health checks
/// of load balancers and the scanners of the internet send a wrong request every few seconds.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    /// End of the current period.
    until: Option<Instant>,
    /// Number of failures in the current period.
    count: u32,
}

impl FailureLog {
    /// Logs a failure. It is a debug line if the client `is_silent`, or beyond the limit.
    pub(super) fn add(
        &mut self,
        what: &str,
        peer: SocketAddr,
        text: &str,
        is_silent: bool,
        now: Instant,
    ) {
        let level = match (!is_silent).then(|| self.count(now)) {
            Some(..=LOGGED_FAILURES_MAX) => log::Level::Error,
            _ => log::Level::Debug,
        };
        log::log!(level, "{}:{} - {text}", peer.ip(), peer.port());
        if !is_silent && self.count == LOGGED_FAILURES_MAX {
            log::warn!(
                "Many {what} fail, so further errors of this minute are only in the debug log"
            );
        }
    }

    /// Counts a failure, and returns its number in the current period.
    fn count(&mut self, now: Instant) -> u32 {
        if self.until.is_none_or(|until| now >= until) {
            *self = FailureLog {
                until: Some(now + LOG_PERIOD),
                count: 0,
            };
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}
