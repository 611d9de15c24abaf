//! Removes receivers from a match result.
//!
//! Each receiver is in one list: the local subscriptions or remote patterns of the result, or the
//! local or remote members of a queue group. Its *position* is its index in that list.

use super::{MatchSet, Receiver, Target};
use crate::interest::hash::spread;
use crate::interest::subs::{Owner, SubId, is_behind_leaf};
use crate::meter::{Meter, MeteredVec, RECEIVER_WORK, VISIT_WORK};

impl MatchSet {
    /// Calls `visit` with the id and the position of each receiver.
    pub(in crate::interest) fn visit_positions(
        &self,
        meter: &mut Meter,
        mut visit: impl FnMut(SubId, usize),
    ) {
        meter.charge(self.targets() * VISIT_WORK);
        let groups = self.groups.walk(meter);
        for list in groups
            .iter()
            .map(|group| &group.members)
            .chain([&self.plain])
        {
            for (at, target) in list.walk(meter).iter().enumerate() {
                visit(target.sub, at);
            }
        }
        for (at, remote) in groups
            .iter()
            .flat_map(|group| group.remote.iter().enumerate())
        {
            visit(remote.sub, at);
        }
        for (at, &(sub, _)) in self.remote_patterns.iter().enumerate() {
            visit(sub, at);
        }
    }

    /// Searches for a receiver and removes it from the match result.
    pub(in crate::interest) fn remove(&mut self, receiver: &Receiver<'_>, meter: &mut Meter) {
        if let Some(at) = self.position_of(receiver, meter) {
            self.remove_at(receiver, at, meter);
            if let Owner::Shard { .. } = receiver.owner {
                self.update_shards(meter);
            }
        }
    }

    fn position_of(&self, receiver: &Receiver<'_>, meter: &mut Meter) -> Option<usize> {
        let is_it = |target: &Target| target.sub == receiver.sub;
        let is_local = matches!(receiver.owner, Owner::Conn(_));
        if receiver.queue.is_empty() {
            if is_local {
                return self.plain.position(meter, is_it);
            }
            meter.charge(self.remote_patterns.len() * VISIT_WORK);
            return self
                .remote_patterns
                .iter()
                .position(|&(sub, _)| sub == receiver.sub);
        }
        let group = &self.groups[self.find_group_of(receiver)?];
        if is_local {
            return group.members.position(meter, is_it);
        }
        meter.charge(group.remote.len() * VISIT_WORK);
        group
            .remote
            .iter()
            .position(|remote| remote.sub == receiver.sub)
    }

    /// Removes the receiver at position `at`, and its queue group if that becomes empty. Returns
    /// the receiver that has moved to this position.
    ///
    /// The sets of other shards may be too large until they are updated by
    /// [`set_literal_shards`](Self::set_literal_shards).
    pub(in crate::interest) fn remove_at(
        &mut self,
        receiver: &Receiver<'_>,
        at: usize,
        meter: &mut Meter,
    ) -> Option<SubId> {
        meter.charge(RECEIVER_WORK + receiver.queue.len());
        let is_local = matches!(receiver.owner, Owner::Conn(_));
        let group_at = (!receiver.queue.is_empty())
            .then(|| self.find_group_of(receiver))
            .flatten();
        let mut remove_target = |list: &mut MeteredVec<Target>| {
            let removed = list.swap_remove(at);
            debug_assert_eq!(removed.sub, receiver.sub, "the position is outdated");
            self.garbage += removed.prefix_len;
            list.get(at).map(|target| target.sub)
        };
        if receiver.queue.is_empty() {
            if is_local {
                return remove_target(&mut self.plain);
            }
            let (removed, _) = self.remote_patterns.swap_remove(at);
            debug_assert_eq!(removed, receiver.sub, "the position is outdated");
            return self.remote_patterns.get(at).map(|&(sub, _)| sub);
        }
        let group_at = group_at?;
        let group = &mut self.groups[group_at];
        let moved = if is_local {
            group.leaf_members -= u32::from(is_behind_leaf(receiver.sid));
            remove_target(&mut group.members)
        } else {
            let removed = group.remote.swap_remove(at);
            group.remote_weight = group.remote_weight.saturating_sub(removed.weight);
            group.only_remote_shard.take_if(|_| group.remote.is_empty());
            group.remote.get(at).map(|remote| remote.sub)
        };
        self.members -= 1;
        if group.members.is_empty() && group.remote.is_empty() {
            self.remove_group(group_at);
        }
        moved
    }

    /// Removes a queue group that has lost its last member.
    fn remove_group(&mut self, at: usize) {
        let (removed, last) = (at as u32, self.groups.len() as u32 - 1);
        let hash_of = |at: u32| spread(self.groups[at as usize].queue_hash());
        if let Some(index) = &mut self.group_index {
            index.remove(hash_of(removed), |key| key.at == removed);
            // The last group takes the place of the removed one.
            if let Some(moved) = index.find_mut(hash_of(last), |key| key.at == last) {
                moved.at = removed;
            }
        }
        self.groups.swap_remove(at);
    }
}
