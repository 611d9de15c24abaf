//! Plots with queue groups, and with subscriptions that end after a number of messages.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{
    Action, ClientId, GroupDistribution, Trigger, queue_sub, random_kind, unsub,
};

impl PlotBuilder<'_> {
    /// Adds a queue group whose membership changes while messages are in flight.
    pub(super) fn group(&mut self) -> &'static str {
        let (group, subject) = (self.name("group"), self.name("work"));
        let mut all_clients = Vec::new();
        let publishers = self.rng.between(1, 2);
        for _ in 0..publishers {
            let mut kind = random_kind(self.rng);
            kind.no_echo &= self.rng.once_in(2);
            all_clients.push(self.client(kind));
        }
        let has_stayer = !self.rng.once_in(4);
        let members = self.rng.between(2, 5);
        for n in 0..members {
            let is_staying = n == 0 && has_stayer;
            all_clients.push(self.member(&subject, &group, is_staying));
        }
        if self.rng.once_in(2) {
            // A publisher can also be a member.
            self.push_action(all_clients[0], queue_sub("0", subject.as_str(), &group));
        }
        self.wait_until_idle(&all_clients);
        for &publisher in &all_clients[..publishers] {
            for n in 0..self.rng.between(20, 60) {
                self.publish(publisher, &subject);
                if self.rng.once_in(5) {
                    self.ping(publisher);
                }
                if n % 8 == 7 && self.rng.once_in(3) {
                    self.push_action(publisher, Action::AwaitPongs);
                }
            }
            self.ping(publisher);
        }
        let leavers = &all_clients[publishers + usize::from(has_stayer)..];
        self.leave_and_join(leavers, &subject, &group);
        "group"
    }

    /// Adds a queue group member. Unless `is_staying` is set, it may unsubscribe after a few
    /// messages.
    fn member(&mut self, subject: &str, group: &str, is_staying: bool) -> ClientId {
        let kind = random_kind(self.rng);
        let client = self.client(kind);
        let pattern = if self.rng.once_in(4) {
            self.name("*")
        } else {
            subject.to_owned()
        };
        self.push_action(client, queue_sub("0", pattern.as_str(), group));
        if self.rng.once_in(4) {
            self.push_action(client, queue_sub("1", subject, group));
        }
        if is_staying {
            return client;
        }
        match self.rng.below(4) {
            0 => {
                let max = self.rng.between(1, 8);
                self.push_action(
                    client,
                    Action::Unsub {
                        slot: "0".into(),
                        max,
                    },
                );
            }
            1 => {
                // This member unsubscribes after its first message.
                let trigger = Trigger::Message(subject.to_owned());
                self.scenario
                    .react(client, trigger, vec![(client, unsub("0"))]);
            }
            _ => {}
        }
        client
    }

    /// Makes queue group members unsubscribe and resubscribe, and disconnects some of them.
    fn leave_and_join(&mut self, clients: &[ClientId], subject: &str, group: &str) {
        // Messages can be lost when a client disconnects, so most plots only unsubscribe.
        let is_calm = !self.rng.once_in(4);
        for &client in clients {
            for _ in 0..self.rng.below(16) {
                self.push_action(client, unsub("0"));
                if self.rng.once_in(2) {
                    self.ping(client);
                }
                if self.rng.once_in(3) {
                    self.push_action(client, Action::AwaitPongs);
                }
                self.push_action(client, queue_sub("0", subject, group));
            }
            if !is_calm && self.rng.once_in(3) {
                self.push_action(client, Action::Close);
            } else if !is_calm && self.rng.once_in(3) {
                self.push_action(client, Action::Kill);
            } else if self.rng.once_in(3) {
                self.push_action(client, unsub("0"));
            }
        }
    }

    /// Adds a queue group whose members leave while an unrelated shard is slow. Departures are only
    /// announced once every cross-shard queue has room, so other shards keep picking members that
    /// have already left.
    pub(super) fn exodus(&mut self) -> &'static str {
        let (group, subject) = (self.name("group"), self.name("work"));
        let slow_shard = self.rng.below(self.shards);
        self.scenario.slow_shard = Some(slow_shard);
        let others = (self.shards - 1).max(1);
        let first = self.rng.below(others);
        let shards = self.shards;
        let home = |n: usize| (slow_shard + 1 + (first + n) % others) % shards;
        let kind = random_kind(self.rng);
        let publisher = self.scenario.add_client(home(0), kind);
        let mut all_clients = vec![publisher];
        for n in 0..self.rng.between(2, 4) {
            let kind = random_kind(self.rng);
            let client = self.scenario.add_client(home(n), kind);
            all_clients.push(client);
            self.push_action(client, queue_sub("0", subject.as_str(), &group));
        }
        let members = all_clients.len();
        for shard in 0..self.shards {
            all_clients.push(self.scenario.add_client(shard, ConnKind::default()));
        }
        if self.rng.once_in(2) {
            let stayer = self.client(ConnKind::default());
            all_clients.push(stayer);
            self.push_action(stayer, queue_sub("0", subject.as_str(), &group));
        }
        self.wait_until_idle(&all_clients);
        for _ in 0..self.rng.between(30, 80) {
            self.publish(publisher, &subject);
            if self.rng.once_in(2) {
                self.ping(publisher);
                self.push_action(publisher, Action::AwaitPongs);
            }
        }
        self.ping(publisher);
        for &member in &all_clients[1..members] {
            for _ in 0..self.rng.between(20, 60) {
                self.push_action(member, unsub("0"));
                for _ in 0..self.rng.below(5) {
                    self.ping(member);
                    self.push_action(member, Action::AwaitPongs);
                }
                self.push_action(member, queue_sub("0", subject.as_str(), &group));
            }
            if self.rng.once_in(2) {
                self.push_action(member, unsub("0"));
            }
        }
        for shard in 0..self.shards {
            let churner = all_clients[members + shard];
            for n in 0..self.rng.between(40, 120) {
                let pattern = self.name(&format!("churn.{n}"));
                self.push_action(churner, crate::scenario::sub(pattern.as_str()));
                self.push_action(churner, unsub(pattern));
            }
        }
        "exodus"
    }

    /// Adds a queue group that includes the publisher. With echo disabled, the publisher's
    /// subscriptions must not skew the distribution among the other members.
    pub(super) fn weights(&mut self) -> &'static str {
        let (group, subject) = (self.name("group"), self.name("work"));
        let no_echo = !self.rng.once_in(3);
        let kind = ConnKind {
            no_echo,
            ..ConnKind::default()
        };
        let shard = self.rng.below(self.shards);
        let publisher = self.scenario.add_client(shard, kind);
        let mut weights = vec![0; self.shards];
        let mut all_clients = vec![publisher];
        let own = self.rng.between(3, 6);
        for n in 0..own {
            self.push_action(
                publisher,
                queue_sub(format!("own{n}"), subject.as_str(), &group),
            );
        }
        for (at, weight) in weights.iter_mut().enumerate() {
            // The shard of the publisher has at most one other member.
            *weight = self.rng.below(if at == shard { 2 } else { 3 });
        }
        let other = (shard + 1) % self.shards;
        weights[other] = weights[other].max(1);
        for (at, &members) in weights.iter().enumerate() {
            for _ in 0..members {
                let client = self.scenario.add_client(at, ConnKind::default());
                all_clients.push(client);
                self.push_action(client, queue_sub("0", subject.as_str(), &group));
            }
        }
        if !no_echo {
            weights[shard] += own;
        }
        self.wait_until_idle(&all_clients);
        // Shards announce their weights when the lanes have room, which can take longer.
        self.wait_until_idle(&all_clients);
        for _ in 0..250 {
            self.push_action(
                publisher,
                Action::Publish {
                    subject: subject.clone(),
                    len: 0,
                },
            );
            if self.rng.once_in(20) {
                self.ping(publisher);
                self.push_action(publisher, Action::AwaitPongs);
            }
        }
        self.ping(publisher);
        self.scenario.distributions.push(GroupDistribution {
            queue: group,
            publisher,
            weights,
        });
        "weights"
    }

    /// Adds subscriptions with an auto-unsubscribe limit, fed by several publishers.
    pub(super) fn maxima(&mut self) -> &'static str {
        let subject = self.name("m");
        let mut all_clients = Vec::new();
        for _ in 0..self.rng.between(2, 3) {
            let kind = random_kind(self.rng);
            all_clients.push(self.client(kind));
        }
        let publishers = all_clients.len();
        for _ in 0..self.rng.between(1, 4) {
            let kind = random_kind(self.rng);
            let client = self.client(kind);
            all_clients.push(client);
            for n in 0..self.rng.between(1, 3) {
                let slot = n.to_string();
                self.push_action(client, crate::scenario::sub(subject.as_str()));
                self.push_action(
                    client,
                    Action::Sub {
                        slot: slot.clone(),
                        pattern: subject.clone(),
                        queue: None,
                    },
                );
                let max = self.rng.between(1, 12);
                if self.rng.once_in(2) {
                    self.push_action(client, Action::Unsub { slot, max });
                } else {
                    let trigger = Trigger::Message(subject.clone());
                    self.scenario.react(
                        client,
                        trigger,
                        vec![(client, Action::Unsub { slot, max })],
                    );
                }
            }
        }
        self.wait_until_idle(&all_clients);
        for &publisher in &all_clients[..publishers] {
            for _ in 0..self.rng.between(5, 20) {
                self.publish(publisher, &subject);
                if self.rng.once_in(6) {
                    self.ping(publisher);
                }
            }
            self.ping(publisher);
        }
        "maxima"
    }
}
