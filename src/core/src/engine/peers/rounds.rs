//! Lets stopping shards agree that no message is left between them.
//!
//! A message may be forwarded from shard to shard, so empty lanes alone prove nothing. In each
//! *round*, every shard sends a report to all others. The report is behind all earlier messages in
//! the lane, and tells whether the shard has sent any message since its previous report. A shard
//! starts the next round when it has all reports of the present one. The deliveries end after a
//! round in which no shard had sent anything.

use std::mem;

use super::{Notice, Peers};
use crate::engine::context::Context;
use crate::engine::{Edge, Mutant};
use crate::shard_set::ShardSet;

/// Reports of the other shards in one round.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    reported: ShardSet,
    has_messages: bool,
}

/// Progress of the agreement.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    present: Round,
    /// A shard can be ahead by one round.
    next: Round,
    /// Shards that have this shard's report of the present round.
    told: ShardSet,
    /// Number of forwarded messages at the start of the present round. `None` before the first one.
    forwarded: Option<u64>,
    /// Whether this shard has sent no message since its report of the previous round.
    was_silent: bool,
}

impl Peers {
    /// Handles the report of shard `from`, which may stop before this one does.
    #[cold]
    pub(crate) fn record_stop_report(&mut self, from: u16, has_messages: bool) {
        let Rounds { present, next, .. } = &mut self.rounds;
        let round = if present.reported.contains(from) {
            next
        } else {
            present
        };
        round.reported.insert(from);
        round.has_messages |= has_messages;
    }

    /// Sends this round's reports, and starts the next round once all others have arrived. Returns
    /// `true` when no messages are left.
    ///
    /// The caller must have finished everything that this shard sends for an earlier message.
    pub(crate) fn exchange_stop_reports(&mut self, cx: &Context, edge: &mut impl Edge) -> bool {
        if self.others.is_empty() || cx.is_mutant(Mutant::HastyStop) {
            return true;
        }
        let rounds = &mut self.rounds;
        let forwarded = rounds.forwarded.get_or_insert(cx.stats.rechosen);
        if rounds.told == self.others && rounds.present.reported == self.others {
            if rounds.was_silent && !rounds.present.has_messages
                || cx.is_mutant(Mutant::SingleRound)
            {
                return true;
            }
            rounds.was_silent = mem::replace(forwarded, cx.stats.rechosen) == cx.stats.rechosen;
            (rounds.present, rounds.told) = (mem::take(&mut rounds.next), ShardSet::NONE);
        }
        for shard in self.others.without(rounds.told).iter() {
            if self.outbound.has_room(edge, shard) {
                rounds.told.insert(shard);
                let report = Notice::StopReport(!rounds.was_silent);
                self.outbound.push_records(shard, |out| report.write(out));
            }
        }
        false
    }
}
