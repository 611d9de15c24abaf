//! The loss of a majority for good, the rescue, and the return of the lost members.

use gnatsd_streams::request_rescue;

use super::judge;
use super::record::{Intent, NOT_FOUND, Verdict};
use super::world::{Theme, World};
use crate::members::Loss;
use crate::server::{MILLISECOND, SECOND};

/// Returns whether one holder of the first stream can have all that the clients have learned.
pub(super) fn is_possible(world: &World) -> bool {
    let count = world.members.all().len();
    world.fewest_replicas == count
        || (world.theme == Theme::Log
            && !world.has_mirror
            && [1, 2, count].contains(&world.replicas[0]))
}

pub(super) fn run(world: &mut World, leader: usize) {
    // A rescue cannot tell the files of a deleted stream from those of a lost creation, and keeps
    // both. The judge expects that no deletion is undone.
    if world
        .members
        .all()
        .any(|it| !world.cluster_report(it).strays.is_empty())
    {
        return world.count("rescues that leftover files prevent");
    }

    let first = match world.first_replicas() > 1 && world.random.chance(60) {
        true => world.follower(world.first_stream().0),
        false => leader,
    };
    let count = world.members.all().len();
    let order = Vec::from_iter(world.members.all().map(|it| (first + it) % count));
    let (survivors, lost) = order.split_at(count / 2);
    if world.random.chance(if world.has_mirror { 20 } else { 60 }) {
        // Each commit now needs the first survivor, so the rescue may lose nothing.
        for &member in &order[1..count.div_ceil(2)] {
            world.members.isolate(member, 60 * SECOND);
        }
        world.work_and_lose(lost);
    } else {
        world.leave_behind(survivors, lost);
    }
    let applied = world.last_on_followers();
    world.rescue(survivors, lost);
    if world.theme == Theme::Names {
        // A new stream stays offline if no survivor has got its files. The judge is not told of the
        // deletion, and so objects if a client has seen that stream.
        for name in ["X", "Y"] {
            if !world.await_creation(name) {
                world.count("streams without a survivor");
                let deletion = world.message(&Intent::Delete(name));
                world.insist(&Intent::Other(deletion), Some(NOT_FOUND));
            }
        }
    } else {
        let info = world.insist(&Intent::Info("S"), None);
        assert!(
            world.record(info).sequence >= applied,
            "a rescue loses what a survivor had"
        );
    }
    world.burst();
    let member = world.random.pick(lost);
    world.return_with_old_disk(member);
    world.catalogue = None;
    for member in std::mem::take(&mut world.lost) {
        world.empty_disk(member);
    }
    world.interrupt();
    world.recover();
}

impl World<'_> {
    fn work_and_lose(&mut self, lost: &[usize]) {
        let time = self.millis(&[10, 10, 4000]);
        self.traffic(time);
        self.burst();
        lost.iter().for_each(|it| self.lose(*it));
    }

    /// Lets the survivors miss the last requests. These are judged, and then count as unanswered.
    fn leave_behind(&mut self, survivors: &[usize], lost: &[usize]) {
        let first = self.intents.len();
        for &member in survivors {
            if self.has_mirror && self.random.chance(80) {
                self.members.machines[member].loss = Loss::SomeGroups;
            } else if self.theme == Theme::Log && self.random.chance(50) {
                self.members.machines[member].loss = Loss::Catalogue;
            } else {
                self.members.isolate(member, 60 * SECOND);
            }
        }
        self.work_and_lose(lost);
        self.mend();
        self.members.advance(500 * MILLISECOND);
        judge::check(&self.records());
        self.has_lost_messages = true;
        self.pulls.retain(|it| it.0 < first);
        for (call, intent) in self.members.calls.iter_mut().zip(&self.intents).skip(first) {
            let answers = std::mem::take(&mut call.answers);
            // An acknowledgement of such a delivery may have survived.
            if intent.0 == Intent::Pull {
                let numbers = answers
                    .iter()
                    .filter_map(|it| it.text().parse::<usize>().ok());
                self.consumed.extend(numbers);
            }
        }
    }

    /// Returns the highest sequence of `S` that a running follower has applied.
    fn last_on_followers(&self) -> Option<u64> {
        self.members
            .all()
            .filter_map(|it| self.members.report(it, Some("S")))
            .flat_map(|it| it.accounts)
            .flat_map(|it| it.streams)
            .filter(|it| it.is_follower && it.lag.is_none())
            .map(|it| it.last_sequence)
            .max()
    }

    fn rescue(&mut self, survivors: &[usize], lost: &[usize]) {
        self.mend();
        // The request lapses if a lost member still counts as connected.
        self.members.advance(2 * SECOND);
        let member = self.random.pick(survivors);
        let old = self.members.machines[member].cluster;
        let names = Vec::from_iter(lost.iter().map(|it| format!("n{it}")));
        request_rescue(self.members.machines[member].disk(), &names).expect("a member's store");
        if self.random.chance(30) {
            self.members.kill(member, true);
            self.members.start(member);
        } else {
            self.members.machines[member].reload();
        }
        let time = self.millis(&[2900, 3000, 3200, 3500, 4000]);
        self.members.advance(time);
        self.interrupt_within(300);
        if self.random.chance(60) {
            let victim = self.any_remaining();
            self.members.kill(victim, self.random.chance(60));
        }
        self.members.advance(500 * MILLISECOND);
        self.mend();
        self.await_that("a rescue ends", |world| {
            survivors.iter().all(|&it| {
                let report = world.cluster_report(it);
                world.members.machines[it].cluster != old
                    && report.groups > 0
                    && report.rescue.or(report.catalogue).is_none()
            })
        });
    }

    fn return_with_old_disk(&mut self, member: usize) {
        let first = self.intents.len();
        self.members.start(member);
        self.await_that("a lost member is superseded", |world| {
            let is_superseded = world.cluster_report(member).is_superseded;
            let info = Intent::Info(world.first_stream().0);
            for intent in [world.first_publish(), info, Intent::Names] {
                world.ask(member, intent);
            }
            world.members.advance(200 * MILLISECOND);
            for call in (first..world.intents.len()).map(|it| world.record(it)) {
                assert!(
                    call.verdict != Verdict::Done,
                    "a lost member serves: {call}"
                );
            }
            is_superseded
        });
    }
}
