//! When one voter may go on without the others, and without a rescue.
//!
//! Each of two voters has all that is committed, unless its log promotes a learner. The other voter
//! may know that this promotion is committed, and can then commit with the learner alone. The
//! learner is therefore *barred* first: it retires, unless it has learned of its vote. Each entry
//! that could be committed with its help tells it of that vote.
//!
//! In a larger group, the voter needs [stop records](crate::catalogue::Profile::stop). Each one
//! counts like a vote in an election, which its member cannot take back.

use crate::catalogue::entry::LogEnd;
use crate::consensus::Position;
use crate::interface::Member;

/// What the catalogue must say next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The learner with this member and id is barred.
    Bar((Member, u64)),
    /// The last voter starts a new era.
    Appoint,
}

/// Returns whether the voters that a replica knows have no majority without those that are gone.
pub(super) fn lacks_majority(own: &Position, is_gone: impl Fn(&Member) -> bool) -> bool {
    let gone = own.voters.iter().filter(|it| is_gone(&it.0)).count();
    gone > 0 && 2 * gone >= own.voters.len()
}

/// Returns whether the logs of stopped replicas prove that `own` has all that was committed.
pub(super) fn is_complete(own: &Position, ends: &[LogEnd]) -> bool {
    let is_contained = |replica: &&u64| {
        **replica == own.replica
            || ends
                .iter()
                .any(|it| it.replica == **replica && (it.term, it.index) <= (own.term, own.index))
    };
    let voters = Vec::from_iter(own.voters.iter().map(|it| it.1));
    // Others may know that a later membership is committed, so each one must have its majority.
    let mut memberships = own.later_voters.iter().chain([&voters]);
    own.is_voter && memberships.all(|it| 2 * it.iter().filter(is_contained).count() > it.len())
}

/// Returns the step that is due if the replica `own` has lost its only fellow voter.
///
/// `all` are the stranded replicas. `is_gone` tells whether a member is absent and not wanted.
pub(super) fn next(
    own: &Position,
    all: &[(Position, Member)],
    barred: Option<&(Member, u64)>,
    is_gone: impl Fn(&Member) -> bool,
) -> Option<Step> {
    let has_retired = |(member, replica): &(Member, u64)| {
        all.iter()
            .any(|it| it.1 == *member && it.0.replica != *replica)
    };
    let fellow = own.voters.iter().find(|it| it.1 != own.replica)?;
    let is_last = own.is_voter
        && own.voters.len() == 2
        && own.later_voters.iter().all(|it| it.contains(&own.replica))
        && (has_retired(fellow) || is_gone(&fellow.0));
    let is_harmless = |replica: u64| {
        [own.replica, fellow.1].contains(&replica)
            || barred.is_some_and(|it| it.1 == replica && has_retired(it))
    };
    let larger = own.later_voters.iter().filter(|it| it.len() > 2);
    match larger.flatten().find(|it| !is_harmless(**it)) {
        _ if !is_last => None,
        None => Some(Step::Appoint),
        // A learner that knows of its vote campaigns.
        Some(promoted) => all
            .iter()
            .find(|it| it.0.replica == *promoted && !it.0.is_voter)
            .map(|it| (it.1.clone(), *promoted))
            .filter(|it| barred != Some(it))
            .map(Step::Bar),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a replica that knows the voters 1 and 2, and has the promotion of 3 in its log.
    fn stranded(member: &str, replica: u64, is_voter: bool) -> (Position, Member) {
        let position = Position {
            is_voter,
            replica,
            voters: vec![("a".into(), 1), ("b".into(), 2)],
            later_voters: vec![vec![1, 2, 3]],
            ..Position::default()
        };
        (position, member.into())
    }

    #[test]
    fn stop_records_count_as_votes_in_each_membership() {
        let own = |later_voters| Position {
            term: 5,
            index: 20,
            voters: vec![("a".into(), 1), ("b".into(), 2), ("c".into(), 3)],
            later_voters,
            ..stranded("a", 1, true).0
        };
        let end = |replica, term, index| LogEnd {
            stream: 1,
            replica,
            term,
            index,
        };
        for (later, ends, is_proven) in [
            (vec![], vec![], false),
            (vec![], vec![end(2, 5, 20)], true),
            (vec![], vec![end(2, 4, 30), end(3, 5, 21)], true),
            (vec![], vec![end(2, 5, 21), end(3, 6, 10)], false),
            (vec![], vec![end(9, 1, 1)], false),
            (vec![vec![1, 2, 3, 4]], vec![end(2, 5, 20)], false),
            (
                vec![vec![1, 2, 3, 4]],
                vec![end(2, 5, 20), end(3, 5, 1)],
                true,
            ),
            (vec![vec![]], vec![end(2, 5, 20), end(3, 5, 1)], false),
        ] {
            assert_eq!(is_complete(&own(later), &ends), is_proven, "{ends:?}");
        }
    }

    #[test]
    fn last_voter_goes_on_only_after_a_barred_learner_has_retired() {
        let own = stranded("a", 1, true).0;
        let learner = ("c".into(), 3);
        for (third, is_barred, step) in [
            (Some((3, false)), false, Some(Step::Bar(learner.clone()))),
            (Some((3, false)), true, None),
            (Some((8, false)), true, Some(Step::Appoint)),
            (Some((8, false)), false, None),
            (Some((3, true)), false, None),
            (Some((3, true)), true, None),
            (None, true, None),
        ] {
            let barred = is_barred.then_some(&learner);
            let mut all = Vec::from_iter(third.map(|(id, votes)| stranded("c", id, votes)));
            assert_eq!(next(&own, &all, barred, |_| false), None, "{all:?}");
            assert_eq!(next(&own, &all, barred, |_| true), step, "{all:?}");
            all.push(stranded("b", 9, false));
            assert_eq!(next(&own, &all, barred, |_| false), step, "{all:?}");
        }
    }
}
