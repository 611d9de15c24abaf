//! The faults of a cluster. Each lasts for its own time, or until [`World::mend`].

use gnatsd_sim::Damage;
use gnatsd_streams::interface::Mutant;
use gnatsd_streams::simulated::{Fault, Random};
use serde_json::{Value, json};

use super::record::{Intent, KEPT, PURGED, Verdict};
use super::world::{Theme, World};
use super::{changes, illness, procedures, rescue, restarts};
use crate::members::{Loss, duration};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

/// What happens to one member.
type Action = fn(&mut World, usize);
/// Whether a history allows an episode.
type Condition = fn(&World) -> bool;
type Plot = (&'static str, Condition, Action);

/// Number of the first [`STRIKES`], which need no other member.
const LOCAL_STRIKES: usize = 8;

/// Faults that may hit any member at any step.
const STRIKES: &[(&str, Action)] = &[
    ("kills", |it, victim| it.members.kill(victim, false)),
    ("power failures", |it, victim| it.members.kill(victim, true)),
    ("quick restarts", |it, victim| {
        it.members.kill(victim, it.random.chance(50));
        it.members.start(victim);
    }),
    ("power failures of all", |it, _| {
        it.members
            .all()
            .for_each(|member| it.members.kill(member, true));
        it.mend();
    }),
    ("kills at a file operation", |it, victim| {
        it.members.machines[victim]
            .disk()
            .plan(Fault::Kill, it.random.below(30));
    }),
    ("pauses", |it, victim| {
        let time = it.millis(&[300, 1500, 6000]);
        it.members.pause(victim, time);
    }),
    ("pauses of the stream thread", |it, victim| {
        it.members.machines[victim].paused_until = it.members.now() + it.millis(&[30, 1500, 6000]);
    }),
    ("hanging disks", |it, victim| {
        it.members.machines[victim].disk_busy_until = it.members.now() + it.millis(&[300, 6000]);
    }),
    ("partitions", |it, victim| {
        let time = it.millis(&[700, 5000, 12_000]);
        it.members.isolate(victim, time);
    }),
    ("one-way partitions", |it, victim| {
        let other = it.any_but(victim);
        let (from, to) = it.random.pick(&[(victim, other), (other, victim)]);
        it.members.hosts.block(from, to, duration(12 * SECOND));
    }),
    ("broken connections", |it, victim| {
        let damage = it.random.pick(&[
            Damage::Reset,
            Damage::ResetOneEnd,
            Damage::HalfOpen,
            Damage::DeadOneWay,
        ]);
        it.members.hosts.break_connection(victim, damage);
    }),
    ("slow routes", |it, victim| {
        let other = it.any_but(victim);
        let time = duration(it.millis(&[200, 900, 4000]));
        it.members.hosts.delay_route(other, victim, time);
    }),
    ("lagging catalogues", |it, victim| {
        it.members.machines[victim].loss = Loss::Catalogue
    }),
    ("leaving members", |it, victim| {
        it.members.machines[victim].leave()
    }),
    ("stepdowns", |it, victim| {
        let successor = it.any_but(victim);
        it.ask(victim, step_down(it, successor));
    }),
    ("stepdowns of the catalogue", |it, victim| {
        it.ask(
            victim,
            Intent::Other(Message::api("META.LEADER.STEPDOWN", &Value::Null)),
        );
    }),
];

/// Procedures with aimed faults. Each starts in a healthy cluster, and gets the leader of the first
/// stream.
const PLOTS: &[Plot] = &[
    (
        "late requests",
        |it| it.theme == Theme::Log && it.replicas[0] > 1,
        late_request,
    ),
    (
        "leaders with old catalogues",
        |it| it.theme == Theme::Log && it.replicas[0] > 2,
        old_catalogue,
    ),
    (
        "timed failovers",
        |it| it.theme == Theme::Log && it.replicas[0] > 2,
        failover,
    ),
    ("emptied disks", |it| it.fewest_replicas > 2, emptied_disk),
    (
        "emptied disks during a creation",
        |it| it.theme == Theme::Names && it.fewest_replicas > 2,
        emptied_disk_in_creation,
    ),
    (
        "deletions without a holder",
        |it| it.theme == Theme::Names,
        absent_holder,
    ),
    (
        "dead letters in doubt",
        |it| it.theme == Theme::Letters,
        letters_in_doubt,
    ),
    (
        "late deletions",
        |it| it.theme == Theme::Names,
        late_deletion,
    ),
    ("other counts", |_| true, procedures::other_count),
    (
        "other placements",
        |it| it.first_replicas() < it.members.all().len(),
        procedures::other_placement,
    ),
    (
        "removed replicas",
        |it| it.theme != Theme::Names && it.replicas[0] < it.members.all().len(),
        procedures::removed_replica,
    ),
    (
        "removed running members",
        |_| true,
        procedures::removed_running_member,
    ),
    (
        "removed dead members",
        |it| it.members.all().len() > 2,
        procedures::removed_dead_member,
    ),
    (
        "purged accounts",
        |it| it.theme == Theme::Names,
        procedures::purged_account,
    ),
    (
        "backups and restores",
        |it| it.theme == Theme::Log && !it.has_mirror,
        procedures::backup_and_restore,
    ),
    ("rescues", rescue::is_possible, rescue::run),
];

/// Plots that take the place of some strikes, and demand service during their fault.
const ILLNESSES: &[Plot] = &[
    ("ill members", illness::is_possible, illness::ill_member),
    ("ill members", illness::is_possible, illness::ill_member),
    (
        "slow disks on all members",
        illness::is_possible,
        illness::slow_disks,
    ),
    (
        "slow disks on each leader",
        illness::is_possible,
        illness::slow_leaders,
    ),
];

/// A plot that takes the place of some strikes, and that no client may notice.
const RESTARTS: Plot = (
    "restarts below workers",
    restarts::is_possible,
    restarts::run,
);

/// Further plots that take the place of some strikes: changes of the cluster itself.
const CHANGES: &[Plot] = &[
    (
        "smaller clusters",
        |it| it.members.all().len() == 5,
        changes::smaller_cluster,
    ),
    ("evacuations", |_| true, changes::evacuation),
    (
        "dead replicas of two",
        |it| it.theme == Theme::Log && it.replicas[0] == 2 && it.members.all().len() > 2,
        changes::dead_replica_of_two,
    ),
    (
        "counts in a row",
        |it| it.theme != Theme::Names,
        changes::counts_in_a_row,
    ),
    (
        "deletions after a stop",
        |it| it.theme == Theme::Names && it.members.all().len() > 2,
        changes::deletion_after_a_stop,
    ),
    ("new domains", |_| true, changes::new_domain),
    (
        "wrong members",
        |it| it.fewest_replicas > 2,
        changes::wrong_member,
    ),
];

/// Returns the plot that finds a mutant. Its search skips the histories that start otherwise.
pub(super) fn plot_against(mutant: Mutant) -> Option<&'static str> {
    Some(match mutant {
        Mutant::LateRequestRepeated => "late requests",
        Mutant::SecondFirstVoter => "emptied disks",
        Mutant::OlderRevisionApplied => "leaders with old catalogues",
        Mutant::NameFreedEarly => "deletions without a holder",
        Mutant::SecondTarget => "dead letters in doubt",
        Mutant::RescueKeepsId => "rescues",
        _ => return None,
    })
}

impl World<'_> {
    pub(super) fn strike(&mut self, victim: usize) {
        let (name, action) = self.random.pick(match self.members.is_single() {
            true => &STRIKES[..LOCAL_STRIKES],
            false => STRIKES,
        });
        self.count(name);
        self.members.note(format_args!("the victim is n{victim}"));
        action(self, victim);
    }

    /// Returns a member that is not lost, and prefers leaders.
    pub(super) fn victim(&mut self) -> usize {
        let leader = match self.random.below(3) {
            0 => Some(self.leader(self.first_stream().0)),
            1 => self.registrar(),
            _ => None,
        };
        leader
            .filter(|it| !self.lost.contains(it))
            .unwrap_or_else(|| self.any_remaining())
    }

    /// Strikes after a random number of turns.
    pub(super) fn interrupt_within(&mut self, turns_max: u64) {
        self.members.run_turns(self.random.below(turns_max), SECOND);
        let victim = self.victim();
        self.strike(victim);
    }

    /// Strikes at an early or late step of a procedure, while a publisher goes on.
    pub(super) fn interrupt(&mut self) {
        for _ in 0..self.random.pick(&[0, 1, 2, 4, 8]) {
            self.members.run_turns(self.random.below(200), SECOND);
            self.publish();
        }
        self.interrupt_within(100);
    }

    /// Lets a member lose its disk at any step of the growth of a new group.
    pub(super) fn empty_disk_in_growth(&mut self) {
        self.members.run_turns(self.random.below(600), SECOND);
        let victim = self.any();
        self.members.kill(victim, self.random.chance(50));
        let time = self.millis(&[0, 3000, 6000]);
        self.members.advance(time);
        self.empty_disk(victim);
    }

    pub(super) fn choose_plot(&mut self) -> Option<Plot> {
        let plots = Vec::from_iter(PLOTS.iter().filter(|it| it.1(self)));
        if self.random.chance(40) {
            return Some(*self.random.pick(&plots));
        }
        // These choices leave all others of the history as they are.
        let mut random = Random::new(!self.random.clone().number());
        if random.chance(40) && illness::is_possible(self) {
            return Some(random.pick(ILLNESSES));
        }
        // Few clusters are large enough for the first one.
        let changes = Vec::from_iter(CHANGES.iter().filter(|it| it.1(self)));
        match random.below(10) {
            0..6 if CHANGES[0].1(self) => Some(CHANGES[0]),
            0..3 => Some(*random.pick(&changes)),
            3..8 if RESTARTS.1(self) => Some(RESTARTS),
            _ => None,
        }
    }

    /// Runs a plot if the history still allows it, and else a strike.
    pub(super) fn episode(&mut self, plot: Option<Plot>) {
        if let Some((name, _, action)) = plot.filter(|it| it.1(self)) {
            self.recover();
            self.count(name);
            let leader = self.leader(self.first_stream().0);
            return action(self, leader);
        }
        self.burst();
        let victim = self.victim();
        self.strike(victim);
        self.burst();
    }
}

pub(super) fn step_down(world: &World, successor: usize) -> Intent {
    let call = format!("STREAM.LEADER.STEPDOWN.{}", world.first_stream().0);
    Intent::Other(Message::api(
        &call,
        &json!({"placement": {"preferred": format!("n{successor}")}}),
    ))
}

/// A copy of a purge reaches the next leader after its election.
fn late_request(world: &mut World, leader: usize) {
    let successor = world.follower("S");
    let sender = world.any_but(successor);
    let time = world.millis(&[500, 900, 1500, 2500]);
    world
        .members
        .hosts
        .delay_route(sender, successor, duration(time));
    world.request(sender, Intent::Purge);
    world.request(leader, Intent::Publish(PURGED));
    world.request(leader, step_down(world, successor));
    world.members.advance(time);
}

/// Copies of requests reach a member after the name has got another stream, and the catalogue
/// perhaps another leader.
fn late_deletion(world: &mut World, sender: usize) {
    let receiver = world.any_but(sender);
    let time = world.millis(&[900, 2500]);
    world
        .members
        .hosts
        .delay_route(sender, receiver, duration(time));
    world.request(
        sender,
        Intent::Other(Message::api("STREAM.PURGE.X", &json!({"filter": "none"}))),
    );
    world.request(sender, Intent::Delete("X"));
    world.ask(sender, Intent::Create("Y", "b"));
    world.ask(sender, Intent::Create("X", "a"));
    world.members.advance(300 * MILLISECOND);
    world.ask(
        sender,
        Intent::Other(Message::api("META.LEADER.STEPDOWN", &Value::Null)),
    );
    world.members.advance(time);
}

/// The next leader has an update in its stream, but not in its catalogue.
fn old_catalogue(world: &mut World, leader: usize) {
    let successor = world.follower("S");
    world.members.machines[successor].loss = Loss::Catalogue;
    world.request(leader, Intent::Update("S", "s.*"));
    world.request(leader, step_down(world, successor));
    world.members.advance(500 * MILLISECOND);
    world.request(leader, Intent::Info("S"));
}

/// A stream must serve again soon after the loss of its leader.
fn failover(world: &mut World, leader: usize) {
    match world.random.below(3) {
        0 => world.members.isolate(leader, 12 * SECOND),
        kind => world.members.kill(leader, kind == 1),
    }
    let is_back = (0..16).any(|_| {
        let member = world.any_but(leader);
        let publish = world.ask(member, Intent::Publish(KEPT));
        world.members.advance(500 * MILLISECOND);
        world.record(publish).verdict == Verdict::Done
    });
    assert!(
        is_back,
        "a stream does not serve 8 s after the loss of its leader"
    );
}

fn emptied_disk(world: &mut World, leader: usize) {
    let victim = if world.random.chance(50) {
        leader
    } else {
        world.any()
    };
    world.empty_disk(victim);
    world.traffic(2 * SECOND);
}

fn emptied_disk_in_creation(world: &mut World, _: usize) {
    for _ in 0..4 {
        let member = world.any();
        world.request(member, Intent::Delete("X"));
        world.request(member, Intent::Delete("Y"));
        world.recover();
        world.ask(member, Intent::Create("X", "a"));
        world.empty_disk_in_growth();
        world.recover();
    }
}

/// Another stream asks for the name or subject of one whose holder misses its deletion.
fn absent_holder(world: &mut World, member: usize) {
    world.request(member, Intent::Create("X", "a"));
    let holder = world.leader("X");
    let other = world.any_but(holder);
    world.members.isolate(holder, 12 * SECOND);
    let time = world.millis(&[0, 3000, 5000]);
    world.members.advance(time);
    world.request(other, Intent::Delete("X"));
    let name = world.random.pick(&["X", "Y"]);
    world.request(other, Intent::Create(name, "a"));
    world.ask(other, Intent::Publish("a"));
    world.ask(holder, Intent::Publish("a"));
}

/// The subject of dead letters moves while their sender does not know whether they are stored.
fn letters_in_doubt(world: &mut World, sender: usize) {
    world.request(sender, Intent::Publish(KEPT));
    world.request(sender, Intent::Pull);
    world.members.machines[sender].loss = Loss::From(world.leader("X"));
    world.acknowledge();
    world.members.advance(400 * MILLISECOND);
    world.members.machines[sender].loss = Loss::None;
    world.request(sender, Intent::Update("X", "x"));
    world.members.advance(100 * MILLISECOND);
    world.request(sender, Intent::Update("Y", "a"));
}
