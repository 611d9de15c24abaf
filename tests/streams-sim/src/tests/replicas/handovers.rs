//! The messages, pulls and gets of clients across a change of the leader, on members with routes.

use std::sync::Arc;

use gnatsd_core::accounts::{AccountSpec, Accounts, AccountsSpec, Narrowing};
use gnatsd_core::permissions::{Permissions, Rules};

use super::*;
use crate::members::{Connection, Members, hosts};

const ASK_AGAIN: &str = "408 Request Timeout";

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
        let status = &members.calls[number].answers[0];
        let counts = ["Nats-Pending-Messages", "Nats-Pending-Bytes"].map(|it| status.number(it));
        assert_eq!(counts, [Some(10), Some(0)]);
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
fn pull_goes_on_after_a_handover_until_it_expires() {
    with_members(|members, _, follower| {
        let number = pull(members, follower);
        call(members, follower, Message::new("s.a", "first"));
        members.advance(20 * SECOND);
        step_down(members, follower);
        members.advance(SECOND);
        call(members, follower, Message::new("s.a", "second"));
        members.advance(5 * SECOND);
        assert_eq!(texts(&members.calls[number].answers), ["first", "second"]);
        members.advance(35 * SECOND);
        let end = members.calls[number].answers.last().unwrap();
        assert_eq!(end.status(), ASK_AGAIN);
    });
}

#[test]
fn pull_ends_if_its_user_loses_the_right_at_any_step_of_a_handover() {
    let spec = AccountsSpec::of([AccountSpec::named("A")]);
    let accounts = Accounts::compile(spec, &Accounts::with_seed(1)).unwrap();
    let mut rules = Rules::default();
    rules.publish.allow = Some(Vec::new());
    let nothing = Arc::new(Permissions::new(rules));
    for turns in (0..600).step_by(60) {
        with_members(|members, _, follower| {
            let waiting = pull(members, follower);
            step_down(members, follower);
            members.run_turns(turns, 5 * MILLISECOND);
            for machine in &mut members.machines {
                let changes =
                    Narrowing::all(&accounts, accounts.named(b"A").unwrap(), None, &nothing);
                machine.push(Input::Narrowed(changes));
            }
            members.advance(2 * SECOND);
            assert_eq!(
                call(members, follower, Message::new("s.a", "job"))["seq"],
                1
            );
            members.advance(SECOND);
            // Each of both leaders may end the pull.
            let mut answers = texts(&members.calls[waiting].answers);
            answers.dedup();
            assert_eq!(answers, [ASK_AGAIN], "{turns} turns");
        });
    }
}

#[test]
fn pinned_client_stays_pinned_in_a_handover() {
    with_members(|members, _, follower| {
        let config = json!({"priority_policy": "pinned_client", "priority_groups": ["g"]});
        call(members, follower, consumer_request("S", "P", config));
        let body = json!({"batch": 10, "expires": 60 * SECOND, "group": "g"});
        let pulls = [(); 2].map(|()| Message::api("CONSUMER.MSG.NEXT.S.P", &body));
        let [pinned, other] = pulls.map(|it| members.ask(follower, it));
        for _ in 0..2 {
            members.advance(SECOND);
            call(members, follower, Message::new("s.a", "job"));
            step_down(members, follower);
        }
        members.advance(SECOND);
        let [first, second] = &members.calls[pinned].answers[..] else {
            panic!("{:?}", members.calls[pinned]);
        };
        let id = first.header("Nats-Pin-Id");
        assert!(id.is_some() && id == second.header("Nats-Pin-Id"));
        assert_eq!(members.calls[other].answers, []);
    });
}

#[test]
fn each_change_of_the_api_in_a_handover_has_one_answer() {
    with_members(|members, _, follower| {
        step_down(members, follower);
        let first = members.calls.len();
        for number in 0..100 {
            let name = format!("C{number}");
            members.ask(number % 3, consumer_request("S", &name, json!({})));
            members.run_turns(9, MILLISECOND);
        }
        members.advance(2 * SECOND);
        for (number, call) in members.calls[first..].iter().enumerate() {
            let names = Vec::from_iter(call.answers.iter().map(|it| it.json()["name"].take()));
            assert_eq!(names, [json!(format!("C{number}"))]);
        }
    });
}

#[test]
fn death_at_any_step_of_a_handover_stores_nothing_twice_and_ends_the_pulls() {
    for turns in (0..400).step_by(40) {
        with_members(|members, leader, follower| {
            let waiting = pull(members, follower);
            step_down(members, follower);
            for number in 0..turns / 10 {
                members.ask(follower, Message::new("s.a", format!("early {number}")));
                members.run_turns(10, MILLISECOND);
            }
            members.kill(leader, false);
            members.advance(10 * SECOND);
            let last = call(members, follower, Message::new("s.a", "late"));
            let all = json!({"seq": 1, "batch": 100, "next_by_subj": ">"});
            let read = members.ask(follower, Message::api("DIRECT.GET.S", &all));
            members.advance(SECOND);
            let stored = std::collections::BTreeSet::from_iter(texts(&members.calls[read].answers));
            assert_eq!(last["seq"], stored.len() - 1, "{stored:?}");
            let answers = texts(&members.calls[waiting].answers);
            let goes_on = answers.iter().any(|it| it == ASK_AGAIN || it == "late");
            assert!(goes_on || answers.len() == 10, "{turns} turns: {answers:?}");
        });
    }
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
fn each_message_in_a_handover_is_stored_once() {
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
            for (number, call) in members.calls[first..].iter().enumerate() {
                let [answer] = &call.answers[..] else {
                    panic!("message {number}: {:?}", call.answers);
                };
                assert_ne!(answer.json()["seq"], 0);
            }
            let info = Message::api("STREAM.INFO.S", &Value::Null);
            let info = call(members, follower, info);
            assert_eq!(info["state"]["messages"], 300);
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

#[test]
fn deletion_without_a_leader_is_answered_and_ends_only_an_ordered_consumer() {
    with_members(|members, leader, follower| {
        let ordered = json!({
            "durable_name": "", "ack_policy": "none", "mem_storage": true, "num_replicas": 1,
        });
        call(members, follower, consumer_request("S", "O", ordered));
        members.kill(leader, false);
        members.advance(150 * MILLISECOND);
        let deletions = ["O", "C"].map(|it| format!("CONSUMER.DELETE.S.{it}"));
        let numbers = deletions.map(|it| members.ask(follower, Message::api(&it, &Value::Null)));
        members.advance(SECOND);
        let [ordered, durable] = numbers.map(|it| members.calls[it].answers[0].json());
        assert_eq!(ordered["success"], true);
        assert_eq!(durable["error"]["err_code"], 10008);
    });
}

#[test]
fn slow_workers_that_number_their_pulls_go_on_after_a_kill() {
    with_members(|members, leader, follower| {
        let connection = Connection::open(&mut members.hosts, follower, "A");
        let mut workers = Vec::from_iter((0..40).map(|it| format!("inbox.w{it}")));
        connection.write(&mut members.hosts, "SUB inbox.> 1\r\n");
        let body = json!({"batch": 1, "expires": 30 * SECOND, "idle_heartbeat": 15 * SECOND});
        let pull = Message::api("CONSUMER.MSG.NEXT.S.C", &body);
        // Half of them are at their first job.
        let first = workers.iter().map(|it| (1, it));
        for (number, worker) in first.chain(workers[..20].iter().map(|it| (2, it))) {
            call(members, follower, Message::new("s.a", "job"));
            connection.publish(&mut members.hosts, &pull, &format!("{worker}.{number}"));
        }
        members.advance(5 * SECOND);
        members.kill(leader, false);
        members.advance(2 * SECOND);
        let mut connection = connection;
        while let Some((_, message)) = connection.receive(&mut members.hosts) {
            let is_told = |it: &String| message.subject.starts_with(&format!("{it}."));
            workers.retain(|it| message.status() != ASK_AGAIN || !is_told(it));
        }
        assert_eq!(workers, [""; 0]);
    });
}

#[test]
fn slow_disks_cost_a_stepdown_no_message() {
    with_members(|members, _, follower| {
        let first = members.calls.len();
        for member in members.all() {
            members.machines[member].disk_busy_until = members.now() + 1500 * MILLISECOND;
        }
        for number in 0..20 {
            members.ask(follower, Message::new("s.a", "value"));
            members.advance(100 * MILLISECOND);
            if number == 0 {
                step_down(members, follower);
            }
        }
        members.advance(SECOND);
        let answers = members.calls[first..].iter().flat_map(|it| &it.answers);
        assert!(
            answers
                .filter_map(|it| it.json()["seq"].as_u64())
                .eq(1..=20)
        );
    });
}

#[test]
fn busy_leader_with_a_slow_disk_hands_over_in_time_and_fails_no_message() {
    const COUNT: u64 = 100;
    for delay in [700, 2000, 4000] {
        with_members(|members, leader, follower| {
            members.machines[leader].disk_delay = delay * MILLISECOND;
            let first = members.calls.len();
            // These 10 s of messages need several checkpoints.
            for _ in 0..COUNT {
                members.ask(follower, Message::new("s.a", [7; 500]));
                members.advance(100 * MILLISECOND);
            }
            let answers = members.calls[first..].iter().flat_map(|it| &it.answers);
            let sequences = Vec::from_iter(answers.filter_map(|it| it.json()["seq"].as_u64()));
            assert_eq!(sequences, Vec::from_iter(1..=COUNT), "{delay} ms");
        });
    }
}

#[test]
fn subscriber_beside_a_worker_repeats_no_job_when_it_leaves() {
    with_members(|members, leader, follower| {
        let number = pull(members, leader);
        let observer = Connection::open(&mut members.hosts, follower, "A");
        for turns in 0..10 {
            observer.write(&mut members.hosts, "SUB _INBOX.> 1\r\n");
            members.advance(10 * MILLISECOND);
            members.ask(leader, Message::new("s.a", "job"));
            members.run_turns(10 * turns, MILLISECOND);
            observer.write(&mut members.hosts, "UNSUB 1\r\n");
            members.advance(SECOND);
        }
        let deliveries = members.calls[number].answers.iter();
        assert!(
            deliveries
                .map(|it| it.delivery().unwrap().count)
                .eq([1; 10])
        );
    });
}

#[test]
fn pull_ends_if_one_of_its_deliveries_is_lost() {
    with_members(|members, _, follower| {
        let number = pull(members, follower);
        call(members, follower, Message::new("s.a", "job"));
        members.advance(SECOND);
        let job = members.calls[number].answers[0].reply.clone();
        members.ask(
            follower,
            Message::new(&job, format!("-LOST _INBOX.{number}")),
        );
        members.advance(SECOND);
        assert_eq!(texts(&members.calls[number].answers), ["job", ASK_AGAIN]);
    });
}

#[test]
fn stop_of_all_members_waits_for_no_successor() {
    for turns in [0, 30, 100] {
        with_members(|members, leader, _| {
            let start = members.now();
            members.begin_stop(&[leader]);
            members.run_turns(turns, MILLISECOND);
            members.begin_stop(&[(leader + 1) % 3, (leader + 2) % 3]);
            members.await_stops();
            assert!(members.now() - start < 4 * SECOND);
        });
    }
}
