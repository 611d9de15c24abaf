//! Limits how many TLS handshakes and large HTTP requests a shard handles at once.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::backlog::Backlog;

/// Number of places on each shard.
const PLACES_MAX: usize = 1024;
/// How long a handshake may hold its place before it must yield to a waiting one.
///
/// A shard can start about [`PLACES_MAX`] handshakes in this time, so the handshake rate is limited
/// by the CPU rather than by slow clients.
const PLACE_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of handshakes in progress from which their age predicts the duration of another one.
const CROWD_MIN: usize = 64;

/// Concurrency limit of handshakes. A **place** is the permission to start TLS, or to read a large
/// HTTP request.
///
/// A handshake may continue after losing its place. Under heavy load, new handshakes wait so that
/// those in progress can finish.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// Places in use, oldest first.
    used: BTreeSet<Place>,
    /// Handshakes that wait for a place.
    waiting: Backlog,
}

/// Place in use: the time at which it was taken, and the connection id.
pub(super) type Place = (Instant, u64);

impl Places {
    /// Returns a place. If none is free, this queues the connection and returns `None`.
    pub(super) fn take(&mut self, cid: u64, now: Instant) -> Option<Place> {
        if self.used.len() >= PLACES_MAX {
            self.waiting.push(cid, now);
            return None;
        }
        self.used.insert((now, cid));
        Some((now, cid))
    }

    pub(super) fn release(&mut self, place: Option<Place>) {
        if let Some(place) = place {
            self.used.remove(&place);
        }
    }

    /// Returns whether a handshake that has `waited` would probably not end in its `time_left`.
    ///
    /// The median handshake in progress is about half done, and the estimate doubles its duration
    /// as a margin. Slow clients can raise the estimate, so a handshake is never too late in the
    /// first half of its time.
    pub(super) fn is_too_late(&self, waited: Duration, time_left: Duration, now: Instant) -> bool {
        if waited <= time_left || self.used.len() < CROWD_MIN {
            return false;
        }
        let median = self.used.iter().nth(self.used.len() / 2);
        median.is_some_and(|&(since, _)| time_left < 4 * now.saturating_duration_since(since))
    }

    /// Returns whether a place is free for a waiting connection.
    pub(super) fn has_next(&self) -> bool {
        self.used.len() < PLACES_MAX && !self.waiting.is_empty()
    }

    /// Like [`Backlog::pop`], if a place is free for a waiting connection.
    pub(super) fn next(&mut self, now: Instant, is_pending: impl Fn(u64) -> bool) -> Option<u64> {
        self.has_next().then(|| self.waiting.pop(now, is_pending))?
    }

    /// Returns when the oldest place must be given up, and its connection id. Returns `None` if
    /// there are enough places for all who wait.
    pub(super) fn next_expiry(&self) -> Option<(Instant, u64)> {
        let &(at, cid) = self.used.first()?;
        (self.used.len() + self.waiting.len() > PLACES_MAX).then_some((at + PLACE_TIMEOUT, cid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_is_too_late_only_in_a_slow_crowd_and_after_half_of_its_time() {
        let (start, millis) = (Instant::now(), Duration::from_millis);
        let is_too_late = |slow, fast, waited| {
            let mut places = Places::default();
            for cid in 0..slow + fast {
                places.take(cid, start + millis(if cid < slow { 0 } else { 490 }));
            }
            places.is_too_late(millis(waited), millis(2000 - waited), start + millis(500))
        };
        assert!(is_too_late(64, 0, 1001));
        assert!(!is_too_late(64, 0, 1000));
        assert!(!is_too_late(63, 0, 1900));
        assert!(!is_too_late(64, 65, 1900));
        assert!(is_too_late(64, 65, 1970));
    }

    #[test]
    fn oldest_place_expires_only_while_somebody_waits() {
        let (mut places, start) = (Places::default(), Instant::now());
        let at = |cid| start + Duration::from_micros(cid);
        let taken: Vec<_> = (0..1024).map(|cid| places.take(cid, at(cid))).collect();
        assert!(taken.iter().all(Option::is_some));
        assert_eq!(places.next_expiry(), None);
        assert_eq!(places.take(2000, at(2000)), None);
        assert_eq!(places.take(2001, at(2001)), None);
        assert_eq!(
            (places.has_next(), places.next(start, |_| true)),
            (false, None)
        );
        assert_eq!(places.next_expiry(), Some((start + PLACE_TIMEOUT, 0)));
        places.release(taken[0]);
        assert_eq!(places.next_expiry(), Some((at(1) + PLACE_TIMEOUT, 1)));
        places.release(taken[7]);
        assert_eq!((places.has_next(), places.next_expiry()), (true, None));
        assert_eq!(
            (places.next(start, |_| true), places.next(start, |_| true)),
            (Some(2000), Some(2001))
        );
    }
}
