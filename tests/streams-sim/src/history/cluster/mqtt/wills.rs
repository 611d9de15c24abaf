//! When a delayed will may come, must come, and must not come.

use gnatsd_streams::interface::Nanos;

use super::connection::Connection;
use super::device::Exit;
use super::expiry::{NOTICE_TIME, SLACK};
use super::health::Health;
use super::ledger::Ledger;
use crate::history::cluster::world::World;
use crate::server::SECOND;

/// A will with a delay.
#[derive(Debug)]
pub(super) struct Will {
    opened_at: Nanos,
    /// The delay, or the expiry of the session if that is shorter.
    delay: Nanos,
    left_at: Option<Nanos>,
    /// Time of a clean CONNECT, which ends the session and so the delay.
    discarded_at: Option<Nanos>,
    /// Time of the DISCONNECT, or of the CONNACK for a timely return.
    cancelled_at: Option<Nanos>,
}

impl Will {
    /// Panics unless the will may arrive now.
    pub(super) fn check_arrival(&self, world: &mut World, health: &Health, number: usize) {
        world.count("delayed wills");
        // During a fault, the streams can take a connected device for an absent one.
        let (now, fault_at) = (world.members.now(), health.calm_until(self.opened_at));
        let absent_from = self.left_at.unwrap_or(now).min(fault_at);
        assert!(
            absent_from + self.delay < now + SLACK || self.discarded_at.is_some(),
            "the will {number} comes early: {self:?}"
        );
        assert!(
            self.cancelled_at
                .is_none_or(|it| fault_at < now.min(it + SECOND)),
            "the will {number} comes although it is cancelled: {self:?}"
        );
    }
}

/// The delayed wills of one device.
#[derive(Default)]
pub(super) struct Wills {
    /// The numbers of all that it has sent.
    numbers: Vec<usize>,
    /// The will of the last connection, if that was accepted and has ended without DISCONNECT.
    running: Option<usize>,
}

impl Wills {
    /// Takes a CONNECT. The will of the last connection is owed if the absence was long enough.
    pub(super) fn connect(
        &mut self,
        world: &mut World,
        ledger: &mut Ledger,
        connection: &Connection,
        is_clean: bool,
    ) {
        let now = world.members.now();
        if let Some(number) = self.running.take() {
            let will = &ledger.wills[&number];
            let due_at = will.left_at.unwrap_or(now) + will.delay + NOTICE_TIME;
            if due_at < now.min(ledger.health.calm_until(will.opened_at)) {
                world.count("demanded delayed wills");
                ledger.acknowledge(number);
            }
        }
        for number in &self.numbers {
            let will = ledger.wills.get_mut(number).expect("a will");
            will.discarded_at = will.discarded_at.or(is_clean.then_some(now));
            // This CONNECT can take the connection over before its DISCONNECT is read.
            will.cancelled_at
                .take_if(|it| Some(*it) == will.left_at && now < *it + SLACK);
        }
        let delay_s = connection
            .terms
            .map_or(0, |it| it.will_delay_s.min(it.expiry_s));
        if let Some(number) = connection.will.filter(|_| delay_s > 0) {
            let will = Will {
                opened_at: now,
                delay: Nanos::from(delay_s) * SECOND,
                left_at: None,
                discarded_at: None,
                cancelled_at: None,
            };
            ledger.wills.insert(number, will);
            self.numbers.push(number);
        }
    }

    /// Takes a CONNACK, which cancels the wills whose delay is not over.
    pub(super) fn accept(&self, world: &mut World, ledger: &mut Ledger, is_present: bool) {
        let now = world.members.now();
        for number in self.numbers.iter().filter(|_| is_present) {
            let will = ledger.wills.get_mut(number).expect("a will");
            let is_timely = will.left_at.is_some_and(|it| now + SLACK < it + will.delay);
            if is_timely && will.discarded_at.or(will.cancelled_at).is_none() {
                world.count("wills that a return cancels");
                will.cancelled_at = Some(now);
            }
        }
    }

    /// Takes the end of a connection. `is_noticed` says whether the servers learn of the absence.
    pub(super) fn leave(
        &mut self,
        world: &World,
        ledger: &mut Ledger,
        connection: &Connection,
        exit: Exit,
        is_noticed: bool,
    ) {
        let (now, tick) = (world.members.now(), ledger.tick());
        let Some(number) = connection.will else {
            return;
        };
        let Some(will) = ledger.wills.get_mut(&number) else {
            return;
        };
        will.left_at = Some(now);
        if connection.give_up_at.is_none() && connection.socket.is_open() {
            match exit {
                Exit::Disconnect => will.cancelled_at = Some(now),
                _ => self.running = is_noticed.then_some(number),
            }
            ledger.entries[number].sent_at = tick;
        }
    }
}
