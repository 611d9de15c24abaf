//! When the servers were healthy, and which of them could reach each other.

use gnatsd_streams::interface::Nanos;

use crate::history::cluster::world::World;
use crate::members::Members;
use crate::server::{MILLISECOND, SECOND};

/// Time after which a new or healed route has passed on all subscriptions.
const LINK_TIME: Nanos = SECOND;
/// Time in which healthy servers store a marker.
const MARKER_TIME: Nanos = 200 * MILLISECOND;

/// The record of the faults. A *calm* lasts from a recovery of all servers to the next fault.
#[derive(Default)]
pub(super) struct Health {
    /// The start and the end of each calm. The present one ends at `Nanos::MAX`.
    calms: Vec<(Nanos, Nanos)>,
    /// For each two members, the time from which they count as linked, or `None` if they are not.
    linked_from: [[Option<Nanos>; 3]; 3],
    /// The time from which each replica counts as working, or `None` if one does not work.
    whole_from: Option<Nanos>,
}

impl Health {
    pub(super) fn begin_calm(&mut self, members: &Members) {
        let now = members.now();
        for from in self
            .linked_from
            .as_flattened_mut()
            .iter_mut()
            .chain([&mut self.whole_from])
        {
            *from = Some(from.unwrap_or(now).min(now));
        }
        self.calms.push((now, Nanos::MAX));
    }

    pub(super) fn end_calm(&mut self, now: Nanos) {
        if let Some((_, end)) = self.calms.last_mut() {
            *end = now.min(*end);
        }
    }

    /// Records the present partitions, and the members that hang or have ended.
    pub(super) fn observe(&mut self, members: &Members) {
        let now = members.now();
        if self.calm_until(now) > now {
            return;
        }
        let update = |from: &mut Option<Nanos>, holds: bool| {
            *from = holds.then(|| from.unwrap_or(now + LINK_TIME));
        };
        let mut is_whole = (members.machines.iter()).all(|it| {
            !it.is_leaving && it.paused_until.max(it.disk_busy_until) < now + 10 * MILLISECOND
        });
        for one in members.all() {
            for other in 0..=one {
                let are_linked = members.hosts.are_linked(one, other);
                update(&mut self.linked_from[one][other], are_linked);
                is_whole &= are_linked;
            }
        }
        update(&mut self.whole_from, is_whole);
    }

    /// Returns whether no partition and no hanging shard has lain between two members since a time.
    pub(super) fn are_linked(&self, one: usize, other: usize, since: Nanos) -> bool {
        self.linked_from[one.max(other)][one.min(other)].is_some_and(|from| from <= since)
    }

    /// Returns the end of the calm at `time`, or `time` itself if there was a fault then.
    pub(super) fn calm_until(&self, time: Nanos) -> Nanos {
        let calm = self.calms.iter().find(|it| (it.0..it.1).contains(&time));
        calm.map_or(time, |it| it.1)
    }

    /// Returns the first time from `time` on that a calm of some `length` follows.
    pub(super) fn next_calm(&self, time: Nanos, length: Nanos) -> Option<Nanos> {
        let mut rests = self.calms.iter().map(|it| (it.0.max(time), it.1));
        rests.find(|it| it.0 + length <= it.1).map(|it| it.0)
    }
}

/// The time in which a marker is on its way to the disks of `$MQTT_out`. No consumer repeats a
/// retained copy, or a delivery for an unsubscribed filter. If its marker is lost, so is its
/// PUBREL.
pub(super) struct MarkerRisk {
    pub(super) ends_at: Nanos,
    leader: Option<usize>,
}

impl MarkerRisk {
    pub(super) fn new(world: &World) -> Self {
        Self {
            ends_at: world.members.now() + MARKER_TIME,
            leader: Self::leader(world),
        }
    }

    fn leader(world: &World) -> Option<usize> {
        world
            .members
            .all()
            .find(|it| world.serves(*it, "$MQTT_out"))
    }

    /// Returns whether a replica has failed in that time, or the stream has not kept one leader.
    pub(super) fn has_struck(&self, world: &World, health: &Health) -> bool {
        health
            .whole_from
            .is_none_or(|from| from > self.ends_at - MARKER_TIME)
            || self.leader.is_none()
            || self.leader != Self::leader(world)
    }
}
