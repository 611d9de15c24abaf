//! The case in which a tree of leaves may deliver a message twice or late: a leaf has changed its
//! hub. This follows from the protocol, in which a message has no id.

use std::ops::RangeInclusive;

use super::Cluster;
use super::process::ProcessId;
use crate::history::{Msg, Tick};

impl Cluster<'_> {
    /// Records that a leaf has reached a hub. The messages of its last connection may still be on
    /// their way, unless that hub can replace the connection.
    pub(super) fn record_way(&mut self, leaf: ProcessId, hub: ProcessId) {
        let host = self.processes[leaf].host;
        let Some((last_leaf, last_hub)) = self.last_hub_links[host].replace((leaf, hub)) else {
            return;
        };
        let is_other_member =
            hub != last_hub && self.plan.site(self.processes[hub].host).hosts.len() > 1;
        let has_other_name = leaf != last_leaf && !self.plan.hosts[host].has_cluster_name;
        if is_other_member || has_other_name {
            self.two_ways.push(self.unsettled_period());
        }
    }

    /// Returns the times of the messages that may be on their way between servers now.
    pub(super) fn unsettled_period(&self) -> RangeInclusive<Tick> {
        let calm = self.rests.iter().rfind(|rest| rest.is_calm);
        calm.map_or(0, |rest| rest.tick + 1)..=self.history.now()
    }

    /// Returns whether `msg` may arrive twice or late.
    pub(super) fn has_two_ways(&self, msg: &Msg) -> bool {
        self.two_ways
            .iter()
            .any(|period| period.contains(&msg.sent))
    }
}
