//! Loads that the policy must settle.

use super::Model;

/// Runs a test on several models, and names the seed of each for the case that it fails.
fn each_model(seeds: u64, shards: usize, test: impl Fn(Model)) {
    for seed in 0..seeds {
        println!("seed {seed}");
        test(Model::new(seed, shards));
    }
}

fn largest(loads: &[f64]) -> f64 {
    loads.iter().copied().fold(0.0, f64::max)
}

/// Adds 200 pairs, stars, fan-outs and queue groups. Their loads differ by a factor of 100, and
/// would keep the shards half busy if nothing crossed. One group in 20 has an immovable member.
fn add_mixed_groups(model: &mut Model) {
    let size = |_| 100_f64.powf(model.rng.below(1000) as f64 / 1000.0);
    let sizes: Vec<f64> = (0..200).map(size).collect();
    let unit = 0.5 * model.shards as f64 / sizes.iter().sum::<f64>();
    for size in sizes {
        let (kind, count) = (model.rng.below(5), model.rng.between(4, 9));
        let group = model.connect(if kind < 2 { 2 } else { count });
        match kind {
            0 | 1 => model.serve(&group[1..], &group[..1], size * unit),
            2 => model.serve(&group[..1], &group[1..], size * unit),
            3 => model.serve(&group[2..], &group[..2], size * unit),
            _ => model.send(group[0], &group[1..], size * unit),
        }
        if model.rng.once_in(20) {
            let member = *model.rng.pick(&group);
            model.immovable.push(member);
        }
    }
}

#[test]
fn two_hundred_groups_settle_evenly_on_sixteen_shards() {
    each_model(3, 16, |mut model| {
        add_mixed_groups(&mut model);
        assert!(model.crossing_share() > 0.9);
        let early = model.run(20);
        let late = model.run(5);
        let (demands, crossing) = (model.demands(), model.crossing_share());
        let unevenness = largest(&demands) / (demands.iter().sum::<f64>() / 16.0);
        println!("{early} and {late} moves, {crossing:.3} cross, {unevenness:.2} times the mean");
        assert!(crossing <= 0.1 && unevenness <= 1.3);
        assert!(late * 20 <= early);
    });
}

#[test]
fn requesters_join_their_responder_within_two_seconds_and_stay() {
    for (requesters, load) in [(1, 0.03), (1, 0.45), (16, 0.3), (16, 0.7)] {
        each_model(5, 2, |mut model| {
            let all = model.connect(requesters + 1);
            model.serve(&all[1..], &all[..1], load);
            model.run(2);
            assert_eq!(model.crossing_share(), 0.0, "{requesters} with {load}");
            assert_eq!(model.run(10), 0);
        });
    }
}

#[test]
fn eight_light_pairs_share_one_shard() {
    each_model(5, 2, |mut model| {
        for pair in model.connect(16).chunks(2) {
            model.send(pair[0], &pair[1..], 0.03);
        }
        model.run(2);
        assert_eq!(model.crossing_share(), 0.0);
        assert_eq!(model.run(10), 0);
        assert!(largest(&model.demands()) > 0.2);
    });
}

#[test]
fn two_floods_get_a_shard_each() {
    for places in [[0, 0, 0, 0], [0, 1, 0, 1], [0, 1, 1, 0]] {
        each_model(5, 2, |mut model| {
            let [a, b, c, d] = places.map(|shard| model.connect_to(shard));
            model.send(a, &[b], 1.5);
            model.send(c, &[d], 1.5);
            model.run(4);
            assert_eq!(model.demands(), [1.5, 1.5], "{places:?}");
            assert_eq!(model.run(10), 0);
        });
    }
}

#[test]
fn quiet_pairs_leave_the_shard_of_a_flood() {
    each_model(5, 2, |mut model| {
        let [a, b, c, d, e, f] = [0, 0, 0, 0, 0, 1].map(|shard| model.connect_to(shard));
        model.send(a, &[b], 1.0);
        model.serve(&[c], &[d], 0.005);
        model.serve(&[e], &[f], 0.005);
        model.run(15);
        assert_eq!(model.places, [0, 0, 1, 1, 1, 1]);
    });
}

#[test]
fn group_that_outgrows_its_shard_is_split_and_rests() {
    for is_fan_out in [true, false] {
        each_model(5, 4, |mut model| {
            let all: Vec<usize> = (0..41).map(|_| model.connect_to(0)).collect();
            match is_fan_out {
                true => model.send(all[0], &all[1..], 2.4),
                false => model.serve(&all[1..], &all[..1], 1.1),
            }
            model.run(10);
            let demands = model.demands();
            assert!(largest(&demands) < 1.0, "{is_fan_out}: {demands:?}");
            model.run(10);
            assert!(model.run(20) <= 4, "{is_fan_out}");
        });
    }
}

#[test]
fn star_goes_to_its_immovable_member() {
    each_model(5, 4, |mut model| {
        let all = model.connect(9);
        model.immovable.push(all[1]);
        model.serve(&all[1..], &all[..1], 0.3);
        model.run(5);
        assert_eq!(model.places, [1; 9]);
    });
}

#[test]
fn slow_pairs_come_together_with_one_move_each() {
    each_model(1, 2, |mut model| {
        for pair in model.connect(1000).chunks(2) {
            model.send(pair[0], &pair[1..], 0.0004);
        }
        let moves = model.run(15);
        assert!(model.crossing_share() < 0.05 && moves < 600, "{moves}");
    });
}

#[test]
fn changing_partners_cause_few_moves_and_no_more_work() {
    for (shards, load) in [(2, 0.02), (2, 0.06), (8, 0.2)] {
        each_model(3, shards, |mut model| {
            let mut all = model.connect(32);
            let fixed = model.places.clone();
            let (mut moves, mut work, mut fixed_work) = (0, 0.0, 0.0);
            for _ in 0..30 {
                (1..32).for_each(|n| all.swap(n, model.rng.below(n + 1)));
                model.streams.clear();
                for pair in all.chunks(2) {
                    model.serve(&pair[..1], &pair[1..], load);
                }
                work += model.demands().iter().sum::<f64>();
                let places = std::mem::replace(&mut model.places, fixed.clone());
                fixed_work += model.demands().iter().sum::<f64>();
                model.places = places;
                moves += model.run(1);
            }
            println!("{shards} shards, {load}: {moves} moves, {work:.1} for {fixed_work:.1}");
            assert!(moves <= 100 && work <= 1.02 * fixed_work);
        });
    }
}

#[test]
fn traffic_from_all_to_all_comes_to_rest() {
    for (shards, count, load) in [(2, 20, 0.3), (2, 20, 1.1), (4, 40, 1.4), (4, 40, 4.0)] {
        each_model(2, shards, |mut model| {
            let all = model.connect(count);
            let before = {
                model.serve(&all, &all, load);
                largest(&model.demands())
            };
            let early = model.run(10);
            let late = model.run(5);
            println!("{shards} shards, {load}: {early} and {late} moves");
            assert!(late <= 2 && largest(&model.demands()) <= before.max(0.9));
        });
    }
}
