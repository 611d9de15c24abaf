//! Compares all answers of a history with the promises. A broken one is a panic.

use std::collections::BTreeMap;

use super::record::{Intent, KEPT, NOT_FOUND, PURGED, Record, Verdict, creation_of};

pub(super) fn check(all: &[Record]) {
    for later in all {
        check_answer_count(all, later);
        assert!(
            later.may_reach_mirror || !later.is_from_mirror(),
            "a mirror answers beside its origin: {later}"
        );
        for origin in later.creation().into_iter().chain(later.version) {
            let origin = &all[origin];
            assert!(
                origin.grant().is_some() && origin.stream() == later.stream(),
                "a refused request has an effect: {origin} in {later}"
            );
        }
        for earlier in all
            .iter()
            .filter(|it| it.end <= later.start && it.number != later.number)
        {
            if let Some(creation) = earlier.creation() {
                check_existence(all, &all[creation], earlier, later);
                check_order(all, earlier, later);
                check_subject(all, earlier, later);
            }
            if let (Intent::Acknowledge(sequence, _), Verdict::Done, Intent::Pull) =
                (earlier.intent, earlier.verdict, later.intent)
            {
                assert!(
                    later.messages().iter().all(|it| it.0 != *sequence),
                    "an acknowledged message returns: {later} after {earlier}"
                );
            }
        }
    }
    check_messages(all);
}

fn check_answer_count(all: &[Record], call: &Record) {
    let last = call.answers.last().map_or(call.end, |it| it.received_at);
    // A member may learn of a change late, unless there are no faults.
    let mut rivals = all
        .iter()
        .filter(|it| it.may_act() && it.start <= last && (call.start < it.end || !call.is_calm));
    let counts = match call.intent {
        Intent::Pull | Intent::Read(_) | Intent::Backup => 1..=usize::MAX,
        Intent::Info(name)
            if *name != "S"
                && rivals.any(|it| {
                    it.deletes(name)
                        || matches!(it.intent, Intent::Create(other, _) if other == name)
                }) =>
        {
            1..=usize::MAX
        }
        // A message is dropped if its subject loses its subscriber on the way.
        Intent::Publish("a" | "b")
            if rivals.any(|it| {
                it.is_calm && matches!(it.intent, Intent::Update(..) | Intent::Delete(_))
            }) =>
        {
            0..=1
        }
        _ => 1..=1,
    };
    assert!(
        call.answer_count <= *counts.end(),
        "a request has several answers: {call}"
    );
    assert!(
        !call.is_calm || counts.contains(&call.answers.len()),
        "a request without faults has not one answer: {call}"
    );
}

/// Checks that a stream that `earlier` has seen exists until its deletion, and no longer.
fn check_existence(all: &[Record], creation: &Record, earlier: &Record, later: &Record) {
    let name = creation.stream().expect("a creation");
    let mut deletions = all.iter().filter(|it| it.deletes(name) && it.may_act());
    let is_same = later.creation() == Some(creation.number);
    let is_gone = match (later.intent, later.verdict) {
        (Intent::Names, Verdict::Done) => later.body["streams"]
            .as_array()
            .is_none_or(|it| it.iter().all(|it| it != name)),
        _ => {
            later.stream() == Some(name)
                && (later.verdict == NOT_FOUND || later.creation().is_some() && !is_same)
        }
    };
    if is_gone {
        assert!(
            deletions.any(|it| creation.start < it.end && it.start < later.end),
            "a stream is gone without a deletion: {later} after {earlier}"
        );
    } else if is_same && (later.is_calm || later.grant().is_some()) {
        // With faults, a holder that is cut off may serve until its name is free.
        let is_deleted = deletions.any(|it| earlier.end <= it.start && it.end <= later.start);
        assert!(!is_deleted, "a deleted stream is back: {later}");
    }
}

/// Checks that a name never returns to an older stream, configuration or sequence.
fn check_order(all: &[Record], earlier: &Record, later: &Record) {
    if earlier.stream() != later.stream() {
        return;
    }
    let goes_back = |origin: &dyn Fn(&Record) -> Option<usize>| {
        origin(earlier)
            .zip(origin(later))
            .is_some_and(|(first, second)| {
                first != second
                    && all
                        .iter()
                        .any(|it| origin(it) == Some(second) && it.end <= all[first].start)
            })
    };
    assert!(
        !goes_back(&|it| it.creation()),
        "a stream serves beside its successor: {later} after {earlier}"
    );
    assert!(
        !goes_back(&|it| it.version),
        "an update is undone: {later} after {earlier}"
    );
    let is_current = match later.intent {
        Intent::Get { .. } => {
            !matches!(earlier.intent, Intent::Get { .. } | Intent::Publish(KEPT))
                || !matches!(later.verdict, Verdict::Done | Verdict::Refused(404 | 10037))
                || later.sequence >= earlier.sequence
                || later.may_lag()
        }
        _ if earlier.creation() != later.creation() => true,
        Intent::Publish(_) => later.sequence > earlier.sequence,
        Intent::Info(_) => later.sequence >= earlier.sequence,
        _ => true,
    };
    assert!(is_current, "a sequence goes back: {later} after {earlier}");
}

/// Checks that a stream acknowledges the subject of another one only if it may have got it since.
fn check_subject(all: &[Record], earlier: &Record, later: &Record) {
    if let (Intent::Publish(subject), Verdict::Done) = (later.intent, later.verdict)
        && let Some(grant) = earlier.version.map(|it| &all[it])
        && grant.grant() == Some(subject)
        && grant.stream() != later.stream()
    {
        let has_moved = all.iter().any(|it| {
            it.grant() == Some(subject)
                && it.stream() == later.stream()
                && grant.start < it.end
                && it.start < later.end
        });
        assert!(
            has_moved,
            "two streams have one subject: {later} after {earlier}"
        );
    }
}

/// Checks that each message has one place, and stays there until a purge.
fn check_messages(all: &[Record]) {
    let mut contents = BTreeMap::new();
    let mut places = BTreeMap::new();
    for call in all {
        for (sequence, number) in call.messages() {
            let publish = &all[number];
            assert!(publish.may_act(), "a refused message is stored: {publish}");
            let first = contents.entry(sequence).or_insert((number, call.end));
            assert_eq!(first.0, number, "a sequence gets other content: {call}");
            // A message of `S` has a second place as a dead letter.
            let key = (number, all[creation_of(sequence)].stream() == Some("S"));
            assert_eq!(
                *places.entry(key).or_insert(sequence),
                sequence,
                "a message is stored twice: {publish}"
            );
        }
    }
    let purges = || {
        all.iter()
            .filter(|it| *it.intent == Intent::Purge && it.may_act())
    };
    for pair in all.windows(2) {
        let (Intent::Info(_), Intent::Read(_)) = (pair[0].intent, pair[1].intent) else {
            continue;
        };
        let read = &pair[1];
        let stored = read.messages();
        for (&sequence, &(number, seen_at)) in &contents {
            let publish = &all[number];
            let is_purged = *publish.intent == Intent::Publish(PURGED);
            if stored.contains(&(sequence, number)) {
                assert!(
                    !is_purged
                        || !purges().any(|it| publish.end <= it.start && it.end <= read.start),
                    "a purged message is back: {publish}"
                );
            } else if pair[0].creation() == Some(creation_of(sequence)) && seen_at <= read.start {
                assert!(
                    is_purged && purges().any(|it| publish.start < it.end),
                    "a message is lost: {publish} in {read}"
                );
            }
        }
    }
}
