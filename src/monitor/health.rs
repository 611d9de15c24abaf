//! Finds a shard that has stopped answering, without ever waiting for one.
//!
//! When a query to the shards has failed, each shard gets a *probe*. The server is unhealthy while
//! a probe has been unanswered for [`SILENCE_MAX`]. An answer counts however late it is, so a
//! shard that is only slow does not make the server unhealthy.

use std::time::Duration;

use crossbeam_channel::Receiver;
use gnatsd_core::time::Time;

use super::shards::ShardQueries;
use crate::shard::control::ShardReport;

/// Time for which a shard may leave a probe unanswered.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Probes that the shards have not answered yet.
#[derive(Debug, Default)]
pub(super) struct Probes {
    /// Time at which the probes were sent.
    sent: Time,
    /// Index of each shard that has not answered, with the receiver for its answer.
    unanswered: Vec<(usize, Receiver<ShardReport>)>,
    /// Whether the log has said that a shard is silent.
    is_logged: bool,
}

impl Probes {
    /// Sends a probe to each shard, unless an earlier one is still unanswered.
    pub(super) fn send(&mut self, shards: &dyn ShardQueries, now: Time) {
        self.silent_shard(now);
        if self.unanswered.is_empty() {
            self.unanswered = shards.probe().into_iter().enumerate().collect();
            self.sent = now;
        }
    }

    /// Returns the index of the first shard that has been silent for too long. Logs the start and
    /// the end of such a silence.
    pub(super) fn silent_shard(&mut self, now: Time) -> Option<usize> {
        self.unanswered.retain(|(_, to)| to.try_recv().is_err());
        let first = self.unanswered.first().map(|(shard, _)| *shard);
        let silent = first.filter(|_| now.since(self.sent) >= SILENCE_MAX);
        match (silent, self.is_logged) {
            (Some(shard), false) => {
                log::error!("Shard {shard} has not answered for {SILENCE_MAX:?}, so /healthz fails")
            }
            (None, true) => log::info!("All shards answer again"),
            _ => {}
        }
        self.is_logged = silent.is_some();
        silent
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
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
        assert_eq!(probes.silent_shard(second(100)), None);
        // Each answer takes four seconds, and they are only looked at much later.
        probes.send(&shards, second(100));
        assert_eq!(probes.silent_shard(second(104)), None);
        (0..2).for_each(answer);
        assert_eq!(probes.silent_shard(second(200)), None);

        probes.send(&shards, second(200));
        answer(2);
        probes.send(&shards, second(203));
        assert_eq!(shards.probes.lock().unwrap().len(), 4, "probes pile up");
        assert_eq!(probes.silent_shard(second(205)), Some(1));
        answer(3);
        assert_eq!(probes.silent_shard(second(300)), None);
    }
}
