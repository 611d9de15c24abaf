//! PING timer of a connection. It detects clients that no longer respond, and measures the
//! round-trip time.
//!
//! The rules are those of gnatsd 1.2.0:
//! - The timer expires once in every interval, starting when the connection is accepted.
//! - No PING is sent if the client was active within the interval. A PING from the client does not
//!   count as activity.
//! - Only a PONG resets the number of PINGs that a client has not answered.

use std::time::Duration;

use crate::time::Time;

/// Per-connection timer that schedules keepalive PINGs.
#[derive(Clone, Copy, Debug)]
pub struct PingTimer {
    due: Time,
    outstanding: u32,
    sent: Option<Time>,
    rtt: Option<Duration>,
}

/// What to do when the PING timer expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingAction {
    /// Do nothing until the timer expires again.
    Wait,
    /// Send a PING to the client.
    Ping,
    /// Close the connection because too many PINGs have gone unanswered.
    Close,
}

impl PingTimer {
    /// Creates the PING timer of a connection that was accepted at `now`.
    pub fn new(now: Time, interval: Duration) -> Self {
        PingTimer {
            due: now + interval,
            outstanding: 0,
            sent: None,
            rtt: None,
        }
    }

    /// Returns the deadline at which [`Self::handle_timeout`] must be called.
    pub fn due(&self) -> Time {
        self.due
    }

    /// Returns whether the connection will be closed when the timer next fires, unless a PONG
    /// arrives first.
    pub fn will_be_stale(&self, ping_max: u32) -> bool {
        self.outstanding.saturating_add(1) > ping_max
    }

    /// Handles expiry of the PING timer and returns the action to take. `last_activity` is when the
    /// connection was last active, or `None` if activity does not delay the PING.
    pub fn handle_timeout(
        &mut self,
        now: Time,
        last_activity: Option<Time>,
        interval: Duration,
        ping_max: u32,
    ) -> PingAction {
        if self.will_be_stale(ping_max) {
            return PingAction::Close;
        }
        self.due = now + interval;
        if last_activity.is_some_and(|at| now.since(at) < interval) {
            return PingAction::Wait;
        }
        self.outstanding += 1;
        self.sent = Some(now);
        PingAction::Ping
    }

    /// Moves the next PING deadline to within `interval` of `now`. Returns whether it changed.
    ///
    /// The remaining time is taken modulo `interval`, so that deadlines stay staggered across
    /// connections.
    pub fn shorten(&mut self, now: Time, interval: Duration) -> bool {
        let (wait, interval) = (self.due.since(now).as_nanos(), interval.as_nanos());
        let is_late = wait > interval;
        if is_late {
            let wait = wait.checked_rem(interval).unwrap_or_default();
            self.due = now + Duration::from_nanos(u64::try_from(wait).unwrap_or_default());
        }
        is_late
    }

    /// Moves the next PING deadline to `due` if that is earlier. Returns whether it changed.
    pub fn advance_to(&mut self, due: Time) -> bool {
        let is_earlier = due < self.due;
        self.due = self.due.min(due);
        is_earlier
    }

    /// Records a PING that does not count towards `ping_max`. Returns `false` if it need not be
    /// sent, because another one waits for its PONG.
    pub fn start_measurement(&mut self, now: Time) -> bool {
        let is_needed = self.sent.is_none();
        self.sent.get_or_insert(now);
        is_needed
    }

    /// Records an additional PING that was sent to measure the round-trip time.
    pub fn handle_probe(&mut self, now: Time) {
        self.outstanding += 1;
        self.sent = Some(now);
    }

    /// Stops counting the unanswered PINGs, because the peer lives.
    pub fn excuse(&mut self) {
        self.outstanding = 0;
    }

    /// Records a PONG, and measures the round-trip time if it answers a PING.
    pub fn handle_pong(&mut self, now: Time) {
        self.outstanding = 0;
        if let Some(sent) = self.sent.take() {
            self.rtt = Some(now.since(sent));
        }
    }

    /// Returns the last measured round-trip time.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    /// Returns whether a PING is waiting for its PONG.
    pub fn is_measuring(&self) -> bool {
        self.sent.is_some()
    }

    /// Returns whether a PING has waited for its PONG for `time`, or for a whole interval.
    pub fn is_overdue(&self, now: Time, time: Duration) -> bool {
        self.outstanding > 1 || self.sent.is_some_and(|sent| now.since(sent) >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    #[test]
    fn silent_client_is_stale_at_the_third_timeout() {
        let mut timer = PingTimer::new(at(0), SECOND);
        assert_eq!(timer.due(), at(1000));
        assert_eq!(
            timer.handle_timeout(at(1000), Some(at(0)), SECOND, 2),
            PingAction::Ping
        );
        assert_eq!(
            timer.handle_timeout(at(2000), Some(at(0)), SECOND, 2),
            PingAction::Ping
        );
        assert!(timer.will_be_stale(2));
        assert_eq!(
            timer.handle_timeout(at(3000), Some(at(2999)), SECOND, 2),
            PingAction::Close
        );
    }

    #[test]
    fn pong_clears_and_activity_delays() {
        let mut timer = PingTimer::new(at(0), SECOND);
        assert_eq!(
            timer.handle_timeout(at(1000), Some(at(500)), SECOND, 1),
            PingAction::Wait
        );
        assert_eq!(
            timer.handle_timeout(at(2000), Some(at(500)), SECOND, 1),
            PingAction::Ping
        );
        timer.handle_pong(at(2030));
        assert_eq!(timer.rtt(), Some(Duration::from_millis(30)));
        timer.handle_pong(at(9000));
        assert_eq!(timer.rtt(), Some(Duration::from_millis(30)));
        assert_eq!(
            timer.handle_timeout(at(3000), Some(at(500)), SECOND, 1),
            PingAction::Ping
        );
        assert_eq!(
            timer.handle_timeout(at(4000), Some(at(500)), SECOND, 1),
            PingAction::Close
        );
    }
}
