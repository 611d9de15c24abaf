//! Lets publishers that wait for their answers share one commit.
//!
//! Without this, they split into two halves that take turns, and each waits for two syncs. After a
//! commit, the stream therefore expects as many messages as it has answered, beside those that
//! wait. The next commit starts when they are there, or after half the duration of the last one. A
//! single publisher never waits. The shared log does the same with the writes of streams.

use crate::api::MILLISECOND;
use crate::interface::Nanos;

/// Range of a wait. A timer cannot keep a shorter one.
const WAIT_MIN: Nanos = MILLISECOND / 10;
const WAIT_MAX: Nanos = 5 * MILLISECOND;

/// Most bytes of a commit after which the stream waits. A larger one takes its time for the bytes,
/// and not for the sync.
const BYTES_MAX: usize = 256 << 10;

/// Credit that a wait costs if the messages stay away. One after which they are there earns 1.
const MISS_COST: u8 = 3;
const CREDIT_MAX: u8 = 32;

/// Number of commits after which a stream without credit tries a wait again.
const TRIAL_PERIOD: u8 = 64;

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Idle,
    /// A commit runs since a time, and will answer this many publishers.
    Committing { since: Nanos, answers: usize },
    /// The next commit waits for this many answers, at most until a time.
    Waiting { answers: usize, until: Nanos },
}

/// What the last commits of a stream tell about its publishers.
#[derive(Default)]
pub(crate) struct Gathering {
    phase: Phase,
    credit: u8,
    /// Commits without a wait since the credit was used up.
    unpaid: u8,
}

impl Gathering {
    /// Returns when a commit that would answer this many publishers may start.
    #[inline]
    pub(crate) fn due(&self, waiting: usize) -> Nanos {
        match self.phase {
            Phase::Waiting { answers, until } if (1..answers).contains(&waiting) => until,
            _ => 0,
        }
    }

    /// Lets the next commit start at once.
    pub(super) fn give_up(&mut self) {
        self.phase = Phase::Idle;
    }

    /// Notes the start of a commit with `answers` for publishers, and with `bytes` of records.
    pub(crate) fn begin(&mut self, answers: usize, bytes: usize, now: Nanos) {
        if let Phase::Waiting {
            answers: expected, ..
        } = self.phase
        {
            self.credit = match answers >= expected {
                true => CREDIT_MAX.min(self.credit + 1),
                false => self.credit.saturating_sub(MISS_COST),
            };
        }
        self.phase = match answers > 0 && bytes <= BYTES_MAX {
            true => Phase::Committing {
                since: now,
                answers,
            },
            false => Phase::Idle,
        };
    }

    /// Notes the end of that commit. Further publishers are `waiting` for the next one.
    pub(crate) fn end(&mut self, waiting: usize, now: Nanos) {
        let Phase::Committing { since, answers } = std::mem::take(&mut self.phase) else {
            return;
        };
        let wait = (now - since) / 2;
        if answers + waiting > 1 && wait >= WAIT_MIN {
            self.unpaid = if self.credit > 0 {
                0
            } else {
                (self.unpaid + 1) % TRIAL_PERIOD
            };
            if self.unpaid == 0 {
                self.phase = Phase::Waiting {
                    answers: answers + waiting,
                    until: now + wait.min(WAIT_MAX),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs commits of 1 ms for publishers that send their next message a `pause` after their
    /// answer. Returns the messages of each commit, with the time for which they have waited.
    fn run(publishers: usize, pause: Nanos) -> Vec<(usize, Nanos)> {
        let mut gathering = Gathering::default();
        let mut arrivals = Vec::from_iter((0..).step_by(10_000).take(publishers));
        let mut now = 0;
        Vec::from_iter((0..400).map(|_| {
            let count = |arrivals: &[Nanos], now| arrivals.partition_point(|it| *it <= now);
            now = arrivals[0].max(now);
            let ready_at = now;
            while let until = gathering.due(count(&arrivals, now))
                && until > now
            {
                now = until.min(arrivals[count(&arrivals, now)]);
            }
            let answers = count(&arrivals, now);
            let waited = now - ready_at;
            gathering.begin(answers, 100 * answers, now);
            now += MILLISECOND;
            gathering.end(count(&arrivals, now) - answers, now);
            arrivals[..answers].fill(now + pause);
            arrivals.sort_unstable();
            (answers, waited)
        }))
    }

    #[test]
    fn quick_publishers_come_to_share_each_commit() {
        assert!(run(16, MILLISECOND / 5)[70..].iter().all(|it| it.0 == 16));
    }

    #[test]
    fn single_publisher_never_waits() {
        assert!(run(1, MILLISECOND / 5).iter().all(|it| it.1 == 0));
    }

    #[test]
    fn slow_publishers_cause_only_rare_waits() {
        let waits = run(16, 3 * MILLISECOND / 4)
            .into_iter()
            .filter(|it| it.1 > 0);
        assert!((1..=400 / 64).contains(&waits.count()));
    }
}
