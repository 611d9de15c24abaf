//! Finds out whether no peer has a JWT of the system account.
//!
//! A peer may know revoked administrators, so its silence or its absence is not enough.

use std::time::Duration;

use gnatsd_core::time::Time;

/// Start of the last token of a reply subject. The number of the round follows.
const TOKEN: &str = "ROLL";
/// Time of a first round, and between two looks at the connections while one of them is down.
const ROUND_TIME_MIN: Duration = Duration::from_millis(250);

/// Asks in rounds, until all peers have answered in one of them.
#[derive(Default)]
pub(super) struct RollCall {
    round: u64,
    /// Number of answers that the round still needs. `None` while a peer is not connected.
    silent: Option<usize>,
    next_round: Time,
    /// Time of the last round. The first ones are short, because a new peer may not answer yet.
    patience: Duration,
}

impl RollCall {
    pub(super) fn next_round(&self) -> Time {
        self.next_round
    }

    /// Ends the round, because it has not asked a new peer.
    pub(super) fn restart(&mut self, now: Time) {
        (self.silent, self.next_round, self.patience) = (None, now, Duration::ZERO);
    }

    /// Starts a round. Returns the token for its answers if there are `peers` to ask.
    pub(super) fn start_round(
        &mut self,
        peers: Option<usize>,
        timeout: Duration,
        now: Time,
    ) -> Option<String> {
        self.round += 1;
        self.silent = peers;
        let longer = peers.map(|_| timeout.min(self.patience * 2));
        self.patience = longer.unwrap_or_default().max(ROUND_TIME_MIN);
        self.next_round = now + self.patience;
        (peers? > 0).then(|| format!("{TOKEN}{}", self.round))
    }

    /// Returns the round that the last token of a reply subject names.
    pub(super) fn round_of(token: &str) -> Option<u64> {
        token.strip_prefix(TOKEN)?.parse().ok()
    }

    /// Counts a peer that has no JWT.
    pub(super) fn count_answer(&mut self, round: u64) {
        if round == self.round {
            self.silent = self.silent.map(|it| it.saturating_sub(1));
        }
    }

    pub(super) fn reaches_all(&self) -> bool {
        self.silent.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.silent == Some(0)
    }
}
