//! Plot with many subscriptions to one subject. Most publishes visit them without a delivery.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, queue_sub, random_kind, unsub};

impl PlotBuilder<'_> {
    /// Adds a publisher with echo disabled and a large number of subscriptions. Other subscribers
    /// come and go while it publishes.
    pub(super) fn crowd(&mut self) -> &'static str {
        let subject = self.name("crowd");
        let kind = ConnKind {
            no_echo: true,
            ..random_kind(self.rng)
        };
        let owner = self.client(kind);
        let count = self.rng.between(100, 400);
        let is_group = self.rng.once_in(3);
        for n in 0..count {
            let act = if is_group {
                queue_sub(n.to_string(), subject.as_str(), "members")
            } else {
                Action::Sub {
                    slot: n.to_string(),
                    pattern: subject.clone(),
                    queue: None,
                }
            };
            self.push_action(owner, act);
        }
        let mut others = Vec::new();
        for _ in 0..self.rng.between(1, 3) {
            let kind = random_kind(self.rng);
            let client = self.client(kind);
            for slot in ["a", "b", "c"] {
                let (slot, pattern) = (slot.to_owned(), subject.clone());
                let queue = None;
                self.push_action(
                    client,
                    Action::Sub {
                        slot,
                        pattern,
                        queue,
                    },
                );
            }
            others.push(client);
        }
        self.wait_until_idle(&[&others[..], &[owner]].concat());
        for _ in 0..self.rng.between(50, 150) {
            let subject = subject.clone();
            self.push_action(owner, Action::Publish { subject, len: 0 });
        }
        self.ping(owner);
        for client in others {
            for slot in ["a", "b", "c"] {
                self.push_action(client, unsub(slot));
                self.ping(client);
                if self.rng.once_in(2) {
                    self.push_action(client, Action::AwaitPongs);
                }
                self.publish(client, &subject);
            }
        }
        "crowd"
    }
}
