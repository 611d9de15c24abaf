//! One test for each duty in REPLICATION.md, in their order, and then tests of the log.

use raft::eraftpb::MessageType::*;
use raft::eraftpb::{Entry, Message};

use super::fuzzing::{Puppet, Trio, first_checkpoint};
use super::node::ELECTION_TICKS;
use super::*;
use crate::api::SECOND;
use crate::format::Checkpoint;
use crate::format::PAGE_BYTES;

/// Returns a message of the first replica to the second one, behind the log of [`Trio::led`].
fn message(msg_type: MessageType) -> Message {
    Message {
        msg_type,
        from: 1,
        to: 2,
        term: 2,
        index: 2,
        log_term: 2,
        ..Message::default()
    }
}

fn append(term: u64) -> Message {
    Message {
        entries: vec![Entry {
            term,
            ..Entry::default()
        }]
        .into(),
        ..message(MsgAppend)
    }
}

impl Puppet {
    fn get(&mut self, message: Message) {
        let sender = Sender {
            replica: message.from,
            is_fit: true,
            has_room: true,
            time_of_day: self.group.runtime.now(),
        };
        self.receive(
            message.from as usize - 1,
            Envelope {
                group: 0,
                to: message.to,
                sender,
                body: Body::Raft(message.into()),
            }
            .encode(),
        );
    }

    fn messages(&mut self) -> Vec<Message> {
        let bodies = self
            .output()
            .into_iter()
            .map(|it| Envelope::decode(&it.bytes).unwrap().body);
        bodies
            .filter_map(|it| {
                if let Body::Raft(it) = it {
                    Some(*it)
                } else {
                    None
                }
            })
            .collect()
    }

    fn kinds(&mut self) -> Vec<MessageType> {
        self.messages().iter().map(|it| it.msg_type).collect()
    }

    /// Returns the number of ticks until the replica sends something, and the kind of that.
    fn next_sign(&mut self) -> Option<(usize, MessageType)> {
        (1..100).find_map(|ticks| {
            self.tick();
            Some((ticks, self.kinds().pop()?))
        })
    }
}

#[test]
fn silence_deposes_a_leader_and_raises_no_term() {
    let [mut leader, mut follower, _] = Trio::led().0;
    leader.next_sign();
    assert_eq!(leader.next_sign(), Some((5, MsgHeartbeat)));
    (0..2 * ELECTION_TICKS).for_each(|_| leader.tick());
    assert!(!leader.group.is_leader());
    // A long pause counts as one tick.
    follower.group.runtime.set_now(3600 * SECOND);
    assert!(matches!(
        follower.next_sign(),
        Some((15..40, MsgRequestPreVote))
    ));
    assert_eq!(follower.group.term(), 2);
}

#[test]
fn timeout_follows_the_seed_and_rests_during_a_write() {
    let timeouts = || Trio::new().0.map(|mut it| it.next_sign().unwrap().0);
    assert!((0..5).all(|_| timeouts() == timeouts()));
    let [_, mut follower, _] = Trio::led().0;
    follower.get(append(2));
    assert_eq!(follower.next_sign(), None);
    follower.sync();
    assert_eq!(follower.kinds(), [MsgAppendResponse]);
}

#[test]
fn entries_are_readable_before_their_sync_and_until_their_checkpoint() {
    let mut trio = Trio::led();
    let large = vec![7; 2 << 20];
    trio.0[0].begin_round(Some(&large));
    assert!(trio.deliver(0) && trio.0[1].group.last() == 3);
    trio.pass_ticks(6);
    let group = &mut trio.0[1].group;
    assert_eq!(group.entry(3).unwrap().effects, large);
    group.note_checkpoint(&Checkpoint {
        index: 3,
        term: 2,
        ..first_checkpoint(2)
    });
    assert_eq!(group.status().cached_bytes, 0);
}

#[test]
fn only_the_answer_to_a_heartbeat_in_a_synced_term_overtakes_a_write() {
    let [_, mut follower, _] = Trio::led().0;
    for _twice in 0..2 {
        follower.get(append(2));
        assert_eq!(follower.kinds(), []);
    }
    follower.get(message(MsgHeartbeat));
    assert_eq!(follower.kinds(), [MsgHeartbeatResponse]);
    follower.get(Message {
        term: 3,
        ..message(MsgHeartbeat)
    });
    follower.sync();
    assert_eq!(follower.kinds(), [MsgAppendResponse; 2]);
    follower.sync();
    assert_eq!(follower.kinds(), [MsgHeartbeatResponse]);
}

#[test]
fn effects_are_proposed_only_in_their_reign() {
    let mut trio = Trio::led();
    assert_eq!(trio.0[0].group.begin_reign(1), None);
    let reign = trio.0[0].group.begin_reign(2).unwrap();
    for (leader, successor, last) in [(0, "b", 3), (1, "a", 4)] {
        trio.0[leader].group.step_down(Some(successor));
        trio.pass_ticks(15);
        trio.0[0].group.begin_round(reign, Some(b"late".into()));
        trio.settle();
        assert!(trio.0.iter().all(|it| it.group.last() == last));
    }
}

#[test]
fn messages_that_the_library_would_misread_are_dropped() {
    let [mut leader, mut follower, _] = Trio::led().0;
    let before = follower.group.status();
    for bad in [
        Message {
            term: 0,
            ..append(2)
        },
        Message { to: 3, ..append(2) },
        Message {
            index: 9,
            log_term: 0,
            ..append(2)
        },
        append(1),
        append(3),
    ] {
        follower.get(bad);
        assert_eq!(
            (follower.kinds(), follower.group.status()),
            (vec![], before.clone())
        );
    }
    // The kind 9 follows the last one that may cross the network.
    let frame = |kind| Bytes::from(vec![0, 2, 1, 1, 1, 0, 0, kind, 2, 0, 0, 0, 0, 0, 0, 0]);
    assert!(Envelope::decode(&frame(8)).is_some() && Envelope::decode(&frame(9)).is_none());
    leader.get(Message {
        from: 2,
        to: 1,
        index: 9,
        ..message(MsgAppendResponse)
    });
    assert_eq!(leader.group.node.unwrap().matched(2), 2);
}

#[test]
fn contradiction_ends_in_a_new_id_or_in_a_catch_up() {
    let [_, mut follower, _] = Trio::led().0;
    follower.get(Message {
        term: 3,
        index: 1,
        log_term: 1,
        ..append(3)
    });
    assert!(follower.group.view().is_behind);
    follower.get(Message {
        commit: 3,
        ..message(MsgHeartbeat)
    });
    assert!(follower.group.is_closed());
    follower.restart(&first_checkpoint(2));
    assert!(follower.group.replica() > 3 && follower.group.last() == 0);
}

#[test]
fn start_raises_commit_and_term_to_the_checkpoint() {
    let [_, mut follower, _] = Trio::led().0;
    follower.restart(&Checkpoint {
        index: 9,
        term: 5,
        ..first_checkpoint(2)
    });
    assert_eq!(
        follower.group.status().log,
        Some(Pledge {
            replica: 2,
            term: 5,
            vote: 0,
            index: 9
        })
    );
    assert_eq!(follower.group.committed(), 9);
}

#[test]
fn follower_gets_entries_again_after_its_snapshot() {
    let mut trio = Trio::led();
    trio.0[2].group.close();
    trio.0[0].begin_round(Some(&vec![0; 2 << 20]));
    trio.settle();
    let snapshot = |replica| Checkpoint {
        index: 3,
        term: 2,
        ..first_checkpoint(replica)
    };
    trio.0[0].group.note_checkpoint(&snapshot(1));
    trio.0[0].begin_round(Some(b"later"));
    for (checkpoint, expected) in [(first_checkpoint(3), (true, 2)), (snapshot(3), (false, 4))] {
        trio.0[2].restart(&checkpoint);
        trio.pass_ticks(12);
        assert_eq!(
            (trio.0[2].group.view().is_behind, trio.0[2].group.last()),
            expected
        );
    }
}

#[test]
fn membership_changes_by_one_seat_while_nothing_else_is_in_flight() {
    let mut trio = Trio::led();
    let leader = &mut trio.0[0];
    let reign = leader.group.begin_reign(2).unwrap();
    leader.group.assign(Assignment {
        members: vec!["a".into(), "b".into()],
        ..Default::default()
    });
    leader.group.begin_round(reign, Some(b"waits".into()));
    assert_eq!(leader.group.last(), 3);
    trio.settle();
    assert_eq!(
        trio.0[0].group.entry(3).unwrap().members.unwrap().0.len(),
        2
    );
    assert_eq!(trio.0[0].group.entry(4).unwrap().effects, "waits");
    trio.0.iter_mut().for_each(|it| {
        it.group.assign(Assignment {
            members: vec!["b".into()],
            ..Default::default()
        })
    });
    // No owner ends the reign, so the first step of the stepdown takes all its time.
    trio.pass_ticks(60);
    assert!(trio.0[1].group.is_leader() && trio.0[1].group.status().seats.len() == 1);
}

#[test]
fn read_needs_its_own_answers_and_repeats_no_probe() {
    let [mut leader, ..] = Trio::led().0;
    let mut answers = Vec::new();
    for _ in 0..2 {
        leader.begin_round(None);
        answers.iter().cloned().for_each(|it| leader.get(it));
        assert!(!leader.group.view().is_round_over);
        answers.push(Message {
            from: 2,
            to: 1,
            context: leader.messages().remove(0).context,
            ..message(MsgHeartbeatResponse)
        });
        leader.get(answers[answers.len() - 1].clone());
        assert!(leader.group.view().is_round_over);
    }
    leader.begin_round(Some(b"lost"));
    leader.output();
    leader.group.change_node(|node, _| node.note_unreachable(2));
    (0..5).for_each(|_| leader.get(answers[0].clone()));
    assert_eq!(leader.kinds(), [MsgAppend]);
}

#[test]
fn panic_of_the_library_stops_only_its_replica() {
    let mut trio = Trio::led();
    // This append has not passed the checks of a frame.
    let unchecked = Message {
        index: 9,
        log_term: 0,
        commit: 9,
        ..message(MsgAppend)
    };
    trio.0[1]
        .group
        .change_node(|node, _| drop(node.step(unchecked)));
    assert!(trio.0[1].group.failure().unwrap().contains("out of range"));
    trio.0[0].begin_round(Some(b"x"));
    trio.settle();
    assert_eq!(trio.0[0].group.committed(), 3);
}

/// Returns a follower with one more entry of this length, and its file before that write.
fn written(length: usize) -> (Puppet, Vec<u8>) {
    let mut trio = Trio::led();
    let before = trio.0[1].file.clone();
    trio.0[0].begin_round(Some(&vec![1; length]));
    trio.settle();
    let [_, follower, _] = trio.0;
    (follower, before)
}

/// Returns the last index after a start from a file, or 0 if the replica retires.
fn last_in(puppet: &mut Puppet, file: Vec<u8>) -> u64 {
    puppet.file = file;
    puppet.restart(&first_checkpoint(2));
    puppet.group.last()
}

#[test]
fn no_changed_byte_or_cut_drops_a_synced_entry_in_silence() {
    for length in [10, 1100] {
        let (mut follower, _) = written(length);
        let file = follower.file.clone();
        for place in (0..file.len()).filter(|it| file[*it] != 0) {
            let mut damaged = file.clone();
            damaged[place] ^= 4;
            let last = last_in(&mut follower, damaged);
            assert!(
                last == 3 || (last == 0 && place >= 2 * PAGE_BYTES),
                "{length} at {place}"
            );
            assert!([0, 3].contains(&last_in(&mut follower, file[..place].to_vec())));
        }
    }
}

#[test]
fn no_part_of_a_small_write_retires_a_replica() {
    let (mut follower, mut before) = written(700);
    let after = follower.file.clone();
    before.resize(after.len(), 0);
    let sectors = (0..after.len())
        .step_by(512)
        .map(|it| it..after.len().min(it + 512));
    let changed = Vec::from_iter(sectors.filter(|it| before[it.clone()] != after[it.clone()]));
    for kept in 0..1 << changed.len() {
        let mut file = before.clone();
        for (_, sector) in changed
            .iter()
            .enumerate()
            .filter(|(bit, _)| kept >> bit & 1 == 1)
        {
            file[sector.clone()].copy_from_slice(&after[sector.clone()]);
        }
        assert!(last_in(&mut follower, file) >= 2);
    }
}

#[test]
fn lost_connections_depose_a_leader_early_only_if_a_majority_has_lost_them() {
    for (cut, is_deposed) in [(1..2, false), (1..3, true)] {
        let mut trio = Trio::led();
        cut.for_each(|at| trio.0[at].group.note_lost_member(&"a".into()));
        // The leader does not tick, so no heartbeat arrives.
        for _ in 0..4 {
            trio.0[1..].iter_mut().for_each(Puppet::tick);
            trio.settle();
        }
        assert_eq!(trio.0[1].group.is_leader(), is_deposed);
        assert_eq!(trio.0[0].group.term() > 2, is_deposed);
    }
}

#[test]
fn spare_follower_takes_the_place_of_a_follower_that_stalls() {
    let mut trio = Trio::led();
    trio.0[0].begin_round(Some(b"first"));
    trio.settle();
    let reign = trio.0[0].group.reign();
    trio.0[0].group.begin_round(reign, Some(b"second".into()));
    let lost = trio.0[0].output();
    assert_eq!(lost.len(), 1);
    trio.settle();
    let leader = &trio.0[0].group;
    assert!(!leader.view().is_round_over);
    leader.runtime.set_now(leader.next_output());
    trio.settle();
    assert!(trio.0[0].group.view().is_round_over);
    trio.0[0].group.begin_round(reign, Some(b"third".into()));
    assert_ne!(trio.0[0].output()[0].member, lost[0].member);
}
