//! The messages, pulls and gets of clients across a change of the leader, on members with routes.

use super::*;
use crate::members::{Members, hosts};

const ASK_AGAIN: &str = "409 Leadership Change";

/// Returns the first answer to a request, or `null` without a success.
fn call(members: &mut Members, member: usize, request: Message) -> Value {
    let number = members.ask(member, request);
    members.run_until(2 * SECOND, |it| !it.calls[number].answers.is_empty());
    let answer = members.calls[number].answers.first();
    let answer = answer.filter(|it| it.status().is_empty());
    let answer = answer.map(Message::json).filter(|it| it["error"].is_null());
    answer.unwrap_or_default()
}

/// Runs a test on three members with a stream and a consumer. It gets the leader and a follower.
fn with_members(test: impl Fn(&mut Members, usize, usize)) {
    for seed in 0..4 {
        let mut settings = Settings {
            seed,
            size_divisor: 1024,
            ..Settings::default()
        };
        settings.options.accounts.remove("B");
        let mut stacks = Vec::new();
        let mut members = Members::new(hosts(seed, 3, &mut stacks), 3, settings);
        (0..3).for_each(|it| members.start(it));
        members.advance(8 * SECOND);
        let config = stream_config("S", json!({"num_replicas": 3}));
        call(&mut members, 0, Message::api("STREAM.CREATE.S", &config));
        members.advance(2 * SECOND);
        let info = call(&mut members, 0, consumer_request("S", "C", json!({})));
        let leader = info["cluster"]["leader"].as_str().expect("a leader")[1..].parse();
        let leader = leader.unwrap();
        test(&mut members, leader, (leader + 1 + seed as usize % 2) % 3);
    }
}

/// Sends a pull that waits, and returns its number.
fn pull(members: &mut Members, member: usize) -> usize {
    let body = json!({"batch": 10, "expires": 60 * SECOND});
    let number = members.ask(member, Message::api("CONSUMER.MSG.NEXT.S.C", &body));
    members.advance(50 * MILLISECOND);
    number
}

fn step_down(members: &mut Members, member: usize) {
    members.ask(
        member,
        Message::api("STREAM.LEADER.STEPDOWN.S", &Value::Null),
    );
}

#[test]
fn successor_ends_each_open_pull_once_after_a_kill() {
    with_members(|members, leader, follower| {
        let body = json!({"expires": 100 * MILLISECOND});
        let expired = members.ask(follower, Message::api("CONSUMER.MSG.NEXT.S.C", &body));
        members.advance(SECOND);
        let number = pull(members, follower);
        members.kill(leader, false);
        members.advance(10 * SECOND);
        assert_eq!(texts(&members.calls[number].answers), [ASK_AGAIN]);
        assert_eq!(members.calls[expired].answers.len(), 1);
    });
}

#[test]
fn pull_ends_if_its_leader_restarts_at_once() {
    with_members(|members, leader, follower| {
        let number = pull(members, follower);
        members.kill(leader, false);
        members.start(leader);
        members.advance(10 * SECOND);
        let answers = texts(&members.calls[number].answers);
        assert_eq!(answers.first().map(String::as_str), Some(ASK_AGAIN));
    });
}

#[test]
fn handover_ends_a_pull_once_and_when_the_next_one_is_served() {
    with_members(|members, _, follower| {
        let number = pull(members, follower);
        step_down(members, follower);
        assert!(members.run_until(SECOND, |it| !it.calls[number].answers.is_empty()));
        let next = pull(members, follower);
        call(members, follower, Message::new("s.a", "job"));
        members.advance(10 * SECOND);
        assert_eq!(texts(&members.calls[number].answers), [ASK_AGAIN]);
        assert_eq!(texts(&members.calls[next].answers), ["job"]);
    });
}

#[test]
fn no_read_of_the_api_fails_in_a_handover() {
    for is_leaving in [false, true] {
        with_members(|members, leader, follower| {
            call(members, follower, Message::new("s.a", "value"));
            if is_leaving {
                members.machines[leader].leave();
            } else {
                step_down(members, follower);
            }
            let first = members.calls.len();
            for number in 0..300 {
                let get = Message::api("STREAM.MSG.GET.S", &json!({"seq": 1}));
                members.ask(number % 3, get);
                members.run_turns(3, MILLISECOND);
            }
            members.advance(2 * SECOND);
            for (number, get) in members.calls[first..].iter().enumerate() {
                let seq = get
                    .answers
                    .first()
                    .map(|it| it.json()["message"]["seq"].take());
                assert_eq!(seq, Some(json!(1)), "get {number}: {:?}", get.answers);
            }
        });
    }
}

#[test]
fn each_message_in_a_handover_is_stored_or_has_no_responders() {
    for is_leaving in [false, true] {
        with_members(|members, leader, follower| {
            if is_leaving {
                members.machines[leader].leave();
            } else {
                step_down(members, follower);
            }
            let first = members.calls.len();
            for number in 0..300 {
                members.ask(number % 3, Message::new("s.a", "value"));
                members.run_turns(3, MILLISECOND);
            }
            members.advance(2 * SECOND);
            let mut stored = 0;
            for (number, call) in members.calls[first..].iter().enumerate() {
                let [answer] = &call.answers[..] else {
                    panic!("message {number}: {:?}", call.answers);
                };
                stored += u64::from(!answer.status().starts_with("503"));
            }
            let info = Message::api("STREAM.INFO.S", &Value::Null);
            let info = call(members, follower, info);
            assert_eq!(info["state"]["messages"], stored);
            assert_ne!(info["cluster"]["leader"], format!("n{leader}"));
        });
    }
}

#[test]
fn no_get_fails_in_a_handover() {
    for is_leaving in [false, true] {
        with_members(|members, leader, follower| {
            call(members, follower, Message::new("s.a", "value"));
            if is_leaving {
                members.machines[leader].leave();
            } else {
                step_down(members, follower);
            }
            let first = members.calls.len();
            for number in 0..300 {
                members.ask(number % 3, Message::api("DIRECT.GET.S", &json!({"seq": 1})));
                members.run_turns(3, MILLISECOND);
            }
            members.advance(2 * SECOND);
            for (number, get) in members.calls[first..].iter().enumerate() {
                assert_eq!(texts(&get.answers), ["value"], "get {number}");
            }
            let info = call(
                members,
                follower,
                Message::api("STREAM.INFO.S", &Value::Null),
            );
            assert_ne!(info["cluster"]["leader"], format!("n{leader}"));
        });
    }
}
