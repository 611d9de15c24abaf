//! Choices among volumes that the recorded clusters do not have.

use super::*;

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
    let all = ["a", "b"].map(|it| (Member::from(it), &volume));
    assert!(Volumes::new(&all, false).is_err());
    assert!(Volumes::new(&all[..1], true).is_err());
    let choices = Volumes::new(&all, true).unwrap().choose_all("");
    assert!(choices[0].doubt.is_some());
    assert_eq!(choices[0].holders.len(), 1);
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
            messages: last,
            ends: times.last().map(|it| [(1, times[0]), (last, *it)]),
            ..GoCopy::default()
        };
        copy.end.sequence = last;
        copy.definition.config.num_replicas = peers.len().try_into().unwrap();
        (KEY.to_owned(), Ok(copy))
    });
    Volume {
        assignments: Some(Assignments {
            place: (1, index),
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
    let all = Vec::from_iter(["a", "b", "c"].map(Member::from).into_iter().zip(&volumes));
    read(&Volumes::new(&all, false).unwrap().choose_all("")[0])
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
        let old = all[0]
            .assignments
            .as_mut()
            .unwrap()
            .streams
            .get_mut(KEY)
            .unwrap();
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
            tail.extent.last = (terms[at], 1);
            if at < logs {
                tail.extent.last.1 = 2;
                tail.removed.push(2..3);
            }
            volume
        });
        let found = with_choice(all, |it| (it.removed.len(), it.confirmed == 2));
        assert_eq!(found, (logs - 1, logs == 2));
    }
}

#[test]
fn finished_job_stays_while_another_consumer_needs_it() {
    let mut consumer = SavedConsumer {
        definition: crate::files::ConsumerDefinition::new(0, Default::default()),
        position: Default::default(),
        unacknowledged: [(2, Default::default())].into(),
        deaths: Default::default(),
    };
    consumer.position.stream_sequence = 4;
    let choice = Choice {
        finished: vec![1..3, 4..6],
        consumers: [("C".to_owned(), consumer)].into(),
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
        copy.tail.insert(Tail::default()).extent.last = (1, 2);
        change(at, copy);
        volume
    })
}

#[test]
fn copy_with_other_messages_is_outvoted_even_if_it_has_as_many() {
    for (odd, tail_end) in (0..3).flat_map(|it| [(it, 0), (it, 3)]) {
        let all = with_copies(|at, copy| {
            copy.checksum = (at == odd).into();
            let tail = copy.tail.as_mut().unwrap();
            tail.last = tail_end;
            tail.time = 3;
            tail.is_plain = true;
        });
        assert_eq!(with_choice(all, |it| it.copy.unwrap().checksum), 0);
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
            let streams = &mut volume.assignments.as_mut().unwrap().streams;
            let stream = streams.get_mut(KEY).unwrap();
            stream.is_in_snapshot = is_in_snapshot;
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
