//! Reserves room in the lanes before an operation has any effect (rule K1), and asks for a wake-up
//! if there is none (rule K5).

use std::mem;

use super::Peers;
use super::send::INTEREST_BATCH_BYTES;
use crate::engine::context::Context;
use crate::engine::{Edge, Lane, Mutant};
use crate::interest::Interest;
use crate::shard_set::ShardSet;

/// What an operation will send to other shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Needs {
    /// Shards that may get its message.
    pub(crate) message: ShardSet,
    /// Whether it begins or ends the interest of this shard in a subject.
    pub(crate) announcement: bool,
    /// Whether it is the SUB of a client, which the shard for routes must learn about.
    pub(crate) subscription: bool,
}

/// Lane that an operation must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FullLane {
    pub(crate) shard: u16,
    pub(crate) lane: Lane,
}

impl Peers {
    /// Makes sure that all lanes that an operation needs have room. The room stays reserved until
    /// the next [`send`](Self::send), so the operation must use it before that.
    ///
    /// # Errors
    /// Returns a full lane. The operation must then have no effect, because it is tried again.
    #[inline(always)]
    pub(crate) fn reserve(
        &mut self,
        cx: &Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        needs: Needs,
    ) -> Result<(), FullLane> {
        let taken = || self.tickets.contended(Lane::Data) | self.congested;
        let is_sure = !needs.announcement
            && (!needs.subscription || self.cluster_shard.is_none())
            && (needs.message.is_empty()
                || needs
                    .message
                    .without(self.outbound.open().without(taken()))
                    .is_empty());
        match is_sure {
            true => Ok(()),
            false => self.check_lanes(cx, interest, edge, needs),
        }
    }

    /// Returns whether the [own lane](super::delayed) has room.
    #[inline]
    pub(crate) fn has_own_room(&self) -> bool {
        self.delayed.has_room()
    }

    /// Admits an operation that can leave records in the [own lane](super::delayed).
    ///
    /// # Errors
    /// Returns that lane if it is full, or if other connections wait for it.
    pub(crate) fn reserve_own(&self, cx: &Context) -> Result<(), FullLane> {
        let (shard, lane) = (self.own, Lane::Data);
        let is_free = self.has_own_room() && !self.tickets.contended(lane).contains(shard);
        match is_free || cx.is_mutant(Mutant::UnlimitedOwnLane) {
            true => Ok(()),
            false => Err(FullLane { shard, lane }),
        }
    }

    #[inline(never)]
    fn check_lanes(
        &mut self,
        cx: &Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        mut needs: Needs,
    ) -> Result<(), FullLane> {
        // Sending uses up room in all lanes, so no check may precede it.
        let has_removals = needs.subscription && !self.add_client_changes(interest, edge);
        if has_removals || needs.announcement && interest.outgoing_size() >= INTEREST_BATCH_BYTES {
            self.send(cx, interest, edge);
        }
        let is_checked = !cx.is_mutant(Mutant::NoCredits);
        if needs.announcement && is_checked {
            self.check_each(interest, edge, self.others, Lane::Interest)?;
        }
        if let Some(shard) = self.cluster_shard.filter(|_| needs.subscription) {
            if !self.add_client_changes(interest, edge) {
                let lane = Lane::Data;
                return Err(FullLane { shard, lane });
            }
            needs.message.insert(shard);
        }
        match is_checked {
            true => self.check_each(interest, edge, needs.message, Lane::Data),
            false => Ok(()),
        }
    }

    /// Checks the lanes of one kind to `shards`. Room in a lane is for those that already wait.
    #[inline]
    fn check_each(
        &mut self,
        interest: &Interest,
        edge: &mut impl Edge,
        shards: ShardSet,
        lane: Lane,
    ) -> Result<(), FullLane> {
        let taken = self.tickets.contended(lane);
        for shard in shards.iter() {
            if taken.contains(shard)
                || !self.has_room_for_client(interest, edge, FullLane { shard, lane })
            {
                return Err(FullLane { shard, lane });
            }
        }
        Ok(())
    }

    /// Returns whether a lane has room for the operation of a client.
    #[inline]
    pub(super) fn has_room_for_client(
        &self,
        interest: &Interest,
        edge: &mut impl Edge,
        FullLane { shard, lane }: FullLane,
    ) -> bool {
        match lane {
            Lane::Data if shard == self.own => self.has_own_room(),
            Lane::Data => !self.congested.contains(shard) && self.outbound.has_room(edge, shard),
            Lane::Interest => interest.outgoing_len() > 0 || edge.room(shard, lane) > 0,
        }
    }

    /// Requests a wake-up for each full lane that this shard waits for. Call this when no more
    /// batches are pushed in the turn.
    ///
    /// Returns `true` if one of them already has room, so that the shard must not sleep. The lanes
    /// that connections wait for count only if the shard `serves_input`.
    #[inline]
    pub(crate) fn request_room(
        &mut self,
        cx: &Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        serves_input: bool,
    ) -> bool {
        let waits_for_own = self.tickets.contended(Lane::Data).contains(self.own);
        waits_for_own && serves_input && self.has_own_room()
            || !self.others.is_empty()
                && !cx.is_mutant(Mutant::NoRoomWake)
                && self.request_each(interest, edge, serves_input)
    }

    fn request_each(
        &mut self,
        interest: &mut Interest,
        edge: &mut impl Edge,
        serves_input: bool,
    ) -> bool {
        let contended = |lane| match serves_input {
            true => self.tickets.contended(lane),
            false => ShardSet::NONE,
        };
        // A congested shard sends a notice when it is ready.
        let mut data = (contended(Lane::Data) & self.others).without(self.congested);
        data |= self.delayed.shards() | self.notices.shards();
        if let Some(shard) = self.cluster_shard
            && interest
                .client_changes()
                .is_some_and(|changes| !changes.is_empty())
        {
            data.insert(shard);
        }
        let mut has_room = false;
        for (lane, wanted) in [
            (Lane::Interest, contended(Lane::Interest)),
            (Lane::Data, data),
        ] {
            for shard in wanted.iter() {
                has_room |= edge.ask_room(shard, lane) > 0;
            }
            // A request stays active until this shard has seen the room, and it keeps the shard
            // awake. Check the requests that are no longer needed once more to end them.
            let requests = &mut self.room_requests[lane.index()];
            for shard in mem::replace(requests, wanted).without(wanted).iter() {
                if edge.room(shard, lane) == 0 {
                    requests.insert(shard);
                }
            }
        }
        if interest.pending_changes() > 0 {
            // Removals are always sent to all shards at once.
            let (lane, mut can_tell) = (Lane::Interest, true);
            for shard in self.others.iter() {
                can_tell &= edge.room(shard, lane) > 0 || edge.ask_room(shard, lane) > 0;
            }
            self.room_requests[lane.index()] = self.others;
            has_room |= can_tell;
        }
        has_room
    }

    /// Returns the shards that were asked for a wake-up when a lane of this kind has room.
    #[cfg(test)]
    pub(crate) fn room_requests(&self, lane: Lane) -> ShardSet {
        self.room_requests[lane.index()]
    }
}
