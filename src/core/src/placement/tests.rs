//! Single decisions of the policy. The simulator tests how whole loads settle.

use super::*;
use crate::engine::Member;

const WINDOW: Duration = Duration::from_millis(200);

fn member(id: u32, shard: u16) -> Member {
    let key = id + 100 * u32::from(shard);
    Member { id, shard, key }
}

/// Returns the samples of two shards for streams of equal size between the given connections.
fn samples(busy: [f64; 2], streams: &[(Member, Member)]) -> Vec<Sample> {
    let flows = Vec::new();
    let mut samples = busy.map(|busy| Sample {
        busy,
        flows: flows.clone(),
    });
    for &(from, to) in streams {
        let mut add = |shard: u16, to| {
            if let Some(sample) = samples.get_mut(usize::from(shard)) {
                sample.flows.extend(
                    [Flow {
                        from,
                        to,
                        work: 1000,
                    }; 4],
                );
            }
        };
        add(to.shard, Some(to));
        if from.shard != to.shard {
            add(from.shard, None);
        }
    }
    samples.to_vec()
}

/// Returns the plans for the same samples in a number of windows.
fn plans(samples: &[Sample], windows: usize) -> Vec<Vec<Move>> {
    let mut policy = Policy::default();
    (0..windows).map(|_| policy.plan(samples, WINDOW)).collect()
}

#[test]
fn pair_is_joined_after_the_second_sample() {
    let (a, b) = (member(1, 0), member(2, 1));
    let plans = plans(&samples([0.4, 0.3], &[(a, b), (b, a)]), 2);
    assert_eq!(plans[0], []);
    assert_eq!(plans[1].len(), 1);
    let Move { member, to } = plans[1][0];
    assert!((member, to) == (a, 1) || (member, to) == (b, 0));
}

#[test]
fn pair_that_needs_two_shards_keeps_them() {
    let samples = samples([1.0, 0.8], &[(member(1, 0), member(2, 1))]);
    assert_eq!(plans(&samples, 20).concat(), []);
}

#[test]
fn pair_that_saturates_a_shard_is_not_split() {
    let samples = samples([1.0, 0.0], &[(member(1, 0), member(2, 0))]);
    assert_eq!(plans(&samples, 20).concat(), []);
}

#[test]
fn routes_neither_move_nor_attract() {
    let route = member(9, 2);
    let samples = samples([0.2, 0.2], &[(member(1, 0), route), (route, member(2, 1))]);
    assert_eq!(plans(&samples, 20).concat(), []);
}

#[test]
fn refused_move_is_repeated_and_then_the_partner_moves() {
    let samples = samples([0.2, 0.2], &[(member(1, 0), member(2, 1))]);
    let moves = plans(&samples, 50).concat();
    let ids: Vec<u32> = moves.iter().map(|order| order.member.id).collect();
    assert_eq!(ids, [[ids[0]; 5], [3 - ids[0]; 5]].concat());
}

#[test]
fn size_and_rate_of_plans_are_bounded() {
    let pair = |n: u32| (member(2 * n, 0), member(2 * n + 1, 1));
    let samples = samples([0.3, 0.3], &(0..500).map(pair).collect::<Vec<_>>());
    let plans = plans(&samples, 11);
    assert_eq!(plans.iter().map(Vec::len).max(), Some(MOVES_MAX));
    assert!(plans.concat().len() <= MOVES_MAX + 2 * MOVES_PER_SECOND as usize);
}

#[test]
fn short_connections_do_not_move_and_memory_stays_bounded() {
    let mut policy = Policy::default();
    for window in 0..4 {
        let pair = |n: u32| (member(2 * n, 0), member(2 * n + 1, 1));
        let pairs: Vec<_> = (window * 5000..(window + 1) * 5000).map(pair).collect();
        assert_eq!(policy.plan(&samples([0.3, 0.3], &pairs), WINDOW), []);
    }
    let bounds = (traffic::CONNECTIONS_MAX, traffic::LINKS_MAX);
    assert_eq!(policy.traffic.size(), bounds);
    for _ in 0..50 {
        policy.plan(&samples([0.0, 0.0], &[]), WINDOW);
    }
    assert_eq!(policy.traffic.size(), (0, 0));
}

#[test]
fn samples_without_work_or_shards_are_harmless() {
    assert_eq!(plans(&[], 3).concat(), []);
    let mut samples = samples([0.0, 7.0], &[(member(1, 0), member(2, 1))]);
    samples[1].flows.iter_mut().for_each(|flow| flow.work = 0);
    assert!(plans(&samples, 3).concat().iter().all(|order| order.to < 2));
}
