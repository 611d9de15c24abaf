//! Modes of a shard, which select the steps of its turns.

use super::Share;

/// State of a shard that decides which work it does. Every mode delivers the messages that are on
/// their way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The shard also handles input and runs its timers.
    Serving,
    /// Connections move between the shards, so only the jobs that messages wait for run.
    Halted,
    /// The shard discards the input of closed connections, and runs all jobs.
    Stopping,
    /// The shard delivers all visible messages of other shards without a budget, between two turns.
    CatchingUp,
}

impl Mode {
    /// Returns the share of the budget for work that `usual` limits in a turn.
    #[inline]
    pub(crate) fn share(self, usual: Share) -> Share {
        match self {
            Mode::CatchingUp => Share::All,
            Mode::Serving | Mode::Halted | Mode::Stopping => usual,
        }
    }
}
