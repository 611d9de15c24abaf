//! Answers the PING of a client without subscriptions ahead of messages from other shards.
//!
//! The next other operation of the client waits instead. A message that the client publishes after
//! the PONG therefore still arrives after the earlier messages.

use super::catch_up::CatchUp;
use super::{Edge, Engine};
use crate::interest::ConnKey;
use crate::proto::encode;

/// Fraction (`1 / n`) of the work budget for delivering messages from other shards before a PING.
const WORK_DIVISOR: usize = 8;

impl Engine {
    /// Returns whether a PING at the end of a client's input can be answered now.
    ///
    /// A small share of the budget is first spent on messages from other shards. This is usually
    /// enough for all of them.
    pub(super) fn allow_early_pong(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let connection = self.connections.find(key);
        let has_waited = connection.is_none_or(|c| c.catch_up == CatchUp::Done);
        let is_done = has_waited || self.try_catch_up(edge, self.budget.total() / WORK_DIVISOR);
        let is_early = !is_done && self.connections.find(key).is_none_or(|c| c.subs.is_empty());
        if let Some(connection) = self.connections.find_mut(key) {
            // If the PING has to wait, it also waits for everything before an earlier PONG.
            connection.had_early_pong = is_early;
        }
        is_done || is_early
    }

    /// Delivers the messages from other shards that were still in flight when the client's last
    /// PING was answered.
    ///
    /// Returns `true` if `input` can be processed now; otherwise buffers it in the connection.
    #[cold]
    pub(super) fn catch_up_after_early_pong(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> bool {
        if input == encode::PING {
            return true;
        }
        let is_done = self.catch_up(edge, key, CatchUp::Done);
        let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open()) else {
            return false;
        };
        connection.had_early_pong = false;
        if !is_done {
            connection.has_backlog = true;
            self.input.hold(&mut connection.input, input);
        }
        is_done
    }
}
