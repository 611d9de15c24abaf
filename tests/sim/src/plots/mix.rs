//! Plot with random actions of all kinds. The clients subscribe, publish, react to each other and
//! reconnect.

use super::PlotBuilder;
use crate::scenario::{Action, ClientId, Trigger, publish, queue_sub, random_kind, sub, unsub};

const SUBJECTS: [&str; 6] = ["a", "b", "a.x", "a.y", "b.x.y", "c"];
const PATTERNS: [&str; 11] = [
    "a", "b", "a.x", "a.y", "b.x.y", "c", "a.*", "a.>", "*.x.*", "*", ">",
];

impl PlotBuilder<'_> {
    pub(super) fn mix(&mut self) -> &'static str {
        let count = self.rng.between(3, 6);
        let mut clients = Vec::new();
        for _ in 0..count {
            let kind = random_kind(self.rng);
            clients.push(self.client(kind));
        }
        let mut tag = 1;
        for &client in &clients {
            let steps = self.rng.between(8, 40);
            for _ in 0..steps {
                self.push_random_action(client, &clients, &mut tag);
            }
        }
        "mix"
    }

    fn push_random_action(&mut self, client: ClientId, clients: &[ClientId], tag: &mut u32) {
        let subject = self.random_subject();
        let slot = self.rng.below(4).to_string();
        match self.rng.below(22) {
            0..=4 => {
                let act = self.random_sub(slot);
                self.push_action(client, act);
            }
            5..=6 => self.push_action(client, unsub(slot)),
            7 => {
                let max = self.rng.between(1, 5);
                self.push_action(client, Action::Unsub { slot, max });
            }
            8..=13 => {
                for _ in 0..self.rng.between(1, 5) {
                    let subject = self.random_subject();
                    self.publish(client, &subject);
                }
            }
            14 => {
                let is_inbox_new = self.rng.once_in(2);
                self.push_action(
                    client,
                    Action::Request {
                        subject,
                        is_inbox_new,
                    },
                );
            }
            15..=17 => {
                *tag += 1;
                self.push_action(client, Action::Ping(*tag));
                if self.rng.once_in(2) {
                    self.push_random_reaction(client, Trigger::Pong(*tag), clients, tag);
                }
            }
            18 => {
                self.push_random_reaction(client, Trigger::Message(subject), clients, tag);
            }
            19 => {
                self.ping(client);
                self.push_action(client, Action::AwaitPongs);
            }
            20 => self.push_action(client, Action::PauseReading),
            _ => {
                if self.rng.once_in(3) {
                    let act = if self.rng.once_in(2) {
                        Action::Close
                    } else {
                        Action::Kill
                    };
                    self.push_action(client, act);
                    self.push_action(client, Action::Connect);
                    let act = self.random_sub(slot);
                    self.push_action(client, act);
                }
            }
        }
    }

    fn random_subject(&mut self) -> String {
        let subject = *self.rng.pick(&SUBJECTS);
        self.name(subject)
    }

    fn random_sub(&mut self, slot: String) -> Action {
        let pattern = *self.rng.pick(&PATTERNS);
        let pattern = self.name(pattern);
        if self.rng.once_in(4) {
            let queue = if self.rng.once_in(2) { "q" } else { "r" };
            let queue = self.name(queue);
            queue_sub(slot, pattern, &queue)
        } else {
            Action::Sub {
                slot,
                pattern,
                queue: None,
            }
        }
    }

    /// Adds a random action to run when `client` receives `trigger`.
    fn push_random_reaction(
        &mut self,
        client: ClientId,
        trigger: Trigger,
        clients: &[ClientId],
        tag: &mut u32,
    ) {
        let other = *self.rng.pick(clients);
        let subject = self.random_subject();
        let first = match self.rng.below(4) {
            0 => sub(subject),
            1 => unsub(self.rng.below(4).to_string()),
            _ => publish(self.rng, subject),
        };
        *tag += 1;
        self.scenario.react(
            client,
            trigger,
            vec![(other, first), (other, Action::Ping(*tag))],
        );
    }
}
