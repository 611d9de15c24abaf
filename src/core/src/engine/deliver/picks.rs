//! Adds a delivery to the [traffic sample](crate::engine::flow_sample).

use crate::engine::Flow;
use crate::engine::parts::Parts;
use crate::engine::refs::Origin;
use crate::interest::Receivers;

/// Maximum number of subscribers that are recorded for one sampled delivery.
const RECEIVERS_MAX: usize = 8;

/// Picks the message of `origin` if the shard has done enough work since the last pick.
#[inline(always)]
pub(super) fn pick_if_due(parts: &mut Parts, origin: Origin, found: Receivers) {
    if parts.cx.quota.is_pick_due() {
        pick(parts, origin, found);
    }
}

/// # Cost
/// Visits at most [`RECEIVERS_MAX`] subscribers.
#[cold]
#[inline(never)]
fn pick(parts: &mut Parts, origin: Origin, found: Receivers) {
    let Parts {
        cx,
        connections,
        interest,
        ..
    } = parts;
    let mut keys = [None; RECEIVERS_MAX];
    match found {
        Receivers::One(sub) => keys[0] = Some(interest.sub(sub).conn()),
        Receivers::Shards(_) | Receivers::Pattern(..) => {}
        Receivers::Set(found) => {
            let (set, rng) = (interest.matched(found).0, cx.flows.rng());
            // Each plain subscription gets as many messages as a whole queue group.
            let lists = set.plain.len() + set.groups.len();
            for key in keys.iter_mut().take(set.receivers()) {
                let at = rng.below(lists.max(1));
                let group = at.checked_sub(set.plain.len());
                let target = match group.and_then(|at| set.groups.get(at)) {
                    Some(group) => group.members.get(rng.below(group.members.len().max(1))),
                    None => set.plain.get(at),
                };
                *key = target.map(|target| target.conn);
            }
        }
    }
    let work = cx.flows.interval_work() + cx.quota.work_since_pick_was_due();
    let (from, count) = (origin.member(), keys.iter().flatten().count());
    let receivers = keys.iter().flatten().map(|&key| {
        let (shard, conn) = (cx.shard, connections[key].id());
        Some(Origin { shard, conn }.member())
    });
    let work = (work / count.max(1)) as u64;
    let all = receivers.chain((count == 0).then_some(None));
    cx.flows.add(all.map(|to| Flow { from, to, work }));
    cx.plan_next_pick();
}
