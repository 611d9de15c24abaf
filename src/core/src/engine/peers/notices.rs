//! Notices that other shards have not got yet.
//!
//! A notice is a state and not an event. Only its latest value is kept, and it is added to the next
//! batch that leaves. A full lane therefore delays a notice, but cannot drop it.

use std::collections::BTreeMap;
use std::mem;

use super::{Notice, Report};
use crate::engine::connections::Lag;
use crate::engine::refs::{ConnRef, Origin};
use crate::engine::{Batch, Edge, Lane};
use crate::shard_set::ShardSet;

/// Unsent notices for one shard.
#[derive(Debug, Default)]
struct Unsent {
    batch_bytes: Option<usize>,
    congestion: Option<u64>,
    /// Report of the present round.
    report: Option<Report>,
    roll_call: Option<u64>,
    present: Option<u64>,
    /// Whether a subscriber lags, for each publisher.
    lags: BTreeMap<ConnRef, Lag>,
}

/// Unsent notices for all shards.
#[derive(Debug)]
pub(super) struct Notices {
    unsent: Vec<Unsent>,
    shards: ShardSet,
    /// Number of times that this shard's congestion has begun or ended.
    congestion_changes: u64,
    /// Shards whose interest lane has not yet carried the start of the present congestion.
    unwarned: ShardSet,
}

impl Notices {
    pub(super) fn new(shards: u16) -> Self {
        Notices {
            unsent: (0..shards).map(|_| Unsent::default()).collect(),
            shards: ShardSet::NONE,
            congestion_changes: 0,
            unwarned: ShardSet::NONE,
        }
    }

    /// Returns the shards for which there are notices.
    #[inline]
    pub(super) fn shards(&self) -> ShardSet {
        self.shards
    }

    fn of(&mut self, shard: u16) -> &mut Unsent {
        self.shards.insert(shard);
        &mut self.unsent[usize::from(shard)]
    }

    pub(super) fn set_batch_bytes(&mut self, to: u16, bytes: usize) {
        self.of(to).batch_bytes = Some(bytes);
    }

    pub(super) fn set_roll_call(&mut self, to: u16, number: u64) {
        self.of(to).roll_call = Some(number);
    }

    pub(super) fn set_present(&mut self, to: u16, number: u64) {
        self.of(to).present = Some(number);
    }

    pub(super) fn set_congestion(&mut self, others: ShardSet, is_congested: bool) {
        self.congestion_changes += 1;
        self.unwarned = if is_congested { others } else { ShardSet::NONE };
        for shard in others.iter() {
            self.of(shard).congestion = Some(self.congestion_changes);
        }
    }

    /// Pushes the start of a congestion into the interest lanes that have room. Returns whether it
    /// has pushed anything.
    ///
    /// # Cost
    /// Linear in the number of shards.
    #[inline]
    pub(super) fn push_warnings(&mut self, edge: &mut impl Edge) -> bool {
        let before = self.unwarned;
        for shard in before.iter() {
            if edge.room(shard, Lane::Interest) > 0 {
                let mut warning = Batch {
                    congestion_changes: self.congestion_changes,
                    ..Batch::default()
                };
                edge.push(shard, Lane::Interest, &mut warning);
                self.unwarned.remove(shard);
            }
        }
        self.unwarned != before
    }

    /// # Cost
    /// Linear in the number of shards.
    pub(super) fn set_report(&mut self, others: ShardSet, report: Report) {
        for shard in others.iter() {
            self.of(shard).report = Some(report);
        }
    }

    /// Returns whether some shard has not been sent the report of the present round.
    ///
    /// # Cost
    /// Linear in the number of shards.
    pub(super) fn has_reports(&self) -> bool {
        let has_report = |shard| self.unsent[usize::from(shard)].report.is_some();
        self.shards.iter().any(has_report)
    }

    pub(super) fn set_lag(&mut self, publisher: Origin, lag: Lag) {
        self.of(publisher.shard).lags.insert(publisher.conn, lag);
    }

    /// Encodes the notices for shard `to`, which then count as sent.
    ///
    /// # Cost
    /// Linear in the number of publishers. Each was charged for the message that caused its notice.
    pub(super) fn write(&mut self, to: u16, out: &mut Vec<u8>) {
        let unsent = mem::take(&mut self.unsent[usize::from(to)]);
        self.shards.remove(to);
        let lags = unsent
            .lags
            .into_iter()
            .map(|(conn, lag)| Notice::Lag(conn, lag));
        let size = unsent.batch_bytes.map(Notice::BatchSize);
        for notice in lags
            .chain(size)
            .chain(unsent.congestion.map(Notice::Congestion))
            .chain(unsent.report.map(Notice::Round))
            .chain(unsent.roll_call.map(Notice::RollCall))
            .chain(unsent.present.map(Notice::Present))
        {
            notice.write(out);
        }
    }
}
