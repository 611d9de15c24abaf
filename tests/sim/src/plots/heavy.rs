//! Plots in which little input causes much work or much output.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, ClientId, Trigger, queue_sub, random_kind, sub, unsub};

/// Number of the PING whose PONG starts the actions of [`PlotBuilder::at_once`].
const START_TAG: u32 = 1;

impl PlotBuilder<'_> {
    /// Adds clients with random settings on random shards.
    fn clients<const N: usize>(&mut self) -> [ClientId; N] {
        [(); N].map(|()| {
            let kind = random_kind(self.rng);
            self.client(kind)
        })
    }

    /// Performs all `actions` in one step, when `client` has reached this point of its script.
    fn at_once(&mut self, client: ClientId, actions: impl Iterator<Item = (ClientId, Action)>) {
        self.push_action(client, Action::Ping(START_TAG));
        self.scenario
            .react(client, Trigger::Pong(START_TAG), actions.collect());
    }

    /// Adds a large queue group whose connection ends while messages are published to it.
    pub(super) fn ended_group(&mut self) -> &'static str {
        let (group, subject) = (self.name("group"), self.name("work"));
        let all @ [owner, stayer, publisher] = self.clients();
        for n in 0..self.rng.between(100, 300) {
            self.push_action(owner, queue_sub(n.to_string(), &subject, &group));
        }
        self.push_action(stayer, queue_sub("0", &subject, &group));
        self.wait_until_idle(&all);
        let end = self.rng.pick(&[Action::Close, Action::Kill]).clone();
        self.push_action(owner, end);
        self.at_once(
            publisher,
            (0..60).map(|_| (publisher, short_message(&subject))),
        );
        "ended-group"
    }

    /// Adds many queue groups on another shard than the publisher. In half of the plots, the
    /// members there expire, so that messages are forwarded for many groups.
    pub(super) fn many_groups(&mut self) -> &'static str {
        let subject = self.name("work");
        let all @ [publisher, owner, stayer] = [0, 1, 2].map(|n| {
            self.scenario
                .add_client(n % self.shards, random_kind(self.rng))
        });
        let expires = self.rng.once_in(2);
        for n in 0..self.rng.between(30, 100) {
            let slot = self.name(&format!("g{n}"));
            self.push_action(owner, queue_sub(&slot, &subject, &slot));
            if expires {
                self.push_action(stayer, queue_sub(&slot, &subject, &slot));
                self.push_action(owner, Action::Unsub { slot, max: 1 });
            }
        }
        self.wait_until_idle(&all);
        self.at_once(
            publisher,
            (0..10).map(|_| (publisher, short_message(&subject))),
        );
        "many-groups"
    }

    /// Returns a pattern of `depth` tokens after the prefix. Each bit in `wildcards` replaces one
    /// of the first tokens by `*`.
    fn deep_pattern(&self, wildcards: usize, depth: usize) -> String {
        let token = |at| if wildcards >> at & 1 == 1 { "*" } else { "a" };
        self.name(&(0..depth).map(token).collect::<Vec<_>>().join("."))
    }

    /// Adds deep patterns that all expire with the same message.
    pub(super) fn deep_expiries(&mut self) -> &'static str {
        let all @ [owner, publisher] = self.clients();
        let depth = self.rng.between(10, 40);
        for wildcards in 1..self.rng.between(30, 100) {
            let slot = self.deep_pattern(wildcards, depth);
            self.push_action(owner, sub(&slot));
            self.push_action(owner, Action::Unsub { slot, max: 1 });
        }
        self.wait_until_idle(&all);
        let subject = self.deep_pattern(0, depth);
        self.at_once(
            publisher,
            (0..3).map(|_| (publisher, short_message(&subject))),
        );
        "deep-expiries"
    }

    /// Adds patterns that differ from the published subjects only in their last token. Matching
    /// subscriptions come and go during the searches.
    pub(super) fn costly_matches(&mut self) -> &'static str {
        const DEPTH: usize = 6;
        let all @ [owner, reader] = self.clients();
        // There are more publishers than searches that a shard suspends.
        let shard = self.rng.below(self.shards);
        let publishers = [(); 6].map(|()| self.scenario.add_client(shard, random_kind(self.rng)));
        for wildcards in 1..1 << DEPTH {
            self.push_action(owner, sub(self.deep_pattern(wildcards, DEPTH) + ".end"));
        }
        let start = self.deep_pattern(0, DEPTH);
        self.push_action(reader, sub(format!("{start}.*")));
        self.wait_until_idle(&all);
        let message = |n: usize| {
            (
                publishers[n % 6],
                short_message(&format!("{start}.{}", n % 5)),
            )
        };
        self.at_once(owner, (0..24).map(message));
        for _ in 0..8 {
            let wildcards = self.rng.below(1 << DEPTH);
            let pattern = self.deep_pattern(wildcards, DEPTH) + ".>";
            for action in [
                sub(&pattern),
                Action::Ping(0),
                Action::AwaitPongs,
                unsub(pattern),
            ] {
                self.push_action(reader, action);
            }
        }
        "costly-matches"
    }

    /// Adds many clients on one shard that send PINGs at the same moment, beside a publisher.
    pub(super) fn many_pings(&mut self) -> &'static str {
        let (shard, subject) = (self.rng.below(self.shards), self.name("news"));
        let clients = [(); 40].map(|()| self.scenario.add_client(shard, ConnKind::default()));
        let [publisher] = self.clients();
        self.push_action(clients[0], sub(&subject));
        self.wait_until_idle(&[publisher]);
        let messages = (0..20).map(|_| (publisher, short_message(&subject)));
        let senders = clients.into_iter().chain([clients[0]; 100]);
        self.at_once(
            publisher,
            messages.chain(senders.map(|client| (client, Action::Ping(0)))),
        );
        "many-pings"
    }

    /// Adds a connection for which the copies of one message exceed `max_pending`.
    pub(super) fn many_copies(&mut self) -> &'static str {
        self.scenario.pending_bytes_max = Some(8_000);
        let subject = self.name("wide");
        let all @ [owner, reader, publisher] = self.clients();
        self.scenario.plans[owner].kind.may_be_cut = true;
        let has_groups = self.rng.once_in(2);
        for n in 0..self.rng.between(20, 80) {
            let slot = self.name(&format!("g{n}"));
            let action = if has_groups {
                queue_sub(&slot, &subject, &slot)
            } else {
                sub(&subject)
            };
            self.push_action(owner, action);
        }
        self.push_action(reader, sub(&subject));
        self.wait_until_idle(&all);
        let len = self.rng.between(500, 2_000);
        self.push_action(publisher, Action::Publish { subject, len });
        "many-copies"
    }
}

fn short_message(subject: &str) -> Action {
    Action::Publish {
        subject: subject.to_owned(),
        len: 0,
    }
}
