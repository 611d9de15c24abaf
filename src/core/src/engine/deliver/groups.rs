//! Chooses the member of a queue group that receives a message.
//!
//! All members on all shards have the same chance, except for those of a publisher whose `echo`
//! option is off. Members behind leaf connections are only chosen if there are no others.

use crate::interest::{ConnKey, Group, Target};
use crate::meter::{Meter, SKIP_WORK, VISIT_WORK, count_steps};
use crate::rng::Rng;
use crate::shard_set::ShardSet;

/// Most random draws that may hit an excluded member before the group is searched.
pub(super) const DRAWS_MAX: usize = 32;

/// Members of a group that may be chosen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Among {
    /// Whether those on this shard may.
    pub(super) is_here: bool,
    /// Connection on this shard whose members may not.
    pub(super) excluded: Option<ConnKey>,
    /// Other shards whose members may not.
    pub(super) skipped: ShardSet,
}

impl Among {
    #[inline(always)]
    pub(super) fn this_shard(excluded: Option<ConnKey>) -> Self {
        Among {
            is_here: true,
            excluded,
            skipped: ShardSet::ALL,
        }
    }
}

/// Chosen member of a queue group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Member {
    /// The member at this position among those on this shard.
    Here(usize),
    /// A member on another shard, which chooses it.
    OnShard(u16),
}

/// Chooses a random member of `group`. Returns `None` if none may be chosen.
#[inline(always)]
pub(super) fn choose_member(
    group: &Group,
    among: Among,
    rng: &mut Rng,
    meter: &mut Meter,
) -> Option<Member> {
    let remote = match among.skipped {
        ShardSet::ALL => 0,
        ShardSet::NONE => group.remote_weight as usize,
        skipped => {
            meter.charge(group.remote.len() * VISIT_WORK);
            group
                .untried(skipped)
                .map(|remote| remote.weight as usize)
                .sum()
        }
    };
    let here = if among.is_here {
        group.members.len()
    } else {
        0
    };
    let pick = match among.excluded.filter(|_| among.is_here) {
        None => (here + remote > 0).then(|| rng.below(here + remote)),
        Some(own) => pick_other_member(group, remote, own, rng, meter),
    };
    let Some(pick) = pick else {
        return shard_of_leaf_members(group, among.skipped, meter);
    };
    if pick < here {
        return Some(Member::Here(pick));
    }
    let shard = group.only_remote_shard().or_else(|| {
        meter.charge(group.remote.len() * VISIT_WORK);
        group.pick_remote(pick - here, among.skipped)
    });
    shard.map(Member::OnShard)
}

/// Returns the shard for servers if it has members behind leaf connections. They have no weight.
#[cold]
fn shard_of_leaf_members(group: &Group, skipped: ShardSet, meter: &mut Meter) -> Option<Member> {
    meter.charge(group.remote.len() * VISIT_WORK);
    group
        .untried(skipped)
        .next()
        .map(|remote| Member::OnShard(remote.shard))
}

/// Returns a random index into the members on this shard, followed by `remote` others. Members of
/// the connection `own` are left out. The group is searched only if almost all members are its own.
#[inline(never)]
fn pick_other_member(
    group: &Group,
    remote: usize,
    own: ConnKey,
    rng: &mut Rng,
    meter: &mut Meter,
) -> Option<usize> {
    let (members, local) = (&group.members, group.members.len());
    let is_other = |member: &Target| member.conn != own;
    for _ in 0..DRAWS_MAX.min(local + remote) {
        count_steps(1);
        meter.charge(SKIP_WORK);
        let at = rng.below(local + remote);
        if members.get(at).is_none_or(is_other) {
            return Some(at);
        }
    }
    let others = members.walk(meter).iter().filter(|m| is_other(m)).count();
    let pick = rng.below(others + remote);
    if pick >= others {
        return (remote > 0).then(|| local + pick - others);
    }
    let mut passed = 0;
    members.position(meter, |member| {
        passed += usize::from(is_other(member));
        passed > pick
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interest::{AccountId, ConnSubs, Interest, MatchHint};

    const OWN: ConnKey = ConnKey(0);
    const PICKS: usize = 6000;

    /// Picks members of a group whose first two belong to other connections than [`OWN`]. Returns
    /// how often these two and the remote members were picked, and the work of an average pick.
    fn count_picks(own: usize, remote: usize) -> (Vec<usize>, usize) {
        let mut interest = Interest::new(1);
        let mut subs = [0; 3].map(|_| ConnSubs::default());
        let keys = [1, 2].into_iter().chain(std::iter::repeat_n(OWN.0, own));
        for (sid, key) in keys.enumerate() {
            let (subs, sid) = (&mut subs[key as usize], sid.to_string());
            let result = interest.subscribe(
                AccountId::DEFAULT,
                ConnKey(key),
                subs,
                b"a",
                Some(b"q"),
                sid.as_bytes(),
            );
            result.expect("a valid subject");
        }
        let found = interest.match_subject(AccountId::DEFAULT, b"a", &mut MatchHint::default());
        let group = &interest.matched(found).0.groups[0];
        let (mut rng, mut meter) = (Rng::new(7), Meter::default());
        let mut counts = vec![0; 2 + remote];
        for _ in 0..PICKS {
            let at = pick_other_member(group, remote, OWN, &mut rng, &mut meter).expect("a member");
            let member = group.members.get(at);
            assert!(member.is_none_or(|member| member.conn != OWN));
            counts[member.map_or_else(|| at - own, |member| member.conn.0 as usize - 1)] += 1;
        }
        (counts, meter.work() / PICKS)
    }

    #[test]
    fn members_of_others_have_equal_chances() {
        for (own, remote) in [(0, 0), (1, 0), (1, 1), (50, 0), (1000, 0), (1000, 2)] {
            let (counts, _) = count_picks(own, remote);
            let share = PICKS / counts.len();
            let is_even = counts
                .iter()
                .all(|count| count.abs_diff(share) < share / 10);
            assert!(is_even, "{own} own, {remote} remote: {counts:?}");
        }
    }

    #[test]
    fn group_is_not_searched_if_others_have_a_fair_part_of_it() {
        let (_, work) = count_picks(3000, 3000);
        assert!(work < 3 * SKIP_WORK, "{work}");
    }
}
