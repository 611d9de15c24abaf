//! Plot with requests and replies. Some requests have no responders.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, Trigger, queue_sub, random_kind, sub, unsub};

impl PlotBuilder<'_> {
    pub(super) fn requests(&mut self) -> &'static str {
        let mut all_clients = Vec::new();
        let services = self.rng.between(1, 3);
        for service in 0..services {
            let subject = self.name(&format!("service{service}"));
            let group = self.name("responders");
            for n in 0..self.rng.between(1, 3) {
                let kind = random_kind(self.rng);
                let client = self.client(kind);
                self.scenario.plans[client].responds = true;
                all_clients.push(client);
                // The first responder stays subscribed. The others may unsubscribe and subscribe
                // again.
                let acts = if self.rng.once_in(2) {
                    queue_sub("0", subject.as_str(), &group)
                } else {
                    Action::Sub {
                        slot: "0".into(),
                        pattern: subject.clone(),
                        queue: None,
                    }
                };
                self.push_action(client, acts.clone());
                if n > 0 {
                    for _ in 0..self.rng.below(5) {
                        self.push_action(client, unsub("0"));
                        self.ping(client);
                        self.push_action(client, Action::AwaitPongs);
                        self.push_action(client, acts.clone());
                    }
                }
            }
        }
        if self.rng.once_in(2) {
            self.wait_until_idle(&all_clients);
        }
        for _ in 0..self.rng.between(1, 3) {
            let kind = ConnKind {
                headers: true,
                ..random_kind(self.rng)
            };
            let client = self.client(kind);
            for _ in 0..self.rng.between(4, 15) {
                // One more than the number of services, so that some requests have no responders.
                let service = self.rng.below(services + 1);
                let subject = self.name(&format!("service{service}"));
                let is_inbox_new = self.rng.once_in(2);
                self.push_action(
                    client,
                    Action::Request {
                        subject,
                        is_inbox_new,
                    },
                );
                if self.rng.once_in(3) {
                    self.ping(client);
                }
                if self.rng.once_in(4) {
                    self.push_action(client, Action::AwaitPongs);
                }
            }
            self.ping(client);
            if self.rng.once_in(3) {
                let subject = self.name("service0");
                self.push_action(client, sub(subject));
            }
        }
        "requests"
    }

    /// Adds services whose responders all leave. Requests are sent while a responder leaves, and
    /// just after its UNSUB was confirmed.
    pub(super) fn departures(&mut self) -> &'static str {
        self.scenario.slow_shard = Some(self.rng.below(self.shards));
        let kind = ConnKind {
            headers: true,
            ..random_kind(self.rng)
        };
        let requester = self.client(kind);
        for _ in 0..self.rng.between(1, 2) {
            let kind = random_kind(self.rng);
            let responder = self.client(kind);
            self.push_action(responder, Action::AwaitIdle);
            for round in 1..12 {
                let subject = self.name(&format!("service{round}"));
                let start = if round % 2 == 0 {
                    queue_sub(&subject, &subject, &subject)
                } else {
                    sub(&subject)
                };
                let max = usize::from(self.rng.once_in(4));
                let end = Action::Unsub {
                    slot: subject.clone(),
                    max,
                };
                let request = Action::Request {
                    subject,
                    is_inbox_new: false,
                };
                for action in [start, end] {
                    self.push_action(responder, action);
                    self.push_action(responder, Action::Ping(round));
                    self.push_action(responder, Action::AwaitPongs);
                    let reaction = vec![(requester, request.clone()), (requester, Action::Ping(0))];
                    self.scenario
                        .react(responder, Trigger::Pong(round), reaction);
                }
            }
        }
        "departures"
    }
}
