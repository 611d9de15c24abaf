//! Queue of handshakes whose costly work has not started yet.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Waiting time from which the shard counts as overloaded.
pub(super) const OVERLOAD_WAIT: Duration = Duration::from_millis(250);

/// Queue that serves the oldest connection first, and the newest while the shard is overloaded.
///
/// Clients give up after a time that the server does not know. In a long queue, the oldest client
/// is always about to give up, and all work for it would be wasted. The newest has the most time.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Connection ids with the times at which they were added, oldest first.
    entries: VecDeque<(Instant, u64)>,
}

impl Backlog {
    /// Returns the number of entries. Some of their handshakes may have ended.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn push(&mut self, cid: u64, now: Instant) {
        self.entries.push_back((now, cid));
    }

    /// Removes and returns the next connection for which `is_pending` holds.
    pub(super) fn pop(&mut self, now: Instant, is_pending: impl Fn(u64) -> bool) -> Option<u64> {
        loop {
            let &(since, oldest) = self.entries.front()?;
            let (_, cid) = match since + OVERLOAD_WAIT <= now && is_pending(oldest) {
                true => self.entries.pop_back()?,
                false => self.entries.pop_front()?,
            };
            if is_pending(cid) {
                return Some(cid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn newest_comes_first_only_while_the_oldest_waits_long() {
        let (mut backlog, start) = (Backlog::default(), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        (0..6).for_each(|cid| backlog.push(cid, at(cid * 10)));
        assert_eq!(backlog.pop(at(249), |_| true), Some(0));
        assert_eq!(backlog.pop(at(260), |_| true), Some(5));
        assert_eq!(backlog.pop(at(260), |cid| cid != 1), Some(2));
        assert_eq!(backlog.pop(at(900), |cid| cid != 4), Some(3));
        assert_eq!(backlog.pop(at(900), |_| true), None);
    }

    /// Counts the signatures for 3000 clients that connect within a second. A signature takes 6 ms,
    /// and its handshake ends 150 ms later. A client gives up after `patience` milliseconds, and
    /// comes back 2 to 3 s later. With `in_order`, the shard never counts as overloaded.
    fn signatures_for_a_crowd(patience: u64, in_order: bool) -> u64 {
        let (mut backlog, start) = (Backlog::default(), Instant::now());
        let at = |millis| start + Duration::from_millis(if in_order { 0 } else { millis });
        let mut arrivals: BTreeSet<(u64, usize)> = (0..3000).map(|n| (n as u64 / 3, n)).collect();
        let (mut attempts, mut left, mut signatures) = (Vec::new(), 3000, 0);
        for now in (0..120_000).step_by(6) {
            while let Some(&(time, client)) = arrivals.first().filter(|it| it.0 <= now) {
                let jitter = (time * 7919 + client as u64 * 613) % 1000;
                let retry = (time + patience + 2000 + jitter, client);
                arrivals.pop_first();
                arrivals.insert(retry);
                backlog.push(attempts.len() as u64, at(time));
                attempts.push((time + patience, retry));
            }
            if let Some(cid) = backlog.pop(at(now), |cid| attempts[cid as usize].0 > now) {
                let (gives_up, retry) = attempts[cid as usize];
                signatures += 1;
                left -= u64::from(now + 150 < gives_up && arrivals.remove(&retry));
            }
            if left == 0 {
                break;
            }
        }
        signatures
    }

    #[test]
    fn crowd_costs_few_more_signatures_than_it_has_clients() {
        for patience in [500, 2000, 5000] {
            let signatures = signatures_for_a_crowd(patience, false);
            assert!((3000..3300).contains(&signatures), "{signatures}");
        }
        assert!(signatures_for_a_crowd(2000, true) > 4500);
    }
}
