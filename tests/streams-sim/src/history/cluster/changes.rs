//! Changes of the cluster itself, which must need no rescue. A fault hits most of them.

use super::procedures::{NOT_A_HOLDER, NOT_A_MEMBER, removal};
use super::record::{Intent, KEPT, NOT_FOUND, Verdict};
use super::world::{Theme, World};
use crate::server::SECOND;

const NO_PEERS: Verdict = Verdict::Refused(10005);
const NO_REPLACEMENT: Verdict = Verdict::Refused(10075);
const NEEDS_RESCUE: Verdict = Verdict::Refused(10003);

impl World<'_> {
    /// Sends SIGTERM to members at nearly the same time, perhaps with a fault in their stops.
    fn stop(&mut self, members: &[usize], has_fault: bool) {
        for member in members {
            self.members.begin_stop(&[*member]);
            self.publish();
            let turns = self.random.pick(&[0, 0, 30, 300]);
            self.members.run_turns(turns, SECOND);
        }
        if has_fault {
            self.interrupt_within(200);
        }
        self.members.await_stops();
    }

    /// Starts the lost members, and lets only them hear each other and their clients for a while.
    fn return_apart(&mut self) {
        let lost = self.lost.clone();
        for &member in &lost {
            self.members.start(member);
            for other in self.remaining() {
                self.members.cut(member, other, 8 * SECOND);
            }
        }
        for _ in 0..4 {
            self.members.advance(2 * SECOND);
            let member = self.random.pick(&lost);
            self.ask(member, self.first_publish());
        }
        self.lost.clear();
    }
}

/// Two of five members stop, and are then removed. They return with their disks.
pub(super) fn smaller_cluster(world: &mut World, leader: usize) {
    let first = if world.random.chance(50) {
        leader
    } else {
        world.any()
    };
    let second = match world.follower(world.first_stream().0) {
        follower if follower != first => follower,
        _ => world.any_but(first),
    };
    let has_fault = world.random.chance(50);
    world.burst();
    world.stop(&[first, second], has_fault);
    world.lose(first);
    world.lose(second);
    world.mend();
    let has_copy = !world.directories("A.S.").is_empty();
    let mut is_refused = false;
    for member in [first, second] {
        world.removed.push(member);
        let request = world.ask_with_fault(removal("SERVER.REMOVE", member));
        world.await_that("a removal is decided", |world| {
            let asker = world.any_remaining();
            let next = world.ask(asker, world.intents[request].0.clone());
            world.await_answer(next);
            let verdict = world.record(next).verdict;
            is_refused |= verdict == NEEDS_RESCUE;
            [Verdict::Done, NOT_A_MEMBER, NEEDS_RESCUE].contains(&verdict)
        });
    }
    // Of four replicas, a stopping leader cannot hand over, so the guide lowers that count first.
    let has_four = world.replicas.contains(&4);
    if has_fault || world.theme == Theme::Names || has_four && is_refused {
        world.count(if is_refused {
            "refused removals"
        } else {
            "accepted removals"
        });
        world.traffic(8 * SECOND);
    } else {
        assert!(!is_refused, "two members that have stopped need a rescue");
        if has_copy {
            world.insist(&Intent::Publish(KEPT), None);
        }
    }
    world.return_apart();
    world.recover();
}

pub(super) fn evacuation(world: &mut World, leader: usize) {
    let request = world.ask_with_fault(removal("SERVER.EVACUATE", leader));
    world.recover();
    let last = world.insist(&world.intents[request].0.clone(), Some(NO_REPLACEMENT));
    let has_spare = world.replicas[0] < world.members.all().len();
    if world.theme != Theme::Names && has_spare {
        world.await_holders(Some(leader));
    } else if world.theme != Theme::Names {
        assert_eq!(world.record(last).verdict, NO_REPLACEMENT);
    }
}

/// One of two replicas dies, and the operator replaces it without removing its member.
pub(super) fn dead_replica_of_two(world: &mut World, leader: usize) {
    let holder = if world.random.chance(50) {
        leader
    } else {
        world.follower("S")
    };
    world.burst();
    world.lose(holder);
    world.insist(&Intent::Names, None);
    let request = world.ask_with_fault(removal("STREAM.PEER.REMOVE.S", holder));
    world.complete(request, Some(NOT_A_HOLDER));
    world.await_holders(Some(holder));
    world.return_apart();
    world.recover();
}

/// Each change of the count follows the answer to the last one at once.
pub(super) fn counts_in_a_row(world: &mut World, member: usize) {
    for _ in 0..4 {
        world.change_count();
        let update = world.ask(member, Intent::Update("S", "s.*"));
        world
            .members
            .run_until(12 * SECOND, |it| !it.calls[update].answers.is_empty());
        assert_ne!(world.record(update).verdict, NO_PEERS);
        let turns = world.random.below(400);
        world.members.run_turns(turns, SECOND);
    }
    world.interrupt();
    world.mend();
    world.insist(&Intent::Update("S", "s.*"), None);
    world.await_holders(None);
}

/// A deletion that succeeds without a holder has freed the name.
pub(super) fn deletion_after_a_stop(world: &mut World, member: usize) {
    world.request(member, Intent::Delete("Y"));
    world.request(member, Intent::Create("X", "a"));
    world.recover();
    let holder = world.leader("X");
    let has_fault = world.random.chance(50);
    world.stop(&[holder], has_fault);
    world.lose(holder);
    world.mend();
    world.insist(&Intent::Names, None);
    let other = world.any_remaining();
    let deletion = world.ask(other, Intent::Delete("X"));
    world
        .members
        .run_until(12 * SECOND, |it| !it.calls[deletion].answers.is_empty());
    if [Verdict::Done, NOT_FOUND].contains(&world.record(deletion).verdict) {
        let creation = world.ask(other, Intent::Create("X", "a"));
        world.await_answer(creation);
        let is_taken = world.record(creation).verdict == Verdict::Refused(10049);
        assert!(
            !is_taken || world.record(deletion).verdict == NOT_FOUND,
            "a deletion leaves its name taken"
        );
    }
    world.return_apart();
    world.recover();
}

/// The members get another domain one by one, each after the last one is healthy.
pub(super) fn new_domain(world: &mut World, _: usize) {
    let domain = if world.members.machines[0].domain == "hub" {
        ""
    } else {
        "hub"
    };
    let faulty = world.any();
    for member in world.members.all() {
        world.members.machines[member].domain = domain;
        world.stop(&[member], member == faulty);
        world.recover();
        world.burst();
    }
}

/// A member returns with an empty disk and another domain. The others go on, and name it.
pub(super) fn wrong_member(world: &mut World, _: usize) {
    let member = world.victim();
    let domain = std::mem::replace(&mut world.members.machines[member].domain, "wrong");
    world.empty_disk(member);
    world.lost.push(member);
    world.interrupt();
    world.mend();
    world.members.start(member);
    world.await_that("only the wrong member is in conflict", |world| {
        world.members.all().all(|it| {
            let report = world.cluster_report(it);
            (report.conflicts.is_empty(), report.outsiders.is_empty())
                == (it != member, it == member)
        })
    });
    world.insist(&Intent::Names, None);
    if world.theme != Theme::Names {
        world.insist(&Intent::Publish(KEPT), None);
    }
    world.members.kill(member, false);
    world.members.machines[member].domain = domain;
    world.lost.clear();
    world.recover();
}
