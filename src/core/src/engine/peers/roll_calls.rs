//! A *roll call* tells a shard that all others have ended their present turns.
//!
//! A shard can be suspended between the match of a message and the sending of its batch. No PING
//! waits for that, because nobody has confirmed the message. The handover of a stream must wait, or
//! the message would reach the old leader too late. An answer follows all batches of its shard.

use super::Peers;
use crate::shard_set::ShardSet;

/// The roll calls of this shard.
#[derive(Debug, Default)]
pub(super) struct RollCalls {
    /// Number of the last one that all shards have answered.
    ended: u64,
    /// Number of the last one that is wanted. One runs at a time.
    wanted: u64,
    /// The shards whose answers the running one lacks.
    missing: ShardSet,
}

impl Peers {
    /// Plans a roll call that begins now or later, and returns its number.
    pub(crate) fn plan_roll_call(&mut self) -> u64 {
        let calls = &mut self.roll_calls;
        calls.wanted = calls.ended + 1 + u64::from(!calls.missing.is_empty());
        self.start_roll_call();
        self.roll_calls.wanted
    }

    /// # Cost
    /// Linear in the number of shards.
    fn start_roll_call(&mut self) {
        let calls = &mut self.roll_calls;
        if self.others.is_empty() {
            calls.ended = calls.wanted;
        } else if calls.missing.is_empty() && calls.ended < calls.wanted {
            calls.missing = self.others;
            for shard in self.others.iter() {
                self.notices.set_roll_call(shard, calls.ended + 1);
            }
        }
    }

    pub(crate) fn answer_roll_call(&mut self, from: u16, number: u64) {
        self.notices.set_present(from, number);
    }

    pub(crate) fn record_presence(&mut self, from: u16, number: u64) {
        self.roll_calls.missing.remove(from);
        if self.roll_calls.missing.is_empty() {
            self.roll_calls.ended = number;
            self.start_roll_call();
        }
    }

    /// Returns the number of the last roll call that all shards have answered.
    pub(crate) fn ended_roll_call(&self) -> u64 {
        self.roll_calls.ended
    }
}
