//! Chooses the member of a queue group that receives a message.
//!
//! All members on all shards have the same chance, except for those of a publisher whose `echo`
//! option is off.

use super::fanout::{Fanout, Outgoing};
use crate::interest::{ConnKey, Group, Target};
use crate::meter::{CHOICE_WORK, Meter, SKIP_WORK, VISIT_WORK, count_steps};
use crate::rng::Rng;
use crate::shard_set::ShardSet;

/// Maximum number of random draws that may hit an excluded member before the group is searched.
const DRAWS_MAX: usize = 32;

/// Picks a random member of a queue group that does not belong to the connection `excluded`.
/// Returns `None` if there is no such member.
///
/// The result is an index into the local members, followed by `remote` members on other shards.
#[inline]
pub(super) fn pick_member(
    group: &Group,
    remote: usize,
    excluded: Option<ConnKey>,
    rng: &mut Rng,
    meter: &mut Meter,
) -> Option<usize> {
    let all = group.members.len() + remote;
    match excluded {
        None => (all > 0).then(|| rng.below(all)),
        Some(own) => pick_other_member(group, remote, own, rng, meter),
    }
}

/// Implements [`pick_member`] for a publisher whose `echo` option is off.
///
/// The group is searched only if almost all of its members belong to the connection `own`.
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

/// Returns the shard of the member with the index `pick` among the members on other shards.
#[inline]
pub(super) fn remote_shard(group: &Group, pick: usize, meter: &mut Meter) -> Option<u16> {
    group.only_remote_shard().or_else(|| {
        meter.charge(group.remote.len() * VISIT_WORK);
        group.pick_remote(pick, ShardSet::NONE)
    })
}

impl Fanout<'_> {
    /// Delivers a message to a random local member of a queue group. Members that cannot receive it
    /// are skipped. Returns `false` if no member can.
    #[inline(never)]
    pub(super) fn send_to_member(&mut self, group: &Group, outgoing: &mut Outgoing<'_>) -> bool {
        let meter = &mut self.tally.meter;
        meter.charge(CHOICE_WORK);
        let Some(mut at) = pick_member(group, 0, self.no_echo_to, self.rng, meter) else {
            return false;
        };
        let members = &group.members;
        for _ in 0..members.len() {
            if self.enqueue_with_subject(&members[at], outgoing) {
                return true;
            }
            count_steps(1);
            self.tally.meter.charge(SKIP_WORK);
            at = if at + 1 < members.len() { at + 1 } else { 0 };
        }
        false
    }

    /// Chooses a random queue group member on any shard. Delivers the message if the member is
    /// local, and otherwise returns its shard.
    #[inline]
    pub(super) fn choose_member(
        &mut self,
        group: &Group,
        outgoing: &mut Outgoing<'_>,
    ) -> Option<u16> {
        let excluded = self.no_echo_to.filter(|_| self.excludes_own_members);
        let remote = group.remote_weight as usize;
        let pick = pick_member(group, remote, excluded, self.rng, &mut self.tally.meter)?;
        let pick = match pick.checked_sub(group.members.len()) {
            Some(pick) => pick,
            None if self.deferred.defers_groups => {
                self.deferred.groups.push(group.name_hash);
                return None;
            }
            None if self.send_to_member(group, outgoing) => return None,
            None => self.rng.below(remote),
        };
        remote_shard(group, pick, &mut self.tally.meter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interest::{ConnSubs, Interest, MatchHint};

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
                crate::interest::AccountId::DEFAULT,
                ConnKey(key),
                subs,
                b"a",
                Some(b"q"),
                sid.as_bytes(),
            );
            result.expect("a valid subject");
        }
        let found = interest.match_subject(
            crate::interest::AccountId::DEFAULT,
            b"a",
            &mut MatchHint::default(),
        );
        let group = &interest.matched(found).0.groups[0];
        let (mut rng, mut meter) = (Rng::new(7), Meter::default());
        let mut counts = vec![0; 2 + remote];
        for _ in 0..PICKS {
            let at = pick_member(group, remote, Some(OWN), &mut rng, &mut meter).expect("a member");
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
