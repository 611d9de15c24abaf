//! Random histories.

use gnatsd_tiers::by_tier;

use crate::{Shape, Summary, Tally, run, run_many, unreached_rules};

#[test]
fn histories_keep_all_promises() {
    // In seed 6292, the power fails during an update that lets messages expire. In 5218, a source
    // delivers during an interrupted start. In 15230, a crash keeps a message but not its consumer.
    // In 704, a purged mirror skips messages of an interest stream. In 1646, it starts behind the
    // end of one. In 7356, both copies of a dictionary are damaged in turn. In 19076, a
    // source copies a run of a schedule that its origin loses. In 29774, an origin fails to purge.
    let rare = [
        704, 1646, 5218, 6292, 7356, 15230, 19076, 29774, 911_156, 915_504,
    ];
    let seeds = (1..=gnatsd_tiers::seeds(50, 1000)).chain(rare);
    let Summary {
        tally, failures, ..
    } = run_many(Shape::Single, seeds, None, false, 3);
    assert_eq!(failures, []);
    for event in [
        "accounts at their quota",
        "changed bytes",
        "compared copies",
        "copies of interest streams",
        "copies of other accounts",
        "copies of work queues",
        "cut or removed files",
        "dead letters with a full disk",
        "dead letters with damage",
        "dead letters with kills",
        "deleted streams",
        "drained consumers",
        "exact counters",
        "failed syncs",
        "full disks",
        "kills during recovery",
        "power failures",
        "purges beyond the end of a mirror",
        "streams of whole batches",
        "restarts with packed segments",
        "unanswered changes",
        "unreadable pages",
        "zeroed sectors and pages",
    ] {
        assert!(tally.get(event) >= Some(&2), "few {event}: {tally:?}");
    }
}

#[test]
fn histories_of_groups_keep_all_promises() {
    let summary = run_many(
        Shape::Group,
        1..=gnatsd_tiers::seeds(60, 2000),
        None,
        false,
        3,
    );
    assert_eq!(summary.failures, []);
    let unreached = unreached_rules(&summary.tally);
    assert!(unreached.len() <= by_tier(12, 0), "{unreached:?}");
}

#[test]
fn histories_of_clusters_keep_all_promises() {
    // In seed 411052, a request waits for a stream that is deleted before it serves. In 415734, a
    // creation needs a member that was paused until just before. In 2794, a rescue loses what a
    // mirror has. In 505238 and 512036, a request crosses a deletion and a creation. In 1148, one
    // of two voters loses its disk during the promotion of a third, and in 1935 and 7298 it dies
    // then, and is removed. In 22542, it loses its disk during a restore. In 712748, an old leader
    // with a slow disk holds gets. In 701200 and 718340, a slow member has hardly any work. In
    // 1005050 and 1009050, a member stops while a replica cannot be closed at once.
    let rare = [
        1148, 1935, 2794, 7298, 22_542, 411_052, 415_734, 505_238, 512_036, 701_200, 712_748,
        718_340, 905_725, 912_857, 919_622, 1_005_050, 1_009_050,
    ];
    let seeds = (1..=gnatsd_tiers::seeds(40, 1000)).chain(rare);
    let summary = run_many(Shape::Cluster, seeds, None, false, 3);
    assert_eq!(summary.failures, []);
    assert!(
        summary
            .tally
            .contains_key("mirrors ahead of a rescued origin")
    );
}

#[test]
fn histories_with_keys_keep_all_promises() {
    for shape in [Shape::Single, Shape::Group, Shape::Cluster] {
        let seeds = (0..gnatsd_tiers::seeds(12, 400)).map(|it| crate::FIRST_SEED_WITH_KEY + it);
        assert_eq!(
            run_many(shape, seeds, None, false, 3).failures,
            [],
            "{shape:?}"
        );
    }
}

#[test]
fn catch_up_follows_a_leadership_that_moves_all_the_time() {
    for seed in [12_625, 19_276] {
        run(Shape::Group, seed, None, false, &mut Tally::new()).unwrap();
    }
}

#[test]
fn seed_repeats_its_history() {
    for seed in 1..=gnatsd_tiers::seeds(3, 50) {
        let mut tallies = [Tally::new(), Tally::new()];
        for tally in &mut tallies {
            for shape in [
                Shape::Single,
                Shape::Group,
                Shape::Cluster,
                Shape::Mqtt,
                Shape::Regions,
            ] {
                run(shape, seed, None, false, tally).unwrap();
            }
        }
        assert_eq!(tallies[0], tallies[1], "seed {seed}");
    }
}
