//! Choices among volumes that the recorded clusters do not have.

use super::*;
use crate::go_format::takeover::lasting::Lasting;

#[test]
fn stream_of_an_overdue_server_is_in_doubt_and_does_not_stop_the_import() {
    let mut stream = Assignment::default();
    stream.group.store = "file".to_owned();
    let volume = Volume {
        assignments: Some(Assignments {
            servers: 3,
            streams: [("$G/S".to_owned(), stream)].into(),
            ..Assignments::default()
        }),
        ..Volume::default()
    };
    let comparison = Comparison::default();
    let all = ["a", "b"].map(|it| (Member::from(it), &volume, &comparison));
    assert!(Volumes::new(&all, None, false).is_err());
    assert!(Volumes::new(&all[..1], None, true).is_err());
    let choices = Volumes::new(&all, None, true).unwrap().choose_all("");
    assert!(choices[0].doubt.is_some());
    assert_eq!(choices[0].holders.len(), 1);
}

#[test]
fn cluster_with_gateways_imports_only_its_own_streams() {
    let stream = |cluster: &str, peers: &str| {
        let mut stream = Assignment::default();
        stream.group.store = "file".to_owned();
        stream.group.cluster = cluster.to_owned();
        stream.group.peers = Some(peers.chars().map(String::from).collect());
        (format!("$G/{cluster}"), stream)
    };
    let volume = Volume {
        assignments: Some(Assignments {
            servers: 5,
            streams: [stream("EAST", "ab"), stream("WEST", "cde")].into(),
            ..Assignments::default()
        }),
        ..Volume::default()
    };
    let comparison = Comparison::default();
    let all = ["a", "b"].map(|it| (Member::from(it), &volume, &comparison));
    assert!(Volumes::new(&all, None, true).is_err());
    assert!(Volumes::new(&all[..1], Some("EAST"), true).is_err());
    let volumes = Volumes::new(&all, Some("EAST"), false).unwrap();
    assert!(
        volumes
            .choose_all("")
            .iter()
            .map(|it| it.key)
            .eq(["$G/EAST"])
    );
}

const KEY: &str = "$G/S";

/// Returns a volume whose log, up to this `index`, gives the stream to `peers`. Its copy has
/// messages with these `times`.
fn volume(index: u64, peers: &str, times: Option<&[Nanos]>) -> Volume {
    let mut stream = Assignment::default();
    stream.group.store = "file".to_owned();
    stream.group.peers = Some(peers.chars().map(String::from).collect());
    let copy = times.map(|times| {
        let last = times.len() as u64;
        let mut copy = GoCopy {
            held: Runs::from(1..last + 1),
            ends: times
                .last()
                .map(|it| [(1, times[0]).into(), (last, *it).into()]),
            ..GoCopy::default()
        };
        copy.end.sequence = last;
        copy.definition.config.num_replicas = peers.len().try_into().unwrap();
        (KEY.to_owned(), Ok(copy))
    });
    Volume {
        assignments: Some(Assignments {
            place: (1, index).into(),
            servers: 3,
            streams: [(KEY.to_owned(), stream)].into(),
            ..Assignments::default()
        }),
        copies: copy.into_iter().collect(),
        ..Volume::default()
    }
}

/// Reads the choice among the volumes of `a`, `b` and `c`.
fn with_choice<T>(volumes: [Volume; 3], read: impl Fn(&Choice) -> T) -> T {
    with_comparison((volumes, Default::default()), read)
}

type Compared = ([Volume; 3], [Comparison; 3]);

fn with_comparison<T>((volumes, found): Compared, read: impl Fn(&Choice) -> T) -> T {
    // The shared sequences of different copies have the checksum 0, as have the copies.
    let all = [0, 1, 2].map(|at| (Member::from(&"abc"[at..=at]), &volumes[at], &found[at]));
    read(&Volumes::new(&all, None, false).unwrap().choose_all("")[0])
}

#[test]
fn copy_of_a_removed_server_counts_until_its_sequences_are_used_again() {
    for (peers, times, holder, warnings) in [
        ("a", Some(&[7, 8][..]), "b", 1),
        ("a", Some(&[7, 8, 9, 10]), "b", 1),
        ("a", Some(&[]), "a", 0),
        ("a", None, "a", 0),
        ("abc", Some(&[1, 8]), "b", 1),
        ("abc", Some(&[1, 2]), "a", 0),
    ] {
        let all = [
            volume(1, peers, Some(&[1, 2, 3])),
            volume(2, "b", times),
            volume(2, "b", None),
        ];
        with_choice(all, |it| {
            assert_eq!((&*it.holders[0], it.warnings.len()), (holder, warnings));
            assert_eq!(it.doubt.is_some(), times.is_none());
        });
    }
}

#[test]
fn stream_that_only_a_minority_lists_keeps_its_name() {
    let all = [volume(1, "b", None), Volume::default(), Volume::default()];
    assert!(with_choice(all, |it| it.doubt.is_some()));
}

#[test]
fn new_identity_makes_another_stream_only_with_a_new_group() {
    for group in ["", "other"] {
        let mut all = [
            volume(1, "a", Some(&[1])),
            volume(2, "a", None),
            volume(2, "a", None),
        ];
        let old = assignment(&mut all[0]);
        old.identity = "other".to_owned();
        old.group.name = group.to_owned();
        assert_eq!(with_choice(all, |it| it.doubt.is_none()), group.is_empty());
    }
}

#[test]
fn logged_removal_needs_a_majority() {
    for (logs, terms) in [(1, [1, 1, 1]), (1, [1, 1, 2]), (2, [1, 1, 1])] {
        let all = [0, 1, 2].map(|at| {
            let mut volume = volume(1, "abc", Some(&[1, 2]));
            let copy = volume.copies.get_mut(KEY).unwrap().as_mut().unwrap();
            let tail = copy.tail.insert(Tail::default());
            tail.extent.last = (terms[at], 1).into();
            if at < logs {
                tail.extent.last.index = 2;
                tail.removed.push(2..3);
            }
            volume
        });
        let found = with_choice(all, |it| (it.removed.len(), it.confirmed == 2));
        assert_eq!(found, (logs - 1, logs == 2));
    }
}

/// Returns a consumer that has finished all up to the sequence `last`, except the `open` one.
fn consumer(last: u64, open: u64) -> SavedConsumer {
    let mut consumer = SavedConsumer {
        definition: crate::files::ConsumerDefinition::new(0, Default::default()),
        position: Default::default(),
        unacknowledged: [(open, Default::default())].into(),
        deaths: Default::default(),
    };
    consumer.position.stream_sequence = last;
    consumer
}

#[test]
fn finished_job_stays_while_another_consumer_needs_it() {
    let choice = Choice {
        finished: vec![1..3, 4..6],
        consumers: [("C".to_owned(), consumer(4, 2))].into(),
        ..Choice::default()
    };
    let is_removed = |&sequence: &u64| {
        choice.removals()(&Record {
            sequence,
            subject: b"a",
            ..Record::default()
        })
    };
    assert_eq!(Vec::from_iter((1..=5).filter(is_removed)), [1, 4]);
}

/// Returns three volumes with equal copies and logs, which `change` gets with their index.
fn with_copies(change: impl Fn(usize, &mut GoCopy)) -> [Volume; 3] {
    [0, 1, 2].map(|at| {
        let mut volume = volume(1, "abc", Some(&[1, 2]));
        let copy = volume.copies.get_mut(KEY).unwrap().as_mut().unwrap();
        copy.tail.insert(Tail::default()).extent.last = (1, 2).into();
        change(at, copy);
        volume
    })
}

#[test]
fn copy_with_other_messages_is_outvoted_even_if_it_has_as_many() {
    for (odd, tail_end) in (0..3).flat_map(|it| [(it, 0), (it, 3)]) {
        let all = with_copies(|at, copy| {
            copy.checksum.0 = (at == odd).into();
            let tail = copy.tail.as_mut().unwrap();
            tail.last = tail_end;
            tail.time = 3;
            tail.is_plain = true;
        });
        assert_eq!(with_choice(all, |it| it.copy.unwrap().checksum.0), 0);
    }
}

#[test]
fn stream_with_a_part_of_a_batch_is_in_doubt() {
    for (is_in_batch, ends_batch) in [(false, false), (true, false), (true, true)] {
        let all = with_copies(|_, copy| {
            copy.end.record.ends_batch = ends_batch;
            copy.tail = Some(Tail {
                last: 3,
                time: copy.end.last_time,
                is_in_batch,
                ..Tail::default()
            });
        });
        assert_eq!(
            with_choice(all, |it| it.doubt.is_some()),
            is_in_batch && !ends_batch
        );
    }
}

#[test]
fn update_after_the_index_may_hide_a_lower_limit() {
    for (seconds, is_in_snapshot, is_raised, expected) in [
        ([11, 11, 11], true, false, true),
        ([11, 11, 11], false, false, false),
        ([11, 11, 9], true, false, false),
        ([11, 11, 11], false, true, true),
    ] {
        let mut all = with_copies(|at, copy| {
            copy.unindexed.first_time = Some(10 * SECOND);
            copy.unindexed.indexed_until = 10 * SECOND;
            copy.configured_at = seconds[at] * SECOND;
        });
        for volume in &mut all {
            let stream = assignment(volume);
            stream.snapshot = is_in_snapshot.then_some((1, 1).into());
            stream.has_raised_subject_limit = is_raised;
        }
        assert_eq!(
            with_choice(all, |it| it.may_be_raised),
            expected,
            "{seconds:?}"
        );
    }
}

#[test]
fn longest_copy_is_in_doubt_if_the_others_have_used_its_sequences_again() {
    for (others, expected) in [([1, 2], false), ([7, 8], true)] {
        let all = [&[1, 2, 3][..], &others, &others].map(|it| volume(1, "abc", Some(it)));
        assert_eq!(with_choice(all, |it| it.doubt.is_some()), expected);
    }
}

#[test]
fn update_long_before_the_first_unindexed_message_is_in_the_index() {
    for (seconds, expected) in [(800, false), (900, true)] {
        let mut all = with_copies(|_, copy| {
            copy.unindexed.first_time = Some(1000 * SECOND);
            copy.configured_at = seconds * SECOND;
        });
        all.iter_mut()
            .for_each(|it| assignment(it).snapshot = Some((1, 1).into()));
        assert_eq!(with_choice(all, |it| it.may_be_raised), expected);
    }
}

fn assignment(volume: &mut Volume) -> &mut Assignment {
    volume
        .assignments
        .as_mut()
        .unwrap()
        .streams
        .get_mut(KEY)
        .unwrap()
}

/// Returns volumes on which each `x` is a lasting message. A limit of the stream may have removed
/// each `t`, and something else each `?`. The fate of each `u` is unknown, and that of an `f` if
/// it was the first one.
fn diverged(messages: [&str; 3], change: impl Fn(usize, &mut GoCopy)) -> Compared {
    let runs = |at: usize, marks: &str| {
        let marked = (1..)
            .zip(messages[at].chars())
            .filter(|it| marks.contains(it.1));
        Runs::from_iter(marked.map(|it| it.0..it.0 + 1))
    };
    let all = with_copies(|at, copy| {
        copy.held = runs(at, "xt?uf");
        copy.end.sequence = messages[at].len() as u64;
        copy.tail.as_mut().unwrap().extent.committed = 2;
        change(at, copy);
    });
    let comparisons = [0, 1, 2].map(|at| {
        let lasting = Lasting {
            suspects: runs(at, "?"),
            trimmed_end: runs(at, "t").end(),
            unsure: runs(at, "u"),
            unsure_if_first: runs(at, "f"),
            ..Lasting::default()
        };
        let mut comparison = Comparison::default();
        comparison.lasting.insert(KEY.to_owned(), lasting);
        comparison
    });
    (all, comparisons)
}

#[test]
fn messages_of_a_witness_are_kept_or_leave_a_doubt() {
    for (messages, count, reason, warnings) in [
        (["x.x", "xxx", "xxx"], 3, None, 1),
        (
            ["..x", "..x", "xxx"],
            3,
            Some("c has the sequences 1-2, unlike a, b"),
            0,
        ),
        (["..x", "..x", "ttx"], 1, None, 1),
        (["t.x", "t.x", "ttx"], 3, Some("c has the sequence 2,"), 0),
        (
            ["..x", "..x", "?xx"],
            3,
            Some("sequence 2, unlike a, b, and can bring back the sequence 1,"),
            2,
        ),
        (["..x", "..x", "??x"], 1, None, 1),
        (
            ["x.x", "x.x", ".xx"],
            2,
            Some("lacks the sequence 2, unlike c"),
            1,
        ),
        (["x.xx", "xxx", "xxx"], 3, Some("unlike b, c"), 2),
    ] {
        with_comparison(diverged(messages, |_, _| {}), |it| {
            assert_eq!(
                (it.copy.unwrap().held.count(), it.warnings.len()),
                (count, warnings)
            );
            assert_eq!(it.doubt.is_some(), reason.is_some(), "{messages:?}");
            assert!(it.doubt.iter().zip(reason).all(|it| it.0.contains(it.1)));
        });
    }
}

#[test]
fn majority_with_a_tail_replaces_a_longer_copy_that_has_lost_messages() {
    let all = diverged(["x.xx", "xxx", "xxx"], |_, copy| {
        let tail = copy.tail.as_mut().unwrap();
        tail.last = 4;
        tail.is_plain = true;
    });
    with_comparison(all, |it| {
        assert_eq!(it.copy.unwrap().held, Runs::from(1..4));
        assert_eq!((it.last(), &it.doubt), (4, &None));
    });
}

#[test]
fn copy_that_may_have_missed_an_update_needs_a_majority() {
    for (rules, is_heard) in [((1, 1), true), ((1, 2), false)] {
        let mut all = diverged(["xx", ".x", ".x"], |_, _| {});
        for volume in &mut all.0[1..] {
            volume.assignments.as_mut().unwrap().place = (1, 2).into();
            assignment(volume).rules_changed_at = rules.into();
        }
        let found = with_comparison(all, |it| (it.doubt.is_some(), it.warnings.is_empty()));
        assert_eq!(found, (is_heard, is_heard), "{rules:?}");
    }
}

#[test]
fn election_is_no_missed_change() {
    let missed =
        [(1, 1), (1, 2), (2, 2), (2, 3)].map(|it| volume(1, "a", None).has_missed(it.into()));
    assert_eq!(missed, [false, true, false, true]);
}

#[test]
fn copy_that_has_missed_removals_is_a_witness_but_is_not_taken() {
    for (is_outdated, count) in [(false, 3), (true, 2)] {
        let mut all = diverged([".xx", ".xx", "xxx"], |_, _| {});
        all.1[2].lasting.get_mut(KEY).unwrap().is_outdated = is_outdated;
        let found = with_comparison(all, |it| {
            (it.copy.unwrap().held.count(), it.doubt.is_some())
        });
        assert_eq!(found, (count, true));
    }
}

#[test]
fn outdated_or_killed_copies_do_not_outvote_a_clean_one() {
    for (is_outdated, is_killed) in [(false, false), (true, false), (false, true)] {
        let mut all = diverged([".xxx", "xxx", "xxx"], |at, copy| {
            copy.is_clean = at == 0 || !is_killed;
            let tail = copy.tail.as_mut().unwrap();
            tail.last = 4;
            tail.is_plain = true;
        });
        all.1[2].lasting.get_mut(KEY).unwrap().is_outdated = is_outdated;
        assert_eq!(
            with_comparison(all, |it| it.doubt.is_some()),
            is_outdated || is_killed
        );
    }
}

#[test]
fn acknowledged_message_stays_for_a_consumer_that_is_left_out() {
    for (names, expected) in [(&["C"][..], true), (&["C", "lost"], false)] {
        let mut all = with_copies(|_, copy| {
            copy.definition.config.retention = Retention::Interest;
            copy.consumers.insert("C".to_owned(), consumer(2, 2));
            copy.finished.push(1..2);
        });
        for volume in &mut all {
            let consumers = names
                .iter()
                .map(|it| ((*it).to_owned(), Default::default()));
            assignment(volume).consumers.extend(consumers);
        }
        assert_eq!(with_choice(all, |it| it.has_removals()), expected);
    }
}

#[test]
fn acknowledgements_from_before_a_change_of_the_retention_remove_nothing() {
    let all = with_copies(|at, copy| {
        if at == 2 {
            copy.definition.config.retention = Retention::Interest;
            copy.finished.push(1..2);
        }
    });
    assert!(!with_choice(all, |it| it.has_removals()));
}

/// `c` has missed a limit that was lowered and raised again. If `a` was killed, the removed message
/// has returned there.
#[test]
fn missed_limit_brings_nothing_back_in_silence() {
    for (is_killed, is_logged) in [(false, false), (false, true), (true, false), (true, true)] {
        let first = if is_killed { "xx" } else { ".x" };
        let mut all = diverged([first, ".x", "xx"], |at, copy| {
            copy.is_clean = at > 0 || !is_killed;
            copy.configured_at = (at < 2).into();
        });
        for volume in &mut all.0[..2] {
            volume.assignments.as_mut().unwrap().place = (1, 3).into();
            let stream = assignment(volume);
            match is_logged {
                true => stream.rules_changed_at = (1, 3).into(),
                false => stream.snapshot = Some((1, 3).into()),
            }
        }
        with_comparison(all, |it| {
            assert_eq!(it.doubt.is_some(), is_killed);
            assert!(is_killed || it.copy.unwrap().held.count() == 1);
        });
    }
}

#[test]
fn log_has_the_sequences_that_the_reason_leaves_out() {
    let [holey, full] = [".x", "xx"].map(|it| it.repeat(18));
    with_comparison(diverged([&holey, &holey, &full], |_, _| {}), |it| {
        assert!(
            it.doubt
                .as_ref()
                .unwrap()
                .contains("31 and others (18 in all)")
        );
        assert!(it.unlisted().eq(["its copies also differ in 33, 35"]));
    });
}

#[test]
fn majority_decides_about_messages_whose_removal_leaves_no_trace() {
    for (messages, is_in_doubt) in [
        ([".xx", "ux", "ux"], true),
        ([".xx", ".x", "ux"], false),
        (["x.x", "x.", "xu"], false),
        ([".xx", "fx", "fx"], true),
        ([".xx", ".x", "fx"], false),
        (["x.x", "x.", "xf"], true),
    ] {
        let found = with_comparison(diverged(messages, |_, _| {}), |it| it.doubt.is_some());
        assert_eq!(found, is_in_doubt, "{messages:?}");
    }
}

#[test]
fn job_that_an_intact_replica_lacks_is_left_out_if_it_is_copied_and_else_in_doubt() {
    for (is_copied, is_damaged) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut all = diverged([".x", "xx", "xx"], |at, copy| {
            copy.first_lost = (is_damaged && at == 0).then_some(1);
        });
        for comparison in &mut all.1[1..] {
            let lasting = comparison.lasting.get_mut(KEY).unwrap();
            match is_copied {
                true => lasting.copied.push(1..2),
                false => lasting.possibly_copied.push(1..2),
            }
        }
        let found = with_comparison(all, |it| (it.has_removals(), it.doubt.is_some()));
        assert_eq!(found, (is_copied && !is_damaged, !is_copied && !is_damaged));
    }
}

#[test]
fn consumer_without_a_state_gives_way_unless_it_was_in_memory_and_has_subjects_of_its_own() {
    for (filter, is_in_memory, policy, is_kept) in [
        ("b", false, "all", true),
        ("b", false, "new", false),
        ("*", false, "all", false),
        ("*", true, "all", true),
        ("a", true, "all", false),
    ] {
        let mut all = with_copies(|_, copy| {
            copy.definition.config.retention = Retention::WorkQueue;
            let mut worker = consumer(0, 0);
            worker.definition.config.filter_subject = "a".into();
            copy.consumers.insert("C".to_owned(), worker);
        });
        for volume in &mut all {
            let consumers = &mut assignment(volume).consumers;
            consumers.insert("C".to_owned(), Default::default());
            consumers.entry("B".to_owned()).or_default().consumer = serde_json::json!({
                "durable_name": "B", "ack_policy": "explicit", "filter_subject": filter,
                "mem_storage": is_in_memory, "deliver_policy": policy,
            });
        }
        assert_eq!(
            with_choice(all, |it| it.consumers.contains_key("B")),
            is_kept,
            "{filter}"
        );
    }
}

#[test]
fn restarted_consumer_keeps_its_backlog_only_in_an_interest_stream() {
    let mut consumer = consumer(0, 0);
    consumer.definition.created = 7;
    for (json, expected) in [
        ("{}", Nanos::MAX),
        (r#"{"retention": "interest"}"#, 7),
        (r#"{"retention": "interest", "mirror": {"name": "O"}}"#, 0),
    ] {
        let mut choice = Choice::default();
        choice.definition.config = serde_json::from_str(json).unwrap();
        choice.restarted.insert("C".to_owned());
        let starts = ["C", "other"].map(|it| choice.start_time(it, &consumer));
        assert_eq!(starts, [expected, 7], "{json}");
    }
}
