//! What an operator's requests answer, and that a success has had its effect.
//! `history/cluster/changes.rs` has these procedures with faults.

use gnatsd_streams::interface::ClusterReport;
use gnatsd_streams::simulated::SimulatedDisk;

use super::*;
use crate::members::{Members, hosts};

/// A cluster whose client is on `n0`.
struct Operator<'a>(Members<'a>);

/// Runs a test with the stream `S`, which has one message, on the last of `count` members.
fn with_stream_on_last(replicas: usize, count: usize, test: impl FnOnce(&mut Operator)) {
    let mut settings = Settings {
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    let mut it = Operator(Members::new(hosts(1, count, &mut stacks), count, settings));
    (0..count).for_each(|member| it.0.start(member));
    it.0.advance(6 * SECOND);
    let tags = Vec::from_iter((0..count - replicas).map(|it| format!("!n{it}")));
    let mut config = json!({"num_replicas": replicas, "placement": {"tags": tags}});
    it.succeed("STREAM.CREATE.S", stream_config("S", config.clone()));
    config["placement"] = Value::Null;
    it.succeed("STREAM.UPDATE.S", stream_config("S", config));
    assert_eq!(it.publish(0)["seq"], 1);
    it.0.advance(3 * SECOND);
    test(&mut it);
}

impl Operator<'_> {
    fn request(&mut self, member: usize, request: Message) -> Value {
        let number = self.0.ask(member, request);
        self.0
            .run_until(3 * SECOND, |it| !it.calls[number].answers.is_empty());
        let answer = self.0.calls[number].answers.first();
        let answer = answer.filter(|it| it.status().is_empty());
        answer.map_or(Value::Null, Message::json)
    }

    fn publish(&mut self, member: usize) -> Value {
        self.request(member, Message::new("s.a", "x"))
    }

    #[track_caller]
    fn succeed(&mut self, call: &str, body: Value) -> Value {
        let answer = self.request(0, Message::api(call, &body));
        assert!(answer.is_object() && answer["error"].is_null(), "{answer}");
        answer
    }

    #[track_caller]
    fn fail(&mut self, call: &str, body: Value, code: u64, advice: &str) {
        let error = self.request(0, Message::api(call, &body))["error"].take();
        let has_advice = error["description"]
            .as_str()
            .is_some_and(|it| it.contains(advice));
        assert!(error["err_code"] == code && has_advice, "{error}");
    }

    /// Ends members with SIGTERM or SIGKILL, and waits for the elections.
    fn end(&mut self, members: &[usize], is_graceful: bool) {
        match is_graceful {
            true => self.0.begin_stop(members),
            false => members.iter().for_each(|it| self.0.kill(*it, false)),
        }
        self.0.await_stops();
        self.0.advance(10 * SECOND);
    }

    /// Returns the sorted holders of `S`, after their time to move.
    fn holders(&mut self) -> Vec<String> {
        self.0.advance(10 * SECOND);
        let group = self.succeed("STREAM.INFO.S", Value::Null)["cluster"].take();
        let followers = group["replicas"].as_array().into_iter().flatten();
        let names = followers.map(|it| &it["name"]).chain([&group["leader"]]);
        let mut names = Vec::from_iter(names.filter_map(|it| Some(it.as_str()?.to_owned())));
        names.sort();
        names
    }

    fn report(&self, member: usize) -> ClusterReport {
        self.0.report(member, None).unwrap().cluster.unwrap()
    }
}

fn peer(member: usize) -> Value {
    json!({"peer": format!("n{member}")})
}

#[test]
fn stream_goes_on_from_its_last_replica_after_two_stops() {
    with_stream_on_last(3, 5, |it| {
        it.end(&[3, 4], true);
        assert!(!it.report(0).needs_rescue);
        for member in [4, 3] {
            it.succeed("SERVER.REMOVE", peer(member));
        }
        assert_eq!(it.holders(), ["n0", "n1", "n2"]);
        assert_eq!(it.publish(0)["seq"], 2);

        // Both return with their disks, and would be a majority of the old group.
        for member in [3, 4] {
            it.0.start(member);
            (0..3).for_each(|other| it.0.cut(member, other, 60 * SECOND));
        }
        it.0.advance(20 * SECOND);
        assert_eq!(it.publish(3)["seq"], Value::Null);
    });
}

#[test]
fn requests_name_the_rescue_after_two_crashes() {
    with_stream_on_last(3, 5, |it| {
        it.end(&[3, 4], false);
        assert!(it.report(0).needs_rescue);
        let advice = "--rescue n3,n4";
        let update = stream_config("S", json!({"num_replicas": 1}));
        it.fail("STREAM.UPDATE.S", update, 10008, advice);
        it.fail("STREAM.PEER.REMOVE.S", peer(4), 10008, advice);
        it.fail("STREAM.DELETE.S", Value::Null, 10118, advice);
        it.succeed("SERVER.REMOVE", peer(4));
        it.fail("SERVER.REMOVE", peer(3), 10003, advice);
        it.0.start(3);
        assert_eq!(it.holders().len(), 3);
        assert_eq!(it.publish(0)["seq"], 2);
    });
}

#[test]
fn removal_without_a_majority_of_members_names_the_rescue() {
    with_stream_on_last(3, 3, |it| {
        it.end(&[1, 2], true);
        it.fail("SERVER.REMOVE", peer(2), 10008, "--rescue n1,n2");
    });
}

#[test]
fn members_with_empty_stores_are_named() {
    with_stream_on_last(3, 3, |it| {
        it.end(&[0, 1], false);
        for member in [0, 1] {
            it.0.machines[member].replace_disk(SimulatedDisk::default());
            it.0.start(member);
        }
        it.0.advance(20 * SECOND);
        for member in 0..3 {
            let lost = it.report(member).lost_files.unwrap();
            assert_eq!(
                (lost.members, &*lost.keeper),
                (vec!["n0".into(), "n1".into()], "n2")
            );
        }
    });
}

#[test]
fn deletion_frees_the_name_or_names_the_remedy() {
    for is_graceful in [true, false] {
        with_stream_on_last(1, 3, |it| {
            it.end(&[2], is_graceful);
            if !is_graceful {
                it.fail("STREAM.DELETE.S", Value::Null, 10118, "peer-remove n2");
                it.succeed("SERVER.REMOVE", peer(2));
            }
            it.succeed("STREAM.DELETE.S", Value::Null);
            it.succeed("STREAM.CREATE.S", stream_config("S", json!({})));
            it.0.start(2);
            it.0.advance(10 * SECOND);
            assert_eq!(it.publish(2)["seq"], 1);
        });
    }
}

#[test]
fn dead_replica_of_two_is_replaced() {
    with_stream_on_last(2, 3, |it| {
        it.end(&[2], false);
        // The `nats` command asks for the info first.
        it.fail("STREAM.INFO.S", Value::Null, 10008, "peer-remove n2");
        it.fail("STREAM.PEER.REMOVE.S", peer(1), 10008, "peer-remove n2");
        it.succeed("STREAM.PEER.REMOVE.S", peer(2));
        assert_eq!(it.holders(), ["n0", "n1"]);
        assert_eq!(it.publish(0)["seq"], 2);
    });
}

#[test]
fn only_replica_leaves_its_member_with_its_messages() {
    for call in ["SERVER.REMOVE", "SERVER.EVACUATE", "STREAM.PEER.EVACUATE.S"] {
        with_stream_on_last(1, 3, |it| {
            it.succeed(call, peer(2));
            assert!(matches!(&it.holders()[..], [one] if one != "n2"));
            assert_eq!(it.publish(0)["seq"], 2);
            assert_eq!(it.report(2).is_removed, call == "SERVER.REMOVE");
        });
    }
}

#[test]
fn removed_member_can_stop_only_when_its_streams_have_moved() {
    with_stream_on_last(1, 3, |it| {
        it.0.machines[2].disk_delay = 200 * MILLISECOND;
        it.succeed("SERVER.REMOVE", peer(2));
        let is_removed = |it: &Members| it.report(2, None).unwrap().cluster.unwrap().is_removed;
        assert!(it.0.run_until(5 * SECOND, is_removed));
        assert!(it.report(2).needed_for.unwrap().contains("S has not moved"));
        it.0.advance(30 * SECOND);
        assert_eq!(it.report(2).needed_for, None);
    });
}

#[test]
fn stream_without_its_files_is_not_moved() {
    with_stream_on_last(1, 3, |it| {
        it.end(&[2], false);
        it.0.machines[2].replace_disk(SimulatedDisk::default());
        it.0.start(2);
        it.0.advance(10 * SECOND);
        it.fail("SERVER.EVACUATE", peer(2), 10075, "the stream S");
        it.fail("SERVER.REMOVE", peer(2), 10075, "delete them");
    });
}

#[test]
fn only_replica_on_a_full_disk_moves_once_there_is_space() {
    with_stream_on_last(1, 3, |it| {
        let disk = it.0.machines[2].disk();
        disk.set_capacity(Some(disk.used_bytes()));
        it.0.advance(20 * SECOND);
        it.fail("SERVER.EVACUATE", peer(2), 10075, "its disk is nearly full");
        it.fail("SERVER.REMOVE", peer(2), 10075, "its disk is nearly full");
        it.0.machines[2].disk().set_capacity(None);
        it.0.advance(20 * SECOND);
        it.succeed("SERVER.EVACUATE", peer(2));
        it.0.advance(10 * SECOND);
        assert_ne!(it.holders(), ["n2"]);
    });
}

#[test]
fn two_stopped_members_do_not_serve_their_stream_apart_from_the_others() {
    with_stream_on_last(2, 5, |it| {
        it.end(&[3, 4], true);
        for member in [3, 4] {
            (0..3).for_each(|other| it.0.cut(member, other, 30 * SECOND));
            it.0.start(member);
        }
        it.0.advance(15 * SECOND);
        assert_eq!(it.publish(3), Value::Null);
        it.0.advance(30 * SECOND);
        assert_eq!(it.publish(3)["seq"], 2);
    });
}

#[test]
fn removals_right_after_two_stops_need_no_rescue() {
    with_stream_on_last(3, 5, |it| {
        // Only one of both leaves a record, and the leader has not noticed their end.
        let body = json!({"placement": {"preferred": "n2"}});
        it.request(0, Message::api("STREAM.LEADER.STEPDOWN.S", &body));
        it.0.advance(2 * SECOND);
        it.0.begin_stop(&[3]);
        it.0.await_stops();
        it.0.kill(4, false);
        it.0.advance(SECOND);
        for member in [4, 3] {
            it.succeed("SERVER.REMOVE", peer(member));
            it.0.advance(200 * MILLISECOND);
        }
        it.0.advance(10 * SECOND);
        assert_eq!(it.holders(), ["n0", "n1", "n2"]);
    });
}

#[test]
fn stream_that_cannot_leave_prevents_a_removal_but_no_other_evacuation() {
    with_stream_on_last(1, 3, |it| {
        let pinned = json!({"name": "PINNED", "placement": {"tags": ["n2"]}});
        it.succeed("STREAM.CREATE.PINNED", pinned);
        it.fail("SERVER.REMOVE", peer(2), 10075, "the stream PINNED");
        assert_eq!(it.holders(), ["n2"]);
        it.fail("SERVER.EVACUATE", peer(2), 10075, "the stream PINNED");
        assert_ne!(it.holders(), ["n2"]);
    });
}

#[test]
fn count_rises_while_former_holders_delete_their_files() {
    with_stream_on_last(3, 3, |it| {
        (0..3).for_each(|member| it.0.machines[member].disk_delay = 10 * MILLISECOND);
        for pause in 0..12 {
            for count in [1, 3] {
                it.succeed(
                    "STREAM.UPDATE.S",
                    stream_config("S", json!({"num_replicas": count})),
                );
                it.0.advance(if count == 1 {
                    pause * 100 * MILLISECOND
                } else {
                    3 * SECOND
                });
            }
        }
        assert_eq!(it.holders().len(), 3);
    });
}

#[test]
fn stepdown_fails_if_the_preferred_member_cannot_lead() {
    with_stream_on_last(3, 3, |it| {
        it.end(&[2], false);
        let body = json!({"placement": {"preferred": "n2"}});
        it.fail(
            "STREAM.LEADER.STEPDOWN.S",
            body,
            10005,
            "current and healthy",
        );
        it.succeed("STREAM.LEADER.STEPDOWN.S", Value::Null);
    });
}

#[test]
fn update_is_answered_after_its_commit() {
    with_stream_on_last(1, 3, |it| {
        it.0.machines[2].disk_busy_until = it.0.now() + 2 * SECOND;
        let update = stream_config("S", json!({"description": "new"}));
        let update = it.0.ask(0, Message::api("STREAM.UPDATE.S", &update));
        it.0.advance(SECOND);
        assert!(it.0.calls[update].answers.is_empty());
        it.0.advance(2 * SECOND);
        assert_eq!(
            it.0.calls[update].answers[0].json()["config"]["description"],
            "new"
        );
    });
}
