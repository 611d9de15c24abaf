//! What every part of the engine may use: the time, the options, the log, the counters and the
//! schedule.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::flow_sample::FlowSample;
use super::interface::log::Log;
use super::interface::snapshot::ShardStats;
use super::schedule::{Jobs, Quota, ReadyQueue};
use super::subject_sample::SubjectSample;
use super::{EngineConfig, Mutant, Setup};
use crate::interest::AccountId;
use crate::interest::Interest;
use crate::mqtt::Packets;
use crate::time::Time;

/// Surroundings of the current turn. No connection, subscription or lane is reachable from here.
#[derive(Debug)]
pub(crate) struct Context {
    /// Index of this shard.
    pub(crate) shard: u16,
    /// Whether this shard owns the routes to other servers. It then has no clients.
    pub(crate) is_cluster_shard: bool,
    pub(crate) now: Time,
    pub(crate) config: Arc<EngineConfig>,
    pub(crate) log: Log,
    pub(crate) stats: ShardStats,
    pub(crate) subjects: SubjectSample,
    pub(crate) flows: FlowSample,
    pub(crate) quota: Quota,
    pub(crate) ready: ReadyQueue,
    pub(crate) jobs: Jobs,
    /// Buffer for the packets of a session. It is empty between two calls.
    pub(crate) device_packets: Packets,
    /// Buffer for the reply subject and the header lines of the message of a device.
    pub(crate) device_texts: Vec<u8>,
    /// Accounts in which a session has found all of its streams.
    pub(crate) accounts_with_mqtt_streams: BTreeSet<AccountId>,
    #[cfg(debug_assertions)]
    pub(crate) mutant: Option<Mutant>,
}

impl Context {
    pub(crate) fn new(setup: &Setup, now: Time) -> Self {
        let mut cx = Context {
            shard: setup.shard,
            is_cluster_shard: setup.cluster_shard == Some(setup.shard),
            now,
            config: Arc::clone(&setup.config),
            log: Log::new(Arc::clone(&setup.config)),
            stats: ShardStats::default(),
            subjects: SubjectSample::new(setup.config.samples_subjects, 0, now),
            flows: FlowSample::new(setup.seed),
            quota: Quota::new(setup.config.limits.turn_work),
            ready: ReadyQueue::default(),
            jobs: Jobs::default(),
            device_packets: Packets::default(),
            device_texts: Vec::new(),
            accounts_with_mqtt_streams: BTreeSet::new(),
            #[cfg(debug_assertions)]
            mutant: None,
        };
        cx.plan_next_pick();
        cx
    }

    /// Decides when the next delivery is added to the [traffic sample](crate::engine::flow_sample),
    /// if ever.
    pub(crate) fn plan_next_pick(&mut self) {
        // Routes never move, so nobody asks their shard for a sample.
        let samples = self.config.moves_connections && !self.is_cluster_shard;
        let gap = samples.then(|| self.flows.next_gap());
        self.quota.pick_after(gap);
    }

    /// Returns whether a simulation has injected the fault `rule`.
    #[inline]
    pub(crate) fn is_mutant(&self, rule: Mutant) -> bool {
        #[cfg(debug_assertions)]
        return self.mutant == Some(rule);
        #[cfg(not(debug_assertions))]
        {
            let _ = rule;
            false
        }
    }

    /// Adds the [series](crate::engine::deliver::Feed) that was received last to the sample of
    /// subjects.
    #[cold]
    #[inline(never)]
    pub(crate) fn pick_subject(&mut self, subject: (AccountId, &[u8]), messages: u64, bytes: u64) {
        let (series, received) = ((messages, bytes), self.stats.in_msgs);
        self.subjects
            .pick(&mut self.quota, subject, series, received, self.now);
    }

    /// Charges the work that `interest` has done since the last call.
    #[inline]
    pub(crate) fn charge_interest(&mut self, interest: &mut Interest) {
        self.quota.charge(interest.take_work());
    }
}
