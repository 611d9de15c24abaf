//! Plots that combine permissions, maxima and errors with requests and long deliveries.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, ClientId, Trigger, queue_sub, random_kind, sub};

impl PlotBuilder<'_> {
    /// Adds workers that need reply permits or are denied a subject, and pipelined requests.
    ///
    /// A worker answers each copy that it receives. In the end, it also tries to answer all
    /// requests of the other workers.
    pub(super) fn services(&mut self) -> &'static str {
        self.scenario.has_permissions = true;
        let subjects = [self.name("work"), self.name("secret")];
        let restricted_one_in = *self.rng.pick(&[1, 3, 1000]);
        let workers: Vec<ClientId> = (0..self.rng.between(2, 4))
            .map(|_| self.worker(restricted_one_in))
            .collect();
        let requesters: Vec<ClientId> = (0..self.rng.between(1, 2))
            .map(|_| {
                let kind = random_kind(self.rng);
                self.client(kind)
            })
            .collect();
        self.wait_until_idle(&[&workers[..], &requesters].concat());
        for &requester in &requesters {
            for round in 1..self.rng.between(2, 5) as u32 {
                let request = Action::Request {
                    subject: self.rng.pick(&subjects).clone(),
                    is_inbox_new: false,
                };
                // The actions of a reaction are sent together.
                let series = vec![(requester, request); self.rng.between(1, 8)];
                self.scenario.react(requester, Trigger::Pong(round), series);
                self.push_action(requester, Action::Ping(round));
                self.push_action(requester, Action::AwaitPongs);
            }
            self.ping(requester);
        }
        for &worker in &workers {
            self.push_action(worker, Action::AwaitIdle);
            if self.scenario.plans[worker].kind.needs_permits {
                for subject in &subjects {
                    self.push_action(worker, Action::AnswerAll(subject.clone()));
                }
            }
        }
        "services"
    }

    /// Adds a client that answers requests, with subscriptions inside and outside of queue groups.
    fn worker(&mut self, restricted_one_in: usize) -> ClientId {
        let kind = ConnKind {
            needs_permits: !self.rng.once_in(3),
            is_restricted: self.rng.once_in(restricted_one_in),
            ..random_kind(self.rng)
        };
        let worker = self.client(kind);
        self.scenario.plans[worker].responds = true;
        for n in 0..*self.rng.pick(&[1, 1, 1, 2, 3, 12]) {
            let queue = *self.rng.pick(&[None, Some("q"), Some("q"), Some("r")]);
            let (slot, pattern) = (n.to_string(), self.name("*"));
            let action = match queue {
                Some(queue) => queue_sub(&slot, pattern, &self.name(queue)),
                None => Action::Sub {
                    slot: slot.clone(),
                    pattern,
                    queue: None,
                },
            };
            self.push_action(worker, action);
            if self.rng.once_in(4) {
                let max = self.rng.between(1, 6);
                self.push_action(worker, Action::Unsub { slot, max });
            }
        }
        worker
    }

    /// Adds clients that end with an error when one message has expired many subscriptions.
    pub(super) fn failing_subscribers(&mut self) -> &'static str {
        let (subject, shard) = (self.name("last"), self.rng.below(self.shards));
        let kind = random_kind(self.rng);
        let publisher = self.client(kind);
        let mut all_clients = vec![publisher];
        for _ in 0..self.rng.between(4, 8) {
            let kind = random_kind(self.rng);
            let client = self.scenario.add_client(shard, kind);
            all_clients.push(client);
            for n in 0..*self.rng.pick(&[1, 1, 30]) {
                let (slot, pattern) = (n.to_string(), subject.clone());
                let queue = self.rng.once_in(8).then(|| self.name("q"));
                let start = Action::Sub {
                    slot: slot.clone(),
                    pattern,
                    queue,
                };
                self.push_action(client, start);
                self.push_action(client, Action::Unsub { slot, max: 1 });
            }
            if !self.rng.once_in(3) {
                // The new connection can get the key of the old one.
                let actions = [Action::Fail, Action::Connect, sub(subject.as_str())];
                let reaction = actions.map(|action| (client, action)).to_vec();
                let trigger = Trigger::Message(subject.clone());
                self.scenario.react(client, trigger, reaction);
            }
        }
        self.wait_until_idle(&all_clients);
        for _ in 0..3 {
            self.publish(publisher, &subject);
            self.wait_until_idle(&[publisher]);
        }
        "failing-subscribers"
    }

    /// Adds a publisher that loses a subscription during a long delivery to a lagging subscriber.
    pub(super) fn throttled_review(&mut self) -> &'static str {
        /// Number of copies of each message, which take up most of `max_pending`.
        const COPIES: usize = 60;
        self.scenario.has_permissions = true;
        self.scenario.pending_bytes_max = Some(8_000);
        let (wide, shard) = (self.name("wide"), self.rng.below(self.shards));
        let [writer, witness, reader] = [false, false, true].map(|may_be_cut| {
            let kind = ConnKind {
                may_be_cut,
                ..ConnKind::default()
            };
            self.scenario.add_client(shard, kind)
        });
        self.push_action(witness, sub(wide.as_str()));
        self.wait_until_idle(&[writer, witness, reader]);
        for _ in 0..COPIES {
            self.push_action(reader, sub(wide.as_str()));
        }
        for n in 0..self.rng.between(20, 80) {
            self.push_action(writer, sub(self.name(&format!("other{n}"))));
        }
        let revoked = [0, 1].map(|n| self.name(&format!("revoked{n}")));
        for subject in &revoked {
            self.push_action(writer, sub(subject.as_str()));
            self.push_action(witness, sub(subject.as_str()));
        }
        self.wait_until_idle(&[writer, witness, reader]);
        for subject in revoked {
            let len = self.rng.between(90, 110);
            let message = Action::Publish {
                subject: wide.clone(),
                len,
            };
            self.push_action(writer, message);
            let reaction = vec![
                (reader, Action::PauseReading),
                (witness, Action::Revoke(subject.clone())),
            ];
            let trigger = Trigger::Message(wide.clone());
            self.scenario.react(witness, trigger, reaction);
            self.wait_until_idle(&[writer, witness]);
            self.publish(witness, &subject);
        }
        "throttled-review"
    }
}
