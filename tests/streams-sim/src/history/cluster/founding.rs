//! The ways in which a cluster begins.

use gnatsd_streams::simulated::SimulatedDisk;

use super::record::Intent;
use super::world::World;
use crate::members::Call;
use crate::message::Message;
use crate::server::{SECOND, Server, Settings};

impl World<'_> {
    /// Starts all members, and waits until they are healthy.
    pub(super) fn found(&mut self, settings: Settings) {
        let late = self.any();
        if self.random.chance(12) {
            self.run_single_server(late, settings);
        }
        for member in self.members.all().filter(|it| *it != late) {
            self.members.start(member);
            let time = self.millis(&[0, 0, 37, 310]);
            self.members.advance(time);
        }
        match self.random.below(16) {
            0 => self.found_in_turns(late),
            1..4 => {
                self.count("foundings with a fault");
                self.members.start(late);
                self.members
                    .run_until(10 * SECOND, |it| it.machines[0].cluster != 0);
                self.members.run_turns(self.random.below(400), SECOND);
                let victim = self.any();
                self.strike(victim);
                let time = self.millis(&[10, 500, 3000]);
                self.members.advance(time);
            }
            4 if self.intents.is_empty() => self.replace_all(),
            _ => {}
        }
        self.recover();
    }

    /// Replaces all members of a new cluster by empty ones, which still meet the last old ones.
    fn replace_all(&mut self) {
        self.count("clusters that start empty again");
        self.recover();
        let all = Vec::from_iter(self.members.all());
        if self.random.chance(50) {
            self.members.machines.iter_mut().for_each(|it| it.leave());
        } else {
            // The new ones join the last old one, which has no majority.
            all[..all.len() - 1]
                .iter()
                .for_each(|it| self.members.kill(*it, false));
        }
        for member in all {
            let time = self.millis(&[10, 500, 4000]);
            self.members.advance(time);
            self.empty_disk(member);
        }
        self.catalogue = None;
        let time = self.millis(&[0, 3000, 3200, 5500]);
        self.members.advance(time);
        self.members.run_turns(self.random.below(400), SECOND);
        let victim = self.any();
        self.strike(victim);
    }

    /// Gives a member the disk of a single server with the first stream.
    fn run_single_server(&mut self, member: usize, settings: Settings) {
        self.count("adoptions");
        let mut server = Server::new(Settings {
            start: settings.start - 60 * SECOND,
            is_traced: false,
            ..settings
        });
        let (name, subject) = self.first_stream();
        self.set_first_replicas(1);
        let publish = self.first_publish();
        for (sent_at, intent) in [(-4, Intent::Create(name, subject)), (-2, publish)] {
            let answer = Message {
                received_at: sent_at + 1,
                ..server.request(self.message(&intent))
            };
            self.members.calls.push(Call {
                sent_at,
                answers: vec![answer],
            });
            self.intents.push((intent, true));
        }
        server.stop();
        self.members.machines[member].replace_disk(server.disk().clone());
    }

    /// Lets two majorities meet, whose common members lose their disks in between.
    fn found_in_turns(&mut self, late: usize) {
        self.count("foundings with late and emptied members");
        self.members.advance(4 * SECOND);
        self.registrar();
        let absent = self.any_but(late);
        self.members.kill(absent, false);
        for member in self.members.all().filter(|it| ![late, absent].contains(it)) {
            self.empty_disk(member);
        }
        self.members.start(late);
        self.members.advance(4 * SECOND);
    }

    /// Starts a member again with an empty disk.
    pub(super) fn empty_disk(&mut self, member: usize) {
        self.members.kill(member, self.random.chance(50));
        self.members.machines[member].replace_disk(SimulatedDisk::new(self.random.number()));
        self.members.start(member);
    }
}
