//! Faults of processes, the network, clocks and disks. None of them changes a synced byte.

use gnatsd_streams::interface::{Nanos, Rule};
use gnatsd_streams::simulated::Fault;

use serde_json::json;

use super::world::{IDLE_TIME, World};
use crate::cluster::Ambush;
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

/// Longest time without service after the loss of a minority.
const OUTAGE_MAX: Nanos = 6500 * MILLISECOND;

/// A fault with its name in the tally.
pub(super) type Episode = (&'static str, fn(&mut World));

/// The faults that any history can have. Most last until they are mended.
pub(super) const FAULTS: [Episode; 16] = [
    ("kills", |it| {
        let member = it.victim();
        it.cluster.kill(member)
    }),
    ("power failures of one", |it| {
        let member = it.victim();
        let count = it.cluster.random.below(30);
        it.cluster.server(member).disk().plan(Fault::Kill, count)
    }),
    ("power failures of all", |it| {
        it.cluster.members().for_each(|member| {
            it.cluster.cut_power(member);
            it.cluster.start(member)
        })
    }),
    ("stepdowns", |it| {
        let member = it.any_member();
        it.cluster.step_down(member)
    }),
    ("isolated members", |it| {
        let member = it.victim();
        it.cluster.isolate(member)
    }),
    ("one-way partitions", |it| {
        for _ in 0..it.pick(&[1, 2, 5]) {
            let (one, other) = (it.victim(), it.any_member());
            let cut = it.pick(&[(one, other), (other, one)]);
            it.cluster.network.cuts.insert(cut);
        }
    }),
    ("bad networks", |it| {
        it.cluster.network.fault_percent = it.pick(&[3, 10, 30])
    }),
    ("wrong clocks", |it| {
        let member = it.victim();
        let step = it.pick(&[-3600, -3, 3, 3600]) * SECOND;
        it.clock_errors[member] += step;
        it.cluster.server(member).set_clock(step)
    }),
    ("hanging disks", |it| {
        let member = it.victim();
        it.cluster.machines[member].disk_busy_until = it.cluster.now() + it.pick(&[1, 8]) * SECOND
    }),
    ("errors of disks", World::fail_disk),
    ("full disks", World::fill_disks),
    ("catch-ups on small disks", World::leave_behind_without_room),
    ("ambushes", World::set_ambush),
    ("paused leaders", World::pause_leader),
    ("members that fall behind", World::leave_behind),
    ("timed outages", World::time_outage),
];

impl World {
    fn fail_disk(&mut self) {
        let member = self.victim();
        let fault = self.pick(&[
            Some(Fault::Write),
            Some(Fault::Sync),
            Some(Fault::Read),
            None,
        ]);
        let count = self.cluster.random.below(20);
        let disk = self.cluster.server(member).disk();
        match fault {
            Some(fault) => disk.plan(fault, count),
            None => disk.set_away(true),
        }
    }

    /// Leaves one or all disks only their headroom, or nothing. A purge may then make room.
    fn fill_disks(&mut self) {
        // A replica that empties itself counts as a damaged one.
        let one = self
            .fragile
            .first()
            .copied()
            .unwrap_or_else(|| self.victim());
        let members = if self.fragile.is_empty() && self.cluster.random.chance(30) {
            self.cluster.members()
        } else {
            one..one + 1
        };
        let headroom = (256 << 20) / self.cluster.size_divisor() as u64;
        let free = self.pick(&[0, 5000, headroom - 600, headroom + 2000]);
        for member in members {
            let disk = self.cluster.server(member).disk();
            disk.set_capacity(Some(disk.used_bytes() + free));
        }
        self.traffic(2 * SECOND);
        if let Some(leader) = self.cluster.leader() {
            let last = self.clients.last();
            self.clients.purge(&mut self.cluster, leader, last);
        }
    }

    fn set_ambush(&mut self) {
        let rule = self.pick(Rule::ALL).0;
        self.cluster.ambush =
            Some(self.pick(&[Ambush::Vote, Ambush::Confirmation, Ambush::After(rule)]));
        let member = self.any_member();
        self.cluster.step_down(member);
    }

    /// Stops a leader in the middle of a read. It gets the old answers before it hears of its
    /// successor.
    fn pause_leader(&mut self) {
        let Some(leader) = self.cluster.leader() else {
            return;
        };
        self.pass(200 * MILLISECOND);
        self.clients.read(&mut self.cluster, leader, 0);
        let frames = self.cluster.network.count();
        while self.cluster.network.count() == frames && self.cluster.turn() {}
        self.cluster.machines[leader].is_paused = true;
        // The answers stay in the network while the leader reads a later request.
        self.cluster.network.held = Some(leader);
        self.pass(100 * MILLISECOND);
        self.cluster.isolate(leader);
        self.cluster
            .run_until(5 * SECOND, |it| it.leader() != Some(leader));
        if let Some(successor) = self.cluster.leader() {
            self.clients.publish(&mut self.cluster, successor, 1);
        }
        self.pass(200 * MILLISECOND);
        let last = self.clients.last();
        self.clients.read(&mut self.cluster, leader, last);
        self.cluster.machines[leader].is_paused = false;
        self.pass(MILLISECOND);
        self.cluster.network.release();
    }

    /// Lets a member miss many entries, and return while messages keep arriving.
    fn leave_behind(&mut self) {
        let member = self.any_member();
        self.cluster.isolate(member);
        self.traffic(SECOND);
        self.flood(25, 10 * MILLISECOND);
        self.cluster.network.cuts.clear();
        if self.cluster.random.chance(40) {
            self.cluster.ambush = Some(Ambush::After(self.pick(&[Rule::Staged, Rule::Installed])));
        }
        let staged = self.cluster.reached(Rule::Staged);
        self.cluster
            .run_until(SECOND, |it| it.reached(Rule::Staged) > staged);
        self.flood(10, 2 * MILLISECOND);
    }

    /// Lets a member miss messages that fit its disk only without those that are removed meanwhile.
    fn leave_behind_without_room(&mut self) {
        let member = self
            .fragile
            .first()
            .copied()
            .unwrap_or_else(|| self.any_member());
        self.flood(30, 10 * MILLISECOND);
        let headroom = (256 << 20) / self.cluster.size_divisor() as u64;
        let disk = self.cluster.server(member).disk();
        disk.set_capacity(Some(disk.used_bytes() + headroom + 2000));
        self.cluster.isolate(member);
        self.flood(25, 10 * MILLISECOND);
        // The other subjects keep the first segments in use.
        let end = self.clients.last().max(1);
        (1..end).for_each(|it| self.clients.excuse(it));
        for leader in self.cluster.leaders() {
            for filter in ["s.0", "s.1"] {
                let purge = Message::api("STREAM.PURGE.S", &json!({"filter": filter, "seq": end}));
                self.cluster.server(leader).ask(purge);
            }
        }
        self.flood(5, 10 * MILLISECOND);
        self.cluster.network.cuts.clear();
        self.pass(4 * SECOND);
    }

    /// Makes the leader of a healthy cluster fail, and measures the time until the next
    /// acknowledgement.
    fn time_outage(&mut self) {
        self.mend();
        self.cluster.await_health();
        let pause = self.pick(&[2 * SECOND, IDLE_TIME]);
        self.pass(pause);
        let leader = self.cluster.await_health();
        if self.cluster.assigned().len() < 3 || !self.cluster.watch.harmed.is_empty() {
            return;
        }
        match self.cluster.random.chance(50) {
            true => self.cluster.cut_power(leader),
            false => self.cluster.isolate(leader),
        }
        // A late copy of a heartbeat from an earlier fault would start the timeout again.
        self.cluster
            .network
            .drop_after(self.cluster.now() + 100 * MILLISECOND);
        let end = self.cluster.now() + OUTAGE_MAX;
        self.pass(SECOND);
        let last = self.clients.last();
        while self.clients.last() == last {
            assert!(
                self.cluster.now() < end,
                "the stream does not serve again in time"
            );
            self.flood(1, 250 * MILLISECOND);
        }
    }

    /// Assigns the stream to other members.
    pub(super) fn move_stream(&mut self) {
        let kept = self.any_member();
        let members = Vec::from_iter(
            self.cluster
                .members()
                .filter(|it| *it == kept || self.cluster.random.chance(60)),
        );
        let grows = members.len() > self.cluster.assigned().len();
        if grows {
            self.flood(25, 10 * MILLISECOND);
        }
        self.cluster.assign(members);
        if grows {
            let staged = self.cluster.reached(Rule::Staged);
            self.cluster
                .run_until(SECOND, |it| it.reached(Rule::Staged) > staged);
            self.flood(10, 2 * MILLISECOND);
        }
    }
}
