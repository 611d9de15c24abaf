//! Plots that demand service *during* a fault: a member is ill, but alive.

use gnatsd_streams::interface::{Nanos, Rule};

use super::record::{Intent, KEPT, NOT_FOUND, Verdict};
use super::world::{Theme, World};
use crate::server::{MILLISECOND, SECOND};

/// Time after which the healthy members must set the pace.
const PROMISED_TIME: Nanos = 10 * SECOND;

/// Longest wait for a message or get without a fault. Each slow disk takes longer.
const ANSWER_TIME: Nanos = 350 * MILLISECOND;

/// Bytes that the messages of replicas leave free on a simulated disk.
const HEADROOM_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Illness {
    /// Each disk job takes this long.
    Slow(Nanos),
    Hanging,
    Failing,
    NearlyFull,
}

/// Returns whether a majority of `S` is left beside one ill member. A failed sync would stop a
/// mirror without a group until a restart.
pub(super) fn is_possible(world: &World) -> bool {
    world.theme == Theme::Log
        && world.replicas[0] > 2
        && (!world.has_mirror || world.replicas[3] > 2)
}

impl World<'_> {
    fn infect(&mut self, member: usize, illness: Illness) {
        self.members.note(format_args!("n{member} is {illness:?}"));
        let machine = &mut self.members.machines[member];
        let disk = machine.disk();
        match illness {
            Illness::Slow(time) => machine.disk_delay = time,
            Illness::Hanging => machine.disk_busy_until = Nanos::MAX / 2,
            Illness::Failing => disk.set_failing(true),
            Illness::NearlyFull => disk.set_capacity(Some(disk.used_bytes() + HEADROOM_BYTES / 2)),
        }
    }

    /// Restarts the members that an earlier episode has made ill, because others would avoid them.
    fn forget_illnesses(&mut self) {
        for member in self.members.all() {
            if self.reached_on(member, Rule::FallIll) > 0 {
                self.members.kill(member, false);
            }
        }
        self.recover();
    }

    fn reached_on(&self, member: usize, rule: Rule) -> u64 {
        let streams = self.members.machines[member].streams();
        streams.map_or(0, |it| it.reached(rule))
    }

    /// Returns how often any stream or the catalogue has got a leader.
    fn reigns(&self) -> u64 {
        let members = self.members.all();
        members
            .map(|it| self.reached_on(it, Rule::BecomeLeader))
            .sum()
    }

    /// Publishes twice in each second, whatever the answers are.
    fn publish_for(&mut self, time: Nanos) {
        for _ in 0..2 * time / SECOND {
            self.publish();
            self.members.advance(SECOND / 2);
        }
    }

    /// Panics unless a request through any member succeeds in time.
    fn demand_within(&mut self, time: Nanos, intent: Intent) {
        let member = self.any();
        let number = self.ask(member, intent);
        self.members
            .run_until(time, |it| !it.calls[number].answers.is_empty());
        let record = self.record(number);
        assert!(
            record.verdict == Verdict::Done && record.answers.len() == 1,
            "an ill member holds up a request: {record}"
        );
        assert!(!record.is_from_mirror(), "the mirror answers: {record}");
    }

    fn demand_service(&mut self) {
        for is_direct in [true, false, true, true] {
            self.demand_within(ANSWER_TIME, Intent::Publish(KEPT));
            self.demand_within(ANSWER_TIME, Intent::Get { is_direct });
            self.members.advance(300 * MILLISECOND);
        }
    }
}

/// One disk is slow, hangs, fails or is nearly full. The others serve, and their leaders stay.
pub(super) fn ill_member(world: &mut World, _: usize) {
    world.forget_illnesses();
    let victim = world.victim();
    let slow = Illness::Slow(world.millis(&[400, 2000, 4000]));
    let illness = world.random.pick(&[
        slow,
        slow,
        Illness::Hanging,
        Illness::Failing,
        Illness::NearlyFull,
    ]);
    let leads_catalogue = world.registrar() == Some(victim);
    world.infect(victim, illness);
    // The illness is not detected yet, so the new stream Y may be placed on the ill member.
    let early = (illness == Illness::Hanging && !leads_catalogue)
        .then(|| world.ask(victim, Intent::Create("Y", "b")));
    world.publish_for(PROMISED_TIME);
    if let Some(record) = early.map(|it| world.record(it)) {
        assert!(
            record.verdict == Verdict::Done,
            "a silent first holder stays: {record}"
        );
    }
    let reigns = world.reigns();
    world.demand_service();
    world.publish_for(5 * SECOND);
    assert_eq!(world.reigns(), reigns, "a leader moves again");
    world.demand_within(3 * SECOND, Intent::Create("X", "a"));
    world.demand_within(ANSWER_TIME, Intent::Publish("a"));
    world.demand_service();
    world.recover();
    for name in ["X", "Y"] {
        world.insist(&Intent::Delete(name), Some(NOT_FOUND));
    }
}

/// All disks become slow, and fast again. No leader moves.
pub(super) fn slow_disks(world: &mut World, _: usize) {
    world.forget_illnesses();
    world.members.advance(SECOND);
    let reigns = world.reigns();
    let time = world.millis(&[300, 2000, 5000, 7000]);
    for member in world.members.all() {
        let difference = time * world.random.below(10).cast_signed() / 100;
        world.infect(member, Illness::Slow(time + difference));
    }
    world.publish_for(20 * SECOND);
    // This also ends the running jobs. A disk that still hung beside fast ones would be ill.
    world.mend();
    world.publish_for(20 * SECOND);
    assert_eq!(world.reigns(), reigns, "a leader moves between slow disks");
    world.demand_service();
}

/// Whichever member leads has a slow disk. The leadership moves ever more rarely.
pub(super) fn slow_leaders(world: &mut World, _: usize) {
    world.forget_illnesses();
    let mut leaders = Vec::new();
    for _ in 0..90 {
        let leader = world.leader("S");
        if leaders.last() != Some(&leader) && world.serves(leader, "S") {
            world
                .members
                .machines
                .iter_mut()
                .for_each(|it| it.disk_delay = 0);
            world.infect(leader, Illness::Slow(SECOND));
            leaders.push(leader);
        }
        world.publish();
        world.members.advance(SECOND);
    }
    // Recoveries of 10, 20 and 40 s leave time for four visits.
    let visits = |member| leaders.iter().filter(|it| **it == member).count();
    assert!(
        leaders.len() > 1 && world.members.all().all(|it| visits(it) <= 4),
        "the leaders are {leaders:?}"
    );
    world.mend();
}
