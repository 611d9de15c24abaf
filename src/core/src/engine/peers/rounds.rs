//! Lets the shards agree that no message is left between them, for a stop or for moves.
//!
//! A message may be forwarded from shard to shard, so empty lanes alone prove nothing. In each
//! *round*, every shard sends a report to all others. The report is behind all earlier messages in
//! the lane, and tells whether the shard has sent anything since its previous report. A shard
//! starts the next round when it has all reports of the present one. All shards therefore see the
//! same reports, and come to the same conclusion.

use std::mem;

use super::Peers;
use crate::engine::context::Context;
use crate::shard_set::ShardSet;

/// What a shard says in a round, or what any of several shards has said.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Whether the shard may have sent something since its previous report.
    pub(crate) is_active: bool,
    /// Whether the shard does not take part in moves, for example because it stops or has
    /// given up waiting.
    pub(crate) objects: bool,
}

/// Reports of one round.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    reported: ShardSet,
    all: Report,
}

/// Progress of the agreement.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    present: Round,
    /// A shard can be ahead by one round.
    next: Round,
    /// Number of requests that this shard has reported as unanswered.
    unanswered: u64,
    /// Number of records that this shard had sent at its last report. `None` before the first one.
    sent: Option<u64>,
}

impl Rounds {
    pub(super) fn count_unanswered(&mut self) {
        self.unanswered += 1;
    }

    fn record(&mut self, from: u16, report: Report) {
        let round = match self.present.reported.contains(from) {
            true => &mut self.next,
            false => &mut self.present,
        };
        round.reported.insert(from);
        round.all.is_active |= report.is_active;
        round.all.objects |= report.objects;
    }
}

impl Peers {
    /// Handles the report of shard `from`, which may have begun before this one.
    #[cold]
    pub(crate) fn record_report(&mut self, from: u16, report: Report) {
        self.rounds.record(from, report);
    }

    /// Returns whether this shard has made its report of the present round.
    pub(crate) fn has_reported(&self) -> bool {
        self.rounds.present.reported.contains(self.own)
    }

    /// Returns whether a shard has objected in the present round.
    pub(crate) fn has_objection(&self) -> bool {
        self.rounds.present.all.objects
    }

    /// Makes the report of the present round. It leaves with the next batches.
    ///
    /// If this is not its first report, the shard must have finished everything that it sends for
    /// the messages that it has received.
    pub(crate) fn report_round(&mut self, cx: &Context, objects: bool) {
        let sent = cx.stats.crossed_out + self.rounds.unanswered;
        let is_active = self.rounds.sent.replace(sent) != Some(sent);
        let report = Report { is_active, objects };
        self.rounds.record(self.own, report);
        self.notices.set_report(self.others, report);
    }

    /// Returns whether all reports of the present round have arrived, and this shard's have left.
    pub(crate) fn is_round_complete(&self) -> bool {
        self.rounds.present.reported == self.others | ShardSet::one(self.own)
            && !self.notices.has_reports()
    }

    /// Ends the present round if it is complete, and returns what any shard has said in it.
    pub(crate) fn end_round(&mut self) -> Option<Report> {
        self.is_round_complete().then(|| {
            let Rounds { present, next, .. } = &mut self.rounds;
            mem::replace(present, mem::take(next)).all
        })
    }

    /// Lets the next report count as a first one, because this shard handles input again.
    pub(crate) fn leave_rounds(&mut self) {
        self.rounds.sent = None;
    }
}
