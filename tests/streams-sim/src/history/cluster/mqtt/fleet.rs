//! All devices of a history, which take turns with the servers.

use gnatsd_streams::interface::Nanos;

use super::device::{Device, Exit};
use super::ledger::Ledger;
use crate::history::cluster::world::World;
use crate::server::{MILLISECOND, SECOND};

/// Number of turns in one wait after which servers and devices count as never idle.
const TURNS_MAX: usize = 300_000;

pub(super) struct Fleet<'a> {
    pub(super) world: World<'a>,
    pub(super) devices: Vec<Device>,
    /// Number of the first devices, which do random things.
    pub(super) actors: usize,
    pub(super) ledger: Ledger,
}

impl Fleet<'_> {
    /// Lets the servers work, and perhaps the devices. If all are idle, time passes up to `end`.
    fn turn(&mut self, end: Nanos) {
        let is_busy = self.world.members.turn();
        if !is_busy {
            self.ledger.health.observe(&self.world.members);
        }
        if !is_busy || self.world.random.chance(30) {
            for device in &mut self.devices {
                device.work(&mut self.world, &mut self.ledger);
            }
        }
        if !is_busy {
            let timers = self.devices.iter().filter_map(Device::wake_at);
            self.world.members.sleep(timers.fold(end, Nanos::min));
        }
    }

    pub(super) fn advance(&mut self, time: Nanos) {
        let end = self.world.members.now() + time;
        for _ in 0..TURNS_MAX {
            if self.world.members.now() >= end {
                return;
            }
            self.turn(end);
        }
        panic!("servers and devices never get idle");
    }

    /// Works for a random number of turns, and so stops at any step of an exchange.
    pub(super) fn run_some_turns(&mut self) {
        let end = self.world.members.now() + 50 * MILLISECOND;
        let turns_max = self.world.random.pick(&[1, 20, 60, 200]);
        for _ in 0..self.world.random.below(turns_max) {
            self.turn(end);
        }
    }

    /// Works until `missing` finds nothing. Panics with its text after `time`.
    pub(super) fn await_none(&mut self, time: Nanos, missing: impl Fn(&Self) -> Option<String>) {
        let start = self.world.members.now();
        while let Some(text) = missing(self) {
            let waited = self.world.members.now() - start;
            assert!(waited < time, "{text}");
            self.advance((50 * MILLISECOND + waited / 2).min(2 * SECOND));
        }
    }

    /// Ends the faults, and waits until the servers are healthy.
    pub(super) fn recover(&mut self) {
        self.world.recover();
        self.ledger.health.begin_calm(&self.world.members);
    }

    /// Describes something that the servers still owe to a device.
    pub(super) fn missing(&self) -> Option<String> {
        self.devices.iter().find_map(|it| it.missing(&self.ledger))
    }

    /// Lets a random device do something.
    fn act(&mut self) {
        let (world, ledger) = (&mut self.world, &mut self.ledger);
        let at = world.random.index(self.actors);
        let device = &mut self.devices[at];
        let exit = world.random.pick(&[
            Exit::Disconnect,
            Exit::Close,
            Exit::Reset,
            Exit::Abandon,
            Exit::Abandon,
        ]);
        match world.random.below(40) {
            0..2 if device.habits.can_expire() || device.habits.has_delayed_will() => {
                let time = world.millis(&[1500, 4000, 7000]);
                device.stay_away(world, ledger, exit, time);
            }
            0..8 => device.leave(world, ledger, exit),
            8..10 => device.renew_filter(world, ledger),
            10 => device.change_session(world, ledger, exit),
            11..15 => {
                for member in world.members.all() {
                    world.members.hosts.move_connections(member, 2);
                }
            }
            15..20 => (0..3).for_each(|_| device.publish(world, ledger)),
            _ => device.publish(world, ledger),
        }
    }

    /// Lets devices do a few things, and stops at a random step of the resulting work.
    pub(super) fn burst(&mut self) {
        for _ in 0..2 + self.world.random.below(4) {
            self.act();
            self.run_some_turns();
        }
    }
}
