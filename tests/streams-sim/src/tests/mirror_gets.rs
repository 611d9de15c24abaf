//! The mirror `M` answers the direct gets of its origin `S` exactly while that cannot.

use super::*;
use crate::members::{Members, hosts};

/// Time within which the mirror answers after its origin has gone.
const TAKEOVER_TIME: i64 = 7 * SECOND;

/// Further time for which the route to a host without power stays open, and takes some gets.
const SILENT_ROUTE_TIME: i64 = 5 * SECOND;

/// The member with the mirror. The origin avoids it.
const NEAR: usize = 0;

fn get() -> Message {
    Message::api("DIRECT.GET.S", &json!({"last_by_subj": "s.a"}))
}

/// Runs a test on a cluster that has two members beside those of `S`.
fn with_mirror(seed: u64, replicas: usize, test: impl FnOnce(&mut Members)) {
    let mut settings = Settings {
        seed,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let (mut stacks, count) = (Vec::new(), replicas + 2);
    let mut members = Members::new(hosts(seed, count, &mut stacks), count, settings);
    (0..count).for_each(|it| members.start(it));
    members.advance(10 * SECOND);
    let origin = json!({"num_replicas": replicas, "placement": {"tags": ["!n0", "!n1"]}});
    let mirror = json!({"name": "M", "mirror": {"name": "S"}, "placement": {"tags": ["n0"]}});
    for request in [
        Message::api("STREAM.CREATE.S", &stream_config("S", origin)),
        Message::api("STREAM.CREATE.M", &mirror),
        Message::new("s.a", "1"),
    ] {
        let number = members.ask(NEAR, request);
        members.advance(4 * SECOND);
        assert_eq!(
            members.calls[number].answers[0].json()["error"],
            Value::Null
        );
    }
    assert_answers(&mut members, "S");
    test(&mut members);
}

/// Sends a get, and returns the stream that has answered it within 100 ms.
fn answering(members: &mut Members, member: usize) -> Option<String> {
    let number = members.ask(member, get());
    members.advance(100 * MILLISECOND);
    let answer = members.calls[number].answers.first()?;
    answer.header("Nats-Stream").map(str::to_owned)
}

/// Asserts that one stream answers all gets, through each running member.
#[track_caller]
fn assert_answers(members: &mut Members, stream: &str) {
    for member in members.all().cycle().take(30) {
        if members.machines[member].is_alive() {
            assert_eq!(answering(members, member).as_deref(), Some(stream));
        }
    }
}

/// Asserts that the mirror stays silent for some seconds.
#[track_caller]
fn assert_mirror_is_silent(members: &mut Members, seconds: u64) {
    for _ in 0..10 * seconds {
        assert_ne!(answering(members, NEAR).as_deref(), Some("M"));
    }
}

/// Waits until `S` acknowledges a message, and asserts that the mirror no longer hides it.
#[track_caller]
fn assert_return(members: &mut Members) {
    let is_back = (0..300).any(|_| {
        let number = members.ask(NEAR, Message::new("s.a", "2"));
        members.advance(200 * MILLISECOND);
        let answers = &members.calls[number].answers;
        answers
            .iter()
            .any(|it| it.text().contains("\"seq\"") && !it.text().contains("error"))
    });
    assert!(is_back);
    members.advance(200 * MILLISECOND);
    assert_mirror_is_silent(members, 3);
    assert_answers(members, "S");
}

#[test]
fn mirror_answers_while_the_only_member_of_its_origin_is_dead() {
    for seed in 0..4 {
        with_mirror(seed, 1, |members| {
            let loses_power = seed % 2 == 0;
            members.kill(2, loses_power);
            members.advance(TAKEOVER_TIME + i64::from(loses_power) * SILENT_ROUTE_TIME);
            assert_answers(members, "M");
            members.kill(NEAR, false);
            members.start(NEAR);
            members.advance(TAKEOVER_TIME);
            assert_answers(members, "M");
            members.start(2);
            assert_return(members);
        });
    }
}

#[test]
fn mirror_answers_while_its_origin_has_no_majority() {
    // The second loss also takes the majority of the catalogue.
    for (seed, dead) in [(0, &[2, 3][..]), (1, &[3, 4]), (2, &[1, 2, 4])] {
        with_mirror(seed, 3, |members| {
            dead.iter().for_each(|it| members.kill(*it, false));
            // A leader needs some seconds to find that it is alone.
            members.advance(TAKEOVER_TIME + 3 * SECOND);
            assert_answers(members, "M");
            dead.iter().for_each(|it| members.start(*it));
            assert_return(members);
        });
    }
}

#[test]
fn mirror_leaves_gets_to_an_origin_that_changes_its_leader() {
    with_mirror(0, 3, |members| {
        for member in 2..5 {
            members.ask(NEAR, Message::api("STREAM.LEADER.STEPDOWN.S", &Value::Null));
            assert_mirror_is_silent(members, 7);
            members.kill(member, true);
            assert_mirror_is_silent(members, 10);
            members.start(member);
            assert_mirror_is_silent(members, 10);
        }
    });
}

#[test]
fn mirror_answers_while_its_origin_is_offline_on_a_running_member() {
    with_mirror(0, 1, |members| {
        members.kill(2, false);
        let mut paths = members.machines[2].disk().files().into_keys();
        let journal = paths
            .find(|it| it.contains("A.S.") && it.ends_with("journal"))
            .unwrap();
        members.machines[2]
            .disk()
            .set_unreadable(&journal, 0..u64::MAX);
        members.start(2);
        members.advance(TAKEOVER_TIME);
        assert_answers(members, "M");
        members.machines[2].disk().set_unreadable(&journal, 0..0);
        assert_return(members);
    });
}

#[test]
fn mirror_answers_after_a_panic_of_its_origin_on_another_member() {
    with_mirror(0, 1, |members| {
        members.machines[2].disk().set_panicking(Some("A.S."));
        members.ask(NEAR, Message::new("s.a", "2"));
        members.advance(TAKEOVER_TIME);
        assert_answers(members, "M");
    });
}

#[test]
fn mirror_on_a_single_server_answers_while_its_origin_is_offline() {
    let assert_answers = |server: &mut Server, stream| {
        for _ in 0..20 {
            assert_eq!(server.request(get()).header("Nats-Stream"), Some(stream));
        }
    };
    let mut server = with_stream(json!({}));
    server.fill([1]);
    server.api(
        "STREAM.CREATE.M",
        json!({"name": "M", "mirror": {"name": "S"}}),
    );
    server.advance(SECOND);
    server.stop();
    let mut paths = server.disk().files().into_keys();
    let journal = paths
        .find(|it| it.contains("A.S.") && it.ends_with("journal"))
        .unwrap();
    server.disk().set_unreadable(&journal, 0..u64::MAX);
    server.start();
    assert_answers(&mut server, "M");
    server.disk().set_unreadable(&journal, 0..0);
    assert!(server.run_until(10 * SECOND, |it| it.report().failed_streams == 0));
    server.settle();
    server.fill([2]);
    assert_answers(&mut server, "S");
    server.advance(10 * SECOND);
    server.disk().set_panicking(Some("A.S."));
    server.ask(Message::new("s.a", "3"));
    server.advance(4 * SECOND);
    assert_answers(&mut server, "M");
}
