//! When the [timer](gnatsd_core::mqtt::timer) of an MQTT session has work.

use gnatsd_core::mqtt::timer::{TIMER_STREAM, Timer};

use super::{Consumer, Context};
use crate::api::{MILLISECOND, SECOND};
use crate::interface::Nanos;
use crate::runtime::NEVER;

/// Absence after which its start is stored. A device that returns at once causes no write.
const NOTE_AFTER: Nanos = SECOND;
/// Shortest wait after a start or an election, in which the other streams and the routes come up.
const WAIT_MIN: Nanos = 2 * SECOND;

/// What the stream must do for a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// Store since when the device is absent in milliseconds since 1970, or that it is not.
    Note(Option<u64>),
    /// Publish the will.
    Will,
    /// Remove the session.
    Expire,
}

fn unix_ms(time: Nanos, context: &Context) -> u64 {
    let time_of_day = time - context.runtime().clock_lead();
    (time_of_day / MILLISECOND).try_into().unwrap_or(0)
}

impl Consumer {
    /// Returns the timer that this consumer is, if any.
    #[inline]
    pub(crate) fn timer(&self, stream: &str) -> Option<Timer<'_>> {
        let config = self.config();
        (stream == TIMER_STREAM && config.is_push()).then(|| Timer::new(&config.metadata))?
    }

    /// Returns the next duty for the `timer` of this consumer, and its time.
    pub(crate) fn next_duty(&self, timer: Timer<'_>, context: &Context) -> (Duty, Nanos) {
        let has_expired = timer.has_expired(unix_ms(context.now(), context));
        match (self.is_in_use(), timer.absent_since()) {
            // A device that comes too late discards its session itself.
            (true, Some(_)) if !has_expired => (Duty::Note(None), context.now()),
            (false, None) if timer.is_needed() => {
                let since = unix_ms(self.active_at, context);
                (Duty::Note(Some(since)), self.active_at + NOTE_AFTER)
            }
            (false, Some(_)) if let Some(due) = timer.due_at() => {
                let due = Nanos::try_from(due).map_or(NEVER, |it| it.saturating_mul(MILLISECOND));
                let due = due.saturating_add(context.runtime().clock_lead());
                let duty = if has_expired {
                    Duty::Expire
                } else {
                    Duty::Will
                };
                (duty, due.max(self.active_at + WAIT_MIN))
            }
            _ => (Duty::Will, NEVER),
        }
    }

    /// Returns when a client has last used the consumer.
    pub(crate) fn active_at(&self) -> Nanos {
        self.active_at
    }
}
