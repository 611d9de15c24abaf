//! Finds a thread that has stopped answering, without ever waiting for it.
//!
//! When a query has failed, each thread that was asked gets a *probe*. A thread is silent while its
//! probe has been unanswered for [`SILENCE_MAX`]. An answer counts however late it is, so a thread
//! that is only slow is not silent.

use std::time::Duration;

use crossbeam_channel::Receiver;
use gnatsd_core::time::Time;

/// Time for which a thread may leave a probe unanswered.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Probes that a group of threads has not answered yet. `T` is the type of an answer.
#[derive(Debug, Default)]
pub(super) struct Probes<T> {
    /// Time at which the probes were sent.
    sent: Time,
    /// Index of each thread that has not answered, with the receiver for its answer.
    unanswered: Vec<(usize, Receiver<T>)>,
}

impl<T> Probes<T> {
    /// Sends the probes with `send`, unless an earlier one is still unanswered.
    pub(super) fn send(&mut self, now: Time, send: impl FnOnce() -> Vec<Receiver<T>>) {
        if self.first_unanswered().is_none() {
            self.unanswered = send().into_iter().enumerate().collect();
            self.sent = now;
        }
    }

    /// Returns the index of the first thread that has not answered its probe.
    pub(super) fn first_unanswered(&mut self) -> Option<usize> {
        self.unanswered.retain(|(_, to)| to.try_recv().is_err());
        self.unanswered.first().map(|(thread, _)| *thread)
    }

    /// Returns the index of the first thread that is silent.
    pub(super) fn silent(&mut self, now: Time) -> Option<usize> {
        self.first_unanswered()
            .filter(|_| now.since(self.sent) >= SILENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gnatsd_edge::shard::control::ShardReport;

    use super::*;
    use crate::monitor::shards::ShardQueries;
    use crate::monitor::tests::FakeShards;

    #[test]
    fn only_a_long_silence_counts_and_a_late_answer_ends_it() {
        let shards = Arc::new(FakeShards {
            stats: vec![ShardReport::default(); 2],
            ..FakeShards::default()
        });
        let second = |n| Time::ZERO + Duration::from_secs(n);
        let answer = |at: usize| {
            let probes = shards.probes.lock().unwrap();
            probes[at].send(ShardReport::default()).unwrap();
        };
        let mut probes = Probes::default();
        assert_eq!(probes.silent(second(100)), None);
        // Each answer takes four seconds, and they are only looked at much later.
        probes.send(second(100), || shards.probe());
        assert_eq!(probes.silent(second(104)), None);
        (0..2).for_each(answer);
        assert_eq!(probes.silent(second(200)), None);

        probes.send(second(200), || shards.probe());
        answer(2);
        probes.send(second(203), || shards.probe());
        assert_eq!(shards.probes.lock().unwrap().len(), 4, "probes pile up");
        assert_eq!(probes.silent(second(205)), Some(1));
        answer(3);
        assert_eq!(probes.silent(second(300)), None);
    }
}
