//! The two cases in which a tree of leaves may deliver a message twice or late.
//!
//! Both follow from the protocol. A message has no id, and `LMSG` cannot leave out the
//! subscriptions outside of queue groups.

use super::Cluster;
use super::process::ProcessId;
use super::promises::has_ended;
use crate::history::{Msg, Sub};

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
            let calm = self.rests.iter().rfind(|rest| rest.is_calm);
            self.two_ways
                .push(calm.map_or(0, |rest| rest.tick + 1)..=self.history.now());
        }
    }

    /// Returns whether `msg` may reach `sub` twice or late.
    pub(super) fn has_two_ways(&self, sub: &Sub, msg: &Msg) -> bool {
        self.two_ways
            .iter()
            .any(|period| period.contains(&msg.sent))
            || self.may_be_passed_on(sub, msg)
    }

    /// Returns whether `msg` may cross a leaf connection for a queue group that has lost a member,
    /// while the sender does not know the plain subscription `sub` yet.
    fn may_be_passed_on(&self, sub: &Sub, msg: &Msg) -> bool {
        let [from, to] =
            [msg.conn, sub.conn].map(|conn| self.processes[self.conn_processes[conn]].host);
        let history = &self.history;
        let mut members = history
            .subs
            .iter()
            .filter(|it| it.queue.is_some() && it.pattern == msg.subject)
            .peekable();
        if self.plan.is_same_site(from, to) || sub.queue.is_some() || members.peek().is_none() {
            return false;
        }
        let start = self
            .rests
            .iter()
            .rfind(|it| it.is_calm && it.tick < msg.sent);
        let end = self
            .rests
            .iter()
            .find(|it| it.is_calm && it.tick >= msg.sent);
        start.zip(end).is_none_or(|(start, end)| {
            let is_new = sub.sent > start.tick
                || self.plan.path(start, from, to) != self.plan.path(end, from, to);
            let leaves =
                |it| has_ended(history, it, end.tick) && !has_ended(history, it, start.tick);
            is_new && (start.servers != end.servers || members.any(leaves))
        })
    }
}
