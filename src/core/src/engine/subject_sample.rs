//! Estimates the busiest subjects of a shard from a sample of the messages that it receives.
//!
//! The first messages of each second are all counted. Among the later ones, each is picked with a
//! probability that falls as the second goes on, and counts as many messages as it stands for. The
//! work for each second and the memory are therefore limited, whatever clients publish.

use std::collections::BTreeMap;
use std::time::Duration;

use super::interface::snapshot::{SubjectCount, TEXT_BYTES_MAX};
use super::schedule::Quota;
use crate::interest::AccountId;
use crate::rng::Rng;
use crate::time::Time;

/// Maximum number of subjects. When it is reached, the less busy half is forgotten.
const SUBJECTS_MAX: usize = 1024;
/// Number of picks in each second before messages are skipped. One pick covers a whole
/// [series](crate::engine::deliver::Feed).
const EXACT_PICKS: u32 = 1024;
/// Number of picks after which the distance between them doubles.
const PICKS_PER_DOUBLING: u32 = 256;
/// Mean distance between the first picks that skip messages.
const STRIDE_MIN: u64 = 64;
/// Largest mean distance between picks, in messages.
const STRIDE_MAX: u64 = 4096;
/// Length of a period. Rates are those of the current and the previous period.
const PERIOD: Duration = Duration::from_secs(5);
/// Work charged for a pick. It includes the share of making room in the table.
const PICK_WORK: usize = 512;
/// Start of the subjects of most replies. Each is used once, so they are counted together.
const INBOX: &[u8] = b"_INBOX.";
/// Length of the number of an account in a key of the sample.
const ACCOUNT_BYTES: usize = size_of::<u32>();

/// Numbers of messages and of their payload bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    msgs: u64,
    bytes: u64,
}

/// Counters of one subject.
#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    total: Amount,
    /// Number of the period that `current` belongs to.
    period: u64,
    current: Amount,
    previous: Amount,
}

impl Counters {
    /// Returns the counters as they are in a `period` that is not earlier than their own.
    fn in_period(self, period: u64) -> Self {
        let (current, previous) = match period.saturating_sub(self.period) {
            0 => return self,
            1 => (Amount::default(), self.current),
            _ => Default::default(),
        };
        Counters {
            period,
            current,
            previous,
            ..self
        }
    }

    fn recent(self) -> Amount {
        Amount {
            msgs: self.current.msgs + self.previous.msgs,
            bytes: self.current.bytes + self.previous.bytes,
        }
    }
}

/// Sample of the subjects that a shard receives. It holds no memory while it is switched off.
#[derive(Debug)]
pub(crate) struct SubjectSample {
    /// Number of the next message to pick, among all that the shard has received. `u64::MAX` while
    /// the sample is switched off.
    next: u64,
    /// Number of messages that the next pick stands for.
    stride: u64,
    /// Time at which the sample was switched on.
    start: Time,
    /// Second of the last pick since `start`, and the number of picks in it.
    picks: (u64, u32),
    rng: Rng,
    /// Counters by the number of the account in [`ACCOUNT_BYTES`] bytes, followed by the subject.
    subjects: BTreeMap<Box<[u8]>, Counters>,
}

impl SubjectSample {
    /// Creates an empty sample. The shard has received `received` messages so far.
    pub(crate) fn new(is_on: bool, received: u64, now: Time) -> Self {
        SubjectSample {
            next: if is_on { received + 1 } else { u64::MAX },
            stride: 1,
            start: now,
            picks: (0, 0),
            rng: Rng::new(now.0),
            subjects: BTreeMap::new(),
        }
    }

    /// Returns whether a pick is due when the shard has received `received` messages.
    #[inline(always)]
    pub(crate) fn is_due(&self, received: u64) -> bool {
        received >= self.next
    }

    /// Counts a [series](crate::engine::deliver::Feed) in which a pick [is due](Self::is_due). It
    /// has `msgs` messages with `bytes` of payload, and its last message has the number `received`.
    pub(crate) fn pick(
        &mut self,
        quota: &mut Quota,
        subject: (AccountId, &[u8]),
        (msgs, bytes): (u64, u64),
        received: u64,
        now: Time,
    ) {
        quota.charge(PICK_WORK);
        // The messages behind the picked one are known, so each stands only for itself.
        let weight = self.stride + (received - self.next);
        let weighted = u128::from(bytes) * u128::from(weight) / u128::from(msgs.max(1));
        let weighted = u64::try_from(weighted).unwrap_or(u64::MAX);
        self.add(subject, weight, weighted, self.period(now));
        let second = now.since(self.start).as_secs();
        let picks = if second == self.picks.0 {
            self.picks.1 + 1
        } else {
            1
        };
        self.picks = (second, picks);
        self.stride = match picks.checked_sub(EXACT_PICKS) {
            None => 1,
            Some(more) => STRIDE_MAX.min(STRIDE_MIN << (more / PICKS_PER_DOUBLING).min(16)),
        };
        self.next = received + self.gap();
    }

    /// Leaves out a series in which a pick is due, so that its messages count for no other subject.
    pub(crate) fn skip(&mut self, received: u64) {
        self.next = received + 1;
    }

    /// Picks every message again if no pick has happened in this second. Otherwise the end of a
    /// flood would leave the sample blind for thousands of slow messages.
    pub(crate) fn refresh(&mut self, received: u64, now: Time) {
        if self.stride > 1 && now.since(self.start).as_secs() > self.picks.0 {
            (self.stride, self.next) = (1, received + 1);
        }
    }

    /// Returns the distance to the next pick. It is geometrically distributed, so every message has
    /// the same chance, also in a stream that repeats itself.
    fn gap(&mut self) -> u64 {
        const STEPS: usize = 1 << 24;
        if self.stride == 1 {
            return 1;
        }
        let uniform = (self.rng.below(STEPS) + 1) as f64 / STEPS as f64;
        1 + (uniform.ln() / (1.0 - 1.0 / self.stride as f64).ln()) as u64
    }

    fn period(&self, now: Time) -> u64 {
        now.since(self.start).as_secs() / PERIOD.as_secs()
    }

    fn add(&mut self, (account, subject): (AccountId, &[u8]), msgs: u64, bytes: u64, period: u64) {
        let subject = match subject.starts_with(INBOX) {
            true => b"_INBOX.>",
            // The last byte only shows that the subject is longer.
            false => &subject[..subject.len().min(TEXT_BYTES_MAX + 1)],
        };
        let mut key = [0; ACCOUNT_BYTES + TEXT_BYTES_MAX + 1];
        let key = &mut key[..ACCOUNT_BYTES + subject.len()];
        key[..ACCOUNT_BYTES].copy_from_slice(&account.0.to_be_bytes());
        key[ACCOUNT_BYTES..].copy_from_slice(subject);
        let counters = match self.subjects.get_mut(key) {
            Some(counters) => counters,
            None => {
                if self.subjects.len() >= SUBJECTS_MAX {
                    self.forget_half(period);
                }
                self.subjects.entry((&*key).into()).or_default()
            }
        };
        *counters = counters.in_period(period);
        for amount in [&mut counters.total, &mut counters.current] {
            amount.msgs += msgs;
            amount.bytes += bytes;
        }
    }

    /// # Cost
    /// Linear in [`SUBJECTS_MAX`], once for half as many picks.
    fn forget_half(&mut self, period: u64) {
        let rank = |c: &Counters| (c.in_period(period).recent().msgs, c.total.msgs);
        let mut ranks: Vec<_> = self.subjects.values().map(rank).collect();
        let (_, &mut median, _) = ranks.select_nth_unstable(SUBJECTS_MAX / 2);
        self.subjects.retain(|_, counters| rank(counters) > median);
    }

    /// Returns the estimates for all subjects in the sample.
    ///
    /// # Cost
    /// Linear in [`SUBJECTS_MAX`].
    pub(crate) fn counts(&self, now: Time) -> Vec<SubjectCount> {
        let period = self.period(now);
        let earlier = PERIOD.as_secs() * period.saturating_sub(1);
        let seconds = (now.since(self.start).as_secs_f64() - earlier as f64).max(1.0);
        let counts = self.subjects.iter().filter_map(|(key, counters)| {
            let (account, subject) = key.split_first_chunk()?;
            let recent = counters.in_period(period).recent();
            Some(SubjectCount {
                account: AccountId(u32::from_be_bytes(*account)),
                subject: subject.into(),
                msgs: counters.total.msgs,
                bytes: counters.total.bytes,
                msgs_rate: recent.msgs as f64 / seconds,
                bytes_rate: recent.bytes as f64 / seconds,
            })
        });
        counts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sample with the counter of its shard.
    struct Shard {
        sample: SubjectSample,
        received: u64,
        picks: u64,
        now: Time,
    }

    impl Shard {
        fn new(is_on: bool, seed: u64) -> Self {
            Shard {
                sample: SubjectSample::new(is_on, 7, Time(seed)),
                received: 7,
                picks: 0,
                now: Time(seed),
            }
        }

        /// Receives a series of messages with 10 bytes each.
        fn receive(&mut self, subject: &str, msgs: u64) {
            self.receive_in(AccountId::DEFAULT, subject, msgs);
        }

        fn receive_in(&mut self, account: AccountId, subject: &str, msgs: u64) {
            self.received += msgs;
            if self.sample.is_due(self.received) {
                self.picks += 1;
                let (quota, series) = (&mut Quota::new(PICK_WORK), (msgs, msgs * 10));
                self.sample.pick(
                    quota,
                    (account, subject.as_bytes()),
                    series,
                    self.received,
                    self.now,
                );
            }
        }

        fn count(&self, subject: &str) -> SubjectCount {
            let mut counts = self.sample.counts(self.now).into_iter();
            counts
                .find(|count| *count.subject == *subject.as_bytes())
                .expect(subject)
        }
    }

    #[test]
    fn nothing_is_picked_while_it_is_off() {
        let mut shard = Shard::new(false, 1);
        shard.receive("a", 1 << 40);
        assert_eq!(shard.picks, 0);
    }

    #[test]
    fn light_traffic_is_counted_exactly() {
        let mut shard = Shard::new(true, 1);
        for n in 0..300 {
            shard.receive("a", 3);
            shard.receive(&format!("_INBOX.{n}"), 1);
            shard.receive(&format!("{}{n}", "x".repeat(1000)), 1);
        }
        assert_eq!((shard.count("a").msgs, shard.count("a").bytes), (900, 9000));
        assert_eq!(shard.count("_INBOX.>").msgs, 300);
        assert_eq!(shard.count(&"x".repeat(TEXT_BYTES_MAX + 1)).msgs, 300);
    }

    #[test]
    fn same_subject_is_counted_for_each_account() {
        let mut shard = Shard::new(true, 1);
        for (account, msgs) in [(1, 30), (256, 5), (1, 2)] {
            shard.receive_in(AccountId(account), "orders", msgs);
        }
        let counts = shard.sample.counts(shard.now).into_iter();
        let counts: Vec<_> = counts.map(|count| (count.account.0, count.msgs)).collect();
        assert_eq!(counts, [(1, 32), (256, 5)]);
    }

    #[test]
    fn busy_subjects_are_found_in_a_flood_of_unique_ones() {
        for seed in 1..=5 {
            let mut shard = Shard::new(true, seed);
            for n in 0..50_000 {
                shard.receive("single", 1);
                shard.receive("series", 5);
                shard.receive(&format!("unique.{n}"), 1);
                shard.receive(&format!("other.{n}"), 1);
                assert!(shard.sample.subjects.len() <= SUBJECTS_MAX);
            }
            for (subject, msgs) in [("single", 50_000.0), ("series", 250_000.0)] {
                let error = shard.count(subject).msgs as f64 / msgs - 1.0;
                assert!(error.abs() < 0.4, "{subject} with seed {seed}: {error}");
            }
            assert!(shard.picks < 2500, "{}", shard.picks);
        }
    }

    #[test]
    fn rates_follow_the_traffic_and_totals_stay() {
        let mut shard = Shard::new(true, 0);
        for _ in 0..22 {
            shard.receive("a", 100);
            shard.now = shard.now + Duration::from_secs(1);
        }
        let count = shard.count("a");
        assert_eq!((count.msgs_rate, count.bytes_rate), (100.0, 1000.0));
        shard.now = shard.now + 2 * PERIOD;
        assert_eq!(
            (shard.count("a").msgs_rate, shard.count("a").msgs),
            (0.0, 2200)
        );
    }

    #[test]
    fn slow_traffic_after_a_flood_is_exact_again() {
        let mut shard = Shard::new(true, 0);
        (0..100_000).for_each(|_| shard.receive("flood", 1));
        shard.now = shard.now + Duration::from_secs(1);
        shard.sample.refresh(shard.received, shard.now);
        shard.receive("slow", 1);
        assert_eq!(shard.count("slow").msgs, 1);
    }
}
